//! The HTTP API, served on TCP and on the Unix socket.
//!
//! [`routes`] defines the warp filter and the required role of each route. `read`, `nodes`, `watch` and `chain` return
//! subnet data. `consensus` and `store` describe the group and its store, and `checkpoint` saves the validator's files
//! there. `sign`, `submissions`, `requests` and `wallet` use the hotkey. `admin` serves the kubelet and Prometheus.
//! `openapi` describes the API, and `reject` defines the errors and their status codes.
//!
//! Both listeners serve the same API, over HTTP/1 and HTTP/2. On TCP, requests that use the hotkey or read the chain
//! must be signed with the hotkey.
#![expect(
    clippy::needless_pass_by_value,
    clippy::unnecessary_wraps,
    reason = "all handlers have the form that warp calls"
)]

mod admin;
mod chain;
mod checkpoint;
mod commitments;
mod consensus;
mod freshness;
mod nodes;
mod openapi;
mod own_api;
mod parameters;
mod principal;
mod read;
mod recent;
mod reject;
mod requests;
mod routes;
mod serving;
mod sign;
mod store;
mod submissions;
mod wallet;
mod watch;

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::ready;
use std::sync::{Arc, LazyLock, OnceLock};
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
use warp::filters::BoxedFilter;
use warp::reply::Response;
use warp::{Filter, Rejection};

use crate::app::App;
use crate::net::body::{self, BodyLimits};
use crate::net::client::Client;
use crate::net::connections::{self, ClientStream, Limits};
use crate::telemetry;
use crate::telemetry::metrics::RouteMetrics;
use principal::{Principal, Role, SignedClaim};
use recent::Recent;
use reject::Problem;
use routes::{ROUTER, Route};
use watch::Watchers;

/// Returns the `OpenAPI` description of the API, as JSON.
pub(crate) fn description() -> &'static str {
    &openapi::DOCUMENT
}

/// Connection limits of the TCP port and of the Unix socket. The limit per address is enough for clients that reuse
/// their connections.
const LIMITS: Limits = Limits { connections_max: 1024, of_address_max: 256, patience: Duration::from_secs(10) };

/// Maximum length of a path with its query: a list of 500 UIDs or of 128 hotkeys fits.
const URI_BYTES_MAX: usize = 8 * 1024;

/// Maximum number of headers. Browsers and proxies send two dozen.
const HEADERS_MAX: usize = 64;

/// Maximum total size of a request's header names and values.
const HEADER_BYTES_MAX: usize = 8 * 1024;

/// Bytes of each body that are exempt from the memory budget: enough for a large group's status and most responses.
const FREE_BYTES: usize = 8 * 1024;

/// Route label of requests that match no route.
const OTHER: &str = "other";

/// State that all listeners of the API share.
pub(crate) struct Api {
    pub(crate) app: Arc<App>,
    watchers: Watchers,
    recent: Recent,
    /// The metrics of each route, by its label.
    metrics: HashMap<&'static str, RouteMetrics>,
}

impl Api {
    pub(crate) fn new(app: Arc<App>) -> Arc<Self> {
        let labels = ROUTER.routes.iter().map(|route| route.path).chain([OTHER]);
        let metrics = labels.map(|label| (label, app.subnet.metrics.route(label))).collect();
        Arc::new(Self { app, watchers: Watchers::default(), recent: Recent::default(), metrics })
    }

    /// Ends all `/v1/watch` streams, which would otherwise delay the shutdown.
    pub(crate) fn close_watchers(&self) {
        self.watchers.close();
    }
}

/// Serves the API on a listener until `stop`, and finishes open requests.
pub(crate) async fn serve<S: ClientStream + AsyncRead + AsyncWrite + Unpin>(
    incoming: impl Stream<Item = std::io::Result<S>> + Send,
    api: Arc<Api>,
    stop: CancellationToken,
) {
    let refused = |refusal| api.app.subnet.metrics.connection_refused(refusal);
    let serve = |stream, client, place| {
        let api = api.clone();
        let server = if let Client::Socket(_) = client { &connections::SOCKET } else { &connections::NETWORK };
        let answer = move |request| answer(api.clone(), client, request);
        connections::serve_http(server, (stream, place), stop.clone(), answer).map(drop)
    };
    connections::accept(incoming, LIMITS, &stop, refused, serve).await;
}

