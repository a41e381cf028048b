//! Runs one reconcile of a Validator or Miner: add the finalizer, observe, plan, apply and write the status.
//!
//! Each stage runs once. A workload that needs several passes, for example to reserve its hotkey and then create its
//! pod, is requeued immediately.

use std::time::Duration;

use crds::v1alpha1::hold::HoldReason;
use crds::v1alpha1::{WorkloadStatus, conditions};
use jiff::Timestamp;
use kube::Resource as _;

use crate::clock;
use crate::cluster::events;
use crate::cluster::stores::{Guarded, StoredWorkload};
use crate::context::Context;
use crate::error::Error;
use crate::model::pod_health;
use crate::model::replicas::Replica;
use crate::model::workload::{Kind, Workload};
use crate::rollout::decide::PodState;
use crate::rollout::disruptions::Report;
use crate::workload::apply::{self, Outcome, write_status};
use crate::workload::blocked::{BlockedReason, blocked_reason};
use crate::workload::observe::{Observed, observe};
use crate::workload::plan::plan;
use crate::workload::{finalize, status};

/// How often a workload is reconciled without a trigger. This picks up changes to its Secret, which is not watched.
const RESYNC: Duration = Duration::from_mins(10);
/// Random variation of `RESYNC`, as a fraction, which spreads out the resyncs of different workloads.
const RESYNC_JITTER: f64 = 0.1;
/// Minimum requeue delay while a workload waits for an object that is not watched, such as a Secret.
const RECHECK_MIN: Duration = Duration::from_secs(5);
/// Maximum requeue delay while a workload waits for an object that is not watched, such as a Secret.
const RECHECK_MAX: Duration = Duration::from_mins(1);

/// Reconciles one workload, and returns the requeue delay.
pub(crate) async fn reconcile<N: StoredWorkload>(
    guarded: &Guarded<N>,
    ctx: &Context,
) -> Result<Option<Duration>, Error> {
    let started = tokio::time::Instant::now();
    // Check for deletion first, because a workload that cannot be parsed can still be deleted.
    let result = if guarded.meta().deletion_timestamp.is_some() {
        Box::pin(finalize::finalize::<N>(ctx, guarded)).await
    } else {
        match &guarded.0 {
            Ok(workload) => Box::pin(reconcile_workload::<N>(&workload.to_object(), ctx)).await.map(Some),
            Err(invalid) => {
                tracing::error!(object = ?invalid.metadata.name, error = %invalid.error, "cannot parse the resource");
                Ok(None)
            }
        }
    };
    ctx.metrics.reconciled(N::KIND.as_str(), started.elapsed(), result.as_ref().err().map(Error::label));
    result
}

/// Reconciles a workload that is not being deleted, and returns the requeue delay.
///
/// 1. Add the finalizer.
/// 2. Observe the current state, and report it to the rollout, which decides when each workload may be disrupted.
/// 3. Plan the steps.
/// 4. Apply the steps. If that has made the observed state stale, publish their Events and requeue immediately.
/// 5. Write the status, and publish Events.
#[tracing::instrument(name = "reconcile_node", skip_all, fields(node = %workload.key))]
async fn reconcile_workload<N: StoredWorkload>(workload: &Workload, ctx: &Context) -> Result<Duration, Error> {
    // Without the finalizer, a deleted workload could lose its hotkey to another one while its pod is still running.
    if !workload.has_finalizer {
        finalize::add_finalizer::<N>(ctx, workload).await?;
    }

    let observed = Box::pin(observe(ctx, workload)).await?;
    let now = clock::now();
    let has_changed = ctx.disruptions.report(&workload.key, rollout_report(workload, &observed), now);
    if has_changed {
        // The Network's status aggregates the statuses of its workloads.
        ctx.triggers.network(&workload.spec.network);
    }

    let plan = plan(workload, &observed, &ctx.default_image, now);
    ctx.disruptions.set_canary_state(&workload.key, plan.lifecycle.canary_state.clone());

    let outcome = apply::apply(ctx, workload, &observed, plan).await?;
    if !outcome.waits {
        ctx.disruptions.withdraw(&workload.key);
    }
    if outcome.requeue_now {
        // The observed state is stale, so leave the status to the next reconcile.
        events::publish(&ctx.recorder, &workload.reference, &outcome.messages).await;
        return Ok(Duration::ZERO);
    }

    let status = status::workload_status(workload, &observed, &outcome, now);
    let tempo = observed.chain.metagraph.as_ref().map(|metagraph| metagraph.tempo);
    if status::worth_writing(&workload.status, &status, tempo) {
        write_status::<N>(ctx, workload, &status).await?;
    }
    let mut messages = outcome.messages.clone();
    messages.extend(events::of_conditions(&workload.status.conditions, &status.conditions));
    messages.extend(status::wallet::refusal_event(&workload.status, &status));
    events::publish(&ctx.recorder, &workload.reference, &messages).await;

    let blocked = blocked_reason(workload, &observed);
    if matches!(blocked, Some(BlockedReason::Invalid { .. } | BlockedReason::Unregistered(_))) {
        // Read the Secret again in the next reconcile, in case the user has corrected it.
        ctx.hotkeys.forget(&workload.key);
    }
    Ok(requeue_delay(ctx, &observed, blocked.as_ref(), &outcome, &status, now))
}

