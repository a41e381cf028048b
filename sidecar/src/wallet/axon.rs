//! Handles `serve_axon` calls from the subnet's code.
//!
//! The address on the chain must have a single owner, or the sidecar and the subnet's code would overwrite each other.
//! The sidecar therefore intercepts any call whose address it replaces or corrects, and `axon::publish` submits the
//! result. Other calls go to the chain unchanged.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use sidecar_metagraph::extrinsics::DecodedCall;
use sidecar_util::config::{AxonCorrection, NodeSettings};
use sidecar_util::{AxonProtocol, NetUid, ValueError};
use tokio::sync::watch;

/// The axon fields that describe the subnet's software rather than its address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AxonSoftware {
    pub(crate) version: u32,
    pub(crate) protocol: AxonProtocol,
}

/// What happened to the program's last `serve_axon` call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastCall {
    /// No call has been made, or the call was passed to the chain unchanged.
    Passed,
    /// The call was passed to the chain with a certificate or placeholder values, which the sidecar cannot reproduce.
    Special,
    /// The call was replaced, because the settings specify the address.
    Replaced(AxonSoftware),
    /// The call's address needs correcting, so the sidecar publishes the axon instead.
    Corrected(SocketAddr, AxonSoftware),
}

/// Intercepts `serve_axon` calls from the subnet's code, and remembers what the last call requested.
pub(crate) struct ProgramAxon {
    settings: watch::Receiver<Arc<NodeSettings>>,
    correction: watch::Receiver<Arc<AxonCorrection>>,
    last: Mutex<LastCall>,
}

impl ProgramAxon {
    pub(crate) fn new(
        settings: watch::Receiver<Arc<NodeSettings>>,
        correction: watch::Receiver<Arc<AxonCorrection>>,
    ) -> Self {
        Self { settings, correction, last: Mutex::new(LastCall::Passed) }
    }

    /// Returns the axon address from the settings, if any. It overrides the address that the subnet's code requests.
    pub(crate) fn fixed_address(&self) -> Option<SocketAddr> {
        self.settings.borrow().axon
    }

    pub(crate) fn correct(&self, address: SocketAddr) -> SocketAddr {
        self.correction.borrow().apply(address)
    }

    pub(crate) fn last_call(&self) -> LastCall {
        *self.last.lock()
    }

    /// Returns `true` if the sidecar intercepts this call and publishes the axon itself, or `false` if the call should
    /// go to the chain unchanged. Records the outcome if it is a `serve_axon` call.
    ///
    /// # Errors
    /// The call has a certificate, and the settings have an address.
    pub(crate) fn takes(&self, call: &DecodedCall, netuid: NetUid) -> Result<bool, ValueError> {
        if !call.name.call.starts_with("serve_axon") {
            return Ok(false);
        }
        let last = if self.fixed_address().is_some() {
            let parts = call.argument("version").zip(call.argument::<u8>("protocol"));
            let Some((version, protocol)) = parts.filter(|_| call.name.call == "serve_axon") else {
                let expected = "would replace the axon that the sidecar publishes: set axon.publish to false";
                return Err(ValueError::new("call", call.name, expected));
            };
            LastCall::Replaced(AxonSoftware { version, protocol: protocol.into() })
        } else if let Some(axon) = call.axon(netuid) {
            let address = SocketAddr::new(axon.ip, axon.port);
            if self.correct(address) == address {
                LastCall::Passed
            } else {
                LastCall::Corrected(address, AxonSoftware { version: axon.version, protocol: axon.protocol })
            }
        } else {
            LastCall::Special
        };
        *self.last.lock() = last;
        Ok(matches!(last, LastCall::Replaced(_) | LastCall::Corrected(..)))
    }
}