/// Handles one request, and records its metrics and its tracing span.
async fn answer<B>(api: Arc<Api>, client: Client, mut request: Request<B>) -> Response
where
    B: hyper::body::Body + Send + Sync + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let started = Instant::now();
    let span = telemetry::request_span(request.method(), request.headers());
    let exchange = Arc::new(Exchange {
        api,
        client,
        method: request.method().clone(),
        uri: request.uri().clone(),
        path: OnceLock::new(),
        principal: OnceLock::new(),
    });

    let response = if let Err(problem) = check_head(&request) {
        problem.into_response()
    } else {
        request.extensions_mut().insert(exchange.clone());
        let response = warp::service(FILTER.clone()).oneshot(request).instrument(span.clone()).await;
        response.unwrap_or_else(|never: Infallible| match never {})
    };
    let response = if exchange.method == Method::HEAD {
        without_body(response)
    } else {
        exchange.counted(response).await.unwrap_or_else(Problem::into_response)
    };

    let label = exchange.path.get().copied().unwrap_or(OTHER);
    telemetry::end_request_span(&span, &exchange.method, label, response.status());
    exchange.api.metrics[label].answered(response.status().as_u16(), started.elapsed());
    response
}

/// The warp filter that serves all routes, and turns each rejection into a response.
static FILTER: LazyLock<BoxedFilter<(Response,)>> = LazyLock::new(|| {
    let routed = ROUTER.filter.clone().map(Ok).or_else(|rejection| ready(Ok::<_, Infallible>((Err(rejection),))));
    let respond = |exchange: Arc<Exchange>, routed: Result<Response, Rejection>| {
        routed.unwrap_or_else(|rejection| exchange.recover(&rejection))
    };
    Exchange::filter().and(routed).map(respond).boxed()
});

/// A request that has passed all checks of its route.
pub(crate) struct Call {
    api: Arc<Api>,
    app: Arc<App>,
    principal: Principal,
    headers: HeaderMap,
    body: Bytes,
}

/// The state of one HTTP request while it passes through the warp filters.
struct Exchange {
    api: Arc<Api>,
    client: Client,
    method: Method,
    uri: Uri,
    /// [`Route::path`] of the route whose path has matched.
    path: OnceLock<&'static str>,
    /// The sender of the request. Set once the request has passed the route's checks.
    principal: OnceLock<Principal>,
}

impl Exchange {
    fn filter() -> impl Filter<Extract = (Arc<Self>,), Error = Rejection> + Copy {
        warp::ext::get()
    }

    /// Builds the response to a request that all routes have rejected.
    fn recover(&self, rejection: &Rejection) -> Response {
        match (rejection.find::<Problem>(), self.path.get()) {
            (Some(problem), _) => problem.clone().into_response(),
            (None, Some(path)) if self.method == Method::OPTIONS => options(&ROUTER.allow(path)),
            (None, Some(path)) => Problem::MethodNotAllowed { allow: ROUTER.allow(path) }.into_response(),
            (None, None) => Problem::NotFound.into_response(),
        }
    }

