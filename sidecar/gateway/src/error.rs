//! Startup errors, and the JSON-RPC errors that the gateway itself returns to clients.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;

use jsonrpsee::types::ErrorObjectOwned;
use jsonrpsee::types::error::INVALID_PARAMS_CODE;
use sidecar_transport::refusal::{GATEWAY_OUTCOME_UNKNOWN, GATEWAY_UNAVAILABLE};
use sidecar_util::ValueError;

/// An error that prevents the gateway from starting.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum StartError {
    #[error("no endpoint: set --endpoint or --endpoints-file")]
    NoEndpoint,
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error("cannot read the endpoints in {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("line {line} of {} is not a WebSocket URL such as wss://host:443", path.display())]
    Line { path: PathBuf, line: usize },
    #[error("cannot listen on {address}: choose another address with --listen")]
    Listen { address: SocketAddr, source: std::io::Error },
}

/// The result or error that is returned to a client.
pub(crate) type RpcResult<T> = Result<T, ErrorObjectOwned>;

/// Returns the error for a call that was not executed because of a limit. Public endpoints use the same code, so
/// clients already recognise it.
pub(crate) fn busy(reason: &str) -> ErrorObjectOwned {
    error(-32005, format_args!("The gateway is busy: {reason}"))
}

/// Returns the error for a call that no endpoint has answered. A submission that fails with this error was not sent.
pub(crate) fn unavailable(reason: impl Display) -> ErrorObjectOwned {
    error(GATEWAY_UNAVAILABLE, format_args!("The gateway cannot reach the chain: {reason}"))
}

/// Returns the error for a submission that was sent but not answered.
pub(crate) fn outcome_unknown() -> ErrorObjectOwned {
    error(
        GATEWAY_OUTCOME_UNKNOWN,
        "The endpoint did not answer the submission. It can still be included: send the same bytes again",
    )
}

pub(crate) fn invalid_params(reason: impl Display) -> ErrorObjectOwned {
    error(INVALID_PARAMS_CODE, format_args!("Invalid params: {reason}"))
}

fn error(code: i32, message: impl Display) -> ErrorObjectOwned {
    ErrorObjectOwned::owned(code, message.to_string(), None::<()>)
}
