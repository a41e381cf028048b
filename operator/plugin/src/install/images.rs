//! Delivers the images to the cluster, either through a registry, or as archives for kind and for k3s on this host.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use flate2::read::MultiGzDecoder;
use serde::Deserialize;

use super::cluster::Cluster;
use super::{Args, VERSION, k3s, release};
use crate::cluster::kubectl::Kubectl;
use crate::{host, output};

/// The sections of the chart values that specify an image.
const PARTS: [&str; 3] = ["operator", "sidecar", "devchain"];

/// Loads an image into a cluster without using a registry.
pub(crate) struct Loader(ImageDestination);

impl Loader {
    /// Returns a loader if the cluster is kind, or a k3s whose only Kubernetes node is this host. Otherwise returns
    /// `None`.
    pub(crate) fn find(kubectl: &Kubectl) -> Result<Option<Self>> {
        let scratch = tempfile::tempdir()?;
        Ok(Cluster::find(kubectl, scratch.path())?.as_ref().and_then(local_way).map(Self))
    }

    pub(crate) fn load(&self, archive: &Path) -> Result<()> {
        self.0.load(archive)
    }
}

enum ImageDestination {
    Registry(String),
    K3s,
    /// A kind cluster, with its name.
    Kind(String),
}

impl ImageDestination {
    fn load(&self, archive: &Path) -> Result<()> {
        match self {
            Self::Registry(_) => Ok(()),
            Self::K3s => k3s::import(archive),
            Self::Kind(name) => {
                host::run(Command::new("kind").args(["load", "image-archive", "--name", name]).arg(archive)).map(drop)
            }
        }
    }
}

pub(super) struct Images {
    destination: ImageDestination,
    archives: Vec<PathBuf>,
    /// The repository and tag of each image, keyed by its section in the chart values.
    pub(super) names: BTreeMap<&'static str, (String, String)>,
}

impl Images {
    pub(super) fn get(args: &Args, cluster: Option<&Cluster>, scratch: &Path) -> Result<Self> {
        let destination = destination(args, cluster)?;
        if let ImageDestination::Registry(registry) = &destination {
            let names = PARTS.map(|part| (part, (format!("{registry}/{part}"), VERSION.to_owned()))).into();
            return Ok(Self { destination, archives: Vec::new(), names });
        }
        let mut files = args.images.clone();
        if files.is_empty() {
            let from = args.from.clone().or_else(|| release::recorded("url")).context(
                "the cluster has no images that match this plugin: run `make install` in a checkout, \
                 or pass the release files with --from. To change only a setting, \
                 use the plugin that was built with the installed images",
            )?;
            let architecture = cluster.and_then(Cluster::architecture).unwrap_or(release::architecture());
            files.push(release::fetch(
                &from,
                &format!("mycelium-images-{VERSION}-linux-{architecture}.tar.gz"),
                scratch,
            )?);
        }
        let mut images = Self { destination, archives: Vec::new(), names: BTreeMap::new() };
        for (number, file) in files.iter().enumerate() {
            let added = images.add(file, &scratch.join(format!("images-{number}.tar")));
            added.with_context(|| format!("cannot read the images in `{}`", file.display()))?;
        }
        for part in ["operator", "sidecar"] {
            ensure!(images.names.contains_key(part), "--images: no archive contains the image `{part}`: add it");
        }
        Ok(images)
    }

    /// Adds an image archive and reads its image names. A compressed archive is first decompressed to `plain`, because
    /// older versions of containerd cannot read it.
    fn add(&mut self, file: &Path, plain: &Path) -> Result<()> {
        #[derive(Deserialize)]
        struct Image {
            #[serde(rename = "RepoTags")]
            names: Vec<String>,
        }
        let mut input = BufReader::new(File::open(file)?);
        let is_compressed = input.fill_buf()?.starts_with(&[0x1f, 0x8b]);
        if is_compressed {
            io::copy(&mut MultiGzDecoder::new(input), &mut File::create(plain)?)?;
        }
        let path = if is_compressed { plain.to_owned() } else { file.canonicalize()? };
        let mut archive = tar::Archive::new(File::open(&path)?);
        let mut entries = archive.entries_with_seek()?.map_while(Result::ok);
        let manifest = entries.find(|entry| entry.path().is_ok_and(|path| path.ends_with("manifest.json")));
        let listed: Vec<Image> = serde_json::from_reader(manifest.context("it is not a `docker save` archive")?)?;
        for (repository, tag) in listed.iter().filter_map(|image| image.names.first()?.rsplit_once(':')) {
            if let Some(part) = PARTS.into_iter().find(|part| repository.rsplit('/').next() == Some(part)) {
                self.names.insert(part, (repository.into(), tag.into()));
            }
        }
        self.archives.push(path);
        Ok(())
    }

    pub(super) fn needs_root(&self) -> bool {
        matches!(self.destination, ImageDestination::K3s)
    }

    pub(super) fn describe(&self) -> String {
        match &self.destination {
            ImageDestination::Registry(registry) => format!("Let the cluster pull the images from {registry}"),
            ImageDestination::K3s => "Import the images into k3s".into(),
            ImageDestination::Kind(name) => format!("Load the images into the kind cluster {name}"),
        }
    }

    pub(super) fn load(&self) -> Result<()> {
        for archive in &self.archives {
            output::note("importing images");
            self.destination
                .load(archive)
                .context("cannot import the images: correct the cause, and repeat the command")?;
        }
        Ok(())
    }
}

fn local_way(cluster: &Cluster) -> Option<ImageDestination> {
    if let Some(name) = cluster.name_in_kind() {
        return Some(ImageDestination::Kind(name.into()));
    }
    cluster.is_only_this_host().then_some(ImageDestination::K3s)
}

fn destination(args: &Args, cluster: Option<&Cluster>) -> Result<ImageDestination> {
    if let Some(registry) = &args.registry {
        let registry = registry.trim_end_matches('/');
        // Without a host, the image would be pulled from a stranger's Docker Hub account and given the hotkeys.
        let has_host = registry.split('/').next().is_some_and(|host| host.contains(['.', ':']) || host == "localhost");
        ensure!(
            has_host && !registry.contains("://") && !registry.contains([',', ' ']),
            "--registry: `{registry}` must be a host and a path, such as registry.example/mycelium"
        );
        return Ok(ImageDestination::Registry(registry.into()));
    }
    let Some(cluster) = cluster else { return Ok(ImageDestination::K3s) };
    if let Some(destination) = local_way(cluster) {
        return Ok(destination);
    }
    match release::recorded("registry") {
        Some(registry) if args.images.is_empty() && args.from.is_none() => Ok(ImageDestination::Registry(registry)),
        _ => bail!(
            "the cluster `{}` needs a registry, because it is neither kind nor a single-server k3s on this machine: \
             pass --registry with a registry that contains version {VERSION}, \
             or run `make install REGISTRY=...` in a checkout. To change only a setting, \
             use the plugin that was built with the installed images",
            cluster.context
        ),
    }
}
