//! Mycelium's settings for the kubelet of k3s.
//!
//! At each start, the kubelet merges the `.conf` files of one directory in the order of their names. k3s only rewrites
//! its own `00-k3s-defaults.conf`. Each change has a file of its own, so that an existing k3s can take any of them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use serde_json::{Value, json};

use super::{DISK_LIMIT_GIB, data_directory, unit_directory, write_file};
use crate::install::check::Check;
use crate::output;

/// The longest time that a shutdown waits for validators and miners. It ends as soon as they have exited.
const SHUTDOWN_SECONDS: u32 = 300;
/// The further time for critical pods. The gateway and the cluster's DNS are among them, so they outlast the validators.
const CRITICAL_SECONDS: u32 = 30;
/// The longest delay before a container is restarted. It equals the kubelet's first delay, which then stops doubling.
const RESTART_SECONDS: u32 = 10;

/// A change to the kubelet's configuration.
pub(super) struct Change {
    name: &'static str,
    /// What the change does, for the plan.
    effect: String,
    /// What goes wrong without the change, for the warning.
    problem: String,
    /// The files to write, in this order.
    files: Vec<(PathBuf, String)>,
}

fn directory() -> PathBuf {
    data_directory().join("agent/etc/kubelet.conf.d")
}

fn settings_file(name: &str, mut settings: Value) -> (PathBuf, String) {
    settings["apiVersion"] = json!("kubelet.config.k8s.io/v1beta1");
    settings["kind"] = json!("KubeletConfiguration");
    (directory().join(name), format!("{settings}\n"))
}

/// Describes the step in the plan for a new k3s.
pub(super) fn describe(changes: &[Change]) -> String {
    let effects: Vec<&str> = changes.iter().map(|change| &*change.effect).collect();
    let files = changes.iter().flat_map(|change| &change.files);
    let places: BTreeSet<_> = files.filter_map(|(file, _)| Some(file.parent()?.display().to_string())).collect();
    format!("Save settings in {}, so that the kubelet {}", Vec::from_iter(places).join(" and "), effects.join(", "))
}

impl Change {
    /// Returns the changes for every new k3s.
    pub(super) fn defaults(has_logind: bool) -> Vec<Self> {
        let mut changes = vec![Self::disk_limits(), Self::restart_delay()];
        if has_logind {
            changes.push(Self::graceful_shutdown());
        }
        changes
    }

    /// Returns the changes for a kubelet that runs with `config`. Values that the user has chosen are left alone.
    pub(super) fn missing_from(config: &Value, has_logind: bool) -> Vec<Self> {
        let mut changes = Vec::new();
        // The kubelet refuses to start with both kinds of grace period.
        if has_logind && config["shutdownGracePeriod"] == "0s" && config["shutdownGracePeriodByPodPriority"].is_null() {
            changes.push(Self::graceful_shutdown());
        }
        // Before Kubernetes 1.35, a kubelet without a feature gate omits this setting, and refuses to start with it.
        if config["crashLoopBackOff"]["maxContainerRestartPeriod"] == "5m0s" {
            changes.push(Self::restart_delay());
        }
        changes
    }

    pub(super) fn disk_limits() -> Self {
        let both = |size: String| json!({ "imagefs.available": size, "nodefs.available": size });
        let settings = json!({
            "evictionHard": both(format!("{DISK_LIMIT_GIB}Gi")), "evictionMinimumReclaim": both("1Gi".into()),
        });
        Self {
            name: "eviction",
            effect: format!("only evicts pods below {DISK_LIMIT_GIB} GiB of free disk"),
            problem: "the eviction thresholds are percentages of the disk".into(),
            files: vec![settings_file("50-mycelium.conf", settings)],
        }
    }

    fn restart_delay() -> Self {
        let settings = json!({ "crashLoopBackOff": { "maxContainerRestartPeriod": format!("{RESTART_SECONDS}s") } });
        Self {
            name: "restarts",
            effect: format!("restarts containers within {RESTART_SECONDS} seconds"),
            problem: "a validator that exits waits up to five minutes for its restart".into(),
            files: vec![settings_file("50-mycelium-restarts.conf", settings)],
        }
    }

