//! Keypairs. The secret key stays in this module unless a caller requests it.

use std::path::PathBuf;

use pyo3::prelude::*;
use pyo3::types::PyBytes;
use sidecar_metagraph::keys::ethereum::{self, EthereumKey};
use sidecar_metagraph::keys::{self, HotkeyPair, KeyError, Password};
use sidecar_util::{AccountId, CryptoType, Hotkey, ValueError};

use crate::errors::{ArgumentError, WalletError, error};
use crate::exit;

/// Number of ECDSA in `substrateinterface`. Wallet files contain no such keys.
const ECDSA: u8 = 2;

/// A key that signs. `repr` shows no secret.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct SecretKey(Secret);

enum Secret {
    Account(HotkeyPair),
    Ethereum(EthereumKey),
}

impl From<HotkeyPair> for SecretKey {
    fn from(pair: HotkeyPair) -> Self {
        Self(Secret::Account(pair))
    }
}

impl From<EthereumKey> for SecretKey {
    fn from(key: EthereumKey) -> Self {
        Self(Secret::Ethereum(key))
    }
}

#[pymethods]
impl SecretKey {
    #[staticmethod]
    fn from_seed(crypto_type: u8, seed: [u8; 32]) -> PyResult<Self> {
        HotkeyPair::from_seed_of(crypto(crypto_type)?, &seed).map(Into::into).map_err(|error| wrong_secret(&error))
    }

    #[staticmethod]
    fn from_uri(crypto_type: u8, uri: &str) -> PyResult<Self> {
        let key = match crypto_type {
            ECDSA => EthereumKey::from_uri(uri).map(Into::into),
            _ => HotkeyPair::from_uri(crypto(crypto_type)?, uri).map(Into::into),
        };
        key.map_err(|error| wrong_secret(&error))
    }

    #[staticmethod]
    #[pyo3(signature = (crypto_type, private_key, public_key=None))]
    fn from_private_key(crypto_type: u8, private_key: &[u8], public_key: Option<[u8; 32]>) -> PyResult<Self> {
        if crypto_type == ECDSA {
            return EthereumKey::from_private_key(private_key).map(Into::into).map_err(|error| wrong_secret(&error));
        }
        let hotkey = public_key.map(Hotkey::from);
        HotkeyPair::from_private_key(crypto(crypto_type)?, private_key, hotkey)
            .map(Into::into)
            .map_err(|error| wrong_secret(&error))
    }

    /// Reads a wallet file. Without a password, the wallet's environment variable for this file is used.
    #[staticmethod]
    #[pyo3(signature = (path, password=None))]
    #[expect(clippy::needless_pass_by_value, reason = "Python's paths are converted to owned ones")]
    fn from_file(py: Python<'_>, path: PathBuf, password: Option<String>) -> PyResult<Self> {
        let shown = path.display().to_string();
        let pair = exit::detach(py, || {
            let variable = Password::variable_of(&path);
            let password = match (password, std::env::var(&variable)) {
                (Some(password), _) => Some(Password::new(password)),
                (None, Ok(value)) => Some(Password::from_variable(&variable, &value)?),
                (None, Err(_)) => None,
            };
            keys::read_hotkey_with(&path, password.as_ref())
        });
        pair.map(Into::into).map_err(|failure| {
            let text = match &failure {
                KeyError::File { source, .. } if matches!(**source, KeyError::Encrypted) => format!(
                    "key file `{shown}` is encrypted: pass its `password`, or set the environment variable {}",
                    Password::variable_of(shown.as_ref())
                ),
                KeyError::File { source, .. } => format!("key file `{shown}`: {source}"),
                KeyError::Read { source, .. } => {
                    format!("key file `{shown}` cannot be read ({source}): check the path")
                }
                failure => failure.to_string(),
            };
            exit::exception(py, || error::<WalletError>(py, text, |data| data.set_item("path", shown)))
        })
    }

    /// 1 for sr25519, 0 for ed25519, 2 for ECDSA.
    #[getter]
    fn crypto_type(&self) -> u8 {
        match &self.0 {
            Secret::Account(pair) if pair.crypto() == CryptoType::Sr25519 => 1,
            Secret::Account(_) => 0,
            Secret::Ethereum(_) => ECDSA,
        }
    }

    /// The public key, or the address of an ECDSA key.
    #[getter]
    fn public_key<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        match &self.0 {
            Secret::Account(pair) => PyBytes::new(py, pair.hotkey().as_bytes()),
            Secret::Ethereum(key) => PyBytes::new(py, &key.address()),
        }
    }

    #[getter]
    fn private_key<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        let key = match &self.0 {
            Secret::Account(pair) => pair.private_key(),
            Secret::Ethereum(key) => key.private_key(),
        };
        PyBytes::new(py, &key)
    }

    fn sign<'py>(&self, py: Python<'py>, message: &[u8]) -> Bound<'py, PyBytes> {
        match &self.0 {
            Secret::Account(pair) => PyBytes::new(py, &pair.sign(message)),
            Secret::Ethereum(key) => PyBytes::new(py, &key.sign(message)),
        }
    }
}

/// Whether the owner of a public key has signed the message.
#[pyfunction]
pub(crate) fn verify(crypto_type: u8, public_key: &[u8], message: &[u8], signature: &[u8]) -> PyResult<bool> {
    if crypto_type == ECDSA {
        return Ok(ethereum::verify(public_key, message, signature));
    }
    let crypto = crypto(crypto_type)?;
    let sizes = <[u8; 32]>::try_from(public_key).ok().zip(<&[u8; 64]>::try_from(signature).ok());
    Ok(sizes.is_some_and(|(key, signature)| keys::verify_as(crypto, &key.into(), message, signature)))
}

/// The text of an Ethereum address.
#[pyfunction]
pub(crate) fn ethereum_address(address: [u8; 20]) -> String {
    ethereum::address_text(&address)
}

/// A random BIP-39 phrase.
#[pyfunction]
pub(crate) fn new_phrase(words: usize) -> PyResult<String> {
    keys::new_phrase(words).map_err(|error| wrong_secret(&error))
}

/// The seed of a BIP-39 phrase.
#[pyfunction]
pub(crate) fn phrase_seed<'py>(py: Python<'py>, phrase: &str) -> PyResult<Bound<'py, PyBytes>> {
    keys::phrase_seed(phrase, "").map(|seed| PyBytes::new(py, seed.as_slice())).map_err(|error| wrong_secret(&error))
}

/// Public key and prefix of an SS58 address. `argument` is the name of the address in errors.
#[pyfunction]
pub(crate) fn decode_address<'py>(
    py: Python<'py>,
    argument: &str,
    address: &str,
) -> PyResult<(Bound<'py, PyBytes>, u16)> {
    let wrong = |error: ValueError| ArgumentError::new_err(error.to_string());
    let (account, prefix) = AccountId::parse_any(argument, address).map_err(wrong)?;
    Ok((PyBytes::new(py, &account.0), prefix))
}

/// The SS58 address of a public key.
#[pyfunction]
pub(crate) fn encode_address(public_key: [u8; 32], prefix: u16) -> String {
    AccountId(public_key).address(prefix)
}

fn crypto(number: u8) -> PyResult<CryptoType> {
    CryptoType::parse(&number.to_string()).ok_or_else(|| {
        ArgumentError::new_err(format!("crypto_type: `{number}` is not supported: use 1 (sr25519) or 0 (ed25519)"))
    })
}

fn wrong_secret(error: &KeyError) -> PyErr {
    ArgumentError::new_err(error.to_string())
}
