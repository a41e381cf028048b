//! Builds the Dockerfile with buildah, and installs the images on an empty cluster with `make install`.
//!
//! The base images are stand-ins (`dockerfile/stand-ins.sh`), and the build reuses the output of `make build`. These
//! tests therefore do not cover Docker Hub's images, an empty build cache, or other CPU architectures.

mod first_pages;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::SystemTime,
};

use super::reader::{PATIENCE, World};
use anyhow::{Context as _, Result, ensure};
use e2e::{command, kubectl::Kubectl, layout::Layout, packages, wait::wait_until};
use tempfile::TempDir;

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// A copy of the checkout, and a buildah with its own storage.
struct Builder {
    folder: TempDir,
    /// Commands that enter the copy and set up buildah and `BUILD_FLAGS`.
    prelude: String,
}

impl Builder {
    fn new() -> Result<Self> {
        packages::find("buildah").context("buildah is not installed: run `apt-get install buildah`")?;
        let mmdebstrap = packages::unpacked("mmdebstrap", "mmdebstrap")?;
        let cache = Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?.image_cache();
        let target =
            Path::new(env!("CARGO_BIN_EXE_mycelium-cluster")).ancestors().nth(2).context("no target directory")?;
        let folder = tempfile::tempdir()?;
        let [mmdebstrap, cache, target, here] = [&mmdebstrap, &cache, target, folder.path()].map(Path::display);
        let storage = format!("[storage]\ndriver = 'overlay'\ngraphroot = '{here}/images'\nrunroot = '{here}/run'\n");
        fs::write(folder.path().join("storage.conf"), storage)?;

        // `compiled` is the source as the cache of an earlier build has it.
        bash(&format!(
            "cd {CHECKOUT} && mkdir {here}/checkout
             git ls-files -z --cached --others --exclude-standard | tar --create --format=posix --null --files-from=- | tar --extract --directory={here}/checkout
             cp --archive {here}/checkout {here}/compiled"
        ))?;
        let enter = format!(
            "cd {here}/checkout\nexport CONTAINERS_STORAGE_CONF={here}/storage.conf TMPDIR={here} BUILDER=buildah\n"
        );
        let flags =
            bash(&format!("{enter}e2e/tests/dockerfile/stand-ins.sh {mmdebstrap} {cache} {here}/compiled {target}"))?;
        let profile = if cfg!(debug_assertions) { "dev" } else { "release" };
        let prelude = format!("{enter}export BUILD_FLAGS='{} --build-arg=PROFILE={profile}'\n", flags.trim());
        Ok(Self { folder, prelude })
    }

    fn run(&self, script: &str) -> Result<String> {
        bash(&format!("{}{script}", self.prelude))
    }

    /// Builds the stage that installs packages. The shell of the reader resolves no package registry.
    fn with_tools() -> Result<Self> {
        let builder = Self::new()?;
        builder.run(
            "buildah build --layers --platform=linux/$(dpkg --print-architecture) $BUILD_FLAGS --target tools .",
        )?;
        Ok(builder)
    }

    /// Builds an image, and runs its entrypoint with these arguments.
    fn build_and_run(&self, target: &str, arguments: &str) -> Result<String> {
        self.run(&format!(
            "buildah build --layers --platform=linux/$(dpkg --print-architecture) $BUILD_FLAGS --target {target} --tag localhost/{target} . >&2
             container=$(buildah from --pull-never localhost/{target})
             entrypoint=$(buildah inspect --format '{{{{index .OCIv1.Config.Entrypoint 0}}}}' $container)
             buildah run --network=host $container sh -c 'test $(id -un) = mycelium -a -w ~ -a -s /etc/ssl/certs/ca-certificates.crt'
             buildah run --network=host $container $entrypoint {arguments}"
        ))
    }
}

impl Drop for Builder {
    fn drop(&mut self) {
        // buildah leaves its storage mounted.
        let _ = self.run("buildah rm --all; umount ../images/overlay");
    }
}

fn bash(script: &str) -> Result<String> {
    command::run(Command::new("bash").args(["-euo", "pipefail", "-c", script]))
}

#[test]
#[ignore = "builds images as root"]
fn images_for_development_run_their_programs() -> Result<()> {
    let builder = Builder::new()?;
    let version = builder.build_and_run("devchain", "--version")?;
    ensure!(version.starts_with("mycelium-devchain "), "{version}");
    // The example imports its packages, and then looks for a sidecar.
    let error = builder.build_and_run("example", "validator.py").err().context("there is no sidecar")?;
    ensure!(format!("{error:#}").contains("MYCELIUM_SOCKET is not set"), "{error:#}");
    Ok(())
}

