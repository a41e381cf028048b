//! Applies a plan. Objects are applied server-side under one field manager, and only where something differs.

use std::fmt::Debug;
use std::time::Duration;

use crds::v1alpha1::HotkeyReservation;
use crds::v1alpha1::conditions::reason;
use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions, ValidationDirective};
use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use sidecar_util::Hotkey;
use sidecar_util::http::SignerState;
use tokio::time::Instant;

use crate::caches::{Cached, Live, controller};
use crate::context::Context;
use crate::error::{ApiContext as _, Error, is_lasting};
use crate::events::{EventMessage, POD_DELETED};
use crate::finalize::delete_reservation;
use crate::interruptions::ask;
use crate::network::rollout::{Decision, DisruptionReason};
use crate::node::{NodeKey, NodeObject};
use crate::observe::Observed;
use crate::plan::{ApplyPhase, Disruption, DisruptionMethod, Plan, Step};
use crate::resources::service;
use crate::sidecars::PollResult;
use crate::{clock, dry_run, labels};

/// Kinds that are created and merged, not applied, which costs the API server less CPU time. A merge keeps fields that the desired
/// object no longer has. Of these kinds, that can only be the owner.
const MERGED: [&str; 5] = ["ServiceAccount", "Role", "RoleBinding", "Lease", "PersistentVolumeClaim"];

/// The result of applying a plan.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Outcome {
    /// The API server's message for an object that it refused as the spec asks for it.
    pub(crate) rejected: Option<String>,
    /// Reason and message of why the running pod is not the one that the spec asks for.
    pub(crate) behind: Option<(&'static str, String)>,
    /// Whether the node waits for other nodes.
    pub(crate) waits: bool,
    /// Whether a write has outdated the observation, so that the node must be requeued at once.
    pub(crate) requeue_now: bool,
    /// Requeue delay for a step that has to wait.
    pub(crate) requeue_after: Option<Duration>,
    /// Events to publish.
    pub(crate) messages: Vec<EventMessage>,
}

/// Applies the steps. A refused step does not stop the others: a volume that cannot grow must not cost the pod.
pub(crate) async fn apply(ctx: &Context, node: &NodeObject, observed: &Observed, plan: Plan) -> Result<Outcome, Error> {
    let behind = plan.rolled_back.map(|message| (reason::ROLLED_BACK, message));
    let rejected = observed.config_problem.clone();
    let mut outcome = Outcome { behind, rejected, requeue_after: plan.requeue_after, ..Outcome::default() };
    if let Some((claim, hotkey)) = &plan.label_claim {
        label_claim(ctx, &node.key.namespace, claim, hotkey).await?;
    }

    let mut steps = plan.steps;
    for phase in [ApplyPhase::Objects, ApplyPhase::RoleBinding] {
        let objects = steps.extract_if(.., |step| step.phase() == phase);
        for written in join_all(objects.map(|step| apply_object(ctx, node, observed, step))).await {
            outcome.requeue_now |= unless_refused(written, &mut outcome)?.unwrap_or_default();
        }
    }
    for step in steps {
        let done = apply_step(ctx, node, observed, step, &mut outcome).await;
        unless_refused(done, &mut outcome)?;
    }
    Ok(outcome)
}

async fn label_claim(ctx: &Context, namespace: &str, name: &str, hotkey: &Hotkey) -> Result<(), Error> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(ctx.client.clone(), namespace);
    let patch = json!({ "metadata": { "labels": { labels::HOTKEY: hotkey.to_string() } } });
    let labelled = api.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await;
    ignore_missing(labelled.inspect(|claim| ctx.caches.claims.put(claim))).during(|| format!("label the claim {name}"))
}

fn unless_refused<T>(result: Result<T, Error>, outcome: &mut Outcome) -> Result<Option<T>, Error> {
    result.map(Some).or_else(|error| match refusal(&error) {
        Some(message) => {
            outcome.rejected.get_or_insert(message);
            Ok(None)
        }
        None => Err(error),
    })
}

/// Applies the object of a step, and returns whether that needed a write.
async fn apply_object(ctx: &Context, node: &NodeObject, observed: &Observed, step: Step) -> Result<bool, Error> {
    let namespace = node.key.namespace.as_str();
    match step {
        Step::ServiceAccount(desired) => apply_if_needed(ctx, namespace, *desired).await,
        Step::Role(desired) => apply_if_needed(ctx, namespace, *desired).await,
        Step::Service(desired) => apply_if_needed(ctx, namespace, *desired).await,
        Step::Claim(desired) => apply_if_needed(ctx, namespace, *desired).await,
        Step::Settings(desired) | Step::Variables(desired) => apply_if_needed(ctx, namespace, *desired).await,
        Step::RoleBinding(desired) => apply_if_needed(ctx, namespace, *desired).await,
        // Sidecars write into their Leases all the time, so Leases are not watched. One that is missing stops its sidecar.
        Step::Lease(desired) if observed.pod.is_none() || misses_lease(&observed.sidecar) => {
            // The hotkey may have been another node's. The reservation says whose it is now.
            let adopt = |live: &mut Live| live.controller = None;
            Ok(apply_unseen(ctx, namespace, *desired, adopt).await?.is_some())
        }
        _ => Ok(false),
    }
}

