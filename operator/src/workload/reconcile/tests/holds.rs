//! Tests that the operator enforces and reports holds.

use crds::v1alpha1::hold::{self, EXPIRY, FILES_OF, HELD, Hold, Holds};
use crds::v1alpha1::problems::{self, Health};
use tokio::time::advance;

use super::*;
use crate::model::workload::WorkloadResource as _;
use crate::workload::step::Step;

pub(super) const RECORD: &str = "/api/v1/namespaces/default/configmaps/validator-v1-holds";
const GATE: &str = "/api/v1/namespaces/default/configmaps/validator-v1-state-restored";
const HISTORY: &str = "/api/v1/namespaces/default/configmaps/validator-v1-last-good";
const TEMPORARY_POD: &str = "/api/v1/namespaces/default/pods/files";
const WITHOUT_POD: [HoldReason; 4] =
    [HoldReason::Restoring, HoldReason::MigrationReverted, HoldReason::RestoreUnconfirmed, HoldReason::BackingUp];

pub(super) fn read(record: &Value) -> Holds {
    Holds::read(&serde_json::from_value(record["data"].clone()).unwrap()).unwrap()
}

impl World {
    pub(super) fn record(&self) -> Holds {
        self.server.get(RECORD).as_ref().map_or_default(read)
    }

    /// Changes the record as the plugin does.
    fn change_record(&self, change: impl FnOnce(&mut Holds)) {
        let mut holds = self.record();
        change(&mut holds);
        let labels = json!({ "app.kubernetes.io/managed-by": "mycelium" });
        let new = json!({ "metadata": { "name": "validator-v1-holds", "namespace": "default", "labels": labels } });
        let mut record = self.server.get(RECORD).unwrap_or(new);
        record["data"] = json!(holds.to_data());
        self.server.put(RECORD, record);
    }

    /// Takes a hold from a machine whose clock is years behind.
    pub(super) fn take(&self, reason: HoldReason) {
        let since = "2020-01-01T00:00:00.5Z".parse().unwrap();
        self.change_record(|holds| holds.insert(Hold::new(reason, "id-1".into(), "alice@server".into(), since)));
    }

    pub(super) fn release(&self, reason: HoldReason) {
        self.change_record(|holds| holds.remove(reason));
    }

    /// Describes the pod as `none`, `real`, or the reason for which it is a placeholder.
    pub(super) fn kind_of_pod(&self) -> String {
        let Some(pod) = self.server.get(POD) else { return "none".into() };
        pod["metadata"]["annotations"][HELD].as_str().unwrap_or("real").into()
    }

    pub(super) fn edit(&self, change: impl FnOnce(&mut Value)) {
        let mut workload = self.stored();
        change(&mut workload);
        workload["metadata"]["generation"] = json!(workload["metadata"]["generation"].as_i64().unwrap() + 1);
        self.server.put(VALIDATOR, workload);
    }

    fn status(&self) -> WorkloadStatus {
        serde_json::from_value(self.stored()["status"].take()).unwrap()
    }

    async fn requeue_delay(&self) -> Duration {
        self.sync_caches();
        let workload: Guarded<Validator> = serde_json::from_value(self.stored()).unwrap();
        reconcile(&workload, &self.ctx).await.unwrap().unwrap()
    }
}

fn with_gate(workload: &mut Value) {
    let pod = &mut workload["spec"]["template"]["spec"];
    pod["volumes"] = json!([{ "name": "first-start", "configMap": { "name": "validator-v1-state-restored" } }]);
    pod["containers"][0]["volumeMounts"] = json!([{ "name": "first-start", "mountPath": "/gate" }]);
}

fn with_annotation(workload: &mut Value) {
    workload["metadata"]["annotations"] = json!({ labels::FIRST_START: "true" });
}

#[test]
fn sample_of_the_record_opens_and_is_written_the_same() {
    let sample = include_str!("../../../../../e2e/compatibility/unreleased/holds.v1.json");
    let holds = Holds::read(&[(hold::KEY.to_owned(), sample.to_owned())].into()).unwrap();
    assert!(holds.has_arrived);
    assert_eq!(holds.get(HoldReason::BackingUp).unwrap().renewals, 12);
    let waiting = holds.get(HoldReason::WaitingForData).unwrap();
    assert!(waiting.has_data && waiting.unfinished.contains("/scores"));
    assert_eq!(json!(holds), serde_json::from_str::<Value>(sample).unwrap());
}

