//! Applies a plan, and writes the status.

mod records;

use std::fmt::Debug;
use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::{Validator, WorkloadStatus};
use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use serde_json::json;
use sidecar_util::http::SignerState;
use tokio::time::Instant;

use crate::clock;
use crate::cluster::caches::Live;
use crate::cluster::events::{EventMessage, POD_DELETED};
use crate::cluster::stores::StoredWorkload;
use crate::cluster::writes::{self, ignore_missing, refusal};
use crate::context::Context;
use crate::error::{ApiContext as _, Error};
use crate::lifecycle::Report;
use crate::lifecycle::stored;
use crate::model::replicas::Placement;
use crate::model::workload::Workload;
use crate::model::{kube_node, labels};
use crate::probes::sidecars::PollResult;
use crate::resources::record::Record;
use crate::resources::service;
use crate::rollout::decide::{Decision, DisruptionReason};
use crate::workload::observe::Observed;
use crate::workload::plan::Plan;
use crate::workload::step::{ApplyPhase, Disruption, DisruptionMethod, Step};
use crate::workload::{last_lines, taken_ports};

/// The result of applying a plan.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Outcome {
    /// The API server's error message, if it rejected an object that was built from the spec.
    pub(crate) rejected: Option<String>,
    /// Explains which port conflict on a Kubernetes node a pod or a Service is waiting for.
    pub(crate) port_in_use: Option<String>,
    /// Condition reason and message that explain why the running pod does not match the spec.
    pub(crate) behind: Option<(&'static str, String)>,
    /// Condition reason and message that explain why the pod has not left an unavailable Kubernetes node.
    pub(crate) waits_for_kube_node: Option<(&'static str, String)>,
    /// Whether the workload is waiting for permission to disrupt its pod, which depends on other workloads.
    pub(crate) waits: bool,
    /// Whether a write has made the observed state stale, so that the workload must be requeued immediately.
    pub(crate) requeue_now: bool,
    /// Requeue delay for a step that has to wait.
    pub(crate) requeue_after: Option<Duration>,
    /// What the lifecycle reports about updates and rollbacks, for the status.
    pub(crate) lifecycle: Box<Report>,
    /// Events to publish.
    pub(crate) messages: Vec<EventMessage>,
}

/// Applies the steps of a plan.
///
/// 1. Update the records. Stop if one has changed, or if the pod is about to be created and its holds are outdated.
/// 2. Label the PVC of an earlier hotkey, if the plan asks for that, and write the network policies.
/// 3. Drop the steps that need a port which is in use.
/// 4. Write the objects that the pod depends on, concurrently, and then the `RoleBinding`.
/// 5. Apply the remaining steps one by one, in the order of the plan.
///
/// If the API server rejects a step, the remaining steps still run. For example, a volume that cannot be expanded must
/// not leave the workload without a pod.
pub(crate) async fn apply(
    ctx: &Context,
    workload: &Workload,
    observed: &Observed,
    plan: Plan,
) -> Result<Outcome, Error> {
    let Plan { records, label_claim, policies, steps, lifecycle, waits_for_kube_node, requeue_after } = plan;
    let rejected = observed.config_problem.clone();
    let behind = lifecycle.behind.clone();
    let mut outcome = Outcome { rejected, behind, waits_for_kube_node, requeue_after, lifecycle, ..Outcome::default() };
    if let Some(file) = &observed.unreadable_history {
        outcome.rejected = Some(format!(
            "the operator cannot read `{file}` in the ConfigMap {}, so it neither updates nor rolls back: \
             upgrade the operator, or remove that key",
            Record::LastGood.name(&workload.key)
        ));
    }

    let creates_pod = observed.pod.is_none() && steps.iter().any(|step| matches!(step, Step::CreatePod(_)));
    if Box::pin(records::apply(ctx, workload, observed, records, &mut outcome)).await?
        || (creates_pod && records::have_holds_changed(ctx, workload, observed).await?)
    {
        // Set `waits`, so that a pending disruption request is not withdrawn before the next reconcile.
        return Ok(Outcome { requeue_now: true, waits: true, ..outcome });
    }

    if let Some((claim, hotkey)) = &label_claim {
        let patch = json!({ "metadata": { "labels": { labels::HOTKEY: hotkey.to_string() } } });
        ctx.writer().patch_claim(&workload.key.namespace, claim, &patch).await?;
    }

    for policy in policies {
        let result = Box::pin(ctx.writer().apply_if_needed(&workload.key.namespace, policy)).await;
        unless_refused(result, &mut outcome)?;
    }

    let mut steps = without_port_conflicts(ctx, observed, steps, &mut outcome).await;

    for phase in [ApplyPhase::Objects, ApplyPhase::RoleBinding] {
        let objects = steps.extract_if(.., |step| step.phase() == phase);
        let results = join_all(objects.map(|step| apply_object(ctx, workload, observed, step))).await;
        for result in results {
            let is_written = unless_refused(result, &mut outcome)? == Some(true);
            if is_written {
                outcome.requeue_now = true;
            }
        }
    }

    apply_in_order(ctx, workload, observed, steps, &mut outcome).await?;
    Ok(outcome)
}

/// Drops the steps that need a port which is in use, and notes the conflict in `outcome`. If the creation of a new pod
/// is dropped, the last working pod is created instead, provided that the plan has it as a fallback.
async fn without_port_conflicts(
    ctx: &Context,
    observed: &Observed,
    steps: Vec<Step>,
    outcome: &mut Outcome,
) -> Vec<Step> {
    let mut kept = Vec::new();
    for step in steps {
        let Some(message) = Box::pin(port_in_use(ctx, observed, &step)).await else {
            kept.push(step);
            continue;
        };
        outcome.port_in_use = Some(message);
        if matches!(step, Step::CreatePod(_))
            && let Some(previous) = kept.last_mut()
            && let Step::Fallback(pod) = previous
        {
            *previous = Step::CreatePod(pod.clone());
        }
    }
    kept
}

/// Applies steps one after another. Stops early once a new history has been stored, because the remaining steps were
/// planned from the old history.
async fn apply_in_order(
    ctx: &Context,
    workload: &Workload,
    observed: &Observed,
    steps: Vec<Step>,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let mut next_fallback = None;
    for step in steps {
        match step {
            Step::Fallback(pod) => next_fallback = Some(pod),
            Step::Record(transition) => {
                let mut config_map = stored::config_map(workload, &transition.history);
                config_map.metadata.owner_references = Some(observed.records.owners(workload));
                let result = ctx.writer().apply_if_needed(&workload.key.namespace, config_map).await;
                let is_written = unless_refused(result, outcome)? == Some(true);
                if is_written {
                    outcome.messages.extend(transition.event);
                    outcome.requeue_now = true;
                    // Set `waits`, so that a pending disruption request is not withdrawn before the next reconcile.
                    outcome.waits = true;
                    return Ok(());
                }
            }
            step => {
                // A fallback only applies to the step that follows it.
                let fallback = next_fallback.take();
                let result = apply_step(ctx, workload, observed, step, outcome).await;
                let is_refused = unless_refused(result, outcome)?.is_none();
                if is_refused && let Some(pod) = fallback {
                    let result = apply_step(ctx, workload, observed, Step::CreatePod(pod), outcome).await;
                    unless_refused(result, outcome)?;
                }
            }
        }
    }
    Ok(())
}

/// Returns a message if the step needs a port that is in use. [`disrupt`] does this check for a replacement pod.
async fn port_in_use(ctx: &Context, observed: &Observed, step: &Step) -> Option<String> {
    match step {
        Step::CreatePod(pod) => taken_ports::of_pod(&ctx.caches, observed, pod).await,
        Step::Service(desired) if service::is_of_axon(&desired.name_any()) => {
            taken_ports::of_service(&ctx.caches, observed.axon_service.as_ref(), desired).await
        }
        _ => None,
    }
}

/// Creates the download pod, which fetches the next images and git commit while the current pod still runs.
///
/// A quota or an admission policy can reject the download pod. That must not block every change, so the rejection is
/// recorded in an annotation, and the next pod pulls its own images.
async fn start_download(ctx: &Context, workload: &Workload, pod: &Pod, outcome: &mut Outcome) -> Result<(), Error> {
    let Err(error) = ctx.writer().create_pod(&workload.key.namespace, pod).await else { return Ok(()) };
    let Some(message) = refusal(&error) else { return Err(error) };

    let text = format!(
        "the pod is stopped before the new images and git commit are downloaded, because the download pod was rejected: {message}"
    );
    outcome.messages.push(EventMessage::warning("DownloadRefused", text));
    outcome.requeue_now = true;
    let annotations = json!({ labels::DOWNLOAD_REFUSED: pod.annotations().get(labels::DOWNLOAD) });
    ctx.writer().patch_pod(&workload.key, &json!({ "metadata": { "annotations": annotations } })).await
}

/// Turns a rejection by the API server into `Ok(None)`, and notes the first such rejection in `outcome`. Other errors
/// are returned, and end the reconcile.
fn unless_refused<T>(result: Result<T, Error>, outcome: &mut Outcome) -> Result<Option<T>, Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) => {
            let Some(message) = refusal(&error) else { return Err(error) };
            outcome.rejected.get_or_insert(message);
            Ok(None)
        }
    }
}

