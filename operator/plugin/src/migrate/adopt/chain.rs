//! Runs `mycelium-sidecar` on the host, against the chain that the pod will use.

use std::env;
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use anyhow::{Context as _, Result, bail, ensure};
use crds::v1alpha1::Network;
use k8s_openapi::api::core::v1::Service;
use serde::Deserialize;
use sidecar_util::chain::WeightRow;
use sidecar_util::{Endpoint, Neuron};

use crate::cluster::kubectl::{Kubectl, List};
use crate::host;
use crate::output::own_errors;

const SIDECAR: &str = "mycelium-sidecar";

/// The chain endpoint that the pod will use, in a form that this host can reach.
pub(super) struct Chain {
    /// How the plan and error messages refer to the endpoint.
    pub(super) description: String,
    endpoint: Endpoint,
    is_local: bool,
    /// The `kubectl port-forward` process for the gateway, which lets these calls share the gateway's request budget.
    forward: Option<Child>,
    /// The API server's proxy path for the gateway's metrics.
    metrics: Option<String>,
}

/// The output of `mycelium-sidecar subnet-weights`.
#[derive(Deserialize)]
pub(super) struct SubnetWeights {
    pub(super) block: u64,
    /// The maximum age of a validator's last weights, in blocks, before they count as late.
    pub(super) age_limit: u64,
    pub(super) mechanisms: Vec<MechanismWeights>,
}

#[derive(Deserialize)]
pub(super) struct MechanismWeights {
    pub(super) neurons: Vec<Neuron>,
    pub(super) rows: Vec<WeightRow>,
    pub(super) is_paid: bool,
}

/// The output of `mycelium-sidecar subnets`.
#[derive(Deserialize)]
pub(super) struct Registrations {
    pub(super) hotkey: String,
    pub(super) subnets: Vec<Registration>,
}

#[derive(Deserialize)]
pub(super) struct Registration {
    pub(super) netuid: u16,
    pub(super) neuron: Neuron,
}

impl Chain {
    /// Uses the Network's first endpoint, or forwards a port to the gateway if the Network has no endpoints or does not
    /// exist yet.
    pub(super) fn of(kubectl: &Kubectl, network: Option<&Network>) -> Result<Self> {
        let is_local = network.is_some_and(|network| network.spec.allows_private_addresses());
        if let Some(url) = network.and_then(|network| network.spec.chain.endpoints.first()) {
            let endpoint = Endpoint::from(url.as_str());
            return Ok(Self { description: endpoint.to_string(), endpoint, is_local, forward: None, metrics: None });
        }
        Self::through_gateway(kubectl, is_local)
    }

    /// Forwards a local port to the cluster's gateway, until the result is dropped.
    fn through_gateway(kubectl: &Kubectl, is_local: bool) -> Result<Self> {
        let (name, namespace) = find_gateway(kubectl)?;
        let mut command =
            kubectl.in_namespace(&namespace).command(&["port-forward", &format!("service/{name}"), ":9944"]);
        let mut forward = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;

        let mut output = BufReader::new(forward.stdout.take().context("kubectl has no output")?);
        let mut line = String::new();
        output.read_line(&mut line)?;
        // "Forwarding from 127.0.0.1:PORT -> 9944"
        let Some(address) = line.split(' ').nth(2) else {
            bail!("cannot reach the gateway: {}", own_errors(&forward.wait_with_output()?.stderr))
        };
        // Keep draining the output: kubectl prints a line for each connection, and exits if the pipe is closed.
        thread::spawn(move || io::copy(&mut output, &mut io::sink()));

        Ok(Self {
            description: "the cluster's gateway".into(),
            endpoint: format!("ws://{address}").into(),
            is_local,
            forward: Some(forward),
            metrics: Some(format!("/api/v1/namespaces/{namespace}/services/{name}:9944/proxy/metrics")),
        })
    }

