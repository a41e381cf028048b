//! Runs the whole operator against an in-memory API server, on a simulated clock that jumps from event to event.
//!
//! The operator code is real, from its watches to its leader election Lease. The simulation injects faults around it:
//! operators are killed between any two requests, the API server rejects requests and loses responses, Kubernetes nodes
//! disappear, the chain stalls, and users edit everything. Each seed determines a schedule of such events. `SEED=n`
//! replays one schedule, and `make simulate SEEDS=n` runs n of them, starting at `TEST_SEED`.
//!
//! # Invariants
//! 1. Two pods never sign with the same hotkey on the same subnet.
//! 2. The operator deletes a working pod only if someone has changed the inputs that the pod was created from.
//! 3. Some time after the last event, all objects converge to the state that they would have had without any events.
//!    After that, the operator makes no more writes, even if it restarts.
//! 4. Once the status lists a hold, the operator creates no pod in which the subnet's code could start.

mod cluster;
mod endurance;
mod failover;
mod holds;
mod kube_nodes;
mod miners;
mod releases;
mod watchtower;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Parser as _;
use http::{Method, Request, Response, StatusCode};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::client::Body;
use kube::{Client, ResourceExt as _};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use sidecar_metagraph::fake::{FakeChain, neuron};
use sidecar_metagraph::keys::public_hotkey;
use sidecar_util::{NetUid, RAO_PER_TAO, Tao};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::args::Args;
use crate::clock::{self, SIMULATED_SINCE};
use crate::cluster::watches::Watches;
use crate::fixtures::api_server::{ApiServer, ResponseBody, failure, now, respond};
use crate::fixtures::{GENESIS, hotkey};
use crate::model::labels;
use crate::probes::registries::Answer;
use crate::resources::claim;
use crate::resources::settings::SETTINGS_FILE;
use crate::run::{Clients, operate};
use crate::telemetry::metrics::Metrics;
use cluster::{BROKEN, Cluster, change, is_download};

const WORKLOADS: &str = "/apis/mycelium.network/v1alpha1/namespaces/default";
const NETWORK: &str = "/apis/mycelium.network/v1alpha1/networks/default";
/// A Network whose subnet does not exist on the chain. Its pods run regardless.
const SECOND_NETWORK: &str = "/apis/mycelium.network/v1alpha1/networks/second";
/// Two endpoints of the first chain, and one of a chain that has the second subnet. Any other endpoint refuses
/// connections.
const CHAIN: &str = "ws://chain:9944";
const MIRROR: &str = "ws://mirror:9944";
const SECOND_CHAIN: &str = "ws://second:9944";
const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const CORE: &str = "/api/v1/namespaces/default";
/// The API server refuses pods with this image.
const FORBIDDEN: &str = "example/forbidden";
const BLOCK_TIME: Duration = Duration::from_secs(30);
/// Time allowed for convergence after the last event. It includes the 15 minutes after which the operator gives up on a
/// pod that does not start.
const CONVERGED_AFTER: Duration = Duration::from_mins(40);
/// How long to watch an idle operator. Every workload is resynced within this time.
const IDLE: Duration = Duration::from_mins(12);

/// The name, hotkey number and kind of each workload.
const FLEET: [(&str, u8, &str); 6] = [
    ("v1", 1, "Validator"),
    ("v2", 2, "Validator"),
    ("v3", 3, "Validator"),
    ("m1", 4, "Miner"),
    ("m2", 5, "Miner"),
    (ON_SECOND_SUBNET, 1, "Miner"),
];
const ON_SECOND_SUBNET: &str = "m3";
const KUBE_NODES: [&str; 3] = ["a", "b", "c"];

/// The probability of each fault that can hit a request.
#[derive(Clone, Copy, Default)]
struct Faults {
    refused: f64,
    lost: f64,
    killed: f64,
    /// Rejects the next write whose path ends with this suffix.
    refused_once: Option<&'static str>,
}

/// A source of random decisions.
struct Dice(Mutex<StdRng>);

impl Dice {
    fn new(seed: u64) -> Self {
        Self(Mutex::new(StdRng::seed_from_u64(seed)))
    }

    fn draw(&self, range: std::ops::Range<u64>) -> u64 {
        self.0.lock().random_range(range)
    }

    fn happens(&self, probability: f64) -> bool {
        self.0.lock().random_bool(probability)
    }

    fn pick<T: Copy>(&self, from: &[T]) -> T {
        *from.choose(&mut self.0.lock()).unwrap()
    }
}

