//! Backs up one workload: its resources, its revision, and an archive of each PVC.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::Phase;
use crds::v1alpha1::conditions::READY;
use crds::v1alpha1::files::{CONTAINER, DATA_VOLUME, REPORT};
use crds::v1alpha1::first_start::remove_instructions;
use crds::v1alpha1::hold::HoldReason;
use crds::v1alpha1::restore::Revisions;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use sidecar_data::{ExportReport, Reason, Settings, Skipped, describe};

use super::directory::Directory;
use super::hotkeys::KnownKeys;
use super::index::{OmittedKey, Saved, StoredFile};
use super::loss::{self, Found};
use super::objects::{self, Object, SECRET};
use super::{Failures, patterns, placement, say};
use crate::cluster::control::Seen;
use crate::cluster::space::Reserve;
use crate::cluster::suspension::Suspension;
use crate::cluster::target::Target;
use crate::cluster::wait::{Progress, Timeout};
use crate::cluster::workload::Workload;
use crate::cluster::{state_gate, storage};
use crate::volume::manifest::of_volumes;
use crate::volume::pod::{Purpose, VolumePod};
use crate::volume::transfer::Download;
use crate::{output, volume};

pub(super) struct Saver<'a> {
    pub(super) keys: KnownKeys,
    /// The chart's image pull Secrets, which each namespace needs.
    pub(super) pull_secrets: BTreeSet<String>,
    pub(super) cluster: Option<String>,
    pub(super) may_stop: bool,
    /// Whether to discard the archive of a volume that an earlier backup has reported as lost (`--force`).
    pub(super) accepts_losses: bool,
    pub(super) reserve: Reserve,
    pub(super) timeout: &'a Timeout,
}

/// The archive of each volume, keyed by volume name.
type Archives = BTreeMap<String, (StoredFile, ExportReport)>;

