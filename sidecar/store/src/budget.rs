//! Limits the memory that one log entry needs while it is applied or replayed.
//!
//! Members refuse expensive commands before proposing them. However, the state can change before the entry is applied,
//! and logs from earlier releases contain such commands. Every replica therefore checks the
//! [cost](crate::keyspace::Keyspace::cost) again.

use crate::keyspace::{Command, KeyspaceError};
use crate::{KeysReply, ReplicatedState};

/// Maximum memory that the commands of one log entry may need for returned keys and copied values, in bytes. A pod's
/// pending requests never exceed this limit: large requests share 8 MiB, and an envelope contains at most 256 small
/// requests of up to 64 KiB each.
pub const ENTRY_COST_MAX: u64 = 24 * 1024 * 1024;

/// Tracks the memory cost of the commands in one log entry that have taken effect so far.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    spent: u64,
}

impl Budget {
    /// Executes a command of a caller, or of the store itself, within the budget.
    ///
    /// Version 2 of the state rejects a command that exceeds the budget. In version 1, the command must still take
    /// effect, so only its reply is dropped. Values kept with `ignore_value` need no extra memory, because the versions
    /// of a key share them.
    pub(crate) fn execute(
        &mut self,
        state: &mut ReplicatedState,
        caller: Option<&str>,
        mut command: Command,
    ) -> KeysReply {
        let execute = |state: &mut ReplicatedState, command| match caller {
            Some(caller) => state.request(caller, command),
            None => state.check_space(&command).and_then(|()| state.execute(None, command)),
        };
        let left = ENTRY_COST_MAX - self.spent;
        let cost = state.keyspace.cost(command.transaction(), left);
        if cost <= left {
            return execute(state, command).inspect(|_| self.spent += cost);
        }
        if state.version() >= 2 {
            // The cost reveals the size of keys, so check permissions first.
            let is_denied = caller.is_some_and(|caller| state.judge(caller, &command.uses()).is_err());
            let too_large = KeyspaceError::ReplyTooLarge { max: left };
            return Err(if is_denied { KeyspaceError::PermissionDenied } else { too_large });
        }
        if let Command::Execute(transaction) = &mut command {
            transaction.return_no_keys();
        }
        execute(state, command).and(Err(KeyspaceError::ReplyDropped { max: left }))
    }
}
