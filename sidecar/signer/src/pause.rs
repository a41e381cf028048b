//! Decides what a second signer pauses, and for how long.
//!
//! Two processes that change the same part of a neuron overwrite each other, and use up each other's rate limit. The
//! sidecar therefore leaves that part to the other process while it is active, and continues with everything else.
//!
//! The pause ends by itself, early enough for the validator to set new weights before the other process's expire. That
//! also holds if the other process is a sidecar that has paused for this one.
//!
//! `second-signer.json` keeps the warning and the pause of weights across a restart. A restart ends the other pauses,
//! because most code publishes its axon or commitment only once, when it starts.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fmt, fs, io};

use serde::{Deserialize, Serialize};
use sidecar_metagraph::extrinsics::NeuronPart;
use sidecar_util::{NetUid, check_version, write_durably};
use tracing::warn;

const VERSION: u32 = 1;

/// Number of blocks (one day) for which the warning remains, so that the user sees it even if the pause was at night.
const WARNING_BLOCKS: u64 = 7200;

/// Number of epochs for which the other process must be silent. The same number of epochs is left before the activity
/// cutoff: one for the validator's next attempt, and one in case that attempt fails.
const EPOCHS: u64 = 2;

/// The state of the subnet that determines whether a pause is over. A value that is unknown is zero, and nothing is
/// paused then.
#[derive(Debug, Clone, Copy)]
pub(super) struct SubnetTime {
    pub(super) netuid: NetUid,
    pub(super) block: u64,
    pub(super) tempo: u64,
    pub(super) activity_cutoff: u64,
}

impl SubnetTime {
    /// Returns the pause for a change in block `block`, unless that pause is over.
    pub(super) fn pause(self, part: NeuronPart, block: u64) -> Option<Pause> {
        let mut length = (EPOCHS * self.tempo).min(WARNING_BLOCKS);
        if part.is_weights() {
            length = length.min(self.activity_cutoff.saturating_sub(EPOCHS * self.tempo));
        }
        self.is_within(length, block).then_some(Pause { part, block, until: block + length })
    }

    /// A search can be slightly ahead of the known block, whereas a development chain can restart far behind it.
    fn is_within(self, blocks: u64, of: u64) -> bool {
        self.block.abs_diff(of) < blocks
    }
}

/// A part of the neuron that the sidecar leaves to another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "another process signs with this hotkey on this subnet, last seen in block {block}: stop that process, if it is \
     still running. The sidecar leaves {} to it until block {until}, or until you run \
     `mycelium-sidecar signer acknowledge`",
    PartName(*part)
)]
pub struct Pause {
    pub(super) part: NeuronPart,
    pub(super) block: u64,
    until: u64,
}

struct PartName(NeuronPart);

impl fmt::Display for PartName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            NeuronPart::Weights(0) => f.write_str("the weights"),
            NeuronPart::Weights(mechanism) => write!(f, "the weights of mechanism {mechanism}"),
            NeuronPart::Axon => f.write_str("the axon"),
            NeuronPart::Commitment => f.write_str("the commitment"),
        }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Change {
    part: NeuronPart,
    block: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    version: u32,
    /// Account and genesis hash.
    subject: String,
    netuid: u16,
    /// The other process's newest change to each part.
    changes: Vec<Change>,
}

/// Remembers what another process has changed. File errors only cause warnings, because that process's next extrinsic
/// is detected anyway.
pub(super) struct Pauses {
    /// `None` if the file is from a newer release, and must not be replaced.
    path: Option<PathBuf>,
    stored: Stored,
    /// The parts that the other process has changed since this process started.
    seen: BTreeSet<NeuronPart>,
    /// The parts for which a request was refused in their current pause.
    refused: BTreeSet<NeuronPart>,
    /// The parts for which one request was admitted in their current pause.
    admitted: BTreeSet<NeuronPart>,
}

