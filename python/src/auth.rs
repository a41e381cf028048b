//! Signs and verifies requests between peers, for `mycelium.auth`. `sidecar_peer::handshake` implements the protocols.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use pyo3::import_exception;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use sidecar_peer::handshake::auth_error::AuthError as Refusal;
use sidecar_peer::handshake::btauth::{self, NonceClock};
use sidecar_peer::handshake::encrypted::{self, KeyExchange};
use sidecar_peer::handshake::fernet;
use sidecar_peer::handshake::nonce::fiber_nonce;
use sidecar_peer::handshake::receiver::{Claim, Receiver, ReceiverRules};
use sidecar_peer::handshake::{CryptoType, Header, Request, Scheme, Sign, SignError, UnixTime, body_hash, plain};
use sidecar_util::{Hotkey, Tao, ValueError, random};

use crate::errors::ArgumentError;
use crate::exit;
use crate::runtime::wait;

import_exception!(mycelium.errors, AuthError);

/// Tasks that verify signatures. One is enough, because each call waits for its signature.
const WORKERS: usize = 1;

/// A keypair of any library. It has the method `sign`, which takes and returns bytes.
struct PythonKey {
    hotkey: Hotkey,
    crypto: CryptoType,
    keypair: Py<PyAny>,
    /// Exception of the last signature.
    failure: Mutex<Option<PyErr>>,
}

impl PythonKey {
    fn new(keypair: &Bound<'_, PyAny>, address: &str) -> PyResult<Self> {
        let crypto = match exit::call_python(keypair.py(), || keypair.getattr_opt("crypto_type"))? {
            Some(number) => CryptoType::parse(&number.str()?.to_string_lossy()),
            None => Some(CryptoType::Sr25519),
        };
        Ok(Self {
            hotkey: parse_hotkey("keypair", address)?,
            crypto: crypto.ok_or_else(|| ArgumentError::new_err("keypair: its type is neither sr25519 nor ed25519"))?,
            keypair: keypair.clone().unbind(),
            failure: Mutex::default(),
        })
    }

    /// Returns the result of a future that signs, or the exception of the keypair.
    fn run<T>(&self, signed: impl Future<Output = Result<T, SignError>>) -> PyResult<T> {
        signed
            .now_or_never()
            .expect("the signature of a Python keypair is always ready")
            .map_err(|error| self.failure.lock().take().unwrap_or_else(|| ArgumentError::new_err(error.to_string())))
    }

    fn sign_now(&self, message: &[u8]) -> PyResult<[u8; 64]> {
        Python::attach(|py| {
            let keypair = self.keypair.bind(py);
            let signature = exit::call_python(py, || {
                // The keypair of a pod distinguishes requests from other messages.
                let method = if keypair.hasattr("sign_request")? { "sign_request" } else { "sign" };
                keypair.call_method1(method, (PyBytes::new(py, message),))
            })?;
            let bytes: Vec<u8> = signature.extract()?;
            let length = bytes.len();
            bytes.try_into().map_err(|_| {
                ArgumentError::new_err(format!(
                    "keypair: its signature has {length} bytes, not 64: use another keypair"
                ))
            })
        })
    }
}

#[async_trait]
impl Sign for PythonKey {
    fn hotkey(&self) -> Hotkey {
        self.hotkey
    }

    fn crypto(&self) -> CryptoType {
        self.crypto
    }

    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
        self.sign_now(message).map_err(|error| {
            *self.failure.lock() = Some(error);
            SignError::NoKey { hotkey: self.hotkey }
        })
    }
}

fn parse_hotkey(argument: &'static str, address: &str) -> PyResult<Hotkey> {
    address.parse().map_err(|error: ValueError| ArgumentError::new_err(format!("{argument}: {error}")))
}

#[expect(clippy::needless_pass_by_value, reason = "`map_err` passes the error by value")]
fn invalid(error: ValueError) -> PyErr {
    ArgumentError::new_err(error.to_string())
}

