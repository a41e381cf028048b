//! Keeps keys out of a backup, and finds them in the local wallets for a restore.
//!
//! An API token can look like a seed, and a token that is omitted by mistake is lost with the server. A Secret entry is
//! therefore only omitted if a spec uses it as a key, if it is a copy of such a key, or if it is clearly a wallet
//! secret. If a Secret is only referenced for its keys, its unused entries are omitted too.

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use crds::v1alpha1::{SecretKeyRef, SignerSpec};
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;
use serde_json::{Value, json};
use sidecar_util::to_utf8;

use super::index::OmittedKey;
use super::objects::{self, Object};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;
use crate::host::keys::{self, Kind};

/// The minimum length of a secret that is also searched for inside other values. A shorter secret, such as a password,
/// could occur there by chance.
const DISTINCTIVE_LENGTH: usize = 32;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WalletFile {
    ss58_address: Option<String>,
    secret_seed: Option<String>,
    secret_phrase: Option<String>,
    private_key: Option<String>,
}

impl WalletFile {
    fn parse(content: &[u8]) -> Self {
        serde_json::from_slice(&to_utf8(content)).unwrap_or_default()
    }

    fn secrets(&self) -> impl Iterator<Item = &String> {
        [&self.secret_seed, &self.secret_phrase, &self.private_key].into_iter().flatten()
    }

    /// Returns the address if the file also contains a secret to sign with.
    fn signer(&self) -> Option<String> {
        self.secrets().next().and(self.ss58_address.clone())
    }
}

impl OmittedKey {
    /// Describes the key, such as `the hotkey 5Grw…`. The Secret is not named, because several can contain the same
    /// key.
    pub(super) fn describe(&self) -> String {
        self.address.as_ref().map_or(self.content.clone(), |address| format!("{} {address}", self.content))
    }
}

impl fmt::Display for OmittedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (entry `{}` of the Secret `{}`)", self.describe(), self.key, self.secret)
    }
}

/// Returns the Secret entries that a workload's spec uses as keys.
fn declared(workload: &Workload) -> Result<Vec<OmittedKey>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Keys {
        hotkey_secret_ref: Option<SecretKeyRef>,
        hotkey: Option<String>,
        #[serde(default)]
        signer: SignerSpec,
    }
    let entry = |secret: &str, key: &str, content: &str| OmittedKey {
        secret: secret.into(),
        key: key.into(),
        content: content.into(),
        address: None,
        is_required: true,
    };
    let (spec, mut all) = (Keys::deserialize(&workload.spec)?, Vec::new());
    if let Some(SecretKeyRef { name, key, password_key }) = &spec.hotkey_secret_ref {
        all.push(OmittedKey {
            address: spec.hotkey.or(workload.status.hotkey.clone()),
            ..entry(name, key, "the hotkey")
        });
        all.extend(password_key.iter().map(|key| entry(name, key, "the hotkey's password")));
    }
    if let Some(file) = spec.signer.delegate.map(|delegate| delegate.secret_ref) {
        all.push(entry(&file.name, file.key_or("hotkey"), "the delegate key"));
    }
    if let Some(file) = spec.signer.remote.map(|remote| remote.identity_secret_ref) {
        all.push(entry(&file.name, file.key_or("identity"), "the signer identity"));
    }
    Ok(all)
}

fn read_entry(kubectl: &Kubectl, key: &OmittedKey) -> Result<Option<Vec<u8>>> {
    let secret: Option<Secret> = kubectl.find(&format!("secret/{}", key.secret))?;
    Ok(secret.and_then(|secret| secret.data?.remove(&key.key)).map(|content| content.0))
}

fn normalize(content: &[u8]) -> String {
    String::from_utf8_lossy(content).trim().trim_start_matches("0x").to_lowercase()
}

/// The hotkeys and other secret keys that the workloads use. They are used to recognise copies in other Secrets.
#[derive(Default)]
pub(super) struct KnownKeys(BTreeSet<String>);

impl KnownKeys {
    pub(super) fn add(&mut self, kubectl: &Kubectl, workload: &Workload) -> Result<()> {
        for key in declared(workload)? {
            self.learn(&read_entry(&kubectl.in_namespace(workload.namespace()), &key)?.unwrap_or_default());
        }
        Ok(())
    }

    fn learn(&mut self, content: &[u8]) {
        let (file, encoded) = (WalletFile::parse(content), BASE64_STANDARD.encode(content));
        let forms = file.secrets().chain([&encoded]).map(String::as_bytes).chain([content]);
        self.0.extend(forms.map(normalize).filter(|form| !form.is_empty()));
    }

