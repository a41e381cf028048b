//! A reconcile of a Validator or Miner: finalizer, observe, plan, apply, status.
//!
//! Each step runs once. A node that needs more, such as a reservation and then a pod, is requeued at once.

use std::time::Duration;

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

/// Every node is reconciled this often even without a trigger, to read its Secret: Secrets are not watched.
const RESYNC: Duration = Duration::from_mins(10);
/// Random share of that time, which spreads the resyncs of different nodes.
const RESYNC_JITTER: f64 = 0.1;
/// Shortest and longest requeue delay of a node that waits for an object that is not watched, such as a Secret.
const RECHECK_MIN: Duration = Duration::from_secs(5);
const RECHECK_MAX: Duration = Duration::from_mins(1);

/// Reconciles one node and returns the requeue delay.
pub(crate) async fn reconcile<N: StoredWorkload>(
    guarded: &Guarded<N>,
    ctx: &Context,
) -> Result<Option<Duration>, Error> {
    let started = tokio::time::Instant::now();
    let result = match &guarded.0 {
        // A node that cannot be read can still be deleted.
        _ if guarded.meta().deletion_timestamp.is_some() => Box::pin(finalize::finalize::<N>(ctx, guarded)).await,
        Ok(workload) => Box::pin(reconcile_workload::<N>(&workload.to_object(), ctx)).await.map(Some),
        Err(invalid) => {
            tracing::error!(object = ?invalid.metadata.name, error = %invalid.error, "cannot parse the resource");
            Ok(None)
        }
    };
    ctx.metrics.reconciled(N::KIND.as_str(), started.elapsed(), result.as_ref().err().map(Error::label));
    result
}

#[tracing::instrument(name = "reconcile_node", skip_all, fields(node = %workload.key))]
async fn reconcile_workload<N: StoredWorkload>(workload: &Workload, ctx: &Context) -> Result<Duration, Error> {
    // Without the finalizer, a deleted node could lose its hotkey to another node while its pod still runs.
    if !workload.has_finalizer {
        finalize::add_finalizer::<N>(ctx, workload).await?;
    }

    let observed = Box::pin(observe(ctx, workload)).await?;
    let now = clock::now();
    if ctx.disruptions.report(&workload.key, report(workload, &observed), now) {
        // The status of the Network aggregates its nodes.
        ctx.triggers.network(&workload.spec.network);
    }

    let plan = plan(workload, &observed, &ctx.default_image, now);
    ctx.disruptions.set_canary_state(&workload.key, plan.lifecycle.canary_state.clone());

    let outcome = apply::apply(ctx, workload, &observed, plan).await?;
    if !outcome.waits {
        ctx.disruptions.withdraw(&workload.key);
    }
    if outcome.requeue_now {
        // The observation is out of date now, so the next reconcile writes the status.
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
    if matches!(blocked, Some(BlockedReason::Invalid { .. })) {
        ctx.hotkeys.forget(&workload.key);
    }
    Ok(requeue_delay(ctx, blocked.as_ref(), &outcome, &status, now))
}

/// The shortest of the delays that the node waits for, or else the time until its resync.
fn requeue_delay(
    ctx: &Context,
    blocked: Option<&BlockedReason>,
    outcome: &Outcome,
    status: &WorkloadStatus,
    now: Timestamp,
) -> Duration {
    let waits_for_unwatched = matches!(
        blocked,
        Some(BlockedReason::Invalid { .. } | BlockedReason::Taken(_) | BlockedReason::WaitingForChain)
    );
    let is_refused = outcome.rejected.is_some() || outcome.port_in_use.is_some();
    let recheck = (waits_for_unwatched || is_refused).then(|| recheck(status, now));
    let rollout = outcome.waits.then(|| ctx.disruptions.recheck());
    let wallet = status::wallet::recheck(status);
    let resync = RESYNC.mul_f64(rand::random_range(1.0 - RESYNC_JITTER..=1.0 + RESYNC_JITTER));
    [recheck, rollout, wallet, status::checkpoint::recheck(status), outcome.requeue_after]
        .into_iter()
        .flatten()
        .fold(resync, Duration::min)
}

/// A quarter of the time for which the node has not been ready.
fn recheck(status: &WorkloadStatus, now: Timestamp) -> Duration {
    let ready = status.conditions.iter().find(|condition| condition.type_ == conditions::READY);
    let waits = ready.map(|ready| now.duration_since(ready.last_transition_time.0));
    let waits = waits.and_then(|waits| Duration::try_from(waits).ok()).unwrap_or_default();
    (waits / 4).clamp(RECHECK_MIN, RECHECK_MAX)
}

/// The state of the node for rollout decisions.
fn report(workload: &Workload, observed: &Observed) -> Report {
    let serves =
        if workload.key.kind == Kind::Miner { status::serving::serves(workload, observed) } else { Some(true) };
    let ready = observed.pod.as_ref().filter(|pod| pod_health::is_ready(pod) && serves == Some(true));
    let placement = &observed.placement;
    let is_ready = |replica: &Replica| replica.standby.as_ref().is_some_and(pod_health::is_ready);
    Report {
        network: workload.spec.network.clone(),
        hotkey: workload.recorded_hotkey().or_else(|| observed.hotkey.as_ref()?.as_ref().ok().copied()),
        ready_since: ready.and_then(pod_health::since),
        pod: match &observed.pod {
            Some(_) if ready.is_some() => PodState::Ready,
            None if blocked_reason(workload, observed).is_some() => PodState::Unwanted,
            _ => PodState::Down,
        },
        is_idle: serves == Some(false),
        cordoned: placement.kube_nodes.iter().any(|kube_node| kube_node.is_cordoned),
        standbys: placement.standbys.iter().filter(|replica| replica.sidecar.home.is_some()).map(is_ready).collect(),
    }
}

#[cfg(test)]
mod tests;
