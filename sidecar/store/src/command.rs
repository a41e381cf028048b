//! The commands in the log, and the replies to their proposers.
//!
//! Commands are encoded by position, and newer releases replay the logs of older releases. Add new commands at the end,
//! and never remove or move a command.
//!
//! The members of a group are upgraded one at a time. The commands after [`Command::Upgrade`] may therefore be proposed
//! only once the state has reached their [version](crate::VERSION).

use std::{fmt, slice};

use serde::{Deserialize, Serialize};
use sidecar_util::config::Member;
use sidecar_util::consensus::Election;
use sidecar_util::{Hotkey, MemberId};

use crate::access::AccessTable;
use crate::charter::Charter;
use crate::envelope::{Certificate, Envelope, EnvelopeError};
use crate::keyspace::{self, KeyspaceError};
use crate::{ApplyError, Maintenance, RestorePart, WeightTable};

/// A change of the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Replaces the election weights: each member's tier and stake, which decide who should lead. The leader computes
    /// them with [`crate::election_weights::next`], once per epoch.
    ///
    /// The log contains the result instead of the inputs, because replicas must agree even if their versions rank the
    /// members differently.
    ReplaceWeights(WeightTable),
    /// Binds a hotkey to the Raft node on its current disk, and retires the previous node id of the hotkey forever.
    RecordMember(MemberRecord),
    /// Changes keys or leases for the group itself, for example when a lease has expired, or for an administrator.
    Keys(keyspace::Command),
    /// Raises or clears the alarm of a member whose volume is almost full. The store refuses new data while there is an
    /// alarm.
    #[expect(missing_docs, reason = "the field names are clear")]
    SetAlarm { node_id: u64, is_full: bool },
    /// Occurs only in the logs of earlier releases: [`Command::RestorePart`] has replaced it.
    ///
    /// Adds the next block of [`crate::backup`] to an empty store. All keys appear with the last block. An empty block
    /// aborts the restore.
    #[expect(missing_docs, reason = "the field name is clear")]
    Restore {
        #[serde(with = "serde_bytes")]
        block: Vec<u8>,
    },
    /// Changes keys or leases for a caller, if the caller has permission when the command is applied. Only a standalone
    /// store accepts this command.
    Request {
        /// Name of the caller: the SS58 address of its hotkey.
        caller: String,
        /// What the caller wants to change.
        command: keyspace::Command,
    },
    /// Registers the key with which a sidecar signs its changes, and invalidates that sidecar's previous key.
    Certify(Certificate),
    /// Changes keys or leases for a caller that has signed the commands.
    Envelope(Envelope),
    /// Replaces the roles and rules of all callers. The leader computes them with [`crate::access::next`].
    ReplaceAccess(AccessTable),
    /// Records why the leadership has changed. Each new leader proposes this once.
    RecordElection(Election),
    /// Raises the state to version 2. The leader proposes this when all members know that version.
    Upgrade,
    /// Like [`Command::RecordMember`], but for a validator's additional replicas (replica number 1 or higher).
    #[expect(missing_docs, reason = "the field names are clear")]
    RecordReplica { member: MemberId, node_id: u64 },
    /// Replaces the list of members and the rules of a group with several owners.
    ReplaceCharter(Charter),
    /// Adds a node to the end of the restart queue, or removes it from the queue.
    #[expect(missing_docs, reason = "the field names are clear")]
    QueueRestart { node_id: u64, is_wanted: bool },
    /// Sets the size at which the store refuses new values.
    #[expect(missing_docs, reason = "the field name is clear")]
    Resize { bytes: u64 },
    /// Removes what deregistered hotkeys and failed restores have left behind. The leader proposes this.
    Maintain(Maintenance),
    /// Adds the next block of [`crate::backup`] to a store that is in use. All keys change with the last block.
    RestorePart(RestorePart),
    /// Raises the state from version 2 to 3. The leader proposes this when all members know that version, and none of
    /// them may return to an earlier release.
    UpgradeTo3,
}

impl Command {
    /// Returns the command that binds a member to the Raft node on its current disk.
    pub fn record(member: &Member, node_id: u64) -> Self {
        match member.replica {
            0 => Self::RecordMember(MemberRecord { hotkey: member.hotkey, node_id, address: member.address.clone() }),
            _ => Self::RecordReplica { member: member.id(), node_id },
        }
    }

