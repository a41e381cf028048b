use std::sync::Arc;

use crds::v1alpha1::{HotkeyReservation, Miner, Validator};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube_runtime::events::Reporter;
use kube_runtime::watcher::Event;
use serde_json::{Value, json};
use sidecar_metagraph::SubxtConnect;

use super::*;
use crate::cluster::caches::Cached;
use crate::cluster::dry_run::DryRuns;
use crate::cluster::events::Recorder;
use crate::cluster::hotkeys::Hotkeys;
use crate::cluster::stores::{Guarded, Stores};
use crate::cluster::throttle::{RECONCILE_INTERVAL, Throttle};
use crate::cluster::triggers::Triggers;
use crate::context::NetworkVersion;
use crate::fixtures::api_server::ApiServer;
use crate::fixtures::{GENESIS, hotkey, key, network, validator, watched};
use crate::model::labels;
use crate::model::workload::WorkloadKey;
use crate::probes::chains::Chains;
use crate::probes::registries::Registries;
use crate::probes::sidecars::{Sidecars, poll};
use crate::resources::pod::DefaultImage;
use crate::rollout::disruptions::Disruptions;
use crate::rollout::ended_pods::EndedPods;
use crate::telemetry::metrics::Metrics;
use crate::workload::hold::Renewals;

mod holds;
mod imported;
mod ports;
mod reapplied;
mod registration;
mod released;
mod subnets;
mod tags;

const VALIDATOR: &str = "/apis/mycelium.network/v1alpha1/namespaces/default/validators/v1";
const OTHER: &str = "/apis/mycelium.network/v1alpha1/namespaces/default/validators/other";
const POD: &str = "/api/v1/namespaces/default/pods/validator-v1";
const SECRET: &str = "/api/v1/namespaces/default/secrets/v1-hotkey";

/// A cluster with the Network `default`, and an operator that has not reconciled anything yet.
struct World {
    server: Arc<ApiServer>,
    ctx: Arc<Context>,
}

impl World {
    fn new() -> Self {
        let (server, client) = ApiServer::start();
        let stores =
            Stores { networks: watched(vec![network()]), validators: watched(Vec::new()), miners: watched(Vec::new()) };
        let reporter = Reporter { controller: "test".into(), instance: None };
        let ctx = Context {
            chains: Arc::new(Chains::new(Arc::new(SubxtConnect), Arc::new(|_, _| {}))),
            sidecars: Arc::new(Sidecars::new(Arc::new(poll), Arc::new(|_| {}))),
            gateways: <_>::default(),
            axons: Arc::default(),
            registries: Registries::new(
                client.clone(),
                Arc::new(|_, _| unreachable!("no node has updates")),
                Arc::default(),
            ),
            endpoints: <_>::default(),
            recorder: Recorder::new(client.clone(), reporter),
            client,
            stores,
            caches: Arc::default(),
            hotkeys: Hotkeys::default(),
            ended_pods: EndedPods::default(),
            renewals: Renewals::default(),
            reconcile_throttle: Throttle::default(),
            file_throttle: Throttle::default(),
            triggers: Arc::new(Triggers::default()),
            metrics: Metrics::new(),
            dry_runs: DryRuns::default(),
            disruptions: Disruptions::default(),
            leases: crate::probes::leases::Leases::default(),
            default_image: DefaultImage { name: "example/sidecar:1".into(), pull_secrets: Vec::new() },
            default_endpoints: Vec::new(),
            versions: parking_lot::Mutex::default(),
        };
        let version = NetworkVersion {
            file: "c1".into(),
            file_of_miners: "c1".into(),
            namespaces: [("default".to_owned(), Ok(()))].into(),
            generation: None,
        };
        ctx.set_network_version("default", version);
        Self { server, ctx: Arc::new(ctx) }
    }

    fn with_secret(self) -> Self {
        self.put_secret("v1-hotkey", 1);
        self
    }

