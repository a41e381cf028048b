//! `gateway`: lets many clients share a chain's endpoints.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use sidecar_gateway::{Config, Gateway, LOG_DIRECTIVES, parse_endpoints};
use sidecar_signer::parse_identity;
use sidecar_util::{BlockHash, Endpoint};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::runtime;
use crate::args::DEFAULTS;
use crate::signals::stop_token;
use crate::telemetry::{self, LogFormat};
use crate::watched_file::{WatchedFile, open_optional};

/// Arguments of `gateway`.
#[derive(Debug, Clone, Args)]
pub(crate) struct GatewayArgs {
    /// Listen address for JSON-RPC over WebSocket and HTTP. Also serves `/healthz`, `/readyz` and `/metrics`
    #[arg(long, env = "MYCELIUM_GATEWAY_LISTEN", default_value_t = Config::DEFAULT.listen)]
    listen: SocketAddr,
    /// WebSocket URL of a subtensor node. Repeat to add fallbacks, in order of preference
    #[arg(long = "endpoint", env = "MYCELIUM_GATEWAY_ENDPOINTS", hide_env_values = true, value_delimiter = ',')]
    endpoints: Vec<Endpoint>,
    /// File that lists one endpoint per line, for URLs that contain an API key. These endpoints take priority over
    /// --endpoint. The gateway restarts when the file changes
    #[arg(long, env = "MYCELIUM_GATEWAY_ENDPOINTS_FILE")]
    endpoints_file: Option<PathBuf>,
    /// TLS key file, created with `signer identity`. Enables TLS on the same port for clients whose endpoint URL ends
    /// with `#id=` followed by the key's ID. You can create or replace the file while the gateway is running
    #[arg(long, env = "MYCELIUM_GATEWAY_IDENTITY_FILE")]
    identity_file: Option<PathBuf>,
    /// Expected genesis hash of the chain. Default: the hash reported by the first endpoint that responds
    #[arg(long, env = "MYCELIUM_GATEWAY_GENESIS_HASH")]
    genesis_hash: Option<BlockHash>,
    /// Maximum number of calls per second to each endpoint. Default: unlimited until the endpoint rejects a call
    #[arg(long, env = "MYCELIUM_GATEWAY_RATE")]
    rate: Option<f64>,
    /// Number of calls that may exceed the rate limit after an idle period
    #[arg(long, env = "MYCELIUM_GATEWAY_BURST", default_value_t = Config::DEFAULT.burst)]
    burst: u32,
    /// Maximum cache size in MiB
    #[arg(long, env = "MYCELIUM_GATEWAY_CACHE_MIB", default_value_t = Config::DEFAULT.cache_bytes >> 20)]
    cache_mib: usize,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    log_format: LogFormat,
    /// Log filter in `RUST_LOG` syntax
    #[arg(long, env = "MYCELIUM_LOG", default_value = DEFAULTS.log)]
    log: String,
}

/// Runs `mycelium-sidecar gateway` until a signal.
pub(super) fn run(args: &GatewayArgs) -> anyhow::Result<()> {
    let _telemetry = telemetry::start(args.log_format, &format!("{},{LOG_DIRECTIVES}", args.log), None)?;
    runtime::server()?.block_on(async {
        let stop = stop_token()?;
        tokio::select! {
            failed = serve(args) => match failed? {},
            () = stop.cancelled() => Ok(()),
        }
    })
}

/// Runs the gateway, and restarts it whenever the endpoints file changes.
async fn serve(args: &GatewayArgs) -> anyhow::Result<Infallible> {
    let (file, watch) =
        open_optional(args.endpoints_file.as_ref(), |path, read| Ok(parse_endpoints(path, read)?)).await?;
    let _watch = watch.map(|watch| AbortOnDropHandle::new(tokio::spawn(watch.run())));
    let mut key = None;
    let mut _key_watch = None;
    if let Some(path) = &args.identity_file {
        let file = WatchedFile::awaiting(path.clone(), |path, read| parse_identity(path, read).map(Some)).await;
        key = Some(file.subscribe().content);
        _key_watch = Some(AbortOnDropHandle::new(tokio::spawn(file.run())));
    }
    let mut of_file = file.content;
    let mut listen = args.listen;
    loop {
        let endpoints = [of_file.borrow_and_update().as_slice(), &args.endpoints].concat();
        let config = Config {
            listen,
            endpoints,
            genesis_hash: args.genesis_hash,
            rate: args.rate,
            burst: args.burst,
            cache_bytes: args.cache_mib.saturating_mul(1 << 20),
            ..Config::DEFAULT
        };
        let mut gateway = Gateway::bind(config).await?;
        if let Some(key) = &key {
            gateway.set_key(key.clone());
        }
        listen = gateway.address();
        info!(address = %listen, "gateway is open");
        let changed = async {
            while of_file.changed().await.is_ok() {
                if !(of_file.borrow().is_empty() && args.endpoints.is_empty()) {
                    return;
                }
                warn!("the file has no endpoint: the gateway keeps the previous ones");
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            never = gateway.run() => match never {},
            () = changed => {}
        }
    }
}