    /// Returns whether the command carries the last block of a restore, and can therefore replace the whole keyspace.
    pub fn ends_restore(&self) -> bool {
        match self {
            Self::Restore { block } | Self::RestorePart(RestorePart { block, .. }) => keyspace::Restore::is_last(block),
            _ => false,
        }
    }

    /// Returns the keyspace commands that this command contains, in the same order as their results.
    pub fn keys(&self) -> &[keyspace::Command] {
        match self {
            Self::Keys(command) | Self::Request { command, .. } => slice::from_ref(command),
            Self::Envelope(envelope) => &envelope.commands,
            _ => &[],
        }
    }
}

impl fmt::Display for Command {
    /// Formats a summary of the command without its keys and values, which must never appear in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReplaceWeights(table) => {
                write!(f, "replace election weights of epoch {} ({} entries)", table.epoch, table.entries.len())
            }
            Self::RecordMember(record) => write!(f, "record member {} as node {}", record.hotkey, record.node_id),
            Self::SetAlarm { node_id, is_full: true } => write!(f, "raise the alarm of node {node_id}"),
            Self::SetAlarm { node_id, is_full: false } => write!(f, "end the alarm of node {node_id}"),
            Self::Restore { block } | Self::RestorePart(RestorePart { block, .. }) => {
                write!(f, "restore {} bytes of a snapshot", block.len())
            }
            Self::Resize { bytes } => write!(f, "resize the store to {bytes} bytes"),
            Self::Maintain(maintenance) => write!(f, "maintain the store at block {}", maintenance.block),
            Self::Keys(command) => show(command, f),
            Self::Request { caller, command } => {
                show(command, f)?;
                write!(f, " for {caller}")
            }
            Self::Certify(certificate) => write!(f, "certify a key of {}", certificate.hotkey),
            Self::Envelope(Envelope { hotkey, sequence, commands, .. }) => {
                write!(f, "open envelope {sequence} of {hotkey} with {} commands", commands.len())
            }
            Self::ReplaceAccess(table) => write!(f, "replace roles by those of block {}", table.block),
            Self::RecordElection(election) => write!(f, "record the election of term {}", election.term),
            Self::Upgrade => f.write_str("upgrade to version 2"),
            Self::UpgradeTo3 => f.write_str("upgrade to version 3"),
            Self::RecordReplica { member, node_id } => write!(f, "record member {member} as node {node_id}"),
            Self::ReplaceCharter(charter) => write!(f, "replace the charter by number {}", charter.serial),
            Self::QueueRestart { node_id, is_wanted: true } => write!(f, "queue the restart of node {node_id}"),
            Self::QueueRestart { node_id, is_wanted: false } => write!(f, "end the restart of node {node_id}"),
        }
    }
}

fn show(command: &keyspace::Command, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match command {
        keyspace::Command::Execute(_) => f.write_str("execute a transaction"),
        keyspace::Command::Compact { revision } => write!(f, "compact revision {revision}"),
        keyspace::Command::GrantLease { id, .. } => write!(f, "grant lease {id}"),
        keyspace::Command::RevokeLease { id } => write!(f, "revoke lease {id}"),
    }
}

/// The Raft node of a validator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// Hotkey of the validator.
    pub hotkey: Hotkey,
    /// Random id, created at the first start with an empty disk.
    pub node_id: u64,
    /// `host:port` of the peer service at the time of this record.
    pub address: String,
}

/// The result of applying a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The entry contained no command: it is blank or changes the membership.
    Nothing,
    /// The command took effect.
    Done,
    /// The command is in the log but changed nothing.
    Refused(ApplyError),
    /// The result of a command that changes keys or leases, sets an alarm or restores a backup. Any member can propose
    /// these commands.
    Keys(KeysReply),
    /// The result of [`Command::Certify`], and the results of the commands in a [`Command::Envelope`].
    Envelope(Result<Vec<KeysReply>, EnvelopeError>),
}

/// The result of a change of keys or leases.
pub type KeysReply = Result<keyspace::Reply, KeyspaceError>;

impl Reply {
    /// Returns one result for each keyspace command in [`Command::keys`], or none if the entry was rejected as a whole.
    pub fn keys(&self) -> &[KeysReply] {
        match self {
            Self::Keys(reply) => slice::from_ref(reply),
            Self::Envelope(Ok(replies)) => replies,
            _ => &[],
        }
    }
}
