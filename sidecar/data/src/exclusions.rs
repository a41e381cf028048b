//! The gitignore patterns in `state.exclude`.

use std::path::Path;

use ignore::gitignore::{Gitignore, GitignoreBuilder};

use crate::area::Area;

/// A pattern that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error(
    "state.exclude: `{pattern}` is invalid ({cause}): use a gitignore pattern relative to state.path, the checkout or \
     the home directory, such as `models/` or `*.ckpt`"
)]
pub struct PatternError {
    pattern: String,
    cause: String,
}

/// Patterns that act like a `.gitignore` file at the top of each data directory.
#[derive(Debug, Default)]
pub struct Exclusions(Option<Gitignore>);

impl Exclusions {
    /// Parses the patterns.
    pub fn new(patterns: &[String]) -> Result<Self, PatternError> {
        let mut builder = GitignoreBuilder::new(".");
        for pattern in patterns {
            let invalid = |cause: String| PatternError { pattern: pattern.clone(), cause };
            if ["~/", "./", "../", "/code/subnet", "/code/home"].iter().any(|start| pattern.starts_with(start)) {
                return Err(invalid("it would never match".into()));
            }
            builder.add_line(None, pattern).map_err(|error| invalid(error.to_string()))?;
        }
        let built = builder.build();
        Ok(Self(Some(built.map_err(|error| PatternError { pattern: patterns.join(" "), cause: error.to_string() })?)))
    }

    /// Whether a path, or a directory above it, is excluded.
    pub fn matches(&self, path: &Path, is_directory: bool) -> bool {
        let Some(patterns) = &self.0 else { return false };
        let top = match Area::of(path) {
            Area::Bittensor => Area::Home,
            area => area,
        };
        let relative = path.strip_prefix(top.path()).unwrap_or(path);
        relative.is_relative() && patterns.matched_path_or_any_parents(relative, is_directory).is_ignore()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_relative_to_each_data_directory() {
        let patterns = ["/models/", "*.ckpt", "!best.ckpt", ".bittensor/tmp"].map(String::from);
        let exclusions = Exclusions::new(&patterns).unwrap();
        for path in ["models/a", "/code/subnet/models/a", "/code/home/a/b.ckpt", "/code/home/.bittensor/tmp"] {
            assert!(exclusions.matches(Path::new(path), false), "{path}");
        }
        for path in ["a/models/a", "models", "/code/subnet/best.ckpt"] {
            assert!(!exclusions.matches(Path::new(path), false), "{path}");
        }
        for pattern in ["~/models", "/code/subnet/models", "[z-a]"] {
            assert!(Exclusions::new(&[pattern.into()]).unwrap_err().to_string().contains(pattern));
        }
    }
}
