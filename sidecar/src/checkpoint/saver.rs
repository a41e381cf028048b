//! Publishes a checkpoint periodically and at shutdown, and reports each result to the sidecar.

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use sidecar_client::{Client, ClientError};
use sidecar_data::volume::directory::Directory;
use sidecar_data::{NEEDS_CODE, Settings, Tree};
use sidecar_util::http::CheckpointStatus;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::checkpoint::archive::Archive;
use crate::checkpoint::plan::{Plan, Planner};
use crate::checkpoint::scan::ScanError;
use crate::checkpoint::{Checkpoint, PartRequest, PublishBody, PublishRequest, VERSION, now_ms};

/// Maximum delay before the next attempt after a temporary failure, such as an unavailable store or sidecar.
const RETRY: Duration = Duration::from_secs(5);

/// Timeout for the final checkpoint at shutdown. A pod has 30 seconds to stop, and the sidecar must still release its
/// signing lease afterwards.
const LAST_DEADLINE: Duration = Duration::from_secs(10);

/// Timeout for reporting a result to the sidecar, which answers from memory.
const REPORT_DEADLINE: Duration = Duration::from_secs(1);

/// Maximum number of checkpoint parts that are uploaded concurrently. Concurrent parts share Raft log entries, and
/// therefore disk flushes.
const UPLOADS_MAX: usize = 8;

/// The reason that is reported for a failure without a more specific reason.
const UNAVAILABLE: &str = "StoreUnavailable";

/// Why an attempt to publish a checkpoint failed.
struct Failure {
    reason: String,
    problem: String,
}

impl Failure {
    fn unavailable(problem: impl Into<String>) -> Self {
        Self { reason: UNAVAILABLE.to_owned(), problem: problem.into() }
    }

    /// Whether a checkpoint of `state.path` alone could succeed.
    fn may_spare_the_state(&self) -> bool {
        ["StoreFull", "TooLarge", "Unreadable"].contains(&&*self.reason)
    }

    /// Whether the cause usually ends within seconds, as after the start of a pod.
    fn is_temporary(&self) -> bool {
        [UNAVAILABLE, "LeaseNotHeld", "StoreDenied"].contains(&&*self.reason)
    }
}

impl From<ScanError> for Failure {
    fn from(error: ScanError) -> Self {
        Self { reason: error.reason().to_owned(), problem: error.to_string() }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let reason = if let ClientError::Problem(problem) = &error { problem.reason.clone() } else { None };
        Self { reason: reason.unwrap_or_else(|| UNAVAILABLE.to_owned()), problem: error.to_string() }
    }
}

struct Saver {
    directory: Directory,
    client: Client,
    planner: Planner,
    has_source: bool,
    run: u64,
    /// Whether the data directory has contained any file since this process started.
    had_files: bool,
    /// The problem of the previous report, so that the same warning is not logged repeatedly.
    logged: Option<String>,
}

/// Saves a checkpoint every `interval` until `stop` is cancelled, and then saves a final checkpoint.
pub(crate) async fn run(
    directory: Directory,
    client: Client,
    interval: Duration,
    bytes_max: u64,
    settings: Settings,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let run = directory.run()?.unwrap_or_else(now_ms);
    let has_source = settings.has_source;
    let planner = Planner::new(directory.root.clone(), settings, bytes_max);
    let mut saver = Saver { directory, client, planner, has_source, run, had_files: false, logged: None };

    while !stop.is_cancelled() {
        let Some(result) = saver.save(stop.cancelled(), false).await else { break };
        let pause = if result.as_ref().is_err_and(Failure::is_temporary) { interval.min(RETRY) } else { interval };
        saver.report(result, false).await;
        stop.run_until_cancelled(sleep(pause)).await;
    }
    let late = || Err(Failure::unavailable("the last checkpoint took too long: check the group of validators"));
    let result = saver.save(sleep(LAST_DEADLINE), true).await.unwrap_or_else(late);
    saver.report(result, true).await;
    Ok(())
}

