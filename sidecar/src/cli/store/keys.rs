//! `store list` and `store delete`: show and remove keys without `etcdctl`.
//!
//! The store applies the roles as it does for any client. etcd's API does not report authors, so `list` asks the sidecar
//! if it can.

use std::ffi::{OsStr, OsString};
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use sidecar_client::{Address, Client};
use sidecar_etcd::{KeysClient, ListedKey};
use sidecar_store::keyspace::KeyRange;
use sidecar_util::proof::{AuthorsBody, KeyAuthor};

use super::{AdministratorArgs, refused};
use crate::args::DEFAULTS;
use crate::cli::client::{show, show_part};
use crate::cli::output::or_none;

/// Timeout for one page of authors. It is longer than the sidecar's own wait for a leader.
const AUTHORS_TIMEOUT: Duration = Duration::from_mins(1);

/// Where the store and its sidecar are.
#[derive(Debug, Clone, Args)]
struct Location {
    /// Path to the sidecar's Unix socket
    #[arg(long, env = "MYCELIUM_SOCKET", default_value = DEFAULTS.socket)]
    socket: PathBuf,
    /// Store address: a Unix socket, or a URL such as `http://127.0.0.1:2379`. Default: `store.sock` beside --socket
    #[arg(long, env = "MYCELIUM_STORE")]
    endpoint: Option<String>,
}

/// Arguments of `store list`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ListArgs {
    /// List the keys that start with this text. Default: all keys
    prefix: Option<OsString>,
    #[command(flatten)]
    location: Location,
}

/// Arguments of `store delete`.
#[derive(Debug, Clone, Args)]
pub(crate) struct DeleteArgs {
    /// Key to delete
    key: OsString,
    /// Delete all keys that start with KEY. Shows their number and asks first
    #[arg(long)]
    prefix: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    administrator: AdministratorArgs,
}

pub(super) async fn list(args: &ListArgs) -> anyhow::Result<()> {
    let prefix = args.prefix.as_deref().unwrap_or_default();
    let mut table = Table::default();
    if !list_with_authors(&args.location, prefix, &mut table).await? {
        list_without_authors(&args.location, prefix, &mut table).await?;
    }
    if !table.has_header {
        eprintln!("{}", no_keys(prefix.as_bytes()));
    }
    Ok(())
}

/// Lists the keys through the sidecar. Returns `false` if it does not have them: a standalone store has no sidecar, and
/// a miner's sidecar has no copy of the store.
async fn list_with_authors(location: &Location, prefix: &OsStr, table: &mut Table) -> anyhow::Result<bool> {
    let is_of_sidecar = location.address()? == location.address_of_sidecar()?;
    let Some(prefix) = prefix.to_str().filter(|_| is_of_sidecar) else { return Ok(false) };
    let client = Client::new(Address::Socket(location.socket.clone()), AUTHORS_TIMEOUT);
    let mut next = Some(String::new());
    while let Some(start) = next {
        let response = match client.get("/v1/store/authors", &[("prefix", prefix), ("start", &start)]).await {
            // If the store refuses too, its error says more.
            Err(_) if start.is_empty() => return Ok(false),
            response => response?,
        };
        let page: AuthorsBody = client.decode(&response.bytes)?;
        for KeyAuthor { key, size, hotkey, .. } in page.keys {
            table.push(size, hotkey, &BASE64_STANDARD.decode(key)?);
        }
        next = if table.print()? { page.next } else { None };
    }
    Ok(true)
}

async fn list_without_authors(location: &Location, prefix: &OsStr, table: &mut Table) -> anyhow::Result<()> {
    let range = KeyRange::prefix(prefix.as_bytes());
    let mut store = location.connect().await?;
    let mut after = None;
    loop {
        let mut page = store.page(&range, after.as_deref()).await.map_err(|status| refused(&status))?;
        for ListedKey { key, size } in &page {
            table.push(*size, None, key);
        }
        after = page.pop().map(|last| last.key);
        if !table.print()? || after.is_none() {
            return Ok(());
        }
    }
}

/// The output of `list`. It is printed page by page, with the key last, because both the list and a single key can be
/// very long.
#[derive(Default)]
struct Table {
    has_header: bool,
    rows: String,
}

