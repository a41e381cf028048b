//! Submissions that are signed by a Python keypair and recorded in a journal on disk.

mod turn;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use parking_lot::Mutex;
use pyo3::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};
use sidecar_metagraph::extrinsics::{
    AttemptRecord, Authority, Beacon, Connector, FailureClass, Gate, GateError, Intent, JournalError, OpenGate, Probe,
    Request, Signatory, Step, Submission, SubmitConfig, SubmitError, Submitter, Wait, Weights,
};
use sidecar_metagraph::{ChainSource as _, Reads};
use sidecar_util::{AbsentKey, CryptoType, Hotkey, NetUid, Sign, SignError, ValueError};
use tokio::time::{Instant, sleep, timeout};

use crate::chain::ChainClient;
use crate::errors::ArgumentError;
use crate::exit;
use crate::runtime::{log_warning, wait};
pub(crate) use turn::{Turn, wait_for_empty_pool};

/// Pause between attempts to lock a file that another caller has.
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// Time that the submitter needs to report a timeout itself.
const REPORT_TIME: Duration = Duration::from_secs(2);

/// Variable with which the user declares the chain local, so that weights are encrypted for the chain's own beacon.
const LOCAL_CHAIN_VARIABLE: &str = "MYCELIUM_LOCAL_CHAIN";

/// Response of the gate that ends a check, when the weights have passed all rules.
const CHECK_PASSED: &str = "only a check was requested";

/// Weights with everything that decides how they are submitted.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WeightsRequest {
    netuid: u16,
    mechanism: Option<u8>,
    uids: Vec<u16>,
    /// Hotkeys of the same neurons, or none. Their uids are read again for each signature.
    hotkeys: Vec<Hotkey>,
    /// Numbers on any scale.
    scores: Vec<f64>,
    version_key: u64,
    /// Validator whose weights are set, if it is not the signer.
    on_behalf_of: Option<Hotkey>,
    /// Whether the signer is a weight delegate of the validator, or a proxy.
    is_delegate: bool,
    idempotency_key: String,
    /// `none`, `inclusion` or `finalization`.
    wait: String,
    timeout: f64,
    /// Folder of the journal.
    journal: PathBuf,
}

/// A keypair of Python.
struct Keypair {
    account: Hotkey,
    crypto: CryptoType,
    sign: Arc<Py<PyAny>>,
}

#[async_trait]
impl Sign for Keypair {
    fn hotkey(&self) -> Hotkey {
        self.account
    }

    fn crypto(&self) -> CryptoType {
        self.crypto
    }

    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
        let (sign, message) = (self.sign.clone(), message.to_vec());
        let failed = |cause: String| SignError::Keypair { cause };
        // A keypair of the user may wait for a device or for another process.
        let signed = tokio::task::spawn_blocking(move || {
            exit::attach(|py| {
                let signature = sign.call1(py, (&*message,)).map_err(|error| error.to_string())?;
                signature.extract::<[u8; 64]>(py).map_err(|_| "the signature does not have 64 bytes".to_owned())
            })
        });
        let signed = signed.await.ok().flatten();
        signed.ok_or_else(|| failed("the call was cancelled".to_owned()))?.map_err(failed)
    }
}

/// Reports the steps of a submission, and each cause of a delay once. It never ends the submission.
struct Progress {
    steps: Sender<&'static str>,
    logged: Mutex<BTreeSet<String>>,
}

impl Probe for Progress {
    fn kill_after(&self, step: Step) -> bool {
        let name = match step {
            Step::Accepted => "checking",
            Step::Sending => "signed",
            Step::Sent => "sent",
            Step::Seen => return false,
            Step::Included => "included",
            Step::Finalized => "finalized",
        };
        // The receiver is gone if the call was cancelled.
        let _ = self.steps.send(name);
        false
    }

    fn report_trouble(&self, trouble: &str) {
        if self.logged.lock().insert(trouble.to_owned()) {
            log_warning(format!("the weights wait for the chain: {trouble}"));
        }
    }
}

/// Denies every signature. The submitter queries it after its own checks.
struct ClosedGate;

#[async_trait]
impl Gate for ClosedGate {
    async fn permit(&self, _call: &str, _netuid: NetUid, _attempt: Option<&AttemptRecord>) -> Result<(), GateError> {
        Err(GateError { reason: CHECK_PASSED.to_owned(), class: FailureClass::Stop })
    }
}

/// Sets weights and returns the result, as a JSON object with `submission` or `failure`. `sign` is a function that signs
/// bytes for `account`. `progress` is called with the name of each step. `turn` ends with the submission.
#[pyfunction]
#[expect(clippy::too_many_arguments, reason = "one of them is the interpreter's token")]
pub(crate) fn submit_weights(
    py: Python<'_>,
    client: &ChainClient,
    request: &str,
    account: &str,
    crypto_type: u8,
    sign: Py<PyAny>,
    progress: Py<PyAny>,
    turn: &Turn,
) -> PyResult<String> {
    let (request, account, mut config) = prepare(py, client, request, account)?;
    let crypto = CryptoType::parse(&crypto_type.to_string()).unwrap_or_default();
    let key = Arc::new(Keypair { account, crypto, sign: Arc::new(sign) });
    let (sender, steps) = channel();
    // A thread of its own, so that a slow function neither delays the submission nor changes the order.
    let reporter = std::thread::spawn(move || {
        for step in steps {
            let report = |py: Python<'_>| {
                if let Err(error) = progress.call1(py, (step,)) {
                    error.write_unraisable(py, None);
                }
            };
            exit::attach(report);
        }
    });
    let logged = Mutex::new(client.connection.reported_problem().into_iter().collect());
    config.probe = Some(Arc::new(Progress { steps: sender, logged }));
    let answer = wait(py, submit(request, key, config, Arc::new(OpenGate)))?;
    // `progress` may make another call with the same key.
    turn.release();
    // The steps end with the submission. A panic of the thread has been printed.
    let _ = exit::detach(py, || reporter.join());
    Ok(answer.to_string())
}

