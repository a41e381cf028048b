//! Tests edits whose new pod the API server accepts only after the old pod is gone, or not at all.

use anyhow::{Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::networks::OwnNetwork;
use crate::world::{PATIENCE, World, condition_of};

#[test]
#[ignore = "needs a cluster"]
fn edit_passes_a_full_quota_and_a_refused_one_leaves_the_working_pod() -> Result<()> {
    let world = World::at_rest()?;
    let network = OwnNetwork::new(&world, "edits")?;
    let namespace = network.namespace.name();
    let get = |kind: &str, name: &str| world.kubectl.json(&["--namespace", namespace, "get", kind, name]);
    let apply = |object: &Value| world.kubectl.apply(object.to_string().as_bytes());
    let metadata = json!({ "name": "one", "namespace": namespace });
    apply(
        &json!({ "apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata, "spec": { "hard": { "pods": "1" } } }),
    )?;
    let mut node = Value::Null;
    network.create("v", 78, |created| node = created.clone())?;
    let first = wait_until(PATIENCE, "the first pod", || get("pod", "validator-v"))?;

    node["spec"]["template"]["metadata"] = json!({ "annotations": { "checksum/config": "2" } });
    node["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({ "limits": { "memory": "200Mi" } });
    apply(&node)?;
    let until_replaced = |old: &Value| {
        wait_until(PATIENCE, "the next pod", || {
            let pod = get("pod", "validator-v")?;
            ensure!(pod["metadata"]["uid"] != old["metadata"]["uid"], "the old pod still runs");
            ensure!(pod["metadata"]["annotations"]["checksum/config"] == "2", "{}", pod["metadata"]);
            Ok(pod)
        })
    };
    let second = until_replaced(&first)?;
    wait_until(2 * PATIENCE, "the pod to be proven", || get("configmap", "validator-v-last-good"))?;

    node["spec"]["template"]["spec"]["serviceAccountName"] = json!("typo");
    apply(&node)?;
    let is_refused_and_signs = || {
        let node = get("validator", "v")?;
        ensure!(condition_of(&node, "UpToDate")?.2.contains("typo"), "{}", node["status"]["conditions"]);
        ensure!(condition_of(&node, "Signing")?.0 == "True", "{}", node["status"]["conditions"]);
        Ok(())
    };
    wait_until(PATIENCE, "the refusal", is_refused_and_signs)?;
    world.run(&["--namespace", namespace, "delete", "pod", "validator-v"])?;
    until_replaced(&second)?;
    wait_until(PATIENCE, "the last working pod to sign", is_refused_and_signs)
}