    fn put_secret(&self, name: &str, number: u8) {
        let file = format!(r#"{{"ss58Address": "{}"}}"#, hotkey(number));
        let encoded = k8s_openapi::ByteString(file.into_bytes());
        let secret = json!({ "metadata": { "name": name }, "data": { "hotkey": encoded } });
        self.server.put(&format!("/api/v1/namespaces/default/secrets/{name}"), secret);
    }

    /// Deletes the Secret and clears the cached hotkey, as if the cache entry had expired.
    fn remove_secret(&self) {
        self.server.remove(SECRET);
        self.ctx.hotkeys.forget(&key());
    }

    /// Fills a cache from the server, as a watch does.
    fn sync_cache<K: Cached>(&self, plural: &str) {
        let objects = self.server.all(&format!("/{plural}/")).into_iter();
        let ours = |object: &Value| object["metadata"]["labels"]["app.kubernetes.io/managed-by"] == "mycelium";
        let objects = objects.filter(ours).map(|object| Event::InitApply(serde_json::from_value(object).unwrap()));
        let events = [Event::Init].into_iter().chain(objects).chain([Event::InitDone]);
        events.for_each(|event| K::cache(&self.ctx.caches).handle(&event, |_| {}));
    }

    fn sync_caches(&self) {
        self.sync_cache::<Pod>("pods");
        self.sync_cache::<PersistentVolumeClaim>("persistentvolumeclaims");
        self.sync_cache::<ConfigMap>("configmaps");
        self.sync_cache::<Service>("services");
        self.sync_cache::<ServiceAccount>("serviceaccounts");
        self.sync_cache::<Role>("roles");
        self.sync_cache::<RoleBinding>("rolebindings");
        self.sync_cache::<PodDisruptionBudget>("poddisruptionbudgets");
        self.sync_cache::<NetworkPolicy>("networkpolicies");
        self.sync_cache::<HotkeyReservation>("hotkeyreservations");
    }

    /// Reconciles the workload once, and returns the writes other than Events.
    async fn reconcile(&self, workload: &Value) -> Vec<String> {
        self.sync_caches();
        let workload: Guarded<Validator> = serde_json::from_value(workload.clone()).unwrap();
        self.ctx.stores.validators.handle(&kube_runtime::watcher::Event::Apply(workload.clone()), |_| {});
        reconcile(&workload, &self.ctx).await.unwrap();
        let mut writes = self.server.take_writes();
        writes.retain(|write| !write.contains("/events"));
        writes
    }

    async fn settle(&self) {
        self.settle_at(VALIDATOR).await;
    }

    fn stored(&self) -> Value {
        self.server.get(VALIDATOR).unwrap()
    }

    fn condition(&self, type_: &str) -> (String, String) {
        let workload = self.stored();
        let conditions = workload["status"]["conditions"].as_array().unwrap();
        let found = conditions.iter().find(|condition| condition["type"] == type_).unwrap();
        (found["status"].as_str().unwrap().into(), found["reason"].as_str().unwrap().into())
    }
}

fn written(change: impl FnOnce(&mut Value)) -> Value {
    let mut written = Value::Null;
    validator(|value| {
        change(value);
        written = value.clone();
    });
    written
}

#[tokio::test]
async fn a_validator_is_reserved_then_made_and_then_left_alone() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    let reservation = format!(
        "/apis/mycelium.network/v1alpha1/hotkeyreservations/{}",
        crate::resources::reservation::name(GENESIS, Some(sidecar_util::NetUid(1)), &hotkey(1))
    );

    let (finalizer, reserve) = (format!("PATCH {VALIDATOR}"), format!("POST {RESERVATIONS}"));
    assert_eq!(world.reconcile(&world.stored()).await, [finalizer, reserve]);
    let mut made = world.reconcile(&world.stored()).await;
    // These are written concurrently.
    made[1..6].sort();
    assert_eq!(
        made,
        [
            "PATCH /apis/networking.k8s.io/v1/namespaces/default/networkpolicies/validator-v1",
            "PATCH /api/v1/namespaces/default/services/validator-v1",
            "POST /api/v1/namespaces/default/persistentvolumeclaims",
            "POST /api/v1/namespaces/default/serviceaccounts",
            "POST /apis/coordination.k8s.io/v1/namespaces/default/leases",
            "POST /apis/rbac.authorization.k8s.io/v1/namespaces/default/roles",
            "POST /apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings",
            "POST /api/v1/namespaces/default/pods",
        ]
    );
    assert!(world.server.get(&reservation).is_some());

    assert_eq!(world.reconcile(&world.stored()).await, [format!("PATCH {VALIDATOR}/status")]);
    assert_eq!(
        world.reconcile(&world.stored()).await,
        Vec::<String>::new(),
        "a reconcile that finds no difference writes nothing"
    );
}

#[tokio::test]
async fn a_validator_that_is_deleted_before_its_finalizer_gets_nothing() {
    let world = World::new().with_secret();
    let workload: Guarded<Validator> = serde_json::from_value(written(|_| {})).unwrap();
    reconcile(&workload, &world.ctx).await.unwrap_err();
    assert_eq!(world.server.take_writes(), [format!("PATCH {VALIDATOR}")]);
}

#[tokio::test]
async fn role_binding_and_pod_wait_for_the_role() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.server.refuse("POST /apis/rbac.authorization.k8s.io/v1/namespaces/default/roles", 503, "busy");
    // The first reconcile only reserves the hotkey.
    world.reconcile(&world.stored()).await;
    let workload: Guarded<Validator> = serde_json::from_value(world.stored()).unwrap();
    reconcile(&workload, &world.ctx).await.unwrap_err();
    let writes = world.server.take_writes();
    assert!(writes.iter().any(|write| write.contains("/roles")), "{writes:?}");
    assert!(!writes.iter().any(|write| write.contains("/rolebindings") || write == PODS), "{writes:?}");
}

#[tokio::test]
async fn a_service_that_somebody_changed_or_deleted_is_put_back() {
    let service = "/api/v1/namespaces/default/services/validator-v1";
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    let made = world.server.get(service).unwrap();
    let mut changed = made.clone();
    changed["spec"]["ports"][0]["port"] = json!(1);
    world.server.put(service, changed);
    assert_eq!(world.reconcile(&world.stored()).await, [format!("PATCH {service}")]);
    assert_eq!(world.server.get(service).unwrap()["spec"]["ports"], made["spec"]["ports"]);
}

#[tokio::test]
async fn without_its_secret_a_validator_gets_no_pod_but_a_condition() {
    let world = World::new();
    world.server.put(VALIDATOR, written(|_| {}));
    let made = world.reconcile(&world.stored()).await;
    assert_eq!(made, [format!("PATCH {VALIDATOR}"), format!("PATCH {VALIDATOR}/status")]);
    assert_eq!(world.condition("InvalidSpec"), ("True".into(), "SecretNotFound".into()));
    assert_eq!(world.reconcile(&world.stored()).await, Vec::<String>::new());
}

