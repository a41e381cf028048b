//! Lets the kubelet wait for a miner's open requests to finish before it stops the container.

use std::time::Duration;

use serde::Serialize;
use utoipa::{IntoParams, ToSchema};

use super::parameters::Query;
use super::{Call, Problem};

const TIMEOUT_DEFAULT_S: u64 = 30;
const TIMEOUT_MAX_S: u64 = 3600;

/// Parameters of `GET /v1/serving/idle`.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "describes what `idle` reads, for OpenAPI")]
struct IdleParameters {
    /// Longest wait, in seconds
    #[param(default = 30, minimum = 0, maximum = 3600)]
    timeout_s: Option<u64>,
}

/// Response of `GET /v1/serving/idle`.
#[derive(Serialize, ToSchema)]
pub(crate) struct IdleBody {
    /// False if a request was still open at the timeout.
    idle: bool,
}

/// Wait until the miner has no requests in flight
///
/// Without the axon gate, each connection to the miner's port counts as a request. If `--axon-program` is not set
/// either, the request returns immediately.
#[utoipa::path(
    get,
    path = "/v1/serving/idle",
    tag = "process",
    params(IdleParameters),
    responses(
        (status = 200, description = "The wait has ended", body = IdleBody),
        (status = 400, description = "`urn:mycelium:invalid-parameter`: invalid parameter"),
    )
)]
pub(crate) async fn idle(call: Call, mut query: Query) -> Result<IdleBody, Problem> {
    let seconds = query.one("timeout_s", |value| match value.parse() {
        Ok(seconds @ ..=TIMEOUT_MAX_S) => Ok(seconds),
        _ => Err(format!("is not a whole number from 0 to {TIMEOUT_MAX_S}")),
    });
    query.finish()?;
    let Some(serving) = call.app.serving.get() else { return Ok(IdleBody { idle: true }) };
    let timeout = Duration::from_secs(seconds.unwrap_or(TIMEOUT_DEFAULT_S));
    Ok(IdleBody { idle: tokio::time::timeout(timeout, serving.until_idle()).await.is_ok() })
}