struct World {
    server: Arc<ApiServer>,
    chain: FakeChain,
    second_chain: FakeChain,
    /// Whether the scenario produces blocks itself, instead of `keep_chain`.
    own_blocks: AtomicBool,
    /// Whether containers have logs, which the operator saves before a rollback.
    has_logs: AtomicBool,
    /// The registry's response for every repository, and the number of checks so far.
    registry: Mutex<(Option<Answer>, u32)>,
    start: Instant,
    /// Randomness for the schedule of events.
    events: Dice,
    /// Randomness for requests and Kubernetes nodes. It is separate because the order of requests can differ between
    /// two runs of a seed, while the events must not.
    chance: Dice,
    cluster: Mutex<Cluster>,
    faults: Mutex<Faults>,
    /// The default sidecar image of operators that start from this point on.
    sidecar_image: Mutex<&'static str>,
    /// The running operators, each with the token that kills it.
    operators: Mutex<BTreeMap<String, CancellationToken>>,
    /// The metrics of the operator that started last.
    metrics: Mutex<Option<Metrics>>,
    /// The inputs that each pod was created from, by pod UID. See `source`.
    made_from: Mutex<BTreeMap<String, Value>>,
    /// How many holds each workload has had, by its name.
    holds_taken: Mutex<BTreeMap<String, u32>>,
    last_event: Mutex<Instant>,
    trace: Mutex<Vec<String>>,
}

impl World {
    fn new(seed: u64) -> Arc<Self> {
        let stake = |number: u8| Tao::from_rao(u64::from(10 - number) * 1000 * RAO_PER_TAO);
        let neurons = FLEET.into_iter().filter(|(name, ..)| *name != ON_SECOND_SUBNET).map(|(_, number, _)| {
            let mut neuron = neuron(number.into(), hotkey(number), stake(number));
            neuron.last_update = 1;
            neuron
        });
        let chain = FakeChain::new(NetUid(1), neurons.collect());
        Arc::new(Self {
            server: ApiServer::start().0,
            chain: chain.with_genesis(GENESIS.parse().unwrap()).with_block_time(Some(BLOCK_TIME)),
            second_chain: FakeChain::new(NetUid(2), Vec::new()).with_genesis(GENESIS.parse().unwrap()),
            own_blocks: AtomicBool::default(),
            has_logs: AtomicBool::default(),
            registry: Mutex::default(),
            start: Instant::now(),
            events: Dice::new(seed),
            chance: Dice::new(seed),
            cluster: Mutex::default(),
            faults: Mutex::default(),
            sidecar_image: Mutex::new("example/sidecar:1"),
            operators: Mutex::default(),
            metrics: Mutex::default(),
            made_from: Mutex::default(),
            holds_taken: Mutex::default(),
            last_event: Mutex::new(Instant::now()),
            trace: Mutex::default(),
        })
    }

    fn log(&self, text: impl AsRef<str>) {
        self.trace.lock().push(format!("{:9.3} {}", self.start.elapsed().as_secs_f64(), text.as_ref()));
    }

    /// Runs an operator and restarts it whenever it exits, as Kubernetes does.
    async fn keep_operator(self: Arc<Self>, replica: &'static str) {
        for life in 0..u64::MAX {
            // A restarted container keeps the name of its pod.
            let identity = if self.chance.happens(0.5) { replica.to_owned() } else { format!("{replica}-{life}") };
            let image = *self.sidecar_image.lock();
            let args = ["operator", "--sidecar-image", image, "--identity", &identity, "--lease-namespace", "default"];
            let args = Args::parse_from(args);
            let (killed, stop) = (CancellationToken::new(), CancellationToken::new());
            self.operators.lock().insert(replica.into(), killed.clone());
            let chains = [(CHAIN, &self.chain), (MIRROR, &self.chain), (SECOND_CHAIN, &self.second_chain)];
            let clients = Clients {
                client: self.client(replica, &killed),
                watching: self.client(replica, &killed),
                connect: Arc::new(BTreeMap::from(chains.map(|(url, chain)| (url.to_owned(), chain.clone())))),
                check: {
                    let world = Arc::clone(&self);
                    Arc::new(move |_, _| {
                        let (answer, checks) = &mut *world.registry.lock();
                        *checks += 1;
                        Box::pin(std::future::ready(answer.clone().expect("the scenario has a registry")))
                    })
                },
                poll: {
                    let world = Arc::clone(&self);
                    Arc::new(move |address| {
                        let answer = world.cluster.lock().poll(address.ip());
                        Box::pin(async move { answer })
                    })
                },
            };
            self.log(format!("operator {replica} starts as {identity}"));
            let watches = Arc::new(Watches::default());
            let metrics = Metrics::new();
            *self.metrics.lock() = Some(metrics.clone());
            let ended = killed.run_until_cancelled(operate(&args, clients, metrics, watches, &stop)).await;
            self.log(format!("operator {replica} has ended: {ended:?}"));
            // Cut off any tasks that the operator left running from the API server.
            killed.cancel();
            stop.cancel();
            sleep(Duration::from_millis(self.chance.draw(200..10_000))).await;
        }
    }

