//! Clients outside the group: miners, and validators of other owners. Each connection belongs to a hotkey, which its certificate
//! or its token proves. They use the API of etcd, and send their changes with a call of its own, because only they can sign these.
//!
//! Everybody can connect, so each caller has limits for requests, watches, and the size of responses. All of them share a fixed amount
//! of memory (`limits::remote_memory`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sidecar_consensus::ExternalRequest;
use sidecar_store::{Command, keyspace};
use sidecar_util::Hotkey;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::{Request, Response, Status};

use crate::limits::local_memory::{self, Reservation};
use crate::limits::remote_memory::Counted;
use crate::services::api::Api;
use crate::store::clients::Caller;

/// Maximum number of watches of a connection.
const WATCHES_MAX: usize = 100;

/// Maximum size of the keys and values in a response. Clients in several languages accept 4 MiB.
const OUTPUT_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// The client of a connection.
#[derive(Debug)]
pub(crate) struct ExternalClient {
    hotkey: Hotkey,
    /// SS58 address of the hotkey.
    pub(crate) name: Arc<str>,
    pub(crate) watches: Arc<Semaphore>,
    /// Closes the connection.
    close: CancellationToken,
}

impl ExternalClient {
    pub(crate) fn new(hotkey: Hotkey, close: CancellationToken) -> Self {
        Self { hotkey, name: hotkey.to_string().into(), watches: Arc::new(Semaphore::new(WATCHES_MAX)), close }
    }
}

impl Api {
    /// Counts the memory of a body from outside. `is_collected` says whether the store reads the whole body first.
    pub(crate) fn counted(&self, body: Body, is_collected: bool) -> Body {
        match &self.1 {
            Some(client) => Body::new(Counted::new(body, is_collected, self.0.memory.clone(), client.close.clone())),
            None => body,
        }
    }

    /// Lets a client outside the group wait until it may send the next message in a stream.
    pub(crate) async fn pace(&self, caller: &Caller) {
        if let (Some(_), Some(caller)) = (&self.1, caller)
            && let Some(limit) = self.requests_per_second(caller)
        {
            while !self.0.rates.count(caller, limit) {
                tokio::time::sleep(Duration::from_secs(1) / limit.max(1)).await;
            }
        }
    }

    /// Refuses a response that is too large, and waits for the memory of other large ones. `part` is the size that is in memory at once.
    pub(crate) async fn reserve(&self, reservation: &Reservation, bytes: u64, part: u64) -> Result<(), Status> {
        let is_external = self.1.is_some();
        let max = if is_external { OUTPUT_BYTES_MAX } else { local_memory::OUTPUT_BYTES_MAX };
        if bytes > max && (is_external || part > max) {
            return Err(Status::resource_exhausted(format!(
                "the response has {bytes} bytes, and the maximum is {max}: read fewer keys at once, with `limit`"
            )));
        }
        if is_external { Ok(()) } else { self.0.budget.response(reservation, part).await }
    }

    /// Executes commands that the client has signed.
    pub(crate) async fn submit(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
        let client =
            self.1.as_ref().ok_or_else(|| Status::unimplemented("this call is for clients outside the group"))?;
        let caller = self.caller(request.metadata()).await?;
        let signed =
            ExternalRequest::decode(request.get_ref()).map_err(|error| Status::invalid_argument(error.to_string()))?;
        if let ExternalRequest::Submit(Command::Envelope(envelope)) = &signed {
            let uses: Vec<_> = envelope.commands.iter().flat_map(keyspace::Command::uses).collect();
            self.count_steps(&caller, uses.len());
            self.admit_scan(&caller, &uses).await?;
            if envelope.commands.iter().any(keyspace::Command::adds_data) {
                self.0.check_space()?;
            }
            let output = |command: &keyspace::Command| match command {
                keyspace::Command::Execute(transaction) => self.0.read(|keyspace| keyspace.output_bytes(transaction)),
                _ => 0,
            };
            let bytes = envelope.commands.iter().map(output).sum();
            self.reserve(&Reservation::default(), bytes, bytes).await?;
        }
        let reply = self.0.execute_signed(signed, client.hotkey).await?;
        Ok(Response::new(reply.encode().into()))
    }
}
