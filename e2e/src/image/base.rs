//! Builds the images' base layers from Debian packages.
//!
//! The packages come from the host's Debian release, because the binaries are linked against the host's C library and
//! may not run with an older version. apt downloads the packages with the host's settings. They are unpacked rather
//! than installed: their scripts do not run, and packages that are only needed for installation are left out.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, bail};

use super::layer::{Files, Layer, MERGED, USER};
use crate::{
    command,
    layout::{Layout, keep_only, scratch_beside},
    packages,
    progress::Step,
    sha256_hex,
};

/// Version of the code below. Increase it with each change that affects the content of the layers.
const RECIPE: u32 = 2;

/// Packages that every program needs: C library, runtime library of the compiler, and root certificates for TLS.
const BASE: [&str; 4] = ["base-files", "ca-certificates", "libc6", "libgcc-s1"];

/// Python without pip and documentation.
const PYTHON: [&str; 2] = ["libpython3-stdlib", "python3-minimal"];

/// Dependencies that the packages above need for their installation, but not at run time.
///
/// Shared libraries never belong here, because the next Debian release can link Python against one of them.
const INSTALLERS: [&str; 8] =
    ["debconf", "dpkg", "gcc-12-base", "gcc-14-base", "mawk", "openssl", "readline-common", "tar"];

/// The lowest layers of the images.
pub(super) struct Bases {
    /// Base layer of all images.
    pub base: Layer,
    /// Python, on top of the base layer.
    pub python: Layer,
    /// Version of Python, as `major.minor`.
    pub python_version: String,
}

/// Reads the base layers from the cache, or creates them. Returns whether they were created.
pub(super) fn ensure(step: &Step, layout: &Layout) -> Result<(Bases, bool)> {
    let release = fs::read_to_string("/etc/os-release").context("cannot read /etc/os-release")?;
    let key = key(&release)?;
    let folder = layout.image_cache().join(format!("base-{key}"));
    let version_file = folder.join("python-version");
    let created = !version_file.exists();
    if created {
        create(step, &folder)?;
        keep_only(&layout.image_cache(), "base-", &folder)?;
    }
    let python_version = fs::read_to_string(&version_file).context("cannot read the version of Python")?;
    let base = Layer::read(&folder.join("base.tar"))?;
    let python = Layer::read(&folder.join("python.tar"))?;
    Ok((Bases { base, python, python_version }, created))
}

fn key(release: &str) -> Result<String> {
    let field = |name: &str| {
        let line = release.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        line.map(|value| value.trim_matches('"').to_owned())
    };
    let id = field("ID").unwrap_or_default();
    if packages::find("apt-get").is_none() {
        bail!("images need Debian packages, but `{id}` has no `apt-get`: use CLUSTER=kind with Docker");
    }
    let version = field("VERSION_ID").unwrap_or_default();
    Ok(sha256_hex(format!("{RECIPE} {id} {version} {} {BASE:?} {PYTHON:?} {INSTALLERS:?}", std::env::consts::ARCH))
        [..12]
        .to_owned())
}

fn create(step: &Step, folder: &Path) -> Result<()> {
    let fetched = scratch_beside(folder)?;
    fetch(step, &[&BASE[..], &PYTHON].concat(), fetched.path())?;
    unpack(step, fetched.path(), folder)
}

/// Files of further packages and their dependencies, for a layer above the base. `scratch` gets the downloads.
pub(super) fn files_of(step: &Step, packages: &[&str], scratch: &Path) -> Result<Files> {
    fetch(step, packages, scratch)?;
    let mut files = Files::default();
    // git depends on Perl only for commands that pods do not use.
    for name in downloads(scratch, |package| !BASE.contains(&package) && !package.contains("perl"))? {
        files.add_package(&fs_tarfile(&scratch.join(name))?)?;
    }
    Ok(files)
}

/// Downloads the packages with all their dependencies, including those that are installed on this machine.
fn fetch(step: &Step, packages: &[&str], folder: &Path) -> Result<()> {
    fs::create_dir_all(folder.join("partial")).with_context(|| format!("cannot create `{}`", folder.display()))?;
    let download = || {
        let mut apt = Command::new("apt-get");
        apt.env("DEBIAN_FRONTEND", "noninteractive")
            .args(["-o", "Dir::State::status=/dev/null", "-o", "Dir::State::extended_states=/dev/null"])
            .args(["-o", "APT::Install-Recommends=false", "-o", "Debug::NoLocking=1", "-o", "APT::Sandbox::User=root"])
            .args(["-o", "DPkg::Pre-Install-Pkgs::=true", "-o"])
            .arg(format!("Dir::Cache::archives={}", folder.display()))
            .args(["--yes", "--download-only", "install"])
            .args(packages);
        command::stream(&mut apt, |line| step.say(line))
    };
    if download().is_ok() {
        return Ok(());
    }
    command::stream(Command::new("apt-get").arg("update"), |line| step.say(line))
        .and_then(|()| download())
        .context("cannot download the packages of the base layers")
}

