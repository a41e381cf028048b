//! Computes the wallet status of a workload: the wallet mode, the signing libraries in use, whether the hook has
//! loaded, and refused signing requests. Pure.
//!
//! The *hook* is Python code that is loaded into the subnet's code, and forwards its signing requests to the sidecar.

use std::time::Duration;

use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::{WalletLibrary, WalletMode, WalletRefusal, WalletStatus, WorkloadStatus};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use sidecar_util::wallet as reported;

use super::{Verdict, silent};
use crate::cluster::events::EventMessage;
use crate::model::pod_health;
use crate::model::workload::Workload;
use crate::probes::sidecars::PollResult;
use crate::resources::wallet::{HOOK_DIR, mode_of};
use crate::workload::observe::Observed;

/// How long the user's code has after startup to import its signing library.
const HOOK_GRACE: SignedDuration = SignedDuration::from_mins(2);
/// How long a refused signing request counts as recent. This is longer than a 72-minute epoch, so that weights that are
/// refused in every epoch appear as one continuous problem.
const REFUSAL_RECENT: SignedDuration = SignedDuration::from_mins(90);
/// Minimum time between two reports of refused signing requests, because each report causes an Event and a status
/// update.
const REFUSAL_INTERVAL: SignedDuration = SignedDuration::from_mins(1);
/// Requeue delay while a wallet condition is waiting for `HOOK_GRACE` or `REFUSAL_RECENT` to pass.
const RECHECK: Duration = Duration::from_secs(15);

/// Maximum number of signing libraries in the status. The list is limited because the user's code controls it.
const LIBRARIES_MAX: usize = 32;
/// Maximum length of a name, version or reason that the user's code controls.
const NAME_BYTES_MAX: usize = 64;
/// Maximum length of a message that the user's code controls. An Event message can hold at most 1024 bytes.
const MESSAGE_BYTES_MAX: usize = 768;

/// Returns the wallet status of the running pod or, if there is no pod, of the next one.
///
/// 1. Reads the wallet mode from the pod.
/// 2. Keeps the previous values if the sidecar does not report on the wallet.
/// 3. Otherwise takes the libraries, the fallback and the last refusal from the sidecar, and limits their size.
pub(super) fn status(workload: &Workload, observed: &Observed, now: Timestamp) -> Option<WalletStatus> {
    let Some(pod) = &observed.pod else {
        return workload.spec.wallet_mode().map(|mode| WalletStatus { mode, ..WalletStatus::default() });
    };
    let mode = mode_of(pod)?;

    let before = workload.status.wallet.clone().unwrap_or_default();
    // Keep a recorded refusal across sidecar restarts, but drop it when the pod is replaced.
    let recorded = before.last_refusal.filter(|refusal| !is_older_than_pod(refusal, pod));
    let Some(wallet) = observed.sidecar.body().and_then(|body| body.wallet.as_ref()) else {
        return Some(WalletStatus {
            mode,
            libraries: before.libraries,
            fallback: before.fallback,
            last_refusal: recorded,
        });
    };

    let libraries = wallet.libraries.iter().take(LIBRARIES_MAX).map(|library| WalletLibrary {
        name: bounded(&library.name, NAME_BYTES_MAX),
        version: bounded(&library.version, NAME_BYTES_MAX),
    });
    let last_refusal = match refusal(wallet, now) {
        Some(new) if should_report(&new, recorded.as_ref(), now) => Some(new),
        _ => recorded,
    };
    let fallback = wallet.fallback.as_ref().map(|name| bounded(name, MESSAGE_BYTES_MAX));
    Some(WalletStatus { mode, libraries: libraries.collect(), fallback, last_refusal })
}

/// Returns whether a refusal was reported before the pod was created, or false if the pod has no creation time.
fn is_older_than_pod(refusal: &WalletRefusal, pod: &Pod) -> bool {
    pod.creation_timestamp().is_some_and(|created| refusal.reported_at < created)
}

/// Returns whether the sidecar's last refusal should replace `old`, the refusal in the status.
fn should_report(new: &WalletRefusal, old: Option<&WalletRefusal>, now: Timestamp) -> bool {
    let Some(old) = old else { return true };
    let is_another_refusal = new.count != old.count || new.time != old.time;
    is_another_refusal && now.duration_since(old.reported_at.0) >= REFUSAL_INTERVAL
}

/// Converts the last refusal that the sidecar reports into its form in the status.
fn refusal(wallet: &reported::WalletStatus, now: Timestamp) -> Option<WalletRefusal> {
    let last = wallet.last_refusal.as_ref()?;
    let time = i64::try_from(last.time_s).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    Some(WalletRefusal {
        reason: bounded(&last.reason, NAME_BYTES_MAX),
        message: bounded(&last.detail, MESSAGE_BYTES_MAX),
        count: i64::try_from(wallet.refusals).unwrap_or(i64::MAX),
        time: Time(time.unwrap_or_default()),
        reported_at: Time(now),
    })
}

