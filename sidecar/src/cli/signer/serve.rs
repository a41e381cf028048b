//! `signer serve`: holds a hotkey and signs for sidecars on other machines.

use std::path::PathBuf;

use clap::Args;
use sidecar_signer::{Server, ServerConfig};
use sidecar_util::{Endpoint, ValueError};

use crate::args::{DEFAULTS, WalletMode};
use crate::remote_signer;
use crate::telemetry::{self, LogFormat};

/// Arguments of `signer serve`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServeArgs {
    /// Path to a Bittensor hotkey file
    #[arg(long, env = "MYCELIUM_HOTKEY_FILE")]
    hotkey_file: PathBuf,
    /// File that contains the password for an encrypted hotkey
    #[arg(long, env = "MYCELIUM_HOTKEY_PASSWORD_FILE")]
    hotkey_password_file: Option<PathBuf>,
    /// Path to this signer's TLS key. The file is created if it does not exist
    #[arg(long, env = "MYCELIUM_IDENTITY_FILE")]
    identity_file: PathBuf,
    /// Address to listen on
    #[arg(long, env = "MYCELIUM_SIGNER_LISTEN", default_value = "0.0.0.0:9102")]
    listen: String,
    /// Sidecar that is allowed to connect, as NAME=ID. `mycelium-sidecar signer identity` prints the ID. Can be
    /// repeated
    #[arg(long = "client", env = "MYCELIUM_SIGNER_CLIENTS", value_delimiter = ',', required = true)]
    clients: Vec<String>,
    /// Chain endpoint that the signer uses to decode extrinsics and to read the hotkey's balance. Without an endpoint,
    /// the signer refuses to sign extrinsics and 32-byte hashes
    #[arg(long, env = "MYCELIUM_SIGNER_ENDPOINT")]
    endpoint: Option<Endpoint>,
    /// Only sign calls for this subnet. Can be repeated. Default: all subnets
    #[arg(long = "netuid", env = "MYCELIUM_SIGNER_NETUIDS", value_delimiter = ',')]
    netuids: Vec<u16>,
    /// Signer policy file (JSON), in the same format as for `run`
    #[arg(long, env = "MYCELIUM_SIGNER_POLICY")]
    signer_policy: Option<PathBuf>,
    /// Set to `sidecar` to also sign messages and calls for code that uses a Bittensor wallet
    #[arg(long, env = "MYCELIUM_WALLET_MODE", value_enum)]
    wallet_mode: Option<WalletMode>,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    log_format: LogFormat,
    /// Log filter in `RUST_LOG` syntax
    #[arg(long, env = "MYCELIUM_LOG", default_value = DEFAULTS.log)]
    log: String,
}

pub(super) async fn run(args: ServeArgs) -> anyhow::Result<()> {
    let _telemetry = telemetry::start(args.log_format, &args.log, None)?;
    if args.wallet_mode == Some(WalletMode::Mounted) {
        let expected = "gives the hotkey to the subnet's code, so it needs no remote signer: use `sidecar`";
        return Err(ValueError::new("--wallet-mode", "mounted", expected).into());
    }
    let config = ServerConfig {
        hotkey_file: args.hotkey_file,
        hotkey_password_file: args.hotkey_password_file,
        identity_file: args.identity_file,
        clients: args.clients,
        endpoint: args.endpoint,
        netuids: args.netuids,
        signer_policy: args.signer_policy,
        has_wallet: args.wallet_mode.is_some(),
    };
    remote_signer::run(Server::open(&config)?, &args.listen).await
}
