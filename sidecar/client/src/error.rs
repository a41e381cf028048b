//! Errors of the client.

use std::time::Duration;

use sidecar_util::http::ProblemBody;

use crate::Address;

/// A request failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No sidecar accepts connections at the address.
    #[error("cannot connect to the sidecar at `{address}` ({cause}): is it running? Check {}", source_of(address))]
    Connect {
        /// Address of the sidecar.
        address: Address,
        /// Error of the system.
        cause: String,
    },
    /// The connection ended before the response was complete.
    #[error("the sidecar at `{address}` closed the connection ({cause}): retry, it may be restarting")]
    Broken {
        /// Address of the sidecar.
        address: Address,
        /// Error of the connection.
        cause: String,
    },
    /// The response did not arrive in time.
    #[error("the sidecar at `{address}` did not respond to {path} within {} s", after.as_secs_f64())]
    Timeout {
        /// Address of the sidecar.
        address: Address,
        /// Path of the request.
        path: String,
        /// Time limit.
        after: Duration,
    },
    /// The sidecar returned an error.
    #[error("{}", .0.detail)]
    Problem(Box<ProblemBody>),
    /// The response has an error status but not a sidecar's error body, so it may come from another server.
    #[error("`{address}` returned HTTP status {status} without an error text: is it a sidecar?")]
    NoProblem {
        /// Address of the sidecar.
        address: Address,
        /// Status of the response.
        status: u16,
    },
    /// The response has an unknown form.
    #[error(
        "cannot decode the response of the sidecar at `{address}` ({cause}): use the same version of client and sidecar"
    )]
    Decode {
        /// Address of the sidecar.
        address: Address,
        /// Error of the decoder.
        cause: String,
    },
    /// The request has an invalid form, and was not sent.
    #[error("invalid request to the sidecar: {cause}")]
    Request {
        /// Error of the encoder.
        cause: String,
    },
}

/// Describes the setting that the address comes from, for use in error messages.
fn source_of(address: &Address) -> &'static str {
    match address {
        Address::Socket(_) => "the path of its socket (MYCELIUM_SOCKET)",
        Address::Url { .. } => "its URL",
    }
}

impl ClientError {
    /// Whether the sidecar gave no answer. It may be restarting, so a retry may succeed.
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Self::Connect { .. } | Self::Broken { .. } | Self::Timeout { .. })
    }
}
