//! What a pod does on its volume before the program starts: with the program's files, and with the environments of commits.

use crds::v1alpha1::Outcome;
use k8s_openapi::api::core::v1::Pod;

use super::facts::Facts;
use super::history::{Entry, History};
use crate::resources::files::{self, Code};
use crate::resources::source::{self, Origin};

/// The pod with those steps. `entry` is that of its revision.
pub(super) fn complete(facts: &Facts<'_>, history: &History, entry: Option<&Entry>, pod: &Pod) -> Pod {
    let mut pod = pod.clone();
    source::keep(&mut pod, history.working.iter().chain(&history.previous).map(|working| &*working.pod));
    let mut switch = None;
    if let Some(working) = &history.working {
        if source::commit(&pod) != source::commit(&working.pod) {
            let is_empty = entry.is_some_and(|entry| entry.needs_empty_environment);
            source::set_origin(&mut pod, if is_empty { Origin::Empty } else { Origin::Copy });
        }
        if let Some(copy) = working.copy.filter(|_| facts.copies_files()) {
            let code = match (working.has_code_of(&pod), entry.map(|entry| entry.outcome)) {
                (true, _) if copy.is_restored => Code::Old,
                (true, _) => Code::Undone,
                (false, Some(Outcome::Kept)) => Code::Returning,
                (false, _) => Code::New,
            };
            switch = Some((code, copy.id));
        }
    }
    // Sets of earlier updates stay on the volume.
    if switch.is_some() || history.clean.is_some() || (history.entries.len() > 1 && facts.copies_files()) {
        files::add(facts.node, &mut pod, switch, history.clean);
    }
    pod
}
