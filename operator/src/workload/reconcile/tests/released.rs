//! Tests that the operator takes over the objects that earlier releases have left in a cluster.

use crds::v1alpha1::hold::HELD;

use super::*;

const FIRST: &str = "/apis/mycelium.network/v1alpha1/namespaces/default/validators/first";
const FIRST_POD: &str = "/api/v1/namespaces/default/pods/validator-first";
const NEW_SIDECAR: &str = "example/sidecar:new";

/// Each sample, and whether its pod and sidecar are too old.
const SAMPLES: [(&str, bool); 3] = [
    (include_str!("../../../../../e2e/compatibility/b397633/cluster.json"), true),
    (include_str!("../../../../../e2e/compatibility/2f496c57/cluster.json"), true),
    (include_str!("../../../../../e2e/compatibility/70e15b6f/cluster.json"), false),
];

impl World {
    /// Returns a cluster with the objects of a sample, and an operator with a newer sidecar image.
    fn of_sample(sample: &str) -> Self {
        let mut world = Self::new();
        let ctx = Arc::get_mut(&mut world.ctx).unwrap();
        ctx.default_image.name = NEW_SIDECAR.into();
        ctx.default_endpoints = vec!["ws://mycelium-gateway.mycelium-system.svc:9944".into()];
        ctx.registries =
            Registries::new(ctx.client.clone(), Arc::new(|_, _| Box::pin(std::future::pending())), Arc::default());
        for object in serde_json::from_str::<Value>(sample).unwrap()["items"].as_array().unwrap() {
            if object["kind"] == "Network" {
                ctx.stores.networks = watched(vec![serde_json::from_value(object.clone()).unwrap()]);
            }
            world.server.put(&path(object), object.clone());
        }
        let file = json!({ "ss58Address": world.server.get(FIRST).unwrap()["status"]["hotkey"] }).to_string();
        let secret = json!({ "metadata": { "name": "hotkey" }, "data": { "hotkey": k8s_openapi::ByteString(file.into_bytes()) } });
        world.server.put("/api/v1/namespaces/default/secrets/hotkey", secret);
        world
    }

    fn uids(&self, plural: &str) -> Vec<Value> {
        self.server.all(plural).iter().map(|object| object["metadata"]["uid"].clone()).collect()
    }
}

fn path(object: &Value) -> String {
    let [version, kind, name] =
        [&object["apiVersion"], &object["kind"], &object["metadata"]["name"]].map(|text| text.as_str().unwrap());
    let root = if version == "v1" { "api" } else { "apis" };
    let namespace = if object["metadata"]["namespace"].is_null() { "" } else { "/namespaces/default" };
    format!("/{root}/{version}{namespace}/{}s/{name}", kind.to_lowercase())
}

#[tokio::test]
async fn a_released_validator_keeps_its_pod_volumes_lease_and_history() {
    for (sample, is_too_old) in SAMPLES {
        let world = World::of_sample(sample);
        let objects =
            || ["/pods/", "/persistentvolumeclaims/", "/leases/", RESERVATIONS].map(|plural| world.uids(plural));
        let (before, history) = (objects(), world.server.get(FIRST).unwrap()["status"]["history"].take());
        world.settle_at(FIRST).await;

        let status = world.server.get(FIRST).unwrap()["status"].take();
        assert_eq!(objects(), before);
        for (index, revision) in history.as_array().unwrap().iter().enumerate() {
            for field in ["revision", "change", "images", "result", "time"] {
                assert_eq!(status["history"][index][field], revision[field], "{status}");
            }
        }
        assert_eq!(status["problems"].to_string().contains("PodTooOld"), is_too_old, "{status}");
    }
}

#[tokio::test]
async fn a_recorded_pod_returns_with_its_code_but_never_with_an_unsupported_sidecar() {
    for (sample, is_too_old) in SAMPLES {
        let world = World::of_sample(sample);
        let before = world.server.get(FIRST_POD).unwrap()["spec"].take();
        // While the spec is invalid, a lost pod is created from its record.
        let mut validator = world.server.get(FIRST).unwrap();
        validator["spec"]["template"]["spec"]["containers"] = json!([]);
        world.server.put(FIRST, validator);
        world.server.remove(FIRST_POD);
        world.settle_at(FIRST).await;

        let after = world.server.get(FIRST_POD).unwrap()["spec"].take();
        assert_eq!(after["containers"][0]["image"], before["containers"][0]["image"]);
        let sidecar = if is_too_old { &json!(NEW_SIDECAR) } else { &before["initContainers"][0]["image"] };
        assert_eq!(after["initContainers"][0]["image"], *sidecar);
    }
}

