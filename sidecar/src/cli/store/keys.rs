//! `store list` and `store delete`: show and remove keys without `etcdctl`.
//!
//! Both commands use etcd's API, so the store applies the roles as it does for any client. That API does not report
//! authors, so `list` asks the sidecar for them.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use sidecar_client::{Address, Client, ClientError};
use sidecar_etcd::{KeysClient, ListedKey};
use sidecar_store::keyspace::KeyRange;
use sidecar_util::Hotkey;
use sidecar_util::proof::AuthorBody;
use tonic::Status;

use crate::args::DEFAULTS;
use crate::cli::client::{show, show_part};
use crate::cli::output::or_none;

/// Timeout for asking the sidecar who wrote a key. The sidecar answers from memory.
const AUTHOR_TIMEOUT: Duration = Duration::from_secs(10);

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
}

pub(super) async fn list(args: &ListArgs) -> anyhow::Result<()> {
    let prefix = args.prefix.as_deref().unwrap_or_default().as_bytes();
    let range = KeyRange::prefix(prefix);
    let mut store = args.location.connect().await?;
    let mut authors = Authors::new(&args.location.socket);

    let mut page = store.page(&range, None).await.map_err(refused)?;
    if page.is_empty() {
        eprintln!("{}", no_keys(prefix));
        return Ok(());
    }
    // Rows are printed as they arrive, with the key last, because both the list and a single key can be very long.
    show(&row("BYTES", "AUTHOR", "KEY"))?;
    while let Some(last) = page.last() {
        for listed in &page {
            let (bytes, author) = match authors.find(listed).await {
                Some((bytes, author)) => (Some(bytes), author),
                None => (store.value_bytes(&listed.key).await.map_err(refused)?, None),
            };
            // A key without a size has been deleted in the meantime.
            let Some(bytes) = bytes else { continue };
            if !show_part(&row(&bytes.to_string(), &or_none(author), &escaped(&listed.key)))? {
                return Ok(());
            }
        }
        page = store.page(&range, Some(&last.key)).await.map_err(refused)?;
    }
    Ok(())
}

pub(super) async fn delete(args: &DeleteArgs) -> anyhow::Result<()> {
    let key = args.key.as_bytes();
    let name = escaped(key);
    let mut store = args.location.connect().await?;
    if !args.prefix {
        let deleted = store.delete(&KeyRange::new(key, [])).await.map_err(refused)?;
        ensure!(deleted > 0, "the store has no key `{name}`: add --prefix to delete all keys that start with it");
        return show("Deleted 1 key.\n");
    }

    let range = KeyRange::prefix(key);
    if !args.yes {
        let count = store.count(&range).await.map_err(refused)?;
        if count == 0 {
            return show(&format!("{}\n", no_keys(key)));
        }
        let place = if key.is_empty() { "in the whole store".to_owned() } else { format!("under `{name}`") };
        confirm(&format!("Delete {} {place}?", keys(count)))?;
    }
    let deleted = store.delete(&range).await.map_err(refused)?;
    show(&format!("Deleted {}.\n", keys(deleted)))
}

impl Location {
    async fn connect(&self) -> anyhow::Result<KeysClient> {
        let address = if let Some(endpoint) = &self.endpoint {
            endpoint.clone()
        } else {
            let socket = std::path::absolute(&self.socket).context("--socket is not a path")?;
            format!("unix://{}", store_socket(&socket).display())
        };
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

/// Asks the sidecar who wrote each value. The client becomes `None` once an error shows that the sidecar cannot provide
/// any authors.
struct Authors(Option<Client>);

impl Authors {
    fn new(socket: &Path) -> Self {
        Self(Some(Client::new(Address::Socket(socket.to_owned()), AUTHOR_TIMEOUT)))
    }

    /// Returns the size of the listed value and its author, or `None` if the sidecar does not have that value.
    async fn find(&mut self, listed: &ListedKey) -> Option<(usize, Option<Hotkey>)> {
        let client = self.0.as_ref()?;
        let key = std::str::from_utf8(&listed.key).ok()?;
        let response = match client.get("/v1/store/author", &[("key", key)]).await {
            Ok(response) => response,
            Err(error) => {
                if has_no_authors(&error) {
                    self.0 = None;
                }
                return None;
            }
        };
        let body: AuthorBody = client.decode(&response.bytes).ok()?;
        if body.revision != listed.revision {
            return None;
        }
        let bytes = BASE64_STANDARD.decode(&body.value).ok()?.len();
        Some((bytes, body.proof.map(|proof| proof.hotkey)))
    }
}

/// Returns whether an error means that no key's author can be looked up. A standalone store has no sidecar, and a
/// miner's sidecar has no proofs of authorship.
fn has_no_authors(error: &ClientError) -> bool {
    match error {
        ClientError::Connect { .. } | ClientError::Timeout { .. } => true,
        ClientError::Problem(problem) => problem.kind == "urn:mycelium:no-group",
        _ => false,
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

/// Converts the store's gRPC error into a message. If access was denied, adds the reason from the metadata, which names
/// the rule.
#[expect(clippy::needless_pass_by_value, reason = "it is the argument of `map_err`")]
fn refused(status: Status) -> anyhow::Error {
    let message = status.message().trim_start_matches("etcdserver: ");
    match status.metadata().get("reason").and_then(|reason| reason.to_str().ok()) {
        Some(reason) => anyhow!("{message}: {reason}"),
        None => anyhow!("{message}"),
    }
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
