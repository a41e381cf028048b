//! `subnets`: lists the subnets on which a hotkey is registered, and checks its health there. It needs no running
//! sidecar.

mod health;
mod scan;

use std::process::ExitCode;

use clap::Args;
use serde_json::json;
use sidecar_signer::keys::Keys;
use sidecar_util::{Endpoint, Hotkey, ValueError};

use super::client::{Output, show, show_json};
use super::output::{share, table, yes_no};
use crate::args::KeyArgs;
use crate::config::hotkey_location;

/// Exit code of `--check` if there is a problem.
const UNHEALTHY: u8 = 2;

/// Arguments of `subnets`.
#[derive(Debug, Clone, Args)]
#[command(
    mut_arg("hotkey", |arg| arg.help("SS58 address of the hotkey to check. The private key is not required")),
    after_help = "Examples:
  # Show all mainnet subnets of a hotkey
  mycelium-sidecar subnets --hotkey ADDRESS

  # Check two subnets from a cron job
  mycelium-sidecar subnets --hotkey ADDRESS --netuid 7,12 --check"
)]
pub(crate) struct SubnetsArgs {
    /// Chain endpoint: a URL, finney (mainnet), test (testnet) or local
    #[arg(long, env = "MYCELIUM_ENDPOINTS", hide_env_values = true, default_value = "finney")]
    endpoint: Endpoint,
    /// Comma-separated subnets to limit the check to. Each subnet takes two or three chain calls
    #[arg(long, value_delimiter = ',')]
    netuid: Vec<u16>,
    /// Exit with code 2 if the hotkey has a problem that needs attention. Useful in cron jobs
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    keys: KeyArgs,
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

pub(super) async fn run(args: &SubnetsArgs) -> anyhow::Result<ExitCode> {
    let keys = &args.keys;
    let hotkey: Hotkey = match &keys.hotkey {
        Some(address) => address.parse().map_err(|error: ValueError| error.of_field("--hotkey"))?,
        None => Keys::open(&hotkey_location(keys)?, None)?.signatory.hotkey,
    };
    // Scripts that pass a key file or a signer rely on the plain list of subnets, without the health report.
    let has_key = keys.hotkey.is_none() || keys.remote_signer.is_some() || keys.delegate_key_file.is_some();
    let shows_health = args.check || !has_key;

    let request =
        scan::Request { endpoint: &args.endpoint, hotkey, netuids: &args.netuid, rejects_stale_node: shows_health };
    let scan = scan::run(&request).await?;
    let report = health::Report::of(hotkey, &scan);
    let found =
        scan.subnets.iter().filter_map(|(netuid, metagraph)| Some((netuid, metagraph.as_ref()?.by_hotkey(&hotkey)?)));
    if args.output == Output::Json {
        let subnets: Vec<_> = found.map(|(netuid, neuron)| json!({ "netuid": netuid, "neuron": neuron })).collect();
        show_json(&json!({ "hotkey": hotkey, "block": scan.head.number, "subnets": subnets, "health": report.rows }))?;
    } else if shows_health {
        show(&report.text())?;
    } else {
        let rows = found.map(|(netuid, neuron)| {
            let (permit, trust) = (yes_no(neuron.validator_permit), share(neuron.vtrust));
            vec![hotkey.to_string(), netuid.to_string(), neuron.uid.to_string(), permit, trust, share(neuron.incentive)]
        });
        show(&table(&["HOTKEY", "NETUID", "UID", "PERMIT", "VTRUST", "INCENTIVE"], rows))?;
    }
    Ok(if args.check && report.needs_action() { UNHEALTHY.into() } else { ExitCode::SUCCESS })
}
