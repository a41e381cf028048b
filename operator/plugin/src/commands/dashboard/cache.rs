//! Caches a value that is read on demand, by one reader at a time and at most once per interval.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use jiff::Timestamp;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How long an HTTP request waits for a refresh before it gets the cached value, so that one slow part does not hold up
/// the rest of the page.
const WAIT: Duration = Duration::from_secs(2);

/// The latest data, and the error if the last read failed. Both are `None` until the first read ends.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Reading<T> {
    pub(super) data: Option<T>,
    pub(super) read_at: Option<Timestamp>,
    pub(super) error: Option<String>,
}

impl<T> Reading<T> {
    pub(super) fn map<U>(&self, convert: impl FnOnce(&T) -> U) -> Reading<U> {
        Reading { data: self.data.as_ref().map(convert), read_at: self.read_at, error: self.error.clone() }
    }
}

struct State<T> {
    reading: Reading<T>,
    is_reading: bool,
    /// Earliest start of the next read.
    due: Instant,
}

pub(super) struct Cache<T> {
    interval: Duration,
    state: watch::Sender<State<T>>,
}

impl<T: Clone + Send + Sync + 'static> Cache<T> {
    pub(super) fn new(interval: Duration) -> Arc<Self> {
        let reading = Reading { data: None, read_at: None, error: None };
        let state = watch::Sender::new(State { reading, is_reading: false, due: Instant::now() });
        Arc::new(Self { interval, state })
    }

    /// Returns the cached value, first calling `read` if a refresh is due. `read` may block. The interval also applies
    /// after a failed read.
    pub(super) async fn get(self: &Arc<Self>, read: impl FnOnce() -> Result<T> + Send + 'static) -> Reading<T> {
        let starts = self.state.send_if_modified(|state| {
            let starts = !state.is_reading && Instant::now() >= state.due;
            state.is_reading |= starts;
            starts
        });
        if starts {
            // Spawn a task, so that the read continues even if the request ends first.
            let cache = Arc::clone(self);
            tokio::spawn(async move {
                let result = tokio::task::spawn_blocking(read).await;
                cache.finish(result.unwrap_or_else(|panic| Err(anyhow!(panic))));
            });
        }
        timeout(WAIT, self.state.subscribe().wait_for(|state| !state.is_reading)).await.ok();
        self.state.borrow().reading.clone()
    }

    fn finish(&self, result: Result<T>) {
        self.state.send_modify(|state| {
            match result {
                Ok(data) => state.reading = Reading { data: Some(data), read_at: Some(Timestamp::now()), error: None },
                Err(error) => state.reading.error = Some(format!("{error:#}")),
            }
            state.is_reading = false;
            state.due = Instant::now() + self.interval;
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const INTERVAL: Duration = Duration::from_hours(1);

    #[tokio::test(start_paused = true)]
    async fn a_failure_keeps_the_old_data_and_waits_for_the_interval() {
        let cache = Cache::new(INTERVAL);
        let first = cache.get(|| Ok(1)).await;
        assert_eq!(cache.get(|| Ok(2)).await.data, Some(1));

        tokio::time::advance(INTERVAL).await;
        cache.get(|| Err(anyhow!("refused"))).await;
        let failed = cache.get(|| Ok(3)).await;
        assert_eq!((failed.data, failed.read_at, failed.error.as_deref()), (Some(1), first.read_at, Some("refused")));

        tokio::time::advance(INTERVAL).await;
        let recovered = cache.get(|| Ok(4)).await;
        assert_eq!((recovered.data, recovered.error), (Some(4), None));
    }

    #[tokio::test]
    async fn a_read_that_hangs_blocks_no_request_and_starts_no_second_read() {
        let cache = Cache::new(Duration::ZERO);
        let (finish, finished) = mpsc::channel();
        let (first, second) = tokio::join!(biased; cache.get(move || Ok(finished.recv()?)), cache.get(|| Ok(2)));
        assert_eq!((first.data, second.data), (None, None));

        finish.send(1).unwrap();
        let mut state = cache.state.subscribe();
        assert_eq!(state.wait_for(|state| !state.is_reading).await.unwrap().reading.data, Some(1));
    }
}
