//! The checks that apply to both validators and miners: endpoint, runtime, subnet, hotkey and funds. Each check depends
//! on the previous one.

use std::sync::Arc;

use futures::StreamExt as _;
use sidecar_metagraph::extrinsics::{DryRun, Signatory, TestWeights};
use sidecar_metagraph::{At, CALL_DEADLINE, ChainConnection, ChainProblem, ChainSource as _, Head, Heads, Reads};
use sidecar_signer::{BALANCE_MAX, Funded};
use sidecar_util::config::NetworkConfig;
use sidecar_util::{Endpoint, Metagraph, NetUid, Neuron};
use tokio::time::timeout;

use super::report::{Check, Checked, Found, NotPassed, Report};
use super::{Doctor, Subject};

/// Maximum number of blocks by which the finalised block may lag behind the best block: five minutes. Two or three
/// blocks are usual.
const FINALITY_LAG_MAX: u64 = 25;

/// Runs the checks in order, and returns the context for the validator checks. Stops and returns `None` if any check
/// before the funds check does not pass.
pub(super) async fn check<'a>(doctor: &'a Doctor, gateway: &'a Endpoint, report: &mut Report) -> Option<Subject<'a>> {
    // If the endpoint does not answer, report this check as failed. Other checks report that as blocked.
    let reached = endpoint(gateway).await.map_err(|problem| NotPassed::failed(problem.detail));
    let (connection, dry_run) = report.add_found(Check::Endpoint, reached)?;
    report.add_found(Check::Runtime, runtime(&connection, doctor.network.netuid).await)?;
    let metagraph = report.add_found(Check::Subnet, subnet(&dry_run, &doctor.network).await)?;
    let (signatory, neuron, test) = report.add_found(Check::Hotkey, hotkey(doctor, &dry_run, &metagraph).await)?;
    report.add(Check::Funds, funds(&connection, &neuron).await);
    Some(Subject { doctor, gateway, genesis_hash: connection.genesis_hash(), dry_run, signatory, neuron, test })
}

async fn endpoint(gateway: &Endpoint) -> Found<(ChainConnection, DryRun)> {
    let connection = match ChainConnection::open(gateway, Arc::default()).await {
        Ok(connection) => connection,
        // Retry once: the first call can time out while the new gateway is still waiting for an endpoint that hangs.
        Err(_) => ChainConnection::open(gateway, Arc::default()).await?,
    };
    let best = first(connection.heads().await?).await?.number;
    let finalized = first(connection.finalized_heads().await?).await?.number;
    connection.check_current().await?;
    if best.saturating_sub(finalized) > FINALITY_LAG_MAX {
        return Err(NotPassed::failed(ChainProblem::FinalityStalled { block: finalized }));
    }
    let Some(dry_run) = DryRun::open(&connection).await? else {
        return Err(NotPassed::failed(format!("the chain has only {finalized} finalised blocks: wait for a few more")));
    };
    Ok((format!("block {finalized} is final on the chain {}", connection.genesis_hash()), (connection, dry_run)))
}

async fn first(mut heads: Heads) -> Result<Head, NotPassed> {
    match timeout(CALL_DEADLINE, heads.next()).await {
        Ok(Some(head)) => Ok(head?),
        _ => Err(NotPassed::failed("the subtensor node is not announcing new blocks: use another endpoint")),
    }
}

async fn runtime(connection: &ChainConnection, netuid: NetUid) -> Found<()> {
    let (reads, version) = (Reads::over(connection.clone()), connection.spec_version().unwrap_or_default());
    if let Some(name) = reads.missing_for_weights(netuid).await? {
        return Err(NotPassed::failed(format!("runtime {version} has no {name}: upgrade Mycelium")));
    }
    reads.events(At::Head).await?;
    Ok((format!("runtime {version} supports setting weights, and its events can be read"), ()))
}

async fn subnet(dry_run: &DryRun, network: &NetworkConfig) -> Found<Metagraph> {
    let netuid = network.netuid;
    let subnet =
        dry_run.subnet(netuid).await?.ok_or_else(|| NotPassed::failed(ChainProblem::SubnetMissing { netuid }))?;
    if let Some((expected, found)) = network.subnet_registered_at.zip(subnet.registered_at)
        && expected != found
    {
        return Err(NotPassed::failed(ChainProblem::SubnetReplaced { netuid, expected, found }));
    }
    let metagraph = subnet
        .metagraph
        .map_err(|unreadable| NotPassed::blocked(ChainProblem::MetagraphUnreadable { what: unreadable.what }))?;
    Ok((format!("subnet {netuid} has {} neurons", metagraph.neurons.len()), metagraph))
}

async fn hotkey<'a>(
    doctor: &'a Doctor,
    dry_run: &DryRun,
    metagraph: &Metagraph,
) -> Found<(&'a Signatory, Neuron, TestWeights)> {
    let signatory = doctor.signatory.as_ref().map_err(NotPassed::failed)?;
    let (hotkey, netuid) = (signatory.hotkey, metagraph.netuid);
    let Some((neuron, test)) = metagraph.by_hotkey(&hotkey).zip(dry_run.test_weights(netuid, hotkey).await?) else {
        let fix = "correct the hotkey or the netuid, or register the hotkey";
        return Err(NotPassed::failed(format!("{hotkey} is not registered on subnet {netuid}: {fix}")));
    };
    if let Some(missing) = dry_run.missing_grant(signatory, netuid).await? {
        return Err(NotPassed::failed(missing));
    }
    let age = metagraph.block.saturating_sub(neuron.last_update);
    let detail = format!("{hotkey} has uid {}, last updated {age} blocks ago", neuron.uid);
    Ok((detail, (signatory, neuron.clone(), test)))
}

async fn funds(connection: &ChainConnection, neuron: &Neuron) -> Checked {
    let funds = Reads::over(connection.clone()).hotkey_funds(neuron.hotkey).await?;
    match Funded::of(funds) {
        Some(funded) => Err(NotPassed::warning(format!(
            "{}, so the sidecar will refuse to sign 32-byte hashes, which a few subnets need: {}",
            funded.state(),
            funded.remedies()
        ))),
        None => Ok(format!("the hotkey is separate from its coldkey, and holds at most {BALANCE_MAX} TAO")),
    }
}
