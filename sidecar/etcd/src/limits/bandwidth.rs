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

/// Rate of writes, in bytes per second. Every member writes these bytes to its disk, and keeps them in its history.
const WRITE_RATE: u64 = 2 * 1024 * 1024;

/// Rate of reads and watch events, in bytes per second. A job of a mebibyte reaches 256 miners in 8 seconds.
const READ_RATE: u64 = 32 * 1024 * 1024;

/// A caller waits while its debt is larger.
const BURST_BYTES: u64 = 64 * 1024;

/// Minimum size that a write counts for, because of its signature and its flush.
const WRITE_BYTES_MIN: u32 = 2 * 1024;

/// Size that an operation of a transaction counts for, in addition to its keys and values.
pub(crate) const STEP_BYTES: u64 = 128;

/// Size of the writes that are in the log at the same time, and not applied yet. A write of a member waits at most for these.
/// A larger write goes to the log alone.
const OPEN_WRITE_BYTES: u32 = 64 * 1024;

/// Maximum wait of a request. After 3 seconds, the sidecar of a client sends its request to the next member.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Shortest and longest sleep before a wait is recalculated. A caller's share of the rate grows when other callers have
/// paid off their debts.
const STEP_MIN: Duration = Duration::from_millis(1);
const STEP_MAX: Duration = Duration::from_millis(250);

/// The caller would have to wait for too long.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Busy;

/// What all clients outside the group share on one member.
#[derive(Debug)]
pub(crate) struct Shares {
    pub(crate) writes: Bandwidth,
    pub(crate) reads: Bandwidth,
    open_writes: Semaphore,
    /// One scan of these clients at a time enters the queue in which the scans of members wait.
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

/// A rate in bytes per second.
#[derive(Debug)]
pub(crate) struct Bandwidth {
    rate: u64,
    debts: Mutex<Debts>,
}

#[derive(Debug)]
struct Debts {
    /// Time of the last payment.
    paid_at: Instant,
    bytes: BTreeMap<Arc<str>, u64>,
}

impl Debts {
    /// Divides the bytes that the rate has allowed since the last payment equally between all callers with a debt.
    fn pay(&mut self, rate: u64) {
        let elapsed = self.paid_at.elapsed();
        // Smaller parts would be rounded to nothing.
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

    /// Adds to the debt of a caller.
    pub(crate) fn spend(&self, caller: &Arc<str>, bytes: u64) {
        let mut debts = self.debts.lock();
        debts.pay(self.rate);
        *debts.bytes.entry(caller.clone()).or_default() += bytes;
    }

    /// Waits until a caller may continue.
    pub(crate) async fn wait(&self, caller: &str) {
        while let Some(delay) = self.delay(caller) {
            sleep(delay.clamp(STEP_MIN, STEP_MAX)).await;
        }
    }

    /// Like [`Self::wait`], for a request that can be refused.
    pub(crate) async fn wait_briefly(&self, caller: &str) -> Result<(), Busy> {
        match self.delay(caller) {
            None => Ok(()),
            Some(delay) if delay > WAIT_TIMEOUT => Err(Busy),
            Some(_) => timeout_at(Instant::now() + WAIT_TIMEOUT, self.wait(caller)).await.map_err(|_| Busy),
        }
    }

    /// Time until a caller may continue, if the number of callers with a debt stays the same.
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
