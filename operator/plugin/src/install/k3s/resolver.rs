//! Keeps search domains with a wildcard record away from pods.
//!
//! The host tries `github.com` as it is. A pod first appends each of the host's search domains, so a wildcard record
//! answers for every outside name. Lowering the pods' `ndots` is no cure, because musl would then no longer find
//! `name.namespace.svc`. The kubelet gets a copy of the resolver settings only if needed, because a copy can get outdated.

use std::fs;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::Path;

use super::config_file;
use super::kubelet::Change;

/// A name that only a wildcard record can match in a search domain.
const PROBE: &str = "mycelium-probe.example";

/// Returns the resolver settings that k3s will choose for pods. `None` if it will write its own, without search domains.
pub(super) fn file_of_new_k3s() -> Option<&'static Path> {
    let files = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"].map(Path::new);
    files.into_iter().find(|file| fs::read_to_string(file).is_ok_and(|text| works_in_pods(&text)))
}

/// Returns whether the settings have name servers, and none of them is only reachable from the host.
fn works_in_pods(text: &str) -> bool {
    let is_reachable = |server: &str| match server.parse() {
        Ok(IpAddr::V4(address)) => !address.is_loopback(),
        Ok(IpAddr::V6(address)) => !address.is_loopback() && !address.is_unicast_link_local(),
        Err(_) => false,
    };
    let servers: Vec<&str> = text.lines().filter_map(|line| values(line, "nameserver")?.next()).collect();
    !servers.is_empty() && servers.into_iter().all(is_reachable)
}

/// Returns the words after `keyword`, if the line begins with it.
fn values<'a>(line: &'a str, keyword: &str) -> Option<impl Iterator<Item = &'a str> + use<'a>> {
    let mut words = line.split_whitespace();
    if words.next()? == keyword { Some(words) } else { None }
}

/// Returns the change that hides the wildcard search domains in `file` from pods, or `None` if it has none.
pub(super) fn without_wildcards(file: &Path) -> Option<Change> {
    // The final dot keeps the resolver from appending search domains itself.
    let has_wildcard = |domain: &str| (format!("{PROBE}.{domain}."), 0).to_socket_addrs().is_ok();
    let (text, dropped) = rewrite(&fs::read_to_string(file).ok()?, has_wildcard)?;
    Some(Change::resolver(config_file().with_file_name("mycelium-resolv.conf"), text, &dropped))
}

/// Returns the settings without the search domains that have a wildcard, and a list of those domains.
fn rewrite(text: &str, has_wildcard: impl Fn(&str) -> bool) -> Option<(String, String)> {
    // Only the last `search` line counts.
    let domains = text.lines().rev().find_map(|line| values(line, "search"))?;
    let domains = domains.map(|domain| domain.trim_end_matches('.')).filter(|domain| !domain.is_empty());
    let (dropped, kept): (Vec<&str>, Vec<&str>) = domains.partition(|domain| has_wildcard(domain));
    if dropped.is_empty() {
        return None;
    }
    let is_copied = |line: &&str| values(line, "nameserver").is_some() || values(line, "options").is_some();
    let mut lines: Vec<String> = text.lines().filter(is_copied).map(str::to_owned).collect();
    if !kept.is_empty() {
        lines.push(format!("search {}", kept.join(" ")));
    }
    Some((lines.join("\n") + "\n", dropped.join(" and ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_search_domains_with_a_wildcard_are_dropped() {
        let result = |search: &str| {
            let text = format!("# by DHCP\nsearch old.test\nnameserver 192.0.2.53\noptions edns0\nsearch {search}\n");
            rewrite(&text, |domain| domain != "office.test")
        };
        let copied = "nameserver 192.0.2.53\noptions edns0\n";
        assert_eq!(result("wild.test."), Some((copied.into(), "wild.test".into())));
        assert_eq!(result("wild.test office.test").unwrap().0, format!("{copied}search office.test\n"));
        assert_eq!([result("office.test"), result(".")], [None, None]);
    }

    #[test]
    fn local_stub_resolver_does_not_work_in_pods() {
        let texts = ["nameserver 192.0.2.53", "nameserver 127.0.0.53\nsearch a.test", "nameserver fe80::1%eth0", ""];
        assert_eq!(texts.map(works_in_pods), [true, false, false, false]);
    }
}
