//! Reads any chain data by its name in the runtime metadata.
//!
//! Arguments and results are JSON, in the format that `json.rs` describes. New storage entries, calls and events
//! therefore do not require a new Mycelium release.

use serde_json::Value as Json;
use sidecar_util::AccountId;
use sidecar_util::chain::{AtBlock, Event, Extrinsic};
use subxt::error::{EventsError, ExtrinsicError};
use subxt::events::Phase;
use subxt::ext::codec::Decode;
use subxt::utils::MultiAddress;

use super::block::{Block, Encoded, unsupported};
use super::{At, Reads};
use crate::client::undecodable;
use crate::nesting;
use crate::rpc::refused;
use crate::{ChainError, json};

impl Reads {
    /// A storage value, such as `("SubtensorModule", "Tempo")` with the key `1`. If there is no value, this returns the
    /// chain's default for it, or null.
    ///
    /// # Errors
    /// The runtime has no such entry, or a key has the wrong type.
    pub async fn storage(&self, name: (&str, &str), keys: &[Json], at: At) -> Result<AtBlock<Json>, ChainError> {
        const WHAT: &str = "a storage value";
        let read = move |block: Block| async move {
            let value = block.storage(WHAT, name, keys).await?;
            value.map_or(Ok(Json::Null), |value| value.json(WHAT))
        };
        self.read(at, read).await
    }

    /// Reads several storage values with one RPC call. Each is given by pallet, entry and keys. A missing value becomes
    /// the chain's default or null, as in [`Self::storage`].
    ///
    /// # Errors
    /// As for [`Self::storage`].
    pub async fn storage_values(
        &self,
        entries: &[(String, String, Vec<Json>)],
        at: At,
    ) -> Result<AtBlock<Vec<Json>>, ChainError> {
        const WHAT: &str = "storage values";
        let entries: Vec<((&str, &str), &[Json])> =
            entries.iter().map(|(pallet, entry, keys)| ((&**pallet, &**entry), &**keys)).collect();
        let entries = &entries;
        let read = move |block: Block| async move {
            let values = block.values(WHAT, entries).await?;
            values.iter().map(|value| value.as_ref().map_or(Ok(Json::Null), |value| value.json(WHAT))).collect()
        };
        self.read(at, read).await
    }

    /// Returns the keys and values of all entries in a storage map whose keys start with `first`.
    ///
    /// # Errors
    /// As for [`Self::storage`].
    pub async fn storage_entries(
        &self,
        name: (&str, &str),
        first: &[Json],
        at: At,
    ) -> Result<AtBlock<Vec<(Vec<Json>, Json)>>, ChainError> {
        const WHAT: &str = "storage entries";
        let read = move |block: Block| async move {
            let json = |value: &Encoded| value.json(WHAT);
            let entries = block.entries(WHAT, name, first).await?;
            entries
                .iter()
                .map(|(keys, value)| Ok((keys.iter().map(json).collect::<Result<_, _>>()?, json(value)?)))
                .collect()
        };
        self.read(at, read).await
    }

    /// A constant of a pallet, such as `("Balances", "ExistentialDeposit")`.
    ///
    /// # Errors
    /// The runtime has no such constant.
    pub async fn constant(&self, name: (&str, &str), at: At) -> Result<AtBlock<Json>, ChainError> {
        let read = move |block: Block| async move {
            let runtime = &block.runtimes.calls;
            let pallet = runtime.metadata.pallet_by_name(name.0);
            let constant = pallet.and_then(|pallet| pallet.constant_by_name(name.1));
            let constant = constant.ok_or_else(|| unsupported(name, runtime))?;
            Encoded::new(constant.value(), constant.ty(), &runtime.metadata).json("a constant")
        };
        self.read(at, read).await
    }

