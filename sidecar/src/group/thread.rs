//! Runs the group on a dedicated thread, and isolates its panics from the rest of the sidecar.
//!
//! After a panic, the in-memory state may be incomplete, or a task may be missing. The first panic in any task
//! therefore ends all of the group's tasks, as if the member had crashed. Raft tolerates this, and the rest of the
//! process continues.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use anyhow::anyhow;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

thread_local! {
    /// The channel on which the panic hook reports this thread's first panic. Tokio would only report a panic to the
    /// task's owner, and most tasks have none.
    static FIRST_PANIC: Cell<Option<oneshot::Sender<String>>> = const { Cell::new(None) };
}

/// Runs a future on this thread, until it ends or any task of the thread panics. No task remains afterwards.
///
/// # Errors
/// There was a panic, or the runtime cannot be created.
pub(super) fn block_on<T>(future: impl Future<Output = T>) -> anyhow::Result<T> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            print(panic);
            if let Ok(Some(first)) = FIRST_PANIC.try_with(Cell::take) {
                let _ = first.send(panic.to_string().replace('\n', " "));
            }
        }));
    });
    let (first, mut panicked) = oneshot::channel();
    FIRST_PANIC.set(Some(first));

    let runtime = Builder::new_current_thread().enable_all().build()?;
    let until_panic = async {
        tokio::select! {
            biased;
            Ok(panic) = &mut panicked => Err(panic),
            output = future => Ok(output),
        }
    };
    let ended = panic::catch_unwind(AssertUnwindSafe(|| runtime.block_on(until_panic)));
    let ended = ended.unwrap_or_else(|_| Err(panicked.try_recv().unwrap_or_default()));
    ended.map_err(|panic| anyhow!("the store has a bug, and starts again from its disk: report this text: {panic}"))
}

#[cfg(test)]
mod tests;
