//! Records in `subnet.json` which subnet the netuid refers to, so that a restarted sidecar does not accept a different
//! subnet that has taken over the netuid.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use sidecar_metagraph::{QuerierHandle, Registration};
use sidecar_util::{BlockHash, NetUid, check_version, write_durably};
use tracing::warn;

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    genesis_hash: BlockHash,
    netuid: NetUid,
    registered_at: u64,
}

/// The `subnet.json` file, and the subnet registration that it records.
pub(crate) struct SubnetFile {
    path: PathBuf,
    pub(crate) registration: Option<Registration>,
}

impl SubnetFile {
    /// Reads the file, if it exists.
    ///
    /// # Errors
    /// The file is unreadable, damaged, or of a newer version.
    pub(crate) fn open(data_dir: &Path) -> anyhow::Result<Self> {
        let path = data_dir.join("subnet.json");
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self { path, registration: None }),
            read => read.with_context(|| format!("cannot read `{}`: check --data-dir", path.display()))?,
        };
        check_version(&path, &bytes, "version", VERSION)?;
        let Stored { genesis_hash, netuid, registered_at, .. } = serde_json::from_slice(&bytes).with_context(|| {
            format!(
                "`{}` is damaged: check that the netuid still belongs to your subnet, then delete the file",
                path.display()
            )
        })?;
        Ok(Self { path, registration: Some(Registration { genesis_hash, netuid, block: registered_at }) })
    }

    /// Updates the file whenever the querier follows a different subnet registration, until the querier stops. A failed
    /// write is retried after the next metagraph refresh.
    pub(crate) async fn follow(mut self, chain: QuerierHandle) {
        let (mut views, mut has_warned) = (chain.watch(), false);
        loop {
            let registration = views.borrow_and_update().registration;
            if let Some(new) = registration.filter(|new| Some(*new) != self.registration) {
                let path = self.path.clone();
                let written = tokio::task::spawn_blocking(move || write(&path, new)).await;
                match written.unwrap_or_else(|error| Err(std::io::Error::other(error))) {
                    Ok(()) => self.registration = registration,
                    Err(error) if !std::mem::replace(&mut has_warned, true) => {
                        warn!(%error, path = %self.path.display(), "a restart would forget the identity of the subnet");
                    }
                    Err(_) => {}
                }
            }
            if views.changed().await.is_err() {
                return;
            }
        }
    }
}

fn write(path: &Path, Registration { genesis_hash, netuid, block }: Registration) -> std::io::Result<()> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    let stored = Stored { version: VERSION, genesis_hash, netuid, registered_at: block };
    write_durably(path, &[&serde_json::to_vec(&stored)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_opens_and_other_files_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let open = |content: &str| {
            std::fs::write(directory.path().join("subnet.json"), content).unwrap();
            SubnetFile::open(directory.path()).map(|file| file.registration).map_err(|error| error.to_string())
        };
        let sample = format!(r#"{{"version":1,"genesis_hash":"0x{}","netuid":3,"registered_at":9}}"#, "07".repeat(32));
        let registration = Registration { genesis_hash: BlockHash([7; 32]), netuid: NetUid(3), block: 9 };
        assert_eq!(open(&sample), Ok(Some(registration)));
        for (content, part) in [(r#"{"version":2}"#, "subnet.json` has version 2"), ("{", "then delete the file")] {
            let error = open(content).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }
}
