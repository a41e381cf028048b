//! Installs both charts and the quickstart on a cluster. Then waits until all validators and miners are Ready, and the
//! chain has revealed the weights that the unmodified subnet code committed.
//!
//! Each part is applied only if it differs from the cluster, so a second run changes nothing. A chart differs if Helm
//! would install a different manifest, or if a server-side dry run finds an object that was changed or deleted by hand.

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use crate::{
    command,
    image::{EXAMPLE, SUBNET, archive::LOCAL_REGISTRY},
    kubectl::Kubectl,
    progress::{Progress, Step},
    wait::wait_until,
};

/// Namespace of the charts.
pub const NAMESPACE: &str = "mycelium-system";

/// Time for validators and miners to become Ready. The nodes already have the images, but the chain must start and the
/// group must form.
const READY_DEADLINE: Duration = Duration::from_mins(5);
/// Time for each validator to set weights, and for an epoch to pay the miners.
const SETTLE_DEADLINE: Duration = Duration::from_mins(1);
/// Time for the API server to serve newly defined resources.
const SERVED_DEADLINE: Duration = Duration::from_mins(1);

/// Images to deploy, as `name:tag`.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct References {
    pub operator: String,
    pub sidecar: String,
    pub devchain: String,
    pub example: String,
    pub subnet: String,
}

/// Tools and files that a deployment needs.
pub struct Deployment {
    /// `kubectl` for the cluster.
    pub kubectl: Kubectl,
    /// Path of `helm`.
    pub helm: PathBuf,
    /// Path of the cluster's kubeconfig.
    pub kubeconfig: PathBuf,
    /// Path of the checkout, which contains `charts/` and `e2e/`.
    pub root: PathBuf,
    /// Images to deploy.
    pub images: References,
}

/// A chart and its values, as arguments of Helm.
struct Chart {
    release: &'static str,
    folder: PathBuf,
    values: Vec<String>,
}

impl Deployment {
    /// Installs or upgrades all parts that differ, and waits until everything works. Returns the weights of the unmodified programs, as text.
    ///
    /// # Errors
    /// If a part does not become Ready, the error contains the reason and the state of the pods.
    pub fn run(&self, progress: &Progress) -> Result<String> {
        let [crds, mycelium] = self.charts()?;
        progress.step("chart mycelium-crds", |step| self.install(step, &crds))?;
        wait_until(SERVED_DEADLINE, "the API server to serve Mycelium's resources", || {
            self.kubectl.run(&["get", "networks,validators,miners", "--all-namespaces", "--output=name"])
        })?;
        progress.step("chart mycelium", |step| self.install(step, &mycelium))?;
        progress.step("deployments", |step| self.wait_for_deployments(step))?;
        let manifest = self.quickstart()?;
        progress.step("quickstart", |step| {
            if self.kubectl.apply_changes(manifest.as_bytes())? {
                step.changed("applied");
            } else {
                step.unchanged("already applied");
            }
            Ok(())
        })?;
        progress.step("validators and miners", |step| self.wait_for_nodes(step, &manifest))?;
        let weights = progress.step("revealed weights", |step| self.wait_for_weights(step, &manifest))?;
        if !progress.changes().is_empty() {
            progress.step("first epoch", |step| {
                // A problem that stays is real, and the table at the end shows it.
                let settled = wait_until(SETTLE_DEADLINE, "the first epoch", || self.check_settled(&manifest));
                step.unchanged(if settled.is_ok() { "paid" } else { "some problems remain" });
                Ok(())
            })?;
        }
        Ok(weights)
    }

    /// The chain has run for several epochs before the pods start, so weights are late and miners unpaid at first.
    fn check_settled(&self, manifest: &str) -> Result<()> {
        let list = self.objects(manifest)?;
        for item in list["items"].as_array().into_iter().flatten() {
            if let Some(reason) = item["status"]["problems"][0]["reason"].as_str() {
                bail!("{} has the problem {reason}", item["metadata"]["name"]);
            }
        }
        Ok(())
    }

    /// Output of `kubectl mycelium status`. The directory `bin` has kubectl and the plugin.
    pub fn status(&self, bin: &Path) -> Result<String> {
        let mut path = bin.as_os_str().to_owned();
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        command::run(self.kubectl.command(&["mycelium", "status", "--all-namespaces"]).env("PATH", path))
    }