/// Creates or updates the object of a step, and returns whether anything had to be written.
async fn apply_object(ctx: &Context, workload: &Workload, observed: &Observed, step: Step) -> Result<bool, Error> {
    let namespace = workload.key.namespace.as_str();
    match step {
        Step::ServiceAccount(desired) => ctx.writer().apply_if_needed(namespace, *desired).await,
        Step::Role(desired) => ctx.writer().apply_if_needed(namespace, *desired).await,
        Step::Service(desired) => ctx.writer().apply_if_needed(namespace, *desired).await,
        Step::Claim(desired) => ctx.writer().apply_if_needed(namespace, *desired).await,
        Step::Settings(desired) | Step::Variables(desired) => ctx.writer().apply_if_needed(namespace, *desired).await,
        Step::RoleBinding(desired) => ctx.writer().apply_if_needed(namespace, *desired).await,
        // Leases are not watched, because sidecars renew them constantly. So the Lease is only applied if there is no
        // pod, or if the sidecar cannot reach its Lease, which happens when the Lease is missing.
        Step::Lease(desired) if observed.pod.is_none() || cannot_reach_lease(&observed.sidecar) => {
            // The Lease may belong to a workload that had the hotkey before. The reservation decides who owns it, so
            // the existing controller is ignored.
            let adopt = |live: &mut Live| live.controller = None;
            Ok(ctx.writer().apply_unseen(namespace, *desired, adopt).await?.is_some())
        }
        _ => Ok(false),
    }
}

