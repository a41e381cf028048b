//! Debian's registry, with a login, in the network of the local cluster.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use e2e::cluster::State;
use e2e::cluster::daemon::{self, Daemon};
use e2e::layout::Layout;
use e2e::{command, image, packages, sha256_hex};
use oci_client::client::{ClientConfig, ClientProtocol};
use oci_client::manifest::{OCI_IMAGE_MEDIA_TYPE, OciManifest};
use oci_client::secrets::RegistryAuth;
use oci_client::{Client, Reference, RegistryOperation};
use serde_json::{Value, json};

use crate::world::PATIENCE;

const NAME: &str = "updates-registry";
const PORT: u16 = 5000;
pub(super) const USER: &str = "USER";
pub(super) const PASSWORD: &str = "PASSWORD";
/// The two as docker-registry stores them.
const LOGIN: &str = "USER:$2a$05$QdNJJipZ5Dmu1n0L2RQAYuKoyKQoSSWSzxOvFFZ5AI9aBiQifeFNe\n";

/// Stops at the end of the test.
pub(super) struct Registry {
    layout: Layout,
    node: String,
    pub(super) address: String,
}

impl Registry {
    pub(super) fn start() -> Result<Self> {
        let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?;
        let state = State::load(&layout)?.context("this test needs the local cluster: run `make up CLUSTER=local`")?;
        let address = format!("{}:{PORT}", state.addresses()?.gateway());
        let settings = layout.registries().join(&address);
        fs::create_dir_all(&settings)?;
        fs::write(
            settings.join("hosts.toml"),
            format!("server = \"http://{address}\"\n[host.\"http://{address}\"]\n"),
        )?;

        let folder = layout.cluster().join(NAME);
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("htpasswd"), LOGIN)?;
        let config = json!({
            "version": 0.1,
            "storage": { "filesystem": { "rootdirectory": folder.join("storage") } },
            "http": { "addr": address },
            "auth": { "htpasswd": { "realm": "registry", "path": folder.join("htpasswd") } },
        });
        fs::write(folder.join("config.json"), config.to_string())?;
        let program = packages::unpacked("docker-registry", "docker-registry")?;
        let server =
            Daemon::new(NAME, program, &layout.cluster().join("network")).arg("serve").arg(folder.join("config.json"));
        let node = state.node_names().into_iter().next().context("the cluster has no node")?;
        let registry = Self { layout, node, address };
        registry.stop();
        let daemons = daemon::Registry::new(&registry.layout);
        daemons.start(&server)?;
        daemons.wait_healthy(NAME, PATIENCE, || {
            TcpStream::connect(&registry.address).map(drop).map_err(|error| error.to_string())
        })?;
        Ok(registry)
    }

    pub(super) fn stop(&self) {
        daemon::Registry::new(&self.layout).stop(NAME, Duration::from_secs(5));
    }

    /// Creates a repository whose tag `base` is the example image, and returns its name.
    pub(super) fn repository(&self, name: &str) -> Result<String> {
        let (repository, (example, tag)) = (format!("{}/{name}", self.address), image::EXAMPLE);
        let mut ctr = Command::new("ctr");
        ctr.arg("--address").arg(self.layout.containerd_socket(&self.node));
        ctr.args(["--namespace=k8s.io", "images", "push", "--plain-http", &format!("--user={USER}:{PASSWORD}")]);
        command::run(ctr.args([format!("{repository}:base"), format!("docker.io/{example}:{tag}")]))?;
        Ok(repository)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Publishes an image that runs a Python program, and returns its digest.
pub(super) fn release(repository: &str, tag: &str, program: &str) -> Result<String> {
    let client = Client::try_from(ClientConfig { protocol: ClientProtocol::Http, ..ClientConfig::default() })?;
    let auth = RegistryAuth::Basic(USER.into(), PASSWORD.into());
    let (base, release): (Reference, Reference) =
        (format!("{repository}:base").parse()?, format!("{repository}:{tag}").parse()?);
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (mut manifest, _, config) = client.pull_manifest_and_config(&base, &auth).await?;
        let mut config: Value = serde_json::from_str(&config)?;
        config["config"]["Cmd"] = json!(["-c", program]);
        // The kubelet reports an image that several repositories have under any of their names.
        config["config"]["Labels"] = json!({ "repository": repository });
        let config = config.to_string();
        (manifest.config.digest, manifest.config.size) =
            (format!("sha256:{}", sha256_hex(&config)), config.len().try_into()?);
        client.auth(&release, &auth, RegistryOperation::Push).await?;
        client.push_blob(&release, config.as_bytes(), &manifest.config.digest).await?;
        let manifest = serde_json::to_vec(&OciManifest::Image(manifest))?;
        let digest = format!("sha256:{}", sha256_hex(&manifest));
        client.push_manifest_raw(&release, manifest, OCI_IMAGE_MEDIA_TYPE.parse()?).await?;
        Ok(digest)
    })
}
