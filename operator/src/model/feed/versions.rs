//! Chooses the newest tag for `updates.versions`, and finds a tag that looks newer but is skipped. This module has no
//! I/O.
//!
//! Subnets rarely follow semantic versioning to the letter, so `v1.10`, `v.1.0.0` and `2027.01.0` count as versions too.

use std::str::FromStr;

use semver::{Version, VersionReq};

/// A range of versions, with what else decides how a workload reads tags.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Versions {
    pub(crate) range: VersionReq,
    /// Whether only exact semantic versions may be chosen. The others are reported as skipped.
    pub(crate) is_strict: bool,
    /// The numbering of the tag that the workload runs, if that tag is a version.
    pub(crate) running: Option<Numbering>,
}

/// How a repository numbers its releases. A date is higher than any ordinary version, but not necessarily newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Numbering {
    /// A date such as `2027.01.05`, or a single number such as `v497`.
    Serial,
    Semantic,
}

/// A tag that is a version. Of two tags with the same version, the more exact one is greater.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tag {
    pub(crate) version: Version,
    /// Whether the tag is an exact semantic version, with or without a leading `v`.
    is_strict: bool,
    /// How many numbers the tag has, from one to three.
    length: usize,
    pub(crate) numbering: Numbering,
    pub(crate) name: String,
}

/// A tag that only resembles a version, such as `release-1.4.2` or `1.4.2.1`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lookalike {
    version: Version,
    /// Whether the tag is a later revision of `version`.
    is_revision: bool,
    name: String,
}

/// The highest tags of a repository. Its size does not depend on the number of tags.
pub(crate) struct Ranking<'a> {
    versions: &'a Versions,
    /// The highest version, in the range or not. All other fields are within the range.
    pub(crate) highest: Option<Tag>,
    strict: Option<Tag>,
    semantic: Option<Tag>,
    serial: Option<Tag>,
    lookalike: Option<Lookalike>,
}

impl FromStr for Versions {
    type Err = semver::Error;

    fn from_str(range: &str) -> Result<Self, Self::Err> {
        Ok(Self { range: range.parse()?, is_strict: false, running: None })
    }
}

impl Tag {
    /// Reads the tag of an image or a git commit, given as `NAME:TAG` or `NAME:TAG@DIGEST`.
    pub(crate) fn of_image(image: &str) -> Option<Self> {
        Self::read(image.split('@').next()?.rsplit_once(':')?.1)
    }

    /// Reads a tag as a version. Returns `None` unless its meaning is clear.
    pub(crate) fn read(name: &str) -> Option<Self> {
        let is_strict = name.strip_prefix('v').unwrap_or(name).parse::<Version>().is_ok();
        let bare = ["v.", "v", "V.", "V"].iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name);
        let (core, suffix) = bare.split_at(bare.find(['-', '+']).unwrap_or(bare.len()));
        let parts: Vec<&str> = core.split('.').collect();
        let numbers: Vec<u64> = parts.iter().map(|part| part.parse().ok()).collect::<Option<_>>()?;
        let (major, minor, patch) = match numbers[..] {
            // Without the `v`, a single number could be a build number or a git commit.
            [major] if bare != name && suffix.is_empty() => (major, 0, 0),
            [major, minor] => (major, minor, 0),
            // A date that ends with its year does not sort by its numbers.
            [_, _, last] if is_year(last) && !is_strict => return None,
            [major, minor, patch] => (major, minor, patch),
            _ => return None,
        };

        let has_short_year = major >= 20 && parts.get(1).is_some_and(|month| month.len() == 2 && minor < 10);
        let is_serial = parts.len() == 1 || major >= 2000 || has_short_year;
        Some(Self {
            version: format!("{major}.{minor}.{patch}{suffix}").parse().ok()?,
            is_strict,
            length: parts.len(),
            numbering: if is_serial { Numbering::Serial } else { Numbering::Semantic },
            name: name.to_owned(),
        })
    }

    /// Returns whether the tag is in `range`. A registry's `1.4` often points to the newest `1.4.x`, so the range must
    /// allow all of those.
    pub(crate) fn is_in(&self, range: &VersionReq) -> bool {
        let mut last = self.version.clone();
        if self.length < 3 {
            last.patch = u64::MAX;
        }
        if self.length < 2 {
            last.minor = u64::MAX;
        }
        range.matches(&self.version) && range.matches(&last)
    }
}

fn is_year(number: u64) -> bool {
    (2000..2100).contains(&number)
}

