//! Checks the extrinsics that the user's container requests, passes them to the submitter, and guards each of the
//! submitter's signatures.

mod legacy;

use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use sidecar_metagraph::extrinsics::{
    AttemptRecord, Authority, AxonInfo, Beacon, CommitmentField, ExtrinsicHash, FailureClass, Gate, GateError, Intent,
    OpenRequest, Request, Submission, SubmitConfig, SubmitError, Submitter, SubmitterHandle, Wait, Watched, Weights,
};
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::SubmissionState;
use sidecar_util::{AxonProtocol, BlockHash, Endpoint, Hotkey, NetUid, ValueError};

use super::guard::ERA_BLOCKS;
use super::policy::CallKind;
use super::{Caller, Kind, NotHeld, Operation, Policy, Refusal, Signer};

/// A container's request to submit an extrinsic.
#[derive(Debug, Clone, PartialEq)]
pub enum SubmissionRequest {
    /// Sets or commits weights.
    Weights {
        /// The neurons that receive the weights.
        targets: WeightTargets,
        /// One weight for each target.
        values: Vec<f64>,
        /// The subnet's mechanism, if the caller chooses one.
        mechanism: Option<u8>,
        /// The version key of the weights, if the caller chooses one.
        version_key: Option<u64>,
    },
    /// Publishes the neuron's axon.
    Axon {
        /// The public IP address.
        ip: IpAddr,
        /// The public port.
        port: u16,
        /// The protocol that the axon serves.
        protocol: AxonProtocol,
        /// The version that is published with the address.
        version: u32,
    },
    /// An axon whose address was chosen by subnet code with a wallet. The address may be a placeholder.
    AxonOfProgram(AxonInfo),
    /// Sets a commitment.
    Commitment {
        /// The content of the commitment.
        data: Vec<u8>,
        /// The round of the drand beacon that reveals a timelocked commitment.
        reveal_round: Option<u64>,
    },
}

/// The neurons that receive weights.
#[derive(Debug, Clone, PartialEq)]
pub enum WeightTargets {
    /// Neurons by UID.
    Uids(Vec<u16>),
    /// Neurons by hotkey.
    Hotkeys(Vec<Hotkey>),
}

/// The running submitter.
pub(super) struct Running {
    submitter: Submitter,
    /// The Network settings with which the submitter was started.
    started_for: Started,
}

/// The Network settings that can only be changed by restarting the submitter.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Started {
    endpoints: Vec<Endpoint>,
    genesis_hash: Option<BlockHash>,
    beacon: Beacon,
}

impl Started {
    fn of(network: &NetworkConfig) -> Self {
        let beacon = Beacon::of_chain(network.allow_private_addresses);
        Self { endpoints: network.endpoints.clone(), genesis_hash: network.genesis_hash, beacon }
    }
}

impl Running {
    /// Starts a submitter, which records its signed extrinsics in a journal under `folder`.
    ///
    /// # Errors
    /// The folder cannot be used.
    pub(super) fn start(signer: &Signer, gate: LeaseGate, folder: &Path) -> Result<Self, String> {
        let network = signer.network.borrow().clone();
        let started_for = Started::of(&network);
        let signatory = signer.keys.signatory.clone();
        // A journal belongs to one account.
        let journal = match signatory.authority {
            Authority::Hotkey => "extrinsics".to_owned(),
            Authority::WeightDelegate | Authority::Proxy => format!("extrinsics-{}", signatory.account()),
        };
        let mut config = SubmitConfig::new(network.endpoints.clone(), folder.join(journal));
        config.genesis_hash = network.genesis_hash;
        config.beacon = started_for.beacon;
        config.era_blocks = ERA_BLOCKS;
        config.limiters = signer.chain.request_limiters();
        config.reader = Some(signer.chain.clone());
        let submitter = Submitter::spawn(config, signatory, Arc::new(gate))
            .map_err(|error| format!("{:#}", anyhow::Error::from(error)))?;
        Ok(Self { submitter, started_for })
    }

