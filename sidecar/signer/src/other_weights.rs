//! Records weights that another process has set for mechanisms for which this validator has not requested any.
//!
//! That process is usually the subnet's validator for another mechanism, and must not pause this validator. It could
//! also be an old copy of this validator, which becomes apparent as soon as this validator requests weights for the
//! same mechanism. A file lets that check survive a restart.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use sidecar_util::{NetUid, write_durably};
use tracing::{info, warn};

const VERSION: u32 = 1;
/// Number of blocks (one day) for which another process's weights are remembered. A process that has been silent for
/// longer has stopped, and its weights have expired.
const REMEMBERED_BLOCKS: u64 = 7200;

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    version: u32,
    /// Account and genesis hash.
    subject: String,
    netuid: u16,
    /// The block of the newest weights, by mechanism.
    blocks: BTreeMap<u8, u64>,
}

/// Remembers when other processes last set weights for mechanisms that this validator does not serve. File errors only
/// cause warnings, because the other process's next weights are detected anyway.
pub(super) struct OtherWeights {
    path: PathBuf,
    stored: Stored,
}

impl OtherWeights {
    /// Loads the state from `path`, if the file exists. Ignores a file that was written for a different `subject`
    /// (account and chain).
    pub(super) fn open(path: PathBuf, subject: String) -> Self {
        let read = || -> io::Result<Stored> { Ok(serde_json::from_slice(&fs::read(&path)?)?) };
        let stored = match read() {
            Ok(stored) if stored.version == VERSION && stored.subject == subject => stored,
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                warn!(path = %path.display(), %error, "cannot read which mechanisms other processes serve");
                Stored::default()
            }
            _ => Stored::default(),
        };
        Self { path, stored: Stored { version: VERSION, subject, ..stored } }
    }

    /// Returns the block in which another process last set weights for `mechanism`, unless they have expired by block
    /// `now`.
    pub(super) fn block_in(&self, netuid: NetUid, mechanism: u8, now: u64) -> Option<u64> {
        let block = *self.stored.blocks.get(&mechanism)?;
        (self.stored.netuid == netuid.0 && now < block + REMEMBERED_BLOCKS).then_some(block)
    }

    pub(super) fn add(&mut self, netuid: NetUid, blocks: BTreeMap<u8, u64>) {
        if blocks.is_empty() {
            return;
        }
        if self.stored.netuid != netuid.0 {
            self.stored.netuid = netuid.0;
            self.stored.blocks.clear();
        }
        for (mechanism, block) in blocks {
            info!(
                mechanism,
                block, "another process sets weights for a mechanism that this validator has not requested"
            );
            self.stored.blocks.insert(mechanism, block);
        }
        self.save();
    }

    /// Forgets the weights that were set before block `before`, or all weights if it is `None`.
    pub(super) fn acknowledge(&mut self, before: Option<u64>) {
        let count = self.stored.blocks.len();
        self.stored.blocks.retain(|_, block| before.is_some_and(|before| *block >= before));
        if self.stored.blocks.len() < count {
            self.save();
        }
    }

    fn save(&self) {
        let write = || write_durably(&self.path, &[&serde_json::to_vec(&self.stored)?]);
        if let Err(error) = write() {
            warn!(path = %self.path.display(), %error, "cannot save which mechanisms other processes serve");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = include_str!("../../../e2e/compatibility/187c083b/other-weights.v1.json");
    const SUBJECT: &str = "5CcyqxXnJucaCnQQvvUg5EPzj1uoNAxACZvzArHw5aVDvgNH ";

    #[test]
    fn weights_count_for_a_day_on_their_own_subnet_and_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("other-weights.json");
        let open = |subject: &str| OtherWeights::open(path.clone(), subject.into());
        open(SUBJECT).add(NetUid(7), [(1, 620), (2, 700)].into());
        assert_eq!(fs::read_to_string(&path).unwrap(), SAMPLE.trim_end());

        let cases = [(7, 1, 7819), (7, 1, 7820), (7, 0, 700), (8, 1, 700)];
        let found = cases.map(|(netuid, mechanism, now)| open(SUBJECT).block_in(NetUid(netuid), mechanism, now));
        assert_eq!(found, [Some(620), None, None, None]);
        assert_eq!(open("another account").block_in(NetUid(7), 1, 700), None);

        open(SUBJECT).acknowledge(Some(700));
        assert_eq!([1, 2].map(|mechanism| open(SUBJECT).block_in(NetUid(7), mechanism, 700)), [None, Some(700)]);
        fs::write(&path, "{").unwrap();
        assert_eq!(open(SUBJECT).block_in(NetUid(7), 2, 700), None);
    }
}
