//! Chain accounts and their SS58 addresses.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ValueError;

/// SS58 address format of Bittensor chains ("generic Substrate").
pub const SS58_PREFIX: u16 = 42;

/// Maximum length of a string that is parsed as an SS58 address. Real addresses have at most 50 characters.
const ADDRESS_CHARACTERS_MAX: usize = 64;

/// A 32-byte account. Displayed as its SS58 address with prefix [`SS58_PREFIX`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccountId(pub [u8; 32]);

/// Bytes that SS58 prepends to an address before hashing it for the checksum.
const CHECKSUM_CONTEXT: &[u8] = b"SS58PRE";

/// Length of a checksum.
const CHECKSUM_BYTES: usize = 2;

impl AccountId {
    /// Parses an SS58 address and checks its prefix and checksum. Errors contain the name `field`.
    pub fn parse(field: &str, text: &str) -> Result<Self, ValueError> {
        let (account, prefix) = Self::parse_any(field, text)?;
        if prefix != SS58_PREFIX {
            let expected = format!("has SS58 prefix {prefix}, expected {SS58_PREFIX}: convert the address");
            return Err(ValueError::new(field, text, expected));
        }
        Ok(account)
    }

    /// Parses an SS58 address of any chain. Returns the account and the prefix of the address.
    pub fn parse_any(field: &str, text: &str) -> Result<(Self, u16), ValueError> {
        let wrong = |expected: String| ValueError::new(field, text, expected);
        let not_an_address =
            || wrong("is not an SS58 address such as 5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY".into());
        if text.is_empty() || text.len() > ADDRESS_CHARACTERS_MAX {
            return Err(not_an_address());
        }
        let bytes = bs58::decode(text).into_vec().map_err(|_| {
            wrong(
                "contains characters that Base58 does not allow, such as 0, O, I or l: copy the SS58 address again"
                    .into(),
            )
        })?;
        // Prefixes from 64 to 16383 use two bytes.
        let (prefix, body) = match bytes.as_slice() {
            [prefix @ 0..=63, body @ ..] => (u16::from(*prefix), body),
            [first @ 64..=127, second, body @ ..] => {
                let low = (first << 2) | (second >> 6);
                (u16::from_le_bytes([low, second & 0b0011_1111]), body)
            }
            _ => return Err(not_an_address()),
        };
        let Some((account, checksum)) = body.split_first_chunk::<32>().filter(|(_, rest)| rest.len() == CHECKSUM_BYTES)
        else {
            return Err(wrong("has the wrong length for an SS58 address: copy the address again".into()));
        };
        if *checksum != checksum_of(&bytes[..bytes.len() - CHECKSUM_BYTES]) {
            return Err(wrong("has a wrong checksum: copy the SS58 address again".into()));
        }
        Ok((Self(*account), prefix))
    }

    /// Returns the account's SS58 address for the given network prefix, which must be from 0 to 16383.
    pub fn address(&self, prefix: u16) -> String {
        let [low, high] = prefix.to_le_bytes();
        let mut address = match prefix {
            0..=63 => vec![low],
            // Encode the prefix in the two-byte form that `parse_any` decodes.
            _ => vec![(low >> 2) | 0b0100_0000, high | (low << 6)],
        };
        address.extend(self.0);
        address.extend(checksum_of(&address));
        bs58::encode(address).into_string()
    }
}

fn checksum_of(address: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let hash = blake2b_simd::State::new().update(CHECKSUM_CONTEXT).update(address).finalize();
    [hash.as_bytes()[0], hash.as_bytes()[1]]
}

impl fmt::Display for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address(SS58_PREFIX))
    }
}

impl fmt::Debug for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for AccountId {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        Self::parse("account", text)
    }
}

impl Serialize for AccountId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() { serializer.collect_str(self) } else { self.0.serialize(serializer) }
    }
}

impl<'de> Deserialize<'de> for AccountId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
        } else {
            Deserialize::deserialize(deserializer).map(Self)
        }
    }
}

macro_rules! key {
    ($(#[$doc:meta])* $name:ident, $field:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub AccountId);

        impl $name {
            /// The raw public key.
            pub fn as_bytes(&self) -> &[u8; 32] {
                &self.0.0
            }
        }

        impl From<[u8; 32]> for $name {
            fn from(bytes: [u8; 32]) -> Self {
                Self(AccountId(bytes))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl FromStr for $name {
            type Err = ValueError;

            fn from_str(text: &str) -> Result<Self, ValueError> {
                AccountId::parse($field, text).map(Self)
            }
        }
    };
}

key!(
    /// Key that a neuron is registered with. The neuron signs with this key.
    Hotkey,
    "hotkey"
);
key!(
    /// Key that owns a hotkey and its stake. Mycelium only uses its address, never the secret.
    Coldkey,
    "coldkey"
);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ALICE: &str = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY";

    #[test]
    fn address_of_alice_round_trips() {
        let alice: Hotkey = ALICE.parse().unwrap();
        assert_eq!(alice.to_string(), ALICE);
        assert_eq!(alice.as_bytes()[..4], [0xd4, 0x35, 0x93, 0xc7]);
    }

    #[test]
    fn errors_describe_the_problem_of_the_address() {
        let check = |text: &str, part: &str| {
            let error = text.parse::<Hotkey>().unwrap_err().to_string();
            assert!(error.starts_with("hotkey: `") && error.contains(part), "{error}");
        };
        check(&ALICE.replace("5Grw", "5Grx"), "wrong checksum");
        check("5O", "Base58");
        check("", "SS58 address");
        check("15oF4uVJwmo4TdGW7VfQxNLavjCXviqxT9S1MgbjMNHr6Sp5", "prefix 0, expected 42");
    }

    proptest! {
        #[test]
        fn every_account_round_trips(bytes: [u8; 32], prefix in 0_u16..1 << 14) {
            let account = AccountId(bytes);
            prop_assert_eq!(account.to_string().parse::<AccountId>().unwrap(), account);
            prop_assert_eq!(AccountId::parse_any("account", &account.address(prefix)).unwrap(), (account, prefix));
        }

        #[test]
        fn invalid_addresses_never_cause_a_panic(text in ".*") {
            let _ = text.parse::<AccountId>();
        }
    }
}
