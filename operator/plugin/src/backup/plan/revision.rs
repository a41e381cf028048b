//! Decides whether a restore keeps the cluster's history, and names the code that then starts.

use crds::v1alpha1::SourceSpec;
use crds::v1alpha1::restore::{LastRun, Revisions};
use jiff::Timestamp;

use super::Step;
use crate::cluster::storage;
use crate::cluster::workload::Workload;
use crate::output;

/// What the cluster's history says about a workload.
pub(super) struct History {
    pub(super) revisions: Revisions,
    pub(super) last_run: Option<LastRun>,
}

impl History {
    /// Returns whether the history remains true after the restore. Unlike the few revisions in a backup, it knows the
    /// edits that were rolled back, and has a pod to return to.
    pub(super) fn outlasts(&self, step: Step, saved: &Revisions, saved_at: Timestamp) -> bool {
        match step {
            Step::Keep | Step::Recreate => true,
            Step::Create => false,
            Step::Replace => {
                self.revisions == *saved && self.last_run.as_ref().is_some_and(|run| run.changed_at <= Some(saved_at))
            }
        }
    }

    /// Returns whether an edit has taken effect since the backup, so that the saved spec is an older one.
    pub(super) fn is_edited_since(&self, saved_at: Timestamp) -> bool {
        self.last_run.as_ref().is_some_and(|run| run.edited_at > Some(saved_at))
    }

    /// Describes the code that ran last, which may differ from the spec after a rollback.
    pub(super) fn describe(&self) -> Option<String> {
        Some(output::short_image(self.last_run.as_ref()?.image.as_ref()?))
    }
}

/// Describes the code that a spec starts. The operator ignores a saved revision that the spec no longer refers to, as
/// after an edit that was undone.
pub(super) fn describe(workload: &Workload, revisions: &Revisions) -> String {
    let source: Option<SourceSpec> = serde_json::from_value(workload.spec["source"].clone()).ok();
    let mut templates: Vec<_> =
        storage::template(workload).containers.into_iter().filter_map(|one| one.image).collect();
    if let Some(source) = &source {
        templates = vec![source.template()];
    }
    // An image that auto-updates have installed says more than the digest of a supporting container.
    let mut pins = revisions.updates.iter().chain(&revisions.images);
    if let Some(pin) = pins.find(|pin| templates.contains(&pin.template)) {
        return output::short_image(&pin.image);
    }
    let Some(source) = source else { return templates.first().map_or_default(|image| output::short_image(image)) };
    match source.commit() {
        Some(commit) => format!("{commit:.7}"),
        None => format!("the newest of {}", source.git_ref.as_deref().unwrap_or("the default branch")),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crds::v1alpha1::restore::{HISTORY, Pin};
    use serde_json::json;

    use super::*;

    #[test]
    fn saved_commit_of_another_branch_is_not_named() {
        let image = format!("https://git.example/a:main@{}", "7".repeat(40));
        let pin = Pin { template: "git+https://git.example/a:main".into(), image };
        let revisions = Revisions { updates: vec![pin], ..Revisions::default() };
        let of = |branch: &str| {
            let spec = json!({ "source": { "repository": "https://git.example/a", "ref": branch, "command": ["a"] } });
            describe(&Workload { spec, ..Workload::named("Validator", "a", "b") }, &revisions)
        };
        assert!(of("main").contains("7777777"));
        assert_eq!(of("next"), "the newest of next");
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// Returns a history in which `subnet:1` worked at second 10, and an edit to `subnet:2` ended at second 20.
    fn after_edit(outcome: &str, working: u32) -> History {
        let entry = |number: u32, change, outcome| {
            let (images, time) = ([format!("subnet:{number}")], at(i64::from(number) * 10));
            json!({ "number": number, "change": change, "outcome": outcome, "updates": [], "images": images, "time": time })
        };
        let entries = [entry(1, "First", "Proven"), entry(2, "Edit", outcome)];
        let history = json!({ "entries": entries, "working": { "number": working, "images": {} }, "updates": [] });
        let data = BTreeMap::from([(HISTORY.to_owned(), history.to_string())]);
        History { revisions: Revisions::default(), last_run: LastRun::read(&data).unwrap() }
    }

    #[test]
    fn edit_that_was_rolled_back_before_the_backup_stays_rolled_back() {
        let (history, saved) = (after_edit("RolledBack", 1), Revisions::default());
        assert!(history.outlasts(Step::Replace, &saved, at(30)) && !history.is_edited_since(at(15)));
        assert_eq!(history.describe().as_deref(), Some("subnet:1"));
        assert!(!history.outlasts(Step::Replace, &saved, at(15)), "the files are from before the edit");
        let other = Revisions { undone: vec![Vec::new()], ..saved };
        assert!(!history.outlasts(Step::Replace, &other, at(30)));
    }

    #[test]
    fn edit_after_the_backup_makes_the_saved_spec_an_older_one() {
        let history = after_edit("Proven", 2);
        assert!(history.is_edited_since(at(15)) && !history.is_edited_since(at(30)));
    }
}
