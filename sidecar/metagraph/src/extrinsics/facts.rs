//! Reads the chain data that a hotkey's submissions depend on: subnet limits, epoch timing and its last updates.

use std::collections::BTreeMap;
use std::time::Duration;

use scale_decode::DecodeAsType;
use serde_json::{Value as Json, json};
use sidecar_util::{EpochConsensus, Hotkey, NetUid};
use tracing::warn;

use super::failure::Pause;
use super::request::{Request, mechanism_index};
use crate::queries::{EPOCH_CONSENSUS, RawAxon, RawEpochConsensus};
use crate::reads::block::{Block, Encoded, Name};
use crate::source::{ChainSource as _, Head};
use crate::{At, ChainError, Reads};

const PALLET: &str = "SubtensorModule";

/// The value of the chain's `CommitRevealWeightsVersion` whose commit format this Mycelium release produces.
pub(crate) const COMMIT_REVEAL_VERSION: u16 = 4;

/// Storage entries of a subnet that decide how weights are set.
const OF_SUBNET: [&str; 10] = [
    "ValidatorPermit",
    "SubnetworkN",
    "MechanismCountCurrent",
    "WeightsVersionKey",
    "WeightsSetRateLimit",
    "MinAllowedWeights",
    "CommitRevealWeightsEnabled",
    "RevealPeriodEpochs",
    "Tempo",
    "SubnetOwnerHotkey",
];

/// Runtime API that returns the start of the next epoch. It accounts for changes that the subnet owner has made since
/// the last epoch.
const NEXT_EPOCH: (&str, &str) = ("SubnetInfoRuntimeApi", "get_next_epoch_start_block");

/// Storage entries that [`weights_facts`] requires on every subnet.
const NEEDED: [Name<'_>; 2] = [(PALLET, "Uids"), COMMIT_REVEAL];
/// Additional storage entries that are required on subnets with commit-reveal.
const NEEDED_FOR_COMMITS: [Name<'_>; 3] = [("Timestamp", "Now"), (PALLET, "RevealPeriodEpochs"), (PALLET, "Tempo")];

const COMMIT_REVEAL: Name<'_> = (PALLET, "CommitRevealWeightsEnabled");

/// Maximum number of weights that a validator can set on a subnet with Null consensus. The chain divides this limit
/// evenly between the subnet's mechanisms.
const NULL_WEIGHTS_MAX: usize = 2500;
/// Maximum size of a timelocked commit on a subnet with Null consensus, in bytes. The chain divides this limit evenly
/// between the subnet's mechanisms.
const NULL_COMMIT_BYTES_MAX: usize = 32 << 10;

/// Maximum size of a timelocked commit on a subnet with Yuma consensus, in bytes. The chain sets this limit.
const COMMIT_BYTES_MAX: usize = 5000;

/// Number of blocks over which the block time is measured, if the chain does not declare it.
const MEASURED_BLOCKS: u64 = 16;

/// The chain state that determines whether and how a hotkey can set weights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WeightsFacts {
    pub(crate) block: u64,
    /// Timestamp of `block`, in milliseconds since 1970. Without commit-reveal it is 0, as are `reveal_period_epochs`,
    /// `tempo` and `next_epoch`.
    pub(crate) now_ms: u64,
    pub(crate) uid: u16,
    pub(crate) neurons: u16,
    pub(crate) permit: bool,
    pub(crate) owner: bool,
    pub(crate) mechanisms: u8,
    pub(crate) consensus: EpochConsensus,
    pub(crate) version_key: u64,
    pub(crate) rate_limit: u64,
    pub(crate) last_update: u64,
    pub(crate) min_weights: u16,
    pub(crate) commit_reveal: bool,
    pub(crate) commit_reveal_version: u16,
    pub(crate) reveal_period_epochs: u64,
    pub(crate) tempo: u16,
    pub(crate) next_epoch: u64,
}

impl WeightsFacts {
    /// Returns the number of blocks until the rate limit allows the hotkey to set or commit weights again.
    pub(crate) fn rate_pause(&self) -> u64 {
        // The chain checks the limit in the next block. A `last_update` of 0 means that weights were never set.
        let allowed = if self.last_update == 0 { 0 } else { self.last_update.saturating_add(self.rate_limit) };
        allowed.saturating_sub(self.block + 1)
    }

    /// Returns the maximum number of weights that the hotkey can set in one mechanism. The chain accepts a commit with
    /// more weights, but drops it without an error at the reveal.
    pub(crate) fn weights_max(&self) -> usize {
        match self.consensus {
            EpochConsensus::Yuma => self.neurons.into(),
            EpochConsensus::Null => (NULL_WEIGHTS_MAX / usize::from(self.mechanisms.max(1))).max(1),
        }
    }

    /// Maximum number of bytes of a timelocked commit.
    pub(crate) fn commit_bytes_max(&self) -> usize {
        match self.consensus {
            EpochConsensus::Yuma => COMMIT_BYTES_MAX,
            EpochConsensus::Null => NULL_COMMIT_BYTES_MAX / usize::from(self.mechanisms.max(1)),
        }
    }
}

/// Storage values of one block, by the name of their entry.
///
/// The chain gets a new runtime every few days, which can remove storage entries. Most entries are only used for a
/// local check that the chain repeats, so a missing entry must not stop a submission.
struct Values<'a> {
    block: &'a Block,
    /// The value of each entry. `None` if the entry has neither a stored value nor a default.
    by_entry: BTreeMap<&'static str, Option<Encoded>>,
}

