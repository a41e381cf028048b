//! Duration of `mycelium-sidecar subnets --hotkey`, compared with the same reads in the SDK. `health.py` measures both.

use e2e::bench::{Baseline, Good, Measured};

use crate::python;

/// Results of [`against_the_sdk`].
pub(crate) const NAMES: [&str; 1] = ["health_check_ratio"];

/// A hotkey on 20 of 128 subnets.
pub(crate) fn against_the_sdk() -> anyhow::Result<Vec<Measured>> {
    let [name] = NAMES;
    let [ours, value]: [f64; 2] = python::run("health.py", name)?.as_slice().try_into()?;
    let baseline = Some(Baseline::new("bittensor 11.3.11", value));
    Ok(vec![Measured { name, unit: "s", ours, baseline, bar: Some((Good::Above, 2.0)) }])
}
