//! The report of which files a copy included and which it omitted.

use std::fmt;
use std::path::PathBuf;

use sidecar_data::{Inventory, format_size};

use crate::host::keys::Kind;

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    pub(crate) copied: Inventory,
    pub(crate) omitted: Vec<Omission>,
}

/// A file or directory that is not copied, although the user did not exclude it.
pub(crate) struct Omission {
    /// The full path on the host or in the old container.
    pub(crate) path: PathBuf,
    pub(crate) cause: Cause,
    /// Whether the path counts as the validator's data. False for a log or a download cache, for example.
    pub(super) is_data: bool,
}

#[derive(PartialEq, Eq)]
pub(crate) enum Cause {
    Environment,
    Wallet,
    ImportFile,
    /// Only the directory's name suggests that it contains wallets.
    SuspectedWallets,
    SuspectedKey {
        kind: Kind,
        bytes: u64,
    },
    /// A symlink that points outside the copied directory, with its target.
    Symlink(PathBuf),
    DanglingSymlink,
    HardLink,
}

impl Omission {
    /// Returns whether the omitted path may contain data that the validator needs.
    pub(crate) fn may_lose_data(&self) -> bool {
        self.is_data && !self.cause.is_harmless()
    }
}

impl Cause {
    pub(crate) fn is_harmless(&self) -> bool {
        matches!(self, Self::Environment | Self::Wallet | Self::ImportFile | Self::DanglingSymlink)
    }

    /// Returns whether the cause is a guess that `--not-a-key` can override.
    pub(crate) fn is_guess(&self) -> bool {
        match self {
            Self::SuspectedWallets => true,
            Self::SuspectedKey { kind, .. } => *kind != Kind::Coldkey,
            _ => false,
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Environment => f.write_str("it is a virtual environment"),
            Self::Wallet => f.write_str("it contains your wallets"),
            Self::ImportFile => f.write_str("it is an input or output of import, with secrets"),
            Self::SuspectedWallets => f.write_str("it seems to contain wallets"),
            Self::SuspectedKey { kind, bytes } => {
                write!(f, "this file of {} seems to contain {}", format_size(*bytes), kind.description())
            }
            Self::Symlink(target) => {
                write!(f, "it is a symlink to `{}`, outside the copied directory", target.display())
            }
            Self::DanglingSymlink => f.write_str("it is a symlink to a path that does not exist"),
            Self::HardLink => f.write_str("it is a hard link to a file that is left out"),
        }
    }
}
