//! The text that `--version` prints, such as `0.2.0 (2f496c57)`.
//!
//! The Makefile sets `MYCELIUM_COMMIT`, and only each binary's `main.rs` reads it. Using a build script instead would
//! recompile the libraries after every git commit.

use std::sync::OnceLock;

const NUMBER: &str = env!("CARGO_PKG_VERSION");

static WITH_COMMIT: OnceLock<String> = OnceLock::new();

/// Records the git commit that the program was built from. Call it before parsing the command line.
pub fn set_commit(commit: Option<&str>) {
    if let Some(commit) = commit.filter(|commit| !commit.is_empty()) {
        WITH_COMMIT.get_or_init(|| format!("{NUMBER} ({commit})"));
    }
}

/// The version, followed by the commit if it is known.
pub fn text() -> &'static str {
    WITH_COMMIT.get().map_or(NUMBER, String::as_str)
}
