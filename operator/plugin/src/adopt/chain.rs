//! Runs `mycelium-sidecar` on this machine, against the chain that the pod will use.

use std::env;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::core::v1::Service;
use serde::Deserialize;
use serde_json::Value;
use sidecar_util::{Endpoint, Neuron};

use crate::host;
use crate::kubectl::{Kubectl, List, own_errors};

const SIDECAR: &str = "mycelium-sidecar";

pub(super) struct Chain {
    /// For the plan.
    pub(super) description: String,
    endpoint: Endpoint,
    is_local: bool,
    /// `kubectl port-forward` to the gateway, so that these calls share its budget.
    forward: Option<Child>,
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
    /// `network` is null if the Network does not exist yet.
    pub(super) fn of(kubectl: &Kubectl, network: &Value) -> Result<Self> {
        let spec = &network["spec"];
        let is_local = spec["allowPrivateAddresses"] == true || spec["local"] == true;
        if let Some(endpoint) = spec["chain"]["endpoints"][0].as_str().map(Endpoint::from) {
            return Ok(Self { description: endpoint.to_string(), endpoint, is_local, forward: None });
        }
        let selector = "--selector=app.kubernetes.io/name=mycelium,app.kubernetes.io/component=gateway";
        let services: List<Service> = kubectl.get(&["services", "--all-namespaces", selector])?;
        // The name of the standby is longer.
        let gateway = services
            .items
            .into_iter()
            .filter_map(|service| service.metadata.name.zip(service.metadata.namespace))
            .min();
        let (name, namespace) =
            gateway.context("the cluster has no gateway: name a Network with endpoints with --network")?;
        let mut command =
            kubectl.in_namespace(&namespace).command(&["port-forward", &format!("service/{name}"), ":9944"]);
        let mut forward = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (mut output, mut line) =
            (BufReader::new(forward.stdout.take().context("kubectl has no output")?), String::new());
        output.read_line(&mut line)?;
        // "Forwarding from 127.0.0.1:PORT -> 9944"
        let Some(address) = line.split(' ').nth(2) else {
            bail!("cannot reach the gateway: {}", own_errors(&forward.wait_with_output()?.stderr))
        };
        // kubectl ends if nobody reads its line for each connection.
        thread::spawn(move || io::copy(&mut output, &mut io::sink()));
        let (description, endpoint) = ("the cluster's gateway".into(), format!("ws://{address}").into());
        Ok(Self { description, endpoint, is_local, forward: Some(forward) })
    }

    /// The address goes into a variable, because it can contain an API key.
    fn sidecar(&self, command: &str, hotkey: &Path) -> Command {
        let beside = env::current_exe().ok().map(|own| own.with_file_name(SIDECAR)).filter(|path| path.is_file());
        let mut sidecar = Command::new(beside.unwrap_or(SIDECAR.into()));
        sidecar.arg(command).arg("--hotkey-file").arg(hotkey).env("MYCELIUM_ENDPOINTS", self.endpoint.url());
        sidecar
    }

    pub(super) fn registrations(&self, hotkey: &Path, netuid: Option<u16>) -> Result<Registrations> {
        let mut command = self.sidecar("subnets", hotkey);
        command.arg("--output=json").args(netuid.map(|netuid| format!("--netuid={netuid}")));
        Ok(serde_json::from_str(&host::run(&mut command)?)?)
    }

    /// Shows the report.
    pub(super) fn doctor(&self, hotkey: &Path, (kind, netuid): (&str, u16), python: Option<&Path>) -> Result<()> {
        let mut command = self.sidecar("doctor", hotkey);
        command.arg(format!("--kind={kind}")).arg(format!("--netuid={netuid}"));
        if self.is_local {
            command.arg("--allow-private-addresses");
        }
        if let Some(python) = python {
            command.arg("--python").arg(python);
        }
        ensure!(
            command.stdin(Stdio::null()).status()?.success(),
            "`doctor` has not passed: correct the cause, or pass --skip-check=doctor"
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
