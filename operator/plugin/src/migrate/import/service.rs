//! A common representation of Compose services and pm2 apps.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::flags;
use super::source::{Place, Report};
use super::text::{Origin, Text, slug};
use super::variables::Environment;
use crate::cluster::wait;

pub(super) const GPU: &str = "nvidia.com/gpu";
/// The minimum length of a variable's value that is treated as a secret when it appears in a command. Shorter values,
/// such as a wallet name, occur in arguments by chance.
const MIN_SECRET_LENGTH: usize = 12;

pub(super) struct Service {
    pub(super) name: String,
    pub(super) place: Place,
    pub(super) image: Option<String>,
    /// The location of the `build` key, if there is one.
    pub(super) build: Option<Place>,
    /// Becomes the container's `command`.
    pub(super) entrypoint: Vec<Text>,
    pub(super) args: Vec<Text>,
    pub(super) args_place: Place,
    pub(super) environment: Environment,
    pub(super) mounts: Vec<Mount>,
    pub(super) ports: Vec<Port>,
    /// Whether the service uses the host's network, so that all its ports are host ports.
    pub(super) is_on_host_network: bool,
    pub(super) dependencies: BTreeMap<String, (Condition, Place)>,
    pub(super) health: Health,
    /// The hostnames by which other services reach this service.
    pub(super) host_names: Vec<String>,
    /// Additional hostnames, each with its IP address.
    pub(super) extra_hosts: BTreeMap<String, String>,
    /// The Docker names of the service's networks, if the file sets them.
    pub(super) networks: Vec<String>,
    pub(super) profiles: Vec<String>,
    /// The service's Watchtower labels, without their prefix.
    pub(super) watchtower: BTreeMap<String, String>,
    pub(super) restart_behaviour: RestartBehaviour,
    /// The cron schedule on which pm2 restarts the app, even after `pm2 stop`.
    pub(super) cron: Option<String>,
    /// Host directories that may be the app's virtual environment, most likely first.
    pub(super) pythons: Vec<PathBuf>,
    /// The host paths in a running pm2 app's settings, each with the name of its setting.
    pub(super) named_paths: BTreeMap<PathBuf, String>,
    /// The PID of the service's first process, if it is running on this host.
    pub(super) pid: Option<u32>,
    pub(super) grace_seconds: Option<u32>,
    /// The location of `init: true`, if the service has it.
    pub(super) init: Option<Place>,
    pub(super) stop_signal: Option<(String, Place)>,
    /// The seconds that pm2 waits before it restarts the app, if Kubernetes would restart it much sooner.
    pub(super) restart_delay: Option<(u32, Place)>,
    /// Container fields that need no further conversion.
    pub(super) container: Value,
    /// The pod fields that the service needs set to true, such as `hostPID`.
    pub(super) host_namespaces: Vec<&'static str>,
    pub(super) needs_host_access: bool,
    pub(super) report: Report,
}

impl Service {
    pub(super) fn new(name: &str, place: &Place) -> Self {
        Self {
            name: name.into(),
            place: place.clone(),
            image: None,
            build: None,
            entrypoint: Vec::new(),
            args: Vec::new(),
            args_place: place.clone(),
            environment: Environment::new(),
            mounts: Vec::new(),
            ports: Vec::new(),
            is_on_host_network: false,
            dependencies: BTreeMap::new(),
            health: Health::default(),
            host_names: Vec::new(),
            extra_hosts: BTreeMap::new(),
            networks: Vec::new(),
            profiles: Vec::new(),
            watchtower: BTreeMap::new(),
            restart_behaviour: RestartBehaviour::Restarts,
            cron: None,
            pythons: Vec::new(),
            named_paths: BTreeMap::new(),
            pid: None,
            grace_seconds: None,
            init: None,
            stop_signal: None,
            restart_delay: None,
            container: json!({}),
            host_namespaces: Vec::new(),
            needs_host_access: false,
            report: Report::default(),
        }
    }

    pub(super) fn container_name(&self) -> String {
        let name = slug(&self.name, 50);
        if matches!(name.as_str(), "" | "sidecar") || name.starts_with("mycelium-") {
            return slug(&format!("app-{name}"), 50);
        }
        name
    }

    pub(super) fn words(&self) -> impl Iterator<Item = &Text> {
        self.entrypoint.iter().chain(&self.args)
    }

    /// Returns the words of the command, and the values of the environment variables.
    pub(super) fn values(&self) -> impl Iterator<Item = String> {
        self.words().chain(self.environment.values().map(|variable| &variable.text)).map(Text::reveal)
    }

    /// Marks the command's words that contain one of `values` as secret. This is needed when a start script or Compose
    /// has already expanded variables in the command.
    pub(super) fn conceal(&mut self, values: impl Iterator<Item = String>) {
        for value in values.filter(|value| value.len() >= MIN_SECRET_LENGTH) {
            let words = self.entrypoint.iter_mut().chain(&mut self.args).chain(&mut self.health.test);
            for word in words.filter(|word| word.reveal().contains(&value)) {
                *word = Text::new(&word.reveal(), Origin::Secret);
            }
        }
    }

