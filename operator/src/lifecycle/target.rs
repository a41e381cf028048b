//! Chooses the revision that should run: the first of these candidates that has neither failed nor been undone.
//!
//! 1. The spec with the newest release, so that an edit and a release that depend on each other are tried together.
//! 2. The spec with the working release, so that a bad release does not block a good edit.
//! 3. The working pod with the newest release, so that a bad edit or a bad sidecar does not block a good release.
//! 4. The working pod. If the spec is invalid, this is the only candidate.

use crds::v1alpha1::{Change, Outcome, SourceSpec};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use oci_client::Reference;
use serde_json::json;

use super::facts::Facts;
use super::history::{Entry, History, Update, Working};
use crate::model::feed::Followed;
use crate::model::images::{self, Images};
use crate::model::labels;
use crate::model::revision::Revision;
use crate::resources::pod::{hash, named, program_containers};
use crate::resources::source;

pub(super) struct Candidate {
    pub(super) pod: Pod,
    /// How this candidate differs from the last working pod, or `None` if it is that pod.
    pub(super) change: Option<Change>,
    /// Whether the pod uses the spec's template and the Network's current settings.
    pub(super) is_from_spec: bool,
    /// Number of the history entry with this candidate's current outcome, if it has been tried.
    pub(super) entry: Option<u32>,
}

impl Candidate {
    pub(super) fn entry_in<'a>(&self, history: &'a History) -> Option<&'a Entry> {
        history.get(self.entry?)
    }
}

#[derive(Default)]
pub(super) struct Target {
    /// The candidates in order of preference.
    pub(super) candidates: Vec<Candidate>,
    /// Number of leading candidates that are skipped because they have failed or were undone. This is also the index of
    /// the chosen candidate.
    barred: usize,
    /// Numbers of the history entries to close, because an edit or a newer release has made them irrelevant.
    pub(super) superseded: Vec<u32>,
}

impl Target {
    pub(super) fn chosen(&self) -> Option<&Candidate> {
        self.candidates.get(self.barred)
    }

    pub(super) fn pod(&self) -> Option<&Pod> {
        self.chosen().map(|candidate| &candidate.pod)
    }

    /// Returns whether a running pod has the chosen template and release.
    pub(super) fn has_reached(&self, live: &Pod) -> bool {
        self.pod().is_some_and(|next| Revision::of(next).spec_hash == Revision::of(live).spec_hash)
    }

    /// Returns the candidates that would be preferred to the chosen one if they had not failed or been undone.
    pub(super) fn barred(&self) -> &[Candidate] {
        &self.candidates[..self.barred]
    }

    /// Returns the history entries that record why the preferred candidates must not run.
    pub(super) fn barred_by<'a>(&'a self, history: &'a History) -> impl Iterator<Item = &'a Entry> {
        self.barred().iter().filter_map(|candidate| candidate.entry_in(history))
    }

    /// Returns the candidates that rank below the chosen one.
    pub(super) fn worse(&self) -> &[Candidate] {
        self.candidates.get(self.barred + 1..).unwrap_or_default()
    }

    /// Returns whether the chosen candidate replaces one that has just failed.
    pub(super) fn is_rollback(&self, history: &History) -> bool {
        self.barred_by(history).any(|entry| entry.outcome == Outcome::RollingBack)
    }

    /// Returns the manifest from which a running pod was created. The cache contains only part of the running pod.
    pub(super) fn source_of(&self, live: &Pod) -> Option<&Pod> {
        self.candidates.iter().map(|candidate| &candidate.pod).find(|pod| Revision::of(pod) == Revision::of(live))
    }

    /// Classifies how a running pod differs from the last working pod.
    pub(super) fn change_of(&self, history: &History, live: &Pod) -> Change {
        let Some(working) = &history.working else { return Change::First };
        let revision = Revision::of(live);
        let same = self.candidates.iter().find(|one| Revision::of(&one.pod).spec_hash == revision.spec_hash);
        match same.and_then(|candidate| candidate.change) {
            None | Some(Change::Shared) => working.change_to(&revision, &Update::of(live)),
            Some(change) => change,
        }
    }
}

