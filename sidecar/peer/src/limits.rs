//! Per-client rate limits, checked before any expensive work.
//!
//! The limits are token buckets that use the generic cell rate algorithm (GCRA): one timestamp per key, and no timer.
//! The caller passes in the time, so tests can reproduce every decision. The number of buckets is limited. When a table
//! is full, existing keys keep their buckets and all new keys share one bucket. An attacker with a million addresses
//! therefore slows down other new clients, but not known clients. (`governor` uses the same algorithm, but does not
//! reveal whether a key is known.)
//!
//! Connections are throttled for an address that sends only garbage: after [`GARBAGE_BURST`] rejected requests, it may
//! open one new connection per [`GARBAGE_INTERVAL`]. Private addresses and the addresses of verified senders are
//! exempt, because many clients can share them.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use sidecar_util::Hotkey;

use crate::handshake::UnixTime;
use crate::handshake::auth_error::AuthError;
use crate::sync::Mutex;

/// A request rate with a burst.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// Time to refill the token for one request, in nanoseconds.
    cost: u64,
    /// Burst allowance, in nanoseconds: a request is accepted if its bucket would be full again within this time.
    credit: u64,
}

impl Rate {
    /// Creates a rate from the average number of requests per second and the burst size. Zero is treated as one.
    pub const fn new(per_second: u32, burst: u32) -> Self {
        Self::every(Duration::from_nanos(1_000_000_000 / if per_second == 0 { 1 } else { per_second as u64 }), burst)
    }

    /// Creates a rate from the average interval between requests and the burst size.
    pub const fn every(time: Duration, burst: u32) -> Self {
        // A `u64` of nanoseconds holds almost 600 years.
        let cost = time.as_secs().saturating_mul(1_000_000_000).saturating_add(time.subsec_nanos() as u64);
        Self { cost, credit: cost.saturating_mul((burst as u64).saturating_sub(1)) }
    }
}

/// Configuration of [`Limits`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitPolicy {
    /// Rate limit for requests from one IP address. For IPv6, all addresses of a /64 network count as one.
    pub per_ip: Rate,
    /// Rate limit for requests from one address that name the same hotkey as their sender, applied before the signature
    /// is verified. Unverified requests do not count against [`Self::per_hotkey`], because anyone could then use up
    /// another hotkey's limit.
    pub per_claim: Rate,
    /// Rate limit for the verified requests of one hotkey, from all addresses together.
    pub per_hotkey: Rate,
    /// Rate limit for symmetric key exchanges by one hotkey. Each exchange needs an expensive RSA operation.
    pub exchanges: Rate,
    /// Shared rate limit for all requests that need no signature.
    pub unsigned: Rate,
    /// Rate limit for connections with a rejected or incomplete request ("garbage"), for each public address that has
    /// not recently sent a verified request.
    pub garbage: Rate,
    /// Shared rate limit for all new clients while a table of buckets is full.
    pub overflow: Rate,
    /// Maximum number of buckets in each table.
    pub keys_max: usize,
}

/// Number of rejected requests before an address's connections are throttled. A new peer with a wrong clock or key must
/// still be able to read the error, even if its library retries and sends several requests at once.
pub const GARBAGE_BURST: u32 = 10;

/// Interval between connections from a throttled address. It is shorter than a block, so a peer that calls once per
/// block always gets a response.
pub const GARBAGE_INTERVAL: Duration = Duration::from_secs(5);

impl Default for LimitPolicy {
    fn default() -> Self {
        Self {
            per_ip: Rate::new(500, 2000),
            per_claim: Rate::new(200, 1000),
            per_hotkey: Rate::new(200, 1000),
            exchanges: Rate::new(1, 20),
            unsigned: Rate::new(50, 200),
            garbage: Rate::every(GARBAGE_INTERVAL, GARBAGE_BURST),
            overflow: Rate::new(200, 400),
            // A full table needs about 3 MB.
            keys_max: 32 * 1024,
        }
    }
}