fn misses_lease(sidecar: &PollResult) -> bool {
    let signer = sidecar.body().and_then(|body| body.signer.as_ref());
    signer.is_some_and(|signer| signer.state == SignerState::Unreachable)
}

/// The message of an error that persists until somebody changes the spec or the cluster's rules.
pub(crate) fn refusal(error: &Error) -> Option<String> {
    match error {
        Error::Api { operation, source: kube::Error::Api(status) } if is_lasting(status) => {
            Some(format!("cannot {operation}: {}", status.message))
        }
        Error::OwnedByAnother { .. } => Some(error.to_string()),
        _ => None,
    }
}

async fn apply_step(
    ctx: &Context,
    node: &NodeObject,
    observed: &Observed,
    step: Step,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let namespace = node.key.namespace.as_str();
    match step {
        Step::Release { name, uid } => delete_reservation(ctx, &name, uid).await?,
        Step::Reserve(reservation) => {
            reserve(ctx, &reservation).await?;
            outcome.requeue_now = true;
        }
        Step::CreatePod(desired) => {
            create_pod(ctx, namespace, &desired).await?;
            outcome.requeue_now = true;
            outcome.messages.push(EventMessage::normal("PodCreated", format!("created pod {}", desired.name_any())));
        }
        Step::PatchPod(patch) => patch_pod(ctx, &node.key, &patch).await?,
        Step::FailOver => {
            if let Some(live) = &observed.pod {
                delete_pod_with(ctx, live, Some(0)).await?;
                let machine = live.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
                let text = format!("removed pod {}: its Kubernetes node `{machine}` does not respond", live.name_any());
                outcome.messages.push(EventMessage::warning("FailedOver", text));
                outcome.requeue_now = true;
            }
        }
        Step::DeletePod(why) => {
            if let Some(live) = &observed.pod {
                let life =
                    clock::now().duration_since(live.creation_timestamp().map_or(Timestamp::UNIX_EPOCH, |time| time.0));
                let life = Duration::try_from(life).unwrap_or_default();
                let wait = ctx.ended_pods.wait(&node.key, live.uid(), life, Instant::now());
                if !wait.is_zero() {
                    outcome.requeue_after = Some(wait);
                    return Ok(());
                }
                delete_pod(ctx, live).await?;
                outcome
                    .messages
                    .push(EventMessage::normal(POD_DELETED, format!("deleted pod {}: {why}", live.name_any())));
            }
        }
        Step::Disrupt(disruption) => disrupt(ctx, node, observed, *disruption, outcome).await?,
        Step::Remember(record) => {
            apply_if_needed(ctx, namespace, record.config_map(node)).await?;
            if let Some(failure) = &record.failure {
                let text =
                    format!("the last working pod returns, because the new pod did not become ready: {}", failure.why);
                outcome.messages.push(EventMessage::warning(reason::ROLLED_BACK, text));
                outcome.requeue_now = true;
            }
        }
        Step::DeleteAxonService => {
            let api: Api<Service> = Api::namespaced(ctx.client.clone(), namespace);
            let name = service::axon_service_name(&node.key);
            ignore_missing(api.delete(&name, &DeleteParams::default()).await)
                .during(|| format!("delete Service {namespace}/{name}"))?;
        }
        // Applied before.
        Step::ServiceAccount(_)
        | Step::Role(_)
        | Step::RoleBinding(_)
        | Step::Service(_)
        | Step::Claim(_)
        | Step::Settings(_)
        | Step::Variables(_)
        | Step::Lease(_) => {}
    }
    Ok(())
}