    fn client(self: &Arc<Self>, operator: &'static str, killed: &CancellationToken) -> Client {
        let (world, killed) = (Arc::clone(self), killed.clone());
        let service = tower::service_fn(move |request| Arc::clone(&world).request(operator, killed.clone(), request));
        Client::new(service, "default")
    }

    /// Forwards an operator's request to the API server, injecting faults at random.
    async fn request(
        self: Arc<Self>,
        operator: &'static str,
        killed: CancellationToken,
        request: Request<Body>,
    ) -> Result<Response<ResponseBody>, std::io::Error> {
        let (parts, body) = request.into_parts();
        let body = body.collect_bytes().await.map_err(std::io::Error::other)?;
        let writes = parts.method != Method::GET;
        let text = format!("{operator} {} {}", parts.method, parts.uri.path());
        sleep(Duration::from_millis(self.chance.draw(1..20))).await;
        let Faults { mut refused, lost, killed: kills, refused_once } = *self.faults.lock();
        if writes && refused_once.is_some_and(|end| parts.uri.path().ends_with(end)) {
            self.faults.lock().refused_once = None;
            refused = 1.0;
        }
        if writes && self.chance.happens(kills) {
            self.log(format!("{text}: the operator is killed before"));
            killed.cancel();
        }
        if killed.is_cancelled() {
            return pending().await;
        }
        if self.chance.happens(refused) {
            let conflicts = matches!(parts.method, Method::PATCH | Method::PUT);
            let code = self.chance.pick(if conflicts { &[409, 429, 500, 503] } else { &[429, 500, 503][..] });
            self.log(format!("{text}: refused with {code}"));
            return Ok(respond(failure(code, "Refused", "try again")));
        }
        if self.chance.happens(lost) {
            self.log(format!("{text}: the request is lost"));
            return Err(std::io::ErrorKind::ConnectionReset.into());
        }
        let is_pod = parts.uri.path().starts_with(&format!("{CORE}/pods"));
        if is_pod && parts.method == Method::POST && String::from_utf8_lossy(&body).contains(FORBIDDEN) {
            self.log(format!("{text}: forbidden"));
            return Ok(respond(failure(422, "Invalid", "the image is forbidden")));
        }
        if is_pod && parts.uri.path().ends_with("/log") && self.has_logs.load(Ordering::Relaxed) {
            return Ok(respond((StatusCode::OK, json!("Traceback (most recent call last)"))));
        }
        if is_pod && parts.method == Method::DELETE {
            self.check_deletion(parts.uri.path(), &body);
        }
        let creates = (is_pod && parts.method == Method::POST).then(|| serde_json::from_slice::<Value>(&body).unwrap());
        let response = Arc::clone(&self.server).answer(Request::from_parts(parts, Body::from(body))).await;
        if let Some(pod) = creates.filter(|_| response.status().is_success()) {
            self.check_holds(&pod);
            self.remember_source(&pod);
        }
        if writes {
            if !text.contains("/leases/mycelium-operator") {
                self.log(format!("{text}: {}", response.status().as_u16()));
            }
            if self.chance.happens(kills) {
                self.log("the operator is killed after that");
                killed.cancel();
                return pending().await;
            }
            if self.chance.happens(lost) {
                self.log("the response is lost");
                return Err(std::io::ErrorKind::ConnectionReset.into());
            }
        }
        Ok(response)
    }

    /// Returns the inputs whose change justifies replacing a pod, such as the generations of its workload and of the
    /// Network. The workload is found through the pod's labels.
    fn source(&self, pod: &Value) -> Value {
        let labels = &pod["metadata"]["labels"];
        let (kind, name) =
            (labels["mycelium.network/kind"].as_str().unwrap(), labels["app.kubernetes.io/instance"].as_str().unwrap());
        let workload = self.server.get(&format!("{WORKLOADS}/{kind}s/{name}")).unwrap_or_default();
        let network = self.server.get(NETWORK).unwrap_or_default();
        let account = self.server.get(&format!("{CORE}/serviceaccounts/{kind}-{name}")).unwrap_or_default();
        let kube_node =
            pod["spec"]["nodeName"].as_str().and_then(|name| self.server.get(&format!("/api/v1/nodes/{name}")));
        // A pod whose image differs from the spec was created from the history, so the history is an input too.
        let is_from_spec =
            pod["spec"]["containers"][0]["image"] == workload["spec"]["template"]["spec"]["containers"][0]["image"];
        let history = self.server.get(&format!("{CORE}/configmaps/{kind}-{name}-last-good")).filter(|_| !is_from_spec);
        json!([
            workload["metadata"]["uid"],
            workload["metadata"]["generation"],
            workload["metadata"]["deletionTimestamp"],
            network["metadata"]["generation"],
            account["metadata"]["uid"],
            self.holds_taken.lock().get(name),
            history.unwrap_or_default()["metadata"]["uid"],
            kube_node.is_some_and(|kube_node| kube_node["spec"]["unschedulable"] == true),
            // A new sidecar image gives a failed pod another chance.
            *self.sidecar_image.lock(),
        ])
    }

