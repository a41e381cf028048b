//! Reads the journal files of release 77bb755. They also have version 1, but contain a `call` instead of a `request`.
//!
//! Files are only converted in memory, so a crash cannot leave a half-finished migration. An entry keeps its key, and
//! therefore its file name, so the next step of an open request replaces the old file atomically.

use std::net::IpAddr;

use serde::Deserialize;
use serde::de::Error as _;
use serde_json::{Value as Json, json};
use sidecar_util::{AxonProtocol, BlockHash, Hotkey, NetUid};

use super::{Attempt, AttemptOutcome, Entry, ExtrinsicHash, State, hex_bytes};
use crate::extrinsics::decoded::{CallName, DecodedCall};
use crate::extrinsics::request::{AxonInfo, CommitmentField, Request, Weights};

#[derive(Deserialize)]
struct LegacyEntry {
    key: String,
    signer: Hotkey,
    genesis_hash: Option<BlockHash>,
    call: LegacyCall,
    made_at_s: u64,
    attempts: Vec<LegacyAttempt>,
    #[serde(flatten)]
    state: State,
}

#[derive(Deserialize)]
struct LegacyAttempt {
    nonce: u64,
    birth: u64,
    death: u64,
    hash: ExtrinsicHash,
    #[serde(with = "hex_bytes")]
    bytes: Vec<u8>,
    fate: AttemptOutcome,
}

/// The calls that a sidecar of release 77bb755 could record in its journal.
#[derive(Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
enum LegacyCall {
    SetWeights(Weights),
    CommitTimelocked {
        netuid: NetUid,
        mecid: Option<u8>,
        commit: Vec<u8>,
        reveal_round: u64,
        version: u16,
    },
    CommitWeights {
        netuid: NetUid,
        mecid: Option<u8>,
        hash: BlockHash,
    },
    RevealWeights {
        #[serde(flatten)]
        weights: Weights,
        salt: Vec<u16>,
    },
    ServeAxon {
        netuid: NetUid,
        ip: IpAddr,
        port: u16,
        protocol: AxonProtocol,
        version: u32,
    },
    SetCommitment {
        netuid: NetUid,
        fields: Vec<CommitmentField>,
    },
}

/// Returns whether a journal file has this format.
pub(super) fn has_format(bytes: &[u8]) -> bool {
    serde_json::from_slice::<Json>(bytes).is_ok_and(|file| file.get("call").is_some())
}

/// Converts the content of an old file.
pub(super) fn parse(bytes: &[u8]) -> serde_json::Result<Entry> {
    let LegacyEntry { key, signer, genesis_hash, call, made_at_s, attempts, state } = serde_json::from_slice(bytes)?;
    let request = call.into_request()?;
    let call = match &request {
        Request::Weights(Weights { mecid: Some(_), .. }) => "set_mechanism_weights",
        request => request.name(),
    };
    let attempts = attempts.into_iter().map(|LegacyAttempt { nonce, birth, death, hash, bytes, fate }| {
        // Legacy files do not record the reveal block.
        Attempt { call: call.to_owned(), reveal: None, nonce, birth, death, hash, bytes, fate }
    });
    let attempts = attempts.collect();
    Ok(Entry { genesis_hash, made_at_s, attempts, state, legacy: true, ..Entry::new(&key, signer, request) })
}

/// Returns whether `request` repeats a request that was converted from a legacy file. Only the details that such a file
/// contains are compared.
pub(super) fn is_repeated(converted: &Request, request: &Request) -> bool {
    match (converted, request) {
        // The weights in a commit cannot be read, so only the subnet and mechanism are compared.
        (Request::Call { .. }, Request::Weights(_)) => {
            (converted.netuid(), converted.mecid()) == (request.netuid(), request.mecid())
        }
        (Request::Axon(converted), Request::Axon(axon)) => {
            *converted == AxonInfo { allow_private: converted.allow_private, ..*axon }
        }
        _ => converted == request,
    }
}

impl LegacyCall {
    fn into_request(self) -> serde_json::Result<Request> {
        match self {
            Self::SetWeights(weights) => Ok(Request::Weights(weights)),
            Self::CommitTimelocked { netuid, mecid, commit, reveal_round, version } => {
                let commit = format!("0x{}", hex::encode(commit));
                let arguments =
                    json!({ "commit": commit, "reveal_round": reveal_round, "commit_reveal_version": version });
                weights_call("commit_timelocked", netuid, mecid, arguments)
            }
            Self::CommitWeights { netuid, mecid, hash } => {
                weights_call("commit", netuid, mecid, json!({ "commit_hash": hash }))
            }
            Self::RevealWeights { weights: Weights { netuid, mecid, uids, values, version_key, .. }, salt } => {
                let arguments = json!({ "uids": uids, "values": values, "salt": salt, "version_key": version_key });
                weights_call("reveal", netuid, mecid, arguments)
            }
            Self::ServeAxon { netuid, ip, port, protocol, version } => {
                // The address was checked before the file was written.
                Ok(Request::Axon(AxonInfo { netuid, ip, port, protocol, version, allow_private: true }))
            }
            Self::SetCommitment { netuid, fields } => Ok(Request::Commitment { netuid, fields, timelocked: None }),
        }
    }
}