    /// The response of a runtime API, such as `("SubnetInfoRuntimeApi", "get_subnet_hyperparams_v3")`.
    ///
    /// # Errors
    /// The runtime has no such method, or an argument has the wrong type.
    pub async fn runtime_call(
        &self,
        name: (&str, &str),
        arguments: &[Json],
        at: At,
    ) -> Result<AtBlock<Json>, ChainError> {
        const WHAT: &str = "a runtime call";
        let read = move |block: Block| async move { block.call(WHAT, name, arguments).await?.json(WHAT) };
        self.read(at, read).await
    }

    /// The events of a block.
    pub async fn events(&self, at: At) -> Result<AtBlock<Vec<Event>>, ChainError> {
        const WHAT: &str = "the events";
        let read = move |block: Block| async move {
            let metadata = &block.runtimes.storage.metadata;
            let at = block.runtimes.storage.at(block.head).await?;
            let events = at.events().fetch().await.map_err(|error| match error {
                EventsError::CannotFetchEventBytes(error) => refused(WHAT)(error),
                error => undecodable(WHAT)(error),
            })?;
            let mut all = Vec::new();
            for event in nesting::collect(events.iter()) {
                let event = event.map_err(undecodable(WHAT))?;
                let pallet = metadata.pallet_by_event_index(event.pallet_index());
                let variant = pallet.and_then(|pallet| pallet.event_variant_by_index(event.event_index()));
                let fields = variant.map_or_default(|variant| variant.fields.as_slice());
                all.push(Event {
                    index: event.index(),
                    extrinsic: match event.phase() {
                        Phase::ApplyExtrinsic(index) => Some(index),
                        Phase::Finalization | Phase::Initialization => None,
                    },
                    pallet: event.pallet_name().to_owned(),
                    name: event.event_name().to_owned(),
                    fields: json::decode_fields(event.field_bytes(), fields, metadata.types())
                        .map_err(undecodable(WHAT))?,
                });
            }
            Ok(all)
        };
        self.read(at, read).await
    }

    /// The extrinsics of a block. Extrinsics in a format that this version does not know are left out, such as those
    /// with signatures of new key types.
    pub async fn extrinsics(&self, at: At) -> Result<AtBlock<Vec<Extrinsic>>, ChainError> {
        const WHAT: &str = "the extrinsics";
        let read = move |block: Block| async move {
            let runtime = &block.runtimes.storage;
            let at = runtime.at(block.head).await?;
            let extrinsics = at.extrinsics().fetch().await.map_err(|error| match error {
                ExtrinsicError::CannotGetBlockBody(error) => refused(WHAT)(error),
                error => undecodable(WHAT)(error),
            })?;
            let mut all = Vec::new();
            for extrinsic in nesting::collect(extrinsics.iter().flatten()) {
                let signer =
                    extrinsic.address_bytes().map(|mut bytes| MultiAddress::<[u8; 32], ()>::decode(&mut bytes));
                let mut arguments = serde_json::Map::new();
                for field in extrinsic.iter_call_data_fields() {
                    let value = json::decode(field.bytes(), field.type_id(), runtime.metadata.types());
                    arguments.insert(field.name().to_owned(), value.map_err(undecodable(WHAT))?);
                }
                all.push(Extrinsic {
                    index: u32::try_from(extrinsic.index()).unwrap_or(u32::MAX),
                    signer: match signer {
                        Some(Ok(MultiAddress::Id(account))) => Some(AccountId(account).to_string()),
                        _ => None,
                    },
                    pallet: extrinsic.pallet_name().to_owned(),
                    name: extrinsic.call_name().to_owned(),
                    arguments: arguments.into(),
                });
            }
            Ok(all)
        };
        self.read(at, read).await
    }

    /// Encodes a call for a signer. `arguments` is a JSON object whose keys are the runtime's argument names.
    ///
    /// # Errors
    /// The runtime has no such call, or an argument has the wrong type.
    pub async fn encode_call(
        &self,
        name: (&str, &str),
        arguments: &Json,
        at: At,
    ) -> Result<AtBlock<Vec<u8>>, ChainError> {
        let read = move |block: Block| async move { block.encode_call(name, arguments) };
        self.read(at, read).await
    }
}
