//! Detects another process that signs with the same account on the same subnet.
//!
//! The account's nonce proves nothing, because other subnets use it too. However, the chain stores the blocks in which
//! a neuron last changed its weights, axon and commitment. One call therefore shows which blocks matter, and only those
//! are read. An extrinsic in such a block is foreign if this account signed it, neither the journal nor the lease
//! records it, and it could affect this subnet. Each change overwrites the block number of the previous change, so the
//! search continues in the state before it.
//!
//! Some subnets run a separate validator process for each mechanism. Weights for a mechanism that this signer has not
//! been asked to serve are therefore reported separately.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use sidecar_util::{Hotkey, NetUid};
use subxt::ext::codec::{Compact, Decode as _};
use subxt::utils::Era;
use tracing::{debug, warn};

use super::authority::Signatory;
use super::decoded::{CallPurpose, DecodedCall};
use super::journal::ExtrinsicHash;
use super::link::RpcLink;
use super::request::{MECHANISMS, Request, mechanism_index};
use crate::queries::MECHANISM_COUNT;
use crate::reads::block::{Block, Encoded, Name};
use crate::source::Head;
use crate::{ChainError, nesting};

const PALLET: &str = "SubtensorModule";
const LAST_UPDATE: Name<'_> = (PALLET, "LastUpdate");

/// The bytes that follow the length prefix in a version 4 extrinsic that is signed by an account ID.
const SIGNED_BY_ACCOUNT: [u8; 2] = [0x84, 0];

/// Maximum number of changes that one search examines, newest first. Each costs up to five RPC calls, during which
/// submissions wait.
const CHANGES_MAX: usize = 8;

/// How many blocks back a search for a successor reads state. Endpoints are slow to reject requests for older state.
const RECENT_BLOCKS: u64 = 32;

/// The subnet and block range in which to search for a second signer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watched {
    /// The subnet.
    pub netuid: NetUid,
    /// Extrinsics whose era began before this block only cause a warning, because the previous process's last extrinsic
    /// can still arrive after a migration.
    pub since: u64,
    /// Blocks up to and including this one have already been searched.
    pub checked: u64,
    /// Whether to search for a process that has taken over from this one. Only weights count in such a search, and this
    /// signer does not set weights until the search has finished.
    pub for_successor: bool,
}

/// The part of a neuron that an extrinsic changes. Two processes only compete if they change the same part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NeuronPart {
    /// The weights in the mechanism with this number.
    Weights(u8),
    /// The axon.
    Axon,
    /// The commitment.
    Commitment,
}

impl NeuronPart {
    /// Returns the part that a request changes, if any.
    pub fn of_request(request: &Request) -> Option<Self> {
        match request {
            Request::Weights(_) => Some(Self::Weights(request.mecid())),
            Request::Axon(_) => Some(Self::Axon),
            Request::Commitment { .. } => Some(Self::Commitment),
            Request::Call { call, .. } => Self::of_call(call),
        }
    }

    fn of_call(call: &DecodedCall) -> Option<Self> {
        match call.name.purpose {
            CallPurpose::SetWeights | CallPurpose::CommitWeights => Some(Self::Weights(call.mechanism())),
            CallPurpose::Serve if call.name.call.starts_with("serve_axon") => Some(Self::Axon),
            CallPurpose::Commitment => Some(Self::Commitment),
            CallPurpose::Serve | CallPurpose::Other => None,
        }
    }

    /// Returns whether this part is the weights in any mechanism.
    pub fn is_weights(self) -> bool {
        matches!(self, Self::Weights(_))
    }
}

/// An extrinsic that another process has signed with the same account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ForeignExtrinsic {
    /// The block that contains it.
    pub block: u64,
    /// What it changes.
    pub part: NeuronPart,
}

/// This process's own extrinsics and mechanisms, which a search uses to tell them from those of a second signer.
pub(crate) struct OwnActivity {
    pub(crate) extrinsics: BTreeSet<ExtrinsicHash>,
    /// The mechanisms for which weights were requested.
    pub(crate) mechanisms: BTreeSet<u8>,
}

