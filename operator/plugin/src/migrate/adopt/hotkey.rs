//! A migration's hotkey: its address, its subnets and role on the chain, and its Secret.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;
use sidecar_util::{Neuron, Score};

use super::chain::{Chain, Registration};
use crate::cluster::kubectl::Kubectl;
use crate::host::keys::{self, Kind};
use crate::migrate::import::Role;

pub(super) struct Hotkey {
    pub(super) file: PathBuf,
    pub(super) address: String,
    pub(super) subnets: Vec<Registration>,
    /// The file's content at the time its address was read. Only these bytes are sent to the cluster.
    content: Vec<u8>,
}

impl Hotkey {
    /// Reads a hotkey file, and makes sure that no coldkey enters the cluster:
    ///
    /// 1. Rejects a file whose path is that of a coldkey.
    /// 2. Reads the file, and rejects it if it is encrypted.
    /// 3. Checks that the key is registered as a hotkey, which also rules out a renamed coldkey.
    /// 4. Rejects a hotkey that is its own coldkey.
    pub(super) fn read(file: &Path, chain: &Chain, netuid: Option<u16>) -> Result<Self> {
        let name = file.display();
        let unreadable = || format!("cannot read the hotkey `{name}`: pass `--wallet WALLET/HOTKEY` or --hotkey-file");
        let real = fs::canonicalize(file).with_context(unreadable)?;
        let is_coldkey = keys::at_path(&real) == Some(Kind::Coldkey) && !real.ends_with("hotkeys/coldkey");
        ensure!(!is_coldkey, "`{name}` is a coldkey, which must never enter the cluster: use a hotkey");

        let mut content = Vec::new();
        File::open(&real)
            .and_then(|file| file.take(keys::SEARCHED_BYTES).read_to_end(&mut content))
            .with_context(unreadable)?;
        ensure!(
            !content.starts_with(b"$"),
            "the hotkey `{name}` is encrypted: use `import`, and add its password to the output"
        );

        let found = chain.registrations(&real, netuid);
        let found = found.with_context(|| format!("cannot look up the hotkey `{name}` at {}", chain.description))?;
        let address = found.hotkey;
        if found.subnets.is_empty() {
            let subnet = match netuid {
                Some(netuid) => format!("subnet {netuid}"),
                None => "any subnet".into(),
            };
            bail!(
                "{address} of `{name}` is not registered on {subnet} at {}: check --wallet, --netuid and --network",
                chain.description
            );
        }
        ensure!(
            found.subnets.iter().all(|subnet| subnet.neuron.coldkey.to_string() != address),
            "{address} of `{name}` is also its own coldkey, which must never enter the cluster: \
             swap it for a new hotkey"
        );
        Ok(Self { file: real, address, subnets: found.subnets, content })
    }

    /// Returns the Secret to create, or `None` if it already exists with this hotkey's private key.
    pub(super) fn secret(&self, kubectl: &Kubectl, name: &str) -> Result<Option<Secret>> {
        let Some(existing) = kubectl.find::<Secret>(&format!("secret/{name}"))? else {
            let metadata = ObjectMeta { name: Some(name.into()), ..ObjectMeta::default() };
            let data = [("hotkey".into(), ByteString(self.content.clone()))];
            return Ok(Some(Secret { metadata, data: Some(data.into()), ..Secret::default() }));
        };

        let content = existing.data.unwrap_or_default().remove("hotkey").unwrap_or_default().0;
        if content == self.content {
            return Ok(None);
        }

        let file: Value = serde_json::from_slice(&content).unwrap_or_default();
        ensure!(
            file["ss58Address"] == self.address,
            "the Secret `{name}` contains a key other than {}: choose another name with --hotkey-secret",
            self.address
        );
        ensure!(
            ["secretSeed", "secretPhrase", "privateKey"].iter().any(|field| file[field].is_string()),
            "the Secret `{name}` contains only the public key of {}, so the sidecar could not sign: \
             choose another name with --hotkey-secret",
            self.address
        );
        Ok(None)
    }
}

/// Infers a neuron's role. A validator permit alone is inconclusive, because miners on a small subnet have permits too.
pub(super) fn role(neuron: &Neuron) -> Option<Role> {
    if neuron.vtrust > Score(0) {
        Some(Role::Validator)
    } else if neuron.validator_permit {
        None
    } else {
        Some(Role::Miner)
    }
}
