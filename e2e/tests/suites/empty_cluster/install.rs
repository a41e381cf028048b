//! Tests `install.sh` and `kubectl mycelium install`, with the output of `make dist` on a web server.
//!
//! k3s cannot run here. `k3s.sh` stands in for its installer, and makes the local cluster look like k3s on this host.

mod in_use;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use e2e::kubectl::Kubectl;
use serde_json::Value;
use tempfile::TempDir;

use super::reader::World;

const WEB_PORT: u16 = 8000;

/// A machine without a kubeconfig, with a user's home directory.
struct Server {
    world: World,
    home: TempDir,
    kubectl: Kubectl,
    url: String,
}

/// The directory of `make dist`, which the runner of the tests has filled.
pub(super) fn dist() -> Result<PathBuf> {
    let programs = Path::new(env!("CARGO_BIN_EXE_mycelium-cluster"));
    let dist = programs.ancestors().nth(2).context("no target directory")?.join("dist");
    ensure!(dist.join("SHA256SUMS").exists(), "`{}` has no release: run `make dist PROFILE=dev`", dist.display());
    Ok(dist)
}

impl Server {
    fn new() -> Result<Self> {
        let (dist, world) = (dist()?, World::new()?);
        let web = world.daemon("web", "/usr/bin/python3".into()).arg("-m").arg("http.server");
        world.serve(
            &web.flag("bind", world.gateway.to_string()).flag("directory", dist).arg(WEB_PORT.to_string()),
            WEB_PORT,
        )?;
        let url = format!("http://{}:{WEB_PORT}", world.gateway);
        Ok(Self { world, home: tempfile::tempdir()?, kubectl: Kubectl::of_running_cluster()?, url })
    }

    fn machine(&self) -> Result<String> {
        self.kubectl.run(&["get", "nodes", "--output=jsonpath={.items[0].metadata.name}"])
    }

    fn shell(&self, script: &str) -> Result<Result<String, String>> {
        let socket = self.world.layout.containerd_socket(&self.machine()?);
        let setup = format!("CONTAINERD={} . e2e/tests/install/k3s.sh", socket.display());
        Ok(self.world.shell(&format!("{setup}\n{script}"), Some(self.home.path())))
    }

    #[expect(clippy::print_stdout, reason = "the manual takes its outputs from here")]
    fn run(&self, script: &str) -> Result<String> {
        let output = self.shell(script)?.map_err(anyhow::Error::msg).with_context(|| script.to_owned())?;
        println!("$ {script}\n{output}");
        Ok(output)
    }

    fn prints(&self, script: &str, words: &str) -> Result<()> {
        let output = self.run(script)?;
        ensure!(output.contains(words), "`{words}` is not in the output of `{script}`");
        Ok(())
    }

    fn refuses(&self, script: &str, words: &str) -> Result<()> {
        let output = self.shell(script)?.err().with_context(|| format!("`{script}` has succeeded"))?;
        ensure!(output.contains(words), "`{words}` is not in the output of `{script}`:\n{output}");
        Ok(())
    }

    fn first_weights(&self) -> Result<()> {
        self.run(&format!("e2e/first-weights.sh {}", self.url)).map(drop)
    }

    fn pod(&self, name: &str) -> Result<Value> {
        self.kubectl.json(&["get", "pod", name])
    }

    /// Changes the newest record of the release, as another Helm would have written it.
    fn edit_release(&self, statement: &str) -> Result<()> {
        self.run(&format!("edit_release \"{statement}\"")).map(drop)
    }
}

/// The installer of k3s forgets flags, so the settings must be in a file, also for a k3s that 2f496c57 installed.
fn k3s_settings_are_in_a_file(server: &Server) -> Result<()> {
    server.prints("cat ~/k3s/version", "+k3s")?;
    ensure!(!server.run("cat ~/units/k3s.service")?.contains("--"), "k3s has flags");
    let file = "~/k3s/config.yaml.d/50-mycelium.yaml";
    server.prints(&format!("cat {file}"), "secrets-encryption: true")?;

    let flags =
        "--disable=traefik --secrets-encryption --node-name=old --flannel-backend=host-gw --write-kubeconfig-mode=0600";
    server.run(&format!("rm {file} && sh ~/get-k3s server {flags}"))?;
    server.refuses("echo n | kubectl mycelium install", "1. Save these k3s settings")?;
    server.run(&format!("test ! -e {file} && kubectl mycelium install --yes"))?;
    server.prints(&format!("cat {file}"), "secrets-encryption: true\nnode-name: \"old\"")
}