    pub(super) fn handle(&self) -> SubmitterHandle {
        self.submitter.handle()
    }

    /// Returns whether the Network's configuration has changed in a way that requires a new submitter.
    pub(super) fn is_outdated(&self, network: &NetworkConfig) -> bool {
        self.started_for != Started::of(network)
    }

    pub(super) async fn shutdown(self) -> Vec<OpenRequest> {
        self.submitter.shutdown().await
    }
}

/// The gate through which the submitter asks the signer for permission before it signs or sends an extrinsic.
pub(super) struct LeaseGate(pub(super) Weak<Signer>);

#[async_trait]
impl Gate for LeaseGate {
    async fn permit(&self, call: &str, netuid: NetUid, attempt: Option<&AttemptRecord>) -> Result<(), GateError> {
        let closed = || GateError { reason: "the signer has stopped".to_owned(), class: FailureClass::Stop };
        let signer = self.0.upgrade().ok_or_else(closed)?;
        signer.permit_call(call, netuid, attempt).await.map_err(|refusal| {
            let class = match &refusal {
                Refusal::Policy(_) => FailureClass::Configuration,
                Refusal::Foreign(_) | Refusal::NotHeld(NotHeld::Released) => FailureClass::Stop,
                _ => FailureClass::WaitBlocks(1),
            };
            GateError { reason: refusal.to_string(), class }
        })
    }

    fn recorded(&self) -> Vec<AttemptRecord> {
        self.0.upgrade().map_or_default(|signer| signer.lease.attempts())
    }

    fn needs_journal(&self) -> bool {
        false
    }

    fn unverified(&self) -> Option<Watched> {
        self.0.upgrade()?.lease.unverified()
    }

    fn forget(&self, extrinsic: ExtrinsicHash) {
        if let Some(signer) = self.0.upgrade() {
            signer.lease.forget(extrinsic);
        }
    }

    fn keep(&self, extrinsics: &[ExtrinsicHash]) {
        if let Some(signer) = self.0.upgrade() {
            signer.lease.keep_attempts(extrinsics);
        }
    }
}

impl Signer {
    /// Checks that `call` may be signed now or, if `attempt` is given, that the signed extrinsic may be sent.
    async fn permit_call(&self, call: &str, netuid: NetUid, attempt: Option<&AttemptRecord>) -> Result<(), Refusal> {
        let outcome = self.check_before(call, netuid, attempt).await;
        match &outcome {
            Ok(epoch) => {
                // Counts twice for each extrinsic: before the signature, and before the transmission.
                self.metrics.signature(Kind::Extrinsic, "permitted");
                tracing::info!(target: "sidecar::audit", kind = Kind::Extrinsic.name(), purpose = call, epoch, "permitted");
            }
            Err(refusal) => {
                self.metrics.signature(Kind::Extrinsic, refusal.result());
                let reason = refusal.reason();
                if self.limits().is_new(reason) {
                    tracing::info!(target: "sidecar::audit", kind = Kind::Extrinsic.name(), purpose = call, reason, "not permitted");
                }
            }
        }
        outcome.map(drop)
    }

    async fn check_before(&self, call: &str, netuid: NetUid, attempt: Option<&AttemptRecord>) -> Result<u64, Refusal> {
        let own = self.network.borrow().netuid;
        let check = if self.has_public_wallet() { Policy::wallet_permit } else { Policy::call };
        check(&self.policy(), call, netuid, own).map_err(Refusal::Policy)?;
        self.clear()?;
        self.check_chain()?;
        let permit = match attempt {
            Some(attempt) => self.lease.permit_extrinsic(attempt).await,
            None => self.lease.permit_call(call),
        };
        Ok(permit.map_err(Refusal::NotHeld)?.epoch)
    }

