//! Lease deadlines.
//!
//! Only the leader uses the deadlines. They are not replicated, because each renewal would then cost a log entry. When
//! a lease expires, the leader writes [`super::Command::RevokeLease`] to the log, so all replicas delete the same keys
//! at the same revision. A new leader resets every lease to its full time to live. A lease may therefore outlive its
//! time to live, but never expires early.
//!
//! The caller passes in the current time, as a duration since any fixed instant.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Keyspace;

/// The deadlines of all leases.
#[derive(Debug, Clone, Default)]
pub struct LeaseClock {
    deadlines: BTreeMap<i64, Duration>,
    /// The same deadlines, sorted by expiry. Omits the leases that [`Self::take_expired`] has returned.
    order: BTreeSet<(Duration, i64)>,
}

impl LeaseClock {
    /// Starts all leases of a keyspace with their full time to live.
    pub fn new(keyspace: &Keyspace, now: Duration) -> Self {
        let mut clock = Self::default();
        for (id, ttl_s) in keyspace.leases() {
            clock.start(id, ttl_s, now);
        }
        clock
    }

    /// Starts a new lease.
    pub fn start(&mut self, id: i64, ttl_s: i64, now: Duration) {
        self.remove(id);
        let deadline = now + Duration::from_secs(u64::try_from(ttl_s).unwrap_or_default());
        self.deadlines.insert(id, deadline);
        self.order.insert((deadline, id));
    }

    /// Renews a lease. Returns `false` if the lease is unknown or has expired.
    pub fn renew(&mut self, id: i64, ttl_s: i64, now: Duration) -> bool {
        let is_alive = self.deadlines.get(&id).is_some_and(|deadline| self.order.contains(&(*deadline, id)));
        if is_alive {
            self.start(id, ttl_s, now);
        }
        is_alive
    }

    /// Forgets a lease that was revoked.
    pub fn remove(&mut self, id: i64) {
        if let Some(deadline) = self.deadlines.remove(&id) {
            self.order.remove(&(deadline, id));
        }
    }

    /// Remaining time of a lease. `None` if the lease is unknown.
    pub fn remaining(&self, id: i64, now: Duration) -> Option<Duration> {
        self.deadlines.get(&id).map(|deadline| deadline.saturating_sub(now))
    }

    /// Deadline of the lease that expires next.
    pub fn next_deadline(&self) -> Option<Duration> {
        self.order.first().map(|(deadline, _)| *deadline)
    }

    /// Takes the lease that expired first, so that the caller can revoke it. A lease is returned only once, and can
    /// then no longer be renewed.
    pub fn take_expired(&mut self, now: Duration) -> Option<i64> {
        let (deadline, id) = *self.order.first()?;
        (deadline <= now && self.order.remove(&(deadline, id))).then_some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn expired_lease_is_returned_once_and_cannot_be_renewed() {
        let mut clock = LeaseClock::default();
        clock.start(7, 10, seconds(0));
        clock.start(8, 5, seconds(0));
        assert_eq!(clock.next_deadline(), Some(seconds(5)));
        assert!(clock.renew(8, 5, seconds(4)));
        assert_eq!((clock.take_expired(seconds(8)), clock.remaining(8, seconds(8))), (None, Some(seconds(1))));
        assert_eq!([10, 10, 10].map(|now| clock.take_expired(seconds(now))), [Some(8), Some(7), None]);
        assert!(!clock.renew(7, 10, seconds(10)), "its keys are about to be deleted");
        clock.remove(7);
        assert_eq!((clock.remaining(7, seconds(10)), clock.next_deadline()), (None, None));
    }

    #[test]
    fn new_leader_gives_every_lease_its_full_time() {
        let mut keyspace = Keyspace::default();
        keyspace.apply(crate::keyspace::Command::GrantLease { id: 7, ttl_s: 10 }).unwrap();
        let clock = LeaseClock::new(&keyspace, seconds(100));
        assert_eq!(clock.next_deadline(), Some(seconds(110)));
    }
}
