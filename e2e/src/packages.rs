//! Finds the programs that a local cluster needs, and installs their Debian packages.

use std::{env, fs, path::PathBuf, process::Command};

use anyhow::{Context as _, Result, bail};

use crate::{command, layout::Layout, progress::Step};

/// A required program and its Debian package. `version` contains the flag that prints the version, and the minimum.
struct Need {
    program: &'static str,
    package: &'static str,
    version: Option<(&'static str, (u32, u32))>,
}

const NEEDS: [Need; 12] = [
    Need { program: "containerd", package: "containerd", version: Some(("--version", (1, 6))) },
    Need { program: "ctr", package: "containerd", version: None },
    Need { program: "containerd-shim-runc-v2", package: "containerd", version: None },
    Need { program: "runc", package: "runc", version: Some(("--version", (1, 1))) },
    Need { program: "/usr/lib/cni/bridge", package: "containernetworking-plugins", version: None },
    Need { program: "/usr/lib/cni/portmap", package: "containernetworking-plugins", version: None },
    Need { program: "iptables", package: "iptables", version: Some(("--version", (1, 8))) },
    Need { program: "ipset", package: "ipset", version: None },
    Need { program: "catatonit", package: "catatonit", version: None },
    Need { program: "ip", package: "iproute2", version: None },
    // Images contain Debian's Python, and this interpreter selects their packages.
    Need { program: "/usr/bin/python3", package: "python3", version: None },
    Need { program: "diff", package: "diffutils", version: None },
];

/// Debian packages that are required but not installed.
pub fn missing() -> Vec<&'static str> {
    let mut packages: Vec<_> =
        NEEDS.iter().filter(|need| find(need.program).is_none()).map(|need| need.package).collect();
    packages.dedup();
    packages
}

/// Installs the missing packages and checks the versions of the programs.
///
/// # Errors
/// A package cannot be installed, or a program is too old.
pub fn ensure(step: &Step) -> Result<()> {
    let packages = missing();
    if packages.is_empty() {
        step.unchanged("already installed");
    } else {
        install(&packages, |line| step.say(line))?;
        step.changed(format!("installed {}", packages.join(", ")));
    }
    for need in &NEEDS {
        check_version(need)?;
    }
    Ok(())
}

/// Searches PATH for a program, and also the system directories such as `/usr/sbin`, which are not in every PATH.
pub fn find(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = env::split_paths(&path).chain(["/usr/sbin", "/usr/bin", "/sbin", "/bin"].map(PathBuf::from));
    find_in(program, folders)
}

fn find_in(program: &str, folders: impl Iterator<Item = PathBuf>) -> Option<PathBuf> {
    which::which_in(program, env::join_paths(folders).ok(), "/").ok()
}

/// Programs that moved to a package of their own in Debian 13, with that package.
const MOVED_PROGRAMS: [(&str, &str); 2] = [("promtool", "promtool"), ("docker", "docker-cli")];

/// Path of Helm for tests: the one in `HELM`, the pinned one that the Makefile has installed, or the one in PATH.
///
/// # Errors
/// Helm is not installed.
pub fn helm() -> Result<PathBuf> {
    if let Some(helm) = env::var_os("HELM") {
        return Ok(helm.into());
    }
    let pinned = Layout::new(env::var_os("MYCELIUM_HOME").map(PathBuf::from))?.home().join("test-tools/helm");
    if pinned.exists() {
        return Ok(pinned);
    }
    find("helm").context("this test needs Helm, which is not in PATH: run `make test-tools` to install it")
}

