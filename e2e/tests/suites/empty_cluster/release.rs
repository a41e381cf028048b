//! Tests a release as users see it: `mycelium-cluster release` publishes it to a registry, and the manual's commands
//! install it on an empty cluster. The test starts the cluster, and removes it afterwards.

use std::{fs, path::Path};

use super::reader::{PATIENCE, World};
use anyhow::{Context as _, Result, ensure};
use e2e::{kubectl::Kubectl, wait::wait_until};
use serde_json::Value;

impl World {
    /// The error of a command, which has to be one line.
    fn refused(&self, command: &str) -> Result<String> {
        let text = self.shell(command, None).err().with_context(|| format!("`{command}` succeeded"))?;
        let errors: Vec<&str> =
            text.lines().filter(|line| line.starts_with("error: ") || line.contains("***")).collect();
        ensure!(errors.len() == 1, "not one error, but {} in\n{text}", errors.len());
        Ok(errors[0].to_owned())
    }

    /// The tags of a repository below `mycelium/`.
    fn tags(&self, repository: &str) -> Result<Vec<String>> {
        let url = format!("https://registry.example/v2/mycelium/{repository}/tags/list");
        let text = self.shell(&format!("curl --silent --show-error --user USER:PASSWORD {url}"), None);
        let list: Value = serde_json::from_str(&text.map_err(anyhow::Error::msg)?)?;
        let tags = list["tags"].as_array().into_iter().flatten();
        Ok(tags.filter_map(|tag| tag.as_str().map(str::to_owned)).collect())
    }
}

#[test]
#[ignore = "starts a cluster"]
fn readme_installs_a_ready_validator_from_the_registry() -> Result<()> {
    let world = World::new()?;
    let run = |script: &str, home: Option<&Path>| world.shell(script, home).map_err(anyhow::Error::msg);
    // `make release` runs this after the build. Cargo inside a test that cargo started would compile everything again.
    let cluster = env!("CARGO_BIN_EXE_mycelium-cluster");
    let release = |tag: &str| format!("{cluster} release --registry registry.example/mycelium --tag {tag}");

    ensure!(world.refused("make release TAG=0.1.0")?.contains("REGISTRY is not set"));
    let error = world.refused(&release("0.1.0"))?;
    ensure!(error.contains("cannot reach registry"), "{error}");

    world.serve_registry(false)?;
    let published = run(&release("0.1.0"), None)?;
    let repeated = run(&release("0.1.0"), None)?;
    let digests = |text: &str| -> Vec<String> {
        text.split_whitespace().filter(|word| word.starts_with("sha256:")).map(str::to_owned).collect()
    };
    ensure!(digests(&published).len() == 6 && digests(&published) == digests(&repeated), "{published}\n{repeated}");

    let home = tempfile::tempdir()?;
    let install = world.blocks("RELEASING.md", "release")?.concat();
    world.first_validator(&install, home.path())?;

    // A private registry refuses what it does not know, and a new version arrives with the Secret.
    world.serve_registry(true)?;
    let error = world.refused(&release("0.2.0"))?;
    ensure!(error.contains("refuses the upload") && error.contains("docker login"), "{error}");
    ensure!(!world.tags("operator")?.contains(&"0.2.0".to_owned()), "a refused release published an image");
    let login = home.path().join("login");
    fs::create_dir(&login)?;
    // USER:PASSWORD in base64, as `docker login` stores it.
    fs::write(login.join("config.json"), r#"{"auths":{"registry.example":{"auth":"VVNFUjpQQVNTV09SRA=="}}}"#)?;
    let logged_in = format!("export DOCKER_CONFIG={}\n", login.display());
    run(&format!("{logged_in}{}", release("0.2.0")), None)?;
    let secret = "kubectl create secret docker-registry my-registry --docker-server=registry.example \
                  --docker-username=USER --docker-password=PASSWORD --namespace";
    let upgrade = install.lines().skip(1).collect::<Vec<_>>().join("\n").replace("helm install", "helm upgrade");
    run(
        &format!(
            "{secret} default\n{secret} mycelium-system\nhelm registry login registry.example --username USER --password PASSWORD\n\
             {} --set 'imagePullSecrets={{my-registry}}'",
            upgrade.trim_end()
        ),
        Some(home.path()),
    )?;
    let kubectl = Kubectl::of_running_cluster()?;
    wait_until(PATIENCE, "the validator to run the sidecar of 0.2.0", || {
        let pod = kubectl.json(&["get", "pod", "validator-sn1"])?;
        // The status names another tag of the same image.
        let image = pod["spec"]["initContainers"][0]["image"].as_str().unwrap_or_default();
        let ready = &pod["status"]["initContainerStatuses"][0]["ready"];
        ensure!(image.ends_with("/sidecar:0.2.0") && ready == true, "{image}: {}", pod["status"]);
        Ok(())
    })?;

    // A tag keeps its content: here somebody else has published a chart under the next version.
    let manifests = "https://registry.example/v2/mycelium/mycelium/manifests";
    let manifest = "application/vnd.oci.image.manifest.v1+json";
    run(
        &format!(
            "curl --fail --silent --user USER:PASSWORD --header 'Accept: {manifest}' {manifests}/0.1.0 |\n\
             curl --fail --silent --user USER:PASSWORD --header 'Content-Type: {manifest}' --upload-file - {manifests}/0.3.0"
        ),
        None,
    )?;
    let error = world.shell(&format!("{logged_in}{}", release("0.3.0")), None).err().context("0.3.0 was replaced")?;
    ensure!(error.contains("tag 0.3.0 exists") && error.contains("other content (mycelium)"), "{error}");
    ensure!(!world.tags("operator")?.contains(&"0.3.0".to_owned()), "half of a refused release is visible");
    Ok(())
}
