//! Command-line flags and environment variables.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use clap::{Parser, ValueEnum};
use sidecar_util::{Endpoint, ValueError};

/// Kubernetes operator for Bittensor validators and miners.
#[derive(Debug, Clone, Parser)]
#[command(name = "mycelium-operator", version = sidecar_util::version::text())]
pub(crate) struct Args {
    /// Default sidecar image.
    #[arg(long, env = "MYCELIUM_SIDECAR_IMAGE")]
    pub(crate) sidecar_image: String,

    /// Comma-separated names of image pull Secrets for the sidecar image. They must exist in every namespace that runs
    /// validators or miners.
    #[arg(long, env = "MYCELIUM_IMAGE_PULL_SECRETS", value_delimiter = ',')]
    pub(crate) image_pull_secrets: Vec<String>,

    /// Comma-separated namespaces in which to manage validators and miners. Default: all namespaces.
    #[arg(long, env = "MYCELIUM_NAMESPACES", value_delimiter = ',')]
    pub(crate) namespaces: Vec<String>,

    /// Comma-separated chain endpoints for Networks that do not specify their own, in order of preference. Usually the
    /// gateway comes first, followed by fallbacks. The endpoints are written to each sidecar's network file.
    #[arg(long, env = "MYCELIUM_CHAIN_ENDPOINTS", hide_env_values = true, value_delimiter = ',', value_parser = endpoint)]
    pub(crate) chain_endpoints: Vec<String>,

    /// Comma-separated addresses of the gateways that mount --gateway-secret. The operator and the sidecars connect to
    /// them over TLS.
    #[arg(long, env = "MYCELIUM_GATEWAYS", value_delimiter = ',', value_parser = endpoint)]
    pub(crate) gateways: Vec<String>,

    /// Secret in --lease-namespace where the operator stores the gateways' TLS key.
    #[arg(long, env = "MYCELIUM_GATEWAY_SECRET")]
    pub(crate) gateway_secret: Option<String>,

    /// Listen address for /healthz, /readyz and /metrics.
    #[arg(long, env = "MYCELIUM_LISTEN", default_value = "[::]:8080")]
    pub(crate) listen: SocketAddr,

    /// Namespace of the leader election Lease.
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    pub(crate) lease_namespace: String,

    /// Name of the leader election Lease.
    #[arg(long, env = "MYCELIUM_LEASE", default_value = "mycelium-operator")]
    pub(crate) lease_name: String,

    /// Name of this replica in the leader election Lease.
    #[arg(long, env = "POD_NAME", default_value = "mycelium-operator")]
    pub(crate) identity: String,

    /// Secret in --lease-namespace that contains the notification URL (`url`) and the heartbeat URL (`heartbeatUrl`).
    /// You can create it after the operator has started.
    #[arg(long, env = "MYCELIUM_NOTIFICATION_SECRET")]
    pub(crate) notification_secret: Option<String>,

    /// When to send the daily summary of earnings and changes, as HH:MM in UTC. An empty value disables the summary.
    #[arg(long, env = "MYCELIUM_DAILY_MESSAGE", default_value = "06:00", value_name = "TIME")]
    pub(crate) daily_message: TimeOfDay,

    /// Send a test notification and a heartbeat, then exit.
    #[arg(long)]
    pub(crate) test_notifications: bool,

    /// Log filter, such as `info` or `info,operator=debug`.
    #[arg(long, env = "MYCELIUM_LOG", default_value = "info")]
    pub(crate) log: String,

    /// Log format.
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t = LogFormat::Json)]
    pub(crate) log_format: LogFormat,
}

impl Args {
    /// Returns the selected namespaces without duplicates or empty names. An empty list means all namespaces.
    pub(crate) fn namespaces(&self) -> Vec<String> {
        let names = self.namespaces.iter().map(|name| name.trim().to_owned()).filter(|name| !name.is_empty());
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }
}

fn endpoint(url: &str) -> Result<String, ValueError> {
    let endpoint = Endpoint::from(url);
    endpoint.check().map(|()| endpoint.url().to_owned())
}

/// Log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Text,
}

/// An optional time of day, parsed from `HH:MM`. An empty string is parsed as `None`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeOfDay(pub(crate) Option<jiff::civil::Time>);

impl std::str::FromStr for TimeOfDay {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() {
            return Ok(Self(None));
        }
        let time = jiff::civil::Time::strptime("%H:%M", text);
        time.map(|time| Self(Some(time))).map_err(|_| "enter a time in UTC such as 06:00, or nothing")
    }
}
