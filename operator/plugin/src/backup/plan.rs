//! Plans what `restore all` will do. Planning verifies the backup and does not change anything.

mod revision;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail, ensure};
use crds::v1alpha1::annotations::ACTIVE_REPLICA;
use crds::v1alpha1::hold::{HoldReason, Holds};
use crds::v1alpha1::restore::{LastRun, Revisions};
use serde_json::json;

use self::revision::History;
use super::directory::Directory;
use super::hotkeys::{self, KeySource};
use super::index::{Backups, OmittedKey, Saved, cluster_id};
use super::objects::{CLAIM, Object};
use super::{IN_PROGRESS, RESTORED_FROM, Request, chart, save, say, stages};
use crate::cluster::control::{Control as _, Seen};
use crate::cluster::hold;
use crate::cluster::kubectl::{Kubectl, List};
use crate::cluster::storage;
use crate::cluster::suspension::{self, Suspension};
use crate::cluster::target::Target;
use crate::{host, output};

pub(super) struct Plan {
    pub(super) workloads: Vec<WorkloadPlan>,
    notes: BTreeSet<String>,
    /// Why the restore cannot begin.
    conflicts: Vec<String>,
    cluster: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Create,
    Replace,
    /// The workload was deleted, and has left the volumes that were backed up. Their data is newer than the backup.
    Recreate,
    /// An earlier run has already restored or recreated the workload.
    Keep,
}

pub(super) struct WorkloadPlan {
    /// `NAMESPACE/KIND/NAME`.
    pub(super) name: String,
    pub(super) saved: Saved,
    /// The backup that is not used, if there is both a complete and an incomplete backup.
    other: Option<Saved>,
    pub(super) step: Step,
    /// Whether no other server can be running the workload.
    pub(super) is_confirmed: bool,
    /// Whether this restore holds the workload, or an earlier run has left it held.
    pub(super) is_held: bool,
    /// The revisions with which the workload starts, unless `--newest` applies.
    pub(super) revisions: Revisions,
    /// Whether the cluster has a history for the workload that remains true after the restore.
    pub(super) keeps_history: bool,
    /// The code that ran last, if it is also the code that starts.
    last_revision: Option<String>,
    /// The suspension that the restored resource has until it is started.
    pub(super) suspension: Option<Suspension>,
    /// The saved Validator or Miner.
    pub(super) resource: Object,
    /// The saved objects that the workload needs.
    pub(super) objects: Vec<Object>,
    /// The workload in the cluster if it exists, and otherwise the saved workload.
    pub(super) target: Target,
    pub(super) keys: Vec<(OmittedKey, KeySource)>,
}

impl WorkloadPlan {
    pub(super) fn exists(&self) -> bool {
        self.target.workload.metadata.uid.is_some()
    }

    /// Returns whether `--newest` applies. This includes a workload that an earlier run restored but has not started.
    pub(super) fn takes_newest(&self, request: &Request<'_>) -> bool {
        request.flags.newest && (self.step != Step::Keep || (self.is_held && !self.target.may_run()))
    }

    /// Returns whether the workload runs once the restore has released it.
    pub(super) fn should_run(&self) -> bool {
        let now = if self.exists() { Suspension::of(&self.target.workload) } else { None };
        let after = if self.step == Step::Keep { now } else { suspension::after_restore(now, self.suspension) };
        matches!(after, None | Some(Suspension::Restore))
    }

    /// Returns whether the workload continues with the data that it had, instead of the backup's.
    pub(super) fn keeps_volumes(&self) -> bool {
        let is_restored = self.target.workload.annotation(RESTORED_FROM) == Some(&self.saved.time.to_string());
        self.step == Step::Recreate || (self.step == Step::Keep && !is_restored)
    }

    /// Returns the workload's `RESTORED_FROM` annotation after this restore.
    pub(super) fn mark(&self) -> String {
        if self.step == Step::Recreate { recreated_mark(&self.saved) } else { self.saved.time.to_string() }
    }

    /// Describes the code that starts.
    fn describe_revision(&self) -> String {
        if let Some(unchanged) = &self.last_revision {
            return unchanged.clone();
        }
        let mut workload = self.target.workload.clone();
        if self.step != Step::Keep {
            workload.spec = self.resource.field("spec").clone();
        }
        revision::describe(&workload, &self.revisions)
    }
}

fn recreated_mark(saved: &Saved) -> String {
    format!("{}, without the data", saved.time)
}

/// Returns whether a key of the index matches the user's `NAME`, `KIND/NAME` or `NAMESPACE/KIND/NAME`.
fn is_named(key: &str, name: &str) -> bool {
    key == name || key.ends_with(&format!("/{name}"))
}