/// The result of a search for another process that signs with the same account.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The extrinsics that can conflict with this signer, newest first.
    pub(crate) foreign: Vec<ForeignExtrinsic>,
    /// The block of another process's newest weights, for each mechanism that this signer has not requested.
    pub(crate) other_weights: BTreeMap<u8, u64>,
}

/// The parts of a neuron that were last changed in each block.
type Changes = BTreeMap<u64, Vec<NeuronPart>>;

/// The extrinsics that one account has signed in a block, divided into this signer's own and unknown ones.
pub(super) struct SignedInBlock {
    pub(super) parent: Head,
    /// Whether the block contains an extrinsic that this signer has a record of.
    pub(super) has_known: bool,
    /// The account's encoded extrinsics that this signer has no record of.
    pub(super) unknown: Vec<Vec<u8>>,
}

/// Searches the blocks up to `block` for changes that a second signer has made to the neuron.
pub(super) async fn find(
    link: &RpcLink,
    block: &Block,
    signatory: &Signatory,
    watched: Watched,
    own: &OwnActivity,
) -> Result<Findings, ChainError> {
    let mut findings = Findings::default();
    let mut changes = last_changes(block, watched.netuid, &signatory.hotkey).await?;
    for _ in 0..CHANGES_MAX {
        let Some((number, parts)) = changes.pop_last().filter(|(number, _)| *number > watched.checked) else { break };
        let SignedInBlock { parent, has_known, unknown } =
            match link.signed_in(number, signatory.account(), &own.extrinsics).await {
                Err(ChainError::NoBlock { .. }) => break,
                signed => signed?,
            };
        let mut is_explained = has_known;
        // If a known extrinsic explains the neuron's change, a call that wraps other calls was for something else.
        let unexplained = if has_known { &[][..] } else { &parts };
        for bytes in unknown {
            for part in changed_parts(block, bytes, number, watched, unexplained).await? {
                is_explained = true;
                if let NeuronPart::Weights(mechanism) = part
                    && !own.mechanisms.contains(&mechanism)
                    && has_several_mechanisms(block, watched.netuid).await?
                {
                    findings.other_weights.entry(mechanism).or_insert(number);
                } else if part.is_weights() || !watched.for_successor {
                    findings.foreign.push(ForeignExtrinsic { block: number, part });
                }
            }
        }
        if watched.for_successor && !findings.foreign.is_empty() {
            break;
        }
        if !is_explained {
            warn!(block = number, "an earlier program, another account or the chain has changed this neuron");
        }
        let is_too_old = watched.for_successor && parent.number + RECENT_BLOCKS < block.head.number;
        if parent.number > watched.checked && !is_too_old {
            let before = Block { connection: block.connection.clone(), head: parent, runtimes: block.runtimes.clone() };
            match last_changes(&before, watched.netuid, &signatory.hotkey).await {
                Ok(earlier) => changes.extend(earlier),
                Err(error) if error.is_connection_lost() => return Err(error),
                // Endpoints discard or refuse old state. A real second signer is caught by its next extrinsic.
                Err(error) => debug!(block = parent.number, error = error.chain(), "cannot read the earlier changes"),
            }
        }
    }
    Ok(findings)
}

async fn has_several_mechanisms(block: &Block, netuid: NetUid) -> Result<bool, ChainError> {
    let what = "the number of mechanisms";
    if !block.has_entry(MECHANISM_COUNT) {
        return Ok(false);
    }
    let values = block.values(what, &[(MECHANISM_COUNT, &[json!(netuid)])]).await?;
    Ok(Encoded::or_default::<u8>(values.first().and_then(Option::as_ref), what)? > 1)
}

