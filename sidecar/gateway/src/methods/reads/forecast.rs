//! Predicts the storage keys that a client will read next, so that they can be prefetched. This module does no I/O.
//!
//! A validator makes one call at a time, and each call waits until all other clients have had their turn. Setting
//! weights takes about fifteen consecutive storage reads. If the first read also fetches the other keys, the rest are
//! answered from the cache. A wrong forecast never changes a result.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::LazyLock;

use sp_crypto_hashing::{twox_64, twox_128};
use tokio::time::Instant;

/// Maximum number of recently read storage keys that are remembered per client address. A validator's main loop reads
/// fewer.
const KEYS_MAX: usize = 32;

/// Maximum number of client addresses whose reads are remembered.
const ADDRESSES_MAX: usize = 256;

/// Maximum size of a storage value that is prefetched, in bytes of JSON text. This fits one number for each of 1,024
/// neurons.
const VALUE_BYTES_MAX: usize = 20 << 10;

#[derive(Clone, Copy)]
enum Hasher {
    Identity,
    Twox64Concat,
}

/// The storage maps, keyed by netuid, that the SDKs read to build a metagraph and to set weights. They allow a forecast
/// for a client that has no history yet.
const SUBNET_MAPS: [(&str, Hasher); 12] = [
    ("BlocksSinceLastStep", Hasher::Identity),
    ("CommitRevealWeightsEnabled", Hasher::Identity),
    ("LastEpochBlock", Hasher::Identity),
    ("LastUpdate", Hasher::Identity),
    ("MechanismCountCurrent", Hasher::Twox64Concat),
    ("MechanismEmissionSplit", Hasher::Twox64Concat),
    ("NetworksAdded", Hasher::Identity),
    ("PendingEpochAt", Hasher::Identity),
    ("RevealPeriodEpochs", Hasher::Twox64Concat),
    ("SubnetEpochIndex", Hasher::Identity),
    ("Tempo", Hasher::Identity),
    ("WeightsSetRateLimit", Hasher::Identity),
];

static PREFIXES: LazyLock<Vec<(Vec<u8>, Hasher)>> =
    LazyLock::new(|| SUBNET_MAPS.iter().map(|(name, hasher)| (prefix(name), *hasher)).collect());

/// For each address, the time of its last read and its recent keys, newest first.
#[derive(Default)]
pub(super) struct Forecast(BTreeMap<IpAddr, (Instant, VecDeque<String>)>);

impl Forecast {
    /// Records that a client has read a storage key, so that it can be prefetched next time unless its value is too
    /// large.
    pub(super) fn record(&mut self, address: IpAddr, key: &str, value_bytes: usize, now: Instant) {
        let (_, mut keys) = self.0.remove(&address).unwrap_or((now, VecDeque::new()));
        keys.retain(|known| known != key);
        if value_bytes <= VALUE_BYTES_MAX {
            keys.truncate(KEYS_MAX - 1);
            keys.push_front(key.to_owned());
        }
        if self.0.len() >= ADDRESSES_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, (at, _))| *at)
        {
            self.0.remove(&oldest);
        }
        self.0.insert(address, (now, keys));
    }

    pub(super) fn forget(&mut self, address: IpAddr) {
        self.0.remove(&address);
    }

    /// Returns the keys that the client may read after `key`, most likely first.
    pub(super) fn after(&self, address: IpAddr, key: &str) -> Vec<String> {
        let mut keys = netuid_of(key).map_or_default(subnet_keys);
        keys.extend(self.0.get(&address).into_iter().flat_map(|(_, keys)| keys).cloned());
        keys
    }
}

fn prefix(map: &str) -> Vec<u8> {
    [twox_128(b"SubtensorModule"), twox_128(map.as_bytes())].concat()
}

fn subnet_keys(netuid: [u8; 2]) -> Vec<String> {
    let key = |(prefix, hasher): &(Vec<u8>, Hasher)| match hasher {
        Hasher::Identity => hex::encode_prefixed([&prefix[..], &netuid].concat()),
        Hasher::Twox64Concat => hex::encode_prefixed([&prefix[..], &twox_64(&netuid), &netuid].concat()),
    };
    PREFIXES.iter().map(key).collect()
}

/// Extracts the encoded netuid from a key in one of `SUBNET_MAPS`, or in `Uids`, which is read first when setting
/// weights.
fn netuid_of(key: &str) -> Option<[u8; 2]> {
    let key = hex::decode(key).ok()?;
    if let Some(netuid_and_hotkey) = key.strip_prefix(&prefix("Uids")[..]) {
        return netuid_and_hotkey.first_chunk().copied();
    }
    PREFIXES.iter().find_map(|(prefix, _)| key.strip_prefix(&prefix[..])?.last_chunk().copied())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_small_values_of_the_same_address_follow() {
        let (mut forecast, now) = (Forecast::default(), Instant::now());
        let (own, other) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        for number in (0..40).chain([20]) {
            forecast.record(own, &number.to_string(), 10, now);
        }
        forecast.record(own, "39", VALUE_BYTES_MAX + 1, now);
        let keys = forecast.after(own, "0x00");
        assert_eq!((keys.len(), &keys[..2]), (31, &["20".to_owned(), "38".to_owned()][..]));
        assert!(forecast.after(other, "0x00").is_empty());
    }
}
