//! `notify`: has the operator send a test notification, so that the test covers the operator's Secret, permissions and
//! network path to the receiver.

use std::process::ExitCode;

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Pod;

use crate::cluster::kubectl::{Kubectl, List};
use crate::output;

/// Send a test notification and a heartbeat.
///
/// Both are sent to the URLs configured in the operator's `mycelium-notifications` Secret.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  kubectl mycelium notify")]
pub(crate) struct Args {}

pub(crate) fn run(kubectl: &Kubectl) -> Result<ExitCode> {
    let selector = "--selector=app.kubernetes.io/name=mycelium,app.kubernetes.io/component=operator";
    let pods: List<Pod> =
        kubectl.get(&["pods", "--all-namespaces", selector, "--field-selector=status.phase=Running"])?;
    let pod = pods.items.into_iter().map(|pod| pod.metadata).find(|pod| pod.deletion_timestamp.is_none());
    let (namespace, name) = pod.and_then(|pod| pod.namespace.zip(pod.name)).context(
        "no operator is running in this cluster: install the chart, or select another cluster with --context",
    )?;
    let command = ["exec", &format!("pod/{name}"), "--", "mycelium-operator", "--test-notifications"];
    output::print(&(output::lines(&kubectl.in_namespace(&namespace).run(&command)?) + "\n"))?;
    Ok(ExitCode::SUCCESS)
}
