//! Divides the store's size among the callers, so that no outsider can take the space of another caller.
//!
//! An *outsider* is any caller other than the Network's own validators and the owners. Outsiders share half of the size.
//! Within that half, a miner's quota is *reserved* for each registered hotkey. What an outsider stores beyond its
//! reserved quota is its *excess*, which must fit into the rest of the half, the *pool*.
//!
//! If the reserved quotas do not fit into the half, there is no pool, and they are granted as long as there is room.
//! Before version 3 of the state, the whole half is granted in that way.

use std::collections::BTreeSet;

use sidecar_util::access::{Grantee, StoreRole};

use crate::ReplicatedState;
use crate::access::{Access, AccessTable, LOCKS, Use};
use crate::keyspace::{Author, Command, KeyRange, KeyspaceError, Reply, Usage};

/// What a validator may store under [`LOCKS`] however much else it stores, so that it can lead and clean up.
const LOCK_QUOTA: Usage = Usage { keys: 100, bytes: 64 << 10 };

impl AccessTable {
    /// Returns the quota that is reserved for an outsider: that of a miner, unless a rule names its hotkey.
    fn reserved_for(&self, caller: &str) -> Usage {
        Usage::quota(self.limits_as(caller, StoreRole::Miner))
    }

    fn reserved_for_miner(&self) -> Usage {
        // No caller has the empty name.
        self.reserved_for("")
    }

    /// Returns the total size of the reserved quotas.
    fn reserved_bytes(&self) -> u64 {
        let of_miner = self.reserved_for_miner().bytes_with_leases();
        let registered = self.callers.values().filter(|standing| standing.uid.is_some()).count();
        let mut total = of_miner.saturating_mul(registered as u64);

        let with_own_limits = self.limits.iter().filter_map(|rule| match &rule.to {
            Grantee::Caller(name) => Some(name.as_str()),
            Grantee::Role(_) | Grantee::OwnValidators => None,
        });
        for name in with_own_limits.collect::<BTreeSet<_>>() {
            // One of the Network's own validators cannot write while it lacks the minimum stake.
            if self.is_named(name) && self.has_writes(name) && !self.is_trusted(name) {
                total = total.saturating_add(self.reserved_for(name).bytes_with_leases().saturating_sub(of_miner));
            }
        }
        total
    }
}

impl ReplicatedState {
    /// Returns the access table if the store can have outsiders. The owner of a standalone store has chosen all users.
    fn table_with_outsiders(&self, since_version: u16) -> Option<&AccessTable> {
        self.access.as_deref().filter(|table| table.block > 0 && self.version() >= since_version)
    }

    fn half_bytes(&self) -> u64 {
        self.size_bytes() / 2
    }

    fn pool_bytes(&self, table: &AccessTable) -> u64 {
        self.half_bytes().saturating_sub(table.reserved_bytes())
    }

    /// Returns how much the outsiders store. All leases count as theirs.
    fn outsiders_bytes(&self, table: &AccessTable) -> u64 {
        let of_trusted: u64 = table.trusted().map(|name| self.keyspace.usage(name).data_bytes()).sum();
        self.keyspace.data_bytes().saturating_sub(of_trusted)
    }

    fn excess_bytes(&self, table: &AccessTable) -> u64 {
        let of_miner = table.reserved_for_miner().data_bytes();
        let large =
            self.keyspace.usages().filter(|(name, usage)| usage.data_bytes() > of_miner && !table.is_trusted(name));
        large.map(|(name, usage)| usage.data_bytes().saturating_sub(table.reserved_for(name).data_bytes())).sum()
    }

    /// Returns how much of the store's size is in use.
    ///
    /// Outsiders can have more than they could write today, for example from an earlier release or from a time with
    /// fewer UIDs. That data takes nothing from the others, so it does not count, up to half of the size.
    pub fn used_bytes(&self) -> u64 {
        let stored = self.keyspace.data_bytes();
        let Some(table) = self.table_with_outsiders(3) else { return stored };
        let beyond_pool = self.excess_bytes(table).saturating_sub(self.pool_bytes(table));
        let beyond_half = self.outsiders_bytes(table).saturating_sub(self.half_bytes());
        stored - beyond_pool.max(beyond_half).min(self.half_bytes())
    }

    /// Returns the size that the store needs for the reserved quotas, or `None` if it is large enough.
    pub fn size_bytes_needed(&self) -> Option<u64> {
        let reserved = self.table_with_outsiders(3)?.reserved_bytes();
        (reserved > self.half_bytes()).then(|| reserved.saturating_mul(2))
    }

