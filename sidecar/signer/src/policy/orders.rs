//! Recognises limit orders, so that the policy can refuse to sign them.
//!
//! Anybody can submit an order that an account has signed. The order trades on behalf of that account, and can pay any
//! share to any recipient as a fee. The chain accepts a signature of the encoded order, of its text form, or of its
//! hash wrapped in `<Bytes>` and `</Bytes>`. The hash looks like the hashes that subnets sign, so it is only refused
//! if the account has something to lose (see [`crate::funds`]).
//!
//! Only an exact match counts as an order, because a subnet's own binary messages must still be signed.

use sidecar_util::{Hotkey, ValueError};

use super::wallet::unwrapped;
use super::{HASH_BYTES, innermost};

/// The prefix of a limit order's text form, which hardware wallets display and sign.
const TEXT_PREFIX: &[u8] = b"TAO.com order v";

const ACCOUNT_BYTES: usize = 32;
const RELAYERS_MAX: usize = 10;

/// Refuses a message that is a limit order, in either text or SCALE encoding.
///
/// # Errors
/// The message is a limit order.
pub(super) fn no_order(message: &[u8]) -> Result<(), ValueError> {
    let order = innermost(message);
    if order.starts_with(TEXT_PREFIX) || Fields(order).order().is_some() {
        let expected = "bytes are a limit order, which would trade with the funds of the hotkey: sign orders with a coldkey, \
                        outside of the pod";
        return Err(ValueError::new("message", message.len(), expected));
    }
    Ok(())
}

/// Returns whether a signature of exactly these bytes could authorise a limit order.
///
/// An attacker can vary an order until its hash is printable text, but not until it equals a public key or consists of
/// hex digits.
pub(crate) fn can_be_order_hash(signed: &[u8], own: &Hotkey) -> bool {
    let Some(hash) = unwrapped(signed).filter(|hash| hash.len() == HASH_BYTES) else { return false };
    let is_hex = hash.strip_prefix(b"0x").unwrap_or(hash).iter().all(u8::is_ascii_hexdigit);
    hash != own.as_bytes() && !is_hex
}

/// A cursor over the unread bytes of a SCALE-encoded message.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    /// Reads the chain's `VersionedOrder`. Returns `None` if the bytes are not an order, or if any bytes remain.
    fn order(&mut self) -> Option<()> {
        let is_second_version = self.flag()?;
        // Signer, hotkey and netuid.
        self.skip(2 * ACCOUNT_BYTES + 2)?;
        let _order_type = self.byte().filter(|order_type| *order_type < 3)?;
        // The amount is a number, or a share of another order's output.
        let is_linked = is_second_version && self.flag()?;
        self.skip(if is_linked { 32 + 4 } else { 8 })?;
        // Price, expiry, fee rate and fee recipient.
        self.skip(8 + 8 + 4 + ACCOUNT_BYTES)?;
        if self.flag()? {
            let compact = usize::from(self.byte()?);
            if compact % 4 != 0 || compact / 4 > RELAYERS_MAX {
                return None;
            }
            self.skip(compact / 4 * ACCOUNT_BYTES)?;
        }
        let has_slippage = self.flag()?;
        self.skip(if has_slippage { 4 } else { 0 })?;
        // The id of the chain.
        self.skip(8)?;
        let _allows_partial_fills = self.flag()?;
        if is_second_version {
            let _has_linked_order = self.flag()?;
        }
        self.0.is_empty().then_some(())
    }

    fn skip(&mut self, bytes: usize) -> Option<()> {
        self.0.split_off(..bytes).map(drop)
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// Reads a byte that must be 0 or 1: a boolean, or the tag of an option or of an enum with two variants.
    fn flag(&mut self) -> Option<bool> {
        self.byte().filter(|byte| *byte < 2).map(|byte| byte == 1)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use sidecar_util::Hotkey;

    use super::super::Policy;

    const SIGNER: [u8; 32] = [7; 32];

    /// Orders of both versions, with and without each optional part.
    fn encoded_orders() -> Vec<Vec<u8>> {
        let fixed = 5_u64.to_le_bytes();
        let versions = [
            (0, fixed.to_vec(), &[][..]),
            (1, [&[0][..], &fixed].concat(), &[1]),
            (1, [&[1][..], &[9; 32], &250_000_000_u32.to_le_bytes()].concat(), &[0]),
        ];
        let mut orders = Vec::new();
        for (version, amount, end) in versions {
            for relayers in [vec![0], vec![1, 0], [&[1, 10 << 2][..], &[3; 320]].concat()] {
                for slippage in [&[0][..], &[1, 1, 1, 1, 1]] {
                    let start = [&[version][..], &SIGNER, &[8; 32], &64_u16.to_le_bytes(), &[2]].concat();
                    let terms = [&[0xff; 16][..], &1_000_000_000_u32.to_le_bytes(), &[4; 32]].concat();
                    let chain = 964_u64.to_le_bytes();
                    orders.push([&start[..], &amount, &terms, &relayers, slippage, &chain, &[1], end].concat());
                }
            }
        }
        orders
    }

    /// The results of the routes that sign a caller's bytes: of a wallet, of each domain, and of a remote signer.
    fn routes(message: &[u8]) -> Vec<Result<(), String>> {
        let raw = json!({ "name": "raw", "form": "raw", "prefix": "TAO." });
        let file = json!({ "domains": [{ "name": "bytes", "form": "bytes" }, raw] }).to_string();
        let policy = Policy::parse("policy.json".as_ref(), Ok(file.into_bytes())).unwrap();
        let wrapped = [b"<Bytes>", message, b"</Bytes>"].concat();
        let mut results = vec![
            policy.wallet_message(message.to_vec(), None).map(drop),
            policy.wallet_message(wrapped.clone(), None).map(drop),
            policy.message("bytes", message, None).map(drop),
            policy.signed_wallet_message(&wrapped),
            policy.signed_message(&wrapped, &Hotkey::from(SIGNER)).map(drop),
        ];
        if message.starts_with(b"TAO.") {
            results.push(policy.message("raw", message, None).map(drop));
        }
        if message.len() > 256 {
            results.push(policy.signed_wallet_message(message));
        }
        results.into_iter().map(|result| result.map_err(|error| error.to_string())).collect()
    }

    #[test]
    fn no_route_signs_an_order() {
        let text = b"TAO.com order v2: Limit buy 5 on subnet 64, limit price 1".to_vec();
        for order in encoded_orders().into_iter().chain([text]) {
            for result in routes(&order) {
                assert!(result.unwrap_err().contains("limit order"), "{order:?}");
            }
        }
    }

    #[test]
    fn hashes_text_and_similar_bytes_are_signed() {
        let longer = encoded_orders().into_iter().map(|order| [order, vec![0]].concat());
        for message in longer.chain([SIGNER.to_vec(), b"TAO.com login".to_vec(), [&[0][..], &SIGNER].concat()]) {
            assert!(routes(&message).iter().all(Result::is_ok), "{message:?}");
        }
    }
}
