//! Locates a container's Python, so that it loads the hook: the Python code that forwards signing requests to the
//! sidecar. Without the hook, the migrated code would run but could not sign.

use anyhow::Result;
use crds::v1alpha1::PYTHON_PREFIXES;
use k8s_openapi::api::core::v1::EnvVar;
use serde::Deserialize;

use super::{Container, docker};
use crate::migrate::adopt::Check;
use crate::migrate::adopt::plan::PlanSummary;
use crate::migrate::import::ImportedSpec;

/// A Python script that prints the fields of the `Python` struct as JSON. With `-S`, the interpreter runs none of the
/// image's code except the standard library.
const PROBE: &str = "
import importlib.machinery, json, os, sys
path = os.environ.get('PYTHONPATH', '')
has_own = path and importlib.machinery.PathFinder.find_spec('sitecustomize', path.split(':'))
is_hidden = bool(has_own) or getattr(sys, 'platlibdir', 'lib') != 'lib'
print(json.dumps({'prefix': sys.base_prefix, 'path': path, 'is_hidden': is_hidden}))";

#[derive(Deserialize)]
struct Python {
    prefix: String,
    /// The value of `PYTHONPATH` in the container.
    path: String,
    /// Whether this Python would fail to load the signing hook from its prefix, because `PYTHONPATH` has another
    /// `sitecustomize` module or the library directory is not `lib`.
    is_hidden: bool,
}

/// Changes the spec, if necessary, so that the container's Python loads the hook. A container without Python fails a
/// preflight check.
pub(super) fn configure(program: &Container, spec: &mut ImportedSpec, summary: &mut PlanSummary) -> Result<()> {
    if !spec.has_hook() {
        return Ok(());
    }
    let Some(python) = find(program.name())? else {
        let question = format!(
            "`{}` does not contain Python, and only Python code can sign without the hotkey file: pass --mount-hotkey",
            program.service()
        );
        summary.check(Check::Libraries, &question, "If it signs through the sidecar's API");
        return Ok(());
    };
    if let Some(way) = add_setting(&python, spec) {
        summary.row("hook", format!("is loaded by the Python in {} through {way}", python.prefix));
    }
    Ok(())
}

/// Probes the container's Python. Prefers a running interpreter, because `uv run` or a script can start one that is not
/// on `PATH`.
fn find(container: &str) -> Result<Option<Python>> {
    let processes = docker(&["top", "--", container, "-eo", "pid,args"])?;
    let programs = processes.lines().filter_map(|line| line.split_whitespace().nth(1));
    let running = programs.filter(|path| path.rsplit('/').next().is_some_and(|name| name.starts_with("python")));

    for interpreter in running.chain(["python3", "python"]) {
        if let Ok(output) = docker(&["exec", "--", container, interpreter, "-S", "-c", PROBE])
            && let Ok(python) = serde_json::from_str::<Python>(&output)
        {
            return Ok(Some(python));
        }
    }
    Ok(None)
}

/// Configures the spec so that this Python loads the hook, and returns the name of the added setting, if any.
/// `wallet.pythonPrefixes` is preferred, because `PYTHONPATH` would also override the value in every later image.
fn add_setting(python: &Python, spec: &mut ImportedSpec) -> Option<&'static str> {
    let program = spec.containers().next()?;
    if program.env.iter().flatten().any(|variable| variable.name == "PYTHONPATH") {
        return None;
    }

    // uv's prefixes contain the Python version, which can change with a new release.
    if python.is_hidden || python.prefix.contains("/cpython-") {
        let variable =
            EnvVar { name: "PYTHONPATH".into(), value: Some(python.path.replace('$', "$$")), value_from: None };
        program.env.get_or_insert_default().push(variable);
        return Some("PYTHONPATH");
    }

    if PYTHON_PREFIXES.contains(&python.prefix.as_str()) {
        return None;
    }
    spec.wallet.python_prefixes = vec![python.prefix.clone()];
    Some("wallet.pythonPrefixes")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use serde_json::{Value, json};

    use super::*;

    /// Returns the Python prefixes and environment variables that the pod receives.
    fn added(python: &Python) -> Value {
        let spec = json!({ "wallet": {}, "template": { "spec": { "containers": [{}] } } });
        let mut spec = serde_json::from_value(spec).unwrap();
        add_setting(python, &mut spec);
        let spec = json!(spec);
        json!([spec["wallet"]["pythonPrefixes"], spec["template"]["spec"]["containers"][0]["env"]])
    }

    #[test]
    fn python_in_another_place_gets_the_hook() {
        let at = |prefix: &str| added(&Python { prefix: prefix.into(), path: "/app".into(), is_hidden: false });
        assert_eq!(at("/usr/local"), json!([null, null]));
        assert_eq!(at("/opt/conda/envs/subnet"), json!([["/opt/conda/envs/subnet"], null]));
        let variables = json!([{ "name": "PYTHONPATH", "value": "/app" }]);
        assert_eq!(at("/opt/uv/python/cpython-3.12.9-linux-x86_64-gnu"), json!([null, variables]));
    }

    #[test]
    fn sitecustomize_of_the_image_is_found_and_not_run() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("sitecustomize.py"), "print('has run')").unwrap();
        let output = Command::new("python3").args(["-S", "-c", PROBE]).env("PYTHONPATH", directory.path()).output();
        let python = serde_json::from_slice(&output.unwrap().stdout).unwrap();
        assert_eq!(added(&python), json!([null, [{ "name": "PYTHONPATH", "value": directory.path() }]]));
    }
}
