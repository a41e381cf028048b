//! The lifecycle of a validator group, as a state machine that the operator and the sidecars share. This module does no
//! I/O.
//!
//! - [`State::Absent`]: the Network has no group. The state becomes `Named` as soon as a validator is registered on the
//!   subnet, or `Formed` if the validators already have a group, as when a Network is deleted and recreated.
//! - [`State::Named`]: one validator may bootstrap the group. The state becomes `Formed` as soon as it has done so, or
//!   `Named` with a new ID if that validator was deleted or does not respond.
//! - [`State::Formed`]: validators join and leave, and no validator bootstraps the group again. The state can become
//!   `Lost`.
//! - [`State::Lost`]: there is no leader, and a majority of the last voters is gone. The state becomes `Formed` if
//!   enough voters return, or `Named` with a new ID if the store has no keys or the user abandons the group.
//!
//! A group that another owner founded is *joined*, and is never bootstrapped or replaced here. Validators join or leave
//! such a group only if their current store has no keys, or if the user abandons their current group.
//!
//! The operator stores a [`GroupRecord`] and advances it with [`next`]. It saves the record before any sidecar can read
//! the group ID. A sidecar only takes part in the group that the network file names. If its disk holds another group's
//! data, [`disk_plan`] decides what happens to that data. A new record always lists the earlier IDs in `previous`, so
//! that a sidecar with data from an earlier group can still join the new group.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::config::GroupConfig;
use crate::http::{GroupRole, GroupStatus};
use crate::{Hotkey, MemberId, Tao};

/// How long the group may lack a leader before another validator may bootstrap it, if the named validator does not
/// respond. Pulling an image and attaching a volume take less time.
pub const BOOTSTRAP_PATIENCE: Duration = Duration::from_mins(2);
/// Minimum time without a leader before a group can be declared lost. Elections take seconds, and a restarted pod
/// returns within a minute.
pub const LEADERLESS_MAX: Duration = Duration::from_mins(1);
/// Maximum number of earlier group IDs in the record. An ID is only added after a failure or a user's decision.
const PREVIOUS_MAX: usize = 32;

/// The operator's persistent record of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupRecord {
    /// Id of the group.
    pub cluster_id: String,
    /// The only validator that may bootstrap the group.
    pub bootstrap_member: Hotkey,
    /// Whether the group has been bootstrapped.
    pub bootstrapped: bool,
    /// IDs of the earlier groups that this group replaces, oldest first.
    pub previous: Vec<String>,
    /// The last known voters.
    pub voters: BTreeSet<Hotkey>,
    /// Whether the group's store contained any data when the group last had a leader.
    pub has_keys: bool,
    /// Whether another owner has founded the group.
    pub joined: bool,
}

/// What the operator sees of a Network's validators.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// Stake of each validator that may be part of the group; `None` if the validator is not registered on the subnet.
    pub members: BTreeMap<Hotkey, Option<Tao>>,
    /// Whether the operator has yet to determine, for any validator, if it will be a member.
    pub undecided: bool,
    /// The sidecars that respond, with their view of the group. Includes validators that are being deleted.
    pub reports: BTreeMap<Hotkey, Option<GroupStatus>>,
    /// Whether every sidecar has been polled. Until then, such as just after the operator starts, a missing report
    /// means nothing.
    pub all_asked: bool,
    /// Whether any validator's volume exists, even if that validator was deleted.
    pub volumes_kept: bool,
    /// IDs of the groups whose data is on the validators' volumes.
    pub claimed: Vec<String>,
    /// How long no member has known a leader.
    pub leaderless_for: Duration,
    /// ID of the group that the user has chosen to abandon.
    pub abandon: Option<String>,
    /// ID of another owner's group that the user wants to join.
    pub join: Option<String>,
    /// Validators of other owners that the user has listed. The operator cannot see them.
    pub external: BTreeSet<Hotkey>,
}

/// State of a group. The module documentation has the transitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the module documentation describes the variants")]
pub enum State {
    Absent,
    Named,
    Formed,
    Lost,
}

