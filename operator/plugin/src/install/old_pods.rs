//! Finds the validators and miners whose pod or sidecar is too old for this release.
//!
//! Helm's version does not show them, because an upgrade changes neither a pod's layout, nor a pinned sidecar image, nor
//! the rollback record of a suspended validator.

use anyhow::Result;
use crds::v1alpha1::GROUP;
use crds::v1alpha1::restore::WORKING_POD;
use crds::v1alpha1::support::{OLDEST, is_pod_too_old, is_version_too_old};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::check::Check;
use crate::cluster::kubectl::{Kubectl, List};
use crate::cluster::workload::Workload;

const NAME: &str = "old pods";
const MANAGED: [&str; 2] = ["--all-namespaces", "--selector=app.kubernetes.io/managed-by=mycelium"];

/// Returns a failed check for each validator or miner that is too old, with the commands that fix it.
pub(super) fn checks(kubectl: &Kubectl) -> Result<Vec<Check>> {
    let definition = format!("customresourcedefinition/validators.{GROUP}");
    if kubectl.find::<serde_json::Value>(&definition)?.is_none() {
        return Ok(Vec::new());
    }
    let pods: List<Pod> = kubectl.get(&[&["pods"], &MANAGED[..]].concat())?;
    let records: List<ConfigMap> = kubectl.get(&[&["configmaps"], &MANAGED[..]].concat())?;
    let mut checks = Vec::new();
    for workload in Workload::list(kubectl, true)? {
        if let Some(problem) = problem(&workload, &pods.items, &records.items) {
            checks.push(Check::failed(NAME, format!("{} in {} {problem}", workload.reference(), workload.namespace())));
        }
    }
    if !checks.is_empty() {
        let order = "if the installed version is older than 0.3.0, install 0.3.0 first. \
            After each fix, wait until `kubectl mycelium status -A` shows new weights and no trial";
        checks.push(Check::warning(NAME, order));
    }
    Ok(checks)
}

fn problem(workload: &Workload, pods: &[Pod], records: &[ConfigMap]) -> Option<String> {
    let target = format!("{} -n {}", workload.reference(), workload.namespace());
    if workload.status.sidecar.as_ref().is_some_and(|sidecar| is_version_too_old(&sidecar.version)) {
        let unpin = r#"--type=merge -p '{"spec":{"sidecar":{"image":null}}}'"#;
        let fix = if workload.spec["sidecar"]["image"].is_string() {
            format!("run `kubectl patch {target} {unpin}`")
        } else {
            let network = format!("networks.{GROUP}/{}", workload.network());
            format!("wait for its upgrade. If its Network sets sidecar.image, run `kubectl patch {network} {unpin}`")
        };
        return Some(format!("runs a sidecar from before {OLDEST}: {fix}"));
    }

    let name = workload.object_name();
    let is_named = |meta: &ObjectMeta, name: &str| {
        meta.namespace.as_deref() == Some(workload.namespace()) && meta.name.as_deref() == Some(name)
    };
    if pods.iter().any(|pod| is_named(&pod.metadata, &name) && is_pod_too_old(pod)) {
        return Some(format!(
            "has a pod from before {OLDEST}: run `kubectl mycelium restart {target}`. \
             If a change was rolled back, correct it or remove it from the spec first"
        ));
    }

    let record = records.iter().find(|record| is_named(&record.metadata, &workload.history_name()))?;
    let recorded: Pod = serde_json::from_str(record.data.as_ref()?.get(WORKING_POD)?).ok()?;
    if !is_pod_too_old(&recorded) {
        return None;
    }
    let fix = if workload.is_suspended() {
        format!(
            "remove spec.suspend, with `kubectl edit {target}` or in your manifest. \
             If its hotkey runs elsewhere, back it up and delete it instead"
        )
    } else {
        "wait until it has passed its trial with a newer sidecar".into()
    };
    Some(format!("could return to a sidecar from before {OLDEST}: {fix}"))
}
