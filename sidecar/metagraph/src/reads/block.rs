//! A block with its runtimes, and methods that read its storage and call its runtime APIs by name.

use scale_decode::DecodeAsType;
use scale_info::Variant;
use scale_info::form::PortableForm;
use serde_json::Value as Json;
use sidecar_util::ValueError;
use subxt::dynamic::{self, Value};
use subxt::error::{RuntimeApiError, StorageError};
use subxt::ext::scale_value::Composite;
use subxt::ext::scale_value::scale::encode_as_type;
use subxt::metadata::{ArcMetadata, StorageEntryMetadata};

use super::At;
use crate::client::{ChainConnection, undecodable};
use crate::nesting;
use crate::rpc::refused;
use crate::runtime::{Runtime, RuntimesOfBlock};
use crate::source::{ChainSource as _, Head};
use crate::{ChainError, json};

/// The name of a runtime item: a pallet and its storage entry, call or event, or a runtime API and its method.
pub(crate) type Name<'a> = (&'a str, &'a str);

#[derive(Clone)]
pub(crate) struct Block {
    pub(crate) connection: ChainConnection,
    pub(crate) head: Head,
    pub(crate) runtimes: RuntimesOfBlock,
}

/// An encoded value with its type.
pub(crate) struct Encoded {
    bytes: Vec<u8>,
    type_id: u32,
    metadata: ArcMetadata,
}

impl Encoded {
    pub(crate) fn new(bytes: impl Into<Vec<u8>>, type_id: u32, metadata: &ArcMetadata) -> Self {
        Self { bytes: bytes.into(), type_id, metadata: metadata.clone() }
    }

    pub(crate) fn decode<V: DecodeAsType>(&self, what: &'static str) -> Result<V, ChainError> {
        V::decode_as_type(&mut &*self.bytes, self.type_id, self.metadata.types()).map_err(undecodable(what))
    }

    /// Decodes a storage value, or returns `V::default()` if the value is absent.
    pub(crate) fn or_default<V: DecodeAsType + Default>(
        value: Option<&Self>,
        what: &'static str,
    ) -> Result<V, ChainError> {
        value.map_or_else(|| Ok(V::default()), |value| value.decode(what))
    }

    pub(crate) fn json(&self, what: &'static str) -> Result<Json, ChainError> {
        json::decode(&self.bytes, self.type_id, self.metadata.types()).map_err(undecodable(what))
    }
}

impl Block {
    pub(crate) async fn of(connection: &ChainConnection, at: At) -> Result<Self, ChainError> {
        let connection = connection.clone();
        let hash = match at {
            At::Head => {
                let head = connection.newest_finalized().await?;
                let runtimes = connection.runtimes().at_head(head).await?;
                return Ok(Self { connection, head, runtimes });
            }
            At::Best => connection.head().await?.hash,
            At::Block(block) => connection.block_hash(block).await?,
            At::Hash(hash) => hash,
        };
        let (head, runtimes) = connection.block(hash).await?;
        Ok(Self { connection, head, runtimes })
    }

    /// Whether the runtime has this storage entry.
    pub(crate) fn has_entry(&self, name: Name<'_>) -> bool {
        self.runtimes.storage.storage_entry(name).is_some()
    }

    /// One storage value, or the chain's default for it.
    pub(crate) async fn storage(
        &self,
        what: &'static str,
        name: Name<'_>,
        keys: &[Json],
    ) -> Result<Option<Encoded>, ChainError> {
        Ok(self.values(what, &[(name, keys)]).await?.pop().flatten())
    }