impl State {
    /// Returns the group's current state, before the record is advanced with this observation.
    pub fn of(record: Option<&GroupRecord>, seen: &Observation) -> Self {
        match record {
            // Without validators and without volumes, nothing of the group is left.
            Some(_) if seen.members.is_empty() && !seen.volumes_kept => Self::Absent,
            None => Self::Absent,
            Some(record) if record.joined => Self::Formed,
            Some(record) if !record.bootstrapped && !seen.has_joined(&record.cluster_id) => Self::Named,
            Some(record) if seen.is_leaderless(record, LEADERLESS_MAX) && seen.has_lost_quorum(record) => Self::Lost,
            Some(_) => Self::Formed,
        }
    }
}

/// Returns the group's record after this observation, or `None` if no validator can bootstrap a group. `new_id` must
/// create a unique ID.
pub fn next(record: Option<&GroupRecord>, seen: &Observation, new_id: impl FnOnce() -> String) -> Option<GroupRecord> {
    let state = State::of(record, seen);
    let record = record.filter(|_| state != State::Absent);
    if seen.join.is_some() || record.is_some_and(|record| record.joined) {
        return next_shared(record, seen, new_id);
    }
    let Some(record) = record else {
        // Until all sidecars were asked, one of them may still report a group. If two groups have a leader, only the user knows
        // which one to keep.
        let is_clear = seen.all_asked && seen.led().len() < 2;
        let named = || Some(GroupRecord::named(new_id(), seen.first_member()?, Vec::new()));
        return if is_clear { seen.existing_group().or_else(named) } else { None };
    };
    let record = record.clone().updated(state != State::Named, seen);
    let gives_up = || seen.abandon.as_ref() == Some(&record.cluster_id) && seen.is_leaderless(&record, LEADERLESS_MAX);
    let bootstrap_member = match state {
        State::Named if !seen.members.contains_key(&record.bootstrap_member) => {
            seen.survivor(&record).or_else(|| seen.first_member())
        }
        State::Named
            if seen.is_leaderless(&record, BOOTSTRAP_PATIENCE) && !seen.is_healthy(&record.bootstrap_member) =>
        {
            seen.survivor(&record)
        }
        State::Lost if record.is_replaceable(seen) => seen.survivor(&record),
        State::Formed | State::Lost if gives_up() => seen.survivor(&record),
        _ => None,
    };
    let Some(bootstrap_member) = bootstrap_member else { return Some(record) };
    Some(GroupRecord::named(new_id(), bootstrap_member, record.history()))
}

/// Implements [`next`] for validators that are in another owner's group, or are about to join one.
fn next_shared(
    record: Option<&GroupRecord>,
    seen: &Observation,
    new_id: impl FnOnce() -> String,
) -> Option<GroupRecord> {
    // Our validators never bootstrap another owner's group, so any member can be recorded as `bootstrap_member`.
    let join = |id: &String, previous| {
        let named = GroupRecord::named(id.clone(), *seen.members.keys().next()?, previous);
        Some(GroupRecord { joined: true, ..named }.updated(true, seen))
    };
    let Some(record) = record else { return join(seen.join.as_ref()?, Vec::new()) };
    let record = record.clone().updated(record.bootstrapped || seen.has_joined(&record.cluster_id), seen);
    if seen.join.as_ref() == Some(&record.cluster_id) {
        return Some(GroupRecord { joined: true, ..record });
    }
    let may_leave = seen.all_asked && (!record.has_keys || seen.abandon.as_ref() == Some(&record.cluster_id));
    let moved = may_leave.then(|| match &seen.join {
        Some(id) => join(id, record.history()),
        None => Some(GroupRecord::named(new_id(), seen.survivor(&record)?, record.history())),
    });
    moved.flatten().or(Some(record))
}

impl GroupRecord {
    fn named(cluster_id: String, bootstrap_member: Hotkey, previous: Vec<String>) -> Self {
        let (voters, has_keys) = (BTreeSet::new(), false);
        Self { cluster_id, bootstrap_member, bootstrapped: false, previous, voters, has_keys, joined: false }
    }

