//! Follows one container's log across restarts and outages.
//!
//! The log API serves the newest file of the current run, and that of the run before it. Each request starts just
//! before the last archived line. If the response lacks that line, the follower looks in the previous run, and marks a
//! gap if the line is not there either.

use std::pin::Pin;
use std::time::Duration;

use futures::{AsyncBufRead, AsyncBufReadExt as _};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, LogParams};
use sidecar_data::log::{Archive, Cursor, GAP, Kind, Line, Splitter};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::ArchiveConfig;

/// The pauses between requests while the container is not running. The longest is shorter than the kubelet's delay
/// before a second restart, so that no run is missed.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// How long the first run is awaited with the shortest pause. The first restart has no delay, so the log of a program
/// that fails at its start exists for only about a second.
const FIRST_RUN_WAIT: Duration = Duration::from_mins(30);
/// How long to wait for a response, or for its next line. A broken connection looks like a quiet container.
const SILENCE_MAX: Duration = Duration::from_mins(5);

/// The sustained rate at which lines are archived, which is about 2,000 ordinary lines a second. It limits the load on
/// the kubelet, the API server and the volume.
const BYTES_PER_SECOND: u32 = 256 << 10;
/// How fast a burst is read. At full speed, it would use up the sidecar's share of a busy CPU, and so delay signing.
const BURST_BYTES_PER_SECOND: u32 = 2 << 20;
/// How much output beyond the sustained rate is archived at once. Reading it takes less than the ten seconds between
/// two of the kubelet's rotations, because the kubelet silently skips a file if its reader is two behind.
const BURST_BYTES: u32 = 16 << 20;
/// How long to ignore a container that has exceeded the rate.
const FLOOD_PAUSE: Duration = Duration::from_secs(30);
/// How many of the ignored lines are archived after that pause, because they may explain a crash.
const FLOOD_TAIL: i64 = 1000;
/// The most bytes that are handled between two writes.
const BATCH_BYTES: usize = 256 << 10;

const RESTART: &str = "the container has restarted";
const FLOOD: &str = "gap: lines may be missing here, because the container printed more than 256 KiB a second";
const INCOMPLETE: &str = "gap: the last lines of this pod may be missing, because its sidecar could not save them";

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot write the archive: {0}")]
    Archive(std::io::Error),
    #[error("cannot request the log: {0}")]
    Request(#[from] kube::Error),
    #[error("the log has broken off: {0}")]
    Response(std::io::Error),
    #[error("the log is silent")]
    Silent(#[from] Elapsed),
    #[error("the container prints faster than its log is archived")]
    Flood,
}

pub(super) struct Follower<'a> {
    pods: Api<Pod>,
    config: &'a ArchiveConfig,
    /// When the lines archived so far will be paid off at [`BYTES_PER_SECOND`].
    paid_off: Instant,
    /// Whether lines are being skipped after a flood.
    is_skipping: bool,
    is_stopping: bool,
    /// Whether the last response has ended with its run. The kubelet deletes that run's log when the next run exits.
    has_read_whole_run: bool,
    pause: Duration,
}

/// A response of the log API.
struct Response {
    body: Pin<Box<dyn AsyncBufRead>>,
    splitter: Splitter,
}

impl<'a> Follower<'a> {
    pub(super) fn new(pods: Api<Pod>, config: &'a ArchiveConfig) -> Self {
        Self {
            pods,
            config,
            paid_off: Instant::now(),
            is_skipping: false,
            is_stopping: false,
            has_read_whole_run: false,
            pause: PAUSE_MIN,
        }
    }

    /// Archives the log until `stop` is cancelled, and then its last lines.
    pub(super) async fn run(mut self, stop: &CancellationToken) {
        stop.run_until_cancelled(self.follow()).await;
        self.is_stopping = true;
        self.paid_off = Instant::now();
        let mut result = self.copy(false).await;
        if matches!(result, Err(Error::Flood)) {
            self.paid_off = Instant::now();
            result = self.copy(false).await;
        }
        if let Err(error) = result
            && !error.is_expected()
        {
            warn!(%error, "cannot archive the last lines of the log");
        }
    }

