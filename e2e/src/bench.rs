//! Benchmark results, their promised limits ("bars"), and the report that all benchmarks write to.
//!
//! [`run`] gives every benchmark the same command line. `--report PATH`, which can be repeated, merges the results into
//! a file and keeps those of other benchmarks. `--only` selects measurements. A benchmark fails if it misses a bar.

pub mod chain;
pub mod process;
pub mod script;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser;
use serde_json::{Value, json};

#[derive(Parser)]
struct Args {
    /// JSON file to merge the results into. Can be repeated.
    #[arg(long)]
    report: Vec<PathBuf>,
    /// Run only measurements with a result whose name starts with one of these prefixes, or those of the program with this name.
    #[arg(long, default_value = "", value_delimiter = ',')]
    only: Vec<String>,
    /// Passed by `cargo bench`.
    #[arg(long, hide = true)]
    bench: bool,
}

/// Direction of a bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Good {
    /// At most the bar: times and sizes.
    Below,
    /// At least the bar: rates and ratios.
    Above,
}

/// A reference measurement from the same run.
#[derive(Debug, Clone, PartialEq)]
pub struct Baseline {
    /// Name and version of the measured program.
    pub name: &'static str,
    /// Result, in the same unit as [`Measured::ours`].
    pub value: f64,
    /// The lowest and the highest [`Measured::ratio`] of a single round, if both sides were measured in turns.
    ratio_range: Option<(f64, f64)>,
}

impl Baseline {
    /// A reference without single rounds.
    pub fn new(name: &'static str, value: f64) -> Self {
        Self { name, value, ratio_range: None }
    }
}

/// One line of the report.
#[derive(Debug, Clone, PartialEq)]
pub struct Measured {
    /// Name in the report.
    pub name: &'static str,
    /// Unit of `ours` and of the baseline.
    pub unit: &'static str,
    /// Result of Mycelium.
    pub ours: f64,
    /// Reference measurement, if any.
    pub baseline: Option<Baseline>,
    /// Limit for the ratio to the baseline, or for `ours` if there is no baseline. `None` for results without a
    /// promise.
    pub bar: Option<(Good, f64)>,
}

impl Measured {
    /// The medians of rounds in which both sides were measured in turns. Each round has Mycelium's value first.
    pub fn of_rounds(
        name: &'static str,
        unit: &'static str,
        baseline: &'static str,
        rounds: &[(f64, f64)],
        bar: Option<(Good, f64)>,
    ) -> Self {
        let measured = |ours, baseline| Self { name, unit, ours, baseline: Some(baseline), bar };
        let ratios = rounds.iter().filter_map(|&(ours, other)| measured(ours, Baseline::new(baseline, other)).ratio());
        let ratio_range = ratios.clone().reduce(f64::min).zip(ratios.reduce(f64::max));
        let (ours, others) = rounds.iter().copied().unzip();
        measured(median(ours), Baseline { name: baseline, value: median(others), ratio_range })
    }

    /// `ours` divided by the baseline. If the bar is a minimum, the inverse: how many times faster Mycelium is. Both values must be
    /// times.
    pub fn ratio(&self) -> Option<f64> {
        let baseline = self.baseline.as_ref()?.value;
        Some(if self.has_minimum() { baseline / self.ours } else { self.ours / baseline })
    }

    fn has_minimum(&self) -> bool {
        matches!(self.bar, Some((Good::Above, _)))
    }

    /// Whether the bar is met.
    pub fn passes(&self) -> bool {
        let judged = self.ratio().unwrap_or(self.ours);
        match self.bar {
            Some((Good::Below, bar)) => judged <= bar,
            Some((Good::Above, bar)) => judged >= bar,
            None => true,
        }
    }

    fn json(&self) -> Value {
        let rounded = |value: f64| (value * 1000.0).round() / 1000.0;
        json!({
            "name": self.name,
            "unit": self.unit,
            "ours": rounded(self.ours),
            "baseline": self.baseline.as_ref().map(|baseline| rounded(baseline.value)),
            "baseline_name": self.baseline.as_ref().map(|baseline| baseline.name),
            "ratio": self.ratio().map(rounded),
            "ratio_range": self.baseline.as_ref().and_then(|baseline| baseline.ratio_range),
            "bar": self.bar.map(|(_, bar)| bar),
            "bar_is_maximum": matches!(self.bar, Some((Good::Below, _))),
            "pass": self.passes(),
        })
    }
}

impl std::fmt::Display for Measured {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:<34} {:>10.2} {:<4}", self.name, self.ours, self.unit)?;
        if let (Some(baseline), Some(ratio)) = (&self.baseline, self.ratio()) {
            let relation = match (self.has_minimum(), self.unit) {
                (false, "MB") => "as large as",
                (false, _) => "as long as",
                (true, _) => "faster than",
            };
            write!(f, " {ratio:.2} times {relation} {} ({:.2} {})", baseline.name, baseline.value, self.unit)?;
            if let Some((lowest, highest)) = baseline.ratio_range {
                write!(f, ", {lowest:.2} to {highest:.2} in single rounds,")?;
            }
        }
        if let Some((_, bar)) = self.bar {
            write!(f, " bar {bar} {}", if self.passes() { "ok" } else { "MISSED" })?;
        }
        Ok(())
    }
}