    /// Returns the `previous` list for a group that replaces this group: the most recent earlier IDs, followed by this
    /// group's ID.
    fn history(&self) -> Vec<String> {
        let mut ids = [&self.previous[..], std::slice::from_ref(&self.cluster_id)].concat();
        ids.drain(..ids.len().saturating_sub(PREVIOUS_MAX));
        ids
    }

    /// Returns whether a new group can replace this group without loss: the store is empty, and there are no other
    /// owners, who would have to join again.
    pub fn is_replaceable(&self, seen: &Observation) -> bool {
        !self.has_keys && seen.external.is_empty()
    }

    fn updated(self, bootstrapped: bool, seen: &Observation) -> Self {
        let newest = seen.newest(&self.cluster_id);
        let has_keys = match newest {
            Some(newest) => newest.keys > 0,
            None => self.has_keys || seen.reports_of(&self.cluster_id).any(|report| report.keys > 0),
        };
        // Without a leader, take the voters from the member with the newest Raft log.
        let log = |report: &&GroupStatus| (report.last_log_term, report.last_log_index);
        let informed = newest.or_else(|| seen.reports_of(&self.cluster_id).max_by_key(log));
        let voters = informed.map(|report| report.voters.iter().copied().collect::<BTreeSet<_>>());
        let voters = voters.filter(|voters| !voters.is_empty()).unwrap_or(self.voters);
        Self { bootstrapped, voters, has_keys, ..self }
    }

    /// The last known voters that cannot return: their validators were deleted, or have lost their disks.
    pub fn lost_voters<'a>(&'a self, seen: &'a Observation) -> impl Iterator<Item = &'a Hotkey> {
        self.voters.iter().filter(move |voter| {
            let is_empty = |report: &GroupStatus| {
                report.cluster_id == self.cluster_id && report.last_log_index == 0 && report.problem.is_none()
            };
            let is_listed = seen.members.contains_key(*voter) || seen.external.contains(*voter);
            !is_listed || seen.report(voter).is_some_and(is_empty)
        })
    }
}

impl Observation {
    fn all_reports(&self) -> impl Iterator<Item = &GroupStatus> {
        self.reports.values().flatten()
    }

    fn report(&self, hotkey: &Hotkey) -> Option<&GroupStatus> {
        self.reports.get(hotkey)?.as_ref()
    }

    fn reports_of(&self, cluster_id: &str) -> impl Iterator<Item = &GroupStatus> {
        self.all_reports().filter(move |report| report.cluster_id == cluster_id)
    }

    /// Returns the IDs of the groups for which a sidecar reports a leader.
    pub fn led(&self) -> BTreeSet<&str> {
        self.all_reports().filter(|report| report.leader.is_some()).map(|report| &*report.cluster_id).collect()
    }

    /// Returns the most up-to-date sidecar report for this group, among the reports that name a leader.
    pub fn newest(&self, cluster_id: &str) -> Option<&GroupStatus> {
        let led = self.reports_of(cluster_id).filter(|report| report.leader.is_some());
        led.max_by_key(|report| (report.term, report.role == GroupRole::Leader))
    }

    /// Returns whether any sidecar has joined this group. A member that has since left has no role, but still knows the
    /// voters.
    fn has_joined(&self, cluster_id: &str) -> bool {
        self.reports_of(cluster_id).any(|report| report.role != GroupRole::None || !report.voters.is_empty())
    }

    /// Returns whether the group has had no leader for at least `time`. The current reports are checked too, because
    /// `leaderless_for` comes from the previous observation.
    fn is_leaderless(&self, record: &GroupRecord, time: Duration) -> bool {
        self.all_asked && self.leaderless_for >= time && self.newest(&record.cluster_id).is_none()
    }

    /// Returns whether too few of the last known voters can return to form a majority. Returns `false` if no voters are
    /// known, such as after the whole cluster was restored.
    fn has_lost_quorum(&self, record: &GroupRecord) -> bool {
        let (voters, lost) = (record.voters.len(), record.lost_voters(self).count());
        voters > 0 && (voters - lost) * 2 <= voters
    }

    /// Whether the sidecar of a validator responds and can take part in a group.
    fn is_healthy(&self, hotkey: &Hotkey) -> bool {
        let report = self.reports.get(hotkey);
        report.is_some_and(|report| report.as_ref().is_none_or(|report| report.problem.is_none()))
    }