#[tokio::test]
async fn a_hotkey_that_another_runs_is_refused_by_name() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    let mut other = written(|value| {
        value["metadata"]["uid"] = json!("other-uid");
        value["metadata"]["name"] = json!("other");
    });
    other["metadata"]["finalizers"] = json!([labels::FINALIZER]);
    world.server.put(OTHER, other.clone());
    world.reconcile(&other).await;
    world.reconcile(&world.stored()).await;
    assert_eq!(world.condition("HotkeyReserved"), ("False".into(), "HotkeyInUse".into()));
    let message = world.stored()["status"]["conditions"].to_string();
    assert!(message.contains("in use by Validator default/other"), "{message}");
    assert!(world.server.get(POD).is_none());
}

#[tokio::test]
async fn only_the_key_takes_a_hotkey_and_only_from_a_workload_that_has_never_proved_it() {
    let with_secret = json!({ "secretSeed": format!("0x{}", "01".repeat(32)) }).to_string();
    let address = sidecar_metagraph::keys::public_hotkey(with_secret.as_bytes()).unwrap();
    let public = json!({ "ss58Address": address }).to_string();
    for (earlier_file, holder_file, file, takes) in [
        (&public, &public, &with_secret, true),
        (&public, &public, &public, false),
        (&with_secret, &with_secret, &with_secret, false),
        (&with_secret, &public, &with_secret, false),
    ] {
        let world = World::new();
        let put = |name: &str, file: &str| {
            let secret =
                json!({ "metadata": { "name": name }, "data": { "hotkey": k8s_openapi::ByteString(file.into()) } });
            world.server.put(&format!("/api/v1/namespaces/default/secrets/{name}"), secret);
        };
        let mut holder = other();
        holder["spec"]["hotkeySecretRef"]["name"] = json!("holder");
        world.server.put(OTHER, holder);
        for file in [earlier_file, holder_file] {
            put("holder", file);
            world
                .ctx
                .hotkeys
                .forget(&crate::model::workload::WorkloadKey { name: "other".into(), ..crate::fixtures::key() });
            world.settle_at(OTHER).await;
        }
        let other = serde_json::from_value(world.server.get(OTHER).unwrap()).unwrap();
        crate::fixtures::add_to(&world.ctx.stores.validators, other);
        put("v1-hotkey", file);
        world.server.put(VALIDATOR, written(|_| {}));
        world.settle().await;
        world.settle_at(OTHER).await;
        let held = world.server.get("/api/v1/namespaces/default/pods/validator-other");
        let keeps_pod = held.is_some_and(|pod| pod["metadata"]["deletionTimestamp"].is_null());
        assert_eq!((world.server.get(POD).is_some(), keeps_pod), (takes, !takes), "{holder_file} {file}");
    }
}

#[tokio::test]
async fn a_deleted_validator_frees_its_hotkey_after_its_pod_is_gone() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    let mut deleted = world.stored();
    deleted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    assert_eq!(world.reconcile(&deleted).await, [format!("PATCH {VALIDATOR}/status"), format!("DELETE {POD}")]);
    assert_eq!(world.condition("Ready"), ("False".into(), "Deleting".into()));
    let last = world.reconcile(&deleted).await;
    assert_eq!(last, [format!("DELETE {}", reservation()), format!("PATCH {VALIDATOR}")]);
}

const PODS: &str = "POST /api/v1/namespaces/default/pods";

#[tokio::test]
async fn an_edit_that_the_api_server_refuses_leaves_the_running_pod_up() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    let edit = |image: &str| {
        let mut workload = world.stored();
        workload["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image);
        world.server.put(VALIDATOR, workload);
    };
    let message = "Pod \"validator-v1-check\" is invalid: spec.containers[0].volumeMounts[0].name: Not found: \"dta\"";
    world.server.refuse(&format!("{PODS}?dryRun"), 422, message);
    edit("example/validator:2");
    let writes = world.reconcile(&world.stored()).await;
    assert_eq!(writes, [format!("{PODS}?dryRun"), format!("PATCH {VALIDATOR}/status")]);
    assert!(world.server.get(POD).is_some());
    assert_eq!(world.condition("UpToDate"), ("False".into(), "RejectedByApiServer".into()));
    assert!(world.stored()["status"].to_string().contains("Not found"));
    assert_eq!(
        world.reconcile(&world.stored()).await,
        Vec::<String>::new(),
        "the same pod is not checked in every reconcile"
    );

    world.server.refuse(&format!("{PODS}?dryRun"), 200, "");
    edit("example/validator:3");
    let writes = world.reconcile(&world.stored()).await;
    assert_eq!(writes[..2], [format!("{PODS}?dryRun"), format!("DELETE {POD}")]);
    assert!(world.reconcile(&world.stored()).await.contains(&PODS.to_owned()));
}

#[tokio::test]
async fn a_webhook_that_is_down_reaches_the_status_and_an_event() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.server.refuse(PODS, 500, "Internal error occurred: failed calling webhook \"pods.example\": no endpoints");
    // Each reconcile tries to create the pod again.
    for _ in 0..5 {
        world.reconcile(&world.stored()).await;
    }
    assert_eq!(world.condition("Ready"), ("False".into(), "RejectedByApiServer".into()));
    assert!(json!(world.server.all("/events/")).to_string().contains("failed calling webhook"));

    world.server.refuse(PODS, 200, "");
    world.settle().await;
    assert!(world.server.get(POD).is_some());
}

