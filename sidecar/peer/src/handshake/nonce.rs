//! Request nonces, which ensure that each request is accepted only once.
//!
//! Every nonce contains the time of its request. The receiver rejects times outside a window around its own clock. A
//! nonce is stored until its own time has left this window, so a sender whose clock is ahead cannot use a nonce twice.
//! The store has one bucket for each second of nonce time. The same nonce therefore always belongs to the same bucket,
//! and a bucket is dropped as a whole when all its nonces have expired.
//!
//! # Invariants
//! - An accepted nonce is never accepted again, even if the clock is set back: the store rejects all times of dropped
//!   buckets.
//! - The store rejects nonces from before its own start, because an earlier process may have accepted them.
//! - Only [`NonceStore::remember`] stores nonces, after its caller has verified the signature. Unknown clients cannot
//!   fill the store.
//! - If a hotkey or the whole store has reached its limit, new requests are rejected. No nonce is dropped early.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use rand::Rng;
use sha2::{Digest, Sha256};
use sidecar_util::Hotkey;

use super::UnixTime;
use crate::sync::Mutex;

/// Maximum difference between the time of a Fiber nonce and the receiver's clock, as in Fiber's `NONCE_WINDOW_NS`.
pub const FIBER_WINDOW: Duration = Duration::from_mins(2);

/// The accepted time window of Fiber nonces: [`FIBER_WINDOW`] into both the past and the future.
pub(crate) const FIBER: Window = Window { past: FIBER_WINDOW, future: FIBER_WINDOW };

/// Accepted difference between the time of a nonce and the receiver's clock. Both limits are inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// Maximum age of a nonce.
    pub past: Duration,
    /// Maximum time by which the sender's clock may be ahead.
    pub future: Duration,
}

/// Maximum length of a nonce. Fiber's nonces have 30 characters.
pub const NONCE_BYTES_MAX: usize = 128;

/// Length of the random part of a Fiber nonce.
const SUFFIX_LEN: usize = 10;

/// Creates a nonce in Fiber's format: nanoseconds, an underscore, and ten letters or digits.
pub fn fiber_nonce(now: UnixTime, random: &mut impl Rng) -> String {
    const ALPHABET: &[u8; 62] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let mut nonce = format!("{}_", now.nanos());
    while nonce.len() < now.nanos().to_string().len() + 1 + SUFFIX_LEN {
        // Six random bits have 64 values for 62 characters. The other two values are skipped, so all characters are
        // equally likely.
        let index = random.next_u32() as usize & 63;
        if let Some(letter) = ALPHABET.get(index) {
            nonce.push(char::from(*letter));
        }
    }
    nonce
}

/// Reads the time in a Fiber nonce like Fiber's server: an integer up to the first underscore.
pub fn fiber_nonce_time(nonce: &str) -> Option<UnixTime> {
    let number = nonce.split('_').next().unwrap_or_default();
    let digits = number.strip_prefix('+').unwrap_or(number);
    let is_integer = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    // A number of more than 64 bits is centuries outside the window.
    is_integer.then(|| digits.parse().ok()).flatten().map(UnixTime::from_nanos)
}

/// Maximum number of stored nonces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NonceLimits {
    /// Limit for each hotkey.
    pub per_hotkey: usize,
    /// Limit for all hotkeys together.
    pub total: usize,
}

impl Default for NonceLimits {
    fn default() -> Self {
        // Enough for 500 requests per second of one hotkey and 8,000 in total during a whole window. Each nonce needs
        // about 35 bytes.
        Self { per_hotkey: 1 << 16, total: 1 << 20 }
    }
}

/// Reason for rejecting a nonce.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NonceProblem {
    #[error("the nonce does not start with a time in nanoseconds: use the format `{{time}}_{{random}}`")]
    Malformed,
    #[error("the nonce is longer than {NONCE_BYTES_MAX} bytes: use a shorter one")]
    TooLong,
    #[error("the time of the nonce differs too much from this receiver's clock: correct your clock and sign again")]
    OutsideWindow,
    #[error("the nonce was created before this receiver started: sign again")]
    BeforeStart,
    #[error("the nonce was already used: create a new one for every request")]
    Used,
    #[error("too many requests within the time window of nonces: send requests more slowly")]
    Full,
}

/// Store of the accepted nonces.
#[derive(Debug)]
pub struct NonceStore {
    window: Window,
    limits: NonceLimits,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Earliest acceptable nonce time: the start of the store, or the end of the last dropped bucket.
    floor: UnixTime,
    /// Accepted nonces, grouped by the second of their timestamp.
    buckets: BTreeMap<u64, Bucket>,
    /// Number of nonces of each hotkey in all buckets.
    counts: HashMap<Hotkey, usize>,
    /// Number of nonces in all buckets.
    total: usize,
}

#[derive(Debug, Default)]
struct Bucket {
    /// First half of the SHA-256 of each hotkey and nonce. Finding a collision takes 2^64 attempts, and only harms the
    /// sender that caused it.
    digests: HashSet<[u8; 16]>,
    /// Number of nonces of each hotkey in this bucket.
    counts: HashMap<Hotkey, usize>,
}

