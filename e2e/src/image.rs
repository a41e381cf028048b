//! Builds the workspace's images from the compiled binaries, without Docker, and imports them into the Kubernetes
//! nodes.

pub(crate) mod archive;
mod base;
pub(crate) mod layer;
mod subnet;

use std::{
    fmt::Write as _,
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail};

pub use self::{
    archive::{Config, Image, expected_bytes, write},
    subnet::SubnetImage,
};
use self::{
    base::Bases,
    layer::{Files, Layer, USER},
};
use crate::{
    command,
    layout::{Layout, keep_only, scratch_beside},
    packages,
    progress::{Step, megabytes},
    sha256_hex,
};

/// Programs that have an image: name of the image and name of the program.
pub const PROGRAMS: [(&str, &str); 3] = [
    ("mycelium/operator", "mycelium-operator"),
    ("mycelium/sidecar", "mycelium-sidecar"),
    ("mycelium/devchain", "mycelium-devchain"),
];

/// Image of the Python examples: its name, and a fixed tag for manifests that people write by hand.
pub const EXAMPLE: (&str, &str) = ("mycelium/example", "dev");

/// Image of the unmodified programs in the quickstart, like [`EXAMPLE`].
pub const SUBNET: (&str, &str) = ("mycelium/bittensor-11", "dev");

/// Directory of the examples in their image.
const EXAMPLES: &str = "/opt/mycelium/examples";

/// Image of the container that holds the namespaces of a pod.
const PAUSE: &str = "mycelium/pause";

/// Paths of the sources and of the build output.
#[derive(Clone, Debug)]
pub struct Workspace {
    /// Checkout.
    pub root: PathBuf,
    /// Cargo's target directory.
    pub target: PathBuf,
}

/// Creates the image of the container that holds the namespaces of a pod. Its process sleeps, and reaps orphaned
/// processes of the pod.
pub fn pause() -> Result<Image> {
    let program =
        packages::find("catatonit").context("`catatonit` is not installed: install the Debian package `catatonit`")?;
    let mut files = Files::default();
    files.add("pause", 0o755, fs::read(&program).with_context(|| format!("cannot read `{}`", program.display()))?);
    let entrypoint = vec!["/pause".to_owned(), "-P".to_owned()];
    let config = Config { entrypoint, user: user(), folder: "/".to_owned(), ..Config::default() };
    Image::new(PAUSE, vec![files.into_layer()?], &config)
}

/// Creates all images of the workspace.
///
/// # Errors
/// A program or the wheel is not built, or a base layer cannot be created.
pub fn workspace(step: &Step, layout: &Layout, workspace: &Workspace) -> Result<Vec<Image>> {
    let (bases, created) = base::ensure(step, layout)?;
    let mut images = Vec::new();
    for (name, program) in PROGRAMS {
        step.say(format!("creating {name}"));
        images.push(program_image(name, &workspace.program(program)?, &bases)?);
    }
    step.say(format!("creating {}", EXAMPLE.0));
    images.push(example_image(step, layout, workspace, &bases)?);
    let bytes = expected_bytes(&images);
    let text = format!("{} images, {}", images.len(), megabytes(bytes));
    if created {
        step.changed(text);
    } else {
        step.unchanged(text);
    }
    Ok(images)
}

/// Imports the images into each containerd that does not have them. Returns the number of imports.
pub fn import(step: &Step, sockets: &[PathBuf], images: &[Image]) -> Result<usize> {
    let mut imported = 0;
    for socket in sockets {
        let present = list(socket)?;
        let missing: Vec<Image> = images.iter().filter(|image| !is_present(&present, image)).cloned().collect();
        if missing.is_empty() {
            continue;
        }
        let mut child = ctr(socket)
            .args(["images", "import", "--snapshotter"])
            .arg(snapshotter(socket.parent().context("the socket of containerd has no parent directory")?)?)
            .arg("-")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("cannot start `ctr images import`")?;
        let pipe = child.stdin.take().context("`ctr` has no standard input")?;
        let total = expected_bytes(&missing);
        let mut done = 0;
        let written = write(
            &missing,
            Counting {
                inner: pipe,
                seen: |bytes| {
                    done += bytes;
                    step.say(format!("imported {} of {}", megabytes(done), megabytes(total)));
                },
            },
        );
        let output = child.wait_with_output().context("cannot wait for `ctr`")?;
        if !output.status.success() {
            bail!(
                "`ctr images import` failed with {}: {}",
                output.status,
                String::from_utf8_lossy(&output.stderr).trim()
            );
        }
        written?;
        imported += missing.len();
    }
    Ok(imported)
}

