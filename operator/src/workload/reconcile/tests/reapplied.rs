//! Tests a Validator that is deleted and applied again while its volumes stay.

use super::holds::RECORD;
use super::*;
use crate::resources::pod::config_map_names;

const CORE: &str = "/api/v1/namespaces/default";
const HISTORY: &str = "/api/v1/namespaces/default/configmaps/validator-v1-last-good";

impl World {
    /// Returns a cluster with a working Validator that has `spec.state`.
    async fn with_state(change: impl FnOnce(&mut Value)) -> Self {
        let world = Self::new().with_secret();
        world.server.put(VALIDATOR, written(with_state));
        world.edit(change);
        world.settle().await;
        world.set_ready(POD);
        world.settle().await;
        world
    }

    /// Deletes the Validator in the foreground: its objects go before the finalizer runs.
    async fn delete(&self) {
        let workload = deleted(self, |_| {});
        self.server.remove(VALIDATOR);
        self.collect_garbage();
        self.server.put(VALIDATOR, workload.clone());
        if self.server.get(POD).is_some() {
            self.reconcile(&workload).await;
        }
        self.reconcile(&workload).await;
        self.server.remove(VALIDATOR);
        self.collect_garbage();
    }

    fn collect_garbage(&self) {
        let alive = self.server.select(|_, object| Some(object["metadata"]["uid"].clone()));
        for (path, object) in self.server.all_with_paths("/namespaces/") {
            let owners = object["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
            if !owners.is_empty() && owners.iter().all(|owner| !alive.contains(&owner["uid"])) {
                self.server.remove(&path);
            }
        }
    }

    async fn apply(&self, uid: &str, change: impl FnOnce(&mut Value)) {
        self.server.put(VALIDATOR, written(with_state));
        self.edit(|workload| workload["metadata"]["uid"] = json!(uid));
        self.edit(change);
        self.settle().await;
    }

    async fn undo(&self) {
        let mut pod = self.server.get(POD).unwrap();
        pod["metadata"]["annotations"][labels::UNDO] = json!(clock::now());
        self.server.put(POD, pod);
        self.settle().await;
    }

    fn image(&self) -> Value {
        self.server.get(POD).unwrap()["spec"]["containers"][0]["image"].take()
    }

    fn owners(&self, path: &str) -> Vec<Value> {
        let object = self.server.get(path).unwrap();
        object["metadata"]["ownerReferences"].as_array().unwrap().iter().map(|owner| owner["name"].clone()).collect()
    }
}

fn with_state(workload: &mut Value) {
    workload["spec"]["state"] = json!({ "path": "/data" });
}

fn with_new_image(workload: &mut Value) {
    workload["spec"]["template"]["spec"]["containers"][0]["image"] = json!("example/validator:2");
}

#[tokio::test]
async fn records_belong_to_the_workload_and_the_volumes_with_its_data() {
    let imported = json!([{ "name": "volumes", "persistentVolumeClaim": { "claimName": "validator-v1-volumes" } }]);
    for (state, volumes, claim) in [
        (json!({}), imported.clone(), "data-validator-v1"),
        (Value::Null, imported, "validator-v1-volumes"),
        (Value::Null, Value::Null, "state-validator-v1"),
    ] {
        let world = World::with_state(|workload| {
            workload["metadata"]["annotations"] = json!({ labels::VOLUMES_SIZE: "1Gi" });
            workload["spec"]["state"] = state;
            workload["spec"]["template"]["spec"]["volumes"] = volumes;
        })
        .await;
        world.release(HoldReason::BackingUp);
        world.settle().await;
        for path in [HISTORY, RECORD] {
            assert_eq!(world.owners(path), ["v1", claim]);
        }
    }
}

#[tokio::test]
async fn undone_edit_stays_undone_and_the_files_are_not_switched_again() {
    let world = World::with_state(|_| {}).await;
    world.server.remove(POD);
    world.edit(with_new_image);
    world.settle().await;
    world.undo().await;
    world.set_ready(POD);
    world.settle().await;
    world.server.remove(POD);
    world.settle().await;
    let pod = world.server.get(POD).unwrap();
    let status = world.stored()["status"].take();

    world.delete().await;
    world.apply("second", with_new_image).await;
    assert_eq!(world.image(), "example/validator:1");
    assert_eq!(world.server.get(POD).unwrap()["spec"], pod["spec"]);
    for field in ["revision", "history"] {
        assert_eq!(world.stored()["status"][field], status[field]);
    }
    assert_eq!(world.server.get(HISTORY).unwrap()["metadata"]["ownerReferences"][0]["uid"], "second");
}

#[tokio::test]
async fn other_template_is_on_trial_and_its_rollback_finds_every_config_map() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(with_state));
    world.edit(|workload| {
        let spec = &mut workload["spec"];
        spec["wallet"] = json!({ "name": "old" });
        spec["source"] = json!({ "repository": "https://example.com/subnet.git", "ref": "a".repeat(40) });
        spec["template"]["spec"]["containers"][0]["command"] = json!(["python", "validator.py"]);
        spec["template"]["spec"]["volumes"] =
            json!([{ "name": "first-start", "configMap": { "name": "validator-v1-state-restored" } }]);
    });
    let gate = json!({ "metadata": { "name": "validator-v1-state-restored", "namespace": "default" } });
    world.server.put(&format!("{CORE}/configmaps/validator-v1-state-restored"), gate);
    world.settle().await;
    world.set_ready(POD);
    world.settle().await;

    world.delete().await;
    world.apply("second", with_new_image).await;
    assert_eq!(world.image(), "example/validator:2");
    assert_eq!(world.stored()["status"]["phase"], json!(crds::v1alpha1::Phase::OnTrial));
    world.undo().await;
    assert_eq!(world.image(), "example/validator:1");

    let pod: Pod = serde_json::from_value(world.server.get(POD).unwrap()).unwrap();
    assert_eq!(pod.metadata.owner_references.unwrap()[0].uid, "second");
    let spec = pod.spec.unwrap();
    for part in ["-installer-", "-wallet-", "-chain", "-state-restored"] {
        let name = config_map_names(&spec).find(|name| name.contains(part)).unwrap();
        assert!(world.server.get(&format!("{CORE}/configmaps/{name}")).is_some(), "{name}");
    }
}

