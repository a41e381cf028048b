//! Measures the operator with many validators and miners: how fast it creates their objects, its resource usage, and
//! its load on the API server.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::bench::chain::{Chain, genesis, rss_mb};
use e2e::bench::process::Process;
use e2e::bench::{Measured, free_ports, ms};
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod, Secret};
use kube::api::{Api, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};
use sidecar_util::Hotkey;
use sp_core::Pair as _;
use sp_core::sr25519::Pair;
use tokio::sync::{Mutex, oneshot};

use crate::api_server::ApiServer;
use crate::{below, sidecar};

/// User of the operator in the audit log.
const OPERATOR: &str = "operator";
const NAMESPACES: usize = 10;
/// Neurons on the subnet. The other nodes run hotkeys that are not registered.
const NEURONS: usize = 1024;
/// Every tenth node is a validator.
const VALIDATORS_EVERY: usize = 10;
const FEW: usize = 1_000;
const SOME: usize = 2_000;
const MANY: usize = 10_000;
/// Nodes that are created one after the other, for the time of a single one.
const SAMPLES: usize = 300;
/// The operator has done everything when it writes nothing for this long.
const SILENCE: Duration = Duration::from_secs(5);
/// Long enough that one renewal of the lease more or less does not matter.
const IDLE_TIME: Duration = Duration::from_mins(4);

/// Path of a program, from an environment variable that `make bench` sets.
pub(crate) fn program(variable: &str) -> anyhow::Result<PathBuf> {
    let path = std::env::var_os(variable).map(PathBuf::from);
    path.with_context(|| format!("{variable} is not set: run `make bench`"))
}

/// Runs `measure` when the operator has made the pods and the status of this many validators.
pub(crate) async fn with_validators<T>(
    count: usize,
    measure: impl FnOnce(&ApiServer) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let folder = tempfile::tempdir()?;
    let chain = Chain::start(&program("MYCELIUM_DEVCHAIN")?, &genesis(folder.path(), NEURONS, 360)?, "12s")?;
    let server = ApiServer::start()?;
    let fleet = Fleet { client: server.client().await? };
    fleet.install(&chain).await?;
    let _operator = Operator::start(&server.kubeconfig(OPERATOR)?)?;
    fleet.create((0..).step_by(VALIDATORS_EVERY).take(count)).await?;
    fleet.wait_for_pods(count).await?;
    server.wait_for_silence(OPERATOR, SILENCE, patience(count))?;
    measure(&server)
}

/// Waits until the operator has acted on a command for the validators of [`with_validators`].
pub(crate) fn wait_for_operator(server: &ApiServer) -> anyhow::Result<()> {
    server.wait_for_silence(OPERATOR, Duration::from_secs(1), Duration::from_mins(2))
}

