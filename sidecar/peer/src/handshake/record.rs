//! The peer record: address and version of a sidecar, signed by its hotkey and served at its axon.
//!
//! Validators in different clusters use peer records to find each other's Raft service. A record also proves that a
//! peer is alive: it contains the challenge of the client that requested it, so an old record proves nothing.
//!
//! The signature covers the lines `name: value` of [`PeerRecord::message`] in order. No value contains a line feed.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use sidecar_util::http::NodeKind;
use sidecar_util::{BlockHash, Hotkey, NetUid, ValueError};

use super::signatures::SignedMessage;
use super::{Sign, SignError, UnixTime, parse_signature, signature_text};

/// URL path of the record.
pub const PATH: &str = "/.well-known/mycelium";

/// Maximum length of a challenge.
pub const CHALLENGE_BYTES_MAX: usize = 64;

/// Maximum size of a record. A normal one has about 700 bytes.
pub const RECORD_BYTES_MAX: usize = 8 * 1024;

/// First line of the signed text.
const VERSION: &str = "mycelium-record-v1";

/// Maximum length of a text field.
const FIELD_BYTES_MAX: usize = 256;

/// Maximum difference between a record's creation time and the local clock.
const WINDOW: Duration = Duration::from_mins(2);

/// A signed description of a sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names of the other fields are clear")]
pub struct PeerRecord {
    pub hotkey: Hotkey,
    pub netuid: NetUid,
    /// Genesis hash of the chain; `None` until the sidecar has read it.
    pub genesis_hash: Option<BlockHash>,
    pub kind: NodeKind,
    /// Version of the sidecar.
    pub version: String,
    /// Names of the request schemes that the sidecar accepts.
    pub schemes: Vec<String>,
    /// `host:port` of the sidecar's Raft service, if it is a member of the group.
    pub consensus_address: Option<String>,
    /// Creation time in milliseconds since 1970.
    pub time_ms: u64,
    /// The value that the client sent in its request for this record. It proves that the record is new.
    pub challenge: String,
    /// Signature over all other fields: `0x` and 128 hex digits.
    pub signature: String,
}

impl PeerRecord {
    /// Signs the record. Sets `hotkey` and `signature`.
    ///
    /// # Errors
    /// The signing key is not available.
    pub async fn signed(self, sign: &dyn Sign) -> Result<Self, SignError> {
        let unsigned = Self { hotkey: sign.hotkey(), ..self };
        let signature = signature_text(&sign.sign(unsigned.message().as_bytes()).await?);
        Ok(Self { signature, ..unsigned })
    }

    /// Returns the text to sign.
    pub fn message(&self) -> String {
        let kind = match self.kind {
            NodeKind::Validator => "validator",
            NodeKind::Miner => "miner",
        };
        [
            VERSION.to_owned(),
            format!("hotkey: {}", self.hotkey),
            format!("netuid: {}", self.netuid),
            format!("genesis_hash: {}", self.genesis_hash.map_or_default(|hash| hash.to_string())),
            format!("kind: {kind}"),
            format!("version: {}", self.version),
            format!("schemes: {}", self.schemes.join(" ")),
            format!("consensus_address: {}", self.consensus_address.as_deref().unwrap_or_default()),
            format!("time_ms: {}", self.time_ms),
            format!("challenge: {}", self.challenge),
        ]
        .join("\n")
    }

    /// Parses a record, and checks that `hotkey` signed it in response to `challenge`, within two minutes of `now`.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn read(bytes: &[u8], hotkey: &Hotkey, challenge: &str, now: UnixTime) -> Result<Self, ValueError> {
        let wrong = |field: &str, value: &str, expected: &str| Err(ValueError::new(field, value, expected));
        if bytes.len() > RECORD_BYTES_MAX {
            return wrong("record", &bytes.len().to_string(), "bytes exceed the maximum size of a peer record");
        }
        let record: Self = match serde_json::from_slice(bytes) {
            Ok(record) => record,
            Err(error) => {
                return wrong("record", &error.to_string(), "is the JSON error: the server did not send a peer record");
            }
        };
        let texts = [
            ("version", Some(&record.version)),
            ("consensus_address", record.consensus_address.as_ref()),
            ("challenge", Some(&record.challenge)),
        ];
        let schemes = record.schemes.iter().map(|scheme| ("schemes", Some(scheme)));
        for (field, text) in texts.into_iter().chain(schemes) {
            let is_valid =
                |text: &String| text.len() <= FIELD_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic());
            if let Some(text) = text.filter(|text| !is_valid(text)) {
                return wrong(field, text, "is not visible ASCII without spaces, of at most 256 bytes");
            }
        }
        if record.hotkey != *hotkey {
            return wrong("hotkey", &record.hotkey.to_string(), &format!("is not the expected hotkey {hotkey}"));
        }
        if record.challenge != challenge {
            return wrong("challenge", &record.challenge, "is not the challenge of this request: the record is old");
        }
        if UnixTime::from_millis(record.time_ms).distance(now) > WINDOW {
            return wrong(
                "time_ms",
                &record.time_ms.to_string(),
                "differs from the local clock by more than 120 s: correct the clocks",
            );
        }
        let signed = parse_signature(&record.signature)
            .map(|signature| SignedMessage::new(hotkey, record.message().into_bytes(), &signature));
        if !signed.is_some_and(|signed| signed.is_valid_in_any_algorithm()) {
            return wrong("signature", &record.signature, "is not a valid signature of this record");
        }
        Ok(record)
    }
}