/// The error for a refused request, with the response that the protocol requires.
fn refused(py: Python<'_>, scheme: Scheme, refusal: &Refusal) -> PyErr {
    let error = exit::exception(py, || AuthError::new_err(refusal.to_string()));
    let value = error.value(py);
    let response = (PyBytes::new(py, &refusal.body(scheme)), refusal.retry_after_s());
    value
        .setattr("reason", refusal.reason())
        .and_then(|()| value.setattr("status", refusal.status(scheme)))
        .and_then(|()| value.setattr("_response", response))
        .err()
        .unwrap_or(error)
}

/// Returns the headers of a `btauth/1` request.
#[pyfunction]
pub(crate) fn btauth_headers(
    keypair: &Bound<'_, PyAny>,
    sender: &str,
    receiver: &str,
    method: &str,
    target: &str,
    body: &[u8],
) -> PyResult<Vec<Header>> {
    static NONCES: NonceClock = NonceClock::new();
    let (key, receiver) = (PythonKey::new(keypair, sender)?, parse_hotkey("receiver", receiver)?);
    let hash = body_hash(body);
    let request = Request { method, target, body_hash: Some(&hash) };
    key.run(btauth::headers(&key, &receiver, request, NONCES.next(UnixTime::now())))
}

/// Returns the headers of a request in Fiber's plain scheme. `body` is `None` for a GET without a body.
#[pyfunction]
#[pyo3(signature = (keypair, sender, receiver, nonce, body))]
pub(crate) fn plain_headers(
    keypair: &Bound<'_, PyAny>,
    sender: &str,
    receiver: &str,
    nonce: &str,
    body: Option<&[u8]>,
) -> PyResult<Vec<Header>> {
    let (key, receiver) = (PythonKey::new(keypair, sender)?, parse_hotkey("miner_ss58_address", receiver)?);
    key.run(plain::headers(&key, &receiver, nonce, body))
}

/// Returns the headers of a request in Fiber's encrypted scheme.
#[pyfunction]
pub(crate) fn encrypted_headers(
    keypair: &Bound<'_, PyAny>,
    sender: &str,
    receiver: &str,
    nonce: &str,
    uuid: &str,
) -> PyResult<Vec<Header>> {
    let (key, receiver) = (PythonKey::new(keypair, sender)?, parse_hotkey("miner_ss58_address", receiver)?);
    key.run(encrypted::headers(&key, &receiver, nonce, uuid))
}

/// Creates a nonce in Fiber's format.
#[pyfunction]
pub(crate) fn new_nonce() -> String {
    fiber_nonce(UnixTime::now(), &mut random::generator())
}

/// A symmetric key of Fiber's encrypted scheme.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct SymmetricKey(fernet::SymmetricKey);

#[pymethods]
impl SymmetricKey {
    /// Parses a key from base64, in either alphabet.
    #[new]
    fn new(text: &str) -> PyResult<Self> {
        fernet::SymmetricKey::parse(text).map(Self).map_err(invalid)
    }

    /// The key in URL-safe base64. New versions of `cryptography` no longer accept the other alphabet, which Fiber uses.
    #[getter]
    fn text(&self) -> String {
        self.0.to_url_safe_text().to_string()
    }

    /// Creates a token.
    fn encrypt<'py>(&self, py: Python<'py>, content: &[u8]) -> Bound<'py, PyBytes> {
        PyBytes::new(py, self.0.encrypt(content).as_bytes())
    }

    /// Decrypts a token of any age.
    fn decrypt<'py>(&self, py: Python<'py>, token: &[u8]) -> PyResult<Bound<'py, PyBytes>> {
        let content = self.0.decrypt(token, UnixTime::now(), Duration::MAX);
        Ok(PyBytes::new(py, &content.map_err(|refusal| refused(py, Scheme::Encrypted, &refusal))?))
    }
}

/// Creates a symmetric key for a receiver. Returns the key, its uuid, and the body of the request that sends the key.
/// `response` is the receiver's response to the request for its public key. If the receiver signed it, its signature
/// must be that of `receiver`.
#[pyfunction]
pub(crate) fn offer_key(response: &[u8], receiver: &str) -> PyResult<(SymmetricKey, String, String)> {
    let wrong = |reason: &str| ArgumentError::new_err(format!("public key of {receiver}: {reason}"));
    let answer: encrypted::PublicKeyBody = serde_json::from_slice(response)
        .map_err(|_| wrong("the response has no field `public_key`: check the address of the receiver"))?;
    if answer.signature.is_some() && !answer.is_signed_by(&parse_hotkey("receiver", receiver)?, UnixTime::now()) {
        return Err(wrong(
            "another hotkey has signed it, or the signature is old: check the address, the hotkey and the clock of the receiver",
        ));
    }
    let offer = encrypted::offer(&answer.public_key, &mut random::generator()).map_err(invalid)?;
    let body = serde_json::json!(offer.body).to_string();
    Ok((SymmetricKey(offer.key), offer.uuid, body))
}