#[tokio::test]
async fn stored_pod_of_another_hotkey_is_forgotten_even_if_its_volume_has_the_same_name() {
    let world = World::with_state(|_| {}).await;
    world.delete().await;
    world.server.remove(&format!("{CORE}/persistentvolumeclaims/state-validator-v1"));
    world.put_secret("new-hotkey", 2);
    world.apply("second", |workload| workload["spec"]["hotkeySecretRef"]["name"] = json!("new-hotkey")).await;
    assert_eq!(world.mounted(), "state-validator-v1");

    world.undo().await;
    assert!(world.server.get(POD).unwrap().to_string().contains("new-hotkey"));
    world.edit(|workload| workload["spec"]["template"]["spec"]["containers"] = json!([]));
    world.server.remove(POD);
    world.settle().await;
    assert_eq!(world.kind_of_pod(), "none");
}

#[tokio::test]
async fn hold_lasts_as_long_as_the_volume() {
    let claim = format!("{CORE}/persistentvolumeclaims/data-validator-v1");
    for (field, value, pod) in [
        ("name", "data-validator-v1", "none"),
        ("uid", "new", "real"),
        ("deletionTimestamp", "2026-01-01T00:00:00Z", "real"),
    ] {
        let world = World::with_state(|_| {}).await;
        world.take(HoldReason::Restoring);
        world.settle().await;
        world.delete().await;
        // The garbage collector has not seen this change yet.
        let mut changed = world.server.get(&claim).unwrap();
        changed["metadata"][field] = json!(value);
        world.server.put(&claim, changed);

        world.apply("second", |_| {}).await;
        assert_eq!(world.kind_of_pod(), pod, "{field}");
        for path in [HISTORY, RECORD] {
            assert_eq!(world.server.get(path).is_some(), pod == "none", "{field}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn validator_that_had_switched_over_continues_on_the_same_volumes() {
    let switched = |workload: &mut Value| workload["metadata"]["annotations"][labels::ACTIVE_REPLICA] = json!("1");
    let world = World::with_state(switched).await;
    let volumes = || world.server.get(POD).unwrap()["spec"]["volumes"].take();
    let before = volumes();
    assert!(before.to_string().contains("data-validator-v1.1."), "{before}");
    world.delete().await;
    world.apply("second", |_| {}).await;
    assert_eq!(volumes(), before);
}

#[tokio::test]
async fn records_do_not_pass_to_other_volumes_when_the_data_is_deleted_first() {
    let world = World::with_state(|_| {}).await;
    world.take(HoldReason::MigrationReverted);
    world.settle().await;
    world.server.remove(&format!("{CORE}/persistentvolumeclaims/data-validator-v1"));
    world.settle().await;
    world.delete().await;
    assert!(world.server.get(HISTORY).is_none() && world.server.get(RECORD).is_none());
}
