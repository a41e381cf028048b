//! Runs Debian's image registry in the local cluster's network, with authentication and optional TLS.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use e2e::cluster::State;
use e2e::cluster::daemon::{self, Daemon};
use e2e::kubectl::Kubectl;
use e2e::layout::Layout;
use e2e::{command, packages, sha256_hex};
use oci_client::client::{Certificate, CertificateEncoding, ClientConfig, ClientProtocol};
use oci_client::manifest::{OCI_IMAGE_INDEX_MEDIA_TYPE, OCI_IMAGE_MEDIA_TYPE, OciManifest};
use oci_client::secrets::RegistryAuth;
use oci_client::{Client, Reference, RegistryOperation};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};

use crate::world::PATIENCE;

const NAME: &str = "updates-registry";
const PORT: u16 = 5000;
const USER: &str = "USER";
const PASSWORD: &str = "PASSWORD";
/// The two as docker-registry stores them.
const LOGIN: &str = "USER:$2a$05$QdNJJipZ5Dmu1n0L2RQAYuKoyKQoSSWSzxOvFFZ5AI9aBiQifeFNe\n";

/// Stops at the end of the test.
pub(crate) struct Registry {
    layout: Layout,
    node: String,
    pub(crate) address: String,
    /// PEM file of the authority that has signed its certificate. `None` without TLS.
    pub(crate) authority: Option<PathBuf>,
}

/// A repository whose tag `base` is the image from which releases are made.
pub(crate) struct Repository {
    pub(crate) name: String,
    authority: Option<PathBuf>,
}

impl Registry {
    pub(crate) fn start(tls: bool) -> Result<Self> {
        let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?;
        let state = State::load(&layout)?.context("this test needs the local cluster: run `make up CLUSTER=local`")?;
        let host = state.addresses()?.gateway();
        let address = format!("{host}:{PORT}");
        let folder = layout.cluster().join(NAME);
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("htpasswd"), LOGIN)?;
        let mut config = json!({
            "version": 0.1,
            "storage": { "filesystem": { "rootdirectory": folder.join("storage") } },
            "http": { "addr": address },
            "auth": { "htpasswd": { "realm": "registry", "path": folder.join("htpasswd") } },
        });

        let authority = tls.then(|| folder.join("ca.crt"));
        let url = format!("{}://{address}", if tls { "https" } else { "http" });
        let mut hosts = format!("server = \"{url}\"\n[host.\"{url}\"]\n");
        if let Some(authority) = &authority {
            let files = [authority.clone(), folder.join("tls.crt"), folder.join("tls.key")];
            files.iter().zip(certify(&host.to_string())?).try_for_each(|(file, pem)| fs::write(file, pem))?;
            config["http"]["tls"] = json!({ "certificate": files[1], "key": files[2] });
            hosts = format!("{hosts}ca = \"{}\"\n", authority.display());
        }
        let settings = layout.registries().join(&address);
        fs::create_dir_all(&settings)?;
        fs::write(settings.join("hosts.toml"), hosts)?;
        fs::write(folder.join("config.json"), config.to_string())?;
        let program = packages::unpacked("docker-registry", "docker-registry")?;
        let server =
            Daemon::new(NAME, program, &layout.cluster().join("network")).arg("serve").arg(folder.join("config.json"));
        let node = state.node_names().into_iter().next().context("the cluster has no node")?;
        let registry = Self { layout, node, address, authority };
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

    /// Takes a blob of an image away, so that its tag has a digest and its pull fails. The result puts the blob back.
    pub(super) fn break_image(&self, digest: &str) -> Result<impl FnOnce() -> std::io::Result<()> + use<>> {
        let blob = |digest: &str| {
            let hash = digest.trim_start_matches("sha256:");
            self.layout.cluster().join(format!("{NAME}/storage/docker/registry/v2/blobs/sha256/{hash:.2}/{hash}/data"))
        };
        let manifest: Value = serde_json::from_slice(&fs::read(blob(digest))?)?;
        let config = blob(manifest["config"]["digest"].as_str().context("the manifest has no config")?);
        let hidden = config.with_extension("hidden");
        fs::rename(&config, &hidden)?;
        Ok(move || fs::rename(hidden, config))
    }

