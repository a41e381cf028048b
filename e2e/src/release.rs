//! Publishes this checkout's images and charts to an OCI registry.
//!
//! Tags are immutable: all tags are compared before the first upload, and the run fails if a tag already exists with
//! different content. Blobs are uploaded first, and remain invisible until a manifest refers to them. The charts'
//! manifests come last, so a user who can install a chart can also pull its images. An interrupted run resumes where it
//! stopped.

mod artifact;
mod registry;

use std::{fmt::Write as _, fs, path::Path};

use anyhow::{Context as _, Result, bail};
use flate2::{Compression, write::GzEncoder};

pub use self::artifact::{Artifact, Layers};
use self::registry::{Published, Registry};
use crate::{
    image::{Image, archive},
    progress::{Progress, megabytes},
};

/// The charts. `mycelium` comes last, because it needs everything else.
const CHARTS: [&str; 2] = ["mycelium-crds", "mycelium"];

/// Where a release goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Host of the registry and path of the repositories, such as `registry.example/mycelium`.
    pub registry: String,
    /// The version, which is the tag of everything.
    pub tag: String,
}

impl Target {
    /// Checks the words of the command line.
    ///
    /// # Errors
    /// When one of them cannot be used; the error names the variable of `make release`.
    pub fn new(registry: &str, tag: &str) -> Result<Self> {
        let registry = registry.trim_end_matches('/');
        if registry.is_empty() {
            bail!("REGISTRY is empty: name the registry and a path in it, such as REGISTRY=registry.example/mycelium");
        }
        if registry.contains("://") || !registry.contains('/') {
            bail!(
                "REGISTRY `{registry}` must be a host and a path without a scheme, such as registry.example/mycelium"
            );
        }
        match semver::Version::parse(tag) {
            Ok(version) if version.build.is_empty() => Ok(Self { registry: registry.to_owned(), tag: tag.to_owned() }),
            _ => bail!("TAG `{tag}` is not a version such as 0.1.0 or 0.2.0-rc.1: Helm installs versions only"),
        }
    }
}

/// All artifacts of a release, in the order in which they become visible.
///
/// # Errors
/// When a chart cannot be read.
pub fn artifacts(root: &Path, images: &[Image], target: &Target) -> Result<Vec<Artifact>> {
    let mut compressed = Layers::default();
    let images = images.iter().map(|image| Artifact::image(image, &mut compressed));
    let charts = CHARTS.iter().map(|name| Artifact::chart(&root.join("charts").join(name), name, target));
    images.chain(charts).collect()
}

/// Writes the images as one archive, and the charts. With an empty `registry`, the charts name no images.
///
/// # Errors
/// When a file cannot be read or written.
pub fn write(root: &Path, images: &[Image], registry: &str, directory: &Path) -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    let path = directory.join(format!("mycelium-images-{version}-linux-{}.tar.gz", archive::architecture()));
    let file = fs::File::create(&path).with_context(|| format!("cannot create `{}`", path.display()))?;
    let mut compressed = GzEncoder::new(file, Compression::default());
    archive::write(images, &mut compressed)?;
    compressed.finish()?;
    let target = Target { registry: registry.into(), tag: version.into() };
    for name in CHARTS {
        let chart = Artifact::chart(&root.join("charts").join(name), name, &target)?;
        fs::write(directory.join(format!("{name}-{version}.tgz")), &chart.blobs[0].content)?;
    }
    Ok(())
}

/// Checks that the registry responds and accepts uploads of this user.
///
/// # Errors
/// When it does not.
pub fn log_in(target: &Target) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the runtime")?;
    runtime.block_on(Registry::new(target)?.log_in(CHARTS[1]))
}

/// Publishes the artifacts.
///
/// # Errors
/// When a tag exists with other content, or the registry refuses. Nothing was published then, unless the error states it.
pub fn publish(progress: &Progress, artifacts: &[Artifact], target: &Target) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the runtime")?;
    let registry = Registry::new(target)?;
    let mut missing = Vec::new();
    progress.step("tags", |step| {
        let mut conflicts = Vec::new();
        for artifact in artifacts {
            step.say(format!("comparing {}", artifact.name));
            match runtime.block_on(registry.find(artifact))? {
                Published::No(manifests) => missing.push((artifact, manifests)),
                Published::Yes => {}
                Published::OtherContent => conflicts.push(artifact.name.as_str()),
            }
        }
        if !conflicts.is_empty() {
            bail!(
                "tag {} exists in {} with other content ({}): choose another TAG. Nothing was published",
                target.tag,
                target.registry,
                conflicts.join(", ")
            );
        }
        step.unchanged(format!("{} of {} are new", missing.len(), artifacts.len()));
        Ok(())
    })?;
    if missing.is_empty() {
        return Ok(());
    }
    progress.step("content", |step| {
        let mut bytes = 0;
        for (artifact, _) in &missing {
            step.say(format!("uploading {}, {} so far", artifact.name, megabytes(bytes)));
            runtime.block_on(registry.upload(artifact)).context("nothing was published")?;
            bytes += artifact.size();
        }
        step.changed(format!("uploaded {}", megabytes(bytes)));
        Ok(())
    })?;
    progress.step("release", |step| {
        for (artifact, manifests) in &missing {
            let published = runtime.block_on(registry.publish(artifact, manifests));
            published.context("the release is incomplete and its chart is not visible: run the same command again")?;
        }
        step.changed(format!("published {} in {}", target.tag, target.registry));
        Ok(())
    })
}

/// What was published: reference, digest and size.
pub fn table(artifacts: &[Artifact], target: &Target) -> String {
    let mut text = format!("{:>9}  {:<71}  REFERENCE\n", "SIZE", "DIGEST");
    for artifact in artifacts {
        let Target { registry, tag } = target;
        let (size, digest) = (megabytes(artifact.size()), artifact.digest());
        let _ = writeln!(text, "{size:>9}  {digest:<71}  {registry}/{}:{tag}", artifact.name);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_targets_are_refused_with_an_example() {
        let error = |registry, tag| Target::new(registry, tag).unwrap_err().to_string();
        assert!(error("", "0.1.0").contains("REGISTRY is empty"));
        assert!(error("oci://registry.example/mycelium", "0.1.0").contains("without a scheme"));
        assert!(error("registry.example", "0.1.0").contains("a host and a path"));
        for tag in ["", "latest", "v1", "1.0", "1.0.0+build"] {
            assert!(error("registry.example/mycelium", tag).contains("not a version"), "{tag}");
        }
        let target = Target::new("registry.example/mycelium/", "0.2.0-rc.1").unwrap();
        assert_eq!(target.registry, "registry.example/mycelium");
    }
}