    async fn follow(&mut self) {
        let mut reported = String::new();
        let started = Instant::now();
        loop {
            let result = self.copy(true).await;
            if let Err(error) = &result
                && !error.is_expected()
                && error.to_string() != reported
            {
                warn!(%error, "the log archive is behind");
                reported = error.to_string();
            }
            if result.as_ref().is_err_and(Error::is_without_run) && started.elapsed() < FIRST_RUN_WAIT {
                self.pause = PAUSE_MIN;
            }
            sleep(if matches!(result, Err(Error::Flood)) { FLOOD_PAUSE } else { self.pause }).await;
            self.pause = PAUSE_MAX.min(2 * self.pause);
        }
    }

    /// Archives the lines that are new, and with `follow` also those that are printed until the container exits.
    ///
    /// The archive is opened each time, so that after an error or a cancellation its files decide what is new.
    async fn copy(&mut self, follow: bool) -> Result<(), Error> {
        let is_next_run = std::mem::take(&mut self.has_read_whole_run);
        let mut archive = Archive::open(&self.config.directory, self.config.limit_bytes).map_err(Error::Archive)?;
        flush(&mut archive)?;
        if follow && archive.position().is_complete && archive.position().pod == self.config.pod_uid {
            archive.push(Timestamp::now(), Kind::Note, b"the sidecar has restarted");
            flush(&mut archive)?;
        }
        let cursor = archive.position().cursor_of(&self.config.pod_uid);
        let mut response = self.request(cursor, LogParams { follow, ..LogParams::default() }).await?;
        let mut resume = cursor.resume();
        let mut is_first = true;
        while let Some(mut lines) = response.next().await? {
            lines.retain(|line| resume.is_new(line.time));
            let Some(first) = lines.first() else { continue };
            if is_first && !resume.has_met_cursor() {
                self.copy_previous(&mut archive, cursor, is_next_run, Some(first.time)).await?;
            }
            is_first = false;
            self.is_skipping = false;
            self.append(&mut archive, &lines).await?;
        }
        // A run that fails before it prints anything must not hide the end of the run before it.
        if is_first && !resume.has_met_cursor() {
            self.copy_previous(&mut archive, cursor, is_next_run, None).await?;
        }
        self.begin_pod(&mut archive, Timestamp::now());
        if !follow {
            archive.push(Timestamp::now(), Kind::Complete, b"");
        }
        flush(&mut archive)?;
        self.has_read_whole_run = true;
        Ok(())
    }

    /// Archives the new lines of the previous run, and marks what lies between them and the line at the time `next`.
    /// `is_next_run` says that nothing followed the cursor in its own run.
    async fn copy_previous(
        &mut self,
        archive: &mut Archive,
        cursor: Cursor,
        is_next_run: bool,
        next: Option<Timestamp>,
    ) -> Result<(), Error> {
        let mut missing = GAP;
        if self.is_skipping {
            missing = FLOOD;
        } else if is_next_run {
            missing = RESTART;
        }
        let mut resume = cursor.resume();
        let mut has_lines = false;
        let mut has_previous_run = true;
        match self.request(cursor, LogParams { previous: true, ..LogParams::default() }).await {
            Err(error) if error.is_without_run() => has_previous_run = false,
            // The current run's log must not wait for an older one that may stay unreadable.
            Err(Error::Request(kube::Error::Api(_))) => missing = GAP,
            response => {
                let mut response = response?;
                while let Some(mut lines) = response.next().await? {
                    // After another restart, this response has the same run as the one that contains `next`.
                    lines.retain(|line| resume.is_new(line.time) && next.is_none_or(|next| line.time < next));
                    let Some(first) = lines.first() else { continue };
                    if !has_lines && cursor.time.is_some() && !resume.has_met_cursor() {
                        archive.push(first.time, Kind::Note, missing.as_bytes());
                    }
                    has_lines = true;
                    self.append(archive, &lines).await?;
                }
            }
        }
        let Some(next) = next else { return Ok(()) };
        let has_restarted = has_lines || resume.has_met_cursor();
        if has_restarted {
            archive.push(next, Kind::Note, RESTART.as_bytes());
        }
        if self.is_skipping || (!has_restarted && (cursor.time.is_some() || has_previous_run)) {
            self.begin_pod(archive, next);
            archive.push(next, Kind::Note, missing.as_bytes());
        }
        Ok(())
    }