/// Truncates text from the user's code to `bytes_max`, and replaces control characters with spaces. The result is a
/// single line that is safe to print in a terminal.
fn bounded(text: &str, bytes_max: usize) -> String {
    let fitting = text.char_indices().take_while(|(start, character)| start + character.len_utf8() <= bytes_max);
    fitting.map(|(_, character)| if character.is_control() { ' ' } else { character }).collect()
}

/// Returns the `Signing` condition for a pod with a mounted wallet, which signs by itself and does not need a Lease.
pub(super) fn signing(observed: &Observed) -> Option<Verdict> {
    if mode_of(observed.pod.as_ref()?) != Some(WalletMode::Mounted) {
        return None;
    }
    Some(Verdict::yes("the container holds the hotkey and signs by itself"))
}

/// Returns the `WalletHook` and `WalletRequests` conditions, if the sidecar signs for the wallet.
pub(super) fn verdicts(
    workload: &Workload,
    observed: &Observed,
    wallet: Option<&WalletStatus>,
    now: Timestamp,
) -> Vec<(&'static str, Verdict)> {
    let Some(wallet) = wallet else { return Vec::new() };
    if wallet.mode != WalletMode::Sidecar {
        return Vec::new();
    }

    let requests = if let Some(refusal) = &wallet.last_refusal
        && now.duration_since(refusal.reported_at.0) < REFUSAL_RECENT
    {
        Verdict::no(reason::SIGNATURE_REFUSED, describe(refusal))
    } else if matches!(observed.sidecar, PollResult::Unreachable) {
        silent()
    } else {
        Verdict::yes("no signing request was refused recently")
    };
    vec![(c::WALLET_HOOK, hook(workload, observed, now)), (c::WALLET_REQUESTS, requests)]
}

/// Returns the `WalletHook` condition. A missing hook is a failure once the user's code has run for [`HOOK_GRACE`].
fn hook(workload: &Workload, observed: &Observed, now: Timestamp) -> Verdict {
    let Some(wallet) = observed.sidecar.body().and_then(|body| body.wallet.as_ref()) else { return silent() };
    if wallet.python.is_some() {
        return Verdict::yes("the hook has loaded in the container");
    }

    let start = observed.pod.as_ref().and_then(|pod| program_start(workload, pod));
    let may_still_load = start.is_none_or(|start| now.duration_since(start) < HOOK_GRACE);
    if may_still_load {
        let waiting = Verdict::unknown("the subnet's code has not imported a signing library yet");
        return Verdict { reason: reason::WAITING_FOR_HOOK.into(), ..waiting };
    }

    let message = format!(
        "the hook has not loaded, so the subnet's code cannot sign: add the output of `python -c 'import sys; \
         print(sys.base_prefix)'` in your container to wallet.pythonPrefixes, or put {HOOK_DIR} first in PYTHONPATH; \
         if the code uses neither bittensor, Fiber, turbobt nor substrate-interface, set wallet.mode to Mounted"
    );
    Verdict::no(reason::HOOK_NOT_LOADED, message)
}

/// Returns when the first container that uses the wallet started. Init containers are ignored, because they only do
/// preparatory work.
fn program_start(workload: &Workload, pod: &Pod) -> Option<Timestamp> {
    let names = workload.spec.programs(pod.spec.as_ref()?);
    let containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    let with_wallet = containers.filter(|container| names.contains(&container.name));
    with_wallet.filter_map(|container| container_start(pod, container)).map(|time| time.0).min()
}

/// Returns the time from which a container's [`HOOK_GRACE`] is measured, or `None` if the container has not started.
fn container_start(pod: &Pod, container: &ContainerStatus) -> Option<Time> {
    if pod_health::start_error(container).is_some() {
        return None;
    }
    // Without the hook, the user's code often crashes immediately. Measure from the pod's creation, so that restarts do
    // not extend the grace period.
    if container.restart_count > 0 {
        return pod.creation_timestamp();
    }
    container.state.as_ref()?.running.as_ref()?.started_at.clone()
}

fn describe(refusal: &WalletRefusal) -> String {
    let WalletRefusal { reason, message, count, .. } = refusal;
    format!("{reason}: {message} (refusals since the sidecar started: {count})")
}

/// Returns the Event to publish if the status contains a new refusal.
pub(crate) fn refusal_event(before: &WorkloadStatus, after: &WorkloadStatus) -> Option<EventMessage> {
    let old = before.wallet.as_ref().and_then(|wallet| wallet.last_refusal.as_ref());
    let new = after.wallet.as_ref()?.last_refusal.as_ref()?;
    if old == Some(new) {
        return None;
    }
    Some(EventMessage::warning(reason::SIGNATURE_REFUSED, describe(new)))
}

/// Returns a requeue delay if a wallet condition can change merely because time passes.
pub(crate) fn recheck(status: &WorkloadStatus) -> Option<Duration> {
    let waiting = [reason::WAITING_FOR_HOOK, reason::SIGNATURE_REFUSED];
    if status.conditions.iter().any(|condition| waiting.contains(&condition.reason.as_str())) {
        return Some(RECHECK);
    }
    None
}

#[cfg(test)]
mod tests;
