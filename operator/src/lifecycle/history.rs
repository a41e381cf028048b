//! A workload's revision history: the outcome of each revision, and the pods to roll back to.
//!
//! Each revision that has run has an [`Entry`]. An entry is *open* while it still affects which revision runs, and
//! *closed* once it is only shown in the status. An open entry *bars* its revision if that revision has failed or was
//! undone, and so must not run at present.

use std::sync::Arc;

use crds::v1alpha1::source::abbreviates;
use crds::v1alpha1::{Change, Outcome, Proof, SourceSpec};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};

use crate::model::images::{self, Images};
use crate::model::revision::{Revision, SharedRevision};
use crate::model::{feed, labels};
use crate::resources::pod::program_containers;
use crate::resources::{files, raw_sockets, sidecar, source};

/// Maximum number of finished revisions in the history. The same limit applies separately to revisions that the user
/// has undone. Only the newest release is tried, so older failures rarely matter.
const ENTRIES_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct History {
    /// The revisions that have run, oldest first.
    pub(crate) entries: Vec<Entry>,
    /// The last pod that has worked.
    pub(crate) working: Option<Working>,
    /// The pod that worked before `working`, kept for `undo`.
    pub(crate) previous: Option<Working>,
    /// The images and git commit of the newest release that may be installed, sorted by the image that each replaces.
    /// The release remains here while it is rolled back.
    pub(crate) updates: Vec<Update>,
    /// A newer release that is still waiting for its approval, delay, download or update window.
    pub(crate) waiting: Option<Waiting>,
    /// The Kubernetes node to which the images and git commit in `updates` were downloaded.
    pub(crate) machine: Option<String>,
    /// When the user requested a clean installation. Cleared once a pod has carried it out.
    pub(crate) clean: Option<Timestamp>,
    /// The digests that the first pod runs, if the workload was restored from a backup. The plugin stores these, not
    /// the operator.
    #[serde(skip)]
    pub(crate) restored_images: Option<Vec<Update>>,
}

/// The record of a pod that is known to work, and that the workload can therefore be rolled back to.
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
    /// The copy of this pod's `spec.state` files that is kept for a rollback. Set from the moment that other code
    /// replaces the pod until the pod runs again.
    pub(crate) copy: Option<FilesCopy>,
}

/// A copy of a working pod's `spec.state` files. The next pod makes it before its own code starts.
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
    /// The image or git commit that replaces `template`, including its tag and digest.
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
    /// The block after which a revision with [`Outcome::RolledBack`] may be retried.
    pub(crate) retry_block: Option<u64>,
    /// Whether the git commit crashed with the Python packages of an earlier commit during this trial, so that it is
    /// retried in an empty environment.
    #[serde(default)]
    pub(crate) needs_empty_environment: bool,
}

impl Update {
    pub(super) fn is_commit(&self) -> bool {
        feed::is_source(&self.template)
    }

