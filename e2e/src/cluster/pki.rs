//! A cluster's keys and certificates. Kubernetes, etcd and aggregated API servers have separate certificate
//! authorities.
//!
//! Each authority grants one permission, and none of the others: access to the API server, access to etcd (for the API
//! server only), or authentication of users on behalf of aggregated API servers.
//!
//! A certificate is created once, and replaced only if its names or its authority change.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType, date_time_ymd,
};
use serde_json::json;

use crate::{layout::write_file, sha256_hex};

/// Directory of keys and certificates.
pub struct Pki {
    folder: PathBuf,
}

/// A certificate authority with its key.
pub struct Authority {
    name: &'static str,
    certificate: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    fingerprint: String,
}

/// Paths of a certificate and its key.
#[derive(Clone, Debug)]
pub struct Pair {
    /// The certificate, in PEM.
    pub certificate: PathBuf,
    /// The private key, in PEM (PKCS#8).
    pub key: PathBuf,
}

/// Identity in a certificate.
pub struct Subject<'a> {
    /// File name without extension.
    pub file: &'a str,
    /// Common name, which is the user name in Kubernetes.
    pub user: &'a str,
    /// Organisation, which is the group in Kubernetes.
    pub group: Option<&'a str>,
    /// DNS names and IP addresses of a server. Empty for clients.
    pub serves: &'a [String],
}

impl Pki {
    /// Uses the keys and certificates in `folder`.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder }
    }

    /// Loads the authority with this name, or creates it.
    pub fn authority(&self, name: &'static str) -> Result<Authority> {
        let pair = self.pair(name);
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(name, None);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages =
            vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params);
        let key = match fs::read_to_string(&pair.key) {
            Ok(pem) if pair.certificate.exists() => KeyPair::from_pem(&pem)
                .with_context(|| format!("`{}` does not contain a valid key", pair.key.display()))?,
            _ => {
                let key = KeyPair::generate().context("cannot create a key")?;
                let certificate = params.self_signed(&key).context("cannot sign the certificate of an authority")?;
                write_file(&pair.key, key.serialize_pem().as_bytes(), 0o600)?;
                write_file(&pair.certificate, certificate.pem().as_bytes(), 0o644)?;
                key
            }
        };
        let present = fs::read(&pair.certificate)
            .with_context(|| format!("cannot read the certificate `{}`", pair.certificate.display()))?;
        // The issuer only needs the name and the key, so there is no need to parse the certificate.
        Ok(Authority {
            name,
            certificate: pair.certificate,
            issuer: Issuer::new(params, key),
            fingerprint: sha256_hex(present),
        })
    }

    /// Returns a certificate for `subject`. Creates it if it does not exist, or if the subject or the authority has
    /// changed.
    pub fn issue(&self, authority: &Authority, subject: &Subject<'_>) -> Result<Pair> {
        let pair = self.pair(subject.file);
        let note = format!(
            "{} {} {} {} {}\n",
            authority.name,
            authority.fingerprint,
            subject.user,
            subject.group.unwrap_or("-"),
            subject.serves.join(",")
        );
        let note_file = self.folder.join(format!("{}.subject", subject.file));
        let known = fs::read_to_string(&note_file).is_ok_and(|known| known == note);
        if known && pair.certificate.exists() && pair.key.exists() {
            return Ok(pair);
        }
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(subject.user, subject.group);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !subject.serves.is_empty() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        for name in subject.serves {
            params.subject_alt_names.push(match name.parse() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => {
                    SanType::DnsName(name.as_str().try_into().with_context(|| format!("invalid DNS name `{name}`"))?)
                }
            });
        }
        set_validity(&mut params);
        let key = KeyPair::generate().context("cannot create a key")?;
        let certificate = params.signed_by(&key, &authority.issuer).context("cannot sign a certificate")?;
        write_file(&pair.key, key.serialize_pem().as_bytes(), 0o600)?;
        write_file(&pair.certificate, certificate.pem().as_bytes(), 0o644)?;
        // Written last, so that the next run replaces an incomplete pair.
        write_file(&note_file, note.as_bytes(), 0o644)?;
        Ok(pair)
    }

    /// Key pair for service account tokens. The public key is in `certificate`.
    pub fn token_key(&self) -> Result<Pair> {
        let pair = Pair { certificate: self.folder.join("tokens.pub"), key: self.folder.join("tokens.key") };
        if !(pair.certificate.exists() && pair.key.exists()) {
            let key = KeyPair::generate().context("cannot create a key")?;
            write_file(&pair.key, key.serialize_pem().as_bytes(), 0o600)?;
            write_file(&pair.certificate, key.public_key_pem().as_bytes(), 0o644)?;
        }
        Ok(pair)
    }

    /// Paths of the certificate and the key with this name.
    pub fn pair(&self, name: &str) -> Pair {
        Pair { certificate: self.folder.join(format!("{name}.crt")), key: self.folder.join(format!("{name}.key")) }
    }
}

