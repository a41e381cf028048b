//! The sidecar's client for a remote signer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use sidecar_metagraph::keys::verify_as;
use sidecar_transport::tls;
use sidecar_util::http::ProblemBody;
use sidecar_util::{CryptoType, Hotkey, Sign, SignError, UnsignedExtrinsic};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tracing::debug;

use super::identity::read_identity;
use super::{ExtrinsicBody, RemoteConfig, SIGN_PATH, SignBody, SignatureBody};

/// Timeout for one signing request, including connecting if necessary.
const DEADLINE: Duration = Duration::from_secs(5);

/// Maximum number of unused connections that are kept. A validator signs requests to all miners at once.
const IDLE_MAX: usize = 16;

/// Maximum size of a response.
const ANSWER_BYTES_MAX: usize = 16 * 1024;

/// A client that signs with a hotkey held by a remote signer.
pub(crate) struct RemoteSigner {
    hotkey: Hotkey,
    crypto: CryptoType,
    address: String,
    connector: TlsConnector,
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
    has_key: AtomicBool,
}

impl RemoteSigner {
    /// Creates the client. It does not connect until there is something to sign.
    ///
    /// # Errors
    /// The identity file cannot be used.
    pub(crate) fn new(config: &RemoteConfig) -> anyhow::Result<Self> {
        let RemoteConfig { hotkey, crypto, address, id, identity_file } = config.clone();
        let identity = read_identity(&identity_file)?;
        let connector = TlsConnector::from(Arc::new(tls::client(id.check(), identity.key, tls::HTTP)?));
        Ok(Self { hotkey, crypto, address, connector, idle: Mutex::default(), has_key: AtomicBool::new(false) })
    }

    async fn request(&self, payload: &[u8], extrinsic: Option<ExtrinsicBody>) -> Result<[u8; 64], SignError> {
        let unavailable = |cause: String| SignError::Unavailable { address: self.address.clone(), cause };
        let refused = |cause: String| SignError::Refused { address: self.address.clone(), cause };
        let (hotkey, scheme) = (self.hotkey, self.crypto.name().to_owned());
        let body = SignBody { hotkey, scheme, payload: BASE64.encode(payload), extrinsic };
        let body = Bytes::from(serde_json::to_vec(&body).map_err(|error| refused(error.to_string()))?);
        let answer = tokio::time::timeout(DEADLINE, self.exchange(body)).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no response within {} s", DEADLINE.as_secs())));
        let (status, body) = answer.map_err(unavailable)?;
        if status != StatusCode::OK {
            let problem = serde_json::from_slice::<ProblemBody>(&body);
            let cause = problem.map_or_else(|_| format!("HTTP status {status}"), |problem| problem.detail);
            return Err(if status.is_server_error() { unavailable(cause) } else { refused(cause) });
        }
        let malformed = || unavailable("the response contains no signature".to_owned());
        let body: SignatureBody = serde_json::from_slice(&body).map_err(|_| malformed())?;
        let mut signature = [0; 64];
        hex::decode_to_slice(&body.signature, &mut signature).map_err(|_| malformed())?;
        if !self.has_key() && verify_as(self.crypto, &self.hotkey, payload, &signature) {
            self.has_key.store(true, Ordering::Relaxed);
        }
        Ok(signature)
    }

    /// Sends a request over an unused connection or a new one.
    async fn exchange(&self, body: Bytes) -> Result<(StatusCode, Bytes), String> {
        loop {
            let unused = self.idle.lock().pop();
            let is_new = unused.is_none();
            let mut connection = match unused {
                Some(unused) => unused,
                None => self.connect().await?,
            };
            match self.send(&mut connection, body.clone()).await {
                Ok(answer) => {
                    let mut idle = self.idle.lock();
                    if idle.len() < IDLE_MAX {
                        idle.push(connection);
                    }
                    return Ok(answer);
                }
                Err(error) if is_new => return Err(error),
                // The signer has closed the connection while it was unused. A second signature does no harm.
                Err(error) => debug!(error, "the connection to the remote signer was closed"),
            }
        }
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, String> {
        let stream = TcpStream::connect(&self.address).await.map_err(|error| error.to_string())?;
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        let name = ServerName::try_from("signer").map_err(|error| error.to_string())?;
        let stream = self.connector.connect(name, stream).await.map_err(|error| error.to_string())?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        // This task ends when the sender is dropped.
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                debug!(%error, "connection to the remote signer ended");
            }
        });
        Ok(sender)
    }

    async fn send(
        &self,
        connection: &mut SendRequest<Full<Bytes>>,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), String> {
        let request = Request::builder()
            .method(Method::POST)
            .uri(SIGN_PATH)
            .header(header::HOST, &self.address)
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(|error| error.to_string())?;
        connection.ready().await.map_err(|error| error.to_string())?;
        let response = connection.send_request(request).await.map_err(|error| error.to_string())?;
        let status = response.status();
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        Ok((status, body.map_err(|error| error.to_string())?.to_bytes()))
    }
}

#[async_trait]
impl Sign for RemoteSigner {
    fn hotkey(&self) -> Hotkey {
        self.hotkey
    }

    fn crypto(&self) -> CryptoType {
        self.crypto
    }

    fn has_key(&self) -> bool {
        self.has_key.load(Ordering::Relaxed)
    }

    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
        self.request(message, None).await
    }

    async fn sign_extrinsic(&self, extrinsic: &UnsignedExtrinsic) -> Result<[u8; 64], SignError> {
        let UnsignedExtrinsic { payload, call, nonce, birth, birth_hash, era_blocks } = extrinsic;
        let (nonce, birth, birth_hash, era_blocks) = (*nonce, *birth, *birth_hash, *era_blocks);
        let parts = ExtrinsicBody { call: BASE64.encode(call), nonce, birth, birth_hash, era_blocks };
        self.request(payload, Some(parts)).await
    }
}