    fn charts(&self) -> Result<[Chart; 2]> {
        let e2e = self.root.join("e2e");
        let mut values = vec![format!("--values={}", e2e.join("quickstart.values.yaml").display())];
        values.push(format!("--set-file=devchain.genesis={}", e2e.join("quickstart.genesis.json").display()));
        let images = [
            ("operator", &self.images.operator),
            ("sidecar", &self.images.sidecar),
            ("devchain", &self.images.devchain),
        ];
        for (part, reference) in images {
            let (repository, tag) = split(reference)?;
            values.push(format!("--set-string={part}.image.repository={repository}"));
            values.push(format!("--set-string={part}.image.tag={tag}"));
        }
        values.push("--set=devchain.enabled=true".to_owned());
        let charts = self.root.join("charts");
        Ok([
            Chart { release: "mycelium-crds", folder: charts.join("mycelium-crds"), values: Vec::new() },
            Chart { release: "mycelium", folder: charts.join("mycelium"), values },
        ])
    }

    fn install(&self, step: &Step, chart: &Chart) -> Result<()> {
        step.say("comparing");
        self.forget_unfinished(chart)?;
        if self.is_current(chart)? {
            step.unchanged("already installed");
            return Ok(());
        }
        step.say("installing");
        let mut helm = self.helm(&["upgrade", "--install", "--create-namespace"], chart);
        command::run(&mut helm).with_context(|| format!("cannot install the chart `{}`", chart.folder.display()))?;
        step.changed("installed");
        Ok(())
    }

    /// Deletes Helm's record of an unfinished release, because Helm refuses to upgrade such a release. The next
    /// installation adopts the existing objects.
    fn forget_unfinished(&self, chart: &Chart) -> Result<()> {
        let selector = format!(
            "--selector=owner=helm,name={},status in (pending-install,pending-upgrade,pending-rollback)",
            chart.release
        );
        self.kubectl.run(&["delete", "secret", "--namespace", NAMESPACE, &selector, "--ignore-not-found"])?;
        Ok(())
    }

    fn is_current(&self, chart: &Chart) -> Result<bool> {
        let mut get = Command::new(&self.helm);
        get.env("KUBECONFIG", &self.kubeconfig).args(["get", "manifest", chart.release, "--namespace", NAMESPACE]);
        let (status, installed, _) = command::finish(&mut get, &[])?;
        if !status.success() {
            return Ok(false);
        }
        let dry = command::run(&mut self.helm(&["upgrade", "--dry-run=server", "--output=json"], chart))?;
        let dry: Value = serde_json::from_str(&dry).context("helm did not print JSON")?;
        let wanted = dry["manifest"].as_str().context("helm's dry run has no manifest")?;
        Ok(installed.trim() == wanted.trim() && !self.kubectl.differs(wanted.as_bytes()))
    }

    fn helm(&self, words: &[&str], chart: &Chart) -> Command {
        let mut helm = Command::new(&self.helm);
        helm.env("KUBECONFIG", &self.kubeconfig)
            .args(words)
            .args([chart.release, &chart.folder.display().to_string()])
            .args(["--namespace", NAMESPACE])
            .args(&chart.values);
        helm
    }

    fn wait_for_deployments(&self, step: &Step) -> Result<()> {
        let mut waited = false;
        let answer = wait_until(READY_DEADLINE, "the deployments of the chart", || {
            let list = self.kubectl.json(&["get", "deployments", "--namespace", NAMESPACE])?;
            let waiting = unfinished_deployments(&list);
            if waiting.is_empty() {
                return Ok(());
            }
            waited = true;
            let pods = self.kubectl.json(&["get", "pods", "--namespace", NAMESPACE])?;
            let text = [vec![waiting.join(", ")], last_words(&pods)].concat().join("; ");
            step.say(format!("waiting for {text}"));
            bail!("not available: {text}")
        });
        answer.map_err(|error| self.with_pods(&error))?;
        if waited {
            step.changed("available");
        } else {
            step.unchanged("available");
        }
        Ok(())
    }

    /// The quickstart manifest. The images get a tag from their content, so that changed programs replace the
    /// pods.
    fn quickstart(&self) -> Result<String> {
        let path = self.root.join("e2e/quickstart.yaml");
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read `{}`", path.display()))?;
        let written = |(name, tag)| format!("{LOCAL_REGISTRY}/{name}:{tag}");
        Ok(text.replace(&written(EXAMPLE), &self.images.example).replace(&written(SUBNET), &self.images.subnet))
    }

