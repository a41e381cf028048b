//! Epistula version 2, a signing scheme that some subnets use with ordinary HTTP servers.
//!
//! The signed text is `{sha256 of the body}.{uuid}.{timestamp}.{receiver}`, where the receiver may be empty. The
//! signature covers neither the method nor the path. The `Epistula-Secret-Signature-*` headers do not depend on the
//! request, and are not verified.

/// Prefix of all headers of the scheme, in lower case.
pub const PREFIX: &str = "epistula-";

/// Header with the version of the scheme, [`SUPPORTED_VERSION`]. Optional.
pub const VERSION: &str = "Epistula-Version";
/// Header with the sender's SS58 address.
pub const HOTKEY: &str = "Epistula-Signed-By";
/// Header with the intended receiver's SS58 address. Optional.
pub const RECEIVER: &str = "Epistula-Signed-For";
/// Header with the time in milliseconds since 1970.
pub const TIMESTAMP: &str = "Epistula-Timestamp";
/// Header with the id of the request.
pub const UUID: &str = "Epistula-Uuid";
/// Header with the signature: `0x` and 128 hex digits.
pub const SIGNATURE: &str = "Epistula-Request-Signature";

/// The only value of [`VERSION`].
pub const SUPPORTED_VERSION: &str = "2";

/// Returns the signed text.
pub(crate) fn message(body_hash: &str, uuid: &str, timestamp: &str, receiver: &str) -> String {
    format!("{body_hash}.{uuid}.{timestamp}.{receiver}")
}
