//! Translates between etcd's messages and the types of the keyspace.

use sha2::{Digest as _, Sha256};
use sidecar_etcd_api::etcdserverpb::{
    self as pb, compare, compare::TargetUnion, range_request, request_op::Request, response_op::Response,
};
use sidecar_etcd_api::mvccpb;
use sidecar_store::keyspace::{
    Compare, CompareResult, CompareTarget, Delete, KeyRange, KeyValue, KeyspaceError, OPERATIONS_MAX, Operation,
    OperationOutput, Put, Range, RangeOutput, SortOrder, SortTarget, Transaction, TransactionOutput,
};
use tonic::{Code, Status};

use crate::protocol::errors::with_data;

/// Converts a keyspace error to the gRPC status that etcd would return. Clients compare both the code and the text.
pub(crate) fn rejection(error: KeyspaceError) -> Status {
    let code = match error {
        KeyspaceError::Compacted | KeyspaceError::FutureRevision | KeyspaceError::LeaseTtlTooLarge => Code::OutOfRange,
        KeyspaceError::LeaseNotFound => Code::NotFound,
        KeyspaceError::LeaseExists | KeyspaceError::NotEmpty => Code::FailedPrecondition,
        KeyspaceError::NoSpace
        | KeyspaceError::TooManyKeys { .. }
        | KeyspaceError::TooManyBytes { .. }
        | KeyspaceError::ReplyTooLarge { .. }
        | KeyspaceError::TooManyLeases { .. } => Code::ResourceExhausted,
        // Clients must not send the request again.
        KeyspaceError::ReplyDropped { .. } => Code::DataLoss,
        KeyspaceError::NotReadOnly => Code::Internal,
        KeyspaceError::PermissionDenied => Code::PermissionDenied,
        KeyspaceError::InvalidSnapshot
        | KeyspaceError::KeyMissing
        | KeyspaceError::KeyNotFound
        | KeyspaceError::ValueProvided
        | KeyspaceError::LeaseProvided
        | KeyspaceError::TooManyOperations
        | KeyspaceError::DuplicateKey => Code::InvalidArgument,
    };
    let status = Status::new(code, error.to_string());
    if error == KeyspaceError::TooManyOperations {
        let reason =
            format!("a transaction can have {OPERATIONS_MAX} conditions, and as many operations in each branch");
        return with_data(status, "reason", &reason);
    }
    status
}

pub(crate) fn key_value(entry: KeyValue) -> mvccpb::KeyValue {
    let KeyValue { key, value, create_revision, mod_revision, version, lease } = entry;
    mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease }
}

pub(crate) fn range(request: pb::RangeRequest) -> Result<Range, Status> {
    let invalid = |_| Status::invalid_argument("etcdserver: invalid sort option");
    let sort_order = match request.sort_order.try_into().map_err(invalid)? {
        range_request::SortOrder::None => SortOrder::None,
        range_request::SortOrder::Ascend => SortOrder::Ascend,
        range_request::SortOrder::Descend => SortOrder::Descend,
    };
    let sort_target = match request.sort_target.try_into().map_err(invalid)? {
        range_request::SortTarget::Key => SortTarget::Key,
        range_request::SortTarget::Version => SortTarget::Version,
        range_request::SortTarget::Create => SortTarget::CreateRevision,
        range_request::SortTarget::Mod => SortTarget::ModRevision,
        range_request::SortTarget::Value => SortTarget::Value,
    };
    Ok(Range {
        range: KeyRange::new(request.key, request.range_end),
        limit: request.limit,
        revision: request.revision,
        sort_order,
        sort_target,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
        skip_count: request.skip_count,
    })
}

pub(crate) fn put(request: pb::PutRequest) -> Put {
    let pb::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
    Put { key, value, lease, prev_kv, ignore_value, ignore_lease, proof: None }
}

pub(crate) fn delete(request: pb::DeleteRangeRequest) -> Delete {
    Delete { range: KeyRange::new(request.key, request.range_end), prev_kv: request.prev_kv }
}