#[tokio::test]
async fn the_objects_for_wallet_and_state_are_made_once() {
    let world = World::new().with_secret();
    let workload = written(|value| (value["spec"]["wallet"], value["spec"]["state"]) = (json!({}), json!({})));
    world.server.put(VALIDATOR, workload);
    world.settle().await;
    let pod = world.server.get(POD).unwrap();
    let sources = pod["spec"]["containers"][0]["envFrom"].as_array().unwrap();
    let config_maps =
        sources.iter().map(|source| format!("configmaps/{}", source["configMapRef"]["name"].as_str().unwrap()));
    for object in config_maps.chain(["persistentvolumeclaims/data-validator-v1".into()]) {
        assert!(world.server.get(&format!("/api/v1/namespaces/default/{object}")).is_some(), "{object}");
    }
    assert_eq!(world.stored()["status"]["wallet"], json!({ "mode": "Sidecar" }));
    assert_eq!(world.reconcile(&world.stored()).await, Vec::<String>::new());
}

#[tokio::test]
async fn a_full_quota_refuses_only_pods_that_do_not_fit_without_the_running_one() {
    let check = async |memory: &str, amounts: &str| {
        let world = World::new().with_secret();
        let with = |memory: &str, image: &str| {
            let container =
                json!({ "name": "main", "image": image, "resources": { "requests": { "memory": memory } } });
            move |value: &mut Value| value["spec"]["template"]["spec"]["containers"] = json!([container])
        };
        world.server.put(VALIDATOR, written(with("1Gi", "a:1")));
        world.settle().await;
        world.server.refuse(
            &format!("{PODS}?dryRun"),
            403,
            &format!("pods \"a\" is forbidden: exceeded quota: q, {amounts}"),
        );
        let edited = written(with(memory, "a:2"));
        let mut workload = world.stored();
        workload["spec"] = edited["spec"].clone();
        world.reconcile(&workload).await.contains(&format!("DELETE {POD}"))
    };
    // The sidecar requests 64Mi.
    let memory =
        |mib| format!("requested: requests.memory={mib}Mi, used: requests.memory=1088Mi, limited: requests.memory=2Gi");
    assert!(check("1984Mi", &memory(2048)).await);
    assert!(!check("1985Mi", &memory(2049)).await);
    assert!(check("8Gi", "requested: pods=1, used: pods=1, limited: pods=1").await, "memory is not in this quota");
    assert!(!check("1Gi", "requested: pods=1, used: pods=2, limited: pods=1").await, "the quota was lowered");
}

const OTHER_POD: &str = "/api/v1/namespaces/default/pods/validator-other";

/// Returns a second Validator with its own hotkey.
fn other() -> Value {
    written(|value| {
        value["metadata"]["name"] = json!("other");
        value["metadata"]["uid"] = json!("other-uid");
        value["spec"]["hotkeySecretRef"]["name"] = json!("other-hotkey");
    })
}

impl World {
    fn set_ready(&self, pod: &str) {
        let mut object = self.server.get(pod).unwrap();
        let ready = json!({ "type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z" });
        object["status"] = json!({ "phase": "Running", "conditions": [ready] });
        self.server.put(pod, object);
    }

    /// Reconciles a workload until the operator stops writing.
    async fn settle_at(&self, path: &str) {
        for _ in 0..10 {
            if self.reconcile(&self.server.get(path).unwrap()).await.is_empty() {
                return;
            }
        }
        panic!("the operator writes in every reconcile");
    }
}

#[tokio::test]
async fn two_validators_that_are_edited_together_restart_one_after_the_other() {
    let world = World::new().with_secret();
    world.put_secret("other-hotkey", 2);
    for (path, workload, pod) in [(VALIDATOR, written(|_| {}), POD), (OTHER, other(), OTHER_POD)] {
        world.server.put(path, workload);
        world.settle_at(path).await;
        world.set_ready(pod);
        world.settle_at(path).await;
        let mut edited = world.server.get(path).unwrap();
        edited["spec"]["template"]["spec"]["containers"][0]["image"] = json!("example/validator:2");
        world.server.put(path, edited);
    }
    assert!(world.reconcile(&world.stored()).await.contains(&format!("DELETE {POD}")));
    let writes = world.reconcile(&world.server.get(OTHER).unwrap()).await;
    assert_eq!(writes, [format!("{PODS}?dryRun"), format!("PATCH {OTHER}/status")]);
    let waits = world.server.get(OTHER).unwrap()["status"].clone();
    assert_eq!(waits["pod"]["pending"], "OneAtATime");
    assert!(waits["conditions"].to_string().contains("the pod of Validator default/v1 is restarting"), "{waits}");

    world.settle_at(VALIDATOR).await;
    world.set_ready(POD);
    world.settle_at(VALIDATOR).await;
    assert!(world.reconcile(&world.server.get(OTHER).unwrap()).await.contains(&format!("DELETE {OTHER_POD}")));
}

const RESERVATIONS: &str = "/apis/mycelium.network/v1alpha1/hotkeyreservations";

fn reservation() -> String {
    format!(
        "{RESERVATIONS}/{}",
        crate::resources::reservation::name(GENESIS, Some(sidecar_util::NetUid(1)), &hotkey(1))
    )
}