impl<'a> Values<'a> {
    /// Reads all entries that the runtime has with one call, because public endpoints allow one call per second.
    async fn read(block: &'a Block, entries: &[(Name<'static>, &[Json])]) -> Result<Self, ChainError> {
        let entries: Vec<_> = entries.iter().copied().filter(|(name, _)| block.has_entry(*name)).collect();
        let values = block.values("the limits of the subnet", &entries).await?;
        Ok(Self { block, by_entry: entries.iter().map(|((_, entry), _)| *entry).zip(values).collect() })
    }

    fn find<V: DecodeAsType>(&self, entry: &'static str) -> Result<Option<V>, ChainError> {
        let spec_version = self.block.runtimes.storage.spec_version;
        let missing = || ChainError::Unsupported { what: format!("storage entry {entry}"), spec_version };
        self.by_entry.get(entry).ok_or_else(missing)?.as_ref().map(|value| value.decode(entry)).transpose()
    }

    /// Returns a value that is required to build the call. Fails if the runtime lacks the entry or has changed its
    /// type.
    fn get<V: DecodeAsType + Default>(&self, entry: &'static str) -> Result<V, ChainError> {
        Ok(self.find(entry)?.unwrap_or_default())
    }

    /// Returns a value that is only used for a local check, or `None` if it is unavailable. The chain repeats the
    /// check.
    fn for_check<V: DecodeAsType>(&self, entry: &'static str) -> Option<V> {
        let skipped = |error: &ChainError| warn!(entry, error = error.chain(), "a check is left to the chain");
        self.find(entry).inspect_err(skipped).ok().flatten()
    }
}

/// Returns the block at which the subnet's next epoch starts, or `None` if the subnet has tempo 0 and thus no epochs.
async fn next_epoch(block: &Block, netuid: NetUid) -> Result<Option<u64>, ChainError> {
    let what = "the next epoch";
    block.call(what, NEXT_EPOCH, &[json!(netuid)]).await?.decode(what)
}