/// Takes a pod down, or its sidecar, when the API server accepts what follows and the other nodes can do without this one.
async fn disrupt(
    ctx: &Context,
    node: &NodeObject,
    observed: &Observed,
    disruption: Disruption,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let Some(live) = &observed.pod else { return Ok(()) };
    let Disruption { reason: cause, revision, method } = disruption;
    if let DisruptionMethod::ReplacePod { pod, reserve } = &method {
        if let Some(message) = dry_run::refusal(ctx, live, pod).await? {
            outcome.rejected.get_or_insert(message);
            return Ok(());
        }
        // With the next hotkey reserved, the validator starts to leave the group. A refused pod must not cost it its vote.
        if !reserve.is_empty() {
            for step in reserve {
                Box::pin(apply_step(ctx, node, observed, step.clone(), outcome)).await?;
            }
            outcome.behind = Some((reason::LEAVING_GROUP, "the pod runs until its next hotkey is reserved".into()));
            return Ok(());
        }
    }
    if let Decision::Wait { reason, message } = ask(ctx, &node.key, cause, revision, clock::now()) {
        outcome.behind = Some((reason, message));
        outcome.waits = true;
        return Ok(());
    }
    if let DisruptionMethod::RestartSidecar(patch) = &method {
        outcome.messages.push(EventMessage::normal("SidecarUpdated", "the sidecar restarts with another image".into()));
        return patch_pod(ctx, &node.key, patch).await;
    }
    delete_pod(ctx, live).await?;
    let why = match cause {
        DisruptionReason::Suspend => "the node is suspended",
        DisruptionReason::Delete => "the node is deleted",
        DisruptionReason::Repair => "the sidecar cannot sign, because its token or its hotkey is out of date",
        DisruptionReason::Hotkey => "the node gets another hotkey",
        DisruptionReason::Edit => "the spec has changed",
        DisruptionReason::Move => "its Kubernetes node is being emptied",
        DisruptionReason::Upgrade => "the Network's settings have changed",
    };
    outcome.messages.push(EventMessage::normal(POD_DELETED, format!("deleted pod {}: {why}", live.name_any())));
    Ok(())
}

/// Losing this race is no error: the next reconcile sees who won.
async fn reserve(ctx: &Context, reservation: &HotkeyReservation) -> Result<(), Error> {
    let api: Api<HotkeyReservation> = Api::all(ctx.client.clone());
    match api.create(&PostParams::default(), reservation).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        other => {
            let made = other.during(|| format!("create HotkeyReservation {}", reservation.name_any()))?;
            ctx.caches.reservations.put(&made);
            Ok(())
        }
    }
}

/// A pod is created and not applied: applying would change a pod that somebody else made in the meantime.
async fn create_pod(ctx: &Context, namespace: &str, pod: &Pod) -> Result<(), Error> {
    let api: Api<Pod> = Api::namespaced(ctx.client.clone(), namespace);
    let params = PostParams { field_manager: Some(labels::FIELD_MANAGER.into()), ..PostParams::default() };
    let made = match api.create(&params, pod).await {
        // Its labels were removed, so that the watch does not see it. The next reconcile puts them back.
        Err(kube::Error::Api(status)) if status.is_already_exists() => get(ctx, namespace, pod).await?,
        other => Some(other.during(|| format!("create Pod {namespace}/{}", pod.name_any()))?),
    };
    if let Some(made) = &made {
        ctx.caches.pods.put(made);
    }
    Ok(())
}

pub(crate) async fn patch_pod(ctx: &Context, key: &NodeKey, patch: &Value) -> Result<(), Error> {
    let (namespace, name) = (&key.namespace, key.object_name());
    let api: Api<Pod> = Api::namespaced(ctx.client.clone(), namespace);
    let params = PatchParams { field_manager: Some(labels::FIELD_MANAGER.into()), ..PatchParams::default() };
    let patched = api.patch(&name, &params, &Patch::Strategic(patch)).await.inspect(|pod| ctx.caches.pods.put(pod));
    ignore_missing(patched).during(|| format!("patch Pod {namespace}/{name}"))
}

/// Deletes this pod and no later one of the same name.
pub(crate) async fn delete_pod(ctx: &Context, pod: &Pod) -> Result<(), Error> {
    delete_pod_with(ctx, pod, None).await
}

/// With a grace period of 0, the API server does not wait for the kubelet of the pod's machine.
async fn delete_pod_with(ctx: &Context, pod: &Pod, grace_period_seconds: Option<u32>) -> Result<(), Error> {
    let namespace = pod.namespace().unwrap_or_default();
    let api: Api<Pod> = Api::namespaced(ctx.client.clone(), &namespace);
    let name = pod.name_any();
    let params = DeleteParams {
        preconditions: Some(Preconditions { uid: pod.uid(), resource_version: None }),
        grace_period_seconds,
        ..DeleteParams::default()
    };
    let deleted = api.delete(&name, &params).await;
    if let Some(terminating) = deleted.as_ref().ok().and_then(|answer| answer.as_ref().left()) {
        ctx.caches.pods.put(terminating);
    }
    ignore_missing(deleted).during(|| format!("delete Pod {namespace}/{name}"))
}

