//! Measurements that a Python script makes with the package.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;

use super::{Good, Measured};

/// Returns a command that runs a script of `e2e/benches` with the package that is beside the sidecar.
pub fn python(script: &str) -> anyhow::Result<Command> {
    let path_in = |variable: &str| {
        let path = std::env::var_os(variable).map(PathBuf::from);
        path.with_context(|| format!("{variable} is not set: run `make bench`"))
    };
    let mut python = Command::new(path_in("MYCELIUM_HOME")?.join("venv/bin/python"));
    python.arg(format!("{}/benches/{script}", env!("CARGO_MANIFEST_DIR")));
    python.env("PYTHONPATH", path_in("MYCELIUM_SIDECAR")?.with_file_name("package"));
    Ok(python)
}

/// Runs a script that prints JSON: for each name, the times of Mycelium and of the baseline in each round. `bar` is the
/// maximum ratio.
pub fn rounds(
    script: &mut Command,
    names: &[&'static str],
    unit: &'static str,
    baseline: &'static str,
    bar: f64,
) -> anyhow::Result<Vec<Measured>> {
    let results: BTreeMap<String, Vec<(f64, f64)>> = serde_json::from_str(&crate::command::run(script)?)?;
    let measured = |&name| {
        let rounds = results.get(name).with_context(|| format!("the script has not measured {name}"))?;
        Ok(Measured::of_rounds(name, unit, baseline, rounds, Some((Good::Below, bar))))
    };
    names.iter().map(measured).collect()
}
