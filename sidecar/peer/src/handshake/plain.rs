//! Fiber's signed requests without encryption (`fiber.validator` and `fiber.miner` since 2.0).
//!
//! A POST signs `{nonce}:{miner_hotkey}:{sha256 of the body}`. A GET without a body signs `{nonce}:{miner_hotkey}`. The
//! hash must cover the exact bytes that are sent. Fiber hashes its own JSON, but its HTTP client serialises the value
//! again, and the two results differ since httpx 0.28. The functions here therefore take the bytes of a body, never a
//! value to serialise.

use sidecar_util::Hotkey;

use super::{Header, Sign, SignError, body_hash, signature_text};

/// Header with the sender's SS58 address.
pub const VALIDATOR_HOTKEY: &str = "validator-hotkey";
/// Header with the intended receiver's SS58 address.
pub const MINER_HOTKEY: &str = "miner-hotkey";
/// Header with the nonce: `{nanoseconds}_{ten letters and digits}`.
pub const NONCE: &str = "nonce";
/// Header with the signature: `0x` and 128 hex digits.
pub const SIGNATURE: &str = "signature";

/// Returns the text to sign, as in Fiber's `construct_header_signing_message`. The last part is the hash of the body, or
/// the name of the symmetric key in the scheme `encrypted`.
pub fn message(nonce: &str, receiver: &str, last: Option<&str>) -> String {
    match last {
        Some(last) => format!("{nonce}:{receiver}:{last}"),
        None => format!("{nonce}:{receiver}"),
    }
}

/// Returns the headers of a request in Fiber's order. `body` is `None` for a GET without a body.
///
/// # Errors
/// The signing key is not available.
pub async fn headers(
    sign: &dyn Sign,
    receiver: &Hotkey,
    nonce: &str,
    body: Option<&[u8]>,
) -> Result<Vec<Header>, SignError> {
    headers_for_hash(sign, receiver, nonce, body.map(body_hash).as_deref()).await
}

/// Like [`headers`], for a caller that has only the hash of the body.
///
/// # Errors
/// The signing key is not available.
pub async fn headers_for_hash(
    sign: &dyn Sign,
    receiver: &Hotkey,
    nonce: &str,
    payload_hash: Option<&str>,
) -> Result<Vec<Header>, SignError> {
    let receiver = receiver.to_string();
    let signature = sign.sign(message(nonce, &receiver, payload_hash).as_bytes()).await?;
    Ok(vec![
        ("Content-Type", "application/json".to_owned()),
        (VALIDATOR_HOTKEY, sign.hotkey().to_string()),
        (MINER_HOTKEY, receiver),
        (NONCE, nonce.to_owned()),
        (SIGNATURE, signature_text(&signature)),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handshake::tests::key;

    #[tokio::test]
    async fn headers_have_fibers_order_and_sign_the_exact_bytes() {
        let (sender, receiver) = (key(1), key(2).hotkey());
        let headers = headers(&sender, &receiver, "1_a", Some(br#"{"hi": "you"}"#)).await.unwrap();
        let names: Vec<&str> = headers.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, ["Content-Type", "validator-hotkey", "miner-hotkey", "nonce", "signature"]);
        let hash = "c8f2b4d2f2b5a3d6";
        assert_ne!(body_hash(br#"{"hi":"you"}"#), body_hash(br#"{"hi": "you"}"#));
        assert_eq!(message("1_a", "5F", Some(hash)), format!("1_a:5F:{hash}"));
        assert_eq!(message("1_a", "5F", None), "1_a:5F");
    }
}
