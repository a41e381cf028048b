//! Runs several kubectl calls at once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use anyhow::Result;

/// The maximum number of workloads that a command works on at once, because each keeps starting kubectl.
pub(crate) const THREADS_MAX: usize = 16;

/// Calls `work` for each item, and returns the results in the order of the items.
pub(crate) fn map<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let worker = || {
        let mut results = Vec::new();
        loop {
            let position = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(position) else { return results };
            results.push((position, work(item)));
        }
    };
    let mut results = Vec::new();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..items.len().min(THREADS_MAX)).map(|_| scope.spawn(worker)).collect();
        for worker in workers {
            results.extend(result_of(worker));
        }
    });
    results.sort_by_key(|(position, _)| *position);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Calls `work` for all items at once. `consume` receives the results in order, each as soon as it is ready.
pub(crate) fn stream<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> R + Sync,
    consume: impl FnMut(R) -> Result<()>,
) -> Result<()> {
    thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(result_of).try_for_each(consume)
    })
}

/// Runs two functions at once, and returns both results.
pub(crate) fn join<A, B: Send>(first: impl FnOnce() -> A, second: impl FnOnce() -> B + Send) -> (A, B) {
    thread::scope(|scope| {
        let second = scope.spawn(second);
        (first(), result_of(second))
    })
}

/// Waits for a thread, and passes on its panic.
fn result_of<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn items_are_worked_on_at_once_and_keep_their_order() {
        let (items, all_started): (Vec<usize>, _) = ((0..10 * THREADS_MAX).collect(), Barrier::new(THREADS_MAX));
        let work = |item: &usize| {
            all_started.wait();
            *item
        };
        assert_eq!(map(&items, work), items);
    }
}
