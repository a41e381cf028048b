//! Errors of [`crate::ConsensusManager`].

use std::io;
use std::path::PathBuf;

use sidecar_util::Hotkey;

/// How to repair a member whose disk has lost data.
const REPAIR: &str = "check the volume, then delete the folder `group` on it. The member joins again and gets all data \
    from the others, if their majority is online. If several members are damaged, restore one at a time. A member without others \
    loses the store, and needs a backup";

/// An error of [`crate::ConsensusManager`].
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
#[non_exhaustive]
pub enum ConsensusError {
    #[error("cannot read or write `{}`", path.display())]
    Disk {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("`{}` is in use by another process: stop the other sidecar of this validator first", path.display())]
    DiskInUse { path: PathBuf },
    /// A newer version has written the file. Nothing in the folder has changed.
    #[error(
        "`{}` has format {found}, and this version reads formats up to {known}: upgrade the sidecar to the version that wrote it",
        path.display()
    )]
    DiskFormat { path: PathBuf, found: u16, known: u16 },
    /// The disk has lost data that the member had acknowledged. The member must stop, because it could otherwise vote
    /// for a leader that lacks this data.
    #[error("`{}` is damaged at byte {offset}, and contains data that this member has confirmed: {REPAIR}", file.display())]
    Damaged { file: PathBuf, offset: usize },
    /// Like [`Self::Damaged`], but the whole file is gone.
    #[error("`{}` is missing, and contained data that this member has confirmed: {REPAIR}", file.display())]
    Missing { file: PathBuf },
    /// The leader has noticed the loss. The member repairs itself when it is shut down and started again.
    #[error(
        "the disk lacks data that this member has confirmed, as happens when an older copy of a volume is restored: the member \
         moves its files to `{}`, joins again and gets all data from the others, if their majority is online", kept.display()
    )]
    Outdated { kept: PathBuf },
    #[error(
        "`{}` contains the data of group `{found}`, and the Network has group `{expected}`: to join the group of the Network, \
         add `{found}` to `group.previous`, which keeps that data, or delete this folder", folder.display()
    )]
    ForeignCluster { folder: PathBuf, found: String, expected: String },
    #[error(
        "`{}` belongs to validator `{found}`, expected `{expected}`: give each validator its own volume",
        folder.display()
    )]
    ForeignHotkey { folder: PathBuf, found: Hotkey, expected: Hotkey },
    /// The description of the group is invalid.
    #[error("{field}: `{value}` {expected}")]
    Group {
        field: &'static str,
        value: String,
        /// The problem and the expected value, as the end of the sentence.
        expected: &'static str,
    },
    /// The member has stopped, and does not recover by itself.
    #[error("this member has stopped ({cause}): restart the sidecar")]
    Stopped { cause: String },
}

/// The reason why a request has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RequestError {
    #[error("the group has no leader: nothing has changed")]
    NoLeader,
    #[error("no result in time: a command may still take effect")]
    TimedOut,
    #[error("this member has stopped: a command may still take effect")]
    Stopped,
    #[error("the hotkey cannot sign for the store: check the signer, and stop other processes with this hotkey")]
    NotSigned,
    #[error("the group refuses the command of this caller")]
    Denied,
    #[error("the caller sends too many requests")]
    TooManyRequests,
}
