//! TLS keys that authenticate the ends of a connection. The peer pins the hash of the public key, so no certificate
//! authority is needed and nothing expires.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use rcgen::{CertificateParams, KeyPair, PublicKeyData};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use sha2::{Digest, Sha256};
use sidecar_util::ValueError;

use crate::Cause;
use crate::tls::CheckCertificate;

/// Hash of a public TLS key: SHA-256 of the `SubjectPublicKeyInfo`, shown as 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId([u8; 32]);

impl KeyId {
    fn of_key(subject_public_key_info: &[u8]) -> Self {
        Self(Sha256::digest(subject_public_key_info).into())
    }

    /// Returns the ID of the public key in a certificate, or `None` if the certificate cannot be parsed.
    pub fn of_certificate(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = ParsedCertificate::try_from(certificate).ok()?;
        Some(Self::of_key(&parsed.subject_public_key_info()))
    }

    /// Returns a certificate check that accepts only certificates for the key with this ID.
    pub fn check(self) -> CheckCertificate {
        Box::new(move |certificate, _| match Self::of_certificate(certificate) {
            Some(found) if found == self => Ok(()),
            Some(found) => Err(rustls::Error::General(format!("its id is {found}, expected {self}"))),
            None => Err(rustls::Error::General("its certificate is malformed".to_owned())),
        })
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for KeyId {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let mut bytes = [0; 32];
        let is_plain = text.len() == 64 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        if !is_plain || hex::decode_to_slice(text, &mut bytes).is_err() {
            let expected = "is not an id of 64 hex digits: run `mycelium-sidecar signer identity` on the other machine";
            return Err(ValueError::new("id", text, expected));
        }
        Ok(Self(bytes))
    }
}

/// This process's TLS key.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The key's hash, which peers pin.
    pub id: KeyId,
    /// The key with its self-signed certificate.
    pub key: Arc<SingleCertAndKey>,
}

impl PartialEq for Identity {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Identity {
    /// Generates a private key in PEM format.
    pub fn generate() -> Result<String, rcgen::Error> {
        Ok(KeyPair::generate()?.serialize_pem())
    }

    /// Parses a private key in PEM format.
    pub fn from_pem(pem: &str) -> Result<Self, Cause> {
        let key = KeyPair::from_pem(pem)?;
        let certificate = CertificateParams::default().self_signed(&key)?;
        let id = KeyId::of_key(&key.subject_public_key_info());
        let private: PrivateKeyDer<'_> = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        let private = rustls::crypto::ring::sign::any_supported_type(&private)?;
        let certified = CertifiedKey::new(vec![certificate.into()], private);
        Ok(Self { id, key: Arc::new(SingleCertAndKey::from(certified)) })
    }
}
