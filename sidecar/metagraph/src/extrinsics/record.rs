//! A compact record of a sent extrinsic, for a process that does not have the journal.
//!
//! A record is small enough to be stored in a Lease. It omits the request, which the client sends again, and the
//! result, which can be read from the chain.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::call::Reveal;
use super::journal::{Attempt, AttemptOutcome, Entry, ExtrinsicHash, KEEP, now_s};

/// A record of an extrinsic that may have been sent. Its JSON is stored in a Lease, so the format must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptRecord {
    /// Digest of the signing account, the idempotency key and the request.
    request: String,
    /// Time of the request, in seconds since 1970.
    made_at_s: u64,
    /// The chain's name of the call.
    pub call: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reveal: Option<Reveal>,
    nonce: u64,
    birth: u64,
    death: u64,
    /// Hash of the extrinsic.
    pub hash: ExtrinsicHash,
}

impl AttemptRecord {
    pub(crate) fn new(entry: &Entry, attempt: &Attempt) -> Self {
        let Attempt { reveal, nonce, birth, death, hash, .. } = *attempt;
        let (request, call) = (digest(entry), attempt.call.clone());
        Self { request, made_at_s: entry.made_at_s, call, reveal, nonce, birth, death, hash }
    }

    /// Returns the recorded attempts for this request that `entry` does not have yet. Records do not contain the
    /// extrinsic's bytes, so these attempts cannot be sent again.
    pub(crate) fn missing_in(entry: &Entry, mut records: Vec<Self>) -> Vec<Attempt> {
        // Ignore records older than `KEEP`, after which the same key and request count as a new request.
        let oldest = now_s().saturating_sub(KEEP.as_secs());
        records.retain(|record| record.made_at_s >= oldest && entry.attempts.iter().all(|own| own.hash != record.hash));
        if records.is_empty() {
            return Vec::new();
        }
        let request = digest(entry);
        let attempt = |Self { call, reveal, nonce, birth, death, hash, .. }| Attempt {
            call,
            reveal,
            nonce,
            birth,
            death,
            hash,
            bytes: Vec::new(),
            fate: AttemptOutcome::Sent,
        };
        records.into_iter().filter(|record| record.request == request).map(attempt).collect()
    }
}

fn digest(entry: &Entry) -> String {
    let json =
        serde_json::to_vec(&(entry.signer, &entry.key, &entry.request)).expect("the journal stores the same values");
    hex::encode(&Sha256::digest(json)[..16])
}

#[cfg(test)]
mod tests {
    use sidecar_util::{Hotkey, NetUid};

    use super::*;
    use crate::extrinsics::request::{Request, Weights};

    fn entry(signer: u8, key: &str, uid: u16) -> Entry {
        let weights = Weights {
            netuid: NetUid(1),
            mecid: None,
            uids: vec![uid],
            hotkeys: Vec::new(),
            values: vec![1],
            version_key: 0,
        };
        Entry::new(key, Hotkey::from([signer; 32]), Request::Weights(weights))
    }

    fn stored(request: &str, made_at_s: u64) -> Vec<AttemptRecord> {
        let hash = "07".repeat(32);
        let fields = r#""call":"set_weights","nonce":3,"birth":10,"death":26"#;
        let json = format!(r#"[{{"request":"{request}","made_at_s":{made_at_s},{fields},"hash":"0x{hash}"}}]"#);
        serde_json::from_str(&json).unwrap()
    }

    #[test]
    fn record_belongs_to_one_account_key_and_request() {
        // Other releases must compute the same digest.
        let records = stored("d8723754e11a288d81ac43c38e38aa30", now_s());
        let mut same = entry(1, "a", 5);
        assert_eq!(digest(&same), records[0].request);
        same.attempts = AttemptRecord::missing_in(&same, records.clone());
        assert_eq!(same.attempts.iter().map(|attempt| (attempt.nonce, attempt.death)).collect::<Vec<_>>(), [(3, 26)]);
        for other in [same, entry(2, "a", 5), entry(1, "b", 5), entry(1, "a", 6)] {
            assert_eq!(AttemptRecord::missing_in(&other, records.clone()), []);
        }
    }

    #[test]
    fn record_expires_like_a_result_in_the_journal() {
        let entry = entry(1, "a", 5);
        assert_eq!(AttemptRecord::missing_in(&entry, stored(&digest(&entry), now_s() - KEEP.as_secs() - 1)), []);
    }
}
