//! The HTTP API, on TCP and on the unix socket.
//!
//! [`routes`] is the table of all routes, with the role that each of them requires. `read`, `nodes`, `watch` and `chain`
//! return data of the subnet. `consensus` and `store` explain the group and its store. `sign`, `submissions`, `requests` and `wallet` use the hotkey. `admin` is for the kubelet and
//! Prometheus. `openapi` describes the API, and `reject` defines the errors and their status codes. `connections` accepts
//! the connections of all listeners.

mod admin;
mod chain;
mod consensus;
mod nodes;
mod openapi;
mod query;
mod read;
mod recent;
mod reject;
mod requests;
mod routes;
mod sign;
mod store;
mod submissions;
mod wallet;
mod watch;

pub(crate) mod body;
pub(crate) mod budget;
pub(crate) mod connections;

pub(crate) use connections::Refusal;
pub(crate) use recent::Recent;
pub(crate) use watch::Watchers;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use futures::{FutureExt as _, Stream};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use serde::Serialize;
use sidecar_metagraph::ChainProblem;
use sidecar_peer::handshake;
use sidecar_util::Metagraph;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;
use tracing::Instrument as _;
use warp::Filter;
use warp::filters::BoxedFilter;
use warp::reply::Response;

use crate::app::App;
use crate::metrics::RouteMetrics;
use crate::principal::{Client, Principal, Role, SignedClaim};
use crate::telemetry;
use body::BodyLimits;
use connections::{ClientStream, Limits};
use reject::Problem;
use routes::{ROUTES, Route};

/// The description of the API.
pub(crate) fn description() -> &'static str {
    &openapi::DOCUMENT
}

/// Limits of the TCP port and of the unix socket. One address gets enough connections for all clients that reuse theirs.
const LIMITS: Limits = Limits { connections_max: 1024, of_address_max: 256, patience: Duration::from_secs(10) };

/// Maximum length of a path with its query: a list of 500 UIDs or of 128 hotkeys fits.
const URI_BYTES_MAX: usize = 8 * 1024;

/// Maximum number of headers. Browsers and proxies send two dozen.
const HEADERS_MAX: usize = 64;

/// Maximum size of all names and values of headers.
const HEADER_BYTES_MAX: usize = 8 * 1024;

/// Bytes of each body that need no room in the memory for bodies: the status of a large group, and most other responses.
const FREE_BYTES: usize = 8 * 1024;

/// Serves the API on a listener until `stop`, and finishes open requests.
pub(crate) async fn serve<S: ClientStream + AsyncRead + AsyncWrite + Unpin>(
    incoming: impl Stream<Item = std::io::Result<S>> + Send,
    app: Arc<App>,
    stop: CancellationToken,
) {
    let api = filter(&app);
    let refused = |refusal| app.metrics.connection_refused(refusal);
    let serve = |stream, client, place| {
        let api = api.clone();
        let server = if let Client::Socket(_) = client { &connections::SOCKET } else { &connections::NETWORK };
        let answer = move |request| answer(&api, client, request);
        connections::serve_http(server, (stream, place), stop.clone(), answer).map(drop)
    };
    connections::accept(incoming, LIMITS, &stop, refused, serve).await;
}

/// Handles one request of a client.
fn answer<B>(
    api: &BoxedFilter<(Response,)>,
    client: Client,
    mut request: Request<B>,
) -> impl Future<Output = Response> + Send + use<B>
where
    B: hyper::body::Body + Send + Sync + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let uri = request.uri().clone();
    request.extensions_mut().insert((client, uri));
    let answer = warp::service(api.clone()).oneshot(request);
    async move { answer.await.unwrap_or_else(|never: Infallible| match never {}) }
}

/// The head of a request.
struct Head {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
}

/// The API as a filter. It passes every request to the table of routes.
fn filter(app: &Arc<App>) -> BoxedFilter<(Response,)> {
    let api = Arc::new(Api::new(app));
    warp::method()
        .and(warp::ext::get::<(Client, Uri)>())
        .and(warp::header::headers_cloned())
        .and(warp::body::stream())
        .then(move |method, (client, uri), headers, body| {
            let api = api.clone();
            async move { api.answer(Head { method, uri, headers }, client, body).await }
        })
        .boxed()
}