impl Plan {
    pub(super) fn make(kubectl: &Kubectl, directory: &Directory, request: &Request<'_>) -> Result<Self> {
        let prefix = kubectl.namespace.as_ref().map_or_default(|namespace| format!("{namespace}/"));
        let all = || directory.index.nodes.iter().filter(|(key, _)| key.starts_with(&prefix));
        let known = || directory.index.nodes.keys().cloned().collect::<Vec<_>>().join(", ");
        ensure!(all().count() > 0, "the backup has no validators or miners in this namespace: it has [{}]", known());
        for name in &request.names {
            let matches = all().filter(|(key, _)| is_named(key, name)).count();
            ensure!(
                matches == 1,
                "`{name}` matches {matches} validators and miners in the backup: choose from [{}]",
                known()
            );
        }

        let mut plan =
            Self { workloads: Vec::new(), notes: BTreeSet::new(), conflicts: Vec::new(), cluster: cluster_id(kubectl) };
        plan.notes.extend(chart::compare(kubectl, directory)?);
        for (key, backups) in all() {
            if request.names.is_empty() && backups.is_deleted {
                plan.notes.insert(format!("{key} was deleted before the last backup. Name it to restore it."));
            } else if request.names.is_empty() || request.names.iter().any(|name| is_named(key, name)) {
                match plan.plan_workload(kubectl, directory, (key, backups), request) {
                    Ok(workload) => plan.workloads.push(workload),
                    Err(error) => plan.conflicts.push(format!("{key}: {error:#}")),
                }
            }
        }
        Ok(plan)
    }

    fn plan_workload(
        &mut self,
        kubectl: &Kubectl,
        directory: &Directory,
        (name, backups): (&str, &Backups),
        request: &Request<'_>,
    ) -> Result<WorkloadPlan> {
        let (saved, other) = self.choose(name, backups, request.flags.incomplete)?;
        saved.files().chain(directory.index.stores.get(&saved.network)).try_for_each(|file| directory.verify(file))?;
        self.notes.extend(saved.notes.iter().chain(&saved.problems).map(|note| format!("{name}: {note}")));
        self.notes.extend(saved.losses().map(|(volume, loss)| format!("{name}: {}.", loss.describe(volume))));
        if directory.index.stores.contains_key(&saved.network) {
            self.notes.insert(format!("The store of {} is restored when its validators start.", saved.network));
        }

        let mut objects = directory.read_yaml::<List<Object>>(&saved.resources)?.items;
        let resource = objects.extract_if(.., |one| one.kind == "Validator" || one.kind == "Miner").next();
        let mut resource = resource.context("the backup lacks its Validator or Miner")?;
        let target = Target::of(kubectl, serde_json::from_value(json!(resource))?);
        let mut target = match target.reload()? {
            Some(live) => live.until_holds_are_known(request.timeout)?,
            None => target,
        };
        let holds = target.read_holds()?.holds;
        // A deleted Validator returns to the volumes that it used last.
        if let Some(number) = holds.active_replica
            && target.workload.metadata.uid.is_none()
        {
            resource.annotate(ACTIVE_REPLICA, &number.to_string());
            target.workload.metadata.annotations.clone_from(&resource.metadata.annotations);
        }
        let volumes = Volumes::find(&target, &saved)?;
        let step = step(&target, &saved, &holds, &volumes, request)?;
        let is_same_cluster = volumes.is_any_saved || (saved.cluster.is_some() && saved.cluster == self.cluster);
        // Whoever has suspended the workload without `stop` may have started a copy elsewhere.
        let current = target.workload.metadata.uid.as_ref().and_then(|_| Suspension::of(&target.workload));
        let ran_here = is_same_cluster
            && holds.get(HoldReason::RestoreUnconfirmed).is_none()
            && matches!(current, None | Some(Suspension::Stop));
        let is_confirmed =
            request.flags.old_server_is_off || ran_here || holds.get(HoldReason::RestoringStore).is_some();
        let is_held = step != Step::Keep || stages::is_pending(&holds, current);
        let suspension = wanted_suspension(&target, &saved, &holds, is_confirmed);
        if suspension == Some(Suspension::RevertedMigration) {
            self.notes.insert(format!("{}.", hold::refusal(name, HoldReason::MigrationReverted)));
        } else if ran_here && target.workload.metadata.uid.is_none() && suspension.is_none() {
            self.notes.insert(format!(
                "{name} starts at once: make sure that it has not moved to pm2, Docker or another server."
            ));
        }
        let history = if is_same_cluster || step == Step::Keep { kept_history(&target, &saved, step)? } else { None };
        let is_older_spec =
            step == Step::Recreate && history.as_ref().is_some_and(|history| history.is_edited_since(saved.time));
        if is_older_spec {
            self.notes.insert(format!(
                "{name} was edited after this backup, so the older spec goes on trial with the newer files. \
                 To keep the edit, apply your own manifest instead."
            ));
        }
        let last_revision = if is_older_spec { None } else { history.as_ref().and_then(History::describe) };
        for object in objects.iter().filter(|object| object.kind != CLAIM) {
            self.compare(object, &target.kubectl)?;
        }

        let keys = self.locate_keys(&target.kubectl, name, &saved, request)?;
        let saved_revisions = saved.revisions.clone();
        Ok(WorkloadPlan {
            name: name.into(),
            saved,
            other,
            step,
            is_confirmed,
            is_held,
            keeps_history: history.is_some(),
            revisions: history.map_or(saved_revisions, |history| history.revisions),
            last_revision,
            suspension,
            resource,
            objects,
            target,
            keys,
        })
    }

