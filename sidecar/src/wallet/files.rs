//! Writes the wallet for the subnet's code, and the hook that signs on its behalf.
//!
//! A public key file contains `"secretSeed": null`. All SDKs can load such a file, and fail to sign without the hook.
//! With a dummy seed, they would carry on under the dummy's address.
//!
//! Users can specify any directory, so this module never overwrites a hotkey file, or any other file that it did not
//! write.

use std::env;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::json;
use sidecar_metagraph::QuerierHandle;
use sidecar_metagraph::keys::public_hotkey;
use sidecar_signer::keys::{HotkeyLocation, Keys};
use sidecar_util::wallet::{WalletMode, WalletStatus};
use sidecar_util::{AccountId, Coldkey, CryptoType, Hotkey, ValueError};
use tempfile::NamedTempFile;
use tracing::warn;

use super::WalletConfig;

/// Paths and contents of the hook's files.
pub(crate) const HOOK: &[(&str, &str)] = include!("../../hook/files.rs");

/// The name of the directory, next to the hook, that contains the substitute for a missing wallet. The hyphen prevents
/// Python from importing it.
pub(crate) const FALLBACK_WALLET: &str = "public-wallet";

/// Permissions of files without secrets. They are world-readable, because the subnet's code can run as any user.
const PUBLIC_MODE: u32 = 0o644;

/// Permissions of a mounted key: this user, and the group that the containers of the pod share.
const SECRET_MODE: u32 = 0o640;

/// Maximum time that a starting sidecar waits to read the coldkey from the chain. The kubelet restarts the sidecar if
/// it has not started within a minute.
const COLDKEY_WAIT: Duration = Duration::from_secs(30);

/// Checks the name of a wallet or hotkey, which becomes the name of a file.
pub(crate) fn check_name(field: &str, name: &str) -> Result<String, ValueError> {
    if matches!(name, "" | "." | "..") || name.contains(['/', '\0']) {
        return Err(ValueError::new(
            field,
            name,
            "is not the name of a file: use a name without `/`, such as `default`",
        ));
    }
    Ok(name.to_owned())
}

/// Writes the hook and the wallet files to the directories given by the sidecar's flags, except for `coldkeypub.txt`.
///
/// # Errors
/// A directory cannot be written, or contains another wallet.
pub(crate) fn write_configured(
    config: &WalletConfig,
    (place, keys): (&HotkeyLocation, &Keys),
    socket: &Path,
    status: &WalletStatus,
) -> anyhow::Result<()> {
    let (hotkey, crypto) = (keys.hotkey(), keys.hotkey.crypto());
    if let Some(directory) = &config.hook_directory {
        write_hook(directory, (hotkey, crypto), &std::path::absolute(socket)?, status).context("--hook-dir")?;
    }
    let Some(directory) = &config.directory else { return Ok(()) };
    let secret = match (config.mode, place) {
        (WalletMode::Mounted, HotkeyLocation::File { file, .. }) => {
            Some(fs::read(file).with_context(|| format!("--hotkey-file: cannot read `{}`", file.display()))?)
        }
        _ => None,
    };
    write_hotkey(directory, &config.hotkey_name, (hotkey, crypto), secret.as_deref()).context("--wallet-dir")
}

/// Writes `hotkeys/NAME` and its public copy into a wallet. `secret` is the content of the real hotkey file.
pub(crate) fn write_hotkey(
    wallet: &Path,
    name: &str,
    (hotkey, crypto): (Hotkey, CryptoType),
    secret: Option<&[u8]>,
) -> anyhow::Result<()> {
    let public = key_file(hotkey.0, crypto, None);
    let secret = secret.map(sidecar_util::to_utf8);
    let (content, mode) = match secret.as_ref().map(|secret| (secret, bare_seed(secret))) {
        None => (public.clone(), PUBLIC_MODE),
        Some((_, Some(seed))) => (key_file(hotkey.0, crypto, Some(seed)), SECRET_MODE),
        Some((secret, None)) => (secret.to_vec(), SECRET_MODE),
    };
    let path = wallet.join("hotkeys").join(name);
    let has_secret_of_hotkey = |found: &[u8]| found != public && public_hotkey(found).is_ok_and(|key| key == hotkey);
    match read(&path)? {
        None => write(&path, &content, mode)?,
        Some(found) if found == content || secret.is_some() && has_secret_of_hotkey(&found) => {}
        Some(_) => bail!(
            "`{}` is the hotkey file of another wallet, which is never overwritten: name another directory, or move the \
             file away",
            path.display()
        ),
    }
    write_public(&path.with_file_name(format!("{name}pub.txt")), &public)
}

/// Writes `coldkeypub.txt` into a wallet.
pub(crate) fn write_coldkey(wallet: &Path, coldkey: Coldkey) -> anyhow::Result<()> {
    write_public(&wallet.join("coldkeypub.txt"), &key_file(coldkey.0, CryptoType::Sr25519, None))
}

