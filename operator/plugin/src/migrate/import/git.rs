//! Determines a pm2 app's git repository, from the flags or from the clone that contains the imported file.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail, ensure};
use crds::v1alpha1::SourceSpec;
use crds::v1alpha1::source::is_commit;
use percent_encoding::percent_decode_str;
use semver::{BuildMetadata, Version};
use serde_json::{Value, json};

use super::source::Place;
use super::{Args, python};

pub(super) struct Repository {
    /// The value for `spec.source`, without `secretRef`.
    pub(super) source: SourceSpec,
    /// The content of the credentials Secret, if the URL contained a login.
    pub(super) login: Option<Value>,
    pub(super) image: String,
    /// The value for `updates.versions`, if the clone is at a release tag.
    pub(super) versions: Option<String>,
    /// The user's local clone.
    pub(super) clone: Option<PathBuf>,
}

pub(super) fn revision(text: &str) -> Result<String> {
    ensure!(is_commit(text), "enter the full hash of a commit: `git rev-parse HEAD` prints it");
    Ok(text.to_lowercase())
}

/// Finds the app's repository. Returns `None` if the app runs from an image.
pub(super) fn find(args: &Args, start: &Place, directory: &Path) -> Result<Option<Repository>> {
    let branch = git(directory, &["branch", "--show-current"]);
    let of_branch = |key: &str| git(directory, &["config", &format!("branch.{}.{key}", branch.as_ref()?)]);
    let remote = of_branch("remote").unwrap_or("origin".into());
    let of_clone = git(directory, &["config", &format!("remote.{remote}.url")]);

    let (mut git_ref, mut versions) = (args.revision.clone().or(args.git_ref.clone()), None);
    let url = match (&args.git, &of_clone) {
        (Some(url), _) => url,
        (None, Some(url)) if args.image.is_empty() || git_ref.is_some() => {
            let upstream = of_branch("merge").map(|name| name.trim_start_matches("refs/heads/").to_owned());
            git_ref = git_ref.or(upstream);
            // Some updaters check out each new release tag.
            if git_ref.is_none() {
                versions = release(directory).map(|version| format!(">={version}"));
            }
            if git_ref.is_none() && versions.is_none() {
                git_ref = git(directory, &["rev-parse", "HEAD"]);
            }
            url
        }
        _ if git_ref.is_some() => bail!("{start}: this is not a git clone, so --ref and --revision need `--git URL`"),
        _ => return Ok(None),
    };
    let (repository, login) = split_login(url);
    let plain = |url: &str| url.trim_end_matches('/').trim_end_matches(".git").to_owned();
    let mut clone = None;
    if of_clone.is_some_and(|own| plain(&split_login(&own).0) == plain(&repository)) {
        clone = root(directory);
    }
    let source = SourceSpec {
        repository,
        git_ref,
        install: args.install.clone(),
        packages: args.package.clone(),
        ..SourceSpec::default()
    };
    if let Some(problem) = source.problem() {
        bail!("{start}: {problem}. --git and --ref set these fields");
    }
    let image = format!("python:3.{}", python::minor_version(clone.as_deref().unwrap_or(directory)));
    Ok(Some(Repository { source, login, image, versions, clone }))
}

/// Returns the highest version among the tags on the clone's current commit, parsed as the operator parses them.
fn release(directory: &Path) -> Option<Version> {
    let tags = git(directory, &["tag", "--points-at", "HEAD"])?;
    let versions = tags.lines().filter_map(|tag| tag.strip_prefix('v').unwrap_or(tag).parse::<Version>().ok());
    versions.max().map(|version| Version { build: BuildMetadata::EMPTY, ..version })
}

impl Repository {
    /// Takes the Python and package versions from the first of `environments` that exists, or else from the clone's
    /// virtual environment. Returns whether an environment was found.
    pub(super) fn take_versions(&mut self, environments: &[PathBuf]) -> bool {
        let Some(clone) = &self.clone else { return false };
        let usual = [".venv", "venv"].map(|name| clone.join(name));
        let Some((minor, packages)) = environments.iter().chain(&usual).find_map(|path| python::installed(path)) else {
            return false;
        };
        self.image = format!("python:3.{minor}");
        // Ignore a lock file with one entry, which `uv run` leaves in a project that only has `requirements.txt`.
        let locks = |name: &str| {
            git(clone, &["cat-file", "blob", &format!("HEAD:{name}")])
                .is_some_and(|text| text.matches("[[package]]").count() > 1)
        };
        if !locks("uv.lock") && !locks("poetry.lock") {
            self.source.initial_requirements = packages;
        }
        true
    }
}

/// Returns the top-level directory of the clone that contains `directory`.
pub(crate) fn root(directory: &Path) -> Option<PathBuf> {
    git(directory, &["rev-parse", "--show-toplevel"]).map(PathBuf::from)
}

/// Runs a git command that does not trigger hooks, and returns its output. Returns `None` if git is missing, the
/// command fails (as it does outside a clone) or the output is empty.
fn git(directory: &Path, args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).current_dir(directory).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !text.is_empty()).then_some(text)
}

/// Splits a git URL into a URL without credentials and the login, if any. SSH addresses are converted to HTTPS, because
/// git hosts serve the repository at the same path over both.
pub(crate) fn split_login(url: &str) -> (String, Option<Value>) {
    let Some((scheme, rest)) = url.split_once("://") else {
        let address = url.rsplit('@').next().and_then(|address| address.split_once(':'));
        return (address.map_or(url.into(), |(host, path)| format!("https://{host}/{path}")), None);
    };
    let (login, address) = rest.rsplit_once('@').unwrap_or(("", rest));
    if scheme == "ssh" {
        let (host, path) = address.split_once('/').unwrap_or_default();
        return (format!("https://{}/{path}", host.split(':').next().unwrap_or_default()), None);
    }
    // A token can appear without a username.
    let parts: [&str; 2] = login.split_once(':').unwrap_or(("git", login)).into();
    let [username, password] = parts.map(|part| percent_decode_str(part).decode_utf8_lossy());
    let login = (!login.is_empty()).then(|| json!({ "username": username, "password": password }));
    (format!("{scheme}://{address}"), login)
}
