//! Makes JSON-RPC calls over a WebSocket connection.
//!
//! All of this crate's requests go through this module. It applies the endpoint's [`RequestLimiter`] and a deadline to
//! each call, and classifies failures: connection lost, call rejected, rate limit exceeded, or state pruned by the
//! subtensor node. Large responses are hex strings in JSON, and are decoded directly into bytes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use jsonrpsee::core::client::{ClientT, Error as RpcError, SubscriptionClientT, SubscriptionKind};
use jsonrpsee::core::params::ArrayParams;
use jsonrpsee::core::traits::ToRpcParams;
use jsonrpsee::types::SubscriptionId;
use jsonrpsee::ws_client::WsClientBuilder;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::{DeserializeOwned, Visitor};
use serde_json::value::RawValue;
use sidecar_transport::refusal::Refusal;
use sidecar_transport::websocket::{self, Failure, WsClient};
use sidecar_util::Endpoint;
use subxt::rpcs::RpcClientT;
use subxt::rpcs::client::{RawRpcFuture, RawRpcSubscription};
use tokio::time::Instant;

use crate::ChainError;
use crate::error::Cause;
use crate::request_limiter::RequestLimiter;

/// Time limit of the WebSocket handshake. A distant public endpoint needs about one second.
pub const CONNECT_DEADLINE: Duration = Duration::from_secs(10);

/// Time limit of one call. A healthy node answers in well under a second, but a gateway keeps calls in its queue, and
/// submissions for up to 40 seconds. Pings find a dead connection sooner.
pub const CALL_DEADLINE: Duration = Duration::from_secs(45);

/// Maximum time that a call waits for the local rate limiter. If the wait would be longer, the call fails so that
/// another endpoint can be tried.
const ADMISSION_DEADLINE: Duration = Duration::from_secs(15);

/// Maximum number of unread notifications per subscription. A subscriber that falls further behind has to reconnect.
const NOTIFICATIONS_BUFFER: usize = 64;

/// Maximum size of an RPC response, in bytes. The metadata currently takes 0.8 MB as hex, and all neurons of a subnet
/// with their weights take 1.5 MB.
const RESPONSE_BYTES_MAX: u32 = 32 << 20;

/// Maximum number of retries for a submitter's RPC call that the endpoint's rate limit has rejected. The local limiter
/// slows down after the first rejection, so further rejections mean that other clients share this IP address.
#[cfg(feature = "signing")]
const RETRIES: u32 = 4;

/// Error text of a node that has deleted the state of the block.
const STATE_DISCARDED: &str = "State already discarded";

/// A JSON-RPC connection to one chain endpoint. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Rpc {
    inner: Arc<Inner>,
    /// Maximum number of retries for a subxt call that the rate limit rejects. See [`Self::for_submissions`].
    retries: u32,
    /// Time limit of one call. The time that a call waits for the limiter does not count.
    deadline: Duration,
}

struct Inner {
    client: WsClient,
    limiter: Arc<RequestLimiter>,
    endpoint: Endpoint,
    calls: AtomicU64,
    /// Whether the limiter has been told that the endpoint closed this connection for exceeding its rate limit. This
    /// prevents a second report.
    is_close_counted: AtomicBool,
}

impl Inner {
    /// If the endpoint closed the connection for exceeding its rate limit, reports this to the limiter once, so that
    /// the next connection sends requests more slowly.
    fn count_close(&self, error: &RpcError) {
        if websocket::policy_violation(error).is_some() && !self.is_close_counted.swap(true, Ordering::Relaxed) {
            self.limiter.budget().record_closed(Instant::now());
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Check why the connection closed. Its owner may only have seen a subscription end, which gives no reason.
        if let Some(error) = self.client.on_disconnect().now_or_never() {
            self.count_close(&error);
        }
    }
}

/// Bytes that are encoded as hex in JSON.
pub(crate) struct HexBytes(pub(crate) Vec<u8>);

impl<'de> Deserialize<'de> for HexBytes {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Hex;
        impl Visitor<'_> for Hex {
            type Value = HexBytes;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a string of hex digits")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<HexBytes, E> {
                hex::decode(text).map(HexBytes).map_err(E::custom)
            }
        }
        deserializer.deserialize_str(Hex)
    }
}

/// Keys and values in the response of `state_queryStorageAt`.
#[derive(Deserialize)]
struct StorageValues {
    changes: Vec<(String, Option<HexBytes>)>,
}

