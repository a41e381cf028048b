//! Detects another process that signs with this hotkey: compares the account's nonce with the extrinsics of this process.
//! Pure, apart from [`mod@file`].
//!
//! A lease binds only the processes that request it. A copy of the key in another cluster does not, but each of its
//! extrinsics increases the account's nonce. Nothing else is a proof: the chain itself changes `LastUpdate` when it reveals
//! commits, and a delegate sets weights for a hotkey with a nonce of its own.
//!
//! Nothing is signed before the first sample of the nonce. After an extrinsic of an unknown process, nothing is signed until
//! an administrator acknowledges it, because two signers that continue do more harm than one that stops. Extrinsics of a
//! process that held the lease in between are not foreign. Epochs show them, because a process that restarts finds its own
//! last epoch in its memory.

mod file;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub(crate) use file::{forget_memory, read_memory, write_memory};

/// Blocks without a foreign extrinsic before the first signature of a sidecar without memory.
pub(crate) const WATCH_BLOCKS: u64 = 3;

/// The account at a final block.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct NonceSample {
    pub(crate) block: u64,
    /// Number of extrinsics of the account; `None` if there is no submitter that could count its own.
    pub(crate) nonce: Option<u64>,
    /// Nonces of the extrinsics of this process.
    pub(crate) own: BTreeSet<u64>,
}

/// Relation of this process to the lease at the time of a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It holds the lease.
    Holding {
        epoch: u64,
        /// Whether the chain may still include extrinsics of the previous holder.
        pending: bool,
    },
    /// It does not hold the lease.
    Waiting {
        /// The newest known epoch, or 0.
        epoch: u64,
    },
}

/// Extrinsics that this process did not submit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(deny_unknown_fields)]
#[error(
    "another process signs with this hotkey: at block {block} the chain has {found} extrinsics of the account, but only \
     {known} are known; stop that process, then run `mycelium-sidecar signer acknowledge`"
)]
pub(crate) struct ForeignSignature {
    /// Block of the sample that showed the extrinsics.
    pub(crate) block: u64,
    /// Number of extrinsics on the chain.
    pub(crate) found: u64,
    /// Number of known extrinsics.
    pub(crate) known: u64,
}

/// Result of all samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// There was no sample yet.
    Unchecked,
    /// This number of blocks must pass first.
    Watching {
        blocks: u64,
    },
    Clear,
    Foreign(ForeignSignature),
}

/// Content of the file on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Memory {
    /// Hotkey and chain. The other fields are worthless for another subject.
    subject: String,
    /// Number of known extrinsics.
    nonce: Option<u64>,
    #[serde(rename = "finding")]
    foreign: Option<ForeignSignature>,
    /// The last epoch in which this sidecar held the lease.
    epoch: Option<u64>,
}

/// Compares each sample with the known extrinsics.
#[derive(Debug)]
pub(crate) struct ForeignWatch {
    memory: Memory,
    /// Block of the first sample of a process without memory.
    watching_since: Option<u64>,
    last: Option<NonceSample>,
    /// Block of the first sample after a takeover, while extrinsics of the previous holder can still appear.
    taken_over: Option<u64>,
}

impl ForeignWatch {
    /// Starts with the memory on disk, if it belongs to the same subject.
    pub(crate) fn new(subject: String, memory: Option<Memory>) -> Self {
        let memory = memory.filter(|memory| memory.subject == subject);
        let memory = memory.unwrap_or(Memory { subject, nonce: None, foreign: None, epoch: None });
        Self { memory, watching_since: None, last: None, taken_over: None }
    }

    /// The part that must survive this process.
    pub(crate) fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Whether this process may sign.
    pub(crate) fn verdict(&self) -> Verdict {
        match (self.memory.foreign, &self.last, self.watching_since) {
            (Some(foreign), ..) => Verdict::Foreign(foreign),
            (None, None, _) => Verdict::Unchecked,
            (None, Some(last), Some(since)) if last.block < since + WATCH_BLOCKS => {
                Verdict::Watching { blocks: since + WATCH_BLOCKS - last.block }
            }
            (None, Some(_), _) => Verdict::Clear,
        }
    }

    /// Whether new extrinsics can be those of another holder of the lease.
    fn is_of_a_holder(&mut self, block: u64, standing: Standing) -> bool {
        let own = self.memory.epoch.unwrap_or_default();
        match standing {
            Standing::Waiting { epoch } => epoch > own,
            Standing::Holding { epoch, .. } if epoch == own || epoch == own + 1 => {
                self.memory.epoch = Some(epoch);
                false
            }
            Standing::Holding { epoch, pending } => {
                let since = *self.taken_over.get_or_insert(block);
                let can_appear = pending || block < since + WATCH_BLOCKS;
                if !can_appear {
                    self.memory.epoch = Some(epoch);
                    self.taken_over = None;
                }
                can_appear
            }
        }
    }

