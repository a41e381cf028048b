//! The CPU time of the Python package's store client, which `client.py` measures.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;
use e2e::bench::{Good, Measured};

use crate::group::sidecar;

/// Results of [`asyncio`].
pub(crate) const ASYNCIO: [&str; 3] = ["store_aio_watch_ratio", "store_aio_backlog_ratio", "store_aio_calls_ratio"];

/// Results of [`ranges`].
pub(crate) const RANGES: [&str; 3] =
    ["store_range_ascending_ratio", "store_range_descending_ratio", "store_range_miner_ratio"];

pub(crate) fn asyncio() -> anyhow::Result<Vec<Measured>> {
    measure("asyncio", ASYNCIO, "aetcd 1.0.0", 0.5)
}

pub(crate) fn ranges() -> anyhow::Result<Vec<Measured>> {
    measure("ranges", RANGES, "10,000 keys", 12.0)
}

/// Returns a command that runs a script of this directory with the package that is beside the sidecar.
pub(crate) fn python(script: &str) -> anyhow::Result<Command> {
    let home = std::env::var_os("MYCELIUM_HOME").context("MYCELIUM_HOME is not set: run `make bench`")?;
    let mut python = Command::new(PathBuf::from(home).join("venv/bin/python"));
    python.arg(format!("{}/benches/store/{script}", env!("CARGO_MANIFEST_DIR")));
    python.env("PYTHONPATH", sidecar()?.with_file_name("package"));
    Ok(python)
}

fn measure(kind: &str, names: [&'static str; 3], baseline: &'static str, bar: f64) -> anyhow::Result<Vec<Measured>> {
    let output = e2e::command::run(python("client.py")?.arg(kind))?;
    let results: BTreeMap<String, Vec<(f64, f64)>> = serde_json::from_str(&output)?;
    let measured = |name: &'static str| {
        let found = results.iter().find(|(load, _)| name.ends_with(&format!("_{load}_ratio")));
        let (_, rounds) = found.with_context(|| format!("`client.py` has not measured {name}"))?;
        Ok(Measured::of_rounds(name, "ms", baseline, rounds, Some((Good::Below, bar))))
    };
    names.into_iter().map(measured).collect()
}
