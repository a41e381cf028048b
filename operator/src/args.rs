//! Command line and environment.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use clap::{Parser, ValueEnum};
use sidecar_util::{Endpoint, ValueError};

/// Run the validators and miners of Bittensor subnets on Kubernetes.
#[derive(Debug, Clone, Parser)]
#[command(name = "mycelium-operator", version = sidecar_util::version::text())]
pub(crate) struct Args {
    /// Default image of the sidecar.
    #[arg(long, env = "MYCELIUM_SIDECAR_IMAGE")]
    pub(crate) sidecar_image: String,

    /// Names of Secrets with credentials for the registry of that image, separated by commas. Each namespace with validators or
    /// miners needs them.
    #[arg(long, env = "MYCELIUM_IMAGE_PULL_SECRETS", value_delimiter = ',')]
    pub(crate) image_pull_secrets: Vec<String>,

    /// Namespaces whose validators and miners the operator runs, separated by commas. Default: all namespaces.
    #[arg(long, env = "MYCELIUM_NAMESPACES", value_delimiter = ',')]
    pub(crate) namespaces: Vec<String>,

    /// Chain endpoints of Networks that name none, separated by commas, in order of preference: usually the gateway, and then
    /// those for the time in which it is down. They appear in the network file of each sidecar.
    #[arg(long, env = "MYCELIUM_CHAIN_ENDPOINTS", hide_env_values = true, value_delimiter = ',', value_parser = endpoint)]
    pub(crate) chain_endpoints: Vec<String>,

    /// Addresses of the gateways that mount --gateway-secret, separated by commas. Operator and sidecars reach them over TLS.
    #[arg(long, env = "MYCELIUM_GATEWAYS", value_delimiter = ',', value_parser = endpoint)]
    pub(crate) gateways: Vec<String>,

    /// Secret in the namespace of the Lease, in which the operator keeps a TLS key for the gateways.
    #[arg(long, env = "MYCELIUM_GATEWAY_SECRET")]
    pub(crate) gateway_secret: Option<String>,

    /// Address of the HTTP endpoints /healthz, /readyz and /metrics.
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

    /// Secret in the namespace of the Lease with the keys `url`, for notifications, and `heartbeatUrl`. It can be created later.
    #[arg(long, env = "MYCELIUM_NOTIFICATION_SECRET")]
    pub(crate) notification_secret: Option<String>,

    /// Time in UTC of the daily message with the earnings and changes, as HH:MM. Empty turns it off.
    #[arg(long, env = "MYCELIUM_DAILY_MESSAGE", default_value = "06:00", value_name = "TIME")]
    pub(crate) daily_message: TimeOfDay,

    /// Send a test message and a heartbeat, and exit.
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
    /// Each selected namespace once; none means all. An empty variable is not a namespace.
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
    /// Text for people.
    Text,
}

/// A time of the day, or none.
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
