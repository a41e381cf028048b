//! Plans what `restore all` will do. Planning verifies the backup and does not change anything.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::json;

use super::directory::Directory;
use super::hotkeys::{self, KeySource};
use super::index::{Backups, OmittedKey, Saved};
use super::objects::{CLAIM, Object};
use super::{IN_PROGRESS, RESTORED_FROM, Request, chart, say};
use crate::cluster::kubectl::{Kubectl, List};
use crate::cluster::storage;
use crate::cluster::suspension::AWAITS_START;
use crate::cluster::target::Target;
use crate::{host, output};

pub(super) struct Plan {
    pub(super) workloads: Vec<WorkloadPlan>,
    notes: BTreeSet<String>,
    /// Why the restore cannot begin.
    conflicts: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Create,
    Replace,
    /// An earlier run has already restored the workload from this backup.
    Keep,
}

pub(super) struct WorkloadPlan {
    /// `NAMESPACE/KIND/NAME`.
    pub(super) name: String,
    pub(super) saved: Saved,
    /// The backup that is not used, if there is both a complete and an incomplete backup.
    other: Option<Saved>,
    pub(super) step: Step,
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
        request.flags.newest
            && (self.step != Step::Keep || (self.awaits_start() && self.target.workload.is_suspended()))
    }

    pub(super) fn awaits_start(&self) -> bool {
        if self.step == Step::Keep {
            self.target.workload.annotation(AWAITS_START).is_some()
        } else {
            !self.saved.is_suspended
        }
    }
}

/// Returns whether a key of the index matches the user's `NAME`, `KIND/NAME` or `NAMESPACE/KIND/NAME`.
fn is_named(key: &str, name: &str) -> bool {
    key == name || key.ends_with(&format!("/{name}"))
}

impl Plan {
    pub(super) fn make(kubectl: &Kubectl, directory: &Directory, request: &Request<'_>) -> Result<Self> {
        let prefix = kubectl.namespace.as_ref().map(|namespace| format!("{namespace}/")).unwrap_or_default();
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

        let mut plan = Self { workloads: Vec::new(), notes: BTreeSet::new(), conflicts: Vec::new() };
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
        let resource = resource.context("the backup lacks its Validator or Miner")?;
        let target = Target::of(kubectl, serde_json::from_value(json!(resource))?);
        let target = target.reload()?.unwrap_or(target);
        let step = step(&target, &saved, request)?;
        for object in objects.iter().filter(|object| object.kind != CLAIM) {
            self.compare(object, &target.kubectl)?;
        }

        let wallets = request
            .flags
            .wallets
            .clone()
            .map_or_else(|| host::home().map(|home| home.join(".bittensor/wallets")), Ok)?;
        let mut keys = Vec::new();
        for key in saved.omitted_keys.iter().filter(|key| key.is_required) {
            let source = hotkeys::locate(&target.kubectl, key, &wallets)?;
            self.notes.extend(match &source {
                KeySource::Cluster => None,
                KeySource::Wallet(file) => Some(format!("Found {} in {}", key.describe(), file.display())),
                KeySource::Missing => Some(format!("MISSING for {name}: {key}")),
            });
            keys.push((key.clone(), source));
        }
        Ok(WorkloadPlan { name: name.into(), saved, other, step, resource, objects, target, keys })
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
            let revisions = &workload.saved.revisions;
            let pin = revisions.updates.iter().chain(&revisions.images).next();
            let revision = pin.map_or("as in the spec".into(), |pin| output::short_image(&pin.image));
            let action = match workload.step {
                Step::Create => "restore",
                Step::Replace => "REPLACE its data",
                Step::Keep => "already restored",
            };
            let start = match workload.awaits_start() {
                true if request.flags.old_server_is_off => ", start",
                false if workload.step == Step::Keep => "",
                _ => ", keep suspended",
            };
            let revision = if workload.takes_newest(request) { "the newest".into() } else { revision };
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

fn step(target: &Target, saved: &Saved, request: &Request<'_>) -> Result<Step> {
    let workload = &target.workload;
    if workload.annotation(RESTORED_FROM) == Some(&saved.time.to_string()) {
        // Do not replace the data twice. An interrupted command is repeated with all its flags, and the command that
        // starts the fleet may also include `--replace`.
        let is_repeated = workload.annotation(AWAITS_START).is_some() && !request.flags.newest;
        return Ok(if request.replace && !is_repeated { Step::Replace } else { Step::Keep });
    }
    let mut existing = workload.metadata.uid.as_ref().map(|_| "it".to_owned());
    for (_, name) in storage::data_claims(target)?.iter().filter(|(volume, _)| saved.volumes.contains_key(*volume)) {
        let claim: Option<Object> = target.kubectl.find(&format!("persistentvolumeclaim/{name}"))?;
        let has_volume = |claim: &Object| claim.field("spec")["volumeName"].is_string();
        if claim.is_some_and(|claim| has_volume(&claim) && claim.annotation(RESTORED_FROM) != Some(IN_PROGRESS)) {
            existing.get_or_insert(format!("its PVC `{name}`"));
        }
    }
    match existing {
        None => Ok(Step::Create),
        Some(_) if request.replace => Ok(Step::Replace),
        Some(what) => bail!("{what} already exists: pass --replace to overwrite its data"),
    }
}
