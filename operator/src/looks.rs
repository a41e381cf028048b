//! Looks at objects: several at the same time, but never two at the same object.

use std::collections::{HashMap, HashSet, VecDeque};
use std::fmt::Display;
use std::hash::Hash;
use std::time::Duration;

use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::time::DelayQueue;

use crate::error::{Error, chain};

/// Looks at the same time, per queue.
const CONCURRENCY: usize = 16;
/// First and longest wait after a failure.
const WAIT_FIRST: Duration = Duration::from_millis(500);
const WAIT_LAST: Duration = Duration::from_mins(1);

/// Keys that wait for a look; each waits once, so the queue never holds more than there are objects.
pub(crate) struct Queue<K> {
    waiting: Mutex<Waiting<K>>,
    filled: Notify,
}

struct Waiting<K> {
    order: VecDeque<K>,
    keys: HashSet<K>,
}

impl<K> Default for Queue<K> {
    fn default() -> Self {
        Self { waiting: Mutex::new(Waiting { order: VecDeque::new(), keys: HashSet::new() }), filled: Notify::new() }
    }
}

impl<K: Clone + Eq + Hash> Queue<K> {
    pub(crate) fn push(&self, key: K) {
        let mut waiting = self.waiting.lock();
        if waiting.keys.insert(key.clone()) {
            waiting.order.push_back(key);
            drop(waiting);
            self.filled.notify_one();
        }
    }

    /// The first key that is `free`; waits for one. There is one reader.
    async fn next(&self, free: impl Fn(&K) -> bool) -> K {
        loop {
            if let Some(key) = self.pop(&free) {
                return key;
            }
            self.filled.notified().await;
        }
    }

    fn pop(&self, free: impl Fn(&K) -> bool) -> Option<K> {
        let mut waiting = self.waiting.lock();
        let position = waiting.order.iter().position(free)?;
        let key = waiting.order.remove(position)?;
        waiting.keys.remove(&key);
        Some(key)
    }

    /// Calls `look` for each key until told to stop, and lets the last looks end. A look says when the next one is due, if nothing
    /// asks for it before.
    ///
    /// The controller of `kube-runtime` does the same, but waits for a timer of whole milliseconds before each look.
    pub(crate) async fn run<L>(&self, stop: &CancellationToken, look: impl Fn(K) -> L)
    where
        K: Display + Send + Sync + 'static,
        L: Future<Output = Result<Option<Duration>, Error>> + Send + 'static,
    {
        let (mut looks, mut running) = (JoinSet::new(), HashSet::new());
        let (mut timers, mut timer_of) = (DelayQueue::new(), HashMap::new());
        let mut failures = HashMap::<K, u32>::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                key = self.next(|key| !running.contains(key)), if running.len() < CONCURRENCY => {
                    if let Some(timer) = timer_of.remove(&key) {
                        timers.remove(&timer);
                    }
                    running.insert(key.clone());
                    let look = look(key.clone());
                    looks.spawn(async move { (key, look.await) });
                }
                Some(ended) = looks.join_next() => {
                    let (key, result) = ended.expect("a reconcile panicked");
                    running.remove(&key);
                    let again = match result {
                        Ok(again) => {
                            failures.remove(&key);
                            again
                        }
                        Err(error) => {
                            let count = failures.entry(key.clone()).or_default();
                            let wait = wait_after(*count);
                            *count = count.saturating_add(1);
                            tracing::warn!(object = %key, error = chain(&error), ?wait, "reconcile failed, will retry");
                            Some(wait)
                        }
                    };
                    match again {
                        Some(Duration::ZERO) => self.push(key),
                        Some(wait) => {
                            timer_of.insert(key.clone(), timers.insert(key, wait));
                        }
                        None => {}
                    }
                }
                Some(due) = timers.next() => {
                    let key = due.into_inner();
                    timer_of.remove(&key);
                    self.push(key);
                }
            }
        }
        while looks.join_next().await.is_some() {}
    }
}

/// How long to wait after one more failure: twice as long as before.
fn wait_after(failures: u32) -> Duration {
    WAIT_FIRST.saturating_mul(1 << failures.min(10)).min(WAIT_LAST)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::time::{Instant, sleep};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Runs `look` for all keys that are pushed, and returns the seconds at which looks began.
    async fn looks<L>(queue: Arc<Queue<String>>, time: Duration, look: fn(usize) -> L) -> Vec<(String, u64)>
    where
        L: Future<Output = Result<Option<Duration>, Error>> + Send + 'static,
    {
        let (stop, begun, start) = (CancellationToken::new(), Mutex::new(Vec::new()), Instant::now());
        let run = queue.run(&stop, |key| {
            let mut begun = begun.lock();
            begun.push((key, start.elapsed().as_secs()));
            look(begun.len())
        });
        tokio::join!(run, async {
            sleep(time).await;
            stop.cancel();
        });
        begun.into_inner()
    }

    fn at(times: &[(String, u64)]) -> Vec<u64> {
        times.iter().map(|(_, second)| *second).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn an_object_that_changes_during_a_look_gets_one_more_look_after_it() {
        let queue = Arc::new(Queue::default());
        queue.push("a".to_owned());
        let changes = Arc::clone(&queue);
        tokio::spawn(async move {
            for _ in 0..3 {
                sleep(SECOND).await;
                changes.push("a".to_owned());
            }
        });
        let times = looks(queue, SECOND * 60, |_| async {
            sleep(SECOND * 10).await;
            Ok(None)
        });
        assert_eq!(at(&times.await), [0, 10]);
    }

    #[tokio::test(start_paused = true)]
    async fn objects_do_not_wait_for_each_other() {
        let queue = Arc::new(Queue::default());
        queue.push("a".to_owned());
        queue.push("b".to_owned());
        let times = looks(queue, SECOND, |_| async {
            sleep(SECOND * 10).await;
            Ok(None)
        });
        assert_eq!(times.await, [("a".to_owned(), 0), ("b".to_owned(), 0)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_look_comes_when_it_is_due_or_when_something_asks_for_it() {
        let queue = Arc::new(Queue::default());
        queue.push("a".to_owned());
        let changes = Arc::clone(&queue);
        tokio::spawn(async move {
            sleep(SECOND * 25).await;
            changes.push("a".to_owned());
        });
        let times = looks(queue, SECOND * 40, |_| async { Ok(Some(SECOND * 10)) });
        assert_eq!(at(&times.await), [0, 10, 20, 25, 35]);
    }

    #[tokio::test(start_paused = true)]
    async fn waits_double_up_to_a_bound_and_start_again_after_a_success() {
        let queue = Arc::new(Queue::default());
        queue.push("a".to_owned());
        let times = looks(queue, SECOND * 260, |count| async move {
            if count == 10 {
                Ok(Some(SECOND))
            } else {
                Err(Error::OwnedByAnother { object: "a".into(), owner: "b".into() })
            }
        });
        assert_eq!(at(&times.await), [0, 0, 1, 3, 7, 15, 31, 63, 123, 183, 184, 185, 186, 188, 192, 200, 216, 248]);
    }
}