/// A new k3s gets a higher limit. For an existing k3s, the installer prints a command that has the same effect.
fn inotify_limit_is_raised(server: &Server) -> Result<()> {
    let is_raised = "sysctl fs.inotify.max_user_instances | grep 8192 && grep 8192 /etc/sysctl.d/90-mycelium.conf";
    server.run(is_raised)?;
    ensure!(!server.run("kubectl mycelium install --check")?.contains("inotify"), "a high limit has a warning");

    server.run("rm /etc/sysctl.d/90-mycelium.conf && echo 128 >~/inotify-limit")?;
    let output = server.run("kubectl mycelium install --yes && grep -x 128 ~/inotify-limit")?;
    let warning = output.lines().find(|line| line.starts_with("warning  inotify")).context("there is no warning")?;
    let (_, fix) = warning.split_once(": ").context("the warning has no command")?;
    server.run(&format!("{} && {is_raised}", fix.replace("sudo ", ""))).map(drop)
}

/// A new k3s gets the settings. The kubelet of the local cluster has not read them, so the installer then prints a
/// command that writes the same files.
fn shutdown_is_graceful(server: &Server) -> Result<()> {
    let directory = "$K3S_DATA_DIR/agent/etc/kubelet.conf.d";
    server.prints(&format!("cat {directory}/*.conf"), r#""maxContainerRestartPeriod":"10s""#)?;
    let files = format!("{directory}/50-mycelium-shutdown.conf ~/logind.conf.d/zz-mycelium.conf");
    server.run(&format!("cat {files} >~/shutdown && grep InhibitDelayMaxSec=330 ~/shutdown && rm {files}"))?;

    let output = server.run("kubectl mycelium install --check")?;
    let warning = output.lines().find(|line| line.starts_with("warning  shutdown")).context("there is no warning")?;
    let (_, fix) = warning.split_once(": ").context("the warning has no command")?;
    let fix = fix.replace("sudo systemctl restart k3s", "true").replace("sudo ", "");
    server.run(&format!("{fix} && cat {files} | cmp - ~/shutdown")).map(drop)
}

/// After `make install`, the plugin knows no release from which it could get images.
fn settings_change_without_images(server: &Server) -> Result<()> {
    server.run("rm -r ~/.local/share/mycelium")?;
    let install = "kubectl mycelium install --yes";
    let policies = "--set 'networkPolicy.enabled=true,networkPolicy.namespaces={default,typo}'";
    server.refuses(&format!("{install} {policies}"), "\"typo\" not found")?;
    let left = server.kubectl.run(&["get", "networkpolicies", "--all-namespaces", "--output=name"])?;
    ensure!(left.trim() == "networkpolicy.networking.k8s.io/validator-first", "the chart has left policies: {left}");
    server.prints(install, "Nothing to do")?;

    // Earlier releases left a rejected revision in the history.
    let helm = "helm upgrade mycelium charts/mycelium --namespace mycelium-system --reuse-values --cleanup-on-fail";
    server.refuses(&format!("{helm} {policies}"), "\"typo\" not found")?;
    server.prints(&format!("{install} --set operator.log=debug"), "1. Keep the installed images")?;
    let values = server.run("helm get values mycelium --namespace mycelium-system")?;
    ensure!(values.contains("log: debug") && values.contains("replicas: 1") && !values.contains("typo"), "{values}");

    // The chart of another commit may not fit the installed images.
    server
        .edit_release("release['manifest'] = release['manifest'].replace('pods/ephemeralcontainers', 'pods/newer')")?;
    server.refuses(&format!("{install} --set operator.log=info"), "no images that match this plugin")
}

#[test]
#[ignore = "starts a cluster"]
fn two_commands_install_and_later_runs_restart_no_program() -> Result<()> {
    let server = Server::new()?;
    let (url, home) = (&server.url, server.home.path());
    server.prints(&format!("curl -fsSL {url}/install.sh | MYCELIUM_URL={url} sh"), "Next: kubectl-mycelium install")?;

    // Nothing of this may change the machine.
    let install = "kubectl-mycelium install --set devchain.enabled=true";
    server.prints(&format!("{install} --check"), "2. Raise fs.inotify.max_user_instances from 128 to 8192")?;
    server.prints(&format!("{install} --check"), "4. Install k3s v1.")?;
    server.refuses(&format!("echo n | {install}"), "nothing was changed")?;
    server.refuses(install, "pass --yes")?;
    server.refuses(&format!("{install} --yes --set netwrok.netuid=1"), "netwrok")?;
    server.refuses(&format!("{install} --yes --from {url}/missing"), "cannot download")?;
    server.refuses(&format!("{install} --yes --from $(damaged_copy {})", dist()?.display()), "has the SHA-256 sum")?;
    server.refuses(&format!("without_helm {install} --yes"), "helm-v3")?;
    server.refuses(&format!("on_full_disk {install} --yes"), "a preflight check failed: disk")?;
    ensure!(!home.join("k3s").exists() && !home.join(".kube/k3s.yaml").exists(), "a refused run has left files");
    server.run("test ! -e /etc/sysctl.d/90-mycelium.conf && grep -x 128 ~/inotify-limit")?;

    server.first_weights()?;
    inotify_limit_is_raised(&server)?;
    shutdown_is_graceful(&server)?;
    k3s_settings_are_in_a_file(&server)?;
    server.prints("stat --format=%a ~/.kube/k3s.yaml", "600")?;
    server.run(
        "grep 3Gi $K3S_DATA_DIR/agent/etc/kubelet.conf.d/*.conf && ls $K3S_DATA_DIR/agent/images/mycelium-*.tar",
    )?;
    let classes = "--output=jsonpath={.items[*].spec.template.spec.priorityClassName}";
    let classes = server.kubectl.run(&["get", "deployments", "--namespace=mycelium-system", classes])?;
    ensure!(classes.matches("system-cluster-critical").count() == 3, "{classes}");
    let before = server.pod("validator-first")?;

    let records = || {
        server.kubectl.run(&["get", "secrets", "--namespace=mycelium-system", "--selector=owner=helm", "--output=name"])
    };
    let installed = records()?;
    server.prints("kubectl-mycelium install", "Nothing to do")?;
    ensure!(records()? == installed, "the second run has written a release");

    // A killed Helm leaves this status.
    server.edit_release("release['info']['status'] = 'pending-install'")?;
    server.prints("echo y | kubectl-mycelium install", "replacing its unfinished revision 1")?;
    server.edit_release("release['chart']['metadata']['appVersion'] = '99.0.0'")?;
    let upgrade = "kubectl mycelium install --yes --set operator.replicas=1";
    server.refuses(upgrade, "--allow-downgrade")?;
    server.run(&format!("{upgrade} --allow-downgrade"))?;
    server
        .run("helm get values mycelium --namespace mycelium-system --kubeconfig ~/.kube/k3s.yaml | grep 'genesis:'")?;

    settings_change_without_images(&server)?;

    let after = server.pod("validator-first")?;
    let program = |pod: &Value| pod["status"]["containerStatuses"][0]["containerID"].clone();
    ensure!(program(&before).is_string() && program(&before) == program(&after), "the program was restarted");
    Ok(())
}

#[test]
#[ignore = "starts a cluster"]
fn registry_serves_a_cluster_on_another_machine() -> Result<()> {
    let world = World::new()?;
    let home = tempfile::tempdir()?;
    let shell = |script: &str| world.shell(script, Some(home.path()));
    let run = |script: &str| shell(script).map_err(anyhow::Error::msg);
    world.serve_registry(false)?;
    let (cluster, version) = (env!("CARGO_BIN_EXE_mycelium-cluster"), env!("CARGO_PKG_VERSION"));
    world
        .shell(&format!("{cluster} release --registry registry.example/m --tag {version}"), None)
        .map_err(anyhow::Error::msg)?;
    world.serve_chain(&world.checkout.join("e2e/quickstart.genesis.json"))?;

    run(&format!("PREFIX=~ sh {}/install.sh", dist()?.display()))?;
    let install = "~/bin/kubectl-mycelium install --yes --endpoint ws://my-node.example:9944";
    let error = shell(install).err().context("the cluster has got images without a registry")?;
    ensure!(error.contains("needs a registry"), "{error}");
    let output = run(&format!("{install} --registry registry.example/m"))?;
    ensure!(output.contains("ws://my-node.example:9944 accepts connections"), "{output}");
    let values = run("helm get values mycelium --namespace mycelium-system")?;
    ensure!(!values.contains("priorityClassName") && !values.contains("opentensor"), "{values}");

    let output = run(&format!("{install}/second"))?;
    ensure!(output.contains("Keep the installed images"), "{output}");
    let gateway = run("kubectl get deployment mycelium-gateway --namespace mycelium-system --output=yaml")?;
    ensure!(gateway.contains("9944/second") && gateway.contains("registry.example/m/sidecar"), "{gateway}");
    Ok(())
}