impl Pauses {
    /// Loads the state from `path`, if the file exists. Ignores a file that was written for a different `subject`
    /// (account and chain).
    pub(super) fn open(path: PathBuf, subject: String) -> Self {
        let (mut stored, mut is_writable) = (Stored::default(), true);
        let mut read = || -> anyhow::Result<()> {
            let bytes = match fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                read => read?,
            };
            check_version(&path, &bytes, "version", VERSION).inspect_err(|_| is_writable = false)?;
            stored = serde_json::from_slice(&bytes)?;
            Ok(())
        };
        if let Err(error) = read() {
            warn!(path = %path.display(), %error, "cannot read what a second signer has changed");
        }
        if stored.subject != subject {
            stored = Stored { version: VERSION, subject, ..Stored::default() };
        }
        let (seen, refused, admitted) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        Self { path: is_writable.then_some(path), stored, seen, refused, admitted }
    }

    /// Records that another process has changed `part` in `block`.
    pub(super) fn add(&mut self, time: SubnetTime, part: NeuronPart, block: u64) {
        if self.pause(time, part).is_none() {
            self.refused.remove(&part);
            self.admitted.remove(&part);
        }
        self.seen.insert(part);
        if self.recent(time).any(|change| change.part == part && change.block >= block) {
            return;
        }
        let others = self.recent(time).filter(|change| change.part != part);
        self.stored.changes = others.chain([Change { part, block }]).collect();
        self.stored.netuid = time.netuid.0;
        self.save();
    }

    /// Checks that a request may change `part`.
    pub(super) fn admit(&mut self, time: SubnetTime, part: NeuronPart) -> Result<(), Pause> {
        let Some(pause) = self.pause(time, part) else { return Ok(()) };
        // Most code publishes its axon or commitment only once, when it starts, and never repeats a refused request.
        if !part.is_weights() && self.admitted.insert(part) {
            return Ok(());
        }
        self.refused.insert(part);
        Err(pause)
    }

    /// Returns the pause that keeps this neuron from doing its job, if any. A validator needs its weights, whereas a
    /// miner only shows what it needs by requesting it.
    pub(super) fn blocking(&self, time: SubnetTime, is_validator: bool) -> Option<Pause> {
        let is_needed = |part: NeuronPart| if is_validator { part.is_weights() } else { self.refused.contains(&part) };
        self.active(time).filter(|pause| is_needed(pause.part)).max_by_key(|pause| pause.block)
    }

    /// Returns the newest pause that is not over.
    pub(super) fn newest(&self, time: SubnetTime) -> Option<Pause> {
        self.active(time).max_by_key(|pause| pause.block)
    }

    /// Returns the warning about another process that was active within the last day.
    pub(super) fn warning(&self, time: SubnetTime) -> Option<String> {
        if let Some(pause) = self.newest(time) {
            return Some(pause.to_string());
        }
        let Change { part, block } = self.recent(time).max_by_key(|change| change.block)?;
        Some(format!(
            "another process changed {} of this hotkey in block {block}, and the sidecar is signing as usual: if that \
             was not you, find and stop that process. This warning ends after a day",
            PartName(part)
        ))
    }

    /// Forgets the changes before block `before`, or all changes if it is `None`. Returns whether there were any.
    pub(super) fn acknowledge(&mut self, before: Option<u64>) -> bool {
        let count = self.stored.changes.len();
        self.stored.changes.retain(|change| before.is_some_and(|before| change.block >= before));
        let has_changed = self.stored.changes.len() < count;
        if has_changed {
            self.save();
        }
        has_changed
    }

    fn recent(&self, time: SubnetTime) -> impl Iterator<Item = Change> {
        let changes = if self.stored.netuid == time.netuid.0 { &self.stored.changes[..] } else { &[] };
        changes.iter().copied().filter(move |change| time.is_within(WARNING_BLOCKS, change.block))
    }

    fn active(&self, time: SubnetTime) -> impl Iterator<Item = Pause> {
        let changes = self.recent(time).filter(|change| change.part.is_weights() || self.seen.contains(&change.part));
        changes.filter_map(move |change| time.pause(change.part, change.block))
    }

    fn pause(&self, time: SubnetTime, part: NeuronPart) -> Option<Pause> {
        self.active(time).find(|pause| pause.part == part)
    }

    fn save(&self) {
        let Some(path) = &self.path else { return };
        let write = || write_durably(path, &[&serde_json::to_vec(&self.stored)?]);
        if let Err(error) = write() {
            warn!(path = %path.display(), %error, "a restart would forget the second signer");
        }
    }
}

#[cfg(test)]
mod tests {
    use NeuronPart::{Axon, Commitment, Weights};