impl Saver {
    /// Saves one checkpoint, or returns `None` if `give_up` completes first. `give_up` never interrupts the scan,
    /// because two concurrent scans would release each other's locks.
    async fn save(
        &mut self,
        give_up: impl Future<Output = ()>,
        is_last: bool,
    ) -> Option<Result<CheckpointStatus, Failure>> {
        // Write `run.json` again if the validator has emptied its directory. Without that file, `state restore` never
        // replaces existing files.
        if matches!(self.directory.run(), Ok(None))
            && let Err(error) = self.directory.set_run(self.run)
        {
            warn!(%error, "cannot mark the directory: `state restore` will never replace its files");
        }
        // The validator has not run since the restore, and the installer is about to change the checkout.
        if self.has_source && Tree::volume(&self.directory.root).locate(Path::new(NEEDS_CODE)).exists() {
            return Some(Ok(CheckpointStatus::default()));
        }
        self.planner.round += 1;
        let attempts = async {
            match self.attempt(false, is_last).await {
                Err(failure) if failure.may_spare_the_state() && self.planner.has_more_than_state() => {
                    self.attempt(true, is_last).await
                }
                result => result,
            }
        };
        tokio::select! {
            biased;
            () = give_up => None,
            result = attempts => Some(result),
        }
    }

    async fn attempt(&mut self, is_only_state: bool, is_last: bool) -> Result<CheckpointStatus, Failure> {
        let time_ms = now_ms();
        let Plan { snapshot, problem } = self.planner.plan(is_only_state, is_last)?;
        let (archive, bytes) = (Archive::new(&snapshot), snapshot.files.bytes());
        self.had_files |=
            !snapshot.files.is_empty() || snapshot.copy.as_ref().is_some_and(|(_, copy)| !copy.is_empty());
        // A validator that started without its data must not overwrite the stored checkpoint with an empty one.
        if self.had_files {
            let checkpoint =
                Checkpoint { version: VERSION, run: self.run, time_ms, bytes, parts: archive.parts.clone() };
            self.publish(&checkpoint, &archive).await?;
        }
        self.planner.published = snapshot.files;
        let (reason, problem) = problem.unzip();
        Ok(CheckpointStatus { time_ms: Some(time_ms), bytes, reason: reason.map(String::from), problem })
    }

    async fn publish(&self, checkpoint: &Checkpoint, archive: &Archive) -> Result<(), Failure> {
        let offer = async |upload_bytes| {
            let request = PublishRequest { checkpoint: checkpoint.clone(), upload_bytes };
            self.post::<PublishBody>("/v1/checkpoint", &request).await.map(|body| body.missing)
        };
        let missing = offer(0).await?;
        if missing.is_empty() {
            return Ok(());
        }
        let parts: Vec<_> = missing.into_iter().filter_map(|id| archive.compress(&id).map(|data| (id, data))).collect();
        let upload_bytes = parts.iter().map(|(_, data)| data.len() as u64).sum();
        offer(upload_bytes).await?;
        let upload = async |(id, data)| {
            let request = PartRequest { id, data: BASE64.encode(data) };
            self.post::<IgnoredAny>("/v1/checkpoint/parts", &request).await.map(drop)
        };
        stream::iter(parts).map(upload).buffer_unordered(UPLOADS_MAX).try_collect::<()>().await?;
        if !offer(0).await?.is_empty() {
            return Err(Failure::unavailable(
                "another process deletes the keys in `checkpoints/` of the store: stop it",
            ));
        }
        info!(bytes = checkpoint.bytes, upload_bytes, "saved a checkpoint");
        Ok(())
    }

    async fn post<T: DeserializeOwned>(&self, path: &str, request: &impl Serialize) -> Result<T, ClientError> {
        let json = serde_json::to_vec(request).expect("strings and numbers always serialize");
        self.client.decode(&self.client.post(path, json, None).await?)
    }

    async fn report(&mut self, result: Result<CheckpointStatus, Failure>, is_last: bool) {
        let status = result.unwrap_or_else(|Failure { reason, problem }| CheckpointStatus {
            reason: Some(reason),
            problem: Some(problem),
            ..CheckpointStatus::default()
        });
        if status.problem.is_some() && status.problem != self.logged {
            warn!(reason = status.reason, problem = status.problem, "the directory is not fully copied");
        }
        self.logged.clone_from(&status.problem);
        // A sidecar that misses a report gets the next one.
        let path = format!("/v1/checkpoint/report?last={is_last}");
        let _ = timeout(REPORT_DEADLINE, self.post::<IgnoredAny>(&path, &status)).await;
    }
}
