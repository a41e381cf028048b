//! A JSON-RPC gateway through which many clients share the endpoints of one chain.
//!
//! A public endpoint allows about one call per second from each IP address, and all pods in a cluster share one
//! outgoing address. The gateway keeps a single connection to one endpoint, answers from memory where it can, and
//! spends the endpoint's budget (the calls that its rate limit allows) on submissions first. See `docs/gateway.md` for
//! the manual.
//!
//! Modules import from left to right: `server` → `methods` → `failover` → `upstream` → `origin`, `blocks`.
//!
//! The gateway does not decode state or need runtime metadata, so a runtime upgrade cannot break it. It stores nothing
//! on disk.

mod blocks;
mod config;
mod error;
mod failover;
mod header;
mod methods;
mod metrics;
mod origin;
mod server;
mod upstream;
mod weak_map;

use std::convert::Infallible;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use sidecar_transport::request_limiter::RequestLimiters;
use tokio::net::TcpListener;
use tokio::sync::watch;

pub use config::{Config, parse_endpoints};
pub use error::StartError;
pub use server::Key;

use blocks::Blocks;
use failover::Failover;
use methods::{Backend, Reads};
use metrics::Metrics;
use upstream::{Provider, Spares, Upstream};

/// Directives that every log filter must end with, in addition to [`sidecar_transport::LOG_DIRECTIVE`]. Without them,
/// these libraries log full URLs, including API keys, and a warning for every bad client request.
pub const LOG_DIRECTIVES: &str = "jsonrpsee=error,soketto=error";

/// A JSON-RPC result, exactly as the endpoint encoded it. The cache and all callers share one copy.
type Json = Arc<serde_json::value::RawValue>;

/// A gateway that is bound to its port.
pub struct Gateway {
    config: Config,
    listener: TcpListener,
    address: SocketAddr,
    unanswered_reads: Arc<AtomicU64>,
    key: Option<Key>,
}

impl Gateway {
    /// Validates the settings and binds the port. Succeeds even if no endpoint is reachable yet.
    pub async fn bind(config: Config) -> Result<Self, StartError> {
        config.check()?;
        let failed = |source| StartError::Listen { address: config.listen, source };
        let listener = match TcpListener::bind(config.listen).await {
            // `[::]` means all addresses, so fall back to `0.0.0.0` on hosts without IPv6.
            Err(_) if config.listen.ip() == Ipv6Addr::UNSPECIFIED => {
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, config.listen.port())).await
            }
            bound => bound,
        };
        let listener = listener.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self { config, listener, address, unanswered_reads: Arc::default(), key: None })
    }

    /// Enables TLS with this key. Plain-text connections are still accepted.
    pub fn set_key(&mut self, key: Key) {
        self.key = Some(key);
    }

    /// Returns the address on which the gateway listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns a counter of the reads that ended without an answer from the subtensor node, because of a limit or an
    /// endpoint failure.
    pub fn unanswered_reads(&self) -> Arc<AtomicU64> {
        self.unanswered_reads.clone()
    }

    /// Serves clients. Dropping the future closes the port and all client connections.
    pub async fn run(self) -> Infallible {
        let metrics = Arc::new(Metrics::default());
        let upstream = Arc::new(Upstream::new(metrics.clone()));
        let limiters = RequestLimiters::default();
        let providers = Provider::all(&self.config, &limiters, &metrics);
        let blocks = watch::Sender::new(Blocks::default());
        let reads = Reads::new(self.config.cache_bytes, self.unanswered_reads);
        let backend =
            Backend::new(upstream.clone(), Spares::new(&providers), blocks.subscribe(), reads, metrics.clone());
        let failover = Failover::new(&self.config, providers, limiters, upstream.clone(), blocks, metrics);
        tokio::select! {
            never = upstream.dispatch() => never,
            never = failover.run() => never,
            never = server::serve(self.listener, Arc::new(backend), &self.config, self.key) => never,
        }
    }
}
