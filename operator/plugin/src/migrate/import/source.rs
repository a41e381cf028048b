//! Reads input files, and reports messages about locations in them.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context as _, Error, Result, anyhow, ensure};

use crate::output::flag;

/// The maximum size of an input file, equal to the size limit of a Secret. Real files are a few kilobytes.
pub(super) const MAX_BYTES: usize = 1 << 20;
/// The maximum size of `pm2 jlist` output, which lists every pm2 process on the host, at about 7 KB each.
const LIST_BYTES_MAX: usize = 16 << 20;
/// The maximum nesting depth, which prevents stack overflows. Real files have fewer than 10 levels.
pub(super) const MAX_DEPTH: usize = 32;

/// The prefix that marks a `Place` as the name of a running app rather than a file, so that it is shown without a line
/// number. No path can contain this character.
const RUNNING: char = '\0';

/// A location in the input: a file and a line number.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) file: Rc<Path>,
    pub(super) line: usize,
}

impl Place {
    pub(super) fn start(file: impl AsRef<Path>) -> Self {
        Self { file: file.as_ref().into(), line: 1 }
    }

    pub(super) fn of_running(name: &str) -> Self {
        Self::start(format!("{RUNNING}{name}"))
    }

    pub(super) fn at_line(&self, line: usize) -> Self {
        Self { file: self.file.clone(), line }
    }

    pub(super) fn error(&self, message: impl Display) -> Error {
        anyhow!("{self}: {message}")
    }

    pub(super) fn too_deep(&self) -> Error {
        self.error(format!("more than {MAX_DEPTH} levels are nested: flatten this part"))
    }

    /// Resolves a path named on this line, relative to the file's directory.
    pub(super) fn resolve(&self, path: &str) -> PathBuf {
        let directory = self.file.parent().filter(|_| !path.starts_with('~')).unwrap_or(Path::new(""));
        directory.join(path.strip_prefix("./").unwrap_or(path))
    }
}

impl Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.file.to_str().and_then(|name| name.strip_prefix(RUNNING)) {
            Some(name) => f.write_str(name),
            None => write!(f, "{}:{}", self.file.display(), self.line),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    /// The subnet's code will not work as before, or a flag has no effect. `import` warns, and `adopt` stops.
    Obstacle,
    /// The subnet's code may not work as before.
    Warning,
    Notice,
    /// Shown only with `--verbose`.
    Harmless,
}

/// Collected messages and errors. A service's errors only count if that service is imported.
#[derive(Default)]
pub(super) struct Report {
    pub(super) messages: BTreeSet<(Level, Place, String)>,
    pub(super) errors: Vec<Error>,
    /// The settings whose meaning the pod cannot keep, each with its name and the reason.
    pub(super) unsupported: BTreeSet<(Place, String, String)>,
}

impl Report {
    pub(super) fn add(&mut self, level: Level, place: &Place, message: impl Display) {
        self.messages.insert((level, place.clone(), message.to_string()));
    }

    pub(super) fn warn(&mut self, place: &Place, message: impl Display) {
        self.add(Level::Warning, place, message);
    }

    pub(super) fn obstacle(&mut self, place: &Place, message: impl Display) {
        self.add(Level::Obstacle, place, message);
    }

