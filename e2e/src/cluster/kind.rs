//! The cluster on kind, for machines with Docker. `docker build` creates the images.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};

use crate::{
    command,
    deploy::References,
    image::archive::LOCAL_REGISTRY,
    kubectl::Kubectl,
    layout::{Layout, write_file},
    packages,
    progress::{Progress, Step},
};

/// Time for the nodes to become Ready.
const WAIT: &str = "--wait=180s";

/// The targets of the Dockerfile.
const IMAGES: [&str; 5] = ["operator", "sidecar", "devchain", "example", "bittensor-11"];

/// The kind cluster of a checkout.
pub struct KindCluster {
    root: PathBuf,
    layout: Layout,
}

impl KindCluster {
    /// The cluster for the checkout at `root`.
    pub fn new(root: PathBuf, layout: Layout) -> Self {
        Self { root, layout }
    }

    /// Creates the cluster if it does not exist, then builds and loads the images. Returns the references of the
    /// images.
    pub fn up(&self, progress: &Progress, nodes: u8, image: Option<&str>, kubectl: &Kubectl) -> Result<References> {
        if packages::find("kind").is_none() {
            bail!("`kind` is not installed: run `go install sigs.k8s.io/kind@v0.33.0`, or use CLUSTER=local");
        }
        progress.step("kind cluster", |step| self.create(step, nodes, image, kubectl))?;
        let references = progress.step("docker images", |step| self.build(step))?;
        progress.step("images into kind", |step| self.load(step, &references))?;
        Ok(references)
    }

    /// Deletes the cluster.
    pub fn down(&self, progress: &Progress) -> Result<()> {
        progress.step("kind cluster", |step| {
            command::run(Command::new("kind").args(["delete", "cluster", "--name", self.layout.name()]))?;
            crate::cluster::daemon::remove_if_present(&self.layout.kind_kubeconfig())?;
            step.changed("deleted");
            Ok(())
        })
    }

    fn create(&self, step: &Step, nodes: u8, image: Option<&str>, kubectl: &Kubectl) -> Result<()> {
        let clusters = command::run(Command::new("kind").args(["get", "clusters"]))?;
        let kubeconfig = self.layout.kind_kubeconfig();
        if clusters.lines().any(|name| name == self.layout.name()) {
            let text = command::run(Command::new("kind").args(["get", "kubeconfig", "--name", self.layout.name()]))?;
            write_file(&kubeconfig, text.as_bytes(), 0o600)?;
            kubectl
                .run(&["get", "--raw", "/readyz"])
                .context("the kind cluster does not respond: run `make down`, then `make up`")?;
            step.unchanged("already running");
            return Ok(());
        }
        let path = self.root.join("kind-config.yaml");
        let config = fs::read_to_string(&path).with_context(|| format!("cannot read `{}`", path.display()))?;
        let grown = self.layout.home().join("kind-config.yaml");
        write_file(&grown, with_nodes(&config, nodes)?.as_bytes(), 0o644)?;
        let mut kind = Command::new("kind");
        kind.args(["create", "cluster", "--name", self.layout.name(), WAIT]);
        kind.arg(format!("--config={}", grown.display())).arg(format!("--kubeconfig={}", kubeconfig.display()));
        kind.args(image.filter(|image| !image.is_empty()).map(|image| format!("--image={image}")));
        command::stream(&mut kind, |line| step.say(line))?;
        step.changed("created");
        Ok(())
    }

    fn build(&self, step: &Step) -> Result<References> {
        let mut references = Vec::new();
        for image in IMAGES {
            references.push(build_image(step, &self.root, image)?);
        }
        step.changed(references.join(", "));
        let [operator, sidecar, devchain, example, subnet] =
            <[String; 5]>::try_from(references).ok().context("the number of images is not five")?;
        Ok(References { operator, sidecar, devchain, example, subnet })
    }

    fn load(&self, step: &Step, references: &References) -> Result<()> {
        let mut kind = Command::new("kind");
        kind.args(["load", "docker-image", "--name", self.layout.name()]);
        kind.args([
            &references.operator,
            &references.sidecar,
            &references.devchain,
            &references.example,
            &references.subnet,
        ]);
        // kind skips images that a node already has.
        command::stream(&mut kind, |line| step.say(line))
    }
}

/// Builds an image and derives its tag from its content, so that an unchanged image replaces no pod.
fn build_image(step: &Step, root: &Path, image: &str) -> Result<String> {
    let name = format!("{LOCAL_REGISTRY}/mycelium/{image}");
    let latest = format!("{name}:dev");
    let mut build = Command::new("docker");
    // An attestation would give an unchanged image a new id.
    build.current_dir(root).args(["build", "--target", image, "--tag", &latest, "--provenance=false"]);
    let profile = if cfg!(debug_assertions) { "dev" } else { "release" };
    build.arg(format!("--build-arg=PROFILE={profile}")).arg(".");
    command::stream(&mut build, |line| step.say(format!("{image}: {line}")))?;
    let id = command::run(Command::new("docker").args(["image", "inspect", "--format", "{{.Id}}", &latest]))?;
    let id = id.trim().trim_start_matches("sha256:");
    let tag = id.get(..12).with_context(|| format!("docker returned an invalid id for the image {latest}: `{id}`"))?;
    let reference = format!("{name}:{tag}");
    command::run(Command::new("docker").args(["tag", &latest, &reference]))?;
    Ok(reference)
}

/// Adds workers to the configuration until it has `nodes` nodes. `nodes:` must be the last section of the file.
fn with_nodes(config: &str, nodes: u8) -> Result<String> {
    let part = config.find("\nnodes:\n").context("kind-config.yaml has no `nodes:`")?;
    let present = config[part..].lines().filter(|line| line.trim_start().starts_with("- role:")).count();
    let image = config[part..].lines().find(|line| line.trim_start().starts_with("image:"));
    let worker = format!("  - role: worker\n{}\n", image.context("the node in kind-config.yaml has no `image:`")?);
    let mut text = config.trim_end().to_owned();
    text.push('\n');
    for _ in present..usize::from(nodes) {
        text.push_str(&worker);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn additional_nodes_are_workers() {
        let config = include_str!("../../../kind-config.yaml");
        assert_eq!(with_nodes(config, 1).unwrap(), config);
        let three = with_nodes(config, 3).unwrap();
        assert_eq!(three.matches("- role: control-plane").count(), 1);
        assert_eq!(three.matches("- role: worker").count(), 2);
        let parsed: serde_json::Value = serde_saphyr::from_str(&three).unwrap();
        assert!(parsed["nodes"][0]["image"].as_str().unwrap().contains("@sha256:"));
        assert_eq!(parsed["nodes"][2]["image"], parsed["nodes"][0]["image"]);
    }

    #[test]
    fn dockerfile_has_a_target_for_each_image() {
        let dockerfile = include_str!("../../../Dockerfile");
        for image in IMAGES {
            assert!(dockerfile.lines().any(|line| line.ends_with(&format!(" AS {image}"))), "{image}");
        }
    }
}
