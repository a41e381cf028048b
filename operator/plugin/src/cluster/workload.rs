//! A common representation of Validator and Miner resources.

use anyhow::{Context as _, Result, anyhow, bail};
use crds::v1alpha1::restore::HISTORY_SUFFIX;
use crds::v1alpha1::{WorkloadStatus, home};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::kubectl::{Kubectl, List, MINERS, VALIDATORS};
use crate::cluster::storage;

/// A Validator or a Miner.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Workload {
    /// `Validator` or `Miner`.
    pub(crate) kind: String,
    pub(crate) metadata: ObjectMeta,
    /// Untyped, so that the plugin also reads the specs of a newer release.
    #[serde(default)]
    pub(crate) spec: Value,
    #[serde(default)]
    pub(crate) status: WorkloadStatus,
}

impl Workload {
    /// Returns a workload of which only the identity is known.
    pub(crate) fn named(kind: &str, namespace: &str, name: &str) -> Self {
        let metadata =
            ObjectMeta { namespace: Some(namespace.into()), name: Some(name.into()), ..ObjectMeta::default() };
        Self { kind: kind.into(), metadata, spec: Value::Null, status: WorkloadStatus::default() }
    }

    /// Lists the workloads in the namespace, or in all namespaces. This takes two API requests.
    pub(crate) fn list(kubectl: &Kubectl, all_namespaces: bool) -> Result<Vec<Self>> {
        Self::select(kubectl, &format!("--all-namespaces={all_namespaces}"))
    }

    /// Lists the workloads that a flag of `kubectl get` selects.
    fn select(kubectl: &Kubectl, filter: &str) -> Result<Vec<Self>> {
        match kubectl.get::<List<Self>>(&[&format!("{VALIDATORS},{MINERS}"), filter]) {
            Ok(list) => Ok(list.items),
            Err(error) if error.to_string().contains("doesn't have a resource type") => bail!(
                "Mycelium is not installed in this cluster: install its charts, or select another cluster with --context"
            ),
            Err(error) => Err(error),
        }
    }

    /// Finds the workload that the user named as `NAME`, `validator/NAME` or `miner/NAME`.
    pub(crate) fn find(kubectl: &Kubectl, text: &str) -> Result<Self> {
        let (kind, name) = match text.split_once('/') {
            None => (None, text),
            Some(("validator" | "validators" | "val" | "validator.mycelium.network", name)) => {
                (Some("Validator"), name)
            }
            Some(("miner" | "miners" | "miner.mycelium.network", name)) => (Some("Miner"), name),
            Some((kind, _)) => {
                bail!("`{kind}` in `{text}` is not a supported kind: use NAME, validator/NAME or miner/NAME")
            }
        };
        let escaped = name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
        let mut workloads = Self::select(kubectl, &format!("--field-selector=metadata.name={escaped}"))?;
        workloads.retain(|workload| workload.name() == name && kind.is_none_or(|kind| kind == workload.kind));
        if workloads.len() > 1 {
            bail!("a Validator and a Miner have the name `{name}`: use validator/{name} or miner/{name}");
        }
        if workloads.is_empty() && text == "all" {
            bail!(
                "nothing is named `all`: pass --all to `restart`, `stop`, `start` or `update`, and no name to `status` or `logs`"
            );
        }
        workloads.pop().ok_or_else(|| {
            anyhow!("`{text}` is not in this namespace: `kubectl mycelium status -A` lists all validators and miners, and -n selects a namespace")
        })
    }

    pub(crate) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// Returns `validator/NAME` or `miner/NAME`, which both kubectl and the plugin accept.
    pub(crate) fn reference(&self) -> String {
        format!("{}/{}", self.kind.to_lowercase(), self.name())
    }

    /// Returns the workload's resource type, for kubectl.
    pub(crate) fn resource_type(&self) -> &'static str {
        if self.is_validator() { VALIDATORS } else { MINERS }
    }

    /// Returns the name that the workload's pod has, whether or not it exists.
    pub(crate) fn object_name(&self) -> String {
        format!("{}-{}", self.kind.to_lowercase(), self.name())
    }

    /// Returns the name of the ConfigMap that stores the workload's history.
    pub(crate) fn history_name(&self) -> String {
        format!("{}-{HISTORY_SUFFIX}", self.object_name())
    }

    pub(crate) fn is_validator(&self) -> bool {
        self.kind == "Validator"
    }

    /// Returns whether the workload has a `spec.state` volume, which `spec.source` and a Validator's `wallet` imply.
    pub(crate) fn has_state(&self) -> bool {
        self.spec["state"].is_object() || self.has_source() || self.is_state_implied()
    }

    /// Returns whether the workload has a state volume only because of its wallet.
    pub(crate) fn is_state_implied(&self) -> bool {
        let spec = &self.spec;
        if !self.is_validator() || !spec["wallet"].is_object() || spec["state"].is_object() || self.has_source() {
            return false;
        }
        let programs: Option<Vec<String>> = serde_json::from_value(spec["sidecar"]["containers"].clone()).ok();
        home::needs_state_volume(&storage::template(self), programs.as_deref())
    }

    pub(crate) fn has_source(&self) -> bool {
        self.spec["source"].is_object()
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.spec["suspend"] == true
    }

    pub(crate) fn network(&self) -> &str {
        self.spec["networkRef"]["name"].as_str().unwrap_or("default")
    }

    pub(crate) fn annotation(&self, name: &str) -> Option<&str> {
        self.metadata.annotations.as_ref()?.get(name).map(String::as_str)
    }

    /// Returns the name of the container that runs the subnet's code.
    pub(crate) fn main_container(&self) -> &str {
        let first = &self.spec["template"]["spec"]["containers"][0]["name"];
        self.spec["sidecar"]["containers"][0].as_str().or(first.as_str()).unwrap_or_default()
    }

    /// Returns the name of the pod that runs the program.
    pub(crate) fn pod(&self) -> Option<&str> {
        self.status.pod.as_ref().map(|pod| pod.name.as_str())
    }

    /// Runs a `mycelium-sidecar` command in the workload's pod and parses its JSON output. `kubectl` must use the
    /// workload's namespace.
    pub(crate) fn ask_sidecar<T: DeserializeOwned>(&self, kubectl: &Kubectl, args: &[&str]) -> Result<T> {
        let pod = self.pod().context("the validator or miner has no pod, and only its sidecar has this data")?;
        let text = kubectl.sidecar(pod, &[args, &["--output=json"]].concat())?;
        serde_json::from_str(&text)
            .with_context(|| format!("cannot read the output of `mycelium-sidecar {}`", args.join(" ")))
    }

    pub(crate) fn condition(&self, type_: &str) -> Option<&Condition> {
        self.status.condition(type_)
    }
}
