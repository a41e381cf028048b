//! Installs Kubernetes, Helm and Go from conda-forge, and compiles etcd, CoreDNS and the network policy controller.
//!
//! Each set of binaries is stored in a directory that is named after a hash of all its inputs. An existing directory is
//! therefore always up to date, and an upgrade creates a new directory.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fmt::Write as _,
    fs,
    io::ErrorKind,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use crate::{
    command,
    layout::{Layout, keep_only},
    progress::Step,
    sha256_hex,
};

/// Go packages to compile.
const TARGETS: [&str; 3] = ["./etcd", "./coredns", "./policies"];

/// Heap growth in percent before the compiler collects garbage, instead of 100. Compiling a package is short, so the
/// time for garbage collection matters more than the memory.
const COMPILER_GC_PERCENT: &str = "300";

/// A set of built programs.
#[derive(Clone, Debug)]
pub struct Programs {
    folder: PathBuf,
}

impl Programs {
    /// The set that the last `up` selected. It works without the sources.
    pub fn chosen(layout: &Layout) -> Result<Self> {
        // Only drafts have an extension, and `ensure` keeps one complete set.
        let mut folders = fs::read_dir(layout.programs()).into_iter().flatten().flatten().map(|entry| entry.path());
        let folder = folders.find(|folder| folder.extension().is_none() && folder.join("bin").is_dir());
        let folder =
            folder.with_context(|| format!("`{}` is empty: run `make up` first", layout.programs().display()))?;
        Ok(Self { folder })
    }

    /// Path of a program.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join("bin").join(name)
    }
}

/// Installs and compiles what `sources` names unless it exists, and updates the links to `kubectl` and `helm`.
pub fn ensure(step: &Step, layout: &Layout, sources: &Path) -> Result<Programs> {
    let path = sources.join("packages.txt");
    let packages = fs::read_to_string(&path).with_context(|| format!("cannot read `{}`", path.display()))?;
    let packages: Vec<&str> = packages.lines().collect();
    let key = key(sources)?;
    let programs = Programs { folder: layout.programs().join(&key) };
    if programs.folder.exists() {
        step.unchanged(packages.join(", "));
    } else {
        step.say("installing packages");
        let draft = programs.folder.with_extension(format!("draft-{}", std::process::id()));
        let finished = install(layout, sources, &packages, &draft).and_then(|()| {
            compile(step, sources, &draft.join("bin"))?;
            fs::rename(&draft, &programs.folder)
                .with_context(|| format!("cannot create `{}`", programs.folder.display()))
        });
        if finished.is_err() {
            let _ = fs::remove_dir_all(&draft);
        }
        finished?;
        // Processes of an older set are restarted later in this run.
        keep_only(&layout.programs(), "", &programs.folder)?;
        step.changed(packages.join(", "));
    }
    for name in ["kubectl", "helm"] {
        point(&layout.bin().join(name), &programs.path(name))?;
    }
    Ok(programs)
}

/// Installs packages of conda-forge, with the Python environment of the build.
fn install(layout: &Layout, sources: &Path, packages: &[&str], folder: &Path) -> Result<()> {
    let script = sources.with_file_name("conda.py");
    command::run(Command::new(layout.python()?).arg(script).arg(folder).args(packages)).map(drop)
}

/// The Go in the directory `bin`.
fn go(bin: &Path, sources: &Path) -> Command {
    let mut command = Command::new(bin.join("go"));
    command
        .current_dir(sources)
        .env("CGO_ENABLED", "0")
        // Use the toolchain that `go.mod` names, and ignore the settings of other projects.
        .env_remove("GOROOT")
        .env("GOTOOLCHAIN", "auto")
        .env("GOFLAGS", "-mod=readonly")
        .env("GOWORK", "off");
    command
}

fn compile(step: &Step, sources: &Path, folder: &Path) -> Result<()> {
    step.say("downloading modules");
    let mut packages = BTreeSet::new();
    command::stream(go(folder, sources).args(["list", "-deps"]).args(TARGETS), |line| {
        if line.starts_with("go: ") {
            step.say(line.trim_start_matches("go: "));
        } else {
            packages.insert(line.to_owned());
        }
    })?;
    let mut compile = go(folder, sources);
    compile.env("GOGC", COMPILER_GC_PERCENT).args(["build", "-v", "-trimpath", "-ldflags=-s -w", "-o"]);
    let mut compiled = 0;
    command::stream(compile.arg(folder).args(TARGETS), |line| {
        if packages.contains(line) {
            compiled += 1;
            step.say(format!("compiled {compiled} of at most {} packages: {line}", packages.len()));
        }
    })
}

/// Hash of everything that determines the programs: the list of packages, and the sources, which name the toolchain.
fn key(sources: &Path) -> Result<String> {
    let mut text = format!("{TARGETS:?}\n");
    let mut files = Vec::new();
    collect(sources, &mut files)?;
    for file in files {
        let content = fs::read(&file).with_context(|| format!("cannot read `{}`", file.display()))?;
        let name = file.strip_prefix(sources).unwrap_or(&file);
        let _ = writeln!(text, "{} {}", name.display(), sha256_hex(content));
    }
    Ok(sha256_hex(text)[..16].to_owned())
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    let entries = fs::read_dir(folder).with_context(|| format!("cannot read `{}`", folder.display()))?;
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        if path.is_dir() {
            collect(&path, files)?;
        } else if matches!(path.extension().and_then(OsStr::to_str), Some("go" | "mod" | "sum" | "txt")) {
            files.push(path);
        }
    }
    Ok(())
}

/// Creates or updates the link from `name` to `target`.
pub(crate) fn point(name: &Path, target: &Path) -> Result<()> {
    if fs::read_link(name).is_ok_and(|present| present == target) {
        return Ok(());
    }
    let folder = name.parent().context("the link has no parent directory")?;
    fs::create_dir_all(folder).with_context(|| format!("cannot create `{}`", folder.display()))?;
    match fs::remove_file(name) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => symlink(target, name),
    }
    .with_context(|| format!("cannot create the link `{}`", name.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_depends_on_sources_and_toolchain_only() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("coredns")).unwrap();
        fs::write(folder.path().join("coredns/main.go"), "package main").unwrap();
        let first = key(folder.path()).unwrap();
        fs::write(folder.path().join("README"), "not a source").unwrap();
        assert_eq!(key(folder.path()).unwrap(), first);
        fs::write(folder.path().join("packages.txt"), "go-nocgo=1.27.0").unwrap();
        let second = key(folder.path()).unwrap();
        assert_ne!(second, first);
        fs::write(folder.path().join("coredns/main.go"), "package main // changed").unwrap();
        assert_ne!(key(folder.path()).unwrap(), second);
    }
}
