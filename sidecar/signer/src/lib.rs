//! The signer for one hotkey on one subnet. In a running sidecar, it is the only component that signs extrinsics or
//! signs for the user's containers.
//!
//! A signature must pass four checks, in this order: the policy allows it ([`policy`]), this process is the active one
//! ([`guard`]), no second signer competes for it ([`pause`], [`foreign`]), and the caller is within its rate limit
//! ([`limits`]). While the lease cannot be written, only messages and weights are signed. Messages from subnet code
//! with a wallet only need to pass the policy and the rate limit ([`wallet`]). Certificates, peer records and probes
//! are signed outside this crate, without a lease. A hash is only signed if it cannot spend the hotkey's [`funds`].
//!
//! The key is read once, is held in memory that is wiped afterwards, and never leaves the process. Each signature is
//! logged with the lease epoch, but without the signed content. Wallet messages are logged at `debug` level.

mod caller;
mod chain_watch;
mod cipher;
mod clock;
mod foreign;
mod funds;
mod guard;
mod handover;
mod lease;
mod limits;
mod metrics;
mod other_weights;
mod pause;
mod policy;
mod predecessor;
mod remote;
mod submission;
mod wallet;

pub mod keys;

#[cfg(test)]
mod simulation;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use sidecar_metagraph::extrinsics::{OpenRequest, SubmitError};
use sidecar_metagraph::{ChainProblem, QuerierHandle, with_purpose};
use sidecar_peer::handshake::UnixTime;
use sidecar_util::config::{NetworkConfig, NodeSettings};
use sidecar_util::http::{HotkeySwapped, SignerState, SignerStatus};
use sidecar_util::wallet::WalletMode;
use sidecar_util::{BlockHash, Coldkey, CryptoType, Hotkey, SignError, ValueError};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

pub use caller::Caller;
pub use cipher::Cipher;
use clock::{MachineClock, Moment};
use foreign::{ForeignSignature, ForeignState};
pub use funds::{BALANCE_MAX, Funded};
use funds::{Funds, LONG_WAIT, SignedHashes};
pub use guard::NotHeld;
use guard::Rules;
use keys::Keys;
use lease::{FileStore, KubernetesStore, Lease, LeaseStore};
use limits::Limits;
pub use metrics::{Kind, SignerMetrics};
use other_weights::OtherWeights;
use pause::{Pause, Pauses};
use policy::{Operation, Rates};
pub use policy::{Policy, innermost};
use remote::RemoteSigner;
pub use remote::{RemoteConfig, WALLET_BODY_BYTES_MAX, create_identity, parse_identity};
pub use remote::{Server, ServerConfig};
use submission::{LeaseGate, Running};
pub use submission::{SubmissionRequest, WeightTargets};

/// Delay before retrying a journal directory that could not be used, for example until somebody frees disk space.
const FOLDER_RETRY: Duration = Duration::from_secs(5);

/// Where the signing lease is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseLocation {
    /// A Lease in the API server of the cluster.
    Kubernetes {
        /// The namespace of the Lease.
        namespace: String,
        /// The name of the Lease.
        name: String,
        /// The Kubernetes node of this pod.
        machine: Option<String>,
    },
    /// A lock on a file.
    File(PathBuf),
}

impl LeaseLocation {
    /// Returns the lease file that all sidecars with this hotkey share on this machine. `/var/tmp` exists on every
    /// machine, is writable by every user, and survives a reboot.
    pub fn of_machine(hotkey: &Hotkey) -> Self {
        Self::File(PathBuf::from(format!("/var/tmp/mycelium-{hotkey}.lease")))
    }
}

/// The keys, configuration and handles from which a signer is created.
pub struct SignerParts {
    /// The keys.
    pub keys: Keys,
    /// What the user's container is allowed to sign.
    pub policy: watch::Receiver<Arc<Policy>>,
    /// Why the current version of the policy file is invalid. The last valid policy stays active meanwhile.
    pub policy_error: watch::Receiver<Option<String>>,
    /// The administrator's settings for this validator or miner.
    pub settings: watch::Receiver<Arc<NodeSettings>>,
    /// The directory that stores the signer's state and its journal of signed extrinsics. Only this sidecar may use it.
    pub folder: PathBuf,
    /// The handle through which the signer reads the chain.
    pub chain: QuerierHandle,
    /// The current configuration of the Network.
    pub network: watch::Receiver<Arc<NetworkConfig>>,
    /// Counters.
    pub metrics: SignerMetrics,
    /// The mode of the wallet that is provided to the subnet's code, if any.
    pub wallet: Option<WalletMode>,
    /// Whether the signer belongs to a validator.
    pub is_validator: bool,
    /// Whether a second signer stops the signer until it is acknowledged, and weights stop without the lease.
    pub is_strict: bool,
    /// Whether hashes are refused while the hotkey's account has funds.
    pub protects_funds: bool,
}