    /// Returns the port numbers from flags and environment variables whose names end in `port`.
    pub(super) fn named_ports(&self) -> Vec<(String, u16)> {
        let is_port =
            |name: &str| name.rsplit(['.', '_', '-']).next().is_some_and(|word| word.eq_ignore_ascii_case("port"));
        let ports = self.settings().filter(|(name, _)| is_port(name));
        ports.filter_map(|(name, value)| Some((name, value.parse().ok()?))).collect()
    }

    /// Returns the service's flags and environment variables, each with its value.
    pub(super) fn settings(&self) -> impl Iterator<Item = (String, String)> {
        let flags = flags::of(self).into_iter().map(|flag| (format!("--{}", flag.name), flag.value));
        flags.chain(self.environment.iter().map(|(name, variable)| (name.clone(), variable.text.reveal())))
    }

    /// Returns the value of an environment variable that is not empty, and where it is set.
    pub(super) fn variable(&self, name: &str) -> Option<(String, Place)> {
        let variable = self.environment.get(name).filter(|variable| !variable.text.0.is_empty())?;
        Some((variable.text.reveal(), variable.place.clone()))
    }

    /// Returns whether the image name, without its registry and owner, contains `word`.
    pub(super) fn image_is(&self, word: &str) -> bool {
        self.image.as_ref().and_then(|image| image.rsplit('/').next()).is_some_and(|name| name.contains(word))
    }

    /// Returns whether to keep a setting that gives access to the Kubernetes node. If not, reports it.
    pub(super) fn keeps_host_access(&mut self, is_allowed: bool, place: &Place, what: &str) -> bool {
        self.needs_host_access |= is_allowed;
        if !is_allowed {
            let reason =
                "it gives access to the Kubernetes node, and so to hotkeys. To accept that, pass --allow-host-access";
            self.report.unsupported(place, what, reason);
        }
        is_allowed
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RestartBehaviour {
    Restarts,
    /// The service has `restart: "no"`.
    Ends,
    /// The service has `restart: on-failure` or no `restart` key, which is common for both servers and jobs.
    MayEnd,
    /// The app's script starts or restarts other pm2 apps.
    Supervises,
}

pub(super) struct Mount {
    pub(super) place: Place,
    pub(super) source: Source,
    /// An absolute path without repeated or trailing slashes.
    pub(super) target: String,
    pub(super) is_read_only: bool,
    /// Whether any service in the pod can write to the source.
    pub(super) is_written: bool,
}

impl Mount {
    pub(super) fn new(place: &Place, source: Source, target: &str, is_read_only: bool) -> Self {
        Self { place: place.clone(), source, target: target.into(), is_read_only, is_written: !is_read_only }
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// A named volume. An anonymous volume is named after its service and target.
    Volume(String),
    /// A directory passed to `adopt --copy`, which counts as data whatever it contains.
    Copied(PathBuf),
    /// A bind mount of a path on the host.
    Bind(PathBuf),
    /// A path that stays on the host, because the host's Docker daemon uses it.
    Host(PathBuf),
    /// A tmpfs, with its size in bytes.
    Memory(Option<u64>),
}

pub(super) struct Port {
    pub(super) place: Place,
    pub(super) target: u16,
    /// The host port. It is published on all host addresses unless `address` is set.
    pub(super) published: Option<u16>,
    pub(super) address: Option<IpAddr>,
    pub(super) is_udp: bool,
}

/// The `depends_on` condition that a service waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Started,
    Healthy,
    Completed,
}

/// A health check. `test` is empty if the service has none.
#[derive(Default)]
pub(super) struct Health {
    pub(super) test: Vec<Text>,
    pub(super) interval_seconds: Option<u32>,
    pub(super) timeout_seconds: Option<u32>,
    pub(super) start_interval_seconds: Option<u32>,
    pub(super) retries: Option<u32>,
}

/// Parses a size such as `512m` or `1.5GB` into bytes. Compose and pm2 both use powers of 1024.
pub(super) fn bytes(text: &str) -> Option<u64> {
    let text = text.to_lowercase();
    let (number, unit) = number_and_rest(&text)?;
    let power = ["", "k", "m", "g", "t"].iter().position(|known| *known == unit.trim().trim_end_matches(['b', 'i']))?;
    whole(number * 1024_f64.powi(power.try_into().ok()?))
}

/// Parses a duration such as `1m30s` into seconds, rounded up.
pub(super) fn seconds(text: &str) -> Option<u32> {
    let seconds = whole(wait::parse(text).ok()?.as_secs_f64())?;
    i32::try_from(seconds).ok()?.try_into().ok()
}

fn number_and_rest(text: &str) -> Option<(f64, &str)> {
    let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    Some((number.parse().ok()?, rest))
}

fn whole(number: f64) -> Option<u64> {
    number.ceil().to_string().parse().ok()
}

/// Formats bytes as a Kubernetes quantity, such as `512Mi`.
pub(super) fn quantity(bytes: u64) -> String {
    let unit = [(30, "Gi"), (20, "Mi"), (10, "Ki")].into_iter().find(|(bits, _)| bytes.trailing_zeros() >= *bits);
    unit.map_or(bytes.to_string(), |(bits, unit)| format!("{}{unit}", bytes >> bits))
}