/// Builds the candidates and chooses among them. `history.updates` must be the result of [`current_updates`].
///
/// 1. Combine the spec and the releases into candidates.
/// 2. Find each candidate's history entry, and the entries that no candidate needs any more.
/// 3. Add the last working pod as the last resort.
/// 4. Skip the candidates that have failed or were undone. Without a working pod, none is skipped.
pub(super) fn choose(facts: &Facts<'_>, history: &History) -> Target {
    let mut target = Target::default();
    if let Some(asked) = facts.asked {
        target.candidates = changed_pods(facts, asked, history);
        for candidate in &mut target.candidates {
            candidate.entry = decisive_entry(candidate, asked, history);
        }
        target.superseded = superseded(facts, &target.candidates, asked, history);
    }

    let Some(working) = &history.working else { return target };
    let pod = pod_again(facts, working);
    target.candidates.push(Candidate { pod, change: None, is_from_spec: false, entry: None });
    let is_barred = |one: &&Candidate| one.entry_in(history).is_some_and(Entry::is_barred);
    target.barred = target.candidates.iter().take_while(is_barred).count();
    target
}

/// Returns the number of the entry that decides whether a candidate may run. If several apply, an `undo` outranks a
/// failure, which outranks any other outcome. Among equals, the newest entry wins.
fn decisive_entry(candidate: &Candidate, asked: &Pod, history: &History) -> Option<u32> {
    let entries = history.entries.iter().filter(|entry| entry.is_open() && applies(entry, candidate, asked, history));
    let decisive = entries.max_by_key(|entry| (entry.outcome == Outcome::Final, entry.is_barred()))?;
    Some(decisive.number)
}

/// Returns the numbers of the entries that apply to neither a candidate nor the running pod. A release that the user
/// has undone is never included, so that it is not installed again.
fn superseded(facts: &Facts<'_>, candidates: &[Candidate], asked: &Pod, history: &History) -> Vec<u32> {
    let running = facts.pod.and_then(|pod| history.entry_of(pod));
    history.numbers(|entry| {
        let is_undone_release = entry.outcome == Outcome::Final && entry.change.has_release();
        let is_needed = candidates.iter().any(|candidate| applies(entry, candidate, asked, history));
        entry.is_open() && !is_needed && !is_undone_release && running != Some(entry)
    })
}

/// Returns the images and git commit that override the template's: the resolved `commit` and the stored updates,
/// without those that no longer apply to the spec.
pub(super) fn current_updates(facts: &Facts<'_>, stored: &History, commit: Option<Update>) -> Vec<Update> {
    let Some(asked) = facts.asked else { return stored.updates.clone() };
    in_template(facts, asked, [Vec::from_iter(commit), stored.updates.clone(), stored.working_updates()].concat())
}

/// Returns whether the outcome of an entry applies to a candidate.
fn applies(entry: &Entry, candidate: &Candidate, asked: &Pod, history: &History) -> bool {
    let revision = Revision::of(&candidate.pod);
    if entry.change == Change::Shared {
        // A workload that the user edits receives a Network or sidecar change immediately.
        let is_edited = candidate.change.is_some_and(Change::has_edit);
        return revision.shared == entry.revision.shared && !history.has_worked_with(&revision.shared) && !is_edited;
    }
    // A new release must not bring back an edit that the user has undone.
    let is_undone_edit = entry.outcome == Outcome::Final
        && entry.change.has_edit()
        && candidate.is_from_spec
        && spec_hash(asked, &entry.updates) == entry.revision.spec_hash;
    is_undone_edit || revision.spec_hash == entry.revision.spec_hash
}

/// Drops the updates whose image or git source is no longer in the spec, and keeps only the first update for each of
/// the others.
fn in_template(facts: &Facts<'_>, asked: &Pod, mut updates: Vec<Update>) -> Vec<Update> {
    let spec = &facts.workload.spec;
    let source = spec.source.as_ref().map(SourceSpec::template);
    updates.retain(|Update { template, .. }| {
        source.as_ref() == Some(template) || (spec.updates.is_some() && users(asked, template).next().is_some())
    });
    updates.sort_by(|one, other| one.template.cmp(&other.template));
    updates.dedup_by(|one, other| one.template == other.template);
    updates
}

