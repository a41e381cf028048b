//! Stores a hotkey's checkpoint in the group's store.
//!
//! | key below `checkpoints/HOTKEY/` | value |
//! |---|---|
//! | `parts/NAME` | One part. A new checkpoint adds its parts alongside those of the newest checkpoint |
//! | `newest` | The [`Checkpoint`], written after all of its parts |
//! | `guard` | Empty. Each change to `newest` and each removal of parts compares and raises this key's revision |
//!
//! The guard ensures that nothing is published or removed based on a stale read, even if this process was paused.
//!
//! All values are encrypted, because access rules cannot hide them from backups or from members, who have the Raft log.

use std::collections::BTreeSet;
use std::time::Duration;

use sidecar_consensus::{ConsensusManager, RequestError, Writer};
use sidecar_data::format_size;
use sidecar_signer::{Cipher, NotHeld, Signer};
use sidecar_store::access::{Access, CHECKPOINTS};
use sidecar_store::keyspace::{
    Command, Compare, CompareResult, CompareTarget, Delete, KeyRange, KeyValue, Keyspace, KeyspaceError,
    OPERATIONS_MAX, Operation, Output, Put, Range, Transaction,
};
use sidecar_util::NetUid;
use tokio::time::timeout;

use super::{Checkpoint, NewestCheckpointBody, PublishRequest, VERSION};

/// Maximum time to wait for a majority of the group to confirm a read. An election within one region takes less than
/// two seconds.
const MAJORITY_WAIT: Duration = Duration::from_secs(3);

/// Upper bound on the store space that a checkpoint part needs in addition to its data: the key name, the encryption,
/// the store's overhead per key, and the part's ID in `newest`.
const PART_OVERHEAD_BYTES: u64 = 512;

/// Reason why a checkpoint cannot be read or published.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum CheckpointError {
    #[error("this sidecar is not part of a group: see `group` in /v1/status for the reason")]
    NoGroup,
    #[error("the store is not available ({0}): start a majority of the group's voters")]
    Unavailable(RequestError),
    #[error("only the holder of the signing lease publishes checkpoints: {0}")]
    NotHolder(NotHeld),
    #[error(
        "a program that started later has published a checkpoint: stop this pod, or delete it to continue from that checkpoint"
    )]
    Superseded,
    #[error("the hotkey may not write its checkpoint to the store: {0}")]
    Denied(String),
    #[error(
        "the store has no room for {} of changes beside the previous checkpoint: raise {field}, or delete keys or files",
        format_size(*bytes)
    )]
    NoRoom { bytes: u64, field: &'static str },
    #[error(
        "the store has refused the checkpoint ({0}): check `spec.store` of the Network, and the free space of the validators' volumes"
    )]
    Refused(KeyspaceError),
    #[error("another process has changed the checkpoint at the same time: run `state save` in one pod only")]
    Conflict,
    #[error(
        "the checkpoint has version {0}, and this release knows version {VERSION}: run the release that wrote it, or a newer one"
    )]
    OtherVersion(u64),
}

impl CheckpointError {
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::NoGroup | Self::Unavailable(_) | Self::Conflict => "StoreUnavailable",
            Self::NotHolder(_) => "LeaseNotHeld",
            Self::Superseded => "Superseded",
            Self::Denied(_) => "StoreDenied",
            Self::NoRoom { .. } | Self::Refused(_) => "StoreFull",
            Self::OtherVersion(_) => "UnknownVersion",
        }
    }
}

/// Reads and publishes the checkpoint of this sidecar's hotkey in the group's store.
pub(crate) struct CheckpointStore<'a> {
    pub(crate) member: ConsensusManager,
    pub(crate) writer: Writer,
    pub(crate) signer: &'a Signer,
    pub(crate) netuid: NetUid,
}

