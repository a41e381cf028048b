//! The checks and steps around the first start of a workload that waits for its data.

use std::fs::File;
use std::io::Read as _;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use crds::v1alpha1::annotations::FIRST_START;
use crds::v1alpha1::conditions::READY;
use crds::v1alpha1::first_start::remove_instructions;
use flate2::read::MultiGzDecoder;
use k8s_openapi::api::core::v1::ContainerPort;
use sidecar_data::for_each_tar_entry;

use crate::cluster::pod_spec::containers;
use crate::cluster::target::{Target, kube_node};
use crate::cluster::wait::{Progress, Timeout};
use crate::host::keys::{self, Kind};
use crate::output::{self, shell};

/// Fails if an archive seems to contain a wallet key. The archive for a first start comes from the user's host, where a
/// wallet may be stored next to the scores.
pub(crate) fn refuse_keys(archive: File, not_a_key: &[String]) -> Result<()> {
    for_each_tar_entry(MultiGzDecoder::new(archive), |entry| {
        // Skip the git checkout, whose tests often contain example keys. Only a pod's backup has this directory.
        if !entry.header().entry_type().is_file() || entry.path()?.starts_with(sidecar_data::SOURCE) {
            return Ok(());
        }
        let path = entry.path()?.into_owned();
        let mut content = Vec::new();
        entry.take(keys::SEARCHED_BYTES).read_to_end(&mut content)?;
        let Some(kind) = keys::in_file(&path, &content) else { return Ok(()) };
        let name = output::line(&path.to_string_lossy());
        let found =
            format!("`{name}` in the archive seems to contain {}: pack the files without it", kind.description());
        if kind == Kind::Coldkey {
            bail!("{found}");
        }
        if !not_a_key.iter().any(|allowed| path.starts_with(allowed)) {
            bail!("{found}. If it is not a wallet key, pass `--not-a-key={}`", shell([&*path.to_string_lossy()]));
        }
        Ok(())
    })?;
    Ok(())
}

/// Waits until the pod is scheduled, which may not have happened yet if the user has just applied the workload.
pub(crate) fn until_scheduled(target: &Target, timeout: &Timeout) -> Result<Target> {
    target.until(timeout, |now| {
        if let Err(error) = now.check_managed() {
            ensure!(!now.workload.is_suspended(), error);
            // Keep waiting, because the cause can go away, for example when a missing Secret is created.
            return Ok(Progress::Pending(error.to_string()));
        }
        if now.pod.as_ref().is_some_and(|pod| !kube_node(pod).is_empty()) {
            return Ok(Progress::Done(now));
        }
        Ok(now.explain(READY))
    })
}

/// Removes the settings that only apply to the first start from the spec. Does nothing unless the workload has the
/// `FIRST_START` annotation, without which the change would restart the pod.
pub(crate) fn finish(target: &Target) -> Result<()> {
    if target.workload.annotation(FIRST_START).is_none() {
        return Ok(());
    }
    target.rewrite(|_, spec, annotations| {
        remove_instructions(spec);
        annotations.remove(FIRST_START);
        Ok(())
    })
}

/// Fails if another process listens on one of the pod's host ports. The host port would silently take over the old
/// process's connections.
pub(crate) fn refuse_taken_ports(target: &Target) -> Result<()> {
    let Some(pod) = &target.pod else { return Ok(()) };
    let ip = pod.status.as_ref().and_then(|status| status.host_ip.as_ref()?.parse::<IpAddr>().ok());
    let Some(ip) = ip else { return Ok(()) };
    let ports = pod.spec.iter().flat_map(containers).flat_map(|container| container.ports.iter().flatten());
    for port in ports.filter(|port| port.protocol.as_deref() == Some("TCP") && is_on(port, ip)) {
        let Some(number) = port.host_port.and_then(|number| number.try_into().ok()) else { continue };
        if TcpStream::connect_timeout(&SocketAddr::new(ip, number), Duration::from_secs(1)).is_ok() {
            let kube_node = kube_node(pod);
            bail!(
                "another process is listening on port {number} of {kube_node}, and would lose its connections: stop it"
            );
        }
    }
    Ok(())
}

fn is_on(port: &ContainerPort, ip: IpAddr) -> bool {
    let own = port.host_ip.as_ref().and_then(|own| own.parse::<IpAddr>().ok());
    own.is_none_or(|own| own.is_unspecified() || own == ip)
}
