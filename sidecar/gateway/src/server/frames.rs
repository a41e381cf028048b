//! The WebSocket frames that jsonrpsee sends. It cannot close a connection with a code and a reason, and answers a message beyond
//! its limits with an error that no middleware sees. So the gateway reads its frames, and replaces one by a close frame.

use std::io;

use jsonrpsee::types::ErrorObjectOwned;
use jsonrpsee::types::error::{
    OVERSIZED_REQUEST_CODE, OVERSIZED_RESPONSE_CODE, TOO_BIG_BATCH_REQUEST_CODE, TOO_BIG_BATCH_RESPONSE_CODE,
    TOO_MANY_SUBSCRIPTIONS_CODE,
};
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::{BATCH_CALLS_MAX, REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX, SUBSCRIPTIONS_MAX};
use crate::origin::{Close, TOO_BIG, TRY_AGAIN_LATER};

/// The payload of a control frame has at most 125 bytes, and the code takes two.
const REASON_BYTES_MAX: usize = 123;

/// jsonrpsee's errors, each with the limit that it names, and the close code. A node has the same errors with its own limits.
const LIMITS: [(i32, u32, u16); 5] = [
    (OVERSIZED_REQUEST_CODE, REQUEST_BYTES_MAX, TOO_BIG),
    (OVERSIZED_RESPONSE_CODE, RESPONSE_BYTES_MAX, TOO_BIG),
    (TOO_BIG_BATCH_REQUEST_CODE, BATCH_CALLS_MAX, TOO_BIG),
    (TOO_BIG_BATCH_RESPONSE_CODE, RESPONSE_BYTES_MAX, TOO_BIG),
    (TOO_MANY_SUBSCRIPTIONS_CODE, SUBSCRIPTIONS_MAX, TRY_AGAIN_LATER),
];

/// Reads the header of a frame into the buffer, and returns the length of the payload. Frames of a server have no mask.
pub(super) async fn read_header(from: &mut (impl AsyncRead + Unpin), buffer: &mut Vec<u8>) -> io::Result<u64> {
    let start = from.read_u16().await?.to_be_bytes();
    buffer.extend(start);
    match start[1] {
        126 => from.read_u16().await.inspect(|length| buffer.extend(length.to_be_bytes())).map(u64::from),
        127 => from.read_u64().await.inspect(|length| buffer.extend(length.to_be_bytes())),
        length => Ok(length.into()),
    }
}

/// The reason to close the connection, if this payload is the error of one of the gateway's limits.
pub(super) fn exceeded_limit(payload: &[u8]) -> Option<Close> {
    #[derive(Deserialize)]
    struct Failure {
        error: ErrorObjectOwned,
    }
    let Failure { error } = serde_json::from_slice(payload).ok()?;
    let data: String = serde_json::from_str(error.data()?.get()).ok()?;
    let is_exceeded =
        |(code, limit, _): &&(i32, u32, u16)| *code == error.code() && data.ends_with(&format!(" {limit}"));
    let &(.., code) = LIMITS.iter().find(is_exceeded)?;
    Some(Close { code, reason: format!("{}: {data}", error.message()) })
}

pub(super) fn close_frame(close: &Close) -> Vec<u8> {
    let reason = &close.reason[..close.reason.floor_char_boundary(REASON_BYTES_MAX)];
    let length = u8::try_from(2 + reason.len()).expect("the reason was cut");
    [&[0x88, length], &close.code.to_be_bytes()[..], reason.as_bytes()].concat()
}
