//! `subnets`: lists the subnets on which a hotkey is registered. It needs no running sidecar.

use std::sync::Arc;

use anyhow::Context as _;
use clap::Args;
use serde_json::json;
use sidecar_metagraph::{At, ChainConnection, Reads};
use sidecar_util::{Endpoint, Hotkey, NetUid};

use super::client::{Output, show, show_json};
use super::output::{share, table, yes_no};
use crate::args::KeyArgs;
use crate::config::hotkey_location;
use crate::signer::keys::Keys;

/// Arguments of `subnets`.
#[derive(Debug, Clone, Args)]
pub(crate) struct SubnetsArgs {
    /// Chain endpoint or the name finney, test or local
    #[arg(long, env = "MYCELIUM_ENDPOINTS", hide_env_values = true)]
    endpoint: Endpoint,
    /// Look only at this subnet. Each subnet takes one call
    #[arg(long)]
    netuid: Option<u16>,
    #[command(flatten)]
    keys: KeyArgs,
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

pub(super) async fn run(args: &SubnetsArgs) -> anyhow::Result<()> {
    let hotkey = Keys::open(&hotkey_location(&args.keys)?, None)?.signatory.hotkey;
    let reads = Reads::over(ChainConnection::open(&args.endpoint, Arc::default()).await?);
    let netuids = match args.netuid {
        Some(netuid) => vec![netuid],
        None => netuids(&reads, hotkey).await?,
    };
    let mut found = Vec::new();
    for netuid in netuids {
        let metagraph = reads.metagraph(NetUid(netuid), At::Head).await?;
        found.extend(metagraph.and_then(|metagraph| Some((netuid, metagraph.by_hotkey(&hotkey)?.clone()))));
    }
    if args.output == Output::Json {
        let subnets: Vec<_> =
            found.iter().map(|(netuid, neuron)| json!({ "netuid": netuid, "neuron": neuron })).collect();
        return show_json(&json!({ "hotkey": hotkey, "subnets": subnets }));
    }
    let rows = found.iter().map(|(netuid, neuron)| {
        let (permit, trust) = (yes_no(neuron.validator_permit), share(neuron.vtrust));
        vec![hotkey.to_string(), netuid.to_string(), neuron.uid.to_string(), permit, trust, share(neuron.incentive)]
    });
    show(&table(&["HOTKEY", "NETUID", "UID", "PERMIT", "VTRUST", "INCENTIVE"], rows))
}

/// Without the root network, on which no program runs.
async fn netuids(reads: &Reads, hotkey: Hotkey) -> anyhow::Result<Vec<u16>> {
    let entries = reads.storage_entries(("SubtensorModule", "IsNetworkMember"), &[json!(hotkey)], At::Head).await?;
    let mut netuids = Vec::new();
    for (keys, _) in entries.value.into_iter().filter(|(_, is_member)| *is_member == true) {
        let netuid = keys.last().and_then(|key| u16::try_from(key.as_u64()?).ok());
        netuids.push(netuid.context("the chain's list of subnets has an unknown form: pass --netuid")?);
    }
    netuids.retain(|netuid| *netuid != 0);
    netuids.sort_unstable();
    Ok(netuids)
}
