//! Installs and upgrades the charts with Helm 3 and Helm 4. Helm 4 uses server-side apply, and fails if another field
//! manager owns a field.
//!
//! The test starts a cluster, and removes it afterwards.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use e2e::{command, kubectl::Kubectl, layout::Layout, wait::wait_until};
use serde_json::json;

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const FINALIZER: &str = "mycelium.network/test";
const PATIENCE: Duration = Duration::from_mins(2);

fn cluster(words: &[&str]) -> Result<String> {
    command::run(Command::new(env!("CARGO_BIN_EXE_mycelium-cluster")).args(words).current_dir(CHECKOUT))
}

/// Imports the images, and returns the flags that select them.
fn image_flags() -> Result<String> {
    let table = cluster(&["images"])?;
    let images = table.split_whitespace().filter_map(|word| word.strip_prefix("localhost/mycelium/")?.split_once(':'));
    let of_chart = images.filter(|(name, _)| ["operator", "sidecar", "devchain"].contains(name));
    let flag =
        |(name, tag)| format!("--set-string={name}.image.repository=localhost/mycelium/{name},{name}.image.tag={tag}");
    Ok(of_chart.map(flag).collect::<Vec<_>>().join(" "))
}

/// Runs the Helm whose path is in a variable.
fn helm(variable: &str, words: &str) -> Result<String> {
    let program = std::env::var_os(variable)
        .with_context(|| format!("{variable} is not set: run `make test-all ONLY=release`"))?;
    let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(Into::into))?;
    let mut helm = Command::new(program);
    helm.args(words.split_whitespace()).arg("--namespace=bittensor");
    command::run(helm.env("KUBECONFIG", layout.kubeconfig()).current_dir(CHECKOUT))
}

fn helm_waits_for_a_new_validator() -> Result<()> {
    let chart = tempfile::tempdir()?;
    fs::write(chart.path().join("Chart.yaml"), "apiVersion: v2\nname: subnet\nversion: 1.0.0\n")?;
    fs::create_dir(chart.path().join("templates"))?;
    fs::copy(format!("{CHECKOUT}/crds/examples/validator-git.yaml"), chart.path().join("templates/validator.yaml"))?;
    let result = helm("HELM_4", &format!("install subnet {} --wait --timeout=10s", chart.path().display()));
    let error = format!("{:#}", result.err().context("a Validator without a hotkey counts as healthy")?);
    ensure!(error.contains("val-git") && error.contains("InProgress"), "{error}");
    helm("HELM_4", "uninstall subnet --wait").map(drop)
}

fn built_in_roles_only_read(kubectl: &Kubectl) -> Result<()> {
    for role in ["view", "edit"] {
        kubectl.run(&["create", "rolebinding", role, "--clusterrole", role, "--user", role])?;
        wait_until(PATIENCE, "the permission to read", || kubectl.run(&["get", "validators,miners", "--as", role]))?;
        ensure!(kubectl.run(&["auth", "can-i", "create", "validators", "--as", role]).is_err(), "{role} can write");
        kubectl.run(&["delete", "rolebinding", role])?;
    }
    Ok(())
}

/// Installs with one Helm, and upgrades with the others in turn. The release does not have the usual name.
fn install_and_upgrade(first: &str, later: &[&str]) -> Result<()> {
    let kubectl = Kubectl::of_running_cluster()?;
    let until_applied = |stake: &str| {
        wait_until(PATIENCE, "the status of the Network", || {
            let network = kubectl.json(&["get", "network", "default"])?;
            let (metadata, status) = (&network["metadata"], &network["status"]);
            ensure!(network["spec"]["minimumStake"] == stake, "{}", network["spec"]);
            ensure!(status["observedGeneration"] == metadata["generation"], "{status}");
            ensure!(status["chain"]["genesisHash"].is_string(), "{status}");
            Ok(metadata["finalizers"].clone())
        })
    };
    helm(first, "install crds charts/mycelium-crds --create-namespace --wait")?;
    helm_waits_for_a_new_validator().context("without an operator")?;
    let values = format!("{} --set=devchain.enabled=true,networkPolicy.namespaces={{default}}", image_flags()?);
    helm(first, &format!("install tao charts/mycelium --wait {values}"))?;
    until_applied("1000")?;
    helm_waits_for_a_new_validator().context("with an operator")?;
    // The operator removes its own finalizer shortly after the last Validator is gone.
    wait_until(PATIENCE, "the operator to remove its finalizer", || {
        let finalizers = kubectl.json(&["get", "network", "default"])?["metadata"]["finalizers"].take();
        ensure!(finalizers.is_null(), "the Network still has {finalizers}");
        Ok(())
    })?;
    built_in_roles_only_read(&kubectl)?;
    let own_finalizers = |finalizers: &[&str]| {
        let metadata = json!({ "name": "default", "finalizers": finalizers });
        let network = json!({ "apiVersion": "mycelium.network/v1alpha1", "kind": "Network", "metadata": metadata });
        kubectl.apply(network.to_string().as_bytes())
    };
    own_finalizers(&[FINALIZER])?;

    for (round, program) in later.iter().enumerate() {
        let stake = format!("200{round}");
        helm(program, "upgrade crds charts/mycelium-crds --wait")?;
        let changes = format!("--set-string=network.minimumStake={stake} --set=networkPolicy.enabled=true");
        helm(program, &format!("upgrade tao charts/mycelium --wait --reuse-values {changes}"))?;
        let finalizers = until_applied(&stake)?;
        ensure!(finalizers == json!([FINALIZER]), "{program} has changed the finalizers to {finalizers}");
    }
    // The Network would stay after an uninstall.
    own_finalizers(&[])?;
    kubectl.run(&["delete", "network", "default", "--timeout=1m"])?;
    helm(first, "uninstall tao crds --wait").map(drop)
}

#[test]
#[ignore = "starts a cluster"]
fn helm_3_and_4_upgrade_a_network_with_status_and_finalizers() -> Result<()> {
    ensure!(
        Kubectl::of_running_cluster().is_err(),
        "this test needs an empty cluster: run `make test-all ONLY=release`"
    );
    let result = cluster(&["start", "--cluster=local"])
        .and_then(|_| install_and_upgrade("HELM_4", &["HELM_4", "HELM"]).context("installed with Helm 4"))
        .and_then(|()| install_and_upgrade("HELM", &["HELM", "HELM_4"]).context("installed with Helm 3"));
    let removed = cluster(&["down"]);
    result.and(removed.map(drop))
}
