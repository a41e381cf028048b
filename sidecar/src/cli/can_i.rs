//! `can-i`: explains whether a hotkey may use a key of the store.

use std::fmt::Write as _;
use std::process::ExitCode;

use clap::Args;
use sidecar_util::access::Decision;

use super::client::{ClientArgs, Output, Query, connect, get, read, show, show_json};
use super::output::yes_no;

/// Exit code of `can-i` if access is denied.
const NOT_ALLOWED: u8 = 2;

/// Arguments of `can-i`.
#[derive(Debug, Clone, Args)]
pub(crate) struct CanIArgs {
    /// Action to check: read, write or delete
    action: String,
    /// Store key to check
    key: String,
    /// SS58 address of the hotkey to check. Default: the sidecar's hotkey
    #[arg(long = "as", value_name = "HOTKEY")]
    caller: Option<String>,
    /// Check all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Connection to the sidecar.
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) async fn run(args: &CanIArgs) -> anyhow::Result<ExitCode> {
    let mut query: Query<'_> = vec![("action", &args.action), ("key", &args.key)];
    query.extend(args.prefix.then_some(("prefix", "true")));
    query.extend(args.caller.as_deref().map(|caller| ("hotkey", caller)));
    let client = connect(&args.client)?;
    let value = get(&client, "/v1/store/access", &query).await?;
    let decision: Decision = read(&value)?;
    if args.client.output == Output::Json {
        show_json(&value)?;
    } else {
        show(&render(&decision))?;
    }
    Ok(if decision.allowed { ExitCode::SUCCESS } else { ExitCode::from(NOT_ALLOWED) })
}

fn render(decision: &Decision) -> String {
    let Decision { allowed, caller, role, standing, rule, fix, .. } = decision;
    let mut text = format!("{}\n\n", yes_no(*allowed));
    let fix = fix.as_ref().map(|fix| ("fix", fix.as_str()));
    let lines = [("hotkey", &**caller), ("role", role.name()), ("reason", standing), ("rule", rule)];
    let (label, amounts) =
        if decision.usage_known { ("stores", usage(decision)) } else { ("limits", limits(decision)) };
    for (name, value) in lines.into_iter().chain(fix).chain([(label, &*amounts)]) {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name:<8}{value}");
    }
    text
}

fn usage(Decision { limits, keys, bytes, .. }: &Decision) -> String {
    let limit = |limit: Option<u64>| limit.map_or_else(String::new, |limit| format!(" of {limit}"));
    let kibibytes = limits.bytes.map(|bytes| bytes / 1024);
    format!("{keys}{} keys, {}{} KiB", limit(limits.keys), bytes.div_ceil(1024), limit(kibibytes))
}

fn limits(Decision { limits, .. }: &Decision) -> String {
    let limit = |limit: Option<u64>| limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string());
    format!("{} keys, {} KiB", limit(limits.keys), limit(limits.bytes.map(|bytes| bytes / 1024)))
}
