//! Recognises a subnet owner's script that runs the validator or miner through pm2. The script takes the same flags as
//! the validator or miner, so only its source code distinguishes them.

use std::path::Path;

use crds::v1alpha1::source::WORK_TREE;

use crate::migrate::import::git::Repository;
use crate::migrate::import::service::{RestartBehaviour, Service};
use crate::migrate::import::source;
use crate::migrate::import::text::Text;

pub(super) fn recognise(app: &mut Service, repository: &Repository) {
    let line = app.words().map(Text::reveal).collect::<Vec<_>>().join(" ");
    let is_script = |path: &&Path| path.extension().is_some_and(|end| end == "py" || end == "sh");
    let Some(script) = line.split(' ').map(Path::new).find(is_script) else { return };
    let path = Path::new(app.container["workingDir"].as_str().unwrap_or(WORK_TREE)).join(script);
    let local = repository.clone.as_ref().zip(path.strip_prefix(WORK_TREE).ok());
    let Some(text) = local.and_then(|(clone, path)| source::read(&clone.join(path)).ok()) else {
        let message =
            "import cannot read the script: if it calls pm2, which the pod lacks, import the output of `pm2 jlist`";
        app.report.warn(&app.place, message);
        return;
    };
    // A validator or miner can also mention pm2, to restart itself or to explain how to start it.
    let is_program =
        text.lines().any(|line| line.starts_with("import bittensor") || line.starts_with("from bittensor"));
    let name = script.file_name().unwrap_or_default().to_string_lossy();
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#') && !line.contains(&*name));
    let words: Vec<_> =
        lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric())).filter(|word| !word.is_empty()).collect();
    if !is_program && words.windows(2).any(|pair| matches!(pair, ["pm2", "start" | "restart" | "reload"])) {
        app.restart_behaviour = RestartBehaviour::Supervises;
    }
}