/// How long an address is exempt from connection throttling: each verified request adds one hour, up to a day.
const KNOWN: Rate = Rate::every(Duration::from_hours(1), 24);

/// Rate limits of a receiver.
#[derive(Debug)]
pub struct Limits {
    policy: LimitPolicy,
    ips: Buckets<IpAddr>,
    claims: Buckets<(IpAddr, Hotkey)>,
    hotkeys: Buckets<Hotkey>,
    exchanges: Buckets<Hotkey>,
    unsigned: Buckets<()>,
    garbage: Buckets<IpAddr>,
    /// Tracks which addresses have recently sent verified requests, and are therefore exempt from connection
    /// throttling.
    known: Buckets<IpAddr>,
}

impl Limits {
    /// Creates the rate limiters. Every client starts with its full burst allowance.
    pub fn new(policy: LimitPolicy) -> Self {
        let LimitPolicy { overflow, keys_max, .. } = policy;
        Self {
            policy,
            ips: Buckets::new(policy.per_ip, overflow, keys_max),
            claims: Buckets::new(policy.per_claim, overflow, keys_max),
            hotkeys: Buckets::new(policy.per_hotkey, overflow, keys_max),
            exchanges: Buckets::new(policy.exchanges, policy.exchanges, keys_max),
            unsigned: Buckets::new(policy.unsigned, policy.unsigned, 1),
            garbage: Buckets::new(policy.garbage, overflow, keys_max),
            known: Buckets::new(KNOWN, KNOWN, keys_max),
        }
    }

    /// Counts one request from an address.
    ///
    /// # Errors
    /// [`AuthError::RateLimited`]
    pub fn ask_ip(&self, ip: IpAddr, now: UnixTime) -> Result<(), AuthError> {
        self.ips.take(network(ip), now).map_err(rate_limited)
    }

    /// Counts one request from an address that names a registered hotkey as its sender.
    ///
    /// # Errors
    /// [`AuthError::RateLimited`]
    pub fn ask_claim(&self, ip: IpAddr, hotkey: Hotkey, now: UnixTime) -> Result<(), AuthError> {
        self.claims.take((network(ip), hotkey), now).map_err(rate_limited)
    }

    /// Counts one verified request of a hotkey.
    ///
    /// # Errors
    /// [`AuthError::RateLimited`]
    pub fn ask_hotkey(&self, hotkey: Hotkey, now: UnixTime) -> Result<(), AuthError> {
        self.hotkeys.take(hotkey, now).map_err(rate_limited)
    }

    /// Counts one exchange of a symmetric key.
    ///
    /// # Errors
    /// [`AuthError::RateLimited`]
    pub fn ask_exchange(&self, hotkey: Hotkey, now: UnixTime) -> Result<(), AuthError> {
        self.exchanges.take(hotkey, now).map_err(rate_limited)
    }

    /// Counts one request that needs no signature.
    ///
    /// # Errors
    /// [`AuthError::RateLimited`]
    pub fn ask_unsigned(&self, now: UnixTime) -> Result<(), AuthError> {
        self.unsigned.take((), now).map_err(rate_limited)
    }

    /// Returns whether an address may open a connection. An address that has sent only rejected or incomplete requests
    /// is limited to the rate [`LimitPolicy::garbage`].
    pub fn may_connect(&self, ip: IpAddr, now: UnixTime) -> bool {
        self.garbage.debt(&network(ip), now) <= self.policy.garbage.credit || self.is_known(ip, now)
    }

    /// Counts a rejected or incomplete request against an address. Returns `false`, and counts nothing, if the address
    /// is private or has recently sent a verified request.
    pub fn count_garbage(&self, ip: IpAddr, now: UnixTime) -> bool {
        let counts = !self.is_known(ip, now);
        if counts {
            // The result matters for the next connection only.
            let _ = self.garbage.take(network(ip), now);
        }
        counts
    }

