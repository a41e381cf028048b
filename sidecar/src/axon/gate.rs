//! Handles the requests to the axon gate.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{Method, Request as HttpRequest, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use sidecar_peer::handshake::auth_error::{AuthError, error_body};
use sidecar_peer::handshake::encrypted::{
    EXCHANGE_BYTES_MAX, EXCHANGE_SYMMETRIC_KEY_PATH, EXCHANGED, KeyExchange, PUBLIC_ENCRYPTION_KEY_PATH,
};
use sidecar_peer::handshake::receiver::Claim;
use sidecar_peer::handshake::record::{self, PeerRecord};
use sidecar_peer::handshake::{Request, Scheme, SignError, UnixTime, body_hash, btauth, dendrite};
use sidecar_peer::limits::network;
use tracing::debug;

use super::AxonConfig;
use super::forward::order::{Order, Ticket};
use super::forward::{Upstream, UpstreamProblem};
use super::requests::{Requests, Senders, Verified};
use crate::net::body::{self, BodyLimits, BodyProblem};
use crate::net::budget::Budget;
use crate::net::client::Origin;
use crate::net::connections::RequestBody;
use crate::subnet::Subnet;

/// Bytes of each request body that are exempt from the memory budget. They add up to 64 MiB across all connections.
const FREE_BYTES: usize = 32 * 1024;

/// Body of a response, in memory or streamed.
pub(crate) type Body = UnsyncBoxBody<Bytes, BrokenOff>;

