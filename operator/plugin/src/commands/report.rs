//! `report`: creates a support bundle. It does not read any Secret or ConfigMap, and passes everything that it reads
//! through [`Redactor`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Result;
use crds::redact::Redactor;
use crds::v1alpha1::GROUP;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use serde_json::Value;

use crate::cluster::kubectl::{Kubectl, List, MINERS, NETWORKS, VALIDATORS};
use crate::cluster::workload::Workload;
use crate::host::local_file::LocalFile;
use crate::output;

/// The `kubectl logs` flags that select the end of a log, with a size limit in case of very long lines.
const LOG_LIMITS: [&str; 2] = ["--tail=2000", "--limit-bytes=2000000"];
/// The number of pods that are read in parallel.
const PODS_AT_ONCE: usize = 4;
const OWN_CONTAINERS: [&str; 3] = ["sidecar", "mycelium-restore", "mycelium-checkpoint"];
const SYSTEM_PODS: &str =
    "--selector=app.kubernetes.io/name=mycelium,app.kubernetes.io/component in (operator,gateway)";

/// Create a support bundle for a bug report.
///
/// The bundle is a .tar.gz archive. It contains resources, pods, PVCs, events, version information, the operator and
/// gateway logs, and each sidecar's status, submissions and log.
///
/// To keep secrets out, the bundle omits environment variable values, command-line arguments, and the paths and
/// credentials in URLs. Anything that you lack permission to read is listed in `missing.txt` inside the bundle.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium report val-1
  kubectl mycelium report -A --file fleet.tar.gz")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME. Default: all validators and miners in the namespace.
    name: Option<String>,
    /// Include validators and miners in all namespaces.
    #[arg(short = 'A', long, conflicts_with = "name")]
    all_namespaces: bool,
    /// File to write the bundle to. Default: mycelium-report-TIME.tar.gz.
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Overwrite an existing file.
    #[arg(long)]
    force: bool,
    /// Include the logs of your validator and miner containers. These can contain secrets that the plugin cannot
    /// recognise.
    #[arg(long)]
    program_logs: bool,
    /// Namespace of the operator and the gateway. Default: search all namespaces.
    #[arg(long, value_name = "NAMESPACE")]
    operator_namespace: Option<String>,
}

/// Paths in the bundle, each with its content or the reason why it is missing.
type Files = Vec<(String, Result<Content>)>;

enum Content {
    Json(Value),
    Text(String),
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let root = Timestamp::now().strftime("mycelium-report-%Y%m%d-%H%M%S").to_string();
    let path = args.file.clone().unwrap_or_else(|| format!("{root}.tar.gz").into());
    drop(LocalFile::create(&path, args.force)?);
    let workloads = match &args.name {
        Some(name) => vec![Workload::find(kubectl, name)?],
        None => Workload::list(kubectl, args.all_namespaces)?,
    };
    if workloads.is_empty() {
        output::note("warning: no validators or miners found. -A reports all namespaces");
    }

    let mut files = cluster(kubectl, args, &workloads);
    for namespace in workloads.iter().map(Workload::namespace).collect::<BTreeSet<_>>() {
        output::note(&format!("reading the namespace {namespace}"));
        let own: Vec<&Workload> = workloads.iter().filter(|workload| workload.namespace() == namespace).collect();
        files.extend(of_namespace(&kubectl.in_namespace(namespace), &own, args.program_logs));
    }
    let missing = files.iter().filter(|(_, content)| content.is_err()).count();
    if missing > 0 {
        output::note(&format!(
            "warning: {missing} of {} parts could not be read: see missing.txt in the bundle",
            files.len()
        ));
    }
    let bundle = LocalFile::create(&path, args.force)?;
    pack(files, Path::new(&root), args.program_logs, &bundle)?;
    bundle.finish()?;
    output::print(&(output::line(&path.to_string_lossy()) + "\n"))
}

fn list(kubectl: &Kubectl, args: &[&str], is_wanted: impl Fn(&Value) -> bool) -> Result<Vec<Value>> {
    Ok(kubectl.get::<List<Value>>(args)?.items.into_iter().filter(is_wanted).collect())
}