/// A message that was signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signed {
    /// The hotkey that signed.
    pub hotkey: Hotkey,
    /// The signature algorithm of the hotkey.
    pub crypto: CryptoType,
    /// The signature.
    pub signature: [u8; 64],
    /// The exact bytes that were signed, including any prefix or wrapper.
    pub bytes: Vec<u8>,
    /// The lease epoch (a counter of lease holders) at the time of signing.
    pub epoch: u64,
}

/// Why something was not signed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Refusal {
    /// The request is invalid, or the policy forbids it.
    #[error("{0}")]
    Policy(ValueError),
    /// The caller has exceeded its rate limit.
    #[error("{operation}: the rate limit of the signer policy is exceeded: try again in {} s", wait.as_secs() + 1)]
    Rate {
        /// The operation that was limited.
        operation: &'static str,
        /// Time until the operation is allowed again.
        wait: Duration,
    },
    /// Somebody else has signed with the hotkey, which stops a strict signer.
    #[error("{0}")]
    Foreign(ForeignSignature),
    /// Somebody else is changing the same part of the neuron.
    #[error("{0}")]
    Paused(Pause),
    /// The chain has not been read yet.
    #[error("{0}")]
    ChainNotChecked(String),
    /// The chain state is outdated or does not contain the expected subnet, so an extrinsic built from it would be
    /// wrong.
    #[error("no extrinsic is signed: {0}")]
    Chain(ChainProblem),
    /// The neuron's hotkey has been swapped for a different one.
    #[error(transparent)]
    Swapped(HotkeySwapped),
    /// This process does not hold the lease.
    #[error("{0}")]
    NotHeld(NotHeld),
    /// The key is not available.
    #[error(transparent)]
    Key(SignError),
    /// The hotkey has not authorised this sidecar's delegate key to submit extrinsics on its behalf.
    #[error("{0}")]
    NoGrant(String),
    /// A foreign signature or its acknowledgement could not be stored.
    #[error("cannot write the signer state `{}` ({cause}): make the directory writable", path.display())]
    Memory {
        /// The path of the state file.
        path: PathBuf,
        /// The error from writing the file.
        cause: String,
    },
    /// The submitter is not running, so no extrinsics can be sent.
    #[error("extrinsics cannot be submitted: {cause}; messages are still signed")]
    NoSubmitter {
        /// Why the submitter is not running.
        cause: String,
    },
    /// The submission failed.
    #[error(transparent)]
    Submission(Box<SubmitError>),
}

impl Refusal {
    /// Returns the value of the `result` label under which the metrics count this refusal.
    pub fn result(&self) -> &'static str {
        match self {
            Self::Policy(_) => "policy_denied",
            Self::Rate { .. } => "rate_limited",
            Self::Foreign(_) | Self::Paused(_) => "foreign_signer",
            Self::ChainNotChecked(_) | Self::Chain(_) => "chain_not_checked",
            Self::NotHeld(_) => "not_held",
            Self::Key(_) => "key_unavailable",
            Self::NoGrant(_) => "grant_missing",
            Self::Swapped(_) => "hotkey_swapped",
            Self::Memory { .. } | Self::NoSubmitter { .. } => "storage_unavailable",
            Self::Submission(_) => "submission_failed",
        }
    }

    /// Returns the `CamelCase` reason for this refusal, from a fixed set, for use in a status condition.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Policy(_) => "PolicyDenied",
            Self::Rate { .. } => "RateLimited",
            Self::Foreign(_) | Self::Paused(_) => "ForeignSigner",
            Self::ChainNotChecked(_) => "ChainNotChecked",
            Self::Chain(problem) => problem.reason(),
            Self::NotHeld(cause) => cause.reason(),
            Self::Key(cause) => cause.reason(),
            Self::NoGrant(_) => "GrantMissing",
            Self::Swapped(_) => "HotkeySwapped",
            Self::Memory { .. } | Self::NoSubmitter { .. } => "StorageUnavailable",
            Self::Submission(error) => error.reason(),
        }
    }
}

