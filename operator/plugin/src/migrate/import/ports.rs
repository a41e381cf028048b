//! Preserves each published port's number, protocol and address, and finds the axon's port among them.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use anyhow::Result;
use serde_json::{Value, json};

use super::args::{AcceptedLimitation, Args, Role};
use super::firewall::Ufw;
use super::host_services;
use super::service::{Port, Service};
use super::settings::AXON_PORT;
use super::source::Place;

const DEFAULT_AXON_PORT: u16 = 8091;
/// The maximum number of ports in an imported port range. Each port becomes an entry in the pod, and several firewall
/// rules on the Kubernetes node.
const MAX_RANGE: usize = 256;

/// Parses `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, and adds its ports to the service.
pub(super) fn add(service: &mut Service, text: &str, place: &Place) -> Result<()> {
    let invalid = || place.error("the port is invalid: write it like `8091:8091` or `127.0.0.1:4001:4001/udp`");
    let (rest, protocol) = text.split_once('/').unwrap_or((text, ""));
    let mut parts = rest.rsplitn(3, ':');
    let targets = parts.next().and_then(range).ok_or_else(invalid)?;
    let mut published = match parts.next() {
        None | Some("" | "0") => None,
        Some(text) => Some(range(text).filter(|range| range.len() >= targets.len()).ok_or_else(invalid)?),
    };
    let address = match parts.next() {
        None | Some("" | "0.0.0.0") => None,
        Some(text) => Some(text.trim_matches(['[', ']']).parse::<IpAddr>().ok().ok_or_else(invalid)?),
    };
    let is_udp = protocol.eq_ignore_ascii_case("udp");
    if targets.len() > MAX_RANGE || !(is_udp || protocol.is_empty() || protocol.eq_ignore_ascii_case("tcp")) {
        service.report.left_out(
            place,
            "ports",
            &format!("import opens ranges of up to {MAX_RANGE} ports of TCP or UDP"),
        );
        return Ok(());
    }
    for target in targets {
        let published = published.as_mut().and_then(Iterator::next);
        service.ports.push(Port { place: place.clone(), target, published, address, is_udp });
    }
    Ok(())
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (0 < first && first <= last).then_some(first..=last)
}

/// Applies the port flags to the services, and returns `spec.axon`.
pub(super) fn open(services: &mut [Service], role: Role, args: &Args) -> Result<Option<Value>> {
    let program = &mut services[0];
    for text in &args.port {
        let number = text.split('/').next().unwrap_or_default();
        let text = if text.contains(':') { text.clone() } else { format!("{number}:{text}") };
        add(program, &text, &Place::start("--port"))?;
    }
    let (axon, place) = (axon_port(program, role)?, program.place.clone());
    if let Some(axon) = axon
        && program.is_on_host_network
        && !program.ports.iter().any(|port| port.target == axon && !port.is_udp && port.published.is_some())
    {
        add(program, &format!("{axon}:{axon}"), &place)?;
    }
    for number in &args.close_port {
        let is_published =
            services.iter().flat_map(|service| &service.ports).any(|port| port.published == Some(*number));
        if !is_published && !host_services::listens_on(services, *number) {
            services[0].report.obstacle(&place, format!("--close-port has no effect on {number}, which is not open"));
        }
    }
    for service in &mut *services {
        tidy(service, args);
    }
    host_services::check(services, args);
    check_firewall(services, args)?;
    warn_of_host_network(services);

    let (program, Some(axon)) = (&mut services[0], axon) else { return Ok(None) };
    let published: Vec<_> = program.ports.iter().filter(|port| port.target == axon && is_public(port)).collect();
    if published.is_empty() {
        program.report.warn(&place, format!("peers cannot reach the axon: to open it, pass `--port {axon}`"));
    }
    let exposure = if published.into_iter().any(is_plain) { "HostPort" } else { "ClusterIP" };
    Ok(Some(json!({ "exposure": exposure, "port": axon })))
}

fn is_public(port: &Port) -> bool {
    !port.is_udp && port.published.is_some() && !port.address.is_some_and(|address| address.is_loopback())
}

/// Returns whether the port is published in the same way as with `exposure: HostPort`.
fn is_plain(port: &Port) -> bool {
    !port.is_udp && port.published == Some(port.target) && port.address.is_none()
}

/// Finds the axon's port. A validator does not get the default port unless it already publishes it: most validators
/// serve nothing, and only one pod per Kubernetes node can use the port.
fn axon_port(program: &Service, role: Role) -> Result<Option<u16>> {
    let named = AXON_PORT.parse(program, "a port", |text| text.parse().ok().filter(|port| *port > 0))?;
    let public: Vec<_> = program.ports.iter().filter(|port| is_public(port)).map(|port| port.target).collect();
    Ok(match public[..] {
        _ if named.is_some() => named,
        [only] if role == Role::Miner && !program.is_on_host_network => Some(only),
        _ => (role == Role::Miner || public.contains(&DEFAULT_AXON_PORT)).then_some(DEFAULT_AXON_PORT),
    })
}

