//! Removes the data that departed callers have left behind.
//!
//! A UID's keys are deleted at the block in which the UID changes hands. A deregistered hotkey's keys, inbox, leases
//! and certificates are deleted after a retention period. That period is counted in blocks, so nothing expires while the
//! chain is unreachable.
//!
//! Keys under prefixes that only validators share are kept. Otherwise a Network would lose its data after replacing a
//! hotkey.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sidecar_util::access::{Grantee, KeyPrefix, RETENTION_BLOCKS_DEFAULT, StoreRole};
use sidecar_util::{Hotkey, Uid};

use crate::access::{Access, AccessTable, INBOXES, Observation};
use crate::envelope::Writer;
use crate::keyspace::KeyRange;
use crate::{Command, ReplicatedState};

/// Maximum amount by which removing one certificate may raise `removed_generation`, which the certificates of new
/// callers must exceed. Callers choose their own generation, so without this limit one caller could lock out all new
/// callers by choosing the highest. Certificates beyond the limit are not removed.
const GENERATION_STEP_MAX: u64 = 1 << 20;

/// Maximum number of departed callers whose data one maintenance command removes. Each removal needs a scan.
const REMOVALS_MAX: usize = 16;

/// What the leader has observed, for [`Command::Maintain`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// Number of the chain's latest finalised block.
    pub block: u64,
    /// Number of blocks for which the keys of a deregistered hotkey stay.
    pub retention_blocks: u32,
    /// The Network's validators. Their data in the store is kept even if they are not registered on the subnet.
    pub members: BTreeSet<Hotkey>,
}

impl Maintenance {
    fn is_over(&self, since: u64) -> bool {
        self.block.saturating_sub(since) >= self.retention_blocks.into()
    }
}

impl ReplicatedState {
    /// Returns the command that the leader should propose next to bring the store's size and content into line with an
    /// observation, if any.
    pub fn next_maintenance(&self, observation: &Observation) -> Option<Command> {
        let v2 = self.v2.as_ref()?;
        let Observation { block, members, access, .. } = observation;
        if access.size_bytes() != self.size_bytes() {
            return Some(Command::Resize { bytes: access.size_bytes() });
        }
        self.access.as_ref().filter(|table| (1..=*block).contains(&table.block))?;
        let retention_blocks = access.retention_blocks.unwrap_or(RETENTION_BLOCKS_DEFAULT);
        let maintenance = Maintenance { block: *block, retention_blocks, members: members.clone() };
        let departed = self.departed(&maintenance);
        let is_due = departed != v2.departed
            || departed.iter().any(|(name, since)| maintenance.is_over(*since) && self.can_remove(name))
            || v2.staged.as_ref().is_some_and(|staged| staged.needs_maintenance(*block));
        is_due.then_some(Command::Maintain(maintenance))
    }

    pub(crate) fn maintain(&mut self, maintenance: &Maintenance) {
        let Some(table) = self.access.clone().filter(|_| self.version() >= 2) else { return };
        let departed = self.departed(maintenance);
        let due = departed.iter().filter(|(name, since)| maintenance.is_over(**since) && self.can_remove(name));
        let due: Vec<&String> = due.map(|(name, _)| name).take(REMOVALS_MAX).collect();
        for name in due {
            if !table.has_writes(name) {
                self.keyspace.revoke_leases_of(name);
                self.remove_certificates(name);
            }
            self.keyspace.delete_keys_of(name, &table.left_by(name));
            if let Some(inbox) = self.inbox(name) {
                self.keyspace.delete_all(inbox);
            }
        }
        let departed = self.departed(maintenance);
        if let Some(v2) = &mut self.v2 {
            v2.departed = departed;
            v2.staged.take_if(|staged| staged.is_abandoned(maintenance.block));
        }
    }

    /// Returns the callers in the state that are neither registered on the subnet nor named by the Network, each with
    /// the block at which this was first noticed.
    fn departed(&self, maintenance: &Maintenance) -> BTreeMap<String, u64> {
        let (Some(table), Some(v2)) = (&self.access, &self.v2) else { return BTreeMap::new() };
        let members: BTreeSet<String> = maintenance.members.iter().map(Hotkey::to_string).collect();
        let certified = self.writers.values().map(|writer| writer.certificate().hotkey.to_string());
        let callers = self.keyspace.callers().map(str::to_owned).chain(certified);
        // A hotkey that has never written can have an inbox too.
        let inboxes = self.keyspace.directories(INBOXES).filter(|name| !table.is_named(name));
        let callers = callers.chain(inboxes.filter(|name| self.inbox(name).is_some()).map(str::to_owned));
        let with_block = |name: String| {
            // The blocks of a restarted chain have lower numbers.
            let since = v2.departed.get(&name).map_or(maintenance.block, |since| maintenance.block.min(*since));
            (name, since)
        };
        callers.filter(|name| !table.is_named(name) && !members.contains(name)).map(with_block).collect()
    }