impl Saver<'_> {
    /// Backs up a workload. If it does not restart after `--stop`, or its scores are on no volume, it is added to
    /// `failures`, but its backup remains valid.
    pub(super) fn save(
        &self,
        directory: &Directory,
        name: &str,
        target: &Target,
        failures: &mut Failures,
    ) -> Result<Saved> {
        let target = &until_settled(target, self.timeout)?;
        failures.check(name, storage::check_scores_are_on_volume(target));
        let (time, revisions) = (Timestamp::now(), read_revisions(target)?);
        let claims = storage::data_claims(target)?;
        let (resources, omitted_keys) = self.resources(target, claims.get(DATA_VOLUME))?;
        let mut saved = Saved {
            time,
            network: target.workload.network().into(),
            is_suspended: is_suspended(target)?,
            cluster: if is_unconfirmed(target) { None } else { self.cluster.clone() },
            resources: directory.add_yaml(&file_stem(name), &objects::list(&resources))?,
            volumes: BTreeMap::new(),
            omitted_keys,
            problems: missing_objects(target, &resources)?,
            notes: notes(&target.workload, &revisions),
            revisions,
        };

        for object in resources.iter().filter(|object| self.keys.occur_in(object)) {
            let resource = object.resource();
            saved
                .notes
                .push(format!("{resource} contains a wallet key, so the backup does too: move the key into a Secret"));
        }

        let bound = bound_claims(target, &claims)?;
        let volumes: Vec<_> = bound.keys().map(String::as_str).collect();
        let (mut found, mut omissions) = (BTreeMap::new(), Vec::new());
        for (volume, (archive, report)) in self.copy(directory, name, target, &volumes, &saved.revisions, failures)? {
            let now = Found::new(&bound[&volume], &report);
            saved.volumes.insert(volume.clone(), now.to_volume(archive, &report));
            found.insert(volume.clone(), now);
            omissions.push((volume, report.skipped));
        }
        if let Some(earlier) = directory.index.nodes.get(name) {
            let workload = &target.workload;
            for loss in loss::keep_archives(directory, earlier, workload, &found, &mut saved, self.accepts_losses) {
                say(&format!("{name}: --force accepts that {loss}"));
            }
        }
        for (volume, skipped) in omissions {
            if patterns::has_wallet(&target.workload, &volume) {
                saved.notes.push(format!("the backup leaves out the wallet on the volume `{volume}`"));
            }
            // Ignore the omissions of a lost volume, because its new archive was discarded.
            if saved.volumes[&volume].loss.is_none() {
                report_omissions(&mut saved, &claims[&volume], &skipped);
            }
        }
        Ok(saved)
    }

    /// Copies the volumes. If files were in use and `--stop` is set, copies them again under a hold.
    fn copy(
        &self,
        directory: &Directory,
        name: &str,
        target: &Target,
        volumes: &[&str],
        revisions: &Revisions,
        failures: &mut Failures,
    ) -> Result<Archives> {
        if volumes.is_empty() {
            return Ok(Archives::new());
        }
        let mut model = storage::model_pod(target)?;
        // A restored workload has data to save even if no Kubernetes node matches its placement yet.
        if model.node_name.is_none() {
            placement::remove_unmatched(&target.kubectl, &mut model);
        }
        let pod = VolumePod::start(target, Purpose::FleetBackup, &manifest(target, &model, volumes)?, self.timeout)?;
        let export = |is_stopped| {
            let archives = self.export(directory, name, &pod, volumes, is_stopped)?;
            let has_same_code = read_revisions(target)?.updates == revisions.updates;
            ensure!(has_same_code, "it was updated during the copy: try again");
            Ok(archives)
        };
        let copy_stopped = |failures: &mut Failures| {
            let copied = volume::read_stopped(target, &pod.name, self.timeout, || export(true));
            failures.check(name, target.until_released(self.timeout, READY));
            copied
        };
        // Take over the hold of a killed backup, which would otherwise expire in the middle of this copy.
        if Seen::of(target).hold(HoldReason::BackingUp).is_some() {
            return copy_stopped(failures);
        }
        let archives = volume::read(target, || export(!target.may_run()))?;
        if !target.may_run() {
            ensure!(has_stayed_stopped(target)?, "its pod started during the copy: try again");
            return Ok(archives);
        }
        let uid = |target: &Target| target.pod.as_ref().map(|pod| pod.metadata.uid.clone());
        ensure!(uid(&target.now()?) == uid(target), "its pod was replaced during the copy: try again");
        let mut skipped = archives.values().flat_map(|(_, report)| &report.skipped);
        if !self.may_stop || !skipped.any(|one| matches!(one.reason, Reason::InUse | Reason::Busy)) {
            return Ok(archives);
        }

        let may_stop = target.until_holds_are_known(self.timeout).and_then(|now| {
            now.check_not_paused()?;
            if !now.workload.is_suspended() {
                now.check_managed()?;
            }
            now.check_hotkey_is_settled()
        });
        may_stop.context("--stop cannot stop it")?;
        output::note(&format!("stopping {} for its copy", target.workload.reference()));
        copy_stopped(failures)
    }

    fn export(
        &self,
        directory: &Directory,
        name: &str,
        pod: &VolumePod,
        volumes: &[&str],
        is_stopped: bool,
    ) -> Result<Archives> {
        let flags: &[&str] = if is_stopped { &["--all", "--stopped"] } else { &["--all"] };
        let mut archives = Archives::new();
        for (position, volume) in volumes.iter().enumerate() {
            let activity = &format!("{name}: saving the volume `{volume}`");
            let export = |file: &File| pod.export(position, flags, Download { file, reserve: self.reserve, activity });
            let added = directory.add(&format!("{}.{volume}", file_stem(name)), "tar.gz", export);
            archives.insert((*volume).into(), added.with_context(|| format!("cannot copy the volume `{volume}`"))?);
        }
        Ok(archives)
    }

    /// Returns the objects to save, in the order in which to create them, and the Secret entries that were omitted.
    fn resources(&self, target: &Target, state_claim: Option<&String>) -> Result<(Vec<Object>, Vec<OmittedKey>)> {
        let (kubectl, workload) = (&target.kubectl, &target.workload);
        let mut own = kubectl.get::<Object>(&[&target.resource()])?.portable();
        remove_instructions(own.spec_mut());
        // Save it as suspended, so that applying the file by hand cannot start a second signer, or a validator without
        // its data.
        own.set_suspension(Some(Suspension::Other));

        let shared = [format!("namespace/{}", workload.namespace()), storage::network_resource(workload.network())];
        let mut all = objects::fetch(kubectl, &shared.into())?;
        let mut references = self.pull_secrets.clone();
        references.extend(all.iter().chain([&own]).flat_map(|object| objects::references(object.field("spec"))));
        all.extend(objects::fetch(kubectl, &references)?);
        for mut claim in
            objects::fetch(kubectl, &state_claim.iter().map(|name| format!("persistentvolumeclaim/{name}")).collect())?
        {
            claim.metadata.name = Some(storage::first_state_claim(target));
            all.push(claim);
        }
        let mut omitted = Vec::new();
        for secret in all.iter_mut().filter(|object| object.kind == SECRET) {
            omitted.extend(self.keys.remove_from(secret, workload)?);
        }
        all.push(own);
        Ok((all, omitted))
    }
}

