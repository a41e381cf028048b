//! Forwards verified requests to the user's container.

pub(super) mod order;
mod response;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http_body_util::{BodyExt, Full};
use reqwest::{Client, Url, redirect};
use sidecar_peer::handshake::dendrite;
use sidecar_util::ValueError;

use self::order::Ticket;
use self::response::TrackedBody;
use super::gate::{Body, BrokenOff};
use super::requests::Verified;
use super::serving::{Outcome, Serving};

/// Timeout for connecting to the user's container, which is in the same pod.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);

/// Timeout for the container to start its response. Models can take minutes.
const ANSWER_DEADLINE: Duration = Duration::from_mins(5);

/// Prefix of the headers that only the axon gate sets.
const OWN_PREFIX: &str = "x-mycelium-";

/// Prefixes of other headers that a program may use to identify the client: proxy headers and request scheme headers.
/// The gate removes them, except for the headers of the scheme that it has verified.
const IDENTITY_PREFIXES: [&str; 11] = [
    "x-forwarded-",
    "forwarded",
    "x-real-ip",
    "x-bittensor-",
    "bt-header-",
    "epistula-",
    "validator-hotkey",
    "miner-hotkey",
    "nonce",
    "signature",
    "symmetric-key-uuid",
];

/// Headers that apply to one connection and are not forwarded.
const HOP_BY_HOP: [HeaderName; 8] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// Connection to the user's container.
pub(crate) struct Upstream {
    client: Client,
    /// The client for requests that must arrive in order. It opens a connection for each request, because a request on
    /// a reused connection could overtake an earlier one that is still connecting.
    ordered_client: Client,
    base: Url,
    /// Records the outcome of each request. `None` unless this is a miner.
    serving: Option<Arc<Serving>>,
}

/// A request body that holds back newer requests from the same Dendrite until the HTTP client has written it.
struct OrderedBody {
    body: Bytes,
    _ticket: Ticket,
}

impl AsRef<[u8]> for OrderedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// Reason why the container did not answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpstreamProblem {
    /// The path cannot be forwarded exactly as it was signed.
    Path,
    /// The connection failed.
    Unreachable,
    Timeout,
}

impl Upstream {
    /// Creates a client for a URL such as `http://127.0.0.1:8000`.
    pub(crate) fn new(base: &str, serving: Option<Arc<Serving>>) -> anyhow::Result<Self> {
        let base = check_upstream(base)?;
        let client = |idle_max| {
            Client::builder()
                .no_proxy()
                .redirect(redirect::Policy::none())
                .connect_timeout(CONNECT_DEADLINE)
                .pool_max_idle_per_host(idle_max)
                .build()
                .context("cannot create the HTTP client of the axon gate")
        };
        Ok(Self { client: client(usize::MAX)?, ordered_client: client(0)?, base, serving })
    }

    pub(crate) fn serving(&self) -> Option<&Serving> {
        self.serving.as_deref()
    }

    /// Forwards a verified request from an IP address.
    pub(crate) async fn send(
        &self,
        parts: &Parts,
        (verified, ip): (&Verified, IpAddr),
        (body, ticket): (Bytes, Option<Ticket>),
        decrypted: bool,
    ) -> Result<http::Response<Body>, UpstreamProblem> {
        let mut url = self.base.clone();
        url.set_path(parts.uri.path());
        url.set_query(parts.uri.query());
        // `Url` normalizes paths such as `/a/../b`, but the container must receive the signed path. Only the
        // percent-encoding may differ.
        let same = |sent: &str, signed: &str| decoded(sent) == decoded(signed);
        let (sent, signed) = (url.query().unwrap_or_default(), parts.uri.query().unwrap_or_default());
        if !same(url.path(), parts.uri.path()) || !same(sent, signed) {
            return Err(UpstreamProblem::Path);
        }
        let headers = outgoing(&parts.headers, (verified, ip), decrypted);
        let (client, body) = match ticket {
            None => (&self.client, reqwest::Body::from(body)),
            Some(ticket) => {
                ticket.wait().await;
                // Wrap the body in a stream. The HTTP client would keep a copy of plain bytes, and with it the ticket,
                // until the response arrives.
                let body = Full::new(Bytes::from_owner(OrderedBody { body, _ticket: ticket }));
                (&self.ordered_client, reqwest::Body::wrap(body))
            }
        };
        let request = client.request(parts.method.clone(), url).headers(headers).body(body).send();
        let mut open = self.serving.as_ref().map(|serving| serving.begin(verified.uid));
        let response = match tokio::time::timeout(ANSWER_DEADLINE, request).await {
            Err(_) => Err(UpstreamProblem::Timeout),
            Ok(Err(error)) if error.is_timeout() && !error.is_connect() => Err(UpstreamProblem::Timeout),
            Ok(Err(_)) => Err(UpstreamProblem::Unreachable),
            Ok(Ok(response)) => Ok(response),
        };
        if let (Some(open), Err(problem)) = (&mut open, &response) {
            open.finish(if matches!(problem, UpstreamProblem::Timeout) {
                Outcome::Timeout
            } else {
                Outcome::Unreachable
            });
        }

        let (mut parts, body) = http::Response::<reqwest::Body>::from(response?).into_parts();
        strip_hop_by_hop(&mut parts.headers);
        strip_own(&mut parts.headers);
        let body = match open {
            Some(open) => TrackedBody::new(body, parts.status.as_u16(), open).boxed_unsync(),
            None => body.map_err(BrokenOff::from).boxed_unsync(),
        };
        Ok(http::Response::from_parts(parts, body))
    }
}

