//! Chooses the revision that should run: the first candidate that no failure bars.
//!
//! 1. The spec with the newest release. So an edit and a release that need each other meet.
//! 2. The spec with the working release, so that a bad release does not block a good edit.
//! 3. The working pod with the newest release, so that a bad edit or a bad sidecar does not block a good release.
//! 4. The working pod. With an invalid spec, it is the only candidate.

use crds::v1alpha1::{Change, Outcome};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use serde_json::json;

use super::facts::Facts;
use super::history::{Entry, History, Update, Working};
use crate::model::feed::{Followed, source_template};
use crate::model::images::{self, Images};
use crate::model::labels;
use crate::model::revision::Revision;
use crate::resources::pod::{hash, named, program_containers};
use crate::resources::source;

pub(super) struct Candidate {
    pub(super) pod: Pod,
    /// `None` for the working pod itself.
    pub(super) change: Option<Change>,
    /// Whether it has the template of the spec, and the current settings of the Network.
    pub(super) is_from_spec: bool,
    /// Number of the open entry that applies to it.
    pub(super) entry: Option<u32>,
}

impl Candidate {
    pub(super) fn entry_in<'a>(&self, history: &'a History) -> Option<&'a Entry> {
        history.get(self.entry?)
    }
}

#[derive(Default)]
pub(super) struct Target {
    /// The best one first.
    pub(super) candidates: Vec<Candidate>,
    /// Number of candidates before the chosen one.
    barred: usize,
    /// The open entries that apply to no candidate any more.
    pub(super) superseded: Vec<u32>,
}

impl Target {
    pub(super) fn chosen(&self) -> Option<&Candidate> {
        self.candidates.get(self.barred)
    }

    pub(super) fn pod(&self) -> Option<&Pod> {
        self.chosen().map(|candidate| &candidate.pod)
    }

    /// Whether a running pod has the chosen template and release.
    pub(super) fn has_reached(&self, live: &Pod) -> bool {
        self.pod().is_some_and(|next| Revision::of(next).spec_hash == Revision::of(live).spec_hash)
    }

    /// The candidates that are better than the chosen one.
    pub(super) fn barred(&self) -> &[Candidate] {
        &self.candidates[..self.barred]
    }

    /// The failures of the better candidates.
    pub(super) fn barred_by<'a>(&'a self, history: &'a History) -> impl Iterator<Item = &'a Entry> {
        self.barred().iter().filter_map(|candidate| candidate.entry_in(history))
    }

    /// The candidates after the chosen one.
    pub(super) fn worse(&self) -> &[Candidate] {
        self.candidates.get(self.barred + 1..).unwrap_or_default()
    }

    /// Whether the chosen candidate stands in for one that has just failed.
    pub(super) fn is_rollback(&self, history: &History) -> bool {
        self.barred_by(history).any(|entry| entry.outcome == Outcome::RollingBack)
    }

    /// The pod from which a running one was made. The cache has only a part of the running pod.
    pub(super) fn source_of(&self, live: &Pod) -> Option<&Pod> {
        self.candidates.iter().map(|candidate| &candidate.pod).find(|pod| Revision::of(pod) == Revision::of(live))
    }

