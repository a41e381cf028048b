//! `backup all`: saves the chart values, the stores, and then each workload in turn.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use crds::v1alpha1::Network;
use serde_json::json;

use super::chart::{self, Release};
use super::directory::Directory;
use super::hotkeys::KnownKeys;
use super::index::{self, Backups, Saved};
use super::save::Saver;
use super::{BackupFlags, Failures, host_paths, objects, say, store};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::space::{Reserve, Space};
use crate::cluster::storage;
use crate::cluster::target::Target;
use crate::cluster::wait::Timeout;
use crate::cluster::workload::Workload;
use crate::output;
use crate::volume::transfer::Download;

pub(crate) fn back_up(
    kubectl: &Kubectl,
    path: &Path,
    flags: &BackupFlags,
    force: bool,
    space: Space,
    timeout: &Timeout,
) -> Result<()> {
    let workloads = Workload::list(kubectl, kubectl.namespace.is_none())?;
    ensure!(!workloads.is_empty(), "there are no validators or miners, so nothing was saved: check --context and -n");
    let workloads: BTreeMap<_, _> = workloads
        .into_iter()
        .map(|workload| (format!("{}/{}", workload.namespace(), workload.reference()), workload))
        .collect();
    let (mut directory, mut failures) = (Directory::create(path)?, Failures::default());

    let reserve = space.reserve_at(kubectl, path, workloads.values())?;
    let mut workload_saver = Saver {
        keys: KnownKeys::default(),
        pull_secrets: BTreeSet::new(),
        cluster: index::cluster_id(kubectl),
        may_stop: flags.stop,
        accepts_losses: force,
        reserve,
        timeout,
    };
    for (name, workload) in &workloads {
        failures.check(name, workload_saver.keys.add(kubectl, workload));
    }
    if let Some(release) = failures.check(chart::SUBJECT, Release::find(kubectl)) {
        failures.check(chart::SUBJECT, release.save(&mut directory, &workload_saver.keys));
        match &release.values {
            Some(values) => {
                workload_saver.pull_secrets = objects::references(&json!({ "secret": values["imagePullSecrets"] }));
            }
            None => say("note: Helm has no release of Mycelium, so the backup lacks the chart values"),
        }
    }

    // Save the stores first, because a store is briefly unavailable after `--stop`.
    for network in workloads.values().map(Workload::network).collect::<BTreeSet<_>>() {
        let validators: Vec<_> =
            workloads.values().filter(|workload| workload.is_validator() && workload.network() == network).collect();
        let saved = back_up_store(kubectl, &mut directory, network, &validators, reserve);
        failures.check(&format!("the store of {network}"), saved);
    }
    let mut omitted_keys = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, workload) in &workloads {
        if failures.0.contains(name) {
            continue;
        }
        let saved = workload_saver.save(&directory, name, &Target::of(kubectl, workload.clone()), &mut failures);
        for key in saved.iter().flat_map(|saved| &saved.omitted_keys) {
            let place = format!("entry `{}` of the Secret `{}/{}`", key.key, workload.namespace(), key.secret);
            omitted_keys.entry(key.describe()).or_default().insert(place);
        }
        let recorded = saved.and_then(|saved| record(&mut directory, name, saved, &mut failures));
        if failures.check(name, recorded).is_none() {
            directory.remove_unlisted();
            match directory.index.nodes.get(name).and_then(|backups| backups.complete.as_ref()) {
                Some(last) => {
                    say(&format!("{name}: INCOMPLETE. Its last complete backup is from {}", output::time(last.time)));
                }
                None => say(&format!("{name}: INCOMPLETE. It has no complete backup")),
            }
        }
        // Do not record this as a problem in the index, because a restore would then prefer a backup with older scores.
        if !flags.skip_host_paths {
            failures.check(name, host_paths::check(&storage::template(workload)));
        }
    }
    mark_deleted(kubectl, &mut directory, &workloads, flags.prune)?;
    for snapshot in directory.index.earlier_stores.values() {
        let path = directory.path_of(snapshot);
        say(&format!(
            "note: a store has started anew, so its old keys are kept in {} until you pass --prune. \
             To restore them, run `kubectl mycelium restore store` with that file",
            path.display()
        ));
    }

    if !omitted_keys.is_empty() {
        say("The backup does not contain these keys. Keep your own copy of them:");
        for (key, places) in omitted_keys {
            say(&format!("  {key} ({})", Vec::from_iter(places).join(", ")));
        }
    }
    failures.finish("backup")?;
    let mut saved = workloads.keys().filter_map(|name| directory.index.nodes.get(name)?.complete.as_ref());
    let limit = if saved.any(|one| !one.notes.is_empty()) { ", apart from the notes above" } else { "" };
    say(&format!("The backup in {} is complete{limit}. It contains API tokens, and is not encrypted.", path.display()));
    Ok(())
}

