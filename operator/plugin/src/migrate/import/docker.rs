//! Gives subnet code that starts containers access to the host's Docker daemon.
//!
//! Docker resolves bind mount paths on the host, so a directory stays on the host if the code knows its host path. All
//! other data moves to the pod's volumes, as it does without Docker.

use std::collections::BTreeSet;
use std::fs;
use std::path::{self, Path, PathBuf};

use anyhow::{Context as _, Result};

use super::args::AcceptedLimitation;
use super::selection::Selection;
use super::service::{Mount, Service, Source};
use super::settings::WalletMount;
use super::source::on_disk;
use super::{Context, python};
use crate::output::flag;

const SOCKET: &str = "/var/run/docker.sock";

pub(super) fn is_socket(mount: &Mount) -> bool {
    matches!(&mount.source, Source::Bind(path) | Source::Host(path) if path.ends_with("docker.sock"))
}

/// Sets up the mounts for Docker access. Returns the hostname of the Kubernetes node to pin the pod to, if any.
pub(super) fn connect(selection: &mut Selection, context: &mut Context) -> Result<Option<String>> {
    let (args, services) = (context.args, &mut selection.services);
    if !args.allow_host_access {
        let clone = context.repository.as_ref().and_then(|repository| repository.clone.as_ref());
        if clone.is_some_and(|clone| python::depends_on(clone, "docker"))
            && !args.accept.contains(&AcceptedLimitation::NoDocker)
        {
            let message = "the repository depends on the package `docker`: if the subnet's code starts containers, \
                pass --allow-host-access. It can then read all keys on its machine";
            context.report.warn(&services[0].place, message);
        }
        let mut mounts = services.iter().flat_map(|service| &service.mounts);
        return match mounts.find(|mount| is_socket(mount)) {
            Some(mount) if !args.accept.contains(&AcceptedLimitation::NoDocker) => Err(mount.place.error(
                "the subnet's code uses Docker, which a pod does not have.\n\
                 To give it access to Docker on its machine, pass --allow-host-access. \
                 It can then read all keys on that machine.\n\
                 If it only starts another Compose file, import that file, and stop both.\n\
                 If it works without Docker, pass --accept=no-docker",
            )),
            _ => Ok(args.machine.clone()),
        };
    }

    if !args.accept.contains(&AcceptedLimitation::NoDockerNetwork) {
        check_networks(services)?;
    }
    let mut shared = args.host_path.iter().map(|path| absolute(path)).collect::<Result<Vec<_>>>()?;
    if !context.is_compose {
        shared.extend([SOCKET, "/tmp"].map(PathBuf::from));
    }
    for path in &shared {
        let is_mounted = |mount: &Mount| Path::new(&mount.target) == path;
        for program in &mut services[..selection.programs] {
            program.mounts.retain(|mount| !(is_mounted(mount) && matches!(mount.source, Source::Memory(_))));
            if program.mounts.iter().any(|mount| is_mounted(mount) && matches!(mount.source, Source::Volume(_))) {
                let message =
                    format!("--host-path has no effect on `{}`, which is a volume: remove the flag", path.display());
                program.report.obstacle(&program.place, message);
            }
        }
        for program in services[..selection.programs].iter_mut().filter(|one| !one.mounts.iter().any(is_mounted)) {
            program.mounts.push(Mount::new(&program.place, Source::Host(path.clone()), &path.to_string_lossy(), false));
        }
    }
    for service in services.iter().filter(|service| service.mounts.iter().any(is_socket)) {
        shared.extend(known_paths(service)?);
    }
    if shared.is_empty() {
        return Ok(args.machine.clone());
    }
    for mount in services.iter_mut().flat_map(|service| &mut service.mounts) {
        if let Source::Bind(path) = &mount.source
            && shared.contains(&absolute(path)?)
        {
            mount.source = Source::Host(absolute(path)?);
        }
    }

    let mounts = services.iter().flat_map(|service| &service.mounts);
    let paths: BTreeSet<_> =
        mounts.filter(|mount| matches!(mount.source, Source::Host(_))).map(|mount| &*mount.target).collect();
    let paths = Vec::from_iter(paths).join(", ");
    let kube_node = args.machine.clone().map_or_else(host_name, Ok)?;
    for message in [
        "with Docker, the pod can read all keys on its machine: give this subnet its own hotkey on a machine without others, \
         or keep the hotkey in a remote signer (docs/hotkey.md)".into(),
        format!(
            "the pod stays on the machine `{kube_node}` (--machine), whose files it uses for {paths} (--host-path). \
             It is not in any Docker network, so its containers cannot reach services by name, \
             and need a route to an opened port"
        ),
    ] {
        context.report.warn(&services[0].place, message);
    }
    Ok(Some(kube_node))
}

/// Fails if a service with Docker access names another service's Docker network. The first service presumably starts
/// containers in that network to call the second. Those containers could not reach the second service once it runs in
/// the pod.
fn check_networks(services: &[Service]) -> Result<()> {
    for starter in services.iter().filter(|service| service.mounts.iter().any(is_socket)) {
        for called in services.iter().filter(|service| service.name != starter.name) {
            let Some(network) = starter.values().find(|value| called.networks.contains(value)) else { continue };
            let (starter, name) = (&starter.name, &called.name);
            let skip = flag("--skip", name);
            return Err(called.place.error(format!(
                "`{starter}` names Docker's network `{network}`, but its containers cannot reach `{name}` in the pod from there.\n\
                 To leave `{name}` running in Docker, pass `{skip}`. The pod then reaches it only at a published port.\n\
                 If those containers do not call it, pass --accept=no-docker-network"
            )));
        }
    }
    Ok(())
}

/// Returns the bind mounts whose host path the service knows: the Docker socket, and directories that have the same
/// path in the container or whose path appears in an environment variable or argument.
fn known_paths(service: &Service) -> Result<Vec<PathBuf>> {
    let values: Vec<String> = service.values().collect();
    let words = values.iter().flat_map(|value| value.split([' ', '=', ':', ',']).chain([value.as_str()]));
    let named: Vec<&Path> = words.map(Path::new).filter(|path| path.has_root() && path.parent().is_some()).collect();
    let mut known = Vec::new();
    for mount in service.mounts.iter().filter(|mount| WalletMount::of(mount, service).is_none()) {
        let Source::Bind(path) = &mount.source else { continue };
        let path = absolute(path)?;
        let is_named = named.iter().any(|named| path.starts_with(named) || named.starts_with(&path));
        if is_socket(mount) || (!path.is_file() && (is_named || path == Path::new(&mount.target))) {
            known.push(path);
        }
    }
    Ok(known)
}

/// Returns an absolute path without `..`, which a `hostPath` volume does not allow.
fn absolute(path: &Path) -> Result<PathBuf> {
    let mut plain = PathBuf::new();
    for part in &path::absolute(Path::new(".").join(on_disk(path)))? {
        if part == ".." {
            plain.pop();
        } else {
            plain.push(part);
        }
    }
    Ok(plain)
}

/// Returns this host's name in lowercase, as the kubelet uses it.
fn host_name() -> Result<String> {
    let name = fs::read_to_string("/proc/sys/kernel/hostname")
        .ok()
        .context("this machine is not a Kubernetes node: pass --machine")?;
    Ok(name.trim().to_lowercase())
}