/// The signer of this process.
pub struct Signer {
    keys: Keys,
    lease: Lease,
    policy: watch::Receiver<Arc<Policy>>,
    policy_error: watch::Receiver<Option<String>>,
    limits: Mutex<Arc<Limits>>,
    settings: watch::Receiver<Arc<NodeSettings>>,
    foreign: Mutex<ForeignState>,
    pauses: Mutex<Pauses>,
    other_weights: Mutex<OtherWeights>,
    funds: Funds,
    signed_hashes: SignedHashes,
    folder: PathBuf,
    /// The running submitter, or the reason why none is running.
    submitter: Mutex<Result<Running, String>>,
    /// Why the signing key may not act for the hotkey, as of the last check.
    missing_grant: Mutex<Option<String>>,
    /// Whether any chain check has confirmed that the hotkey authorised this sidecar's delegate key.
    has_had_grant: AtomicBool,
    /// Why the journal of signed extrinsics cannot be written, as of the last check.
    journal_problem: Mutex<Option<String>>,
    /// A reference to this signer, for components that outlive a call.
    own: Weak<Self>,
    chain: QuerierHandle,
    network: watch::Receiver<Arc<NetworkConfig>>,
    metrics: SignerMetrics,
    wallet: Option<WalletMode>,
    is_validator: bool,
    is_strict: bool,
    protects_funds: bool,
}

impl Signer {
    /// Creates a signer, which does not request the lease until [`Self::run`] is called.
    ///
    /// # Errors
    /// `signer.json` exists, but cannot be read or parsed.
    pub fn new(parts: SignerParts, place: &LeaseLocation) -> anyhow::Result<Arc<Self>> {
        let SignerParts {
            keys,
            policy,
            policy_error,
            settings,
            folder,
            chain,
            network,
            metrics,
            wallet,
            is_validator,
            is_strict,
            protects_funds,
        } = parts;
        let subject = subject(keys.signatory.account(), &network.borrow());
        let other_weights = OtherWeights::open(folder.join("other-weights.json"), subject.clone());
        let pauses = Pauses::open(folder.join("second-signer.json"), subject.clone());
        let foreign = ForeignState::open(folder.join("signer.json"), subject)?;
        let (rules, machine) = match place {
            LeaseLocation::Kubernetes { machine, .. } => (Rules { is_strict, ..Rules::KUBERNETES }, machine.as_deref()),
            LeaseLocation::File(_) => (Rules::FILE, None),
        };
        let rates = policy.borrow().rates;
        let signer = Arc::new_cyclic(|own| Self {
            lease: Lease::new(rules, lease::identity(machine), Arc::new(MachineClock)),
            limits: Mutex::new(Arc::new(Limits::new(rates, wallet == Some(WalletMode::Sidecar)))),
            foreign: Mutex::new(foreign),
            pauses: Mutex::new(pauses),
            other_weights: Mutex::new(other_weights),
            funds: Funds::default(),
            signed_hashes: SignedHashes::open(folder.join(format!("signed-hashes-{}", keys.hotkey()))),
            keys,
            policy,
            policy_error,
            settings,
            folder,
            submitter: Mutex::new(Err("the sidecar is starting".to_owned())),
            missing_grant: Mutex::default(),
            has_had_grant: AtomicBool::new(false),
            journal_problem: Mutex::default(),
            own: own.clone(),
            chain,
            network,
            metrics,
            wallet,
            is_validator,
            is_strict,
            protects_funds,
        });
        let weak = Arc::downgrade(&signer);
        signer.metrics.read_from(move || weak.upgrade().map_or_default(|signer| signer.gauges()));
        Ok(signer)
    }

    /// Fails if this signer needs the lease file that the user specified, but could never create it.
    pub fn check_lease_file(&self, named: Option<&LeaseLocation>) -> anyhow::Result<()> {
        match named {
            Some(LeaseLocation::File(path)) if !self.is_mounted() => {
                FileStore::check_directory(path, self.network.borrow().netuid)
            }
            _ => Ok(()),
        }
    }

    /// Puts the signer into standby, in which it neither requests the lease nor opens the journal of extrinsics. A
    /// standby replica calls this instead of [`Self::run`].
    pub fn stand_by(&self) {
        self.lease.stand_by();
        *self.submitter.lock() = Err("this sidecar is a standby".to_owned());
    }