impl Rpc {
    /// Connects to an endpoint. The attempt has a deadline.
    pub(crate) async fn connect(endpoint: &Endpoint, limiter: Arc<RequestLimiter>) -> Result<Self, ChainError> {
        endpoint.check().map_err(ChainError::Endpoint)?;
        let failed = |source: Cause| ChainError::Connect { endpoint: endpoint.clone(), source };
        admit(&limiter, "a connection", "handshake").await?;
        let limits = WsClientBuilder::new()
            .request_timeout(CALL_DEADLINE)
            .max_response_size(RESPONSE_BYTES_MAX)
            .max_buffer_capacity_per_subscription(NOTIFICATIONS_BUFFER);
        // One deadline covers name resolution, TCP, TLS, and a peer that accepts the connection and sends nothing.
        let client = tokio::time::timeout(CONNECT_DEADLINE, websocket::open(endpoint, limits))
            .await
            .map_err(|_| failed(format!("no WebSocket handshake within {} s", CONNECT_DEADLINE.as_secs()).into()))?;
        let client = client.map_err(|Failure { status, retry_after, cause }| match status {
            Some(429) => {
                limiter.back_off(retry_after);
                ChainError::RateLimited { operation: "a connection", detail: "HTTP 429".to_owned(), retry_after }
            }
            Some(status @ (401 | 403)) => ChainError::AccessDenied { endpoint: endpoint.clone(), status },
            Some(status @ 502..=504) => ChainError::NodeUnavailable { endpoint: endpoint.clone(), status },
            _ => failed(cause),
        })?;
        let inner = Inner {
            client,
            limiter,
            endpoint: endpoint.clone(),
            calls: AtomicU64::new(0),
            is_close_counted: AtomicBool::new(false),
        };
        Ok(Self { inner: Arc::new(inner), retries: 0, deadline: CALL_DEADLINE })
    }

    /// Returns the same connection with a different call timeout, and with retries for subxt calls that the endpoint's
    /// rate limit rejects. A rejected call was not executed, so submissions are safe to retry too. Do not use this if
    /// another endpoint could take the call.
    #[cfg(feature = "signing")]
    pub(crate) fn for_submissions(&self, deadline: Duration) -> Self {
        Self { inner: self.inner.clone(), retries: RETRIES, deadline }
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.inner.endpoint
    }

    /// Whether the connection is open, as far as the client knows.
    pub(crate) fn is_open(&self) -> bool {
        self.inner.client.is_connected()
    }

    /// Number of calls and subscriptions that this connection has made.
    pub(crate) fn calls(&self) -> u64 {
        self.inner.calls.load(Ordering::Relaxed)
    }

    /// Makes one call. `operation` is its name in errors.
    pub(crate) async fn call<R: DeserializeOwned>(
        &self,
        operation: &'static str,
        method: &str,
        params: ArrayParams,
    ) -> Result<R, ChainError> {
        self.admit(operation, method).await?;
        let answer = self.with_deadline(operation, self.inner.client.request(method, params)).await?;
        self.classify(operation, method, answer)
    }

    /// Calls a function of the runtime at a block.
    pub(crate) async fn runtime_call(
        &self,
        operation: &'static str,
        function: &str,
        arguments: &[u8],
        at: &str,
    ) -> Result<Vec<u8>, ChainError> {
        let params = params([function, &hex::encode_prefixed(arguments), at]);
        self.call(operation, "state_call", params).await.map(|HexBytes(bytes)| bytes)
    }

    /// Reads storage values at a block with one call, in the order of the keys. A key may occur several times.
    pub(crate) async fn storage(
        &self,
        operation: &'static str,
        keys: &[Vec<u8>],
        at: &str,
    ) -> Result<Vec<Option<Vec<u8>>>, ChainError> {
        let keys: Vec<String> = keys.iter().map(hex::encode_prefixed).collect();
        let mut params = ArrayParams::new();
        params.insert(&keys).expect("strings are always JSON");
        params.insert(at).expect("a string is always JSON");
        let sets: Vec<StorageValues> = self.call(operation, "state_queryStorageAt", params).await?;
        let values: BTreeMap<_, _> = sets.into_iter().flat_map(|set| set.changes).collect();
        let value = |key: &String| values.get(key)?.as_ref().map(|HexBytes(bytes)| bytes.clone());
        Ok(keys.iter().map(value).collect())
    }

