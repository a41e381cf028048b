//! Gateway settings.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use sidecar_util::{BlockHash, Endpoint, ValueError};

use crate::StartError;

/// Lowest allowed `--rate`. Below it, calls would be queued for longer than any client waits.
const RATE_MIN: f64 = 0.1;

/// Settings of a gateway.
#[derive(Debug, Clone)]
pub struct Config {
    /// Address for JSON-RPC, health and metrics.
    pub listen: SocketAddr,
    /// Endpoints in order of preference.
    pub endpoints: Vec<Endpoint>,
    /// Expected genesis hash of the chain. If unset, it is taken from the first endpoint that answers.
    pub genesis_hash: Option<BlockHash>,
    /// Maximum number of calls per second to each endpoint. If unset, the gateway slows down only when an endpoint
    /// refuses calls.
    pub rate: Option<f64>,
    /// Number of calls that may exceed the rate after an idle period.
    pub burst: u32,
    /// Maximum size of all cached results.
    pub cache_bytes: usize,
    /// Interval at which the current endpoint is compared with the others.
    pub probe_interval: Duration,
    /// How long to wait for the endpoint's answer. After that, a call that has a deadline fails, and any other read is
    /// retried. Together with a typical wait in the queue, the default stays below the SDKs' 60 s timeout.
    pub call_timeout: Duration,
    /// Idle time after which a WebSocket that has made only one call is considered abandoned.
    pub abandoned_after: Duration,
    /// Whether to disable `author_*` and `eth_sendRawTransaction`, so that clients cannot submit extrinsics.
    pub read_only: bool,
    /// Whether WebSocket clients receive the gateway's errors, as HTTP clients do. This is meant for clients that
    /// report problems. The SDKs mistake an error for an empty value, so their reads must either wait or end with a
    /// closed connection.
    pub errors_on_websockets: bool,
}

impl Config {
    /// The default settings, which contain no endpoints.
    pub const DEFAULT: Self = Self {
        listen: SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9944),
        endpoints: Vec::new(),
        genesis_hash: None,
        rate: None,
        burst: 20,
        cache_bytes: 32 << 20,
        probe_interval: Duration::from_secs(30),
        call_timeout: Duration::from_secs(20),
        abandoned_after: Duration::from_mins(5),
        read_only: false,
        errors_on_websockets: false,
    };

    pub(crate) fn check(&self) -> Result<(), StartError> {
        if self.endpoints.is_empty() {
            return Err(StartError::NoEndpoint);
        }
        self.endpoints.iter().try_for_each(Endpoint::check)?;
        if let Some(rate) = self.rate.filter(|rate| !(RATE_MIN..f64::INFINITY).contains(rate)) {
            return Err(ValueError::new("--rate", rate, format!("must be a number from {RATE_MIN}")).into());
        }
        if self.burst == 0 {
            return Err(ValueError::new("--burst", self.burst, "must be at least 1").into());
        }
        Ok(())
    }
}

/// Parses a file with one endpoint per line. Empty lines and lines that start with `#` are ignored.
pub fn parse_endpoints(path: &Path, content: std::io::Result<Vec<u8>>) -> Result<Vec<Endpoint>, StartError> {
    let content = content.map_err(|source| StartError::Read { path: path.into(), source })?;
    let text = String::from_utf8_lossy(&sidecar_util::to_utf8(&content)).into_owned();
    let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let parse = |(line, url): (usize, &str)| {
        let endpoint = Endpoint::from(url);
        // The error must not quote the line, which could be a bare API key.
        endpoint.check().map(|()| endpoint).map_err(|_| StartError::Line { path: path.into(), line })
    };
    lines.map(parse).collect()
}