    /// Acquires and renews the lease, runs the submitter and watches the chain. Releases the lease when `stop` is
    /// cancelled.
    pub async fn run(&self, place: LeaseLocation, stop: CancellationToken) {
        let network = self.network.clone();
        let subnet = move || {
            let network = network.borrow();
            (network.netuid, network.genesis_hash)
        };
        let store: Box<dyn LeaseStore> = match place {
            LeaseLocation::File(path) => Box::new(FileStore::new(path, subnet)),
            LeaseLocation::Kubernetes { namespace, name, .. } => {
                match KubernetesStore::in_cluster(&namespace, &name, self.keys.hotkey()) {
                    Ok(store) => Box::new(store),
                    // The rest of the sidecar keeps running and reports the problem in its status. Restarting the pod
                    // may fix it.
                    Err(cause) => Box::new(lease::Unusable(format!("{cause:#}"))),
                }
            }
        };
        let read_funds = || async {
            let funds = with_purpose("read", self.chain.reads().hotkey_funds(self.hotkey())).await;
            funds.map_err(|error| error.chain())
        };
        let funds = stop.run_until_cancelled(Box::pin(self.funds.serve(read_funds)));
        if self.is_mounted() {
            *self.submitter.lock() = Err("the subnet's code holds the hotkey (--wallet-mode mounted)".to_owned());
            tokio::join!(self.lease.keep(&*store, stop.clone()), funds);
            return;
        }
        // Release the lease only after the submitter has stopped, because the release stores its open requests.
        let release = CancellationToken::new();
        let submitting = async {
            self.hand_over(self.run_submitter(&stop).await);
            release.cancel();
        };
        tokio::join!(self.lease.keep(&*store, release.clone()), self.watch_chain(stop.clone()), submitting, funds);
    }

    /// Runs a submitter, and restarts it when its Network settings change. Returns the requests that are still open at
    /// shutdown.
    async fn run_submitter(&self, stop: &CancellationToken) -> Vec<OpenRequest> {
        let (mut networks, mut heard) = (self.network.clone(), self.lease.listen());
        let mut said = None;
        // Requests that wait for a submitter.
        let mut open = Vec::new();
        loop {
            let network = networks.borrow_and_update().clone();
            let outdated = match &*self.submitter.lock() {
                Ok(running) => running.is_outdated(&network),
                Err(_) => true,
            };
            if outdated {
                open.extend(self.stop_submitter("the network file has changed, and the submitter restarts").await);
                let started = Running::start(self, LeaseGate(self.own.clone()), &self.folder);
                let cause = started.as_ref().err().cloned();
                *self.submitter.lock() = started;
                // Only log changes.
                if cause != said {
                    if let Some(cause) = &cause {
                        warn!(cause, "cannot submit extrinsics");
                    } else {
                        info!("extrinsics can be submitted again");
                    }
                }
                said = cause;
            }
            open.extend(self.take_handover());
            if !open.is_empty()
                && let Ok(handle) = self.with_submitter(Running::handle)
                && let Err(error) = handle.inherit(std::mem::take(&mut open)).await
            {
                warn!(%error, "cannot continue the submissions of the previous signer");
            }
            tokio::select! {
                () = stop.cancelled() => break,
                Ok(()) = heard.changed() => {}
                Ok(()) = networks.changed() => {}
                () = tokio::time::sleep(FOLDER_RETRY), if said.is_some() => {}
            }
        }
        open.extend(self.take_handover());
        open.extend(self.stop_submitter("the sidecar is stopping").await);
        open
    }

    async fn stop_submitter(&self, why: &str) -> Vec<OpenRequest> {
        let before = std::mem::replace(&mut *self.submitter.lock(), Err(why.to_owned()));
        let Ok(running) = before else { return Vec::new() };
        running.shutdown().await
    }

    fn with_submitter<T>(&self, use_it: impl FnOnce(&Running) -> T) -> Result<T, Refusal> {
        match &*self.submitter.lock() {
            Ok(running) => Ok(use_it(running)),
            Err(cause) => Err(Refusal::NoSubmitter { cause: cause.clone() }),
        }
    }

    /// Returns whether the subnet's code holds the hotkey. It then submits its own extrinsics, and does not count as a
    /// foreign signer.
    fn is_mounted(&self) -> bool {
        self.wallet == Some(WalletMode::Mounted)
    }

