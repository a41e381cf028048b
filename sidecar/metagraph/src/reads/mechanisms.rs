//! The values of the mechanisms after the first one, which the response with the metagraph does not contain.

use serde_json::{Value as Json, json};
use sidecar_util::{MechanismColumns, NetUid, Score};

use super::block::{Block, Encoded};
use super::{PALLET, index_of};
use crate::ChainError;

const WHAT: &str = "the mechanisms";

impl Block {
    /// Reads the mechanisms from 1 up to `count` with one call. A subnet with one mechanism needs no call.
    pub(crate) async fn other_mechanisms(
        &self,
        netuid: NetUid,
        count: u8,
    ) -> Result<Vec<MechanismColumns>, ChainError> {
        if count < 2 {
            return Ok(Vec::new());
        }
        let key = |mechanism| Ok([json!(index_of(netuid, mechanism)?)]);
        let keys: Vec<[Json; 1]> = (1..count).map(key).collect::<Result<_, ChainError>>()?;
        let entries = keys.iter().flat_map(|key| ["LastUpdate", "Incentive"].map(|entry| ((PALLET, entry), &key[..])));
        let values = self.values(WHAT, &entries.collect::<Vec<_>>()).await?;
        let columns = |[last_update, incentive]: &[Option<Encoded>; 2]| {
            let incentive: Vec<u16> = Encoded::or_default(incentive.as_ref(), WHAT)?;
            Ok(MechanismColumns {
                last_update: Encoded::or_default(last_update.as_ref(), WHAT)?,
                incentive: incentive.into_iter().map(Score).collect(),
            })
        };
        values.as_chunks().0.iter().map(columns).collect()
    }
}
