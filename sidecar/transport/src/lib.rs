//! Connections to the endpoints of a chain, for the chain client, the gateway and the relay.
//!
//! Each step uses the one before it: `stream` opens a socket, [`websocket`] makes a JSON-RPC client of it, and [`relay`]
//! lends it to another program.
//!
//! [`refusal`] reads the errors of rate limits, [`budget`] learns a rate from them, and [`request_limiter`] makes calls
//! wait for it. [`endpoints`] chooses the endpoint, and [`measure`] finds its limit on request.
//!
//! [`tls`] and [`identity`] connect processes that know each other's keys.
//!
//! Apart from [`measure`], no function has a time limit for connecting. The caller's limit covers name resolution, proxy, TLS and handshake.

pub mod budget;
pub mod endpoints;
pub mod identity;
pub mod measure;
pub mod refusal;
pub mod relay;
pub mod request_limiter;
mod stream;
pub mod tls;
pub mod websocket;

pub use stream::{NotTheGateway, try_handshake};

/// Directive that every log filter needs. At the level `debug`, jsonrpsee logs the URL of an endpoint with its API key.
pub const LOG_DIRECTIVE: &str = "jsonrpsee-client=error";

/// The reason why there is no connection. Its text can contain the API key.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;
