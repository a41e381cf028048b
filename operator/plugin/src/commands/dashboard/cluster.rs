//! Reads the dashboard's data: the list of workloads, the operator's Lease, and the details of the open workload only.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::cache::{Cache, Reading};
use crate::cluster::kubectl::{Kubectl, List};
use crate::cluster::operator;
use crate::cluster::target::kube_node;
use crate::cluster::usage::{Load, Statistics};
use crate::cluster::workload::Workload;
use crate::output::shell;
use crate::view::log;
use crate::view::plot::Plot;
use crate::view::requests::Requests;
use crate::view::summary::Summary;

/// The minimum interval between reads of the workload list. It is shorter than the page's polling interval of five
/// seconds, so that each request gets a fresh list.
const LIST_INTERVAL: Duration = Duration::from_secs(4);
/// The minimum interval between reads of a workload's events, submissions, group, log and load, and of the operator's
/// Lease. It is about one block, and these reads do not query the chain.
const DETAIL_INTERVAL: Duration = Duration::from_secs(12);
/// The minimum interval between reads of the weight plots. It is long because weights come from the rate-limited chain
/// endpoint, and the consensus only changes once per epoch.
const PLOT_INTERVAL: Duration = Duration::from_mins(1);
const LOG_LINES: usize = 20;

pub(super) struct Cluster {
    kubectl: Kubectl,
    all_namespaces: bool,
    context: String,
    /// The namespace that the dashboard shows, or `None` if it shows all namespaces.
    namespace: Option<String>,
    workloads: Arc<Cache<Arc<Vec<Workload>>>>,
    outage: Arc<Cache<Option<String>>>,
    /// The cached details, keyed by the workload's UID.
    details: Mutex<BTreeMap<Option<String>, Details>>,
}

/// The parts of a workload's page, each of which can fail independently.
#[derive(Clone)]
struct Details {
    events: Arc<Cache<Vec<Value>>>,
    submissions: Arc<Cache<Value>>,
    group: Arc<Cache<Value>>,
    plots: Arc<Cache<Vec<Plot>>>,
    log: Arc<Cache<Vec<String>>>,
    load: Arc<Cache<Load>>,
}

impl Cluster {
    pub(super) fn new(kubectl: Kubectl, all_namespaces: bool) -> Self {
        // Ignore errors, because these names are only for display, and there is no kubeconfig inside a pod.
        let path = "--output=jsonpath={.current-context}{'\\n'}{.contexts[0].context.namespace}";
        let names = kubectl.run(&["config", "view", "--minify", path]).unwrap_or_default();
        let mut names = names.lines().map(String::from);
        let context = names.next().unwrap_or_default();
        let namespace = kubectl.namespace.clone().or(names.next()).unwrap_or_else(|| "default".into());
        Self {
            kubectl,
            all_namespaces,
            context,
            namespace: (!all_namespaces).then_some(namespace),
            workloads: Cache::new(LIST_INTERVAL),
            outage: Cache::new(DETAIL_INTERVAL),
            details: Mutex::default(),
        }
    }

    /// Returns all workloads, and the details of the workload that `open` names as `NAMESPACE/KIND/NAME`.
    pub(super) async fn view(&self, open: Option<&str>) -> Value {
        let (kubectl, all_namespaces) = (self.kubectl.clone(), self.all_namespaces);
        let list = self.workloads.get(move || Workload::list(&kubectl, all_namespaces).map(Arc::new));
        let kubectl = self.kubectl.clone();
        let (list, outage) = tokio::join!(list, self.outage.get(move || Ok(operator::outage(&kubectl))));
        let workloads = list.data.as_deref().map_or(&[][..], Vec::as_slice);
        self.details.lock().await.retain(|uid, _| workloads.iter().any(|workload| workload.metadata.uid == *uid));

        // The request's text only selects a workload from the list, and is never passed to kubectl.
        let workload = match workloads.iter().find(|workload| open == Some(&path(workload))) {
            Some(workload) => self.workload(workload, workloads).await,
            None => Value::Null,
        };
        let now = Timestamp::now();
        json!({
            "now": now,
            "context": self.context,
            "namespace": self.namespace,
            "operatorOutage": outage.data,
            "fleet": list.map(|workloads| Summary::of_all(workloads, now)),
            "node": workload,
        })
    }