/// The signed-request headers of a request, not verified yet.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct RequestClaim(Claim);

#[pymethods]
impl RequestClaim {
    /// Reads the headers of a request.
    #[new]
    #[expect(clippy::needless_pass_by_value, reason = "Python's values are converted to owned ones")]
    fn new(py: Python<'_>, headers: Vec<(Vec<u8>, Vec<u8>)>, address: Option<&str>) -> PyResult<Self> {
        let mut map = HeaderMap::new();
        for (name, value) in &headers {
            if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name), HeaderValue::from_bytes(value)) {
                map.append(name, value);
            }
        }
        let claim = Claim::read(&map).map_err(|(scheme, refusal)| refused(py, scheme, &refusal))?;
        let address: Option<IpAddr> = address.and_then(|address| address.parse().ok());
        Ok(Self(match address {
            Some(address) => claim.with_address(address),
            None => claim,
        }))
    }

    /// Address of the sender's hotkey.
    #[getter]
    fn sender(&self) -> String {
        self.0.sender.to_string()
    }

    /// `btauth/1`, `plain` or `encrypted`.
    #[getter]
    fn scheme(&self) -> &'static str {
        self.0.scheme.name()
    }

    #[getter]
    fn nonce(&self) -> &str {
        &self.0.nonce
    }

    /// Name of the symmetric key.
    #[getter]
    fn uuid(&self) -> Option<&str> {
        self.0.uuid.as_deref()
    }

    /// The error for a sender that is not registered, or whose stake in alpha is too low.
    #[pyo3(signature = (stake))]
    fn refuse_sender(&self, py: Python<'_>, stake: Option<f64>) -> PyResult<()> {
        let refusal = match stake {
            None => Refusal::UnknownHotkey,
            Some(stake) => Refusal::LowStake(format!("{stake:.9}").parse::<Tao>().map_err(invalid)?),
        };
        Err(refused(py, self.0.scheme, &refusal))
    }

    /// The error for a request that another process has already accepted.
    fn refuse_replay(&self, py: Python<'_>) -> PyResult<()> {
        Err(refused(py, self.0.scheme, &sidecar_peer::handshake::nonce::NonceProblem::Used.into()))
    }
}

/// Verifies requests that are addressed to one hotkey, in all three schemes.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct RequestReceiver {
    receiver: Arc<Receiver>,
    exchange: OnceLock<KeyExchange>,
}

#[pymethods]
impl RequestReceiver {
    /// `age_max` is the maximum age of `btauth/1` requests in seconds.
    #[new]
    fn new(py: Python<'_>, hotkey: &str, age_max: f64, accept_unbound: bool, encrypted: bool) -> PyResult<Self> {
        let hotkey = parse_hotkey("hotkey", hotkey)?;
        let age_max = Duration::try_from_secs_f64(age_max)
            .map_err(|_| ArgumentError::new_err(format!("max_age: `{age_max}` is not a number of seconds")))?;
        let fiber_scheme = if encrypted { Scheme::Encrypted } else { Scheme::Plain };
        let rules = ReceiverRules { age_max, accept_unbound, fiber_scheme };
        let receiver = wait(py, async move { Receiver::spawn(&hotkey, rules, WORKERS, UnixTime::now()) })?;
        Ok(Self { receiver: Arc::new(receiver), exchange: OnceLock::new() })
    }

    /// Checks receiver and time, which need neither the body nor the signature.
    fn check(&self, py: Python<'_>, claim: &RequestClaim) -> PyResult<()> {
        self.receiver.check(&claim.0, UnixTime::now()).map_err(|refusal| refused(py, claim.0.scheme, &refusal))
    }

