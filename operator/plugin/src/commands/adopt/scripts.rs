//! Finds cron jobs and pm2 apps that could start the old validator again after its migration.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::Check;
use super::plan::PlanSummary;
use crate::commands::import::normalised;
use crate::host;

/// The maximum number of bytes read from a script or binary.
const SEARCHED_BYTES: u64 = 1 << 20;

/// The words and paths that a script would use to refer to the old validator.
pub(super) struct Mentions<'a> {
    /// The commands that can start it.
    pub(super) managers: &'a [&'a str],
    /// Its pm2 app name or container name.
    pub(super) name: &'a str,
    /// Its git clone, or its Compose project directory.
    pub(super) directory: Option<&'a Path>,
}

/// A command, together with the scripts that it names.
pub(super) struct Script {
    text: String,
    /// The command's working directory, and the paths in its arguments.
    paths: Vec<PathBuf>,
}

impl Script {
    fn of(line: &str, directory: &Path, home: &Path) -> Self {
        let with_home = |text: &str| {
            let home = home.to_string_lossy();
            text.replace("${HOME}", &home).replace("$HOME", &home).replace("~/", &format!("{home}/"))
        };
        let line = with_home(line);
        let spaced = line.replace([';', '&', '|', '(', ')', '<', '>'], " ");
        let mut words = shlex::split(&spaced).unwrap_or_default();
        // Also split inside quotes, because the whole command may be quoted, as after `bash -c`.
        words.extend(spaced.split([' ', '\t', '"', '\'']).filter(|word| !word.is_empty()).map(String::from));

        let (mut script, mut current) = (Self { text: line, paths: vec![directory.into()] }, directory.to_owned());
        let mut previous = "";
        for word in &words {
            let path = normalised(&current.join(word));
            if path.is_file() {
                script.text.extend(["\n", &with_home(&start_of(&path)).replace('"', "")]);
            }
            if previous == "cd" && path.is_dir() {
                current.clone_from(&path);
            }
            script.paths.extend(path.canonicalize());
            previous = word;
        }
        script
    }

    /// Reads the command of a pm2 app. `definition` is the app's `pm2_env`.
    pub(super) fn of_app(definition: &Value) -> Self {
        let text = |field: &str| definition[field].as_str().unwrap_or_default();
        let arguments = definition["args"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let line = crate::output::shell([text("pm_exec_path")].into_iter().chain(arguments));
        Self::of(&format!("{line} {}", text("args")), Path::new(text("pm_cwd")), &host::home().unwrap_or_default())
    }

    /// Returns whether the script is itself a validator or miner. These often mention pm2 or Docker in their help
    /// texts.
    pub(super) fn is_program(&self) -> bool {
        self.text.contains("--wallet") || self.text.contains("import bittensor")
    }

    pub(super) fn may_restart(&self, old: &Mentions<'_>) -> bool {
        let names_directory = |directory: &Path| {
            let real = directory.canonicalize().unwrap_or(directory.into());
            mentions(&self.text, &directory.to_string_lossy()) || self.paths.iter().any(|path| path.starts_with(&real))
        };
        let names_old = mentions(&self.text, old.name) || old.directory.is_some_and(names_directory);
        names_old && old.managers.iter().any(|manager| mentions(&self.text, manager))
    }
}

/// Returns whether `text` contains a name or path as a whole word.
fn mentions(text: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || "_-".contains(c);
    text.match_indices(word)
        .any(|(at, _)| !text[..at].ends_with(is_part) && !text[at + word.len()..].starts_with(is_part))
}

fn start_of(file: &Path) -> String {
    let mut bytes = Vec::new();
    File::open(file).and_then(|file| file.take(SEARCHED_BYTES).read_to_end(&mut bytes)).ok();
    String::from_utf8_lossy(&bytes).into()
}

pub(super) fn check_crontab(old: &Mentions<'_>, summary: &mut PlanSummary) {
    let jobs = host::run(Command::new("crontab").arg("-l")).unwrap_or_default();
    for number in restarting_lines(&jobs, old, &host::home().unwrap_or_default()) {
        let question = format!("line {number} of your crontab may restart `{}`: remove it with `crontab -e`", old.name);
        summary.check(Check::Updaters, &question, "If it does not");
    }
}

fn restarting_lines(crontab: &str, old: &Mentions<'_>, home: &Path) -> Vec<usize> {
    let jobs = (1..).zip(crontab.lines()).filter(|(_, job)| !job.trim_start().starts_with('#'));
    jobs.filter(|(_, job)| Script::of(job, home, home).may_restart(old)).map(|(number, _)| number).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn name_of_another_app_is_no_mention() {
        assert!(mentions("cd ~/a; pm2 restart sn7 && true", "sn7") && mentions("/srv/sn7/update.sh", "/srv/sn7"));
        assert!(!mentions("pm2 restart sn71 sn7-miner my_sn7", "sn7"));
    }

    #[test]
    fn cron_job_is_found_however_it_names_the_project() {
        let root = tempfile::tempdir().unwrap();
        let (home, project) = (root.path(), root.path().join("my sn7"));
        fs::create_dir(&project).unwrap();
        fs::create_dir(home.join("sn8")).unwrap();
        fs::write(project.join("update.sh"), "cd \"$(dirname \"$0\")\"; docker-compose up -d").unwrap();
        fs::write(home.join("all.sh"), "cd \"$HOME\"/\"my sn7\" && docker compose up -d").unwrap();
        let crontab = r#"0 * * * * cd ~/"my sn7" && docker compose pull && docker compose up -d
            @hourly cd 'my sn7'; ./update.sh
            @hourly "$HOME/my sn7/update.sh" >/dev/null
            @hourly bash -c 'sh ~/all.sh'
            @reboot docker start sn7-validator-1
            # @hourly cd 'my sn7'; ./update.sh
            @hourly cd ~/sn8 && docker compose up -d
            @daily tar czf scores.tgz ~/"my sn7"
            @daily docker system prune --force"#;
        let old =
            Mentions { managers: &["docker", "docker-compose"], name: "sn7-validator-1", directory: Some(&project) };
        assert_eq!(restarting_lines(crontab, &old, home), [1, 2, 3, 4, 5]);
    }
}
