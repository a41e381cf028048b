//! Reads a subnet at one block: its metagraph, and the storage values that the metagraph lacks. This takes two parallel
//! calls.
//!
//! A runtime upgrade can remove or change any of the names that are read. Signing only needs the subnet's identity, so
//! the identity is still returned when the metagraph is [`Unreadable`].

use std::collections::BTreeMap;
use std::sync::Arc;

use scale_decode::DecodeAsType;
use sidecar_util::{Coldkey, EpochConsensus, Hotkey, Metagraph, NetUid};
use subxt::dynamic::{self, Value};
use tokio::time::Instant;

use crate::ChainError;
use crate::client::undecodable;
use crate::convert::{fill_gaps, to_metagraph};
use crate::queries::{
    EPOCH_CONSENSUS, MECHANISM_COUNT, METAGRAPH_API, METAGRAPH_FIELDS, RawEpochConsensus, RawMetagraph, VALIDATOR_TRUST,
};
use crate::reads::block::{Block, Name};
use crate::runtime::Runtime;

const PALLET: &str = "SubtensorModule";
const REGISTERED_AT: Name<'_> = (PALLET, "NetworkRegisteredAt");
const MIN_NON_IMMUNE: Name<'_> = (PALLET, "MinNonImmuneUids");
const SUCCESSOR: Name<'_> = (PALLET, "HotkeySuccessor");
/// Storage entry that says whether a subnet exists. Like `UID` and `OWNER`, it is only read if the metagraph is
/// unreadable.
const EXISTS: Name<'_> = (PALLET, "NetworksAdded");
const UID: Name<'_> = (PALLET, "Uids");
const OWNER: Name<'_> = (PALLET, "Owner");

/// A subnet at one block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubnetState {
    /// The subnet's metagraph, or what is still known if this release cannot read the metagraph.
    pub metagraph: Result<Metagraph, Unreadable>,
    /// Block in which the subnet got its netuid.
    pub registered_at: Option<u64>,
    /// The hotkey that has replaced the caller's hotkey through `swap_hotkey`, if any.
    pub successor: Option<Hotkey>,
}

/// What is still known about a subnet when this Mycelium release cannot read the runtime's metagraph.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unreadable {
    /// The runtime API, storage entry or metagraph field that is missing or has an unknown format.
    pub what: String,
    /// Spec version of the runtime whose metagraph cannot be read.
    pub spec_version: u32,
    /// The metagraph, if its keys, stake weights, permits and axons are intact. Never show it to users, because the
    /// other values may be placeholder zeros.
    pub roles: Option<Arc<Metagraph>>,
    /// The coldkey that owns the caller's hotkey, if the hotkey is registered on the subnet.
    pub coldkey: Option<Coldkey>,
    /// Time of the read.
    pub read_at: Instant,
}

impl From<Unreadable> for ChainError {
    fn from(Unreadable { what, spec_version, .. }: Unreadable) -> Self {
        Self::Unsupported { what, spec_version }
    }
}

/// Storage values that were read at one block. Entries that the runtime lacks are omitted.
struct Entries<'a> {
    runtime: &'a Runtime,
    values: BTreeMap<Name<'static>, Option<Vec<u8>>>,
}

impl Entries<'_> {
    fn bytes(&self, name: Name<'static>) -> Option<&[u8]> {
        self.values.get(&name)?.as_deref().or_else(|| self.runtime.storage_entry(name)?.default_value())
    }

    /// Returns the entry's value or its default. Returns `None` if there is neither, or if the entry's type has
    /// changed.
    fn get<V: DecodeAsType>(&self, name: Name<'static>) -> Option<V> {
        let of_type = self.runtime.storage_entry(name)?.value_ty();
        V::decode_as_type(&mut self.bytes(name)?, of_type, self.runtime.metadata.types()).ok()
    }

    fn vtrust(&self) -> Option<Vec<u16>> {
        let bytes = self.bytes(VALIDATOR_TRUST)?;
        self.runtime.trust.and_then(|plan| plan.read(bytes).ok()).or_else(|| self.get(VALIDATOR_TRUST))
    }

    fn mechanism_count(&self) -> Option<u8> {
        let pallet = self.runtime.metadata.pallet_by_name(PALLET)?;
        let has_mechanisms = pallet.call_variant_by_name("set_mechanism_weights").is_some();
        self.get(MECHANISM_COUNT).or(if has_mechanisms { None } else { Some(1) })
    }
}

impl Block {
    /// Reads the subnet and the successor of `hotkey`. Returns `None` if the subnet does not exist.
    pub(crate) async fn subnet(
        &self,
        netuid: NetUid,
        hotkey: Option<Hotkey>,
    ) -> Result<Option<SubnetState>, ChainError> {
        let (subnet, account) =
            (Value::u128(netuid.0.into()), hotkey.map(|hotkey| Value::from_bytes(hotkey.as_bytes())));
        let of_subnet = [VALIDATOR_TRUST, EPOCH_CONSENSUS, MECHANISM_COUNT, REGISTERED_AT, MIN_NON_IMMUNE];
        let mut wanted = Vec::from(of_subnet.map(|name| (name, vec![subnet.clone()])));
        wanted.extend(account.clone().map(|account| (SUCCESSOR, vec![subnet.clone(), account])));
        let (raw, entries) = futures::try_join!(self.raw_metagraph(netuid), self.known_entries(wanted))?;
        let mut metagraph = match raw {
            Ok(Some(raw)) => self.complete(netuid, raw, &entries).await?,
            Ok(None) => return Ok(None),
            Err(unreadable) => Err(unreadable),
        };
        if let Err(unreadable) = &mut metagraph {
            let mut wanted = vec![(EXISTS, vec![subnet.clone()])];
            if let Some(account) = account {
                wanted.extend([(UID, vec![subnet, account.clone()]), (OWNER, vec![account])]);
            }
            let basics = self.known_entries(wanted).await?;
            if basics.get(EXISTS) == Some(false) {
                return Ok(None);
            }
            unreadable.coldkey = basics.bytes(UID).and(basics.get::<[u8; 32]>(OWNER)).map(Into::into);
        }
        let successor = entries.get::<[u8; 32]>(SUCCESSOR).map(Into::into);
        Ok(Some(SubnetState { metagraph, registered_at: entries.get(REGISTERED_AT), successor }))
    }