impl NonceStore {
    /// Creates an empty store. It accepts times within the window, but none before `started`.
    pub fn new(window: Window, limits: NonceLimits, started: UnixTime) -> Self {
        let state = State { floor: started, buckets: BTreeMap::new(), counts: HashMap::new(), total: 0 };
        Self { window, limits, state: Mutex::new(state) }
    }

    /// Checks the time of a nonce. Callers use this before they verify the signature.
    ///
    /// # Errors
    /// The reason for rejecting the nonce.
    pub fn check_time(&self, time: UnixTime, now: UnixTime) -> Result<(), NonceProblem> {
        self.state.lock().check_time(self.window, time, now)
    }

    /// Accepts and stores a nonce. The caller must have verified the signature.
    ///
    /// # Errors
    /// The reason for rejecting the nonce.
    pub fn remember(&self, hotkey: &Hotkey, nonce: &str, time: UnixTime, now: UnixTime) -> Result<(), NonceProblem> {
        if nonce.len() > NONCE_BYTES_MAX {
            return Err(NonceProblem::TooLong);
        }
        let digest = digest(hotkey, nonce);
        let mut state = self.state.lock();
        state.drop_before(now.minus(self.window.past));
        state.check_time(self.window, time, now)?;
        if state.buckets.get(&time.secs()).is_some_and(|bucket| bucket.digests.contains(&digest)) {
            return Err(NonceProblem::Used);
        }
        let of_hotkey = state.counts.get(hotkey).copied().unwrap_or_default();
        if state.total >= self.limits.total || of_hotkey >= self.limits.per_hotkey {
            return Err(NonceProblem::Full);
        }
        let bucket = state.buckets.entry(time.secs()).or_default();
        bucket.digests.insert(digest);
        *bucket.counts.entry(*hotkey).or_default() += 1;
        *state.counts.entry(*hotkey).or_default() += 1;
        state.total += 1;
        Ok(())
    }

    /// Number of stored nonces.
    pub fn len(&self) -> usize {
        self.state.lock().total
    }

    /// Whether the store is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl State {
    fn check_time(&self, window: Window, time: UnixTime, now: UnixTime) -> Result<(), NonceProblem> {
        if time < now.minus(window.past) || time > now.plus(window.future) {
            return Err(NonceProblem::OutsideWindow);
        }
        if time < self.floor {
            return Err(NonceProblem::BeforeStart);
        }
        Ok(())
    }

    /// Drops the buckets that end before `moment`. From then on, their times are rejected.
    fn drop_before(&mut self, moment: UnixTime) {
        while let Some(bucket) = self.buckets.first_entry().filter(|bucket| *bucket.key() < moment.secs()) {
            let (second, bucket) = bucket.remove_entry();
            self.floor = self.floor.max(UnixTime::from_secs(second.saturating_add(1)));
            self.total -= bucket.digests.len();
            #[expect(clippy::iter_over_hash_type, reason = "sums do not depend on the order")]
            for (hotkey, count) in bucket.counts {
                if let Some(left) = self.counts.get_mut(&hotkey) {
                    *left -= count;
                    if *left == 0 {
                        self.counts.remove(&hotkey);
                    }
                }
            }
        }
    }
}