    /// Storage values, or the chain's defaults for them. This reads all of them with one call.
    pub(crate) async fn values(
        &self,
        what: &'static str,
        entries: &[(Name<'_>, &[Json])],
    ) -> Result<Vec<Option<Encoded>>, ChainError> {
        let runtime = &self.runtimes.storage;
        let at = runtime.at(self.head).await?;
        let (storage, mut found, mut storage_keys) = (at.storage(), Vec::new(), Vec::new());
        for (name, keys) in entries {
            let (entry, keys) = keys_of(runtime, *name, keys)?;
            if entry.keys().len() != keys.len() {
                return Err(wrong_count(*name, entry, keys.len()));
            }
            let address = dynamic::storage::<Vec<Value>, ()>(name.0, name.1);
            let key = storage.entry(address).and_then(|entry| entry.fetch_key(keys));
            storage_keys.push(key.map_err(undecodable(what))?);
            found.push(entry);
        }
        let values = self.connection.rpc().storage(what, &storage_keys, &self.head.hash.to_string()).await?;
        let value = |(value, entry): (Option<Vec<u8>>, &StorageEntryMetadata)| {
            let bytes = value.or_else(|| entry.default_value().map(<[u8]>::to_vec))?;
            Some(Encoded::new(bytes, entry.value_ty(), &runtime.metadata))
        };
        Ok(values.into_iter().zip(found).map(value).collect())
    }

    /// Returns the keys and values of all entries in a storage map whose keys start with `first`. Keys that the chain
    /// stores only as a hash are omitted from an entry's list of keys.
    pub(crate) async fn entries(
        &self,
        what: &'static str,
        name: Name<'_>,
        first: &[Json],
    ) -> Result<Vec<(Vec<Encoded>, Encoded)>, ChainError> {
        let runtime = &self.runtimes.storage;
        let (entry, first) = keys_of(runtime, name, first)?;
        if first.len() >= entry.keys().len() {
            let expected = format!("keys select one value of {}, not a map: read the value itself", show(name));
            return Err(ChainError::Argument(ValueError::new("keys", first.len(), expected)));
        }
        let address = dynamic::storage::<Vec<Value>, ()>(name.0, name.1);
        let at = runtime.at(self.head).await?;
        let storage = at.storage();
        let mut stream = storage.iter(address, first).await.map_err(storage_failed(what))?;
        let mut entries = Vec::new();
        while let Some(item) = stream.next().await {
            let item = item.map_err(storage_failed(what))?;
            let key = item.key().map_err(undecodable(what))?;
            let parts = key.parts().zip(entry.keys()).filter(|(part, _)| !part.value_bytes().is_empty());
            let keys = parts.map(|(part, of_key)| Encoded::new(part.value_bytes(), of_key.key_id, &runtime.metadata));
            entries.push((keys.collect(), Encoded::new(item.value().bytes(), entry.value_ty(), &runtime.metadata)));
        }
        Ok(entries)
    }

    /// Encodes a call. `arguments` is a JSON object whose keys are the runtime's argument names.
    pub(crate) fn encode_call(&self, name: Name<'_>, arguments: &Json) -> Result<Vec<u8>, ChainError> {
        nesting::with_stack(usize::MAX, || {
            let (pallet, call, arguments) = self.typed_call(name, arguments)?;
            let types = self.runtimes.calls.metadata.types();
            let mut bytes = vec![pallet, call.index];
            for (field, value) in call.fields.iter().zip(arguments.into_values()) {
                encode_as_type(&value, field.ty.id, types, &mut bytes)
                    .map_err(undecodable("the arguments of a call"))?;
            }
            Ok(bytes)
        })
    }

    /// Finds a call in the metadata, and converts the JSON arguments to the call's types. Returns the pallet's index,
    /// the call's metadata and the arguments.
    pub(crate) fn typed_call(
        &self,
        name: Name<'_>,
        arguments: &Json,
    ) -> Result<(u8, &Variant<PortableForm>, Composite<()>), ChainError> {
        let runtime = &self.runtimes.calls;
        let pallet = runtime.metadata.pallet_by_name(name.0);
        let call = pallet.as_ref().and_then(|pallet| pallet.call_variant_by_name(name.1));
        let (pallet, call) = pallet.as_ref().zip(call).ok_or_else(|| unsupported(name, runtime))?;
        let arguments = json::composite_to_value(arguments, &call.fields, runtime.metadata.types(), name.1);
        Ok((pallet.call_index(), call, arguments.map_err(ChainError::Argument)?))
    }

    /// Calls a runtime API.
    pub(crate) async fn call(
        &self,
        what: &'static str,
        name: Name<'_>,
        arguments: &[Json],
    ) -> Result<Encoded, ChainError> {
        let runtime = &self.runtimes.calls;
        let (types, api) = (runtime.metadata.types(), runtime.metadata.runtime_api_trait_by_name(name.0));
        let method = api.and_then(|api| api.method_by_name(name.1)).ok_or_else(|| unsupported(name, runtime))?;
        let inputs: Vec<_> = method.inputs().collect();
        if inputs.len() != arguments.len() {
            let expected = format!("arguments do not match {}: use {}", show(name), inputs.len());
            return Err(ChainError::Argument(ValueError::new("arguments", arguments.len(), expected)));
        }
        let given = inputs.iter().zip(arguments);
        let arguments: Result<Vec<Value>, ValueError> =
            given.map(|(input, json)| json::to_value(json, input.id, types, &input.name)).collect();
        let at = runtime.at(self.head).await?;
        let call = dynamic::runtime_api_call::<_, ()>(name.0, name.1, arguments.map_err(ChainError::Argument)?);
        let encoded = at.runtime_apis().encode_args(&call).map_err(undecodable(what))?;
        let function = format!("{}_{}", name.0, name.1);
        let answer = at.runtime_apis().call_raw(&function, Some(&encoded)).await.map_err(|error| match error {
            RuntimeApiError::CannotCallApi(error) => refused(what)(error),
            error => undecodable(what)(error),
        })?;
        Ok(Encoded::new(answer, method.output_ty(), &runtime.metadata))
    }
}

/// Finds an entry in the metadata, and converts the keys to its types.
fn keys_of<'a>(
    runtime: &'a Runtime,
    name: Name<'_>,
    keys: &[Json],
) -> Result<(&'a StorageEntryMetadata, Vec<Value>), ChainError> {
    let entry = runtime.storage_entry(name).ok_or_else(|| unsupported(name, runtime))?;
    if keys.len() > entry.keys().len() {
        return Err(wrong_count(name, entry, keys.len()));
    }
    let types = runtime.metadata.types();
    let keys: Result<_, ValueError> = entry
        .keys()
        .zip(keys)
        .enumerate()
        .map(|(i, (of_key, json))| json::to_value(json, of_key.key_id, types, &format!("keys[{i}]")))
        .collect();
    Ok((entry, keys.map_err(ChainError::Argument)?))
}

fn wrong_count(name: Name<'_>, entry: &StorageEntryMetadata, count: usize) -> ChainError {
    let expected = format!("keys do not match {}: use {}", show(name), entry.keys().len());
    ChainError::Argument(ValueError::new("keys", count, expected))
}

fn show(name: Name<'_>) -> String {
    format!("{}.{}", name.0, name.1)
}

pub(crate) fn unsupported(name: Name<'_>, runtime: &Runtime) -> ChainError {
    ChainError::Unsupported { what: show(name), spec_version: runtime.spec_version }
}

fn storage_failed(what: &'static str) -> impl Fn(StorageError) -> ChainError {
    move |error| match error {
        StorageError::CannotFetchValue(error)
        | StorageError::CannotIterateValues(error)
        | StorageError::StreamFailure(error) => refused(what)(error),
        error => undecodable(what)(error),
    }
}