/// Returns a cluster in which the plugin of 187c083b has left the Validator in the state with this name.
fn left_in(state: &str) -> World {
    let path = format!("{}/../e2e/compatibility/187c083b/holds/{state}.json", env!("CARGO_MANIFEST_DIR"));
    World::of_sample(&std::fs::read_to_string(path).unwrap())
}

#[tokio::test]
async fn validator_that_a_release_kept_from_running_does_not_start() {
    for (state, hold) in [
        ("waiting", Some(HoldReason::WaitingForData)),
        ("copy-interrupted", Some(HoldReason::WaitingForData)),
        ("copied", Some(HoldReason::WaitingForData)),
        ("backup-power-failure", None),
        ("restore-state-killed", None),
        ("restore-unconfirmed", Some(HoldReason::RestoreUnconfirmed)),
        ("restore-store-killed", Some(HoldReason::RestoringStore)),
        ("reverted", Some(HoldReason::MigrationReverted)),
    ] {
        let world = left_in(state);
        let gate = || world.server.get("/api/v1/namespaces/default/configmaps/validator-first-state-restored");
        let had_gate = gate().is_some();
        // The finalizer keeps the pod terminating.
        if let Some(mut pod) = world.server.get(FIRST_POD) {
            pod["metadata"]["finalizers"] = json!(["test"]);
            world.server.put(FIRST_POD, pod);
        }
        world.settle_at(FIRST).await;
        // The kubelet confirms the deletion of a pod that was waiting behind the gate.
        if let Some(pod) = world.server.get(FIRST_POD) {
            assert!(pod["metadata"]["deletionTimestamp"].is_string(), "{state}");
            assert_eq!(gate().is_some(), had_gate, "{state}");
            world.server.remove(FIRST_POD);
        }
        world.settle_at(FIRST).await;

        let status: WorkloadStatus = serde_json::from_value(world.server.get(FIRST).unwrap()["status"].take()).unwrap();
        assert_eq!(status.holds.iter().map(|hold| hold.reason).collect::<Vec<_>>(), Vec::from_iter(hold), "{state}");
        let held = world.server.get(FIRST_POD).map(|pod| pod["metadata"]["annotations"][HELD].clone());
        assert_eq!(held, hold.filter(|hold| hold.has_placeholder()).map(|hold| json!(hold)), "{state}");
    }
}

#[tokio::test]
async fn copies_of_a_release_are_remembered() {
    for (state, unfinished, has_data) in [("copy-interrupted", &["/scores"][..], false), ("copied", &[], true)] {
        let world = left_in(state);
        world.settle_at(FIRST).await;
        let record =
            holds::read(&world.server.get("/api/v1/namespaces/default/configmaps/validator-first-holds").unwrap());
        assert_eq!(Vec::from_iter(&record.holds[0].unfinished), unfinished);
        assert_eq!((record.holds[0].has_data, record.has_arrived), (has_data, false));
    }
}

#[tokio::test]
async fn imported_validator_that_a_release_started_keeps_its_pod_and_its_history_gains_an_owner() {
    let world = left_in("started");
    let pods = world.uids("/pods/");
    world.settle_at(FIRST).await;
    assert_eq!(world.uids("/pods/"), pods);
    assert!(world.server.get(FIRST_POD).unwrap()["metadata"]["deletionTimestamp"].is_null());
    let config_map =
        |suffix| world.server.get(&format!("/api/v1/namespaces/default/configmaps/validator-first-{suffix}"));
    let record = holds::read(&config_map("holds").unwrap());
    assert!(record.has_arrived && record.holds.is_empty());
    assert_eq!(config_map("last-good").unwrap()["metadata"]["ownerReferences"][1]["name"], "data-validator-first");
}
