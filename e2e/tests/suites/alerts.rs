//! Tests of the alerts, dashboards and documents for monitoring. They need no cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use e2e::packages;
use serde_json::Value;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(root().join(path)).with_context(|| format!("cannot read `{path}`"))
}

/// The alerts of the chart, by name.
fn alerts() -> Result<BTreeMap<String, Value>> {
    let file: Value = serde_saphyr::from_str(&read("charts/mycelium/monitoring/alerts.yaml")?)?;
    let rules = file["groups"].as_array().into_iter().flatten().filter_map(|group| group["rules"].as_array()).flatten();
    let name = |rule: &Value| rule["alert"].as_str().map(str::to_owned).context("a rule without a name");
    rules.map(|rule| Ok((name(rule)?, rule.clone()))).collect()
}

#[test]
fn alerts_fire_when_they_should() -> Result<()> {
    let promtool = packages::unpacked("promtool", "prometheus")?;
    let output = Command::new(promtool).args(["test", "rules", "tests/monitoring/alerts.yaml"]).output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{text}");
    let tests = read("e2e/tests/monitoring/alerts.yaml")?;
    let untested: Vec<_> = alerts()?.into_keys().filter(|alert| !tests.contains(alert)).collect();
    ensure!(untested.is_empty(), "no test in e2e/tests/monitoring/alerts.yaml lets these alerts fire: {untested:?}");
    Ok(())
}

#[test]
fn each_alert_links_to_its_runbook() -> Result<()> {
    let alerts = alerts()?;
    let summary = read("docs/SUMMARY.md")?;
    for (name, alert) in &alerts {
        let path = format!("docs/runbooks/{name}.md");
        ensure!(alert["annotations"]["runbook_url"] == path, "{name}: runbook_url is not {path}");
        ensure!(read(&path)?.starts_with(&format!("# {name}\n")), "{path} does not begin with the name of the alert");
        ensure!(summary.contains(&format!("(runbooks/{name}.md)")), "docs/SUMMARY.md does not link to {path}");
    }
    let pages = fs::read_dir(root().join("docs/runbooks"))?.count();
    ensure!(pages == alerts.len(), "docs/runbooks has {pages} pages for {} alerts", alerts.len());
    Ok(())
}

/// Names of the metrics that a program exports, with the suffixes of their types.
fn exported(program: &str) -> Result<BTreeSet<String>> {
    let list = read(&format!("docs/metrics/{program}.txt"))?;
    let types = list.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let series = types.flat_map(|(name, kind)| {
        let suffixes: &[&str] = match kind {
            "counter" => &["_total"],
            "histogram" => &["_bucket", "_sum", "_count"],
            "info" => &["_info"],
            _ => &[""],
        };
        suffixes.iter().map(move |suffix| format!("{name}{suffix}"))
    });
    Ok(series.collect())
}

#[test]
fn alerts_dashboards_and_documents_use_metrics_that_exist() -> Result<()> {
    let exported: BTreeSet<String> = exported("operator")?.into_iter().chain(exported("sidecar")?).collect();
    let mut files: Vec<String> =
        ["docs/monitoring.md", "charts/mycelium/monitoring/alerts.yaml"].map(Into::into).into();
    for folder in ["docs/runbooks", "charts/mycelium/monitoring/dashboards"] {
        for file in fs::read_dir(root().join(folder))? {
            files.push(format!("{folder}/{}", file?.file_name().display()));
        }
    }
    let mut used = 0;
    for file in files {
        let text = read(&file)?;
        let words = text.split(|sign: char| !(sign.is_ascii_alphanumeric() || sign == '_'));
        let prefixes = ["mycelium_node_", "mycelium_network_", "mycelium_operator_", "mycelium_sidecar_", "process_"];
        for word in words.filter(|word| prefixes.iter().any(|prefix| word.starts_with(prefix) && word != prefix)) {
            ensure!(exported.contains(word), "{file} uses the metric `{word}`, which no program exports");
            used += 1;
        }
    }
    ensure!(used > 50, "only {used} metrics were found");
    Ok(())
}
