//! Whether the API server would accept a pod, checked before the pod that it replaces is deleted.
//!
//! The API server checks more than the schema of a Validator can: volumes that containers mount, limits below requests,
//! service accounts, Pod Security, quotas and the cluster's own policies. A pod that fails such a check after the old pod is
//! gone would leave the node without any pod.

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

/// A result is used for this long. Later the dry run is repeated, because a quota, a policy or a service account can
/// change without the spec.
const RESULT_TTL: Duration = Duration::from_mins(1);

/// The last dry run of each pod.
#[derive(Default)]
pub(crate) struct DryRuns(Mutex<HashMap<String, DryRun>>);

impl DryRuns {
    /// Returns why the API server refuses a pod that is to replace a running one, or `None` if it accepts the pod.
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
        // The name of the running pod is taken.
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

    /// Records a refusal of the operator itself, so that the lifecycle knows that the pod cannot start.
    pub(crate) fn refuse(&self, workload: &WorkloadKey, wanted: &Pod, message: String) {
        let result =
            DryRun { pod: wanted.clone(), at: Instant::now(), refusal: Some(message), is_of_api_server: false };
        self.0.lock().insert(key_of(workload), result);
    }

    /// The refusal that a node has got in its last reconcile. Such a node is reconciled once in [`RESULT_TTL`].
    pub(crate) fn last_refusal(&self, workload: &WorkloadKey) -> Option<Refusal> {
        let results = self.0.lock();
        let result = results.get(&key_of(workload)).filter(|result| result.at.elapsed() < 2 * RESULT_TTL)?;
        Some(Refusal { revision: Revision::of(&result.pod), message: result.refusal.clone()? })
    }

    /// Removes the result for a node that is gone.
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

/// Whether the real request would be refused, too.
fn is_final(status: &Status, running: &Pod) -> bool {
    // A webhook with side effects refuses every dry run.
    let untested = status.message.contains("does not support dry run");
    // The running pod still counts against the quota, and it will be gone.
    let makes_room = fits_without(&status.message, running) == Some(true);
    !untested && !makes_room
}

/// Whether a quota admits the new pod when the running one is gone. The message names only the exceeded resources:
/// `exceeded quota: NAME, requested: pods=1,limits.memory=2Gi, used: …, limited: …`
fn fits_without(message: &str, running: &Pod) -> Option<bool> {
    let (_, lists) = message.split_once("exceeded quota")?.1.split_once("requested: ")?;
    let (requested, lists) = lists.split_once(", used: ")?;
    let (used, limited) = lists.split_once(", limited: ")?;
    let (used, limited) = (amounts(used)?, amounts(limited)?);
    let fits = |(resource, requested): (&str, f64)| {
        // Fractions such as 100m are not exact.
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

/// What a pod uses of a resource of a quota, such as `limits.memory`.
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
    // An init container runs beside the sidecars before it.
    let (mut sidecars, mut peak) = (0.0, 0.0_f64);
    for container in spec.init_containers.iter().flatten() {
        let amount = of(container).unwrap_or_default();
        peak = peak.max(sidecars + amount);
        sidecars += if container.restart_policy.is_some() { amount } else { 0.0 };
    }
    peak.max(sidecars + spec.containers.iter().filter_map(of).sum::<f64>())
}
