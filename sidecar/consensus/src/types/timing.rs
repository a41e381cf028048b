//! The group's timeouts and intervals, which must be the same on all members.
//!
//! Each Raft node computes leader leases from its own election timeout. If the timeouts differed, a deposed leader
//! could still trust its lease while its successor commits. The leader therefore does not add members with a different
//! timing profile.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use sidecar_util::config::TimingProfile;

/// Maximum number of slots (delays of `Timing::slot`) that a voter waits for higher-ranked voters to campaign. Five
/// slots fit into one leader lease in all profiles.
const RANKS_MAX: usize = 5;
/// Number of log entries between two snapshots.
const ENTRIES_PER_SNAPSHOT: u64 = 4096;
/// Number of log entries that remain after a snapshot. A member that was offline briefly needs only these entries.
const ENTRIES_KEPT: u64 = 1024;

/// The durations of one profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Timing {
    pub(crate) profile: TimingProfile,
    /// Time between two heartbeats of the leader, and between two pings of a voter that suspects the leader.
    pub(crate) heartbeat: Duration,
    /// Time for which a follower rejects other candidates after a message of the leader. This is the maximum election
    /// timeout of openraft.
    pub(crate) lease: Duration,
    /// Minimum election timeout of openraft, and the time limit of a vote.
    election_min: Duration,
    /// Delay between the campaigns of two consecutive ranks. It must cover a heartbeat, two round trips, two flushes
    /// and the delay of the scheduler. Otherwise a voter campaigns before a higher-ranked live voter can win.
    pub(crate) slot: Duration,
    /// Time for which a voter must be online and caught up before a lower-ranked leader hands over to it.
    pub(crate) settled_after: Duration,
    /// Time for which a voter must be silent before a learner replaces it. A machine restarts in less time.
    pub(crate) lost_after: Duration,
}

impl Timing {
    pub(crate) fn of(profile: TimingProfile) -> Self {
        let ms = Duration::from_millis;
        let (heartbeat, election_min, lease, slot) = match profile {
            TimingProfile::Test => (ms(50), ms(299), ms(300), ms(50)),
            TimingProfile::Lan => (ms(100), ms(500), ms(1000), ms(150)),
            // openraft waits for the reply to a heartbeat for one interval. A round trip around the world takes 300 ms.
            TimingProfile::Wan => (ms(600), ms(2500), ms(5000), ms(1000)),
        };
        let (settled_after, lost_after) = match profile {
            TimingProfile::Test => (ms(1000), ms(3000)),
            TimingProfile::Lan | TimingProfile::Wan => (Duration::from_secs(30), Duration::from_mins(10)),
        };
        Self { profile, heartbeat, lease, election_min, slot, settled_after, lost_after }
    }

    /// Returns how long a voter may leave pings unanswered before lower-ranked voters stop waiting for its campaign.
    pub(crate) fn silent_after(self) -> Duration {
        self.heartbeat * 3
    }

    /// Time without a message of the leader after which a voter pings the other voters. It is short enough to find
    /// offline voters before the lease ends, and long enough that a healthy group never pings.
    pub(crate) fn suspicion(self) -> Duration {
        self.lease * 2 / 5
    }

    /// Returns how long a voter with this rank delays its campaign, so that higher-ranked voters can win first.
    pub(crate) fn wait_of_rank(self, rank: usize) -> Duration {
        self.slot * u32::try_from(rank.min(RANKS_MAX)).expect("at most RANKS_MAX")
    }

    /// Time without a message of the leader after which openraft's own elections are turned on.
    pub(crate) fn watchdog_timeout(self, voters: usize) -> Duration {
        self.lease + self.wait_of_rank(voters) + self.lease
    }

    /// Time between two checks of the membership.
    pub(crate) fn membership_interval(self) -> Duration {
        self.heartbeat * 5
    }

    /// Time limit for the reply to a `Hello`.
    pub(crate) fn hello_timeout(self) -> Duration {
        self.lease
    }

    /// Time for which the bootstrap member retries members that do not answer, before it creates the group without
    /// them.
    pub(crate) fn bootstrap_timeout(self) -> Duration {
        self.lease * 5
    }

    /// Time for which a node must be silent before its hotkey can return with another node id.
    pub(crate) fn replaced_after(self) -> Duration {
        self.lease * 2
    }

    /// Time for which a node must be silent before the leader ends its alarm for a full volume. By then the node no
    /// longer knows a leader, so it does not raise the alarm again while it is cut off.
    pub(crate) fn alarm_ends_after(self) -> Duration {
        self.lease * 2
    }

    /// Returns the time limit for a client's request. As in etcd, it leaves enough time to elect a new leader.
    pub(crate) fn request_timeout(self) -> Duration {
        Duration::from_secs(5) + self.lease * 2
    }

    /// Pause before a request of a client is sent to a leader again.
    pub(crate) fn retry(self) -> Duration {
        self.heartbeat / 5
    }

    /// Time limit for one chunk of a snapshot. The reply to the last chunk includes writing the snapshot to disk.
    pub(crate) fn chunk_timeout(self) -> Duration {
        self.lease * 5
    }

    /// Configuration of openraft.
    pub(crate) fn config(self, cluster_id: &str) -> Config {
        let config = Config {
            cluster_name: cluster_id.to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.lease),
            // `campaign` and `heartbeat` replace openraft's timers. `watchdog` turns elections on if no voter campaigns.
            enable_elect: false,
            enable_tick: false,
            enable_pre_vote: Some(true),
            // The followers write an entry to disk at the same time as the leader.
            broadcast_submitted_on_append: Some(true),
            // A leader without a quorum pauses its heartbeats and replication. Otherwise it would renew its lease on
            // the members that it still reaches, and they could not vote for a new leader.
            quorum_loss_probe_interval: Some(millis(self.lease * 2)),
            // A restarted leader needs a new election, because its state may be older than the entries that it
            // confirmed.
            enable_leader_restore: Some(false),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(ENTRIES_PER_SNAPSHOT),
            max_in_snapshot_log_to_keep: ENTRIES_KEPT,
            replication_lag_threshold: ENTRIES_PER_SNAPSHOT * 2,
            purge_batch_size: 256,
            install_snapshot_timeout: millis(self.chunk_timeout()),
            backoff: Some(format!("{}ms ..{}ms", millis(self.heartbeat), millis(self.lease))),
            ..Config::default()
        };
        config.validate().expect("a test validates all profiles")
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).expect("the durations of all profiles are short")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_rank_campaigns_within_two_leases_in_every_profile() {
        for profile in [TimingProfile::Test, TimingProfile::Lan, TimingProfile::Wan] {
            let timing = Timing::of(profile);
            assert_eq!(timing.config("a").heartbeat_interval, millis(timing.heartbeat));
            assert!(timing.wait_of_rank(7) <= timing.lease, "{profile:?}");
            assert!(timing.watchdog_timeout(7) <= timing.lease * 3, "{profile:?}");
            assert!(timing.slot >= timing.heartbeat, "{profile:?}");
            assert!(timing.suspicion() + timing.silent_after() <= timing.lease, "{profile:?}");
        }
    }
}