/// Marks the Validator `v1` as deleted, applies `change` to it, and returns it.
fn deleted(world: &World, change: impl FnOnce(&mut Value)) -> Value {
    let mut workload = world.stored();
    workload["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    change(&mut workload);
    world.server.put(VALIDATOR, workload.clone());
    workload
}

#[tokio::test]
async fn a_validator_goes_whoever_set_its_finalizer_and_whatever_its_spec_says() {
    let check = async |change: fn(&mut Value)| {
        let world = World::new().with_secret();
        world.server.put(VALIDATOR, written(|_| {}));
        world.settle().await;
        let workload = deleted(&world, change);
        world.reconcile(&workload).await;
        world.reconcile(&workload).await;
        assert!(world.server.get(POD).is_none());
        assert!(world.server.get(&reservation()).is_none());
        assert!(
            !world.stored()["metadata"]["finalizers"].to_string().contains(labels::FINALIZER),
            "{}",
            world.stored()
        );
    };
    check(|_| {}).await;
    check(|workload| workload["metadata"]["finalizers"] = json!(["example.com/other", labels::FINALIZER])).await;
    check(|workload| workload["spec"] = json!({ "from": "a later version" })).await;
}

#[tokio::test]
async fn a_validator_goes_after_the_crd_of_reservations_is_gone() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    world.server.refuse(&format!("GET {RESERVATIONS}"), 404, "404 page not found");
    let workload = deleted(&world, |_| {});
    world.reconcile(&workload).await;
    world.reconcile(&workload).await;
    assert_eq!(world.stored()["metadata"]["finalizers"], json!([]));
}

#[tokio::test]
async fn a_restored_validator_takes_its_hotkey_back_from_the_one_it_replaces() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    let restored = || written(|value| value["metadata"]["uid"] = json!("restored-uid"));
    world.server.put(VALIDATOR, restored());
    world.reconcile(&world.stored()).await;
    assert_eq!(world.condition("HotkeyReserved").0, "False", "the old pod still runs");

    world.server.remove(POD);
    world.settle().await;
    assert_eq!(world.condition("HotkeyReserved").0, "True");
    assert_eq!(world.server.get(&reservation()).unwrap()["spec"]["holder"]["uid"], "restored-uid");
}

#[tokio::test(start_paused = true)]
async fn hotkey_of_a_validator_without_finalizer_is_free_after_its_pod_is_gone() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    let gone = serde_json::from_value(world.stored()).unwrap();
    world.ctx.stores.validators.handle(&Event::Delete(gone), |_| {});
    world.server.remove(VALIDATOR);
    let search = || async {
        world.sync_caches();
        // The first search runs immediately, and the next one only minutes later.
        let _ = tokio::time::timeout(Duration::from_millis(200), finalize::release_abandoned(&world.ctx)).await;
        world.server.get(&reservation())
    };
    assert!(search().await.is_some(), "the pod still runs");
    world.server.remove(POD);
    assert_eq!(search().await, None);
}

#[tokio::test]
async fn a_missing_secret_takes_nothing_from_a_running_validator() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    let (_, reason) = world.condition("HotkeyReserved");
    world.remove_secret();
    world.settle().await;
    assert_eq!(world.condition("InvalidSpec"), ("True".into(), "SecretNotFound".into()));
    assert_eq!(world.condition("HotkeyReserved"), ("True".into(), reason));
    assert!(world.server.get(POD).is_some());
}

#[tokio::test]
async fn a_validator_without_a_secret_stays_a_member_of_its_group() {
    let (world, path) = (World::new().with_secret(), "/apis/mycelium.network/v1alpha1/networks/default");
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    world.remove_secret();
    world.settle().await;

    let mut network = serde_json::to_value(network()).unwrap();
    network["status"] =
        json!({ "group": { "clusterId": "g", "bootstrapMember": hotkey(1).to_string(), "bootstrapped": true } });
    world.server.put(path, network.clone());
    let workload: Validator = serde_json::from_value(world.stored()).unwrap();
    let stores = Stores { validators: watched(vec![workload]), ..world.ctx.stores.clone() };
    let world = World { ctx: Arc::new(Context { stores, ..Arc::into_inner(world.ctx).unwrap() }), ..world };
    crate::network::reconcile(&serde_json::from_value(network).unwrap(), &world.ctx).await.unwrap();
    let members = world.server.get(path).unwrap()["status"]["group"]["members"].clone();
    assert_eq!(members[0]["hotkey"], hotkey(1).to_string(), "{members}");
}

#[tokio::test]
async fn a_volume_that_cannot_grow_does_not_cost_the_pod() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    let claims = "PATCH /api/v1/namespaces/default/persistentvolumeclaims";
    world.server.refuse(claims, 403, "only dynamically provisioned pvc can be resized");
    let mut workload = world.stored();
    workload["spec"]["storage"]["size"] = json!("2Gi");
    world.server.put(VALIDATOR, workload);
    world.server.remove(POD);
    assert!(world.reconcile(&world.stored()).await.contains(&PODS.to_owned()));
    world.reconcile(&world.stored()).await;
    assert_eq!(world.condition("UpToDate"), ("False".into(), "RejectedByApiServer".into()));
}

#[tokio::test]
async fn a_service_of_somebody_else_is_not_taken_over() {
    let service = "/api/v1/namespaces/default/services/validator-v1";
    let world = World::new().with_secret();
    let owner =
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "web-uid", "controller": true });
    let theirs = json!({ "metadata": { "name": "validator-v1", "ownerReferences": [owner] }, "spec": { "ports": [{ "port": 80 }] } });
    world.server.put(service, theirs.clone());
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    assert_eq!(world.server.get(service).unwrap()["spec"], theirs["spec"]);
    let status = world.stored()["status"].to_string();
    assert!(status.contains("Service default/validator-v1 belongs to Deployment web"), "{status}");
}