pub(crate) async fn measure() -> anyhow::Result<Vec<Measured>> {
    let folder = tempfile::tempdir()?;
    let chain = Chain::start(&program("MYCELIUM_DEVCHAIN")?, &genesis(folder.path(), NEURONS, 360)?, "12s")?;
    let server = ApiServer::start()?;
    let fleet = Fleet { client: server.client().await? };
    fleet.install(&chain).await?;
    let kubeconfig = server.kubeconfig(OPERATOR)?;
    let operator = Operator::start(&kubeconfig)?;

    fleet.create(0..FEW).await?;
    fleet.wait_for_pods(FEW).await?;
    fleet.wait_for_axon_result(FEW - 1).await?;
    server.wait_for_silence(OPERATOR, SILENCE, patience(FEW))?;
    let mut times = fleet.create_one_by_one(FEW..FEW + SAMPLES).await?;
    times.sort_by(f64::total_cmp);
    let mut results = vec![
        Measured {
            name: "operator_event_to_applied_p50_ms",
            unit: "ms",
            ours: times[SAMPLES / 2],
            baseline: None,
            bar: None,
        },
        below("operator_event_to_applied_p99_ms", "ms", times[SAMPLES * 99 / 100], 250.0),
    ];

    print_times(&times);

    fleet.create(FEW + SAMPLES..SOME).await?;
    fleet.wait_for_pods(SOME).await?;
    server.wait_for_silence(OPERATOR, SILENCE, patience(SOME))?;
    let without_weeks = rss_mb(operator.0.id())?;
    // Known: the operator caches the objects of each node. They need about 75 MB, and runs differ by 1 MB.
    results.push(below("operator_rss_2k_mb", "MB", without_weeks, 80.0));
    fleet.fill_weeks(0..SOME).await?;
    server.wait_for_silence(OPERATOR, SILENCE, patience(SOME))?;
    results.push(below("operator_week_2k_mb", "MB", rss_mb(operator.0.id())? - without_weeks, 18.0));

    fleet.wait_for_equal_files().await?;
    server.wait_for_silence(OPERATOR, SILENCE, patience(SOME))?;
    drop(operator);
    let mark = server.mark();
    let operator = Operator::start(&kubeconfig)?;
    let secrets_read = || -> anyhow::Result<usize> {
        let requests = server.requests(mark)?;
        Ok(requests.iter().filter(|request| request.user == OPERATOR && request.resource == "secrets").count())
    };
    // The first reconcile of a node reads its Secret.
    e2e::wait::wait_until(patience(SOME), "a reconcile of every node", || {
        let read = secrets_read()?;
        ensure!(read >= SOME, "{read} of {SOME} nodes");
        Ok(())
    })?;
    // Time for the chain, for all reconciles that follow from the first ones, and for a resync of the Network.
    tokio::time::sleep(Duration::from_secs(70)).await;
    let writes: Vec<_> = server
        .requests(mark)?
        .into_iter()
        .filter(|request| request.user == OPERATOR && request.is_write() && request.name != "mycelium-operator")
        .collect();
    explain("writes after a restart", &writes);
    results.push(below("operator_restart_writes", "", count(writes.len()), 0.0));

    let sidecar = sidecar::Sidecar::start(&server, &fleet.client, &chain).await?;
    tokio::time::sleep(sidecar::TIME_TO_IDLE).await;
    let mark = server.mark();
    tokio::time::sleep(IDLE_TIME).await;
    let requests = server.requests(mark)?;
    drop(sidecar);
    let (of_operator, of_sidecar): (Vec<_>, Vec<_>) =
        requests.into_iter().partition(|request| request.user == OPERATOR);
    explain("requests of the idle operator", &of_operator);
    explain("requests of an idle sidecar", &of_sidecar);
    let per_node = count(of_operator.len()) / count(SOME) + count(of_sidecar.len());
    let per_minute = per_node / IDLE_TIME.as_secs_f64() * 60.0;
    results.push(below("api_requests_per_idle_node_per_min", "", per_minute, 4.0));

    if std::env::var("NODES_MAX").is_ok_and(|max| max.parse::<usize>().is_ok_and(|max| max < MANY)) {
        return Ok(results);
    }
    fleet.create(SOME..MANY).await?;
    fleet.wait_for_pods(MANY).await?;
    server.wait_for_silence(OPERATOR, SILENCE, patience(MANY))?;
    results.push(below("operator_rss_10k_mb", "MB", rss_mb(operator.0.id())?, 200.0));
    Ok(results)
}

#[expect(clippy::print_stdout, reason = "the distribution explains the result")]
fn print_times(sorted: &[f64]) {
    let of_percent = |percent: usize| sorted[(sorted.len() - 1) * percent / 100];
    println!("  event to applied in ms: {:.0?}", [0, 10, 25, 50, 75, 90, 99, 100].map(of_percent));
}

fn count(items: usize) -> f64 {
    u32::try_from(items).map_or(f64::INFINITY, f64::from)
}

/// The operator makes some 100 nodes a second on a small machine.
fn patience(nodes: usize) -> Duration {
    Duration::from_mins(1) + Duration::from_millis(100) * u32::try_from(nodes).unwrap_or(u32::MAX)
}

#[expect(clippy::print_stdout, reason = "the kinds of requests explain the result")]
fn explain(what: &str, requests: &[crate::api_server::Request]) {
    let mut counts = HashMap::<String, usize>::new();
    for request in requests {
        *counts.entry(format!("{} {}", request.verb, request.resource)).or_default() += 1;
    }
    println!("  {what}: {counts:?}");
}

