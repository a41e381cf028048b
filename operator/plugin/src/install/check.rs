//! Preflight check results, each printed as one line that includes the fix.

use anyhow::{Result, ensure};
use console::style;

use crate::output;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    Ok,
    Warning,
    Failed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) level: Level,
    pub(super) name: &'static str,
    pub(super) text: String,
}

impl Check {
    pub(super) fn ok(name: &'static str, text: impl Into<String>) -> Self {
        Self { level: Level::Ok, name, text: text.into() }
    }

    pub(super) fn warning(name: &'static str, text: impl Into<String>) -> Self {
        Self { level: Level::Warning, name, text: text.into() }
    }

    pub(super) fn failed(name: &'static str, text: impl Into<String>) -> Self {
        Self { level: Level::Failed, name, text: text.into() }
    }
}

/// Prints the checks, and returns an error if any of them failed.
pub(super) fn report(checks: &[Check]) -> Result<()> {
    for Check { level, name, text } in checks {
        let word = match level {
            Level::Ok => style("ok     ").green(),
            Level::Warning => style("warning").yellow(),
            Level::Failed => style("FAILED ").red(),
        };
        output::print(&format!("{word}  {name:<10}  {}\n", output::line(text)))?;
    }
    let mut failed: Vec<_> =
        checks.iter().filter(|check| check.level == Level::Failed).map(|check| check.name).collect();
    failed.dedup();
    ensure!(failed.is_empty(), "nothing was changed, because a preflight check failed: {}", failed.join(", "));
    Ok(())
}