    async fn workload(&self, workload: &Workload, workloads: &[Workload]) -> Value {
        let new = || Details {
            events: Cache::new(DETAIL_INTERVAL),
            submissions: Cache::new(DETAIL_INTERVAL),
            group: Cache::new(DETAIL_INTERVAL),
            plots: Cache::new(PLOT_INTERVAL),
            log: Cache::new(DETAIL_INTERVAL),
            load: Cache::new(DETAIL_INTERVAL),
        };
        let details = self.details.lock().await.entry(workload.metadata.uid.clone()).or_insert_with(new).clone();
        let source =
            Arc::new(Source { kubectl: self.kubectl.in_namespace(workload.namespace()), workload: workload.clone() });
        let is_validator = workload.is_validator();
        let has_group = is_validator && workload.status.group.as_ref().is_none_or(|group| group.shared_role.is_some());
        let (events, submissions, group, plots, log, load) = tokio::join!(
            source.read(true, &details.events, Source::events),
            source.read(true, &details.submissions, |source| source.sidecar("submissions")),
            source.read(has_group, &details.group, |source| source.sidecar("consensus")),
            source.read(is_validator, &details.plots, |source| Plot::read(&source.kubectl, &source.workload)),
            source.read(true, &details.log, |source| log::last(&source.kubectl, &source.workload, LOG_LINES)),
            source.read(workload.pod().is_some(), &details.load, Source::load),
        );

        // A hotkey can run on many subnets, so it only identifies a validator within one Network.
        let is_peer =
            |other: &&Workload| other.is_validator() && other.spec["networkRef"] == workload.spec["networkRef"];
        let peers = workloads.iter().filter(is_peer).filter_map(|peer| {
            let stake = peer.status.neuron.as_ref().map(|neuron| &neuron.stake);
            Some((peer.status.hotkey.as_ref()?, json!({ "path": path(peer), "stake": stake })))
        });
        let arguments = [vec![workload.reference()], source.kubectl.flags()].concat();
        let arguments = shell(arguments.iter().map(String::as_str));
        // Do not send the spec, because its environment variables can contain secrets.
        json!({
            "status": workload.status,
            "why": format!("kubectl mycelium why {arguments}"),
            "logs": format!("kubectl mycelium logs {arguments} --since=24h"),
            "peers": peers.collect::<BTreeMap<_, _>>(),
            "events": events,
            "submissions": submissions,
            "group": group,
            "plots": plots,
            "log": log,
            "load": load,
            "epochs": workload.status.epochs(),
            "requests": Requests::of(workload, Timestamp::now()),
        })
    }
}

fn path(workload: &Workload) -> String {
    format!("{}/{}", workload.namespace(), workload.reference())
}

/// Performs the blocking reads for one workload.
struct Source {
    kubectl: Kubectl,
    workload: Workload,
}

impl Source {
    async fn read<T: Clone + Send + Sync + 'static>(
        self: &Arc<Self>,
        applies: bool,
        cache: &Arc<Cache<T>>,
        read: fn(&Self) -> Result<T>,
    ) -> Option<Reading<T>> {
        let source = Arc::clone(self);
        if applies { Some(cache.get(move || read(&source)).await) } else { None }
    }

    fn events(&self) -> Result<Vec<Value>> {
        let uid = self.workload.metadata.uid.as_deref().unwrap_or_default();
        let selector = format!("--field-selector=involvedObject.uid={uid}");
        Ok(self.kubectl.get::<List<Value>>(&["events", &selector])?.items)
    }

    fn load(&self) -> Result<Load> {
        let pod = self.kubectl.get(&["pod", self.workload.pod().unwrap_or_default()])?;
        Ok(Statistics::read(&self.kubectl, kube_node(&pod))?.load(&pod))
    }

    fn sidecar(&self, command: &str) -> Result<Value> {
        self.workload.ask_sidecar(&self.kubectl, &[command])
    }
}