/// Returns whether the sidecar reports that it cannot reach its signing Lease.
fn cannot_reach_lease(sidecar: &PollResult) -> bool {
    let signer = sidecar.body().and_then(|body| body.signer.as_ref());
    signer.is_some_and(|signer| signer.state == SignerState::Unreachable)
}

/// Applies one of the steps that run in order.
async fn apply_step(
    ctx: &Context,
    workload: &Workload,
    observed: &Observed,
    step: Step,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let namespace = workload.key.namespace.as_str();
    match step {
        Step::Release { name, uid } => ctx.writer().delete_reservation(&name, uid).await?,
        Step::Reserve(reservation) => {
            ctx.writer().reserve(&reservation).await?;
            outcome.requeue_now = true;
        }
        Step::CreatePod(desired) => {
            ctx.writer().create_pod(namespace, &desired).await?;
            outcome.requeue_now = true;
            outcome.messages.push(EventMessage::normal("PodCreated", format!("created pod {}", desired.name_any())));
        }
        Step::PatchPod(patch) => ctx.writer().patch_pod(&workload.key, &patch).await?,
        Step::PatchNamedPod(name, patch) => ctx.writer().patch_pod_named(namespace, &name, &patch).await?,
        Step::PullImages(name, patch) => ctx.writer().add_ephemeral_containers(namespace, &name, &patch).await?,
        Step::PatchClaim(name, patch) => {
            ctx.writer().patch_claim(namespace, &name, &patch).await?;
            outcome.requeue_now = true;
        }
        Step::FailOver { lease, successor } => fail_over(ctx, workload, observed, lease, successor, outcome).await?,
        Step::Activate(replica) => activate(ctx, workload, replica, outcome).await?,
        Step::RemovePod { pod, force, why } => {
            let grace_period_seconds = if force { Some(0) } else { None };
            ctx.writer().delete_pod_with(&pod, grace_period_seconds).await?;
            outcome.messages.push(EventMessage::normal("PodRemoved", format!("deleted pod {}: {why}", pod.name_any())));
        }
        Step::DeletePod(why) => delete_ended_pod(ctx, workload, observed, why, outcome).await?,
        Step::Disrupt(disruption) => disrupt(ctx, workload, observed, *disruption, outcome).await?,
        Step::Download(pod) => start_download(ctx, workload, &pod, outcome).await?,
        Step::DeleteService(name) => {
            let api: Api<Service> = Api::namespaced(ctx.client.clone(), namespace);
            ignore_missing(api.delete(&name, &DeleteParams::default()).await)
                .during(|| format!("delete Service {namespace}/{name}"))?;
        }
        // `apply_object` and `apply_in_order` handle these.
        Step::ServiceAccount(_)
        | Step::Role(_)
        | Step::RoleBinding(_)
        | Step::Service(_)
        | Step::Claim(_)
        | Step::Settings(_)
        | Step::Record(_)
        | Step::Fallback(_)
        | Step::Variables(_)
        | Step::Lease(_) => {}
    }
    Ok(())
}

