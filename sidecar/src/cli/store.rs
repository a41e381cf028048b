//! `store`: runs a standalone store. Its subcommands use the store of a group.

mod connect;
mod keys;
mod token;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use sidecar_metagraph::keys::{HotkeyPair, KeyError};

use super::client::show;
use super::runtime;
use crate::args::DEFAULTS;
use crate::store::{StoreAddress, standalone};
use crate::telemetry::{self, LogFormat};

/// Arguments of `store`.
#[derive(Debug, Clone, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct StoreArgs {
    /// Command of `store`. Without one, a store starts.
    #[command(subcommand)]
    command: Option<StoreCommand>,
    /// Listen address: a Unix socket, accessible to the current user and group, or a loopback URL such as
    /// `http://127.0.0.1:2379`
    #[arg(long, env = "MYCELIUM_STORE_LISTEN", default_value = DEFAULTS.store_listen)]
    listen: StoreAddress,
    /// Access control file (JSON) that defines users and restricts each user to a role. Default: unrestricted access
    #[arg(long, env = "MYCELIUM_STORE_ACCESS_FILE")]
    access_file: Option<PathBuf>,
    /// Quota for keys and values in MiB. Once it is reached, the store rejects new values
    #[arg(long, env = "MYCELIUM_STORE_QUOTA_MIB", default_value_t = DEFAULTS.store_quota_mib)]
    quota_mib: u64,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    log_format: LogFormat,
    /// Log filter in `RUST_LOG` syntax
    #[arg(long, env = "MYCELIUM_LOG", default_value = DEFAULTS.log)]
    log: String,
}

/// Commands of `store`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum StoreCommand {
    /// List keys, with the size and the author of their values
    ///
    /// The sidecar's hotkey needs permission to read the whole prefix. Authors are only known on a validator, and only
    /// for keys that are valid UTF-8. Control characters in keys are escaped.
    #[command(after_help = "Examples:
  # See what the miners store
  mycelium-sidecar store list miners/")]
    List(keys::ListArgs),
    /// Delete a key, or all keys with a prefix
    ///
    /// The sidecar's hotkey needs permission to delete the keys. In the sidecar's container of one of a Network's own
    /// validators, this command can delete any key.
    #[command(after_help = "Examples:
  # Delete all jobs, after a confirmation
  mycelium-sidecar store delete shared/jobs/ --prefix")]
    Delete(keys::DeleteArgs),
    /// Run a local proxy to a validator group's store, with a hotkey's permissions
    ///
    /// Local clients connect to --listen without a key or certificate. If a validator becomes unavailable, the proxy
    /// fails over to another.
    Connect(connect::ConnectArgs),
    /// Print a token that lets any etcd client read a validator group's store
    ///
    /// The token grants the hotkey's read permissions. Use the hotkey's SS58 address as the username, and the token as
    /// the password. This command works offline.
    Token(token::TokenArgs),
}

/// A hotkey that uses the store of a group.
#[derive(Debug, Clone, Args)]
pub(crate) struct StoreCallerArgs {
    /// Group ID, from the Network's `status.group.clusterId`
    #[arg(long, env = "MYCELIUM_STORE_GROUP")]
    group: String,
    /// Path to a Bittensor hotkey file
    #[arg(long, env = "MYCELIUM_HOTKEY_FILE")]
    hotkey_file: PathBuf,
    /// File that contains the password for an encrypted hotkey
    #[arg(long, env = "MYCELIUM_HOTKEY_PASSWORD_FILE")]
    hotkey_password_file: Option<PathBuf>,
}

pub(super) fn run(args: &StoreArgs) -> anyhow::Result<()> {
    match &args.command {
        Some(StoreCommand::List(args)) => runtime::client()?.block_on(keys::list(args)),
        Some(StoreCommand::Delete(args)) => runtime::client()?.block_on(keys::delete(args)),
        Some(StoreCommand::Token(args)) => show(&format!("{}\n", token::create(args)?)),
        Some(StoreCommand::Connect(args)) => runtime::server()?.block_on(connect::run(args)),
        None => {
            let _telemetry = telemetry::start(args.log_format, &args.log, None)?;
            runtime::server()?.block_on(standalone::run(&args.listen, args.access_file.as_deref(), args.quota_mib))
        }
    }
}

/// The option of the commands that can remove other validators' data.
#[derive(Debug, Clone, Args)]
pub(crate) struct AdministratorArgs {
    /// The sidecar's data directory. Only a user who can read it may remove other validators' keys
    #[arg(long, env = "MYCELIUM_DATA_DIR", default_value = DEFAULTS.data_dir)]
    data_dir: PathBuf,
}

impl AdministratorArgs {
    /// Returns the administrator's token, unless `endpoint` cannot be the store of a sidecar.
    pub(crate) fn token_for(&self, endpoint: &str) -> Option<String> {
        crate::store::administrator::read_token(&self.data_dir).filter(|_| endpoint.starts_with("unix://"))
    }
}

/// Converts the store's gRPC error into a message. If access was denied, adds the reason from the metadata, which names
/// the rule.
pub(crate) fn refused(status: &tonic::Status) -> anyhow::Error {
    let message = status.message().trim_start_matches("etcdserver: ");
    match status.metadata().get("reason").and_then(|reason| reason.to_str().ok()) {
        Some(reason) => anyhow::anyhow!("{message}: {reason}"),
        None => anyhow::anyhow!("{message}"),
    }
}

fn read_key(args: &StoreCallerArgs) -> Result<HotkeyPair, KeyError> {
    sidecar_signer::keys::read(&args.hotkey_file, args.hotkey_password_file.as_deref())
}
