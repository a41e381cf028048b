//! Records on disk what was requested, signed and sent, so that no request is carried out twice.
//!
//! Each request has its own file, which is replaced atomically: a new file is written, synced and renamed. An extrinsic
//! is recorded before it is sent. Whenever the process is killed, the journal therefore contains everything that may be
//! on the chain, unless the caller chose to continue after a failed write ([`Journal::defer`]).

mod legacy;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use sidecar_util::http::SubmissionState;
use sidecar_util::{BlockHash, Hotkey, NewerVersion, check_version, write_durably};
use tokio::task::JoinHandle;

use super::call::Reveal;
use super::failure::SubmitError;
use super::request::Request;

/// Format version of journal files for weights by UID, axons and plain commitments.
const VERSION: u32 = 1;

/// Format version of files that contain a [`Request::Call`]. Each file has the lowest version that can express its
/// request.
const VERSION_OF_CALLS: u32 = 2;

/// Format version of journal files for weights by hotkey and for timelocked commitments. This is the newest version, so
/// files with a higher version are rejected.
const VERSION_NEWEST: u32 = 3;

/// How long a finished request stays in the journal, counted from when it was made. No client retries with the same
/// idempotency key for longer.
pub(super) const KEEP: Duration = Duration::from_hours(48);

/// Maximum number of finished requests in the journal, not counting those that had no effect. The oldest are removed
/// first.
const KEEP_MAX: usize = 1024;

/// Maximum number of remembered requests that had no effect. Such requests are safe to repeat, so their entries only
/// serve to tell clients the reason.
const KEEP_FAILED_MAX: usize = 64;

/// Maximum length of an idempotency key, in bytes.
const KEY_MAX: usize = 256;

/// Hash of an extrinsic's bytes, shown as `0x` and 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ExtrinsicHash(pub BlockHash);

impl std::fmt::Display for ExtrinsicHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl std::fmt::Debug for ExtrinsicHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// An event of the extrinsic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainEvent {
    /// Pallet that emitted it.
    pub pallet: String,
    /// Its name.
    pub name: String,
    /// The event's fields, formatted as human-readable text.
    pub fields: String,
}

/// Where an extrinsic was included.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// Number of the block.
    pub block: u64,
    /// Its hash.
    pub block_hash: BlockHash,
    /// The extrinsic.
    pub extrinsic_hash: ExtrinsicHash,
    /// Whether the block was final when the receipt was created.
    pub finalized: bool,
    /// Events of the extrinsic.
    pub events: Vec<ChainEvent>,
}

impl Receipt {
    /// Returns whether the extrinsic emitted the event `name` of `pallet`.
    pub fn has_event(&self, pallet: &str, name: &str) -> bool {
        self.events.iter().any(|event| event.pallet == pallet && event.name == name)
    }
}

/// What is known about an extrinsic that has not been included in a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AttemptOutcome {
    /// The extrinsic may be in a transaction pool. The alias `signed` is for files from earlier releases, which also
    /// recorded extrinsics that they had not sent.
    #[serde(alias = "signed")]
    Sent,
    /// Only one subtensor node received the extrinsic, and that node rejected it.
    Refused,
}

/// One signed extrinsic for a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// The chain's name of the call.
    pub(crate) call: String,
    pub(crate) reveal: Option<Reveal>,
    pub(crate) nonce: u64,
    /// Block at which the extrinsic's era starts. Only later blocks can include the extrinsic.
    pub(crate) birth: u64,
    /// First block that can no longer include the extrinsic.
    pub(crate) death: u64,
    pub(crate) hash: ExtrinsicHash,
    /// The signed extrinsic. Empty if it cannot be sent again, because the request's result is final, transaction pools
    /// no longer accept the extrinsic, or another process signed it.
    #[serde(with = "hex_bytes")]
    pub(crate) bytes: Vec<u8>,
    pub(crate) fate: AttemptOutcome,
}

