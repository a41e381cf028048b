//! The axon gate: the listener at the neuron's axon address.
//!
//! Any client on the internet can connect to the axon gate. The gate verifies every request before the user's container
//! receives it. It checks the sender (with one of the three schemes of `sidecar_peer::handshake`), the sender's stake,
//! the request nonce and the rate limits. The container can therefore use any language. It finds the sender in these
//! headers, which no client can set:
//!
//! | header | |
//! |---|---|
//! | `x-mycelium-hotkey` | SS58 address of the sender |
//! | `x-mycelium-uid` | UID of the sender |
//! | `x-mycelium-scheme` | `btauth/1`, `plain` or `encrypted` |
//! | `x-forwarded-for` | IP address of the sender |
//!
//! Of the headers of request schemes, the container receives only those that the gate has verified.
//!
//! The gate itself serves three paths: `/public-encryption-key` and `/exchange-symmetric-key` of Fiber's handshake, and
//! `/.well-known/mycelium`, the signed peer record. Peers use the record to find each other and to check that a peer is
//! alive ([`probe`]).
//!
//! The gate reads the whole body of a request before it forwards the request, because the signature covers a hash of
//! the body. Responses are streamed. The order of the checks is: connection and head (`listener`), the sender's IP
//! address, headers, receiver, time, stake, body, signature, nonce, and the sender's own rate limit.

mod forward;
mod gate;
mod listener;

pub(crate) use forward::check_upstream;

pub(crate) mod probe;
pub(crate) mod publish;
pub(crate) mod requests;
pub(crate) mod serving;

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use sidecar_peer::handshake::Scheme;
use sidecar_peer::handshake::encrypted::KeyExchange;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::net::body::MEMORY_BYTES_MAX;
use crate::net::budget::Budget;
use crate::subnet::Subnet;
use forward::Upstream;
use gate::Gate;
use requests::Requests;
use serving::Serving;
use sidecar_util::random;

/// Number of maximum-size bodies that fit in the memory budget. One address can use a quarter of the budget.
const BODIES_AT_ONCE: usize = 8;

/// Configuration of the axon gate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AxonConfig {
    /// Address of the axon gate.
    pub listen: SocketAddr,
    /// The URL to which verified requests are forwarded. If unset, the gate serves only its built-in paths.
    pub upstream: Option<String>,
    /// Accepted schemes of signed requests.
    pub schemes: Vec<Scheme>,
    /// Maximum size of a request body.
    pub body_bytes_max: usize,
}

/// Arguments of [`run`].
pub(crate) struct AxonParts {
    pub(crate) config: AxonConfig,
    pub(crate) listener: TcpListener,
    pub(crate) requests: Arc<Requests>,
    pub(crate) bodies: Arc<Budget>,
    pub(crate) serving: Option<Arc<Serving>>,
}

/// Serves the axon gate until `stop`, and finishes open requests.
pub(crate) async fn run(subnet: Arc<Subnet>, parts: AxonParts, stop: CancellationToken) {
    let made = tokio::task::spawn_blocking(|| KeyExchange::generate(&mut random::generator())).await;
    let gate = async {
        let exchange = made.context("cannot create the RSA key")??;
        let upstream = parts.config.upstream.as_deref().map(|url| Upstream::new(url, parts.serving)).transpose()?;
        let memory = parts.config.body_bytes_max * BODIES_AT_ONCE;
        let bodies = if memory > MEMORY_BYTES_MAX { Budget::new(memory) } else { parts.bodies };
        anyhow::Ok(Gate::new(subnet, bodies, parts.requests, exchange, upstream, parts.config.clone()))
    };
    match gate.await {
        Ok(gate) => {
            info!(upstream = parts.config.upstream, "axon gate is open");
            listener::serve(parts.listener, Arc::new(gate), stop).await;
        }
        // The process stops when this task ends.
        Err(error) => error!(error = format!("{error:#}"), "cannot open the axon gate"),
    }
}
