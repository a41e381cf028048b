//! Checks with a server-side dry run that a new pod would be accepted, before the pod that it replaces is deleted.
//!
//! The API server checks more than the Validator schema can: mounts of missing volumes, limits below requests, service
//! accounts, Pod Security, quotas and the cluster's own policies. If the new pod failed such a check after the old pod
//! was deleted, the workload would have no pod at all.

use std::collections::HashMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{Api, PostParams};
use kube::core::Status;
use kube::{Client, ResourceExt as _};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::{ApiContext as _, Error, is_lasting};
use crate::model::revision::{Refusal, Revision};
use crate::model::workload::WorkloadKey;
use crate::model::{labels, quantity};

/// How long the result of a dry run is cached. The dry run is then repeated, because a quota, a policy or a service
/// account can change while the spec stays the same.
const RESULT_TTL: Duration = Duration::from_mins(1);

/// The last dry run of each pod.
#[derive(Default)]
pub(crate) struct DryRuns(Mutex<HashMap<String, DryRun>>);

impl DryRuns {
    /// Returns why the API server would reject `wanted` as a replacement for `running`, or `None` if it would accept
    /// it.
    pub(crate) async fn refusal(&self, client: &Client, running: &Pod, wanted: &Pod) -> Result<Option<String>, Error> {
        let namespace = wanted.namespace().unwrap_or_default();
        let name = wanted.name_any();
        let key = format!("{namespace}/{name}");
        if let Some(result) = self.0.lock().get(&key)
            && result.is_of_api_server
            && result.pod == *wanted
            && result.at.elapsed() < RESULT_TTL
        {
            return Ok(result.refusal.clone());
        }
        let api: Api<Pod> = Api::namespaced(client.clone(), &namespace);
        let mut trial = wanted.clone();
        // Use a different name, because the running pod still exists.
        trial.metadata.name = Some(format!("{name}-check"));
        let params = PostParams { dry_run: true, field_manager: Some(labels::FIELD_MANAGER.into()) };
        let refusal = match api.create(&params, &trial).await {
            Err(kube::Error::Api(status)) if is_lasting(&status) => {
                is_final(&status, running).then(|| format!("cannot replace Pod {key}: {}", status.message))
            }
            other => other.map(|_| None).during(|| format!("check the new Pod {key}"))?,
        };
        let result =
            DryRun { pod: wanted.clone(), at: Instant::now(), refusal: refusal.clone(), is_of_api_server: true };
        self.0.lock().insert(key, result);
        Ok(refusal)
    }

    /// Records that the operator itself rejected a pod, so that the lifecycle code knows that the pod cannot start.
    pub(crate) fn refuse(&self, workload: &WorkloadKey, wanted: &Pod, message: String) {
        let result =
            DryRun { pod: wanted.clone(), at: Instant::now(), refusal: Some(message), is_of_api_server: false };
        self.0.lock().insert(key_of(workload), result);
    }

    /// Returns why a workload's new pod was rejected in the last reconcile, if it was. A workload with a rejected pod
    /// is reconciled every [`RESULT_TTL`], so a result older than twice that time is ignored.
    pub(crate) fn last_refusal(&self, workload: &WorkloadKey) -> Option<Refusal> {
        let results = self.0.lock();
        let result = results.get(&key_of(workload)).filter(|result| result.at.elapsed() < 2 * RESULT_TTL)?;
        Some(Refusal { revision: Revision::of(&result.pod), message: result.refusal.clone()? })
    }

    /// Removes the cached dry run of a deleted workload.
    pub(crate) fn forget(&self, workload: &WorkloadKey) {
        self.0.lock().remove(&key_of(workload));
    }
}

fn key_of(workload: &WorkloadKey) -> String {
    format!("{}/{}", workload.namespace, workload.object_name())
}

struct DryRun {
    /// The pod that was checked.
    pod: Pod,
    at: Instant,
    refusal: Option<String>,
    is_of_api_server: bool,
}

/// Returns whether the dry run's rejection in `status` would also apply to the real request, which is sent after the
/// `running` pod has been deleted.
fn is_final(status: &Status, running: &Pod) -> bool {
    // A webhook with side effects refuses every dry run.
    let untested = status.message.contains("does not support dry run");
    // The running pod still counts against the quota, but will be deleted first.
    let makes_room = fits_without(&status.message, running) == Some(true);
    !untested && !makes_room
}

/// Returns whether a quota admits the new pod once the running pod is deleted, or `None` if `message` cannot be parsed
/// as a quota error. The message lists only the exceeded resources:
/// `exceeded quota: NAME, requested: pods=1,limits.memory=2Gi, used: …, limited: …`
fn fits_without(message: &str, running: &Pod) -> Option<bool> {
    let (_, lists) = message.split_once("exceeded quota")?.1.split_once("requested: ")?;
    let (requested, lists) = lists.split_once(", used: ")?;
    let (used, limited) = lists.split_once(", limited: ")?;
    let (used, limited) = (amounts(used)?, amounts(limited)?);
    let fits = |(resource, requested): (&str, f64)| {
        // Allow for rounding errors, because fractions such as 100m are not exact in floating point.
        Some(used.get(resource)? - usage(running, resource) + requested <= limited.get(resource)? + 1e-6)
    };
    amounts(requested)?.into_iter().try_fold(true, |all, amount| Some(all & fits(amount)?))
}

fn amounts<'a>(list: &'a str) -> Option<HashMap<&'a str, f64>> {
    let amount = |pair: &'a str| {
        let (resource, amount) = pair.split_once('=')?;
        Some((resource, quantity::value(&Quantity(amount.into()))?))
    };
    list.split(',').map(amount).collect()
}

/// Returns how much of a quota resource, such as `limits.memory`, a pod uses.
fn usage(pod: &Pod, resource: &str) -> f64 {
    if ["pods", "count/pods"].contains(&resource) {
        return 1.0;
    }
    let of = |container: &Container| {
        let resources = container.resources.as_ref()?;
        let amount = match resource.strip_prefix("limits.") {
            Some(name) => resources.limits.as_ref()?.get(name),
            None => resources.requests.as_ref()?.get(resource.strip_prefix("requests.").unwrap_or(resource)),
        };
        quantity::value(amount?)
    };
    let Some(spec) = &pod.spec else { return 0.0 };
    // An init container runs at the same time as the native sidecars that are listed before it.
    let (mut sidecars, mut peak) = (0.0, 0.0_f64);
    for container in spec.init_containers.iter().flatten() {
        let amount = of(container).unwrap_or_default();
        peak = peak.max(sidecars + amount);
        sidecars += if container.restart_policy.is_some() { amount } else { 0.0 };
    }
    peak.max(sidecars + spec.containers.iter().filter_map(of).sum::<f64>())
}
