//! Duration of `mycelium-sidecar doctor` against an endpoint that behaves like a public one. `doctor.py` measures it.

use e2e::bench::{Good, Measured};

use crate::python;

/// Results of [`behind_a_limit`].
pub(crate) const NAMES: [&str; 1] = ["doctor_limited_s"];

/// All checks with SDK 10.5 and commit-reveal, behind one call a second.
pub(crate) fn behind_a_limit() -> anyhow::Result<Vec<Measured>> {
    let [name] = NAMES;
    let [ours]: [f64; 1] = python::run("doctor.py", name)?.as_slice().try_into()?;
    Ok(vec![Measured { name, unit: "s", ours, baseline: None, bar: Some((Good::Below, 90.0)) }])
}
