//! `status.updates` and the condition `ImageCurrent`. Pure.

use crds::v1alpha1::{UpdatesStatus, conditions as c};

use super::Verdict;
use crate::model::node::NodeObject;
use crate::node::apply::Outcome;

/// What is on record stays while the node has no plan, or the registry has yet to answer. Both are absent without `spec.updates`.
pub(super) fn status(node: &NodeObject, outcome: &Outcome) -> Option<UpdatesStatus> {
    node.spec.updates.as_ref()?;
    outcome.lifecycle.updates.as_ref().map(|(status, _)| status).or(node.status.updates.as_ref()).cloned()
}

pub(super) fn verdict(node: &NodeObject, outcome: &Outcome) -> Option<(&'static str, Verdict)> {
    node.spec.updates.as_ref()?;
    let on_record =
        || node.status.conditions.iter().find(|condition| condition.type_ == c::IMAGE_CURRENT).map(Verdict::on_record);
    let verdict = outcome.lifecycle.updates.clone().map(|(_, verdict)| verdict).or_else(on_record);
    Some((c::IMAGE_CURRENT, verdict.unwrap_or_else(|| Verdict::unknown("the registry has not been checked yet"))))
}
