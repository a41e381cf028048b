//! Requests from a Dendrite to an Axon, as sent by versions 9 and 10 of the Bittensor SDK.
//!
//! The signed text is `{nonce}.{sender}.{receiver}.{uuid}.{hash}`. The hash comes from a header. It covers only the
//! Synapse's `required_hash_fields`, formatted as Python values, so only the Axon can compare it with the body. The
//! signature therefore does not authenticate the method, path or body.

/// Prefix of the headers that describe the Dendrite, the Axon and the required fields of the Synapse.
pub const PREFIX: &str = "bt_header_";

/// Header with the sender's SS58 address.
pub const HOTKEY: &str = "bt_header_dendrite_hotkey";
/// Header with the intended receiver's SS58 address.
pub const RECEIVER: &str = "bt_header_axon_hotkey";
/// Header with the time in nanoseconds since 1970.
pub const NONCE: &str = "bt_header_dendrite_nonce";
/// Header with the id of the Dendrite, which is the same in all its requests.
pub const UUID: &str = "bt_header_dendrite_uuid";
/// Header with the hash of the Synapse's `required_hash_fields`.
pub const FIELDS_HASH: &str = "computed_body_hash";
/// Header with the signature: `0x` and 128 hex digits.
pub const SIGNATURE: &str = "bt_header_dendrite_signature";

/// Response header that explains the status code. A Dendrite that expects a streamed response does not read the message
/// from the body.
pub const STATUS_MESSAGE: &str = "bt_header_axon_status_message";

/// Returns the signed text.
pub(crate) fn message(nonce: &str, sender: &str, receiver: &str, uuid: &str, fields_hash: &str) -> String {
    format!("{nonce}.{sender}.{receiver}.{uuid}.{fields_hash}")
}