    /// Starts a subscription. When the subscription ends, the stream yields `ChainError::Disconnected` as its last
    /// item.
    pub(crate) async fn subscribe<R: DeserializeOwned + Send + 'static>(
        &self,
        operation: &'static str,
        subscribe: &str,
        unsubscribe: &str,
    ) -> Result<impl Stream<Item = Result<R, ChainError>> + Send + use<R>, ChainError> {
        self.admit(operation, subscribe).await?;
        let subscription = self.inner.client.subscribe::<R, _>(subscribe, ArrayParams::new(), unsubscribe);
        let subscription = self.classify(operation, subscribe, self.with_deadline(operation, subscription).await?)?;
        let items = subscription
            .map(move |item| item.map_err(|error| ChainError::Decode { what: operation, source: error.into() }));
        Ok(items.chain(futures::stream::iter([Err(ChainError::Disconnected { operation })])))
    }

    async fn admit(&self, operation: &'static str, method: &str) -> Result<(), ChainError> {
        self.inner.calls.fetch_add(1, Ordering::Relaxed);
        admit(&self.inner.limiter, operation, method).await
    }

    /// Applies the time limit to a call.
    async fn with_deadline<T>(&self, operation: &'static str, call: impl Future<Output = T>) -> Result<T, ChainError> {
        let after = self.deadline;
        tokio::time::timeout(after, call).await.map_err(|_| ChainError::Timeout { operation, after })
    }

    /// Reports a call's outcome to the rate limiter, and converts any error to a `ChainError`.
    fn classify<T>(&self, operation: &'static str, method: &str, answer: Result<T, RpcError>) -> Result<T, ChainError> {
        match &answer {
            Ok(_) => {
                self.inner.limiter.record(method, None);
            }
            Err(RpcError::Call(error)) => {
                let refusal = Refusal::parse(error.code(), error.message(), error.data().map(RawValue::get));
                self.inner.limiter.record(method, refusal);
            }
            Err(error) => self.inner.count_close(error),
        }
        answer.map_err(|error| from_rpc_error(operation, error, &self.inner.endpoint))
    }
}

pub(crate) fn params<const N: usize>(values: [&str; N]) -> ArrayParams {
    let mut params = ArrayParams::new();
    for value in values {
        params.insert(value).expect("a string is always JSON");
    }
    params
}

async fn admit(limiter: &RequestLimiter, operation: &'static str, method: &str) -> Result<(), ChainError> {
    limiter.admit(method, ADMISSION_DEADLINE).await.map_err(|wait| ChainError::RateLimited {
        operation,
        detail: "the endpoint has requested a pause".to_owned(),
        retry_after: Some(wait),
    })
}

/// Classifies a failed call, and redacts the API key, which a proxy's response can contain.
fn from_rpc_error(operation: &'static str, error: RpcError, endpoint: &Endpoint) -> ChainError {
    match error {
        RpcError::Call(error) => {
            let data = error.data().map(|data| endpoint.redact(data.get()));
            from_code(operation, error.code(), &endpoint.redact(error.message()), data.as_deref())
        }
        RpcError::RequestTimeout => ChainError::Timeout { operation, after: CALL_DEADLINE },
        RpcError::ParseError(error) => ChainError::Decode { what: operation, source: error.into() },
        _ => ChainError::Disconnected { operation },
    }
}

/// Classifies an error response of the node.
fn from_code(operation: &'static str, code: i32, message: &str, data: Option<&str>) -> ChainError {
    let mut detail = format!("{message} (code {code})");
    if let Some(data) = data {
        let _ = write!(detail, ": {data}");
    }
    if let Some(refusal) = Refusal::parse(code, message, data) {
        ChainError::RateLimited { operation, detail, retry_after: refusal.pause }
    } else if detail.contains(STATE_DISCARDED) {
        ChainError::StateDiscarded { operation, detail }
    } else {
        ChainError::Rpc { operation, source: detail.into() }
    }
}