/// Returns the blocks in which the neuron last changed its weights (in each mechanism), its axon and its commitment.
async fn last_changes(block: &Block, netuid: NetUid, hotkey: &Hotkey) -> Result<Changes, ChainError> {
    let what = "the last changes of the neuron";
    let neuron = [json!(netuid), json!(hotkey)];
    let mechanisms: Vec<[Json; 1]> = (0..MECHANISMS).map(|mecid| [json!(mechanism_index(netuid, mecid))]).collect();
    let of_neuron = [(PALLET, "Uids"), (PALLET, "Axons"), ("Commitments", "CommitmentOf")];
    let entries = of_neuron.into_iter().map(|name| (name, &neuron[..]));
    let entries = entries.chain(mechanisms.iter().map(|index| (LAST_UPDATE, &index[..])));
    let entries: Vec<_> = entries.filter(|(name, _)| block.has_entry(*name)).collect();
    let (mut uid, mut changes) = (None, Changes::new());
    let mut mechanisms = 0..MECHANISMS;
    for (((_, entry), _), value) in entries.iter().zip(block.values(what, &entries).await?) {
        let part = match *entry {
            "LastUpdate" => mechanisms.next().map(NeuronPart::Weights),
            "Axons" => Some(NeuronPart::Axon),
            "CommitmentOf" => Some(NeuronPart::Commitment),
            _ => None,
        };
        let Some(value) = value else { continue };
        let Some(part) = part else {
            uid = Some(usize::from(value.decode::<u16>(what)?));
            continue;
        };
        let number = if part.is_weights() {
            let by_uid: Vec<u64> = value.decode(what)?;
            uid.and_then(|uid| by_uid.get(uid).copied())
        } else {
            value.json(what)?["block"].as_u64()
        };
        if let Some(number) = number {
            changes.entry(number).or_default().push(part);
        }
    }
    // Ignore future block numbers, because the chain's root account can write any value into storage.
    changes.retain(|number, _| *number <= block.head.number);
    Ok(changes)
}

/// Returns the account that signed an encoded extrinsic, or `None` if it is unsigned or has another format.
pub(super) fn signer(mut extrinsic: &[u8]) -> Option<Hotkey> {
    Compact::<u32>::decode(&mut extrinsic).ok()?;
    let account: &[u8; 32] = extrinsic.strip_prefix(&SIGNED_BY_ACCOUNT)?.first_chunk()?;
    Some(Hotkey::from(*account))
}

/// Returns the parts of the neuron that an unknown extrinsic changed, if it is recent. `number` is the block that
/// contains the extrinsic, and `unexplained` are the parts that changed in that block without a known cause.
async fn changed_parts(
    block: &Block,
    bytes: Vec<u8>,
    number: u64,
    watched: Watched,
    unexplained: &[NeuronPart],
) -> Result<Vec<NeuronPart>, ChainError> {
    let at = block.runtimes.calls.at(block.head).await?;
    let decoded = at.extrinsics().from_bytes(vec![bytes]).await;
    // An extrinsic from before a runtime upgrade may not decode. A real second signer is caught by its next extrinsic.
    let Some(Ok(extrinsic)) = nesting::collect(decoded.iter()).pop() else { return Ok(Vec::new()) };
    let parts = match DecodedCall::of(block, extrinsic.call_data_bytes()) {
        Ok(call) if call.netuids().contains(&watched.netuid) => Vec::from_iter(NeuronPart::of_call(&call)),
        // Calls of these pallets wrap other calls.
        Err(_) if ["Utility", "Proxy"].contains(&extrinsic.pallet_name()) => unexplained.to_vec(),
        _ => Vec::new(),
    };
    let extensions = extrinsic.transaction_extensions();
    let era = extensions.and_then(|all| all.iter().find(|extension| extension.name() == "CheckMortality"));
    let birth = match era.and_then(|era| Era::decode(&mut era.bytes()).ok()) {
        Some(Era::Mortal { period, phase }) => number - number.saturating_sub(phase) % period,
        _ => number,
    };
    Ok(if birth >= watched.since { parts } else { Vec::new() })
}