    /// Verifies the signature and stores the nonce.
    fn prove(&self, py: Python<'_>, claim: &RequestClaim, method: String, target: String, body: &[u8]) -> PyResult<()> {
        let (receiver, signed, hash) = (self.receiver.clone(), claim.0.clone(), body_hash(body));
        let proof = wait(py, async move {
            let request = Request { method: &method, target: &target, body_hash: Some(&hash) };
            receiver.prove(&signed, request, UnixTime::now()).await
        })?;
        proof.map(drop).map_err(|refusal| refused(py, claim.0.scheme, &refusal))
    }

    /// Returns the symmetric key of a verified request.
    fn key(&self, py: Python<'_>, claim: &RequestClaim) -> PyResult<SymmetricKey> {
        let uuid = claim.0.uuid.as_deref().unwrap_or_default();
        let key = self.receiver.symmetric_keys().get(&claim.0.sender, uuid, UnixTime::now());
        key.map(SymmetricKey).map_err(|refusal| refused(py, claim.0.scheme, &refusal))
    }

    /// Decrypts the body of a verified request.
    fn decrypt<'py>(&self, py: Python<'py>, claim: &RequestClaim, token: &[u8]) -> PyResult<Bound<'py, PyBytes>> {
        let content = self.receiver.decrypt(&claim.0, token, UnixTime::now());
        Ok(PyBytes::new(py, &content.map_err(|refusal| refused(py, claim.0.scheme, &refusal))?))
    }

    /// Returns the signed response to a request for the public key.
    fn public_key(&self, keypair: &Bound<'_, PyAny>, address: &str) -> PyResult<String> {
        let key = PythonKey::new(keypair, address)?;
        let exchange = self.exchange()?;
        let body = key.run(exchange.public_key(&key, UnixTime::now()))?;
        Ok(serde_json::json!(body).to_string())
    }

    /// Whether the receiver can exchange symmetric keys.
    #[getter]
    fn has_private_key(&self) -> bool {
        self.exchange.get().is_some()
    }

    /// Uses an RSA key in PKCS#8 PEM format for the exchange of symmetric keys.
    fn use_private_key(&self, pem: &str) -> PyResult<()> {
        let exchange = KeyExchange::from_pkcs8_pem(pem).map_err(invalid)?;
        self.exchange.get_or_init(|| exchange);
        Ok(())
    }

    /// Decrypts and stores the symmetric key in the body of a verified exchange. Returns the key.
    fn accept_key(&self, py: Python<'_>, claim: &RequestClaim, body: &[u8]) -> PyResult<SymmetricKey> {
        let exchange = self.exchange()?;
        let uuid = claim.0.uuid.as_deref().unwrap_or_default();
        let accepted = exchange.unwrap(body, uuid).and_then(|key| {
            self.receiver.symmetric_keys().insert(&claim.0.sender, uuid, key.clone(), UnixTime::now())?;
            Ok(SymmetricKey(key))
        });
        accepted.map_err(|refusal| refused(py, claim.0.scheme, &refusal))
    }

    /// Stores a symmetric key that another process has accepted.
    fn add_key(&self, py: Python<'_>, claim: &RequestClaim, key: &SymmetricKey) -> PyResult<()> {
        let uuid = claim.0.uuid.as_deref().unwrap_or_default();
        let stored = self.receiver.symmetric_keys().insert(&claim.0.sender, uuid, key.0.clone(), UnixTime::now());
        stored.map_err(|refusal| refused(py, claim.0.scheme, &refusal))
    }
}

impl RequestReceiver {
    fn exchange(&self) -> PyResult<&KeyExchange> {
        self.exchange.get().ok_or_else(|| ArgumentError::new_err("the receiver has no private key"))
    }
}

/// Creates an RSA key in PKCS#8 PEM format. This takes up to one second.
#[pyfunction]
pub(crate) fn new_private_key(py: Python<'_>) -> PyResult<String> {
    let created = exit::detach(py, || KeyExchange::generate(&mut random::generator())?.to_pkcs8_pem());
    let pem = created.map_err(|error| ArgumentError::new_err(format!("cannot create an RSA key: {error}")))?;
    Ok(pem.to_string())
}