/// Returns the containers and init containers that use `image`.
fn users<'a>(pod: &'a Pod, image: &'a str) -> impl Iterator<Item = &'a Container> {
    program_containers(pod)
        .filter(move |container| container.image.as_ref().is_some_and(|own| images::is_same(own, image)))
}

/// Returns the candidates that differ from the last working pod, in order of preference.
fn changed_pods(facts: &Facts<'_>, asked: &Pod, history: &History) -> Vec<Candidate> {
    let mut pinned = pin_moving_tags(facts, asked, history.working.as_ref());
    if let (None, Some(restored)) = (&history.working, &history.restored_images) {
        for update in restored {
            pin_image(&mut pinned, asked, update);
        }
    }
    let from_spec = |updates: &[Update], change: Change| {
        let pod = with_updates(pinned.clone(), asked, updates, spec_hash(asked, updates));
        Candidate { pod, change: Some(change), is_from_spec: true, entry: None }
    };
    let newest = &history.updates;
    let Some(working) = &history.working else { return vec![from_spec(newest, Change::First)] };
    // No commit of a new repository or ref has worked yet, so use the newest commit in that case.
    let of_working = history.working_updates();
    let commit = newest.iter().find(|update| update.is_commit());
    let proven = in_template(facts, asked, of_working.iter().chain(commit).cloned().collect());
    let is_edited = spec_hash(asked, &proven) != working.revision().spec_hash;
    let mut without_release = from_spec(&proven, if is_edited { Change::Edit } else { Change::Shared });
    if *newest == proven {
        return vec![without_release];
    }

    let release_on_working_pod = |hashed: &Pod| {
        let pod = with_updates(pod_again(facts, working), asked, newest, spec_hash(hashed, newest));
        Candidate { pod, change: Some(Change::Release), is_from_spec: false, entry: None }
    };
    if !is_edited {
        // This candidate is the rollback target, so pin its digests: a rollback must not depend on a registry.
        pin_tags(&mut without_release.pod, &working.images);
        return vec![from_spec(newest, Change::Release), release_on_working_pod(asked), without_release];
    }

    // The release can only run without the edit if the edit has changed neither the repository nor the images.
    let both = from_spec(newest, Change::EditAndRelease);
    let has_same_source =
        of_working.iter().find(|own| own.is_commit()).map(|own| &own.template) == commit.map(|new| &new.template);
    let has_same_images = newest.iter().all(|update| users(asked, &update.template).all(|user| follows(working, user)));
    if !has_same_source || !has_same_images {
        return vec![both, without_release];
    }
    let without_edit = release_on_working_pod(&working.pod);
    if working.is_refused {
        // The chain rejects the version key of the old release, so the new release matters more than the edit.
        vec![both, without_edit, without_release]
    } else {
        vec![both, without_release, without_edit]
    }
}

/// Returns whether the working pod was created from a template in which this container had the same image.
fn follows(working: &Working, container: &Container) -> bool {
    let Some(template) = container.image.as_deref() else { return false };
    let own = program_containers(&working.pod).find(|own| own.name == container.name);
    let Some(Container { image: Some(image), .. }) = own else { return false };
    image == template
        || image.split('@').next() == Some(template)
        || Update::of(&working.pod).iter().any(|update| images::is_same(&update.template, template))
}

/// Returns the containers of supporting services, such as a database, for which Kubernetes would pull `latest` at every
/// start. A container with the program's image is not included, because both must run the same code.
fn services_on_latest<'a>(facts: &Facts<'_>, asked: &'a Pod) -> Vec<&'a Container> {
    let spec = &facts.workload.spec;
    let programs = spec.programs(&spec.template.spec.read());
    let mut services = Vec::new();
    for container in program_containers(asked) {
        let Some(image) = &container.image else { continue };
        let is_program = users(asked, image).any(|user| programs.contains(&user.name));
        let is_latest = image.parse::<Reference>().is_ok_and(|image| image.tag() == Some("latest"));
        if is_latest && container.image_pull_policy.is_none() && !is_program {
            services.push(container);
        }
    }
    services
}

