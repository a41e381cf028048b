//! Finds updaters that could restart a pm2 app after its migration.

use std::path::Path;

use serde_json::Value;

use super::name;
use crate::migrate::adopt::Check;
use crate::migrate::adopt::plan::PlanSummary;
use crate::migrate::adopt::scripts::{self, Mentions, Script};
use crate::migrate::import::{Imported, clone_of};
use crate::output::flag;

/// Returns the apps to stop: the updaters that only serve this app, and those named by `--stop`. Any other possible
/// updater fails a preflight check.
///
/// 1. Examines the unrelated apps. One that runs in the same git clone is a neighbour, which shares the updaters. Any
///    other fails a check if its script may restart the migrated app.
/// 2. Adds each updater that `import` has found, unless it is uncertain or a neighbour needs it. Then the user decides.
/// 3. Checks the crontab.
pub(super) fn to_stop(all: &[Value], imported: &Imported, summary: &mut PlanSummary) -> Vec<String> {
    let decided = &imported.decided;
    let args = summary.args;
    let program = decided.services[0].0.as_str();
    let is_moved = |app: &str| decided.services.iter().any(|(name, _)| name == app);
    let is_updater = |app: &str| decided.updaters.iter().any(|(name, _)| name == app);
    let old = Mentions { managers: &["pm2"], name: program, directory: decided.clone.as_deref() };

    let mut neighbours = Vec::new();
    for entry in all.iter().filter(|entry| entry["pm2_env"]["status"] != "stopped") {
        let app = name(entry);
        let definition = &entry["pm2_env"];
        if is_moved(app) || is_updater(app) || args.stop.iter().any(|stopped| stopped == app) {
            continue;
        }

        let directory = Path::new(definition["pm_cwd"].as_str().unwrap_or_default());
        let script = Script::of_app(definition);
        let shares_clone = decided.clone.is_some() && clone_of(directory) == decided.clone;
        let is_skipped = args.import.skip.iter().any(|skipped| skipped == app);
        if shares_clone {
            neighbours.push(app);
        } else if !script.is_program() && script.may_restart(&old) && !is_skipped {
            let question = format!(
                "`{app}` may restart `{program}`: remove `{program}` from its script, or pass `{}`",
                flag("--stop", app)
            );
            summary.check(Check::Updaters, &question, "If it does not");
        }
    }

    let mut names = args.stop.clone();
    for (app, is_certain) in decided.updaters.iter().filter(|(app, _)| !args.stop.contains(app)) {
        let stop = flag("--stop", app);
        let service = flag("--service", app);
        let skip = flag("--skip", app);
        if !is_certain {
            summary.ask(format!(
                "`{app}` runs in the same directory. If it is an updater, pass `{stop}`.\n\
                 If your validator or miner needs it, pass `{service}`. To leave it running, \
                 pass `{skip}`"
            ));
        } else if neighbours.is_empty() {
            names.push(app.clone());
        } else {
            let others = neighbours.join("`, `");
            summary.ask(format!(
                "the updater `{app}` also updates `{others}`, which would stop receiving updates. To stop it anyway, \
                 pass `{stop}`.\nIf it cannot restart `{program}`, pass `{skip}`"
            ));
        }
    }

    scripts::check_crontab(&old, summary);
    names
}
