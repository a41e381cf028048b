//! Parameters as clients send them: hex with or without `0x`, hashes that may be absent or `null`.

use std::borrow::Cow;

use jsonrpsee::types::error::INVALID_PARAMS_CODE;
use jsonrpsee::types::params::ParamsSequence;
use jsonrpsee::types::{ErrorObjectOwned, Params, Request};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::{RpcFailure, RpcResult};
use crate::runtime::Hash;

/// Replaces named parameters with the list that [`Args`] reads.
pub(super) fn order_named(request: &mut Request<'_>) {
    if let Some(named) = request.params.as_ref().and_then(|params| serde_json::from_str(params.get()).ok()) {
        let list = sidecar_util::rpc::positional(request.method_name(), named);
        request.params = serde_json::value::to_raw_value(&list).ok().map(Cow::Owned);
    }
}

/// Reads the parameters of a call in their order.
pub(super) struct Args<'a>(ParamsSequence<'a>);

fn invalid(why: impl std::fmt::Display) -> RpcFailure {
    RpcFailure(ErrorObjectOwned::owned(INVALID_PARAMS_CODE, format!("Invalid params: {why}"), None::<()>))
}

impl<'a> Args<'a> {
    pub(super) fn new(params: &'a Params<'_>) -> Self {
        Self(params.sequence())
    }

    pub(super) fn required<V: DeserializeOwned>(&mut self) -> RpcResult<V> {
        self.0.next::<V>().map_err(|error| invalid(error.message()))
    }

    /// A parameter that may be missing or `null`.
    pub(super) fn optional<V: DeserializeOwned>(&mut self) -> RpcResult<Option<V>> {
        self.0.optional_next::<V>().map_err(|error| invalid(error.message()))
    }

    pub(super) fn bytes(&mut self) -> RpcResult<Vec<u8>> {
        from_hex(&self.required::<String>()?)
    }

    pub(super) fn optional_bytes(&mut self) -> RpcResult<Option<Vec<u8>>> {
        self.optional::<String>()?.map(|text| from_hex(&text)).transpose()
    }

    pub(super) fn hash(&mut self) -> RpcResult<Hash> {
        to_hash(&self.bytes()?)
    }

    pub(super) fn optional_hash(&mut self) -> RpcResult<Option<Hash>> {
        self.optional_bytes()?.map(|bytes| to_hash(&bytes)).transpose()
    }

    pub(super) fn list_of_bytes(&mut self) -> RpcResult<Vec<Vec<u8>>> {
        self.required::<Vec<String>>()?.iter().map(|text| from_hex(text)).collect()
    }
}

pub(super) fn to_hash(bytes: &[u8]) -> RpcResult<Hash> {
    let fixed: [u8; 32] = bytes.try_into().map_err(|_| invalid(format!("expected 32 bytes, got {}", bytes.len())))?;
    Ok(fixed.into())
}

pub(super) fn from_hex(text: &str) -> RpcResult<Vec<u8>> {
    // Accepts text with and without `0x`.
    hex::decode(text).map_err(|error| invalid(format!("invalid hex: {error}")))
}

pub(super) fn to_hex(bytes: impl AsRef<[u8]>) -> String {
    hex::encode_prefixed(bytes)
}

/// Converts bytes to a JSON string without a search for characters to escape, which takes long in large results.
pub(super) fn to_hex_json(bytes: &[u8]) -> RpcResult<Box<RawValue>> {
    RawValue::from_string(format!("\"{}\"", to_hex(bytes))).map_err(invalid)
}

/// Converts a value to JSON.
pub(super) fn json(value: &impl Serialize) -> serde_json::Value {
    // The conversion fails only for maps whose keys are not strings, and no result contains one.
    serde_json::to_value(value).unwrap_or(serde_json::Value::Null)
}
