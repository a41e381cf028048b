//! Saves the last log lines of a pod that is deleted because it does not work.
//!
//! Logs can contain secrets, so the lines are stored in a Secret rather than in the status. The Helm chart only allows
//! the operator to write Secrets of this type.

use std::time::Duration;

use crds::v1alpha1::files::{logs_key, logs_secret};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, Secret};
use kube::ResourceExt as _;
use kube::api::{Api, LogParams, ObjectMeta, Patch};
use tokio::time::timeout;

use crate::cluster::writes;
use crate::context::Context;
use crate::lifecycle::Report;
use crate::model::workload::Workload;
use crate::model::{labels, pod_health};
use crate::resources::owned_meta;
use crate::workload::observe::Records;

/// The type of the Secret.
const TYPE: &str = "mycelium.network/last-lines";
/// Maximum number of log lines to save, which is enough for a traceback. The Secret keeps them for each revision in the
/// status.
const LINES: i64 = 50;
/// Maximum size in bytes of the log that is saved for one revision.
const BYTES_MAX: usize = 8192;
/// Maximum number of log bytes to read. This is more than is saved, because the API server's byte limit cuts off the
/// end of the log, which is the useful part.
const READ_BYTES_MAX: i64 = 1 << 20;
/// Timeout for saving the log, and so the longest that a rollback is delayed by a busy or frozen Kubernetes node.
const TIME_MAX: Duration = Duration::from_secs(20);

/// Saves the end of the pod's log under the revision in `report`. A failure is only logged, so that the pod is still
/// deleted.
pub(super) async fn keep(ctx: &Context, workload: &Workload, records: &Records, pod: &Pod, report: &Report) {
    let Some(revision) = report.revision else { return };
    // Like the history that refers to them, the lines last as long as the volumes.
    let mut metadata = owned_meta(workload, logs_secret(&workload.key.object_name()));
    metadata.owner_references = Some(records.owners(workload));
    match timeout(TIME_MAX, store(ctx, workload, metadata, pod, report, revision)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "cannot keep the last lines of the pod"),
        Err(_) => tracing::warn!("the last lines of the pod have not arrived in time"),
    }
}

/// Copies the end of the pod's log into the workload's Secret.
///
/// 1. Read the last lines of one container. Stop if there are none.
/// 2. Drop the stored logs of revisions that are no longer in the history.
/// 3. Store the lines under `revision`.
async fn store(
    ctx: &Context,
    workload: &Workload,
    metadata: ObjectMeta,
    pod: &Pod,
    report: &Report,
    revision: u32,
) -> kube::Result<()> {
    let (container, previous) = choose_container(workload, pod);
    let params =
        LogParams { container, previous, tail_lines: Some(LINES), limit_bytes: Some(READ_BYTES_MAX), ..<_>::default() };
    let pods: Api<Pod> = Api::namespaced(ctx.client.clone(), &workload.key.namespace);
    // Read the log as a stream, because `logs` fails on invalid UTF-8.
    let mut log = Vec::new();
    let mut stream = Box::pin(pods.log_stream(&pod.name_any(), &params).await?);
    futures::AsyncReadExt::read_to_end(&mut stream, &mut log).await.map_err(kube::Error::ReadEvents)?;
    log.drain(..log.len().saturating_sub(BYTES_MAX));
    if log.is_empty() {
        return Ok(());
    }

    let secrets: Api<Secret> = Api::namespaced(ctx.client.clone(), &workload.key.namespace);
    let name = logs_secret(&workload.key.object_name());
    let stored = secrets.get_opt(&name).await?.filter(|secret| secret.type_.as_deref() == Some(TYPE));
    let mut data = stored.and_then(|secret| secret.data).unwrap_or_default();
    data.retain(|key, _| report.history.iter().any(|entry| logs_key(entry.revision) == *key));
    data.insert(logs_key(revision), ByteString(log));
    let secret = Secret { metadata, type_: Some(TYPE.into()), data: Some(data), ..<_>::default() };
    secrets.patch(&name, &writes::params(labels::FIELD_MANAGER), &Patch::Apply(secret)).await.map(drop)
}

/// Chooses the container whose log to save: a container that has failed, or else the user's container.
///
/// Also returns whether to read the log of the previous run, because the container has just restarted after a crash.
fn choose_container(workload: &Workload, pod: &Pod) -> (Option<String>, bool) {
    let programs = workload.spec.programs(&workload.spec.template.spec.read());
    let has_failed = |container: &&ContainerStatus| !container.ready && pod_health::last_end(container).is_some();
    let is_program = |container: &&ContainerStatus| programs.contains(&container.name);

    let failed_program = pod_health::all_containers(pod).filter(is_program).find(has_failed);
    let any_failed = pod_health::all_containers(pod).find(has_failed);
    let any_program = pod_health::all_containers(pod).find(is_program);
    let Some(chosen) = failed_program.or(any_failed).or(any_program) else { return (None, false) };

    let is_running = chosen.state.as_ref().is_some_and(|state| state.running.is_some());
    let has_just_restarted =
        is_running && chosen.restart_count > 0 && pod_health::is_in_crash_loop(pod, crate::clock::now());
    (Some(chosen.name.clone()), has_just_restarted)
}