fn file(path: &str, items: Result<Vec<Value>>) -> (String, Result<Content>) {
    (format!("{path}.json"), items.map(|items| Content::Json(items.into())))
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// Collects the files that do not belong to a workload's namespace: versions, Networks, the operator and the gateway.
fn cluster(kubectl: &Kubectl, args: &Args, workloads: &[Workload]) -> Files {
    output::note("reading Networks, operator and gateway");
    let is_used =
        |network: &Value| workloads.iter().any(|workload| workload.spec["networkRef"]["name"] == name_of(network));
    let networks = list(kubectl, &[NETWORKS], |network| args.all_namespaces || is_used(network));
    let mut files = vec![
        ("plugin-version.txt".into(), Ok(Content::Text(sidecar_util::version::text().into()))),
        ("kubernetes-version.txt".into(), kubectl.run(&["version"]).map(Content::Text)),
        ("kubernetes-nodes.txt".into(), kubectl.run(&["get", "nodes", "--output=wide"]).map(Content::Text)),
        file("networks", networks),
    ];
    let pods = match &args.operator_namespace {
        Some(namespace) => list(&kubectl.in_namespace(namespace), &["pods", SYSTEM_PODS], |_| true),
        None => list(kubectl, &["pods", SYSTEM_PODS, "--all-namespaces"], |_| true),
    };
    for pod in pods.iter().flatten() {
        let kubectl = kubectl.in_namespace(pod["metadata"]["namespace"].as_str().unwrap_or_default());
        files.extend(logs(&kubectl, "system", pod, |_| true));
    }
    files.push(file("system/pods", pods));
    files
}

fn of_namespace(kubectl: &Kubectl, workloads: &[&Workload], program_logs: bool) -> Files {
    let directory = format!("namespaces/{}", workloads[0].namespace());
    let is_workload = |kind: &str, name: &str| {
        workloads.iter().any(|workload| workload.kind.eq_ignore_ascii_case(kind) && workload.name() == name)
    };
    let is_owned = |object: &Value| {
        let label = |name: &str| object["metadata"]["labels"][format!("{GROUP}/{name}")].as_str();
        label("kind").zip(label("node").or(label("replica-of"))).is_some_and(|(kind, name)| is_workload(kind, name))
    };
    let kinds = format!("{VALIDATORS},{MINERS}");
    let resources = list(kubectl, &[&kinds], |workload| {
        is_workload(workload["kind"].as_str().unwrap_or_default(), name_of(workload))
    });
    let [pods, claims, services] =
        ["pods", "persistentvolumeclaims", "services"].map(|kind| list(kubectl, &[kind], is_owned));
    let objects: Vec<&Value> = [&resources, &pods, &claims, &services].into_iter().flatten().flatten().collect();
    let events = list(kubectl, &["events"], |event| {
        let about = &event["involvedObject"];
        objects.iter().any(|object| object["kind"] == about["kind"] && about["name"] == name_of(object))
    });

    let mut files = Files::new();
    for pods in pods.as_deref().unwrap_or_default().chunks(PODS_AT_ONCE) {
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                pods.iter().map(|pod| scope.spawn(|| of_pod(kubectl, &directory, pod, program_logs))).collect();
            files.extend(threads.into_iter().flat_map(|thread| thread.join().expect("reading a pod does not panic")));
        });
    }
    let lists = [("nodes", resources), ("pods", pods), ("claims", claims), ("services", services), ("events", events)];
    files.extend(lists.map(|(name, items)| file(&format!("{directory}/{name}"), items)));
    files
}

fn of_pod(kubectl: &Kubectl, directory: &str, pod: &Value, program_logs: bool) -> Files {
    let mut files = logs(kubectl, directory, pod, |name| program_logs || OWN_CONTAINERS.contains(&name));
    for command in ["status", "submissions"] {
        let answer = kubectl.sidecar(name_of(pod), &[command, "--output=json"]);
        let answer = answer.and_then(|text| Ok(Content::Json(serde_json::from_str(&text)?)));
        files.push((format!("{directory}/{}/{command}.json", name_of(pod)), answer));
    }
    files
}

/// Collects the logs of the selected containers, including the logs from before their last restart.
fn logs(kubectl: &Kubectl, directory: &str, pod: &Value, is_wanted: impl Fn(&str) -> bool) -> Files {
    let lists = ["initContainerStatuses", "containerStatuses"].map(|list| pod["status"][list].as_array());
    let mut files = Files::new();
    for status in lists.into_iter().flatten().flatten() {
        let Some(container) = status["name"].as_str().filter(|name| is_wanted(name)) else { continue };
        let previous = (status["restartCount"] != 0).then_some((".previous", "--previous=true"));
        for (suffix, flag) in [("", "--previous=false")].into_iter().chain(previous) {
            let log = kubectl.run(&[&["logs", name_of(pod), "--container", container, flag], &LOG_LIMITS[..]].concat());
            files.push((format!("{directory}/{}/{container}{suffix}.log", name_of(pod)), log.map(Content::Text)));
        }
    }
    files
}

/// Redacts a log line. JSON lines, such as Mycelium's own, remain valid JSON.
fn log_line(redactor: &Redactor, line: &str) -> String {
    match serde_json::from_str::<Value>(line) {
        Ok(value) if value.is_object() => redactor.json(value).to_string(),
        _ => output::line(&redactor.text(line)),
    }
}

fn pack(mut files: Files, root: &Path, program_logs: bool, bundle: &LocalFile) -> Result<()> {
    // A secret from one file can appear in any other file, so collect all secrets before writing anything.
    let mut redactor = Redactor::new(program_logs);
    let mut missing = Vec::new();
    for (path, content) in &mut files {
        match content {
            Ok(Content::Json(value)) => redactor.strip(value),
            Ok(Content::Text(_)) => {}
            Err(error) => missing.push(format!("{path}: {error:#}")),
        }
    }
    files.push(("missing.txt".into(), Ok(Content::Text(missing.join("\n")))));

    let mut tar = tar::Builder::new(GzEncoder::new(bundle.file(), Compression::default()));
    for (path, content) in files {
        let text = match content {
            Ok(Content::Json(value)) => format!("{:#}", redactor.json(value)),
            Ok(Content::Text(text)) => {
                text.lines().map(|line| log_line(&redactor, line)).collect::<Vec<_>>().join("\n")
            }
            Err(_) => continue,
        };
        let text = text + "\n";
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(Timestamp::now().as_second().unsigned_abs());
        tar.append_data(&mut header, root.join(path), text.as_bytes())?;
    }
    tar.into_inner()?.finish()?;
    Ok(())
}
