//! Decodes transactions with bounded memory. An empty operation takes two bytes in a message, but more than a hundred
//! in memory.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};
use sidecar_etcd_api::etcdserverpb::TxnRequest;
use sidecar_store::keyspace::{KeyspaceError, STEPS_MAX};
use tonic::Status;

use crate::protocol::convert::rejection;
use crate::protocol::errors::with_data;

/// Numbers of the fields `compare`, `success` and `failure` of a transaction, and of the field `request_txn` of an operation.
const COMPARE: u32 = 1;
const BRANCHES: [u32; 2] = [2, 3];
const NESTED: u32 = 4;

/// Decodes a transaction that has at most [`STEPS_MAX`] comparisons and operations.
pub(crate) fn decode_transaction(message: Bytes) -> Result<TxnRequest, Status> {
    let (mut transactions, mut steps) = (vec![&*message], 0);
    while let Some(transaction) = transactions.pop() {
        for (number, content) in fields(transaction) {
            if BRANCHES.contains(&number) {
                let nested = fields(content).filter(|(number, _)| *number == NESTED);
                transactions.extend(nested.map(|(_, nested)| nested).filter(|nested| !nested.is_empty()));
            }
            steps += usize::from(number == COMPARE || BRANCHES.contains(&number));
            if steps > STEPS_MAX {
                let reason = format!("a transaction has at most {STEPS_MAX} operations, with those of nested ones");
                return Err(with_data(rejection(KeyspaceError::TooManyOperations), "reason", &reason));
            }
        }
    }
    TxnRequest::decode(message).map_err(|error| Status::internal(error.to_string()))
}

/// Returns the number and content of each length-delimited field in a protobuf message. Stops at malformed data, where
/// the decoder would stop too.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (number, kind) = decode_key(&mut message).ok()?;
            if kind == WireType::LengthDelimited {
                let length = prost::decode_length_delimiter(&mut message).ok()?;
                return Some((number, message.split_off(..length)?));
            }
            skip_field(kind, number, &mut message, DecodeContext::default()).ok()?;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use sidecar_etcd_api::etcdserverpb::request_op::Request;
    use sidecar_etcd_api::etcdserverpb::{Compare, RequestOp};

    use super::*;

    #[test]
    fn steps_of_all_levels_count() {
        let decode = |compares| {
            let nested = TxnRequest { compare: vec![Compare::default(); compares], ..TxnRequest::default() };
            let failure = vec![RequestOp { request: Some(Request::RequestTxn(nested)) }];
            let request = TxnRequest { success: vec![RequestOp::default(); 100], failure, ..TxnRequest::default() };
            // An unknown field with a number comes first.
            let message = [&[0x78, 1][..], &request.encode_to_vec()].concat();
            decode_transaction(message.into()).map(|decoded| assert_eq!(decoded, request))
        };
        decode(STEPS_MAX - 101).unwrap();
        assert_eq!(decode(STEPS_MAX - 100).unwrap_err().message(), "etcdserver: too many operations in txn request");
    }
}