    /// Records the inputs of a new pod. Skips pods that are created right after an event, which the operator may not
    /// have seen yet.
    fn remember_source(&self, pod: &Value) {
        // A restored pod only stands in until the pod from the spec may run, so it can be deleted without a change.
        if pod["metadata"]["annotations"][labels::RESTORED].is_string() || is_download(pod) {
            return;
        }
        let path = format!("{CORE}/pods/{}", pod["metadata"]["name"].as_str().unwrap());
        if let Some(pod) = self.server.get(&path).filter(|_| self.last_event.lock().elapsed() > Duration::from_secs(5))
        {
            self.made_from.lock().insert(pod["metadata"]["uid"].to_string(), self.source(&pod));
        }
    }

    /// Returns whether a pod's volume belongs to the hotkey that is currently in its Secret.
    fn has_its_hotkey(&self, pod: &Value) -> bool {
        let pod: Pod = serde_json::from_value(pod.clone()).unwrap();
        let claim =
            claim::mounted(&pod).and_then(|name| self.server.get(&format!("{CORE}/persistentvolumeclaims/{name}")));
        let secret = self.server.get(&format!("{CORE}/secrets/{}-hotkey", pod.labels()[labels::WORKLOAD]));
        let secret: Option<Secret> = secret.map(|secret| serde_json::from_value(secret).unwrap());
        let file = secret.and_then(|secret| secret.data?.remove("hotkey"));
        claim.zip(file).is_some_and(|(claim, file)| {
            claim["metadata"]["labels"][labels::HOTKEY] == public_hotkey(&file.0).unwrap().to_string()
        })
    }

    /// Returns whether the user has switched to another replica, or has asked to return to an earlier volume.
    fn is_moved_by_user(&self, pod: &Value) -> bool {
        let pod: Pod = serde_json::from_value(pod.clone()).unwrap();
        let annotation = |path: String, name: &str| {
            self.server.get(&path).unwrap_or_default()["metadata"]["annotations"][name].clone()
        };
        let active = annotation(path_of(&pod.labels()[labels::WORKLOAD], "Validator"), labels::ACTIVE_REPLICA);
        let claim = format!("{CORE}/persistentvolumeclaims/{}", claim::mounted(&pod).unwrap());
        active.as_str().is_some_and(|active| Some(active) != pod.labels().get(labels::REPLICA).map(String::as_str))
            || annotation(claim, labels::LEFT_BEHIND).is_string()
    }