/// A request that has passed all checks of its route.
pub(crate) struct Call {
    pub(crate) app: Arc<App>,
    pub(crate) principal: Principal,
    /// The variable segment of the path, still percent-encoded.
    pub(crate) parameter: String,
    pub(crate) query: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

struct Api {
    app: Arc<App>,
    /// In the order of [`ROUTES`].
    metrics: Vec<RouteMetrics>,
    unknown: RouteMetrics,
}

impl Api {
    fn new(app: &Arc<App>) -> Self {
        let metrics = ROUTES.iter().map(|route| app.metrics.route(route.path)).collect();
        Self { app: app.clone(), metrics, unknown: app.metrics.route("other") }
    }

    async fn answer<D: Buf, E>(
        &self,
        head: Head,
        client: Client,
        body: impl Stream<Item = Result<D, E>> + Send,
    ) -> Response {
        let started = Instant::now();
        let found = ROUTES.iter().position(|route| route.parameter(head.uri.path()).is_some());
        let metrics = found.map_or(&self.unknown, |index| &self.metrics[index]);
        let response = if telemetry::is_exporting() {
            let path = found.map_or("other", |index| ROUTES[index].path);
            let span = telemetry::request_span(&head.method, path, &head.headers);
            let response = self.handle(head, client, body).instrument(span.clone()).await;
            telemetry::end_request_span(&span, response.status());
            response
        } else {
            self.handle(head, client, body).await
        };
        metrics.answered(response.status().as_u16(), started.elapsed());
        response
    }

    async fn handle<D: Buf, E>(
        &self,
        head: Head,
        client: Client,
        body: impl Stream<Item = Result<D, E>> + Send,
    ) -> Response {
        let is_head = head.method == Method::HEAD;
        let response = self.call(head, client, body).await.unwrap_or_else(Problem::into_response);
        if is_head { without_body(response) } else { response }
    }

    async fn call<D: Buf, E>(
        &self,
        head: Head,
        client: Client,
        body: impl Stream<Item = Result<D, E>> + Send,
    ) -> Result<Response, Problem> {
        check_size(&head)?;
        let (route, parameter) = match routes::find(&head.method, head.uri.path())? {
            routes::Found::Route(route, parameter) => (route, parameter.to_owned()),
            routes::Found::Options { allow } => return Ok(options(&allow)),
        };
        let admitted = self.admit(route, &head, client, body).await;
        if let (Err(problem), Client::Socket(_)) = (&admitted, client) {
            wallet::record_unread(&self.app, route.path, problem);
        }
        let (principal, body) = admitted?;
        let query = head.uri.query().unwrap_or_default().to_owned();
        let call = Call { app: self.app.clone(), principal, parameter, query, headers: head.headers, body };
        self.counted((route.handler)(call).await, &principal).await
    }

    /// Identifies the sender, checks its role, and reads the body. Clients without the required role cannot send a body.
    async fn admit<D: Buf, E>(
        &self,
        route: &Route,
        head: &Head,
        client: Client,
        body: impl Stream<Item = Result<D, E>> + Send,
    ) -> Result<(Principal, Bytes), Problem> {
        let check_role = |role| if role >= route.role { Ok(()) } else { Err(Problem::Forbidden) };
        let read = async |origins| {
            if route.body_bytes_max == 0 {
                return Ok(Bytes::new());
            }
            let limits = BodyLimits { bytes_max: route.body_bytes_max, free_bytes: FREE_BYTES };
            let read = body::read(&self.app.bodies, (&head.headers, body), limits, origins).await;
            let body = read.map_err(|problem| Problem::of_body(problem, route.body_bytes_max))?;
            if !body.is_empty() {
                check_type(&head.headers)?;
            }
            Ok::<_, Problem>(body)
        };
        let address = match client {
            Client::Network(address) => address,
            Client::Socket(caller) => {
                let principal = Principal::pod(self.app.hotkey, caller);
                return Ok((principal, read(principal.origins()).await?));
            }
        };
        let requests = self.app.requests.get();
        let claim =
            requests.map(|requests| SignedClaim::read(&self.app, requests, &head.headers, address)).transpose()?;
        let Some(claim) = claim.flatten() else {
            check_role(Role::Anonymous)?;
            return Ok((Principal::anonymous(address), Bytes::new()));
        };
        check_role(claim.role)?;
        // Until the signature is verified, the client is anonymous.
        let body = read(Principal::anonymous(address).origins()).await?;
        let target = head.uri.path_and_query().map_or("/", PathAndQuery::as_str);
        let hash = (!body.is_empty()).then(|| handshake::body_hash(&body));
        let request = handshake::Request { method: head.method.as_str(), target, body_hash: hash.as_deref() };
        Ok((claim.prove(request).await?, body))
    }

