//! What the user does with the output, in an order that keeps the scores and stops the old program as late as possible.

use std::path::{Path, PathBuf};

use super::service::{Service, Source};
use crate::kubectl::Kubectl;
use crate::output::shell;

const ARCHIVE: &str = "scores.tar.gz";

/// Where the old program has the files of `spec.state`.
pub(super) enum OldState {
    OnMachine(PathBuf),
    InContainer(String),
}

impl OldState {
    pub(super) fn new(path: &str, source: Option<&Source>, program: &Service, is_compose: bool) -> Self {
        if let Some(Source::Bind(directory)) = source {
            return Self::OnMachine(directory.clone());
        }
        if !is_compose {
            return Self::OnMachine(path.into());
        }
        let home = program.environment.get("HOME").map_or("/root".into(), |home| home.text.to_string());
        Self::InContainer(path.strip_prefix('~').map_or(path.into(), |rest| format!("{home}{rest}")))
    }

    fn pack(&self) -> String {
        match self {
            Self::OnMachine(directory) => format!("tar -czf {ARCHIVE} -C {} .", local(directory)),
            Self::InContainer(path) => format!("docker cp CONTAINER:{}/. - | gzip > {ARCHIVE}", shell([path.as_str()])),
        }
    }
}

pub(super) struct Steps {
    /// `validator/NAME` or `miner/NAME`.
    pub(super) node: String,
    /// Each Secret with its argument for `--from-file`: the key, and the path.
    pub(super) secrets: Vec<(String, (&'static str, PathBuf))>,
    pub(super) state: Option<OldState>,
}

impl Steps {
    pub(super) fn lines(&self, kubectl: &Kubectl, waits_for_state: bool) -> Vec<String> {
        let flags = kubectl.flags();
        let flags = || flags.iter().map(String::as_str);
        // kubectl finds a plugin only if its name precedes the flags.
        let plugin = |words: &[&str]| shell(["kubectl", "mycelium"].iter().chain(words).copied().chain(flags()));
        let mut lines = Vec::new();
        if !waits_for_state {
            lines.push(
                "The program will start without its old files. If it has scores, import it with --wait-for-state."
                    .into(),
            );
        }
        lines.push("1. While the old program runs, read the output. Create these Secrets, unless they exist:".into());
        for (secret, (key, path)) in &self.secrets {
            let kubectl = shell(["kubectl"].into_iter().chain(flags()));
            lines.push(format!("  {kubectl} create secret generic {secret} --from-file={key}{}", local(path)));
        }
        lines.push(
            "2. Stop the old program and its updater. Keep its files and the wallet, so that you can go back.".into(),
        );
        let status = plugin(&["status"]);
        match &self.state {
            Some(state) if waits_for_state => lines.extend([
                format!("3. Pack its files: {}", state.pack()),
                "4. Apply the output. The program does not start yet.".into(),
                format!("5. Copy the files, and start it: {}", plugin(&["restore", "state", &self.node, ARCHIVE])),
                format!("6. Check that it works: {status}"),
            ]),
            _ => lines.extend(["3. Apply the output.".into(), format!("4. Check that it works: {status}")]),
        }
        lines
    }
}

/// A path on the user's machine, for a shell.
fn local(path: &Path) -> String {
    let (home, path) = path.strip_prefix("~").map_or(("", path), |rest| ("\"$HOME\"/", rest));
    format!("{home}{}", shell([&*path.to_string_lossy()]))
}
