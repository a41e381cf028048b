//! Client for the HTTP API of a sidecar, over its unix socket or TCP. The command line, the operator and the Python
//! package use it.
//!
//! Every request opens a connection. On a unix socket this takes about 50 µs, and a restart of the sidecar needs no
//! special handling. No task runs in the background: a dropped future closes its connection.

mod address;
mod connection;
mod error;
mod events;

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use sidecar_util::http::{ProblemBody, StatusBody};

pub use address::Address;
use connection::Exchange;
pub use error::ClientError;
pub use events::{Event, Events};

/// Maximum size of a response. A metagraph with 4096 neurons has 2.4 MB.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// Maximum number of responses that are cached for revalidation by `ETag`. Only lists and the metagraph have an `ETag`.
const KEPT_MAX: usize = 4;

/// Client of one sidecar. Threads can share it.
#[derive(Debug)]
pub struct Client {
    address: Address,
    timeout: Duration,
    response_bytes_max: usize,
    /// The last responses with an `ETag`, newest first. The sidecar sends a body only if it has changed.
    kept: Mutex<VecDeque<Kept>>,
}

#[derive(Debug, Clone)]
struct Kept {
    target: String,
    body: Body,
}

/// Body of a successful response.
#[derive(Debug, Clone)]
pub struct Body {
    /// JSON text.
    pub bytes: Bytes,
    /// The response's `ETag`, if the sidecar sent one. For a given URL, the same `ETag` means the same body.
    pub etag: Option<HeaderValue>,
}

impl Client {
    /// Creates a client. `timeout` is for a whole request.
    pub fn new(address: Address, timeout: Duration) -> Self {
        Self { address, timeout, response_bytes_max: RESPONSE_BYTES_MAX, kept: Mutex::default() }
    }

    /// Lowers the maximum size of a response, for a caller that does not trust the sidecar.
    #[must_use]
    pub fn with_response_limit(self, response_bytes_max: usize) -> Self {
        Self { response_bytes_max, ..self }
    }

