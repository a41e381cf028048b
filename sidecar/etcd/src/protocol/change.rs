//! Converts the calls that change keys or leases into commands. A member executes the commands, and
//! [`crate::forward()`] signs them for a group.

use std::mem::take;

use prost::Message;
use rand::RngExt as _;
use sidecar_consensus::ExternalRequest;
use sidecar_etcd_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest,
    LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse, PutRequest, PutResponse, ResponseHeader, TxnRequest,
    TxnResponse,
};
use sidecar_store::keyspace::{Command, Operation, OperationOutput, Output, Reply, TransactionOutput};
use sidecar_util::random;
use tonic::Status;

use crate::protocol::convert;
use crate::protocol::errors::with_data;

/// Maximum size of a request. The same as in etcd.
const REQUEST_BYTES_MAX: usize = 1024 * 1024 + 512 * 1024;

/// Minimum time to live of a lease, in seconds. Shorter leases are extended, as in etcd, because a change of leader
/// takes about this long.
const TTL_MIN_S: i64 = 2;

/// A call that changes keys or leases.
pub(crate) trait Change: Message + Default + 'static {
    type Response: Message + Default + 'static;

    /// Takes the command out of the request.
    fn take_command(&mut self) -> Result<Command, Status>;

    /// Builds the call's response from the store's reply to the command.
    fn response(self, reply: Reply, header: ResponseHeader) -> Result<Self::Response, Status>;
}

/// Returns the size of a request in bytes, or refuses the request if it is too large.
pub(crate) fn check_size(request: &impl Message) -> Result<usize, Status> {
    let bytes = request.encoded_len();
    if bytes > REQUEST_BYTES_MAX { Err(too_large(bytes)) } else { Ok(bytes) }
}

/// Returns etcd's error for a request above the size limit, with the figures as its reason.
pub(crate) fn too_large(bytes: usize) -> Status {
    let reason = format!("it has {bytes} bytes, and the limit is {REQUEST_BYTES_MAX}: use fewer or smaller values");
    with_data(Status::invalid_argument("etcdserver: request is too large"), "reason", &reason)
}

/// Returns whether a signed request revokes one lease, and does nothing else.
pub(crate) fn is_revocation(request: &ExternalRequest) -> bool {
    matches!(request, ExternalRequest::Submit(command) if matches!(command.keys(), [Command::RevokeLease { .. }]))
}

fn unexpected() -> Status {
    Status::internal("the store returned the result of another command")
}

fn transaction(reply: Reply) -> Result<TransactionOutput, Status> {
    match reply.output {
        Output::Transaction(output) => Ok(output),
        Output::Done => Err(unexpected()),
    }
}

/// The result of a transaction with one operation.
fn single(reply: Reply) -> Result<OperationOutput, Status> {
    transaction(reply)?.outputs.pop().ok_or_else(unexpected)
}

impl Change for PutRequest {
    type Response = PutResponse;

    fn take_command(&mut self) -> Result<Command, Status> {
        Ok(Operation::Put(convert::put(take(self))).into())
    }

    fn response(self, reply: Reply, header: ResponseHeader) -> Result<PutResponse, Status> {
        match single(reply)? {
            OperationOutput::Put { previous, .. } => {
                Ok(PutResponse { header: Some(header), prev_kv: previous.map(convert::key_value) })
            }
            _ => Err(unexpected()),
        }
    }
}

impl Change for DeleteRangeRequest {
    type Response = DeleteRangeResponse;

    fn take_command(&mut self) -> Result<Command, Status> {
        Ok(Operation::Delete(convert::delete(take(self))).into())
    }

    fn response(self, reply: Reply, header: ResponseHeader) -> Result<DeleteRangeResponse, Status> {
        match single(reply)? {
            OperationOutput::Delete { deleted, previous, .. } => {
                let prev_kvs = previous.into_iter().map(convert::key_value).collect();
                Ok(DeleteRangeResponse { header: Some(header), deleted, prev_kvs })
            }
            _ => Err(unexpected()),
        }
    }
}

impl Change for TxnRequest {
    type Response = TxnResponse;

    fn take_command(&mut self) -> Result<Command, Status> {
        convert::transaction(take(self)).map(Command::Execute)
    }

    fn response(self, reply: Reply, header: ResponseHeader) -> Result<TxnResponse, Status> {
        let output = transaction(reply)?;
        let succeeded = output.succeeded;
        Ok(TxnResponse { header: Some(header), succeeded, responses: convert::responses(output) })
    }
}

impl Change for CompactionRequest {
    type Response = CompactionResponse;

    fn take_command(&mut self) -> Result<Command, Status> {
        Ok(Command::Compact { revision: self.revision })
    }

    fn response(self, _: Reply, header: ResponseHeader) -> Result<CompactionResponse, Status> {
        Ok(CompactionResponse { header: Some(header) })
    }
}

impl Change for LeaseGrantRequest {
    type Response = LeaseGrantResponse;

    fn take_command(&mut self) -> Result<Command, Status> {
        self.ttl = self.ttl.max(TTL_MIN_S);
        // The store chooses the id if it is 0.
        if self.id == 0 {
            self.id = random::generator().random_range(1..=i64::MAX);
        }
        Ok(Command::GrantLease { id: self.id, ttl_s: self.ttl })
    }

    fn response(self, _: Reply, header: ResponseHeader) -> Result<LeaseGrantResponse, Status> {
        Ok(LeaseGrantResponse { header: Some(header), id: self.id, ttl: self.ttl, error: String::new() })
    }
}

impl Change for LeaseRevokeRequest {
    type Response = LeaseRevokeResponse;

    fn take_command(&mut self) -> Result<Command, Status> {
        Ok(Command::RevokeLease { id: self.id })
    }

    fn response(self, _: Reply, header: ResponseHeader) -> Result<LeaseRevokeResponse, Status> {
        Ok(LeaseRevokeResponse { header: Some(header) })
    }
}