    /// Identifies the sender, checks its role, and reads the body. Clients without the required role cannot send a body.
    async fn admit<D: Buf, E>(
        &self,
        route: &Route,
        headers: HeaderMap,
        body: impl Stream<Item = Result<D, E>> + Send,
    ) -> Result<Call, Problem> {
        let app = &self.api.app;
        let check_role = |role| if role >= route.role { Ok(()) } else { Err(Problem::Forbidden) };
        let read = async |origins| {
            if route.body_bytes_max == 0 {
                return Ok(Bytes::new());
            }
            let limits = BodyLimits { bytes_max: route.body_bytes_max, free_bytes: FREE_BYTES };
            let read = body::read(&app.bodies, (&headers, body), limits, origins).await;
            let body = read.map_err(|problem| Problem::of_body(problem, route.body_bytes_max))?;
            if !body.is_empty() {
                check_type(&headers)?;
            }
            Ok::<_, Problem>(body)
        };

        let (principal, body) = match self.client {
            Client::Socket(caller) => {
                let principal = Principal::pod(app.subnet.hotkey, caller);
                let body = read(principal.origins()).await;
                (principal, body.inspect_err(|problem| wallet::record_unread(app, route.path, problem))?)
            }
            Client::Network(address) => {
                if let Some(claim) = SignedClaim::read(app, &headers, address)? {
                    check_role(claim.role)?;
                    // Until the signature is verified, the client is anonymous.
                    let body = read(Principal::anonymous(address).origins()).await?;
                    let target = self.uri.path_and_query().map_or("/", PathAndQuery::as_str);
                    let hash = (!body.is_empty()).then(|| handshake::body_hash(&body));
                    let request =
                        handshake::Request { method: self.method.as_str(), target, body_hash: hash.as_deref() };
                    (claim.prove(request).await?, body)
                } else {
                    check_role(Role::Anonymous)?;
                    (Principal::anonymous(address), Bytes::new())
                }
            }
        };
        self.principal.get_or_init(|| principal);
        // Refresh the metagraph last, so that a rejected request does not use up the endpoint's rate limit.
        freshness::catch_up(&app.subnet, &self.uri).await;
        Ok(Call { api: self.api.clone(), app: app.clone(), principal, headers, body })
    }

    /// Charges a large response to the client's memory budget until the client has received it.
    async fn counted(&self, response: Response) -> Result<Response, Problem> {
        let is_large = response.body().size_hint().exact().is_some_and(|length| length > FREE_BYTES as u64);
        let Some(principal) = self.principal.get().filter(|_| is_large) else { return Ok(response) };
        let (head, body) = response.into_parts();
        // A body with a known length is in memory.
        let bytes = body.collect().await.map_err(|error| Problem::Internal(error.to_string()))?.to_bytes();
        let bytes = body::counted(&self.api.app.bodies, bytes, principal.origins()).ok_or(Problem::NoMemory)?;
        Ok(Response::from_parts(head, bytes.into()))
    }
}

fn check_head<B>(request: &Request<B>) -> Result<(), Problem> {
    if request.uri().path_and_query().is_some_and(|target| target.as_str().len() > URI_BYTES_MAX) {
        return Err(Problem::UriTooLong { bytes_max: URI_BYTES_MAX });
    }
    let headers = request.headers();
    let bytes = || headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>();
    if headers.len() > HEADERS_MAX || bytes() > HEADER_BYTES_MAX {
        return Err(Problem::HeadersTooLarge { count_max: HEADERS_MAX, bytes_max: HEADER_BYTES_MAX });
    }
    // warp ignores a trailing slash. Each route must have a single spelling, or the subnet's code could get an
    // owner-only request signed by spelling its path differently.
    if request.uri().path().ends_with('/') {
        return Err(Problem::NotFound);
    }
    Ok(())
}

/// Checks that the request's content type is JSON in UTF-8.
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

/// Removes a response's body but keeps its length in `Content-Length`, to answer a HEAD request.
fn without_body(mut response: Response) -> Response {
    if let Some(length) = response.body().size_hint().exact() {
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
    response.map(|_| Response::default().into_body())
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
    /// Builds a cacheable response with the given `ETag`. If the client already has that version, returns 304 Not
    /// Modified instead of calling `response`.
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

/// Returns the metagraph that is in memory, or the reason why there is none.
fn held(app: &App) -> Result<Arc<Metagraph>, Problem> {
    let view = app.subnet.chain.view();
    view.metagraph.clone().ok_or_else(|| unread(view.problem.as_ref()))
}

/// Builds the error for a request that needs chain data before the sidecar has read any.
fn unread(problem: Option<&ChainProblem>) -> Problem {
    let problem = problem.cloned().unwrap_or(ChainProblem::Connecting);
    Problem::Chain { reason: problem.reason(), detail: problem.to_string() }
}

#[cfg(test)]
mod tests;
