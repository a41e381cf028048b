//! The client of a call, and what happens if the gateway cannot give it the chain's answer.
//!
//! The Bittensor SDKs repair a broken connection, but take an error for an empty value: a program then learns that its
//! hotkey is not registered. So a read on a WebSocket waits as long as its client does. If the gateway must give up, it
//! closes the WebSocket. Only HTTP requests and submissions have a time limit, and get errors of the gateway.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use jsonrpsee::types::ErrorObjectOwned;
use tokio::sync::watch;

/// WebSocket close codes. The SDKs connect again after these, but not after 1008.
pub(crate) const TOO_BIG: u16 = 1009;
pub(crate) const TRY_AGAIN_LATER: u16 = 1013;

#[derive(Debug, Clone)]
pub(crate) struct Close {
    pub(crate) code: u16,
    pub(crate) reason: String,
}

/// Closes a WebSocket. No message that is sent afterwards reaches the client.
#[derive(Default)]
pub(crate) struct Hangup(watch::Sender<Option<Close>>);

impl Hangup {
    /// The first reason counts.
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
    /// `None` for a caller that gets errors.
    pub(crate) hangup: Option<Arc<Hangup>>,
    /// Whether the connection has subscribed to final blocks, as sidecars and the operator do.
    pub(crate) follows_finality: Arc<AtomicBool>,
}

impl Origin {
    /// A caller whose calls have a time limit, and end with an error.
    pub(crate) fn with_errors(address: IpAddr) -> Self {
        Self { address, hangup: None, follows_finality: Arc::default() }
    }

    pub(crate) fn gets_errors(&self) -> bool {
        self.hangup.is_none()
    }

    /// Ends a read with an error that is not the chain's. A WebSocket is closed before the error can be sent.
    pub(crate) fn give_up(&self, error: ErrorObjectOwned) -> ErrorObjectOwned {
        if let Some(hangup) = &self.hangup {
            hangup.close(TRY_AGAIN_LATER, error.message());
        }
        error
    }

    /// Waits until the client of a call without a time limit is gone.
    pub(crate) async fn gone(&self) {
        match &self.hangup {
            Some(hangup) => hangup.closed().await,
            None => std::future::pending().await,
        }
    }
}
