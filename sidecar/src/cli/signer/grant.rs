//! `signer grant`: authorises another account to act for the hotkey, and waits until the grant is finalised.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use sidecar_metagraph::ChainConnection;
use sidecar_metagraph::extrinsics::{ExtrinsicClient, Grant, GrantScope};
use sidecar_signer::keys;
use sidecar_util::{Endpoint, NetUid, ValueError};

/// Arguments of `signer grant`.
#[derive(Debug, Clone, Args)]
pub(crate) struct GrantArgs {
    /// SS58 address of the delegate account
    delegate: String,
    /// Path to a Bittensor hotkey file
    #[arg(long, env = "MYCELIUM_HOTKEY_FILE")]
    hotkey_file: PathBuf,
    /// File that contains the password for an encrypted hotkey
    #[arg(long, env = "MYCELIUM_HOTKEY_PASSWORD_FILE")]
    hotkey_password_file: Option<PathBuf>,
    /// Chain endpoint, such as `wss://entrypoint-finney.opentensor.ai:443`
    #[arg(long)]
    endpoint: Endpoint,
    /// Subnet on which the delegate may set weights
    #[arg(long, required_unless_present = "proxy_type")]
    netuid: Option<u16>,
    /// Subnet mechanism for which the delegate may set weights
    #[arg(long, default_value_t = 0)]
    mechanism: u8,
    /// Add the account as a proxy of this type, such as `Weights` or `Validate`, instead of as a weight delegate. The
    /// chain reserves a deposit from the hotkey's account
    #[arg(long, conflicts_with_all = ["netuid", "mechanism"])]
    proxy_type: Option<String>,
    /// Revoke the permission instead of granting it
    #[arg(long)]
    revoke: bool,
}

/// Submits the call that grants or revokes the delegate's permission, and returns a confirmation message.
///
/// # Errors
/// A flag is invalid, or the chain rejects the call.
pub(super) async fn run(args: &GrantArgs) -> anyhow::Result<String> {
    let delegate = args.delegate.parse().map_err(|error: ValueError| error.of_field("DELEGATE"))?;
    let scope = match (&args.proxy_type, args.netuid) {
        (Some(proxy_type), _) => GrantScope::Proxy { proxy_type: proxy_type.clone() },
        (None, Some(netuid)) => GrantScope::Weights { netuid: NetUid(netuid), mecid: args.mechanism },
        (None, None) => anyhow::bail!("--netuid or --proxy-type is required"),
    };
    let pair = keys::read(&args.hotkey_file, args.hotkey_password_file.as_deref())?;
    let (hotkey, grant) = (pair.hotkey(), Grant { delegate, scope, revoke: args.revoke });
    let connection = ChainConnection::open(&args.endpoint, Arc::default()).await?;
    let (name, arguments) = grant.call();
    let failed = || format!("cannot submit `{grant}`");
    let done = ExtrinsicClient::over(connection).call(name, &arguments, &pair).await.with_context(failed)?;
    done.failure.map_or(Ok(()), Err).with_context(failed)?;
    Ok(format!("{hotkey} signed {grant} in block {}", done.receipt.block))
}