#[tokio::test]
async fn a_namespace_that_refuses_the_file_stops_only_its_own_workloads_and_they_say_why() {
    let world = World::new().with_secret();
    let networks = "/apis/mycelium.network/v1alpha1/networks/default";
    world.server.put(networks, serde_json::to_value(network()).unwrap());
    let workload = |namespace: &str| -> Validator {
        serde_json::from_value(written(|value| value["metadata"]["namespace"] = json!(namespace))).unwrap()
    };
    let validators = watched(vec![workload("a"), workload("default")]);
    let stores = Stores { validators, ..world.ctx.stores.clone() };
    let world = World { ctx: Arc::new(Context { stores, ..Arc::into_inner(world.ctx).unwrap() }), ..world };
    world.sync_caches();
    world.server.refuse("PATCH /api/v1/namespaces/a/configmaps", 403, "exceeded quota: count/configmaps=0");
    let guarded = serde_json::from_value(world.server.get(networks).unwrap()).unwrap();
    assert!(crate::network::reconcile(&guarded, &world.ctx).await.is_err(), "it is tried again");
    let version =
        |namespace: &str| world.ctx.config_version("default", &WorkloadKey { namespace: namespace.into(), ..key() });
    assert!(version("default").unwrap().is_ok());
    assert!(version("a").unwrap().unwrap_err().contains("exceeded quota"));

    let secret = world.server.get(SECRET).unwrap();
    world.server.put("/api/v1/namespaces/a/secrets/v1-hotkey", secret);
    let path = "/apis/mycelium.network/v1alpha1/namespaces/a/validators/v1";
    world.server.put(path, serde_json::to_value(workload("a")).unwrap());
    world.settle_at(path).await;
    let status = world.server.get(path).unwrap()["status"].to_string();
    assert!(status.contains("exceeded quota"), "{status}");
}

#[tokio::test]
async fn the_file_of_a_network_leaves_a_namespace_with_the_last_workload() {
    let world = World::new();
    let networks = "/apis/mycelium.network/v1alpha1/networks/default";
    world.server.put(networks, serde_json::to_value(network()).unwrap());
    let left = crate::resources::config_map::config_map(&network(), "left", String::new());
    let path = "/api/v1/namespaces/left/configmaps/mycelium-default";
    world.server.put(path, serde_json::to_value(left).unwrap());
    world.sync_caches();
    let guarded = serde_json::from_value(world.server.get(networks).unwrap()).unwrap();
    crate::network::reconcile(&guarded, &world.ctx).await.unwrap();
    assert!(world.server.get(path).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_group_is_written_at_once_only_where_validators_are() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    let miner: Miner =
        serde_json::from_value(written(|value| value["metadata"]["namespace"] = json!("miners"))).unwrap();
    let validator: Validator = serde_json::from_value(world.stored()).unwrap();
    let (validators, miners) = (watched(vec![validator]), watched(vec![miner]));
    let stores = Stores { validators, miners, ..world.ctx.stores.clone() };
    let world = World { ctx: Arc::new(Context { stores, ..Arc::into_inner(world.ctx).unwrap() }), ..world };
    world.sync_caches();
    let reconcile = async |voters: u32| {
        let mut network = serde_json::to_value(network()).unwrap();
        network["spec"]["group"]["voters"] = json!(voters);
        network["status"] =
            json!({ "group": { "clusterId": "g", "bootstrapMember": hotkey(1).to_string(), "bootstrapped": true } });
        tokio::time::sleep(RECONCILE_INTERVAL).await;
        world.sync_caches();
        world.server.take_writes();
        crate::network::reconcile(&serde_json::from_value(network).unwrap(), &world.ctx).await.unwrap();
        let mut writes = world.server.take_writes();
        writes.retain(|write| write.contains("configmaps"));
        writes
    };
    let of = |namespace: &str| format!("PATCH /api/v1/namespaces/{namespace}/configmaps/mycelium-default");
    assert_eq!(reconcile(3).await, [of("default"), of("miners")]);
    assert_eq!(reconcile(5).await, [of("default")]);
    world.server.remove("/api/v1/namespaces/miners/configmaps/mycelium-default");
    assert_eq!(reconcile(5).await, [of("miners")], "a deleted file is put back");
}

#[tokio::test]
async fn a_new_operator_changes_nothing() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    world.set_ready(POD);
    let mut pod = world.server.get(POD).unwrap();
    pod["status"]["podIP"] = json!("10.0.0.1");
    world.server.put(POD, pod);
    world.settle().await;
    let mut workload = world.stored();
    workload["status"]["group"] =
        json!({ "role": "leader", "nodeId": "1", "term": 1, "appliedIndex": 1, "restoredIndex": 0 });
    world.server.put(VALIDATOR, workload);
    let World { server, ctx } = World::new();
    drop(server);
    let client = world.ctx.client.clone();
    let world = World { ctx: Arc::new(Context { client, ..Arc::into_inner(ctx).unwrap() }), ..world };
    assert_eq!(world.reconcile(&world.stored()).await, Vec::<String>::new());
}

#[tokio::test]
async fn a_pod_that_ends_again_and_again_is_replaced_less_often() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    let end = || {
        let mut pod = world.server.get(POD).unwrap();
        pod["status"] = json!({ "phase": "Failed" });
        world.server.put(POD, pod);
    };
    end();
    assert!(
        world.reconcile(&world.stored()).await.contains(&format!("DELETE {POD}")),
        "an evicted pod is replaced at once"
    );
    world.settle().await;
    end();
    assert!(!world.reconcile(&world.stored()).await.contains(&format!("DELETE {POD}")));
}