    /// Returns whether the subnet's code has a wallet with only public keys, and signs through this sidecar.
    fn has_public_wallet(&self) -> bool {
        self.wallet == Some(WalletMode::Sidecar)
    }

    fn genesis(&self) -> Option<BlockHash> {
        self.chain.view().genesis_hash.or(self.network.borrow().genesis_hash)
    }

    /// Returns the public key of the hotkey.
    pub fn hotkey(&self) -> Hotkey {
        self.keys.hotkey()
    }

    /// Returns the cipher that encrypts data for the other replicas of this validator.
    pub fn cipher(&self) -> &Cipher {
        &self.keys.cipher
    }

    /// Checks that this sidecar is the active replica. Subnet code that holds the hotkey works without a lease, so in
    /// that case it is enough that no other holder is known.
    ///
    /// # Errors
    /// This process does not hold the lease.
    pub fn check_active(&self) -> Result<(), NotHeld> {
        match self.lease.held() {
            Err(NotHeld::Unreachable { .. }) if self.is_mounted() => Ok(()),
            held => held.map(drop),
        }
    }

    /// Returns the account that pays the fees of extrinsics. `coldkey` is the owner of the hotkey, if it has one.
    pub fn payer(&self, coldkey: Option<Coldkey>) -> Coldkey {
        self.keys.signatory.payer(coldkey)
    }

    /// Returns the current signing policy.
    pub fn policy(&self) -> Arc<Policy> {
        self.policy.borrow().clone()
    }

    /// Returns the rate limiters for the current policy. They are reset whenever the policy's rates change.
    fn limits(&self) -> Arc<Limits> {
        let rates = self.policy().rates;
        let mut limits = self.limits.lock();
        if limits.rates != rates {
            *limits = Arc::new(Limits::new(rates, self.has_public_wallet()));
        }
        limits.clone()
    }

    /// Signs a message in one of the policy's domains.
    ///
    /// # Errors
    /// The policy, the lease or another check refuses the signature, or the key is unavailable.
    pub async fn sign_message(&self, caller: Caller, domain: &str, message: &[u8]) -> Result<Signed, Refusal> {
        let genesis = self.genesis();
        let checked = if domain == policy::REQUESTS {
            policy::check_request(message, &self.keys.hotkey.hotkey(), UnixTime::now(), genesis.as_ref())
                .map(|()| message.to_vec())
        } else {
            self.policy().message(domain, message, genesis.as_ref())
        };
        let signed = match checked {
            Ok(bytes) => self.sign(caller, bytes).await,
            Err(error) => Err(Refusal::Policy(error)),
        };
        self.account(Kind::Message, caller, domain, message.len(), signed.as_ref().map(|signed| signed.epoch));
        signed
    }

    /// Signs an HTTP request with one of the typed request schemes. The scheme builds the signed bytes, so the caller
    /// never chooses them.
    ///
    /// # Errors
    /// The lease or another check refuses the signature, or the key is unavailable.
    pub async fn request<T>(
        &self,
        caller: Caller,
        scheme: &'static str,
        make: impl Future<Output = Result<T, SignError>>,
    ) -> Result<T, Refusal> {
        let signed = async {
            let permit = self.permit_message(caller).await?;
            Ok((make.await.map_err(Refusal::Key)?, permit))
        };
        let signed = signed.await;
        self.account(Kind::Request, caller, scheme, 0, signed.as_ref().map(|(_, permit)| permit.epoch));
        signed.map(|(headers, _)| headers)
    }

    async fn sign(&self, caller: Caller, bytes: Vec<u8>) -> Result<Signed, Refusal> {
        let key = &self.keys.hotkey;
        let permit = self.permit_message(caller).await?;
        self.check_funds(&bytes, LONG_WAIT).await?;
        let signature = key.sign(&bytes).await.map_err(Refusal::Key)?;
        Ok(Signed { hotkey: key.hotkey(), crypto: key.crypto(), signature, bytes, epoch: permit.epoch })
    }

    /// Checks that the lease, the search for a second signer and the caller's rate limit all allow a message.
    async fn permit_message(&self, caller: Caller) -> Result<guard::Permit, Refusal> {
        // Check the lease first, because "another process holds the lease" tells the caller what to do.
        let permit = self.lease.permit_message().await.map_err(Refusal::NotHeld)?;
        self.clear()?;
        // Check the rate limit last, so that requests that are refused for another reason do not use it up.
        self.take(caller, Operation::Message)?;
        Ok(permit)
    }

