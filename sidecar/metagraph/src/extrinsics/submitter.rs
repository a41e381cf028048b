//! The task that carries out the requests of one signing account, one extrinsic at a time.
//!
//! # Guarantees
//! - The submitter signs the next request only once a block includes the previous one, so that the checks before
//!   signing see its effect. The block need not be finalised.
//! - Other processes may use the account. The submitter takes the next free nonce from the subtensor node, so a
//!   rejected or lost extrinsic does not leave a lasting gap.
//! - A request is included at most once, whatever happens to the connection, the subtensor node or this process.
//!   Clients get the same result whenever they ask, until the journal removes the request days later.
//! - An error that means "not submitted" is only returned if nothing is on the chain or can still get there. While an
//!   extrinsic may still be included, the submitter remembers the reason and keeps waiting.
//! - The gate is consulted before every signature, and again before every transmission. If it refuses or does not
//!   answer, nothing is signed or sent.
//! - Nothing is signed for clients that have disconnected. Extrinsics that were already sent are tracked to the end.
//! - [`Submitter::shutdown`] returns the open requests. The submitter that inherits them signs them without a client.
//!
//! # Cancel safety
//! The future of [`SubmitterHandle::submit`] may be dropped at any time.

mod config;
mod dialer;
mod gate;
mod handle;
mod job;
mod worker;

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tracing::{Instrument, warn};

use config::ERA_BLOCKS_RANGE;
pub use config::{Probe, Step, SubmitConfig};
pub use gate::{Gate, GateError, OpenGate};
pub use handle::{Intent, SubmitterHandle, SubnetCheck, Wait};
use worker::{QUEUE_MAX, Worker};

use super::authority::Signatory;
use super::journal::{Journal, JournalError};
use super::open_request::OpenRequest;
use crate::request_limiter::with_purpose;

/// Owns the task that submits one account's requests. The task ends after [`Self::shutdown`] or when this value is
/// dropped. The next submitter with the same journal continues the unfinished requests.
pub struct Submitter {
    handle: SubmitterHandle,
    task: tokio::task::JoinHandle<Vec<OpenRequest>>,
    stop: oneshot::Sender<()>,
}

impl Submitter {
    /// Starts a submitter for a signing account. It continues the open requests of the journal.
    ///
    /// # Errors
    /// The journal cannot be used.
    pub fn spawn(
        mut config: SubmitConfig,
        signatory: impl Into<Signatory>,
        gate: Arc<dyn Gate>,
    ) -> Result<Self, JournalError> {
        let signatory = signatory.into();
        let journal = Journal::open(&config.journal_dir, signatory.account())?;
        // Round the era up to a power of two, as the chain does, so that the journal records the correct last block.
        let era = config.era_blocks.clamp(*ERA_BLOCKS_RANGE.start(), *ERA_BLOCKS_RANGE.end());
        config.era_blocks = era.next_power_of_two();
        let (commands, receiver) = mpsc::channel(QUEUE_MAX);
        let span = tracing::info_span!("submitter", hotkey = %signatory.hotkey);
        let worker = Worker::new(config, signatory, gate, journal, receiver);
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(with_purpose("submission", worker.run(stopped)).instrument(span));
        Ok(Self { handle: SubmitterHandle { commands }, task, stop })
    }

    /// Returns a handle for sending requests to the submitter.
    pub fn handle(&self) -> SubmitterHandle {
        self.handle.clone()
    }

    /// Ends the task and waits for its end. Returns the open requests, for [`SubmitterHandle::inherit`].
    pub async fn shutdown(self) -> Vec<OpenRequest> {
        drop(self.stop);
        self.task.await.inspect_err(|_| warn!("the submitter panicked")).unwrap_or_default()
    }
}