    /// Returns the inbox of a hotkey, if it has keys and this version of the state cleans it up.
    fn inbox(&self, name: &str) -> Option<KeyRange> {
        let inbox = KeyRange::prefix(format!("{INBOXES}{name}/"));
        (self.version() >= 3 && name.parse::<Hotkey>().is_ok() && self.keyspace.has_keys(&inbox)).then_some(inbox)
    }

    /// Returns whether a departed caller has anything left that can be removed.
    fn can_remove(&self, name: &str) -> bool {
        let Some(table) = &self.access else { return false };
        let has_keys =
            || table.left_by(name).iter().any(|range| self.keyspace.has_writer(range, |writer| writer == name));
        let has_rest = || {
            let mut certificates = self.writers.values().map(Writer::certificate);
            let hotkey = name.parse::<Hotkey>().ok();
            self.keyspace.has_lease_or_unused_number(name)
                || certificates.any(|found| Some(found.hotkey) == hotkey && found.generation <= self.generation_max())
        };
        has_keys() || self.inbox(name).is_some() || (!table.has_writes(name) && has_rest())
    }

    /// Returns the highest generation that a certificate can have and still be removed.
    fn generation_max(&self) -> u64 {
        self.v2.as_ref().map_or(0, |v2| v2.removed_generation.saturating_add(GENERATION_STEP_MAX))
    }

    fn remove_certificates(&mut self, name: &str) {
        let (hotkey, max) = (name.parse::<Hotkey>().ok(), self.generation_max());
        let Some(v2) = &mut self.v2 else { return };
        self.writers.retain(|_, writer| {
            let certificate = writer.certificate();
            let ends = Some(certificate.hotkey) == hotkey && certificate.generation <= max;
            if ends {
                v2.removed_generation = v2.removed_generation.max(certificate.generation);
            }
            !ends
        });
    }

    /// Erases the keys of each UID whose holder has changed since `previous`.
    pub(crate) fn clear_passed_uids(&mut self, previous: Option<&AccessTable>) {
        let (Some(previous), Some(table), Some(_)) = (previous, &self.access, &self.v2) else { return };
        let passed = previous.callers.iter().filter_map(|(name, before)| {
            before.uid.filter(|uid| table.callers.get(name).and_then(|now| now.uid) != Some(*uid))
        });
        let ranges: Vec<KeyRange> = passed.flat_map(|uid| previous.keys_of(uid).chain(table.keys_of(uid))).collect();
        self.keyspace.erase(&ranges);
    }

    /// Erases all keys of a UID if a deregistered hotkey wrote any of them. A restored backup can predate the UID's
    /// current holder.
    pub(crate) fn clear_restored_uids(&mut self) {
        let (Some(table), Some(_)) = (&self.access, &self.v2) else { return };
        let is_departed = |writer: &str| !table.is_named(writer);
        let is_passed = |uid: &Uid| table.written_by(*uid).any(|range| self.keyspace.has_writer(&range, is_departed));
        let passed = table.callers.values().filter_map(|standing| standing.uid).filter(is_passed);
        let ranges: Vec<KeyRange> = passed.flat_map(|uid| table.keys_of(uid)).collect();
        self.keyspace.erase(&ranges);
    }
}

impl AccessTable {
    /// Returns the key ranges that bindings with a `{uid}` prefix assign to the holder of `uid`.
    fn keys_of(&self, uid: Uid) -> impl Iterator<Item = KeyRange> {
        let prefixes = self.bindings.iter().flat_map(|binding| binding.read.iter().chain(&binding.write));
        prefixes.filter_map(move |prefix| of_uid(prefix, uid))
    }

    /// Returns the ranges of [`Self::keys_of`] that the holder of `uid` may write.
    fn written_by(&self, uid: Uid) -> impl Iterator<Item = KeyRange> {
        self.bindings.iter().flat_map(|binding| &binding.write).filter_map(move |prefix| of_uid(prefix, uid))
    }

    /// Returns the ranges in which a deregistered hotkey's keys are deleted: its own prefixes and those that all miners
    /// share, except for any that it may still write.
    fn left_by(&self, name: &str) -> Vec<KeyRange> {
        let prefixes = self.bindings.iter().flat_map(|binding| {
            let is_for_miners = binding.to == Grantee::Role(StoreRole::Miner);
            binding.write.iter().filter(move |prefix| is_for_miners || prefix.is_per_hotkey())
        });
        // `{uid}/` would otherwise stand for all keys.
        let prefixes =
            prefixes.filter(|prefix| prefix.of_caller(name, None).is_some() || prefix.before_uid(name).contains(name));
        let ranges = prefixes.map(|prefix| KeyRange::prefix(prefix.before_uid(name)));
        ranges.filter(|range| self.judge(name, Access::Write, range).is_err()).collect()
    }
}

/// Returns the keys that a prefix covers for one UID. Returns `None` if the prefix is not per UID, or if it overlaps
/// the keys of other UIDs, which can happen in a table from an earlier release.
fn of_uid(prefix: &KeyPrefix, uid: Uid) -> Option<KeyRange> {
    let is_valid = prefix.is_per_uid() && prefix.check_uid().is_ok();
    prefix.of_caller("", Some(uid.0)).filter(|_| is_valid).map(KeyRange::prefix)
}
