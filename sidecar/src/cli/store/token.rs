//! `store token`: prints a token with which any etcd client can read the store of a group.

use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use sidecar_store::token::Token;

use super::{StoreCallerArgs, read_key};

/// Arguments of `store token`.
#[derive(Debug, Clone, Args)]
pub(crate) struct TokenArgs {
    /// The group and the hotkey.
    #[command(flatten)]
    caller: StoreCallerArgs,
    /// Token lifetime in hours, up to 720
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u64).range(1..=sidecar_store::token::HOURS_MAX))]
    hours: u64,
}

/// Creates the token of `mycelium-sidecar store token`.
///
/// # Errors
/// The hotkey file cannot be used.
pub(super) fn create(args: &TokenArgs) -> anyhow::Result<String> {
    let key = read_key(&args.caller)?;
    let expires = UNIX_EPOCH.elapsed()? + Duration::from_hours(args.hours);
    let token = Token { hotkey: key.hotkey(), expires_s: expires.as_secs() };
    Ok(token.encode(&args.caller.group, |statement| key.sign(statement)))
}
