//! Decides which revision a workload's pod runs, whether the pod works, and what happens next. This module has no I/O.
//!
//! A *revision* is one version of everything that a pod runs. An edit, a release, `undo` and `retry` differ only in how
//! they choose the revision.
//!
//! | Module | Question that it answers |
//! |---|---|
//! | [`history`] | Which revisions have run, and with what result? [`stored`] reads and writes the history |
//! | [`target`] | Which revision should run? The newest one that is not barred by a failure |
//! | [`assess`] | Which phase is the pod in, and does the pod work? |
//! | [`watchdog`] | For how many blocks could the pod have worked? [`deadline`] sets the limits |
//! | [`start`] | How long may a pod on trial take to start? |
//! | [`serving`] | Does a miner serve requests, according to its sidecar? |
//! | [`changes`] | Which edits and releases does a miner want, and which has it tried? |
//! | [`plan`] | What is the next history? Only this module sets outcomes, in a single `match` |
//! | [`action`] | Should the pod be created, kept, replaced or stopped? |
//! | [`release`] | When does the newest release of `spec.updates` become part of the target? |
//! | [`commit`] | Which git commit does `spec.source` resolve to? |
//! | [`download`] | Have the next images and git commit been downloaded to the Kubernetes node? |
//! | [`files`] | Which files and which environment does the next pod start with? |
//! | [`cannot_start`] | Is a target that cannot start blocking another change? |
//! | [`report`] | What does the status show? |
//!
//! Actions depend only on the stored history. A transition is stored first and the next reconcile acts on it, so the
//! operator can safely stop between any two API requests.

mod action;
mod assess;
mod cannot_start;
mod changes;
mod commit;
pub(crate) mod deadline;
mod download;
mod facts;
mod files;
pub(crate) mod history;
mod known;
mod plan;
mod release;
mod report;
mod requests;
mod serving;
mod start;
pub(crate) mod stored;
mod target;
mod timing;
mod watchdog;

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

pub(crate) use self::action::Action;
pub(crate) use self::assess::required_proof;
pub(crate) use self::download::DownloadStep;
pub(crate) use self::facts::Facts;
use self::history::{History, Update};
use self::known::earliest;
pub(crate) use self::plan::Transition;
use self::release::Following;
pub(crate) use self::report::Report;
use crate::resources::download::{Pull, Pulls};

/// The result of the lifecycle for one reconcile of a workload.
#[derive(Debug)]
pub(crate) struct Decision {
    /// The next history, if it differs from the stored history. Once it has been stored, the other fields of this
    /// decision are out of date.
    pub(crate) transition: Option<Transition>,
    /// The pod that should run. `None` if the spec is invalid and no pod has worked yet.
    pub(crate) target: Option<Pod>,
    pub(crate) action: Action,
    pub(crate) download: Option<DownloadStep>,
    /// A patch of the pod's annotations that completes or refuses a command such as `kubectl mycelium undo`.
    pub(crate) answer: Option<Value>,
    pub(crate) report: Report,
    /// Time until the decision can change without an event.
    pub(crate) recheck: Option<Duration>,
}

/// Decides what a workload runs next. Until the git commit of `spec.source` is known, the spec cannot be applied, and
/// the last working pod keeps running.
pub(crate) fn decide(facts: &Facts<'_>, stored: &History) -> Decision {
    match commit::resolve(facts, stored) {
        Ok(commit) => decide_with(facts, stored, commit),
        Err(unresolved) => {
            let mut decision = decide_with(&Facts { asked: None, ..*facts }, stored, None);
            decision.report.behind = Some(unresolved);
            decision.recheck = earliest([decision.recheck, facts.registry.next_in]);
            decision
        }
    }
}

/// Makes the decision for a known git commit, or for a workload without one.
///
/// 1. Choose the revision that should run.
/// 2. Assess the running pod: its phase, whether it works, and its deadline.
/// 3. Check whether a new release is ready to be installed.
/// 4. Compute the next history from these results.
/// 5. Choose what to do with the pod, and what to download first.
/// 6. Build the status, and choose when to check again.
fn decide_with(facts: &Facts<'_>, stored: &History, commit: Option<Update>) -> Decision {
    let history = History { updates: target::current_updates(facts, stored, commit), ..stored.clone() };
    let target = target::choose(facts, &history);
    let assessment = assess::assess(facts, &history, &target);
    let release = release::follow(facts, &history, &target, &assessment);

    let next = plan::transition(facts, &history, &target, &assessment, &release);
    let transition = if next.history == *stored { None } else { Some(next) };

    let action = action::action(facts, &history, &target, &assessment);
    let pod = target.chosen().map(|chosen| files::complete(facts, &history, chosen.entry_in(&history), &chosen.pod));
    let download = download::step(facts, pod.as_ref(), &images_to_download(&release, &action));

    let mut recheck = earliest([assessment.recheck, release.recheck]);
    let awaits_retry = target.barred_by(&history).any(|entry| entry.retry_block.is_some());
    if awaits_retry {
        recheck = earliest([recheck, Some(timing::RETRY_RECHECK)]);
    }
    Decision {
        transition,
        download,
        answer: requests::answer(facts, &history, &target, &release),
        recheck,
        report: report::report(facts, &history, &target, (&assessment, &action), &release),
        target: pod,
        action,
    }
}

/// Returns everything that the next pod and the waiting release need. A download pod can only prepare one git commit,
/// so the next pod's commit takes priority.
fn images_to_download(release: &Following, action: &Action) -> Pulls {
    let mut images = release.images.clone();
    if let Action::Download { images: next, .. } | Action::Replace { images: next, .. } = action {
        if next.values().any(Pull::is_commit) {
            images.retain(|_, pull| !pull.is_commit());
        }
        images.extend(next.clone());
    }
    images
}
