//! Inspects the WebSocket frames that jsonrpsee sends.
//!
//! jsonrpsee cannot close a connection with a code and a reason, and when a message exceeds its limits, it replies with
//! an error that bypasses all middleware. The gateway therefore reads the outgoing frames, and replaces a frame with a
//! close frame where necessary.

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

/// Maximum length of a close reason. A control frame holds at most 125 bytes, and the close code takes two.
const REASON_BYTES_MAX: usize = 123;

/// jsonrpsee's limit errors, as error code, the limit that the error quotes, and WebSocket close code. The limit is
/// compared too, because a subtensor node returns the same errors for its own limits.
const LIMITS: [(i32, u32, u16); 5] = [
    (OVERSIZED_REQUEST_CODE, REQUEST_BYTES_MAX, TOO_BIG),
    (OVERSIZED_RESPONSE_CODE, RESPONSE_BYTES_MAX, TOO_BIG),
    (TOO_BIG_BATCH_REQUEST_CODE, BATCH_CALLS_MAX, TOO_BIG),
    (TOO_BIG_BATCH_RESPONSE_CODE, RESPONSE_BYTES_MAX, TOO_BIG),
    (TOO_MANY_SUBSCRIPTIONS_CODE, SUBSCRIPTIONS_MAX, TRY_AGAIN_LATER),
];

/// Reads a frame header into `buffer` and returns the payload length. Frames from a server are never masked.
pub(super) async fn read_header(from: &mut (impl AsyncRead + Unpin), buffer: &mut Vec<u8>) -> io::Result<u64> {
    let start = from.read_u16().await?.to_be_bytes();
    buffer.extend(start);
    match start[1] {
        126 => from.read_u16().await.inspect(|length| buffer.extend(length.to_be_bytes())).map(u64::from),
        127 => from.read_u64().await.inspect(|length| buffer.extend(length.to_be_bytes())),
        length => Ok(length.into()),
    }
}

/// Returns the close code and reason if `payload` is an error about one of the gateway's own limits.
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
