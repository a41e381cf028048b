//! Writes store snapshots on the Network's schedule. `mycelium-sidecar snapshot restore` reads them.
//!
//! Each validator writes its own files, so losing a volume does not lose all snapshots, and no writer has to be
//! elected.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use sidecar_consensus::{ConsensusManager, free_space};
use sidecar_store::backup;
use sidecar_store::keyspace::KeyspaceError;
use sidecar_util::config::{NetworkConfig, SnapshotSchedule};
use sidecar_util::http::SnapshotsStatus;
use sidecar_util::rename_durably;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::chain::node_status::NodeStatus;
use crate::group::{GroupMember, RESERVE_BYTES};

/// Maximum delay before the next attempt if a snapshot was due but none was written, for example after a failure.
const RETRY: Duration = Duration::from_mins(5);

/// Prefix and suffix of the snapshots' file names, which distinguish them from other files in the directory.
const NAME: (&str, &str) = ("store-", ".db");

/// Writes snapshots until `stop`.
pub(crate) async fn run(
    mut networks: watch::Receiver<Arc<NetworkConfig>>,
    mut group: watch::Receiver<GroupMember>,
    node: watch::Sender<NodeStatus>,
    folder: PathBuf,
    stop: CancellationToken,
) {
    loop {
        let schedule = networks.borrow_and_update().snapshots;
        let consensus = group.borrow_and_update().running().cloned();
        let (status, pause) = match schedule {
            None => (None, Duration::MAX),
            Some(schedule) => {
                let (status, pause) = follow(&folder, schedule, consensus.as_ref()).await;
                (Some(status), pause)
            }
        };
        node.send_modify(|node| node.snapshots = status);
        let next = async {
            tokio::select! {
                Ok(()) = networks.changed() => {}
                Ok(()) = group.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
        };
        if stop.run_until_cancelled(next).await.is_none() {
            return;
        }
    }
}

/// Writes a snapshot if one is due, and returns the status and the time until the next attempt. Not being part of the
/// group is not reported as a problem here, because the group's status already shows it.
async fn follow(
    folder: &Path,
    SnapshotSchedule { interval_s, keep }: SnapshotSchedule,
    consensus: Option<&ConsensusManager>,
) -> (SnapshotsStatus, Duration) {
    let interval = Duration::from_secs(interval_s.max(1));
    let due_in = |last: &Option<(PathBuf, SystemTime)>| {
        last.as_ref().map_or(Duration::ZERO, |(_, time)| interval.saturating_sub(time.elapsed().unwrap_or_default()))
    };
    let mut last = files(folder).pop();
    let mut problem = None;
    if let Some(consensus) = consensus.filter(|_| due_in(&last).is_zero()) {
        match write(folder, keep, consensus).await {
            Ok(()) => last = files(folder).pop(),
            Err(error) => {
                warn!(error = format!("{error:#}"), "cannot write a snapshot of the store: will retry");
                problem = Some(format!("{error:#}"));
            }
        }
    }
    let pause = Some(due_in(&last)).filter(|pause| !pause.is_zero()).unwrap_or(RETRY.min(interval));
    let seconds = |time: &SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let status = SnapshotsStatus {
        last_file: last.as_ref().map(|(path, _)| path.display().to_string()),
        last_time_s: last.as_ref().map(|(_, time)| seconds(time)),
        problem,
    };
    (status, pause)
}

/// Writes a snapshot, unless the store is empty. After a store has lost its data, empty snapshots would otherwise
/// gradually replace the useful snapshots.
async fn write(folder: &Path, keep: u32, consensus: &ConsensusManager) -> anyhow::Result<()> {
    consensus.confirm_read().await.context("cannot read the store")?;
    if consensus.replica().read(|keys| keys.count() == 0) {
        return Ok(());
    }
    let file = consensus.replica().file(None, |state| backup::read(state.keyspace()));
    let folder = folder.to_owned();
    tokio::task::spawn_blocking(move || save(&folder, file.revision, &file, keep)).await?
}

/// Writes `parts` to a snapshot file, and deletes all but the newest `keep` snapshots. The snapshot can be as large as
/// the store, so only one part is in memory at a time.
fn save<P>(folder: &Path, revision: i64, parts: &P, keep: u32) -> anyhow::Result<()>
where
    P: Iterator<Item = Result<Vec<u8>, KeyspaceError>> + Clone,
{
    let (mut size, mut end) = (0, Vec::new());
    for part in parts.clone() {
        end = part?;
        size += u64::try_from(end.len())?;
    }
    let context = || format!("cannot write to {}", folder.display());
    std::fs::create_dir_all(folder).with_context(context)?;
    if let Some((last, _)) = files(folder).pop()
        && is_same(&last, size, &end).unwrap_or_default()
    {
        // Reuse the last file if the store is unchanged, so that identical snapshots do not displace older ones.
        return File::open(last).and_then(|last| last.set_modified(SystemTime::now())).with_context(context);
    }
    let free = free_space(folder).with_context(context)?;
    // Leave spare room on the volume, or the group would soon refuse new data.
    let needed = size + 2 * RESERVE_BYTES.max(3 * size);
    ensure!(
        free >= needed,
        "{} has {} MiB of free space, and the next snapshot needs {} MiB: make the volume larger, or keep fewer snapshots",
        folder.display(),
        free >> 20,
        needed >> 20
    );
    let time = Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
    let path = folder.join(format!("{}{time}-revision-{revision}{}", NAME.0, NAME.1));
    let new = folder.join("store.new");
    let options = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).clone();
    let mut file = options.open(&new).with_context(context)?;
    for part in parts.clone() {
        file.write_all(&part?).with_context(context)?;
    }
    file.sync_all().and_then(|()| rename_durably(&new, &path)).with_context(context)?;
    info!(file = %path.display(), size, "snapshot of the store written");
    let files = files(folder);
    let old = files.len().saturating_sub(usize::try_from(keep.max(1))?);
    files.into_iter().take(old).try_for_each(|(path, _)| std::fs::remove_file(path)).with_context(context)
}