mod hex_bytes {
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        hex::decode(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

/// Result of a call in its block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CallResult {
    Success,
    Failed {
        pallet: String,
        name: String,
        docs: String,
    },
    /// The result is unknown, usually because the subtensor node has pruned the block's state.
    Unreadable {
        why: String,
    },
}

/// State of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(crate) enum State {
    /// No block contains an extrinsic for the request yet.
    Open,
    /// A block contains an extrinsic for the request. Once that block is finalised, this state is permanent.
    Included { receipt: Receipt, result: CallResult },
    /// Nothing was submitted, because the chain has had the requested value since `block`.
    Unchanged { block: u64 },
    /// The request failed. None of its extrinsics is on the chain or can still be included.
    Failed { reason: String, detail: String },
    /// The outcome cannot be determined: the subtensor node has pruned the blocks that could contain the extrinsic, or
    /// the endpoint serves another chain.
    Unknown { detail: String },
}

/// The journal's record of one request: the request, the extrinsics that were signed for it, and its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) version: u32,
    /// Idempotency key of the caller.
    pub(crate) key: String,
    pub(crate) signer: Hotkey,
    /// Genesis hash of the chain that the attempts were signed for. `None` before the first attempt.
    pub(crate) genesis_hash: Option<BlockHash>,
    pub(crate) request: Request,
    pub(crate) made_at_s: u64,
    pub(crate) attempts: Vec<Attempt>,
    /// The entry was converted from a [`legacy`] file, so `request` may lack details of the caller's request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    legacy: bool,
    #[serde(flatten)]
    pub(crate) state: State,
}

/// A request and its progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Submission {
    /// Idempotency key.
    pub key: String,
    /// State of the request.
    pub state: SubmissionState,
    /// The chain's name of the call.
    pub call: String,
    /// Hash of the extrinsic. A request gets another extrinsic if the first one expires.
    pub extrinsic_hash: Option<ExtrinsicHash>,
    /// Block and events of the extrinsic.
    pub receipt: Option<Receipt>,
    /// Block that contains the extrinsic. If nothing had to change, the block in which the value was set.
    pub block: Option<u64>,
    /// When the chain reveals timelocked weights.
    pub reveal: Option<Reveal>,
    /// The subnet mechanism that the weights are for. 0 for other requests.
    pub mechanism: u8,
    /// Why the request did not succeed: a `CamelCase` reason, and a message that includes the fix.
    pub problem: Option<(String, String)>,
    /// Time of the request, in seconds since 1970.
    pub made_at_s: u64,
}

impl Entry {
    pub(crate) fn new(key: &str, signer: Hotkey, request: Request) -> Self {
        Self {
            version: match &request {
                Request::Weights(weights) if !weights.hotkeys.is_empty() => VERSION_NEWEST,
                Request::Commitment { timelocked: Some(_), .. } => VERSION_NEWEST,
                Request::Call { .. } => VERSION_OF_CALLS,
                _ => VERSION,
            },
            key: key.to_owned(),
            signer,
            genesis_hash: None,
            request,
            made_at_s: now_s(),
            attempts: Vec::new(),
            legacy: false,
            state: State::Open,
        }
    }

    /// Returns whether `request`, which has this entry's idempotency key, repeats the entry's request.
    pub(crate) fn is_for(&self, request: &Request) -> bool {
        if self.legacy { legacy::is_repeated(&self.request, request) } else { self.request == *request }
    }

    /// Whether the request still needs work.
    pub(crate) fn is_open(&self) -> bool {
        match &self.state {
            State::Open => true,
            State::Included { receipt, .. } => !receipt.finalized,
            _ => false,
        }
    }

    /// Returns whether the request ended without any effect on the chain, so that its idempotency key can be reused.
    pub(crate) fn is_void(&self) -> bool {
        matches!(self.state, State::Unchanged { .. } | State::Failed { .. })
    }

    /// Returns the included attempt, or else the last one that was sent and not refused.
    fn shown_attempt(&self) -> Option<&Attempt> {
        match &self.state {
            State::Included { receipt, .. } => {
                self.attempts.iter().find(|attempt| attempt.hash == receipt.extrinsic_hash)
            }
            _ => self.attempts.iter().rfind(|attempt| attempt.fate == AttemptOutcome::Sent),
        }
    }

