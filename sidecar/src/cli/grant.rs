//! `signer grant`: signs a permission for another account with the hotkey, and waits until it is final.

use std::sync::Arc;

use anyhow::Context;
use sidecar_metagraph::ChainConnection;
use sidecar_metagraph::extrinsics::{ExtrinsicClient, Grant, GrantScope};
use sidecar_util::{NetUid, ValueError};

use crate::args::GrantArgs;
use crate::signer::keys;

/// Submits the permission, and returns a line for the user.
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
