//! Finds directories in the user's home that may contain an app's state.
//!
//! Most validators close a file after each write, so their open files reveal little. Two other signs are used: the
//! app's code names the directory, or a file in it has changed since the app started.

use std::cmp::Reverse;
use std::fs;
use std::path::{Path, PathBuf};

use sidecar_data::{Class, Entry, ReadError, Walker};

use super::git;

/// Directories, relative to the home directory, in which each program has its own subdirectory.
const SHARED: [&str; 4] = ["", ".config", ".local/share", ".local/state"];
/// The names of files and directories that shells, editors and tools create in the home directory. A hidden name also
/// matches with a suffix after `.`, `-` or `_`.
const TOOLS: &str = "anaconda3 ansible aws bash bashrc bin bittensor btop cache cargo claude codex conda config containers cursor \
    docker emacs fish gcloud gh git gitconfig gnupg go helm htop ipython jupyter k9s keras kube lesshst local logs miniconda3 \
    miniforge3 mycelium mysql nano netrc node nohup npm nv nvim nvm oh-my-zsh pip pipx pm2 procps profile psql pyenv python \
    rustup snap sqlite ssh sudo systemd tmux uv vim viminfo vscode wandb wget Xauthority zcompdump zsh zshrc";
/// The maximum number of entries examined under one directory.
const ENTRIES_MAX: usize = 20_000;

pub(super) struct Search<'a> {
    pub(super) home: &'a Path,
    /// The paths that are copied, left out, or in use by other apps.
    pub(super) known: Vec<PathBuf>,
    /// The lines of this app's code that refer to the home directory, as returned by [`references`].
    pub(super) own_code: String,
    /// The lines of the other apps' code that refer to the home directory.
    pub(super) other_code: String,
    /// The Unix time at which the app started.
    pub(super) started: i64,
}

/// The paths in the home directory that may contain the app's state.
#[derive(Default)]
pub(super) struct Candidates {
    /// The paths that the app's code names.
    pub(super) named: Vec<PathBuf>,
    /// The paths that have changed since the app started, most recent first.
    pub(super) changed: Vec<PathBuf>,
}

/// Returns the lines of a repository's Python code that refer to the home directory.
pub(super) fn references(clone: &Path) -> String {
    let pattern = r#"["']~[/"']|home\(\)|HOME["'}/]"#;
    git(clone, &["grep", "-hIE", "-e", pattern, "--", "*.py", ":!*tests/*"]).unwrap_or_default()
}

/// Returns whether `code` contains `name` as a path component or as a whole string.
fn mentions(code: &str, name: &str) -> bool {
    let is_edge = |c: char| "/\"'".contains(c);
    // Paths such as `~/.bittensor/data` say nothing about `~/data`.
    let mut lines = code.lines().filter(|line| !line.contains(".bittensor") && !line.contains(".cache"));
    lines.any(|line| {
        line.match_indices(name)
            .any(|(at, _)| line[..at].ends_with(is_edge) && line[at + name.len()..].starts_with(is_edge))
    })
}

/// Returns whether a file or directory with this name belongs to a shell, an editor or another tool.
pub(super) fn is_tool(name: &str) -> bool {
    if name == "nohup.out" {
        return true;
    }
    let is_hidden = name.starts_with('.');
    let mut suffixes = TOOLS.split(' ').filter_map(|tool| name.trim_start_matches('.').strip_prefix(tool));
    suffixes.any(|suffix| suffix.is_empty() || (is_hidden && suffix.starts_with(['.', '-', '_'])))
}

/// Returns the Unix modification time of the newest data file under `path`. Ignores git repositories, virtual
/// environments and `known` paths.
pub(super) fn last_change(path: &Path, known: &[PathBuf]) -> Option<i64> {
    let mut root = Entry::root(&path.canonicalize().ok()?, path).ok()?;
    root.class = Class::of_path(path, root.metadata.is_dir());

    let mut newest: Option<i64> = None;
    let mut count = 0;
    let mut visit = |entry: &Entry| {
        count += 1;
        let is_known = known.iter().any(|known| entry.local.starts_with(known))
            || [".git", "pyvenv.cfg"].iter().any(|mark| entry.local.join(mark).exists());
        let is_data = count <= ENTRIES_MAX && entry.class == Class::Data && !is_known;
        if is_data && entry.metadata.is_file() {
            let (modified, _) = entry.modified();
            if newest.is_none_or(|time| modified > time) {
                newest = Some(modified);
            }
        }
        Ok::<_, ReadError>(is_data)
    };
    Walker::default().walk(&root, &mut visit).ok();
    newest
}

impl Search<'_> {
    /// Examines each entry of the [`SHARED`] directories, except those of tools and those that only other apps name.
    pub(super) fn run(&self) -> Candidates {
        let mut found = Candidates::default();
        let mut changed = Vec::new();
        for entry in SHARED.iter().flat_map(|shared| fs::read_dir(self.home.join(shared))).flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_named = mentions(&self.own_code, &name);
            if is_tool(&name) || (!is_named && mentions(&self.other_code, &name)) {
                continue;
            }

            let Some(time) = last_change(&entry.path(), &self.known) else { continue };
            if is_named {
                found.named.push(entry.path());
            } else if time >= self.started {
                changed.push((Reverse(time), entry.path()));
            }
        }

        found.named.sort();
        changed.sort();
        found.changed = changed.into_iter().map(|(_, path)| path).collect();
        found
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn ten_other_apps_and_a_shell_add_nothing_to_the_list() {
        let home = tempfile::tempdir().unwrap();
        let script = r#"write() { for file; do mkdir -p "$(dirname "$file")"; echo 1 >"$file"; done; }
            for n in 0 1 2 3 4 5 6 7 8 9 10; do
              write "subnets/$n/scores" ".state$n/scores"
              (cd "subnets/$n"; echo "Path.home() / '.state$n'" >main.py; git init -q; git add main.py)
            done
            write .bash_history .python_history .viminfo .lesshst .ssh/known_hosts .vscode-server/a .config/htop/htoprc
            write .local/share/uv/a .pm2/dump.pm2 out.log env/pyvenv.cfg old/notes .local/share/unknown/scores copied/scores
            touch -d @100 old/notes .state0/scores"#;
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&home).status().unwrap().success());
        let home = &home.path().canonicalize().unwrap();
        let code = |number| references(&home.join(format!("subnets/{number}"))) + "\n";
        let (known, other_code) = (vec![home.join("copied")], (1..=10).map(code).collect());
        let found = Search { home, known, own_code: code(0), other_code, started: 200 }.run();
        assert_eq!([found.named, found.changed], [[home.join(".state0")], [home.join(".local/share/unknown")]]);
    }
}
