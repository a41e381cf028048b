//! The one definition of a validator's data, shared by migrations, rollbacks, checkpoints and backups.
//!
//! Subnets store their scores anywhere, so **a file is data unless it is known to be something else**.
//!
//! | type | question |
//! |---|---|
//! | [`Area`] | Which directories of the state volume can contain data? |
//! | [`Class`] | What kind of file is this? |
//! | [`Walker`] | What does a directory contain? It never follows a symlink |
//! | [`Scope`] | Which areas and classes does a copy contain, and which data did it skip? |
//! | [`Selection`] | Which files belong to a scope, and which of them fit a size limit? |
//! | [`Inventory`] | Which files has a migration copied? |
//!
//! These types only read. The [`volume`] module makes the copies, for the sidecar's `state` commands. The
//! [`log`] module stores what a validator has printed.

pub mod log;
pub mod volume;

mod area;
mod budget;
mod class;
mod exclusions;
mod git;
mod inventory;
mod report;
mod scope;
mod selection;
mod tar_entries;
mod walk;

pub use self::area::{Area, INTERNAL, Layout, NEEDS_CODE, PACKAGES, SOURCE, Tree};
pub use self::budget::{Need, Size};
pub use self::class::{Class, Database, SQLITE_SUFFIXES, caches_below, database_file};
pub use self::exclusions::{Exclusions, PatternError};
pub use self::git::Tracked;
pub use self::inventory::{Inventory, Item, PackRequest};
pub use self::report::{ExportReport, Reason, SetSummary, Skipped, Takeover, describe, format_size};
pub use self::scope::{Scope, Settings};
pub use self::selection::Selection;
pub use self::tar_entries::{DamagedArchive, TarInput, for_each_tar_entry};
pub use self::walk::{Entry, ReadError, Walker, open};
