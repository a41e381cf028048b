//! Enforces the store's size limit. Only current keys and leases count towards it, and half of it is reserved for
//! trusted callers.
//!
//! The history has a separate limit, which `apply` enforces. A background task on the leader would fall behind under
//! load, and the store would then have to refuse requests or exceed its memory.

use sidecar_util::access::SIZE_MIB_DEFAULT;

use crate::ReplicatedState;
use crate::keyspace::{Author, Command, KeyspaceError, Reply, Usage};

impl ReplicatedState {
    /// Size at which the store refuses new values, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.v2.as_ref().and_then(|v2| v2.size_bytes).unwrap_or(u64::from(SIZE_MIB_DEFAULT) << 20)
    }

    /// Returns whether the current keys and leases have reached the store's size limit.
    pub fn is_full(&self) -> bool {
        self.keyspace.data_bytes() >= self.size_bytes()
    }

    /// Returns the revision to compact, if the history is too large. Data and history together may take half of the
    /// store's size, but the history may always take an eighth.
    pub fn due_compaction(&self) -> Option<i64> {
        let size = self.size_bytes();
        self.keyspace.old_history((size / 2).saturating_sub(self.keyspace.data_bytes()).max(size / 8))
    }

    pub(crate) fn limit_history(&mut self) {
        if self.version() >= 2
            && let Some(revision) = self.due_compaction()
        {
            self.keyspace.apply(Command::Compact { revision }).expect("the revision is in the history");
        }
    }

    /// Returns whether `caller` is untrusted (a miner, or another owner's validator), and untrusted callers have used
    /// up their half of the store. All leases count towards that half.
    fn is_share_full(&self, caller: &str) -> bool {
        let (used, share) = (self.keyspace.data_bytes(), self.size_bytes() / 2);
        // The owner of a standalone store has chosen all users.
        let Some(table) = self.access.as_ref().filter(|table| table.block > 0) else { return false };
        if self.version() < 2 || used < share || table.is_trusted(caller) {
            return false;
        }
        let of_trusted: u64 = table.trusted().map(|name| self.keyspace.usage(name).data_bytes()).sum();
        used.saturating_sub(of_trusted) >= share
    }

    /// Executes a caller's command. If the caller is untrusted and untrusted callers have filled their half of the
    /// store, the command may replace the caller's values, but must not increase its usage.
    pub(crate) fn execute_in_share(&mut self, author: Author<'_>, command: Command) -> Result<Reply, KeyspaceError> {
        match self.without_room(author, &command)? {
            Some(author) => self.execute(Some(author), command).map_err(as_no_space),
            None => self.execute(Some(author), command),
        }
    }

    /// Returns the error with which [`Self::execute_in_share`] would reject a command, or else the increase in the
    /// caller's usage.
    pub(crate) fn check_in_share(&self, author: Author<'_>, command: &Command) -> Result<Usage, KeyspaceError> {
        let check =
            |author| command.transaction().map_or(Ok(Usage::default()), |changes| self.keyspace.check(changes, author));
        self.without_room(author, command)?.map_or_else(|| check(author), |author| check(author).map_err(as_no_space))
    }

    /// Returns the caller with a quota of zero if the command adds data, the caller is untrusted, and untrusted callers
    /// have filled their half of the store. A new lease is rejected outright in that case. Otherwise returns `None`.
    fn without_room<'a>(&self, author: Author<'a>, command: &Command) -> Result<Option<Author<'a>>, KeyspaceError> {
        match command {
            _ if !command.adds_data() || !self.is_share_full(author.name) => Ok(None),
            Command::GrantLease { .. } => Err(KeyspaceError::NoSpace),
            _ => Ok(Some(Author { quota: Usage::default(), ..author })),
        }
    }
}

fn as_no_space(error: KeyspaceError) -> KeyspaceError {
    match error {
        KeyspaceError::TooManyKeys { .. } | KeyspaceError::TooManyBytes { .. } => KeyspaceError::NoSpace,
        other => other,
    }
}