    /// How a running pod differs from the working one.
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

/// `history` has the updates of [`current_updates`].
pub(super) fn choose(facts: &Facts<'_>, history: &History) -> Target {
    let mut target = Target::default();
    if let Some(asked) = facts.asked {
        target.candidates = changed_pods(facts, asked, history);
        let running = facts.pod.and_then(|pod| history.entry_of(pod));
        target.superseded = history.numbers(|entry| {
            let is_undone_release = entry.outcome == Outcome::Final && entry.change.has_release();
            let applies = target.candidates.iter().any(|candidate| applies(entry, candidate, asked, history));
            entry.is_open() && !applies && !is_undone_release && running != Some(entry)
        });
        for candidate in &mut target.candidates {
            let own =
                history.entries.iter().filter(|entry| entry.is_open() && applies(entry, candidate, asked, history));
            candidate.entry =
                own.max_by_key(|entry| (entry.outcome == Outcome::Final, entry.is_barred())).map(|entry| entry.number);
        }
    }
    if let Some(working) = &history.working {
        target.candidates.push(Candidate {
            pod: pod_again(facts, working),
            change: None,
            is_from_spec: false,
            entry: None,
        });
        let is_barred = |one: &&Candidate| one.entry_in(history).is_some_and(Entry::is_barred);
        target.barred = target.candidates.iter().take_while(is_barred).count();
    }
    target
}

/// The stored updates that the spec has not left behind.
pub(super) fn current_updates(facts: &Facts<'_>, stored: &History, commit: Option<Update>) -> Vec<Update> {
    let Some(asked) = facts.asked else { return stored.updates.clone() };
    in_template(facts, asked, [Vec::from_iter(commit), stored.updates.clone(), stored.working_updates()].concat())
}

/// Whether the outcome of an entry holds for a candidate.
fn applies(entry: &Entry, candidate: &Candidate, asked: &Pod, history: &History) -> bool {
    let revision = Revision::of(&candidate.pod);
    if entry.change == Change::Shared {
        let is_proven = history.working.as_ref().is_some_and(|working| working.revision().shared == revision.shared);
        // A node that the user edits gets a shared change at once.
        return revision.shared == entry.revision.shared
            && !is_proven
            && !candidate.change.is_some_and(Change::has_edit);
    }
    // No release brings back an edit that a person has taken back.
    let is_undone_edit = entry.outcome == Outcome::Final
        && entry.change.has_edit()
        && candidate.is_from_spec
        && spec_hash(asked, &entry.updates) == entry.revision.spec_hash;
    is_undone_edit || revision.spec_hash == entry.revision.spec_hash
}

/// The first update for each image that the template still has, and for the source.
fn in_template(facts: &Facts<'_>, asked: &Pod, mut updates: Vec<Update>) -> Vec<Update> {
    let spec = &facts.workload.spec;
    let source = spec.source.as_ref().map(source_template);
    updates.retain(|Update { template, .. }| {
        source.as_ref() == Some(template) || (spec.updates.is_some() && users(asked, template).next().is_some())
    });
    updates.sort_by(|one, other| one.template.cmp(&other.template));
    updates.dedup_by(|one, other| one.template == other.template);
    updates
}

/// The containers and init containers with an image.
fn users<'a>(pod: &'a Pod, image: &'a str) -> impl Iterator<Item = &'a Container> {
    program_containers(pod)
        .filter(move |container| container.image.as_ref().is_some_and(|own| images::is_same(own, image)))
}

fn changed_pods(facts: &Facts<'_>, asked: &Pod, history: &History) -> Vec<Candidate> {
    let mut pinned = pin_followed(facts, asked, history.working.as_ref());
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
    // A new repository or ref has no proven commit.
    let (of_working, commit) = (history.working_updates(), newest.iter().find(|update| update.is_commit()));
    let proven = in_template(facts, asked, of_working.iter().chain(commit).cloned().collect());
    let is_edited = spec_hash(asked, &proven) != working.revision().spec_hash;
    let mut without_release = from_spec(&proven, if is_edited { Change::Edit } else { Change::Shared });
    if *newest == proven {
        return vec![without_release];
    }

    let has_source =
        of_working.iter().find(|own| own.is_commit()).map(|own| &own.template) == commit.map(|new| &new.template);
    let has_images = newest.iter().all(|update| users(asked, &update.template).all(|user| follows(working, user)));
    let fits = !is_edited || (has_source && has_images);
    let without_edit = fits.then(|| {
        let hash = spec_hash(if is_edited { &working.pod } else { asked }, newest);
        let pod = with_updates(pod_again(facts, working), asked, newest, hash);
        Candidate { pod, change: Some(Change::Release), is_from_spec: false, entry: None }
    });
    let ordered = if is_edited && working.is_refused {
        [Some(from_spec(newest, Change::EditAndRelease)), without_edit, Some(without_release)]
    } else if is_edited {
        [Some(from_spec(newest, Change::EditAndRelease)), Some(without_release), without_edit]
    } else {
        // This is the rollback, which must not depend on a registry.
        pin_tags(&mut without_release.pod, &working.images);
        [Some(from_spec(newest, Change::Release)), without_edit, Some(without_release)]
    };
    ordered.into_iter().flatten().collect()
}

/// Whether the working pod was made from a template in which this container had the same image.
fn follows(working: &Working, container: &Container) -> bool {
    let Some(template) = container.image.as_deref() else { return false };
    let own = program_containers(&working.pod).find(|own| own.name == container.name);
    let Some(image) = own.and_then(|own| own.image.as_deref()) else { return false };
    image == template
        || image.split('@').next() == Some(template)
        || Update::of(&working.pod).iter().any(|update| images::is_same(&update.template, template))
}

/// Gives the followed images the digests that have worked. The revision stays, so to turn updates on replaces no pod.
fn pin_followed(facts: &Facts<'_>, asked: &Pod, working: Option<&Working>) -> Pod {
    let mut pod = asked.clone();
    let followed = Followed::of(&facts.workload.spec).unwrap_or_default();
    let containers: Vec<&Container> = followed.iter().flat_map(|followed| users(asked, &followed.template)).collect();
    if let Some(working) = working {
        let is_unchanged = working.revision().spec_hash == Revision::of(asked).spec_hash;
        let mut digests = working.images.clone();
        digests.retain(|name, _| {
            containers.iter().any(|one| one.name == *name && (is_unchanged || follows(working, one)))
        });
        pin_tags(&mut pod, &digests);
    }
    // With the default for `latest`, a restart of the container would pull past all guards.
    let names: Vec<String> = containers.iter().map(|container| container.name.clone()).collect();
    for container in pod.spec.iter_mut().flat_map(|spec| named(spec, &names)) {
        container.image_pull_policy.get_or_insert_with(|| "IfNotPresent".into());
    }
    pod
}

/// Adds these digests to the images that have none. The tags stay, and show which image of the template each one stands for.
fn pin_tags(pod: &mut Pod, running: &Images) {
    let pinned = program_containers(pod).filter_map(|container| {
        let (image, digest) = (container.image.as_ref()?, images::digest(running.get(&container.name)?)?);
        let image = if images::digest(image).is_some() { image.clone() } else { format!("{image}@{digest}") };
        Some((container.name.clone(), image))
    });
    let pinned = pinned.collect();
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

/// The working pod once more, with its images, and with the labels and the owner that the node has now.
fn pod_again(facts: &Facts<'_>, working: &Working) -> Pod {
    let mut pod = Pod::clone(&working.pod);
    if let Some(asked) = facts.asked {
        pod.metadata = ObjectMeta { annotations: pod.metadata.annotations, ..asked.metadata.clone() };
        for name in labels::PATCHED_ANNOTATIONS {
            pod.annotations_mut().remove(name);
            pod.annotations_mut().extend(asked.annotations().get(name).map(|value| (name.into(), value.clone())));
        }
    }
    pod.metadata.owner_references = Some(vec![facts.workload.owner.clone()]);
    pin_tags(&mut pod, &working.images);
    pod
}
