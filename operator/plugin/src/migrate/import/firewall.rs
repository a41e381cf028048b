//! Finds the ports that ufw restricts. It filters connections to a process on the host, but not to a pod's host port.

use std::path::PathBuf;
use std::{env, fs};

/// Replaces `/etc` in tests, whose results must not depend on the developer's firewall.
const ETC_ENV: &str = "MYCELIUM_ETC";

/// The settings of an enabled ufw.
pub(super) struct Ufw {
    /// The contents of `user.rules`, or `None` if the user may not read that file.
    rules: Option<String>,
    allows_by_default: bool,
}

impl Ufw {
    /// Returns `None` unless ufw is enabled on this machine.
    pub(super) fn read() -> Option<Self> {
        let etc = env::var_os(ETC_ENV).map_or_else(|| PathBuf::from("/etc"), PathBuf::from);
        let read = |name: &str| fs::read_to_string(etc.join(name)).ok();
        let has_line = |name: &str, wanted: &str| {
            read(name).is_some_and(|text| text.lines().any(|line| line.trim().replace('"', "") == wanted))
        };
        if !has_line("ufw/ufw.conf", "ENABLED=yes") {
            return None;
        }
        let allows_by_default = has_line("default/ufw", "DEFAULT_INPUT_POLICY=ACCEPT");
        Some(Self { rules: read("ufw/user.rules"), allows_by_default })
    }

    /// Returns a statement about the port, unless ufw is known to let everybody connect to it.
    pub(super) fn restriction(&self, port: u16, protocol: &str) -> Option<String> {
        match &self.rules {
            None => Some(format!("ufw may restrict port {port}/{protocol} (check with `sudo ufw status`)")),
            Some(rules) if allows_everybody(rules, port, protocol).unwrap_or(self.allows_by_default) => None,
            Some(_) => Some(format!("ufw restricts port {port}/{protocol}")),
        }
    }
}

/// Applies the rules in order. Returns `None` if they leave the decision to the default policy.
fn allows_everybody(rules: &str, port: u16, protocol: &str) -> Option<bool> {
    for rule in rules.lines().filter_map(|line| line.strip_prefix("### tuple ### ")) {
        let fields: Vec<&str> = rule.split(' ').filter(|field| !field.starts_with("comment=")).collect();
        // The names of application profiles can precede the direction, which can end with an interface.
        let [action, of_protocol, ports, destination, source_ports, source, .., direction] = fields[..] else {
            continue;
        };
        let is_incoming = direction.starts_with("in") && !action.starts_with("route:");
        if !is_incoming || ![protocol, "any"].contains(&of_protocol) || !includes(ports, port) {
            continue;
        }
        if !action.starts_with("allow") {
            return Some(false);
        }
        if [destination, source_ports, source, direction] == ["0.0.0.0/0", "any", "0.0.0.0/0", "in"] {
            return Some(true);
        }
    }
    None
}

/// Returns whether `any` or a list such as `80,8000:8100` includes a port.
fn includes(ports: &str, port: u16) -> bool {
    let is_in_range = |range: &str| {
        let (first, last) = range.split_once(':').unwrap_or((range, range));
        first.parse().is_ok_and(|first: u16| first <= port) && last.parse().is_ok_and(|last: u16| port <= last)
    };
    ports == "any" || ports.split(',').any(is_in_range)
}