    pub(crate) fn submission(&self) -> Submission {
        let attempt = self.shown_attempt();
        let problem = |reason: &str, detail: &str| Some((reason.to_owned(), detail.to_owned()));
        let (state, problem) = match &self.state {
            State::Open if attempt.is_some() => (SubmissionState::Sent, None),
            State::Open => (SubmissionState::Queued, None),
            State::Unchanged { .. } => (SubmissionState::Unchanged, None),
            State::Failed { reason, detail } => (SubmissionState::Failed, problem(reason, detail)),
            State::Unknown { detail } => (SubmissionState::Unknown, problem("OutcomeUnknown", detail)),
            State::Included { receipt, result } => match SubmitError::of(&self.request, receipt, result, None) {
                None if receipt.finalized => (SubmissionState::Finalized, None),
                None => (SubmissionState::Included, None),
                Some(error @ SubmitError::Unknown { .. }) => {
                    (SubmissionState::Unknown, problem(error.reason(), &error.to_string()))
                }
                Some(error) => {
                    let reason = error.chain_error().unwrap_or(error.reason());
                    (SubmissionState::Failed, problem(reason, &error.to_string()))
                }
            },
        };
        let receipt = match &self.state {
            State::Included { receipt, .. } => Some(receipt.clone()),
            _ => None,
        };
        let unchanged_since = if let State::Unchanged { block } = self.state { Some(block) } else { None };
        Submission {
            key: self.key.clone(),
            state,
            call: attempt.map_or_else(|| self.request.name().to_owned(), |attempt| attempt.call.clone()),
            extrinsic_hash: attempt.map(|attempt| attempt.hash),
            block: receipt.as_ref().map(|receipt| receipt.block).or(unchanged_since),
            receipt,
            reveal: attempt.and_then(|attempt| attempt.reveal),
            mechanism: self.request.mecid(),
            problem,
            made_at_s: self.made_at_s,
        }
    }
}

/// Why the journal cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JournalError {
    /// Another process has locked the journal.
    #[error(
        "journal `{}` is in use by another process: run one submitter per hotkey, each with its own directory",
        path.display()
    )]
    InUse {
        /// The folder.
        path: PathBuf,
    },
    /// The journal contains requests of another signing account.
    #[error(
        "journal `{}` belongs to hotkey {found}, but this process signs with {signer}: use one directory per hotkey",
        path.display()
    )]
    OtherSigner {
        /// The folder.
        path: PathBuf,
        /// The account whose requests the journal contains.
        found: Hotkey,
        /// The account that this process signs with.
        signer: Hotkey,
    },
    /// The folder or a file in it cannot be read or written.
    #[error("journal `{}` cannot be used: check the directory, its owner and the free disk space", path.display())]
    Io {
        /// The folder or file.
        path: PathBuf,
        /// The underlying IO error.
        #[source]
        source: std::io::Error,
    },
    /// A newer release wrote a file.
    #[error(transparent)]
    Newer(#[from] NewerVersion),
    /// A file is damaged. It is not skipped, because it may record an extrinsic that is on the chain.
    #[error("journal file `{}` cannot be decoded ({why}): check its content, then move the file away", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The decoding error.
        why: String,
    },
}

/// The directory that stores the requests. It is locked against other processes until this value is dropped.
#[derive(Debug)]
pub(crate) struct Journal {
    folder: PathBuf,
    /// Holds the lock.
    _lock: File,
    entries: BTreeMap<String, Entry>,
    /// Idempotency keys of the entries whose latest changes have not been written to disk.
    deferred: BTreeSet<String>,
    /// The file write in progress. It continues even if the `put` call that started it is cancelled.
    writing: Option<JoinHandle<std::io::Result<()>>>,
}