    /// Checks a new request against the wallet mode, the policy, foreign signers, the lease and the rate limit, without
    /// querying the chain.
    fn admit(&self, caller: Caller, operation: Operation, request: &Request) -> Result<(), Refusal> {
        if self.is_mounted() {
            let expected = "disables submissions through the sidecar: sign with the hotkey in the mounted wallet";
            return Err(Refusal::Policy(ValueError::new("--wallet-mode", "mounted", expected)));
        }
        let policy = self.policy();
        // The subnet decides whether weights are set or committed.
        let can_commit = matches!(request, Request::Weights(_)) && policy.calls.contains(&CallKind::CommitWeights);
        if !can_commit && !matches!(request, Request::Call { .. }) {
            policy.call(request.name(), request.netuid(), request.netuid()).map_err(Refusal::Policy)?;
        }
        self.check_pause(request)?;
        self.clear()?;
        self.check_chain()?;
        self.lease.permit_call(request.name()).map_err(Refusal::NotHeld)?;
        self.take(caller, operation)
    }

    /// Submits a request and waits for its result. `key` is an idempotency key, so a retry does not take effect twice.
    ///
    /// # Errors
    /// The signer or the chain rejects the request.
    pub async fn submit(
        &self,
        caller: Caller,
        key: &str,
        wanted: SubmissionRequest,
        wait: Wait,
    ) -> Result<Submission, Refusal> {
        let operation = match &wanted {
            SubmissionRequest::Weights { .. } => Operation::Weights,
            SubmissionRequest::Axon { .. } | SubmissionRequest::AxonOfProgram(_) => Operation::Axon,
            SubmissionRequest::Commitment { .. } => Operation::Commitment,
        };
        let request = self.request_of(wanted);
        let request = request.inspect_err(|refusal| self.count_refusal(caller, refusal))?;
        self.submit_request(caller, key, (request, operation), wait).await
    }

    /// Submits a request like [`Self::submit`], once its arguments have passed the policy's checks.
    pub(super) async fn submit_request(
        &self,
        caller: Caller,
        key: &str,
        (request, operation): (Request, Operation),
        wait: Wait,
    ) -> Result<Submission, Refusal> {
        let own_key = match legacy::key(caller, key, &request) {
            Some(stored) if self.is_known(&stored).await => stored,
            _ => intent_key(caller, key),
        };
        if !self.is_known(&own_key).await {
            self.admit(caller, operation, &request).inspect_err(|refusal| self.count_refusal(caller, refusal))?;
        }
        let handle = self.with_submitter(Running::handle)?;
        handle.submit(Intent { key: own_key, request, wait }).await.map(without_caller).map_err(|mut error| {
            if let SubmitError::KeyReused { key: shown } = &mut error {
                key.clone_into(shown);
            }
            // Refund the rate limit, so that a client can retry until the lease is writable again.
            if matches!(error, SubmitError::Gate { .. }) {
                self.limits().operations[&operation].give_back(&caller.container);
            }
            Refusal::Submission(Box::new(error))
        })
    }

    /// Returns whether a request with this key only needs the result of an earlier request. Such a retry is not rate
    /// limited and does not need the lease.
    async fn is_known(&self, key: &str) -> bool {
        let Ok(handle) = self.with_submitter(Running::handle) else { return false };
        let known = handle.submission(key).await.ok().flatten();
        // A call that failed in a block also has a result. A request that ended without reaching a block had no effect,
        // so it starts again.
        let had_no_effect = |state| matches!(state, SubmissionState::Failed | SubmissionState::Unchanged);
        known.is_some_and(|known| known.receipt.is_some() || !had_no_effect(known.state))
    }

