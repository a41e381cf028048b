//! Routes for `state save` and `state restore`, which copy the validator's data directory through the store.

use std::time::Duration;

use http::StatusCode;
use serde::Serialize;
use sidecar_util::ValueError;
use sidecar_util::http::{CheckpointStatus, NodeKind};
use tokio::time::timeout;
use utoipa::{IntoResponses, ToSchema};
use warp::reply::Response;

use super::parameters::{Query, Segment};
use super::sign::{Outcome, bytes_of, held};
use super::{Call, Problem, typed};
use crate::app::App;
use crate::checkpoint::store::{CheckpointError, CheckpointStore};
use crate::checkpoint::{NewestCheckpointBody, PartRequest, PublishBody, PublishRequest};
use crate::group::GroupMember;

/// Maximum time to wait for this group member to load the store from disk after the sidecar starts.
const START_WAIT: Duration = Duration::from_secs(5);

/// Maximum number of characters in the `reason` of a checkpoint report, which is copied to the resource's status.
const REASON_CHARS_MAX: usize = 64;
/// Maximum number of characters in the `problem` of a checkpoint report, which is copied to the resource's status.
const PROBLEM_CHARS_MAX: usize = 1024;

/// Errors of the routes that write.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "is never created: it describes responses, for OpenAPI")]
enum WriteResponses {
    /// `urn:mycelium:invalid-parameter`: invalid field
    ///
    /// `urn:mycelium:invalid-body`: invalid JSON body
    #[response(status = 400)]
    Invalid,
    /// `urn:mycelium:checkpoint-unavailable`: `reason` contains the cause
    ///
    /// `urn:mycelium:signer-unavailable`: the sidecar is starting
    #[response(status = 503)]
    Unavailable,
}

/// Response of `POST /v1/checkpoint/parts`.
#[derive(Serialize, ToSchema)]
pub(crate) struct StoredPartBody {
    /// Id of the part.
    id: String,
}

/// The ID of a checkpoint part in a URL path. Any text is valid, because the part's key in the store is a hash of the
/// ID.
pub(crate) struct PartId(String);

impl std::str::FromStr for PartId {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.to_owned()))
    }
}

fn store(app: &App) -> Outcome<CheckpointStore<'_>> {
    let GroupMember::Running(member, writer) = app.group.borrow().clone() else {
        return Err(CheckpointError::NoGroup.into());
    };
    Ok(CheckpointStore { member, writer, signer: held(app)?, netuid: app.subnet.network.borrow().netuid })
}

/// Get the newest checkpoint of the validator's files
///
/// For `mycelium-sidecar state restore`. If no majority of the group responds within 3 seconds, the result comes from the copy of
/// this sidecar.
#[utoipa::path(
    get,
    path = "/v1/checkpoint",
    operation_id = "checkpoint_newest",
    tag = "pod",
    responses(
        (status = 200, description = "Checkpoint, or none", body = NewestCheckpointBody),
        (
            status = 503,
            description = "`urn:mycelium:checkpoint-unavailable`: a newer release has written it\n\n`urn:mycelium:signer-unavailable`: the sidecar is starting",
        ),
    )
)]
pub(crate) async fn newest(call: Call) -> Outcome<NewestCheckpointBody> {
    let app = &call.app;
    if app.subnet.kind == NodeKind::Validator && app.subnet.network.borrow().group.is_some() {
        let mut group = app.group.clone();
        let _ = timeout(START_WAIT, group.wait_for(|member| !matches!(member, GroupMember::Absent))).await;
    }
    match store(app) {
        Err(Problem::Checkpoint(error)) => {
            Ok(NewestCheckpointBody { checkpoint: None, revision: 0, warning: Some(error.to_string()) })
        }
        store => Ok(store?.newest().await?),
    }
}

/// Publish a checkpoint of the validator's files
///
/// For `mycelium-sidecar state save`. If the response names missing parts, store them and repeat the request.
#[utoipa::path(
    post,
    path = "/v1/checkpoint",
    operation_id = "checkpoint_publish",
    tag = "pod",
    request_body = PublishRequest,
    responses((status = 200, description = "Missing parts", body = PublishBody), WriteResponses)
)]
pub(crate) async fn publish(call: Call) -> Outcome<PublishBody> {
    let request: PublishRequest = call.json()?;
    Ok(PublishBody { missing: store(&call.app)?.publish(request).await? })
}

