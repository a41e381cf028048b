//! A stand-in for the sidecar's socket, to which the hook connects. It has no key or chain connection, and only records
//! what it receives.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sidecar_util::http::SubmissionState;
use sidecar_util::wallet::{WalletCallRequest, WalletLibrary, WalletReportRequest, WalletSignBody};
use sidecar_util::{BlockHash, Hotkey};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;

use crate::net::connections::{HTTP1, Limits, RequestBody, accept, serve_http};

/// Connection limits of the stand-in socket. Its only client is the hook, which uses a few threads.
const LIMITS: Limits = Limits { connections_max: 16, of_address_max: 16, patience: Duration::from_mins(5) };

/// Maximum size of a request body, which is enough for the largest chain call in base64.
const BODY_BYTES_MAX: usize = 256 << 10;

/// What the hook has sent.
#[derive(Default)]
pub(super) struct Received {
    pub(super) libraries: Vec<WalletLibrary>,
    pub(super) call: Option<WalletCallRequest>,
}

pub(super) struct HookSocket {
    pub(super) hotkey: Hotkey,
    pub(super) genesis_hash: BlockHash,
    pub(super) received: Mutex<Received>,
}

impl HookSocket {
    pub(super) async fn serve(self: &Arc<Self>, listener: UnixListener) -> Infallible {
        let stop = CancellationToken::new();
        let _close_connections = stop.clone().drop_guard();
        let connection = |stream, _, place| {
            let (socket, stop) = (self.clone(), stop.clone());
            async move {
                serve_http(&HTTP1, (stream, place), stop, |request| socket.clone().respond(request)).await;
            }
        };
        accept(UnixListenerStream::new(listener), LIMITS, &stop, |_| {}, connection).await;
        std::future::pending().await
    }

    async fn respond(self: Arc<Self>, request: Request<RequestBody>) -> Response<Full<Bytes>> {
        let (head, body) = request.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await.ok();
        let (status, body) = match body.and_then(|body| self.answer(head.uri.path(), &body.to_bytes())) {
            Some(body) => (StatusCode::OK, body),
            None => (StatusCode::BAD_REQUEST, json!({"reason": "Doctor", "detail": "this is no request of the hook"})),
        };
        let mut response = Response::new(Full::from(body.to_string()));
        *response.status_mut() = status;
        response
    }

    fn answer(&self, path: &str, body: &[u8]) -> Option<Value> {
        match path {
            "/v1/status" => Some(json!({"hotkey": self.hotkey, "chain": {"genesis_hash": self.genesis_hash}})),
            "/v1/wallet/report" => {
                let WalletReportRequest { libraries, .. } = serde_json::from_slice(body).ok()?;
                if !libraries.is_empty() {
                    self.received.lock().libraries = libraries;
                }
                Some(json!({}))
            }
            // If a library signs its extrinsic as a message, the hook drops that signature and sends the call.
            "/v1/wallet/sign" => {
                Some(json!(WalletSignBody { signature: hex::encode_prefixed([0; 64]), wrapped: true }))
            }
            "/v1/wallet/calls" => {
                self.received.lock().call = Some(serde_json::from_slice(body).ok()?);
                Some(json!({"state": SubmissionState::Unchanged, "extrinsic": null, "block_hash": null}))
            }
            _ => None,
        }
    }
}
