//! Client for one chain. Calls that are made by name take and return JSON strings.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sidecar_metagraph::extrinsics::{ExtrinsicClient, Wait};
use sidecar_metagraph::{At, ChainError, ChainSource as _, Head, Reads};
use sidecar_util::{AccountId, BlockHash, Endpoint, Hotkey, NetUid};
use tokio::sync::mpsc;

use crate::connection::{Connection, ConnectionFailure, follow};
use crate::convert::{self, NodeFields};
use crate::errors::{OutcomeUnknownError, of_call, of_wait};
use crate::exit;
use crate::extrinsic::{ExecutedFields, UnsignedExtrinsic, Watch, block_time};
use crate::runtime::{runtime, wait};
use crate::submission::{self, Turn, wait_for_empty_pool};

/// Blocks for which a call waits for its turn by default: the lifetime of an extrinsic.
const TURN_BLOCKS: u32 = 64;

/// A failed call to the chain.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallFailure {
    #[error(transparent)]
    Connection(#[from] ConnectionFailure),
    #[error("the chain at `{endpoint}` has no subnet with netuid {netuid}: check the netuid and the endpoint")]
    NoSubnet { endpoint: Endpoint, netuid: NetUid },
    #[error("{0}: invalid JSON ({1})")]
    Parameters(&'static str, serde_json::Error),
    #[error("block_hash: `{0}` is not a block hash: use 64 hex digits with 0x")]
    BlockHash(String),
    #[error("the subtensor node at `{endpoint}` rejected `{method}`: {message}")]
    Refused { endpoint: Endpoint, method: String, message: String },
}

impl From<ChainError> for CallFailure {
    fn from(error: ChainError) -> Self {
        Self::Connection(ConnectionFailure::Answer(error))
    }
}

/// Client for one chain. Threads can share it. After `close` or a fork, the next call reconnects.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct ChainClient {
    pub(crate) connection: Arc<Connection>,
    timeout: Duration,
}

#[pymethods]
impl ChainClient {
    /// Checks the addresses. The first call connects. `timeout` is in seconds and covers a whole call.
    #[new]
    fn new(py: Python<'_>, urls: Vec<String>, timeout: f64) -> PyResult<Self> {
        let timeout = Duration::try_from_secs_f64(timeout).unwrap_or_default();
        let endpoints: Vec<Endpoint> = urls.into_iter().map(Endpoint::from).collect();
        for endpoint in &endpoints {
            endpoint.check().map_err(|error| of_call(py, ChainError::Endpoint(error).into(), &endpoints))?;
        }
        Ok(Self { connection: Arc::new(Connection::new(endpoints, timeout)), timeout })
    }

    /// Connects if no connection is open. Calls a function of Python in the meantime.
    fn connect(&self, py: Python<'_>, meanwhile: &Bound<'_, PyAny>) -> PyResult<()> {
        let connection = self.connection.clone();
        let opening =
            runtime()?.spawn(async move { connection.call(&(), |_, ()| futures::future::ok(()).boxed()).await });
        exit::call_python(py, || meanwhile.call0())?;
        let opened = wait(py, async move { opening.await.expect("nothing cancels this task") })?;
        opened.map_err(|failure| self.error(py, failure))
    }

    /// Hash of block 0.
    fn genesis_hash(&self, py: Python<'_>) -> PyResult<String> {
        let connection = self.connection.clone();
        let hash = wait(py, async move { connection.genesis_hash().await })?;
        hash.map(|hash| hash.to_string()).map_err(|failure| self.error(py, failure))
    }

    /// Number and hash of the best block, or of the last final block.
    fn head(&self, py: Python<'_>, finalized: bool) -> PyResult<(u64, String)> {
        let connection = self.connection.clone();
        let head = wait(py, async move { connection.head(finalized).await })?;
        head.map(|head| (head.number, head.hash.to_string())).map_err(|failure| self.error(py, failure))
    }

    /// Follows the best blocks, or the final ones.
    fn heads(&self, finalized: bool) -> PyResult<ChainHeads> {
        let (sender, receiver) = mpsc::channel(1);
        runtime()?.spawn(follow(self.connection.clone(), finalized, sender));
        Ok(ChainHeads(Arc::new(tokio::sync::Mutex::new(receiver))))
    }

    fn block_hash(&self, py: Python<'_>, block: u64) -> PyResult<String> {
        let connection = self.connection.clone();
        let hash = wait(py, async move { connection.block_hash(block).await })?;
        hash.map(|hash| hash.to_string()).map_err(|failure| self.error(py, failure))
    }