#[test]
#[ignore = "builds images as root"]
fn image_of_the_subnet_runs_its_validator() -> Result<()> {
    let output = Builder::new()?.run(
        "buildah build $BUILD_FLAGS --target bittensor-11 --tag localhost/subnet .
         buildah run --network=host $(buildah from --pull-never localhost/subnet) python3 validator.py --help",
    )?;
    ensure!(output.contains("changed /opt/venv/") && output.contains("--wallet.name"), "{output}");
    Ok(())
}

/// Without a running validator, the chart's Network is not ready. Only Helm 4 can wait for custom resources.
fn helm_4_upgrades_while_a_validator_is_stopped(builder: &Builder, world: &World, home: &Path) -> Result<()> {
    let run = |script: &str| world.shell(script, Some(home)).map_err(anyhow::Error::msg);
    run("kubectl apply --filename=- <<YAML
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata: { name: stopped }
spec:
  suspend: true
  networkRef: { name: default }
  hotkeySecretRef: { name: stopped }
  template: { spec: { containers: [{ name: validator, image: registry.example/validator }] } }
YAML
kubectl wait network/default --for=condition=Ready=false --timeout=1m")?;
    let install = "PATH=$(dirname $HELM_4):$PATH make install REGISTRY=registry.example/me SET=operator.log=debug";
    let output = run(&format!("{}{install}", builder.prelude))?;
    ensure!(output.contains(r#"deployment "mycelium-operator" successfully rolled out"#), "{output}");
    Ok(())
}

#[test]
#[ignore = "starts a cluster"]
fn make_install_runs_the_first_validator_and_upgrades_it() -> Result<()> {
    let builder = Builder::new()?;
    // The shell of the reader resolves no package registry, so the first build comes before it.
    for program in ["operator", "sidecar"] {
        let version = builder.build_and_run(program, "--version")?;
        ensure!(version.starts_with(&format!("mycelium-{program} ")), "{version}");
    }
    let world = World::new()?;
    let home = tempfile::tempdir()?;
    let install = format!("{}{}", builder.prelude, world.blocks("docs/reference/install.md", "install")?.concat());
    let error = world.shell(&install, Some(home.path())).err().context("there is no registry yet")?;
    ensure!(error.contains("error: cannot push registry.example/me/operator:"), "{error}");

    world.serve_registry(false)?;
    world.first_validator(&install, home.path())?;
    let run = |script: &str| world.shell(script, Some(home.path())).map_err(anyhow::Error::msg);
    let kubectl = Kubectl::of_running_cluster()?;
    let pod = || kubectl.json(&["get", "pod", "validator-sn1"]);
    let before = pod()?;

    // The changed file is older than the compiled program, as in another checkout.
    let main = builder.folder.path().join("checkout/operator/src/main.rs");
    fs::write(
        &main,
        fs::read_to_string(&main)?.replace("    operator::main()", r#"eprintln!("changed"); operator::main()"#),
    )?;
    fs::File::open(&main)?.set_modified(SystemTime::UNIX_EPOCH)?;
    run(&format!("{}make install REGISTRY=registry.example/me SET=operator.replicas=1", builder.prelude))?;
    wait_until(PATIENCE, "the changed operator", || {
        let log = kubectl.run(&["logs", "--namespace=mycelium-system", "deployment/mycelium-operator"])?;
        ensure!(log.starts_with("changed"), "{log}");
        Ok(())
    })?;
    let values = run("helm get values mycelium --namespace mycelium-system")?;
    ensure!(values.contains("ws://my-node.example:9944") && values.contains("replicas: 1"), "{values}");
    ensure!(pod()?["metadata"]["uid"] == before["metadata"]["uid"], "the upgrade has replaced the validator's pod");
    helm_4_upgrades_while_a_validator_is_stopped(&builder, &world, home.path())?;

    run(&world.blocks("docs/upgrade.md", "uninstall")?.concat())?;
    let left = run("kubectl get crds,clusterroles,namespaces --output=name; helm list --all-namespaces")?;
    // The roles `mycelium:…` belong to the local cluster.
    ensure!(!left.replace("/mycelium:", "").contains("mycelium"), "{left}");
    let claims = run("kubectl get pvc --all-namespaces --selector mycelium.network/node --output=name")?;
    ensure!(claims.contains("/state-validator-sn1"), "the validator's volume is not among {claims}");
    Ok(())
}

#[test]
#[ignore = "starts a cluster"]
fn day_of_a_validator_passes_on_the_images() -> Result<()> {
    let builder = Builder::with_tools()?;
    let world = World::with_machines(3)?;
    world.serve_registry(false)?;
    let install = format!("{}make install REGISTRY=registry.example/me SET=devchain.enabled=true", builder.prelude);
    world.shell(&install, None).map_err(anyhow::Error::msg)?;
    crate::failover::day::run()
}