    /// The objects of a manifest, as the cluster has them.
    fn objects(&self, manifest: &str) -> Result<Value> {
        let mut get = self.kubectl.command(&["get", "--filename=-", "--output=json"]);
        Ok(serde_json::from_str(&command::run_with_input(&mut get, manifest.as_bytes())?)?)
    }

    fn wait_for_nodes(&self, step: &Step, manifest: &str) -> Result<()> {
        let mut waited = false;
        let mut count = 0;
        let answer = wait_until(READY_DEADLINE, "validators and miners to be Ready", || {
            let nodes = readiness(&self.objects(manifest)?);
            count = nodes.len();
            let waiting: Vec<&String> = nodes.iter().filter_map(|node| node.as_ref().err()).collect();
            if waiting.is_empty() {
                return Ok(());
            }
            waited = true;
            let text = waiting.iter().map(|reason| reason.as_str()).collect::<Vec<_>>().join("; ");
            step.say(format!("{} of {count} Ready; {text}", count - waiting.len()));
            bail!("{text}")
        });
        answer.map_err(|error| self.with_pods(&error))?;
        if count == 0 {
            bail!("e2e/quickstart.yaml contains no Validator or Miner");
        }
        let text = format!("{count} Ready");
        if waited {
            step.changed(text);
        } else {
            step.unchanged(text);
        }
        Ok(())
    }

    /// Waits until the chain has applied weights of each Validator with a wallet, and reads them.
    fn wait_for_weights(&self, step: &Step, manifest: &str) -> Result<String> {
        let answer = wait_until(READY_DEADLINE, "the chain to reveal the weights", || {
            let list = self.objects(manifest)?;
            let items = list["items"].as_array().into_iter().flatten();
            let validators = items.filter(|item| item["kind"] == "Validator" && item["spec"]["wallet"].is_object());
            let mut text = String::new();
            for validator in validators {
                let [namespace, name] =
                    ["namespace", "name"].map(|field| validator["metadata"][field].as_str().unwrap_or_default());
                let status = &validator["status"];
                if status["watchdog"]["proof"] != "Weights" {
                    step.say(format!("waiting for {name}"));
                    bail!("{name} has none: run `kubectl mycelium why -n {namespace} {name}`");
                }
                let (pod, uid) = (format!("validator-{name}"), format!("--uid={}", status["neuron"]["uid"]));
                let exec = ["exec", "--namespace", namespace, &pod, "--container=sidecar", "--"];
                let table = self.kubectl.run(&[&exec[..], &["mycelium-sidecar", "weights", &uid]].concat())?;
                let _ = writeln!(text, "Revealed weights of {name}, whose code imports only bittensor:\n{table}");
            }
            Ok(text)
        });
        step.unchanged("on the chain");
        answer.map_err(|error| self.with_pods(&error))
    }

    /// Adds the state of the pods and the latest warnings to an error.
    fn with_pods(&self, error: &anyhow::Error) -> anyhow::Error {
        let pods = self.kubectl.run(&["get", "pods", "--all-namespaces", "--output=wide"]);
        let warnings =
            ["get", "events", "--all-namespaces", "--field-selector=type=Warning", "--sort-by=.lastTimestamp"];
        let warnings = self.kubectl.run(&warnings).map(|text| command::tail(&text));
        let mut text = format!("{error:#}");
        for part in [pods, warnings] {
            let _ = write!(text, "\n\n{}", part.unwrap_or_else(|error| format!("{error:#}")).trim_end());
        }
        anyhow::Error::msg(text)
    }
}

/// Next steps for the user, shown at the end of `up`.
pub fn how_to_use(kubeconfig: &Path, bin: &Path) -> String {
    let (kubeconfig, bin) = (kubeconfig.display(), bin.display());
    format!(
        "docs/tour.md shows what runs here, and `make down` removes it. Next:\n  \
         export KUBECONFIG={kubeconfig} PATH={bin}:$PATH\n  \
         kubectl mycelium dashboard -A\n"
    )
}

fn split(reference: &str) -> Result<(&str, &str)> {
    reference.rsplit_once(':').with_context(|| format!("image `{reference}` has no tag"))
}

