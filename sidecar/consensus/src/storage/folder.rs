//! Opens the group's folder on a member's disk, which contains only the log, the vote and the state.
//!
//! If the user or the operator has abandoned a group, its members continue in a new group. One member restores its own
//! state, while the others set their folders aside and join with empty ones. [`disk_plan`] decides which of these a
//! member does.
//!
//! A restored group starts from the state after all log entries on this disk, committed or not. Any of these entries
//! may have been confirmed by a majority, and the members that would know are gone. The new folder is complete before
//! it replaces the old folder, so a crash loses nothing.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use sidecar_util::config::GroupConfig;
use sidecar_util::group::{DiskPlan, disk_plan};
use sidecar_util::rename_durably;

use crate::storage::disk::{Disk, Identity, random_id};
use crate::storage::log::Log;
use crate::storage::snapshot;
use crate::storage::state_machine::StateMachine;
use crate::storage::versions;
use crate::types::config::ConsensusConfig;
use crate::types::error::ConsensusError;
use crate::types::type_config::{Membership, PeerNode, SnapshotMeta, StoredMembership};

/// Opens or creates the data folder for the configured group, with blocking IO.
pub(crate) fn open(config: &ConsensusConfig, group: &GroupConfig) -> Result<(Disk, StateMachine), ConsensusError> {
    let folder = &config.folder;
    let failed = |source| ConsensusError::Disk { path: folder.clone(), source };
    versions::check(folder)?;
    versions::check(&beside(folder, "new"))?;
    finish_restore(folder).map_err(failed)?;
    let create = || Disk::open(folder, &group.cluster_id, config.hotkey);
    let disk = create()?;
    let Identity { cluster_id, incarnation, .. } = disk.identity();
    let disk = match disk_plan(group, config.id(), &cluster_id, incarnation != 0) {
        DiskPlan::Keep => disk,
        DiskPlan::Rename => {
            let identity = Identity { cluster_id: group.cluster_id.clone(), ..disk.identity() };
            disk.replace_identity(identity).map_err(failed)?;
            disk
        }
        DiskPlan::Restore => {
            tracing::warn!(from = cluster_id, to = group.cluster_id, "restoring the state of an abandoned group");
            check_snapshot(folder, &disk.log)?;
            restore(config, group, &disk)?;
            drop(disk);
            set_aside(folder, &cluster_id).and_then(|()| finish_restore(folder)).map_err(failed)?;
            create()?
        }
        DiskPlan::SetAside => {
            drop(disk);
            set_aside(folder, &cluster_id).map_err(failed)?;
            create()?
        }
        DiskPlan::Refuse => {
            let (folder, expected) = (folder.clone(), group.cluster_id.clone());
            return Err(ConsensusError::ForeignCluster { folder, found: cluster_id, expected });
        }
    };
    check_snapshot(folder, &disk.log)?;
    let machine = StateMachine::open(folder).map_err(failed)?;
    Ok((disk, machine))
}

/// Checks that the snapshot contains all entries that were purged from the log.
fn check_snapshot(folder: &Path, log: &Log) -> Result<(), ConsensusError> {
    let failed = |source| ConsensusError::Disk { path: folder.to_owned(), source };
    let Some(purged) = log.purged().map_err(failed)? else { return Ok(()) };
    let file = snapshot::path(folder);
    match snapshot::open(folder).map_err(failed)? {
        None => Err(ConsensusError::Missing { file }),
        Some((meta, _)) if meta.last_log_id < Some(purged) => Err(ConsensusError::Damaged { file, offset: 0 }),
        Some(_) => Ok(()),
    }
}

/// Prepares the folder of the new group, with this member as its only voter. Does nothing if the old log is empty.
fn restore(config: &ConsensusConfig, group: &GroupConfig, old: &Disk) -> Result<(), ConsensusError> {
    let path = beside(&config.folder, "new");
    let failed = |source| ConsensusError::Disk { path: path.clone(), source };
    remove(&path).map_err(failed)?;
    let (last, state) = StateMachine::replay(&config.folder, &old.log).map_err(failed)?;
    if last.is_none() {
        // The member had joined but not received the log yet, so there is nothing to restore.
        return Ok(());
    }
    let identity = Identity {
        cluster_id: group.cluster_id.clone(),
        incarnation: random_id(),
        bootstrapped_here: true,
        ..old.identity()
    };
    let node = (identity.node_id, PeerNode::listed(config.id(), &group.members));
    let membership = Membership::new(vec![[identity.node_id].into()], BTreeMap::from([node])).map_err(io::Error::other);
    let meta =
        SnapshotMeta { last_log_id: last, last_membership: StoredMembership::new(last, membership.map_err(failed)?) };
    let new = Disk::open(&path, &group.cluster_id, config.hotkey)?;
    copy_vote(&old.log, &new.log).and_then(|()| new.replace_identity(identity)).map_err(failed)?;
    StateMachine::write(&path, &meta, &state).map_err(failed)
}

/// Copies the vote from the old log to the new log, because Raft terms must never decrease.
fn copy_vote(old: &Log, new: &Log) -> io::Result<()> {
    old.vote()?.map_or(Ok(()), |vote| futures::executor::block_on(new.save_vote(vote)))
}

/// Renames the prepared folder to `folder`, unless `folder` already exists.
fn finish_restore(folder: &Path) -> io::Result<()> {
    let new = beside(folder, "new");
    if new.exists() && !folder.exists() { rename_durably(&new, folder) } else { Ok(()) }
}

/// Renames the folder of an abandoned group to `group.ID`, to preserve its data.
fn set_aside(folder: &Path, cluster_id: &str) -> io::Result<()> {
    let safe = cluster_id.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    let kept = beside(folder, &safe);
    tracing::warn!(cluster_id, kept = %kept.display(), "this group was given up: joining the new one");
    replace(folder, &kept)
}

/// Renames the closed folder of an outdated member, so that the member's next start creates a new node id.
pub(crate) fn set_outdated_aside(folder: &Path) -> io::Result<()> {
    // The next start would otherwise take the remains of an interrupted restore for the member's folder.
    remove(&beside(folder, "new"))?;
    replace(folder, &outdated_path(folder))
}

/// Returns where an outdated member keeps its old files. Only the latest set is kept, so that they cannot fill the
/// volume.
pub(crate) fn outdated_path(folder: &Path) -> PathBuf {
    beside(folder, "outdated")
}

/// Renames a folder, replacing any folder with the new name.
fn replace(from: &Path, to: &Path) -> io::Result<()> {
    remove(to)?;
    rename_durably(from, to)
}

fn beside(folder: &Path, suffix: &str) -> PathBuf {
    let mut path = folder.as_os_str().to_owned();
    path.push(".");
    path.push(suffix);
    path.into()
}

fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