/// Returns whether a restore must leave the workload suspended. That includes one that is still waiting for its data,
/// because the old process of an unfinished migration may be running.
fn is_suspended(target: &Target) -> Result<bool> {
    let seen = Seen::of(target);
    if seen.hold(HoldReason::WaitingForData).or(seen.hold(HoldReason::MigrationReverted)).is_some() {
        return Ok(true);
    }
    match seen.suspension {
        Some(suspension) => Ok(suspension != Suspension::Restore),
        None => state_gate::is_closed(&target.kubectl, &target.workload),
    }
}

fn is_unconfirmed(target: &Target) -> bool {
    let seen = Seen::of(target);
    seen.hold(HoldReason::RestoreUnconfirmed).is_some() || seen.suspension == Some(Suspension::Restore)
}

/// Returns whether a workload that was stopped when `target` was read shows no sign of having run since.
pub(super) fn has_stayed_stopped(target: &Target) -> Result<bool> {
    let now = target.now()?;
    Ok(!now.may_run() && now.workload.metadata.generation == target.workload.metadata.generation)
}

/// Reports the objects that the template requires but that do not exist. A running pod survives the deletion of its
/// Secret, but a restored pod could not start.
fn missing_objects(target: &Target, saved: &[Object]) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for name in saved.iter().flat_map(|object| objects::required_references(&object.field("spec")["template"]["spec"]))
    {
        let is_saved = saved.iter().any(|object| object.resource() == name);
        if !is_saved && target.kubectl.find::<Object>(&name)?.is_none() {
            problems
                .push(format!("its template needs {name}, which does not exist: create it, or remove the reference"));
        }
    }
    Ok(problems)
}

/// Waits until the workload's pod is not being replaced or rolled back. Until then, the files on the volume may not
/// belong to the revision that the history records.
fn until_settled(target: &Target, timeout: &Timeout) -> Result<Target> {
    let has_its_files = |pod: &Pod| {
        let mut containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
        let mut statuses = pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
        let swaps_files = containers.any(|one| one.args.iter().flatten().any(|argument| argument == REPORT));
        !swaps_files || statuses.any(|one| one.name == CONTAINER && one.ready)
    };
    target.until(timeout, |now| {
        let is_settled = match &now.pod {
            Some(_) if !now.may_run() => true,
            Some(pod) => {
                let is_leaving = pod.metadata.deletion_timestamp.is_some() || now.workload.is_suspended();
                !is_leaving && has_its_files(pod) && now.workload.status.phase != Some(Phase::RollingBack)
            }
            None => {
                now.workload.status.observed_generation == now.workload.metadata.generation
                    && now.workload.status.pod.is_none()
            }
        };
        Ok(if is_settled { Progress::Done(now) } else { Progress::Pending("its pod is being replaced".into()) })
    })
}

pub(super) fn read_revisions(target: &Target) -> Result<Revisions> {
    revisions_in(target, &read_history(target)?.unwrap_or_default())
}