    /// Address of the sidecar.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Returns the status of the sidecar.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn status(&self) -> Result<StatusBody, ClientError> {
        self.decode(&self.get("/v1/status", &[]).await?.bytes)
    }

    /// Sends a `GET` request. Use [`encode`] for variable parts of `path`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<Body, ClientError> {
        let target = target(path, query);
        let known = self.kept.lock().iter().find(|kept| kept.target == target).map(|kept| kept.body.clone());
        let etag = known.as_ref().and_then(|known| known.etag.clone());
        let request = self.request(Method::GET, &target, etag.map(|etag| (IF_NONE_MATCH, etag)), Bytes::new())?;
        match (self.in_time(self.timeout, path, self.exchange(request)).await?, known) {
            (None, Some(known)) => Ok(known),
            (None, None) => Err(ClientError::NoProblem { address: self.address.clone(), status: 304 }),
            (Some(body), _) => {
                if body.etag.is_some() {
                    self.keep(Kept { target, body: body.clone() });
                }
                Ok(body)
            }
        }
    }

    /// Sends a `POST` request with a JSON body. `timeout` overrides the client's timeout, because a submission can take
    /// minutes.
    ///
    /// # Errors
    /// See [`ClientError`]. After [`ClientError::Timeout`] and [`ClientError::Broken`] the sidecar may have executed the
    /// request: send it again with the same idempotency key.
    pub async fn post(
        &self,
        path: &str,
        json: impl Into<Bytes>,
        timeout: Option<Duration>,
    ) -> Result<Bytes, ClientError> {
        let json_type = (CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let request = self.request(Method::POST, path, Some(json_type), json.into())?;
        let answer = self.in_time(timeout.unwrap_or(self.timeout), path, self.exchange(request)).await?;
        answer.map(|body| body.bytes).ok_or(ClientError::NoProblem { address: self.address.clone(), status: 304 })
    }

    /// Watches the registry and the chain: `GET /v1/watch`. The first event is a snapshot, or the first event after
    /// `last_event_id` if the sidecar still has it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn watch(&self, last_event_id: Option<u64>) -> Result<Events, ClientError> {
        let path = "/v1/watch";
        let seen = last_event_id.map(|id| (http::HeaderName::from_static("last-event-id"), HeaderValue::from(id)));
        let request = self.request(Method::GET, path, seen, Bytes::new())?;
        let opened = async {
            let mut exchange = Exchange::open(&self.address).await?;
            let response = exchange.send(request).await?;
            if response.status().is_success() {
                return Ok(Events::new(exchange, response.into_body()));
            }
            let (status, body) =
                (response.status(), read(&mut exchange, response.into_body(), self.response_bytes_max).await?);
            Err(self.problem(status, &body))
        };
        self.in_time(self.timeout, path, opened).await
    }

    /// Decodes a response.
    ///
    /// # Errors
    /// [`ClientError::Decode`].
    pub fn decode<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, ClientError> {
        serde_json::from_slice(body)
            .map_err(|cause| ClientError::Decode { address: self.address.clone(), cause: cause.to_string() })
    }

    fn keep(&self, new: Kept) {
        let mut kept = self.kept.lock();
        kept.retain(|old| old.target != new.target);
        kept.truncate(KEPT_MAX - 1);
        kept.push_front(new);
    }

    fn request(
        &self,
        method: Method,
        target: &str,
        header: Option<(http::HeaderName, HeaderValue)>,
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, ClientError> {
        let uri = format!("{}{target}", self.address.prefix());
        let mut request = Request::builder().method(method).uri(uri).header(http::header::HOST, self.address.host());
        request = request.header(ACCEPT, "application/json");
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        request.body(Full::new(body)).map_err(|cause| ClientError::Request { cause: cause.to_string() })
    }

    async fn in_time<T>(
        &self,
        timeout: Duration,
        path: &str,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let late = || ClientError::Timeout { address: self.address.clone(), path: path.to_owned(), after: timeout };
        tokio::time::timeout(timeout, work).await.map_err(|_| late())?
    }

    /// Sends a request and returns the response body, or `None` if the client's cached copy is still current (HTTP
    /// 304).
    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<Option<Body>, ClientError> {
        let mut exchange = Exchange::open(&self.address).await?;
        let (head, body) = exchange.send(request).await?.into_parts();
        if head.status == StatusCode::NOT_MODIFIED {
            return Ok(None);
        }
        let bytes = read(&mut exchange, body, self.response_bytes_max).await?;
        if head.status.is_success() {
            Ok(Some(Body { bytes, etag: head.headers.get(ETAG).cloned() }))
        } else {
            Err(self.problem(head.status, &bytes))
        }
    }

    fn problem(&self, status: StatusCode, body: &[u8]) -> ClientError {
        match serde_json::from_slice::<ProblemBody>(body) {
            Ok(problem) => ClientError::Problem(Box::new(problem)),
            Err(_) => ClientError::NoProblem { address: self.address.clone(), status: status.as_u16() },
        }
    }
}

async fn read(exchange: &mut Exchange, body: hyper::body::Incoming, bytes_max: usize) -> Result<Bytes, ClientError> {
    let collected = exchange.run(Limited::new(body, bytes_max).collect()).await;
    Ok(collected.map_err(|cause| exchange.broken(&*cause))?.to_bytes())
}

/// Path and query of a request.
fn target(path: &str, query: &[(&str, &str)]) -> String {
    let mut target = path.to_owned();
    for (index, (name, value)) in query.iter().enumerate() {
        // Writing to a string cannot fail.
        let _ = write!(target, "{}{name}={}", if index == 0 { '?' } else { '&' }, encode(value));
    }
    target
}

/// Percent-encodes characters that have a meaning in paths and queries.
pub fn encode(text: &str) -> String {
    const SPECIAL: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b',');
    utf8_percent_encode(text, SPECIAL).to_string()
}

#[cfg(test)]
mod tests;