fn tidy(service: &mut Service, args: &Args) {
    for port in &mut service.ports {
        match port.published {
            None => service.report.warn(&port.place, "Docker chose this port's number, so it stays closed: enter one"),
            Some(number) if args.close_port.contains(&number) => (port.published, port.address) = (None, None),
            Some(_) => {}
        }
    }
    // Sort the entries that match `exposure: HostPort` first, because the operator treats the first entry with the
    // axon's port number as the axon.
    let key = |port: &Port| (port.target, !is_plain(port), port.is_udp, port.published, port.address);
    service.ports.sort_by_key(key);
    service.ports.dedup_by_key(|port| key(port));
}

/// Fails if a host port would admit clients whom ufw keeps away from the process today. Docker's published ports
/// already bypass ufw, so this only concerns services on the host network.
fn check_firewall(services: &[Service], args: &Args) -> Result<()> {
    if args.accept.contains(&AcceptedLimitation::NoUfw) {
        return Ok(());
    }
    let Some(ufw) = Ufw::read() else { return Ok(()) };
    let ports = services.iter().filter(|service| service.is_on_host_network).flat_map(|service| &service.ports);
    for port in ports.filter(|port| !port.address.is_some_and(|address| address.is_loopback())) {
        if let Some(number) = port.published
            && let Some(restriction) = ufw.restriction(number, if port.is_udp { "udp" } else { "tcp" })
        {
            return Err(port.place.error(format!(
                "{restriction}, but it does not filter connections to a pod: \
                 to open the port to everybody, pass --accept=no-ufw, and to close it, pass `--close-port {number}`"
            )));
        }
    }
    Ok(())
}

/// Warns that services from the host network lose their access to `localhost` and their open ports. Ports named in
/// settings are not opened automatically: such a port may belong to a server that the code calls, and opening it would
/// divert that server's connections.
fn warn_of_host_network(services: &mut [Service]) {
    let open: Vec<_> = services.iter().flat_map(|service| &service.ports).map(|port| port.target).collect();
    let mut named = Vec::new();
    for service in services.iter_mut().filter(|service| service.is_on_host_network) {
        for (name, value) in service.settings().collect::<Vec<_>>() {
            if ["//localhost", "//127.0.0.1", "@localhost", "@127.0.0.1"].iter().any(|host| value.contains(host))
                && !value.starts_with("ws")
            {
                service.report.warn(
                    &service.place,
                    format!("`{name}` names a local server: unless it runs in the pod, enter its address"),
                );
            }
        }
        for (name, port) in service.named_ports() {
            if !open.contains(&port) && !named.contains(&name) {
                named.push(name);
            }
        }
    }
    // A running process needs no warning, because its sockets show which ports it uses.
    let is_unseen = |service: &&mut Service| service.is_on_host_network && service.pid.is_none();
    let Some(service) = services.iter_mut().find(is_unseen) else { return };
    if open.is_empty() {
        named.push(format!("an axon on {DEFAULT_AXON_PORT}"));
    }
    let examples = if named.is_empty() { String::new() } else { format!(" (check {})", named.join(", ")) };
    let message = format!(
        "`localhost` now refers to the pod, so it does not reach servers on the machine such as Redis or Docker: pass `--port NUMBER` for each additional port that others connect to{examples}"
    );
    service.report.warn(&service.place, message);
}

/// Builds an entry for a container's `ports`.
pub(super) fn entry(port: &Port) -> Value {
    let (address, protocol) = (port.published.and(port.address), port.is_udp.then_some("UDP"));
    json!({ "containerPort": port.target, "hostPort": port.published, "hostIP": address, "protocol": protocol })
}

/// A port that the pod publishes on its Kubernetes node.
pub(crate) struct OpenedPort {
    pub(crate) description: String,
    /// The host address to which the port is limited, or `None` for all addresses.
    address: Option<IpAddr>,
}

impl OpenedPort {
    /// Returns whether other machines can connect to the port.
    pub(crate) fn is_public(&self) -> bool {
        !self.address.is_some_and(|address| address.is_loopback())
    }
}

/// Lists the ports that are published on the Kubernetes node.
pub(super) fn opened(services: &[Service]) -> Vec<OpenedPort> {
    let mut all = Vec::new();
    for service in services {
        for port in &service.ports {
            let Some(number) = port.published else { continue };
            let address = port.address.map_or("all addresses".into(), |address| address.to_string());
            let protocol = if port.is_udp { "udp" } else { "tcp" };
            let description =
                format!("{number}/{protocol} on {address}, to port {} of `{}`", port.target, service.name);
            all.push(OpenedPort { description, address: port.address });
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_on_any_loopback_address_is_not_public() {
        let is_public =
            |address: &str| OpenedPort { description: String::new(), address: address.parse().ok() }.is_public();
        assert_eq!(["127.0.0.1", "127.0.0.2", "::1"].map(is_public), [false; 3]);
        assert_eq!(["", "0.0.0.0", "192.0.2.1"].map(is_public), [true; 3]);
    }
}
