//! The CPU time of the Python package's store client, which `client.py` measures.

use e2e::bench::Measured;
use e2e::bench::script::{python, rounds};

/// Results of [`asyncio`].
pub(crate) const ASYNCIO: [&str; 3] = ["store_aio_watch_ratio", "store_aio_backlog_ratio", "store_aio_calls_ratio"];

/// Results of [`ranges`].
pub(crate) const RANGES: [&str; 3] =
    ["store_range_ascending_ratio", "store_range_descending_ratio", "store_range_miner_ratio"];

pub(crate) fn asyncio() -> anyhow::Result<Vec<Measured>> {
    rounds(python("store/client.py")?.arg("asyncio"), &ASYNCIO, "ms", "aetcd 1.0.0", 0.5)
}

pub(crate) fn ranges() -> anyhow::Result<Vec<Measured>> {
    rounds(python("store/client.py")?.arg("ranges"), &RANGES, "ms", "10,000 keys", 12.0)
}