    /// Finds each key that the workload needs and the backup has left out.
    fn locate_keys(
        &mut self,
        kubectl: &Kubectl,
        name: &str,
        saved: &Saved,
        request: &Request<'_>,
    ) -> Result<Vec<(OmittedKey, KeySource)>> {
        let wallets = request
            .flags
            .wallets
            .clone()
            .map_or_else(|| host::home().map(|home| home.join(".bittensor/wallets")), Ok)?;
        let mut keys = Vec::new();
        for key in saved.omitted_keys.iter().filter(|key| key.is_required) {
            let source = hotkeys::locate(kubectl, key, &wallets)?;
            self.notes.extend(match &source {
                KeySource::Cluster => None,
                KeySource::Wallet(file) => Some(format!("Found {} in {}", key.describe(), file.display())),
                KeySource::Missing => Some(format!("MISSING for {name}: {key}")),
            });
            keys.push((key.clone(), source));
        }
        Ok(keys)
    }

    /// Returns the backup to restore, and the unused backup if there is one.
    fn choose(&mut self, name: &str, backups: &Backups, accepts_incomplete: bool) -> Result<(Saved, Option<Saved>)> {
        match (backups.complete.clone(), backups.incomplete.clone()) {
            (complete, Some(latest)) if accepts_incomplete => Ok((latest, complete)),
            (Some(complete), latest) => {
                if let Some(Saved { time, problems, .. }) = &latest {
                    let (time, problems) = (output::time(*time), problems.join("; "));
                    self.notes.insert(format!(
                        "{name}: pass --incomplete to restore the newer backup from {time}. What it lacks: {problems}"
                    ));
                }
                Ok((complete, latest))
            }
            (None, _) => bail!(
                "it has only an incomplete backup: pass --incomplete to see what is missing, and to restore the rest"
            ),
        }
    }

    /// Adds a note if an existing object differs from the saved object, and fails if a Network has a different netuid.
    /// Existing objects are never overwritten, because other workloads may use them.
    fn compare(&mut self, saved: &Object, kubectl: &Kubectl) -> Result<()> {
        let Some(live) = saved.live(kubectl)? else { return Ok(()) };
        let (name, wanted, found) = (saved.name(), &saved.field("spec")["netuid"], &live.field("spec")["netuid"]);
        ensure!(
            found == wanted,
            "the Network `{name}` exists with netuid {found} instead of {wanted}: delete it, or install the saved chart values"
        );
        let mut entries = saved.field("data").as_object().into_iter().flatten();
        if saved.field("spec") != live.field("spec")
            || entries.any(|(key, value)| live.field("data").get(key).is_some_and(|now| now != value))
        {
            self.notes.insert(format!(
                "The {} `{name}` already exists with different content, and is left unchanged.",
                saved.kind
            ));
        }
        Ok(())
    }

    pub(super) fn show(&self, request: &Request<'_>) {
        let mut rows = vec![["NAME", "SAVED", "DATA", "REVISION", "ACTION"].map(String::from).to_vec()];
        for workload in &self.workloads {
            let action = match workload.step {
                Step::Create => "restore",
                Step::Replace => "REPLACE its data",
                Step::Recreate => "recreate it, keep its volumes",
                Step::Keep if workload.keeps_volumes() => "keep its volumes",
                Step::Keep => "already restored",
            };
            let start = if workload.step == Step::Keep && !workload.is_held {
                ""
            } else if workload.should_run() && workload.is_confirmed {
                ", start"
            } else {
                ", keep suspended"
            };
            let revision =
                if workload.takes_newest(request) { "the newest".into() } else { workload.describe_revision() };
            rows.push(vec![
                workload.name.clone(),
                output::time(workload.saved.time),
                workload.saved.describe_data(),
                revision,
                format!("{action}{start}"),
            ]);
            if let Some(other) = &workload.other {
                let reason = if other.problems.is_empty() { "older, but complete" } else { "NEWER, but incomplete" };
                let (time, data) = (output::time(other.time), other.describe_data());
                rows.push(vec![workload.name.clone(), time, data, String::new(), format!("not used: {reason}")]);
            }
        }
        if !self.workloads.is_empty() {
            output::table(&rows).iter().chain([&String::new()]).chain(&self.notes).for_each(|line| say(line));
        }
    }

