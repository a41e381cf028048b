//! The queries of a metagraph refresh, and their response types.
//!
//! The decoder finds fields by name in the live metadata, so a runtime can add, move or wrap fields without requiring a
//! new Mycelium release. The field names match the chain's own structs.

use scale_decode::DecodeAsType;
use sidecar_util::EpochConsensus;

/// Runtime API that returns a whole subnet.
pub(crate) const METAGRAPH_API: (&str, &str) = ("SubnetInfoRuntimeApi", "get_selective_metagraph");

/// Storage entry with the validator trust of each neuron, which the metagraph response does not include.
pub(crate) const VALIDATOR_TRUST: (&str, &str) = ("SubtensorModule", "ValidatorTrust");

/// Storage entry with a subnet's epoch consensus, Yuma or Null. Runtimes before spec version 474 lack the entry, and
/// only support Yuma.
pub(crate) const EPOCH_CONSENSUS: (&str, &str) = ("SubtensorModule", "SubnetEpochConsensus");

/// Storage entry with the number of mechanisms in a subnet.
pub(crate) const MECHANISM_COUNT: (&str, &str) = ("SubtensorModule", "MechanismCountCurrent");

/// Runtime constant with the length of an Aura slot in milliseconds, which is the time between two blocks.
pub(crate) const SLOT_DURATION: (&str, &str) = ("Aura", "SlotDuration");

/// Indices of the requested fields in the chain's enum `SelectiveMetagraphIndex`: owner 6, tempo 8, last step 9, blocks since
/// the last step 10, moving price 21, weights rate limit 27, activity cutoff 28, maximum number of neurons 31, immunity period 36, hotkeys 52, coldkeys 53, axons 55, active 56, permits 57, last update 59, emission 60, dividends
/// 61, incentives 62, consensus 63, block at registration 66, alpha 67, TAO 68 and total stake 69.
pub(crate) const METAGRAPH_FIELDS: [u16; 23] =
    [6, 8, 9, 10, 21, 27, 28, 31, 36, 52, 53, 55, 56, 57, 59, 60, 61, 62, 63, 66, 67, 68, 69];

/// A value of [`EPOCH_CONSENSUS`].
#[derive(Debug, Clone, Copy, DecodeAsType)]
pub(crate) enum RawEpochConsensus {
    Yuma,
    Null,
}

impl From<RawEpochConsensus> for EpochConsensus {
    fn from(raw: RawEpochConsensus) -> Self {
        match raw {
            RawEpochConsensus::Yuma => Self::Yuma,
            RawEpochConsensus::Null => Self::Null,
        }
    }
}

/// The chain's `SelectiveMetagraph`, reduced to [`METAGRAPH_FIELDS`]. The chain returns `None` for the other fields.
#[derive(Debug, Default, Clone, PartialEq, DecodeAsType)]
pub(crate) struct RawMetagraph {
    pub(crate) owner_coldkey: Option<[u8; 32]>,
    /// A fixed-point number with 32 bits after the point.
    pub(crate) moving_price: Option<i128>,
    pub(crate) tempo: Option<u16>,
    pub(crate) last_step: Option<u64>,
    pub(crate) blocks_since_last_step: Option<u64>,
    pub(crate) weights_rate_limit: Option<u64>,
    pub(crate) activity_cutoff: Option<u64>,
    pub(crate) max_uids: Option<u16>,
    pub(crate) immunity_period: Option<u64>,
    pub(crate) hotkeys: Option<Vec<[u8; 32]>>,
    pub(crate) coldkeys: Option<Vec<[u8; 32]>>,
    pub(crate) axons: Option<Vec<RawAxon>>,
    pub(crate) active: Option<Vec<bool>>,
    pub(crate) validator_permit: Option<Vec<bool>>,
    pub(crate) last_update: Option<Vec<u64>>,
    pub(crate) emission: Option<Vec<u64>>,
    pub(crate) dividends: Option<Vec<u16>>,
    pub(crate) incentives: Option<Vec<u16>>,
    pub(crate) consensus: Option<Vec<u16>>,
    pub(crate) block_at_registration: Option<Vec<u64>>,
    pub(crate) alpha_stake: Option<Vec<u64>>,
    pub(crate) tao_stake: Option<Vec<u64>>,
    pub(crate) total_stake: Option<Vec<u64>>,
}

/// The chain's `AxonInfo`, without its placeholders.
#[derive(Debug, Default, Clone, PartialEq, DecodeAsType)]
pub(crate) struct RawAxon {
    pub(crate) block: u64,
    pub(crate) version: u32,
    pub(crate) ip: u128,
    pub(crate) port: u16,
    pub(crate) ip_type: u8,
    pub(crate) protocol: u8,
}
