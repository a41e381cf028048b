//! Measures whether an endpoint rate-limits the calls on a single WebSocket.

use std::time::Duration;

use jsonrpsee::core::client::{ClientT as _, Error};
use jsonrpsee::ws_client::WsClientBuilder;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use sidecar_util::Endpoint;
use tokio::time::{Instant, timeout};

use crate::refusal::Refusal;
use crate::websocket;

/// Maximum number of calls in a measurement: 1.5 times the HTTP requests per minute that public endpoints reportedly
/// allow.
pub const CALLS_MAX: u32 = 150;
/// Maximum duration of a measurement. Later calls would fall into the next window of a per-minute limit.
const DURATION_MAX: Duration = Duration::from_mins(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The result. It contains no API key.
#[derive(Debug, Serialize)]
pub struct Measurement {
    /// The endpoint that was measured.
    pub endpoint: Endpoint,
    /// Calls before the first refusal.
    pub accepted: u32,
    /// The time that they took.
    pub seconds: f64,
    /// The text of the refusal, if there was one.
    pub refusal: Option<String>,
    /// The pause that it asked for.
    pub pause_seconds: Option<f64>,
}

/// Sends cheap calls one after the other, and stops at the first refusal.
///
/// # Errors
/// The reason why the connection or a call has failed, unless a rate limit has refused that call.
pub async fn limit(endpoint: &Endpoint) -> Result<Measurement, String> {
    let opening = websocket::open(endpoint, WsClientBuilder::new().request_timeout(ANSWER_TIMEOUT));
    let client = timeout(ANSWER_TIMEOUT, opening).await.map_err(|_| "the connection timed out")?;
    let client = client.map_err(|failure| endpoint.redact(&failure.cause.to_string()))?;
    let mut result =
        Measurement { endpoint: endpoint.clone(), accepted: 0, seconds: 0.0, refusal: None, pause_seconds: None };
    let started = Instant::now();
    while result.refusal.is_none() && result.accepted < CALLS_MAX && started.elapsed() < DURATION_MAX {
        // Each call differs, so that no cache answers it.
        match &client.request::<Value, _>("chain_getBlockHash", [result.accepted]).await {
            Ok(_) => result.accepted += 1,
            Err(Error::Call(error))
                if let Some(refusal) =
                    Refusal::parse(error.code(), error.message(), error.data().map(RawValue::get)) =>
            {
                result.refusal = Some(endpoint.redact(&format!("error {}: {}", error.code(), error.message())));
                result.pause_seconds = refusal.pause.map(|pause| pause.as_secs_f64());
            }
            Err(error) if let Some(reason) = websocket::policy_violation(error) => {
                result.refusal = Some(endpoint.redact(&format!("close code 1008: {reason}")));
            }
            Err(error) => return Err(endpoint.redact(&format!("call {} failed: {error}", result.accepted + 1))),
        }
    }
    result.seconds = started.elapsed().as_secs_f64();
    Ok(result)
}
