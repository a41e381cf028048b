//! The remote signer, which runs as `mycelium-sidecar signer serve`. That command accepts the connections, and passes
//! them and their requests to a [`Server`].
//!
//! The server does not trust its clients. It derives an extrinsic's payload again, using the metadata from its own
//! endpoint, and only signs the extrinsic if the payloads match.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Body;
use sidecar_metagraph::extrinsics::{DecodedCall, Inspected};
use sidecar_metagraph::keys::HotkeyPair;
use sidecar_transport::identity::KeyId;
use sidecar_transport::tls;
use sidecar_util::http::ProblemBody;
use sidecar_util::{Endpoint, NetUid, UnsignedExtrinsic, ValueError};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::chain::Chain;
use super::identity::{create_identity, read_identity};
use super::{BODY_BYTES_MAX, ExtrinsicBody, SIGN_PATH, SignBody, SignatureBody, WALLET_BODY_BYTES_MAX};
use crate::clock::{Clock as _, MachineClock};
use crate::funds::{ALLOW, Funds, HashRefusal, SHORT_WAIT, SignedHashes};
use crate::keys;
use crate::limits::Limits;
use crate::policy::{Operation, Policy, can_be_order_hash};

/// Timeout for a TLS handshake.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);

/// Timeout for receiving a request body.
const BODY_DEADLINE: Duration = Duration::from_secs(5);

/// The hint appended to refusals that could be caused by subnet code with a wallet.
const WALLET_HINT: &str = "; for a program with a wallet, start the signer with `--wallet-mode sidecar`";

/// The keys, clients and rules of a remote signer, from the flags of `signer serve`.
pub struct ServerConfig {
    /// Hotkey file of a wallet.
    pub hotkey_file: PathBuf,
    /// File with the password of an encrypted hotkey.
    pub hotkey_password_file: Option<PathBuf>,
    /// TLS key of the server. The file is created if it does not exist.
    pub identity_file: PathBuf,
    /// The clients that may connect, each as `NAME=ID`.
    pub clients: Vec<String>,
    /// The chain endpoint for decoding extrinsics and reading the hotkey's funds.
    pub endpoint: Option<Endpoint>,
    /// The subnets for which calls may be signed. An empty list allows all subnets.
    pub netuids: Vec<u16>,
    /// The policy file. Without one, the default policy applies.
    pub signer_policy: Option<PathBuf>,
    /// Whether to apply the broader signing rules for subnet code with a wallet.
    pub has_wallet: bool,
}

/// Parses the clients' names and ids.
fn clients(texts: &[String]) -> Result<BTreeMap<KeyId, String>, ValueError> {
    let parse = |text: &String| {
        let (name, id) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or_else(|| {
            ValueError::new("--client", text, "has no name: write NAME=ID, such as validator-a=0123…")
        })?;
        let id = id.parse().map_err(|error: ValueError| error.of_field("--client"))?;
        Ok((id, name.to_owned()))
    };
    texts.iter().map(parse).collect()
}

