//! `--old-server-is-off`: starts the restored workloads and restores the stores.
//!
//! A store can only be restored through running sidecars. If a Network has a store snapshot, its sidecars therefore
//! start first, while the programs wait behind the gate of [`crate::cluster::state_gate`] and never see an empty store.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use crds::v1alpha1::Network;
use crds::v1alpha1::annotations::FIRST_START;
use crds::v1alpha1::conditions::READY;
use serde_json::{Value, json};

use super::directory::Directory;
use super::index::StoredFile;
use super::plan::WorkloadPlan;
use super::{Failures, IN_PROGRESS, RESTORED_FROM, Request, say, store};
use crate::cluster::suspension::AWAITS_START;
use crate::cluster::target::Target;
use crate::cluster::wait::Progress;
use crate::cluster::{first_start, state_gate, storage};
use crate::output;

pub(super) fn run(directory: &Directory, workloads: &[&WorkloadPlan], request: &Request<'_>, failures: &mut Failures) {
    let mut networks = BTreeMap::<_, Vec<_>>::new();
    for workload in workloads.iter().filter(|workload| workload.awaits_start()) {
        networks.entry(&workload.saved.network).or_default().push(*workload);
    }
    let mut started = Vec::new();
    for (network, workloads) in networks {
        let snapshot = directory.index.stores.get(network);
        let stored = snapshot.map_or(Ok(()), |snapshot| restore_store(directory, snapshot, &workloads, request));
        if failures.check(&format!("the store of {network}"), stored).is_some() {
            started.extend(
                workloads
                    .into_iter()
                    .filter(|workload| failures.check(&workload.name, release(&workload.target)).is_some()),
            );
        }
    }
    for WorkloadPlan { name, target, .. } in started {
        let ready = target.until_ready(request.timeout, READY, |_, _| Ok(true));
        // Do this even if the pod is not ready: updates wait for this step, and an update may repair the workload.
        failures.check(name, target.now().and_then(|now| first_start::finish(&now)));
        let done = json!({ "metadata": { "annotations": { AWAITS_START: null } } });
        if failures.check(name, ready.and_then(|_| target.patch_workload(&done))).is_some() {
            say(&format!("{name}: running"));
        }
    }
}

fn restore_store(
    directory: &Directory,
    snapshot: &StoredFile,
    workloads: &[&WorkloadPlan],
    request: &Request<'_>,
) -> Result<()> {
    let Some(WorkloadPlan { target, saved, .. }) =
        workloads.iter().find(|workload| workload.target.workload.is_validator())
    else {
        return Ok(());
    };
    let (name, resource) = (&saved.network, storage::network_resource(&saved.network));
    let network: Network = target.kubectl.get(&[&resource])?;
    let progress = network.metadata.annotations.as_ref().and_then(|all| all.get(RESTORED_FROM));
    if progress == Some(&snapshot.sha256) {
        return Ok(());
    }
    let has_keys = network.status.as_ref().and_then(|status| status.group.as_ref()).is_some_and(|group| group.has_keys);
    let has_other_owners = network.shares_group() || network.spec.group.join.is_some();
    if has_other_owners || (has_keys && progress.is_none_or(|progress| progress != IN_PROGRESS)) {
        say(&format!(
            "the store of {name}: not restored, because it already contains keys or has other owners. To overwrite it: \
             kubectl mycelium restore store {} {} --replace -n {}",
            target.workload.reference(),
            output::shell([&*directory.path_of(snapshot).to_string_lossy()]),
            target.workload.namespace()
        ));
        return Ok(());
    }

    let record =
        |value: &str| target.patch(&resource, &json!({ "metadata": { "annotations": { RESTORED_FROM: value } } }));
    record(IN_PROGRESS)?;
    workloads.iter().try_for_each(|workload| start_sidecar(&workload.target.now()?))?;
    let mut last_error = String::new();
    // Replacing is safe, because the only keys in the store so far are the checkpoints of these pods.
    let restored = target.until(request.timeout, |now| match store::restore(&now, directory.read(snapshot)?, true) {
        Ok(()) => Ok(Progress::Done(())),
        Err(error) => {
            last_error = format!("{error:#}");
            Ok(Progress::Pending(format!("the store of {name} is starting")))
        }
    });
    restored.with_context(|| format!("its validators wait until it is restored ({last_error})"))?;
    record(&snapshot.sha256)?;
    say(&format!("the store of {name}: restored"));
    Ok(())
}

/// Starts the pod and its sidecar, but holds back the other containers with the state gate.
fn start_sidecar(target: &Target) -> Result<()> {
    let gate = state_gate::name(&target.object_name());
    target.kubectl.run(&["delete", "configmap", &gate, "--ignore-not-found"])?;
    let reference = json!({ "configMapRef": { "name": gate } });
    target.rewrite(|spec, annotations| {
        spec["suspend"] = json!(false);
        annotations.insert(FIRST_START.into(), "true".into());
        for container in spec["template"]["spec"]["containers"].as_array_mut().into_iter().flatten() {
            match &mut container["envFrom"] {
                Value::Array(sources) if sources.contains(&reference) => {}
                Value::Array(sources) => sources.push(reference.clone()),
                none => *none = json!([reference]),
            }
        }
    })
}

fn release(target: &Target) -> Result<()> {
    let target = target.now()?;
    if state_gate::is_closed(&target.kubectl, &target.workload)? {
        first_start::allow(&target)?;
    }
    target.patch_workload(&json!({ "spec": { "suspend": null } }))
}
