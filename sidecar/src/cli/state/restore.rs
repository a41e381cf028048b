//! `state restore`: restores the newest checkpoint unless the directory is up to date, and starts a new run.

use std::time::Duration;

use anyhow::Context as _;
use sidecar_client::{Client, ClientError, encode};
use sidecar_data::volume::directory::Directory;
use sidecar_data::volume::origin::{Origin, Source};
use sidecar_data::{Area, Settings};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::StateArgs;
use crate::checkpoint::apply::apply;
use crate::checkpoint::archive::{append_part, decode};
use crate::checkpoint::{Checkpoint, NewestCheckpointBody, now_ms};
use crate::signals::stop_token;

/// Maximum time to wait for the sidecar, which starts just before this command.
const SIDECAR_WAIT: Duration = Duration::from_secs(30);
/// Delay between two attempts to download the checkpoint.
const RETRY: Duration = Duration::from_millis(50);

pub(super) async fn run(args: &StateArgs) -> anyhow::Result<()> {
    let stop = stop_token()?;
    let (directory, client) = args.open()?;
    tokio::select! {
        restored = restore(&directory, &client, &args.volume.settings) => restored,
        () = stop.cancelled() => anyhow::bail!("stopped by a signal: run the command again before the program"),
    }
}

async fn restore(directory: &Directory, client: &Client, settings: &Settings) -> anyhow::Result<()> {
    let unwritable = || directory.unwritable();
    directory.finish().with_context(unwritable)?;
    let own_run = directory.run()?;
    let has_files = directory.has_data(&settings.in_checkpoint(Area::ALL.into()), &[]);
    // Never replace files without a run number: they predate the first checkpoint, so no other copy exists.
    let is_newer = |checkpoint: &Checkpoint| !has_files || own_run.is_some_and(|run| run < checkpoint.run);

    let deadline = Instant::now() + SIDECAR_WAIT;
    let (checkpoint, archive) = loop {
        match download(client, is_newer).await {
            // A part returns 404 if the store has compacted the checkpoint's revision, so fetch the checkpoint again.
            Err(error) if (error.is_unavailable() || is_unknown(&error)) && Instant::now() < deadline => {
                sleep(RETRY).await;
            }
            downloaded => break downloaded?,
        }
    };
    match (&checkpoint, archive.map(|archive| decode(&archive?))) {
        (Some(checkpoint), Some(Ok(snapshot))) => {
            apply(directory, &snapshot, checkpoint.time_ms, settings)?;
            let age_s = now_ms().saturating_sub(checkpoint.time_ms) / 1000;
            info!(bytes = checkpoint.bytes, age_s, "restored the checkpoint");
        }
        (_, Some(Err(error))) => warn!(error = format!("{error:#}"), "the checkpoint is damaged: the directory stays"),
        (Some(_), _) => info!("the directory is as new as the checkpoint, and stays"),
        (None, _) => info!("there is no checkpoint: the directory stays"),
    }
    let last_run = own_run.max(checkpoint.map(|checkpoint| checkpoint.run)).unwrap_or_default();
    directory.set_run(now_ms().max(last_run.saturating_add(1))).with_context(unwritable)?;
    if !directory.has_data(&settings.in_checkpoint(Area::ALL.into()), &[]) {
        // Backups then keep an earlier archive.
        Origin::new(Source::FreshStart).write(&directory.root).with_context(unwritable)?;
    }
    Ok(())
}

fn is_unknown(error: &ClientError) -> bool {
    matches!(error, ClientError::Problem(problem) if problem.status == 404)
}

/// Fetches the newest checkpoint, and also downloads its content if `is_wanted` returns true for it.
async fn download(
    client: &Client,
    is_wanted: impl Fn(&Checkpoint) -> bool,
) -> Result<(Option<Checkpoint>, Option<anyhow::Result<Vec<u8>>>), ClientError> {
    let NewestCheckpointBody { checkpoint, revision, warning } =
        client.decode(&client.get("/v1/checkpoint", &[]).await?.bytes)?;
    if let Some(warning) = warning {
        warn!(warning, "the newest checkpoint may be missing");
    }
    let Some(wanted) = checkpoint.as_ref().filter(|checkpoint| is_wanted(checkpoint)) else {
        return Ok((checkpoint, None));
    };
    let mut archive = Ok(Vec::new());
    for id in &wanted.parts {
        let part =
            client.get(&format!("/v1/checkpoint/parts/{}", encode(id)), &[("revision", &revision.to_string())]).await?;
        archive = archive.and_then(|mut bytes| append_part(&mut bytes, id, &part.bytes).map(|()| bytes));
    }
    Ok((checkpoint, Some(archive)))
}
