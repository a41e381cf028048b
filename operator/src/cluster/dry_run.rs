//! Whether the API server would accept a pod, checked before the pod that it replaces is deleted.
//!
//! The API server checks more than the schema of a Validator can: volumes that containers mount, limits below requests,
//! service accounts, Pod Security, quotas and the cluster's own policies. A pod that fails such a check after the old pod is
//! gone would leave the node without any pod.

use std::collections::HashMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use kube::api::{Api, PostParams};
use kube::core::Status;
use kube::{Client, ResourceExt as _};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::{ApiContext as _, Error, is_lasting};
use crate::model::node::NodeKey;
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
                is_final(&status, running, wanted).then(|| format!("cannot replace Pod {key}: {}", status.message))
            }
            other => other.map(|_| None).during(|| format!("check the new Pod {key}"))?,
        };
        let result = DryRun { pod: wanted.clone(), at: Instant::now(), refusal: refusal.clone() };
        self.0.lock().insert(key, result);
        Ok(refusal)
    }

    /// Removes the result for a node that is gone.
    pub(crate) fn forget(&self, node: &NodeKey) {
        self.0.lock().remove(&format!("{}/{}", node.namespace, node.object_name()));
    }
}

struct DryRun {
    /// The pod that was checked.
    pod: Pod,
    at: Instant,
    refusal: Option<String>,
}

/// Whether the real request would be refused, too.
fn is_final(status: &Status, running: &Pod, wanted: &Pod) -> bool {
    // A webhook with side effects refuses every dry run.
    let untested = status.message.contains("does not support dry run");
    // The running pod still counts against the quota, and it will be gone.
    let makes_room = status.message.contains("exceeded quota") && asks_no_more_than(wanted, running);
    !untested && !makes_room
}

fn asks_no_more_than(wanted: &Pod, running: &Pod) -> bool {
    fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
        let spec = pod.spec.iter();
        spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()))
    }
    let none = ResourceRequirements::default();
    containers(wanted).all(|wanted| {
        let running = containers(running).find(|running| running.name == wanted.name);
        running.is_some_and(|running| {
            let (wanted, running) =
                (wanted.resources.as_ref().unwrap_or(&none), running.resources.as_ref().unwrap_or(&none));
            let pairs = [(&wanted.requests, &running.requests), (&wanted.limits, &running.limits)];
            pairs.into_iter().all(|(wanted, running)| {
                wanted.iter().flatten().all(|(resource, amount)| {
                    let before = running.as_ref().and_then(|running| running.get(resource)).and_then(quantity::value);
                    quantity::value(amount) <= before
                })
            })
        })
    })
}