/// Get a part of a checkpoint
#[utoipa::path(
    get,
    path = "/v1/checkpoint/parts/{id}",
    operation_id = "checkpoint_part",
    tag = "pod",
    params(
        ("id" = String, Path, description = "Id of the part"),
        ("revision" = inline(Option<i64>), Query, description = "Revision of the store, as in `GET /v1/checkpoint`. Default: the current one"),
    ),
    responses(
        (status = 200, description = "Content", body = String, content_type = "application/octet-stream"),
        (status = 400, description = "`urn:mycelium:invalid-parameter`: invalid id or revision"),
        (status = 404, description = "`urn:mycelium:unknown-key`: the store does not have the part"),
        (
            status = 503,
            description = "`urn:mycelium:checkpoint-unavailable`: this sidecar is not part of a group\n\n`urn:mycelium:signer-unavailable`: the sidecar is starting",
        ),
    )
)]
pub(crate) fn part(id: Segment<PartId>, call: Call, mut query: Query) -> Outcome<Response> {
    let number = |text: &str| text.parse().map_err(|_| "is not a whole number".to_owned());
    let revision = query.one("revision", number).unwrap_or_default();
    query.finish()?;
    let PartId(id) = id.value("id")?;
    let data = store(&call.app)?.part(&id, revision).ok_or(Problem::UnknownKey(id))?;
    Ok(typed(StatusCode::OK, "application/octet-stream", data))
}

/// Store a part of the next checkpoint
#[utoipa::path(
    post,
    path = "/v1/checkpoint/parts",
    operation_id = "checkpoint_add_part",
    tag = "pod",
    request_body = PartRequest,
    responses((status = 200, description = "The group has the part", body = StoredPartBody), WriteResponses)
)]
pub(crate) async fn add_part(call: Call) -> Outcome<StoredPartBody> {
    let PartRequest { id, data } = call.json()?;
    let data = bytes_of("data", Some(&data), None)?;
    store(&call.app)?.add_part(&id, data).await?;
    Ok(StoredPartBody { id })
}

/// Report the result of the last attempt to save a checkpoint
///
/// The status shows the report. Without `time_ms`, time and size stay, or are those of the checkpoint in the store.
#[utoipa::path(
    post,
    path = "/v1/checkpoint/report",
    operation_id = "checkpoint_report",
    tag = "pod",
    params(("last" = inline(Option<bool>), Query, description = "No checkpoint follows. A sidecar that stops waits a moment for this report")),
    request_body = CheckpointStatus,
    responses(
        (status = 200, description = "Status of the checkpoints", body = CheckpointStatus),
        (status = 400, description = "`urn:mycelium:invalid-body`: invalid JSON body\n\n`urn:mycelium:invalid-parameter`: invalid `last`, or a number that is too large"),
    )
)]
pub(crate) fn report(call: Call, mut query: Query) -> Outcome<CheckpointStatus> {
    let is_last = query.one("last", |text| text.parse().map_err(|_| "is neither true nor false".to_owned()));
    query.finish()?;
    let CheckpointStatus { time_ms, bytes, reason, problem } = call.json()?;
    for (field, number) in [("time_ms", time_ms.unwrap_or_default()), ("bytes", bytes)] {
        // Kubernetes would refuse the whole status of the Validator.
        i64::try_from(number).map_err(|_| ValueError::new(field, number, "is too large: enter less than 2^63"))?;
    }
    let app = &call.app;
    let reported = || app.node.borrow().checkpoint.as_ref().and_then(|last| Some((last.time_ms?, last.bytes)));
    let stored = || store(app).ok()?.published(0).ok()?.map(|checkpoint| (checkpoint.time_ms, checkpoint.bytes));
    let (time_ms, bytes) = time_ms.map(|time_ms| (time_ms, bytes)).or_else(reported).or_else(stored).unzip();
    let shorten = |text: Option<String>, max| text.map(|text| text.chars().take(max).collect());
    let (reason, problem) = (shorten(reason, REASON_CHARS_MAX), shorten(problem, PROBLEM_CHARS_MAX));
    let status = CheckpointStatus { time_ms, bytes: bytes.unwrap_or_default(), reason, problem };
    app.node.send_modify(|node| node.checkpoint = Some(status.clone()));
    app.is_saving.send_replace(is_last != Some(true));
    Ok(status)
}
