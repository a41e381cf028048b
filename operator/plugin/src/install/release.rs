//! Fetches the release files, which `make dist` builds, from a web server or a directory.
//!
//! Downloads use curl, because it knows the host's proxy and certificates. `install.sh` and k3s need curl anyway.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};
use sha2::{Digest as _, Sha256};

use super::VERSION;
use crate::{host, output};

/// Returns a setting, `url` or `registry`, that `install.sh` recorded when it installed the plugin.
pub(super) fn recorded(name: &str) -> Option<String> {
    let prefix = env::current_exe().ok()?.parent()?.parent()?.to_owned();
    let text = fs::read_to_string(prefix.join("share/mycelium").join(name)).ok()?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Fetches a file of the release at `from`, and verifies its checksum.
pub(super) fn fetch(from: &str, name: &str, scratch: &Path) -> Result<PathBuf> {
    let get = |name: &str| {
        if !from.contains("://") {
            return Ok(Path::new(from).join(name));
        }
        let path = scratch.join(name);
        download(&format!("{}/{name}", from.trim_end_matches('/')), &path).map(|()| path)
    };
    let sums = fs::read_to_string(get("SHA256SUMS")?);
    let sums =
        sums.with_context(|| format!("cannot read SHA256SUMS in `{from}`: point --from at the release files"))?;
    let sum = sums.lines().find_map(|line| line.strip_suffix(name)?.strip_suffix("  "));
    let sum = sum.with_context(|| {
        format!("`{from}` does not contain {name}: point --from at the release files for version {VERSION}")
    })?;
    let path = get(name)?;
    verify(&path, sum)?;
    Ok(path)
}

pub(super) fn download(url: &str, to: &Path) -> Result<()> {
    output::note(&format!("downloading {url}"));
    let mut curl = Command::new("curl");
    curl.args(["--fail", "--silent", "--show-error", "--location", "--proto-redir", "=https", "--retry", "2"]);
    curl.args(["--connect-timeout", "30", "--speed-limit", "1000", "--speed-time", "60", "--url", url, "--output"]);
    host::run(curl.arg(to)).map(drop).with_context(|| format!("cannot download {url}, and nothing was changed"))
}

pub(super) fn verify(path: &Path, sum: &str) -> Result<()> {
    let content = fs::read(path).with_context(|| format!("cannot read `{}`", path.display()))?;
    let found = hex::encode(Sha256::digest(content));
    ensure!(
        found == sum,
        "{} has the SHA-256 sum {found} instead of {sum}: download the file again. Nothing was changed",
        path.file_name().unwrap_or_default().display()
    );
    Ok(())
}

/// Returns the plugin's CPU architecture, under the name that Go and Kubernetes use.
pub(super) fn architecture() -> &'static str {
    match env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
