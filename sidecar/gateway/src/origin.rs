//! Identifies the client behind a call, and decides what happens when the gateway cannot get the chain's answer.
//!
//! The Bittensor SDKs reconnect after a broken connection, but mistake an error for an empty value. A validator or
//! miner might then conclude that its hotkey is not registered. A read over a WebSocket therefore waits for as long as
//! its client does, and if the gateway has to give up, it closes the WebSocket. Only HTTP requests and submissions have
//! a deadline and receive the gateway's own errors.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use jsonrpsee::types::ErrorObjectOwned;
use tokio::sync::watch;

/// WebSocket close codes. The SDKs reconnect after these codes, but not after 1008.
pub(crate) const TOO_BIG: u16 = 1009;
pub(crate) const TRY_AGAIN_LATER: u16 = 1013;

#[derive(Debug, Clone)]
pub(crate) struct Close {
    pub(crate) code: u16,
    pub(crate) reason: String,
}

/// A handle for closing a WebSocket. Messages that are sent after the close do not reach the client.
#[derive(Default)]
pub(crate) struct Hangup(watch::Sender<Option<Close>>);

impl Hangup {
    /// Closes the WebSocket. If this is called more than once, the first code and reason are kept.
    pub(crate) fn close(&self, code: u16, reason: &str) {
        self.0.send_modify(|close| {
            close.get_or_insert_with(|| Close { code, reason: reason.to_owned() });
        });
    }

    pub(crate) fn get(&self) -> Option<Close> {
        self.0.borrow().clone()
    }

    pub(crate) async fn closed(&self) {
        let _ = self.0.subscribe().wait_for(Option::is_some).await;
    }
}

#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) address: IpAddr,
    /// Closes the client's WebSocket. `None` if the client receives errors instead.
    pub(crate) hangup: Option<Arc<Hangup>>,
    /// Whether the connection has subscribed to finalised heads, as sidecars and the operator do.
    pub(crate) follows_finality: Arc<AtomicBool>,
}

impl Origin {
    /// Creates an origin whose calls have a deadline and fail with an error.
    pub(crate) fn with_errors(address: IpAddr) -> Self {
        Self { address, hangup: None, follows_finality: Arc::default() }
    }

    pub(crate) fn gets_errors(&self) -> bool {
        self.hangup.is_none()
    }

    /// Fails a read with an error that did not come from the chain. If the client must not receive errors, its
    /// WebSocket is closed before the error can be sent.
    pub(crate) fn give_up(&self, error: ErrorObjectOwned) -> ErrorObjectOwned {
        if let Some(hangup) = &self.hangup {
            hangup.close(TRY_AGAIN_LATER, error.message());
        }
        error
    }

    /// Waits until the client's WebSocket is closed. Never returns for a client that receives errors.
    pub(crate) async fn gone(&self) {
        match &self.hangup {
            Some(hangup) => hangup.closed().await,
            None => std::future::pending().await,
        }
    }
}