struct Operator(Process);

impl Operator {
    fn start(kubeconfig: &Path) -> anyhow::Result<Self> {
        let [port] = free_ports()?;
        let child = Command::new(program("MYCELIUM_OPERATOR")?)
            .args(["--sidecar-image=example/sidecar:1", "--log=warn"])
            .arg(format!("--listen=127.0.0.1:{port}"))
            .env("KUBECONFIG", kubeconfig)
            .stdin(Stdio::null())
            .spawn()
            .map(Process)?;
        Ok(Self(child))
    }
}

struct Fleet {
    client: Client,
}

pub(crate) fn namespace(node: usize) -> String {
    format!("bench-{}", node % NAMESPACES)
}

fn kind(node: usize) -> &'static str {
    if node.is_multiple_of(VALIDATORS_EVERY) { "Validator" } else { "Miner" }
}

pub(crate) fn name(node: usize) -> String {
    format!("node-{node}")
}

/// The hotkey of a node. The first ones are those of the genesis file.
fn hotkey(node: usize) -> anyhow::Result<Hotkey> {
    let pair = Pair::from_string(&format!("//Bench//hot{node}"), None).map_err(|error| anyhow::anyhow!("{error:?}"))?;
    Ok(pair.public().0.into())
}

impl Fleet {
    fn api(&self, kind: &str, namespace: Option<&str>) -> Api<DynamicObject> {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("mycelium.network", "v1alpha1", kind));
        match namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, &resource),
            None => Api::all_with(self.client.clone(), &resource),
        }
    }

    /// CRDs, namespaces and the Network.
    async fn install(&self, chain: &Chain) -> anyhow::Result<()> {
        let group = GroupVersionKind::gvk("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
        let crds: Api<DynamicObject> = Api::all_with(self.client.clone(), &ApiResource::from_gvk(&group));
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts/mycelium-crds/templates");
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "yaml") {
                let crd: DynamicObject = serde_saphyr::from_str(&std::fs::read_to_string(&path)?)?;
                crds.create(&PostParams::default(), &crd).await?;
            }
        }
        for number in 0..NAMESPACES {
            let mut object = Namespace::default();
            object.metadata.name = Some(namespace(number));
            Api::all(self.client.clone()).create(&PostParams::default(), &object).await?;
        }
        let spec = json!({ "netuid": e2e::bench::chain::NETUID, "chain": { "endpoints": [chain.endpoint()] } });
        let started = Instant::now();
        // The API server needs a moment to serve a new kind.
        while let Err(error) = self.put("Network", None, "default", &spec).await {
            ensure!(started.elapsed() < Duration::from_secs(30), "cannot create the Network: {error:#}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }

    async fn put(&self, kind: &str, namespace: Option<&str>, name: &str, spec: &Value) -> anyhow::Result<()> {
        let object = json!({
            "apiVersion": "mycelium.network/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec,
        });
        self.api(kind, namespace).create(&PostParams::default(), &serde_json::from_value(object)?).await?;
        Ok(())
    }

    async fn create_secret(&self, node: usize) -> anyhow::Result<()> {
        let file = json!({ "ss58Address": hotkey(node)?.to_string() }).to_string();
        let secret: Secret =
            serde_json::from_value(json!({ "metadata": { "name": name(node) }, "stringData": { "hotkey": file } }))?;
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), &namespace(node));
        secrets.create(&PostParams::default(), &secret).await?;
        Ok(())
    }

    async fn create_node(&self, node: usize) -> anyhow::Result<()> {
        let container = json!({ "name": "main", "image": "example/miner:1", "args": ["--port", "8091"] });
        let spec = json!({
            "hotkeySecretRef": { "name": name(node) },
            "template": { "spec": { "containers": [container] } },
        });
        self.put(kind(node), Some(&namespace(node)), &name(node), &spec).await
    }

    async fn create(&self, nodes: impl Iterator<Item = usize>) -> anyhow::Result<()> {
        let create = |node| async move {
            self.create_secret(node).await?;
            self.create_node(node).await
        };
        futures::stream::iter(nodes.map(create)).buffer_unordered(16).try_collect().await
    }

    /// Gives each node the rows of a validator's week.
    async fn fill_weeks(&self, nodes: std::ops::Range<usize>) -> anyhow::Result<()> {
        let now = std::time::UNIX_EPOCH.elapsed()?.as_secs();
        let rows: Vec<_> = (0..140)
            .rev()
            .map(|age| format!("{},1,0,525.3,5.253,41.5,,0.9812,0.9734,123400,2427;", now - age * 4320))
            .collect();
        let patch = &Patch::Merge(json!({ "status": { "week": { "epochs": rows.concat() } } }));
        let fill = |node| async move {
            self.api(kind(node), Some(&namespace(node)))
                .patch_status(&name(node), &PatchParams::default(), patch)
                .await?;
            anyhow::Ok(())
        };
        futures::stream::iter(nodes.map(fill)).buffer_unordered(4).try_collect().await
    }

    async fn wait_for_pods(&self, wanted: usize) -> anyhow::Result<()> {
        let (started, pods) = (Instant::now(), Api::<Pod>::all(self.client.clone()));
        loop {
            // One object tells how many there are behind it.
            let list = pods.list_metadata(&ListParams::default().limit(1)).await?;
            let found = list.items.len() + usize::try_from(list.metadata.remaining_item_count.unwrap_or(0))?;
            if found >= wanted {
                return Ok(());
            }
            ensure!(started.elapsed() < patience(wanted), "{found} of {wanted} pods exist");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Waits until the operator has judged the axon of a new miner. It does that once a minute for all miners, and writes each first result.
    async fn wait_for_axon_result(&self, miner: usize) -> anyhow::Result<()> {
        let (started, miners) = (Instant::now(), self.api("Miner", Some(&namespace(miner))));
        while miners.get(&name(miner)).await?.data["status"]["requests"]["reachable"].is_null() {
            ensure!(
                started.elapsed() < Duration::from_mins(3),
                "the status of {} has no result for its axon",
                name(miner)
            );
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Waits for the last writes for new validators: namespaces without validators get the Network's file up to 90 s later.
    async fn wait_for_equal_files(&self) -> anyhow::Result<()> {
        let (started, maps) = (Instant::now(), Api::<ConfigMap>::all(self.client.clone()));
        loop {
            let list = maps.list(&ListParams::default()).await?;
            let files: BTreeSet<_> = list.into_iter().filter_map(|map| map.data?.remove("network.json")).collect();
            if files.len() == 1 {
                return Ok(());
            }
            ensure!(started.elapsed() < Duration::from_mins(2), "the namespaces have {} different files", files.len());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Milliseconds from the creation of each node to its pod.
    async fn create_one_by_one(&self, nodes: std::ops::Range<usize>) -> anyhow::Result<Vec<f64>> {
        for node in nodes.clone() {
            self.create_secret(node).await?;
        }
        let waiting = Arc::new(Mutex::new(HashMap::<String, oneshot::Sender<Instant>>::new()));
        let (told, pods) = (Arc::clone(&waiting), Api::<Pod>::all(self.client.clone()));
        let watch = tokio::spawn(async move {
            let mut events = std::pin::pin!(kube_runtime::watcher(pods, kube_runtime::watcher::Config::default()));
            while let Some(event) = events.next().await {
                if let Ok(kube_runtime::watcher::Event::Apply(pod)) = event
                    && let Some(told) = told.lock().await.remove(&pod.name_any())
                {
                    let _ = told.send(Instant::now());
                }
            }
        });
        tokio::time::sleep(Duration::from_secs(3)).await;
        let mut times = Vec::new();
        for node in nodes {
            let (sender, made) = oneshot::channel();
            let kind = if node.is_multiple_of(VALIDATORS_EVERY) { "validator" } else { "miner" };
            waiting.lock().await.insert(format!("{kind}-{}", name(node)), sender);
            self.create_node(node).await?;
            let created = Instant::now();
            let made = tokio::time::timeout(Duration::from_secs(30), made).await.context("no pod within 30 s")??;
            times.push(ms(made.saturating_duration_since(created)));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        watch.abort();
        Ok(times)
    }
}