/// Sorted file names of the downloaded packages that are wanted.
fn downloads(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<String>> {
    let mut names: Vec<String> = fs::read_dir(folder)
        .context("cannot read the downloaded packages")?
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| Path::new(name).extension().is_some_and(|kind| kind == "deb") && is_wanted(package_of(name)))
        .collect();
    names.sort();
    Ok(names)
}

fn unpack(step: &Step, packages: &Path, folder: &Path) -> Result<()> {
    let names = downloads(packages, |package| !INSTALLERS.contains(&package))?;
    let mut base = skeleton();
    let mut python = Files::default();
    for name in &names {
        step.say(format!("unpacking {name}"));
        let archive = packages.join(name);
        let content = fs_tarfile(&archive)?;
        if BASE.contains(&package_of(name)) {
            base.add_package(&content)?;
        } else {
            python.add_package(&content)?;
        }
    }
    bundle_authorities(&mut base)?;
    let python_version = python
        .below("usr/bin")
        .iter()
        .find_map(|path| path.strip_prefix("usr/bin/python").filter(|rest| rest.contains('.')).map(str::to_owned))
        .context("the packages contain no Python")?;
    python.add_link("usr/bin/python", "python3");
    let python = python.without(&base);
    base.into_layer()?.write(&folder.join("base.tar"))?;
    python.into_layer()?.write(&folder.join("python.tar"))?;
    // This file comes last, because its existence shows that the other files are complete.
    crate::layout::write_file(&folder.join("python-version"), python_version.as_bytes(), 0o644)?;
    Ok(())
}

/// Files that do not come from packages: the links into `/usr`, the users, and a directory for temporary files.
fn skeleton() -> Files {
    let mut files = Files::default();
    for name in MERGED {
        files.add_folder(&format!("usr/{name}"), 0o755, 0);
        files.add_link(name, &format!("usr/{name}"));
    }
    files.add(
        "etc/passwd",
        0o644,
        format!(
            "root:x:0:0:root:/root:/sbin/nologin\nmycelium:x:{USER}:{USER}:mycelium:/home/mycelium:/sbin/nologin\n"
        )
        .into(),
    );
    files.add("etc/group", 0o644, format!("root:x:0:\nmycelium:x:{USER}:\n").into());
    files.add("etc/nsswitch.conf", 0o644, b"passwd: files\ngroup: files\nhosts: files dns\n".to_vec());
    files.add_folder("tmp", 0o1777, 0);
    files.add_folder("home/mycelium", 0o755, USER);
    files
}

/// Writes all root certificates to one file, as the installation script of ca-certificates does.
fn bundle_authorities(base: &mut Files) -> Result<()> {
    let mut bundle = Vec::new();
    for path in base.below("usr/share/ca-certificates") {
        if Path::new(&path).extension().is_some_and(|kind| kind == "crt") {
            bundle.extend(base.take(&path).unwrap_or_default());
        }
    }
    if bundle.is_empty() {
        bail!("the package `ca-certificates` contains no certificates");
    }
    base.add("etc/ssl/certs/ca-certificates.crt", 0o644, bundle);
    Ok(())
}

/// Extracts the tar archive of a Debian package.
fn fs_tarfile(package: &Path) -> Result<Vec<u8>> {
    let mut unpack = Command::new("dpkg-deb");
    unpack.arg("--fsys-tarfile").arg(package);
    let output = unpack.output().context("cannot start `dpkg-deb`")?;
    if !output.status.success() {
        bail!("cannot unpack `{}`: {}", package.display(), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(output.stdout)
}

fn package_of(file: &str) -> &str {
    file.split('_').next().unwrap_or(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_certificates_are_written_to_one_file() {
        let mut files = Files::default();
        files.add("usr/share/ca-certificates/mozilla/B.crt", 0o644, b"b\n".to_vec());
        files.add("usr/share/ca-certificates/mozilla/A.crt", 0o644, b"a\n".to_vec());
        bundle_authorities(&mut files).unwrap();
        assert_eq!(files.take("etc/ssl/certs/ca-certificates.crt").unwrap(), b"a\nb\n");
        assert!(bundle_authorities(&mut files).is_err());
    }

    #[test]
    fn each_debian_version_has_its_own_base() {
        let bookworm = key("ID=debian\nVERSION_ID=\"12\"\n").unwrap();
        assert_ne!(bookworm, key("ID=debian\nVERSION_ID=\"13\"\n").unwrap());
        assert_eq!(package_of("zlib1g_1%3a1.2.13.dfsg-1_amd64.deb"), "zlib1g");
    }
}