    /// Handles a sample. Returns a foreign signature if it is new.
    pub(crate) fn observe(&mut self, sample: NonceSample, standing: Standing) -> Option<ForeignSignature> {
        // Endpoints can be behind each other. An older block shows nothing new.
        if self.last.as_ref().is_some_and(|last| sample.block < last.block) {
            return None;
        }
        let (block, nonce) = (sample.block, sample.nonce);
        self.last = Some(sample);
        if self.memory.foreign.is_some() {
            return None;
        }
        let is_first = self.memory.nonce.is_none() && nonce.is_some();
        if is_first || self.is_of_a_holder(block, standing) {
            self.memory.nonce = self.memory.nonce.max(nonce);
            if is_first || self.watching_since.is_some() {
                self.watching_since = Some(block);
            }
            return None;
        }
        self.memory.foreign = self.compare();
        self.memory.foreign
    }

    /// Counts the extrinsics of this process as known, and finds those that are left.
    fn compare(&mut self) -> Option<ForeignSignature> {
        let NonceSample { block, nonce, own } = self.last.as_ref()?;
        let (found, known) = ((*nonce)?, self.memory.nonce.as_mut()?);
        while *known < found && own.contains(known) {
            *known += 1;
        }
        (found > *known).then_some(ForeignSignature { block: *block, found, known: *known })
    }