fn digest(hotkey: &Hotkey, nonce: &str) -> [u8; 16] {
    let full = Sha256::new().chain_update(hotkey.as_bytes()).chain_update(nonce).finalize();
    let mut half = [0; 16];
    half.copy_from_slice(&full[..16]);
    half
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    const LIMITS: NonceLimits = NonceLimits { per_hotkey: 4, total: 6 };

    fn at(secs: u64) -> UnixTime {
        UnixTime::from_secs(1_000_000 + secs)
    }

    fn hotkey(id: u8) -> Hotkey {
        [id; 32].into()
    }

    fn store() -> NonceStore {
        NonceStore::new(FIBER, LIMITS, at(0))
    }

    fn accept(store: &NonceStore, id: u8, nonce: &str, time: u64, now: u64) -> Result<(), NonceProblem> {
        store.remember(&hotkey(id), nonce, at(time), at(now))
    }

    #[test]
    fn nonces_have_the_format_of_fibers_clients() {
        let mut random = StdRng::seed_from_u64(1);
        let now = UnixTime::from_nanos(1_764_000_000_123_456_789);
        let nonce = fiber_nonce(now, &mut random);
        let (time, suffix) = nonce.split_once('_').unwrap();
        assert_eq!((time, suffix.len()), ("1764000000123456789", 10));
        assert!(suffix.bytes().all(|letter| letter.is_ascii_alphanumeric()));
        assert_eq!(fiber_nonce_time(&nonce), Some(now));
        assert_ne!(fiber_nonce(now, &mut random), nonce);
    }

    #[test]
    fn nonce_times_are_parsed_like_fibers_server() {
        let check = |nonce: &str, nanos: Option<u64>| assert_eq!(fiber_nonce_time(nonce).map(UnixTime::nanos), nanos);
        check("123_abc", Some(123));
        check("+123", Some(123));
        check("123_4_5_6", Some(123));
        check("123", Some(123));
        for bad in ["", "_", "abc_1", "12.5_a", "-5_a", "0x10", "++1", "99999999999999999999999_a"] {
            check(bad, None);
        }
    }

    #[test]
    fn window_is_120_seconds_in_both_directions() {
        for (time, now, accepted) in [(0, 119, true), (0, 120, true), (0, 121, false), (119, 0, true), (121, 0, false)]
        {
            let got = accept(&store(), 1, "a", time, now);
            assert_eq!(got.is_ok(), accepted, "{time} at {now}: {got:?}");
        }
    }

    #[test]
    fn fiber_5_3_1_nonce_from_the_future_is_accepted_only_once() {
        // Fiber drops a nonce 120 s after its arrival, but accepts times up to 120 s ahead. It would accept this one
        // again at second 121.
        let store = store();
        accept(&store, 1, "a", 119, 0).unwrap();
        for now in 0..239 {
            assert_eq!(accept(&store, 1, "a", 119, now), Err(NonceProblem::Used), "second {now}");
        }
        assert_eq!(accept(&store, 1, "a", 119, 240), Err(NonceProblem::OutsideWindow));
    }

    #[test]
    fn fiber_5_3_2_stored_nonces_expire_and_are_limited() {
        let store = store();
        for nonce in 0..4 {
            accept(&store, 1, &nonce.to_string(), 10, 10).unwrap();
        }
        assert_eq!(accept(&store, 1, "4", 10, 10), Err(NonceProblem::Full));
        accept(&store, 2, "0", 10, 10).unwrap();
        accept(&store, 2, "1", 10, 10).unwrap();
        assert_eq!(accept(&store, 3, "0", 10, 10), Err(NonceProblem::Full), "six in total");
        assert_eq!(accept(&store, 1, "0", 10, 10), Err(NonceProblem::Used), "a full store still knows its nonces");
        // All nonces have left the window, so the store drops them.
        accept(&store, 1, "5", 200, 200).unwrap();
        assert_eq!(store.len(), 1);
        assert_eq!(store.state.lock().counts.len(), 1);
    }

    #[test]
    fn checked_and_rejected_nonces_are_not_stored() {
        let store = store();
        for nonce in 0..1000 {
            store.check_time(at(1), at(1)).unwrap();
            accept(&store, 1, &nonce.to_string(), 500, 1).unwrap_err();
        }
        assert!(store.is_empty());
    }

    #[test]
    fn two_hotkeys_can_use_the_same_nonce() {
        let store = store();
        accept(&store, 1, "a", 1, 1).unwrap();
        accept(&store, 2, "a", 1, 1).unwrap();
        assert_eq!(accept(&store, 2, "a", 1, 1), Err(NonceProblem::Used));
    }

    #[test]
    fn clock_that_is_set_back_allows_no_nonce_twice() {
        let store = store();
        accept(&store, 1, "a", 10, 10).unwrap();
        accept(&store, 1, "b", 1000, 1000).unwrap();
        assert_eq!(accept(&store, 1, "a", 10, 10), Err(NonceProblem::BeforeStart));
        accept(&store, 1, "c", 1000, 990).unwrap();
    }

    #[test]
    fn nonces_from_before_the_start_are_rejected() {
        let store = NonceStore::new(FIBER, LIMITS, at(50));
        assert_eq!(accept(&store, 1, "a", 49, 51), Err(NonceProblem::BeforeStart));
        accept(&store, 1, "a", 50, 51).unwrap();
    }

    #[test]
    fn long_nonces_are_rejected() {
        let long = "1".repeat(NONCE_BYTES_MAX + 1);
        assert_eq!(accept(&store(), 1, &long, 1, 1), Err(NonceProblem::TooLong));
    }

    proptest! {
        #[test]
        fn no_nonce_is_accepted_twice(steps in prop::collection::vec((0..3_u8, 0..4_u8, 0..400_u64, 0..400_u64), 1..200)) {
            let store = NonceStore::new(FIBER, NonceLimits { per_hotkey: 8, total: 12 }, at(0));
            let mut accepted = std::collections::BTreeSet::new();
            for (id, nonce, time, now) in steps {
                if accept(&store, id, &nonce.to_string(), time, now).is_ok() {
                    prop_assert!(accepted.insert((id, nonce, time)));
                }
                prop_assert!(store.len() <= 12);
                let state = store.state.lock();
                prop_assert_eq!(state.counts.values().sum::<usize>(), state.total);
                prop_assert_eq!(state.buckets.values().map(|bucket| bucket.digests.len()).sum::<usize>(), state.total);
            }
        }

        #[test]
        fn parser_never_panics(text in ".*") {
            let _ = fiber_nonce_time(&text);
        }
    }
}