/// Returns a function that converts a subxt error to a `ChainError`. It inspects the error's sources, because subxt
/// uses the same variants for rejections and for lost connections.
pub(crate) fn refused<E: Into<Cause>>(operation: &'static str) -> impl Fn(E) -> ChainError {
    move |error| {
        let source: Cause = error.into();
        let mut next: Option<&(dyn std::error::Error + 'static)> = Some(source.as_ref());
        while let Some(error) = next {
            match error.downcast_ref::<subxt::rpcs::Error>() {
                Some(subxt::rpcs::Error::User(user)) => {
                    return from_code(operation, user.code, &user.message, user.data.as_deref().map(RawValue::get));
                }
                Some(subxt::rpcs::Error::Client(client)) => {
                    let ours = client.downcast_ref::<CarriedError>();
                    let ours = ours.and_then(|CarriedError(error)| error.lock().take());
                    return ours.map_or(ChainError::Disconnected { operation }, |error| error.during(operation));
                }
                Some(subxt::rpcs::Error::DisconnectedWillReconnect(_)) => {
                    return ChainError::Disconnected { operation };
                }
                Some(_) => break,
                None => next = error.source(),
            }
        }
        ChainError::Rpc { operation, source }
    }
}

/// Carries a [`ChainError`] through subxt, which returns it in a box.
#[derive(Debug, thiserror::Error)]
#[error("the call failed before the subtensor node responded")]
struct CarriedError(Mutex<Option<ChainError>>);

impl From<ChainError> for subxt::rpcs::Error {
    fn from(error: ChainError) -> Self {
        Self::Client(Box::new(CarriedError(Mutex::new(Some(error)))))
    }
}

/// Encoded parameters of a call of subxt.
struct RawParams(Option<Box<RawValue>>);

impl ToRpcParams for RawParams {
    fn to_rpc_params(self) -> Result<Option<Box<RawValue>>, serde_json::Error> {
        Ok(self.0)
    }
}

/// Applies limiter, deadline and retries to the calls of subxt.
impl RpcClientT for Rpc {
    fn request_raw<'a>(&'a self, method: &'a str, params: Option<Box<RawValue>>) -> RawRpcFuture<'a, Box<RawValue>> {
        let call = move || {
            let call = self.inner.client.request(method, RawParams(params.clone()));
            async { Ok(call.await.inspect_err(|error| self.inner.count_close(error))?) }.boxed()
        };
        Box::pin(self.call_with_retries("a call", method, call))
    }

    fn subscribe_raw<'a>(
        &'a self,
        sub: &'a str,
        params: Option<Box<RawValue>>,
        unsub: &'a str,
    ) -> RawRpcFuture<'a, RawRpcSubscription> {
        let call = move || {
            let subscription = self.inner.client.subscribe::<Box<RawValue>, _>(sub, RawParams(params.clone()), unsub);
            let opened = async {
                let subscription = subscription.await?;
                let id = match subscription.kind() {
                    SubscriptionKind::Subscription(SubscriptionId::Str(id)) => Some(id.clone().into_owned()),
                    _ => None,
                };
                Ok(RawRpcSubscription {
                    stream: subscription.map_err(|error| RpcError::from(error).into()).boxed(),
                    id,
                })
            };
            opened.boxed()
        };
        Box::pin(self.call_with_retries("a subscription", sub, call))
    }
}

