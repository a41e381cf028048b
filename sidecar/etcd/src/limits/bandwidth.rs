//! Limits the bandwidth that all clients outside the group share. Members are exempt, and never wait here.
//!
//! A request is charged afterwards, as a debt of its caller, and the bandwidth is divided equally among the callers in
//! debt. A caller that stays below its share therefore never waits, however much the others send, and a single caller
//! can use the whole bandwidth.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};

/// Maximum combined write rate of all clients outside the group, in bytes per second. Every member writes these bytes
/// to its disk, and keeps them in its history.
const WRITE_RATE: u64 = 2 * 1024 * 1024;

/// Maximum combined rate of reads and watch events for all clients outside the group, in bytes per second. At this
/// rate, a 1 MiB job reaches 256 miners in 8 seconds.
const READ_RATE: u64 = 32 * 1024 * 1024;

/// Maximum debt that a caller can have without waiting, in bytes. Debt is traffic that the caller's share of the
/// bandwidth has not covered yet.
const BURST_BYTES: u64 = 64 * 1024;

/// Minimum number of bytes charged for a write, to cover the cost of its signature and its flush.
const WRITE_BYTES_MIN: u32 = 2 * 1024;

/// Number of bytes charged for each operation of a transaction, in addition to its keys and values.
pub(crate) const STEP_BYTES: u64 = 128;

/// Maximum total size of the outside clients' writes that are in progress but not applied yet, in bytes. This bounds
/// how much a member's own write has to wait for. A larger write goes to the log alone.
const OPEN_WRITE_BYTES: u32 = 64 * 1024;

/// Maximum time that a request waits for bandwidth. It is below the 3 seconds after which a client's sidecar sends the
/// request to the next member.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Minimum sleep before a caller's wait is recalculated.
const STEP_MIN: Duration = Duration::from_millis(1);
/// Maximum sleep before a caller's wait is recalculated. The wait can shrink, because a caller's share of the rate
/// grows when other callers stop using theirs.
const STEP_MAX: Duration = Duration::from_millis(250);

/// The error for a request that would have to wait too long for bandwidth.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Busy;

/// The bandwidth and concurrency limits that all clients outside the group share on one member.
#[derive(Debug)]
pub(crate) struct Shares {
    pub(crate) writes: Bandwidth,
    pub(crate) reads: Bandwidth,
    open_writes: Semaphore,
    /// Lets only one scan (a request that visits many keys) from outside the group join the member's scan queue at a
    /// time.
    pub(crate) scans: tokio::sync::Mutex<()>,
}

impl Default for Shares {
    fn default() -> Self {
        Self {
            writes: Bandwidth::new(WRITE_RATE),
            reads: Bandwidth::new(READ_RATE),
            open_writes: Semaphore::new(OPEN_WRITE_BYTES as usize),
            scans: tokio::sync::Mutex::default(),
        }
    }
}

impl Shares {
    /// Waits until a write may go to the log. Keep the permit until the write is applied.
    pub(crate) async fn start_write(&self, caller: &Arc<str>, bytes: usize) -> Result<SemaphorePermit<'_>, Busy> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).max(WRITE_BYTES_MIN);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        self.writes.wait_briefly(caller).await?;
        self.writes.spend(caller, bytes.into());
        let permit = timeout_at(deadline, self.open_writes.acquire_many(bytes.min(OPEN_WRITE_BYTES))).await;
        permit.ok().and_then(Result::ok).ok_or(Busy)
    }
}

/// A rate limit in bytes per second, which is divided equally among the callers that use it.
#[derive(Debug)]
pub(crate) struct Bandwidth {
    rate: u64,
    debts: Mutex<Debts>,
}

#[derive(Debug)]
struct Debts {
    /// Time at which the callers' debts were last reduced.
    paid_at: Instant,
    bytes: BTreeMap<Arc<str>, u64>,
}

