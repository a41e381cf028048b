//! Reloads files that change while the sidecar is running: the network file, the settings of the validator or miner,
//! and the signer policy.
//!
//! The watch is on the file's directory, because the kubelet replaces symlinks two levels above the file. After each
//! event, the file's content is compared with the previous version. The file is also polled, because some file systems
//! do not send events, and the kernel limits the number of watches. If the file is invalid, the error is reported and
//! the last valid version stays active.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use notify::{EventHandler, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;
use tracing::{error, info, warn};

/// Polling interval if the file's directory cannot be watched. The kubelet itself needs up to a minute to update the
/// file.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Polling interval while the file's directory is watched, in case the file system sends no events.
const DISTRUST_INTERVAL: Duration = Duration::from_mins(1);

/// The last valid version of a file, and the error of the current version.
#[derive(Debug, Clone)]
pub(crate) struct FileContent<T> {
    pub(crate) content: watch::Receiver<Arc<T>>,
    pub(crate) error: watch::Receiver<Option<String>>,
}

impl<T: Default> Default for FileContent<T> {
    /// Without a file, the content is the default and never changes.
    fn default() -> Self {
        Self { content: watch::Sender::default().subscribe(), error: watch::Sender::default().subscribe() }
    }
}

/// Opens a watched file if `path` is set. Otherwise, returns default content that never changes.
///
/// # Errors
/// Returns the error of `parse`, which also handles a failure to read the file.
pub(crate) async fn open_optional<T: PartialEq + Default>(
    path: Option<&PathBuf>,
    parse: fn(&Path, FileRead) -> anyhow::Result<T>,
) -> anyhow::Result<(FileContent<T>, Option<WatchedFile<T>>)> {
    let Some(path) = path else { return Ok((FileContent::default(), None)) };
    let file = WatchedFile::open(path.clone(), parse).await?;
    Ok((file.subscribe(), Some(file)))
}

/// Result of reading a file.
pub(crate) type FileRead = std::io::Result<Vec<u8>>;

/// Reloads a file whenever it changes, until all receivers of its content are dropped.
pub(crate) struct WatchedFile<T> {
    path: PathBuf,
    parse: fn(&Path, FileRead) -> anyhow::Result<T>,
    /// Last content of the file; `None` if the file could not be read.
    seen: Option<Vec<u8>>,
    /// The last valid version.
    content: watch::Sender<Arc<T>>,
    /// The error, if the current version is invalid.
    error: watch::Sender<Option<String>>,
}

impl<T: PartialEq> WatchedFile<T> {
    /// Reads and parses the file for the first time. `parse` is given the path to use in its error messages.
    ///
    /// # Errors
    /// Returns the error of `parse`, which also handles a failure to read the file.
    pub(crate) async fn open(path: PathBuf, parse: fn(&Path, FileRead) -> anyhow::Result<T>) -> anyhow::Result<Self> {
        let read = tokio::fs::read(&path).await;
        let seen = read.as_ref().ok().cloned();
        let content = watch::Sender::new(Arc::new(parse(&path, read)?));
        Ok(Self { path, parse, seen, content, error: watch::Sender::new(None) })
    }

    /// Opens a file that may not exist yet. The content is `T::default()` until a valid version appears.
    pub(crate) async fn awaiting(path: PathBuf, parse: fn(&Path, FileRead) -> anyhow::Result<T>) -> Self
    where
        T: Default,
    {
        let mut file =
            Self { path, parse, seen: None, content: watch::Sender::default(), error: watch::Sender::default() };
        file.reload().await;
        if file.seen.is_none() {
            warn!(path = %file.path.display(), "waiting for the file");
        }
        file
    }

    pub(crate) fn subscribe(&self) -> FileContent<T> {
        FileContent { content: self.content.subscribe(), error: self.error.subscribe() }
    }

    pub(crate) async fn run(mut self) {
        let changed = Arc::new(Notify::new());
        let on_event = changed.clone();
        let watcher = watch_directory(&self.path, move |_| on_event.notify_one()).inspect_err(|error| {
            warn!(
                path = %self.path.display(),
                %error,
                "cannot watch the directory of the file: the file is read every 5 seconds instead"
            );
        });
        let interval = if watcher.is_ok() { DISTRUST_INTERVAL } else { POLL_INTERVAL };
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.content.is_closed() {
            tokio::select! {
                _ = ticks.tick() => {}
                () = changed.notified() => {}
            }
            self.reload().await;
        }
    }

    async fn reload(&mut self) {
        let read = tokio::fs::read(&self.path).await;
        if read.as_ref().ok() == self.seen.as_ref() {
            return;
        }
        self.seen = read.as_ref().ok().cloned();
        match (self.parse)(&self.path, read) {
            Ok(content) => {
                self.error.send_replace(None);
                let changed = self.content.send_if_modified(|current| {
                    let changed = **current != content;
                    if changed {
                        *current = Arc::new(content);
                    }
                    changed
                });
                if changed {
                    info!(path = %self.path.display(), "applied a change of the file");
                }
            }
            Err(problem) => {
                let problem = format!("{problem:#}");
                error!(problem, "invalid file: the last valid version stays active");
                self.error.send_replace(Some(problem));
            }
        }
    }
}