    /// Accepts the foreign extrinsics that were found before a block, or all of them.
    ///
    /// # Errors
    /// The extrinsics that were found at this block or later.
    pub(crate) fn acknowledge(&mut self, before: Option<u64>) -> Result<(), ForeignSignature> {
        let Some(foreign) = self.memory.foreign else { return Ok(()) };
        let is_covered = |block: u64| before.is_none_or(|before| block < before);
        if !is_covered(foreign.block) {
            return Err(foreign);
        }
        let last = self.last.as_ref().filter(|last| is_covered(last.block)).and_then(|last| last.nonce);
        self.memory.nonce = self.memory.nonce.max(Some(foreign.found)).max(last);
        self.memory.foreign = self.compare();
        self.memory.foreign.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first lease holder that ever was.
    const HOLDER: Standing = Standing::Holding { epoch: 1, pending: false };

    fn sample(block: u64, nonce: u64, own: &[u64]) -> NonceSample {
        NonceSample { block, nonce: Some(nonce), own: own.iter().copied().collect() }
    }

    /// Without memory. Seven extrinsics are on the chain.
    fn fresh() -> ForeignWatch {
        let mut watch = ForeignWatch::new("a".into(), None);
        assert_eq!(watch.verdict(), Verdict::Unchecked);
        assert_eq!(watch.observe(sample(100, 7, &[]), HOLDER), None);
        watch
    }

    fn clear() -> ForeignWatch {
        let mut watch = fresh();
        watch.observe(sample(103, 7, &[]), HOLDER);
        assert_eq!(watch.verdict(), Verdict::Clear);
        watch
    }

    fn restarted(watch: &ForeignWatch) -> ForeignWatch {
        let memory = serde_json::from_str(&serde_json::to_string(watch.memory()).unwrap()).unwrap();
        ForeignWatch::new("a".into(), Some(memory))
    }

    #[test]
    fn without_memory_some_blocks_pass_before_the_first_signature() {
        let mut watch = fresh();
        assert_eq!(watch.verdict(), Verdict::Watching { blocks: 3 });
        watch.observe(sample(102, 7, &[]), HOLDER);
        assert_eq!(watch.verdict(), Verdict::Watching { blocks: 1 });
        let foreign = watch.observe(sample(103, 8, &[]), HOLDER).unwrap();
        assert_eq!(foreign, ForeignSignature { block: 103, found: 8, known: 7 });
        assert_eq!(watch.verdict(), Verdict::Foreign(foreign));
        let text = foreign.to_string();
        assert!(text.contains("stop that process") && text.contains("mycelium-sidecar signer acknowledge"), "{text}");
    }

    #[test]
    fn own_extrinsics_are_not_foreign() {
        let mut watch = clear();
        assert_eq!(watch.observe(sample(110, 9, &[7, 8]), HOLDER), None);
        // The journal has removed the old ones. An open one is not on the chain yet.
        assert_eq!(restarted(&watch).observe(sample(120, 10, &[9, 10]), HOLDER), None);
        assert!(restarted(&watch).observe(sample(120, 10, &[]), HOLDER).is_some());
    }

    #[test]
    fn a_foreign_extrinsic_between_own_ones_is_found() {
        let foreign = clear().observe(sample(110, 10, &[7, 9]), HOLDER).unwrap();
        assert_eq!((foreign.found, foreign.known), (10, 8));
    }

    #[test]
    fn a_foreign_signature_survives_a_restart_and_another_subject_forgets_it() {
        let mut watch = clear();
        watch.observe(sample(110, 8, &[]), HOLDER).unwrap();
        assert!(matches!(restarted(&watch).verdict(), Verdict::Foreign(_)));
        let mut other = ForeignWatch::new("b".into(), Some(watch.memory().clone()));
        assert_eq!(other.observe(sample(500, 70, &[]), HOLDER), None);
        assert_eq!(other.verdict(), Verdict::Watching { blocks: 3 });
    }

    #[test]
    fn a_foreign_signature_stays_until_it_is_acknowledged() {
        let found = || {
            let mut watch = clear();
            let foreign = watch.observe(sample(110, 8, &[]), HOLDER).unwrap();
            assert_eq!(watch.observe(sample(120, 9, &[]), HOLDER), None);
            (watch, foreign)
        };
        let (mut watch, foreign) = found();
        assert_eq!(watch.acknowledge(Some(110)), Err(foreign));
        // Later extrinsics are not covered.
        assert_eq!(watch.acknowledge(Some(111)).unwrap_err().block, 120);
        assert_eq!(watch.acknowledge(Some(121)), Ok(()));
        assert_eq!(watch.verdict(), Verdict::Clear);
        assert!(watch.observe(sample(130, 10, &[]), HOLDER).is_some());
        let (mut watch, _) = found();
        assert_eq!((watch.acknowledge(None), watch.verdict()), (Ok(()), Verdict::Clear));
    }

    #[test]
    fn an_endpoint_that_is_behind_shows_nothing_new() {
        let mut watch = clear();
        watch.observe(sample(120, 8, &[7]), HOLDER);
        assert_eq!(watch.observe(sample(118, 9, &[7]), HOLDER), None);
        assert_eq!(watch.verdict(), Verdict::Clear);
    }

    #[test]
    fn extrinsics_of_other_lease_holders_are_not_foreign() {
        let mut watch = clear();
        assert_eq!(watch.observe(sample(150, 9, &[]), Standing::Waiting { epoch: 2 }), None);
        let taken = |pending| Standing::Holding { epoch: 3, pending };
        // The last extrinsic of the previous holder can still appear.
        assert_eq!(watch.observe(sample(160, 10, &[]), taken(true)), None);
        assert_eq!(watch.observe(sample(161, 10, &[]), taken(false)), None);
        assert_eq!(watch.observe(sample(170, 10, &[]), taken(false)), None);
        assert_eq!(watch.verdict(), Verdict::Clear);
        assert!(watch.observe(sample(171, 11, &[]), taken(false)).is_some());
    }

    #[test]
    fn a_restarted_process_knows_its_own_last_epoch() {
        let sample = || sample(150, 8, &[]);
        // Nobody else has held the lease since.
        assert!(restarted(&clear()).observe(sample(), Standing::Waiting { epoch: 1 }).is_some());
        assert!(restarted(&clear()).observe(sample(), Standing::Holding { epoch: 2, pending: false }).is_some());
        // Another process has held the lease in between.
        assert_eq!(restarted(&clear()).observe(sample(), Standing::Waiting { epoch: 2 }), None);
        assert_eq!(restarted(&clear()).observe(sample(), Standing::Holding { epoch: 3, pending: false }), None);
    }

    #[test]
    fn without_memory_the_watch_begins_after_the_previous_holder() {
        let mut watch = ForeignWatch::new("a".into(), None);
        let taken = Standing::Holding { epoch: 5, pending: false };
        for block in 100..104 {
            assert_eq!(watch.observe(sample(block, block, &[]), taken), None);
        }
        assert!(matches!(watch.verdict(), Verdict::Watching { .. }));
        watch.observe(sample(107, 103, &[]), taken);
        assert_eq!(watch.verdict(), Verdict::Clear);
    }

    #[test]
    fn messages_can_be_signed_without_a_submitter() {
        let mut watch = ForeignWatch::new("a".into(), None);
        watch.observe(NonceSample { block: 100, ..NonceSample::default() }, HOLDER);
        assert_eq!(watch.verdict(), Verdict::Clear);
    }
}
