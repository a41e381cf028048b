//! Submissions with a journal on disk, signed by a keypair of Python.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use pyo3::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};
use sidecar_metagraph::extrinsics::{
    Authority, Beacon, Connector, FailureClass, Intent, JournalError, OpenGate, Probe, Request, Signatory, Step,
    Submission, SubmitConfig, SubmitError, Submitter, Wait, Weights,
};
use sidecar_metagraph::{ChainSource as _, Reads};
use sidecar_util::{CryptoType, Hotkey, NetUid, Sign, SignError, ValueError};
use tokio::time::{Instant, sleep, timeout};

use crate::chain::ChainClient;
use crate::errors::ArgumentError;
use crate::runtime::wait;

/// Pause between attempts to lock a journal that another process uses.
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// Time that the submitter needs to report a timeout itself.
const REPORT_TIME: Duration = Duration::from_secs(2);

/// Variable with which the user declares the chain local, so that weights are encrypted for the chain's own beacon.
const LOCAL_CHAIN_VARIABLE: &str = "MYCELIUM_LOCAL_CHAIN";

/// Weights with everything that decides how they are submitted.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WeightsRequest {
    netuid: u16,
    mechanism: Option<u8>,
    uids: Vec<u16>,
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
    /// Folder with one journal for each chain and account.
    journals: PathBuf,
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
            Python::attach(|py| {
                let signature = sign.call1(py, (&*message,)).map_err(|error| error.to_string())?;
                signature.extract::<[u8; 64]>(py).map_err(|_| "the signature does not have 64 bytes".to_owned())
            })
        });
        signed.await.map_err(|_| failed("the call was cancelled".to_owned()))?.map_err(failed)
    }
}

/// Reports the steps of a submission. It never ends the submission.
struct Progress(Sender<&'static str>);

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
        let _ = self.0.send(name);
        false
    }
}

/// Sets weights and returns the result, as a JSON object with `submission` or `failure`. `sign` is a function that signs
/// bytes for `account`. `progress` is called with the name of each step.
#[pyfunction]
pub(crate) fn submit_weights(
    py: Python<'_>,
    client: &ChainClient,
    request: &str,
    account: &str,
    crypto_type: u8,
    sign: Py<PyAny>,
    progress: Py<PyAny>,
) -> PyResult<String> {
    let request: WeightsRequest = serde_json::from_str(request)
        .map_err(|error| ArgumentError::new_err(format!("weights: the request is invalid ({error})")))?;
    let wrong = |error: ValueError| ArgumentError::new_err(error.to_string());
    let account: Hotkey = account.parse().map_err(wrong)?;
    let crypto = CryptoType::parse(&crypto_type.to_string()).unwrap_or_default();
    let key = Arc::new(Keypair { account, crypto, sign: Arc::new(sign) });
    let connection = client.run(py, (), |reads: &Reads, ()| reads.connection().boxed())?;
    let endpoints = client.connection.endpoints().to_vec();
    let beacon = Beacon::of_chain(std::env::var_os(LOCAL_CHAIN_VARIABLE).is_some_and(|value| value == "1"));
    let (sender, steps) = channel();
    // A thread of its own, so that a slow function neither delays the submission nor changes the order.
    let reporter = std::thread::spawn(move || {
        for step in steps {
            let report = |py: Python<'_>| {
                if let Err(error) = progress.call1(py, (step,)) {
                    error.write_unraisable(py, None);
                }
            };
            Python::try_attach(report);
        }
    });
    let answer = wait(py, async move {
        let genesis_hash = connection.genesis_hash();
        let journal = request.journals.join(genesis_hash.to_string()).join(account.to_string());
        let patience = Duration::try_from_secs_f64(request.timeout).unwrap_or(Duration::MAX);
        let config = SubmitConfig {
            genesis_hash: Some(genesis_hash),
            beacon,
            patience,
            connector: Some(Connector::starting_with(connection)),
            probe: Some(Arc::new(Progress(sender))),
            ..SubmitConfig::new(endpoints, journal)
        };
        submit(request, key, config).await
    })?;
    // The steps end with the submission. A panic of the thread has been printed.
    let _ = py.detach(|| reporter.join());
    Ok(answer.to_string())
}

async fn submit(request: WeightsRequest, key: Arc<Keypair>, config: SubmitConfig) -> Value {
    let WeightsRequest { netuid, mechanism, uids, scores, version_key, .. } = request;
    let weights = match Weights::from_scores(NetUid(netuid), mechanism, &uids, &scores, version_key) {
        Ok(weights) => weights,
        Err(source) => return failure(&SubmitError::Argument { call: "set_weights", source }),
    };
    let values: Vec<(u16, u16)> = weights.uids.iter().copied().zip(weights.values.iter().copied()).collect();
    let signatory = match request.on_behalf_of {
        None => Signatory::own(key),
        Some(hotkey) => {
            let authority = if request.is_delegate { Authority::WeightDelegate } else { Authority::Proxy };
            Signatory { hotkey, key, authority }
        }
    };
    let deadline = Instant::now() + config.patience;
    let submitter = loop {
        match Submitter::spawn(config.clone(), signatory.clone(), Arc::new(OpenGate)) {
            Ok(submitter) => break submitter,
            // Another process submits for this account. Its lock ends with the process.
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
        Ok(Ok(submission)) => success(&submission, &values),
        Ok(Err(error)) => failure(&error),
        Err(_) => failure(&SubmitError::Pending { call: "set_weights", after: config.patience, trouble: None }),
    }
}

fn success(submission: &Submission, values: &[(u16, u16)]) -> Value {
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
        "values": values,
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