/// Checks the format of a challenge.
///
/// # Errors
/// The challenge is too long or has other characters than a record allows.
pub fn check_challenge(challenge: &str) -> Result<(), ValueError> {
    let is_plain = challenge.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
    if is_plain && (1..=CHALLENGE_BYTES_MAX).contains(&challenge.len()) {
        return Ok(());
    }
    Err(ValueError::new("challenge", challenge, "is not 1 to 64 letters, digits, `-`, `_` or `.`"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::handshake::tests::{key, ready};

    const NOW: UnixTime = UnixTime::from_secs(1_764_000_000);

    fn record() -> PeerRecord {
        let record = PeerRecord {
            hotkey: [0; 32].into(),
            netuid: NetUid(1),
            genesis_hash: Some(BlockHash([7; 32])),
            kind: NodeKind::Validator,
            version: "0.1.0".into(),
            schemes: vec!["plain".into(), "btauth/1".into()],
            consensus_address: Some("validator-a.example:9101".into()),
            time_ms: NOW.millis(),
            challenge: "abc".into(),
            signature: String::new(),
        };
        ready(record.signed(&key(1)))
    }

    fn read(record: &PeerRecord) -> Result<PeerRecord, ValueError> {
        let bytes = serde_json::to_vec(record).unwrap_or_default();
        PeerRecord::read(&bytes, &key(1).hotkey(), "abc", NOW)
    }

    #[test]
    fn changed_fields_invalidate_a_record() {
        let record = record();
        assert_eq!(read(&record).unwrap(), record);
        let rejected = |changed: PeerRecord, field: &str| assert_eq!(read(&changed).unwrap_err().field, field);
        rejected(PeerRecord { hotkey: key(2).hotkey(), ..record.clone() }, "hotkey");
        rejected(PeerRecord { netuid: NetUid(2), ..record.clone() }, "signature");
        rejected(PeerRecord { genesis_hash: None, ..record.clone() }, "signature");
        rejected(PeerRecord { kind: NodeKind::Miner, ..record.clone() }, "signature");
        rejected(PeerRecord { version: "0.2.0".into(), ..record.clone() }, "signature");
        rejected(PeerRecord { schemes: vec![], ..record.clone() }, "signature");
        rejected(PeerRecord { consensus_address: None, ..record.clone() }, "signature");
        rejected(PeerRecord { time_ms: NOW.millis() + 1, ..record.clone() }, "signature");
        rejected(PeerRecord { challenge: "abd".into(), ..record.clone() }, "challenge");
        rejected(PeerRecord { version: "0.1.0\nkind: miner".into(), ..record.clone() }, "version");
        rejected(PeerRecord { schemes: vec!["plain btauth/1".into()], ..record.clone() }, "schemes");
        rejected(PeerRecord { signature: "0x".into(), ..record.clone() }, "signature");
        let wrapped = key(1).sign(format!("<Bytes>{}</Bytes>", record.message()).as_bytes());
        rejected(PeerRecord { signature: signature_text(&wrapped), ..record.clone() }, "signature");
        rejected(ready(PeerRecord { time_ms: NOW.millis() - 121_000, ..record }.signed(&key(1))), "time_ms");
    }

    #[test]
    fn invalid_challenges_are_rejected() {
        check_challenge(&"a".repeat(64)).unwrap();
        for bad in ["", &"a".repeat(65), "a b", "a\nb", "ä"] {
            assert_eq!(check_challenge(bad).unwrap_err().field, "challenge");
        }
    }

    proptest! {
        #[test]
        fn parser_never_panics(bytes: Vec<u8>) {
            prop_assert!(PeerRecord::read(&bytes, &key(1).hotkey(), "abc", NOW).is_err());
        }
    }
}
