//! Finds what could start an app of pm2 again after its move.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::name;
use crate::adopt::Check;
use crate::adopt::plan::Sheet;
use crate::host;
use crate::import::{Imported, clone_of};
use crate::output::flag;

/// Of an app's script, or of a binary.
const SEARCHED_BYTES: u64 = 1 << 20;

/// Whether a text has a name or a path as a whole.
fn mentions(text: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || "_-".contains(c);
    text.match_indices(word)
        .any(|(at, _)| !text[..at].ends_with(is_part) && !text[at + word.len()..].starts_with(is_part))
}

fn start_of(file: &str) -> String {
    let mut bytes = Vec::new();
    if Path::new(file).is_file() {
        File::open(file).and_then(|file| file.take(SEARCHED_BYTES).read_to_end(&mut bytes)).ok();
    }
    String::from_utf8_lossy(&bytes).into()
}

/// The updaters that belong to this program alone, and those of `--stop`. Each other one is a question.
pub(super) fn to_stop(all: &[Value], imported: &Imported, sheet: &mut Sheet) -> Vec<String> {
    let (decided, args) = (&imported.decided, sheet.args);
    let program = decided.services[0].0.as_str();
    let is_moved = |app: &str| decided.services.iter().any(|(name, _)| name == app);
    let is_updater = |app: &str| decided.updaters.iter().any(|(name, _)| name == app);
    let clone = decided.clone.as_ref().map(|clone| clone.display().to_string());
    let names_program =
        |text: &str| mentions(text, program) || clone.as_ref().is_some_and(|clone| mentions(text, clone));

    let mut neighbours = Vec::new();
    for entry in all.iter().filter(|entry| entry["pm2_env"]["status"] != "stopped") {
        let (app, definition) = (name(entry), &entry["pm2_env"]);
        if is_moved(app) || is_updater(app) || args.stop.iter().any(|stopped| stopped == app) {
            continue;
        }
        let text =
            format!("{} {}", definition["args"], start_of(definition["pm_exec_path"].as_str().unwrap_or_default()));
        let directory = Path::new(definition["pm_cwd"].as_str().unwrap_or_default());
        let is_program = text.contains("--wallet") || text.contains("import bittensor");
        if decided.clone.is_some() && clone_of(directory) == decided.clone {
            neighbours.push(app);
        } else if !is_program
            && mentions(&text, "pm2")
            && names_program(&text)
            && !args.import.skip.iter().any(|skipped| skipped == app)
        {
            let question = format!(
                "`{app}` may restart `{program}`: remove `{program}` from its script, or pass `{}`",
                flag("--stop", app)
            );
            sheet.check(Check::Updaters, &question, "If it does not");
        }
    }

    let mut names = args.stop.clone();
    for (app, is_certain) in decided.updaters.iter().filter(|(app, _)| !args.stop.contains(app)) {
        let [stop, service, skip] = ["--stop", "--service", "--skip"].map(|name| flag(name, app));
        if !is_certain {
            sheet.ask(format!(
                "`{app}` runs in the same directory. If it is an updater, pass `{stop}`.\n\
                 If your validator or miner needs it, pass `{service}`. To leave it running, \
                 pass `{skip}`"
            ));
        } else if neighbours.is_empty() {
            names.push(app.clone());
        } else {
            let others = neighbours.join("`, `");
            sheet.ask(format!(
                "the updater `{app}` also updates `{others}`, which would stop receiving updates. To stop it anyway, \
                 pass `{stop}`.\nIf it cannot restart `{program}`, pass `{skip}`"
            ));
        }
    }

    let jobs = host::run(Command::new("crontab").arg("-l")).unwrap_or_default();
    for (number, job) in (1..).zip(jobs.lines()).filter(|(_, job)| !job.trim_start().starts_with('#')) {
        let text = job.split_whitespace().map(start_of).chain([job.to_owned()]).collect::<Vec<_>>().join(" ");
        if mentions(&text, "pm2") && names_program(&text) {
            let question =
                format!("line {number} of your crontab may restart `{program}`: remove it with `crontab -e`");
            sheet.check(Check::Updaters, &question, "If it does not");
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_another_app_is_no_mention() {
        assert!(mentions("cd ~/a; pm2 restart sn7 && true", "sn7") && mentions("/srv/sn7/update.sh", "/srv/sn7"));
        assert!(!mentions("pm2 restart sn71 sn7-miner my_sn7", "sn7"));
    }
}
