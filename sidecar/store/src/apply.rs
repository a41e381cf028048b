//! Applies log entries to the state, in order.

use std::sync::Arc;

use sidecar_util::MemberId;
use sidecar_util::consensus::{Election, ElectionReason};

use crate::budget::Budget;
use crate::election_weights::BANDS;
use crate::keyspace::{self, Author, Keyspace, KeyspaceError, Output, Restore};
use crate::state::ELECTIONS_MAX;
use crate::{ApplyError, Command, MemberRecord, ReplicatedState, Reply, WEIGHTS_MAX, WeightTable};

impl ReplicatedState {
    /// Applies a command. A refused command does not change the state.
    pub fn apply(&mut self, command: Command) -> Reply {
        let reply = self.dispatch(command);
        self.limit_history();
        reply
    }

    fn dispatch(&mut self, command: Command) -> Reply {
        let result = match command {
            Command::ReplaceWeights(table) => self.replace_weights(table),
            Command::RecordMember(record) => self.record_member(record),
            // An administrator's deletion has no signature, like a restore.
            Command::Keys(command) if self.version() >= 3 && command.only_deletes() => {
                return Reply::Keys(Budget::default().execute(self, None, command));
            }
            // Clients of a group sign their changes.
            Command::Keys(keyspace::Command::Execute(_)) | Command::Request { .. } if !self.accepts_unsigned() => {
                return Reply::Keys(Err(KeyspaceError::PermissionDenied));
            }
            Command::Keys(command) => return Reply::Keys(Budget::default().execute(self, None, command)),
            Command::SetAlarm { node_id, is_full } => {
                if is_full {
                    self.alarms.insert(node_id);
                } else {
                    self.alarms.remove(&node_id);
                }
                return self.done();
            }
            Command::Restore { block } => {
                return match self.restore(block) {
                    Ok(()) => self.done(),
                    Err(error) => {
                        self.restored.clear();
                        Reply::Keys(Err(error))
                    }
                };
            }
            Command::Request { caller, command } => {
                return Reply::Keys(Budget::default().execute(self, Some(&caller), command));
            }
            Command::Certify(certificate) => return Reply::Envelope(self.certify(certificate).map(|()| Vec::new())),
            Command::Envelope(envelope) => return self.open(envelope),
            Command::ReplaceAccess(table) => {
                let previous = self.access.replace(Arc::new(table));
                self.clear_passed_uids(previous.as_deref());
                Ok(())
            }
            Command::Resize { bytes } => {
                self.v2.iter_mut().for_each(|v2| v2.size_bytes = Some(bytes));
                Ok(())
            }
            Command::Maintain(maintenance) => {
                self.maintain(&maintenance);
                Ok(())
            }
            Command::RestorePart(part) => {
                return self.restore_part(part).map_or_else(|error| Reply::Keys(Err(error)), |()| self.done());
            }
            Command::RecordElection(election) => {
                self.record_election(election);
                Ok(())
            }
            Command::Upgrade => {
                self.v2.get_or_insert_default();
                Ok(())
            }
            Command::UpgradeTo3 => self.upgrade_to_3(),
            Command::RecordReplica { member, node_id } => self.record_replica(member, node_id),
            Command::ReplaceCharter(charter) => self.replace_charter(charter),
            Command::QueueRestart { node_id, is_wanted } => self.version_2().map(|state| {
                state.restarts.retain(|queued| *queued != node_id);
                state.restarts.extend(is_wanted.then_some(node_id));
            }),
        };
        result.map_or_else(Reply::Refused, |()| Reply::Done)
    }

    fn upgrade_to_3(&mut self) -> Result<(), ApplyError> {
        self.version_2()?;
        self.is_v3 = true;
        // The table now means something else, so open watches must be judged again.
        self.access = self.access.as_deref().cloned().map(Arc::new);
        Ok(())
    }

    /// Rejects a command that adds data while the store is full, or while any member's volume is almost full.
    pub(crate) fn check_space(&self, command: &keyspace::Command) -> Result<(), KeyspaceError> {
        let is_full = !self.alarms.is_empty() || (self.version() >= 2 && self.is_full());
        if is_full && command.adds_data() { Err(KeyspaceError::NoSpace) } else { Ok(()) }
    }

    /// Applies a command that changes keys or leases. A successful change also discards the snapshot blocks of an
    /// unfinished [`Command::Restore`], whose client is assumed to have failed.
    pub(crate) fn execute(
        &mut self,
        author: Option<Author<'_>>,
        command: keyspace::Command,
    ) -> Result<keyspace::Reply, KeyspaceError> {
        let reply = self.keyspace.apply_for(author, command)?;
        self.restored.clear();
        Ok(reply)
    }

    fn done(&self) -> Reply {
        Reply::Keys(Ok(keyspace::Reply { revision: self.keyspace.revision(), output: Output::Done }))
    }

    fn restore(&mut self, block: Vec<u8>) -> Result<(), KeyspaceError> {
        if self.keyspace != Keyspace::default() {
            return Err(KeyspaceError::NotEmpty);
        }
        if Restore::is_first(&block) {
            self.restored.clear();
        } else if self.restored.is_empty() || block.is_empty() {
            return Err(KeyspaceError::InvalidSnapshot);
        }
        let is_last = Restore::is_last(&block);
        self.restored.push(block);
        if is_last {
            let mut restore = Restore::default();
            // Each block is freed before the next one is added.
            let added = std::mem::take(&mut self.restored).into_iter().try_for_each(|block| restore.add(&block));
            self.keyspace = added.and_then(|()| restore.finish()).map_err(|_| KeyspaceError::InvalidSnapshot)?;
            self.clear_restored_uids();
        }
        Ok(())
    }

