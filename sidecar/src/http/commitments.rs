//! Reads the commitments of the subnet from the chain, now or at a block.

use sidecar_metagraph::{At, with_purpose};
use sidecar_util::Hotkey;
use sidecar_util::chain::AtBlock;
use sidecar_util::http::{CommitmentsBody, RevealedCommitmentsBody};
use utoipa::IntoParams;

use super::chain::{ReadErrors, block};
use super::parameters::{Query, parse};
use super::{Call, Problem};
use crate::chain::reads::{PURPOSE, ReadFailure};

/// Parameters of both routes.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "describes what `selection` reads, for OpenAPI")]
struct CommitmentParameters {
    /// Only the commitments of this hotkey. Default: those of all hotkeys
    #[param(inline)]
    hotkey: Option<Hotkey>,
    /// Block number. Default: the last final block
    #[param(minimum = 1)]
    block: Option<u64>,
}

fn selection(mut query: Query) -> Result<(Option<Hotkey>, At), Problem> {
    let selected = (query.one("hotkey", parse), block(&mut query).map_or(At::Head, At::Block));
    query.finish().map(|()| selected)
}

/// Get the commitments of the subnet
#[utoipa::path(
    get,
    path = "/v1/commitments",
    tag = "chain",
    params(CommitmentParameters),
    responses((status = 200, description = "Current commitments", body = CommitmentsBody), ReadErrors)
)]
pub(crate) async fn commitments(call: Call, query: Query) -> Result<CommitmentsBody, Problem> {
    let (hotkey, at) = selection(query)?;
    let (reads, netuid) = (call.app.subnet.chain.reads(), call.app.subnet.network.borrow().netuid);
    let read = async {
        match hotkey {
            Some(hotkey) => Ok(reads.commitment(netuid, hotkey, at).await?.map(Vec::from_iter)),
            None => reads.commitments(netuid, at).await,
        }
    };
    let AtBlock { block, block_hash, value } = with_purpose(PURPOSE, read).await.map_err(ReadFailure::from)?;
    Ok(CommitmentsBody { netuid, block, block_hash, commitments: value })
}

/// Get the timelocked commitments that the chain has revealed
#[utoipa::path(
    get,
    path = "/v1/commitments/revealed",
    tag = "chain",
    params(CommitmentParameters),
    responses((status = 200, description = "Revealed commitments", body = RevealedCommitmentsBody), ReadErrors)
)]
pub(crate) async fn revealed_commitments(call: Call, query: Query) -> Result<RevealedCommitmentsBody, Problem> {
    let (hotkey, at) = selection(query)?;
    let (reads, netuid) = (call.app.subnet.chain.reads(), call.app.subnet.network.borrow().netuid);
    let read = async {
        match hotkey {
            Some(hotkey) => {
                Ok(reads.revealed_commitments(netuid, hotkey, None, at).await?.map(|all| [(hotkey, all)].into()))
            }
            None => reads.all_revealed_commitments(netuid, at).await,
        }
    };
    let AtBlock { block, block_hash, value: mut hotkeys } =
        with_purpose(PURPOSE, read).await.map_err(ReadFailure::from)?;
    hotkeys.retain(|_, all| !all.is_empty());
    Ok(RevealedCommitmentsBody { netuid, block, block_hash, hotkeys })
}