    /// Reads the updates from a pod's annotation, which contains either a list or a single update.
    pub(super) fn of(pod: &Pod) -> Vec<Self> {
        let Some(text) = pod.annotations().get(labels::UPDATE) else { return Vec::new() };
        if let Ok(list) = serde_json::from_str(text) {
            return list;
        }
        match serde_json::from_str(text) {
            Ok(single) => vec![single],
            Err(_) => Vec::new(),
        }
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

    /// Returns the newest version of the group's state that the pod's sidecar is known to read. Every supported sidecar
    /// reads version 2.
    pub(super) fn state_version(&self) -> u16 {
        self.pod.annotations().get(labels::STATE_VERSION).and_then(|version| version.parse().ok()).unwrap_or(2)
    }

    pub(super) fn record_state_version(&mut self, version: u16) {
        if version > self.state_version() {
            Arc::make_mut(&mut self.pod).annotations_mut().insert(labels::STATE_VERSION.into(), version.to_string());
        }
    }

    /// Gives the recorded pod the sidecar of `live`, which has read this version of the group's state. A rollback then
    /// changes everything except the sidecar.
    pub(super) fn keep_sidecar_of(&mut self, live: &Pod, state_version: u16) {
        let (image, pod) = (Revision::of(live).shared.sidecar, Arc::make_mut(&mut self.pod));
        sidecar::replace_image(pod, &image);
        pod.annotations_mut().insert(labels::SIDECAR_IMAGE.into(), image);
        self.record_state_version(state_version);
    }

    fn container(&self, name: &str) -> Option<&Container> {
        program_containers(&self.pod).find(|own| own.name == name)
    }

    /// Returns whether `other` has the same image as the working pod's container of that name. Digests are compared if
    /// `other` has one, and image names otherwise.
    pub(super) fn has_image_of(&self, other: &Container) -> bool {
        let Some(Container { image: Some(own), .. }) = self.container(&other.name) else { return false };
        let Some(image) = &other.image else { return false };
        let Some(digest) = images::digest(image) else {
            return own.split('@').next() == Some(image);
        };
        if let Some(pulled) = self.images.get(&other.name)
            && images::digest(pulled) == Some(digest)
        {
            return true;
        }
        images::digest(own) == Some(digest)
    }

    /// Returns whether `other` runs the same code as this pod: the same git commit, and the same images in the
    /// containers that mount `spec.state`.
    pub(super) fn has_code_of(&self, other: &Pod) -> bool {
        source::commit(other) == source::commit(&self.pod) && files::writers(other).all(|one| self.has_image_of(one))
    }

    pub(super) fn has_container(&self, other: &Container) -> bool {
        let settings = |one: &Container| {
            let mut settings = Container { image: None, image_pull_policy: None, ..one.clone() };
            // The recorded pod may lack this default, which is not a change by the user.
            raw_sockets::drop_capability(&mut settings);
            settings
        };
        self.has_image_of(other) && self.container(&other.name).map(settings) == Some(settings(other))
    }

    /// Classifies how another revision differs from this pod. An edit that came together with a release counts as a
    /// release, because the revision hashes cannot tell the two cases apart.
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

    /// Returns whether the last working pod had this sidecar image and these Network settings.
    pub(super) fn has_worked_with(&self, shared: &SharedRevision) -> bool {
        self.working.as_ref().is_some_and(|working| working.revision().shared == *shared)
    }

    /// Returns whether the second newest revision was replaced before its trial had ended.
    pub(super) fn has_cut_a_trial_short(&self) -> bool {
        self.entries.iter().rev().nth(1).is_some_and(|entry| entry.outcome == Outcome::Replaced)
    }

    pub(super) fn working_updates(&self) -> Vec<Update> {
        self.working.as_ref().map_or_default(|working| Update::of(&working.pod))
    }

    /// Returns the newest recorded git commit for this repository and ref.
    pub(crate) fn commit_of(&self, source: &SourceSpec) -> Option<Update> {
        let template = source.template();
        self.updates.iter().cloned().chain(self.working_updates()).find(|update| update.template == template)
    }

    /// Returns the git commit to which the ref pins a source: a full hash, or the start of one that has run. A git
    /// server cannot look up a short hash.
    pub(crate) fn pinned_commit(&self, source: &SourceSpec) -> Option<String> {
        let name = source.git_ref.as_ref()?;
        let updates = self.updates.iter().chain(self.entries.iter().flat_map(|entry| &entry.updates));
        let mut known =
            updates.filter(|update| update.is_commit()).filter_map(|update| update.image.rsplit('@').next());
        source.commit().or_else(|| known.find(|commit| abbreviates(name, commit)).map(String::from))
    }

    pub(super) fn get(&self, number: u32) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.number == number)
    }

    pub(super) fn numbers(&self, is_meant: impl Fn(&Entry) -> bool) -> Vec<u32> {
        self.entries.iter().filter(|entry| is_meant(entry)).map(|entry| entry.number).collect()
    }

    /// Returns the entry of a running pod that has not passed its trial. An edit or a release keeps its entry when the
    /// sidecar changes.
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

    /// Returns the sidecar image and Network settings that failed on this workload. They are still returned during a
    /// retry, so that no other workload receives them.
    pub(crate) fn shared_failure(&self) -> Option<SharedRevision> {
        let failed = self
            .entries
            .iter()
            .rfind(|entry| entry.is_open() && entry.failures > 0 && entry.change == Change::Shared)?;
        Some(failed.revision.shared.clone())
    }

    pub(super) fn next_number(&self) -> u32 {
        self.entries.last().map_or(1, |last| last.number + 1)
    }

    /// Adds an entry, drops the oldest entries beyond the limit, and returns the new entry's number.
    pub(super) fn push(&mut self, entry: Entry) -> u32 {
        let number = self.next_number();
        self.entries.push(Entry { number, ..entry });
        self.drop_oldest(|entry| !entry.is_open());
        self.drop_oldest(|entry| entry.outcome == Outcome::Final);
        number
    }

    /// Removes all but the newest `ENTRIES_MAX` of the entries for which `is_of_kind` returns true. The entries of the
    /// last two working pods are always kept.
    fn drop_oldest(&mut self, is_of_kind: fn(&Entry) -> bool) {
        let in_use: Vec<u32> = self.working.iter().chain(&self.previous).map(|pod| pod.number).collect();
        let mut old = self.numbers(is_of_kind);
        old.truncate(old.len().saturating_sub(ENTRIES_MAX));
        self.entries.retain(|entry| !old.contains(&entry.number) || in_use.contains(&entry.number));
    }

    /// Forgets working pods that use a different hotkey. They must never run again, because that hotkey may have
    /// leaked.
    pub(crate) fn retain_pods(&mut self, has_hotkey: impl Fn(&Pod) -> bool) {
        if let Some(previous) = &self.previous
            && !has_hotkey(&previous.pod)
        {
            self.previous = None;
        }
        if let Some(working) = &self.working
            && !has_hotkey(&working.pod)
        {
            // Without a working pod there is no rollback, so the next pod must not start with a failed release.
            let has_release_failed =
                self.entries.iter().any(|entry| entry.is_barred() && entry.updates == self.updates);
            if has_release_failed {
                self.updates = self.working_updates();
            }
            self.working = None;
        }
    }
}