/// Saves the log of an active pod that has ended, and deletes the pod. If the workload's pods keep ending soon after
/// they start, the deletion waits for a backoff.
async fn delete_ended_pod(
    ctx: &Context,
    workload: &Workload,
    observed: &Observed,
    why: &str,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let Some(live) = &observed.pod else { return Ok(()) };
    let created = live.creation_timestamp().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    let age = Duration::try_from(clock::now().duration_since(created)).unwrap_or_default();
    let wait = ctx.ended_pods.wait(&workload.key, live.uid(), age, Instant::now());
    if !wait.is_zero() {
        outcome.requeue_after = Some(wait);
        return Ok(());
    }

    Box::pin(last_lines::keep(ctx, workload, &observed.records, live, &outcome.lifecycle)).await;
    ctx.writer().delete_pod(live).await?;
    outcome.messages.push(EventMessage::normal(POD_DELETED, format!("deleted pod {}: {why}", live.name_any())));
    Ok(())
}

/// Removes the active pod from an unresponsive Kubernetes node.
///
/// 1. Release the expired Lease. Stop if it has changed since it was read, because the pod may have renewed it.
/// 2. Make the successor the active replica, if there is one.
/// 3. Force-delete the pod.
async fn fail_over(
    ctx: &Context,
    workload: &Workload,
    observed: &Observed,
    lease: Option<(String, String)>,
    successor: Option<u8>,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let Some(live) = &observed.pod else { return Ok(()) };
    // Deleting the pod triggers the next reconcile. This delay covers the early return below, when the Lease has
    // changed since it was read.
    outcome.requeue_after = Some(Placement::LEASE_RECHECK);
    if let Some((name, version)) = lease {
        let released = ctx.writer().release_lease(&workload.key.namespace, &name, &version).await?;
        let Some(version) = released else { return Ok(()) };
        ctx.leases.note_release(&workload.key, version);
    }
    if let Some(replica) = successor {
        activate(ctx, workload, replica, outcome).await?;
    }

    ctx.writer().delete_pod_with(live, Some(0)).await?;
    let kube_node = kube_node::name_of(live).unwrap_or_default();
    let text =
        format!("removed pod {}: its signing Lease has expired, and `{kube_node}` does not respond", live.name_any());
    outcome.messages.push(EventMessage::warning("FailedOver", text));
    Ok(())
}

/// Makes a replica the active one, by annotating the Validator with its number.
async fn activate(ctx: &Context, workload: &Workload, replica: u8, outcome: &mut Outcome) -> Result<(), Error> {
    let api: Api<Validator> = Api::namespaced(ctx.client.clone(), &workload.key.namespace);
    let patch =
        json!({ "metadata": { "uid": workload.uid, "annotations": { labels::ACTIVE_REPLICA: replica.to_string() } } });
    let patched = api.patch(&workload.key.name, &PatchParams::default(), &Patch::Merge(&patch)).await;
    ctx.stores.validators.put(patched.during(|| format!("record the active replica of {}", workload.key))?);
    ctx.triggers.network(&workload.spec.network);
    outcome.messages.push(EventMessage::normal("Promoted", format!("replica {replica} is now active")));
    outcome.requeue_now = true;
    Ok(())
}