    /// Converts a container's request into a request for the submitter, and checks any weights against the policy.
    fn request_of(&self, wanted: SubmissionRequest) -> Result<Request, Refusal> {
        let (netuid, allow_private) = {
            let network = self.network.borrow();
            (network.netuid, network.allow_private_addresses)
        };
        Ok(match wanted {
            SubmissionRequest::Weights { targets, values, mechanism, version_key: given } => {
                let (policy, view) = (self.policy(), self.chain.view());
                let metagraph = view.roles().cloned();
                let lacks_neurons = view.unreadable.is_some() && metagraph.is_none();
                let version_key = given.or(policy.weights.version_key).unwrap_or_default();
                let weights = match targets {
                    WeightTargets::Uids(uids) => policy
                        .weights(&uids, &values, given, metagraph.map(|metagraph| metagraph.neurons.len()))
                        .and_then(|()| Weights::from_scores(netuid, mechanism, &uids, &values, version_key)),
                    WeightTargets::Hotkeys(hotkeys) if lacks_neurons && policy.needs_registrations() => {
                        let expected = "hotkeys cannot be checked against the limits of the signer policy while the \
                                        metagraph is unreadable: send UIDs, or upgrade Mycelium";
                        Err(ValueError::new("hotkeys", hotkeys.len(), expected))
                    }
                    WeightTargets::Hotkeys(hotkeys) => {
                        Weights::from_hotkey_scores(netuid, mechanism, &hotkeys, &values, version_key).and_then(
                            |weights| {
                                policy.hotkey_weights(&hotkeys, &values, given, metagraph.as_deref()).map(|()| weights)
                            },
                        )
                    }
                };
                Request::Weights(weights.map_err(Refusal::Policy)?)
            }
            SubmissionRequest::Axon { ip, port, protocol, version } => {
                Request::Axon(AxonInfo { netuid, ip, port, protocol, version, allow_private })
            }
            SubmissionRequest::AxonOfProgram(axon) => Request::Axon(axon),
            SubmissionRequest::Commitment { data, reveal_round: None } => {
                Request::Commitment { netuid, fields: vec![CommitmentField::Raw(data)], timelocked: None }
            }
            SubmissionRequest::Commitment { data, reveal_round: Some(round) } => {
                let timelocked = Some(sidecar_metagraph::extrinsics::TimelockedCommitment { data, round });
                Request::Commitment { netuid, fields: Vec::new(), timelocked }
            }
        })
    }

    /// Returns all submissions from the last few days, oldest first.
    ///
    /// # Errors
    /// There is no submitter.
    pub async fn submissions(&self) -> Result<Vec<Submission>, Refusal> {
        let handle = self.with_submitter(Running::handle)?;
        let all = handle.submissions().await.map_err(|error| Refusal::Submission(Box::new(error)))?;
        Ok(all.into_iter().map(without_caller).collect())
    }

    /// Returns the submission with this key, preferring the caller's own over those of other containers.
    ///
    /// # Errors
    /// There is no submitter.
    pub async fn submission(&self, caller: Caller, key: &str) -> Result<Option<Submission>, Refusal> {
        let handle = self.with_submitter(Running::handle)?;
        let own = handle.submission(&intent_key(caller, key)).await;
        if let Some(own) = own.map_err(|error| Refusal::Submission(Box::new(error)))? {
            return Ok(Some(without_caller(own)));
        }
        // Administrators connect from another container.
        Ok(self.submissions().await?.into_iter().rfind(|submission| submission.key == key))
    }

    /// Counts a request that is rejected before the submitter gets it.
    pub(super) fn count_refusal(&self, caller: Caller, refusal: &Refusal) {
        self.metrics.signature(Kind::Extrinsic, refusal.result());
        let (reason, uid, pid) = (refusal.reason(), caller.uid, caller.pid);
        if self.limits().is_new(reason) {
            tracing::info!(target: "sidecar::audit", kind = Kind::Extrinsic.name(), reason, uid, pid, "not signed");
        }
    }
}

/// Scopes an idempotency key to the calling container. A restarted container still finds its earlier requests.
fn intent_key(caller: Caller, key: &str) -> String {
    format!("{:016x}:{key}", caller.container)
}

/// Removes the caller's prefix from the submission's idempotency key, restoring the key that the caller supplied.
fn without_caller(mut submission: Submission) -> Submission {
    if let Some((_, key)) = legacy::without_operation(&submission.key).split_once(':') {
        submission.key = key.to_owned();
    }
    submission
}