impl Journal {
    /// Opens the journal and reads its entries. Creates the directory if it does not exist.
    pub(crate) fn open(folder: &Path, signer: Hotkey) -> Result<Self, JournalError> {
        let io = |path: &Path| {
            let path = path.to_owned();
            move |source| JournalError::Io { path, source }
        };
        std::fs::create_dir_all(folder).map_err(io(folder))?;
        let lock_path = folder.join("lock");
        let lock = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&lock_path);
        let lock = lock.map_err(io(&lock_path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(std::fs::TryLockError::WouldBlock) => return Err(JournalError::InUse { path: folder.to_owned() }),
            Err(std::fs::TryLockError::Error(source)) => return Err(io(&lock_path)(source)),
        }
        let mut entries = BTreeMap::new();
        for file in std::fs::read_dir(folder).map_err(io(folder))? {
            let path = file.map_err(io(folder))?.path();
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("json") => {
                    let bytes = std::fs::read(&path).map_err(io(&path))?;
                    check_version(&path, &bytes, "version", VERSION_NEWEST)?;
                    let entry = parse(&bytes).map_err(|why| JournalError::Damaged { path: path.clone(), why })?;
                    if entry.signer != signer {
                        return Err(JournalError::OtherSigner { path: folder.to_owned(), found: entry.signer, signer });
                    }
                    entries.insert(entry.key.clone(), entry);
                }
                // A temporary file that was never renamed, so the step that it records was not taken.
                Some("new") => std::fs::remove_file(&path).map_err(io(&path))?,
                _ => {}
            }
        }
        Ok(Self { folder: folder.to_owned(), _lock: lock, entries, deferred: BTreeSet::new(), writing: None })
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Entry> {
        self.entries.get(key)
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    /// Stores an entry. If any extrinsic was signed for it, returns only after the entry is synced to disk. Other
    /// entries are only kept in memory.
    ///
    /// # Cancel safety
    /// A write that has begun is completed. [`Self::settle`] waits for it.
    pub(crate) async fn put(&mut self, entry: &Entry) -> Result<(), JournalError> {
        if !entry.attempts.is_empty() {
            let path = self.path(&entry.key);
            let text = serde_json::to_vec(entry)
                .map_err(|error| JournalError::Damaged { path: path.clone(), why: error.to_string() })?;
            self.settle().await;
            let file = path.clone();
            // A slow disk must not delay the other tasks of this thread.
            let writing = self.writing.insert(tokio::task::spawn_blocking(move || write_durably(&file, &[&text])));
            let written = writing.await;
            self.writing = None;
            let written = written.unwrap_or_else(|error| Err(std::io::Error::other(error)));
            written.map_err(|source| JournalError::Io { path, source })?;
        }
        self.entries.insert(entry.key.clone(), entry.clone());
        self.deferred.remove(&entry.key);
        Ok(())
    }

    /// Keeps an entry in memory until [`Self::flush`] succeeds.
    pub(crate) fn defer(&mut self, entry: &Entry) {
        self.entries.insert(entry.key.clone(), entry.clone());
        self.deferred.insert(entry.key.clone());
    }

    /// Writes to disk the entries that `defer` has kept in memory.
    pub(crate) async fn flush(&mut self) -> Result<(), JournalError> {
        while let Some(entry) = self.deferred.first().and_then(|key| self.entries.get(key)).cloned() {
            self.put(&entry).await?;
        }
        Ok(())
    }

    /// Waits for the write in progress.
    pub(crate) async fn settle(&mut self) {
        if let Some(writing) = &mut self.writing {
            // The caller of `put` has handled the error, or was cancelled.
            let _ = writing.await;
            self.writing = None;
        }
    }

    fn remove(&mut self, key: &str) -> Result<(), JournalError> {
        let path = self.path(key);
        match std::fs::remove_file(&path) {
            Err(source) if source.kind() != ErrorKind::NotFound => return Err(JournalError::Io { path, source }),
            _ => {}
        }
        self.entries.remove(key);
        self.deferred.remove(key);
        Ok(())
    }

    /// Removes finished requests that are too old, or that exceed the maximum number.
    pub(crate) fn prune(&mut self) -> Result<(), JournalError> {
        let oldest = now_s().saturating_sub(KEEP.as_secs());
        for (is_void, max) in [(false, KEEP_MAX), (true, KEEP_FAILED_MAX)] {
            let ended = self.entries.values().filter(|entry| !entry.is_open() && entry.is_void() == is_void);
            let mut ended: Vec<(u64, String)> = ended.map(|entry| (entry.made_at_s, entry.key.clone())).collect();
            ended.sort_unstable();
            let surplus = ended.len().saturating_sub(max);
            for (i, (made_at_s, key)) in ended.into_iter().enumerate() {
                if i < surplus || made_at_s < oldest {
                    self.remove(&key)?;
                }
            }
        }
        Ok(())
    }

    fn path(&self, key: &str) -> PathBuf {
        // Callers choose the keys, so a key may not be a valid file name.
        let digest = Sha256::digest(key.as_bytes());
        self.folder.join(format!("{}.json", hex::encode(&digest[..16])))
    }
}

/// Rejects invalid idempotency keys.
pub(crate) fn check_key(key: &str) -> Result<(), sidecar_util::ValueError> {
    if key.is_empty() || key.len() > KEY_MAX {
        let expected = format!("is not a valid idempotency key: use 1 to {KEY_MAX} bytes");
        return Err(sidecar_util::ValueError::new("key", key, expected));
    }
    Ok(())
}

fn parse(bytes: &[u8]) -> Result<Entry, String> {
    let entry = if legacy::has_format(bytes) { legacy::parse(bytes) } else { serde_json::from_slice(bytes) };
    entry.map_err(|error| error.to_string())
}

pub(super) fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use rustix::fs::{CWD, FileType, Mode, mknodat};
    use sidecar_util::NetUid;