    /// Saves an error for later, so that a single run reports every problem.
    pub(super) fn defer<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.errors.push(error)).ok()
    }

    pub(super) fn left_out(&mut self, place: &Place, what: &str, reason: &str) {
        self.warn(place, format!("`{what}` is left out: {reason}"));
    }

    /// Records a setting whose meaning the pod cannot keep. `what` is its name for `--drop`.
    pub(super) fn unsupported(&mut self, place: &Place, what: &str, reason: &str) {
        self.unsupported.insert((place.clone(), what.into(), reason.into()));
    }

    /// Turns each unsupported setting into an error, unless the user has chosen to drop it.
    pub(super) fn reject_unsupported(&mut self, dropped: &[String]) {
        for (place, what, reason) in std::mem::take(&mut self.unsupported) {
            if dropped.contains(&what) {
                self.left_out(&place, &what, &reason);
            } else {
                let drop = flag("--drop", &what);
                let message = format!("`{what}` cannot be kept: {reason}.\nTo continue without it, pass `{drop}`");
                self.errors.push(place.error(message));
            }
        }
    }

    /// Adds a note, shown only with `--verbose`, that `what` is left out and that the subnet's code does not need it.
    pub(super) fn needless(&mut self, place: &Place, what: &str, reason: &str) {
        self.add(Level::Harmless, place, format!("`{what}` is left out: {reason}"));
    }

    /// Adds another workload's report, skipping messages whose text was already reported for any location.
    pub(super) fn add_new(&mut self, other: Self) {
        let known: BTreeSet<String> = self.messages.iter().map(|(.., text)| text.clone()).collect();
        self.messages.extend(other.messages.into_iter().filter(|(.., text)| !known.contains(text)));
        self.errors.extend(other.errors);
    }

    /// Returns the label and text of each message to show.
    pub(super) fn lines(&self, is_verbose: bool) -> Vec<(&'static str, String)> {
        let (mut lines, mut hidden) = (Vec::new(), 0);
        for (level, place, message) in &self.messages {
            match level {
                Level::Obstacle | Level::Warning => lines.push(("warning", format!("{place}: {message}"))),
                Level::Harmless if !is_verbose => hidden += 1,
                Level::Notice | Level::Harmless => lines.push(("note", format!("{place}: {message}"))),
            }
        }
        if hidden > 0 {
            lines.push(("note", format!("--verbose lists the harmless changes ({hidden})")));
        }
        lines
    }
}

/// Expands a leading `~` to the user's home directory.
pub(super) fn on_disk(path: &Path) -> PathBuf {
    path.strip_prefix("~").ok().zip(std::env::home_dir()).map_or(path.into(), |(rest, home)| home.join(rest))
}

/// Returns an absolute path without `..`. Symlinks are not resolved, because the pod only knows the path by this name.
pub(crate) fn normalised(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for part in std::path::absolute(path).unwrap_or(path.into()).components() {
        if part == Component::ParentDir {
            result.pop();
        } else {
            result.push(part);
        }
    }
    result
}

/// Reads a text file. Refuses to open a wallet key file, even through a symlink.
pub(super) fn read(path: &Path) -> Result<String> {
    let name = path.display();
    let real = fs::canonicalize(on_disk(path)).with_context(|| format!("cannot read `{name}`"))?;
    let is_key = real.parent().is_some_and(|parent| parent.ends_with("hotkeys")) || real.ends_with("coldkey");
    ensure!(!is_key, "`{name}` is a wallet key, which import does not read: name another file");
    // Reading a pipe or a device might never finish.
    ensure!(real.is_file(), "`{name}` is not a regular file: name a file, or use `-` for standard input");
    let file = File::open(real).with_context(|| format!("cannot read `{name}`"))?;
    decode(file).with_context(|| format!("cannot read `{name}`"))
}

/// Decodes UTF-8 or UTF-16 text, removes the byte order mark, and converts line endings to `\n`.
pub(super) fn decode(input: impl Read) -> Result<String> {
    let mut bytes = Vec::new();
    input.take(LIST_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    let content = sidecar_util::to_utf8(&bytes);
    if String::from_utf8_lossy(&content).contains("\"pm2_env\"") {
        let fix = "keep only the apps of one subnet, such as with `jq`";
        ensure!(bytes.len() <= LIST_BYTES_MAX, "the pm2 process list is larger than 16 MiB: {fix}");
    } else {
        ensure!(bytes.len() <= MAX_BYTES, "it is larger than 1 MiB: remove what the validator or miner does not need");
    }
    let text = str::from_utf8(&content)
        .ok()
        .filter(|text| !text.contains('\0'))
        .context("it is not text: save it as UTF-8")?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    ensure!(!(text.trim_start().starts_with('{') && is_key_file(&text)), "it is a wallet key: name another file");
    Ok(text)
}

fn is_key_file(text: &str) -> bool {
    ["\"secretSeed\"", "\"secretPhrase\""].iter().any(|field| text.contains(field))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_of_pm2_may_be_larger_than_other_files() {
        let read = |bytes: u64| decode(br#"[{"pm2_env":{}}]"#.chain(std::io::repeat(b' ')).take(bytes));
        assert_eq!(read(16 << 20).unwrap().len(), 16 << 20);
        for bytes in [(16 << 20) + 1, 160 << 20] {
            assert!(read(bytes).unwrap_err().to_string().contains("larger than 16 MiB"));
        }
    }
}
