//! `top`: shows the CPU, memory and disk space that each workload uses.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Result;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use serde::Serialize;
use sidecar_data::format_size;

use crate::cluster::kubectl::{Kubectl, List};
use crate::cluster::parallel;
use crate::cluster::selection::Listing;
use crate::cluster::target::{kube_node, statuses};
use crate::cluster::usage::{self, Load, Statistics};
use crate::cluster::workload::Workload;
use crate::output::{self, Format};

/// How long to wait for the size of one workload's data. Its Kubernetes node may be frozen, or it may have millions of
/// files.
const MEASURING_MAX: Duration = Duration::from_secs(10);

/// Show the CPU, memory and disk space that each validator and miner uses.
///
/// The largest user of memory is listed first. CPU and MEMORY cover the whole pod, including its sidecar, and 100% is
/// one core. DATA is the disk space of the files on its volumes, measured with the image's own `du`.
///
/// The command needs permission to list pods and get nodes/proxy. DATA also needs permission to exec in pods, and an
/// image that contains `sh`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium top -A
  kubectl mycelium top val-1 -o json")]
pub(crate) struct Args {
    #[command(flatten)]
    listing: Listing,
    /// Machine-readable output format.
    #[arg(short, long)]
    output: Option<Format>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row<'a> {
    namespace: &'a str,
    kind: &'a str,
    name: &'a str,
    #[serde(flatten)]
    load: Load,
    data_bytes: Option<u64>,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let workloads = args.listing.some(kubectl)?;
    let scope = format!("--all-namespaces={}", args.listing.all_namespaces);
    let all_pods =
        kubectl.get::<List<Pod>>(&["pods", &scope, "--selector=app.kubernetes.io/managed-by=mycelium"])?.items;
    let pods: Vec<Option<&Pod>> = workloads.iter().map(|workload| running_pod(workload, &all_pods)).collect();

    let statistics = read_statistics(kubectl, pods.iter().flatten().map(|pod| kube_node(pod)).collect());
    let sizes = parallel::map(&pods, |pod| pod.map_or(Ok(None), |pod| measure(kubectl, pod)));
    let mut rows = Vec::new();
    for ((workload, pod), size) in workloads.iter().zip(pods).zip(sizes) {
        let data_bytes = size.unwrap_or_else(|error| {
            output::note(&format!("warning: cannot measure the data of {}: {error:#}", workload.reference()));
            None
        });
        let load = pod.and_then(|pod| Some(statistics.get(kube_node(pod))?.load(pod))).unwrap_or_default();
        rows.push(Row {
            namespace: workload.namespace(),
            kind: &workload.kind,
            name: workload.name(),
            load,
            data_bytes,
        });
    }
    rows.sort_by_key(|row| Reverse(row.load.memory_bytes));
    match args.output {
        Some(format) => format.print(&rows),
        None => output::print(&table(&rows, args.listing.all_namespaces)),
    }
}

/// Returns the workload's pod if any of its containers is running.
fn running_pod<'a>(workload: &Workload, pods: &'a [Pod]) -> Option<&'a Pod> {
    let name = (workload.namespace(), workload.pod()?);
    let pod =
        pods.iter().find(|pod| pod.metadata.namespace.as_deref().zip(pod.metadata.name.as_deref()) == Some(name))?;
    if statuses(pod).any(is_running) { Some(pod) } else { None }
}

fn is_running(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_some_and(|state| state.running.is_some())
}

/// Returns the statistics of each Kubernetes node that answers.
fn read_statistics<'a>(kubectl: &Kubectl, kube_nodes: BTreeSet<&'a str>) -> BTreeMap<&'a str, Statistics> {
    let kube_nodes = Vec::from_iter(kube_nodes);
    let answers = parallel::map(&kube_nodes, |name| Statistics::read(kubectl, name));
    let mut all = BTreeMap::new();
    for (name, answer) in kube_nodes.into_iter().zip(answers) {
        match answer {
            Ok(statistics) => drop(all.insert(name, statistics)),
            Err(error) => output::note(&format!("warning: cannot read the CPU and memory use on {name}: {error:#}")),
        }
    }
    all
}

/// Returns the size of the pod's data, or `None` while one of its containers is starting or has crashed.
fn measure(kubectl: &Kubectl, pod: &Pod) -> Result<Option<u64>> {
    let mut containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    if !containers.all(is_running) {
        return Ok(None);
    }
    let kubectl = kubectl.in_namespace(pod.metadata.namespace.as_deref().unwrap_or_default());
    usage::data_bytes(&kubectl.until(Instant::now() + MEASURING_MAX), pod).map(Some)
}

fn table(rows: &[Row<'_>], with_namespace: bool) -> String {
    let mut cells = vec![["NAMESPACE", "NAME", "CPU", "MEMORY", "DATA"].map(String::from).to_vec()];
    for row in rows {
        let figures = [
            row.load.cpu_cores.map(|cores| format!("{:.0}%", cores * 100.0)),
            row.load.memory_bytes.map(format_size),
            row.data_bytes.map(format_size),
        ];
        let mut line = vec![row.namespace.to_owned(), format!("{}/{}", row.kind.to_lowercase(), row.name)];
        line.extend(figures.map(|figure| figure.unwrap_or_else(|| "-".into())));
        cells.push(line);
    }
    if !with_namespace {
        for line in &mut cells {
            line.remove(0);
        }
    }
    output::table(&cells).join("\n") + "\n"
}
