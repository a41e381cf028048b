//! A workload's revision history: the outcome of each revision, and the pods to roll back to.

use std::sync::Arc;

use crds::v1alpha1::{Change, Outcome, Proof, SourceSpec};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};

use crate::model::images::{self, Images};
use crate::model::revision::{Revision, SharedRevision};
use crate::model::{feed, labels};
use crate::resources::pod::program_containers;
use crate::resources::{files, source};

/// How many closed entries to keep, and separately how many final ones. Only the newest release is tried, so older
/// failures rarely matter.
const ENTRIES_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct History {
    /// Oldest first.
    pub(crate) entries: Vec<Entry>,
    /// The last pod that has worked.
    pub(crate) working: Option<Working>,
    /// The pod that worked before `working`, kept for `undo`.
    pub(crate) previous: Option<Working>,
    /// The newest release that has finished waiting, sorted by template. It remains here while it is rolled back.
    pub(crate) updates: Vec<Update>,
    /// A newer release that is still waiting.
    pub(crate) waiting: Option<Waiting>,
    /// The Kubernetes node to which `updates` was downloaded.
    pub(crate) machine: Option<String>,
    /// When the user requested a clean installation. Cleared once a pod has carried it out.
    pub(crate) clean: Option<Timestamp>,
    /// The digests that the first pod runs, if the workload was restored from a backup. The plugin stores these, not
    /// the operator.
    #[serde(skip)]
    pub(crate) restored_images: Option<Vec<Update>>,
}

/// A pod that has passed its trial.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Working {
    /// Number of the pod's history entry.
    pub(crate) number: u32,
    #[serde(skip)]
    pub(crate) pod: Arc<Pod>,
    /// The digests that the pod's image tags resolved to.
    pub(crate) images: Images,
    pub(crate) proof: Proof,
    /// Whether the chain rejects the pod's version key.
    pub(crate) is_refused: bool,
    /// Whether the pod had stopped working when it last ran. If so, a rollback would not stop the weights from
    /// expiring.
    #[serde(default)]
    pub(crate) has_stopped: bool,
    /// The copy of the pod's files. Set from the moment that other code replaces the pod until the pod runs again.
    pub(crate) copy: Option<FilesCopy>,
}

/// The copy of a working pod's files, which the next pod makes.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct FilesCopy {
    pub(crate) id: Timestamp,
    /// Whether the copy is restored when the working pod runs again.
    pub(crate) is_restored: bool,
}

/// An image that overrides an image in the pod template, or the git commit of `spec.source`. The update no longer
/// applies once `template` is gone from the spec.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Update {
    pub(crate) template: String,
    /// The replacement, including tag and digest.
    pub(crate) image: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Waiting {
    pub(crate) updates: Vec<Update>,
    pub(crate) since: Timestamp,
}

/// A revision that has run.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) number: u32,
    pub(crate) revision: Revision,
    pub(crate) change: Change,
    pub(crate) updates: Vec<Update>,
    /// The program's images, with their digests where known.
    pub(crate) images: Vec<String>,
    pub(crate) outcome: Outcome,
    /// When the outcome was set.
    pub(crate) time: Option<Timestamp>,
    /// Number of failed trials.
    pub(crate) failures: u32,
    /// Why the last trial failed.
    pub(crate) cause: Option<String>,
    /// The block at which the pause of an [`Outcome::RolledBack`] revision ends.
    pub(crate) retry_block: Option<u64>,
    /// Whether the git commit crashed with the old packages during this trial, so that it is retried without them.
    #[serde(default)]
    pub(crate) needs_empty_environment: bool,
}

impl Update {
    pub(super) fn is_commit(&self) -> bool {
        feed::is_source(&self.template)
    }

    /// Reads the updates from a pod's annotation, which contains either a list or, as in earlier releases, a single
    /// update.
    pub(super) fn of(pod: &Pod) -> Vec<Self> {
        let Some(text) = pod.annotations().get(labels::UPDATE) else { return Vec::new() };
        serde_json::from_str(text).or_else(|_| serde_json::from_str(text).map(|one| vec![one])).unwrap_or_default()
    }
}

impl Working {
    pub(crate) fn revision(&self) -> Revision {
        Revision::of(&self.pod)
    }

    /// Returns whether `live` has the same revision and image digests as this working pod.
    pub(crate) fn is_of(&self, live: &Pod) -> bool {
        self.revision() == Revision::of(live) && !images::have_moved(&self.images, live)
    }

    fn container(&self, name: &str) -> Option<&Container> {
        program_containers(&self.pod).find(|own| own.name == name)
    }

    /// Returns whether `other` has the same image as the working pod's container of that name. Digests are compared if
    /// `other` has one, and image names otherwise.
    pub(super) fn has_image_of(&self, other: &Container) -> bool {
        let own = self.container(&other.name).and_then(|own| own.image.as_ref());
        let (Some(own), Some(image)) = (own, &other.image) else { return false };
        match images::digest(image) {
            None => own.split('@').next() == Some(image),
            digest => {
                self.images.get(&other.name).into_iter().chain([own]).any(|known| images::digest(known) == digest)
            }
        }
    }

    /// Returns whether `other` writes its files with the same images and git commit as this pod.
    pub(super) fn has_code_of(&self, other: &Pod) -> bool {
        source::commit(other) == source::commit(&self.pod) && files::writers(other).all(|one| self.has_image_of(one))
    }