/// One measurement, which can have several results.
pub struct Bench<'a> {
    /// Names of the results. `--only` selects the measurement if one of them matches.
    pub names: &'a [&'static str],
    /// Runs the measurement.
    pub run: Box<dyn FnOnce() -> anyhow::Result<Vec<Measured>> + 'a>,
}

impl<'a> Bench<'a> {
    /// A measurement with these results.
    pub fn new(names: &'a [&'static str], run: impl FnOnce() -> anyhow::Result<Vec<Measured>> + 'a) -> Self {
        Self { names, run: Box::new(run) }
    }
}

/// Runs the selected measurements, prints the results and writes the report.
#[expect(clippy::print_stdout, reason = "a benchmark prints its results")]
pub fn run(benches: Vec<Bench<'_>>) -> ExitCode {
    let args = Args::parse();
    let runs_all = own_name().is_some_and(|name| args.only.contains(&name));
    let is_selected = |name: &&str| runs_all || args.only.iter().any(|prefix| name.starts_with(prefix));
    let mut results: Vec<Measured> = Vec::new();
    let mut failed = false;
    for bench in benches {
        if !bench.names.iter().any(is_selected) {
            continue;
        }
        match (bench.run)() {
            Ok(measured) => {
                for measured in measured {
                    println!("{measured}");
                    results.push(measured);
                }
            }
            Err(error) => {
                failed = true;
                println!("{}: measurement failed: {error:#}", bench.names.join(", "));
            }
        }
    }
    for path in &args.report {
        if let Err(error) = merge(path, &results) {
            failed = true;
            println!("cannot write the report `{}`: {error:#}", path.display());
        }
    }
    if !failed && results.iter().all(Measured::passes) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Different ports on loopback that are free now.
pub fn free_ports<const N: usize>() -> anyhow::Result<[u16; N]> {
    // All are open at the same time, so that they differ.
    let listeners: Vec<_> = (0..N).map(|_| std::net::TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    let mut ports = [0; N];
    for (port, listener) in ports.iter_mut().zip(&listeners) {
        *port = listener.local_addr()?.port();
    }
    Ok(ports)
}

/// Name of this program in `Cargo.toml`. Cargo adds a hash.
fn own_name() -> Option<String> {
    let path = std::env::current_exe().ok()?;
    Some(path.file_stem()?.to_str()?.split('-').next()?.to_owned())
}

/// Merges the results into the report and keeps the results of other benchmarks.
fn merge(path: &Path, results: &[Measured]) -> anyhow::Result<()> {
    let known = std::fs::read(path).ok().and_then(|bytes| serde_json::from_slice::<Vec<Value>>(&bytes).ok());
    let by_name = |value: Value| (value["name"].as_str().unwrap_or_default().to_owned(), value);
    let mut all: BTreeMap<String, Value> = known.unwrap_or_default().into_iter().map(by_name).collect();
    all.extend(results.iter().map(|measured| (measured.name.to_owned(), measured.json())));
    let all: Vec<Value> = all.into_values().collect();
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).context("cannot create the directory")?;
    }
    std::fs::write(path, format!("{}\n", serde_json::to_string_pretty(&all)?)).context("cannot write the file")
}

/// The median.
///
/// # Panics
/// If `values` is empty.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Converts a duration to milliseconds.
pub fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(ours: f64, baseline: Option<f64>, bar: Option<(Good, f64)>) -> Measured {
        let baseline = baseline.map(|value| Baseline::new("other 1.0", value));
        Measured { name: "a_ms", unit: "ms", ours, baseline, bar }
    }

    #[test]
    fn bar_applies_to_the_ratio_if_there_is_a_baseline() {
        assert!(measured(2.0, Some(600.0), Some((Good::Above, 250.0))).passes());
        assert!(!measured(3.0, Some(600.0), Some((Good::Above, 250.0))).passes());
        assert!(measured(3.0, None, Some((Good::Below, 3.0))).passes());
        assert!(measured(1.0, Some(2.0), Some((Good::Below, 0.5))).passes());
        assert!(!measured(3.1, None, Some((Good::Below, 3.0))).passes());
        assert!(measured(1e9, None, None).passes());
        assert!(measured(8.0, Some(2.0), None).to_string().contains("4.00 times as long as"));
    }

    #[test]
    fn range_compares_the_sides_of_each_round() {
        let rounds = [(1.0, 4.0), (4.0, 8.0), (2.0, 6.0)];
        let measured = Measured::of_rounds("a_ms", "ms", "other 1.0", &rounds, Some((Good::Above, 2.0)));
        assert_eq!(measured.ratio(), Some(3.0));
        assert_eq!(measured.json()["ratio_range"], json!([2.0, 4.0]));
    }

    #[test]
    fn report_keeps_results_of_other_benchmarks() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bench/report.json");
        merge(&path, &[measured(1.0, None, None), Measured { name: "b_ms", ..measured(2.0, None, None) }]).unwrap();
        merge(&path, &[measured(4.0, Some(8.0), Some((Good::Above, 2.0)))]).unwrap();
        let report: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        let expected = json!([
            {"name": "a_ms", "unit": "ms", "ours": 4.0, "baseline": 8.0, "baseline_name": "other 1.0", "ratio": 2.0, "ratio_range": null, "bar": 2.0, "bar_is_maximum": false, "pass": true},
            {"name": "b_ms", "unit": "ms", "ours": 2.0, "baseline": null, "baseline_name": null, "ratio": null, "ratio_range": null, "bar": null, "bar_is_maximum": false, "pass": true},
        ]);
        assert_eq!(report, expected);
    }
}