    /// Creates the pull secret `login`.
    pub(crate) fn create_login(&self, kubectl: &Kubectl, namespace: &str) -> Result<()> {
        let login = [("server", &*self.address), ("username", USER), ("password", PASSWORD)];
        let [server, user, password] = login.map(|(flag, value)| format!("--docker-{flag}={value}"));
        let create = ["--namespace", namespace, "create", "secret", "docker-registry", "login"];
        kubectl.run(&[&create[..], &[&server, &user, &password]].concat()).map(drop)
    }

    /// Creates a repository from an image that the cluster has.
    pub(crate) fn repository(&self, name: &str, image: &str) -> Result<Repository> {
        let name = format!("{}/{name}", self.address);
        let mut ctr = Command::new("ctr");
        ctr.arg("--address").arg(self.layout.containerd_socket(&self.node));
        ctr.args(["--namespace=k8s.io", "images", "push", &format!("--user={USER}:{PASSWORD}")]);
        ctr.arg(
            self.authority.as_ref().map_or("--plain-http".into(), |file| format!("--tlscacert={}", file.display())),
        );
        command::run(ctr.args([&format!("{name}:base"), image]))?;
        Ok(Repository { name, authority: self.authority.clone() })
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A new authority, its certificate for `host`, and the key of that certificate, as PEM.
fn certify(host: &str) -> Result<[String; 3]> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, NAME);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new([host.to_owned()])?.signed_by(&key, &authority)?;
    Ok([authority.pem(), certificate.pem(), key.serialize_pem()])
}

impl Repository {
    fn client(&self) -> Result<(Client, RegistryAuth)> {
        let mut config = ClientConfig { protocol: ClientProtocol::Http, ..ClientConfig::default() };
        if let Some(authority) = &self.authority {
            let authority = Certificate { encoding: CertificateEncoding::Pem, data: fs::read(authority)? };
            config = ClientConfig { extra_root_certificates: vec![authority], ..ClientConfig::default() };
        }
        Ok((Client::try_from(config)?, RegistryAuth::Basic(USER.into(), PASSWORD.into())))
    }

    /// Moves a tag to a new index that has its image, and another one for an architecture that no machine has.
    pub(super) fn add_architecture(&self, tag: &str) -> Result<()> {
        let (client, auth) = self.client()?;
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let own = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
            let mut manifests = Vec::new();
            for (tag, architecture) in [(tag, own), ("base", "s390x")] {
                let image = format!("{}:{tag}", self.name).parse()?;
                let (bytes, digest) = client.pull_manifest_raw(&image, &auth, &[OCI_IMAGE_MEDIA_TYPE]).await?;
                let platform = json!({ "os": "linux", "architecture": architecture });
                manifests.push(json!({ "mediaType": OCI_IMAGE_MEDIA_TYPE, "digest": digest, "size": bytes.len(), "platform": platform }));
            }
            let index = json!({ "schemaVersion": 2, "mediaType": OCI_IMAGE_INDEX_MEDIA_TYPE, "manifests": manifests });
            let target: Reference = format!("{}:{tag}", self.name).parse()?;
            client.auth(&target, &auth, RegistryOperation::Push).await?;
            client.push_manifest_raw(&target, serde_json::to_vec(&index)?, OCI_IMAGE_INDEX_MEDIA_TYPE.parse()?).await?;
            Ok(())
        })
    }

    /// Publishes an image that runs a Python program, and returns its digest.
    pub(crate) fn release(&self, tag: &str, program: &str) -> Result<String> {
        let (client, auth) = self.client()?;
        let base: Reference = format!("{}:base", self.name).parse()?;
        let release: Reference = format!("{}:{tag}", self.name).parse()?;
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let (mut manifest, _, config) = client.pull_manifest_and_config(&base, &auth).await?;
            let mut config: Value = serde_json::from_str(&config)?;
            config["config"]["Entrypoint"] = json!(["python3"]);
            config["config"]["Cmd"] = json!(["-c", program]);
            // The kubelet reports an image that several repositories have under any of their names.
            config["config"]["Labels"] = json!({ "repository": self.name });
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
}