/// Path of a program that a test starts. Its Debian package is unpacked in the cache, and nothing is installed on the machine.
/// Other systems must have the program in PATH.
///
/// # Errors
/// The package cannot be downloaded, or the program is missing.
pub fn unpacked(program: &str, package: &str) -> Result<PathBuf> {
    if find("apt-get").is_none() {
        return find(program).with_context(|| format!("`{program}` is not in PATH: install {package}"));
    }
    let mut packages = vec![package];
    if let Some((_, own_package)) = MOVED_PROGRAMS.iter().find(|(moved, _)| *moved == program) {
        packages.push(own_package);
    }
    for package in &packages {
        let folder = unpack(package)?;
        if let Some(path) = find_in(program, [folder.join("usr/bin"), folder.join("usr/sbin")].into_iter()) {
            return Ok(path);
        }
    }
    bail!("`{program}` is not in the Debian package {}", packages.join(" or "))
}

/// Downloads and unpacks a Debian package unless it is in the cache, and returns its directory.
fn unpack(package: &str) -> Result<PathBuf> {
    let cache = Layout::new(env::var_os("MYCELIUM_HOME").map(PathBuf::from))?.unpacked();
    fs::create_dir_all(cache.join("lists/partial")).with_context(|| format!("cannot create `{}`", cache.display()))?;
    // Tests run at the same time, in different processes.
    let lock = fs::File::create(cache.join("lock"))?;
    lock.lock()?;
    let folder = cache.join(package);
    if !folder.exists() {
        // With package lists of its own, apt needs no root.
        let script = r#"apt() { apt-get -o Dir::State::lists="$PWD/lists" -o Dir::Cache="$PWD" -o APT::Sandbox::User="$(id -un)" "$@"; }
            apt update && apt download "$1" && dpkg-deb --extract "$1"_*.deb "$1.draft" && rm "$1"_*.deb && mv "$1.draft" "$1""#;
        command::run(Command::new("sh").args(["-c", script, "-", package]).current_dir(&cache))
            .with_context(|| format!("cannot download the Debian package {package}"))?;
    }
    Ok(folder)
}

fn install(packages: &[&str], mut report: impl FnMut(&str)) -> Result<()> {
    let install = |report: &mut dyn FnMut(&str)| {
        let mut apt = Command::new("apt-get");
        apt.args(["install", "--yes", "--no-install-recommends"]).args(packages);
        // The packages must not start their services: the cluster starts its own processes.
        apt.env("DEBIAN_FRONTEND", "noninteractive").env("RUNLEVEL", "1");
        command::stream(&mut apt, report)
    };
    if install(&mut report).is_ok() {
        return Ok(());
    }
    // The package lists may be missing or outdated.
    command::stream(Command::new("apt-get").arg("update"), &mut report)
        .and_then(|()| install(&mut report))
        .with_context(|| {
            format!("cannot install {}: install the packages with apt-get, then try again", packages.join(", "))
        })
}

fn check_version(need: &Need) -> Result<()> {
    let Some((flag, minimum)) = need.version else { return Ok(()) };
    let text = command::run(Command::new(need.program).arg(flag))?;
    match first_version(&text) {
        Some(version) if version < minimum => bail!(
            "{} {}.{} is too old: the minimum is {}.{}. Install the package `{}` of a newer Debian version",
            need.program,
            version.0,
            version.1,
            minimum.0,
            minimum.1,
            need.package
        ),
        _ => Ok(()),
    }
}

/// Finds the first version in a text and returns its major and minor number.
fn first_version(text: &str) -> Option<(u32, u32)> {
    text.split(|sign: char| !(sign.is_ascii_digit() || sign == '.')).find_map(|word| {
        let mut numbers = word.split('.');
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_found_in_the_output_of_programs() {
        assert_eq!(
            first_version("containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+b1"),
            Some((1, 6))
        );
        assert_eq!(first_version("runc version 1.1.5+ds1\ncommit: x"), Some((1, 1)));
        assert_eq!(first_version("iptables v1.8.9 (nf_tables)"), Some((1, 8)));
        assert_eq!(first_version("no number"), None);
    }

    #[test]
    fn files_that_are_not_executable_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("tool"), "").unwrap();
        assert_eq!(find_in("tool", [folder.path().to_owned()].into_iter()), None);
        assert!(find("sh").is_some());
    }
}