#[tokio::test]
async fn hold_stops_the_pod_until_it_is_released() {
    for reason in WITHOUT_POD {
        let world = World::new().with_secret().with_running_validator().await;
        assert_eq!(world.condition("Held").0, "False");
        world.take(reason);
        world.settle().await;
        assert_eq!(world.kind_of_pod(), "none");

        let status = world.status();
        assert_eq!((status.holds[0].reason, &*status.holds[0].id), (reason, "id-1"));
        assert_eq!(json!(reason), reason.name());
        assert_eq!(world.condition("Held"), ("True".into(), reason.name().into()));
        assert_eq!(world.condition("Ready"), ("False".into(), reason.name().into()));
        let [problem] = &status.problems[..] else { panic!("{:?}", status.problems) };
        assert_eq!(problem.health, Health::Suspended, "the owner's clock does not count");
        for part in [reason.describe(), "alice@server since 2020-01-01T00:00:00Z", &reason.advice("validator/v1")] {
            assert!(problem.message.contains(part), "{}", problem.message);
        }

        world.release(reason);
        assert!(world.reconcile(&world.stored()).await.contains(&PODS.to_owned()));
        world.settle().await;
        assert_eq!((world.kind_of_pod(), world.status().holds), ("real".into(), Vec::new()));
    }
}

#[tokio::test]
async fn hold_stops_the_pod_of_an_invalid_spec() {
    for reason in [HoldReason::Restoring, HoldReason::RestoringStore] {
        let world = World::new().with_secret().with_running_validator().await;
        world.edit(|workload| workload["spec"]["template"]["spec"]["containers"] = json!([]));
        world.take(reason);
        world.settle().await;
        assert_eq!(world.kind_of_pod(), if reason.has_placeholder() { reason.name() } else { "none" });
        assert_eq!(world.status().holds.len(), 1);
    }
}

#[tokio::test]
async fn release_does_not_end_a_suspension() {
    let world = World::new().with_secret().with_running_validator().await;
    world.take(HoldReason::RestoringStore);
    world.edit(|workload| workload["spec"]["suspend"] = json!(true));
    world.settle().await;
    let reasons: Vec<String> = world.status().problems.into_iter().map(|problem| problem.reason).collect();
    assert_eq!(reasons, ["RestoringStore", "Suspended"]);
    world.release(HoldReason::RestoringStore);
    world.settle().await;
    assert_eq!(world.kind_of_pod(), "none");
}

#[tokio::test]
async fn hold_that_the_watch_has_not_delivered_yet_keeps_the_first_pod_from_starting() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.take(HoldReason::Restoring);
    for _ in 0..6 {
        let workload: Guarded<Validator> = serde_json::from_value(world.stored()).unwrap();
        reconcile(&workload, &world.ctx).await.unwrap();
    }
    assert!(!world.server.take_writes().contains(&PODS.to_owned()));
    assert_eq!(world.condition("Held").1, "Restoring");
}

