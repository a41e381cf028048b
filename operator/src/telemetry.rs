//! Logging, metrics, and the HTTP endpoints for health checks and metrics.

pub(crate) mod admin;
pub(crate) mod metrics;

use tracing_subscriber::EnvFilter;

use crate::args::{Args, LogFormat};

/// Initialises logging from the command-line flags. An invalid filter falls back to `info`.
pub(crate) fn init(args: &Args) {
    let filter = EnvFilter::try_new(&args.log).unwrap_or_else(|_| EnvFilter::new("info"));
    let filter = filter.add_directive(sidecar_transport::LOG_DIRECTIVE.parse().expect("the directive is valid"));
    let log = tracing_subscriber::fmt().with_env_filter(filter);
    match args.log_format {
        LogFormat::Json => log.json().flatten_event(true).init(),
        LogFormat::Text => log.init(),
    }
}
