//! `store`: runs a standalone store. Its subcommands use the store of a group.

mod connect;
mod token;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use sidecar_metagraph::keys::{HotkeyPair, KeyError};

use super::client::show;
use super::runtime;
use crate::args::DEFAULTS;
use crate::signer::keys;
use crate::store::{StoreAddress, standalone};
use crate::telemetry::{self, LogFormat};

/// Arguments of `store`.
#[derive(Debug, Clone, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct StoreArgs {
    /// Command of `store`. Without one, a store starts.
    #[command(subcommand)]
    command: Option<StoreCommand>,
    /// Address to listen on: a unix socket for this user and group, or a loopback address such as `http://127.0.0.1:2379`
    #[arg(long, env = "MYCELIUM_STORE_LISTEN", default_value = DEFAULTS.store_listen)]
    listen: StoreAddress,
    /// JSON file with roles and users. With this file, users may do only what their role allows. Default: everybody may do
    /// everything
    #[arg(long, env = "MYCELIUM_STORE_ACCESS_FILE")]
    access_file: Option<PathBuf>,
    /// Size of keys and values at which the store refuses new values, in MiB
    #[arg(long, env = "MYCELIUM_STORE_QUOTA_MIB", default_value_t = DEFAULTS.store_quota_mib)]
    quota_mib: u64,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    log_format: LogFormat,
    /// Log filter in the syntax of `RUST_LOG`
    #[arg(long, env = "MYCELIUM_LOG", default_value = DEFAULTS.log)]
    log: String,
}

/// Commands of `store`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum StoreCommand {
    /// Use the store of a group of validators, with the rights of a hotkey
    ///
    /// The clients on this machine connect to --listen, and need neither a key nor a certificate. If a validator fails, another one
    /// takes over.
    Connect(connect::ConnectArgs),
    /// Print a token with which any etcd client can read the store of a group, with the rights of a hotkey
    ///
    /// The client uses the SS58 address of the hotkey as its user, and the token as its password. This command needs no network.
    Token(token::TokenArgs),
}

/// A hotkey that uses the store of a group.
#[derive(Debug, Clone, Args)]
pub(crate) struct StoreCallerArgs {
    /// Id of the group: `status.group.clusterId` of the Network
    #[arg(long, env = "MYCELIUM_STORE_GROUP")]
    group: String,
    /// Hotkey file of a Bittensor wallet
    #[arg(long, env = "MYCELIUM_HOTKEY_FILE")]
    hotkey_file: PathBuf,
    /// File with the password of an encrypted hotkey file
    #[arg(long, env = "MYCELIUM_HOTKEY_PASSWORD_FILE")]
    hotkey_password_file: Option<PathBuf>,
}

pub(super) fn run(args: &StoreArgs) -> anyhow::Result<()> {
    match &args.command {
        Some(StoreCommand::Token(args)) => show(&format!("{}\n", token::create(args)?)),
        Some(StoreCommand::Connect(args)) => runtime::server()?.block_on(connect::run(args)),
        None => {
            let _telemetry = telemetry::start(args.log_format, &args.log, None)?;
            runtime::server()?.block_on(standalone::run(&args.listen, args.access_file.as_deref(), args.quota_mib))
        }
    }
}

fn read_key(args: &StoreCallerArgs) -> Result<HotkeyPair, KeyError> {
    keys::read(&args.hotkey_file, args.hotkey_password_file.as_deref())
}
