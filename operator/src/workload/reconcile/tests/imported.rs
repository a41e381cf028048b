//! Tests manifests from `kubectl mycelium import`.

use super::*;

const CLAIM: &str = "/api/v1/namespaces/default/persistentvolumeclaims/validator-v1-volumes";
const STATE_CLAIM: &str = "/api/v1/namespaces/default/persistentvolumeclaims/data-validator-v1";
const GATE: &str = "/api/v1/namespaces/default/configmaps/validator-v1-state-restored";

fn imported(change: impl FnOnce(&mut Value)) -> Value {
    written(|workload| {
        workload["metadata"]["annotations"] = json!({ "mycelium.network/volumes-size": "50Gi" });
        workload["spec"]["state"] = json!({ "path": "/data" });
        workload["spec"]["template"]["spec"]["volumes"] = json!([
            { "name": "volumes", "persistentVolumeClaim": { "claimName": "validator-v1-volumes" } },
            { "name": "first-start", "configMap": { "name": "validator-v1-state-restored" } },
        ]);
        change(workload);
    })
}

#[tokio::test]
async fn volumes_get_a_claim_that_outlives_the_validator() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, imported(|workload| workload["spec"]["storage"] = json!({ "retention": "Delete" })));
    world.settle().await;
    let claim = world.server.get(CLAIM).unwrap();
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "50Gi");
    assert!(claim["metadata"]["ownerReferences"].is_null());

    let mut larger = world.stored();
    larger["metadata"]["annotations"]["mycelium.network/volumes-size"] = json!("60Gi");
    world.server.put(VALIDATOR, larger);
    world.settle().await;
    assert_eq!(world.server.get(CLAIM).unwrap()["spec"]["resources"]["requests"]["storage"], "60Gi");
}

#[tokio::test]
async fn claim_from_an_earlier_manifest_is_protected_from_pruning() {
    for is_suspended in [false, true] {
        let world = World::new().with_secret();
        let spec = json!({ "accessModes": ["ReadWriteMany"], "resources": { "requests": { "storage": "1Gi" } } });
        let applied = json!({ "kubectl.kubernetes.io/last-applied-configuration": "{}" });
        let metadata = json!({ "name": "validator-v1-volumes", "namespace": "default", "annotations": applied });
        world.server.put(CLAIM, json!({ "metadata": metadata, "spec": spec }));
        let earlier = imported(|workload| {
            workload["metadata"]["annotations"] = json!({});
            workload["spec"]["suspend"] = json!(is_suspended);
        });
        world.server.put(VALIDATOR, earlier);
        world.settle().await;

        let claim = world.server.get(CLAIM).unwrap();
        assert_eq!(claim["spec"], spec);
        let expected = json!({
            "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
            "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
            "helm.sh/resource-policy": "keep",
            "kustomize.toolkit.fluxcd.io/prune": "disabled",
        });
        assert_eq!(claim["metadata"]["annotations"], expected);
    }
}

#[tokio::test]
async fn only_a_validator_that_has_never_run_waits_for_its_data() {
    for (has_run, is_migrating, starts) in [(false, false, false), (true, false, true), (true, true, false)] {
        let world = World::new().with_secret();
        let workload = imported(|workload| {
            if is_migrating {
                workload["metadata"]["annotations"][labels::FIRST_START] = json!("true");
            }
        });
        world.server.put(VALIDATOR, workload);
        world.settle().await;
        assert!(world.server.get(POD).is_some());
        if has_run {
            let mut claim = world.server.get(STATE_CLAIM).unwrap();
            claim["metadata"]["annotations"][labels::MACHINE] = json!("server");
            world.server.put(STATE_CLAIM, claim);
        }
        world.settle().await;
        assert_eq!(world.server.get(GATE).is_some(), starts, "has run: {has_run}, is migrating: {is_migrating}");
    }
}

#[tokio::test]
async fn validator_without_state_waits_again_if_its_imported_volume_is_gone() {
    for has_kept_volume in [true, false] {
        let world = World::new().with_secret();
        if has_kept_volume {
            let metadata = json!({
                "name": "validator-v1-volumes", "namespace": "default", "creationTimestamp": "2020-01-01T00:00:00Z",
            });
            world.server.put(CLAIM, json!({ "metadata": metadata }));
        }
        let workload = imported(|workload| {
            workload["metadata"]["creationTimestamp"] = json!("2021-01-01T00:00:00Z");
            workload["spec"]["state"] = Value::Null;
        });
        world.server.put(VALIDATOR, workload);
        world.settle().await;

        // An earlier Validator with this name has used the sidecar's volume.
        let path = "/api/v1/namespaces/default/persistentvolumeclaims/state-validator-v1";
        let mut claim = world.server.get(path).unwrap();
        claim["metadata"]["annotations"][labels::MACHINE] = json!("server");
        world.server.put(path, claim);
        world.settle().await;
        assert_eq!(world.server.get(GATE).is_some(), has_kept_volume);
    }
}
