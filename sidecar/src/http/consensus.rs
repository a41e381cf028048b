//! Reports how the validators rank in their Raft group.

use sidecar_util::consensus::ConsensusBody;

use super::{Call, Problem};

/// Get the ranking of the validators, with the reason for the role of each, and the last changes of the leadership
///
/// All validators of the group return the same ranking. The health of the members is that which the leader observes.
#[utoipa::path(
    get,
    path = "/v1/consensus",
    tag = "subnet",
    responses(
        (status = 200, description = "Ranking and elections", body = ConsensusBody),
        (status = 503, description = "`urn:mycelium:no-group`: this sidecar is not part of a group"),
    )
)]
pub(crate) async fn ranking(call: Call) -> Result<ConsensusBody, Problem> {
    let consensus = call.app.group.borrow().running().cloned().ok_or(Problem::NoGroup)?;
    Ok(consensus.ranking().await)
}