impl Rpc {
    /// Makes an RPC call for subxt, subject to the rate limiter. If the endpoint's rate limit rejects the call, slows
    /// the limiter down and retries up to `self.retries` times.
    async fn call_with_retries<'a, T>(
        &'a self,
        operation: &'static str,
        method: &str,
        call: impl Fn() -> RawRpcFuture<'a, T> + Send,
    ) -> Result<T, subxt::rpcs::Error> {
        let mut retries = self.retries;
        loop {
            self.admit(operation, method).await?;
            let mut answer = self.with_deadline(operation, call()).await?;
            if answer.is_ok() {
                self.inner.limiter.record(method, None);
            }
            let Err(subxt::rpcs::Error::User(user)) = &mut answer else { return answer };
            user.message = self.inner.endpoint.redact(&user.message);
            user.data =
                user.data.take().and_then(|data| RawValue::from_string(self.inner.endpoint.redact(data.get())).ok());
            let refusal = Refusal::parse(user.code, &user.message, user.data.as_deref().map(RawValue::get));
            self.inner.limiter.record(method, refusal);
            if refusal.is_none() || retries == 0 {
                return answer;
            }
            retries -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn hex_is_decoded_with_and_without_its_prefix() {
        let read = |json: &str| serde_json::from_str::<HexBytes>(json).map(|HexBytes(bytes)| bytes);
        assert_eq!(read("\"0x00ff\"").unwrap(), [0, 255]);
        assert_eq!(read("\"00ff\"").unwrap(), [0, 255]);
        assert!(read("\"0x0\"").is_err() && read("\"0xzz\"").is_err() && read("5").is_err());
    }

    #[test]
    fn node_errors_are_classified() {
        for code in [-32004, -32005, -32029] {
            assert!(from_code("a call", code, "slow down", None).is_rate_limited());
        }
        let pruned = "Client error: UnknownBlock: State already discarded for 0x12";
        let error = from_code("the metagraph", 4003, pruned, None);
        assert!(matches!(error, ChainError::StateDiscarded { .. }), "{error}");
        assert!(error.to_string().contains("archive"), "{error}");
        let data = from_code("the metagraph", 4003, "Client error", Some("\"State already discarded\""));
        assert!(matches!(data, ChainError::StateDiscarded { .. }), "{data}");
        let error = from_code("a call", -32601, "Method not found", None);
        assert!(matches!(error, ChainError::Rpc { .. }) && error.chain().contains("Method not found"), "{error}");
    }

    #[test]
    fn lost_connections_differ_from_rejections() {
        let lost = subxt::rpcs::Error::Client("connection closed".into());
        assert!(refused("a call")(lost).is_connection_lost());
        let answered = subxt::rpcs::Error::User(subxt::rpcs::UserError::method_not_found());
        let error = refused("a call")(answered);
        assert!(!error.is_connection_lost());
        assert!(error.chain().contains("Method not found"), "{}", error.chain());
        let wrapped = subxt::error::BackendError::from(subxt::rpcs::Error::Client("gone".into()));
        assert!(refused("a call")(wrapped).is_connection_lost());
        let ours = ChainError::Timeout { operation: "a call", after: CALL_DEADLINE };
        let through = subxt::error::BackendError::from(subxt::rpcs::Error::from(ours));
        assert!(matches!(refused("a call")(through), ChainError::Timeout { .. }));
    }

    #[tokio::test]
    async fn a_closed_port_is_reported_with_its_endpoint() {
        // The system gives the port of a bound socket to no other test.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let endpoint = Endpoint::from(format!("ws://{}", closed.local_addr().unwrap()));
        let error = Rpc::connect(&endpoint, Arc::default()).await.err().unwrap();
        assert!(error.is_connection_lost());
        assert!(error.chain().contains(endpoint.url()) && error.chain().contains("refused"), "{}", error.chain());
    }

    #[tokio::test]
    async fn a_tls_endpoint_without_tls_is_an_error() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::from(format!("wss://{}", listener.local_addr().unwrap()));
        let connecting = tokio::spawn(async move { Rpc::connect(&endpoint, Arc::default()).await.err() });
        drop(listener.accept().await.unwrap());
        let error = connecting.await.unwrap().unwrap();
        assert!(matches!(error, ChainError::Connect { .. }), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn connecting_to_a_silent_peer_times_out() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::from(format!("ws://{}", listener.local_addr().unwrap()));
        let connecting = tokio::spawn(async move { Rpc::connect(&endpoint, Arc::default()).await.err() });
        let _held = listener.accept().await.unwrap();
        let error = connecting.await.unwrap().unwrap();
        assert!(matches!(error, ChainError::Connect { .. }), "{error}");
    }

    /// Connects to a server that rejects the handshake with this response.
    async fn rejected(response: &str, limiter: &Arc<RequestLimiter>) -> (Endpoint, ChainError) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::from(format!("ws://{}/v2/marker-key", listener.local_addr().unwrap()));
        let response = format!("HTTP/1.1 {response}\r\nContent-Length: 0\r\n\r\n");
        let answer = tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = [0; 4096];
            let _ = socket.read(&mut request).await.unwrap();
            socket.write_all(response.as_bytes()).await.unwrap();
            socket
        });
        let error = Rpc::connect(&endpoint, limiter.clone()).await.err().unwrap();
        drop(answer.await.unwrap());
        (endpoint, error)
    }

    #[tokio::test]
    async fn a_handshake_rejected_with_429_respects_retry_after() {
        let limiter = Arc::new(RequestLimiter::default());
        let (endpoint, error) = rejected("429 Too Many Requests\r\nRetry-After: 240", &limiter).await;
        assert!(error.is_rate_limited(), "{error}");
        assert!(limiter.wait() > Duration::from_secs(230), "{:?}", limiter.wait());
        // The second attempt sends nothing. The listener is closed, so a connection would be refused.
        let error = Rpc::connect(&endpoint, limiter).await.err().unwrap();
        assert!(error.is_rate_limited(), "{error}");
    }

    #[tokio::test]
    async fn a_wrong_api_key_and_a_restarting_node_are_no_rate_limit() {
        let limiter = Arc::new(RequestLimiter::default());
        for (status, part) in [
            ("401 Unauthorized", "correct the API key"),
            ("403 Forbidden", "correct the API key"),
            ("503 Service Unavailable", "it is restarting or overloaded"),
        ] {
            let (_, error) = rejected(status, &limiter).await;
            assert!(error.is_connection_lost() && error.to_string().contains(part), "{error}");
            assert!(!format!("{error:?} {}", error.chain()).contains("marker"), "{error:?}");
        }
        assert_eq!(limiter.wait(), Duration::ZERO);
    }
}