/// Builds a request for the call `{verb}_weights`, or for `{verb}_mechanism_weights` if `mecid` is set.
fn weights_call(verb: &str, netuid: NetUid, mecid: Option<u8>, mut arguments: Json) -> serde_json::Result<Request> {
    arguments["netuid"] = json!(netuid);
    let name = if let Some(mecid) = mecid {
        arguments["mecid"] = json!(mecid);
        format!("SubtensorModule.{verb}_mechanism_weights")
    } else {
        format!("SubtensorModule.{verb}_weights")
    };
    let name = CallName::find(&name).map_err(serde_json::Error::custom)?;
    Ok(Request::Call { netuid, call: DecodedCall { name, arguments } })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::ffi::OsString;
    use std::path::Path;

    use sidecar_util::http::SubmissionState;

    use super::super::Journal;
    use super::*;

    const SAMPLES: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../e2e/compatibility/77bb755/data/signer/extrinsics");

    fn files(directory: &Path) -> BTreeMap<OsString, Vec<u8>> {
        let files = std::fs::read_dir(directory).unwrap().map(Result::unwrap).filter(|file| file.file_name() != "lock");
        files.map(|file| (file.file_name(), std::fs::read(file.path()).unwrap())).collect()
    }

    fn copy_of_samples() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, content) in files(SAMPLES.as_ref()) {
            std::fs::write(directory.path().join(name), content).unwrap();
        }
        directory
    }

    fn open(directory: &Path) -> Journal {
        Journal::open(directory, "5CcyqxXnJucaCnQQvvUg5EPzj1uoNAxACZvzArHw5aVDvgNH".parse().unwrap()).unwrap()
    }

    #[test]
    fn old_files_keep_their_results_and_nonces_and_are_not_changed() {
        let directory = copy_of_samples();
        let journal = open(directory.path());
        let shown = journal.entries().map(Entry::submission);
        let shown: Vec<_> = shown.map(|shown| (shown.key, shown.call, shown.state)).collect();
        let expected = [
            ("axon:1000:axon", "serve_axon", SubmissionState::Finalized),
            ("commitment:1000:queued", "set_commitment", SubmissionState::Queued),
            ("commitment:1000:sent", "set_commitment", SubmissionState::Sent),
            (
                "reveal/0x0909090909090909090909090909090909090909090909090909090909090909/0",
                "reveal_weights",
                SubmissionState::Finalized,
            ),
            ("weights:1000:failed", "set_mechanism_weights", SubmissionState::Failed),
            ("weights:1000:hash", "commit_weights", SubmissionState::Finalized),
            ("weights:1000:plain", "set_weights", SubmissionState::Finalized),
            ("weights:1000:timelocked", "commit_timelocked_mechanism_weights", SubmissionState::Finalized),
        ];
        assert_eq!(shown, expected.map(|(key, call, state)| (key.to_owned(), call.to_owned(), state)));
        let attempts = journal.entries().flat_map(|entry| &entry.attempts);
        assert_eq!(attempts.map(|attempt| attempt.nonce).collect::<BTreeSet<_>>(), (0..7).collect());
        assert_eq!(files(directory.path()), files(SAMPLES.as_ref()));
    }

    #[tokio::test]
    async fn next_write_replaces_the_old_file() {
        let directory = copy_of_samples();
        let mut journal = open(directory.path());
        let entries: Vec<Entry> = journal.entries().cloned().collect();
        for entry in &entries {
            journal.put(entry).await.unwrap();
        }
        drop(journal);
        assert_ne!(files(directory.path()), files(SAMPLES.as_ref()));
        assert_eq!(files(directory.path()).len(), entries.len());
        assert_eq!(open(directory.path()).entries().cloned().collect::<Vec<_>>(), entries);
    }

    #[test]
    fn repeated_requests_are_recognised() {
        let directory = copy_of_samples();
        let journal = open(directory.path());
        let is_for = |key: &str, request: Request| journal.get(key).unwrap().is_for(&request);
        let netuid = NetUid(1);
        let weights = |mecid, first| {
            Request::Weights(Weights {
                netuid,
                mecid,
                uids: vec![1, 3],
                hotkeys: Vec::new(),
                values: vec![first, 65535],
                version_key: 0,
            })
        };
        assert!(is_for("weights:1000:plain", weights(None, 21845)));
        assert!(!is_for("weights:1000:plain", weights(None, 1)));
        assert!(is_for("weights:1000:timelocked", weights(Some(1), 1)));
        assert!(!is_for("weights:1000:timelocked", weights(None, 1)));
        let axon = |port| {
            let (ip, protocol) = ("192.0.2.7".parse().unwrap(), AxonProtocol::Tcp);
            Request::Axon(AxonInfo { netuid, ip, port, protocol, version: 0, allow_private: false })
        };
        assert!(is_for("axon:1000:axon", axon(8091)));
        assert!(!is_for("axon:1000:axon", axon(8092)));
    }
}
