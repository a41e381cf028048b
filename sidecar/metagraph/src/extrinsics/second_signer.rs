//! Finds another process that signs with the same account on the same subnet.
//!
//! The account's nonce proves nothing, because other subnets use it too. But the chain stores the block of a neuron's last
//! weights, axon and commitment. So one call shows which blocks matter, and only those are read. An extrinsic in such a block is
//! foreign if this account has signed it, no journal or lease knows it, and it can concern this subnet.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};
use sidecar_util::{Hotkey, NetUid};
use subxt::ext::codec::{Compact, Decode as _};
use subxt::utils::Era;
use tracing::warn;

use super::authority::Signatory;
use super::decoded::DecodedCall;
use super::journal::ExtrinsicHash;
use super::link::RpcLink;
use super::request::{MECHANISMS, mechanism_index};
use crate::ChainError;
use crate::reads::block::{Block, Name};

const PALLET: &str = "SubtensorModule";
const LAST_UPDATE: Name<'_> = (PALLET, "LastUpdate");

/// First bytes of a signed extrinsic of version 4 whose signer is an account.
const SIGNED_BY_ACCOUNT: [u8; 2] = [0x84, 0];

/// The part of the chain in which a second signer is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watched {
    /// The subnet.
    pub netuid: NetUid,
    /// Extrinsics whose era began before this block only cause a warning: after a move, the last extrinsic of the old program
    /// can still arrive.
    pub since: u64,
    /// Blocks up to this one are checked.
    pub checked: u64,
}

/// The newest block up to `block` in which a second signer has changed the neuron. `known` has the extrinsics of this signer.
pub(super) async fn find(
    link: &RpcLink,
    block: &Block,
    signatory: &Signatory,
    watched: Watched,
    known: &BTreeSet<ExtrinsicHash>,
) -> Result<Option<u64>, ChainError> {
    let changes = last_changes(block, watched.netuid, &signatory.hotkey).await?;
    for number in changes.into_iter().rev().take_while(|number| *number > watched.checked) {
        let Some(extrinsics) = link.extrinsics_without(number, known).await? else { continue };
        let mut births = Vec::new();
        for bytes in extrinsics.into_iter().filter(|bytes| is_signed_by(bytes, &signatory.account())) {
            births.extend(birth_on_subnet(block, bytes, number, watched.netuid).await?);
        }
        if births.iter().any(|birth| *birth >= watched.since) {
            return Ok(Some(number));
        }
        warn!(block = number, "an earlier program, another account or the chain has changed this neuron");
    }
    Ok(None)
}

/// The blocks of the last weights in each mechanism, of the last axon and of the last commitment.
async fn last_changes(block: &Block, netuid: NetUid, hotkey: &Hotkey) -> Result<BTreeSet<u64>, ChainError> {
    let what = "the last changes of the neuron";
    let neuron = [json!(netuid), json!(hotkey)];
    let mechanisms: Vec<[Json; 1]> = (0..MECHANISMS).map(|mecid| [json!(mechanism_index(netuid, mecid))]).collect();
    let of_neuron = [(PALLET, "Uids"), (PALLET, "Axons"), ("Commitments", "CommitmentOf")];
    let entries = of_neuron.into_iter().map(|name| (name, &neuron[..]));
    let entries = entries.chain(mechanisms.iter().map(|index| (LAST_UPDATE, &index[..])));
    let entries: Vec<_> = entries.filter(|(name, _)| block.has_entry(*name)).collect();
    let (mut uid, mut changes) = (None, BTreeSet::new());
    for (((_, entry), _), value) in entries.iter().zip(block.values(what, &entries).await?) {
        let Some(value) = value else { continue };
        match *entry {
            "Uids" => uid = Some(usize::from(value.decode::<u16>(what)?)),
            "LastUpdate" => {
                let by_uid: Vec<u64> = value.decode(what)?;
                changes.extend(uid.and_then(|uid| by_uid.get(uid)));
            }
            _ => changes.extend(value.json(what)?["block"].as_u64()),
        }
    }
    // Root can write any number into the storage.
    changes.retain(|number| *number <= block.head.number);
    Ok(changes)
}

fn is_signed_by(mut extrinsic: &[u8], account: &Hotkey) -> bool {
    Compact::<u32>::decode(&mut extrinsic).is_ok()
        && extrinsic.strip_prefix(&SIGNED_BY_ACCOUNT).is_some_and(|rest| rest.starts_with(account.as_bytes()))
}

/// The first block of an extrinsic's era, if its call can have changed the subnet. `number` is the block that contains it.
async fn birth_on_subnet(
    block: &Block,
    bytes: Vec<u8>,
    number: u64,
    netuid: NetUid,
) -> Result<Option<u64>, ChainError> {
    let at = block.runtimes.calls.at(block.head).await?;
    let decoded = at.extrinsics().from_bytes(vec![bytes]).await;
    // An extrinsic of the runtime before an upgrade may be undecodable. A second signer will send more.
    let Some(Ok(extrinsic)) = decoded.iter().next() else { return Ok(None) };
    let concerns_subnet = match DecodedCall::of(block, extrinsic.call_data_bytes()) {
        Ok(call) => call.netuids().contains(&netuid),
        // These contain other calls, and the neuron has changed in their block.
        Err(_) => ["Utility", "Proxy"].contains(&extrinsic.pallet_name()),
    };
    let extensions = extrinsic.transaction_extensions();
    let era = extensions.and_then(|all| all.iter().find(|extension| extension.name() == "CheckMortality"));
    let birth = match era.and_then(|era| Era::decode(&mut era.bytes()).ok()) {
        Some(Era::Mortal { period, phase }) => number - number.saturating_sub(phase) % period,
        _ => number,
    };
    Ok(concerns_subnet.then_some(birth))
}
