//! The only module that writes `spec.suspend`.
//!
//! The field means that the user wants the workload stopped, and only `start` undoes a `stop`. A reverted migration and
//! an unconfirmed restore also set it, in addition to their hold, because every version of the operator honours it. An
//! annotation says which of these applies.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use crds::v1alpha1::annotations::{AWAITS_START, REVERTED, STOPPED};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::control::{Control, Seen};
use super::hold::until_written;
use super::workload::Workload;

/// The value of `STOPPED` for [`Suspension::StopAfterOther`]. Otherwise, its value is the time.
const AFTER_OTHER: &str = "already-suspended";

/// The reason why a workload is suspended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suspension {
    Stop,
    /// `stop` has found the workload suspended for an [`Self::Other`] reason.
    StopAfterOther,
    RevertedMigration,
    Restore,
    /// The user, Argo CD or Flux has set `spec.suspend`, perhaps because another copy is running.
    Other,
}

impl Suspension {
    /// Returns why the workload is suspended, or `None` if it is not.
    pub(crate) fn of(workload: &Workload) -> Option<Self> {
        if !workload.is_suspended() {
            return None;
        }
        Some(match workload.annotation(STOPPED) {
            Some(AFTER_OTHER) => Self::StopAfterOther,
            Some(_) => Self::Stop,
            None if workload.annotation(REVERTED).is_some() => Self::RevertedMigration,
            None if workload.annotation(AWAITS_START).is_some() => Self::Restore,
            None => Self::Other,
        })
    }

    fn annotation(self) -> Option<(&'static str, String)> {
        match self {
            Self::Stop => Some((STOPPED, Timestamp::now().to_string())),
            Self::StopAfterOther => Some((STOPPED, AFTER_OTHER.into())),
            Self::RevertedMigration => Some((REVERTED, "true".into())),
            Self::Restore => Some((AWAITS_START, "true".into())),
            Self::Other => None,
        }
    }
}

/// Returns whether `stop` has suspended the workload, and no revert or restore had done so before.
pub(crate) fn is_only_stopped(workload: &Workload) -> bool {
    let has_other_reason = [REVERTED, AWAITS_START].into_iter().any(|name| workload.annotation(name).is_some());
    Suspension::of(workload) == Some(Suspension::Stop) && !has_other_reason
}

/// Suspends the workload until `start`. Returns its previous suspension.
pub(crate) fn stop(control: &impl Control) -> Result<Option<Suspension>> {
    change(control, |now| match now {
        Some(Suspension::Other | Suspension::StopAfterOther) => Some(Suspension::StopAfterOther),
        _ => Some(Suspension::Stop),
    })
}

/// Suspends the workload for a reverted migration, unless it is already suspended.
pub(crate) fn suspend_for_revert(control: &impl Control) -> Result<()> {
    change(control, |now| now.or(Some(Suspension::RevertedMigration))).map(drop)
}

/// Resumes the workload if it is still suspended for this reason.
pub(crate) fn resume(control: &impl Control, reason: Suspension) -> Result<()> {
    change(control, |now| if now == Some(reason) { None } else { now }).map(drop)
}

/// Returns the suspension of a workload whose spec a restore replaces. `now` is that of the existing workload.
pub(crate) fn after_restore(now: Option<Suspension>, wanted: Option<Suspension>) -> Option<Suspension> {
    match now {
        Some(Suspension::Stop | Suspension::StopAfterOther | Suspension::RevertedMigration) => now,
        Some(Suspension::Restore | Suspension::Other) | None => wanted,
    }
}

fn change(
    control: &impl Control,
    decide: impl Fn(Option<Suspension>) -> Option<Suspension>,
) -> Result<Option<Suspension>> {
    until_written(|| {
        let seen = control.observe()?.with_context(|| format!("{} was deleted", control.name()))?;
        let wanted = decide(seen.suspension);
        let is_done = wanted == seen.suspension || control.write_suspension(&seen, wanted)?;
        Ok(is_done.then_some(seen.suspension))
    })
}

/// Returns the merge patch that changes the suspension of the workload as it was seen.
pub(super) fn patch(seen: &Seen, wanted: Option<Suspension>) -> Value {
    // A `stop` keeps the earlier reason, from which the operator derives the hold after an upgrade.
    let mut annotations = json!({});
    if seen.suspension.is_none() || wanted.is_none() {
        annotations = json!({ STOPPED: null, REVERTED: null, AWAITS_START: null });
    }
    if let Some((name, value)) = wanted.and_then(Suspension::annotation) {
        annotations[name] = json!(value);
    }
    let suspend = if wanted.is_some() { json!(true) } else { Value::Null };
    json!({ "metadata": { "resourceVersion": seen.version, "annotations": annotations }, "spec": { "suspend": suspend } })
}

/// Sets the suspension in a whole manifest.
pub(crate) fn set(spec: &mut Value, annotations: &mut BTreeMap<String, String>, wanted: Option<Suspension>) {
    annotations.retain(|name, _| ![STOPPED, REVERTED, AWAITS_START].contains(&name.as_str()));
    if let Some((name, value)) = wanted.and_then(Suspension::annotation) {
        annotations.insert(name.into(), value);
    }
    if wanted.is_some() {
        spec["suspend"] = json!(true);
    } else if let Some(fields) = spec.as_object_mut() {
        fields.remove("suspend");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_suspension_is_read_as_it_was_written_whatever_came_before() {
        use Suspension::{Other, Restore, RevertedMigration, Stop, StopAfterOther};
        let all = [None, Some(Stop), Some(StopAfterOther), Some(RevertedMigration), Some(Restore), Some(Other)];
        for (before, wanted) in all.into_iter().flat_map(|before| all.map(|wanted| (before, wanted))) {
            let (mut spec, mut annotations) = (json!({}), BTreeMap::new());
            set(&mut spec, &mut annotations, before);
            set(&mut spec, &mut annotations, wanted);
            let workload = json!({ "kind": "Validator", "metadata": { "annotations": annotations }, "spec": spec });
            assert_eq!(Suspension::of(&serde_json::from_value(workload).unwrap()), wanted);
        }
    }

    #[test]
    fn stop_clears_stale_reasons_but_keeps_that_of_a_current_suspension() {
        let annotations = |suspension| {
            patch(&Seen { suspension, ..Seen::default() }, Some(Suspension::Stop))["metadata"]["annotations"].take()
        };
        assert_eq!(annotations(None).get(REVERTED), Some(&Value::Null));
        assert_eq!(annotations(Some(Suspension::RevertedMigration)).get(REVERTED), None);
    }
}
