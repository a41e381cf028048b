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

/// The result of measuring an endpoint's rate limit. It never contains the API key.
#[derive(Debug, Serialize)]
pub struct Measurement {
    /// The endpoint that was measured.
    pub endpoint: Endpoint,
    /// Number of calls that the endpoint accepted before the first refusal.
    pub accepted: u32,
    /// Duration of the measurement, in seconds.
    pub seconds: f64,
    /// The text of the refusal, if there was one.
    pub refusal: Option<String>,
    /// The pause that the refusal requested, in seconds.
    pub pause_seconds: Option<f64>,
}

/// Measures an endpoint's rate limit by sending cheap calls one after another, until one is refused or the measurement
/// reaches its call or time limit.
///
/// # Errors
/// The connection failed, or a call failed for a reason other than a rate limit.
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
