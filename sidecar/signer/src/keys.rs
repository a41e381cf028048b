//! Loads the sidecar's keys: the hotkey, or its substitutes if the hotkey stays outside the cluster.
//!
//! | flags | messages, requests, certificates | extrinsics |
//! |---|---|---|
//! | `--hotkey-file` | hotkey | hotkey |
//! | `--remote-signer` | remote signer | remote signer |
//! | `--delegate-key-file` | none | delegate key, on behalf of the hotkey |
//! | both of the last two | remote signer | delegate key, on behalf of the hotkey |
//!
//! The [`Cipher`] is derived from the first of these files that the sidecar has: the hotkey, `--identity-file`, or the
//! delegate key.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use sidecar_metagraph::extrinsics::{Authority, Signatory};
use sidecar_metagraph::keys::{HotkeyPair, KeyError, Password, read_hotkey_with};
use sidecar_util::{AbsentKey, CryptoType, Hotkey, Sign};

use super::{Cipher, RemoteConfig, RemoteSigner};

/// The label with which the [`Cipher`]'s secret is derived from a signing key.
const CIPHER: &str = "mycelium-cipher-v1";

/// The well-known keys that can be named instead of a key file. Any other URI is more likely a mistyped path.
const DEVELOPMENT_KEYS: [&str; 6] = ["//Alice", "//Bob", "//Charlie", "//Dave", "//Eve", "//Ferdie"];

/// Where the hotkey's private key is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HotkeyLocation {
    /// In a file, which may need a password.
    File {
        /// Hotkey file of a wallet.
        file: PathBuf,
        /// File with the password.
        password_file: Option<PathBuf>,
    },
    /// In a remote signer on another machine.
    Remote(RemoteConfig),
    /// Not available to this sidecar, which only knows the public key.
    Absent(Hotkey),
}

/// A key that submits extrinsics on behalf of the hotkey.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegateKey {
    /// Key file of a wallet.
    pub file: PathBuf,
    /// The role that the hotkey has granted to this key: weight delegate or proxy.
    pub authority: Authority,
}

/// The keys of a sidecar.
#[derive(Clone)]
pub struct Keys {
    /// Signs messages, requests and certificates.
    pub hotkey: Arc<dyn Sign>,
    /// Signs extrinsics.
    pub signatory: Signatory,
    /// Encrypts data for the other replicas of this validator.
    pub cipher: Cipher,
}

impl Keys {
    /// Reads the key files. Call this function once: decryption takes seconds and 512 MiB of memory.
    ///
    /// # Errors
    /// A file cannot be used. The error never contains the content of a file.
    pub fn open(place: &HotkeyLocation, delegate: Option<&DelegateKey>) -> anyhow::Result<Self> {
        let cipher_of = |pair: &HotkeyPair| Cipher::new(&*pair.derive_secret(CIPHER));
        let (hotkey, mut cipher): (Arc<dyn Sign>, _) = match place {
            HotkeyLocation::File { file, password_file } => {
                let pair = read(file, password_file.as_deref())?;
                let cipher = cipher_of(&pair);
                (Arc::new(pair), Some(cipher))
            }
            HotkeyLocation::Remote(remote) => {
                let signer = RemoteSigner::new(remote)?;
                let identity = std::fs::read(&remote.identity_file).context("--identity-file")?;
                (Arc::new(signer), Some(Cipher::new(identity.trim_ascii())))
            }
            HotkeyLocation::Absent(hotkey) => (Arc::new(AbsentKey(*hotkey)), None),
        };
        let signatory = match delegate {
            None => Signatory::own(hotkey.clone()),
            Some(DelegateKey { file, authority }) => {
                let key = read(file, None).context("--delegate-key-file")?;
                cipher.get_or_insert_with(|| cipher_of(&key));
                Signatory { hotkey: hotkey.hotkey(), key: Arc::new(key), authority: *authority }
            }
        };
        let cipher = cipher.context("--hotkey: set --remote-signer or --delegate-key-file too")?;
        Ok(Self { hotkey, signatory, cipher })
    }

    /// Returns the public key of the neuron's hotkey.
    pub fn hotkey(&self) -> Hotkey {
        self.signatory.hotkey
    }
}

/// Reads a key file. The password comes from `password_file`, or else from the environment variable that Bittensor's
/// wallet uses.
///
/// # Errors
/// The file cannot be used. The error never contains the content of the file.
pub fn read(file: &Path, password_file: Option<&Path>) -> Result<HotkeyPair, KeyError> {
    if let Some(uri) = file.to_str().filter(|uri| DEVELOPMENT_KEYS.contains(uri) && !file.exists()) {
        return HotkeyPair::from_uri(CryptoType::Sr25519, uri);
    }
    let variable = Password::variable_of(file);
    let password = match (password_file, std::env::var(&variable)) {
        (Some(path), _) => Some(Password::from_file(path)?),
        (None, Ok(value)) => Some(Password::from_variable(&variable, &value)?),
        (None, Err(_)) => None,
    };
    read_hotkey_with(file, password.as_ref())
}
