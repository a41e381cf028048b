//! Shared code for the commands that send requests to a running sidecar.
//!
//! The sidecar validates all arguments, and its error messages are printed unchanged.

use std::fs::File;
use std::io::{Read, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sidecar_client::{Address, Client};
use sidecar_util::ValueError;

use crate::args::DEFAULTS;

/// Timeout for a complete response from the sidecar. It is longer than the sidecar's own timeout for the chain.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Connection to a running sidecar, and format of the output.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClientArgs {
    /// Path to the sidecar's Unix socket
    #[arg(long, env = "MYCELIUM_SOCKET", default_value = DEFAULTS.socket)]
    socket: PathBuf,
    /// Connect to the sidecar at this URL instead of the socket, for example `http://127.0.0.1:9100`
    #[arg(long, env = "MYCELIUM_URL")]
    url: Option<String>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Output,
}

/// Output formats of the client commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable table
    #[default]
    Table,
    /// Table with additional columns
    Wide,
    /// JSON, as returned by the HTTP API
    Json,
}

/// Names and values of query parameters.
pub(super) type Query<'a> = Vec<(&'static str, &'a str)>;

pub(super) fn connect(args: &ClientArgs) -> anyhow::Result<Client> {
    let address = match &args.url {
        Some(url) => url.parse().map_err(|error: ValueError| error.of_field("--url"))?,
        None => Address::Socket(args.socket.clone()),
    };
    Ok(Client::new(address, TIMEOUT))
}

/// Sends a GET request, and returns the response as untyped JSON, so that `--output json` also prints fields that a
/// newer sidecar has added.
pub(super) async fn get(client: &Client, path: &str, query: &Query<'_>) -> anyhow::Result<Value> {
    Ok(client.decode(&client.get(path, query).await?.bytes)?)
}

/// Opens a file, or the standard input for `-`.
pub(super) fn open(path: &Path) -> anyhow::Result<Box<dyn Read + Send>> {
    if path.as_os_str() == "-" {
        return Ok(Box::new(std::io::stdin()));
    }
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(Box::new(file))
}

pub(super) fn read<T: DeserializeOwned>(value: &Value) -> anyhow::Result<T> {
    serde::Deserialize::deserialize(value)
        .context("invalid response from the sidecar: use the same version of client and sidecar")
}

pub(super) fn show_json(value: &Value) -> anyhow::Result<()> {
    show(&format!("{value:#}\n"))
}

pub(super) fn show(text: &str) -> anyhow::Result<()> {
    show_part(text).map(drop)
}

/// Prints the next part of a long output. Returns `false` if a reader such as `head` has closed the pipe, which is not
/// an error.
pub(super) fn show_part(text: &str) -> anyhow::Result<bool> {
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).context("cannot write the output"),
    }
}