impl Table {
    fn push(&mut self, size: usize, author: Option<String>, key: &[u8]) {
        if !std::mem::replace(&mut self.has_header, true) {
            self.rows += &row("BYTES", "AUTHOR", "KEY");
        }
        self.rows += &row(&size.to_string(), &or_none(author), &escaped(key));
    }

    /// Prints the new rows. Returns `false` if nobody reads the output any more.
    fn print(&mut self) -> anyhow::Result<bool> {
        show_part(&std::mem::take(&mut self.rows))
    }
}

pub(super) async fn delete(args: &DeleteArgs) -> anyhow::Result<()> {
    let key = args.key.as_bytes();
    let name = escaped(key);
    let mut store = args.location.connect().await?;
    let token = args.administrator.token_for(&args.location.address()?);
    if !args.prefix {
        let deleted =
            store.delete(&KeyRange::new(key, []), token.as_deref()).await.map_err(|status| refused(&status))?;
        ensure!(deleted > 0, "the store has no key `{name}`: add --prefix to delete all keys that start with it");
        return show("Deleted 1 key.\n");
    }

    let range = KeyRange::prefix(key);
    if !args.yes {
        let count = store.count(&range).await.map_err(|status| refused(&status))?;
        if count == 0 {
            return show(&format!("{}\n", no_keys(key)));
        }
        let place = if key.is_empty() { "in the whole store".to_owned() } else { format!("under `{name}`") };
        confirm(&format!("Delete {} {place}?", keys(count)))?;
    }
    let deleted = store.delete(&range, token.as_deref()).await.map_err(|status| refused(&status))?;
    show(&format!("Deleted {}.\n", keys(deleted)))
}

impl Location {
    fn address_of_sidecar(&self) -> anyhow::Result<String> {
        let socket = std::path::absolute(&self.socket).context("--socket is not a path")?;
        Ok(format!("unix://{}", store_socket(&socket).display()))
    }

    fn address(&self) -> anyhow::Result<String> {
        self.endpoint.clone().map_or_else(|| self.address_of_sidecar(), Ok)
    }

    async fn connect(&self) -> anyhow::Result<KeysClient> {
        let address = self.address()?;
        KeysClient::connect(&address).await.map_err(|status| {
            anyhow!(
                "cannot connect to the store at `{address}` ({}): run this command in the pod of a validator or miner \
                 whose Network has a store, or pass --endpoint",
                status.message()
            )
        })
    }
}

/// Returns the path of the store's socket, which is beside the sidecar's main socket. `socket` may also be an
/// additional container's socket, in the `containers` subdirectory.
fn store_socket(socket: &Path) -> PathBuf {
    match socket.parent() {
        Some(directory) if directory.ends_with("containers") => directory.with_file_name("store.sock"),
        _ => socket.with_file_name("store.sock"),
    }
}

fn confirm(question: &str) -> anyhow::Result<()> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    if std::io::stdin().read_line(&mut answer).context("cannot read the answer")? == 0 {
        eprintln!();
        bail!("nothing was deleted, because there was no answer: use `kubectl exec -it`, or pass --yes");
    }
    ensure!(matches!(&*answer.trim().to_lowercase(), "y" | "yes"), "nothing was deleted");
    Ok(())
}

fn row(bytes: &str, author: &str, key: &str) -> String {
    format!("{bytes:<7}   {author:<48}   {key}\n")
}

fn keys(count: i64) -> String {
    if count == 1 { "1 key".to_owned() } else { format!("{count} keys") }
}

fn no_keys(prefix: &[u8]) -> String {
    if prefix.is_empty() {
        "The store has no keys.".to_owned()
    } else {
        format!("No keys start with `{}`.", escaped(prefix))
    }
}

/// Escapes a store key for display in a terminal. Any hotkey with write access can choose key names, and they need not
/// be UTF-8.
fn escaped(key: &[u8]) -> String {
    let mut text = String::new();
    for chunk in key.utf8_chunks() {
        // Writing to a string cannot fail.
        let _ = write!(text, "{}{}", chunk.valid().escape_debug(), chunk.invalid().escape_ascii());
    }
    text
}