pub(crate) fn transaction(request: pb::TxnRequest) -> Result<Transaction, Status> {
    let operations =
        |operations: Vec<pb::RequestOp>| operations.into_iter().map(operation).collect::<Result<_, Status>>();
    Ok(Transaction {
        compare: request.compare.into_iter().map(comparison).collect::<Result<_, _>>()?,
        success: operations(request.success)?,
        failure: operations(request.failure)?,
    })
}

fn operation(operation: pb::RequestOp) -> Result<Operation, Status> {
    Ok(match operation.request {
        Some(Request::RequestRange(request)) => Operation::Range(range(request)?),
        Some(Request::RequestPut(request)) => Operation::Put(put(request)),
        Some(Request::RequestDeleteRange(request)) => Operation::Delete(delete(request)),
        Some(Request::RequestTxn(request)) => Operation::Transaction(transaction(request)?),
        None => return Err(rejection(KeyspaceError::KeyNotFound)),
    })
}

fn comparison(request: pb::Compare) -> Result<Compare, Status> {
    let invalid = |_| Status::invalid_argument("etcdserver: invalid comparison");
    let number = match &request.target_union {
        Some(
            TargetUnion::Version(number)
            | TargetUnion::CreateRevision(number)
            | TargetUnion::ModRevision(number)
            | TargetUnion::Lease(number),
        ) => *number,
        Some(TargetUnion::Value(_)) | None => 0,
    };
    let target = match request.target.try_into().map_err(invalid)? {
        compare::CompareTarget::Version => CompareTarget::Version(number),
        compare::CompareTarget::Create => CompareTarget::CreateRevision(number),
        compare::CompareTarget::Mod => CompareTarget::ModRevision(number),
        compare::CompareTarget::Lease => CompareTarget::Lease(number),
        compare::CompareTarget::Value => CompareTarget::Value(match request.target_union {
            Some(TargetUnion::Value(value)) => value,
            _ => Vec::new(),
        }),
    };
    let result = match request.result.try_into().map_err(invalid)? {
        compare::CompareResult::Equal => CompareResult::Equal,
        compare::CompareResult::Greater => CompareResult::Greater,
        compare::CompareResult::Less => CompareResult::Less,
        compare::CompareResult::NotEqual => CompareResult::NotEqual,
    };
    Ok(Compare { range: KeyRange::new(request.key, request.range_end), target, result })
}

pub(crate) fn range_response(output: RangeOutput, header: pb::ResponseHeader) -> pb::RangeResponse {
    let RangeOutput { revision: _, keys, more, count } = output;
    pb::RangeResponse { header: Some(header), kvs: keys.into_iter().map(key_value).collect(), more, count }
}

/// Converts the results of a transaction's operations. Their headers contain only a revision, and the header of a
/// nested transaction is empty.
pub(crate) fn responses(output: TransactionOutput) -> Vec<pb::ResponseOp> {
    output.outputs.into_iter().map(|output| pb::ResponseOp { response: Some(response(output)) }).collect()
}

fn response(output: OperationOutput) -> Response {
    let header = |revision| pb::ResponseHeader { revision, ..pb::ResponseHeader::default() };
    match output {
        OperationOutput::Range(output) => {
            let header = header(output.revision);
            Response::ResponseRange(range_response(output, header))
        }
        OperationOutput::Put { revision, previous } => {
            Response::ResponsePut(pb::PutResponse { header: Some(header(revision)), prev_kv: previous.map(key_value) })
        }
        OperationOutput::Delete { revision, deleted, previous } => {
            let prev_kvs = previous.into_iter().map(key_value).collect();
            Response::ResponseDeleteRange(pb::DeleteRangeResponse { header: Some(header(revision)), deleted, prev_kvs })
        }
        OperationOutput::Transaction(output) => Response::ResponseTxn(pb::TxnResponse {
            header: Some(pb::ResponseHeader::default()),
            succeeded: output.succeeded,
            responses: responses(output),
        }),
    }
}

/// Returns the numeric cluster id that represents a group in etcd's messages.
pub(crate) fn cluster_id(group: &str) -> u64 {
    let hash = Sha256::digest(group);
    hash.iter().take(8).fold(0, |id, byte| (id << 8) | u64::from(*byte)).max(1)
}