const CLAIM: &str = "/api/v1/namespaces/default/persistentvolumeclaims/state-validator-v1";

impl World {
    /// Adds a Validator with a ready pod.
    async fn with_running_validator(self) -> Self {
        self.server.put(VALIDATOR, written(|_| {}));
        self.settle().await;
        self.set_ready(POD);
        self.settle().await;
        self
    }

    /// Edits the Validator `v1` to use another hotkey.
    fn ask_for(&self, number: u8) {
        let name = format!("hotkey-{number}");
        self.put_secret(&name, number);
        let mut workload = self.stored();
        workload["spec"]["hotkeySecretRef"]["name"] = json!(name);
        workload["metadata"]["generation"] = json!(workload["metadata"]["generation"].as_i64().unwrap() + 1);
        self.server.put(VALIDATOR, workload);
    }

    /// Returns the name of the PVC that the pod mounts.
    fn mounted(&self) -> String {
        let pod: Pod = serde_json::from_value(self.server.get(POD).unwrap()).unwrap();
        crate::resources::claim::mounted(&pod).unwrap().to_owned()
    }

    /// Returns the hotkey in a PVC's label.
    fn hotkey_of(&self, claim: &str) -> Value {
        let claim = self.server.get(&format!("/api/v1/namespaces/default/persistentvolumeclaims/{claim}")).unwrap();
        claim["metadata"]["labels"][labels::HOTKEY].clone()
    }

    /// Returns the hotkeys that a workload has reserved.
    fn reserved(&self, uid: &str) -> Vec<String> {
        let mut held = self.server.all(RESERVATIONS);
        held.retain(|held| held["spec"]["holder"]["uid"] == uid);
        held.iter().map(|held| held["spec"]["hotkey"].as_str().unwrap().to_owned()).collect()
    }
}

#[tokio::test]
async fn another_hotkey_has_a_volume_of_its_own_and_the_old_one_finds_its_volume_again() {
    let world = World::new().with_secret().with_running_validator().await;
    assert_eq!(world.hotkey_of("state-validator-v1"), hotkey(1).to_string());
    world.ask_for(2);
    let reserve = format!("POST {RESERVATIONS}");
    let writes = world.reconcile(&world.stored()).await;
    assert_eq!(writes[..2], [format!("{PODS}?dryRun"), reserve], "the new hotkey is reserved first");
    let writes = world.reconcile(&world.stored()).await;
    assert_eq!(world.condition("HotkeyReserved").0, "True");
    assert_eq!(writes[0], format!("DELETE {POD}"), "{writes:?}");
    assert_eq!(world.reserved("validator-uid").len(), 2, "the old hotkey is not free before its pod is gone");
    assert_eq!(world.stored()["status"]["hotkey"], hotkey(1).to_string());
    world.settle().await;
    assert_eq!(world.reserved("validator-uid"), [hotkey(2).to_string()]);
    assert_eq!(world.stored()["status"]["hotkey"], hotkey(2).to_string());
    let second = world.mounted();
    assert_eq!(world.hotkey_of(&second), hotkey(2).to_string());
    assert_eq!(world.hotkey_of("state-validator-v1"), hotkey(1).to_string());

    world.ask_for(1);
    world.settle().await;
    assert_eq!(world.mounted(), "state-validator-v1");
    world.ask_for(2);
    world.settle().await;
    assert_eq!(world.mounted(), second);
}

#[tokio::test]
async fn old_hotkey_stays_reserved_while_a_pod_runs_on_another_replica() {
    let world = World::new().with_secret();
    world
        .server
        .put(VALIDATOR, written(|value| value["metadata"]["annotations"] = json!({ labels::ACTIVE_REPLICA: "1" })));
    world.settle().await;
    world.set_ready(POD);
    world.settle().await;
    assert_ne!(world.mounted(), "state-validator-v1");

    world.ask_for(2);
    world.reconcile(&world.stored()).await;
    assert!(world.server.get(POD).is_some());
    assert!(world.reserved("validator-uid").contains(&hotkey(1).to_string()));
    world.settle().await;
    assert_eq!(world.reserved("validator-uid"), [hotkey(2).to_string()]);
}

#[tokio::test]
async fn a_new_validator_of_the_same_name_gets_no_volume_of_another_hotkey() {
    let world = World::new().with_secret().with_running_validator().await;
    let workload = deleted(&world, |_| {});
    for _ in 0..2 {
        world.reconcile(&workload).await;
    }
    world.server.put(VALIDATOR, written(|value| value["metadata"]["uid"] = json!("second-uid")));
    world.ask_for(2);
    world.settle().await;
    assert_eq!(world.hotkey_of(&world.mounted()), hotkey(2).to_string());
    assert_eq!(world.hotkey_of("state-validator-v1"), hotkey(1).to_string());
}

#[tokio::test]
async fn a_hotkey_that_another_workload_runs_does_not_cost_the_running_pod() {
    let world = World::new().with_secret().with_running_validator().await;
    world.put_secret("other-hotkey", 2);
    world.server.put(OTHER, other());
    world.settle_at(OTHER).await;
    let pod = world.server.get(POD).unwrap();
    world.ask_for(2);
    world.settle().await;
    assert_eq!(world.server.get(POD).unwrap()["metadata"]["uid"], pod["metadata"]["uid"]);
    assert_eq!(world.condition("HotkeyReserved").0, "True", "it is about the pod's hotkey");
    assert_eq!(world.condition("UpToDate"), ("False".into(), "HotkeyInUse".into()));
    assert_eq!(world.stored()["status"]["hotkey"], hotkey(1).to_string());
    assert_eq!(world.reserved("validator-uid"), [hotkey(1).to_string()]);
}