    /// Chooses the validator that bootstraps a new group: the registered validator with the highest stake. Returns
    /// `None` while any validator is undecided, because the first of several new validators to be seen may have a low
    /// stake.
    fn first_member(&self) -> Option<Hotkey> {
        self.heaviest(|_| true).filter(|_| !self.undecided)
    }

    fn heaviest(&self, is_candidate: impl Fn(&Hotkey) -> bool) -> Option<Hotkey> {
        let candidates = self.members.iter().filter(|(hotkey, _)| is_candidate(hotkey));
        let weighed = candidates.filter_map(|(hotkey, stake)| Some(((*stake)?, Reverse(*hotkey))));
        weighed.max().map(|(_, Reverse(hotkey))| hotkey)
    }

    /// Chooses the healthy validator that bootstraps a replacement group. It prefers the newest Raft log, so that the
    /// data is kept, and otherwise the highest stake.
    fn survivor(&self, record: &GroupRecord) -> Option<Hotkey> {
        let is_earlier = |id: &String| *id == record.cluster_id || record.previous.contains(id);
        let log = |hotkey: &Hotkey| {
            let report = self.report(hotkey).filter(|report| is_earlier(&report.cluster_id))?;
            (report.last_log_index > 0).then_some((report.last_log_term, report.last_log_index))
        };
        let healthy = self.members.keys().filter(|hotkey| self.is_healthy(hotkey));
        let newest = healthy.filter_map(|hotkey| Some((log(hotkey)?, Reverse(*hotkey)))).max();
        newest.map(|(_, Reverse(hotkey))| hotkey).or_else(|| self.heaviest(|hotkey| self.is_healthy(hotkey)))
    }

    /// Returns a record for a group that the validators already form. It prefers a group with a leader, then the group
    /// with the most members, then the group found on the most volumes.
    fn existing_group(&self) -> Option<GroupRecord> {
        let joined = self.all_reports().filter(|report| report.role != GroupRole::None || report.problem.is_some());
        let joined: Vec<&str> = joined.map(|report| &*report.cluster_id).collect();
        let claimed: Vec<&str> = self.claimed.iter().map(String::as_str).collect();
        let led = self.led().into_iter().next();
        let id = led.or_else(|| most_common(&joined)).or_else(|| most_common(&claimed))?;
        // This group is never bootstrapped again, so any member can be recorded as `bootstrap_member`.
        let record = GroupRecord::named(id.to_owned(), *self.members.keys().next()?, Vec::new());
        // Until a leader reports otherwise, assume that the volumes contain store data.
        Some(GroupRecord { has_keys: true, ..record }.updated(true, self))
    }
}

fn most_common<'a>(ids: &[&'a str]) -> Option<&'a str> {
    ids.iter().copied().max_by_key(|id| (ids.iter().filter(|other| *other == id).count(), *id))
}

/// What a member does with the group data on its disk before it takes part in the group that `network.json` names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskPlan {
    /// Keep the data, because it belongs to the configured group.
    Keep,
    /// Relabel the disk with the configured group's ID, because the member has never joined a group.
    Rename,
    /// Bootstrap the configured group from the data on disk, which belongs to an abandoned group.
    Restore,
    /// Move the abandoned group's data to another directory, and join with empty storage.
    SetAside,
    /// Do not take part, because the data belongs to a different group that has not been abandoned.
    Refuse,
}

/// Decides what a member does with the data on its disk. `on_disk` is the ID of the group that the data belongs to, and
/// `joined` says whether the member ever joined that group.
pub fn disk_plan(group: &GroupConfig, member: MemberId, on_disk: &str, joined: bool) -> DiskPlan {
    if on_disk == group.cluster_id {
        DiskPlan::Keep
    } else if !joined {
        DiskPlan::Rename
    } else if !group.previous.iter().any(|previous| previous == on_disk) {
        DiskPlan::Refuse
    } else if group.is_bootstrapped_by(member) {
        DiskPlan::Restore
    } else {
        DiskPlan::SetAside
    }
}

#[cfg(test)]
mod tests;