    /// Returns whether the pod is known to use an endpoint that matches `is_of_kind`.
    pub(super) fn uses(&self, is_of_kind: fn(&str) -> bool, kubectl: &Kubectl) -> bool {
        let Some(path) = &self.metrics else { return is_of_kind(&self.description) };
        let metrics = kubectl.run(&["get", "--raw", path]).unwrap_or_default();
        let mut in_use = metrics
            .lines()
            .filter_map(|line| line.strip_prefix("mycelium_gateway_endpoint_in_use")?.strip_suffix(" 1"));
        in_use.any(is_of_kind)
    }

    pub(super) fn weights(&self, netuid: u16) -> Result<SubnetWeights> {
        let text = host::run(self.sidecar("subnet-weights").arg(format!("--netuid={netuid}")));
        let text = text.with_context(|| format!("cannot read the weights at {}", self.description))?;
        serde_json::from_str(&text)
            .with_context(|| format!("cannot use the output of {SIDECAR}: install the same release as this plugin"))
    }

    /// Builds a `mycelium-sidecar` command. The endpoint URL can contain an API key, so it is passed in an environment
    /// variable.
    fn sidecar(&self, command: &str) -> Command {
        let mut sidecar = Command::new(sidecar_binary());
        sidecar.arg(command).env("MYCELIUM_ENDPOINTS", self.endpoint.url());
        sidecar
    }

    /// Looks up the address of a hotkey file, and the subnets on which it is registered. `netuid` limits the search.
    pub(super) fn registrations(&self, hotkey: &Path, netuid: Option<u16>) -> Result<Registrations> {
        let mut command = self.sidecar("subnets");
        command.arg("--hotkey-file").arg(hotkey);
        command.arg("--output=json");
        if let Some(netuid) = netuid {
            command.arg(format!("--netuid={netuid}"));
        }
        Ok(serde_json::from_str(&host::run(&mut command)?)?)
    }

    /// Runs `mycelium-sidecar doctor`, shows its report, and fails if a check fails.
    pub(super) fn doctor(&self, hotkey: &Path, (kind, netuid): (&str, u16), python: Option<&Path>) -> Result<()> {
        let mut command = self.sidecar("doctor");
        command.arg("--hotkey-file").arg(hotkey);
        command.arg(format!("--kind={kind}")).arg(format!("--netuid={netuid}"));
        if self.is_local {
            command.arg("--allow-private-addresses");
        }
        if let Some(python) = python {
            command.arg("--python").arg(python);
        }
        ensure!(
            command.stdin(Stdio::null()).status()?.success(),
            "the `doctor` checks failed: fix the cause, or pass --skip-check=doctor"
        );
        Ok(())
    }
}

impl Drop for Chain {
    fn drop(&mut self) {
        if let Some(forward) = &mut self.forward {
            forward.kill().and_then(|()| forward.wait()).ok();
        }
    }
}

/// Returns the name and namespace of the gateway's Service.
fn find_gateway(kubectl: &Kubectl) -> Result<(String, String)> {
    let selector = "--selector=app.kubernetes.io/name=mycelium,app.kubernetes.io/component=gateway";
    let services: List<Service> = kubectl.get(&["services", "--all-namespaces", selector])?;
    let gateways =
        services.items.into_iter().filter_map(|service| Some((service.metadata.name?, service.metadata.namespace?)));
    // Take the first name in sort order. The standby gateway has a longer name, so it sorts later.
    gateways.min().context("the cluster has no gateway: use --network to select a Network that has its own endpoints")
}

/// Returns the `mycelium-sidecar` in the plugin's own directory, or else the bare name, which is looked up in `PATH`.
fn sidecar_binary() -> PathBuf {
    if let Ok(plugin) = env::current_exe() {
        let beside_plugin = plugin.with_file_name(SIDECAR);
        if beside_plugin.is_file() {
            return beside_plugin;
        }
    }
    SIDECAR.into()
}
