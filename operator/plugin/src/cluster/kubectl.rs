//! Accesses the cluster through the user's own kubectl.
//!
//! A client library would support only some of kubectl's login methods, proxies and flags, and the commands need
//! `kubectl exec` anyway.

use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::launch;
use crate::host;
use crate::output::own_errors;

/// The field manager under which the plugin patches objects. It must not start with `kubectl`, because Flux reverts the
/// fields of such managers.
pub(crate) const FIELD_MANAGER: &str = "mycelium-plugin";

/// Mycelium's resource types. They include the version, because kubectl would otherwise discard its cache and repeat
/// the API discovery in every call.
pub(crate) const VALIDATORS: &str = "validators.v1alpha1.mycelium.network";
pub(crate) const MINERS: &str = "miners.v1alpha1.mycelium.network";
pub(crate) const NETWORKS: &str = "networks.v1alpha1.mycelium.network";

/// The flags that select cluster, user and namespace. They are passed on to kubectl.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Kubectl {
    /// Namespace of the validators and miners. Default: the current context's namespace.
    #[arg(short, long, global = true)]
    pub(crate) namespace: Option<String>,
    /// Name of the kubeconfig context to use.
    #[arg(long, global = true)]
    context: Option<String>,
    /// Path to the kubeconfig file.
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<String>,
    /// User to impersonate.
    #[arg(long = "as", global = true, value_name = "USER")]
    pub(crate) impersonate: Option<String>,
    /// Timeout for a single Kubernetes API request, such as `5s`. 0 disables the timeout.
    #[arg(long, global = true, value_name = "DURATION")]
    request_timeout: Option<String>,
    /// When kubectl is killed. Its own timeout does not end an `exec` on a frozen Kubernetes node.
    #[arg(skip)]
    deadline: Option<Instant>,
    #[arg(skip)]
    is_in_background: bool,
}

impl Kubectl {
    /// Returns a copy that uses another namespace.
    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        Self { namespace: Some(namespace.into()), ..self.clone() }
    }

    pub(crate) fn with_context(&self, context: &str) -> Self {
        Self { context: Some(context.into()), ..self.clone() }
    }

    pub(crate) fn with_kubeconfig(&self, file: &Path) -> Self {
        Self { kubeconfig: Some(file.display().to_string()), ..self.clone() }
    }

    /// Returns whether the user selected a cluster with `--context` or `--kubeconfig`.
    pub(crate) fn names_cluster(&self) -> bool {
        self.context.is_some() || self.kubeconfig.is_some()
    }

    /// Returns a copy whose [`Self::run`] kills kubectl at `deadline`.
    pub(crate) fn until(&self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self.clone() }
    }

    /// Returns a copy for a call that runs beside another one. It cannot prompt for a password.
    pub(crate) fn in_background(&self) -> Self {
        Self { is_in_background: true, ..self.clone() }
    }

    /// Returns the user's flags, to pass to kubectl or to include in a suggested command.
    pub(crate) fn flags(&self) -> Vec<String> {
        let flags = [
            ("kubeconfig", &self.kubeconfig),
            ("context", &self.context),
            ("as", &self.impersonate),
            ("request-timeout", &self.request_timeout),
            ("namespace", &self.namespace),
        ];
        flags.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?))).collect()
    }

    /// Builds a kubectl command, for callers that stream its input or output.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(launch::kubectl());
        command.args(self.flags()).args(args);
        command
    }

    /// Runs kubectl and returns its output. On failure, the error contains kubectl's message.
    pub(crate) fn run(&self, args: &[&str]) -> Result<String> {
        // A credential plugin in the kubeconfig may prompt for a password.
        let mut command = self.command(args);
        command.stdin(if self.is_in_background { Stdio::null() } else { Stdio::inherit() });
        let output = match self.deadline {
            None => command.output(),
            Some(deadline) => output_until(command, deadline)?,
        };
        let output = output.context("cannot run kubectl: install it, and add its directory to PATH")?;
        ensure!(output.status.success(), "{}", self.with_kubeconfig_hint(own_errors(&output.stderr)));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Points to the kubeconfig that `install` has saved, if kubectl has not found a usable one. The kubectl of k3s
    /// falls back to a file that only root can read, and any other kubectl to `localhost:8080`.
    fn with_kubeconfig_hint(&self, error: String) -> String {
        let lacks_config = error.contains("error loading config file") || error.contains("server localhost:8080");
        let has_copy = k3s_kubeconfig().is_ok_and(|path| path.is_file());
        if lacks_config && has_copy && !self.names_cluster() {
            return format!("{error}\nTo use this machine's k3s, run: export KUBECONFIG=~/.kube/k3s.yaml");
        }
        error
    }

    /// Runs `kubectl get` and parses the result. Pagination is disabled, so a list of any length takes one request.
    pub(crate) fn get<T: DeserializeOwned>(&self, args: &[&str]) -> Result<T> {
        let text = self.run(&[&["get", "--output=json", "--chunk-size=0"], args].concat())?;
        serde_json::from_str(&text)
            .with_context(|| format!("cannot read the output of `kubectl get {}`", args.join(" ")))
    }

    /// Gets one object, such as `secret/NAME`. Returns `None` if it does not exist.
    pub(crate) fn find<T: DeserializeOwned>(&self, object: &str) -> Result<Option<T>> {
        let text = self.run(&["get", object, "--ignore-not-found", "--output=json"])?;
        if text.trim().is_empty() {
            return Ok(None);
        }
        serde_json::from_str(&text).with_context(|| format!("cannot read the output of `kubectl get {object}`"))
    }

    /// Runs kubectl with JSON on its standard input, so that secrets appear neither in arguments nor in a named file.
    pub(crate) fn send(&self, args: &[&str], json: &Value) -> Result<String> {
        let mut input = tempfile::tempfile()?;
        input.write_all(json.to_string().as_bytes())?;
        input.rewind()?;
        let output = self.command(args).stdin(input).output().context("cannot run kubectl")?;
        ensure!(output.status.success(), "{}", own_errors(&output.stderr));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs a `mycelium-sidecar` command in a pod and returns its output.
    pub(crate) fn sidecar(&self, pod: &str, args: &[&str]) -> Result<String> {
        let pod = format!("pod/{pod}");
        self.run(&[&["exec", &pod, "--container=sidecar", "--", "mycelium-sidecar"], args].concat())
    }
}

/// Returns whether a conditional write has failed because another client was faster. Other errors are passed on.
pub(crate) fn is_conflict(written: Result<()>) -> Result<bool> {
    match written {
        Ok(()) => Ok(false),
        Err(error) if ["(Conflict)", "(AlreadyExists)"].iter().any(|code| error.to_string().contains(code)) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Returns the path at which `install` saves the user's copy of the k3s kubeconfig.
pub(crate) fn k3s_kubeconfig() -> Result<PathBuf> {
    Ok(host::home()?.join(".kube/k3s.yaml"))
}

fn output_until(command: Command, deadline: Instant) -> Result<std::io::Result<Output>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let output = runtime.block_on(async {
        tokio::time::timeout_at(deadline.into(), tokio::process::Command::from(command).kill_on_drop(true).output())
            .await
    });
    output.ok().context("no answer in time: check the pod's Kubernetes node")
}

/// The output of `kubectl get` for several objects.
#[derive(serde::Deserialize)]
pub(crate) struct List<T> {
    pub(crate) items: Vec<T>,
}
