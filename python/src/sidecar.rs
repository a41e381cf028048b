//! Client for the sidecar's HTTP API on the pod's unix socket. The Python package decodes the JSON responses.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use sidecar_client::{Address, Body, Client, ClientError, Event, Events};
use sidecar_util::{Metagraph, NetUid};

use crate::convert::{self, NodeFields};
use crate::errors::{ArgumentError, of_sidecar};
use crate::exit;
use crate::runtime::wait;

/// Converted of the last metagraph. They are converted again only if the metagraph has changed.
struct Converted {
    body: Body,
    netuid: NetUid,
    nodes: Vec<NodeFields>,
}

/// Client for the sidecar of the pod. Threads can share it.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct SidecarClient {
    socket: PathBuf,
    inner: Arc<Inner>,
}

struct Inner {
    client: Client,
    nodes: Mutex<Option<Arc<Converted>>>,
}

#[pymethods]
impl SidecarClient {
    /// `timeout` is in seconds and covers a whole request. Each call connects.
    #[new]
    fn new(socket: PathBuf, timeout: f64) -> PyResult<Self> {
        let client = Client::new(Address::from(&*socket), duration(timeout)?);
        Ok(Self { socket, inner: Arc::new(Inner { client, nodes: Mutex::default() }) })
    }

    #[getter]
    fn socket(&self) -> &Path {
        &self.socket
    }

    /// Sends a `GET` request and returns the JSON text.
    fn get<'py>(&self, py: Python<'py>, path: String, query: Vec<(String, String)>) -> PyResult<Bound<'py, PyBytes>> {
        let inner = self.inner.clone();
        let body = wait(py, async move {
            let query: Vec<(&str, &str)> = query.iter().map(|(name, value)| (&**name, &**value)).collect();
            inner.client.get(&path, &query).await
        })?;
        Ok(PyBytes::new(py, &body.map_err(|failure| failed(py, &failure))?.bytes))
    }

    /// Sends a `POST` request with a JSON text and returns the JSON text of the response. `timeout` is in seconds.
    fn post<'py>(&self, py: Python<'py>, path: String, body: String, timeout: f64) -> PyResult<Bound<'py, PyBytes>> {
        let (inner, timeout) = (self.inner.clone(), duration(timeout)?);
        let answer = wait(py, async move { inner.client.post(&path, body, Some(timeout)).await })?;
        Ok(PyBytes::new(py, &answer.map_err(|failure| failed(py, &failure))?))
    }

    /// Opens the stream of events that follow the event `after`, or of all events.
    fn watch(&self, py: Python<'_>, after: Option<u64>) -> PyResult<SidecarEvents> {
        let inner = self.inner.clone();
        let events = wait(py, async move { inner.client.watch(after).await })?;
        let events = events.map_err(|failure| failed(py, &failure))?;
        Ok(SidecarEvents(Arc::new(tokio::sync::Mutex::new(events))))
    }

    /// All neurons of the subnet, or `None` if the sidecar follows another subnet.
    fn nodes(&self, py: Python<'_>, netuid: u16) -> PyResult<Option<Vec<NodeFields>>> {
        let inner = self.inner.clone();
        let nodes = wait(py, async move { inner.read_nodes().await })?.map_err(|failure| failed(py, &failure))?;
        Ok((nodes.netuid == NetUid(netuid)).then(|| nodes.nodes.clone()))
    }
}

impl Inner {
    async fn read_nodes(&self) -> Result<Arc<Converted>, ClientError> {
        let body = self.client.get("/v1/metagraph", &[]).await?;
        let known = self.nodes.lock().clone();
        if let Some(known) = known.filter(|known| known.body.etag.is_some() && known.body.etag == body.etag) {
            return Ok(known);
        }
        let metagraph: Metagraph = self.client.decode(&body.bytes)?;
        let nodes = Arc::new(Converted { body, netuid: metagraph.netuid, nodes: convert::nodes(&metagraph) });
        *self.nodes.lock() = Some(nodes.clone());
        Ok(nodes)
    }
}

/// Iterator over the events of a sidecar, as names and JSON texts.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct SidecarEvents(Arc<tokio::sync::Mutex<Events>>);

#[pymethods]
impl SidecarEvents {
    fn __iter__(events: Py<Self>) -> Py<Self> {
        events
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<(String, String)>> {
        let events = self.0.clone();
        let next = wait(py, async move { events.lock().await.next().await })?;
        Ok(next.map_err(|failure| failed(py, &failure))?.map(|Event { name, data }| (name, data)))
    }
}

fn failed(py: Python<'_>, failure: &ClientError) -> PyErr {
    exit::exception(py, || of_sidecar(py, failure))
}

pub(crate) fn duration(timeout: f64) -> PyResult<Duration> {
    Duration::try_from_secs_f64(timeout).ok().filter(|timeout| !timeout.is_zero()).ok_or_else(|| {
        ArgumentError::new_err(format!("timeout: `{timeout}` is invalid: use a number of seconds greater than 0"))
    })
}
