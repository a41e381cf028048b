//! `snapshot`: saves a store's keys to a snapshot, or restores them from one.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use sidecar_store::backup;

use super::client::{open, show};
use super::store::{AdministratorArgs, refused};
use crate::args::DEFAULTS;

/// Commands of `snapshot`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Restore all keys and leases from a snapshot, without stopping the store's clients
    Restore(RestoreArgs),
    /// Write a snapshot of all keys and leases to standard output, like `etcdctl snapshot save`
    Save(StoreArgs),
}

/// The store of both commands.
#[derive(Debug, Clone, Args)]
pub(crate) struct StoreArgs {
    /// Store address: a Unix socket, or a URL such as `http://127.0.0.1:2379`
    #[arg(long, env = "MYCELIUM_STORE", default_value = DEFAULTS.store_listen)]
    endpoint: String,
}

impl StoreArgs {
    fn explain(&self, status: &tonic::Status) -> anyhow::Error {
        refused(status).context(self.endpoint.clone())
    }
}

/// Arguments of `snapshot restore`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RestoreArgs {
    /// Scheduled snapshot or `etcdctl snapshot save` file to restore, or `-` for standard input
    file: PathBuf,
    #[command(flatten)]
    store: StoreArgs,
    /// Replace the existing keys. Without this flag, the store must be empty
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    administrator: AdministratorArgs,
}

pub(super) async fn run(command: SnapshotCommand) -> anyhow::Result<()> {
    match command {
        SnapshotCommand::Restore(args) => restore(&args).await,
        SnapshotCommand::Save(store) => {
            sidecar_etcd::save(&store.endpoint, std::io::stdout()).await.map_err(|status| store.explain(&status))
        }
    }
}

async fn restore(args: &RestoreArgs) -> anyhow::Result<()> {
    check_file(&args.file)?;
    let token = args.administrator.token_for(&args.store.endpoint);
    let restored = sidecar_etcd::restore(&args.store.endpoint, args.replace, token.as_deref(), open(&args.file)?).await;
    let revision = restored.map_err(|status| args.store.explain(&status))?;
    show(&format!("restored revision {revision}\n"))
}

/// Rejects a damaged snapshot file before any of it is written to the Raft log. A stream such as standard input is not
/// checked here: the store checks it once it has received all of it.
fn check_file(path: &Path) -> anyhow::Result<()> {
    let is_input = path.as_os_str() == "-";
    let Some(file) = path.metadata().ok().filter(|file| file.is_file() && !is_input) else { return Ok(()) };
    let is_complete = backup::is_complete(open(path)?, file.len());
    ensure!(
        is_complete.with_context(|| format!("cannot read {}", path.display()))?,
        "{} with {} bytes is damaged or incomplete, and nothing has changed: copy the file again, or use another snapshot",
        path.display(),
        file.len()
    );
    Ok(())
}
