//! Reads and creates the TLS key file of a remote signer, one of its clients, or a gateway.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context;
use sidecar_transport::identity::{Identity, KeyId};

pub(super) fn read_identity(path: &Path) -> anyhow::Result<Identity> {
    parse_identity(path, std::fs::read(path))
}

/// Parses a private key in PEM format.
///
/// # Errors
/// The file cannot be used.
pub fn parse_identity(path: &Path, read: std::io::Result<Vec<u8>>) -> anyhow::Result<Identity> {
    let context = || {
        let path = path.display();
        format!("identity file `{path}` cannot be used: create it with `mycelium-sidecar signer identity {path}`")
    };
    let pem = read.with_context(context)?;
    Identity::from_pem(&String::from_utf8_lossy(&pem)).map_err(anyhow::Error::from_boxed).with_context(context)
}

/// Creates a TLS key, unless the file exists, and returns its public id.
///
/// # Errors
/// The file cannot be written, or contains no key.
pub fn create_identity(path: &Path) -> anyhow::Result<KeyId> {
    let created = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    match created {
        Ok(mut file) => {
            let key = Identity::generate().context("cannot create a TLS key")?;
            let written = file.write_all(key.as_bytes()).and_then(|()| file.sync_all());
            written.with_context(|| format!("cannot write the identity file `{}`", path.display()))?;
        }
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
        Err(error) => {
            return Err(error).with_context(|| format!("cannot create the identity file `{}`", path.display()));
        }
    }
    Ok(read_identity(path)?.id)
}