impl Authority {
    /// Path of the authority's certificate.
    pub fn certificate(&self) -> PathBuf {
        self.certificate.clone()
    }
}

/// A kubeconfig with embedded certificates, so that it can be copied. It is JSON, which Kubernetes reads as well as
/// YAML.
pub fn kubeconfig(server: &str, authority: &Authority, pair: &Pair, user: &str) -> Result<Vec<u8>> {
    let embed = |path: &Path| -> Result<String> {
        Ok(BASE64_STANDARD.encode(fs::read(path).with_context(|| format!("cannot read `{}`", path.display()))?))
    };
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{
            "name": "mycelium",
            "cluster": { "server": server, "certificate-authority-data": embed(&authority.certificate)? },
        }],
        "users": [{
            "name": user,
            "user": {
                "client-certificate-data": embed(&pair.certificate)?,
                "client-key-data": embed(&pair.key)?,
            },
        }],
        "contexts": [{ "name": "mycelium", "context": { "cluster": "mycelium", "user": user } }],
        "current-context": "mycelium",
    });
    let mut text = serde_json::to_vec_pretty(&config)?;
    text.push(b'\n');
    Ok(text)
}

fn distinguished_name(user: &str, group: Option<&str>) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    if let Some(group) = group {
        name.push(DnType::OrganizationName, group);
    }
    name.push(DnType::CommonName, user);
    name
}

fn set_validity(params: &mut CertificateParams) {
    // The dates are fixed, so that a local cluster keeps working for years and after a wrong system time.
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2045, 1, 1);
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn issue(pki: &Pki, serves: &[&str]) -> Vec<u8> {
        let authority = pki.authority("ca").unwrap();
        let serves: Vec<String> = serves.iter().map(ToString::to_string).collect();
        let subject = Subject { file: "api", user: "kube-apiserver", group: Some("system:masters"), serves: &serves };
        fs::read(pki.issue(&authority, &subject).unwrap().certificate).unwrap()
    }

    #[test]
    fn certificate_changes_only_with_its_names_or_authority() {
        let folder = tempfile::tempdir().unwrap();
        let pki = Pki::new(folder.path().to_owned());
        let first = issue(&pki, &["10.44.0.1", "kubernetes.default.svc"]);
        assert_eq!(first, issue(&pki, &["10.44.0.1", "kubernetes.default.svc"]));
        let second = issue(&pki, &["10.44.0.1"]);
        assert_ne!(first, second);
        fs::remove_file(pki.pair("ca").key).unwrap();
        assert_ne!(second, issue(&pki, &["10.44.0.1"]));
    }

    #[test]
    fn only_the_owner_can_read_private_keys() {
        let folder = tempfile::tempdir().unwrap();
        let pki = Pki::new(folder.path().to_owned());
        issue(&pki, &[]);
        let tokens = pki.token_key().unwrap();
        for key in [pki.pair("ca").key, pki.pair("api").key, tokens.key] {
            assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600, "{}", key.display());
        }
    }

    #[test]
    fn kubeconfig_contains_the_key() {
        let folder = tempfile::tempdir().unwrap();
        let pki = Pki::new(folder.path().to_owned());
        issue(&pki, &[]);
        let authority = pki.authority("ca").unwrap();
        let text = kubeconfig("https://10.44.0.1:6443", &authority, &pki.pair("api"), "admin").unwrap();
        let config: serde_json::Value = serde_json::from_slice(&text).unwrap();
        let key = config["users"][0]["user"]["client-key-data"].as_str().unwrap();
        assert_eq!(BASE64_STANDARD.decode(key).unwrap(), fs::read(pki.pair("api").key).unwrap());
    }
}