fn unfinished_deployments(list: &Value) -> Vec<String> {
    let items = list["items"].as_array().map_or_default(Vec::as_slice);
    items
        .iter()
        .filter(|item| {
            let wanted = item["spec"]["replicas"].as_u64().unwrap_or(1);
            let status = &item["status"];
            let seen = status["observedGeneration"] == item["metadata"]["generation"];
            let count = |field: &str| status[field].as_u64().unwrap_or(0);
            !(seen
                && count("updatedReplicas") >= wanted
                && count("availableReplicas") >= wanted
                && count("replicas") <= wanted)
        })
        .map(|item| item["metadata"]["name"].as_str().unwrap_or_default().to_owned())
        .collect()
}

/// Last message of each failed container.
fn last_words(pods: &Value) -> Vec<String> {
    let items = pods["items"].as_array().map_or_default(Vec::as_slice);
    let containers = items.iter().flat_map(|pod| {
        let of = |field: &str| pod["status"][field].as_array().map_or_default(Vec::as_slice);
        of("initContainerStatuses").iter().chain(of("containerStatuses")).map(move |container| (pod, container))
    });
    containers
        .filter(|(_, container)| container["state"]["running"].is_null())
        .filter_map(|(pod, container)| {
            let ended = [&container["state"]["terminated"], &container["lastState"]["terminated"]];
            let message = ended.iter().find_map(|ended| ended["message"].as_str())?;
            let line = message.trim_end().lines().next_back()?;
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            Some(format!("{} in {} exited: {line}", text(&container["name"]), text(&pod["metadata"]["name"])))
        })
        .collect()
}

