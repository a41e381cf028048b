//! Reads and checks the keys and configuration files that the sidecar mounts.

use std::collections::BTreeMap;

use crds::v1alpha1::Network;
use crds::v1alpha1::conditions::reason;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use sidecar_metagraph::keys::{self, KeyError};
use sidecar_util::Hotkey;

use crate::cluster::hotkeys::FoundHotkey;
use crate::context::Context;
use crate::error::Error;
use crate::model::workload::{DELEGATE_FILE, File, HOTKEY_FILE, Workload};
use crate::resources::sidecar::HOTKEY_VOLUME;

/// Why a file that the sidecar needs cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileProblem {
    pub(crate) file: File,
    pub(crate) cause: FileCause,
}

impl FileProblem {
    /// Returns the reason and message for a status condition.
    pub(crate) fn explain(&self, namespace: &str) -> (&'static str, String) {
        let File { field, kind, object, key, .. } = &self.file;
        let path = format!("{kind} `{namespace}/{object}`");
        let (missing, command) = match *kind {
            "Secret" => (reason::SECRET_NOT_FOUND, "secret generic"),
            _ => (reason::CONFIG_MAP_NOT_FOUND, "configmap"),
        };
        match &self.cause {
            FileCause::Missing => {
                let message = format!(
                    "{field}: {path} does not exist: create the {kind} with \
                     `kubectl -n {namespace} create {command} {object} --from-file={key}=PATH_OF_FILE`"
                );
                (missing, message)
            }
            FileCause::KeyMissing(found) => {
                let found = if found.is_empty() { "none".to_owned() } else { found.join(", ") };
                let message = format!(
                    "{field}: {path} has no key `{key}` (existing keys: {found}): change the key in the spec, or add the key"
                );
                (missing, message)
            }
            FileCause::Malformed(why) => (reason::INVALID_SECRET, format!("{field}: key `{key}` of {path}: {why}")),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FileCause {
    /// The Secret or ConfigMap does not exist.
    Missing,
    /// The Secret or ConfigMap has no entry with the name in the spec. The value lists the names of its entries.
    KeyMissing(Vec<String>),
    /// The content is not a usable wallet file.
    Malformed(String),
}

/// Checks all files that the sidecar mounts, and returns the hotkey's address if they are usable. Private keys never
/// leave this function.
///
/// 1. Starts with the address in `spec.hotkey`, if there is one.
/// 2. Reads and checks the key files, then the configuration files, and stops at the first problem.
/// 3. Returns the address from the hotkey file or the spec. It is a problem if neither gives one.
pub(super) async fn read_hotkey(
    ctx: &Context,
    workload: &Workload,
    network: Option<&Network>,
) -> Result<Result<FoundHotkey, FileProblem>, Error> {
    let mut files = workload.spec.key_files();
    if let Some(network) = network {
        files.extend(workload.spec.config_files(network));
    }

    let mut has_secret = false;
    let mut hotkey = workload.spec.hotkey.as_ref().and_then(|hotkey| hotkey.parse().ok());
    for file in files {
        let content = match read_file(ctx, &workload.key.namespace, &file).await? {
            Ok(content) => content,
            Err(cause) => return Ok(Err(FileProblem { file, cause })),
        };
        if file.name == HOTKEY_FILE && keys::parse_hotkey(&content).is_ok() {
            has_secret = true;
        }
        match check_file(workload, &file, &content, hotkey) {
            Ok(found) => hotkey = found,
            Err(cause) => return Ok(Err(FileProblem { file, cause })),
        }
    }

    let Some(hotkey) = hotkey else {
        let file =
            File { field: "hotkey", kind: "Secret", object: String::new(), key: String::new(), name: HOTKEY_FILE };
        let cause = FileCause::Malformed("enter the SS58 address of the hotkey".into());
        return Ok(Err(FileProblem { file, cause }));
    };
    Ok(Ok(FoundHotkey { hotkey, has_secret }))
}

/// Returns whether a pod that is created from `manifest` now would start with `hotkey`, which is not the spec's hotkey.
pub(super) async fn would_load(
    ctx: &Context,
    workload: &Workload,
    manifest: &Pod,
    hotkey: Hotkey,
) -> Result<bool, Error> {
    // With a remote signer or a delegate, the hotkey is part of the manifest.
    let Some(file) = mounted_hotkey_file(manifest) else { return Ok(true) };
    if workload.spec.key_files().contains(&file) {
        return Ok(false);
    }
    let Ok(content) = read_file(ctx, &workload.key.namespace, &file).await? else { return Ok(false) };
    Ok(match keys::public_hotkey(&content) {
        Ok(found) => found == hotkey,
        Err(error) => matches!(error, KeyError::Encrypted),
    })
}

fn mounted_hotkey_file(manifest: &Pod) -> Option<File> {
    let volume = manifest.spec.as_ref()?.volumes.as_ref()?.iter().find(|volume| volume.name == HOTKEY_VOLUME)?;
    volume.projected.as_ref()?.sources.as_ref()?.iter().find_map(|source| {
        let secret = source.secret.as_ref()?;
        let key = secret.items.as_ref()?.iter().find(|item| item.path == HOTKEY_FILE)?.key.clone();
        Some(File { field: "hotkeySecretRef", kind: "Secret", object: secret.name.clone(), key, name: HOTKEY_FILE })
    })
}

/// Reads a file from its Secret or ConfigMap. The outer error is a failed API request, and the inner error is a missing
/// object or key.
async fn read_file(ctx: &Context, namespace: &str, file: &File) -> Result<Result<Vec<u8>, FileCause>, Error> {
    let mut data = if file.kind == "Secret" {
        let Some(secret) = super::get::<Secret>(ctx, namespace, &file.object).await? else {
            return Ok(Err(FileCause::Missing));
        };
        secret.data.unwrap_or_default().into_iter().map(|(key, content)| (key, content.0)).collect()
    } else {
        let Some(map) = super::get::<ConfigMap>(ctx, namespace, &file.object).await? else {
            return Ok(Err(FileCause::Missing));
        };
        let data = map.data.unwrap_or_default().into_iter().map(|(key, content)| (key, content.into_bytes()));
        data.collect::<BTreeMap<_, _>>()
    };
    let content = data.remove(&file.key);
    Ok(content.ok_or_else(|| FileCause::KeyMissing(data.into_keys().collect())))
}

/// Checks a file, and returns the hotkey's address if it is known from this file or from the `hotkey` argument.
fn check_file(
    workload: &Workload,
    file: &File,
    content: &[u8],
    hotkey: Option<Hotkey>,
) -> Result<Option<Hotkey>, FileCause> {
    if ![HOTKEY_FILE, DELEGATE_FILE].contains(&file.name) {
        return Ok(hotkey);
    }
    let has_password = workload.spec.secret.as_ref().is_some_and(|secret| secret.password_key.is_some());
    match (keys::public_hotkey(content), hotkey) {
        (Ok(_), hotkey) if file.name == DELEGATE_FILE => Ok(hotkey),
        (Ok(found), Some(entered)) if found != entered => Err(FileCause::Malformed(format!(
            "the file contains hotkey {found}, but the field `hotkey` is {entered}: correct one of them"
        ))),
        (Ok(found), _) => Ok(Some(found)),
        (Err(KeyError::Encrypted), entered) if file.name == HOTKEY_FILE && has_password => Ok(entered),
        (Err(KeyError::Encrypted), _) if file.name == HOTKEY_FILE => Err(FileCause::Malformed(
            "the file is encrypted: add its password to the Secret, and set hotkeySecretRef.passwordKey and hotkey"
                .into(),
        )),
        (Err(error), _) => Err(FileCause::Malformed(error.to_string())),
    }
}