/// A refused signing request: the HTTP status, the problem type and the message.
struct Denied(StatusCode, &'static str, String);

/// A remote signer, which holds a hotkey and signs for its clients.
pub struct Server {
    /// The ID of the public TLS key.
    id: KeyId,
    acceptor: TlsAcceptor,
    pair: HotkeyPair,
    policy: Policy,
    limits: Limits,
    /// Whether to apply the broader signing rules for subnet code with a wallet.
    has_wallet: bool,
    /// The subnets for which calls may be signed. An empty list allows all subnets.
    netuids: Vec<NetUid>,
    chain: Option<Chain>,
    clients: BTreeMap<KeyId, String>,
    funds: Funds,
    /// For each client, whether it has had a hash signed while the hotkey's account was empty.
    signed_hashes: BTreeMap<KeyId, SignedHashes>,
}

/// A client that has proven its identity.
pub struct Client {
    id: KeyId,
    name: String,
    /// The client's index, which selects its rate limiters.
    number: u64,
}

impl Server {
    /// Reads the keys and the policy. The chain is not contacted until [`Self::follow_chain`] is called.
    ///
    /// # Errors
    /// A flag or a file cannot be used.
    pub fn open(config: &ServerConfig) -> anyhow::Result<Self> {
        create_identity(&config.identity_file)?;
        let identity = read_identity(&config.identity_file)?;
        let pair = keys::read(&config.hotkey_file, config.hotkey_password_file.as_deref())?;
        let policy = config.signer_policy.as_deref().map_or_else(|| Ok(Policy::default()), Policy::read)?;
        if let Some(endpoint) = &config.endpoint {
            endpoint.check().context("--endpoint")?;
        }
        let clients = clients(&config.clients)?;
        let known = clients.clone();
        let check: tls::CheckCertificate = Box::new(move |certificate, _| match KeyId::of_certificate(certificate) {
            Some(id) if known.contains_key(&id) => Ok(()),
            Some(id) => Err(rustls::Error::General(format!("unknown client: allow it with --client NAME={id}"))),
            None => Err(rustls::Error::General("the client's certificate is malformed".to_owned())),
        });
        let signed_hashes = |id| {
            let path = config.identity_file.with_added_extension(format!("signed-hashes-{}-{id}", pair.hotkey()));
            (id, SignedHashes::open(path))
        };
        Ok(Self {
            id: identity.id,
            acceptor: TlsAcceptor::from(Arc::new(tls::server(check, identity.key, tls::HTTP)?)),
            signed_hashes: clients.keys().copied().map(signed_hashes).collect(),
            funds: Funds::default(),
            limits: Limits::new(policy.rates, config.has_wallet),
            has_wallet: config.has_wallet,
            pair,
            policy,
            netuids: config.netuids.iter().copied().map(NetUid).collect(),
            chain: config.endpoint.clone().map(Chain::new),
            clients,
        })
    }

    /// Logs that the server listens on `address`, with the hotkey and the ID that its clients need.
    pub fn log_start(&self, address: SocketAddr) {
        info!(
            hotkey = %self.pair.hotkey(),
            scheme = self.pair.crypto().name(),
            id = %self.id,
            listen = %address,
            clients = self.clients.len(),
            signs_extrinsics = self.chain.is_some(),
            "remote signer started"
        );
    }

    /// Stays connected to the chain endpoint and reads the hotkey's funds, until `stop`. Returns at once if the server
    /// has no endpoint.
    pub async fn follow_chain(&self, stop: &CancellationToken) {
        let Some(chain) = &self.chain else { return };
        let funds = self.funds.serve(|| chain.funds(self.pair.hotkey()));
        // Read the funds at the start, so that the first hash does not depend on a slow endpoint.
        let all = async { tokio::join!(chain.stay_connected(), funds, self.funds.read(Duration::ZERO)) };
        stop.run_until_cancelled(Box::pin(all)).await;
    }

    /// Performs the TLS handshake on a new connection, and identifies the client.
    ///
    /// # Errors
    /// The handshake fails or times out, or the client is unknown.
    pub async fn secure(&self, stream: TcpStream) -> io::Result<(TlsStream<TcpStream>, Client)> {
        stream.set_nodelay(true)?;
        let stream = tokio::time::timeout(HANDSHAKE_DEADLINE, self.acceptor.accept(stream)).await??;
        let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let id = certificate.and_then(KeyId::of_certificate);
        let found = (0..).zip(&self.clients).find(|(_, (known, _))| Some(**known) == id);
        let (number, (id, name)) = found.ok_or_else(|| io::Error::other("unknown client"))?;
        Ok((stream, Client { id: *id, name: name.clone(), number }))
    }

    /// Returns the signature that a client requests, or a problem that explains the refusal.
    #[expect(clippy::missing_panics_doc, reason = "the bodies consist of strings and numbers")]
    pub async fn answer<B>(&self, client: &Client, request: Request<B>) -> Response<Full<Bytes>>
    where
        B: Body<Error: std::error::Error + Send + Sync + 'static>,
    {
        let (status, content_type, body) = match self.sign(client, request).await {
            Ok(signature) => {
                let body = SignatureBody { signature: format!("0x{}", hex::encode(signature)) };
                (StatusCode::OK, "application/json", serde_json::to_vec(&body))
            }
            Err(Denied(status, kind, detail)) => {
                warn!(client = client.name, status = status.as_u16(), detail, "not signed");
                let title = status.canonical_reason().unwrap_or_default().to_owned();
                let kind = format!("urn:mycelium:{kind}");
                let status_code = status.as_u16();
                let body = ProblemBody { kind, title, status: status_code, detail, ..ProblemBody::default() };
                (status, "application/problem+json", serde_json::to_vec(&body))
            }
        };
        let mut response = Response::new(Full::new(body.expect("strings always serialize").into()));
        *response.status_mut() = status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        response
    }

    async fn sign<B>(&self, client: &Client, request: Request<B>) -> Result<[u8; 64], Denied>
    where
        B: Body<Error: std::error::Error + Send + Sync + 'static>,
    {
        let invalid = |detail: String| Denied(StatusCode::BAD_REQUEST, "invalid-body", detail);
        if (request.method(), request.uri().path()) != (&Method::POST, SIGN_PATH) {
            return Err(Denied(StatusCode::NOT_FOUND, "not-found", format!("the only request is `POST {SIGN_PATH}`")));
        }
        let bytes_max = if self.has_wallet { WALLET_BODY_BYTES_MAX } else { BODY_BYTES_MAX };
        let body = Limited::new(request.into_body(), bytes_max).collect();
        let body = tokio::time::timeout(BODY_DEADLINE, body).await.map_err(|_| invalid("body: too slow".to_owned()))?;
        let body = body.map_err(|error| invalid(format!("body: {error}")))?.to_bytes();
        let body: SignBody = serde_json::from_slice(&body).map_err(|error| invalid(format!("body: {error}")))?;
        let decode = |field, text: &str| {
            BASE64
                .decode(text)
                .map_err(|error| invalid(ValueError::new(field, text, format!("is not base64: {error}")).to_string()))
        };
        let own = (self.pair.hotkey(), self.pair.crypto().name());
        if (body.hotkey, body.scheme.as_str()) != own {
            let detail =
                format!("this signer holds the {} hotkey {}: correct --hotkey and --hotkey-scheme", own.1, own.0);
            return Err(Denied(StatusCode::CONFLICT, "wrong-hotkey", detail));
        }
        let payload = decode("payload", &body.payload)?;
        let denied = |error: ValueError| Denied(StatusCode::FORBIDDEN, "policy-denied", error.to_string());
        let (operation, netuid, purpose) = match body.extrinsic {
            None => (Operation::Message, None, self.message_purpose(&payload).map_err(denied)?),
            Some(ExtrinsicBody { call, nonce, birth, birth_hash, era_blocks }) => {
                let call = decode("extrinsic.call", &call)?;
                let extrinsic =
                    UnsignedExtrinsic { payload: payload.clone(), call, nonce, birth, birth_hash, era_blocks };
                self.inspect(&extrinsic).await?
            }
        };
        // The sidecars of many subnets can share one identity, so each subnet has its own rates.
        let subnet = netuid.map_or(0, |NetUid(netuid)| u64::from(netuid) + 1);
        let taken = self.limits.take(client.number << 32 | subnet, operation, MachineClock.now());
        taken.map_err(|wait| {
            let detail = format!("{}: rate limit exceeded: try again in {} s", operation.name(), wait.as_secs() + 1);
            Denied(StatusCode::TOO_MANY_REQUESTS, "rate-limited", detail)
        })?;
        if can_be_order_hash(&payload, &own.0) {
            self.check_funds(client).await?;
        }
        info!(client = client.name, purpose, bytes = payload.len(), "signed");
        Ok(self.pair.sign(&payload))
    }

    /// Checks that a hash for this client cannot spend the hotkey's funds.
    async fn check_funds(&self, client: &Client) -> Result<(), Denied> {
        let signed_hashes = &self.signed_hashes[&client.id];
        if self.policy.allow_hashes || signed_hashes.is_set() {
            return Ok(());
        }
        let denied = |detail: String| Denied(StatusCode::FORBIDDEN, "policy-denied", detail);
        if self.chain.is_none() {
            return Err(denied(format!(
                "a hash could be a limit order, and this signer cannot read the hotkey's balance: set --endpoint, or {ALLOW}"
            )));
        }
        self.funds.check_empty(SHORT_WAIT).await.map_err(|refusal| match refusal {
            HashRefusal::Funded(error) => denied(error.to_string()),
            HashRefusal::BalanceUnknown => {
                Denied(StatusCode::SERVICE_UNAVAILABLE, "chain-unavailable", refusal.to_string())
            }
        })?;
        signed_hashes.set();
        Ok(())
    }

    /// Checks a message, and returns its purpose for the log.
    fn message_purpose(&self, payload: &[u8]) -> Result<String, ValueError> {
        self.policy.signed_message(payload, &self.pair.hotkey()).or_else(|error| {
            if self.has_wallet {
                return self.policy.signed_wallet_message(payload).map(|()| "wallet".to_owned());
            }
            // The sidecar shows this error in its status, which must not contain a message of its program.
            Err(ValueError::new(&error.field, format_args!("{} bytes", payload.len()), error.expected + WALLET_HINT))
        })
    }

    /// Checks a call against the policy, and returns the operation whose rate limit applies.
    fn check_call(&self, call: &DecodedCall) -> Result<Operation, ValueError> {
        if self.has_wallet {
            return self.policy.wallet_call(call, &self.netuids);
        }
        let netuid = call.netuids().first().copied();
        match self.policy.remote_call(call.name.pallet, call.name.call, netuid, &self.netuids) {
            Ok(kind) => Ok(kind.operation()),
            Err(error) if self.policy.wallet_call(call, &self.netuids).is_ok() => {
                Err(ValueError { expected: error.expected + WALLET_HINT, ..error })
            }
            Err(error) => Err(error),
        }
    }

    /// Decodes an extrinsic, checks its call against the policy, and verifies that the payload matches the call.
    /// Returns the rate-limited operation, the netuid and the call's name.
    async fn inspect(&self, extrinsic: &UnsignedExtrinsic) -> Result<(Operation, Option<NetUid>, String), Denied> {
        let unavailable = |detail| Denied(StatusCode::SERVICE_UNAVAILABLE, "chain-unavailable", detail);
        let denied = |error: ValueError| Denied(StatusCode::FORBIDDEN, "policy-denied", error.to_string());
        let Some(chain) = &self.chain else {
            let detail = "this signer signs no extrinsics, because it cannot read them: set --endpoint";
            return Err(Denied(StatusCode::FORBIDDEN, "policy-denied", detail.to_owned()));
        };
        let inspected = chain.inspect(extrinsic.clone()).await;
        let inspected = inspected.map_err(|why| unavailable(format!("the chain endpoint cannot be read: {why}")))?;
        let Inspected { call, payload } = inspected.map_err(denied)?;
        let operation = self.check_call(&call).map_err(denied)?;
        if payload != extrinsic.payload {
            let detail = "the payload does not belong to the call: use endpoints of the same chain for signer and sidecar, \
                          or try again after an upgrade of the runtime";
            return Err(Denied(StatusCode::CONFLICT, "payload-mismatch", detail.to_owned()));
        }
        Ok((operation, call.netuids().first().copied(), call.name.call.to_owned()))
    }
}
