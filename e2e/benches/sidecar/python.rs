//! Compares the Python package with the Bittensor SDK, and with the libraries that Fiber uses.
//!
//! `python.py` starts the chains and measures both sides in the same run. `hook.py` measures with and without the hook.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use e2e::bench::{Baseline, Bench, Good, Measured};

/// A time of Mycelium and of another library. `bar` is the minimum ratio.
pub(crate) fn ratio(names: &'static [&'static str; 1], baseline: &'static str, bar: f64) -> Bench<'static> {
    Bench::new(names, move || {
        let [name] = *names;
        let results = run("python.py", name)?;
        ensure!(results.len() == 2, "python.py {name}: expected 2 results, got {results:?}");
        let baseline = Some(Baseline::new(baseline, results[1]));
        Ok(vec![Measured { name, unit: "ms", ours: results[0], baseline, bar: Some((Good::Above, bar)) }])
    })
}

/// Growth of the resident memory. `bar` is the maximum in MB.
pub(crate) fn growth(names: &'static [&'static str; 1], bar: f64) -> Bench<'static> {
    Bench::new(names, move || {
        let [name] = *names;
        let results = run("python.py", name)?;
        ensure!(results.len() == 1, "python.py {name}: expected 1 result, got {results:?}");
        Ok(vec![Measured { name, unit: "MB", ours: results[0], baseline: None, bar: Some((Good::Below, bar)) }])
    })
}

/// Time to read an encrypted response of 20 MB, and one of 2 MB.
pub(crate) fn sealed() -> Bench<'static> {
    const NAME: &str = "py_sealed_10x_ratio";
    Bench::new(&[NAME], || {
        let results = run("python.py", NAME)?;
        ensure!(results.len() == 2, "python.py {NAME}: expected 2 results, got {results:?}");
        let baseline = Some(Baseline::new("a response of 2 MB", results[1]));
        Ok(vec![Measured { name: NAME, unit: "ms", ours: results[0], baseline, bar: Some((Good::Below, 12.0)) }])
    })
}

/// Time of 256 signatures through the sidecar, and with a local key.
pub(crate) fn hook_signatures() -> Bench<'static> {
    const NAME: &str = "hook_sign_256_ratio";
    Bench::new(&[NAME], || {
        let (ours, value) = with_and_without_hook(NAME)?;
        let baseline = Some(Baseline::new("bittensor-wallet with a local key", value));
        // Known: each signature is a request to the sidecar, which takes several times as long as the signature itself.
        // The ratio is highest when the program and the sidecar run on the same core.
        Ok(vec![Measured { name: NAME, unit: "ms", ours, baseline, bar: None }])
    })
}

/// What the hook adds to the start of a Python process that imports no SDK.
pub(crate) fn hook_start() -> Bench<'static> {
    const NAME: &str = "hook_start_ms";
    Bench::new(&[NAME], || {
        let (with, without) = with_and_without_hook(NAME)?;
        let bar = Some((Good::Below, 20.0));
        Ok(vec![Measured { name: NAME, unit: "ms", ours: with - without, baseline: None, bar }])
    })
}

fn with_and_without_hook(name: &str) -> anyhow::Result<(f64, f64)> {
    let results = run("hook.py", name)?;
    ensure!(results.len() == 2, "hook.py {name}: expected 2 results, got {results:?}");
    Ok((results[0], results[1]))
}

/// Runs a script of this directory, and returns the numbers that it prints.
pub(crate) fn run(script: &str, name: &str) -> anyhow::Result<Vec<f64>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/sidecar").join(script);
    let output = Command::new("python3").arg(path).arg(name).output().context("cannot start `python3`")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{script} {name}: {}", errors.lines().last().unwrap_or_default());
    Ok(serde_json::from_slice(&output.stdout)?)
}
