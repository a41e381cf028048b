//! Reads the input files, and names places in them.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context as _, Error, Result, anyhow, ensure};

/// The size limit of a Secret. Real files have a few kilobytes.
pub(super) const MAX_BYTES: usize = 1 << 20;
/// The output of `pm2 jlist` has all processes of a machine, with about 7 KB each.
const LIST_BYTES_MAX: usize = 16 << 20;
/// Real files have fewer than 10 levels. The limit protects the stack.
pub(super) const MAX_DEPTH: usize = 32;

/// Starts the place of a running app, which has a name and no lines. No path has this character.
const RUNNING: char = '\0';

/// A line of an input.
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

    /// A path that this line names.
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
    /// The program will not work as before, or a flag has no effect. `import` warns, and `adopt` stops.
    Obstacle,
    /// The program may not work as before.
    Warning,
    Notice,
    /// Shown only on request.
    Harmless,
}

/// Messages, and errors that count only if their service is imported.
#[derive(Default)]
pub(super) struct Report {
    pub(super) messages: BTreeSet<(Level, Place, String)>,
    pub(super) errors: Vec<Error>,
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

    /// Keeps an error for the end, so that one run names all that is missing.
    pub(super) fn defer<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.errors.push(error)).ok()
    }

    pub(super) fn left_out(&mut self, place: &Place, what: &str, reason: &str) {
        self.warn(place, format!("`{what}` is left out: {reason}"));
    }

    /// Something is left out that the program does not need.
    pub(super) fn needless(&mut self, place: &Place, what: &str, reason: &str) {
        self.add(Level::Harmless, place, format!("`{what}` is left out: {reason}"));
    }

    /// Adds the messages of another node, without those that an earlier one has caused at any place.
    pub(super) fn add_new(&mut self, other: Self) {
        let known: BTreeSet<String> = self.messages.iter().map(|(.., text)| text.clone()).collect();
        self.messages.extend(other.messages.into_iter().filter(|(.., text)| !known.contains(text)));
        self.errors.extend(other.errors);
    }

    /// The label and the text of each message.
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

/// The path with the user's home directory in place of `~`.
pub(super) fn on_disk(path: &Path) -> PathBuf {
    path.strip_prefix("~").ok().zip(std::env::home_dir()).map_or(path.into(), |(rest, home)| home.join(rest))
}

/// An absolute path without `..`. Symlinks are not resolved, because the pod knows the path only by this name.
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

/// Reads a text file. A file of a wallet is never opened, also not through a link.
pub(super) fn read(path: &Path) -> Result<String> {
    let name = path.display();
    let real = fs::canonicalize(on_disk(path)).with_context(|| format!("cannot read `{name}`"))?;
    let is_key = real.parent().is_some_and(|parent| parent.ends_with("hotkeys")) || real.ends_with("coldkey");
    ensure!(!is_key, "`{name}` is a wallet key, which import does not read: name another file");
    // A pipe or a device might never end.
    ensure!(real.is_file(), "`{name}` is not a regular file: name a file, or use `-` for standard input");
    let file = File::open(real).with_context(|| format!("cannot read `{name}`"))?;
    decode(file).with_context(|| format!("cannot read `{name}`"))
}

/// Text in UTF-8 or UTF-16, without byte order mark, and with Unix line ends.
pub(super) fn decode(input: impl Read) -> Result<String> {
    let mut bytes = Vec::new();
    input.take(LIST_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    // Without its zeros, UTF-16 has the same bytes.
    let start: Vec<u8> = bytes.iter().copied().filter(|byte| *byte != 0).take(MAX_BYTES).collect();
    if String::from_utf8_lossy(&start).contains("\"pm2_env\"") {
        let fix = "keep only the apps of one subnet, such as with `jq`";
        ensure!(bytes.len() <= LIST_BYTES_MAX, "the pm2 process list is larger than 16 MiB: {fix}");
    } else {
        ensure!(bytes.len() <= MAX_BYTES, "it is larger than 1 MiB: remove what the validator or miner does not need");
    }
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>()).ok()
    };
    let text = match bytes[..] {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    let text = text.filter(|text| !text.contains('\0')).context("it is not text: save it as UTF-8")?;
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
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