/// Reads the chain state that determines how the hotkey may set weights. Returns `None` if the hotkey is not
/// registered.
pub(crate) async fn weights_facts(
    block: &Block,
    netuid: NetUid,
    mecid: u8,
    hotkey: &Hotkey,
) -> Result<Option<WeightsFacts>, ChainError> {
    let (subnet, neuron) = ([json!(netuid)], [json!(netuid), json!(hotkey)]);
    let mechanism = [json!(mechanism_index(netuid, mecid))];
    let others: [(Name<'_>, &[Json]); 5] = [
        (EPOCH_CONSENSUS, &subnet),
        ((PALLET, "Uids"), &neuron),
        ((PALLET, "LastUpdate"), &mechanism),
        ((PALLET, "CommitRevealWeightsVersion"), &[]),
        (("Timestamp", "Now"), &[]),
    ];
    let entries: Vec<_> = OF_SUBNET.iter().map(|entry| ((PALLET, *entry), &subnet[..])).chain(others).collect();
    let (values, next_epoch) = futures::join!(Values::read(block, &entries), next_epoch(block, netuid));
    let values = values?;
    let Some(uid) = values.find::<u16>("Uids")? else { return Ok(None) };
    let slot = usize::from(uid);
    // Runtimes without the `EPOCH_CONSENSUS` entry only support Yuma consensus.
    let consensus = block.has_entry(EPOCH_CONSENSUS).then(|| values.for_check::<RawEpochConsensus>(EPOCH_CONSENSUS.1));
    let permits: Option<Vec<bool>> = values.for_check("ValidatorPermit");
    let updates: Vec<u64> = values.for_check("LastUpdate").unwrap_or_default();
    let mut facts = WeightsFacts {
        block: block.head.number,
        now_ms: 0,
        uid,
        neurons: values.for_check("SubnetworkN").unwrap_or(u16::MAX),
        permit: permits.is_none_or(|permits| permits.get(slot) == Some(&true)),
        owner: values.for_check::<[u8; 32]>("SubnetOwnerHotkey").is_none_or(|owner| owner == *hotkey.as_bytes()),
        mechanisms: values.for_check("MechanismCountCurrent").unwrap_or(mecid.saturating_add(1)),
        consensus: consensus.flatten().map_or(EpochConsensus::Yuma, Into::into),
        version_key: values.for_check("WeightsVersionKey").unwrap_or(0),
        rate_limit: values.for_check("WeightsSetRateLimit").unwrap_or(0),
        last_update: updates.get(slot).copied().unwrap_or(0),
        min_weights: values.for_check("MinAllowedWeights").unwrap_or(0),
        commit_reveal: values.get("CommitRevealWeightsEnabled")?,
        commit_reveal_version: values.for_check("CommitRevealWeightsVersion").unwrap_or(COMMIT_REVEAL_VERSION),
        reveal_period_epochs: 0,
        tempo: 0,
        next_epoch: 0,
    };
    // The chain silently drops a commit for the wrong drand round, so these timing values must be readable.
    if facts.commit_reveal {
        facts.now_ms = values.get("Now")?;
        facts.reveal_period_epochs = values.get("RevealPeriodEpochs")?;
        facts.tempo = values.get("Tempo")?;
        // The runtime reports no next epoch only for a subnet with tempo 0, which has no epochs. In that case, fall
        // back to the current block plus the tempo.
        facts.next_epoch = next_epoch?.unwrap_or(block.head.number.saturating_add(facts.tempo.into()));
    }
    Ok(Some(facts))
}

impl Reads {
    /// Returns a storage entry or runtime API that is required to set weights on this subnet, but missing from the
    /// current runtime. Does not make an RPC call if the runtime has all of them.
    pub async fn missing_for_weights(&self, netuid: NetUid) -> Result<Option<String>, ChainError> {
        const WHAT: &str = "the limits of the subnet";
        let read = move |block: Block| async move {
            let runtime = &block.runtimes.calls;
            let missing =
                |names: &[Name<'static>]| names.iter().copied().find(|name| runtime.storage_entry(*name).is_none());
            let api = runtime.metadata.runtime_api_trait_by_name(NEXT_EPOCH.0);
            let missing_api = api.and_then(|api| api.method_by_name(NEXT_EPOCH.1)).is_none().then_some(NEXT_EPOCH);
            let name = match (missing(&NEEDED), missing(&NEEDED_FOR_COMMITS).or(missing_api)) {
                (None, Some(name)) => {
                    let commit_reveal = block.storage(WHAT, COMMIT_REVEAL, &[json!(netuid)]).await?;
                    Encoded::or_default::<bool>(commit_reveal.as_ref(), WHAT)?.then_some(name)
                }
                (name, _) => name,
            };
            Ok(name.map(|(pallet, name)| format!("{pallet}.{name}")))
        };
        Ok(self.read(At::Head, read).await?.value)
    }
}

/// Returns the axon that a hotkey has published, and the subnet's minimum number of blocks between axon updates.
pub(crate) async fn axon(block: &Block, netuid: NetUid, hotkey: &Hotkey) -> Result<(Option<RawAxon>, u64), ChainError> {
    let (axon, limit) = ((PALLET, "Axons"), (PALLET, "ServingRateLimit"));
    let (neuron, subnet) = ([json!(netuid), json!(hotkey)], [json!(netuid)]);
    let values = Values::read(block, &[(axon, &neuron), (limit, &subnet)]).await?;
    Ok((values.for_check(axon.1), values.for_check(limit.1).unwrap_or(0)))
}

/// Converts `pause` to the number of blocks to wait before the request can succeed.
pub(crate) async fn pause(block: &Block, request: &Request, hotkey: &Hotkey, pause: Pause) -> Result<u64, ChainError> {
    let (netuid, number) = (request.netuid(), block.head.number);
    match pause {
        Pause::Blocks(blocks) => Ok(blocks),
        Pause::WeightsRate => {
            let (subnet, neuron) = ([json!(netuid)], [json!(netuid), json!(hotkey)]);
            let mechanism = [json!(mechanism_index(netuid, request.mecid()))];
            let entries: [(Name<'_>, &[Json]); 3] = [
                ((PALLET, "Uids"), &neuron),
                ((PALLET, "LastUpdate"), &mechanism),
                ((PALLET, "WeightsSetRateLimit"), &subnet),
            ];
            let values = Values::read(block, &entries).await?;
            let slot = values.find::<u16>("Uids")?.map_or(usize::MAX, usize::from);
            let last = values.get::<Vec<u64>>("LastUpdate")?.get(slot).copied().unwrap_or(0);
            Ok(last.saturating_add(values.get("WeightsSetRateLimit")?).saturating_sub(number + 1))
        }
        Pause::ServingRate => {
            let (axon, limit) = axon(block, netuid, hotkey).await?;
            Ok(axon.map_or(0, |axon| axon.block).saturating_add(limit).saturating_sub(number + 1))
        }
        Pause::NextEpoch => {
            let next = next_epoch(block, netuid).await?;
            Ok(next.map_or(pause.fallback(), |next| next.saturating_sub(number)))
        }
    }
}

/// Returns the time between two blocks. If the chain does not declare it, measures it over recent blocks, and returns
/// `None` if there are too few. `now_ms` is the timestamp of `block`.
pub(crate) async fn block_interval(block: &Block, now_ms: u64) -> Result<Option<Duration>, ChainError> {
    if let Some(time) = block.connection.block_time() {
        return Ok(Some(time));
    }
    let blocks = block.head.number.min(MEASURED_BLOCKS);
    if blocks < 2 {
        return Ok(None);
    }
    let number = block.head.number - blocks + 1;
    let head = Head { number, hash: block.connection.block_hash(number).await? };
    let earlier = Block { head, ..block.clone() };
    let then = Values::read(&earlier, &[(("Timestamp", "Now"), &[])]).await?;
    let spent = now_ms.saturating_sub(then.get("Now")?);
    Ok((spent > 0).then(|| Duration::from_millis(spent / (blocks - 1).max(1))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_limit_is_judged_in_the_next_block() {
        let facts = |block, last_update, rate_limit| WeightsFacts {
            block,
            now_ms: 0,
            uid: 0,
            neurons: 1,
            permit: true,
            owner: false,
            mechanisms: 1,
            consensus: EpochConsensus::Yuma,
            version_key: 0,
            rate_limit,
            last_update,
            min_weights: 1,
            commit_reveal: false,
            commit_reveal_version: 4,
            reveal_period_epochs: 1,
            tempo: 360,
            next_epoch: 0,
        };
        assert_eq!(facts(50, 0, 100).rate_pause(), 0);
        assert_eq!(facts(50, 10, 100).rate_pause(), 59);
        assert_eq!(facts(108, 10, 100).rate_pause(), 1);
        assert_eq!(facts(109, 10, 100).rate_pause(), 0);
    }
}
