//! Records that another process has stopped this signer, as detected by [`super::chain_watch`].
//!
//! A lease only binds the processes that request it, which a copy of the key in another cluster does not do. With
//! `--strict-lease`, an extrinsic from such a process stops the sidecar until an administrator acknowledges it. The
//! finding is stored in `signer.json`, so that it survives a restart. Without that flag, the sidecar only pauses (see
//! [`super::pause`]), and turns a stored finding into a pause.
//!
//! The file has version 1, which is written without a version number. Later versions have a `version` field.

mod legacy;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sidecar_util::{check_version, write_durably};

/// The newest version of `signer.json` that this release can read.
const VERSION: u32 = 1;

/// An extrinsic that this process did not submit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "another process signs with this hotkey on this subnet, last seen in block {block}: stop that process, then run \
     `mycelium-sidecar signer acknowledge`"
)]
pub struct ForeignSignature {
    pub(crate) block: u64,
}

#[derive(Deserialize)]
struct Stored {
    /// The signing account and the chain's genesis hash.
    subject: String,
    finding: Option<ForeignSignature>,
}

/// Stores the newest unacknowledged signature that another process made with this account.
pub(crate) struct ForeignState {
    path: PathBuf,
    subject: String,
    finding: Option<ForeignSignature>,
}

impl ForeignState {
    /// Loads the state from `path`, if the file exists. Ignores a file that was written for a different `subject`
    /// (account and chain).
    ///
    /// # Errors
    /// The file is unreadable, damaged, or of a newer version.
    pub(crate) fn open(path: PathBuf, subject: String) -> anyhow::Result<Self> {
        let is_own = |stored: &Stored| legacy::without_netuid(&stored.subject) == subject;
        let finding = read(&path)?.filter(is_own).and_then(|stored| stored.finding);
        Ok(Self { path, subject, finding })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn finding(&self) -> Option<ForeignSignature> {
        self.finding
    }

    /// Stores or clears the detected foreign signature. The change takes effect even if the file cannot be written.
    pub(crate) fn set(&mut self, finding: Option<ForeignSignature>) -> std::io::Result<()> {
        self.finding = finding;
        let stored = json!({ "subject": self.subject, "finding": finding });
        if let Some(directory) = self.path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        write_durably(&self.path, &[stored.to_string().as_bytes()])
    }
}

fn read(path: &Path) -> anyhow::Result<Option<Stored>> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.with_context(|| format!("cannot read the signer state `{}`", path.display()))?,
    };
    check_version(path, &bytes, "version", VERSION)?;
    serde_json::from_slice(&bytes).map(Some).map_err(|error| {
        anyhow::anyhow!(
            "signer state `{}` is damaged ({error}): ensure that no other sidecar uses this hotkey, then delete the file",
            path.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = include_str!("../../../e2e/compatibility/77bb755/data/signer/signer.json");
    const SUBJECT: &str = "5CcyqxXnJucaCnQQvvUg5EPzj1uoNAxACZvzArHw5aVDvgNH ";

    fn open(content: &str, subject: &str) -> anyhow::Result<Option<u64>> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("signer.json");
        std::fs::write(&path, content)?;
        let opened = ForeignState::open(path.clone(), subject.to_owned());
        assert_eq!(std::fs::read_to_string(path)?, content);
        Ok(opened?.finding().map(|finding| finding.block))
    }

    #[test]
    fn stop_of_an_earlier_release_is_read() {
        assert_eq!(open(SAMPLE, SUBJECT).unwrap(), None);
        let stopped =
            SAMPLE.replace(r#""finding":null"#, r#""finding":{"trace":"nonce","block":50,"found":9,"known":6}"#);
        assert_eq!(open(&stopped, SUBJECT).unwrap(), Some(50));
        let of_f280815 = r#"{"subject":"a ","nonce":3,"finding":{"block":9,"found":4,"known":3},"epoch":1}"#;
        assert_eq!(open(of_f280815, "a ").unwrap(), Some(9));
        assert_eq!(open(of_f280815, "b ").unwrap(), None);
    }

    #[test]
    fn finding_and_acknowledgement_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let open = || ForeignState::open(directory.path().join("signer/signer.json"), "a ".to_owned()).unwrap();
        for finding in [Some(ForeignSignature { block: 7 }), None] {
            open().set(finding).unwrap();
            assert_eq!(open().finding(), finding);
        }
    }

    #[test]
    fn newer_and_damaged_files_are_refused_and_kept() {
        for (content, part) in [(r#"{"version":2}"#, "signer.json` has version 2"), ("{", "then delete the file")] {
            let error = open(content, SUBJECT).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