    async fn known_entries(&self, wanted: Vec<(Name<'static>, Vec<Value>)>) -> Result<Entries<'_>, ChainError> {
        let runtime = &self.runtimes.storage;
        let at = runtime.at(self.head).await?;
        let (storage, mut names, mut keys) = (at.storage(), Vec::new(), Vec::new());
        for (name, parts) in wanted {
            let entry = storage.entry(dynamic::storage::<Vec<Value>, ()>(name.0, name.1));
            if let Ok(key) = entry.and_then(|entry| entry.fetch_key(parts)) {
                names.push(name);
                keys.push(key);
            }
        }
        let values =
            self.connection.rpc().storage("the storage of the subnet", &keys, &self.head.hash.to_string()).await?;
        Ok(Entries { runtime, values: names.into_iter().zip(values).collect() })
    }

    /// Calls the runtime API for the subnet's metagraph. The outer error means that the endpoint failed, and the inner
    /// error that the runtime has changed in a way that this release cannot read.
    async fn raw_metagraph(&self, netuid: NetUid) -> Result<Result<Option<RawMetagraph>, Unreadable>, ChainError> {
        let ((api, method), runtime) = (METAGRAPH_API, &self.runtimes.calls);
        let call = dynamic::runtime_api_call::<_, ()>(api, method, (netuid.0, METAGRAPH_FIELDS.to_vec()));
        let arguments = runtime.at(self.head).await?.runtime_apis().encode_args(call);
        let (Some((answer_type, plan)), Ok(arguments)) = (&runtime.metagraph, arguments) else {
            return Ok(Err(self.unreadable(format!("{api}.{method}"), None)));
        };
        let (function, hash) = (format!("{api}_{method}"), self.head.hash.to_string());
        let answer = self.connection.rpc().runtime_call("the metagraph", &function, &arguments, &hash).await?;

        let types = runtime.metadata.types();
        if let Some(Ok(raw)) = plan.as_ref().map(|plan| plan.read(types, &answer)) {
            return Ok(Ok(raw));
        }
        // Decoding by name is slower, but knows more types, and its errors name the field that does not fit.
        match Option::<RawMetagraph>::decode_as_type(&mut &*answer, *answer_type, types) {
            Ok(raw) => Ok(Ok(raw)),
            Err(error) if Value::decode_as_type(&mut &*answer, *answer_type, types).is_ok() => {
                Ok(Err(self.unreadable(format!("known metagraph format ({error})"), None)))
            }
            Err(error) => Err(undecodable("the metagraph")(error)),
        }
    }

    /// Builds the metagraph from the runtime API's response and the storage values in `entries`. A subnet with several
    /// mechanisms needs one more RPC call.
    async fn complete(
        &self,
        netuid: NetUid,
        mut raw: RawMetagraph,
        entries: &Entries<'_>,
    ) -> Result<Result<Metagraph, Unreadable>, ChainError> {
        let (gaps, vtrust) = (fill_gaps(&mut raw), entries.vtrust());
        // An unknown consensus counts as Yuma, whose limits are the strictest.
        let consensus = entries.get::<RawEpochConsensus>(EPOCH_CONSENSUS).map_or(EpochConsensus::Yuma, Into::into);
        let mut metagraph = match to_metagraph(netuid, self.head, raw, vtrust.as_deref().unwrap_or_default(), consensus)
        {
            Ok(metagraph) => metagraph,
            Err(error) => return Ok(Err(self.unreadable(format!("known metagraph format ({error})"), None))),
        };
        metagraph.limits.min_non_immune_uids = entries.get(MIN_NON_IMMUNE).unwrap_or(0);
        let missing = match (gaps.first(), vtrust, entries.mechanism_count()) {
            (Some(field), ..) => format!("metagraph field `{field}`"),
            (_, None, _) => format!("{PALLET}.{}", VALIDATOR_TRUST.1),
            (.., None) => format!("{PALLET}.{}", MECHANISM_COUNT.1),
            (.., Some(count)) => match self.add_mechanisms(&mut metagraph, count).await {
                Ok(()) => return Ok(Ok(metagraph)),
                Err(ChainError::Unsupported { what, .. }) => what,
                Err(ChainError::Decode { .. } | ChainError::Argument(_)) => "known format of the mechanisms".into(),
                Err(error) => return Err(error),
            },
        };
        Ok(Err(self.unreadable(missing, Some(metagraph))))
    }

    fn unreadable(&self, what: String, roles: Option<Metagraph>) -> Unreadable {
        let spec_version = self.runtimes.calls.spec_version;
        Unreadable { what, spec_version, roles: roles.map(Arc::new), coldkey: None, read_at: Instant::now() }
    }
}