#[tokio::test(start_paused = true)]
async fn a_validator_leaves_its_group_with_the_old_hotkey_unless_the_edit_is_taken_back() {
    let world = World::new().with_secret().with_running_validator().await;
    world.put_secret("other-hotkey", 3);
    // The other Validator is still starting, so `v1` has to wait.
    world.server.put(OTHER, other());
    world.settle_at(OTHER).await;
    let path = "/apis/mycelium.network/v1alpha1/networks/default";
    let mut with_group = serde_json::to_value(network()).unwrap();
    with_group["status"] =
        json!({ "group": { "clusterId": "g", "bootstrapMember": hotkey(1).to_string(), "bootstrapped": true } });
    world.server.put(path, with_group);
    let member = async || {
        // Reconciles of a Network are throttled.
        tokio::time::advance(Duration::from_secs(1)).await;
        let guarded = serde_json::from_value(world.server.get(path).unwrap()).unwrap();
        crate::network::reconcile(&guarded, &world.ctx).await.unwrap();
        let group = world.server.get(path).unwrap()["status"]["group"].clone();
        let members = group["members"].as_array().unwrap().iter();
        members
            .filter(|member| member["name"] == "default/v1")
            .map(|member| member["hotkey"].clone())
            .collect::<Value>()
    };
    assert_eq!(member().await, json!([hotkey(1).to_string()]));
    world.ask_for(2);
    world.settle().await;
    assert_eq!(world.stored()["status"]["pod"]["pending"], "OneAtATime");
    assert_eq!(member().await, json!([hotkey(2).to_string()]));
    world.ask_for(1);
    world.settle().await;
    assert_eq!(member().await, json!([hotkey(1).to_string()]));
    assert_eq!(world.reserved("validator-uid"), [hotkey(1).to_string()]);
}

#[tokio::test]
async fn a_volume_without_a_label_stays_with_the_hotkey_that_the_status_names() {
    let world = World::new().with_secret().with_running_validator().await;
    let mut claim = world.server.get(CLAIM).unwrap();
    claim["metadata"]["labels"].as_object_mut().unwrap().remove(labels::HOTKEY);
    world.server.put(CLAIM, claim);
    // When the Validator is resumed, only its status still records the old hotkey.
    let mut workload = world.stored();
    workload["spec"]["suspend"] = json!(true);
    world.server.put(VALIDATOR, workload);
    world.ask_for(2);
    world.settle().await;
    let mut workload = world.stored();
    workload["spec"]["suspend"] = json!(false);
    world.server.put(VALIDATOR, workload);
    world.settle().await;
    assert_ne!(world.mounted(), "state-validator-v1");
    assert_eq!(world.hotkey_of("state-validator-v1"), hotkey(1).to_string());
}

#[tokio::test]
async fn a_restored_history_counts_and_that_of_an_earlier_workload_does_not() {
    for (owner, revision) in [(None, 7), (Some("of an earlier node"), 1)] {
        let world = World::new().with_secret().with_running_validator().await;
        let path = "/api/v1/namespaces/default/configmaps/validator-v1-last-good";
        let mut record = world.server.get(path).unwrap();
        let history = &mut record["data"]["history.v2.json"];
        *history = json!(history.as_str().unwrap().replace(r#""number":1"#, r#""number":7"#));
        match owner {
            Some(uid) => {
                for owner in record["metadata"]["ownerReferences"].as_array_mut().unwrap() {
                    owner["uid"] = json!(uid);
                }
            }
            None => record["metadata"]["ownerReferences"] = json!([]),
        }
        world.server.put(path, record);
        world.settle().await;
        assert_eq!(world.stored()["status"]["revision"], revision);
    }
}

#[tokio::test]
async fn the_last_working_pod_of_the_old_hotkey_does_not_return() {
    let world = World::new().with_secret().with_running_validator().await;
    let record = "/api/v1/namespaces/default/configmaps/validator-v1-last-good";
    assert!(world.server.get(record).is_some());
    world.ask_for(2);
    world.settle().await;
    let second = world.mounted();
    let mut pod = world.server.get(POD).unwrap();
    let unready = json!({ "type": "Ready", "status": "False", "lastTransitionTime": "2026-01-01T00:00:00Z" });
    pod["status"] = json!({ "phase": "Running", "conditions": [unready] });
    world.server.put(POD, pod);
    world.settle().await;
    assert_eq!(world.mounted(), second);
}

#[tokio::test]
async fn volumes_of_all_hotkeys_are_kept_if_the_validator_says_so_in_the_end() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|value| value["spec"]["storage"] = json!({ "retention": "Delete" })));
    world.settle().await;
    world.ask_for(2);
    world.settle().await;
    let owners = |claim: &Value| claim["metadata"]["ownerReferences"].as_array().map_or(0, Vec::len);
    let all = || world.server.all("/persistentvolumeclaims/").iter().map(owners).collect::<Vec<_>>();
    assert_eq!(all(), [1, 1]);
    let workload = deleted(&world, |workload| workload["spec"]["storage"]["retention"] = json!("Retain"));
    for _ in 0..2 {
        world.reconcile(&workload).await;
    }
    assert_eq!(all(), [0, 0]);
}