/// Returns whether a snapshot file has the given size, and ends with the same digest as `end`.
fn is_same(file: &Path, size: u64, end: &[u8]) -> std::io::Result<bool> {
    let (file, mut digest) = (File::open(file)?, [0; 32]);
    if file.metadata()?.len() != size {
        return Ok(false);
    }
    file.read_exact_at(&mut digest, size.saturating_sub(32))?;
    Ok(end.ends_with(&digest))
}

/// All snapshots in a folder with the times at which they were written, oldest first.
fn files(folder: &Path) -> Vec<(PathBuf, SystemTime)> {
    let is_snapshot = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with(NAME.0) && name.ends_with(NAME.1))
    };
    let paths = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).filter(is_snapshot);
    let mut files: Vec<_> =
        paths.filter_map(|path| Some((path.clone(), path.metadata().ok()?.modified().ok()?))).collect();
    files.sort_by(|(path, time), (other_path, other)| (time, path).cmp(&(other, other_path)));
    files
}

#[cfg(test)]
mod tests {
    use sidecar_consensus::ConsensusConfig;
    use sidecar_consensus::fake::{FakeKey, FakeNetwork, put};
    use sidecar_store::keyspace::Restore;
    use sidecar_util::Sign as _;
    use sidecar_util::config::{GroupConfig, Member, TimingProfile};
    use tokio::sync::watch;

    use super::*;

    #[tokio::test]
    async fn snapshots_are_written_when_due_and_the_newest_ones_stay() {
        let disk = tempfile::tempdir().unwrap();
        let (folder, hotkey) = (disk.path().join("snapshots"), FakeKey::new(1).hotkey());
        let group = GroupConfig {
            cluster_id: "test".into(),
            shared: <_>::default(),
            bootstrap_member: hotkey,
            bootstrapped: false,
            previous: Vec::new(),
            voters: 3,
            timing: TimingProfile::Test,
            members: vec![Member::new(hotkey, "a:1")],
        };
        let config = ConsensusConfig::new(disk.path().join("group"), hotkey);
        let group = watch::Sender::new(group);
        let consensus =
            ConsensusManager::start(config, FakeNetwork::new().transport(hotkey), group.subscribe()).await.unwrap();

        let hourly = SnapshotSchedule { interval_s: 3600, keep: 2 };
        assert_eq!(follow(&folder, hourly, Some(&consensus)).await, (SnapshotsStatus::default(), RETRY), "no keys yet");
        for value in ["1", "2", "3"] {
            consensus.execute(put("a", value)).await.unwrap().unwrap();
            write(&folder, 2, &consensus).await.unwrap();
        }
        write(&folder, 2, &consensus).await.unwrap();
        let (status, pause) = follow(&folder, hourly, Some(&consensus)).await;
        assert!(pause > Duration::from_mins(50), "the next one is due in an hour");
        let files = files(&folder);
        assert!(files[0].0.to_str().unwrap().ends_with("-revision-3.db"), "the last write has changed nothing");
        assert_eq!((files.len(), status.last_file), (2, Some(files[1].0.display().to_string())));
        assert!(files[1].0.to_str().unwrap().ends_with("-revision-4.db"));
        let mut content = std::fs::read(&files[1].0).unwrap();
        let blocks = std::iter::from_fn(|| backup::take_block(&mut content).unwrap());
        assert!(Restore::is_last(&blocks.last().unwrap()));
        let error = save(Path::new("/proc/none"), 1, &std::iter::empty(), 1).unwrap_err();
        assert_eq!(error.to_string(), "cannot write to /proc/none");
        consensus.shutdown().await;
    }
}
