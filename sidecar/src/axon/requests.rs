//! Signs requests with this sidecar's hotkey and verifies requests to it. The axon gate, the HTTP API on the unix
//! socket and the probes share this module.

use std::sync::Arc;
use std::time::Duration;

use sidecar_peer::Entry;
use sidecar_peer::handshake::auth_error::AuthError;
use sidecar_peer::handshake::btauth::{self, NonceClock};
use sidecar_peer::handshake::receiver::{Claim, Proof, Receiver, ReceiverRules, admit};
use sidecar_peer::handshake::{Header, Request, Scheme, Sign, SignError, UnixTime, encrypted, nonce, plain};
use sidecar_peer::limits::{LimitPolicy, Limits};
use sidecar_util::{Hotkey, Uid, random};

use crate::axon::probe;
use crate::subnet::Subnet;

/// Maximum number of signatures that are verified in parallel.
const LANES: usize = 2;

/// Signs and verifies requests.
pub(crate) struct Requests {
    key: Arc<dyn Sign>,
    nonces: NonceClock,
    /// Request nonces and symmetric keys of senders. There is one store for all listeners, or each of them would accept
    /// a replayed request once.
    pub(crate) receiver: Receiver,
    /// Rate limits of the axon gate.
    pub(crate) limits: Limits,
    /// Time between two probes of the same axon.
    probe_interval: Duration,
}

/// A verified sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Verified {
    /// The sender's verified hotkey, and the scheme with which the request was signed.
    pub(crate) proof: Proof,
    pub(crate) uid: Uid,
}

/// Senders whose requests are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Senders {
    /// Validators with sufficient stake.
    Validators,
    /// All registered neurons.
    Neurons,
}

impl Requests {
    /// Starts the tasks that verify signatures. Must be called inside a runtime.
    pub(crate) fn new(key: Arc<dyn Sign>, rules: ReceiverRules, probe_interval: Duration) -> Self {
        let receiver = Receiver::spawn(&key.hotkey(), rules, LANES, UnixTime::now());
        let limits = Limits::new(LimitPolicy::default());
        Self { key, nonces: NonceClock::default(), receiver, limits, probe_interval }
    }

    /// The key of this sidecar.
    pub(crate) fn key(&self) -> &dyn Sign {
        &*self.key
    }

    /// Returns the signed headers of a request to `receiver`. `uuid` names the symmetric key of an encrypted request.
    /// `scheme` is one of [`Scheme::NATIVE`].
    ///
    /// # Errors
    /// The key is not available.
    pub(crate) async fn sign(
        &self,
        scheme: Scheme,
        receiver: &Hotkey,
        request: Request<'_>,
        uuid: &str,
    ) -> Result<Vec<Header>, SignError> {
        let (key, now) = (self.key(), UnixTime::now());
        let fiber_nonce = || nonce::fiber_nonce(now, &mut random::generator());
        match scheme {
            Scheme::Btauth => btauth::headers(key, receiver, request, self.nonces.next(now)).await,
            Scheme::Plain => plain::headers_for_hash(key, receiver, &fiber_nonce(), request.payload_hash()).await,
            Scheme::Encrypted => encrypted::headers(key, receiver, &fiber_nonce(), uuid).await,
            Scheme::Dendrite | Scheme::Epistula => unreachable!("callers pass one of `Scheme::NATIVE`"),
        }
    }

    /// Checks the receiver, timestamp and sender that a request's headers claim, before any expensive work. Returns the
    /// sender's UID.
    pub(crate) async fn admit(&self, subnet: &Subnet, claim: &Claim, from: Senders) -> Result<Uid, AuthError> {
        let sender = claim.sender;
        self.receiver.check(claim, UnixTime::now())?;
        // Unknown hotkeys are rejected here without a query to the chain.
        let entry = subnet.registry.get(&sender).filter(Entry::is_registered);
        if entry.is_none() && subnet.chain.view().roles().is_some() {
            return Err(AuthError::UnknownHotkey);
        }
        if let Some(address) = claim.address {
            self.limits.ask_claim(address, sender, UnixTime::now())?;
        }
        if let (Senders::Neurons, Some(entry)) = (from, entry) {
            return Ok(entry.uid);
        }
        let verdict = subnet.verifier.verify(&sender).await;
        let verdict = verdict.map_err(|error| AuthError::Unavailable { reason: error.reason })?;
        subnet.metrics.verification(verdict.reason.name(), verdict.cached);
        match from {
            Senders::Validators => admit(&verdict),
            Senders::Neurons => verdict.uid.ok_or(AuthError::UnknownHotkey),
        }
    }

    /// Verifies the signature of a request that `admit` has accepted, and applies the sender's rate limit.
    pub(crate) async fn prove(
        &self,
        subnet: &Subnet,
        claim: &Claim,
        uid: Uid,
        request: Request<'_>,
    ) -> Result<Verified, AuthError> {
        let proof = self.receiver.prove(claim, request, UnixTime::now()).await?;
        if let Some(address) = claim.address {
            self.limits.count_verified(address, UnixTime::now());
        }
        self.limits.ask_hotkey(proof.sender, UnixTime::now())?;
        self.heard_from(subnet, proof.sender);
        Ok(Verified { proof, uid })
    }

    /// Records that a peer is alive.
    pub(crate) fn heard_from(&self, subnet: &Subnet, hotkey: Hotkey) {
        subnet.heard_from(&hotkey, probe::alive_for(probe::interval(subnet, self.probe_interval)));
    }
}