    fn take(&self, caller: Caller, operation: Operation) -> Result<(), Refusal> {
        let taken = self.limits().take(caller.container, operation, self.lease.now());
        taken.map_err(|wait| Refusal::Rate { operation: operation.name(), wait })
    }

    /// Checks that no second signer has stopped this signer, and that the chain has been read at least once. The
    /// metagraph may be outdated or unreadable, because the submitter reads what it needs itself.
    fn clear(&self) -> Result<(), Refusal> {
        if self.is_mounted() {
            return Ok(());
        }
        if self.is_strict
            && let Some(finding) = self.foreign.lock().finding()
        {
            return Err(Refusal::Foreign(finding));
        }
        let view = self.chain.view();
        if view.has_found_subnet() {
            return Ok(());
        }
        let problem = view.problem.as_ref().map_or_else(|| "no metagraph yet".to_owned(), ToString::to_string);
        Err(Refusal::ChainNotChecked(format!("nothing is signed before the chain has been read: {problem}")))
    }

    /// Checks that the chain has no problem that would make an extrinsic wrong. Messages do not depend on the chain's
    /// state.
    fn check_chain(&self) -> Result<(), Refusal> {
        let view = self.chain.view();
        match &view.problem {
            Some(
                problem @ (ChainProblem::Behind { .. }
                | ChainProblem::SubnetMissing { .. }
                | ChainProblem::SubnetReplaced { .. }),
            ) => Err(Refusal::Chain(problem.clone())),
            _ => view.successor.map_or(Ok(()), |successor| Err(Refusal::Swapped(HotkeySwapped { successor }))),
        }
    }

    /// Counts each request and logs each signature. Each reason for a refusal is logged at most once a minute. The log
    /// never contains the signed content.
    fn account(&self, kind: Kind, caller: Caller, purpose: &str, bytes: usize, outcome: Result<u64, &Refusal>) {
        let (kind_name, uid, pid) = (kind.name(), caller.uid, caller.pid);
        match outcome {
            Ok(epoch) => {
                self.metrics.signature(kind, "signed");
                info!(target: "sidecar::audit", kind = kind_name, purpose, bytes, epoch, uid, pid, "signed");
            }
            Err(refusal) => {
                self.metrics.signature(kind, refusal.result());
                let reason = refusal.reason();
                if self.limits().is_new(reason) {
                    info!(target: "sidecar::audit", kind = kind_name, bytes, reason, uid, pid, "not signed");
                }
            }
        }
    }

    /// Acknowledges the signatures by other processes that were detected before block `before`, or all of them if it is
    /// `None`, so that signing can resume.
    ///
    /// # Errors
    /// A later foreign signature was detected, or `signer.json` cannot be written.
    pub fn acknowledge(&self, before: Option<u64>) -> Result<(), Refusal> {
        self.lease.acknowledge_predecessor();
        self.forget_foreign(before)?;
        let time = self.subnet_time();
        if let Some(pause) = self.pauses.lock().newest(time) {
            return Err(Refusal::Paused(pause));
        }
        self.foreign.lock().finding().map_or(Ok(()), |finding| Err(Refusal::Foreign(finding)))
    }

    fn forget_foreign(&self, before: Option<u64>) -> Result<(), Refusal> {
        self.other_weights.lock().acknowledge(before);
        let had_pause = self.pauses.lock().acknowledge(before);
        let finding = self.foreign.lock().finding();
        let had_stop = finding.is_some_and(|finding| before.is_none_or(|before| finding.block < before));
        if had_pause || had_stop {
            warn!(before, "foreign signatures acknowledged");
        }
        if had_stop { self.set_finding(None) } else { Ok(()) }
    }

    /// Acknowledges the foreign signatures that `accept_foreign_before` covers.
    fn accept_configured(&self) {
        let Some(before) = self.settings.borrow().accept_foreign_before else { return };
        if let Err(refusal) = self.forget_foreign(Some(before)) {
            warn!(%refusal, before, "cannot accept all foreign signatures");
        }
    }

