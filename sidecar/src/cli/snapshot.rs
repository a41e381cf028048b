//! `snapshot restore`: adds the keys of a snapshot to an empty store.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::client::{open, show};
use crate::args::DEFAULTS;

/// Commands of `snapshot`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Add all keys of a snapshot to an empty store, with their history and their leases
    Restore(RestoreArgs),
}

/// Arguments of `snapshot restore`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RestoreArgs {
    /// Scheduled snapshot, or a file of `etcdctl snapshot save`, or `-` for the standard input
    file: PathBuf,
    /// Address of the store: a unix socket, or a URL such as `http://127.0.0.1:2379`
    #[arg(long, env = "MYCELIUM_STORE", default_value = DEFAULTS.store_listen)]
    endpoint: String,
}

pub(super) async fn run(args: &RestoreArgs) -> anyhow::Result<()> {
    let restored = sidecar_etcd::restore(&args.endpoint, open(&args.file)?).await;
    let revision = restored.map_err(|status| anyhow::anyhow!("{}: {}", args.endpoint, status.message()))?;
    show(&format!("restored revision {revision}\n"))
}