    /// Returns whether an object contains a known key in plain text, for example in a ConfigMap or an environment
    /// variable.
    pub(super) fn occur_in(&self, object: &Object) -> bool {
        let text = json!(object).to_string().to_lowercase();
        self.0.iter().any(|key| key.len() >= DISTINCTIVE_LENGTH && text.contains(key))
    }

    fn is_copy(&self, content: &[u8]) -> bool {
        let text = normalize(content);
        self.0.iter().any(|key| text == *key || (key.len() >= DISTINCTIVE_LENGTH && text.contains(key)))
    }

    /// Removes the fleet's keys from a Secret that the chart references. Returns the names of the removed entries.
    pub(super) fn remove_copies(&self, secret: &mut Object) -> Result<Vec<String>> {
        let mut removed = Vec::new();
        let Some(Value::Object(entries)) = secret.content.get_mut("data") else { return Ok(removed) };
        for (name, encoded) in entries.clone() {
            if self.is_copy(&BASE64_STANDARD.decode(encoded.as_str().unwrap_or_default())?) {
                entries.remove(&name);
                removed.push(name);
            }
        }
        Ok(removed)
    }

    fn is_key(&self, name: &str, content: &[u8]) -> bool {
        self.is_copy(content)
            || WalletFile::parse(content).signer().is_some()
            || keys::find(name, content).is_some_and(|kind| kind != Kind::Unknown)
    }

    /// Removes the keys from a Secret that a workload references, and returns a description of each.
    pub(super) fn remove_from(&self, secret: &mut Object, workload: &Workload) -> Result<Vec<OmittedKey>> {
        let (name, mut declared) = (secret.name().to_owned(), declared(workload)?);
        declared.retain(|key| key.secret == name);
        let mut others =
            ["template", "sidecar"].into_iter().flat_map(|field| objects::references(&workload.spec[field]));
        let is_only_for_keys = !declared.is_empty() && !others.any(|other| other == secret.resource());

        let mut omitted = Vec::new();
        let Some(Value::Object(entries)) = secret.content.get_mut("data") else { return Ok(omitted) };
        for (key, encoded) in entries.clone() {
            let content = BASE64_STANDARD.decode(encoded.as_str().unwrap_or_default())?;
            let address = WalletFile::parse(&content).signer();
            if let Some(known) = declared.iter().find(|known| known.key == key) {
                omitted.push(OmittedKey { address: address.or(known.address.clone()), ..known.clone() });
            } else if is_only_for_keys || self.is_key(&key, &content) {
                let content = if is_only_for_keys { "an unused entry beside a key" } else { "a wallet secret" }.into();
                omitted.push(OmittedKey {
                    secret: name.clone(),
                    key,
                    content,
                    address,
                    is_required: !is_only_for_keys,
                });
            }
        }
        entries.retain(|key, _| omitted.iter().all(|one| one.key != *key));
        if !omitted.is_empty() {
            // The Secret must be mutable, so that the key can be added after a restore.
            secret.content.remove("immutable");
        }
        Ok(omitted)
    }
}

/// Where a restore finds a secret key, such as a hotkey, that the backup has left out.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum KeySource {
    Cluster,
    Wallet(PathBuf),
    Missing,
}

pub(super) fn locate(kubectl: &Kubectl, key: &OmittedKey, wallets: &Path) -> Result<KeySource> {
    let Some(present) = read_entry(kubectl, key)? else {
        let file = key.address.as_ref().and_then(|address| find_in_wallets(wallets, address));
        return Ok(file.map_or(KeySource::Missing, KeySource::Wallet));
    };
    match (WalletFile::parse(&present).ss58_address, &key.address) {
        (Some(found), Some(wanted)) if found != *wanted => {
            bail!("the cluster has {found} in place of {key}: delete that Secret, or put the right key into it")
        }
        _ => Ok(KeySource::Cluster),
    }
}

/// Finds the hotkey file for an address. Only `WALLET/hotkeys` is searched, so that a coldkey never reaches the
/// cluster.
fn find_in_wallets(wallets: &Path, address: &str) -> Option<PathBuf> {
    let content = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    content(wallets).flat_map(|wallet| content(&wallet.join("hotkeys"))).filter(|file| file.is_file()).find(|file| {
        let key = fs::read(file).unwrap_or_default();
        // The address of an encrypted key can only be read from the public key file next to it.
        let found = if key.starts_with(b"$") {
            WalletFile::parse(&fs::read(format!("{}pub.txt", file.display())).unwrap_or_default()).ss58_address
        } else {
            WalletFile::parse(&key).signer()
        };
        found.as_deref() == Some(address)
    })
}