/// Returns the delay until the workload's next reconcile: the shortest of the delays that its plan and status ask for,
/// but at most about `RESYNC`.
fn requeue_delay(
    ctx: &Context,
    observed: &Observed,
    blocked: Option<&BlockedReason>,
    outcome: &Outcome,
    status: &WorkloadStatus,
    now: Timestamp,
) -> Duration {
    let waits_for_unwatched = matches!(
        blocked,
        Some(
            BlockedReason::Invalid { .. }
                | BlockedReason::Taken(_)
                | BlockedReason::Unregistered(_)
                | BlockedReason::WaitingForChain
        )
    );
    let is_refused = outcome.rejected.is_some() || outcome.port_in_use.is_some();

    // A user can end the wait that only the manifest asks for by creating its gate, which is not watched either.
    let waits_for_gate = observed.holds.get(HoldReason::WaitingForData).is_some_and(|hold| hold.id.is_empty());

    let mut delays = Vec::new();
    if waits_for_unwatched || waits_for_gate || is_refused {
        delays.push(backoff(status, now));
    }
    if outcome.waits {
        delays.push(ctx.disruptions.recheck());
    }
    delays.extend(status::wallet::recheck(status));
    delays.extend(status::checkpoint::recheck(status));
    delays.extend(status::holds::recheck(status, now));
    delays.extend(observed.holds.expires_in.iter().map(|(_, delay)| *delay).filter(|delay| !delay.is_zero()));
    delays.extend(outcome.requeue_after);

    let resync = RESYNC.mul_f64(rand::random_range(1.0 - RESYNC_JITTER..=1.0 + RESYNC_JITTER));
    delays.into_iter().fold(resync, Duration::min)
}

/// Returns a delay that backs off: a quarter of the time since the `Ready` condition last changed, within bounds.
fn backoff(status: &WorkloadStatus, now: Timestamp) -> Duration {
    let ready = status.conditions.iter().find(|condition| condition.type_ == conditions::READY);
    let Some(ready) = ready else { return RECHECK_MIN };
    let unchanged_for = Duration::try_from(now.duration_since(ready.last_transition_time.0)).unwrap_or_default();
    (unchanged_for / 4).clamp(RECHECK_MIN, RECHECK_MAX)
}

/// Summarises the workload's state for the rollout, which decides when each workload may be disrupted.
fn rollout_report(workload: &Workload, observed: &Observed) -> Report {
    // A miner only counts as ready while it is known to serve requests.
    let serves =
        if workload.key.kind == Kind::Miner { status::serving::serves(workload, observed) } else { Some(true) };
    let ready_pod = observed.pod.as_ref().filter(|pod| pod_health::is_ready(pod) && serves == Some(true));
    let waits_for_data = observed.holds.placeholder() == Some(HoldReason::WaitingForData);
    let pod = if ready_pod.is_some() {
        PodState::Ready
    } else if waits_for_data || (observed.pod.is_none() && blocked_reason(workload, observed).is_some()) {
        PodState::Unwanted
    } else {
        PodState::Down
    };

    let spec_hotkey = match &observed.hotkey {
        Some(Ok(hotkey)) => Some(*hotkey),
        _ => None,
    };
    let placement = &observed.placement;
    let started_standbys = placement.standbys.iter().filter(|replica| replica.sidecar.home.is_some());
    let is_ready = |replica: &Replica| replica.standby.as_ref().is_some_and(pod_health::is_ready);
    Report {
        network: workload.spec.network.clone(),
        hotkey: workload.recorded_hotkey().or(spec_hotkey),
        ready_since: ready_pod.and_then(pod_health::since),
        pod,
        is_idle: serves == Some(false),
        cordoned: placement.kube_nodes.iter().any(|kube_node| kube_node.is_cordoned),
        standbys: started_standbys.map(is_ready).collect(),
    }
}

#[cfg(test)]
mod tests;