/// Removes old images of this workspace, so that repeated builds do not fill the disk. Keeps the images in `wanted` and
/// those of existing containers. Returns the number of removed images.
pub fn prune(sockets: &[PathBuf], wanted: &[Image]) -> Result<usize> {
    let keep: Vec<String> = wanted.iter().flat_map(Image::full_names).collect();
    let mut removed = 0;
    for socket in sockets {
        let containers = command::run(ctr(socket).args(["containers", "list"]))?;
        for (name, _) in list(socket)? {
            let ours = PROGRAMS
                .iter()
                .map(|(image, _)| *image)
                .chain([EXAMPLE.0, SUBNET.0])
                .any(|image| name.contains(&format!("/{image}:")));
            if ours && !keep.contains(&name) && !containers.contains(&name) {
                command::run(ctr(socket).args(["images", "remove", &name]))?;
                removed += 1;
            }
        }
    }
    Ok(removed)
}

/// Formats the output of `mycelium-cluster images`.
pub fn table(images: &[Image]) -> String {
    let mut text = format!("{:<42} {:>9}  LAYERS\n", "IMAGE", "SIZE");
    for image in images {
        let layers: Vec<String> =
            image.layers().map(|(digest, size)| format!("{} {}", &digest[..8], megabytes(size))).collect();
        let _ = writeln!(text, "{:<42} {:>9}  {}", image.reference(), megabytes(image.size()), layers.join(", "));
    }
    let _ = writeln!(text, "{:<42} {:>9}", "total, shared layers counted once", megabytes(expected_bytes(images)));
    text
}

impl Workspace {
    /// Directory with the programs and wheels that were built with the same profile as this program.
    fn built(&self) -> PathBuf {
        self.target.join(if cfg!(debug_assertions) { "debug" } else { "release" })
    }

    /// Path of a program of the workspace.
    pub(crate) fn program(&self, name: &str) -> Result<PathBuf> {
        let path = self.built().join(name);
        if !path.is_file() {
            bail!("`{}` does not exist: run `make build` first", path.display());
        }
        Ok(path)
    }

    /// The newest wheel. Wheels of older versions may be in the same directory.
    fn wheel(&self) -> Result<PathBuf> {
        let folder = self.built().join("wheels");
        let wheels = fs::read_dir(&folder).into_iter().flatten().flatten();
        let newest = wheels
            .map(|entry| entry.path())
            .filter(|path| {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                name.starts_with("mycelium_bittensor-") && name.contains("-abi3-") && name.ends_with(".whl")
            })
            .max_by_key(|path| path.metadata().and_then(|file| file.modified()).ok());
        newest.with_context(|| {
            format!("there is no wheel `mycelium_bittensor-*.whl` in `{}`: run `make package` first", folder.display())
        })
    }
}

fn program_image(name: &str, program: &Path, bases: &Bases) -> Result<Image> {
    let file = program.file_name().map_or_default(|name| name.to_string_lossy().into_owned());
    let content = fs::read(program).with_context(|| format!("cannot read `{}`", program.display()))?;
    let mut files = Files::default();
    files.add(&format!("usr/bin/{file}"), 0o755, content);
    let layers = vec![bases.base.clone(), files.into_layer()?];
    let config = Config {
        entrypoint: vec![format!("/usr/bin/{file}")],
        env: vec![path_variable()],
        user: user(),
        folder: "/home/mycelium".to_owned(),
        ..Config::default()
    };
    Image::new(name, layers, &config)
}

fn example_image(step: &Step, layout: &Layout, workspace: &Workspace, bases: &Bases) -> Result<Image> {
    let wheel = installed_wheel(step, layout, &workspace.wheel()?, &bases.python_version)?;
    let mut examples = Files::default();
    examples.add_tree(&workspace.root.join("python/examples"), EXAMPLES.trim_start_matches('/'))?;
    let layers = vec![bases.base.clone(), bases.python.clone(), wheel, examples.into_layer()?];
    let config = Config {
        entrypoint: vec!["/usr/bin/python3".to_owned()],
        env: vec![
            path_variable(),
            // Output must appear in the pod's log immediately. Caches cannot be written to a read-only file system.
            ("PYTHONUNBUFFERED".to_owned(), "1".to_owned()),
            ("PYTHONDONTWRITEBYTECODE".to_owned(), "1".to_owned()),
        ],
        user: user(),
        folder: EXAMPLES.to_owned(),
        ..Config::default()
    };
    Ok(Image::new(EXAMPLE.0, layers, &config)?.with_alias(EXAMPLE.1))
}

/// Creates the layer with the wheel and its dependencies. They must match the Python version of the image, which can
/// differ from the version that runs pip.
fn installed_wheel(step: &Step, layout: &Layout, wheel: &Path, python_version: &str) -> Result<Layer> {
    let content = fs::read(wheel).with_context(|| format!("cannot read `{}`", wheel.display()))?;
    let key = &sha256_hex([content.as_slice(), python_version.as_bytes()].concat())[..16];
    let cached = layout.image_cache().join(format!("wheel-{key}.tar"));
    if cached.exists() {
        return Layer::read(&cached);
    }
    let folder = scratch_beside(&cached)?;
    let mut pip = Command::new(layout.python()?);
    pip.args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--no-compile",
        "--disable-pip-version-check",
        "--no-input",
        "--target",
    ])
    .arg(folder.path())
    .args(["--implementation", "cp", "--only-binary=:all:", "--python-version", python_version])
    .args(platforms().iter().flat_map(|platform| ["--platform", platform]).collect::<Vec<_>>())
    .arg(wheel);
    step.say("installing the wheel");
    command::run(&mut pip).context("cannot install the wheel for the example image")?;
    let mut files = Files::default();
    files.add_tree(folder.path(), "usr/lib/python3/dist-packages")?;
    // `direct_url.json` contains the path of the wheel, and `RECORD` contains the hash of `direct_url.json`. With
    // these files, the layer would be different in each checkout.
    for path in files.below("usr/lib/python3/dist-packages") {
        if path.ends_with(".dist-info/RECORD") || path.ends_with(".dist-info/direct_url.json") {
            files.take(&path);
        }
    }
    let layer = files.into_layer()?;
    layer.write(&cached)?;
    keep_only(&layout.image_cache(), "wheel-", &cached)?;
    Ok(layer)
}

