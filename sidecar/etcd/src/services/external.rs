//! Serves clients outside the group: miners, and validators of other owners.
//!
//! Each connection belongs to a hotkey, as proven by a certificate or a token. These clients use etcd's API, but submit
//! changes through a separate call, because only the client can sign them.
//!
//! Anyone can connect, so each caller has limits on requests, watches and response size. All callers share a fixed
//! amount of memory (`limits::connection_memory`) and bandwidth (`limits::bandwidth`).

use std::sync::Arc;

use bytes::Bytes;
use sidecar_consensus::{ExternalReply, ExternalRequest, RequestError};
use sidecar_store::Command;
use sidecar_util::Hotkey;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::limits::bandwidth::Busy;
use crate::limits::connection_memory::ConnectionMemory;
use crate::limits::local_memory::{self, Reservation};
use crate::limits::pod_memory::WAITING_BYTES_MIN;
use crate::protocol::calls::REVOKES;
use crate::protocol::change::is_revocation;
use crate::protocol::errors::{failure, with_data};
use crate::services::api::Api;
use crate::store::member::Member;

/// Maximum number of watches of a connection.
pub(crate) const WATCHES_MAX: usize = 100;

/// Maximum size of the keys and values in a response. Clients in several languages accept 4 MiB.
const OUTPUT_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// The hotkey and resource limits of one connection from outside the group.
#[derive(Debug)]
pub(crate) struct ExternalClient {
    hotkey: Hotkey,
    /// SS58 address of the hotkey.
    pub(crate) name: Arc<str>,
    pub(crate) watches: Arc<Semaphore>,
    pub(crate) memory: ConnectionMemory,
}

impl ExternalClient {
    /// Creates the client for a new connection. `close` is cancelled if the connection must be closed to free memory.
    pub(crate) fn new(member: &Member, hotkey: Hotkey, close: CancellationToken) -> Self {
        let name: Arc<str> = hotkey.to_string().into();
        let memory = ConnectionMemory::new(member.memory.clone(), name.clone(), close);
        Self { hotkey, name, watches: Arc::new(Semaphore::new(WATCHES_MAX)), memory }
    }
}

impl Api {
    /// Makes a client outside the group wait until its earlier responses are covered by its share of the bandwidth.
    pub(crate) async fn start_read(&self) -> Result<(), Status> {
        let Some(client) = &self.1 else { return Ok(()) };
        self.0.shares.reads.wait_briefly(&client.name).await.map_err(|Busy| self.busy("read"))
    }

    /// Counts the bytes that a client outside the group reads.
    pub(crate) fn count_read(&self, bytes: u64) {
        if let Some(client) = &self.1 {
            self.0.shares.reads.spend(&client.name, bytes);
        }
    }

    /// Returns the error for a request that would wait too long for bandwidth. If there is no leader, reports that
    /// instead, so that the client switches to another member.
    fn busy(&self, access: &str) -> Status {
        let reason = format!("clients outside the group {access} too many bytes per second: try again later");
        let busy = || with_data(failure(RequestError::TooManyRequests), "reason", &reason);
        self.0.check_leader().err().unwrap_or_else(busy)
    }

    /// Refuses a response that is too large. `bytes` is its total size, and `part` is the most that is in memory at
    /// once.
    pub(crate) fn check_response(&self, bytes: u64, part: u64) -> Result<(), Status> {
        let is_external = self.1.is_some();
        let max = if is_external { OUTPUT_BYTES_MAX } else { local_memory::OUTPUT_BYTES_MAX };
        if bytes > max && (is_external || part > max) {
            return Err(Status::resource_exhausted(format!(
                "the response needs {bytes} bytes or more, and the maximum is {max}: read fewer keys at once, with `limit`"
            )));
        }
        Ok(())
    }

    /// Checks the size like [`Self::check_response`]. For a local client, then waits until there is memory for the
    /// response.
    pub(crate) async fn reserve(&self, reservation: &Reservation, bytes: u64, part: u64) -> Result<(), Status> {
        self.check_response(bytes, part)?;
        if self.1.is_some() || part < WAITING_BYTES_MIN {
            return Ok(());
        }
        if local_memory::is_large(part) {
            // This wait closes the connection of a client that does not read its responses, which frees its
            // reservations.
            self.0.pod_memory.until_room().await;
            self.0.budget.response(reservation, part).await?;
        }
        self.0.pod_memory.until_room().await;
        Ok(())
    }

    /// Tells a client outside the group to use another member, if the leader would refuse changes that this member
    /// forwards.
    pub(crate) fn check_forwarding(&self) -> Result<(), Status> {
        if self.1.is_some() && !self.0.may_forward() {
            return Err(Status::unavailable("this member has no vote, so it passes on no changes: use a voter"));
        }
        Ok(())
    }

    /// Executes commands that the client has signed.
    pub(crate) async fn submit(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
        let client =
            self.1.as_ref().ok_or_else(|| Status::unimplemented("this call is for clients outside the group"))?;
        self.check_forwarding()?;
        let revokes = request.metadata().contains_key(REVOKES);
        if revokes {
            self.lease_holder(request.metadata()).await?;
        } else {
            self.caller(request.metadata()).await?;
        }
        let bytes = request.get_ref().len();
        // Decode only after getting the write permit, so that few decoded requests are in memory at once.
        let _turn = self.0.shares.start_write(&client.name, bytes).await.map_err(|Busy| self.busy("write"))?;
        let mut signed = ExternalRequest::decode(&request.into_inner())
            .map_err(|error| Status::invalid_argument(format!("the request is malformed or too large: {error}")))?;
        if revokes && !is_revocation(&signed) {
            return Err(Status::invalid_argument(format!("the request has `{REVOKES}`, but does something else")));
        }

        let mut known = None;
        if let ExternalRequest::Submit(command) = &mut signed {
            // The reply to a repeated envelope must not reach another hotkey.
            if matches!(command, Command::Envelope(envelope) if envelope.hotkey != client.hotkey) {
                return Err(failure(RequestError::NotSigned));
            }
            known = self.admit_signed(&client.name, command).await?;
        }
        let reply = match known {
            Some(reply) => ExternalReply::Executed(reply),
            None => self.0.execute_signed(signed, client.hotkey).await?,
        };
        Ok(Response::new(reply.encode().into()))
    }
}
