//! Chooses the Python version for a repository, and reads the packages in its existing environment.

use std::fs;
use std::path::Path;

use crds::v1alpha1::source::MAX_REQUIREMENTS;

use super::source;

/// Python 3 minor versions, in order of preference. Most of the dependencies that subnets pin have wheels for the first
/// ones.
const PREFERRED: [u32; 6] = [12, 11, 10, 13, 14, 9];
/// The settings that can constrain the Python version, each as a file name and a key in that file.
const LIMITS: [(&str, &str); 4] = [
    ("pyproject.toml", "requires-python"),
    ("pyproject.toml", "python"),
    ("setup.py", "python_requires"),
    ("setup.cfg", "python_requires"),
];

/// Returns a minor version that the project allows: the one in `.python-version`, or else the most preferred one.
pub(super) fn minor_version(root: &Path) -> u32 {
    let read = |name: &str| source::read(&root.join(name)).unwrap_or_default();
    let ranges: Vec<String> = LIMITS.iter().filter_map(|(file, key)| value(&read(file), key)).collect();
    let pinned =
        read(".python-version").lines().find_map(|line| numbers(line.trim_start_matches("cpython-")).get(1).copied());
    let mut candidates = pinned.into_iter().filter(|minor| PREFERRED.contains(minor)).chain(PREFERRED);
    let is_allowed =
        |minor: &u32| ranges.iter().flat_map(|range| range.split(',')).all(|limit| allows(limit.trim(), *minor));
    candidates.find(is_allowed).unwrap_or(PREFERRED[0])
}

/// Returns a virtual environment's minor Python version, and the packages that it installed from an index, as
/// `NAME==VERSION`. Does not run anything in the environment.
pub(super) fn installed(environment: &Path) -> Option<(u32, Vec<String>)> {
    ["pyvenv.cfg", "conda-meta"].iter().find(|mark| environment.join(mark).exists())?;
    let list = |minor: u32| fs::read_dir(environment.join(format!("lib/python3.{minor}/site-packages"))).ok();
    let (minor, entries) = PREFERRED.into_iter().find_map(|minor| Some((minor, list(minor)?)))?;
    let requirement = |entry: fs::DirEntry| {
        let file = entry.file_name().into_string().ok()?;
        // Drop a local version such as `+cpu`, which names a build from another index.
        let (name, version) = file.strip_suffix(".dist-info")?.split('+').next()?.rsplit_once('-')?;
        let is_plain = |text: &str| {
            text.starts_with(|c: char| c.is_ascii_alphanumeric())
                && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        };
        let is_of_index = !entry.path().join("direct_url.json").exists();
        (is_of_index && is_plain(name) && is_plain(version)).then(|| format!("{name}=={version}"))
    };
    let mut packages: Vec<_> = entries.flatten().filter_map(requirement).collect();
    packages.sort();
    packages.truncate(MAX_REQUIREMENTS);
    Some((minor, packages))
}

/// Returns whether the project lists a package among its dependencies.
pub(super) fn depends_on(root: &Path, package: &str) -> bool {
    let is_named = |entry: &str| {
        let rest = entry.trim().strip_prefix(package);
        rest.is_some_and(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || "._-".contains(c)))
    };
    ["requirements.txt", "pyproject.toml"].iter().any(|file| {
        let text = source::read(&root.join(file)).unwrap_or_default();
        text.lines().flat_map(|line| line.split('#').next().unwrap_or_default().split(['"', '\''])).any(is_named)
    })
}

/// Returns the unquoted value from the first `KEY = VALUE` line.
fn value(text: &str, key: &str) -> Option<String> {
    let rest = text.lines().find_map(|line| line.trim().strip_prefix(key)?.trim_start().strip_prefix('='))?;
    Some(rest.split(['"', '\'']).nth(1).unwrap_or(rest).into())
}

fn numbers(version: &str) -> Vec<u32> {
    version.trim().split('.').map_while(|part| part.parse().ok()).collect()
}

/// Returns whether a version constraint allows Python 3.`minor`. Assumes the newest patch release, which is what the
/// image has.
fn allows(limit: &str, minor: u32) -> bool {
    let (operator, version) = limit.split_at(limit.find(|sign: char| sign.is_ascii_digit()).unwrap_or(0));
    let [3, bound, ref patch @ ..] = numbers(version)[..] else { return true };
    match operator.trim() {
        "~=" if patch.is_empty() => minor >= bound,
        ">=" | ">" | "^" => minor >= bound,
        "<" | "<=" => minor < bound,
        "!=" => minor != bound || !patch.is_empty(),
        _ => minor == bound,
    }
}