    /// Records a problem if the operator deletes a working pod whose inputs have not changed.
    fn check_deletion(&self, path: &str, body: &[u8]) {
        let Some(pod) = self.server.get(path) else { return };
        let asked: Value = serde_json::from_slice(body).unwrap_or_default();
        let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let mut ready = conditions.filter(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        if asked["preconditions"]["uid"] != pod["metadata"]["uid"]
            || !pod["metadata"]["deletionTimestamp"].is_null()
            || ready.next().is_none()
            || !self.cluster.lock().signs(pod["metadata"]["uid"].as_str().unwrap())
            || !self.cluster.lock().kube_nodes.is_connected(pod["spec"]["nodeName"].as_str().unwrap())
            || self.is_moved_by_user(&pod)
            || !self.has_its_hotkey(&pod)
        {
            return;
        }
        if self.made_from.lock().get(&pod["metadata"]["uid"].to_string()) == Some(&self.source(&pod)) {
            self.cluster.lock().problem.get_or_insert(format!("{path} works, and is deleted without a reason"));
        }
    }

    /// Keeps running the model of Kubernetes nodes, kubelets and sidecars.
    async fn keep_cluster(self: Arc<Self>) {
        let mut seen = 0;
        loop {
            let due = self.cluster.lock().due();
            if seen != self.server.version() || due.is_some_and(|due| due <= Instant::now()) {
                seen = self.server.version();
                self.cluster.lock().step(&self.server, &mut self.chance.0.lock());
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    async fn keep_chain(self: Arc<Self>) {
        loop {
            sleep(BLOCK_TIME).await;
            if !self.cluster.lock().chain_stalled && !self.own_blocks.load(Ordering::Relaxed) {
                self.chain.advance();
            }
        }
    }

    /// Applies the manifests that describe the desired final state.
    fn apply_manifests(&self) {
        let server = &self.server;
        for kube_node in KUBE_NODES {
            let path = format!("/api/v1/nodes/{kube_node}");
            let ready = json!([{ "type": "Ready", "status": "True" }]);
            let object = json!({ "metadata": { "name": kube_node, "uid": kube_node }, "spec": {}, "status": { "conditions": ready } });
            if server.get(&path).is_none_or(|live| live["spec"] != object["spec"]) {
                server.put(&path, object);
            }
        }
        let chain = json!({ "endpoints": [CHAIN], "genesisHash": GENESIS });
        let network = server.get(NETWORK).unwrap_or_default();
        let group = &network["status"]["group"];
        let since = group["leaderlessSince"].as_str().and_then(|since| since.parse::<Timestamp>().ok());
        let advised = network["status"]["conditions"].to_string().contains("abandon");
        // After waiting 10 minutes, the user follows the condition's advice to abandon the group.
        let gives_up = advised && since.is_some_and(|since| clock::now() > since + Duration::from_mins(10));
        let abandon = if gives_up { &group["clusterId"] } else { &network["spec"]["group"]["abandon"] };
        self.apply(
            NETWORK,
            "Network",
            &json!({
                "netuid": 1, "minimumStake": 100, "allowPrivateAddresses": true, "chain": chain, "group": { "abandon": abandon },
            }),
        );
        self.apply(SECOND_NETWORK, "Network", &json!({ "netuid": 2, "allowPrivateAddresses": true, "chain": chain }));
        for (name, number, kind) in FLEET {
            self.set_secret(name, number);
            self.release_holds(name, kind);
            self.apply(&path_of(name, kind), kind, &spec_of(name, "example/node:2"));
        }
        server.delete(&path_of("copy", "Validator"));
    }

    /// Simulates `kubectl apply` of a whole spec. An object that is being deleted is left alone.
    fn apply(&self, path: &str, kind: &str, spec: &Value) {
        match self.server.get(path) {
            None => {
                let (parent, name) = path.rsplit_once('/').unwrap();
                let namespace = parent.contains("/namespaces/").then_some("default");
                let uid = format!("{name}-{}", self.server.version());
                let metadata = json!({ "name": name, "namespace": namespace, "uid": uid, "generation": 1, "creationTimestamp": now() });
                let object = json!({ "apiVersion": "mycelium.network/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec });
                self.server.put(path, object);
            }
            Some(live) if live["metadata"]["deletionTimestamp"].is_null() => {
                self.edit(path, |live| *live = spec.clone());
            }
            Some(_) => {}
        }
    }

    /// Simulates `kubectl edit` of a spec.
    fn edit(&self, path: &str, edit: impl FnOnce(&mut Value)) {
        change(&self.server, path, |object| {
            let before = object["spec"].clone();
            edit(&mut object["spec"]);
            if object["spec"] != before {
                *self.last_event.lock() = Instant::now();
                object["metadata"]["generation"] = json!(object["metadata"]["generation"].as_i64().unwrap() + 1);
            }
        });
    }

    fn set_secret(&self, name: &str, number: u8) {
        let file = ByteString(format!(r#"{{"ss58Address": "{}"}}"#, hotkey(number)).into_bytes());
        let path = format!("{CORE}/secrets/{name}-hotkey");
        let secret = json!({ "metadata": { "name": format!("{name}-hotkey") }, "data": { "hotkey": file } });
        if self.server.get(&path).is_none_or(|live| live["data"] != secret["data"]) {
            self.server.put(&path, secret);
        }
    }

    /// Triggers one random event.
    fn happen(self: &Arc<Self>) {
        *self.last_event.lock() = Instant::now();
        let (name, number, kind) = self.events.pick(&FLEET);
        let workload = path_of(name, kind);
        let kube_node = self.events.pick(&KUBE_NODES);
        match self.events.draw(0..28) {
            0..4 => {
                let image = self.events.pick(&["example/node:1", "example/node:3", BROKEN, FORBIDDEN]);
                self.log(format!("user: image {image} for {name}"));
                self.edit(&workload, |spec| spec["template"]["spec"]["containers"][0]["image"] = json!(image));
            }
            4 | 5 => {
                let (field, value) = (self.events.pick(&["suspend", "paused"]), self.events.happens(0.5));
                self.log(format!("user: {field} is {value} for {name}"));
                self.edit(&workload, |spec| spec[field] = json!(value));
            }
            6 => {
                let other = self.events.pick(&[number, 1, 9]);
                self.log(format!("user: the Secret of {name} has hotkey {other}"));
                self.set_secret(name, other);
            }
            7 => {
                self.log(format!("user: deletes the Secret of {name}"));
                self.server.remove(&format!("{CORE}/secrets/{name}-hotkey"));
            }
            8 | 9 => {
                self.log(format!("user: deletes {name}"));
                self.server.delete(&workload);
            }
            10 | 11 => {
                self.log(format!("user: applies {name}"));
                self.apply(&workload, kind, &spec_of(name, "example/node:2"));
            }
            12 => {
                self.log(format!("user: another Validator has the hotkey of {name}"));
                let mut spec = spec_of(name, "example/node:2");
                spec["networkRef"]["name"] = json!("default");
                self.apply(&path_of("copy", "Validator"), "Validator", &spec);
            }
            13 => {
                let value = self.events.pick(&["1", "2"]);
                self.log(format!("user: the Network's sidecars have the variable {value}"));
                self.edit(NETWORK, |spec| spec["sidecar"]["env"] = json!([{ "name": "A", "value": value }]));
            }
            14 => {
                let made = self.server.all_with_paths("/namespaces/default/");
                let made: Vec<&str> = made
                    .iter()
                    .filter(|(_, object)| object["metadata"]["labels"]["app.kubernetes.io/managed-by"] == "mycelium")
                    .filter(|(path, _)| !path.contains("/persistentvolumeclaims/"))
                    .map(|(path, _)| path.as_str())
                    .collect();
                if !made.is_empty() {
                    let path = self.events.pick(&made);
                    self.log(format!("user: deletes {path}"));
                    self.server.delete(path);
                }
            }
            15 => {
                self.log(format!("machine {kube_node} disappears"));
                self.cluster.lock().lose(&self.server, kube_node);
            }
            16 => {
                let closed = self.events.happens(0.5);
                self.log(format!("user: machine {kube_node} takes no pods: {closed}"));
                change(&self.server, &format!("/api/v1/nodes/{kube_node}"), |kube_node| {
                    kube_node["spec"] = if closed { json!({ "unschedulable": true }) } else { json!({}) };
                });
            }
            17 => {
                let stalled = self.events.happens(0.5);
                self.log(format!("the chain stops: {stalled}"));
                self.cluster.lock().chain_stalled = stalled;
            }
            18 | 19 => {
                let forgets = self.events.happens(0.5);
                self.log(format!("all watches end, and the API server forgets old versions: {forgets}"));
                if forgets {
                    self.server.compact();
                }
                self.server.cut_watches();
            }
            20 => {
                *self.sidecar_image.lock() = "example/sidecar:2";
                self.log("a new version of the operator");
                self.kill_operators();
            }
            21..24 => self.take_hold(name, kind, self.events.pick(&holds::REASONS)),
            24 => {
                self.log(format!("user: releases the holds of {name}"));
                self.release_holds(name, kind);
            }
            25 | 26 => {
                self.log(format!("user: deletes {name} and applies it again"));
                tokio::spawn(Arc::clone(self).apply_again(workload, kind));
            }
            _ => {
                self.log("all operators are killed");
                self.kill_operators();
            }
        }
    }

    fn kill_operators(&self) {
        self.operators.lock().values().for_each(CancellationToken::cancel);
    }

    /// Returns everything that users can see, without timestamps and other values that depend on past events.
    fn snapshot(&self) -> BTreeMap<String, Value> {
        // Old Leases remain, because extrinsics from their hotkeys can still reach the chain. Which PVCs exist, and
        // which of them a workload uses, depends on its previous hotkeys. Records of holds remain too, as does the
        // history of a deleted workload.
        let hidden = ["/events/", "/leases/", "/persistentvolumeclaims/", "-holds", "/validator-copy-last-good"];
        let mut names = BTreeMap::new();
        let objects = self.server.select(|path, object| {
            if let Some(uid) = object["metadata"]["uid"].as_str() {
                names.insert(uid.to_owned(), path.to_owned());
            }
            if path.contains("/persistentvolumeclaims/") {
                names.insert(object["metadata"]["name"].as_str().unwrap().to_owned(), "a claim".to_owned());
            }
            // A sidecar's trial leaves empty settings behind, which mean the same as none.
            let is_empty = object["data"] == json!({ SETTINGS_FILE: "{}" });
            if is_empty || hidden.iter().any(|part| path.contains(part)) {
                return None;
            }
            Some((path.to_owned(), visible(object.clone())))
        });
        let renamed = objects.into_iter().map(|(path, mut object)| {
            rename(&mut object, &names);
            (path, object)
        });
        renamed.collect()
    }

    /// Waits until the objects match `wanted`, the snapshot of a run without faults.
    async fn converge(&self, wanted: &BTreeMap<String, Value>) -> Result<(), String> {
        let until = Instant::now() + CONVERGED_AFTER;
        loop {
            self.apply_manifests();
            sleep(Duration::from_secs(20)).await;
            self.check()?;
            let difference = difference(wanted, &self.snapshot());
            match difference {
                None => return Ok(()),
                Some(difference) if Instant::now() > until => {
                    return Err(format!("the fleet does not converge: {difference}"));
                }
                Some(_) => {}
            }
        }
    }

    fn check(&self) -> Result<(), String> {
        self.cluster.lock().problem.clone().map_or(Ok(()), Err)
    }

    /// Checks that the operator makes no writes for this long, apart from those for leader election.
    async fn idle(&self, time: Duration) -> Result<(), String> {
        self.server.take_writes();
        let before = self.server.all_with_paths("/apis/mycelium.network/");
        sleep(time).await;
        let mut writes = self.server.take_writes();
        writes.retain(|write| !write.contains("/leases/mycelium-operator") && !write.ends_with("/leases"));
        if writes.is_empty() {
            return self.check();
        }
        let after = self.server.all_with_paths("/apis/mycelium.network/");
        let changed = difference(&before.into_iter().collect(), &after.into_iter().collect()).unwrap_or_default();
        Err(format!("the operator has nothing to do and writes: {writes:#?}\n{changed}"))
    }
}

fn path_of(name: &str, kind: &str) -> String {
    format!("{WORKLOADS}/{}s/{name}", kind.to_lowercase())
}

fn spec_of(name: &str, image: &str) -> Value {
    let container = json!({ "name": "main", "image": image });
    json!({
        "networkRef": { "name": if name == ON_SECOND_SUBNET { "second" } else { "default" } },
        "hotkeySecretRef": { "name": format!("{name}-hotkey") },
        "template": { "spec": { "containers": [container] } },
    })
}

/// Returns the part of an object that does not depend on past events.
fn visible(mut object: Value) -> Value {
    let metadata = object["metadata"].take();
    let annotation = |name: &str| metadata["annotations"][name].clone();
    let mut labels = metadata["labels"].clone();
    if let Some(labels) = labels.as_object_mut() {
        labels.remove(labels::GROUP);
    }
    if let Some(spec) = object["spec"].as_object_mut() {
        spec.remove("nodeName");
        // This affinity prefers the Kubernetes node on which the user's container last ran.
        spec.get_mut("affinity").and_then(Value::as_object_mut).map(|affinity| affinity.remove("nodeAffinity"));
        // This names the group that the user abandoned.
        spec.remove("group");
    }
    let mut owners = metadata["ownerReferences"].as_array().cloned().unwrap_or_default();
    owners.retain(|owner| owner["kind"] != "PersistentVolumeClaim");
    let mut data = object["data"].take();
    if let Some(record) = data.as_object_mut() {
        // These records describe earlier pods.
        record.retain(|field, _| !["history.v2.json", "previous.json"].contains(&field.as_str()));
    }
    for file in data.as_object_mut().into_iter().flat_map(|files| files.values_mut()) {
        if let Some(mut content) = file.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok()) {
            if let Some(group) = content["group"].as_object_mut() {
                group.retain(|field, _| !["cluster_id", "bootstrap_member", "previous"].contains(&field.as_str()));
            }
            // From the record of a working pod, keep only the pod spec.
            *file = if content["spec"].is_object() { content["spec"].take() } else { content };
        }
    }
    let conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let conditions = conditions.map(|condition| {
        let field = |name: &str| condition[name].clone();
        json!([field("type"), field("status"), field("reason"), field("message")])
    });
    json!({
        "labels": labels,
        "revision": [annotation(labels::SPEC_HASH), annotation(labels::SETTINGS_HASH)],
        "owners": owners,
        "finalizers": metadata["finalizers"],
        "deleted": !metadata["deletionTimestamp"].is_null(),
        "conditions": conditions.collect::<Vec<_>>(),
        "spec": object["spec"],
        "data": data,
        "rest": [object["rules"], object["subjects"], object["roleRef"]],
    })
}

/// Recursively replaces each string that is a key of `names`, to hide UIDs and names that depend on past events.
fn rename(value: &mut Value, names: &BTreeMap<String, String>) {
    match value {
        Value::String(text) => {
            if let Some(name) = names.get(text) {
                text.clone_from(name);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| rename(item, names)),
        Value::Object(fields) => fields.values_mut().for_each(|field| rename(field, names)),
        _ => {}
    }
}

/// Describes the first difference between two snapshots.
fn difference(wanted: &BTreeMap<String, Value>, found: &BTreeMap<String, Value>) -> Option<String> {
    let paths = wanted.keys().chain(found.keys());
    let path = paths.into_iter().find(|path| wanted.get(*path) != found.get(*path))?;
    let (Some(wanted), Some(found)) = (wanted.get(path), found.get(path)) else {
        return Some(format!("{path} exists: {}", found.contains_key(path)));
    };
    let fields = wanted.as_object().into_iter().flatten().filter(|(field, value)| found[*field] != **value);
    let fields =
        fields.map(|(field, value)| format!("\n{field} should be {value}\n{field} is        {}", found[field]));
    Some(format!("{path}:{}", fields.collect::<String>()))
}

/// Returns the snapshot of a fleet that runs without any events, which every schedule must converge to.
fn calm_fleet() -> &'static BTreeMap<String, Value> {
    static FLEET: OnceLock<BTreeMap<String, Value>> = OnceLock::new();
    FLEET.get_or_init(|| {
        let (world, fleet) = on_paused_clock(0, async |world| {
            *world.sidecar_image.lock() = "example/sidecar:2";
            world.apply_manifests();
            tokio::spawn(Arc::clone(&world).keep_operator("a"));
            sleep(CONVERGED_AFTER).await;
            world.idle(IDLE).await.map(|()| world.snapshot())
        });
        fleet.unwrap_or_else(|problem| panic!("without any event: {problem}\n{}", world.trace.lock().join("\n")))
    })
}

fn on_paused_clock<T>(seed: u64, play: impl AsyncFnOnce(Arc<World>) -> T) -> (Arc<World>, T) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(async {
        SIMULATED_SINCE.set(Some(Instant::now()));
        let world = World::new(seed);
        tokio::spawn(Arc::clone(&world).keep_cluster());
        tokio::spawn(Arc::clone(&world).keep_chain());
        let played = play(Arc::clone(&world)).await;
        SIMULATED_SINCE.set(None);
        // The metrics hold the operator's clients, which hold the world.
        *world.metrics.lock() = None;
        (world, played)
    })
}

/// Runs one schedule.
async fn play(world: Arc<World>) -> Result<(), String> {
    // This chain has no activity cutoff, so the weights from block 1 are late from block 2 onwards. Advance it first,
    // or the operator would write that change when it is expected to be idle.
    world.chain.advance();
    world.apply_manifests();
    tokio::spawn(Arc::clone(&world).keep_operator("a"));
    if world.events.happens(0.5) {
        tokio::spawn(Arc::clone(&world).keep_operator("b"));
    }
    *world.faults.lock() = Faults {
        refused: world.events.pick(&[0.0, 0.02, 0.1]),
        lost: world.events.pick(&[0.0, 0.02]),
        killed: world.events.pick(&[0.0, 0.01, 0.05]),
        refused_once: None,
    };
    world.cluster.lock().keys = world.events.draw(0..2);
    let until = Instant::now() + Duration::from_secs(world.events.draw(10..600));
    let longest = world.events.pick(&[5, 30, 120]);
    while Instant::now() < until {
        sleep_until(until.min(Instant::now() + Duration::from_millis(world.events.draw(0..longest * 1000)))).await;
        world.happen();
        world.check()?;
    }
    world.log("nothing happens any more");
    *world.faults.lock() = Faults::default();
    world.cluster.lock().chain_stalled = false;
    *world.sidecar_image.lock() = "example/sidecar:2";
    world.kill_operators();
    world.converge(calm_fleet()).await?;
    // Allow time for the operator's last writes.
    sleep(Duration::from_mins(2)).await;
    world.idle(IDLE).await?;
    world.log("the operators start again");
    world.kill_operators();
    world.idle(Duration::from_mins(3)).await?;
    difference(calm_fleet(), &world.snapshot()).map_or(Ok(()), Err)
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}: `{text}` is no number")))
}

#[test]
fn fleets_converge_to_the_same_state_whatever_happens() {
    let (first, count) = match number("SEED") {
        Some(seed) => (seed, 1),
        None => (number("TEST_SEED").unwrap_or(0), number("SEEDS").unwrap_or(10)),
    };
    calm_fleet();
    let (next, failed) = (AtomicU64::new(0), Mutex::new(Vec::new()));
    let play_all = || {
        while let index = next.fetch_add(1, Ordering::Relaxed)
            && index < count
        {
            let seed = first.wrapping_add(index);
            let (world, played) = on_paused_clock(seed, play);
            if let Err(problem) = played {
                let mut failed = failed.lock();
                let (trace, cluster) = (world.trace.lock().join("\n"), world.cluster.lock());
                let network = world.server.get(NETWORK).unwrap_or_default();
                println!("{trace}\n{network:#}\n{cluster:#?}\nSEED={seed}: {problem}\n");
                failed.push(seed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(play_all);
        }
    });
    let failed = failed.into_inner();
    assert!(failed.is_empty(), "{} of {count} schedules failed: seeds {failed:?}", failed.len());
    println!("{count} schedules of a fleet: all converged to the same state");
}

#[test]
fn a_rollback_ends_when_a_user_deletes_the_history() {
    let (world, played) = on_paused_clock(0, async |world| {
        let program = |name: &str| world.cluster.lock().program(&format!("miner-{name}"));
        world.apply_manifests();
        tokio::spawn(Arc::clone(&world).keep_operator("a"));
        sleep(Duration::from_mins(5)).await;
        world.apply(&path_of("m1", "Miner"), "Miner", &spec_of("m1", BROKEN));
        sleep(Duration::from_mins(30)).await;
        let working = program("m2");
        assert!(working.is_some());
        assert_eq!(program("m1"), working);

        for name in ["m1", "m2"] {
            world.server.delete(&format!("{CORE}/configmaps/miner-{name}-last-good"));
        }
        sleep(Duration::from_mins(1)).await;
        let pod = world.server.get(&format!("{CORE}/pods/miner-m1")).unwrap();
        assert_eq!(pod["spec"]["containers"][0]["image"], BROKEN);
        assert_eq!(program("m2"), working);
        world.check()
    });
    played.unwrap_or_else(|problem| panic!("{}\n{problem}", world.trace.lock().join("\n")));
}
