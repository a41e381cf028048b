//! Settings for running a validator or miner from a git repository.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Path of the git checkout of `spec.source` in the user's containers.
pub const WORK_TREE: &str = "/code/subnet";
/// Persistent home directory of the containers that run `spec.source`.
pub const HOME: &str = "/code/home";
/// Directory of the installer, which also starts the commands of the containers that run `spec.source`.
pub const INSTALLER_DIR: &str = "/var/run/mycelium-installer";
/// Name of the init container that fetches the git commit.
pub const FETCH: &str = "mycelium-fetch";
/// Name of the init container that installs the git commit.
pub const INSTALL: &str = "mycelium-install";
/// Maximum number of entries in `source.initialRequirements`.
pub const MAX_REQUIREMENTS: usize = 1000;
/// Maximum length of an entry in `source.initialRequirements`.
pub const MAX_REQUIREMENT_LENGTH: usize = 400;

/// Run your program from a git repository. Each commit is installed once, on the volume of `state`. The containers in
/// `sidecar.containers` run their `command` in the work tree `/code/subnet`, with its virtual environment. They need one image with
/// git and Python 3.9 or newer, such as `python:3.12`.
///
/// Example: `{repository: "https://git.example/owner/subnet.git"}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceSpec {
    /// Repository URL, without credentials. Must start with `https://` or `http://`. `git://` is allowed only if `ref`
    /// is a commit hash.
    #[schemars(length(min = 1, max = 512))]
    pub repository: String,
    /// Branch, tag or commit hash to run. The hash can be short if the commit is in the history. If `updates` is set,
    /// the pod tracks a branch or tag. Otherwise the ref is only resolved once, and the pod stays on its last working
    /// commit. Default: the default branch.
    #[serde(rename = "ref", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 200))]
    pub git_ref: Option<String>,
    /// Full hash of the commit for the first pod to run, instead of the latest commit on `ref`. It is installed with
    /// the exact versions in `initialRequirements`, and later commits do not remove packages missing from their lock
    /// file. `adopt` sets this field to your clone's commit until the migration succeeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9a-f]{40}|[0-9a-f]{64})$"))]
    pub initial_commit: Option<String>,
    /// Shell commands that install a commit into the virtual environment. Default: install from `uv.lock` or
    /// `poetry.lock` if present, otherwise install `requirements.txt` and the project itself.
    ///
    /// Example: `uv pip install -r requirements/validator.txt`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 8192))]
    pub install: Option<String>,
    /// Up to 1000 Python packages to preinstall in a new virtual environment. Their versions change only if a commit
    /// requires it, and they remain installed even if its lock file omits them. `import` fills in this list from your
    /// existing environment. For a package that is not on an index, use `NAME@./PATH` (relative to the repository) or
    /// `NAME@URL`.
    ///
    /// Example: `["numpy==2.0.2", "protocol@./lib"]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_REQUIREMENTS), inner(length(max = MAX_REQUIREMENT_LENGTH), regex(pattern = r"^[A-Za-z0-9][A-Za-z0-9._-]*(==[A-Za-z0-9._+!-]+|@(\.|(git\+)?https?://[A-Za-z0-9.:-]+)/[A-Za-z0-9._+~%/@#=-]+)$")))]
    pub initial_requirements: Vec<String>,
    /// Up to 64 Debian packages needed to install or run the code. The containers must run as root.
    ///
    /// Example: `[ffmpeg]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 128), regex(pattern = r"^[a-z0-9][a-z0-9+.-]*[a-z0-9+]$")))]
    pub packages: Vec<String>,
    /// Secret with `username` and `password` keys for a private repository. The credentials are not exposed to the
    /// install commands or the subnet's code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<SourceSecretRef>,
}

/// The Secret with the login for a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SourceSecretRef {
    /// Name of a Secret in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

impl SourceSpec {
    /// The name under which the history records this source's commits, as `git+URL:REF`.
    pub fn template(&self) -> String {
        format!("git+{}:{}", self.repository, self.git_ref.as_deref().unwrap_or("HEAD"))
    }

    /// The commit, if `ref` is a full hash.
    pub fn commit(&self) -> Option<String> {
        self.git_ref.as_deref().filter(|text| is_commit(text)).map(str::to_lowercase)
    }

    /// Why the repository or the ref cannot be used. The API server would repeat a URL with a password in its error.
    pub fn problem(&self) -> Option<String> {
        const FORM: &str = "use the form https://git.example/owner/subnet.git";
        let url = &self.repository;
        if url.contains(['@', '?']) {
            return Some(format!("source.repository has a login or a query: {FORM}, and source.secretRef for a login"));
        }
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let has_path = rest.split_once('/').is_some_and(|(host, path)| !host.is_empty() && !path.is_empty());
        let is_known = matches!(scheme, "https" | "http") || (scheme == "git" && self.commit().is_some());
        if !is_known || !has_path || url.contains(|sign: char| sign == '#' || !sign.is_ascii_graphic()) {
            return Some(format!("source.repository: `{url}` is not supported: {FORM}"));
        }
        let name = self.git_ref.as_ref().filter(|name| !is_ref_name(name))?;
        Some(format!("source.ref: `{name}` is not supported: name a branch or a tag without `@`, or a full hash"))
    }
}

/// Whether a text is the full hash of a commit.
pub fn is_commit(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns whether `name` is the full hash `commit`, or its first seven or more digits.
pub fn abbreviates(name: &str, commit: &str) -> bool {
    name.len() >= 7 && is_commit(commit) && commit.starts_with(&name.to_lowercase())
}

/// Whether a text can be the name of a branch or tag. The status writes a commit as `URL:NAME@HASH`, so it has no `@`.
pub fn is_ref_name(text: &str) -> bool {
    let is_forbidden = |sign: char| sign.is_whitespace() || sign.is_control() || "@:~^?*[\\".contains(sign);
    (1..=200).contains(&text.len()) && !text.contains(is_forbidden)
}
