//! Routes for the kubelet, for Prometheus, and for tools that read the API description.

use http::StatusCode;
use serde::Serialize;
use sidecar_util::http::GroupRole;
use utoipa::ToSchema;
use warp::reply::Response;

use super::{Call, Problem, openapi, typed};

/// Response of `/healthz` and `/readyz`.
#[derive(Serialize, ToSchema)]
pub(crate) struct StateBody {
    /// `alive` or `ready`.
    status: &'static str,
}

/// Check that the process is alive
#[utoipa::path(
    get,
    path = "/healthz",
    tag = "process",
    responses((status = 200, description = "The process is alive", body = StateBody))
)]
pub(crate) fn healthz() -> Result<StateBody, Problem> {
    Ok(StateBody { status: "alive" })
}

/// Check that the sidecar is ready
///
/// The sidecar is ready when it has read the chain and its configuration is valid. A later outage of the chain does not
/// make the sidecar unready. A standby is ready when it is a member of the group and has caught up.
#[utoipa::path(
    get,
    path = "/readyz",
    tag = "process",
    responses(
        (status = 200, description = "The sidecar is ready", body = StateBody),
        (status = 503, description = "`urn:mycelium:not-ready`: the chain has not been read yet, the configuration is wrong, or a standby has not caught up"),
    )
)]
pub(crate) fn readyz(call: Call) -> Result<StateBody, Problem> {
    let standby = call.app.node.borrow().standby;
    let is_member = || call.app.group.borrow().status().is_some_and(|group| group.role != GroupRole::None);
    let problem = match standby {
        Some(has_caught_up) => (!has_caught_up || !is_member()).then_some(Problem::NotCaughtUp),
        None => call.app.not_ready().map(Problem::NotReady),
    };
    problem.map_or(Ok(StateBody { status: "ready" }), Err)
}

/// Get the metrics in `OpenMetrics` format
#[utoipa::path(
    get,
    path = "/metrics",
    tag = "process",
    responses((status = 200, description = "Metrics", body = String, content_type = "application/openmetrics-text"))
)]
pub(crate) fn metrics(call: Call) -> Result<Response, Problem> {
    let text = call.app.subnet.metrics.render().map_err(|error| Problem::Internal(error.to_string()))?;
    Ok(typed(StatusCode::OK, "application/openmetrics-text; version=1.0.0; charset=utf-8", text))
}

/// Get this description
#[utoipa::path(
    get,
    path = "/v1/openapi.json",
    tag = "process",
    responses((status = 200, description = "OpenAPI description of this API", body = serde_json::Value))
)]
pub(crate) fn openapi() -> Result<Response, Problem> {
    Ok(typed(StatusCode::OK, "application/json", openapi::DOCUMENT.as_bytes()))
}
