//! Measures lease time in a way that is safe against process pauses and wall clock jumps.
//!
//! `Instant` stands still while the host sleeps, the wall clock can jump, and a paused virtual machine only notices the
//! pause when its wall clock is corrected. A [`Moment`] therefore contains both the time since boot, including sleep,
//! and the wall clock. The lease holder counts whichever clock has advanced more, while a process that waits for the
//! lease only counts the time since boot. If the clocks disagree, a takeover can be delayed, but never happens early.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::ClockId;

/// The clock that also counts while the machine sleeps.
#[cfg(target_os = "linux")]
const SINCE_BOOT: ClockId = ClockId::Boottime;

/// On macOS, this clock also counts while the machine sleeps.
#[cfg(not(target_os = "linux"))]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

/// A point in time, as measured by both of this machine's clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment {
    /// The time since the machine booted, including time spent asleep.
    pub(crate) boot: Duration,
    /// The wall clock time since the Unix epoch.
    pub(crate) wall: Duration,
}

impl Moment {
    /// Returns an upper bound on the time from `self` to `now`. If the boot clock went backwards, as it can when the
    /// process is moved to another host, the result is the maximum duration.
    pub(crate) fn age_at_most(self, now: Self) -> Duration {
        let Some(boot) = now.boot.checked_sub(self.boot) else { return Duration::MAX };
        boot.max(now.wall.saturating_sub(self.wall))
    }

    /// Returns a lower bound on the time from `self` to `now`.
    pub(crate) fn age_at_least(self, now: Self) -> Duration {
        now.boot.saturating_sub(self.boot)
    }
}

/// A source of the current time.
pub(crate) trait Clock: Send + Sync {
    /// Returns the current time.
    fn now(&self) -> Moment;
}

/// The machine's clocks.
#[derive(Debug)]
pub(crate) struct MachineClock;

impl Clock for MachineClock {
    fn now(&self) -> Moment {
        // The standard library does not expose this clock.
        let boot = rustix::time::clock_gettime(SINCE_BOOT);
        let boot = Duration::try_from(boot).expect("no machine boots after now");
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Moment { boot, wall }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(boot: u64, wall: u64) -> Moment {
        Moment { boot: Duration::from_secs(boot), wall: Duration::from_secs(wall) }
    }

    #[test]
    fn the_clock_that_says_later_counts_for_who_holds_and_boot_alone_for_who_waits() {
        let since = at(10, 1000);
        for (now, at_most, at_least) in [
            (at(15, 1005), 5, 5),
            // Set forward, or a pause that only the wall clock saw.
            (at(15, 1060), 60, 5),
            // Set back.
            (at(15, 500), 5, 5),
        ] {
            assert_eq!(since.age_at_most(now), Duration::from_secs(at_most));
            assert_eq!(since.age_at_least(now), Duration::from_secs(at_least));
        }
        assert_eq!(since.age_at_most(at(9, 1001)), Duration::MAX);
        assert_eq!(since.age_at_least(at(9, 1001)), Duration::ZERO);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_machine_tells_the_time_since_boot() {
        let uptime = || {
            let text = std::fs::read_to_string("/proc/uptime").unwrap();
            Duration::from_secs_f64(text.split_whitespace().next().unwrap().parse().unwrap())
        };
        let hundredth = Duration::from_millis(10);
        let (before, now, after) = (uptime(), MachineClock.now(), uptime());
        assert!((before..=after + hundredth).contains(&now.boot), "{before:?} {now:?} {after:?}");
    }
}
