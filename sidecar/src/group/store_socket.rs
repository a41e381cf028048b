//! The store's Unix socket. In a validator, either the local group member or a remote store serves it, and the Network
//! can switch between the two.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_stream::wrappers::UnixListenerStream;
use tracing::warn;

use crate::net::socket::bind_socket;

/// The path of the store's socket. Only one clone can bind it at a time.
#[derive(Clone)]
pub(crate) struct StoreSocket(Arc<Mutex<PathBuf>>);

/// Exclusive use of the store's socket. Dropping this value removes the socket file.
pub(crate) struct BoundSocket(OwnedMutexGuard<PathBuf>);

impl StoreSocket {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self(Arc::new(Mutex::new(path)))
    }

    /// Creates the socket, as soon as its previous user has removed it.
    pub(crate) async fn bind(&self) -> anyhow::Result<(BoundSocket, UnixListenerStream)> {
        let path = self.0.clone().lock_owned().await;
        let listener = bind_socket("--socket", &path)?;
        Ok((BoundSocket(path), UnixListenerStream::new(listener)))
    }
}

impl BoundSocket {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for BoundSocket {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(self.path()) {
            warn!(%error, socket = %self.path().display(), "cannot remove the socket of the store");
        }
    }
}
