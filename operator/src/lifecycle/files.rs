//! Configures how a pod prepares its volume before the program starts: copying or restoring the program's files, and
//! setting up the environment of each git commit.

use crds::v1alpha1::Outcome;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use sidecar_data::{Exclusions, Settings};

use super::facts::Facts;
use super::history::{Entry, History, images_of};
use crate::model::labels;
use crate::resources::files::{self, Code};
use crate::resources::source::{self, Origin};

/// Returns `pod` with the steps that prepare its volume. `entry` is the history entry of the pod's revision.
pub(super) fn complete(facts: &Facts<'_>, history: &History, entry: Option<&Entry>, pod: &Pod) -> Pod {
    let mut pod = pod.clone();
    source::keep(&mut pod, history.working.iter().chain(&history.previous).map(|working| &*working.pod));
    let mut switch = None;
    let mut settings =
        Settings { has_source: pod.annotations().contains_key(labels::CHECKPOINTS_SOURCE), ..Settings::default() };
    // The patterns may be invalid, because the last working pod also runs while the spec is invalid.
    if Exclusions::new(facts.workload.spec.exclude()).is_ok() {
        settings.exclude = facts.workload.spec.exclude().into();
    }
    if let Some(working) = &history.working {
        if source::commit(&pod) != source::commit(&working.pod) {
            let is_empty = entry.is_some_and(|entry| entry.needs_empty_environment);
            source::set_origin(&mut pod, if is_empty { Origin::Empty } else { Origin::Copy });
        }
        if let Some(copy) = working.copy.filter(|_| facts.copies_files()) {
            let others = history.entries.iter().filter(|entry| entry.number != working.number);
            let last_tried = others.max_by_key(|entry| entry.time);
            // `undo --restore-files` overrides the setting.
            let is_undone = last_tried.is_some_and(|entry| entry.outcome == Outcome::Final);
            let restores = facts.workload.spec.watchdog.restore_files.unwrap_or(true);
            let code = match (working.has_code_of(&pod), entry.map(|entry| entry.outcome)) {
                (true, _) if copy.is_restored && (restores || is_undone) => Code::Old,
                (true, _) => Code::Undone,
                (false, Some(Outcome::Kept)) if restores => Code::Returning,
                (false, _) => Code::New,
            };
            switch = Some((code, copy.id));
            settings.old_revision = history.get(working.number).and_then(|entry| entry.images.first().cloned());
            if working.has_code_of(&pod) {
                settings.new_revision = last_tried.and_then(|entry| entry.images.first().cloned());
            } else {
                settings.new_revision = images_of(&pod).into_iter().next();
                settings.update = Some(copy.id.to_string());
            }
        }
    }
    // File sets from earlier updates remain on the volume, and must be hidden from the program even without a switch.
    if switch.is_some() || history.clean.is_some() || (history.entries.len() > 1 && facts.copies_files()) {
        files::add(facts.workload, &mut pod, switch, history.clean);
    }
    files::configure(&mut pod, &settings);
    pod
}