/// Returns the `asked` pod with the images in `spec.updates` and those of [`services_on_latest`] pinned to the digests
/// that have worked. The revision does not change, so this never replaces a pod.
fn pin_moving_tags(facts: &Facts<'_>, asked: &Pod, working: Option<&Working>) -> Pod {
    let mut pod = asked.clone();
    let followed = Followed::of(&facts.workload.spec).unwrap_or_default();
    let mut containers = services_on_latest(facts, asked);
    containers.extend(followed.iter().flat_map(|followed| users(asked, &followed.template)));
    if let Some(working) = working {
        let is_unchanged = working.revision().spec_hash == Revision::of(asked).spec_hash;
        let mut digests = working.images.clone();
        digests.retain(|name, _| {
            containers.iter().any(|one| one.name == *name && (is_unchanged || follows(working, one)))
        });
        pin_tags(&mut pod, &digests);
    }
    // `latest` defaults to the pull policy `Always`, so a container restart would pull a new image and bypass all
    // checks.
    let names: Vec<String> = containers.iter().map(|container| container.name.clone()).collect();
    for container in pod.spec.iter_mut().flat_map(|spec| named(spec, &names)) {
        container.image_pull_policy.get_or_insert_with(|| "IfNotPresent".into());
    }
    pod
}

/// Adds the digests in `running` to the pod's images that have no digest. The tags are kept, so that each image can
/// still be matched to the template.
fn pin_tags(pod: &mut Pod, running: &Images) {
    let mut pinned = Images::new();
    for container in program_containers(pod) {
        let Some(image) = &container.image else { continue };
        let Some(pulled) = running.get(&container.name) else { continue };
        let Some(digest) = images::digest(pulled) else { continue };
        let image = if images::digest(image).is_some() { image.clone() } else { format!("{image}@{digest}") };
        pinned.insert(container.name.clone(), image);
    }
    images::pin(pod, &pinned);
}

fn spec_hash(pod: &Pod, updates: &[Update]) -> String {
    let own = Revision::of(pod).spec_hash;
    if updates.is_empty() {
        return own;
    }
    hash([&own].into_iter().chain(updates.iter().map(|update| &update.image)).map(|part| json!(part)).collect())
}

fn with_updates(mut pod: Pod, asked: &Pod, updates: &[Update], spec_hash: String) -> Pod {
    let annotation = match updates {
        [] => return pod,
        [one] => json!(one),
        several => json!(several),
    };
    pod.annotations_mut().insert(labels::SPEC_HASH.into(), spec_hash);
    pod.annotations_mut().insert(labels::UPDATE.into(), annotation.to_string());
    for update in updates {
        if update.is_commit() {
            source::pin(&mut pod, &update.image);
        }
        pin_image(&mut pod, asked, update);
    }
    pod
}

fn pin_image(pod: &mut Pod, asked: &Pod, Update { template, image }: &Update) {
    images::pin(pod, &users(asked, template).map(|user| (user.name.clone(), image.clone())).collect());
}

/// Returns the manifest for recreating a working pod, with the images that it ran and the workload's current labels and
/// owner.
fn pod_again(facts: &Facts<'_>, working: &Working) -> Pod {
    let mut pod = Pod::clone(&working.pod);
    if let Some(asked) = facts.asked {
        pod.metadata = ObjectMeta { annotations: pod.metadata.annotations, ..asked.metadata.clone() };
        for name in labels::PATCHED_ANNOTATIONS {
            pod.annotations_mut().remove(name);
            if let Some(value) = asked.annotations().get(name) {
                pod.annotations_mut().insert(name.into(), value.clone());
            }
        }
    }
    pod.metadata.owner_references = Some(vec![facts.workload.owner.clone()]);
    pin_tags(&mut pod, &working.images);
    pod
}