    use super::*;
    use crate::extrinsics::Weights;

    const SIGNER: Hotkey = Hotkey(sidecar_util::AccountId([1; 32]));

    fn entry(key: &str) -> Entry {
        let (uids, values) = (vec![1, 2], vec![3, 4]);
        let weights = Weights { netuid: NetUid(1), mecid: None, uids, hotkeys: Vec::new(), values, version_key: 0 };
        Entry::new(key, SIGNER, Request::Weights(weights))
    }

    fn signed(key: &str, nonce: u64, fate: AttemptOutcome) -> Entry {
        let hash = ExtrinsicHash(BlockHash([9; 32]));
        let (call, reveal) = ("set_weights".to_owned(), None);
        let attempt = Attempt { call, reveal, nonce, birth: 5, death: 69, hash, bytes: vec![1, 2], fate };
        Entry { attempts: vec![attempt], ..entry(key) }
    }

    fn finished(key: &str, nonce: u64, made_at_s: u64) -> Entry {
        let entry = signed(key, nonce, AttemptOutcome::Sent);
        let receipt = Receipt {
            block: 7,
            block_hash: BlockHash([3; 32]),
            extrinsic_hash: entry.attempts[0].hash,
            finalized: true,
            events: Vec::new(),
        };
        Entry { made_at_s, state: State::Included { receipt, result: CallResult::Success }, ..entry }
    }

    fn failed(entry: Entry, made_at_s: u64) -> Entry {
        Entry { made_at_s, state: State::Failed { reason: "GivenUp".into(), detail: "no".into() }, ..entry }
    }

