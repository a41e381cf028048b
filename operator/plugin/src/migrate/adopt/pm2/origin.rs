//! Determines where a package was installed from, in the format of `source.initialRequirements`.

use std::path::{Path, PathBuf};

use crds::v1alpha1::source::MAX_REQUIREMENT_LENGTH;
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use super::git;
use crate::migrate::import::{clone_of, split_login};

/// An installed package, as reported by `packages.py`.
#[derive(Default, Deserialize)]
pub(super) struct Package {
    pub(super) name: String,
    pub(super) version: String,
    /// The URL or directory that the package was installed from, or `None` for a package index.
    origin: Option<String>,
    commit: Option<String>,
    subdirectory: Option<String>,
}

/// Where the pod can install a package from.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Index,
    /// Installing the subnet's repository provides the package.
    Repository,
    /// The package is installed from `./PATH` in the subnet's repository, or from a URL.
    Direct(String),
    Unreachable,
}

impl Package {
    /// Returns where the pod can install this package from. `clone` is the subnet's git clone.
    pub(super) fn origin(&self, clone: &Path) -> Origin {
        let Some(url) = self.origin.as_deref() else { return Origin::Index };
        let path = PathBuf::from(&*percent_decode_str(url.trim_start_matches("file://")).decode_utf8_lossy());
        let subdirectory = self.subdirectory.as_deref().unwrap_or_default();
        let source = match (path.canonicalize(), &self.commit) {
            (Ok(path), _) if path == clone || path == clone.join("src") => return Origin::Repository,
            (Ok(path), _) => of_path(&path, clone),
            // Conda records its build directory as the origin, but the index has the same release.
            (Err(_), _) if path.has_root() && !path.starts_with(clone) => return Origin::Index,
            (Err(_), Some(commit)) => Some(of_git(url, commit, subdirectory)),
            (Err(_), None) => Some(url.into()),
        };
        if let Some(source) = source
            && is_valid(&source)
            && self.name.len() + source.len() < MAX_REQUIREMENT_LENGTH
        {
            return Origin::Direct(source);
        }

        let is_named_in_repository =
            git(clone, &["grep", "-qF", "-e", url.trim_end_matches(".git"), "--", ":!*.md"]).is_ok();
        if is_named_in_repository { Origin::Repository } else { Origin::Unreachable }
    }
}

/// Returns the requirement source for a path that is tracked in the subnet's repository, or is in an unmodified clone
/// of another repository.
fn of_path(path: &Path, clone: &Path) -> Option<String> {
    // `setup.py develop` only records the modules' directory, so the project may be one level up.
    let is_project =
        |path: &&Path| path.is_file() || ["pyproject.toml", "setup.py"].iter().any(|file| path.join(file).exists());
    let path = path.ancestors().take(2).find(is_project)?;

    if let Ok(relative) = path.strip_prefix(clone) {
        let tracked = git(clone, &["ls-files", "--recurse-submodules", "--", path.to_str()?]).ok()?;
        if !tracked.is_empty() {
            return Some(format!("./{}", relative.to_str()?));
        }
    }

    let other = clone_of(path)?;
    if other == clone {
        return None;
    }
    // This fails if the other clone has uncommitted changes.
    git(&other, &["diff", "--quiet", "HEAD"]).ok()?;
    let url = git(&other, &["config", "remote.origin.url"]).ok()?;
    let commit = git(&other, &["rev-parse", "HEAD"]).ok()?;
    Some(of_git(&url, &commit, path.strip_prefix(&other).ok()?.to_str()?))
}

/// Formats a git requirement. Strips credentials from the URL, because they must never appear in the spec.
fn of_git(url: &str, commit: &str, subdirectory: &str) -> String {
    let fragment = if subdirectory.is_empty() { "" } else { "#subdirectory=" };
    format!("git+{}@{commit}{fragment}{subdirectory}", split_login(url).0)
}

/// Returns whether the CRD accepts this requirement source.
fn is_valid(source: &str) -> bool {
    let has_only = |text: &str, signs: &str| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
    };
    let rest = match source.trim_start_matches("git+").split_once("://") {
        Some(("http" | "https", rest)) => rest,
        None if source.starts_with("./") => source,
        _ => return false,
    };
    rest.split_once('/').is_some_and(|(host, path)| has_only(host, ".:-") && has_only(path, "._+~%/@#=-"))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn paths_and_git_urls_keep_their_source_and_nothing_is_dropped_in_silence() {
        let home = tempfile::tempdir().unwrap();
        let script = "for name in subnet other; do (mkdir -p $name/lib; cd $name; touch lib/setup.py; git init -q; git add .
              git -c user.name=a -c user.email=a@git.example commit -qm a; git remote add origin git@git.example:$name.git)
            done; mkdir subnet/untracked; touch subnet/untracked/setup.py";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&home).status().unwrap().success());
        let home = home.path().canonicalize().unwrap();
        let head = git(&home.join("other"), &["rev-parse", "HEAD"]).unwrap();
        let direct = |source: &str| Origin::Direct(source.into());
        for (url, commit, expected) in [
            ("file://HOME/subnet", None, Origin::Repository),
            ("file://HOME/subnet/lib", None, direct("./lib")),
            ("file://HOME/subnet/untracked", None, Origin::Unreachable),
            (
                "file://HOME/other/lib",
                None,
                direct(&format!("git+https://git.example/other.git@{head}#subdirectory=lib")),
            ),
            ("https://user:token@git.example/a.git", Some("0a"), direct("git+https://git.example/a.git@0a")),
            ("https://files.example/a.whl", None, direct("https://files.example/a.whl")),
            ("https://files.example/a.whl?token=1", None, Origin::Unreachable),
            ("file:///conda/build/a", None, Origin::Index),
        ] {
            let origin = Some(url.replace("HOME", home.to_str().unwrap()));
            let package = Package { origin, commit: commit.map(Into::into), ..Package::default() };
            assert_eq!(package.origin(&home.join("subnet")), expected, "{url}");
        }
    }
}