/// Decodes a percent-encoded text.
fn decoded(text: &str) -> Vec<u8> {
    let mut rest = text.as_bytes();
    let mut bytes = Vec::with_capacity(rest.len());
    while let Some((first, tail)) = rest.split_first() {
        let mut byte = [*first];
        let escaped = tail.get(..2).filter(|_| *first == b'%');
        let decoded = escaped.is_some_and(|digits| hex::decode_to_slice(digits, &mut byte).is_ok());
        rest = if decoded { &tail[2..] } else { tail };
        bytes.push(byte[0]);
    }
    bytes
}

/// Checks the value of `--axon-upstream`.
pub(crate) fn check_upstream(text: &str) -> Result<Url, ValueError> {
    let wrong = |expected: &str| ValueError::new("--axon-upstream", text, expected);
    let url = Url::parse(text).ok().filter(|url| url.scheme() == "http" && url.host().is_some());
    let url = url.ok_or_else(|| wrong("is not a URL such as http://127.0.0.1:8000"))?;
    if url.path() != "/" || url.query().is_some() || url.fragment().is_some() || !url.username().is_empty() {
        return Err(wrong("has more than a host and a port: remove the rest, because requests keep their own paths"));
    }
    Ok(url)
}

fn outgoing(incoming: &HeaderMap, (verified, ip): (&Verified, IpAddr), decrypted: bool) -> HeaderMap {
    let mut headers = incoming.clone();
    strip_hop_by_hop(&mut headers);
    strip_own(&mut headers);
    strip(&mut headers, |name| {
        // An Axon matches its header prefix anywhere in a name, so `x-bt_header_dendrite_hotkey` would override the
        // sender.
        let is_disguised = name.rfind(dendrite::PREFIX).is_some_and(|at| at > 0);
        is_disguised || has_prefix(name, &IDENTITY_PREFIXES) && !verified.proof.scheme.uses_header(name)
    });
    // The HTTP client sets these headers for the forwarded body.
    for name in [header::HOST, header::CONTENT_LENGTH, header::EXPECT] {
        headers.remove(name);
    }
    if decrypted {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    let own = [
        ("x-mycelium-hotkey", verified.proof.sender.to_string()),
        ("x-mycelium-uid", verified.uid.to_string()),
        ("x-mycelium-scheme", verified.proof.scheme.name().to_owned()),
        ("x-forwarded-for", ip.to_string()),
    ];
    for (name, value) in own {
        let value = HeaderValue::from_str(&value).expect("addresses, numbers and names of schemes are ASCII");
        headers.insert(HeaderName::from_static(name), value);
    }
    headers
}

fn strip_hop_by_hop(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in HOP_BY_HOP.iter().chain(&named) {
        headers.remove(name);
    }
}

fn strip_own(headers: &mut HeaderMap) {
    strip(headers, |name| has_prefix(name, &[OWN_PREFIX]));
}

fn strip(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let names: Vec<HeaderName> = headers.keys().filter(|name| is_unwanted(name.as_str())).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

fn has_prefix(name: &str, prefixes: &[&str]) -> bool {
    // Some programs treat `_` and `-` in header names as equal.
    let normalized = name.replace('_', "-");
    prefixes.iter().any(|prefix| normalized.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use sidecar_peer::handshake::Scheme;
    use sidecar_peer::handshake::receiver::Proof;
    use sidecar_util::Uid;

    use super::*;

    #[test]
    fn invalid_upstream_urls_are_rejected() {
        check_upstream("http://127.0.0.1:8000").unwrap();
        check_upstream("http://miner:8000/").unwrap();
        for bad in ["", "127.0.0.1:8000", "https://a:1", "http://", "http://a/path", "http://a?b", "http://u:p@a"] {
            let error = check_upstream(bad).unwrap_err().to_string();
            assert!(error.starts_with(&format!("--axon-upstream: `{bad}`")), "{error}");
        }
    }

    #[test]
    fn paths_may_differ_in_percent_encoding_only() {
        let check =
            |one: &str, other: &str, same: bool| assert_eq!(decoded(one) == decoded(other), same, "{one} {other}");
        check("/a%27b", "/a'b", true);
        check("/a%2Fb", "/a%2fb", true);
        check("/a/../b", "/b", false);
        check("/100%", "/100%", true);
        check("/%zz%4", "/%zz%4", true);
        check("/%0x", "/%0x", true);
        check("/a", "/A", false);
    }

    #[tokio::test]
    async fn only_a_complete_response_is_an_answer() {
        use hyper::body::Body as _;
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        for (response, is_answer) in [
            ("200 OK\r\ncontent-length: 2\r\n\r\nok", true),
            ("204 No Content\r\n\r\n", true),
            ("200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", true),
            ("200 OK\r\n\r\nuntil the connection closes", true),
            ("200 OK\r\ncontent-length: 9\r\n\r\nok", false),
            ("200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n", false),
        ] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let serving = Serving::new(address.parse().unwrap(), true);
            let upstream = Upstream::new(&format!("http://{address}"), Some(serving.clone())).unwrap();
            let miner = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
                stream.write_all(format!("HTTP/1.1 {response}").as_bytes()).await.unwrap();
            };
            let verified = Verified { proof: Proof { sender: [1; 32].into(), scheme: Scheme::Encrypted }, uid: Uid(7) };
            let (parts, ()) = http::Request::new(()).into_parts();
            let sent = upstream.send(&parts, (&verified, [1, 2, 3, 4].into()), (Bytes::new(), None), false);
            let mut body = tokio::join!(sent, miner).0.unwrap().into_body();
            // Like the HTTP server, this stops at the announced length.
            while body.size_hint().exact() != Some(0) && matches!(body.frame().await, Some(Ok(_))) {}
            drop(body);
            let requests = serving.status(None).requests.unwrap();
            assert_eq!([requests.answered, requests.failed], [is_answer, !is_answer].map(u64::from), "{response}");
        }
    }

    #[test]
    fn clients_cannot_forge_the_headers_of_the_gate() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("x-mycelium-hotkey", "forged"),
            ("x-mycelium-role", "admin"),
            ("x_mycelium_uid", "0"),
            ("connection", "close, x-secret"),
            ("x-secret", "1"),
            ("transfer-encoding", "chunked"),
            ("content-length", "5"),
            ("content-type", "application/octet-stream"),
            ("accept", "text/event-stream"),
            ("x-forwarded-for", "127.0.0.1"),
            ("forwarded", "for=127.0.0.1"),
            ("x-bittensor-hotkey", "forged"),
            ("bt_header_dendrite_hotkey", "forged"),
            ("validator_hotkey", "forged"),
            ("validator-hotkey", "proven"),
        ] {
            headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        let proof = Proof { sender: [1; 32].into(), scheme: Scheme::Encrypted };
        let verified = Verified { proof: proof.clone(), uid: Uid(7) };
        let sent = outgoing(&headers, (&verified, [1, 2, 3, 4].into()), true);
        let mut pairs: Vec<(&str, &str)> =
            sent.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        pairs.sort_unstable();
        let hotkey = proof.sender.to_string();
        assert_eq!(
            pairs,
            [
                ("accept", "text/event-stream"),
                ("content-type", "application/json"),
                ("validator-hotkey", "proven"),
                ("x-forwarded-for", "1.2.3.4"),
                ("x-mycelium-hotkey", &hotkey),
                ("x-mycelium-scheme", "encrypted"),
                ("x-mycelium-uid", "7"),
            ]
        );
    }
}