/// Deletes a pod or restarts its sidecar, once the rollout allows this workload to be disrupted.
///
/// 1. If the pod is to be replaced, the new pod must pass the port check and a dry run on the API server.
/// 2. If the new pod's hotkey is not reserved yet, reserve it, and leave the rest to the next reconcile.
/// 3. Ask the rollout for permission. It limits how many workloads are down at the same time.
/// 4. Restart the sidecar, delete a standby, or delete the active pod. The log of a faulty pod is saved first.
async fn disrupt(
    ctx: &Context,
    workload: &Workload,
    observed: &Observed,
    disruption: Disruption,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let Some(live) = &observed.pod else { return Ok(()) };
    let Disruption { reason: cause, revision, method } = disruption;
    if let DisruptionMethod::ReplacePod { pod, reserve } = &method {
        if let Some(message) = Box::pin(taken_ports::of_pod(&ctx.caches, observed, pod)).await {
            ctx.dry_runs.refuse(&workload.key, pod, message.clone());
            outcome.port_in_use = Some(message);
            return Ok(());
        }
        if let Some(message) = ctx.dry_runs.refusal(&ctx.client, live, pod).await? {
            outcome.rejected.get_or_insert(message);
            return Ok(());
        }
        // Reserve the new hotkey only after the dry run. The reservation makes the validator start to leave the group,
        // and it must not lose its vote for a pod that the API server then rejects.
        if !reserve.is_empty() {
            for step in reserve {
                Box::pin(apply_step(ctx, workload, observed, step.clone(), outcome)).await?;
            }
            outcome.behind =
                Some((reason::LEAVING_GROUP, "the pod keeps running until the new hotkey is reserved".into()));
            return Ok(());
        }
    }

    let decision = ctx.rollout().request(&workload.key, cause, revision, clock::now());
    if let Decision::Wait { reason, message } = decision {
        outcome.behind = Some((reason, message));
        outcome.waits = true;
        return Ok(());
    }

    if let DisruptionMethod::RestartSidecar(patch) = &method {
        outcome.messages.push(EventMessage::normal("SidecarUpdated", "restarting the sidecar with a new image".into()));
        return ctx.writer().patch_pod(&workload.key, patch).await;
    }
    if let DisruptionMethod::StopStandby(pod) = method {
        let step = Step::RemovePod { pod, force: false, why: "the active pod has changed" };
        return Box::pin(apply_step(ctx, workload, observed, step, outcome)).await;
    }

    if cause.follows_a_fault() {
        Box::pin(last_lines::keep(ctx, workload, &observed.records, live, &outcome.lifecycle)).await;
    }
    ctx.writer().delete_pod(live).await?;
    let why = explain_deletion(workload, cause);
    outcome.messages.push(EventMessage::normal(POD_DELETED, format!("deleted pod {}: {why}", live.name_any())));
    Ok(())
}

/// Returns why the active pod was deleted, for the Event.
fn explain_deletion(workload: &Workload, cause: DisruptionReason) -> &'static str {
    match cause {
        DisruptionReason::Replica => "switching over to another replica's volumes",
        DisruptionReason::Suspend if workload.spec.suspend => "the resource is suspended",
        DisruptionReason::Suspend => "the resource is held",
        DisruptionReason::Delete => "the resource is being deleted",
        DisruptionReason::Repair => {
            "the sidecar cannot sign, because its token, its hotkey or its Lease is out of date"
        }
        DisruptionReason::Hotkey => "the hotkey has changed",
        DisruptionReason::Rollback => "it does not work, so the operator is rolling back to the last working pod",
        DisruptionReason::Return => "the rollback did not help, so the operator is restoring the newest revision",
        DisruptionReason::Reinstall => "its git commit crashed, and will be retried in a clean environment",
        DisruptionReason::Stalled if workload.serves_axon() => "it has not served for watchdog.restartAfterSeconds",
        DisruptionReason::Stalled => {
            "it did not set weights by the deadline of watchdog.restartAfterEpochs or restartBeforeCutoff"
        }
        DisruptionReason::Registered => "its hotkey was registered again, which subnet code only detects at startup",
        DisruptionReason::Release => "updating to a new release",
        DisruptionReason::Edit => "the spec has changed",
        DisruptionReason::Restart => "a user requested a restart",
        DisruptionReason::Upgrade => "the Network's settings have changed",
    }
}

/// Writes the workload's status with server-side apply. It is not an error if the workload no longer exists.
pub(crate) async fn write_status<N: StoredWorkload>(
    ctx: &Context,
    workload: &Workload,
    status: &WorkloadStatus,
) -> Result<(), Error> {
    let api: Api<N> = Api::namespaced(ctx.client.clone(), &workload.key.namespace);
    let patch = json!({
        "apiVersion": N::api_version(&()),
        "kind": N::kind(&()),
        "status": status,
    });
    let params = writes::params(labels::FIELD_MANAGER);
    let response = api.patch_status(&workload.key.name, &params, &Patch::Apply(&patch)).await;
    let response = response.map(|workload| N::watched(&ctx.stores).put(workload));
    // The Network's status aggregates the statuses of its workloads.
    ctx.triggers.network(&workload.spec.network);
    ignore_missing(response).during(|| format!("write status of {}", workload.key))
}
