//! Configures how a pod prepares its volume before the program starts: copying or restoring the program's files, and
//! setting up the environment of each git commit.

use crds::v1alpha1::Outcome;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use sidecar_data::{Exclusions, Settings};

use super::facts::Facts;
use super::history::{Entry, History, Working, images_of};
use crate::model::labels;
use crate::resources::files::{self, Code};
use crate::resources::source::{self, Origin};

/// Returns `pod` with the steps that prepare its volume. `entry` is the history entry of the pod's revision.
///
/// 1. Keep the git checkouts of the last two working pods, for a rollback.
/// 2. Choose whether a new git commit starts with a copy of the working Python environment, or with an empty one.
/// 3. Choose whether the working pod's files are copied or restored, and add the container that does it.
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
        if facts.copies_files()
            && let Some(copy) = working.copy
        {
            let last_tried = last_tried(history, working);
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
            settings.old_revision = first_image(history.get(working.number));
            if working.has_code_of(&pod) {
                settings.new_revision = first_image(last_tried);
            } else {
                settings.new_revision = images_of(&pod).into_iter().next();
                settings.update = Some(copy.id.to_string());
            }
        }
    }
    // Copies of the files from earlier updates remain on the volume. They must be hidden from the program even if this
    // pod neither copies nor restores files.
    if switch.is_some() || history.clean.is_some() || (history.entries.len() > 1 && facts.copies_files()) {
        files::mount_sets(&mut pod);
    }
    files::add(facts.workload, &mut pod, switch, history.clean);
    files::configure(&mut pod, &settings);
    pod
}

/// Returns the revision, other than the working one, whose outcome was set most recently. Entries from older formats
/// have no time, and count as the oldest.
fn last_tried<'a>(history: &'a History, working: &Working) -> Option<&'a Entry> {
    let others = history.entries.iter().filter(|entry| entry.number != working.number);
    others.max_by_key(|entry| entry.time.unwrap_or(Timestamp::MIN))
}

/// Returns the git commit or first image of a revision, by which the user recognises its saved files.
fn first_image(entry: Option<&Entry>) -> Option<String> {
    entry?.images.first().cloned()
}
