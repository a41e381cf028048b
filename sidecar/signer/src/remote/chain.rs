//! The remote signer's own chain connection, which provides the metadata to decode extrinsics, and the
//! hotkey's funds.
//!
//! On a rate-limited endpoint, connecting or downloading a new runtime's metadata takes longer than a client waits.
//! Both therefore run independently of any request.

use std::sync::Arc;
use std::time::Duration;

use sidecar_metagraph::RequestLimiters;
use sidecar_metagraph::extrinsics::{ExtrinsicInspector, HotkeyFunds, Inspected};
use sidecar_util::{Endpoint, Hotkey, UnsignedExtrinsic, ValueError};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{info, warn};

/// Timeout for decoding an extrinsic with the endpoint's metadata. It must be shorter than the client's timeout.
const INSPECT_DEADLINE: Duration = Duration::from_secs(4);

/// Time between two checks of the connection, and between two attempts to connect.
const RECONNECT: Duration = Duration::from_secs(2);

pub(super) struct Chain {
    endpoint: Endpoint,
    /// The last connection, or why the last attempt failed.
    inspector: watch::Sender<Result<Arc<ExtrinsicInspector>, String>>,
}

impl Chain {
    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, inspector: watch::Sender::new(Err("the signer is still connecting".to_owned())) }
    }

    /// Connects, and replaces each lost connection. This never returns.
    pub(super) async fn stay_connected(&self) {
        let (limiters, endpoint) = (RequestLimiters::default(), &self.endpoint);
        let mut has_warned = false;
        loop {
            let is_open = self.inspector.borrow().as_ref().is_ok_and(|inspector| inspector.is_open());
            if !is_open {
                let connected = ExtrinsicInspector::connect(endpoint, &limiters).await.map_err(|error| error.chain());
                match &connected {
                    Ok(_) => info!(%endpoint, "connected to the chain"),
                    Err(error) if !has_warned => warn!(%endpoint, error, "cannot connect to the chain yet"),
                    Err(_) => {}
                }
                has_warned = connected.is_err();
                drop(self.inspector.send_replace(connected.map(Arc::new)));
            }
            tokio::time::sleep(RECONNECT).await;
        }
    }

    /// Reads the funds in the hotkey's account, as soon as there is a connection.
    pub(super) async fn funds(&self, hotkey: Hotkey) -> Result<HotkeyFunds, String> {
        self.connected().await?.reads().hotkey_funds(hotkey).await.map_err(|error| error.chain())
    }

    async fn connected(&self) -> Result<Arc<ExtrinsicInspector>, String> {
        let mut inspectors = self.inspector.subscribe();
        let open = inspectors.wait_for(|found| found.as_ref().is_ok_and(|inspector| inspector.is_open()));
        open.await.map_err(|error| error.to_string()).and_then(|open| (*open).clone())
    }

    /// Decodes an extrinsic and derives its payload. The outer error means that the chain cannot be read, and the inner
    /// error means that the call must never be signed.
    pub(super) async fn inspect(&self, extrinsic: UnsignedExtrinsic) -> Result<Result<Inspected, ValueError>, String> {
        let inspected = async {
            let inspector = self.connected().await?;
            // The task outlives the deadline, so that the next request finds the metadata of a new runtime.
            let task = tokio::spawn(async move { inspector.inspect(&extrinsic).await });
            task.await.map_err(|error| error.to_string())?.map_err(|error| error.chain())
        };
        timeout(INSPECT_DEADLINE, inspected).await.unwrap_or_else(|_| {
            Err(self.inspector.borrow().as_ref().err().cloned().unwrap_or_else(|| "it does not respond".to_owned()))
        })
    }
}
