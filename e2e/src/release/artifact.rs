//! An OCI artifact: the manifest under one tag, and the blobs that it refers to. Its bytes depend only on its content.

use std::{collections::BTreeMap, io::Write as _, path::Path};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};

use super::Target;
use crate::{
    image::{
        Image,
        archive::{CONFIG, architecture, descriptor, manifest},
        layer::{Files, Layer},
    },
    sha256_hex,
};

const IMAGE_LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const CHART_CONFIG: &str = "application/vnd.cncf.helm.config.v1+json";
const CHART_LAYER: &str = "application/vnd.cncf.helm.chart.content.v1.tar+gzip";

/// An image for one processor, or a chart.
pub struct Artifact {
    /// Name of its repository below the registry's path.
    pub name: String,
    /// The manifest.
    pub manifest: Vec<u8>,
    /// The processor, for an image.
    pub architecture: Option<&'static str>,
    /// Configuration and layers.
    pub blobs: Vec<Blob>,
}

/// Compressed layers by the digest of their content, because images share layers.
#[derive(Default)]
pub struct Layers(BTreeMap<String, Blob>);

impl Layers {
    fn blob(&mut self, layer: &Layer) -> Result<Blob> {
        if let Some(blob) = self.0.get(&layer.digest) {
            return Ok(blob.clone());
        }
        let blob = Blob::new(IMAGE_LAYER, gzip(&layer.archive)?);
        self.0.insert(layer.digest.clone(), blob.clone());
        Ok(blob)
    }
}

/// Content with its digest, `sha256:` and hexadecimal digits.
#[derive(Clone)]
pub struct Blob {
    /// The digest.
    pub digest: String,
    /// The content.
    pub content: Bytes,
    description: Value,
}

impl Artifact {
    /// An image with compressed layers. In the local cluster they are not compressed, because importing is faster then.
    ///
    /// # Errors
    /// Never in practice: memory takes every write.
    pub fn image(image: &Image, compressed: &mut Layers) -> Result<Self> {
        let name = image.name.rsplit('/').next().unwrap_or(&image.name);
        let layers = image.layers.iter().map(|layer| compressed.blob(layer)).collect::<Result<_>>()?;
        let config = Blob::new(CONFIG, image.config.clone());
        Ok(Self::new(name, Some(architecture()), config, layers))
    }

    /// A chart whose version is the tag, and whose images are those of this release.
    ///
    /// # Errors
    /// When the chart cannot be read.
    pub fn chart(folder: &Path, name: &str, target: &Target) -> Result<Self> {
        let mut files = Files::default();
        files.add_tree(folder, name)?;
        let mut edit = |file: &str, edit: &dyn Fn(&str) -> String| -> Result<String> {
            let path = format!("{name}/{file}");
            let content = files.take(&path).with_context(|| format!("the chart has no `{path}`"))?;
            let text = edit(&String::from_utf8(content).with_context(|| format!("`{path}` is not UTF-8"))?);
            files.add(&path, 0o644, text.clone().into());
            Ok(text)
        };
        if !target.registry.is_empty() {
            edit("values.yaml", &|text| with_repositories(text, &target.registry))?;
        }
        let description = edit("Chart.yaml", &|text| {
            let line = |line: &str| match line.split_once(": ") {
                Some((field @ ("version" | "appVersion"), _)) => format!("{field}: {}\n", target.tag),
                _ => format!("{line}\n"),
            };
            text.lines().map(line).collect()
        })?;
        let description: Value =
            serde_saphyr::from_str(&description).with_context(|| format!("cannot read {name}/Chart.yaml"))?;
        let config = Blob::new(CHART_CONFIG, description.to_string().into());
        let layer = Blob::new(CHART_LAYER, gzip(&files.into_layer()?.archive)?);
        Ok(Self::new(name, None, config, vec![layer]))
    }

    fn new(name: &str, architecture: Option<&'static str>, config: Blob, mut blobs: Vec<Blob>) -> Self {
        let layers: Vec<Value> = blobs.iter().map(|blob| blob.description.clone()).collect();
        let manifest = manifest(&config.description, &layers);
        blobs.push(config);
        Self { name: name.to_owned(), manifest, architecture, blobs }
    }

    /// The digest of the manifest, `sha256:` and hexadecimal digits.
    pub fn digest(&self) -> String {
        format!("sha256:{}", sha256_hex(&self.manifest))
    }

    /// Bytes that a node downloads.
    pub fn size(&self) -> u64 {
        self.blobs.iter().map(|blob| blob.content.len() as u64).sum()
    }

    /// The entry of an image in an index, which names one image for each processor.
    pub(super) fn index_entry(&self, media_type: &str) -> Value {
        let mut entry = descriptor(media_type, &sha256_hex(&self.manifest), self.manifest.len());
        entry["platform"] = json!({ "architecture": self.architecture, "os": "linux" });
        entry
    }
}

impl Blob {
    fn new(media_type: &str, content: Vec<u8>) -> Self {
        let digest = sha256_hex(&content);
        let description = descriptor(media_type, &digest, content.len());
        Self { digest: format!("sha256:{digest}"), content: content.into(), description }
    }
}

/// Fills the empty repositories in the values of a chart, and keeps the comments. An image has the name of its section.
fn with_repositories(values: &str, registry: &str) -> String {
    let mut section = "";
    let line = |line| {
        if let Some(name) = str::strip_suffix(line, ':').filter(|name| !name.starts_with([' ', '#'])) {
            section = name;
        }
        line.replace(r#"repository: """#, &format!("repository: {registry}/{section}")) + "\n"
    };
    values.lines().map(line).collect()
}

/// Compresses without a time stamp or a file name.
fn gzip(content: &[u8]) -> Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(content).and_then(|()| encoder.finish()).context("cannot compress")
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Read as _};

    use flate2::read::GzDecoder;

    use super::*;

    fn chart(registry: &str, tag: &str) -> Artifact {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("templates")).unwrap();
        fs::write(folder.path().join("templates/a.yaml"), "kind: A\n").unwrap();
        fs::write(folder.path().join("Chart.yaml"), "name: mycelium\nversion: 0.0.1\nappVersion: 0.0.1\n").unwrap();
        fs::write(folder.path().join("values.yaml"), include_str!("../../../charts/mycelium/values.yaml")).unwrap();
        Artifact::chart(folder.path(), "mycelium", &Target::new(registry, tag).unwrap()).unwrap()
    }

    #[test]
    fn a_published_chart_has_the_version_and_the_images_of_its_release() {
        let chart = chart("registry.example/team", "1.2.3");
        let config: Value = serde_json::from_slice(&chart.blobs[1].content).unwrap();
        assert_eq!(config, json!({ "name": "mycelium", "version": "1.2.3", "appVersion": "1.2.3" }));
        let mut archive = Vec::new();
        GzDecoder::new(&*chart.blobs[0].content).read_to_end(&mut archive).unwrap();
        let text = String::from_utf8_lossy(&archive);
        assert!(text.contains("version: 1.2.3"));
        for part in ["operator", "sidecar", "devchain"] {
            assert!(text.contains(&format!("repository: registry.example/team/{part}\n")), "{part}");
        }
    }

    #[test]
    fn the_digest_depends_on_the_content_alone() {
        let digest = |tag| chart("registry.example/team", tag).digest();
        assert_eq!(digest("1.0.0"), digest("1.0.0"));
        assert_ne!(digest("1.0.0"), digest("1.0.1"));
    }
}
