//! What a copy contains, and what it leaves out.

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

/// A file or directory whose content does not arrive, although the user has not excluded it.
pub(crate) struct Omission {
    /// Its whole path on the machine or in the container.
    pub(crate) path: PathBuf,
    pub(crate) cause: Cause,
    /// False for a log or a download cache.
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
    /// A symlink that leads out of the copied directory, with its target.
    Symlink(PathBuf),
    DanglingSymlink,
    HardLink,
}

impl Omission {
    /// Whether the validator may need it.
    pub(crate) fn may_lose_data(&self) -> bool {
        self.is_data && !self.cause.is_harmless()
    }
}

impl Cause {
    pub(crate) fn is_harmless(&self) -> bool {
        matches!(self, Self::Environment | Self::Wallet | Self::ImportFile | Self::DanglingSymlink)
    }

    /// Whether `--not-a-key` applies.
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
