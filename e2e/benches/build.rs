//! Measures what developers wait for and what Kubernetes nodes download: the crates to compile, and the image sizes.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result};
use e2e::{
    bench::{Bench, Good, Measured, run},
    command,
    image::{self, Workspace},
    layout::Layout,
    progress::Progress,
    release::{Artifact, Layers},
};

const CRATES: [(&str, &str, f64); 2] =
    [("build_crates_operator", "operator", 350.0), ("build_crates_util", "sidecar-util", 25.0)];
/// Compressed sizes, as a registry transfers them.
const IMAGES: [(&str, &str); 2] = [("image_operator_mb", "operator"), ("image_sidecar_mb", "sidecar")];
const IMAGE_MB_MAX: f64 = 25.0;

fn main() -> ExitCode {
    run(vec![Bench::new(&CRATES.map(|(name, _, _)| name), crates), Bench::new(&IMAGES.map(|(name, _)| name), images)])
}

fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn crates() -> Result<Vec<Measured>> {
    let measure = |(name, package, bar)| {
        let mut tree = Command::new("cargo");
        tree.args(["tree", "--locked", "--edges=normal", "--prefix=none", "--no-dedupe", "--package", package]);
        let text = command::run(tree.current_dir(checkout()))?;
        // A line has the name, the version and, for some crates, more details.
        let crates: BTreeSet<Vec<&str>> = text.lines().map(|line| line.split(' ').take(2).collect()).collect();
        #[expect(clippy::cast_precision_loss, reason = "some hundred crates")]
        let ours = crates.len() as f64;
        Ok(Measured { name, unit: "", ours, baseline: None, bar: Some((Good::Below, bar)) })
    };
    CRATES.into_iter().map(measure).collect()
}

fn images() -> Result<Vec<Measured>> {
    let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?;
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| checkout().join("target"), PathBuf::from);
    let workspace = Workspace { root: checkout(), target };
    let images = Progress::new().step("images", |step| image::workspace(step, &layout, &workspace))?;
    let measure = |(name, repository): (&'static str, &str)| {
        let image = images.iter().find(|image| image.name.ends_with(repository)).context("the image does not exist")?;
        #[expect(clippy::cast_precision_loss, reason = "some million bytes")]
        let ours = Artifact::image(image, &mut Layers::default())?.size() as f64 / 1e6;
        Ok(Measured { name, unit: "MB", ours, baseline: None, bar: Some((Good::Below, IMAGE_MB_MAX)) })
    };
    IMAGES.into_iter().map(measure).collect()
}
