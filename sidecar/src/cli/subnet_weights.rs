//! `subnet-weights`: prints the weights of all validators of a subnet, for `kubectl mycelium adopt`.
//!
//! It needs neither a key nor a running sidecar, so it also works before a pod exists and after a pod has failed.

use std::sync::Arc;

use anyhow::Context as _;
use clap::Args;
use serde_json::json;
use sidecar_metagraph::{At, ChainConnection, Reads};
use sidecar_util::{Endpoint, NetUid};

use super::client::show_json;

/// Arguments of `subnet-weights`.
#[derive(Debug, Clone, Args)]
pub(crate) struct SubnetWeightsArgs {
    /// Chain endpoint: a URL, finney (mainnet), test (testnet) or local
    #[arg(long, env = "MYCELIUM_ENDPOINTS", hide_env_values = true)]
    endpoint: Endpoint,
    /// Subnet ID
    #[arg(long)]
    netuid: u16,
}

pub(super) async fn run(args: &SubnetWeightsArgs) -> anyhow::Result<()> {
    let (reads, netuid) =
        (Reads::over(ChainConnection::open(&args.endpoint, Arc::default()).await?), NetUid(args.netuid));
    let metagraph = reads.metagraph(netuid, At::Head).await?;
    let metagraph =
        metagraph.with_context(|| format!("--netuid: the chain has no subnet {netuid}: check the endpoint"))?;
    let mut mechanisms = Vec::new();
    for (mechanism, view) in (0..=u8::MAX).map_while(|number| Some((number, metagraph.of_mechanism(number)?))) {
        let weights = reads.weights(netuid, mechanism, At::Hash(metagraph.block_hash)).await?.value;
        let is_paid = metagraph.pays_mechanism(mechanism);
        mechanisms.push(json!({ "neurons": view.neurons, "rows": weights.rows, "is_paid": is_paid }));
    }
    show_json(&json!({
        "block": metagraph.block,
        "activity_cutoff": metagraph.limits.activity_cutoff,
        "age_limit": metagraph.weights_age_limit(),
        "mechanisms": mechanisms,
    }))
}