/// Reports each change in the directory of a file, until the watcher is dropped. Reads cause no events.
fn watch_directory(path: &Path, on_event: impl EventHandler) -> notify::Result<RecommendedWatcher> {
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Only Linux reports that a writer has closed a file. Elsewhere, an incomplete file counts as invalid until the next event.
    let written = if cfg!(target_os = "linux") {
        EventKindMask::ACCESS_CLOSE
    } else {
        EventKindMask::CREATE | EventKindMask::MODIFY_DATA
    };
    let config =
        notify::Config::default().with_event_kinds(written | EventKindMask::MODIFY_NAME | EventKindMask::REMOVE);
    let mut watcher = RecommendedWatcher::new(on_event, config)?;
    watcher.watch(directory, RecursiveMode::NonRecursive)?;
    Ok(watcher)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network_file::NetworkFile;

    fn content(netuid: u16) -> String {
        format!(
            r#"{{"network": "default", "endpoints": ["ws://chain:9944"], "netuid": {netuid}, "genesis_hash": null,
                "minimum_stake": "1000", "verification_ttl_s": 60, "group": null}}"#
        )
    }

    #[tokio::test]
    async fn valid_changes_are_applied_and_invalid_files_are_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("network.json");
        let missing = NetworkFile::open(path.clone()).await.err().unwrap().to_string();
        assert!(missing.contains("cannot be read"), "{missing}");
        std::fs::write(&path, content(1)).unwrap();
        let (file, mut watch) = NetworkFile::open(path.clone()).await.unwrap();
        let netuid = || file.network.borrow().netuid.0;
        let problem = || file.error.borrow().clone();

        std::fs::write(&path, content(2)).unwrap();
        watch.reload().await;
        assert_eq!((netuid(), problem()), (2, None));

        std::fs::write(&path, "{").unwrap();
        watch.reload().await;
        assert_eq!(netuid(), 2);
        assert!(problem().unwrap().contains("is invalid"));

        std::fs::remove_file(&path).unwrap();
        watch.reload().await;
        assert!(problem().unwrap().contains("cannot be read"));

        std::fs::write(&path, content(2)).unwrap();
        watch.reload().await;
        assert_eq!((netuid(), problem()), (2, None));
    }

    #[tokio::test]
    async fn changes_are_applied_without_polling() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("network.json");
        std::fs::write(&path, content(1)).unwrap();
        let (mut file, watch) = NetworkFile::open(path.clone()).await.unwrap();
        let watching = tokio::spawn(watch.run());
        // The first change is written in place. The second one is a rename, as by editors and the kubelet.
        let renamed = |netuid| {
            let new = directory.path().join("new");
            std::fs::write(&new, content(netuid)).unwrap();
            std::fs::rename(&new, &path).unwrap();
        };
        let steps: [&dyn Fn(); 2] = [&|| std::fs::write(&path, content(2)).unwrap(), &|| renamed(3)];
        for (netuid, step) in (2..).zip(steps) {
            step();
            let seen = file.network.wait_for(|network| network.netuid.0 == netuid);
            assert!(
                tokio::time::timeout(DISTRUST_INTERVAL / 2, seen).await.expect("the change was not noticed").is_ok()
            );
        }
        drop(file);
        std::fs::write(&path, content(4)).unwrap();
        watching.await.unwrap();
    }

    #[tokio::test]
    async fn symbolic_links_replaced_by_the_kubelet_are_followed() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        for (data, netuid) in [("..1", 1), ("..2", 2)] {
            std::fs::create_dir(at(data)).unwrap();
            std::fs::write(at(data).join("network.json"), content(netuid)).unwrap();
        }
        std::fs::write(at("other"), "").unwrap();
        std::os::unix::fs::symlink("..1", at("..data")).unwrap();
        std::os::unix::fs::symlink("..data/network.json", at("network.json")).unwrap();
        let (file, mut watch) = NetworkFile::open(at("network.json")).await.unwrap();
        assert_eq!(file.network.borrow().netuid.0, 1);

        let (sender, events) = std::sync::mpsc::channel();
        let _watcher = watch_directory(&at("network.json"), sender).unwrap();
        // Reads cause no event, so the first one belongs to the new link.
        watch.reload().await;
        std::fs::read(at("other")).unwrap();
        std::os::unix::fs::symlink("..2", at("..data_tmp")).unwrap();
        std::fs::rename(at("..data_tmp"), at("..data")).unwrap();
        let first = events.recv_timeout(DISTRUST_INTERVAL).unwrap().unwrap();
        assert!(first.paths[0].ends_with("..data_tmp") || !cfg!(target_os = "linux"), "{first:?}");
        watch.reload().await;
        assert_eq!(file.network.borrow().netuid.0, 2);
    }
}