/// The upstream closed the connection during the response.
#[derive(Debug, thiserror::Error)]
#[error("the upstream closed the connection during the response")]
pub(crate) struct BrokenOff(#[from] reqwest::Error);

/// Verifies requests and forwards them to the user's container.
pub(crate) struct Gate {
    subnet: Arc<Subnet>,
    /// The memory budget for request bodies. It is shared with the other listeners, unless the gate needs a larger one.
    bodies: Arc<Budget>,
    requests: Arc<Requests>,
    exchange: Arc<KeyExchange>,
    upstream: Option<Upstream>,
    schemes: Vec<Scheme>,
    body_bytes_max: u64,
    order: Order,
}

/// Why the gate responds with an error instead of the container's response.
enum Denied {
    /// The request was rejected.
    Refused(Scheme, AuthError),
    /// The request is valid, but failed.
    Failed(Scheme, StatusCode, &'static str),
}

impl Gate {
    pub(crate) fn new(
        subnet: Arc<Subnet>,
        bodies: Arc<Budget>,
        requests: Arc<Requests>,
        exchange: KeyExchange,
        upstream: Option<Upstream>,
        AxonConfig { schemes, body_bytes_max, .. }: AxonConfig,
    ) -> Self {
        let body_bytes_max = body_bytes_max as u64;
        Self {
            subnet,
            bodies,
            requests,
            exchange: Arc::new(exchange),
            upstream,
            schemes,
            body_bytes_max,
            order: Order::default(),
        }
    }

    /// Handles a request from an IP address.
    pub(crate) async fn answer(&self, request: HttpRequest<RequestBody>, ip: IpAddr) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let _timer = self.subnet.metrics.time_axon_request();
        let mut response = match self.serve(&parts, body, ip).await {
            Ok((scheme, response)) => {
                let result = if response.status().is_server_error() { "failed" } else { "ok" };
                self.subnet.metrics.axon_request(scheme, result);
                response
            }
            Err(Denied::Refused(scheme, refusal)) => {
                debug!(%ip, scheme = scheme.name(), reason = refusal.reason(), "request rejected");
                self.subnet.metrics.axon_request(scheme.name(), refusal.reason());
                let is_for_program = ![PUBLIC_ENCRYPTION_KEY_PATH, record::PATH].contains(&parts.uri.path());
                // Oversized requests are counted in `verified`, which knows whether the sender is authenticated.
                if let Some(serving) = self.upstream.as_ref().and_then(Upstream::serving)
                    && is_for_program
                    && !matches!(refusal, AuthError::TooLarge { .. })
                {
                    serving.note_refusal(refusal.reason());
                }
                refused(scheme, &refusal)
            }
            Err(Denied::Failed(scheme, status, detail)) => {
                debug!(%ip, scheme = scheme.name(), detail, "request failed");
                self.subnet.metrics.axon_request(scheme.name(), "failed");
                let response = respond(status, "application/json", error_body(scheme, detail).to_string());
                with_status_message(response, scheme, &detail)
            }
        };
        if response.status().is_client_error() && self.count_garbage(ip) {
            // Force the client to reconnect for its next request, so that `may_connect` can refuse it.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Whether an address may open a connection.
    pub(crate) fn may_connect(&self, ip: IpAddr) -> bool {
        let may_connect = self.requests.limits.may_connect(ip, UnixTime::now());
        if !may_connect {
            self.subnet.metrics.axon_request("none", "connection_refused");
        }
        may_connect
    }

    /// Counts an invalid request against an IP address. Returns `false` without counting if the address is exempt, for
    /// example because verified senders use it.
    pub(crate) fn count_garbage(&self, ip: IpAddr) -> bool {
        self.requests.limits.count_garbage(ip, UnixTime::now())
    }

    async fn serve(
        &self,
        parts: &Parts,
        body: RequestBody,
        ip: IpAddr,
    ) -> Result<(&'static str, Response<Body>), Denied> {
        let format = if parts.headers.contains_key(dendrite::HOTKEY) { Scheme::Dendrite } else { Scheme::Plain };
        let unsigned = |refusal| Denied::Refused(format, refusal);
        self.requests.limits.ask_ip(ip, UnixTime::now()).map_err(unsigned)?;
        match (&parts.method, parts.uri.path()) {
            (&Method::GET, PUBLIC_ENCRYPTION_KEY_PATH) => {
                self.requests.limits.ask_unsigned(UnixTime::now()).map_err(unsigned)?;
                Ok(("none", self.public_key().await?))
            }
            (&Method::GET, record::PATH) => self.record(parts, ip).await,
            _ => {
                let (scheme, response) = self.verified(parts, body, ip).await?;
                Ok((scheme.name(), response))
            }
        }
    }

    async fn public_key(&self) -> Result<Response<Body>, Denied> {
        let body = self.exchange.public_key(self.requests.key(), UnixTime::now()).await;
        let body = body.map_err(|error| no_signature(Scheme::Encrypted, &error))?;
        let body = serde_json::to_vec(&body).expect("strings and a finite number always serialize");
        Ok(respond(StatusCode::OK, "application/json", body))
    }

    /// Returns the peer record. Registered neurons have their own rate limits. All other clients share one.
    async fn record(&self, parts: &Parts, ip: IpAddr) -> Result<(&'static str, Response<Body>), Denied> {
        let query = parts.uri.query().unwrap_or_default();
        let challenge = query.split('&').find_map(|pair| pair.strip_prefix("challenge=")).unwrap_or_default();
        let refuse = |refusal| Denied::Refused(Scheme::Btauth, refusal);
        if record::check_challenge(challenge).is_err() {
            let expected = "is not 1 to 64 letters, digits, `-`, `_` or `.`: correct this query parameter";
            return Err(refuse(AuthError::MalformedBody { field: "challenge", expected }));
        }
        let scheme = if parts.headers.contains_key(btauth::VERSION) {
            let claim = claim(parts, ip)?;
            let admitted = self.requests.admit(&self.subnet, &claim, Senders::Neurons).await.map_err(refuse)?;
            self.requests.prove(&self.subnet, &claim, admitted, request(parts, None)).await.map_err(refuse)?;
            Scheme::Btauth.name()
        } else {
            self.requests.limits.ask_unsigned(UnixTime::now()).map_err(refuse)?;
            "none"
        };
        let mut record = own_record(&self.subnet, &self.requests, challenge);
        record.schemes.retain(|name| self.schemes.iter().any(|scheme| scheme.name() == name));
        let record = record.signed(self.requests.key()).await;
        let record = record.map_err(|error| no_signature(Scheme::Btauth, &error))?;
        let body = serde_json::to_vec(&record).expect("strings and numbers always serialize");
        Ok((scheme, respond(StatusCode::OK, "application/json", body)))
    }

    async fn verified(&self, parts: &Parts, body: RequestBody, ip: IpAddr) -> Result<(Scheme, Response<Body>), Denied> {
        let claim = claim(parts, ip)?;
        let scheme = claim.scheme;
        let refuse = |refusal| Denied::Refused(scheme, refusal);
        if !self.schemes.contains(&scheme) {
            let accepted: Vec<_> = self.schemes.iter().map(|scheme| scheme.name()).collect();
            return Err(refuse(AuthError::SchemeNotAccepted { scheme: scheme.name(), accepted: accepted.join(", ") }));
        }
        let dendrite = claim.nonce.split_once('.').filter(|_| scheme == Scheme::Dendrite);
        let ticket = dendrite.map(|(_, uuid)| self.order.enter((claim.sender, uuid.to_owned(), claim.time)));
        let admitted = self.requests.admit(&self.subnet, &claim, Senders::Validators).await.map_err(refuse)?;

        let exchanging = parts.method == Method::POST && parts.uri.path() == EXCHANGE_SYMMETRIC_KEY_PATH;
        let max_bytes = if exchanging { EXCHANGE_BYTES_MAX } else { self.body_bytes_max };
        let prove = async |hash| {
            self.requests.prove(&self.subnet, &claim, admitted, request(parts, hash)).await.map_err(refuse)
        };
        // These schemes do not sign the body, so verify the sender before reading it.
        let early =
            if matches!(scheme, Scheme::Encrypted | Scheme::Dendrite) { Some(prove(None).await?) } else { None };
        let body = self.read_body(&claim, parts, body, (max_bytes, ip)).await;
        if let Err(Denied::Refused(_, AuthError::TooLarge { .. })) = &body
            && let Some(serving) = self.upstream.as_ref().and_then(Upstream::serving)
            && !exchanging
        {
            serving.note_too_large(early.as_ref().map(|verified| verified.uid));
        }
        let body = body?;
        let hash = body_hash(&body);
        let verified = match early {
            Some(verified) => verified,
            None => prove((!body.is_empty()).then_some(&hash)).await?,
        };

        if exchanging {
            return Ok((scheme, self.exchange(&claim, body).await.map_err(refuse)?));
        }
        let (content, decrypted) = match scheme {
            Scheme::Encrypted if !body.is_empty() => {
                let content = self.requests.receiver.decrypt(&claim, &body, UnixTime::now());
                (content.map_err(refuse)?.into(), true)
            }
            _ => (body, false),
        };
        Ok((scheme, self.forward(parts, (&verified, ip), (content, ticket), decrypted).await?))
    }

    async fn read_body(
        &self,
        claim: &Claim,
        parts: &Parts,
        body: RequestBody,
        (max_bytes, ip): (u64, IpAddr),
    ) -> Result<Bytes, Denied> {
        let failed = |status, detail| Denied::Failed(claim.scheme, status, detail);
        let limits = BodyLimits { bytes_max: usize::try_from(max_bytes).unwrap_or(usize::MAX), free_bytes: FREE_BYTES };
        // Do not charge the memory to the hotkey, because anyone can claim to be that hotkey.
        let origins = vec![Origin::All, Origin::Anonymous, Origin::Address(network(ip))];
        let read = body::read(&self.bodies, (&parts.headers, body.into_data_stream()), limits, origins).await;
        read.map_err(|problem| match problem {
            BodyProblem::TooLarge => Denied::Refused(claim.scheme, AuthError::TooLarge { max_bytes }),
            BodyProblem::NoMemory => {
                Denied::Refused(claim.scheme, AuthError::RateLimited { retry_after: Duration::from_secs(1) })
            }
            BodyProblem::Timeout => {
                failed(StatusCode::REQUEST_TIMEOUT, "the body arrives too slowly: send the request again")
            }
            BodyProblem::Closed => {
                failed(StatusCode::BAD_REQUEST, "the connection was closed during the body: send the request again")
            }
        })
    }

    async fn exchange(&self, claim: &Claim, body: Bytes) -> Result<Response<Body>, AuthError> {
        let Some(uuid) = claim.uuid.clone() else {
            return Err(AuthError::MissingHeaders(vec![sidecar_peer::handshake::encrypted::SYMMETRIC_KEY_UUID]));
        };
        self.requests.limits.ask_exchange(claim.sender, UnixTime::now())?;
        let (exchange, name) = (self.exchange.clone(), uuid.clone());
        // The decryption takes a few milliseconds, which must not delay other requests.
        let unwrapped = tokio::task::spawn_blocking(move || exchange.unwrap(&body, &name)).await;
        let key = unwrapped.map_err(|_| AuthError::Undecryptable)??;
        self.requests.receiver.symmetric_keys().insert(&claim.sender, &uuid, key, UnixTime::now())?;
        Ok(respond(StatusCode::OK, "application/json", EXCHANGED))
    }

    async fn forward(
        &self,
        parts: &Parts,
        (verified, ip): (&Verified, IpAddr),
        body: (Bytes, Option<Ticket>),
        decrypted: bool,
    ) -> Result<Response<Body>, Denied> {
        let scheme = verified.proof.scheme;
        let Some(upstream) = &self.upstream else {
            return Err(Denied::Failed(scheme, StatusCode::NOT_FOUND, "Not Found"));
        };
        upstream.send(parts, (verified, ip), body, decrypted).await.map_err(|problem| {
            let (status, detail) = match problem {
                UpstreamProblem::Path => {
                    (StatusCode::BAD_REQUEST, "the path is not normalized: send a path without `.` and `..`")
                }
                UpstreamProblem::Unreachable => {
                    (StatusCode::BAD_GATEWAY, "cannot connect to the upstream of this axon")
                }
                UpstreamProblem::Timeout => {
                    (StatusCode::GATEWAY_TIMEOUT, "the upstream of this axon did not respond in time")
                }
            };
            Denied::Failed(scheme, status, detail)
        })
    }
}

/// Returns the 503 error for a response that cannot be signed, for example because the remote signer is down.
fn no_signature(scheme: Scheme, error: &SignError) -> Denied {
    debug!(%error, "cannot sign a response");
    Denied::Failed(scheme, StatusCode::SERVICE_UNAVAILABLE, "the key of this axon is not available")
}

/// Creates the peer record of this sidecar for a challenge, without the signature.
fn own_record(subnet: &Subnet, requests: &Requests, challenge: &str) -> PeerRecord {
    let network = subnet.network.borrow().clone();
    let members = network.group.iter().flat_map(|group| &group.members);
    PeerRecord {
        hotkey: subnet.hotkey,
        netuid: network.netuid,
        genesis_hash: subnet.chain.view().genesis_hash,
        kind: subnet.kind,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        schemes: requests.receiver.schemes().map(|scheme| scheme.name().to_owned()).to_vec(),
        consensus_address: members
            .into_iter()
            .find(|member| member.hotkey == subnet.hotkey)
            .map(|member| member.address.clone()),
        time_ms: UnixTime::now().millis(),
        challenge: challenge.to_owned(),
        signature: String::new(),
    }
}

fn claim(parts: &Parts, ip: IpAddr) -> Result<Claim, Denied> {
    let claim = Claim::read_any(&parts.headers).map_err(|(scheme, refusal)| Denied::Refused(scheme, refusal))?;
    Ok(claim.with_address(ip))
}

fn request<'a>(parts: &'a Parts, body_hash: Option<&'a String>) -> Request<'a> {
    let target = parts.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    Request { method: parts.method.as_str(), target, body_hash: body_hash.map(String::as_str) }
}

fn refused(scheme: Scheme, refusal: &AuthError) -> Response<Body> {
    let status = StatusCode::from_u16(refusal.status(scheme)).unwrap_or(StatusCode::BAD_REQUEST);
    let mut response = respond(status, AuthError::content_type(scheme), refusal.body(scheme));
    if let Some(seconds) = refusal.retry_after_s() {
        response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
    }
    with_status_message(response, scheme, refusal)
}

/// Adds the header in which an Axon gives the reason for an error.
fn with_status_message(mut response: Response<Body>, scheme: Scheme, text: &impl ToString) -> Response<Body> {
    if scheme == Scheme::Dendrite
        && let Ok(text) = HeaderValue::try_from(text.to_string())
    {
        response.headers_mut().insert(dendrite::STATUS_MESSAGE, text);
    }
    response
}

fn respond(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(full(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

fn full(body: Bytes) -> Body {
    Full::new(body).map_err(|never| match never {}).boxed_unsync()
}