    /// Returns the signer's status, from which conditions are derived.
    pub fn status(&self) -> SignerStatus {
        let tenure = self.lease.tenure();
        let refusal = self.lease.held().map_err(Refusal::NotHeld).and_then(|_| self.clear());
        let refusal = refusal.and_then(|()| self.can_submit()).and_then(|()| self.can_work()).err();
        let state = match &refusal {
            None => SignerState::Held,
            Some(Refusal::Foreign(_) | Refusal::Paused(_)) => SignerState::ForeignSigner,
            Some(
                Refusal::NoSubmitter { .. }
                | Refusal::Memory { .. }
                | Refusal::NoGrant(_)
                | Refusal::Chain(_)
                | Refusal::Swapped(_),
            ) => SignerState::MessagesOnly,
            Some(Refusal::NotHeld(NotHeld::Unreachable { .. } | NotHeld::Expired)) => SignerState::Unreachable,
            Some(Refusal::NotHeld(NotHeld::Released)) => SignerState::Released,
            Some(Refusal::NotHeld(NotHeld::Starting) | Refusal::ChainNotChecked(_)) => SignerState::Starting,
            Some(_) => SignerState::Waiting,
        };
        let held_since = tenure.and_then(|(held, _)| Timestamp::now().checked_sub(held).ok());
        let (reason, detail) = match refusal {
            Some(refusal @ Refusal::NotHeld(_)) if self.lease.is_cut_off() => {
                (refusal.reason(), Some(format!("{refusal}; weights are sent until another process sets them")))
            }
            Some(refusal) => (refusal.reason(), Some(refusal.to_string())),
            None => self.warning(),
        };
        SignerStatus {
            state,
            held_since: held_since.map(|since| since.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()),
            epoch: tenure.map(|(_, epoch)| epoch),
            reason: reason.to_owned(),
            detail,
            previous_pod: self.lease.previous_pod(),
            has_proved_hotkey: self.keys.hotkey.has_key() || self.has_had_grant.load(Ordering::Relaxed),
        }
    }

    /// Returns the status reason and detail for a signer that is able to sign.
    fn warning(&self) -> (&'static str, Option<String>) {
        if let Some(report) = self.lease.predecessor_report() {
            return ("PreviousPodActive", Some(report));
        }
        if let Some(problem) = &*self.journal_problem.lock() {
            return ("JournalInMemory", Some(format!("extrinsics are sent, but {problem}")));
        }
        let policy_error = self.policy_error.borrow().clone();
        match (self.second_signer_warning(), policy_error) {
            (Some(warning), Some(error)) => ("ForeignSignerSeen", Some(format!("{warning}. Also, {error}"))),
            (Some(warning), None) => ("ForeignSignerSeen", Some(warning)),
            (None, error) => ("Held", error),
        }
    }

    fn second_signer_warning(&self) -> Option<String> {
        let time = self.subnet_time();
        if self.is_mounted() { None } else { self.pauses.lock().warning(time) }
    }

    /// Checks that no pause keeps this validator or miner from doing its job.
    fn can_work(&self) -> Result<(), Refusal> {
        if self.is_mounted() {
            return Ok(());
        }
        let time = self.subnet_time();
        self.pauses.lock().blocking(time, self.is_validator).map_or(Ok(()), |pause| Err(Refusal::Paused(pause)))
    }

    /// Checks that extrinsics can be submitted.
    fn can_submit(&self) -> Result<(), Refusal> {
        if self.is_mounted() {
            return Ok(());
        }
        self.with_submitter(|_| ())?;
        self.check_chain()?;
        self.missing_grant.lock().clone().map_or(Ok(()), |cause| Err(Refusal::NoGrant(cause)))
    }

    fn gauges(&self) -> metrics::Gauges {
        let status = self.status();
        let reason = if status.state == SignerState::Held { "Held".to_owned() } else { status.reason };
        metrics::Gauges {
            held: self.lease.held().is_ok(),
            lease_left_s: self.lease.time_left().as_secs_f64(),
            epoch: self.lease.tenure().map_or(0, |(_, epoch)| epoch),
            foreign: matches!(self.clear(), Err(Refusal::Foreign(_))) || self.second_signer_warning().is_some(),
            reason,
        }
    }

    fn set_finding(&self, finding: Option<ForeignSignature>) -> Result<(), Refusal> {
        let mut state = self.foreign.lock();
        let written = state.set(finding);
        written.map_err(|error| Refusal::Memory { path: state.path().to_owned(), cause: error.to_string() })
    }
}

/// Returns the string that ties a state file to one signing account and one chain: the account and the genesis hash.
fn subject(account: Hotkey, network: &NetworkConfig) -> String {
    let genesis = network.genesis_hash.map_or_default(|hash| hash.to_string());
    format!("{account} {genesis}")
}