impl Debts {
    /// Reduces the callers' debts. The bytes that `rate` has allowed since the last reduction are divided equally among
    /// all callers with a debt.
    fn pay(&mut self, rate: u64) {
        let elapsed = self.paid_at.elapsed();
        // Over a shorter time, each caller's share could be rounded down to zero.
        if elapsed >= STEP_MIN {
            let part = u128::from(rate) * elapsed.as_micros() / 1_000_000 / self.bytes.len().max(1) as u128;
            self.bytes.retain(|_, debt| {
                *debt = debt.saturating_sub(u64::try_from(part).unwrap_or(u64::MAX));
                *debt > 0
            });
            self.paid_at += elapsed;
        }
    }
}

impl Bandwidth {
    fn new(rate: u64) -> Self {
        Self { rate, debts: Mutex::new(Debts { paid_at: Instant::now(), bytes: BTreeMap::new() }) }
    }

    /// Charges a caller for `bytes` of traffic. This debt delays the caller's later requests.
    pub(crate) fn spend(&self, caller: &Arc<str>, bytes: u64) {
        let mut debts = self.debts.lock();
        debts.pay(self.rate);
        *debts.bytes.entry(caller.clone()).or_default() += bytes;
    }

    /// Waits until a caller's share of the bandwidth has covered its earlier traffic, apart from the burst allowance.
    pub(crate) async fn wait(&self, caller: &str) {
        while let Some(delay) = self.delay(caller) {
            sleep(delay.clamp(STEP_MIN, STEP_MAX)).await;
        }
    }

    /// Like [`Self::wait`], but fails with `Busy` instead of waiting longer than `WAIT_TIMEOUT`.
    pub(crate) async fn wait_briefly(&self, caller: &str) -> Result<(), Busy> {
        match self.delay(caller) {
            None => Ok(()),
            Some(delay) if delay > WAIT_TIMEOUT => Err(Busy),
            Some(_) => timeout_at(Instant::now() + WAIT_TIMEOUT, self.wait(caller)).await.map_err(|_| Busy),
        }
    }

    /// Returns how long a caller that has exceeded its bandwidth must wait. The rate is shared between all such
    /// callers, so this assumes that their number stays the same.
    fn delay(&self, caller: &str) -> Option<Duration> {
        let mut debts = self.debts.lock();
        debts.pay(self.rate);
        let excess = debts.bytes.get(caller)?.checked_sub(BURST_BYTES)?;
        Some(Duration::from_micros(excess.saturating_mul(debts.bytes.len() as u64 * 1_000_000) / self.rate))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_share_the_rate_and_a_modest_one_never_waits() {
        const SECONDS: u64 = 100;
        for callers in [1, 64] {
            let (bandwidth, end) = (Bandwidth::new(WRITE_RATE), Instant::now() + Duration::from_secs(SECONDS));
            let greedy = async |number: u64| {
                let (caller, bytes, mut sum) = (number.to_string().into(), 10_000 + 1000 * number, 0);
                while Instant::now() < end {
                    bandwidth.spend(&caller, bytes);
                    sum += bytes;
                    bandwidth.wait(&caller).await;
                }
                sum
            };
            let modest = async {
                while Instant::now() < end {
                    assert_eq!(bandwidth.wait_briefly("modest").now_or_never(), Some(Ok(())));
                    bandwidth.spend(&"modest".into(), 10_000);
                    sleep(Duration::from_secs(1)).await;
                }
            };
            let (sums, ()) = tokio::join!(join_all((0..callers).map(&greedy)), modest);
            let part = WRITE_RATE * SECONDS / callers;
            assert!(sums.iter().all(|sum| sum.abs_diff(part) < part / 10), "{part}: {sums:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn write_is_refused_if_its_turn_is_too_late() {
        let (shares, [one, other, last]) = (Shares::default(), ["a", "b", "c"].map(Arc::from));
        let open = shares.start_write(&one, 1024 * 1024).await.unwrap();
        assert_eq!(shares.start_write(&other, 1).await.err(), Some(Busy), "the first write is not applied yet");
        drop(open);
        assert!(shares.start_write(&other, 1).await.is_ok());
        shares.writes.spend(&last, 3 * WRITE_RATE);
        assert_eq!(shares.start_write(&last, 1).await.err(), Some(Busy));
    }
}
