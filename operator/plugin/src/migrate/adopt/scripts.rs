//! Finds cron jobs and pm2 apps that could start the old validator again after its migration.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::Check;
use super::plan::PlanSummary;
use crate::host;
use crate::migrate::import::normalised;

/// The maximum number of bytes read from a script or binary.
const SEARCHED_BYTES: u64 = 1 << 20;

/// The words and paths that a script would use to refer to the old validator.
pub(super) struct Mentions<'a> {
    /// The commands that can start the old validator, such as `pm2` or `docker`.
    pub(super) managers: &'a [&'a str],
    /// The old validator's pm2 app name or container name.
    pub(super) name: &'a str,
    /// The old validator's git clone or Compose project directory.
    pub(super) directory: Option<&'a Path>,
}

/// A command, together with the scripts that it names.
pub(super) struct Script {
    text: String,
    /// The command's working directory, and the paths in its arguments.
    paths: Vec<PathBuf>,
}

impl Script {
    /// Reads a shell command that runs in `directory`:
    ///
    /// 1. Expands the home directory, and splits the command into words.
    /// 2. Treats each word as a path, relative to the directory of the last `cd`.
    /// 3. Appends the start of each file to the command's text, and collects the paths that exist.
    fn of(line: &str, directory: &Path, home: &Path) -> Self {
        let line = expand_home(line, home);
        let words = split_words(&line);

        let mut script = Self { text: line, paths: vec![directory.into()] };
        let mut working_directory = directory.to_owned();
        let mut previous = "";
        for word in &words {
            let path = normalised(&working_directory.join(word));
            if path.is_file() {
                script.text.push('\n');
                script.text.push_str(&expand_home(&start_of(&path), home).replace('"', ""));
            }
            if previous == "cd" && path.is_dir() {
                working_directory.clone_from(&path);
            }
            if let Ok(real) = path.canonicalize() {
                script.paths.push(real);
            }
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

    /// Returns whether the script mentions both the old validator and a command that can start it.
    pub(super) fn may_restart(&self, old: &Mentions<'_>) -> bool {
        let names_old =
            mentions(&self.text, old.name) || old.directory.is_some_and(|directory| self.refers_to(directory));
        names_old && old.managers.iter().any(|manager| mentions(&self.text, manager))
    }

    /// Returns whether the script mentions `directory`, or uses a path inside it.
    fn refers_to(&self, directory: &Path) -> bool {
        let real = directory.canonicalize().unwrap_or(directory.into());
        mentions(&self.text, &directory.to_string_lossy()) || self.paths.iter().any(|path| path.starts_with(&real))
    }
}

fn expand_home(text: &str, home: &Path) -> String {
    let home = home.to_string_lossy();
    text.replace("${HOME}", &home).replace("$HOME", &home).replace("~/", &format!("{home}/"))
}

/// Returns the words of a shell command, without its operators. A word can appear twice.
fn split_words(line: &str) -> Vec<String> {
    let spaced = line.replace([';', '&', '|', '(', ')', '<', '>'], " ");
    let mut words = shlex::split(&spaced).unwrap_or_default();
    // Also split inside quotes, because the whole command may be quoted, as after `bash -c`.
    words.extend(spaced.split([' ', '\t', '"', '\'']).filter(|word| !word.is_empty()).map(String::from));
    words
}

/// Returns whether `text` contains a name or path as a whole word.
fn mentions(text: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || "_-".contains(c);
    text.match_indices(word)
        .any(|(at, _)| !text[..at].ends_with(is_part) && !text[at + word.len()..].starts_with(is_part))
}

/// Returns the first [`SEARCHED_BYTES`] of a file, or as much of them as can be read.
fn start_of(file: &Path) -> String {
    let mut bytes = Vec::new();
    File::open(file).and_then(|file| file.take(SEARCHED_BYTES).read_to_end(&mut bytes)).ok();
    String::from_utf8_lossy(&bytes).into()
}

/// Adds a failed check for each line of the user's crontab that may restart the old validator.
pub(super) fn check_crontab(old: &Mentions<'_>, summary: &mut PlanSummary) {
    let jobs = host::run(Command::new("crontab").arg("-l")).unwrap_or_default();
    for number in restarting_lines(&jobs, old, &host::home().unwrap_or_default()) {
        let question = format!("line {number} of your crontab may restart `{}`: remove it with `crontab -e`", old.name);
        summary.check(Check::Updaters, &question, "If it does not");
    }
}

fn restarting_lines(crontab: &str, old: &Mentions<'_>, home: &Path) -> Vec<usize> {
    let mut numbers = Vec::new();
    for (number, job) in (1..).zip(crontab.lines()) {
        let is_comment = job.trim_start().starts_with('#');
        if !is_comment && Script::of(job, home, home).may_restart(old) {
            numbers.push(number);
        }
    }
    numbers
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
