//! Stores finalised blocks and their state on disk.
//!
//! A finalised block and its state changes are written in one atomic batch. The batch is synced before the block is
//! announced as finalised, so killing the process never loses a finalised block.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use codec::{Decode, Encode};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use sidecar_util::{NewerVersion, check_version, write_durably};
use sp_state_machine::StorageCollection;

use super::chain::{BlockData, common_number};
use super::state_map::StateMap;
use crate::runtime::Hash;

const HEAD: &[u8] = b"head";

/// Version of the state directory. It has a file of its own, because opening the database already writes to it.
const VERSION: u32 = 1;
const VERSION_FILE: &str = "devchain.json";

/// The state directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the field names are clear")]
pub enum StoreError {
    /// The database cannot be opened.
    #[error("cannot open the state directory `{path}`")]
    Open {
        path: PathBuf,
        #[source]
        source: fjall::Error,
    },
    /// A newer release wrote the directory.
    #[error(transparent)]
    Newer(#[from] NewerVersion),
    /// Reading or writing failed.
    #[error("cannot read or write the state directory")]
    Io(#[from] fjall::Error),
    /// The directory contains a chain with another genesis block.
    #[error(
        "the state directory contains another chain (genesis {found:?}, expected {expected:?}): use another directory, \
         or the genesis file, block time, netuid type and spec that the chain started with"
    )]
    OtherChain {
        /// Genesis hash on disk.
        found: Hash,
        /// Genesis hash of the configuration.
        expected: Hash,
    },
    /// The data on disk is inconsistent.
    #[error("the state directory is corrupt: {0}: delete it to start a new chain")]
    Corrupt(String),
}

/// The content of a state directory.
pub(super) struct Saved {
    pub(super) hashes: Vec<Hash>,
    pub(super) head: BlockData,
    pub(super) state: StateMap,
}

/// The database of one chain.
pub(super) struct Store {
    database: Database,
    /// Number of the last final block.
    meta: Keyspace,
    /// Number to block.
    blocks: Keyspace,
    /// Hash to number.
    numbers: Keyspace,
    /// State after the last final block.
    state: Keyspace,
}

fn decode<V: Decode>(what: &str, mut bytes: &[u8]) -> Result<V, StoreError> {
    V::decode(&mut bytes).map_err(|error| StoreError::Corrupt(format!("{what}: {error}")))
}

impl Store {
    pub(super) fn open(dir: &Path) -> Result<Self, StoreError> {
        let wrap = |source| StoreError::Open { path: dir.to_owned(), source };
        let version_file = dir.join(VERSION_FILE);
        let version = match std::fs::read(&version_file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|error| wrap(error.into()))?,
        };
        check_version(&version_file, &version, "version", VERSION)?;
        let database = Database::builder(dir).open().map_err(wrap)?;
        if version.is_empty() {
            let content = format!(r#"{{"version":{VERSION}}}"#);
            write_durably(&version_file, &[content.as_bytes()]).map_err(|error| wrap(error.into()))?;
        }
        let keyspace = |name| database.keyspace(name, KeyspaceCreateOptions::default).map_err(wrap);
        Ok(Self {
            meta: keyspace("meta")?,
            blocks: keyspace("blocks")?,
            numbers: keyspace("numbers")?,
            state: keyspace("state")?,
            database,
        })
    }

    /// Writes block 0 and its state.
    pub(super) fn create(&self, genesis: &BlockData, state: &StateMap) -> Result<(), StoreError> {
        let changes = state.iter().map(|(key, value)| (key.to_vec(), Some(value.to_vec()))).collect();
        self.save(genesis, &changes)
    }

    /// Writes a final block and its state changes.
    pub(super) fn save(&self, block: &BlockData, changes: &StorageCollection) -> Result<(), StoreError> {
        let number = block.header.number.to_be_bytes();
        let mut batch = self.database.batch().durability(Some(PersistMode::SyncData));
        batch.insert(&self.blocks, number, block.encode());
        batch.insert(&self.numbers, block.hash.as_bytes(), number);
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(&self.state, key.as_slice(), value.as_slice()),
                None => batch.remove(&self.state, key.as_slice()),
            }
        }
        batch.insert(&self.meta, HEAD, number);
        batch.commit()?;
        Ok(())
    }

    /// Reverts to a block and its state in one atomic batch. `fork` has the blocks up to `end` that may differ from
    /// those on disk.
    pub(super) fn rewind(&self, fork: &[Arc<BlockData>], end: &BlockData, state: &StateMap) -> Result<(), StoreError> {
        let number = end.header.number;
        let common = common_number(fork, end);
        let mut batch = self.database.batch().durability(Some(PersistMode::SyncData));
        for entry in self.blocks.range((common + 1).to_be_bytes()..) {
            let (key, bytes) = entry.into_inner()?;
            let block: BlockData = decode("a block", &bytes)?;
            batch.remove(&self.blocks, key);
            batch.remove(&self.numbers, block.hash.as_bytes());
        }
        for block in fork {
            batch.insert(&self.blocks, block.header.number.to_be_bytes(), block.encode());
            batch.insert(&self.numbers, block.hash.as_bytes(), block.header.number.to_be_bytes());
        }
        for entry in self.state.iter() {
            let (key, value) = entry.into_inner()?;
            match state.get(&key[..]) {
                None => batch.remove(&self.state, key),
                Some(wanted) if wanted[..] != value[..] => batch.insert(&self.state, key, &wanted[..]),
                Some(_) => {}
            }
        }
        for (key, value) in state.iter() {
            if !self.state.contains_key(&key[..])? {
                batch.insert(&self.state, &key[..], &value[..]);
            }
        }
        batch.insert(&self.meta, HEAD, number.to_be_bytes());
        batch.commit()?;
        Ok(())
    }

    /// Reads a block.
    pub(super) fn block(&self, hash: Hash) -> Result<Option<BlockData>, StoreError> {
        let Some(number) = self.numbers.get(hash.as_bytes())? else { return Ok(None) };
        self.blocks.get(number)?.map(|bytes| decode("a block", &bytes)).transpose()
    }

    /// Reads the chain, if there is one with this genesis hash.
    pub(super) fn load(&self, genesis: Hash) -> Result<Option<Saved>, StoreError> {
        let Some(head_number) = self.meta.get(HEAD)? else { return Ok(None) };
        let mut hashes = Vec::new();
        let mut head = None;
        for entry in self.blocks.iter() {
            let (number, bytes) = entry.into_inner()?;
            if number > head_number {
                break;
            }
            let block: BlockData = decode("a block", &bytes)?;
            hashes.push(block.hash);
            head = Some(block);
        }
        let Some(head) = head else { return Err(StoreError::Corrupt("there are no blocks".into())) };
        match hashes.first() {
            Some(found) if *found != genesis => {
                return Err(StoreError::OtherChain { found: *found, expected: genesis });
            }
            _ => {}
        }
        let mut state = StateMap::default();
        for entry in self.state.iter() {
            let (key, value) = entry.into_inner()?;
            state.insert(Arc::from(&key[..]), Arc::from(&value[..]));
        }
        Ok(Some(Saved { hashes, head, state }))
    }
}