impl CheckpointStore<'_> {
    fn cipher(&self) -> &Cipher {
        self.signer.cipher()
    }

    fn key(&self, name: &str) -> String {
        CHECKPOINTS.replace("{hotkey}", self.writer.caller()) + name
    }

    fn part_key(&self, id: &str) -> String {
        self.key(&format!("parts/{}", self.cipher().name(&self.context(id))))
    }

    /// Returns the encryption context for `name`. It includes the netuid, because validators that share a hotkey on
    /// different subnets must not read each other's files.
    fn context(&self, name: &str) -> String {
        format!("checkpoint {} {name}", self.netuid)
    }

    fn find(&self, range: &Range) -> Vec<KeyValue> {
        // A revision that is not in the history has no keys.
        self.member.replica().read(|keys| keys.range(range)).map_or_default(|found| found.keys)
    }

    fn get(&self, key: &str) -> Option<KeyValue> {
        self.find(&Range::new(KeyRange::new(key, []))).pop()
    }

    fn decrypted(&self, key: &str, revision: i64) -> Option<Vec<u8>> {
        let found = self.find(&Range { revision, ..Range::new(KeyRange::new(key, [])) }).pop()?;
        self.cipher().decrypt(&self.context(key), found.value)
    }

    fn put(&self, key: String, value: Vec<u8>) -> Operation {
        let value = self.cipher().encrypt(&self.context(&key), value);
        Operation::Put(Put { key: key.into(), value, ..Put::default() })
    }

    /// Reads and decrypts a checkpoint part from this member's copy of the store, at `revision` (0 for the current
    /// revision).
    pub(crate) fn part(&self, id: &str, revision: i64) -> Option<Vec<u8>> {
        self.decrypted(&self.part_key(id), revision)
    }

    /// Returns the IDs of the checkpoint's parts that are missing or damaged in the store.
    fn missing(&self, checkpoint: &Checkpoint, revision: i64) -> Vec<String> {
        let ids: BTreeSet<&String> = checkpoint.parts.iter().collect();
        ids.into_iter().filter(|id| self.part(id, revision).is_none()).cloned().collect()
    }

    /// Reads the last published checkpoint from this member's copy of the store, at `revision` (0 for the current
    /// revision).
    ///
    /// # Errors
    /// The checkpoint has a format version that this release does not support.
    pub(crate) fn published(&self, revision: i64) -> Result<Option<Checkpoint>, CheckpointError> {
        let Some(json) = self.decrypted(&self.key("newest"), revision) else { return Ok(None) };
        let value: serde_json::Value = serde_json::from_slice(&json).unwrap_or_default();
        match value["version"].as_u64() {
            Some(version) if version != u64::from(VERSION) => Err(CheckpointError::OtherVersion(version)),
            _ => Ok(serde_json::from_value(value).ok()),
        }
    }

    async fn catch_up(&self) -> Result<(), CheckpointError> {
        let confirmed = timeout(MAJORITY_WAIT, self.member.confirm_read()).await;
        confirmed.unwrap_or(Err(RequestError::NoLeader)).map_err(CheckpointError::Unavailable)
    }

    /// Returns the group's newest complete checkpoint. If no majority responds, uses this member's copy of the store
    /// and adds a warning.
    ///
    /// # Errors
    /// The checkpoint has a format version that this release does not support.
    pub(crate) async fn newest(&self) -> Result<NewestCheckpointBody, CheckpointError> {
        let mut warning = self.catch_up().await.err().map(|error| format!("using the local copy, because {error}"));
        // The next checkpoint can replace this one at any time, but the history keeps its parts for a while.
        let (revision, checkpoint) = loop {
            let revision = self.member.replica().read(Keyspace::revision);
            let checkpoint = self.published(revision)?.filter(|found| self.missing(found, revision).is_empty());
            if self.member.replica().read(Keyspace::compacted) <= revision {
                break (revision, checkpoint);
            }
        };
        if checkpoint.is_none() && self.get(&self.key("newest")).is_some_and(|newest| newest.mod_revision <= revision) {
            warning = Some("the checkpoint in the store is damaged, or belongs to another key or subnet".to_owned());
        }
        Ok(NewestCheckpointBody { checkpoint, revision, warning })
    }

    /// Stores a part of the next checkpoint.
    ///
    /// # Errors
    /// This sidecar does not hold the signing lease, or the store refuses the part.
    pub(crate) async fn add_part(&self, id: &str, data: Vec<u8>) -> Result<(), CheckpointError> {
        self.signer.check_active().map_err(CheckpointError::NotHolder)?;
        self.execute(self.put(self.part_key(id), data).into()).await.map(drop)
    }

    /// Publishes a checkpoint as the newest if the store has all of its parts, and otherwise returns the IDs of the
    /// missing parts. Also removes the parts that neither this checkpoint nor the newest checkpoint uses.
    ///
    /// # Errors
    /// This sidecar may not publish the checkpoint, or the store has no room for the missing parts.
    pub(crate) async fn publish(&self, request: PublishRequest) -> Result<Vec<String>, CheckpointError> {
        let PublishRequest { checkpoint, upload_bytes } = request;
        if checkpoint.version != VERSION {
            return Err(CheckpointError::OtherVersion(checkpoint.version.into()));
        }
        self.catch_up().await?;
        // Read the guard key's revision first, so that the transaction fails if any later read has become stale.
        let mut guard = self.get(&self.key("guard")).map_or(0, |guard| guard.mod_revision);
        self.signer.check_active().map_err(CheckpointError::NotHolder)?;
        let newest = self.published(0)?;
        if newest.as_ref().is_some_and(|newest| newest.run > checkpoint.run) {
            return Err(CheckpointError::Superseded);
        }
        self.check_rights()?;

        let missing = self.missing(&checkpoint, 0);
        if !missing.is_empty() {
            self.remove_parts_except(newest.iter().chain([&checkpoint]), guard).await?;
            if upload_bytes > 0 {
                self.check_room(missing.len() as u64, upload_bytes)?;
            }
            return Ok(missing);
        }
        if newest.is_none_or(|newest| (newest.run, &newest.parts) != (checkpoint.run, &checkpoint.parts)) {
            let json = serde_json::to_vec(&checkpoint).expect("strings and numbers always serialize");
            guard = self.change(guard, vec![self.put(self.key("newest"), json)]).await?;
        }
        self.remove_parts_except([&checkpoint].into_iter(), guard).await?;
        Ok(missing)
    }

    async fn remove_parts_except(
        &self,
        kept: impl Iterator<Item = &Checkpoint>,
        mut guard: i64,
    ) -> Result<(), CheckpointError> {
        let kept: BTreeSet<Vec<u8>> = kept.flat_map(|kept| &kept.parts).map(|id| self.part_key(id).into()).collect();
        let mut unused = self.find(&Range { keys_only: true, ..Range::new(KeyRange::prefix(self.key("parts/"))) });
        unused.retain(|part| !kept.contains(&part.key));
        for parts in unused.chunks(OPERATIONS_MAX - 1) {
            let delete = |part: &KeyValue| Delete { range: KeyRange::new(part.key.clone(), []), prev_kv: false };
            guard = self.change(guard, parts.iter().map(delete).map(Operation::Delete).collect()).await?;
        }
        Ok(())
    }

    /// Executes operations if the guard key is still at revision `guard`. Returns the guard key's new revision.
    async fn change(&self, guard: i64, mut success: Vec<Operation>) -> Result<i64, CheckpointError> {
        let key = self.key("guard");
        let (target, result) = (CompareTarget::ModRevision(guard), CompareResult::Equal);
        let compare = vec![Compare { range: KeyRange::new(&*key, []), target, result }];
        // A full store accepts only deletions, so leave the guard unchanged. That is safe, as nothing can be published
        // either.
        let is_raised = !self.member.replica().read_state(|state| state.is_full() || !state.alarms().is_empty());
        success.extend(is_raised.then(|| Operation::Put(Put { key: key.into(), ..Put::default() })));
        let revision = self.execute(Command::Execute(Transaction { compare, success, failure: Vec::new() })).await?;
        Ok(if is_raised { revision } else { guard })
    }

    async fn execute(&self, command: Command) -> Result<i64, CheckpointError> {
        let reply = self.writer.execute(command).await.map_err(CheckpointError::Unavailable)?;
        let reply = reply.map_err(CheckpointError::Refused)?;
        match reply.output {
            Output::Transaction(output) if !output.succeeded => Err(CheckpointError::Conflict),
            _ => Ok(reply.revision),
        }
    }

    fn check_rights(&self) -> Result<(), CheckpointError> {
        let table = self.member.replica().read_state(|state| state.access().cloned());
        let table = table.filter(|table| table.block > 0);
        let unread = || CheckpointError::Denied("the group has not read the chain yet: check the endpoints".to_owned());
        let decision =
            table.ok_or_else(unread)?.explain(self.writer.caller(), Access::Write, &KeyRange::prefix(self.key("")));
        decision.fix.map_or(Ok(()), |fix| Err(CheckpointError::Denied(format!("{}: {fix}", decision.standing))))
    }

    /// Checks that the store's size limit and the hotkey's quotas leave room for an upload. Otherwise, the parts of a
    /// checkpoint that can never be completed would take up space that the validator needs for its own keys.
    fn check_room(&self, parts: u64, bytes: u64) -> Result<(), CheckpointError> {
        let (caller, bytes) = (self.writer.caller(), bytes.saturating_add((parts + 2) * PART_OVERHEAD_BYTES));
        let field = self.member.replica().read_state(|state| {
            let limits = state.access().map_or_default(|table| table.limits(caller));
            let usage = state.keyspace().usage(caller);
            if state.used_bytes().saturating_add(bytes) >= state.size_bytes() {
                Some("`spec.store.sizeMiB` of the Network")
            } else if limits.bytes.is_some_and(|max| usage.bytes.saturating_add(bytes) > max) {
                Some("`kibibytes` for this hotkey in `spec.store.limits` of the Network")
            } else if limits.keys.is_some_and(|max| usage.keys + parts + 2 > max) {
                Some("`keys` for this hotkey in `spec.store.limits` of the Network")
            } else {
                None
            }
        });
        field.map_or(Ok(()), |field| Err(CheckpointError::NoRoom { bytes, field }))
    }
}