/// Writes the hook for a hotkey into a directory that Python searches. Processes without `MYCELIUM_SOCKET` use `socket`.
pub(crate) fn write_hook(
    directory: &Path,
    (hotkey, crypto): (Hotkey, CryptoType),
    socket: &Path,
    status: &WalletStatus,
) -> anyhow::Result<()> {
    let wallet = json!({
        "hotkey": hotkey,
        "publicKey": hex::encode_prefixed(hotkey.as_bytes()),
        "scheme": crypto.name(),
        "socket": socket.to_string_lossy(),
        "strict": status.strict,
        "relay": status.relay,
    });
    for name in ["hotkeys/default", "hotkeys/defaultpub.txt"] {
        write_public(&directory.join(FALLBACK_WALLET).join(name), &key_file(hotkey.0, crypto, None))?;
    }
    // `uv run` reads this file for interpreters of its own, whose prefix the operator cannot know.
    let variables = format!("PYTHONPATH={}\n", directory.display());
    let wallet = wallet.to_string();
    for (name, content) in [("wallet.json", &*wallet), ("uv.env", &*variables)].iter().chain(HOOK) {
        let path = directory.join(name);
        if read(&path)?.as_deref() != Some(content.as_bytes()) {
            write(&path, content.as_bytes(), PUBLIC_MODE)?;
        }
    }
    Ok(())
}

/// Returns a `PYTHONPATH` value that makes a child process load the hook from the directory `hook`.
pub(crate) fn python_path(hook: PathBuf) -> Result<OsString, env::JoinPathsError> {
    let inherited = env::var_os("PYTHONPATH").filter(|paths| !paths.is_empty());
    env::join_paths([hook].into_iter().chain(inherited.iter().flat_map(env::split_paths)))
}

/// Keeps `coldkeypub.txt` equal to the hotkey's owner on the chain.
pub(crate) struct ColdkeyFile {
    wallets: Vec<PathBuf>,
    hotkey: Hotkey,
    chain: QuerierHandle,
    written: Option<Coldkey>,
}

impl ColdkeyFile {
    /// Waits a limited time for the first metagraph, and then writes `coldkeypub.txt`, which subnet code reads at
    /// startup.
    pub(crate) async fn start(wallets: Vec<PathBuf>, hotkey: Hotkey, chain: QuerierHandle) -> Self {
        let mut views = chain.watch();
        let _ = tokio::time::timeout(COLDKEY_WAIT, views.wait_for(|view| view.has_found_subnet())).await.map(drop);
        let mut file = Self { wallets, hotkey, chain, written: None };
        file.update();
        if file.written.is_none() {
            warn!("the wallet has no coldkeypub.txt until the chain shows the hotkey on the subnet");
        }
        file
    }

    /// Rewrites `coldkeypub.txt` whenever the hotkey's owner changes, because the hotkey can be registered later and a
    /// coldkey can be swapped.
    pub(crate) async fn run(mut self) {
        let mut views = self.chain.watch();
        loop {
            self.update();
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    fn update(&mut self) {
        let view = self.chain.view();
        let own = view.metagraph.as_ref().and_then(|metagraph| metagraph.by_hotkey(&self.hotkey));
        let coldkey = view.unreadable.as_ref().map_or(own.map(|own| own.coldkey), |unreadable| unreadable.coldkey);
        let Some(coldkey) = coldkey.filter(|coldkey| self.written != Some(*coldkey)) else { return };
        match self.wallets.iter().try_for_each(|wallet| write_coldkey(wallet, coldkey)) {
            Ok(()) => self.written = Some(coldkey),
            Err(error) => warn!(error = format!("{error:#}"), "cannot write the public coldkey"),
        }
    }
}

/// A key file in the format of Bittensor's wallet.
fn key_file(account: AccountId, crypto: CryptoType, seed: Option<&str>) -> Vec<u8> {
    let public = hex::encode_prefixed(account.0);
    let seed = seed.map(|digits| format!("0x{digits}"));
    let mut file = json!({"accountId": public, "publicKey": public, "secretSeed": seed, "ss58Address": account});
    // Omit `cryptoType` for sr25519, because wallets that support only sr25519 reject numbers in the file.
    if crypto == CryptoType::Ed25519 {
        file["cryptoType"] = 0.into();
    }
    // Sort the keys, because their order depends on the features of `serde_json` and files are compared byte by byte.
    file.sort_all_objects();
    file.to_string().into_bytes()
}

/// Returns the hex digits of a hotkey file that contains only a seed. The sidecar accepts such a file, but the SDKs do
/// not.
fn bare_seed(file: &[u8]) -> Option<&str> {
    let digits = std::str::from_utf8(file).ok()?.trim().trim_matches('"').trim_start_matches("0x");
    (digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(digits)
}

/// Writes a public key file, unless a file that Mycelium did not write already exists at `path`.
fn write_public(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let is_ours = |found: &[u8]| {
        let has_form = |key: Hotkey| {
            [CryptoType::Sr25519, CryptoType::Ed25519].into_iter().any(|crypto| key_file(key.0, crypto, None) == found)
        };
        public_hotkey(found).is_ok_and(has_form)
    };
    match read(path)? {
        Some(found) if found == content || !is_ours(&found) => Ok(()),
        _ => write(path, content, PUBLIC_MODE),
    }
}

fn read(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read `{}`", path.display())),
    }
}

/// Replaces a file atomically, because the subnet's code may start and read it at any time.
fn write(path: &Path, content: &[u8], mode: u32) -> anyhow::Result<()> {
    let attempt = || {
        let directory = path.parent().unwrap_or(path);
        fs::create_dir_all(directory)?;
        let mut file = NamedTempFile::new_in(directory)?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.write_all(content)?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        io::Result::Ok(())
    };
    attempt().with_context(|| format!("cannot write `{}`: name a writable directory", path.display()))
}
