//! On-chain identifiers: netuid, UID and block hash.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ValueError;

macro_rules! u16_id {
    ($(#[$doc:meta])* $name:ident, $field:literal) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub u16);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<u16> for $name {
            fn from(value: u16) -> Self {
                Self(value)
            }
        }

        impl FromStr for $name {
            type Err = ValueError;

            fn from_str(text: &str) -> Result<Self, ValueError> {
                text.parse()
                    .map(Self)
                    .map_err(|_| ValueError::new($field, text, "is not a whole number from 0 to 65535"))
            }
        }
    };
}

u16_id!(
    /// Id of a subnet.
    NetUid,
    "netuid"
);
u16_id!(
    /// Id of a neuron in its subnet. Another neuron can take over the id.
    Uid,
    "uid"
);

/// Hash of a block. Displayed as `0x` and 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BlockHash(pub [u8; 32]);

impl fmt::Display for BlockHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode_prefixed(self.0))
    }
}

impl fmt::Debug for BlockHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for BlockHash {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        match hex::decode_to_array(text) {
            Ok(bytes) if text.starts_with("0x") => Ok(Self(bytes)),
            _ => Err(ValueError::new("block hash", text, "is not 0x followed by 64 hex digits")),
        }
    }
}

impl Serialize for BlockHash {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() { serializer.collect_str(self) } else { self.0.serialize(serializer) }
    }
}

impl<'de> Deserialize<'de> for BlockHash {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
        } else {
            Deserialize::deserialize(deserializer).map(Self)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_a_netuid_contain_field_value_and_range() {
        let error = "70000".parse::<NetUid>().unwrap_err();
        assert_eq!(error.to_string(), "netuid: `70000` is not a whole number from 0 to 65535");
    }

    #[test]
    fn block_hash_round_trips_and_refuses_other_lengths() {
        let text = format!("0x{}", "ab".repeat(32));
        assert_eq!(text.parse::<BlockHash>().unwrap().to_string(), text);
        assert!("0xabcd".parse::<BlockHash>().is_err());
        assert!(text[2..].parse::<BlockHash>().is_err());
        assert!(format!("0x+{}", "a".repeat(63)).parse::<BlockHash>().is_err());
    }
}
