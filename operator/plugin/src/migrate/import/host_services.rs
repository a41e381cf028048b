//! Inspects a running process's sockets and devices to find what its pod would be missing.

use std::collections::BTreeSet;
use std::path::Path;

use super::args::AcceptedLimitation;
use super::service::{GPU, Service};
use super::{Args, chain};
use crate::host::processes::{self, Sockets};

/// The ports of a subtensor node, which the Network's endpoint replaces.
pub(crate) const CHAIN_PORTS: [u16; 2] = [9944, 9933];

/// Returns a running service's sockets. Unless it is on the host network, all sockets in its network namespace count as
/// its own.
fn sockets(service: &Service) -> Sockets {
    match service.pid {
        None => Sockets::default(),
        Some(pid) if service.is_on_host_network => Sockets::of(pid),
        Some(pid) => Sockets::beside(pid),
    }
}

pub(super) fn listens_on(services: &[Service], port: u16) -> bool {
    services.iter().any(|service| sockets(service).servers().any(|server| server.port() == port))
}

pub(super) fn check(services: &mut [Service], args: &Args) {
    let all: Vec<Sockets> = services.iter().map(sockets).collect();
    let own: BTreeSet<u16> = all.iter().flat_map(Sockets::servers).map(|server| server.port()).collect();
    for index in 0..services.len() {
        let (earlier, [service, ..]) = services.split_at_mut(index) else { continue };
        let mut messages = Vec::new();
        for (other, theirs) in earlier.iter().zip(&all) {
            for port in fixed_ports(theirs).intersection(&fixed_ports(&all[index])) {
                let (name, other) = (&service.name, &other.name);
                messages.push(format!(
                    "`{name}` and `{other}` listen on port {port}, but containers in a pod share their ports: give one of them another port, or do not migrate them"
                ));
            }
        }
        if service.is_on_host_network {
            if !args.accept.contains(&AcceptedLimitation::NoLocalhost) {
                messages.extend(local_servers(service, &all[index]).difference(&own).map(|port| {
                    format!(
                        "`{}` uses a server on port {port} of localhost, which in a pod is the pod itself.\n\
                         Let that server listen on an address of the machine and configure the subnet's code to use \
                         that address, or do not migrate it.\n\
                         If it works without that server, pass --accept=no-localhost",
                        service.name
                    )
                }));
            }
            messages.extend(closed_ports(service, &all[index], args).into_iter().map(|port| format!(
                "`{}` listens on port {port}: if others call it, pass `--port {port}`, and otherwise `--close-port {port}`",
                service.name
            )));
        }
        let gets_gpu = (index == 0 && args.gpus.is_some()) || !service.container["resources"]["limits"][GPU].is_null();
        if !gets_gpu
            && !args.accept.contains(&AcceptedLimitation::NoGpu)
            && let Some(device) = service.pid.into_iter().flat_map(processes::written).find(|path| is_gpu(path))
        {
            messages.push(format!(
                "`{}` uses the GPU `{}`, and its pod would have none: for an NVIDIA GPU, pass `--gpus 1 --runtime-class nvidia`.\n\
                 If it works without a GPU, pass --accept=no-gpu",
                service.name,
                device.display()
            ));
        }
        for message in messages {
            service.report.obstacle(&service.place, message);
        }
    }
}

fn is_gpu(device: &Path) -> bool {
    ["/dev/nvidia", "/dev/kfd", "/dev/dri/"].iter().any(|start| device.to_string_lossy().starts_with(start))
}

/// Returns the URL of the local subtensor node that the service is connected to, even if no setting names it. In a pod,
/// `localhost` leads to the sidecar's relay for the Network's chain instead.
pub(super) fn local_chain(service: &Service) -> Option<String> {
    let mut servers = sockets(service).called().into_iter();
    servers
        .find(|server| server.ip().is_loopback() && CHAIN_PORTS.contains(&server.port()))
        .map(|server| format!("ws://{server}"))
}

fn fixed_ports(sockets: &Sockets) -> BTreeSet<u16> {
    sockets.fixed_servers().map(|server| server.port()).collect()
}

/// Returns the ports of the local servers that the service uses. Besides open connections, this includes running
/// servers that a setting names, because HTTP clients only connect briefly.
fn local_servers(service: &Service, sockets: &Sockets) -> BTreeSet<u16> {
    let Some(pid) = service.pid else { return BTreeSet::new() };
    let connected = sockets.called().into_iter().filter(|server| server.ip().is_loopback()).map(|server| server.port());
    let named: BTreeSet<u16> = service.values().flat_map(|value| local_ports(&value)).collect();
    let running: Vec<u16> = Sockets::beside(pid).servers().map(|server| server.port()).collect();
    let of_chain: Vec<u16> =
        chain::endpoints(service).iter().flat_map(|url| local_ports(url)).chain(CHAIN_PORTS).collect();
    let used = connected.chain(named.into_iter().filter(|port| running.contains(port)));
    used.filter(|port| !of_chain.contains(port)).collect()
}

fn local_ports(text: &str) -> Vec<u16> {
    let rests = ["localhost:", "127.0.0.1:"].into_iter().flat_map(|host| text.split(host).skip(1));
    rests.filter_map(|rest| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()).collect()
}

/// Returns the ports that others can currently reach, but that the pod would not publish.
fn closed_ports(service: &Service, sockets: &Sockets, args: &Args) -> BTreeSet<u16> {
    let public = sockets.fixed_servers().filter(|server| !server.ip().is_loopback()).map(|server| server.port());
    let is_decided = |port: &u16| args.close_port.contains(port) || service.ports.iter().any(|own| own.target == *port);
    public.filter(|port| !is_decided(port)).collect()
}
