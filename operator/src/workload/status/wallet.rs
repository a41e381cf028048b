//! Computes the wallet status of a workload: the wallet mode, the signing libraries in use, whether the hook has
//! loaded, and refused signing requests. Pure.

use std::time::Duration;

use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::{WalletLibrary, WalletMode, WalletRefusal, WalletStatus, WorkloadStatus};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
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
/// How long a refusal counts as recent. This is longer than a 72-minute epoch, so that weights that are refused in
/// every epoch appear as one continuous problem.
const REFUSAL_RECENT: SignedDuration = SignedDuration::from_mins(90);
/// Minimum time between two reported refusals, because each one causes an Event and a status update.
const REFUSAL_INTERVAL: SignedDuration = SignedDuration::from_mins(1);
/// Requeue delay while a condition is waiting for one of these durations to pass.
const RECHECK: Duration = Duration::from_secs(15);

/// Limits on text that the user's code controls. An Event message can hold at most 1024 bytes.
const LIBRARIES_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 64;
const MESSAGE_BYTES_MAX: usize = 768;

/// Returns the wallet status of the running pod or, if there is no pod, of the next one.
pub(super) fn status(workload: &Workload, observed: &Observed, now: Timestamp) -> Option<WalletStatus> {
    let Some(pod) = &observed.pod else {
        return workload.spec.wallet_mode().map(|mode| WalletStatus { mode, ..WalletStatus::default() });
    };
    let mode = mode_of(pod)?;
    let before = workload.status.wallet.clone().unwrap_or_default();
    // Keep a recorded refusal across sidecar restarts, but drop it when the pod is replaced.
    let recorded =
        before.last_refusal.filter(|refusal| Some(&refusal.reported_at) >= pod.creation_timestamp().as_ref());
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
    let is_due = |new: &WalletRefusal| {
        recorded.as_ref().is_none_or(|old| {
            (new.count, &new.time) != (old.count, &old.time)
                && now.duration_since(old.reported_at.0) >= REFUSAL_INTERVAL
        })
    };
    let last_refusal = refusal(wallet, now).filter(is_due).or(recorded);
    let fallback = wallet.fallback.as_ref().map(|name| bounded(name, MESSAGE_BYTES_MAX));
    Some(WalletStatus { mode, libraries: libraries.collect(), fallback, last_refusal })
}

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
    let fitting = text.char_indices().take_while(|(start, sign)| start + sign.len_utf8() <= bytes_max);
    fitting.map(|(_, sign)| if sign.is_control() { ' ' } else { sign }).collect()
}

/// Returns the `Signing` condition for a pod with a mounted wallet, which signs by itself and does not need a Lease.
pub(super) fn signing(observed: &Observed) -> Option<Verdict> {
    let is_mounted = mode_of(observed.pod.as_ref()?) == Some(WalletMode::Mounted);
    is_mounted.then(|| Verdict::yes("the container holds the hotkey and signs by itself"))
}

/// Returns the `WalletHook` and `WalletRequests` conditions, if the sidecar signs for the wallet.
pub(super) fn verdicts(
    workload: &Workload,
    observed: &Observed,
    wallet: Option<&WalletStatus>,
    now: Timestamp,
) -> Vec<(&'static str, Verdict)> {
    let Some(wallet) = wallet.filter(|wallet| wallet.mode == WalletMode::Sidecar) else { return Vec::new() };
    let recent =
        wallet.last_refusal.as_ref().filter(|refusal| now.duration_since(refusal.reported_at.0) < REFUSAL_RECENT);
    let requests = match recent {
        Some(refusal) => Verdict::no(reason::SIGNATURE_REFUSED, describe(refusal)),
        None if matches!(observed.sidecar, PollResult::Unreachable) => silent(),
        None => Verdict::yes("no signing request was refused recently"),
    };
    vec![(c::WALLET_HOOK, hook(workload, observed, now)), (c::WALLET_REQUESTS, requests)]
}

fn hook(workload: &Workload, observed: &Observed, now: Timestamp) -> Verdict {
    let Some(wallet) = observed.sidecar.body().and_then(|body| body.wallet.as_ref()) else { return silent() };
    if wallet.python.is_some() {
        return Verdict::yes("the hook has loaded in the container");
    }
    let start = observed.pod.as_ref().and_then(|pod| program_start(workload, pod));
    if start.is_none_or(|start| now.duration_since(start) < HOOK_GRACE) {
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
    let starts = containers.filter(|container| names.contains(&container.name)).filter_map(|container| {
        if pod_health::start_error(container).is_some() {
            return None;
        }
        // Without the hook, the user's code often crashes immediately. Measure from the pod's creation, so that
        // restarts do not extend the grace period.
        if container.restart_count > 0 {
            return pod.creation_timestamp();
        }
        container.state.as_ref()?.running.as_ref()?.started_at.clone()
    });
    starts.map(|time| time.0).min()
}

fn describe(refusal: &WalletRefusal) -> String {
    let WalletRefusal { reason, message, count, .. } = refusal;
    format!("{reason}: {message} (refusals since the sidecar started: {count})")
}

/// Returns the Event to publish if the status contains a new refusal.
pub(crate) fn refusal_event(before: &WorkloadStatus, after: &WorkloadStatus) -> Option<EventMessage> {
    let old = before.wallet.as_ref().and_then(|wallet| wallet.last_refusal.as_ref());
    let new = after.wallet.as_ref()?.last_refusal.as_ref().filter(|new| old != Some(new))?;
    Some(EventMessage::warning(reason::SIGNATURE_REFUSED, describe(new)))
}

/// Returns a requeue delay if a wallet condition can change merely because time passes.
pub(crate) fn recheck(status: &WorkloadStatus) -> Option<Duration> {
    let waiting = [reason::WAITING_FOR_HOOK, reason::SIGNATURE_REFUSED];
    status.conditions.iter().any(|condition| waiting.contains(&condition.reason.as_str())).then_some(RECHECK)
}

#[cfg(test)]
mod tests;