/// For each Validator and Miner: `Ok` if it is Ready, otherwise the reason. A Validator must also be in the group.
fn readiness(list: &Value) -> Vec<Result<(), String>> {
    let items = list["items"].as_array().map_or_default(Vec::as_slice);
    let nodes = items.iter().filter(|item| item["kind"] == "Validator" || item["kind"] == "Miner");
    nodes
        .map(|node| {
            let name = node["metadata"]["name"].as_str().unwrap_or_default();
            let conditions = node["status"]["conditions"].as_array().map_or_default(Vec::as_slice);
            let Some(ready) = conditions.iter().find(|condition| condition["type"] == "Ready") else {
                return Err(format!("{name}: the operator has not reconciled it yet"));
            };
            // A condition of an older generation describes the previous spec.
            let current = node["status"]["observedGeneration"].as_u64() >= node["metadata"]["generation"].as_u64();
            if ready["status"] == "True" && current {
                // Ready pods bootstrap the group, and the final table must show its leader.
                let role = node["status"]["group"]["role"].as_str().unwrap_or("none");
                if node["kind"] == "Validator" && role == "none" {
                    return Err(format!("{name}: not in the group yet"));
                }
                return Ok(());
            }
            let text = |field: &str| ready[field].as_str().unwrap_or_default();
            Err(format!("{name}: {} {}", text("reason"), text("message")).trim_end().to_owned())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use serde_json::json;

    use super::*;

    fn node(kind: &str, generation: u64, observed: u64, ready: &str) -> Value {
        json!({
            "kind": kind,
            "metadata": { "name": "val-1", "generation": generation },
            "status": {
                "observedGeneration": observed,
                "group": { "role": "follower" },
                "conditions": [{ "type": "Ready", "status": ready, "reason": "PodPending", "message": "waiting" }],
            },
        })
    }

    #[test]
    fn ready_condition_must_match_the_current_generation() {
        let list = |node: Value| json!({ "items": [node, { "kind": "Secret" }] });
        assert_eq!(readiness(&list(node("Validator", 2, 2, "True"))), [Ok(())]);
        assert!(readiness(&list(node("Miner", 2, 1, "True")))[0].is_err());
        assert_eq!(readiness(&list(node("Miner", 1, 1, "False"))), [Err("val-1: PodPending waiting".to_owned())]);
        let fresh = json!({ "kind": "Validator", "metadata": { "name": "val-1" } });
        assert!(readiness(&list(fresh))[0].as_ref().unwrap_err().contains("not reconciled"));
        let mut ungrouped = node("Validator", 1, 1, "True");
        ungrouped["status"]["group"]["role"] = json!("none");
        assert!(readiness(&list(ungrouped.clone()))[0].as_ref().unwrap_err().contains("not in the group"));
        ungrouped["kind"] = json!("Miner");
        assert_eq!(readiness(&list(ungrouped)), [Ok(())]);
    }

    #[test]
    fn failed_container_is_shown_with_its_last_message() {
        let pods = |state: Value| {
            json!({ "items": [{ "metadata": { "name": "devchain-1" }, "status": { "containerStatuses": [{
                "name": "devchain",
                "state": state,
                "lastState": { "terminated": { "exitCode": 1, "message": "starting\nanother genesis\n" } },
            }] } }] })
        };
        let waiting = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
        assert_eq!(last_words(&pods(waiting)), ["devchain in devchain-1 exited: another genesis"]);
        assert!(last_words(&pods(json!({ "running": {} }))).is_empty());
        assert!(last_words(&json!({ "items": [{ "metadata": { "name": "new" } }] })).is_empty());
    }

    #[test]
    fn deployment_is_finished_when_only_new_pods_are_left() {
        let deployment = |generation: u64, updated: u64, available: u64, replicas: u64| {
            json!({ "items": [{
                "metadata": { "name": "operator", "generation": generation },
                "spec": { "replicas": 1 },
                "status": {
                    "observedGeneration": 1,
                    "updatedReplicas": updated,
                    "availableReplicas": available,
                    "replicas": replicas,
                },
            }] })
        };
        assert!(unfinished_deployments(&deployment(1, 1, 1, 1)).is_empty());
        for unfinished in
            [deployment(2, 1, 1, 1), deployment(1, 0, 1, 1), deployment(1, 1, 0, 1), deployment(1, 1, 1, 2)]
        {
            assert_eq!(unfinished_deployments(&unfinished), ["operator"]);
        }
    }

    /// A deployment with fake `helm` and `kubectl` that record their calls. Helm has installed the manifest `installed`
    /// and would install `wanted`.
    fn recorded(folder: &Path, installed: Option<&str>, wanted: &str, differs: bool) -> Deployment {
        let calls = folder.join("calls");
        let get = installed.map_or_else(|| "exit 1".to_owned(), |manifest| format!("echo '{manifest}'"));
        let helm = format!(
            "#!/bin/sh\necho \"helm $@\" >>{calls}\ncase \"$*\" in *dry-run*) echo '{{\"manifest\":\"{wanted}\"}}';; get*) {get};; esac\n",
            calls = calls.display()
        );
        let kubectl = format!(
            "#!/bin/sh\necho \"kubectl $@\" >>{}\ncat >/dev/null\n[ $1 != diff ] || exit {}\n",
            calls.display(),
            i32::from(differs)
        );
        for (name, script) in [("helm", helm), ("kubectl", kubectl)] {
            fs::write(folder.join(name), script).unwrap();
            fs::set_permissions(folder.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        let image = |name: &str| format!("localhost/mycelium/{name}:abc");
        Deployment {
            kubectl: Kubectl::new(folder.join("kubectl"), folder.join("config")),
            helm: folder.join("helm"),
            kubeconfig: folder.join("config"),
            root: PathBuf::from("/checkout"),
            images: References {
                operator: image("operator"),
                sidecar: image("sidecar"),
                devchain: image("devchain"),
                example: image("example"),
                subnet: image("bittensor-11"),
            },
        }
    }

    fn installs(installed: Option<&str>, wanted: &str, differs: bool) -> Option<String> {
        let folder = tempfile::tempdir().unwrap();
        let deployment = recorded(folder.path(), installed, wanted, differs);
        let [_, chart] = deployment.charts().unwrap();
        Progress::new().step("chart", |step| deployment.install(step, &chart)).unwrap();
        let calls = fs::read_to_string(folder.path().join("calls")).unwrap();
        calls.lines().find(|call| call.starts_with("helm upgrade --install")).map(str::to_owned)
    }

    #[test]
    fn unchanged_chart_is_not_installed_again() {
        assert_eq!(installs(Some("kind: A"), "kind: A", false), None);
    }

    #[test]
    fn missing_changed_and_edited_charts_are_installed() {
        for call in [
            installs(None, "kind: A", false),
            installs(Some("kind: B"), "kind: A", false),
            installs(Some("kind: A"), "kind: A", true),
        ] {
            let call = call.unwrap();
            for part in [
                "mycelium /checkout/charts/mycelium",
                "sidecar.image.tag=abc",
                "devchain.enabled=true",
                "--namespace mycelium-system",
            ] {
                assert!(call.contains(part), "{part} in {call}");
            }
        }
    }
}
