//! Connections to chain endpoints, for the chain client, the gateway and the relay.
//!
//! `stream` opens a socket to an endpoint. [`websocket`] builds a JSON-RPC client on that socket, and [`relay`]
//! forwards another process's connection over it.
//!
//! [`refusal`] recognises rate-limit errors, [`budget`] estimates the allowed rate from them, and [`request_limiter`]
//! delays calls to match that rate. [`endpoints`] chooses the endpoint, and [`measure`] measures its limit on request.
//!
//! [`tls`] and [`identity`] connect processes that know each other's keys.
//!
//! Except in [`measure`], no function has a connection timeout. The caller's timeout must cover name resolution, the
//! proxy, TLS and the handshake.

pub mod budget;
mod credentials;
pub mod endpoints;
pub mod identity;
pub mod measure;
pub mod refusal;
pub mod relay;
pub mod request_limiter;
mod stream;
pub mod tls;
pub mod websocket;

pub use stream::try_handshake;

/// Directive that every log filter must include. Without it, jsonrpsee logs endpoint URLs with their API keys at
/// `debug` level.
pub const LOG_DIRECTIVE: &str = "jsonrpsee-client=error";

/// The cause of a failed connection. Its message can contain the endpoint's API key.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;
