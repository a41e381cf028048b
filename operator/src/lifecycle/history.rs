//! The revisions of a node with their results, and the pods to go back to.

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

/// Closed entries that are kept, and final ones. Only the newest release is tried, so older failures rarely matter.
const ENTRIES_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct History {
    /// Oldest first.
    pub(crate) entries: Vec<Entry>,
    /// The last pod that has worked.
    pub(crate) working: Option<Working>,
    /// The working pod before it, for `undo`.
    pub(crate) previous: Option<Working>,
    /// The newest release whose wait has ended, ordered by template. It stays here while it is rolled back.
    pub(crate) updates: Vec<Update>,
    /// A newer release that still waits.
    pub(crate) waiting: Option<Waiting>,
    /// The machine that has downloaded `updates`.
    pub(crate) machine: Option<String>,
    /// Time of a request to install anew, until a pod has done so.
    pub(crate) clean: Option<Timestamp>,
    /// Set if the node was restored from a backup: the digests that its first pod runs. The plugin stores these, not the operator.
    #[serde(skip)]
    pub(crate) restored_images: Option<Vec<Update>>,
}

/// A pod that has passed its trial.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Working {
    /// Number of its entry.
    pub(crate) number: u32,
    #[serde(skip)]
    pub(crate) pod: Arc<Pod>,
    /// What the tags of the pod stood for.
    pub(crate) images: Images,
    pub(crate) proof: Proof,
    /// Whether the chain refuses its version key.
    pub(crate) is_refused: bool,
    /// Whether it had stopped working when it last ran. A rollback then saves no weights from their expiry.
    #[serde(default)]
    pub(crate) has_stopped: bool,
    /// From the moment at which it gives way to other code, until it runs again.
    pub(crate) copy: Option<FilesCopy>,
}

/// The copy of a working pod's files, which the next pod makes.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct FilesCopy {
    pub(crate) id: Timestamp,
    /// Whether the working pod gets it back.
    pub(crate) is_restored: bool,
}

/// An image in place of one in the template, or the commit of `spec.source`. It ends when the spec no longer has `template`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Update {
    pub(crate) template: String,
    /// With tag and digest.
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
    /// The images of the program, with the digests that are known.
    pub(crate) images: Vec<String>,
    pub(crate) outcome: Outcome,
    /// Time of the outcome.
    pub(crate) time: Option<Timestamp>,
    /// Number of failed trials, and the cause of the last one.
    pub(crate) failures: u32,
    pub(crate) cause: Option<String>,
    /// End of the pause of [`Outcome::RolledBack`].
    pub(crate) retry_block: Option<u64>,
    /// Whether its commit has crashed with the old packages in this trial.
    #[serde(default)]
    pub(crate) needs_empty_environment: bool,
}

impl Update {
    pub(super) fn is_commit(&self) -> bool {
        feed::is_source(&self.template)
    }

    /// The updates of a pod. Earlier releases wrote a single one.
    pub(super) fn of(pod: &Pod) -> Vec<Self> {
        let Some(text) = pod.annotations().get(labels::UPDATE) else { return Vec::new() };
        serde_json::from_str(text).or_else(|_| serde_json::from_str(text).map(|one| vec![one])).unwrap_or_default()
    }
}

impl Working {
    pub(crate) fn revision(&self) -> Revision {
        Revision::of(&self.pod)
    }

    /// Whether a running pod is this one, with the same images.
    pub(crate) fn is_of(&self, live: &Pod) -> bool {
        self.revision() == Revision::of(live) && !images::have_moved(&self.images, live)
    }

    fn container(&self, name: &str) -> Option<&Container> {
        program_containers(&self.pod).find(|own| own.name == name)
    }

    /// Whether a container of another pod has the image that has worked, with or without its digest.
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

    /// Whether the files of another pod are written by the same images and commit.
    pub(super) fn has_code_of(&self, other: &Pod) -> bool {
        source::commit(other) == source::commit(&self.pod) && files::writers(other).all(|one| self.has_image_of(one))
    }

    pub(super) fn has_container(&self, other: &Container) -> bool {
        let settings = |one: &Container| Container { image: None, image_pull_policy: None, ..one.clone() };
        self.has_image_of(other) && self.container(&other.name).map(settings) == Some(settings(other))
    }

    /// How another pod differs from this one. Hashes do not show an edit that has come with a release.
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

/// The commit of `spec.source`, and then the images of the program, as people see them.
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

    /// Whether the newest revision has ended the trial of the one before it.
    pub(super) fn has_cut_a_trial_short(&self) -> bool {
        self.entries.iter().rev().nth(1).is_some_and(|entry| entry.outcome == Outcome::Replaced)
    }

    pub(super) fn working_updates(&self) -> Vec<Update> {
        self.working.as_ref().map(|working| Update::of(&working.pod)).unwrap_or_default()
    }

    /// The newest commit on record for this repository and ref.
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

    /// The open entry of a running pod. A new sidecar does not make an edit or a release another revision.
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

    /// The shared revision that this node could not run. It stays during a retry, so that no other node gets it.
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

    /// Drops the pods of another hotkey, which must not return: that hotkey may have leaked.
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
