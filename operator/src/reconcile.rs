//! A reconcile of a Validator or Miner: finalizer, observe, plan, apply, status.
//!
//! Each step runs once. A node that needs more, such as a reservation and then a pod, is requeued at once.

use std::time::Duration;

use crds::v1alpha1::{NodeStatus, conditions};
use jiff::Timestamp;
use kube::Resource as _;
use kube::api::{Api, Patch};
use serde_json::json;

use crate::apply::Outcome;
use crate::context::{Context, Guarded};
use crate::error::{ApiContext as _, Error};
use crate::interruptions::Report;
use crate::network::rollout::PodState;
use crate::node::{Node, NodeObject};
use crate::observe::{Observed, observe};
use crate::plan::{Hold, hold, plan};
use crate::resources::last_good::LastGood;
use crate::{apply, clock, events, finalize, labels, machines, pod_health, status};

/// Every node is looked at this often even if nothing is heard of it, to read its Secret: Secrets are not watched.
const RESYNC: Duration = Duration::from_mins(10);
/// Share of that time by which the looks at different nodes are apart.
const RESYNC_JITTER: f64 = 0.1;
/// What is not watched is looked for this often while a node waits for it: often at first, and rarely when nobody comes to it.
const RECHECK_MIN: Duration = Duration::from_secs(5);
const RECHECK_MAX: Duration = Duration::from_mins(1);

/// Looks at one node, brings it nearer to its spec, and says when to look again.
pub(crate) async fn reconcile<N: Node>(guarded: &Guarded<N>, ctx: &Context) -> Result<Option<Duration>, Error> {
    let started = tokio::time::Instant::now();
    let result = match &guarded.0 {
        // A node that cannot be read can still be deleted.
        _ if guarded.meta().deletion_timestamp.is_some() => Box::pin(finalize::finalize::<N>(ctx, guarded)).await,
        Ok(node) => Box::pin(reconcile_node::<N>(&node.to_object(), ctx)).await.map(Some),
        Err(invalid) => {
            tracing::error!(object = ?invalid.metadata.name, error = %invalid.error, "cannot parse the resource");
            Ok(None)
        }
    };
    ctx.metrics.reconciled(N::KIND.word(), started.elapsed(), result.as_ref().err().map(Error::label));
    result
}

#[tracing::instrument(skip_all, fields(node = %node.key))]
async fn reconcile_node<N: Node>(node: &NodeObject, ctx: &Context) -> Result<Duration, Error> {
    // Without the finalizer, a deleted node could lose its hotkey to another node while its pod still runs.
    if !node.has_finalizer {
        finalize::add_finalizer::<N>(ctx, node).await?;
    }

    let observed = Box::pin(observe(ctx, node)).await?;
    let now = clock::now();
    if ctx.interruptions.report(&node.key, report(ctx, node, &observed), now) {
        // The Network sums up its nodes.
        ctx.triggers.network(&node.spec.network);
    }

    let plan = plan(node, &observed, &ctx.default_image, now);

    let outcome = apply::apply(ctx, node, &observed, plan).await?;
    if !outcome.waits {
        ctx.interruptions.withdraw(&node.key);
    }
    if outcome.look_again {
        // The observation is out of date now, so the next reconcile writes the status.
        events::publish(&ctx.recorder, &node.reference, &outcome.notes).await;
        return Ok(Duration::ZERO);
    }

    let status = status::node_status(node, &observed, &outcome, now);
    let tempo = observed.chain.metagraph.as_ref().map(|metagraph| metagraph.tempo);
    if status::worth_writing(&node.status, &status, tempo) {
        write_status::<N>(ctx, node, &status).await?;
    }
    let mut notes = outcome.notes.clone();
    notes.extend(events::of_conditions(&node.status.conditions, &status.conditions));
    notes.extend(status::wallet::note(&node.status, &status));
    events::publish(&ctx.recorder, &node.reference, &notes).await;

    let hold = hold(node, &observed);
    if matches!(hold, Some(Hold::Invalid { .. })) {
        ctx.hotkeys.forget(&node.key);
    }
    Ok(requeue_delay(ctx, hold.as_ref(), &outcome, &status, now))
}

/// The shortest of the delays that the node waits for, or else the time until its resync.
fn requeue_delay(
    ctx: &Context,
    hold: Option<&Hold>,
    outcome: &Outcome,
    status: &NodeStatus,
    now: Timestamp,
) -> Duration {
    let waits_for_unwatched = matches!(hold, Some(Hold::Invalid { .. } | Hold::Taken(_) | Hold::WaitingForChain));
    let recheck = (waits_for_unwatched || outcome.rejected.is_some()).then(|| recheck(status, now));
    let rollout = outcome.waits.then(|| ctx.interruptions.recheck());
    let wallet = status::wallet::recheck(status);
    let resync = RESYNC.mul_f64(rand::random_range(1.0 - RESYNC_JITTER..=1.0 + RESYNC_JITTER));
    [recheck, rollout, wallet, outcome.look_in].into_iter().flatten().fold(resync, Duration::min)
}

/// A quarter of the time for which the node has not been ready.
fn recheck(status: &NodeStatus, now: Timestamp) -> Duration {
    let ready = status.conditions.iter().find(|condition| condition.type_ == conditions::READY);
    let waits = ready.map(|ready| now.duration_since(ready.last_transition_time.0));
    let waits = waits.and_then(|waits| Duration::try_from(waits).ok()).unwrap_or_default();
    (waits / 4).clamp(RECHECK_MIN, RECHECK_MAX)
}

/// What the other nodes of the Network need to know of this one.
fn report(ctx: &Context, node: &NodeObject, observed: &Observed) -> Report {
    let ready = observed.pod.as_ref().filter(|pod| pod_health::is_ready(pod));
    Report {
        network: node.spec.network.clone(),
        hotkey: node.recorded_hotkey().or_else(|| observed.hotkey.as_ref()?.as_ref().ok().copied()),
        ready_since: ready.and_then(pod_health::since),
        pod: match &observed.pod {
            Some(_) if ready.is_some() => PodState::Ready,
            None if hold(node, observed).is_some() => PodState::Unwanted,
            _ => PodState::Down,
        },
        cordoned: observed.pod.as_ref().is_some_and(|pod| machines::is_on_cordoned(ctx, pod)),
        failed: observed.last_good.as_ref().and_then(LastGood::shared_failure),
    }
}

pub(crate) async fn write_status<N: Node>(ctx: &Context, node: &NodeObject, status: &NodeStatus) -> Result<(), Error> {
    let api: Api<N> = Api::namespaced(ctx.client.clone(), &node.key.namespace);
    let patch = json!({
        "apiVersion": N::api_version(&()),
        "kind": N::kind(&()),
        "status": status,
    });
    let params = apply::params(labels::FIELD_MANAGER);
    let answer = api.patch_status(&node.key.name, &params, &Patch::Apply(&patch)).await;
    let answer = answer.map(|node| N::watched(&ctx.stores).put(node));
    // The Network sums up its nodes.
    ctx.triggers.network(&node.spec.network);
    apply::ignore_missing(answer).during(|| format!("write status of {}", node.key))
}

#[cfg(test)]
mod tests;
