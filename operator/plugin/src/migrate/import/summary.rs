//! Summarises what `import` has detected, so that the user can check it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use sidecar_util::Hotkey;

use super::args::Role;
use super::resources::Output;
use super::source::on_disk;
use crate::output;

pub(crate) struct ImportSummary {
    pub(crate) role: Option<Role>,
    pub(crate) netuid: Option<u16>,
    /// The Network's name. Empty if neither the name nor the netuid is known.
    pub(crate) network: String,
    /// `WALLET/HOTKEY`.
    pub(crate) wallet: String,
    /// The chain endpoints in the main service's settings or connections. They can contain API keys.
    pub(crate) endpoints: Vec<String>,
    pub(crate) clone: Option<PathBuf>,
    /// The host paths in a running pm2 app's settings, each with the name of its setting.
    pub(crate) named_paths: BTreeMap<PathBuf, String>,
    /// Each service in the pod, with its container name. The main service comes first.
    pub(crate) services: Vec<(String, String)>,
    /// Each service that could restart the old validator, with true if its script is known to start or restart pm2
    /// apps.
    pub(crate) updaters: Vec<(String, bool)>,
}

/// Reads a hotkey's address from the public key file that newer wallets store beside it. The hotkey file itself is
/// never opened.
fn address(hotkey: &Path) -> Option<Hotkey> {
    let mut file = on_disk(hotkey).into_os_string();
    file.push("pub.txt");
    let public: Value = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
    public["ss58Address"].as_str()?.parse().ok()
}

pub(super) fn line(output: &Output) -> String {
    let (decided, spec) = (&output.decided, &output.resource["spec"]);
    let image = spec["template"]["spec"]["containers"][0]["image"].as_str().unwrap_or_default();
    let mut parts = vec![
        output.steps.workload.clone(),
        decided.netuid.map_or(format!("Network {}", decided.network), |netuid| format!("subnet {netuid}")),
        match output.steps.hotkey.1.as_deref().and_then(address) {
            Some(address) => format!("hotkey {} ({address})", decided.wallet),
            None => format!("hotkey {}", decided.wallet),
        },
        format!("image {}", output::short_image(image)),
    ];
    if output.network.as_ref().is_some_and(|network| network["spec"]["chain"].is_object()) {
        parts.push("on testnet".into());
    }
    if spec["source"].is_object() {
        let packages = spec["source"]["initialRequirements"].as_array().map_or(0, Vec::len);
        parts.push(match spec["updates"]["versions"].as_str() {
            Some(versions) => format!("highest tag {versions}"),
            None => format!("newest commit of {}", spec["source"]["ref"].as_str().unwrap_or("the default branch")),
        });
        parts.push(format!("{packages} package versions of the old environment"));
    }
    let paths: Vec<&str> = output.steps.data.iter().map(|(_, path)| path.as_str()).collect();
    if !paths.is_empty() {
        parts.push(format!("data in {}", paths.join(" ")));
    }
    format!("decided: {}", parts.join(", "))
}