    pub(super) fn has_container(&self, other: &Container) -> bool {
        let settings = |one: &Container| Container { image: None, image_pull_policy: None, ..one.clone() };
        self.has_image_of(other) && self.container(&other.name).map(settings) == Some(settings(other))
    }

    /// Classifies how another revision differs from this pod. An edit that came with a release counts as a release,
    /// because the hashes cannot reveal it.
    pub(super) fn change_to(&self, revision: &Revision, updates: &[Update]) -> Change {
        let own = self.revision();
        if own == *revision {
            Change::Tag
        } else if own.spec_hash == revision.spec_hash {
            Change::Shared
        } else if updates.is_empty() || Update::of(&self.pod) == updates {
            Change::Edit
        } else {
            Change::Release
        }
    }
}

impl Entry {
    pub(super) fn of(pod: &Pod, change: Change) -> Self {
        Self {
            revision: Revision::of(pod),
            change,
            updates: Update::of(pod),
            images: images_of(pod),
            ..Self::default()
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.outcome.is_open()
    }

    pub(super) fn is_barred(&self) -> bool {
        self.outcome.is_barred()
    }
}

/// Returns the git commit of `spec.source`, followed by the program's images, in the form shown to users.
pub(crate) fn images_of(pod: &Pod) -> Vec<String> {
    let mut all = Vec::from_iter(pod.annotations().get(labels::SOURCE).cloned());
    for container in program_containers(pod) {
        let named = container.image.clone().unwrap_or_default();
        let image = match images::running_digest(pod, &container.name) {
            Some(digest) if images::digest(&named).is_none() => format!("{named}@{digest}"),
            _ => named,
        };
        if !all.contains(&image) {
            all.push(image);
        }
    }
    all
}

impl History {
    pub(crate) fn is_working(&self, live: &Pod) -> bool {
        self.working.as_ref().is_some_and(|working| working.is_of(live))
    }

    /// Returns whether the newest revision replaced the previous one during that revision's trial.
    pub(super) fn has_cut_a_trial_short(&self) -> bool {
        self.entries.iter().rev().nth(1).is_some_and(|entry| entry.outcome == Outcome::Replaced)
    }

    pub(super) fn working_updates(&self) -> Vec<Update> {
        self.working.as_ref().map(|working| Update::of(&working.pod)).unwrap_or_default()
    }

    /// Returns the newest recorded git commit for this repository and ref.
    pub(crate) fn commit_of(&self, source: &SourceSpec) -> Option<Update> {
        let template = feed::source_template(source);
        self.updates.iter().cloned().chain(self.working_updates()).find(|update| update.template == template)
    }

    pub(super) fn get(&self, number: u32) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.number == number)
    }

    pub(super) fn numbers(&self, is_meant: impl Fn(&Entry) -> bool) -> Vec<u32> {
        self.entries.iter().filter(|entry| is_meant(entry)).map(|entry| entry.number).collect()
    }

    /// Returns the open entry of a running pod. An edit or a release keeps its entry when the sidecar changes.
    pub(super) fn entry_of(&self, live: &Pod) -> Option<&Entry> {
        if self.is_working(live) {
            return None;
        }
        let revision = Revision::of(live);
        self.entries.iter().filter(|entry| entry.is_open()).rfind(|entry| match entry.change {
            Change::Shared => entry.revision.shared == revision.shared && self.has_working_spec(&revision),
            _ => entry.revision.spec_hash == revision.spec_hash,
        })
    }

    fn has_working_spec(&self, revision: &Revision) -> bool {
        self.working.as_ref().is_some_and(|working| working.revision().spec_hash == revision.spec_hash)
    }

    /// Returns the shared revision that failed on this workload. It is still returned during a retry, so that no other
    /// workload receives it.
    pub(crate) fn shared_failure(&self) -> Option<SharedRevision> {
        let mut open = self.entries.iter().filter(|entry| entry.is_open() && entry.failures > 0);
        open.rfind(|entry| entry.change == Change::Shared).map(|entry| entry.revision.shared.clone())
    }

    /// Adds an entry, and returns its number.
    pub(super) fn push(&mut self, entry: Entry) -> u32 {
        let number = self.entries.last().map_or(1, |last| last.number + 1);
        self.entries.push(Entry { number, ..entry });
        let in_use = [&self.working, &self.previous].map(|pod| pod.as_ref().map(|pod| pod.number));
        let kinds: [fn(&Entry) -> bool; 2] = [|entry| !entry.is_open(), |entry| entry.outcome == Outcome::Final];
        for is_of_kind in kinds {
            let old = self.entries.iter().rev().filter(|entry| is_of_kind(entry)).skip(ENTRIES_MAX);
            let old: Vec<u32> = old.map(|entry| entry.number).collect();
            self.entries.retain(|entry| !old.contains(&entry.number) || in_use.contains(&Some(entry.number)));
        }
        number
    }

    /// Forgets working pods that use a different hotkey. They must never run again, because that hotkey may have
    /// leaked.
    pub(crate) fn retain_pods(&mut self, has_hotkey: impl Fn(&Pod) -> bool) {
        self.previous.take_if(|previous| !has_hotkey(&previous.pod));
        if self.working.as_ref().is_some_and(|working| !has_hotkey(&working.pod)) {
            if self.entries.iter().any(|entry| entry.is_barred() && entry.updates == self.updates) {
                self.updates = self.working_updates();
            }
            self.working = None;
        }
    }
}