    /// The kubelet only delays a shutdown if logind allows the whole time. It raises that limit in `99-kubelet.conf` and
    /// reloads logind, but the file of Debian's and Ubuntu's `unattended-upgrades` sorts later, and allows 30 seconds.
    /// Our file sorts after both.
    fn graceful_shutdown() -> Self {
        let total = SHUTDOWN_SECONDS + CRITICAL_SECONDS;
        let settings = json!({
            "shutdownGracePeriod": format!("{total}s"), "shutdownGracePeriodCriticalPods": format!("{CRITICAL_SECONDS}s"),
        });
        let logind = unit_directory().with_file_name("logind.conf.d").join("zz-mycelium.conf");
        Self {
            name: "shutdown",
            effect: "stops pods before a reboot".into(),
            problem: "a reboot kills validators before they have saved their state".into(),
            files: vec![
                (logind, format!("[Login]\nInhibitDelayMaxSec={total}\n")),
                settings_file("50-mycelium-shutdown.conf", settings),
            ],
        }
    }

    /// Returns the change that gives pods the resolver settings `text`, which lack the search domains `dropped`.
    pub(super) fn resolver(file: PathBuf, text: String, dropped: &str) -> Self {
        let settings = settings_file("50-mycelium-dns.conf", json!({ "resolvConf": file.to_string_lossy() }));
        Self {
            name: "DNS",
            effect: format!("hides the wildcard search domain {dropped} from pods"),
            problem: format!("the search domain {dropped} has a wildcard, so pods get its address for outside names"),
            files: vec![(file, text), settings],
        }
    }

    pub(super) fn write(&self) -> Result<()> {
        self.files.iter().try_for_each(|(file, text)| write_file(text, file))
    }

    /// Returns the warning for a k3s that is already installed, with a command that makes the change.
    pub(super) fn check(&self) -> Check {
        let mut commands = Vec::new();
        for (file, text) in &self.files {
            let (lines, file) = (output::shell(text.lines()), output::shell([&*file.to_string_lossy()]));
            commands.push(format!("printf '%s\\n' {lines} | sudo install -D -m 644 /dev/stdin {file}"));
        }
        Check::warning(self.name, format!("{}: {} && sudo systemctl restart k3s", self.problem, commands.join(" && ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_k3s_stops_pods_before_a_reboot_and_restarts_them_promptly() {
        let files = Change::defaults(true).into_iter().flat_map(|change| change.files);
        let text = files.map(|(file, text)| format!("{} {text}", file.display())).collect::<Vec<_>>().concat();
        for part in [
            r#""maxContainerRestartPeriod":"10s""#,
            r#""shutdownGracePeriod":"330s""#,
            "/logind.conf.d/zz-mycelium.conf [Login]\nInhibitDelayMaxSec=330\n",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn existing_kubelet_is_only_offered_settings_that_it_accepts_and_lacks() {
        let names = |config: Value, has_logind| -> Vec<&str> {
            Change::missing_from(&config, has_logind).iter().map(|change| change.name).collect()
        };
        let with = |shutdown: &str, restart: &str| json!({ "shutdownGracePeriod": shutdown, "crashLoopBackOff": { "maxContainerRestartPeriod": restart } });
        assert_eq!(names(with("0s", "5m0s"), true), ["shutdown", "restarts"]);
        assert_eq!(names(with("0s", "5m0s"), false), ["restarts"]);
        assert_eq!(names(json!({ "shutdownGracePeriod": "0s", "crashLoopBackOff": {} }), true), ["shutdown"]);
        assert!(names(with("30s", "1m0s"), true).is_empty());
        assert!(
            names(json!({ "shutdownGracePeriod": "0s", "shutdownGracePeriodByPodPriority": [{}] }), true).is_empty()
        );
    }
}