    /// Returns a caller's quota for a command with these uses.
    pub(crate) fn quota(&self, caller: &str, uses: &[Use]) -> Usage {
        let Some(table) = &self.access else { return Usage { keys: u64::MAX, bytes: u64::MAX } };
        let quota = Usage::quota(table.limits(caller));
        if self.version() < 3 || table.role(caller) != StoreRole::Validator {
            return quota;
        }
        if uses == [Use::NewLease] {
            // A caller may have as many leases as keys, and the pool has no room for leases.
            let is_outsider = table.block > 0 && !table.is_trusted(caller);
            return if is_outsider { table.reserved_for(caller) } else { quota };
        }

        let mut with_locks = self.keyspace.usage(caller);
        with_locks += LOCK_QUOTA;
        if with_locks.fits_in(quota) {
            return quota;
        }
        let locks = KeyRange::prefix(LOCKS);
        if uses.iter().any(|one| matches!(one, Use::Keys { access: Access::Write, range } if !locks.covers(range))) {
            return quota;
        }
        let with_locks = with_locks.saturating_sub(self.keyspace.usage_in(caller, &locks));
        Usage { keys: quota.keys.max(with_locks.keys), bytes: quota.bytes.max(with_locks.bytes) }
    }

    /// Executes a caller's command. An outsider without room may replace its values, but must not increase its usage.
    pub(crate) fn execute_in_share(&mut self, author: Author<'_>, command: Command) -> Result<Reply, KeyspaceError> {
        match self.without_room(author, &command)? {
            Some(author) => self.execute(Some(author), command).map_err(as_no_space),
            None => self.execute(Some(author), command),
        }
    }

    /// Returns the error with which [`Self::execute_in_share`] would reject a command, or else the increase in the
    /// caller's usage.
    pub(crate) fn check_in_share(&self, author: Author<'_>, command: &Command) -> Result<Usage, KeyspaceError> {
        match self.without_room(author, command)? {
            Some(author) => self.growth(author, command).map_err(as_no_space),
            None => self.growth(author, command),
        }
    }

    fn growth(&self, author: Author<'_>, command: &Command) -> Result<Usage, KeyspaceError> {
        command.transaction().map_or(Ok(Usage::default()), |changes| self.keyspace.check(changes, author))
    }

    /// Returns the caller with a quota of zero if it is an outsider without room for the command. A new lease is
    /// rejected outright in that case. Otherwise returns `None`.
    fn without_room<'a>(&self, author: Author<'a>, command: &Command) -> Result<Option<Author<'a>>, KeyspaceError> {
        match command {
            _ if !command.adds_data() || self.has_room(author, command) => Ok(None),
            Command::GrantLease { .. } => Err(KeyspaceError::NoSpace),
            _ => Ok(Some(Author { quota: Usage::default(), ..author })),
        }
    }

    fn has_room(&self, author: Author<'_>, command: &Command) -> bool {
        let Some(table) = self.table_with_outsiders(2).filter(|table| !table.is_trusted(author.name)) else {
            return true;
        };
        let (stored, half) = (self.keyspace.data_bytes(), self.half_bytes());
        // Anyone can create callers that are not named, so nothing is reserved for them.
        if self.version() < 3 || !table.is_named(author.name) {
            return stored < half || self.outsiders_bytes(table) < half;
        }
        let added_excess = self.added_excess(table, author, command);
        if added_excess > 0 {
            return self.excess_bytes(table) + added_excess <= self.pool_bytes(table);
        }
        stored < half
            || table.reserved_bytes() <= half
            || self.outsiders_bytes(table).saturating_sub(self.excess_bytes(table)) < half
    }

    /// Returns by how many bytes a command would increase its author's excess.
    fn added_excess(&self, table: &AccessTable, author: Author<'_>, command: &Command) -> u64 {
        let reserved = table.reserved_for(author.name);
        if author.quota.fits_in(reserved) {
            return 0;
        }
        let before = self.keyspace.usage(author.name).data_bytes();
        // A command that fails adds nothing, and keeps its own error.
        let after = before + self.growth(author, command).unwrap_or_default().data_bytes();
        after.saturating_sub(before.max(reserved.data_bytes()))
    }
}

fn as_no_space(error: KeyspaceError) -> KeyspaceError {
    match error {
        KeyspaceError::TooManyKeys { .. } | KeyspaceError::TooManyBytes { .. } => KeyspaceError::NoSpace,
        other => other,
    }
}
