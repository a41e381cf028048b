//! Leases and their attached keys. Their deadlines are not replicated, and are kept in [`super::LeaseClock`].

use std::collections::{BTreeMap, BTreeSet};

use super::{Key, KeyspaceError};

/// Maximum time to live of a lease, in seconds. etcd has the same limit.
pub const LEASE_TTL_MAX_S: i64 = 9_000_000_000;

/// A lease.
#[derive(Debug, Clone, Copy)]
pub struct LeaseInfo<'a> {
    /// Time to live that was granted, in seconds.
    pub ttl_s: i64,
    /// The caller that created the lease. `None` in a store without access control.
    pub owner: Option<&'a str>,
    keys: &'a BTreeSet<Key>,
}

impl<'a> LeaseInfo<'a> {
    /// Keys that are deleted with the lease, in order.
    pub fn keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.keys.iter().map(|key| &**key)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Leases(BTreeMap<i64, Lease>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Lease {
    ttl_s: i64,
    owner: Option<Box<str>>,
    keys: BTreeSet<Key>,
}

impl Leases {
    pub(super) fn grant(&mut self, id: i64, ttl_s: i64, owner: Option<&str>) -> Result<(), KeyspaceError> {
        if ttl_s > LEASE_TTL_MAX_S {
            return Err(KeyspaceError::LeaseTtlTooLarge);
        }
        // 0 means no lease.
        if id == 0 || self.0.contains_key(&id) {
            return Err(KeyspaceError::LeaseExists);
        }
        self.0.insert(id, Lease { ttl_s, owner: owner.map(Into::into), keys: BTreeSet::new() });
        Ok(())
    }

    /// Removes a lease and returns its keys.
    pub(super) fn remove(&mut self, id: i64) -> Result<BTreeSet<Key>, KeyspaceError> {
        self.0.remove(&id).map(|lease| lease.keys).ok_or(KeyspaceError::LeaseNotFound)
    }

    pub(super) fn get(&self, id: i64) -> Option<LeaseInfo<'_>> {
        self.0.get(&id).map(|lease| LeaseInfo { ttl_s: lease.ttl_s, owner: lease.owner.as_deref(), keys: &lease.keys })
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn contains(&self, id: i64) -> bool {
        self.0.contains_key(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, i64, Option<&str>)> {
        self.0.iter().map(|(id, lease)| (*id, lease.ttl_s, lease.owner.as_deref()))
    }

    /// Attaches a key to a lease. Does nothing for id 0, which means no lease.
    pub(super) fn attach(&mut self, id: i64, key: &Key) {
        if let Some(lease) = self.0.get_mut(&id) {
            lease.keys.insert(key.clone());
        }
    }

    /// Detaches a key from a lease. Does nothing for id 0 (no lease), or for a lease that is being revoked.
    pub(super) fn detach(&mut self, id: i64, key: &Key) {
        if let Some(lease) = self.0.get_mut(&id) {
            lease.keys.remove(key);
        }
    }
}
