//! `nodes`: lists the validators and miners of the subnet.

use clap::Args;
use sidecar_util::http::{NodeBody, NodesBody};

use super::client::{ClientArgs, Output, Query, connect, get, read, show, show_json};
use super::output::{NONE, amount, or_none, share, table, word, yes_no};

/// Arguments of `nodes`: the parameters of `GET /v1/nodes`, which the sidecar checks.
#[derive(Debug, Clone, Args)]
pub(crate) struct NodesArgs {
    /// Filter by kind: validator or miner
    #[arg(long)]
    kind: Option<String>,
    /// Filter by state: `discovered`, `verified`, `active`, `inactive` or `below_stake`
    #[arg(long)]
    state: Option<String>,
    /// Minimum stake weight, in alpha
    #[arg(long)]
    min_stake: Option<String>,
    /// Maximum stake weight, in alpha
    #[arg(long)]
    max_stake: Option<String>,
    /// Filter by whether the hotkey has a validator permit: true or false
    #[arg(long)]
    permit: Option<String>,
    /// Minimum vtrust, from 0 to 1
    #[arg(long)]
    min_vtrust: Option<String>,
    /// Maximum vtrust, from 0 to 1
    #[arg(long)]
    max_vtrust: Option<String>,
    /// Minimum incentive, from 0 to 1
    #[arg(long)]
    min_incentive: Option<String>,
    /// Maximum incentive, from 0 to 1
    #[arg(long)]
    max_incentive: Option<String>,
    /// Filter by whether the hotkey's weights are recent enough to count: true or false
    #[arg(long)]
    active: Option<String>,
    /// Filter by whether the axon accepted a connection when last probed: true or false
    #[arg(long)]
    reachable: Option<String>,
    /// Filter by coldkey
    #[arg(long)]
    coldkey: Option<String>,
    /// Filter by a comma-separated list of hotkeys
    #[arg(long)]
    hotkey: Option<String>,
    /// Filter by a comma-separated list of UIDs
    #[arg(long)]
    uid: Option<String>,
    /// Show only hotkeys that set weights in the last N blocks
    #[arg(long, value_name = "N")]
    updated_within: Option<String>,
    /// Sort by uid, stake, incentive or vtrust. Default: uid
    #[arg(long)]
    sort: Option<String>,
    /// Sort in descending order
    #[arg(long)]
    desc: bool,
    /// Maximum number of results. Default: unlimited
    #[arg(long)]
    limit: Option<usize>,
    /// Connection to the sidecar.
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) async fn run(args: &NodesArgs) -> anyhow::Result<()> {
    let given = [
        ("kind", &args.kind),
        ("state", &args.state),
        ("min_stake", &args.min_stake),
        ("max_stake", &args.max_stake),
        ("permit", &args.permit),
        ("min_vtrust", &args.min_vtrust),
        ("max_vtrust", &args.max_vtrust),
        ("min_incentive", &args.min_incentive),
        ("max_incentive", &args.max_incentive),
        ("active", &args.active),
        ("reachable", &args.reachable),
        ("coldkey", &args.coldkey),
        ("hotkey", &args.hotkey),
        ("uid", &args.uid),
        ("updated_within", &args.updated_within),
        ("sort", &args.sort),
    ];
    let mut query: Query<'_> = given.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))).collect();
    if args.desc {
        query.push(("desc", "true"));
    }
    let limit = args.limit.map(|limit| limit.to_string());
    if let Some(limit) = &limit {
        query.push(("limit", limit));
    }
    let all = get(&connect(&args.client)?, "/v1/nodes", &query).await?;
    match args.client.output {
        Output::Json => show_json(&all),
        output => show(&render(&read::<NodesBody>(&all)?, output)),
    }
}

fn render(body: &NodesBody, output: Output) -> String {
    if body.nodes.is_empty() {
        return format!("no nodes at block {}\n", body.block);
    }
    let mut heads = vec!["UID", "HOTKEY", "KIND", "STATE", "STAKE", "PERMIT", "VTRUST", "INCENTIVE", "UPDATED", "AXON"];
    if output == Output::Wide {
        heads.extend(["COLDKEY", "ACTIVE", "REACHABLE", "REASON"]);
    }
    let row = |node: &NodeBody| {
        let neuron = &node.neuron;
        let axon = neuron.axon.as_ref().map(|axon| std::net::SocketAddr::new(axon.ip, axon.port));
        let mut row = vec![
            neuron.uid.to_string(),
            neuron.hotkey.to_string(),
            word(node.kind),
            word(node.state),
            amount(neuron.total_stake),
            yes_no(neuron.validator_permit),
            share(neuron.vtrust),
            share(neuron.incentive),
            body.block.saturating_sub(neuron.last_update).to_string(),
            or_none(axon),
        ];
        if output == Output::Wide {
            row.extend([
                neuron.coldkey.to_string(),
                yes_no(neuron.active),
                node.reachable.map_or_else(|| NONE.to_owned(), yes_no),
                node.reason.name().to_owned(),
            ]);
        }
        row
    };
    table(&heads, body.nodes.iter().map(row))
}