    /// Counts a large response as memory of its client until the client has taken it.
    async fn counted(&self, response: Response, principal: &Principal) -> Result<Response, Problem> {
        if response.body().size_hint().exact().is_none_or(|length| length <= FREE_BYTES as u64) {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        // A body with a known length is in memory.
        let bytes = body.collect().await.map_err(|error| Problem::Internal(error.to_string()))?.to_bytes();
        let bytes = body::counted(&self.app.bodies, bytes, principal.origins()).ok_or(Problem::NoMemory)?;
        Ok(Response::from_parts(head, bytes.into()))
    }
}

fn check_size(head: &Head) -> Result<(), Problem> {
    if head.uri.path_and_query().is_some_and(|target| target.as_str().len() > URI_BYTES_MAX) {
        return Err(Problem::UriTooLong { bytes_max: URI_BYTES_MAX });
    }
    let headers = &head.headers;
    let bytes = || headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>();
    if headers.len() > HEADERS_MAX || bytes() > HEADER_BYTES_MAX {
        return Err(Problem::HeadersTooLarge { count_max: HEADERS_MAX, bytes_max: HEADER_BYTES_MAX });
    }
    Ok(())
}

/// Accepts JSON in UTF-8.
fn check_type(headers: &HeaderMap) -> Result<(), Problem> {
    let Some(value) = headers.get(header::CONTENT_TYPE) else {
        return Err(Problem::UnsupportedMediaType { found: "none".to_owned() });
    };
    let found = String::from_utf8_lossy(value.as_bytes());
    let mut parts = found.split(';').map(str::trim);
    let is_json = parts.next().is_some_and(|kind| kind.eq_ignore_ascii_case("application/json"));
    let is_utf8 = parts.filter_map(|parameter| parameter.split_once('=')).all(|(name, value)| {
        !name.eq_ignore_ascii_case("charset") || value.trim_matches('"').eq_ignore_ascii_case("utf-8")
    });
    if is_json && is_utf8 {
        return Ok(());
    }
    Err(Problem::UnsupportedMediaType { found: found.chars().take(80).collect() })
}

fn options(allow: &str) -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    if let Ok(allow) = HeaderValue::from_str(allow) {
        response.headers_mut().insert(header::ALLOW, allow);
    }
    response
}

/// The head of a response, with the length of its body.
fn without_body(mut response: Response) -> Response {
    if let Some(length) = response.body().size_hint().exact() {
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
    response.map(|_| Response::default().into_body())
}

fn outcome<T: Serialize>(outcome: Result<T, Problem>) -> Response {
    match outcome {
        Ok(body) => json(&body),
        Err(problem) => problem.into_response(),
    }
}

fn json<T: Serialize>(body: &T) -> Response {
    match serde_json::to_vec(body) {
        Ok(bytes) => typed(StatusCode::OK, "application/json", bytes),
        Err(error) => Problem::Internal(error.to_string()).into_response(),
    }
}

fn typed(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(body.into().into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

impl Call {
    /// A response that the client can keep. If the client already has the version of this tag, there is no body.
    fn tagged(&self, etag: &str, response: impl FnOnce() -> Response) -> Response {
        let mut response = if self.has_version(etag) {
            let mut response = Response::default();
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            response
        } else {
            response()
        };
        let headers = response.headers_mut();
        if let Ok(etag) = HeaderValue::from_str(etag) {
            headers.insert(header::ETAG, etag);
        }
        // Clients must check the tag each time, because the next block changes it.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        response
    }

    /// Whether `if-none-match` contains this tag.
    fn has_version(&self, etag: &str) -> bool {
        fn opaque(tag: &str) -> &str {
            tag.trim().trim_start_matches("W/")
        }
        let values = self.headers.get_all(header::IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
        // The tags of this API contain no commas.
        values.flat_map(|value| value.split(',')).any(|tag| tag.trim() == "*" || opaque(tag) == opaque(etag))
    }
}

/// The metagraph, or the reason why there is none.
fn held(app: &App) -> Result<Arc<Metagraph>, Problem> {
    let view = app.chain.view();
    view.metagraph.clone().ok_or_else(|| unread(view.problem.as_ref()))
}

/// The chain has not been read yet.
fn unread(problem: Option<&ChainProblem>) -> Problem {
    let problem = problem.cloned().unwrap_or(ChainProblem::Connecting);
    Problem::Chain { reason: problem.reason(), detail: problem.to_string() }
}

#[cfg(test)]
mod tests;