/// Treats "not found" and a failed precondition as success: the object that was meant is gone.
pub(crate) fn ignore_missing<T>(answer: Result<T, kube::Error>) -> Result<(), kube::Error> {
    match answer {
        Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
        other => other.map(drop),
    }
}

/// Applies an object unless the live one already says all that the desired one says, and was last applied as it. Returns whether that needed a write.
pub(crate) async fn apply_if_needed<K>(ctx: &Context, namespace: &str, desired: K) -> Result<bool, Error>
where
    K: Cached + Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    let (cache, name, hash) = (K::cache(&ctx.caches), desired.name_any(), hash(&desired)?);
    let answer = match cache.live(namespace, &name) {
        Some((_, applied)) if applied == Some(hash) => return Ok(false),
        Some((live, _)) => {
            let answer = apply_over(ctx, namespace, desired, Some(&live)).await?;
            if answer.is_none() {
                cache.agrees(namespace, &name, &live, hash);
            }
            answer
        }
        None => apply_unseen(ctx, namespace, desired, |_| {}).await?,
    };
    if let Some(answer) = &answer {
        cache.applied(answer, hash);
    }
    Ok(answer.is_some())
}

/// Applies an object that no watch has seen. The watches select by label, so an object of somebody else may have this name. It is
/// read first.
async fn apply_unseen<K>(
    ctx: &Context,
    namespace: &str,
    desired: K,
    change: impl FnOnce(&mut Live),
) -> Result<Option<K>, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
{
    let mut live = get(ctx, namespace, &desired).await?.as_ref().map(Live::of);
    live.as_mut().map(change);
    apply_over(ctx, namespace, desired, live.as_ref()).await
}

async fn get<K>(ctx: &Context, namespace: &str, like: &K) -> Result<Option<K>, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    let (api, name): (Api<K>, _) = (Api::namespaced(ctx.client.clone(), namespace), like.name_any());
    api.get_opt(&name).await.during(|| format!("get {} {namespace}/{name}", K::kind(&())))
}

fn hash(object: &impl Serialize) -> Result<u64, Error> {
    Ok(Sha256::digest(to_value(object)?.to_string()).iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte)))
}

fn to_value(object: &impl Serialize) -> Result<Value, Error> {
    serde_json::to_value(object).map_err(|source| Error::Serialize { what: "an object of the operator", source })
}

/// Parameters of an apply. It refuses unknown fields in any case. To validate them too, the API server would parse the patch twice.
pub(crate) fn params(manager: &str) -> PatchParams {
    PatchParams { field_validation: Some(ValidationDirective::Ignore), ..PatchParams::apply(manager).force() }
}

/// Returns the API server's response; `None` if the live object is as desired.
async fn apply_over<K>(ctx: &Context, namespace: &str, mut desired: K, live: Option<&Live>) -> Result<Option<K>, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
{
    // An earlier node of the same name is no other owner: the garbage collector is about to remove what it left.
    let owner = live.and_then(|live| live.controller.clone());
    if let Some(owner) = owner.filter(|owner| controller(&desired).is_some_and(|ours| ours != *owner)) {
        let object = format!("{} {namespace}/{}", K::kind(&()), desired.name_any());
        return Err(Error::OwnedByAnother { object, owner: owner.into() });
    }
    let applied = format!("{:016x}", hash(&desired)?);
    desired.annotations_mut().insert(labels::APPLIED.into(), applied);
    if live.is_some_and(|live| live.covers(&desired)) {
        return Ok(None);
    }
    let api: Api<K> = Api::namespaced(ctx.client.clone(), namespace);
    let name = desired.name_any();
    let is_merged = MERGED.contains(&&*K::kind(&()));
    if live.is_none() && is_merged {
        let params = PostParams { field_manager: Some(labels::FIELD_MANAGER.into()), ..PostParams::default() };
        let made = api.create(&params, &desired).await;
        return made.map(Some).during(|| format!("create {} {namespace}/{name}", K::kind(&())));
    }
    let params = params(labels::FIELD_MANAGER);
    let merge = PatchParams { force: false, ..params.clone() };
    let answer = if is_merged {
        let mut patch = to_value(&desired)?;
        patch["metadata"]["ownerReferences"] = json!(desired.owner_references());
        api.patch(&name, &merge, &Patch::Merge(&patch)).await
    } else {
        match api.patch(&name, &params, &Patch::Apply(&desired)).await {
            // An apply keeps what somebody else added to a list, such as a port with the same name. A merge replaces the list.
            Err(kube::Error::Api(status)) if status.code == 422 && live.is_some() => {
                api.patch(&name, &merge, &Patch::Merge(&desired)).await
            }
            answer => answer,
        }
    };
    answer.map(Some).during(|| format!("apply {} {namespace}/{name}", K::kind(&())))
}
