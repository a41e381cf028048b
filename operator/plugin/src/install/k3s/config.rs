//! The configuration file with Mycelium's settings for k3s.
//!
//! Upgrading k3s means running its installer again, which rewrites the service without the earlier flags. Losing
//! `--secrets-encryption` would make every Secret unreadable. The installer leaves `config.yaml.d` alone.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use serde_json::json;

use super::{config_file, service_files, write_file};
use crate::install::check::Check;

/// The flags of every k3s that Mycelium installs.
pub(super) const FIXED_FLAGS: [&str; 4] = [
    // Traefik would take ports 80 and 443 away from other programs.
    "--disable=traefik",
    "--secrets-encryption",
    // The default backend opens 8472/udp, which gives access to the pod network.
    "--flannel-backend=host-gw",
    "--write-kubeconfig-mode=0600",
];
/// The k3s flag that allows cgroup v1. Without it, the kubelet of Kubernetes 1.35 and newer exits on cgroup v1.
pub(super) const ALLOW_CGROUP_V1: &str = "--kubelet-arg=fail-cgroupv1=false";

/// Settings to write, in the form `--name` or `--name=value`.
pub(crate) struct Config {
    pub(super) flags: Vec<String>,
}

impl Config {
    fn file() -> PathBuf {
        config_file().with_added_extension("d").join("50-mycelium.yaml")
    }

    fn yaml(&self) -> String {
        let mut text = "# Written by `kubectl mycelium install`. k3s needs these settings at every start.\n".to_owned();
        for flag in &self.flags {
            let flag = flag.trim_start_matches('-');
            let _ = match flag.split_once('=') {
                // The plus sign appends to a list in the user's own config.yaml.
                Some((name @ ("disable" | "kubelet-arg"), value)) => writeln!(text, "{name}+: {}", json!([value])),
                Some((name, value)) => writeln!(text, "{name}: {}", json!(value)),
                None => writeln!(text, "{flag}: true"),
            };
        }
        text
    }

    pub(crate) fn describe(&self) -> String {
        format!("Save these k3s settings in {}: {}", Self::file().display(), self.flags.join(" "))
    }

    pub(crate) fn write(&self) -> Result<()> {
        write_file(&self.yaml(), &Self::file())
    }
}

/// The flags in the systemd unit or init script of an existing k3s.
pub(crate) struct ServiceFlags {
    /// The flags that Mycelium 0.1.0 passed to the installer, and that can be repeated in the configuration file.
    own: Vec<String>,
    others: Vec<String>,
}

impl ServiceFlags {
    pub(crate) fn read() -> Self {
        Self::parse(&service_files().iter().find_map(|file| fs::read_to_string(file).ok()).unwrap_or_default())
    }

    /// Parses a service file, in which the k3s installer puts each argument in single quotes on its own line.
    fn parse(service: &str) -> Self {
        let arguments = service.lines().filter_map(|line| line.trim().strip_prefix('\'')?.split('\'').next());
        let flags: Vec<&str> = arguments.filter(|argument| argument.starts_with("--")).collect();
        let is_ours = FIXED_FLAGS.iter().all(|flag| flags.contains(flag));
        // k3s concatenates list values from its file and its flags, so repeating `--cluster-cidr` would specify two
        // networks.
        let can_repeat = |flag: &str| {
            FIXED_FLAGS.contains(&flag) || flag.starts_with("--node-name=") || flag == "--prefer-bundled-bin"
        };
        let (own, others) = flags.into_iter().map(str::to_owned).partition(|flag: &String| is_ours && can_repeat(flag));
        Self { own, others }
    }

    /// Returns the configuration file that an installation by Mycelium 0.1.0 lacks. Writing it does not need a restart.
    pub(crate) fn missing_config(&self, has_cgroup_v1: bool) -> Option<Config> {
        if self.own.is_empty() || Config::file().exists() {
            return None;
        }
        let mut flags = self.own.clone();
        if has_cgroup_v1 {
            flags.push(ALLOW_CGROUP_V1.into());
        }
        Some(Config { flags })
    }

    /// Warns about flags that a k3s upgrade would discard. Their values are not shown, because they may include a
    /// token.
    pub(crate) fn check(&self) -> Option<Check> {
        if self.others.is_empty() {
            return None;
        }
        let names: Vec<&str> = self.others.iter().filter_map(|flag| flag.split('=').next()).collect();
        let text = format!(
            "upgrading k3s discards {}: pass these flags to its installer again (docs/k3s.md)",
            names.join(", ")
        );
        Some(Check::warning("k3s flags", text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(arguments: &[&str]) -> ServiceFlags {
        let start = "ExecStartPre=/bin/sh -c '! systemctl is-enabled --quiet other'\nExecStart=/usr/local/bin/k3s \\\n    server";
        ServiceFlags::parse(&format!("{start} \\\n\t'{}' \\\n", arguments.join("' \\\n\t'")))
    }

    #[test]
    fn earlier_flags_become_settings_except_for_the_networks() {
        let found = service(&[&FIXED_FLAGS[..], &["--node-name=007", "--cluster-cidr=10.52.0.0/16"]].concat());
        assert!(found.check().unwrap().text.contains("discards --cluster-cidr:"));
        let settings: serde_json::Value = serde_saphyr::from_str(&Config { flags: found.own }.yaml()).unwrap();
        let expected = json!({
            "disable+": ["traefik"], "secrets-encryption": true, "flannel-backend": "host-gw",
            "write-kubeconfig-mode": "0600", "node-name": "007",
        });
        assert_eq!(settings, expected);
        assert_eq!(service(&FIXED_FLAGS).check(), None);
    }

    #[test]
    fn k3s_of_the_user_only_gets_a_warning_without_values() {
        let found = service(&["--secrets-encryption", "--token=hidden", "--agent-token", "hidden"]);
        assert!(found.missing_config(true).is_none());
        assert!(found.check().unwrap().text.contains("discards --secrets-encryption, --token, --agent-token:"));
    }
}