    fn block_number(&self, py: Python<'_>, block_hash: &str) -> PyResult<u64> {
        self.run(py, self.parse_hash(py, block_hash)?, |reads, hash| {
            async { reads.connection().await?.block_number(*hash).await }.boxed()
        })
    }

    /// All neurons of a subnet at `block`, or at the best block.
    #[pyo3(signature = (netuid, block=None))]
    fn nodes(&self, py: Python<'_>, netuid: u16, block: Option<u64>) -> PyResult<Vec<NodeFields>> {
        let (netuid, at) = (NetUid(netuid), block.map_or(At::Best, At::Block));
        let metagraph = self.run(py, (netuid, at), |reads, (netuid, at)| reads.metagraph(*netuid, *at).boxed())?;
        let endpoint = self.connection.endpoints()[0].clone();
        let missing = || self.error(py, CallFailure::NoSubnet { endpoint, netuid });
        metagraph.as_ref().map(convert::nodes).ok_or_else(missing)
    }

    /// All neurons of a subnet at a block, as a JSON string, or `None` if the chain has no such subnet.
    #[pyo3(signature = (netuid, block_hash=None))]
    fn metagraph(&self, py: Python<'_>, netuid: u16, block_hash: Option<&str>) -> PyResult<Option<String>> {
        let read = (NetUid(netuid), self.parse_at(py, block_hash)?);
        let metagraph = self.run(py, read, |reads, (netuid, at)| reads.metagraph(*netuid, *at).boxed())?;
        let text = |metagraph| serde_json::to_string(&metagraph).expect("a metagraph has only names as keys");
        Ok(metagraph.map(text))
    }

    /// Hyperparameters of a subnet as a JSON string, which is `null` if the chain has no such subnet.
    #[pyo3(signature = (netuid, block_hash=None))]
    fn hyperparameters(&self, py: Python<'_>, netuid: u16, block_hash: Option<&str>) -> PyResult<String> {
        let read = (NetUid(netuid), self.parse_at(py, block_hash)?);
        let found = self.run(py, read, |reads, (netuid, at)| reads.hyperparameters(*netuid, *at).boxed());
        found.map(|read| json!(read.value).to_string())
    }

    /// Storage values. `entries` is a JSON list of pallets, entries and keys, and the result a JSON list of values.
    /// Without a block hash, this reads the best block.
    #[pyo3(signature = (entries, block_hash=None))]
    fn storage(&self, py: Python<'_>, entries: &str, block_hash: Option<&str>) -> PyResult<String> {
        let entries: Vec<(String, String, Vec<Value>)> = self.parse(py, "params", entries)?;
        let read = (entries, self.parse_at(py, block_hash)?);
        let values = self.run(py, read, |reads, (entries, at)| reads.storage_values(entries, *at).boxed());
        values.map(|read| Value::from(read.value).to_string())
    }

    /// Keys and values of a map, as a JSON list of pairs. `keys` are the first keys of the requested entries.
    #[pyo3(signature = (pallet, entry, keys, block_hash=None))]
    fn storage_entries(
        &self,
        py: Python<'_>,
        pallet: String,
        entry: String,
        keys: &str,
        block_hash: Option<&str>,
    ) -> PyResult<String> {
        let read = (pallet, entry, self.parse::<Vec<Value>>(py, "params", keys)?, self.parse_at(py, block_hash)?);
        let read = self.run(py, read, |reads, (pallet, entry, keys, at)| {
            reads.storage_entries((pallet, entry), keys, *at).boxed()
        });
        let pairs = read?.value.into_iter().map(|(keys, value)| json!([keys, value]));
        Ok(pairs.collect::<Value>().to_string())
    }

    /// The response of a runtime API.
    #[pyo3(signature = (api, method, arguments, block_hash=None))]
    fn runtime_call(
        &self,
        py: Python<'_>,
        api: String,
        method: String,
        arguments: &str,
        block_hash: Option<&str>,
    ) -> PyResult<String> {
        let call = (api, method, self.parse::<Vec<Value>>(py, "params", arguments)?, self.parse_at(py, block_hash)?);
        let answer = self.run(py, call, |reads, (api, method, arguments, at)| {
            reads.runtime_call((api, method), arguments, *at).boxed()
        });
        answer.map(|read| read.value.to_string())
    }

    /// A constant of a pallet.
    #[pyo3(signature = (pallet, name, block_hash=None))]
    fn constant(&self, py: Python<'_>, pallet: String, name: String, block_hash: Option<&str>) -> PyResult<String> {
        let read = (pallet, name, self.parse_at(py, block_hash)?);
        let constant = self.run(py, read, |reads, (pallet, name, at)| reads.constant((pallet, name), *at).boxed());
        constant.map(|read| read.value.to_string())
    }