    /// Records that an address has sent a verified request.
    pub fn count_verified(&self, ip: IpAddr, now: UnixTime) {
        // An error means that the address is known for the maximum time.
        let _ = self.known.take(network(ip), now);
    }

    /// Returns whether an address has recently sent a verified request, or is private. Private addresses belong to load
    /// balancers and Kubernetes nodes, which can hide all clients behind one address.
    fn is_known(&self, ip: IpAddr, now: UnixTime) -> bool {
        let network = network(ip);
        let is_private = match network {
            IpAddr::V4(ip) => ip.is_private(),
            IpAddr::V6(ip) => ip.is_unique_local(),
        };
        is_private || self.known.debt(&network, now) > 0
    }
}

fn rate_limited(retry_after: Duration) -> AuthError {
    AuthError::RateLimited { retry_after }
}

/// Returns the address under which a client is rate limited: its IPv4 address, or its IPv6 /64 network.
pub fn network(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => ip,
        IpAddr::V6(ip) => match ip.to_ipv4_mapped() {
            Some(mapped) => mapped.into(),
            None => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
        },
    }
}

/// A table of token buckets, one for each key (such as an address or hotkey), with a maximum number of buckets.
#[derive(Debug)]
pub struct Buckets<K> {
    rate: Rate,
    overflow: Rate,
    keys_max: usize,
    state: Mutex<Table<K>>,
}

#[derive(Debug)]
struct Table<K> {
    /// Time at which each bucket is full again, in nanoseconds since 1970.
    full_at: HashMap<K, u64>,
    /// Time at which the overflow bucket is full again, in nanoseconds since 1970. New keys share this bucket while the
    /// table has no room.
    overflow_full_at: u64,
    /// Time at which refilled buckets were last removed from the table, in nanoseconds since 1970.
    last_sweep: u64,
}

/// Minimum interval between two scans of a full table for refilled buckets to remove, in nanoseconds. A scan checks
/// every key.
const SWEEP_INTERVAL: u64 = 1_000_000_000;

impl<K: Eq + Hash> Buckets<K> {
    /// Creates a table of at most `keys_max` buckets with the limit `rate`. All other keys share the `overflow` bucket.
    pub fn new(rate: Rate, overflow: Rate, keys_max: usize) -> Self {
        let table = Table { full_at: HashMap::new(), overflow_full_at: 0, last_sweep: 0 };
        Self { rate, overflow, keys_max, state: Mutex::new(table) }
    }

    /// Takes one token from the bucket of a key.
    ///
    /// # Errors
    /// The time until the next token is available.
    pub fn take(&self, key: K, now: UnixTime) -> Result<(), Duration> {
        let now = now.nanos();
        let mut table = self.state.lock();
        let full = table.full_at.len() >= self.keys_max;
        if full && !table.full_at.contains_key(&key) {
            // `abs_diff`, because the clock may have been set back.
            if now.abs_diff(table.last_sweep) >= SWEEP_INTERVAL {
                table.last_sweep = now;
                // A full bucket is equivalent to a new one.
                table.full_at.retain(|_, full_at| *full_at > now);
            }
            if table.full_at.len() >= self.keys_max {
                return take(&mut table.overflow_full_at, self.overflow, now);
            }
        }
        take(table.full_at.entry(key).or_insert(0), self.rate, now)
    }

    /// Puts an unused token back into the bucket of `key`.
    pub fn give_back(&self, key: &K) {
        let mut table = self.state.lock();
        let full_at = match table.full_at.get_mut(key) {
            Some(full_at) => full_at,
            None => &mut table.overflow_full_at,
        };
        *full_at = full_at.saturating_sub(self.rate.cost);
    }

    /// Time in nanoseconds until the bucket of a key is full again. Keys without a bucket have a full one.
    fn debt(&self, key: &K, now: UnixTime) -> u64 {
        self.state.lock().full_at.get_mut(key).map_or(0, |full_at| debt(full_at, self.rate, now.nanos()))
    }

