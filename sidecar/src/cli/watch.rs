//! `watch`: prints changes of the registry and new blocks.

use anyhow::{Context as _, bail};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sidecar_client::Event;
use sidecar_util::http::{EntryBody, WatchBlock, WatchChange, WatchSnapshot};

use super::client::{ClientArgs, Output, connect, show_part};
use super::output::{amount, or_none, table, word};

pub(super) async fn run(args: &ClientArgs) -> anyhow::Result<()> {
    let mut events = connect(args)?.watch(None).await?;
    while let Some(Event { name, data }) = events.next().await? {
        let text = match name.as_str() {
            _ if args.output == Output::Json => {
                format!("{}\n", serde_json::json!({"event": name, "data": parse::<Value>(&data)?}))
            }
            "snapshot" => snapshot(&parse::<WatchSnapshot>(&data)?, args.output),
            "registry" => change(&parse::<WatchChange>(&data)?),
            "metagraph" => block(&parse::<WatchBlock>(&data)?),
            // A newer sidecar can send more types of events.
            _ => continue,
        };
        if !show_part(&text)? {
            return Ok(());
        }
    }
    bail!("the sidecar closed the stream: it stopped or restarted")
}

fn entry(entry: &EntryBody) -> Vec<String> {
    vec![
        entry.uid.to_string(),
        entry.hotkey.to_string(),
        word(entry.kind),
        word(entry.state),
        entry.reason.name().to_owned(),
        amount(entry.stake),
    ]
}

fn snapshot(body: &WatchSnapshot, output: Output) -> String {
    // Later events have one line each. The whole registry is shown with `-o wide` only.
    if output != Output::Wide {
        return format!("{:<13} block {}, {} entries\n", "snapshot", or_none(body.block), body.entries.len());
    }
    table(&["UID", "HOTKEY", "KIND", "STATE", "REASON", "STAKE"], body.entries.iter().map(entry))
}

fn change(body: &WatchChange) -> String {
    format!("{:<13} {}\n", body.event.name(), entry(&body.entry).join("  "))
}

fn block(body: &WatchBlock) -> String {
    format!("{:<13} {} {}\n", "metagraph", body.block, body.block_hash)
}

fn parse<T: DeserializeOwned>(data: &str) -> anyhow::Result<T> {
    serde_json::from_str(data).context("invalid event from the sidecar: use the same version of client and sidecar")
}
