//! Counts the asynchronous tasks of the process. Every connection and stream has at least one, so a count that keeps
//! rising reveals a leak long before the memory usage does.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use tokio::runtime::Handle;

use super::metrics::gauge;

/// Counts the tasks of the runtime that serves the scrape, and those of the group's runtime.
#[derive(Debug, Clone, Default)]
pub(super) struct TaskCollector {
    group: Arc<Mutex<Option<Handle>>>,
}

impl TaskCollector {
    pub(super) fn set_group_runtime(&self, runtime: Handle) {
        *self.group.lock() = Some(runtime);
    }
}

impl Collector for TaskCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let runtimes = [Handle::try_current().ok(), self.group.lock().clone()];
        let tasks: usize = runtimes.iter().flatten().map(|runtime| runtime.metrics().num_alive_tasks()).sum();
        gauge(&mut encoder, "tasks", "Asynchronous tasks that are running or waiting", tasks as u64)
    }
}