    use super::*;

    const SAMPLE: &str = include_str!("../../../e2e/compatibility/unreleased/second-signer.v1.json");
    const SUBJECT: &str = "5CcyqxXnJucaCnQQvvUg5EPzj1uoNAxACZvzArHw5aVDvgNH ";

    fn at(block: u64) -> SubnetTime {
        SubnetTime { netuid: NetUid(7), block, tempo: 360, activity_cutoff: 5000 }
    }

    fn open(directory: &tempfile::TempDir) -> Pauses {
        Pauses::open(directory.path().join("second-signer.json"), SUBJECT.into())
    }

    #[test]
    fn pause_covers_one_part_for_two_epochs_and_the_warning_lasts_a_day() {
        let parts = [Weights(0), Weights(1), Axon, Commitment];
        for changed in parts {
            let directory = tempfile::tempdir().unwrap();
            let mut pauses = open(&directory);
            pauses.add(at(1003), changed, 1000);
            assert_eq!(pauses.blocking(at(1003), true).is_some(), changed.is_weights());
            assert_eq!(pauses.blocking(at(1003), false), None);
            assert_eq!(pauses.admit(at(1003), changed).is_ok(), !changed.is_weights(), "the first request");
            for part in parts {
                assert_eq!(pauses.admit(at(1719), part).is_err(), part == changed);
                assert_eq!(pauses.admit(at(1720), part), Ok(()));
            }
            assert!(pauses.blocking(at(1719), false).is_some());
            assert_eq!([8199, 8200].map(|block| pauses.warning(at(block)).is_some()), [true, false]);

            pauses.add(at(1703), changed, 1700);
            assert_eq!([2419, 2420].map(|block| pauses.admit(at(block), changed).is_ok()), [false, true]);
        }
    }

    #[test]
    fn pause_of_weights_leaves_two_epochs_before_the_cutoff() {
        for (activity_cutoff, expected) in [(1440, Some(1720)), (1000, Some(1280)), (720, None), (360, None), (0, None)]
        {
            let time = SubnetTime { activity_cutoff, ..at(1000) };
            assert_eq!(time.pause(Weights(0), 1000).map(|pause| pause.until), expected, "{activity_cutoff}");
        }
    }

    /// Both validators request weights in the same blocks, so each sidecar always finds the other one's too late.
    #[test]
    fn two_sidecars_that_pause_for_each_other_never_let_the_weights_expire() {
        for activity_cutoff in [360, 720, 800, 1080, 1440, 5000] {
            let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let mut sidecars = [open(&directories[0]), open(&directories[1])];
            let mut last = 0;
            for block in (360..7200).step_by(360) {
                let time = SubnetTime { activity_cutoff, ..at(block) };
                assert!(block - last <= activity_cutoff.min(720), "cutoff {activity_cutoff}, block {block}");
                let has_set = sidecars.each_mut().map(|sidecar| sidecar.admit(time, Weights(0)).is_ok());
                for (other, _) in has_set.iter().rev().enumerate().filter(|(_, has_set)| **has_set) {
                    sidecars[other].add(time, Weights(0), block);
                    last = block;
                }
            }
        }
    }

    #[test]
    fn restart_keeps_the_warning_and_the_pause_of_weights() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("second-signer.json");
        let mut pauses = open(&directory);
        for (part, block) in [(Weights(1), 620), (Axon, 700), (Commitment, 710)] {
            pauses.add(at(block), part, block);
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), SAMPLE.trim_end());

        let mut pauses = open(&directory);
        assert_eq!([Weights(1), Axon].map(|part| pauses.admit(at(720), part).is_ok()), [false, true]);
        assert_eq!(pauses.warning(SubnetTime { netuid: NetUid(8), ..at(720) }), None);
        assert_eq!(Pauses::open(path.clone(), "another account".into()).warning(at(720)), None);
        assert!(pauses.acknowledge(Some(710)));
        assert!(open(&directory).warning(at(720)).unwrap().contains("the commitment of this hotkey in block 710"));

        fs::write(&path, r#"{"version":2}"#).unwrap();
        open(&directory).add(at(800), Axon, 800);
        assert_eq!(fs::read_to_string(&path).unwrap(), r#"{"version":2}"#);
    }
}