#[tokio::test]
async fn unreadable_record_keeps_a_running_pod_but_creates_none() {
    for data in [json!({ hold::KEY: "{" }), json!({ "holds.v2.json": "{}" })] {
        let world = World::new().with_secret().with_running_validator().await;
        let pod = world.server.get(POD);
        world.change_record(|_| {});
        let mut record = world.server.get(RECORD).unwrap();
        record["data"] = data.clone();
        world.server.put(RECORD, record);
        world.edit(|workload| workload["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["new"]));
        world.settle().await;
        assert_eq!(world.server.get(POD), pod);
        assert_eq!(world.condition("Held"), ("Unknown".into(), "HoldsUnreadable".into()));
        assert!(world.status().problems.iter().any(|problem| problem.reason == "HoldsUnreadable"));

        world.server.remove(POD);
        world.settle().await;
        assert_eq!(world.condition("Ready"), ("False".into(), "HoldsUnreadable".into()));
        world.edit(|workload| workload["spec"]["template"]["spec"]["containers"] = json!([]));
        world.settle().await;
        assert_eq!(world.kind_of_pod(), "none");
        assert_eq!(world.server.get(RECORD).unwrap()["data"], data);
    }
}

#[tokio::test]
async fn manifest_waits_in_a_placeholder_until_its_data_has_arrived() {
    for (request, has_gate) in [(with_gate as fn(&mut Value), true), (with_annotation, false)] {
        let world = World::new().with_secret();
        world.server.put(VALIDATOR, written(request));
        world.settle().await;
        assert_eq!(world.kind_of_pod(), "WaitingForData");
        assert_eq!(world.status().holds[0].id, "");
        assert!(world.server.get(RECORD).is_none() && world.server.get(GATE).is_none());

        let held = world.server.get(POD).unwrap();
        let named = |list: &Value| -> Vec<Value> {
            list.as_array().unwrap().iter().filter(|one| one["name"] == "first-start").cloned().collect()
        };
        let [volume] = &named(&held["spec"]["volumes"])[..] else { panic!("{held}") };
        assert_eq!(volume["configMap"], json!({ "name": "mycelium-holds-this-pod" }));
        assert_eq!(named(&held["spec"]["containers"][0]["volumeMounts"]).len(), 1);

        world.change_record(|holds| holds.has_arrived = true);
        world.sync_caches();
        let workload = serde_json::from_value::<Validator>(world.stored()).unwrap().to_object();
        let observed = Box::pin(observe(&world.ctx, &workload)).await.unwrap();
        let steps = plan(&workload, &observed, &world.ctx.default_image, clock::now()).steps;
        assert!(matches!(steps.last(), Some(Step::RemovePod { force: true, .. })), "{steps:?}");
        world.settle().await;
        assert_eq!(world.kind_of_pod(), "real");
        assert_eq!(world.server.get(GATE).is_some(), has_gate);
        let hash = |pod: &Value| pod["metadata"]["annotations"][labels::SPEC_HASH].clone();
        assert_eq!(hash(&world.server.get(POD).unwrap()), hash(&held));
    }
}

#[tokio::test]
async fn gate_that_a_user_creates_ends_the_wait_but_that_of_an_earlier_workload_does_not() {
    let earlier = json!([{ "apiVersion": "v1", "kind": "Validator", "name": "v1", "uid": "earlier" }]);
    for (owners, starts) in [(Value::Null, true), (earlier, false)] {
        let world = World::new().with_secret();
        world.server.put(VALIDATOR, written(with_gate));
        world.settle().await;
        assert!(world.requeue_delay().await <= RECHECK_MAX);
        let metadata =
            json!({ "name": "validator-v1-state-restored", "namespace": "default", "ownerReferences": owners });
        world.server.put(GATE, json!({ "metadata": metadata }));
        world.settle().await;
        assert_eq!((world.kind_of_pod() == "real", world.record().has_arrived), (starts, starts));
    }
}

#[tokio::test]
async fn stored_wait_holds_a_validator_that_has_run() {
    let world = World::new().with_secret().with_running_validator().await;
    world.edit(with_annotation);
    world.take(HoldReason::WaitingForData);
    world.settle().await;
    assert_eq!(world.kind_of_pod(), "WaitingForData");
    assert!(!world.record().has_arrived);
}

#[tokio::test]
async fn placeholder_follows_edits_and_proves_nothing() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.take(HoldReason::RestoringStore);
    world.settle().await;
    world.edit(|workload| workload["spec"]["template"]["spec"]["containers"][0]["image"] = json!("example/other:1"));
    world.settle().await;
    assert_eq!(world.kind_of_pod(), "RestoringStore");

    world.set_ready(POD);
    let mut pod = world.server.get(POD).unwrap();
    assert_eq!(pod["spec"]["containers"][0]["image"], "example/other:1");
    assert_eq!(
        pod["spec"]["containers"][0]["envFrom"],
        json!([{ "configMapRef": { "name": "mycelium-holds-this-pod" } }])
    );
    assert!(!pod["spec"]["initContainers"].to_string().contains("mycelium-holds-this-pod"));
    pod["spec"]["nodeName"] = json!("server");
    pod["status"]["podIP"] = json!("127.0.0.1");
    world.server.put(POD, pod);
    world.settle().await;
    assert!(world.server.get(HISTORY).is_none());
    assert!(!json!(world.server.all("/persistentvolumeclaims/")).to_string().contains(labels::MACHINE));
}

#[tokio::test]
async fn validators_that_are_released_together_do_not_wait_for_each_other() {
    const OTHER_RECORD: &str = "/api/v1/namespaces/default/configmaps/validator-other-holds";
    let world = World::new().with_secret();
    world.put_secret("other-hotkey", 2);
    world.take(HoldReason::RestoringStore);
    let mut record = world.server.get(RECORD).unwrap();
    record["metadata"]["name"] = json!("validator-other-holds");
    world.server.put(OTHER_RECORD, record);
    let both = [(VALIDATOR, written(|_| {}), POD, RECORD), (OTHER, other(), OTHER_POD, OTHER_RECORD)];
    for (path, workload, ..) in &both {
        world.server.put(path, workload.clone());
        world.settle_at(path).await;
    }

    for (path, _, pod, record) in both {
        let mut released = world.server.get(record).unwrap();
        released["data"] = json!(Holds::default().to_data());
        world.server.put(record, released);
        assert!(world.reconcile(&world.server.get(path).unwrap()).await.contains(&format!("DELETE {pod}")));
        assert!(world.reconcile(&world.server.get(path).unwrap()).await.contains(&PODS.to_owned()));
        assert!(world.server.get(pod).unwrap()["metadata"]["annotations"][HELD].is_null());
    }
}

#[tokio::test]
async fn restore_fails_after_fifteen_minutes_and_other_holds_never_do() {
    for reason in WITHOUT_POD.into_iter().chain([HoldReason::WaitingForData, HoldReason::RestoringStore]) {
        let world = World::new().with_secret().with_running_validator().await;
        world.take(reason);
        world.settle().await;
        let status = world.status();
        let after = |minutes| status.holds[0].since.0 + Duration::from_mins(minutes);
        let health = |minutes| problems::health(&problems::rank(&status, true, after(minutes)));
        let is_restore = matches!(reason, HoldReason::Restoring | HoldReason::RestoringStore);
        assert_eq!((health(14), health(15) == Health::Failing), (Health::Suspended, is_restore), "{reason:?}");
        assert_eq!(status::holds::recheck(&status, after(14)), is_restore.then_some(Duration::from_mins(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn backup_that_renews_its_hold_keeps_it_for_hours_without_a_write() {
    let world = World::new().with_secret().with_running_validator().await;
    world.take(HoldReason::BackingUp);
    world.settle().await;
    for _ in 0..200 {
        advance(EXPIRY.mul_f64(0.9)).await;
        world.change_record(|holds| holds.holds[0].renewals += 1);
        assert_eq!(world.reconcile(&world.stored()).await, Vec::<String>::new());
    }
    assert_eq!(world.kind_of_pod(), "none");
}

#[tokio::test(start_paused = true)]
async fn killed_backup_loses_its_temporary_pod_and_then_its_hold() {
    for is_down in [false, true] {
        let world = World::new().with_secret().with_running_validator().await;
        let ready = json!([{ "type": "Ready", "status": "True" }]);
        let kube_node = json!({ "metadata": { "name": "server" }, "status": { "conditions": ready } });
        if !is_down {
            world.ctx.caches.kube_nodes.put(&serde_json::from_value(kube_node).unwrap());
        }
        world.take(HoldReason::BackingUp);
        world.settle().await;
        let labels = json!({ FILES_OF: "validator-v1" });
        // The finalizer keeps the pod terminating.
        let metadata = json!({ "name": "files", "namespace": "default", "labels": labels, "finalizers": ["test"] });
        world
            .server
            .put(TEMPORARY_POD, json!({ "metadata": metadata, "spec": { "nodeName": "server", "containers": [] } }));
        assert_eq!(world.requeue_delay().await, EXPIRY);

        advance(EXPIRY).await;
        assert_eq!(world.reconcile(&world.stored()).await, [format!("DELETE {TEMPORARY_POD}")]);
        let is_forced = world.reconcile(&world.stored()).await == [format!("DELETE {TEMPORARY_POD}")];
        assert_eq!(is_forced, is_down);
        assert!(world.requeue_delay().await <= RECHECK_MIN);
        assert_eq!((world.kind_of_pod(), world.record().holds.len()), ("none".into(), 1));

        world.server.remove(TEMPORARY_POD);
        world.settle().await;
        assert_eq!((world.kind_of_pod(), world.record().holds.len()), ("real".into(), 0));
    }
}

#[tokio::test(start_paused = true)]
async fn killed_backup_does_not_end_the_restore_that_follows_it() {
    let world = World::new().with_secret().with_running_validator().await;
    world.take(HoldReason::BackingUp);
    world.take(HoldReason::Restoring);
    world.settle().await;
    let metadata = json!({ "name": "files", "namespace": "default", "labels": { FILES_OF: "validator-v1" } });
    world.server.put(TEMPORARY_POD, json!({ "metadata": metadata, "spec": { "containers": [] } }));
    advance(EXPIRY).await;
    world.settle().await;
    assert!(world.record().get(HoldReason::BackingUp).is_none());
    assert!(world.server.get(TEMPORARY_POD).is_some());
}

#[tokio::test(start_paused = true)]
async fn neither_a_restart_nor_a_lagging_watch_ends_a_backup_early() {
    let mut world = World::new().with_secret().with_running_validator().await;
    world.take(HoldReason::BackingUp);
    world.settle().await;
    advance(EXPIRY).await;
    Arc::get_mut(&mut world.ctx).unwrap().renewals = Renewals::default();
    assert_eq!(world.requeue_delay().await, EXPIRY);

    advance(EXPIRY).await;
    world.change_record(|holds| holds.holds[0].renewals += 1);
    for _ in 0..3 {
        let workload: Guarded<Validator> = serde_json::from_value(world.stored()).unwrap();
        reconcile(&workload, &world.ctx).await.unwrap();
    }
    assert_eq!(world.record().holds.len(), 1);

    world.take(HoldReason::Restoring);
    world.settle().await;
    advance(Duration::from_hours(24)).await;
    world.settle().await;
    let reasons: Vec<HoldReason> = world.record().holds.iter().map(|hold| hold.reason).collect();
    assert_eq!(reasons, [HoldReason::Restoring], "only a backup's hold expires");
}

#[tokio::test]
async fn mark_of_stop_goes_with_the_suspension() {
    let world = World::new().with_secret().with_running_validator().await;
    let message = || world.status().condition("Suspended").unwrap().message.clone();
    world.edit(|workload| {
        workload["spec"]["suspend"] = json!(true);
        workload["metadata"]["annotations"] = json!({ labels::STOPPED: "true" });
    });
    world.settle().await;
    assert!(message().contains("`kubectl mycelium start validator/v1` resumes it"), "{}", message());

    for is_suspended in [false, true] {
        world.edit(|workload| workload["spec"]["suspend"] = json!(is_suspended));
        world.settle().await;
    }
    assert_eq!(world.stored()["metadata"]["annotations"], json!({}));
    assert!(message().contains("--force"), "{}", message());
}

#[tokio::test(start_paused = true)]
async fn shell_gets_the_next_pod_and_expires_apart_from_a_backup() {
    let world = World::new().with_secret().with_running_validator().await;
    world.take(HoldReason::ShellOpen);
    world.settle().await;
    let next_pod = "/api/v1/namespaces/default/configmaps/validator-v1-next-pod";
    let answer = world.server.get(next_pod).unwrap();
    let spec: Value = serde_json::from_str(answer["data"]["id-1"].as_str().unwrap()).unwrap();
    assert_eq!(spec["containers"][0]["image"], world.stored()["spec"]["template"]["spec"]["containers"][0]["image"]);

    let paths = [hold::SHELL_PURPOSE, "FleetBackup"].map(|purpose| {
        let (name, labels) = (purpose.to_lowercase(), json!({ FILES_OF: "validator-v1", hold::PURPOSE: purpose }));
        let path = format!("/api/v1/namespaces/default/pods/{name}");
        let metadata = json!({ "name": name, "namespace": "default", "labels": labels });
        world.server.put(&path, json!({ "metadata": metadata, "spec": { "containers": [] } }));
        path
    });
    advance(EXPIRY / 2).await;
    let backup = Hold::new(HoldReason::BackingUp, "id-2".into(), "bob@server".into(), jiff::Timestamp::UNIX_EPOCH);
    world.change_record(|holds| holds.insert(backup));
    world.settle().await;
    advance(EXPIRY / 2).await;
    world.settle().await;
    world.settle().await;
    assert_eq!(paths.map(|path| world.server.get(&path).is_some()), [false, true]);
    assert!(world.server.get(next_pod).is_none());
    assert_eq!(Vec::from_iter(world.record().holds.iter().map(|hold| hold.reason)), [HoldReason::BackingUp]);
}
