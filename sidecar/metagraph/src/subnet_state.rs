//! A subnet at one block: its metagraph, and the storage values that the metagraph lacks.
//!
//! These values are read in the storage call of the metagraph, so they cost no call of their own. A runtime may lack any of them.

use std::collections::BTreeMap;

use scale_decode::DecodeAsType;
use sidecar_util::{Hotkey, Metagraph, NetUid};
use subxt::dynamic::{self, Value};

use crate::ChainError;
use crate::reads::block::Block;
use crate::rpc::Rpc;
use crate::runtime::Runtime;

const PALLET: &str = "SubtensorModule";
const REGISTERED_AT: &str = "NetworkRegisteredAt";
const MIN_NON_IMMUNE: &str = "MinNonImmuneUids";
const SUCCESSOR: &str = "HotkeySuccessor";

/// A subnet at one block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubnetState {
    /// The neurons.
    pub metagraph: Metagraph,
    /// Block in which the subnet got its netuid.
    pub registered_at: Option<u64>,
    /// The hotkey that has replaced the requested one with `swap_hotkey`.
    pub successor: Option<Hotkey>,
}

/// Storage entries that are added to another storage call.
#[derive(Default)]
pub(crate) struct ExtraEntries {
    keys: BTreeMap<&'static str, Vec<u8>>,
    values: BTreeMap<&'static str, Option<Vec<u8>>>,
}

impl ExtraEntries {
    /// Reads `keys` and these entries with one call, and returns the values of `keys`.
    pub(crate) async fn read_with(
        &mut self,
        rpc: &Rpc,
        keys: &[Vec<u8>],
        at: &str,
    ) -> Result<Vec<Option<Vec<u8>>>, ChainError> {
        let all: Vec<_> = keys.iter().chain(self.keys.values()).cloned().collect();
        let mut values = rpc.storage("the storage of the subnet", &all, at).await?;
        self.values = self.keys.keys().copied().zip(values.split_off(keys.len())).collect();
        Ok(values)
    }

    /// The value of an entry, or its default. `None` also if its type has changed, which must not stop the metagraph.
    fn get<V: DecodeAsType>(&self, runtime: &Runtime, name: &str) -> Option<V> {
        let entry = runtime.storage_entry((PALLET, name))?;
        let mut bytes = self.values.get(name)?.as_deref().or_else(|| entry.default_value())?;
        V::decode_as_type(&mut bytes, entry.value_ty(), runtime.metadata.types()).ok()
    }
}

impl Block {
    /// The subnet with the successor of a hotkey, or `None` if the chain has no such subnet.
    pub(crate) async fn subnet(
        &self,
        netuid: NetUid,
        hotkey: Option<Hotkey>,
    ) -> Result<Option<SubnetState>, ChainError> {
        let runtime = &self.runtimes.storage;
        let subnet = Value::u128(netuid.0.into());
        let successor = hotkey.map(|hotkey| (SUCCESSOR, vec![subnet.clone(), Value::from_bytes(hotkey.as_bytes())]));
        let entries =
            [REGISTERED_AT, MIN_NON_IMMUNE].map(|name| (name, vec![subnet.clone()])).into_iter().chain(successor);

        let at = runtime.at(self.head).await?;
        let (storage, mut extra) = (at.storage(), ExtraEntries::default());
        for (name, keys) in entries {
            let entry = storage.entry(dynamic::storage::<Vec<Value>, ()>(PALLET, name));
            extra.keys.extend(entry.and_then(|entry| entry.fetch_key(keys)).ok().map(|key| (name, key)));
        }
        let mut metagraph = self.connection.metagraph_with(&self.runtimes, netuid, self.head, &mut extra).await?;
        if let Some(metagraph) = &mut metagraph {
            metagraph.limits.min_non_immune_uids = extra.get(runtime, MIN_NON_IMMUNE).unwrap_or(0);
        }
        Ok(metagraph.map(|metagraph| SubnetState {
            metagraph,
            registered_at: extra.get(runtime, REGISTERED_AT),
            successor: extra.get::<[u8; 32]>(runtime, SUCCESSOR).map(Into::into),
        }))
    }
}