    /// The events of a block, as a JSON list.
    #[pyo3(signature = (block_hash=None))]
    fn events(&self, py: Python<'_>, block_hash: Option<&str>) -> PyResult<String> {
        let at = self.parse_at(py, block_hash)?;
        self.run(py, at, |reads, at| reads.events(*at).boxed()).map(|read| json!(read.value).to_string())
    }

    /// Number, hash and extrinsics of a block, as a JSON object.
    #[pyo3(signature = (block_hash=None))]
    fn block(&self, py: Python<'_>, block_hash: Option<&str>) -> PyResult<String> {
        let at = self.parse_at(py, block_hash)?;
        self.run(py, at, |reads, at| reads.extrinsics(*at).boxed()).map(|read| json!(read).to_string())
    }

    /// The encoded form of a call. `arguments` is a JSON object.
    #[pyo3(signature = (pallet, name, arguments, block_hash=None))]
    fn encode_call<'py>(
        &self,
        py: Python<'py>,
        pallet: String,
        name: String,
        arguments: &str,
        block_hash: Option<&str>,
    ) -> PyResult<Bound<'py, PyBytes>> {
        let call = (pallet, name, self.parse::<Value>(py, "call_params", arguments)?, self.parse_at(py, block_hash)?);
        let call = self.run(py, call, |reads, (pallet, name, arguments, at)| {
            reads.encode_call((pallet, name), arguments, *at).boxed()
        });
        Ok(PyBytes::new(py, &call?.value))
    }

    /// Prepares an encoded call for the signature of an account.
    #[pyo3(signature = (call, account, era_blocks, nonce=None))]
    fn prepare(
        &self,
        py: Python<'_>,
        call: Vec<u8>,
        account: &str,
        era_blocks: u64,
        nonce: Option<u64>,
    ) -> PyResult<UnsignedExtrinsic> {
        let account =
            AccountId::parse("keypair", account).map_err(|error| self.error(py, ChainError::Argument(error)))?;
        let unsigned = self.run(py, (call, Hotkey(account)), move |reads, (call, account)| {
            async move {
                let client = ExtrinsicClient::over(reads.connection().await?);
                client.prepare(call, account, nonce, era_blocks).await
            }
            .boxed()
        });
        Ok(UnsignedExtrinsic { account: Hotkey(account), unsigned: unsigned? })
    }

    /// Waits until no other thread or process has the file `lock`. The result is `None` after `timeout` seconds.
    /// The path is a string, because the conversion of a `Path` runs Python code, which is not safe during the exit.
    #[pyo3(signature = (lock, timeout=None))]
    fn turn(&self, py: Python<'_>, lock: String, timeout: Option<f64>) -> PyResult<Option<Turn>> {
        let connection = self.run(py, (), |reads, ()| reads.connection().boxed())?;
        let limit = timeout.and_then(|timeout| Duration::try_from_secs_f64(timeout).ok());
        let limit = limit.unwrap_or_else(|| self.timeout + block_time(&connection) * TURN_BLOCKS);
        Ok(wait(py, Turn::take(lock.into(), limit))??)
    }

    /// Waits a few blocks, and at most `timeout` seconds, until the node's pool has no extrinsic of an account.
    fn wait_for_empty_pool(&self, py: Python<'_>, account: String, timeout: f64) -> PyResult<()> {
        let connection = self.run(py, (), |reads, ()| reads.connection().boxed())?;
        let limit = Duration::try_from_secs_f64(timeout).unwrap_or_default();
        wait(py, async move { wait_for_empty_pool(connection, &account, limit).await })
    }

    /// Makes the checks of `submit_weights` for a hotkey, and signs nothing. The result has the same form.
    fn check_weights(&self, py: Python<'_>, request: &str, hotkey: &str) -> PyResult<String> {
        submission::check_weights(py, self, request, hotkey)
    }

    /// Sends a signed extrinsic. The result is `None` if no block is awaited. The wait ends if the extrinsic is dead, or
    /// if the chain stops.
    fn submit(
        &self,
        py: Python<'_>,
        extrinsic: Vec<u8>,
        wait_for_inclusion: bool,
        wait_for_finalization: bool,
    ) -> PyResult<Option<ExecutedFields>> {
        let until = match (wait_for_inclusion, wait_for_finalization) {
            (_, true) => Wait::Finalized,
            (true, false) => Wait::Included,
            (false, false) => Wait::Sent,
        };
        // A call that reconnects if the connection is lost. The submission is not repeated, because the node may have
        // accepted it.
        let (connection, best, finalized) = self.run(py, (), |reads, ()| {
            async {
                let connection = reads.connection().await?;
                let (best, finalized) = futures::try_join!(connection.head(), connection.finalized_head())?;
                Ok((connection, best, finalized))
            }
            .boxed()
        })?;
        let client = ExtrinsicClient::over(connection.clone());
        let (watch, timeout) = (Watch { connection, best, finalized, extrinsic }, self.timeout);
        let executed = wait(py, async move {
            tokio::select! {
                biased;
                executed = client.submit(&watch.extrinsic, until) => Ok(executed),
                end = watch.end(until, timeout) => Err(end),
            }
        })?;
        let executed = executed.map_err(|end| exit::exception(py, || of_wait(py, &end)))?;
        let executed = executed.map_err(|error| {
            if error.is_connection_lost() {
                let text = format!(
                    "a block may include the extrinsic, but the connection was lost ({}): submit the same extrinsic \
                     again, which the chain includes only once",
                    error.chain()
                );
                return exit::exception(py, || OutcomeUnknownError::new_err(text));
            }
            self.error(py, ConnectionFailure::Answer(error))
        });
        Ok(executed?.map(Into::into))
    }

    /// Sends a raw JSON-RPC request. Parameters and result are JSON strings.
    fn rpc(&self, py: Python<'_>, method: String, params: &str) -> PyResult<String> {
        let call = (method, self.parse::<Vec<Value>>(py, "params", params)?);
        let connection = self.connection.clone();
        let (answer, method) = wait(py, async move {
            let answer = connection.call(&call, |reads, (method, params)| {
                async { reads.connection().await?.call(method, params).await }.boxed()
            });
            (answer.await, call.0)
        })?;
        match answer {
            Ok(result) => Ok(result.to_string()),
            Err(ConnectionFailure::Answer(ChainError::Rpc { source, .. })) => {
                let (endpoint, message) = (self.connection.endpoints()[0].clone(), source.to_string());
                Err(self.error(py, CallFailure::Refused { endpoint, method, message }))
            }
            Err(error) => Err(self.error(py, error)),
        }
    }

    fn close(&self, py: Python<'_>) {
        exit::detach(py, || self.connection.close());
    }
}

