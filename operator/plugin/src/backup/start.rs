//! Starts the restored workloads and restores the stores, once no other server can be running them.
//!
//! A store can only be restored through running sidecars. If a Network has a store snapshot, its sidecars therefore
//! start first, while a hold keeps the programs from seeing an empty store.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use crds::v1alpha1::Network;
use crds::v1alpha1::conditions::READY;
use crds::v1alpha1::files::sidecar_claim;
use serde_json::{Value, json};

use super::directory::Directory;
use super::index::StoredFile;
use super::plan::WorkloadPlan;
use super::{Failures, IN_PROGRESS, RESTORED_FROM, Request, say, stages, store};
use crate::cluster::storage;
use crate::cluster::target::Target;
use crate::cluster::wait::Progress;
use crate::migrate::first_start;
use crate::output;

pub(super) fn run(directory: &Directory, workloads: &[&WorkloadPlan], request: &Request<'_>, failures: &mut Failures) {
    let mut networks = BTreeMap::<_, Vec<_>>::new();
    for workload in workloads {
        if workload.should_run() {
            networks.entry(&workload.saved.network).or_default().push(*workload);
        } else if failures.check(&workload.name, release(&workload.target, request)).is_some() {
            say(&format!("{}: stays suspended. `kubectl mycelium why` says how to start it", workload.name));
        }
    }
    let mut started = Vec::new();
    for (network, workloads) in networks {
        let snapshot = directory.index.stores.get(network);
        let stored = snapshot.map_or(Ok(()), |snapshot| restore_store(directory, snapshot, &workloads, request));
        if failures.check(&format!("the store of {network}"), stored).is_none() {
            continue;
        }
        for workload in workloads {
            if failures.check(&workload.name, release(&workload.target, request)).is_some() {
                started.push(workload);
            }
        }
    }
    for WorkloadPlan { name, target, .. } in started {
        if failures.check(name, target.until_released(request.timeout, READY)).flatten().is_some() {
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
    let mut has_keys =
        network.status.as_ref().and_then(|status| status.group.as_ref()).is_some_and(|group| group.has_keys);
    // A Network that was deleted too does not know the keys that are still on a sidecar's volume.
    for workload in workloads.iter().filter(|one| one.keeps_volumes() && one.target.workload.is_validator()) {
        let claim = format!("persistentvolumeclaim/{}", sidecar_claim(&workload.target.object_name()));
        has_keys |= workload.target.kubectl.find::<Value>(&claim)?.is_some();
    }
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
    workloads
        .iter()
        .try_for_each(|workload| stages::start_sidecar(&workload.target, request.flags.old_server_is_off))?;
    let mut last_error = String::new();
    // Replacing is safe, because the only keys in the store so far are the checkpoints of these pods.
    let restored = target.poll(request.timeout, |now| match store::restore(&now, directory.read(snapshot)?, true) {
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

fn release(target: &Target, request: &Request<'_>) -> Result<()> {
    stages::release(target, request.flags.old_server_is_off)?;
    first_start::finish(&target.now()?)
}