/// Puts the keys from the local wallets back into a saved Secret.
pub(super) fn insert(secret: &mut Object, keys: &[(OmittedKey, KeySource)]) -> Result<()> {
    for (key, source) in keys {
        if let (KeySource::Wallet(file), true) = (source, key.secret == secret.name()) {
            let content = fs::read(file).with_context(|| format!("cannot read `{}`", file.display()))?;
            secret.content.entry("data").or_insert(Value::Null)[&key.key] = json!(BASE64_STANDARD.encode(content));
        }
    }
    Ok(())
}

pub(super) fn check_present(keys: &[(OmittedKey, KeySource)]) -> Result<()> {
    let missing: Vec<_> =
        keys.iter().filter(|(_, source)| *source == KeySource::Missing).map(|(key, _)| key.to_string()).collect();
    ensure!(
        missing.is_empty(),
        "it cannot start without {}: copy your wallets to this machine, pass --wallets, or add the entry with `kubectl edit secret`",
        missing.join(" and ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_of_the_chart_loses_only_copies_of_keys() {
        let (seed, mut known) = ("5e".repeat(32), KnownKeys::default());
        known.learn(json!({ "secretSeed": format!("0x{seed}") }).to_string().as_bytes());
        let token = BASE64_STANDARD.encode("7a".repeat(32));
        let data = json!({ "seed": BASE64_STANDARD.encode(seed), "token": token });
        let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": {}, "data": data });
        let mut secret: Object = serde_json::from_value(secret).unwrap();
        assert_eq!(known.remove_copies(&mut secret).unwrap(), ["seed"]);
        assert_eq!(*secret.field("data"), json!({ "token": token }));
    }

    #[test]
    fn keys_and_their_copies_are_left_out_and_api_tokens_stay() {
        let (seed, token) = ("ab12".repeat(16), "cd34".repeat(16));
        let file = json!({ "secretSeed": format!("0x{seed}"), "ss58Address": "5Own" }).to_string();
        let spec = json!({
            "hotkeySecretRef": { "name": "keys", "passwordKey": "password" },
            "template": { "envFrom": [{ "secretRef": { "name": "env" } }] },
        });
        let workload = serde_json::from_value(json!({ "kind": "Validator", "metadata": {}, "spec": spec })).unwrap();
        let mut known = KnownKeys::default();
        known.learn(file.as_bytes());
        known.learn(b"hunter2\n");
        let saved = |name: &str, entries: &[(&str, &str)]| {
            let data: Value = entries.iter().map(|(key, text)| (*key, BASE64_STANDARD.encode(text))).collect();
            let annotations = json!({ "kubectl.kubernetes.io/last-applied-configuration": file });
            let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name, "annotations": annotations }, "data": data });
            let mut secret = serde_json::from_value::<Object>(secret).unwrap().portable();
            let omitted = known.remove_from(&mut secret, &workload).unwrap();
            assert!(!json!([json!(secret), json!(omitted)]).to_string().contains(&seed));
            let kept: Vec<_> = secret.field("data").as_object().unwrap().keys().cloned().collect();
            assert_eq!(kept.len() + omitted.len(), entries.len());
            (kept.join(" "), omitted)
        };
        let (kept, omitted) = saved("keys", &[("hotkey", &file), ("notes", "words"), ("password", "hunter2")]);
        assert_eq!((&*kept, omitted[0].address.as_deref(), omitted[1].is_required), ("", Some("5Own"), false));
        let dotenv = format!("X={}", seed.to_uppercase());
        let entries =
            [("A", &*dotenv), ("B", "hunter2"), ("HOTKEY_SEED", &token), ("PRIVATE_KEY", &token), ("URL", "a/hunter2")];
        assert_eq!(saved("env", &entries).0, "PRIVATE_KEY URL");
        let is_reported = |text: &str| {
            let object = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": {}, "data": { "a": text } });
            known.occur_in(&serde_json::from_value(object).unwrap())
        };
        assert!(is_reported(&dotenv) && !is_reported(&token));
    }

    #[test]
    fn hotkeys_are_found_by_address_and_coldkeys_never() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("w/hotkeys")).unwrap();
        for (name, text) in [
            ("coldkey", r#"{"ss58Address":"cold","secretSeed":"1"}"#),
            ("hotkeys/a", "\u{feff}{\"ss58Address\":\"plain\",\"secretSeed\":\"1\"}\r\n"),
            ("hotkeys/b", "$NACL"),
            ("hotkeys/bpub.txt", r#"{"ss58Address":"encrypted","secretSeed":null}"#),
        ] {
            fs::write(root.path().join("w").join(name), text).unwrap();
        }
        let found = ["plain", "encrypted", "cold"].map(|address| find_in_wallets(root.path(), address));
        assert_eq!(found, [Some(root.path().join("w/hotkeys/a")), Some(root.path().join("w/hotkeys/b")), None]);
    }
}
