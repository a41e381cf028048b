//! The file `signer.json`, which contains the [`Memory`].
//!
//! Version 1 is written without its number, because earlier releases refuse unknown fields and could not start after a
//! rollback. Later versions have the field `version`. A file of release 77bb755 is converted in memory, and replaced
//! atomically at the next change.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Map, Value};
use sidecar_util::{check_version, write_durably};

use super::{ForeignSignature, Memory};

/// Newest version that this release reads.
const VERSION: u32 = 1;

/// The fields of release 77bb755 that are still needed. The journal has the extrinsics that its `windows` stood for.
#[derive(Deserialize)]
struct LegacyMemory {
    /// Hotkey, netuid and genesis hash.
    subject: String,
    known: LegacyKnown,
    finding: Option<LegacyFinding>,
    epoch: Option<u64>,
}

#[derive(Deserialize)]
struct LegacyKnown {
    nonce: Option<u64>,
}

#[derive(Deserialize)]
struct LegacyFinding {
    /// `nonce`, `weights` or `axon`. For the last two, `found` is a block.
    trace: String,
    block: u64,
    found: u64,
}

impl From<LegacyMemory> for Memory {
    fn from(LegacyMemory { subject, known: LegacyKnown { nonce }, finding, epoch }: LegacyMemory) -> Self {
        let subject = match subject.split(' ').collect::<Vec<_>>()[..] {
            [account, _netuid, genesis] => format!("{account} {genesis}"),
            _ => subject,
        };
        // A signer that has stopped stays stopped. Foreign weights or a foreign axon mean at least one extrinsic.
        let known = nonce.unwrap_or_default();
        let foreign = finding.map(|LegacyFinding { trace, block, found }| {
            let found = if trace == "nonce" { found } else { known.saturating_add(1) };
            ForeignSignature { block, found, known }
        });
        Self { subject, nonce, foreign, epoch }
    }
}

/// Reads the file, if it exists.
///
/// # Errors
/// The file is unreadable, damaged, or of a newer version.
pub(crate) fn read_memory(path: &Path) -> anyhow::Result<Option<Memory>> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.with_context(|| format!("cannot read the signer state `{}`", path.display()))?,
    };
    check_version(path, &bytes, "version", VERSION)?;
    parse(&bytes).map(Some).map_err(|error| {
        anyhow::anyhow!(
            "signer state `{}` is damaged ({error}): ensure that no other sidecar uses this hotkey, then delete the file",
            path.display()
        )
    })
}

fn parse(bytes: &[u8]) -> serde_json::Result<Memory> {
    let mut fields: Map<String, Value> = serde_json::from_slice(bytes)?;
    fields.remove("version");
    if fields.contains_key("known") {
        LegacyMemory::deserialize(fields).map(Memory::from)
    } else {
        Memory::deserialize(fields)
    }
}

/// Deletes the file, if it exists.
///
/// # Errors
/// The file cannot be deleted, or is of a newer version.
pub(crate) fn forget_memory(path: &Path) -> anyhow::Result<()> {
    check_version(path, &std::fs::read(path).unwrap_or_default(), "version", VERSION)?;
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove the signer state `{}`", path.display())),
    }
}

/// Replaces the file atomically.
pub(crate) fn write_memory(path: &Path, memory: &Memory) -> std::io::Result<()> {
    /// The signer and an acknowledgement may write at the same time, and both would use the same new file.
    static WRITER: Mutex<()> = Mutex::new(());
    let _writer = WRITER.lock();
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    write_durably(path, &[&serde_json::to_vec(memory)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = include_str!("../../../../e2e/compatibility/77bb755/data/signer/signer.json");

    /// What releases f280815 and e6358d0 write and read.
    const VERSION_1: &str = r#"{"subject":"a ","nonce":3,"finding":{"block":9,"found":4,"known":3},"epoch":1}"#;

    #[test]
    fn legacy_file_keeps_account_nonce_and_epoch() {
        let subject = "5CcyqxXnJucaCnQQvvUg5EPzj1uoNAxACZvzArHw5aVDvgNH ".to_owned();
        let expected = Memory { subject, nonce: Some(6), foreign: None, epoch: Some(1) };
        assert_eq!(parse(SAMPLE.as_bytes()).unwrap(), expected);
    }

    #[test]
    fn legacy_file_of_a_stopped_signer_keeps_it_stopped() {
        let foreign = |finding: &str| {
            parse(SAMPLE.replace(r#""finding":null"#, &format!(r#""finding":{finding}"#)).as_bytes()).unwrap().foreign
        };
        let of_nonce = foreign(r#"{"trace":"nonce","block":50,"found":9,"known":6}"#);
        assert_eq!(of_nonce, Some(ForeignSignature { block: 50, found: 9, known: 6 }));
        // An acknowledgement takes `found` as the nonce, so it must not be a block.
        let of_weights = foreign(r#"{"trace":"weights","block":50,"found":50,"known":30}"#);
        assert_eq!(of_weights, Some(ForeignSignature { block: 50, found: 7, known: 6 }));
    }

    #[test]
    fn version_1_is_written_as_earlier_releases_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("signer.json");
        let numbered = VERSION_1.replacen('{', r#"{"version":1,"#, 1);
        write_memory(&path, &parse(numbered.as_bytes()).unwrap()).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), VERSION_1);
    }

    #[test]
    fn newer_file_is_refused_and_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("signer.json");
        std::fs::write(&path, r#"{"version":2}"#).unwrap();
        for error in [read_memory(&path).unwrap_err(), forget_memory(&path).unwrap_err()] {
            assert!(error.to_string().contains("signer.json` has version 2"), "{error}");
        }
        assert!(path.exists());
    }
}