    pub(super) fn check(&self) -> Result<()> {
        ensure!(
            self.conflicts.is_empty(),
            "nothing was changed. Resolve this, or name the others to restore only those:\n{}",
            self.conflicts.join("\n")
        );
        Ok(())
    }
}

fn wanted_suspension(target: &Target, saved: &Saved, holds: &Holds, is_confirmed: bool) -> Option<Suspension> {
    if holds.get(HoldReason::MigrationReverted).is_some() {
        return Some(Suspension::RevertedMigration);
    }
    // A workload that the user has started since the backup keeps running.
    let is_started = target.workload.metadata.uid.is_some()
        && !target.workload.is_suspended()
        && !Seen::of(target).is_waiting(holds);
    if saved.is_suspended && !is_started {
        return Some(Suspension::Other);
    }
    if is_confirmed { None } else { Some(Suspension::Restore) }
}

/// Returns the workload's history in the cluster, unless the restore has to replace it.
fn kept_history(target: &Target, saved: &Saved, step: Step) -> Result<Option<History>> {
    let Some(data) = save::read_history(target)? else { return Ok(None) };
    let read =
        || anyhow::Ok(History { revisions: save::revisions_in(target, &data)?, last_run: LastRun::read(&data)? });
    match read() {
        Ok(history) if history.outlasts(step, &saved.revisions, saved.time) => Ok(Some(history)),
        // A restore that writes the volumes also repairs a damaged history.
        Err(error) if matches!(step, Step::Keep | Step::Recreate) => Err(error),
        _ => Ok(None),
    }
}

/// What the cluster has of the volumes for which a backup has an archive.
struct Volumes {
    /// A PVC that may contain data.
    used: Option<String>,
    /// Whether any PVC is the one that was backed up.
    is_any_saved: bool,
    /// Whether all PVCs are the ones that were backed up.
    are_all_saved: bool,
}

impl Volumes {
    fn find(target: &Target, saved: &Saved) -> Result<Self> {
        let mut found = Self { used: None, is_any_saved: false, are_all_saved: true };
        for (volume, name) in storage::data_claims(target)? {
            let Some(archived) = saved.volumes.get(&volume) else { continue };
            let claim: Option<Object> = target.kubectl.find(&format!("persistentvolumeclaim/{name}"))?;
            let is_saved = claim.as_ref().is_some_and(|claim| claim.metadata.uid == archived.claim_uid);
            found.is_any_saved |= is_saved;
            // The archive of a volume that has lost its data is better than that volume.
            found.are_all_saved &= is_saved && archived.loss.is_none();
            let has_volume = |claim: &Object| claim.field("spec")["volumeName"].is_string();
            if claim.is_some_and(|claim| has_volume(&claim) && claim.annotation(RESTORED_FROM) != Some(IN_PROGRESS)) {
                found.used.get_or_insert(name);
            }
        }
        Ok(found)
    }
}

fn step(target: &Target, saved: &Saved, holds: &Holds, volumes: &Volumes, request: &Request<'_>) -> Result<Step> {
    let (workload, is_half_written) = (&target.workload, hold::is_half_restored(holds));
    let exists = workload.metadata.uid.is_some();
    let (mark, is_pending) = (workload.annotation(RESTORED_FROM), stages::is_pending(holds, Suspension::of(workload)));
    if mark == Some(&saved.time.to_string()) && !is_half_written {
        // Do not replace the data twice. An interrupted command is repeated with all its flags, and the command that
        // starts the fleet may also include `--replace`.
        let is_repeated = is_pending && !request.flags.newest;
        return Ok(if request.replace && !is_repeated { Step::Replace } else { Step::Keep });
    }
    // A resource that was applied during a restore, or again since, has the restore's hold but not its annotation.
    let is_recreated = mark == Some(&recreated_mark(saved)) || (mark.is_none() && is_pending);
    if exists && is_recreated && !is_half_written && !request.replace {
        return Ok(Step::Keep);
    }
    match &volumes.used {
        None if !exists => Ok(Step::Create),
        _ if request.replace => Ok(Step::Replace),
        Some(_) if !exists && volumes.are_all_saved && !is_half_written => Ok(Step::Recreate),
        Some(claim) if !exists => bail!("its PVC `{claim}` already exists: pass --replace to overwrite its data"),
        _ => bail!("it already exists: pass --replace to overwrite its data"),
    }
}
