//! Keeps commands that every replica would refuse out of the log.
//!
//! This member's state may be stale, so it refuses a command only after confirming with the leader that it is up to
//! date.
//!
//! An envelope from outside the group is signed as a whole. If it is refused, its sequence number remains unused. If
//! only some of its commands would fail, the reply names them, and the client's sidecar signs the others again. If a
//! command is refused on its own, the sidecar resends it unsigned to learn the reason.

use std::sync::Arc;

use sidecar_consensus::RequestError;
use sidecar_store::envelope::{Envelope, EnvelopeError};
use sidecar_store::keyspace::{self, KeyspaceError, STEPS_MAX, Transaction};
use sidecar_store::{Command, ENTRY_COST_MAX, Reply};
use tonic::Status;

use crate::limits::bandwidth::STEP_BYTES;
use crate::limits::local_memory::Reservation;
use crate::protocol::convert::rejection;
use crate::protocol::errors::failure;
use crate::services::api::Api;
use crate::store::clients::Caller;

impl Api {
    /// Refuses a command that is not permitted, exceeds the caller's quota or is malformed. `bytes` is the request's size.
    pub(crate) async fn admit(&self, caller: &Caller, command: &keyspace::Command, bytes: usize) -> Result<(), Status> {
        let Some(name) = caller else { return Ok(()) };
        let check = || self.0.read_state(|state| state.check_request(name, command));
        if check().is_err() {
            self.0.confirm_read().await?;
            // Check the permissions first, because the error from `read_as` names the rule that denies access.
            self.read_as(caller, &command.uses(), |_| ())?;
            check().map_err(|error| match error {
                KeyspaceError::TooManyBytes { bytes: stored, max } => Status::resource_exhausted(format!(
                    "the caller stores {stored} bytes, and its limit is {max}, so a request of {bytes} bytes does not \
                     fit: use smaller values, delete keys, or raise `limits` of the store"
                )),
                error => rejection(error),
            })?;
        }
        Ok(())
    }

    /// Checks a signed command from a client outside the group. Returns the reply if the command needs no log entry,
    /// and `None` if it should be proposed.
    pub(crate) async fn admit_signed(&self, caller: &Arc<str>, command: &mut Command) -> Result<Option<Reply>, Status> {
        let mut check = || {
            self.0.read_state(|state| match command {
                Command::Certify(certificate) => state.check_certificate(certificate).map(drop),
                Command::Envelope(envelope) => state.check_envelope(envelope),
                _ => Ok(()),
            })
        };
        let mut checked = check();
        if checked.is_err() {
            self.0.confirm_read().await?;
            checked = check();
        }
        match (checked, command) {
            (Ok(()), Command::Envelope(envelope)) => self.admit_commands(caller, envelope).await,
            (Ok(()), _) => Ok(None),
            (Err(EnvelopeError::Repeated), Command::Envelope(envelope)) => Ok(Some(self.0.repeated(envelope))),
            (Err(error), _) => Ok(Some(Reply::Envelope(Err(error)))),
        }
    }

    async fn admit_commands(&self, name: &Arc<str>, envelope: &Envelope) -> Result<Option<Reply>, Status> {
        let (caller, commands) = (Some(name.clone()), &envelope.commands);
        let transactions = || commands.iter().filter_map(keyspace::Command::transaction);
        let writes = &self.0.shares.writes;
        writes.spend(name, STEP_BYTES * transactions().map(Transaction::steps).sum::<usize>() as u64);
        if transactions().any(|transaction| transaction.steps() > STEPS_MAX) {
            return Err(Status::resource_exhausted(KeyspaceError::TooManyOperations.to_string()));
        }

        let uses: Vec<_> = commands.iter().flat_map(keyspace::Command::uses).collect();
        self.admit_scan(&caller, &uses).await?;
        if commands.iter().any(keyspace::Command::adds_data) {
            self.0.check_space()?;
        }
        let cost = self.0.read(|keyspace| keyspace.cost(transactions(), ENTRY_COST_MAX));
        self.reserve(&Reservation::default(), cost, cost).await?;

        let check = || self.0.read_state(|state| state.failing_commands(name, commands));
        let mut failing = check();
        if !failing.is_empty() {
            self.0.confirm_read().await?;
            failing = check();
        }
        if !failing.is_empty() {
            // A command without an effect cannot change the outcome of the next one. If no command has an effect, the
            // predicted failures are therefore certain.
            let has_effect = |(position, command): (usize, &keyspace::Command)| {
                !failing.contains(&position) && !command.transaction().is_some_and(Transaction::is_read_only)
            };
            if !commands.iter().enumerate().any(has_effect) {
                return Err(failure(RequestError::Denied));
            }
            return Ok(Some(Reply::Envelope(Err(EnvelopeError::Mixed { positions: failing }))));
        }
        // Count the steps only after admission, because the client resends refused commands to get the reason.
        self.count_steps(&caller, uses.len());
        writes.spend(name, cost);
        Ok(None)
    }
}
