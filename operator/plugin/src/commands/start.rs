//! `start`: resumes a stopped workload, or lets an imported one that is waiting for its data run for the first time.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use crds::v1alpha1::conditions::READY;
use k8s_openapi::api::core::v1::ContainerPort;
use serde_json::json;

use super::prepare;
use crate::cluster::first_start::{self, COPIED, COPYING};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::state_gate;
use crate::cluster::suspension::{self, Suspension};
use crate::cluster::target::{Target, kube_node};
use crate::cluster::volume_pod::containers;
use crate::cluster::wait::Wait;
use crate::output;

/// Start a stopped validator or miner, or an imported one for the first time.
///
/// The command resumes a validator or miner that you stopped with `stop`. If it was suspended in any other way, such as
/// by `adopt --back` or `restore all`, another copy may be running with the same hotkey. Stop that copy, and then pass
/// --force.
///
/// Before the first start after `import`, stop the old process and transfer its data with `copy`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium start val-1")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// Start even if `stop` did not suspend it. For a first start, start even if no data was copied, a copy is
    /// incomplete, or another process is listening on one of the pod's ports.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find(kubectl, &args.name)?;
    if let Some(suspension) = Suspension::read(&target)? {
        return resume(&target, suspension, args);
    }
    target.check_managed()?;
    if !state_gate::is_closed(kubectl, &target.workload)? {
        return target.say("is not waiting for this command");
    }
    if !args.force {
        check(&target, true).map_err(|refusal| anyhow!("{refusal}, or pass --force"))?;
    }
    open_gate(&target)?;
    if args.wait.is_on {
        target.until_ready(&args.wait.timeout, READY, |_, pod| Ok(target.is_other(pod)))?;
    }
    target.say("started")
}

fn resume(target: &Target, suspension: Suspension, args: &Args) -> Result<()> {
    target.check_not_paused()?;
    let name = target.workload.reference();
    if let Some((risk, advice)) = risk_of_resuming(suspension) {
        ensure!(args.force, "{name} {risk}: {advice}, or pass --force to start it anyway");
        output::note(&format!("warning: {name} {risk}"));
    }
    let annotations = suspension::without_reasons();
    target.patch_workload(&json!({ "metadata": { "annotations": annotations }, "spec": { "suspend": null } }))?;

    // The checks before a first start need a pod, so that start takes another command.
    if state_gate::is_closed(&target.kubectl, &target.workload)? {
        return target.say("resumed, and is waiting for its data: run `copy`, and then `start` again");
    }
    if args.wait.is_on {
        target.until_ready(&args.wait.timeout, READY, |_, _| Ok(true))?;
    }
    target.say("started")
}

/// Returns what could go wrong if the workload is resumed and what to do instead, or `None` if resuming is safe.
fn risk_of_resuming(suspension: Suspension) -> Option<(&'static str, &'static str)> {
    match suspension {
        Suspension::Stop => None,
        Suspension::Backup => {
            Some(("was suspended by a backup, which may still be copying its data", "wait for the backup"))
        }
        Suspension::RevertedMigration => Some((
            "was suspended when its migration was reverted, so the old process may be running with the same hotkey",
            "run `kubectl mycelium adopt` to migrate it again with its newest data",
        )),
        Suspension::Restore => Some((
            "was restored from a backup, so the old server may be running with the same hotkey, \
             and the store is not restored yet",
            "turn that server off, and repeat `restore all` with --old-server-is-off",
        )),
        Suspension::Other => Some((
            "was not suspended by `stop`, so another copy may be running with the same hotkey",
            "find out why spec.suspend is set",
        )),
    }
}

/// Why a pod should not start yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the copy to `{0}` is incomplete: repeat it")]
    IncompleteCopy(String),
    #[error("no data was copied: run `kubectl mycelium copy`")]
    NoData,
    #[error("another process is listening on port {port} of {kube_node}, and would lose its connections: stop it")]
    PortTaken { port: u16, kube_node: String },
}

pub(crate) fn check(target: &Target, needs_data: bool) -> Result<(), Refusal> {
    let annotations = target.workload.metadata.annotations.clone().unwrap_or_default();
    if let Some((_, path)) = annotations.iter().find(|(name, _)| name.starts_with(COPYING)) {
        return Err(Refusal::IncompleteCopy(path.clone()));
    }
    if needs_data && !annotations.contains_key(COPIED) {
        return Err(Refusal::NoData);
    }
    refuse_taken_ports(target)
}

pub(crate) fn open_gate(target: &Target) -> Result<()> {
    prepare::remove_pod(target)?;
    first_start::allow(target)?;
    // Delete the pod, because the kubelet could take up to two minutes to retry the mount.
    target.kubectl.run(&["delete", "pod", &target.object_name(), "--ignore-not-found", "--wait=false"]).map(drop)
}

/// Fails if another process listens on one of the pod's host ports. The host port would silently take over the old
/// process's connections.
fn refuse_taken_ports(target: &Target) -> Result<(), Refusal> {
    let Some(pod) = target.pod.as_ref().filter(|_| state_gate::is_mounted(&target.workload)) else { return Ok(()) };
    let ip = pod.status.as_ref().and_then(|status| status.host_ip.as_ref()?.parse::<IpAddr>().ok());
    let Some(ip) = ip else { return Ok(()) };
    let ports = pod.spec.iter().flat_map(containers).flat_map(|container| container.ports.iter().flatten());
    for port in ports.filter(|port| port.protocol.as_deref() == Some("TCP") && is_on(port, ip)) {
        let Some(number) = port.host_port.and_then(|number| number.try_into().ok()) else { continue };
        if TcpStream::connect_timeout(&SocketAddr::new(ip, number), Duration::from_secs(1)).is_ok() {
            return Err(Refusal::PortTaken { port: number, kube_node: kube_node(pod).into() });
        }
    }
    Ok(())
}

fn is_on(port: &ContainerPort, ip: IpAddr) -> bool {
    let own = port.host_ip.as_ref().and_then(|own| own.parse::<IpAddr>().ok());
    own.is_none_or(|own| own.is_unspecified() || own == ip)
}
