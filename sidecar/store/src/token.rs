//! Tokens, which let a client without a hotkey read the store on a hotkey's behalf.
//!
//! A token is a string signed by the hotkey. Members do not store tokens, so a token is valid at every member and
//! survives restarts. A token cannot change keys, because every change needs its own signature (see
//! [`crate::envelope`]).

use sidecar_util::Hotkey;

use crate::envelope::is_signed_by;

/// Prefix of every token. It is part of the signed text, which makes the signature invalid for any other purpose.
const PREFIX: &str = "mycelium-store-token-v1:";

/// Maximum time for which a token is valid, in hours.
pub const HOURS_MAX: u64 = 30 * 24;

/// Maximum time by which the clock of a token's creator may be ahead, in seconds.
const CLOCK_SKEW_S: u64 = 600;

/// The content of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Token {
    /// The hotkey whose permissions the token has.
    pub hotkey: Hotkey,
    /// Unix time at which the token expires, in seconds.
    pub expires_s: u64,
}

/// The reason why a token is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum TokenError {
    #[error("the token is malformed: use the whole output of `mycelium-sidecar store token`")]
    Malformed,
    #[error("the token is for the group `{found}`: create one with `--group {expected}`")]
    Group { found: String, expected: String },
    #[error("the token expired {seconds} seconds ago: create a new one")]
    Expired { seconds: u64 },
    #[error(
        "the token expires in {hours} hours, and the maximum is {HOURS_MAX}: check the clock, and create a new one"
    )]
    Future { hours: u64 },
    #[error("the token is not signed by {0}: create a new one, and do not change it")]
    Signature(Hotkey),
}

impl Token {
    /// Creates the text of the token. `sign` returns a signature of the hotkey.
    pub fn encode(&self, group: &str, sign: impl FnOnce(&[u8]) -> [u8; 64]) -> String {
        let statement = format!("{PREFIX}{group}:{}:{}", self.hotkey, self.expires_s);
        format!("{statement}:{}", hex::encode(sign(statement.as_bytes())))
    }

    /// Checks that a text is a valid token of this group at a Unix time.
    pub fn verify(text: &str, group: &str, now_s: u64) -> Result<Self, TokenError> {
        let (statement, signature) = text.rsplit_once(':').ok_or(TokenError::Malformed)?;
        let (found, token) = Self::parse(statement).ok_or(TokenError::Malformed)?;
        let signature: [u8; 64] = hex::decode_to_array(signature).map_err(|_| TokenError::Malformed)?;
        if found != group {
            return Err(TokenError::Group { found: found.to_owned(), expected: group.to_owned() });
        }
        if let Some(seconds) = now_s.checked_sub(token.expires_s) {
            return Err(TokenError::Expired { seconds });
        }
        let remaining_s = token.expires_s - now_s;
        if remaining_s > HOURS_MAX * 3600 + CLOCK_SKEW_S {
            return Err(TokenError::Future { hours: remaining_s.div_ceil(3600) });
        }
        let is_signed = is_signed_by(&token.hotkey, statement.as_bytes(), &signature);
        if is_signed { Ok(token) } else { Err(TokenError::Signature(token.hotkey)) }
    }

    /// Parses the signed part of a token into the group id and the token's content. The group id can contain colons.
    fn parse(statement: &str) -> Option<(&str, Self)> {
        let mut parts = statement.strip_prefix(PREFIX)?.rsplitn(3, ':');
        let (expires_s, hotkey) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        Some((parts.next()?, Self { hotkey, expires_s }))
    }
}

#[cfg(test)]
mod tests {
    use ed25519_dalek::{Signer as _, SigningKey};

    use super::*;

    const EXPIRES_S: u64 = 1_800_000_000;

    fn signed(group: &str) -> (Token, String) {
        let key = SigningKey::from_bytes(&[1; 32]);
        let token = Token { hotkey: key.verifying_key().to_bytes().into(), expires_s: EXPIRES_S };
        (token, token.encode(group, |text| key.sign(text).to_bytes()))
    }

    #[test]
    fn token_is_valid_in_its_group_for_at_most_30_days() {
        let (token, text) = signed("a:b");
        assert!(text.starts_with(&format!("mycelium-store-token-v1:a:b:{}:1800000000:", token.hotkey)));
        let first_s = EXPIRES_S - 30 * 86_400 - 600;
        assert_eq!(Token::verify(&text, "a:b", first_s - 1), Err(TokenError::Future { hours: 721 }));
        assert_eq!(Token::verify(&text, "a:b", first_s), Ok(token));
        assert_eq!(Token::verify(&text, "a:b", EXPIRES_S - 1), Ok(token));
        assert_eq!(Token::verify(&text, "a:b", EXPIRES_S), Err(TokenError::Expired { seconds: 0 }));
        let error = Token::verify(&text, "a", first_s).unwrap_err();
        assert_eq!(error.to_string(), "the token is for the group `a:b`: create one with `--group a`");
    }

    #[test]
    fn changed_or_incomplete_token_is_refused() {
        let (token, text) = signed("a");
        let verify = |text: &str, group| Token::verify(text, group, EXPIRES_S - 1).unwrap_err();
        let other = Hotkey::from([2; 32]);
        assert_eq!(verify(&text.replace(":a:", ":b:"), "b"), TokenError::Signature(token.hotkey));
        assert_eq!(verify(&text.replace(":1800000000:", ":1800000009:"), "a"), TokenError::Signature(token.hotkey));
        let stolen = text.replace(&token.hotkey.to_string(), &other.to_string());
        assert_eq!(verify(&stolen, "a"), TokenError::Signature(other));
        for length in 0..text.len() {
            assert_eq!(verify(&text[..length], "a"), TokenError::Malformed);
        }
    }
}