impl Lookalike {
    /// Guesses the version of a tag that [`Tag::read`] rejects. Returns `None` for pre-releases, and for tags such as
    /// `cuda12.4` whose numbers belong to something else.
    fn read(name: &str) -> Option<Self> {
        // The tag comes from a server, and will be quoted in the status.
        if name.len() > 128 || !name.chars().all(|c| c.is_ascii_alphanumeric() || "._-+/".contains(c)) {
            return None;
        }
        let mut text = name.to_ascii_lowercase().replace('_', ".");
        if text.split_once('-').is_some_and(|(year, _)| year.trim_start_matches('v').parse().is_ok_and(is_year)) {
            text = text.replacen('-', ".", 2);
        }

        let text = without_prefix(&text)?;
        let (core, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
        let numbers: Vec<u64> = core.split('.').map_while(|part| part.parse().ok()).collect();
        let [major, minor, ..] = numbers[..] else { return None };
        let rest = rest.trim_start_matches('-');
        if ["rc", "dev", "pre", "a", "b"].iter().any(|mark| rest.starts_with(mark)) {
            return None;
        }
        Some(Self {
            version: Version::new(major, minor, numbers.get(2).copied().unwrap_or(0)),
            is_revision: numbers.iter().skip(3).any(|number| *number > 0) || rest.starts_with("post"),
            name: name.to_owned(),
        })
    }
}

/// Returns a lower-case tag from its first number on, if what precedes that number announces a version.
fn without_prefix(tag: &str) -> Option<&str> {
    let starts_with_digit = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
    for mark in ["-v", ".v", "/v"] {
        if let Some((_, rest)) = tag.split_once(mark)
            && starts_with_digit(rest)
        {
            return Some(rest);
        }
    }
    let (prefix, rest) = tag.split_at(tag.find(|c: char| c.is_ascii_digit())?);
    let word = prefix.trim_end_matches(['-', '.', '/']);
    ["", "v", "ver", "version", "rel", "release"].contains(&word).then_some(rest)
}

impl<'a> Ranking<'a> {
    pub(crate) fn new(versions: &'a Versions) -> Self {
        Self { versions, highest: None, strict: None, semantic: None, serial: None, lookalike: None }
    }

    pub(crate) fn range(&self) -> &VersionReq {
        &self.versions.range
    }

    pub(crate) fn add(&mut self, name: &str) {
        let Some(tag) = Tag::read(name) else {
            let lookalike = Lookalike::read(name).filter(|lookalike| self.range().matches(&lookalike.version));
            self.lookalike = self.lookalike.take().max(lookalike);
            return;
        };
        let raise = |highest: &mut Option<Tag>| {
            if highest.as_ref().is_none_or(|highest| tag > *highest) {
                *highest = Some(tag.clone());
            }
        };
        raise(&mut self.highest);
        if !tag.is_in(self.range()) {
            return;
        }
        if tag.is_strict {
            raise(&mut self.strict);
        }
        match tag.numbering {
            Numbering::Semantic => raise(&mut self.semantic),
            Numbering::Serial => raise(&mut self.serial),
        }
    }

    /// Returns the tag to install, or `None` if no tag is in the range.
    pub(crate) fn chosen(&self) -> Option<&Tag> {
        if self.versions.is_strict { self.strict.as_ref() } else { self.newest() }
    }

    /// Returns the newest tag in the range. If the repository has both dates and ordinary versions, the workload stays
    /// with the numbering that it runs. If that is unknown, semantic versioning decides.
    fn newest(&self) -> Option<&Tag> {
        let numbering = self.versions.running.or(self.strict.as_ref().map(|tag| tag.numbering));
        if numbering == Some(Numbering::Serial) {
            return self.serial.as_ref().max(self.semantic.as_ref());
        }
        self.semantic.as_ref().or(self.serial.as_ref())
    }

    /// Explains why a tag that looks newer than the chosen one is not installed, and what to do about it.
    pub(crate) fn skipped(&self) -> Option<String> {
        let chosen = self.chosen().map(|tag| &tag.version);
        if let Some(Tag { name, version, .. }) = self.newest()
            && Some(version) > chosen
        {
            return Some(format!(
                "the tag `{name}` is newer, but the pod was created by a Mycelium release that ignored such tags: \
                 install it with `kubectl mycelium update NAME`"
            ));
        }
        if let Some(Lookalike { name, version, is_revision }) = &self.lookalike
            && (Some(version), *is_revision) > (chosen, false)
        {
            return Some(format!(
                "the tag `{name}` looks like a newer version, but is not of the form 1.4.2: to install it, \
                 replace updates.versions with updates.tag or source.ref"
            ));
        }
        let Tag { name, version, .. } = self.serial.as_ref()?;
        if Some(version) <= chosen || self.newest() == self.serial.as_ref() {
            return None;
        }
        Some(format!(
            "the tag `{name}` may be newer, but is a date or a serial number, unlike the other versions: \
             set updates.versions to `>={major}` to follow such tags, or add `<{major}` to ignore it",
            major = version.major
        ))
    }
}

#[cfg(test)]
mod tests;