    async fn request(&self, cursor: Cursor, params: LogParams) -> Result<Response, Error> {
        let params = LogParams {
            container: Some(self.config.container.clone()),
            timestamps: true,
            since_time: cursor.time,
            tail_lines: if self.is_skipping { Some(FLOOD_TAIL) } else { None },
            ..params
        };
        let body = timeout(SILENCE_MAX, self.pods.log_stream(&self.config.pod, &params)).await??;
        Ok(Response { body: Box::pin(body), splitter: Splitter::default() })
    }

    async fn append(&mut self, archive: &mut Archive, lines: &[Line]) -> Result<(), Error> {
        /// What a record takes beside its text.
        const OVERHEAD: usize = 34;
        let mut bytes = 0;
        for line in lines {
            self.begin_pod(archive, line.time);
            archive.push(line.time, Kind::Output, &line.text);
            bytes += OVERHEAD + line.text.len();
        }
        flush(archive)?;
        self.pause = PAUSE_MIN;

        let now = Instant::now();
        self.paid_off = self.paid_off.max(now) + Duration::from_secs(bytes as u64) / BYTES_PER_SECOND;
        if self.paid_off - now > Duration::from_secs((BURST_BYTES / BYTES_PER_SECOND).into()) {
            self.is_skipping = true;
            return Err(Error::Flood);
        }
        // Ordinary output never gets this far ahead, and a stopping sidecar has no time to lose.
        if self.paid_off - now > Duration::from_secs(1) && !self.is_stopping {
            sleep(Duration::from_secs(bytes as u64) / BURST_BYTES_PER_SECOND).await;
        }
        Ok(())
    }

    /// Marks the start of this pod, unless the archive already has that mark.
    fn begin_pod(&self, archive: &mut Archive, time: Timestamp) {
        let position = archive.position();
        if position.pod == self.config.pod_uid {
            return;
        }
        if !position.pod.is_empty() && !position.is_complete {
            archive.push(time, Kind::Note, INCOMPLETE.as_bytes());
        }
        archive.begin_pod(&self.config.pod_uid);
        archive.push(time, Kind::Note, self.config.note.replace('\n', " ").as_bytes());
    }
}

fn flush(archive: &mut Archive) -> Result<(), Error> {
    archive.flush(Timestamp::now()).map_err(Error::Archive)
}

impl Response {
    /// Returns the next lines, or `None` at the end of the response.
    async fn next(&mut self) -> Result<Option<Vec<Line>>, Error> {
        let chunk = timeout(SILENCE_MAX, self.body.fill_buf()).await?.map_err(Error::Response)?;
        if chunk.is_empty() {
            return Ok(self.splitter.finish().map(|last| vec![last]));
        }
        let length = chunk.len().min(BATCH_BYTES);
        let lines = self.splitter.push(&chunk[..length]);
        self.body.consume_unpin(length);
        Ok(Some(lines))
    }
}

impl Error {
    /// Returns whether the container is only quiet, or has not started yet.
    fn is_expected(&self) -> bool {
        self.is_without_run() || matches!(self, Self::Silent(_))
    }

    /// Returns whether the container has never had the requested run.
    fn is_without_run(&self) -> bool {
        matches!(self, Self::Request(kube::Error::Api(status)) if status.code == 400)
    }
}

#[cfg(test)]
mod tests;
