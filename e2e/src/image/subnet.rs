//! Stand-ins for a subnet owner's images. They contain the validator and miner from `e2e/subnet`, and no Mycelium code.
//!
//! Their SDK encrypts weight commits for the development chain, so these images are not part of a release.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result};
use clap::ValueEnum;

use super::{
    Config, Image, Workspace, base,
    layer::{Files, Layer},
    path_variable,
};
use crate::{
    command,
    layout::{Layout, keep_only, scratch_beside},
    packages,
    progress::Step,
    sha256_hex,
};

/// Directory of the programs.
const PROGRAMS: &str = "/opt/subnet";
/// Directory that replaces the package index, because the cluster has no internet.
const WHEELS: &str = "/opt/wheels";

/// An image with the template subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SubnetImage {
    /// Python with bittensor 10.
    #[value(name = "bittensor-10")]
    Bittensor10,
    /// Python with bittensor 11.
    #[value(name = "bittensor-11")]
    Bittensor11,
    /// Python with git and venv, like the official image `python`. pip finds bittensor 11 and uv without the internet.
    Python,
    /// Debian's Redis with a shell, as the database beside a validator.
    Redis,
    /// Debian's Postgres with a shell. A pod must name its command.
    Postgres,
}

impl SubnetImage {
    /// Name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bittensor10 => "bittensor-10",
            Self::Bittensor11 => "bittensor-11",
            Self::Python => "python",
            Self::Redis => "redis",
            Self::Postgres => "postgres",
        }
    }

    /// Creates the image. It runs the validator or Redis, and runs as root like most images of subnets.
    pub fn create(self, step: &Step, layout: &Layout, workspace: &Workspace) -> Result<Image> {
        let (bases, _) = base::ensure(step, layout)?;
        if matches!(self, Self::Redis | Self::Postgres) {
            return self.database(step, layout, bases.base);
        }
        let mut env = vec![path_variable(), ("PYTHONUNBUFFERED".to_owned(), "1".to_owned())];
        // Binary wheels expect the C++ library on the system.
        let mut debian = vec!["libstdc++6"];
        if self == Self::Python {
            debian.extend(["coreutils", "dash", "git", "gzip", "python3-venv", "tar"]);
            env.extend([("PIP_NO_INDEX".to_owned(), "1".to_owned()), ("PIP_FIND_LINKS".to_owned(), WHEELS.to_owned())]);
        }
        let (version, folder) = if self == Self::Bittensor10 { (10, "") } else { (11, "/v11") };
        let requirements = format!("e2e/conformance/environments/requirements-bittensor-{version}.txt");
        let requirements = workspace.root.join(requirements);
        let pins = fs::read(&requirements).with_context(|| format!("cannot read `{}`", requirements.display()))?;

        let system = self.cached(layout, "debian", format!("{} {debian:?}", bases.base.digest), |scratch| {
            base::files_of(step, &debian, scratch)
        })?;
        let beacon = workspace.root.join("e2e/beacon.py");
        let script = fs::read(&beacon).with_context(|| format!("cannot read `{}`", beacon.display()))?;
        let key = [bases.python_version.as_bytes(), &pins, &script].concat();
        let libraries = self.cached(layout, "pip", key, |scratch| {
            step.say(format!("installing bittensor {version}"));
            self.pip(layout, &requirements, &beacon, scratch)
        })?;
        let mut programs = Files::default();
        programs.add_tree(&workspace.root.join("e2e/subnet"), PROGRAMS)?;

        let config = Config {
            arguments: vec!["python3".to_owned(), "validator.py".to_owned()],
            env,
            user: "0:0".to_owned(),
            folder: format!("{PROGRAMS}{folder}"),
            ..Config::default()
        };
        let mut layers = vec![bases.base, bases.python, system, libraries, programs.into_layer()?];
        if self == Self::Python {
            layers.push(self.uv(layout, workspace)?);
        }
        Ok(Image::new(&format!("mycelium/{}", self.name()), layers, &config)?.with_alias("dev"))
    }

    /// The wheel that the installer of `spec.source` asks the package index for.
    fn uv(self, layout: &Layout, workspace: &Workspace) -> Result<Layer> {
        let pins = fs::read_to_string(workspace.root.join(".ci/requirements.txt"))?;
        let pin = pins.lines().find(|line| line.starts_with("uv==")).context(".ci/requirements.txt has no uv")?;
        self.cached(layout, "uv", pin, |scratch| {
            command::run(
                Command::new(layout.python()?).args(["-m", "pip", "download", "--quiet", pin, "--dest"]).arg(scratch),
            )?;
            let mut files = Files::default();
            files.add_tree(scratch, WHEELS)?;
            Ok(files)
        })
    }

    fn database(self, step: &Step, layout: &Layout, base: Layer) -> Result<Image> {
        // The package `redis-server` adds only a link to this program, and depends on the tools of an init system.
        let (package, program) =
            if self == Self::Redis { ("redis-tools", "redis-server") } else { ("postgresql", "sh") };
        let debian = ["coreutils", "dash", package];
        let system = self.cached(layout, "debian", format!("{} {debian:?}", base.digest), |scratch| {
            let mut files = base::files_of(step, &debian, scratch)?;
            if self == Self::Redis {
                files.add_link("/usr/bin/redis-server", "redis-check-rdb");
            }
            Ok(files)
        })?;
        let config = Config {
            arguments: vec![program.to_owned()],
            env: vec![path_variable()],
            user: "0:0".to_owned(),
            folder: "/data".to_owned(),
            ..Config::default()
        };
        Ok(Image::new(&format!("mycelium/{}", self.name()), vec![base, system], &config)?.with_alias("dev"))
    }

    /// Installs the requirements, or downloads them for a later installation in a pod.
    fn pip(self, layout: &Layout, requirements: &Path, beacon: &Path, scratch: &Path) -> Result<Files> {
        // The image has the Python of this machine's Debian. It decides which pins apply, and which bytecode is valid.
        let python = packages::find("/usr/bin/python3").context("Debian's Python is missing: run `make up` first")?;
        let (action, destination) = match self {
            Self::Python => (["download", "--dest"], WHEELS),
            _ => (["install", "--target"], "/usr/lib/python3/dist-packages"),
        };
        let mut pip = Command::new(layout.python()?);
        pip.args(["-m", "pip", "--python"]).arg(python).args(action).arg(scratch);
        pip.args(["--quiet", "--disable-pip-version-check", "--no-input", "--only-binary=:all:", "--requirement"]);
        // With this variable, bytecode stays valid although the files of a layer lose their times.
        command::run(pip.arg(requirements).env("SOURCE_DATE_EPOCH", "0"))
            .with_context(|| format!("cannot get the packages of `{}`", requirements.display()))?;
        command::run(Command::new(layout.python()?).arg(beacon).arg(scratch))?;
        let mut files = Files::default();
        files.add_tree_with_bytecode(scratch, destination)?;
        Ok(files)
    }

    /// Reads a layer from the cache, or creates it. `create` gets a directory that is removed afterwards.
    fn cached(
        self,
        layout: &Layout,
        part: &str,
        key: impl AsRef<[u8]>,
        create: impl FnOnce(&Path) -> Result<Files>,
    ) -> Result<Layer> {
        let prefix = format!("subnet-{}-{part}-", self.name());
        let path = layout.image_cache().join(format!("{prefix}{}.tar", &sha256_hex(key)[..16]));
        if path.exists() {
            return Layer::read(&path);
        }
        let scratch = scratch_beside(&path)?;
        let layer = create(scratch.path())?.into_layer()?;
        layer.write(&path)?;
        keep_only(&layout.image_cache(), &prefix, &path)?;
        Ok(layer)
    }
}