/// Adds a workload's backup to the index, and fails if the backup is incomplete. A lost volume is added to `failures`,
/// but the rest of the backup remains usable.
fn record(directory: &mut Directory, name: &str, saved: Saved, failures: &mut Failures) -> Result<()> {
    let mut limit = "";
    for (volume, loss) in saved.losses() {
        failures.check::<()>(name, Err(anyhow!("{}: {}", loss.describe(volume), loss.fix())));
        limit = ", apart from the lost data";
    }
    let (data, problems, notes) = (saved.describe_data(), saved.problems.join("\n"), saved.notes.clone());
    directory.update(|index| index.nodes.entry(name.into()).or_default().add(saved))?;
    ensure!(problems.is_empty(), problems);
    say(&format!("{name}: saved{limit} ({data})"));
    for note in notes {
        say(&format!("  note: {note}"));
    }
    Ok(())
}

fn back_up_store(
    kubectl: &Kubectl,
    directory: &mut Directory,
    name: &str,
    validators: &[&Workload],
    reserve: Reserve,
) -> Result<()> {
    let network: Option<Network> = kubectl.find(&storage::network_resource(name))?;
    let group = network.and_then(|network| network.status?.group).filter(|group| group.has_keys);
    if directory.index.stores.contains_key(name) && group.is_none() {
        say(&format!("the store of {name}: empty, so its previous snapshot is kept"));
        return Ok(());
    }
    let Some(group) = group else { return Ok(()) };
    let (mut result, activity) = (Ok(()), &format!("saving the store of {name}"));
    for workload in validators {
        let target = Target::of(kubectl, (*workload).clone());
        let save = |file: &File| store::save(&target.now()?, Download { file, reserve, activity });
        match directory.add(&format!("store.{name}"), "db", save) {
            Ok((snapshot, ())) => {
                directory.update(|index| index.add_store(name, &group.cluster_id, snapshot))?;
                say(&format!("the store of {name}: saved"));
                return Ok(());
            }
            Err(error) if workload.pod().is_some() => result = Err(error),
            Err(error) => result = result.and(Err(error.context("only a running validator can save the store"))),
        }
    }
    result
}

/// Marks the backups of workloads that are no longer in the cluster. They are only removed with `prune`, because a
/// workload may have been deleted by mistake.
fn mark_deleted(
    kubectl: &Kubectl,
    directory: &mut Directory,
    workloads: &BTreeMap<String, Workload>,
    prune: bool,
) -> Result<()> {
    let prefix = kubectl.namespace.as_ref().map_or_default(|namespace| format!("{namespace}/"));
    directory.update(|index| {
        index.nodes.retain(|name, backups| {
            if !name.starts_with(&prefix) {
                return true;
            }
            backups.is_deleted = !workloads.contains_key(name);
            if backups.is_deleted {
                let fate = if prune { "is deleted" } else { "is kept until you pass --prune" };
                say(&format!("{name}: no longer in the cluster. Its backup {fate}"));
            }
            !(backups.is_deleted && prune)
        });
        if prune {
            let saved = index.nodes.values().flat_map(Backups::all).map(|saved| &*saved.network);
            let networks: BTreeSet<_> = saved.chain(workloads.values().map(Workload::network)).collect();
            index.stores.retain(|name, _| networks.contains(&**name));
            index.store_groups.retain(|name, _| networks.contains(&**name));
            index.earlier_stores.clear();
        }
    })
}
