//! Finds the main service's wallet: its names, its directory in the container, and the hotkey file on the host.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use super::Args;
use super::service::Service;
use super::settings::{self, HOTKEY, WALLET, WALLET_PATH};
use super::source::on_disk;
use super::variables::Variable;

const WALLETS: &str = "~/.bittensor/wallets";

pub(super) struct Wallet {
    pub(super) name: String,
    pub(super) hotkey: String,
    pub(super) path: String,
    /// The hotkey file. `None` if a name or the directory is a guess, because the guessed file could be a different
    /// key.
    pub(super) file: Option<PathBuf>,
}

pub(super) fn find(program: &mut Service, args: &Args) -> Result<Wallet> {
    let mount = settings::wallet_mount(program);
    let of_mount = |index: usize| mount.as_ref().and_then(|mount| mount.below.get(index).cloned());
    let (name, hotkey) = match args.wallet.clone() {
        Some((name, hotkey)) => (Some(name), Some(hotkey)),
        None => (WALLET.name(program)?.or_else(|| of_mount(0)), HOTKEY.name(program)?.or_else(|| of_mount(2))),
    };
    let is_known = name.is_some() && hotkey.is_some();
    if !is_known && args.mount_hotkey.is_some() {
        let message =
            "import did not find the wallet's names: unless they are `default`, pass `--wallet WALLET/HOTKEY`";
        program.report.warn(&program.place, message);
    }
    let key_path = program.settings().find(|(_, value)| value.contains("/hotkeys/"));
    if let (Some((setting, _)), None) = (key_path, &args.mount_hotkey) {
        let message = format!(
            "`{setting}` names a hotkey's file, which has no secret in the pod: if the subnet's code reads the key itself, pass --mount-hotkey"
        );
        program.report.warn(&program.place, message);
    }
    let (name, hotkey) = (name.unwrap_or("default".into()), hotkey.unwrap_or("default".into()));

    let is_valid = |path: &&str| {
        (path.starts_with('/') || path.starts_with("~/"))
            && !path.contains(['$', ':'])
            && !path.split('/').any(|part| matches!(part, "." | ".."))
    };
    let named = WALLET_PATH.parse(program, "a directory that starts with `/` or `~/`", |path| {
        Some(path).filter(is_valid).map(String::from)
    })?;
    let mounted = mount.as_ref().map(|mount| mount.path.to_string_lossy().into_owned()).filter(|path| path.len() > 1);
    let path = named.clone().or(mounted).unwrap_or(WALLETS.into());
    let is_in_volume = mount.as_ref().is_some_and(|mount| mount.on_host.is_none());
    let on_host = mount.map_or(named.map(PathBuf::from), |mount| mount.on_host).unwrap_or(WALLETS.into());
    let file = on_host.join(&name).join("hotkeys").join(&hotkey);
    check_hotkey_file(&file, program, args)?;
    Ok(Wallet { file: (is_known && !is_in_volume).then_some(file), name, hotkey, path })
}

/// Sets `HOME` from the wallet mount. Code that does not name a wallet path looks in its home directory, and the
/// operator cannot see an image's home directory.
pub(super) fn set_home(program: &mut Service) {
    let Some(mount) = settings::wallet_mount(program) else { return };
    let path = mount.path.to_string_lossy();
    let Some(home) = path.strip_suffix("/.bittensor/wallets").filter(|home| !matches!(*home, "" | "/root")) else {
        return;
    };
    if home.starts_with("/home/") || !program.values().any(|value| value.contains(&format!("{home}/.bittensor"))) {
        program
            .environment
            .entry("HOME".into())
            .or_insert(Variable { text: home.into(), place: program.place.clone() });
    }
}

/// Puts `PYTHONPATH` in the pod template as a plain value, because only then can the operator add the hook to it.
pub(super) fn set_python_path(program: &mut Service, args: &Args, is_compose: bool) {
    let own = program.environment.get("PYTHONPATH").map(|own| own.text.reveal());
    let value = match (&args.python_path, own) {
        (Some(flag), own) if !flag.is_empty() || own.is_none() => flag.clone(),
        (flag, Some(own)) if flag.is_some() || is_compose => own,
        _ => return,
    };
    program
        .environment
        .insert("PYTHONPATH".into(), Variable { text: value.as_str().into(), place: program.place.clone() });
}

/// Checks the path of the file that the user uploads as the hotkey.
fn check_hotkey_file(file: &Path, program: &mut Service, args: &Args) -> Result<()> {
    let name = file.display();
    match on_disk(file).canonicalize() {
        Ok(real) if real.ends_with("coldkey") && !real.ends_with("hotkeys/coldkey") => {
            bail!(
                "{}: `{name}` is a link to a coldkey, which must never enter the cluster: use a hotkey",
                program.place
            )
        }
        // The user may only have the key in an environment variable.
        Err(_) if args.mount_hotkey.is_some() => {
            let message = format!("the sidecar needs the file `{name}`: create it with `btcli wallet regen-hotkey`");
            program.report.warn(&program.place, message);
        }
        _ => {}
    }
    Ok(())
}