impl ChainClient {
    pub(crate) fn run<A, T>(
        &self,
        py: Python<'_>,
        arguments: A,
        call: impl for<'a> Fn(&'a Reads, &'a A) -> BoxFuture<'a, Result<T, ChainError>> + Send + Sync + 'static,
    ) -> PyResult<T>
    where
        A: Send + Sync + 'static,
        T: Send + 'static,
    {
        let connection = self.connection.clone();
        let answer = wait(py, async move { connection.call(&arguments, call).await })?;
        answer.map_err(|failure| self.error(py, failure))
    }

    fn error(&self, py: Python<'_>, failure: impl Into<CallFailure>) -> PyErr {
        exit::exception(py, || of_call(py, failure.into(), self.connection.endpoints()))
    }

    fn parse<T: DeserializeOwned>(&self, py: Python<'_>, field: &'static str, json: &str) -> PyResult<T> {
        serde_json::from_str(json).map_err(|error| self.error(py, CallFailure::Parameters(field, error)))
    }

    fn parse_hash(&self, py: Python<'_>, text: &str) -> PyResult<BlockHash> {
        text.parse().map_err(|_| self.error(py, CallFailure::BlockHash(text.to_owned())))
    }

    fn parse_at(&self, py: Python<'_>, block_hash: Option<&str>) -> PyResult<At> {
        Ok(block_hash.map(|text| self.parse_hash(py, text)).transpose()?.map_or(At::Best, At::Hash))
    }
}

/// Numbers and hashes of new blocks.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct ChainHeads(Arc<tokio::sync::Mutex<mpsc::Receiver<Head>>>);

#[pymethods]
impl ChainHeads {
    /// Waits for the next block. The result is `None` after `timeout` seconds without one.
    #[pyo3(signature = (timeout=None))]
    fn next(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Option<(u64, String)>> {
        let heads = self.0.clone();
        let timeout = timeout.map_or(Ok(Duration::MAX), crate::sidecar::duration)?;
        let next = wait(py, async move {
            let next = async { heads.lock().await.recv().await.expect("the follower runs until its receiver is gone") };
            tokio::time::timeout(timeout, next).await.ok()
        })?;
        Ok(next.map(|head| (head.number, head.hash.to_string())))
    }
}

/// The address for the name of a network, and any other text without the white space around it.
#[pyfunction]
pub(crate) fn endpoint_url(text: &str) -> String {
    Endpoint::from(text).url().to_owned()
}