    #[tokio::test]
    async fn entries_are_the_same_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let mut journal = Journal::open(folder.path(), SIGNER).unwrap();
        let written = signed("weights/1", 3, AttemptOutcome::Sent);
        journal.put(&signed("weights/1", 3, AttemptOutcome::Refused)).await.unwrap();
        journal.put(&written).await.unwrap();
        journal.put(&finished("done", 2, now_s())).await.unwrap();
        drop(journal);
        // A kill has interrupted this write.
        std::fs::write(folder.path().join("half.new"), b"{").unwrap();
        let journal = Journal::open(folder.path(), SIGNER).unwrap();
        assert_eq!(journal.get("weights/1"), Some(&written));
        let open: Vec<&Entry> = journal.entries().filter(|entry| entry.is_open()).collect();
        assert_eq!(open, [&written]);
        assert!(!folder.path().join("half.new").exists());
        let mode = std::fs::metadata(journal.path("done")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn signature_of_an_earlier_version_counts_as_sent() {
        let entry = signed("a", 3, AttemptOutcome::Sent);
        let text = serde_json::to_string(&entry).unwrap().replace(r#""fate":"sent""#, r#""fate":"signed""#);
        assert!(text.contains("signed"));
        assert_eq!(parse(text.as_bytes()).unwrap(), entry);
    }

    #[test]
    fn sample_of_version_2_opens_whole() {
        let sample = include_bytes!("../../tests/vectors/journal-v2.json");
        let entry = parse(sample).unwrap();
        assert_eq!(serde_json::to_value(&entry).unwrap(), serde_json::from_slice::<serde_json::Value>(sample).unwrap());
        assert_eq!((entry.submission().call.as_str(), entry.is_open()), ("set_weights", false));
        assert_eq!((Entry::new("a", SIGNER, entry.request).version, self::entry("a").version), (2, 1));
    }

    #[test]
    fn weights_for_hotkeys_are_stored_with_version_3() {
        let weights = Weights::from_hotkey_scores(NetUid(1), None, &[SIGNER], &[1.0], 0).unwrap();
        let request = format!(r#""uids":[],"hotkeys":["{SIGNER}"],"values":[65535]"#);
        is_stored_as(Request::Weights(weights), &request);
    }

    #[test]
    fn timelocked_commitment_is_stored_with_version_3() {
        let timelocked = Some(crate::extrinsics::TimelockedCommitment { data: vec![7], round: 9 });
        let request = Request::Commitment { netuid: NetUid(1), fields: Vec::new(), timelocked };
        is_stored_as(request, r#""fields":[],"timelocked":{"data":[7],"round":9}"#);
    }

    fn is_stored_as(request: Request, stored: &str) {
        let entry = Entry::new("a", SIGNER, request);
        let text = serde_json::to_string(&entry).unwrap();
        assert!(entry.version == 3 && text.contains(stored), "{text}");
        assert_eq!(parse(text.as_bytes()).unwrap(), entry);
    }

    #[tokio::test]
    async fn two_processes_cannot_share_a_journal() {
        let folder = tempfile::tempdir().unwrap();
        let first = Journal::open(folder.path(), SIGNER).unwrap();
        let error = Journal::open(folder.path(), SIGNER).unwrap_err();
        assert!(matches!(error, JournalError::InUse { .. }), "{error}");
        drop(first);
        Journal::open(folder.path(), SIGNER).unwrap();
    }

    #[tokio::test]
    async fn damaged_files_and_files_of_another_hotkey_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let mut journal = Journal::open(folder.path(), SIGNER).unwrap();
        journal.put(&signed("a", 3, AttemptOutcome::Sent)).await.unwrap();
        let path = journal.path("a");
        drop(journal);
        let error = Journal::open(folder.path(), Hotkey::from([2; 32])).unwrap_err();
        assert!(matches!(error, JournalError::OtherSigner { .. }), "{error}");
        std::fs::write(&path, b"{\"version\": 1").unwrap();
        let error = Journal::open(folder.path(), SIGNER).unwrap_err().to_string();
        assert!(error.contains(&path.display().to_string()) && error.contains("move the file away"), "{error}");
    }

    #[test]
    fn newer_file_is_refused_and_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.json");
        std::fs::write(&path, r#"{"version": 4}"#).unwrap();
        let error = Journal::open(folder.path(), SIGNER).unwrap_err().to_string();
        assert!(error.contains("a.json` has version 4") && !error.contains("move the file away"), "{error}");
        assert!(path.exists());
    }

    #[tokio::test]
    async fn old_results_are_removed_and_failures_displace_no_success() {
        let folder = tempfile::tempdir().unwrap();
        let mut journal = Journal::open(folder.path(), SIGNER).unwrap();
        let now = now_s();
        journal.put(&finished("old", 1, now - KEEP.as_secs() - 1)).await.unwrap();
        journal.put(&finished("new", 2, now - 60)).await.unwrap();
        journal.put(&Entry { made_at_s: 0, ..signed("open", 3, AttemptOutcome::Sent) }).await.unwrap();
        for i in 0..2 * KEEP_FAILED_MAX {
            journal.put(&failed(entry(&format!("failed {i}")), now)).await.unwrap();
        }
        journal.prune().unwrap();
        assert!(journal.get("old").is_none() && journal.get("new").is_some() && journal.get("open").is_some());
        assert_eq!(journal.entries().count(), 2 + KEEP_FAILED_MAX);
        assert!(!journal.path("old").exists() && !journal.path("failed 1").exists());
    }

    #[tokio::test]
    async fn a_slow_disk_delays_no_other_task() {
        let folder = tempfile::tempdir().unwrap();
        let mut journal = Journal::open(folder.path(), SIGNER).unwrap();
        // Opening a pipe takes until somebody reads it. A program such as `mkfifo` would inherit the locks of the other tests.
        let pipe = journal.path("a").with_extension("new");
        mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
        let entry = signed("a", 3, AttemptOutcome::Sent);
        // `biased` polls the write first. If it blocked this thread, nothing would ever read the pipe.
        let reading = async { tokio::task::spawn_blocking(move || std::fs::read(pipe).unwrap()).await.unwrap() };
        let (written, read) = tokio::join!(biased; journal.put(&entry), reading);
        assert_eq!(serde_json::from_slice::<Entry>(&read).unwrap(), entry);
        // A pipe cannot be synced.
        assert!(matches!(written, Err(JournalError::Io { .. })), "{written:?}");
    }
}
