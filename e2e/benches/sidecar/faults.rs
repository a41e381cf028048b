//! Measures weight setting while an endpoint has faults, both through the gateway and directly. `faults.py` runs the
//! measurement.

use e2e::bench::{Good, Measured};

use crate::python;

/// Results of [`extra_blocks`], in the order of the faults in `faults.py`.
pub(crate) const NAMES: [&str; 5] = [
    "gateway_refused_read_extra_blocks",
    "gateway_lost_send_extra_blocks",
    "gateway_upgrade_extra_blocks",
    "gateway_full_block_extra_blocks",
    "gateway_late_commit_extra_blocks",
];

/// Blocks until weights are included through the gateway, minus those without it.
pub(crate) fn extra_blocks() -> anyhow::Result<Vec<Measured>> {
    let results: [f64; 2 * NAMES.len()] = python::run("faults.py", "12")?.as_slice().try_into()?;
    let (with, without) = results.split_at(NAMES.len());
    let bar = Some((Good::Below, 1.0));
    let row =
        |(i, name): (usize, _)| Measured { name, unit: "blocks", ours: with[i] - without[i], baseline: None, bar };
    Ok(NAMES.into_iter().enumerate().map(row).collect())
}
