//! Copies the log of the pod's main container to the [log archive](sidecar_data::log), through the API server.
//!
//! Nothing here may delay signing or the store. The copy therefore has its own thread with a low priority and its own
//! connection, and an error only makes it start again. [`follower`] limits how much it reads.

mod follower;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use kube::{Api, Client};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use self::follower::Follower;

/// How long a stopping sidecar waits for the last lines. The next pod waits for this one, and most lines have already
/// arrived.
const LAST_LINES_WAIT: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Which log to archive, and where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ArchiveConfig {
    pub(crate) directory: PathBuf,
    pub(crate) limit_bytes: u64,
    pub(crate) pod: String,
    pub(crate) pod_uid: String,
    pub(crate) container: String,
    /// The note before the pod's first line.
    pub(crate) note: String,
}

/// The handle of the thread.
pub(crate) struct LogArchive {
    stop: CancellationToken,
    ended: oneshot::Receiver<()>,
}

impl LogArchive {
    pub(crate) fn start(config: ArchiveConfig) -> Self {
        let stop = CancellationToken::new();
        let (running, ended) = oneshot::channel();
        let stopped = stop.clone();
        let thread = std::thread::Builder::new().name("log-archive".into()).spawn(move || {
            let _running = running;
            if let Err(error) = run(&config, &stopped) {
                warn!(error = format!("{error:#}"), "the log is not archived");
            }
        });
        if let Err(error) = thread {
            warn!(%error, "the log is not archived");
        }
        Self { stop, ended }
    }

    /// Asks for the last lines at once, and returns a future that waits for them.
    pub(crate) fn stop(self) -> impl Future<Output = ()> {
        self.stop.cancel();
        let deadline = Instant::now() + LAST_LINES_WAIT;
        async move {
            if timeout_at(deadline, self.ended).await.is_err() {
                warn!("the last lines of the log have not been archived in time");
            }
        }
    }
}

fn run(config: &ArchiveConfig, stop: &CancellationToken) -> Result<()> {
    // On Linux, each thread has its own priority.
    #[cfg(target_os = "linux")]
    rustix::process::setpriority_process(Some(rustix::thread::gettid()), 10).ok();
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut access = kube::Config::incluster()?;
        access.connect_timeout = Some(CONNECT_TIMEOUT);
        access.default_retry = false;
        Follower::new(Api::default_namespaced(Client::try_from(access)?), config).run(stop).await;
        Ok(())
    })
}
