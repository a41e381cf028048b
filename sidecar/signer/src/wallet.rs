//! Signs messages and submits calls for subnet code with a wallet. [`super::policy`] contains the rules.

use std::time::Duration;

use sidecar_metagraph::extrinsics::{DecodedCall, FailureClass, Submission, SubmitError, Wait};
use sidecar_util::ValueError;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::funds::SHORT_WAIT;
use super::{Caller, Kind, NotHeld, Operation, Refusal, Signer};

/// Maximum time that a wallet's call waits for the signer to become ready. Subnet code publishes its axon only once, at
/// startup, when the sidecar may still be waiting for its lease or for a rate-limited endpoint.
const SIGNER_WAIT: Duration = Duration::from_mins(10);

/// Maximum delay before a temporarily refused call is retried. A new block triggers the retry sooner.
const RETRY: Duration = Duration::from_secs(12);

impl Signer {
    /// Signs a message for subnet code with a wallet. Returns the signature, and `true` if the message was wrapped in
    /// `<Bytes>` and `</Bytes>` before signing.
    ///
    /// This needs no lease, because two signatures of a message do no harm. A validator that cannot sign scores all miners as
    /// failed, and would do so during each restart of the API server.
    ///
    /// # Errors
    /// The policy refuses the message, it could spend the hotkey's funds, the rate limit is exceeded, or the key is
    /// unavailable.
    pub async fn sign_for_wallet(&self, caller: Caller, message: Vec<u8>) -> Result<([u8; 64], bool), Refusal> {
        let length = message.len();
        let signed = async {
            let bytes = self.policy().wallet_message(message, self.genesis().as_ref()).map_err(Refusal::Policy)?;
            self.take(caller, Operation::Message)?;
            self.check_funds(&bytes, SHORT_WAIT).await?;
            let signature = self.keys.hotkey.sign(&bytes).await.map_err(Refusal::Key)?;
            Ok((signature, bytes.len() != length))
        };
        let signed = signed.await;
        match &signed {
            // Log at debug level: an Axon signs a response to every request, so anyone could otherwise fill the log.
            Ok(_) => {
                self.metrics.signature(Kind::Message, "signed");
                debug!(target: "sidecar::audit", purpose = "wallet", bytes = length, uid = caller.uid, "signed");
            }
            Err(refusal) => self.account(Kind::Message, caller, "wallet", length, Err(refusal)),
        }
        signed
    }

    /// Decodes a call from subnet code with a wallet, and checks it against the policy. If `name` is given, the bytes
    /// must decode to the call with that name.
    ///
    /// # Errors
    /// The bytes do not encode a call that the policy allows, or the chain cannot be read in time.
    pub async fn decode_for_wallet(
        &self,
        caller: Caller,
        bytes: &[u8],
        name: Option<&str>,
    ) -> Result<DecodedCall, Refusal> {
        let read = || async {
            self.chain.reads().decode_call(bytes).await.map_err(|error| {
                Refusal::ChainNotChecked(format!("the call cannot be decoded without the chain: {}", error.chain()))
            })
        };
        let checked = self.retry_until_signing(read).await?.and_then(|call| {
            if let Some(name) = name.filter(|name| *name != call.name.to_string()) {
                let expected = format!("is encoded as {} of the chain's runtime: encode the call again", call.name);
                return Err(ValueError::new("name", name, expected));
            }
            self.check_for_wallet(&call)?;
            Ok(call)
        });
        checked.map_err(Refusal::Policy).inspect_err(|refusal| self.count_refusal(caller, refusal))
    }

    fn check_for_wallet(&self, call: &DecodedCall) -> Result<Operation, ValueError> {
        let (policy, netuid) = (self.policy(), self.network.borrow().netuid);
        let operation = policy.wallet_call(call, &[netuid])?;
        policy.wallet_weights(call)?;
        Ok(operation)
    }

    /// Submits a call from subnet code with a wallet, at most once per `key`, and waits for the result. An extrinsic
    /// that fails in its block is returned as a result rather than an error, as it would be if the code held the
    /// hotkey.
    ///
    /// # Errors
    /// The signer or the chain rejects the call.
    pub async fn submit_for_wallet(
        &self,
        caller: Caller,
        key: &str,
        call: &DecodedCall,
        wait: Wait,
    ) -> Result<Submission, Refusal> {
        let submit = || async {
            let operation = self.check_for_wallet(call).map_err(Refusal::Policy)?;
            let request = call.clone().into_request(self.network.borrow().netuid);
            self.submit_request(caller, key, (request, operation), wait).await
        };
        let refusal = match self.retry_until_signing(submit).await {
            Ok(submission) => return Ok(submission),
            Err(refusal) => refusal,
        };
        // A proxy's extrinsic succeeds even if its inner call fails. That case must remain an error, because the
        // subnet's code would see a success in the block.
        let is_in_block = matches!(&refusal, Refusal::Submission(error)
            if matches!(&**error, SubmitError::Dispatch { receipt, .. } if receipt.has_event("System", "ExtrinsicFailed")));
        if is_in_block { self.submission(caller, key).await?.ok_or(refusal) } else { Err(refusal) }
    }

    /// Retries an attempt while its refusal is temporary, for at most [`SIGNER_WAIT`].
    async fn retry_until_signing<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let deadline = Instant::now() + SIGNER_WAIT;
        let mut views = self.chain.watch();
        loop {
            views.mark_unchanged();
            match attempt().await {
                Err(refusal) if is_temporary(&refusal) && Instant::now() < deadline => {
                    if let Ok(Err(_stopped)) = timeout(RETRY, views.changed()).await {
                        return Err(refusal);
                    }
                }
                outcome => return outcome,
            }
        }
    }
}

/// Returns whether a refusal is worth retrying: nothing was submitted, and the cause can clear without an
/// administrator.
fn is_temporary(refusal: &Refusal) -> bool {
    match refusal {
        Refusal::NotHeld(cause) => !matches!(cause, NotHeld::Released | NotHeld::Standby),
        Refusal::ChainNotChecked(_) | Refusal::NoSubmitter { .. } => true,
        Refusal::Submission(error) => {
            matches!(**error, SubmitError::Gate { .. }) && matches!(error.class(), FailureClass::WaitBlocks(_))
        }
        _ => false,
    }
}
