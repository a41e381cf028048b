//! Middleware that applies the per-address limits to each call.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use jsonrpsee::server::middleware::rpc::{Batch, MethodResponse, Notification, Request, RpcService, RpcServiceT};
use jsonrpsee::types::Id;
use serde_json::value::RawValue;

use super::socket::Socket;
use crate::error;
use crate::metrics::Metrics;

/// Number of bytes of parameters that count as one extra open call, so that the limit on open calls also bounds their
/// memory.
const BYTES_PER_CALL: usize = 16 << 10;

#[derive(Clone)]
pub(super) struct Limits {
    pub(super) service: RpcService,
    pub(super) socket: Arc<Socket>,
    pub(super) metrics: Arc<Metrics>,
}

impl Limits {
    async fn admit(&self, id: Id<'_>, weight: usize, run: impl Future<Output = MethodResponse>) -> MethodResponse {
        self.socket.requests.fetch_add(1, Relaxed);
        let permit = self.socket.client.calls.try_acquire_many(weight.try_into().unwrap_or(u32::MAX));
        if permit.is_err() {
            self.metrics.reject("calls");
        } else if !self.socket.overflow.is_cancelled() {
            let response = run.await;
            if !response.is_subscription() {
                self.socket.responses.fetch_add(1, Relaxed);
            }
            if self.socket.reserve(response.as_json().get().len()) {
                return response;
            }
        }
        let error = error::busy("this address has too many open calls. Wait for their responses");
        MethodResponse::error(id, self.socket.origin().give_up(error))
    }
}

fn weight(params: Option<&RawValue>) -> usize {
    1 + params.map_or(0, |params| params.get().len()) / BYTES_PER_CALL
}

impl RpcServiceT for Limits {
    type BatchResponse = MethodResponse;
    type MethodResponse = MethodResponse;
    type NotificationResponse = MethodResponse;

    fn call<'a>(&self, request: Request<'a>) -> impl Future<Output = MethodResponse> + Send + 'a {
        self.metrics.requests.inc();
        let this = self.clone();
        let (id, weight) = (request.id.clone(), weight(request.params.as_deref()));
        // Defer `call` until admission: jsonrpsee starts a subscription at once, not when the future is polled.
        async move { this.admit(id, weight, async { this.service.call(request).await }).await }
    }

    fn batch<'a>(&self, batch: Batch<'a>) -> impl Future<Output = MethodResponse> + Send + 'a {
        self.metrics.requests.inc_by(batch.len() as u64);
        let this = self.clone();
        let weight = batch.iter().flatten().map(|entry| weight(entry.params().map(AsRef::as_ref))).sum();
        async move {
            let run = async {
                let _running = this.socket.client.batches.acquire().await;
                this.service.batch(batch).await
            };
            this.admit(Id::Null, weight, run).await
        }
    }

    fn notification<'a>(&self, ignored: Notification<'a>) -> impl Future<Output = MethodResponse> + Send + 'a {
        self.service.notification(ignored)
    }
}