    /// Number of buckets.
    pub fn len(&self) -> usize {
        self.state.lock().full_at.len()
    }

    /// Whether the table has no buckets.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

fn debt(full_at: &mut u64, rate: Rate, now: u64) -> u64 {
    // If the clock was set back, `full_at` can be later than that of an empty bucket. The bucket then counts as empty.
    *full_at = (*full_at).min(now.saturating_add(rate.credit).saturating_add(rate.cost));
    full_at.saturating_sub(now)
}

fn take(full_at: &mut u64, rate: Rate, now: u64) -> Result<(), Duration> {
    let ahead = debt(full_at, rate, now);
    if let Some(wait) = ahead.checked_sub(rate.credit).filter(|wait| *wait > 0) {
        return Err(Duration::from_nanos(wait));
    }
    *full_at = now.saturating_add(ahead).saturating_add(rate.cost);
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(millis: u64) -> UnixTime {
        UnixTime::from_millis(1_764_000_000_000 + millis)
    }

    /// Returns the number of requests that are accepted.
    fn accepted(buckets: &Buckets<u32>, key: u32, requests: usize, now: UnixTime) -> usize {
        (0..requests).filter(|_| buckets.take(key, now).is_ok()).count()
    }

    #[test]
    fn burst_is_accepted_at_once_and_the_rest_at_the_rate() {
        let buckets = Buckets::new(Rate::new(10, 5), Rate::new(1, 1), 8);
        assert_eq!(accepted(&buckets, 1, 20, at(0)), 5);
        assert_eq!(buckets.take(1, at(0)), Err(Duration::from_millis(100)));
        assert_eq!(accepted(&buckets, 1, 20, at(99)), 0);
        assert_eq!(accepted(&buckets, 1, 20, at(100)), 1);
        assert_eq!(accepted(&buckets, 1, 20, at(10_000)), 5, "a pause saves up one burst at most");
        assert_eq!(accepted(&buckets, 2, 20, at(10_000)), 5, "each key has its own bucket");
    }

    #[test]
    fn returned_token_can_be_used_again() {
        let buckets = Buckets::new(Rate::every(Duration::from_mins(5), 3), Rate::new(1, 1), 8);
        for _ in 0..10 {
            assert_eq!(accepted(&buckets, 1, 1, at(0)), 1);
            buckets.give_back(&1);
        }
        assert_eq!(accepted(&buckets, 1, 9, at(0)), 3);
        buckets.give_back(&1);
        assert_eq!(accepted(&buckets, 1, 9, at(0)), 1);
    }

    #[test]
    fn known_keys_keep_their_buckets_in_a_full_table() {
        let buckets = Buckets::new(Rate::new(10, 5), Rate::new(10, 2), 4);
        for key in 0..4 {
            assert_eq!(accepted(&buckets, key, 5, at(0)), 5);
        }
        let new_keys: usize = (100..200).map(|key| accepted(&buckets, key, 1, at(0))).sum();
        assert_eq!((new_keys, buckets.len()), (2, 4));
        assert_eq!(accepted(&buckets, 3, 9, at(100)), 1, "new keys do not affect a known one");
        // All buckets are full again, so the table drops them.
        assert_eq!(accepted(&buckets, 500, 9, at(5_000)), 5);
        assert_eq!(buckets.len(), 1);
    }

    #[test]
    fn clock_that_is_set_back_locks_out_no_client() {
        let buckets = Buckets::new(Rate::new(10, 5), Rate::new(1, 1), 8);
        assert_eq!(accepted(&buckets, 1, 20, at(1_000_000)), 5);
        assert_eq!(accepted(&buckets, 1, 20, at(0)), 0);
        assert_eq!(accepted(&buckets, 1, 20, at(100)), 1);
        assert_eq!(accepted(&buckets, 1, 20, at(10_000)), 5);
    }

    #[test]
    fn addresses_of_one_host_share_a_bucket() {
        let check = |one: &str, other: &str, same: bool| {
            assert_eq!(network(one.parse().unwrap()) == network(other.parse().unwrap()), same, "{one} {other}");
        };
        check("2606:4700::1", "2606:4700::2", true);
        check("2606:4700:0:1::1", "2606:4700::1", false);
        check("::ffff:1.2.3.4", "1.2.3.4", true);
        check("1.2.3.4", "1.2.3.5", false);
    }

    #[test]
    fn unverified_requests_do_not_use_up_the_limit_of_a_hotkey() {
        let limits = Limits::new(LimitPolicy { per_claim: Rate::new(1, 2), ..LimitPolicy::default() });
        let hotkey: Hotkey = [1; 32].into();
        let (attacker, honest) = ("1.1.1.1".parse().unwrap(), "2.2.2.2".parse().unwrap());
        let accepted = (0..100).filter(|_| limits.ask_claim(attacker, hotkey, at(0)).is_ok()).count();
        assert_eq!(accepted, 2);
        limits.ask_claim(honest, hotkey, at(0)).unwrap();
        limits.ask_hotkey(hotkey, at(0)).unwrap();
    }

    #[test]
    fn only_addresses_that_send_nothing_but_garbage_lose_their_connections() {
        let limits = Limits::new(LimitPolicy { garbage: Rate::new(1, 3), ..LimitPolicy::default() });
        let [attacker, neighbor, shared, balancer] =
            ["2606:4700::1", "2606:4700::2", "1.1.1.1", "10.0.0.1"].map(|ip| ip.parse().unwrap());
        limits.count_verified(shared, at(0));
        for ip in [attacker, shared, balancer] {
            assert!(limits.may_connect(ip, at(0)));
            for _ in 0..100 {
                limits.count_garbage(ip, at(0));
            }
        }
        let connecting = |now| [attacker, neighbor, shared, balancer].map(|ip| limits.may_connect(ip, now));
        assert_eq!(connecting(at(0)), [false, false, true, true]);
        assert_eq!(connecting(at(1000)), [true; 4], "the next connection can be a good one");
        limits.count_garbage(attacker, at(1000));
        assert!(!limits.may_connect(attacker, at(1000)));
        limits.count_verified(attacker, at(1000));
        assert!(limits.may_connect(attacker, at(1000)));
    }

    #[test]
    fn new_peer_with_a_mistake_gets_responses_to_its_retries_and_then_once_per_block() {
        let (limits, peer) = (Limits::new(LimitPolicy::default()), "1.1.1.1".parse().unwrap());
        let retries = [0; 10];
        let blocks = (1..100).map(|block| block * 12_000);
        for millis in retries.into_iter().chain(blocks) {
            assert!(limits.may_connect(peer, at(millis)), "reset after {millis} ms");
            limits.count_garbage(peer, at(millis));
        }
    }

    proptest! {
        #[test]
        fn accepted_requests_never_exceed_rate_and_burst(
            per_second in 1..2000_u32,
            burst in 1..50_u32,
            waits in prop::collection::vec(0..50_u64, 1..200),
        ) {
            let buckets = Buckets::new(Rate::new(per_second, burst), Rate::new(1, 1), 1);
            let (mut millis, mut total) = (0, 0_u64);
            for wait in waits {
                millis += wait;
                total += accepted(&buckets, 1, 3, at(millis)) as u64;
                // One nanosecond of rounding for each token.
                let allowed = u64::from(burst) + (millis * u64::from(per_second)).div_ceil(1000) + total / 1_000_000 + 1;
                prop_assert!(total <= allowed, "{total} of {allowed}");
            }
        }

        #[test]
        fn table_never_exceeds_its_maximum_size(keys in prop::collection::vec((any::<u32>(), 0..10_000_u64), 1..300)) {
            let buckets = Buckets::new(Rate::new(1, 1), Rate::new(1, 1), 16);
            for (key, millis) in keys {
                let _ = buckets.take(key, at(millis));
                prop_assert!(buckets.len() <= 16);
            }
        }
    }
}