    fn replace_weights(&mut self, table: WeightTable) -> Result<(), ApplyError> {
        if table.entries.len() > WEIGHTS_MAX {
            return Err(ApplyError::WeightsSize { entries: wide(table.entries.len()), max: wide(WEIGHTS_MAX) });
        }
        if let Some((hotkey, weight)) = table.entries.iter().find(|(_, weight)| weight.band >= BANDS) {
            return Err(ApplyError::Band { hotkey: *hotkey, band: weight.band, max: BANDS - 1 });
        }
        self.weights = Some(table);
        Ok(())
    }

    fn record_election(&mut self, mut election: Election) {
        match self.elections.last() {
            // The leader has proposed the record of this election a second time.
            Some(last) if last.term == election.term => return,
            Some(_) => {}
            None => election.reason = ElectionReason::Created,
        }
        self.elections.push(election);
        let old = self.elections.len().saturating_sub(ELECTIONS_MAX);
        self.elections.drain(..old);
    }

    fn record_member(&mut self, record: MemberRecord) -> Result<(), ApplyError> {
        self.check_member(record.hotkey.into(), record.node_id)?;
        self.node_ids.insert(record.node_id, record.hotkey);
        self.members.insert(record.hotkey, record);
        Ok(())
    }

    fn record_replica(&mut self, member: MemberId, node_id: u64) -> Result<(), ApplyError> {
        self.check_member(member, node_id)?;
        self.version_2()?.replicas.insert(member, node_id);
        self.node_ids.insert(node_id, member.hotkey);
        Ok(())
    }
}

fn wide(length: usize) -> u64 {
    u64::try_from(length).expect("no supported machine has lengths above 64 bits")
}

#[cfg(test)]
mod tests {
    use sidecar_util::Hotkey;

    use super::*;
    use crate::keyspace::{Delete, KeyRange, Operation, Put};

    fn hotkey(seed: u8) -> Hotkey {
        Hotkey::from([seed; 32])
    }

    fn record(seed: u8, node_id: u64) -> Command {
        Command::RecordMember(MemberRecord { hotkey: hotkey(seed), node_id, address: "a:1".into() })
    }

    #[test]
    fn full_volume_of_any_member_refuses_new_data_only() {
        let mut state = ReplicatedState::default();
        let command = |operation| Command::Keys(keyspace::Command::from(operation));
        let put = || command(Operation::Put(Put { key: b"a".to_vec(), ..Put::default() }));
        let alarm = |node_id, is_full| Command::SetAlarm { node_id, is_full };
        assert!(matches!(state.apply(put()), Reply::Keys(Ok(_))));
        for (node_id, is_full) in [(1, true), (2, true), (1, false)] {
            assert!(matches!(state.apply(alarm(node_id, is_full)), Reply::Keys(Ok(_))));
        }
        assert_eq!(ReplicatedState::decode(&state.encode()[..]).unwrap(), state);
        assert_eq!(state.apply(put()), Reply::Keys(Err(KeyspaceError::NoSpace)));
        let lease = Command::Keys(keyspace::Command::GrantLease { id: 1, ttl_s: 5 });
        assert_eq!(state.apply(lease), Reply::Keys(Err(KeyspaceError::NoSpace)));
        let delete = Delete { range: KeyRange::new(*b"a", []), prev_kv: false };
        assert!(matches!(state.apply(command(Operation::Delete(delete))), Reply::Keys(Ok(_))));
        assert_eq!(state.keyspace().count(), 0);
        state.apply(alarm(2, false));
        assert!(matches!(state.apply(put()), Reply::Keys(Ok(_))));
    }

    #[test]
    fn last_elections_are_remembered_once() {
        let mut state = ReplicatedState::default();
        let election = |term| Election { term, leader: hotkey(1), reason: ElectionReason::HigherRank, time_s: term };
        for term in [1, 2, 2] {
            assert_eq!(state.apply(Command::RecordElection(election(term))), Reply::Done);
        }
        assert_eq!(state.elections(), [Election { reason: ElectionReason::Created, ..election(1) }, election(2)]);
        for term in 3..20 {
            state.apply(Command::RecordElection(election(term)));
        }
        assert!(state.elections().iter().map(|election| election.term).eq(10..20));
        assert_eq!(ReplicatedState::decode(&state.encode()[..]).unwrap(), state);
    }

    #[test]
    fn retired_node_id_is_never_reused() {
        let mut state = ReplicatedState::default();
        assert_eq!(state.apply(record(1, 11)), Reply::Done);
        assert_eq!(state.apply(record(1, 12)), Reply::Done, "a wiped disk returns with a new id");
        assert_eq!(state.check_member(hotkey(1).into(), 11), Err(ApplyError::NodeIdRetired { node_id: 11 }));
        assert_eq!(state.check_member(hotkey(1).into(), 12), Ok(()));
        assert_eq!(state.check_member(hotkey(2).into(), 13), Ok(()));
        let old = state.apply(record(1, 11));
        assert_eq!(old, Reply::Refused(ApplyError::NodeIdRetired { node_id: 11 }));
        for id in [11, 12] {
            let stolen = state.apply(record(2, id));
            assert_eq!(stolen, Reply::Refused(ApplyError::NodeIdTaken { node_id: id, owner: hotkey(1) }));
        }
        assert_eq!(state.member(&hotkey(1)).unwrap().node_id, 12);
    }
}