/// Platform tags of the wheels that work with the C library of the image.
fn platforms() -> Vec<String> {
    let arch = std::env::consts::ARCH;
    let glibc = (17..=36).rev().map(|minor| format!("manylinux_2_{minor}_{arch}"));
    glibc.chain([format!("manylinux2014_{arch}"), format!("linux_{arch}")]).collect()
}

fn user() -> String {
    format!("{USER}:{USER}")
}

fn path_variable() -> (String, String) {
    ("PATH".to_owned(), "/usr/local/bin:/usr/bin:/bin".to_owned())
}

fn ctr(socket: &Path) -> Command {
    let mut ctr = Command::new("ctr");
    ctr.arg("--address").arg(socket).args(["--namespace", "k8s.io"]);
    ctr
}

/// Names and digests of the images in a containerd.
fn list(socket: &Path) -> Result<Vec<(String, String)>> {
    let text = command::run(ctr(socket).args(["images", "list"]))?;
    Ok(parse_list(&text))
}

fn parse_list(text: &str) -> Vec<(String, String)> {
    let rows = text.lines().skip(1).map(|line| line.split_whitespace());
    rows.filter_map(|mut words| {
        let name = words.next()?.to_owned();
        let digest = words.find(|word| word.starts_with("sha256:"))?.to_owned();
        Some((name, digest))
    })
    .collect()
}

fn is_present(present: &[(String, String)], image: &Image) -> bool {
    let digest = format!("sha256:{}", image.digest());
    image.full_names().into_iter().all(|name| present.contains(&(name, digest.clone())))
}

/// Snapshotter for containerd data in `folder`. The root file system of many containers is an overlay, and Linux cannot
/// use an overlay as the upper layer of another one.
pub(crate) fn snapshotter(folder: &Path) -> Result<&'static str> {
    const OVERLAYFS_MAGIC: i64 = 0x794c_7630;
    let kind = rustix::fs::statfs(folder)
        .with_context(|| format!("cannot determine the file system of `{}`", folder.display()))?;
    Ok(if kind.f_type == OVERLAYFS_MAGIC { "native" } else { "overlayfs" })
}

/// A writer that reports the number of written bytes to `seen`.
struct Counting<W, F> {
    inner: W,
    seen: F,
}

impl<W: Write, F: FnMut(u64)> Write for Counting<W, F> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let written = self.inner.write(bytes)?;
        (self.seen)(written as u64);
        Ok(written)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tiny(content: &str) -> Image {
        let mut files = Files::default();
        files.add("a", 0o644, content.as_bytes().to_vec());
        Image::new("mycelium/operator", vec![files.into_layer().unwrap()], &Config::default()).unwrap()
    }

    #[test]
    fn image_is_present_if_all_its_names_have_its_digest() {
        let image = tiny("one").with_alias("dev");
        let row = |tag: &str, digest: &str| {
            format!("localhost/mycelium/operator:{tag} application/vnd.oci sha256:{digest} 1 B linux/amd64 -\n")
        };
        let header = "REF TYPE DIGEST SIZE PLATFORMS LABELS\n";
        let full =
            parse_list(&format!("{header}{}{}", row(&image.tag(), &image.digest()), row("dev", &image.digest())));
        assert!(is_present(&full, &image));
        let stale =
            parse_list(&format!("{header}{}{}", row(&image.tag(), &image.digest()), row("dev", &tiny("two").digest())));
        assert!(!is_present(&stale, &image));
        assert!(!is_present(&[], &image));
    }

    #[test]
    fn missing_program_and_wheel_are_reported_with_the_fix() {
        let folder = tempfile::tempdir().unwrap();
        let workspace = Workspace { root: folder.path().to_owned(), target: folder.path().join("target") };
        let error = workspace.program("mycelium-operator").unwrap_err().to_string();
        assert!(error.contains("run `make build`"), "{error}");
        let error = workspace.wheel().unwrap_err().to_string();
        assert!(error.contains("run `make package`"), "{error}");
    }

    #[test]
    fn table_counts_shared_layers_once() {
        let text = table(&[tiny("one"), tiny("one")]);
        assert!(text.lines().last().unwrap().contains(&megabytes(tiny("one").size())), "{text}");
    }
}