/// Makes the checks of [`submit_weights`]. The result has neither `submission` nor `failure` if the weights pass them.
pub(crate) fn check_weights(py: Python<'_>, client: &ChainClient, request: &str, hotkey: &str) -> PyResult<String> {
    let (request, hotkey, config) = prepare(py, client, request, hotkey)?;
    let answer = wait(py, submit(request, Arc::new(AbsentKey(hotkey)), config, Arc::new(ClosedGate)))?;
    Ok(answer.to_string())
}

fn prepare(
    py: Python<'_>,
    client: &ChainClient,
    request: &str,
    account: &str,
) -> PyResult<(WeightsRequest, Hotkey, SubmitConfig)> {
    let request: WeightsRequest = serde_json::from_str(request)
        .map_err(|error| ArgumentError::new_err(format!("weights: the request is invalid ({error})")))?;
    let account = account.parse().map_err(|error: ValueError| ArgumentError::new_err(error.to_string()))?;
    let connection = client.run(py, (), |reads: &Reads, ()| reads.connection().boxed())?;
    let config = SubmitConfig {
        genesis_hash: Some(connection.genesis_hash()),
        beacon: Beacon::of_chain(std::env::var_os(LOCAL_CHAIN_VARIABLE).is_some_and(|value| value == "1")),
        patience: Duration::try_from_secs_f64(request.timeout).unwrap_or_default(),
        connector: Some(Connector::starting_with(connection)),
        ..SubmitConfig::new(client.connection.endpoints().to_vec(), request.journal.clone())
    };
    Ok((request, account, config))
}

async fn submit(request: WeightsRequest, key: Arc<dyn Sign>, config: SubmitConfig, gate: Arc<dyn Gate>) -> Value {
    let WeightsRequest { netuid, mechanism, uids, hotkeys, scores, version_key, .. } = request;
    let weights = if hotkeys.is_empty() {
        Weights::from_scores(NetUid(netuid), mechanism, &uids, &scores, version_key)
    } else {
        Weights::from_hotkey_scores(NetUid(netuid), mechanism, &hotkeys, &scores, version_key)
    };
    let weights = match weights {
        Ok(weights) => weights,
        Err(source) => return failure(&SubmitError::Argument { call: "set_weights", source }),
    };
    let signatory = match request.on_behalf_of {
        None => Signatory::own(key),
        Some(hotkey) => {
            let authority = if request.is_delegate { Authority::WeightDelegate } else { Authority::Proxy };
            Signatory { hotkey, key, authority }
        }
    };
    let deadline = Instant::now() + config.patience;
    let submitter = loop {
        match Submitter::spawn(config.clone(), signatory.clone(), gate.clone()) {
            Ok(submitter) => break submitter,
            // The submitter of a cancelled call completes its last write.
            Err(JournalError::InUse { .. }) if Instant::now() < deadline => sleep(LOCK_PAUSE).await,
            Err(error) => {
                let is_in_use = matches!(error, JournalError::InUse { .. });
                return json!({"failure": {"reason": if is_in_use { "InUse" } else { "JournalUnusable" },
                    "message": error.to_string()}});
            }
        }
    };
    let wait = match request.wait.as_str() {
        "none" => Wait::Sent,
        "inclusion" => Wait::Included,
        _ => Wait::Finalized,
    };
    let intent = Intent { key: request.idempotency_key, request: Request::Weights(weights), wait };
    let answer = timeout(config.patience.saturating_add(REPORT_TIME), submitter.handle().submit(intent.clone())).await;
    submitter.shutdown().await;
    match answer {
        Ok(Ok(submission)) => success(&submission),
        Ok(Err(SubmitError::Gate { source, .. })) if source.reason == CHECK_PASSED => json!({}),
        Ok(Err(error)) => failure(&error),
        Err(_) => failure(&SubmitError::Pending { call: "set_weights", after: config.patience, trouble: None }),
    }
}

fn success(submission: &Submission) -> Value {
    json!({"submission": {
        "idempotency_key": submission.key,
        "state": submission.state,
        "method": submission.call,
        "block": submission.block,
        "block_hash": submission.receipt.as_ref().map(|receipt| receipt.block_hash),
        "finalized": submission.receipt.as_ref().is_some_and(|receipt| receipt.finalized),
        "extrinsic": submission.extrinsic_hash,
        "reveal_block": submission.reveal.map(|reveal| reveal.block),
        "reveal_round": submission.reveal.map(|reveal| reveal.round),
    }})
}

fn failure(error: &SubmitError) -> Value {
    let ((pallet, docs), limit) = (error.documentation(), error.limit());
    let blocks = if let FailureClass::WaitBlocks(blocks) = error.class() { Some(blocks) } else { None };
    let extrinsic = if let SubmitError::Unknown { extrinsic, .. } = error { Some(extrinsic) } else { None };
    json!({"failure": {
        "reason": error.reason(),
        "name": error.chain_error(),
        "message": error.to_string(),
        "pallet": pallet,
        "docs": docs,
        "required": limit.map(|limit| limit.required),
        "actual": limit.map(|limit| limit.actual),
        "retry_after_blocks": blocks,
        "extrinsic": extrinsic,
    }})
}