/// Returns the data of the workload's history ConfigMap, if that exists.
pub(super) fn read_history(target: &Target) -> Result<Option<BTreeMap<String, String>>> {
    let history: Option<ConfigMap> = target.kubectl.find(&format!("configmap/{}", target.workload.history_name()))?;
    Ok(history.map(|history| history.data.unwrap_or_default()))
}

pub(super) fn revisions_in(target: &Target, history: &BTreeMap<String, String>) -> Result<Revisions> {
    Revisions::read(history, &storage::template_images(&target.workload)).context("cannot read its history")
}

/// Returns the metadata of the bound PVCs, keyed by volume name. A PVC that was never bound has no data.
fn bound_claims(target: &Target, claims: &BTreeMap<String, String>) -> Result<BTreeMap<String, ObjectMeta>> {
    let mut bound = BTreeMap::new();
    for (volume, name) in claims {
        let claim: Option<PersistentVolumeClaim> = target.kubectl.find(&format!("persistentvolumeclaim/{name}"))?;
        if let Some(claim) = claim.filter(|claim| claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_some())) {
            bound.insert(volume.clone(), claim.metadata);
        }
    }
    Ok(bound)
}

/// Builds the spec of the temporary pod, with the exclusion patterns.
pub(super) fn manifest(target: &Target, model: &PodSpec, volumes: &[&str]) -> Result<PodSpec> {
    let settings = |volume: &str| Settings {
        exclude: patterns::of_volume(&target.workload, volume),
        ..storage::settings(&target.workload)
    };
    of_volumes(model, volumes, settings)
}

fn file_stem(name: &str) -> String {
    name.replace('/', ".")
}

fn report_omissions(saved: &mut Saved, claim: &str, skipped: &[Skipped]) {
    let (wallets, missing): (Vec<_>, Vec<_>) = skipped.iter().partition(|one| one.reason == Reason::Key);
    if !wallets.is_empty() {
        saved.notes.push(format!("the backup leaves out {}", describe(wallets)));
    }
    if !missing.is_empty() {
        let is_inaccessible = missing.iter().all(|one| one.reason == Reason::Inaccessible);
        let fix = if is_inaccessible { "make it readable" } else { "pass --stop" };
        saved.problems.push(format!(
            "the backup of the PVC `{claim}` has no usable copy of {}: {fix}, or add it to spec.state.exclude",
            describe(missing)
        ));
    }
}

/// Returns notes on what a restore will need besides the backup and the keys.
fn notes(workload: &Workload, revisions: &Revisions) -> Vec<String> {
    let (template, mut notes) = (storage::template(workload), Vec::new());
    for image in storage::template_images(workload).into_values().collect::<BTreeSet<_>>() {
        if image.starts_with("localhost/") || revisions.image_for(&image).is_none() {
            notes.push(format!(
                "no registry is known to have the image `{image}`: keep a copy of it, or be able to rebuild it"
            ));
        }
    }
    for path in template.volumes.into_iter().flatten().filter_map(|volume| volume.host_path) {
        notes.push(format!("it mounts `{}` from its server, which is not in the backup", path.path));
    }
    for (label, value) in template.node_selector.into_iter().flatten() {
        notes.push(format!("it needs a Kubernetes node with the label {label}={value}"));
    }
    if let Some(name) = template.runtime_class_name {
        notes.push(format!("it needs the RuntimeClass `{name}`"));
    }
    if let Some(name) = template.service_account_name {
        notes.push(format!("the permissions of its ServiceAccount `{name}` are not in the backup"));
    }
    if let Some(address) = workload.spec["axon"]["address"].as_str() {
        notes.push(format!("spec.axon.address is {address}: change it if the new server has another address"));
    }
    if workload.status.history.iter().any(|entry| entry.change.has_edit() && entry.result.is_barred()) {
        notes.push(
            "its spec contains an edit that was rolled back, and a restore on another cluster would run that edit: correct the spec".into(),
        );
    }
    notes
}
