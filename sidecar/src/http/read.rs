//! Routes that serve subnet data from memory: status, metagraph and validators.

use http::StatusCode;
use serde::Serialize;
use sidecar_peer::Entry;
use sidecar_util::http::{ChainStatus, NodeKind, StatusBody, ValidatorBody, ValidatorsBody, VerifyBody};
use sidecar_util::{Hotkey, ValueError};
use utoipa::{IntoParams, ToSchema};
use warp::reply::Response;

use super::parameters::{Query, Segment};
use super::principal::Role;
use super::recent::MetagraphBody;
use super::{Call, Problem, held, json, typed, unread};
use crate::app::Disk;

/// Response of `GET /v1/status`.
#[derive(Serialize, ToSchema)]
pub(crate) struct Status {
    #[serde(flatten)]
    body: StatusBody,
    /// Error of the network file; absent if the file is valid. The last valid version stays active.
    #[serde(skip_serializing_if = "Option::is_none")]
    network_file_error: Option<String>,
}

/// Get the status of the sidecar, its validator or miner, its chain connection and its Raft group
///
/// With the query `refresh=false`, the request causes no call to the chain, and the values can be three minutes old.
#[utoipa::path(
    get,
    path = "/v1/status",
    tag = "subnet",
    responses((status = 200, description = "Status, also available while the chain is down", body = Status))
)]
pub(crate) fn status(call: Call) -> Result<Status, Problem> {
    let app = &call.app;
    let (network, view) = (app.subnet.network.borrow().clone(), app.subnet.chain.view());
    let held = view.metagraph.as_ref();
    let chain = ChainStatus {
        endpoint: view.endpoint.as_ref().map(ToString::to_string),
        synced: view.is_synced(),
        error: view.problem.as_ref().map(|problem| format!("{}: {problem}", problem.reason())),
        genesis_hash: view.genesis_hash,
        local: view.genesis_hash.is_some_and(|hash| network.is_local(&hash)),
        spec_version: view.spec_version,
        block: held.map(|metagraph| metagraph.block),
        age_s: view.age().map(|age| age.as_secs()),
        epoch_consensus: held.map(|metagraph| metagraph.epoch_consensus),
        hotkey_successor: view.successor,
    };
    let own = held.and_then(|metagraph| metagraph.by_hotkey(&app.subnet.hotkey));
    // Borrow only once. A writer that arrives between two overlapping borrows would block the second and deadlock.
    let node = app.node.borrow();
    let body = StatusBody {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        network: network.network.clone(),
        kind: app.subnet.kind,
        hotkey: app.subnet.hotkey,
        hotkey_scheme: app.requests.get().map(|requests| requests.key().crypto().name().to_owned()),
        netuid: network.netuid,
        chain,
        neuron: own.cloned(),
        mechanisms: held.zip(own).map_or_default(|(held, own)| node.mechanisms(held, own)),
        registry: app.subnet.registry.status(),
        group: app.group.borrow().status(),
        signer: app.signer.get().map(|signer| signer.status()),
        limits: held.map(|metagraph| node.limits(metagraph, own)),
        submissions: node.submissions(held.map(|metagraph| &**metagraph)),
        snapshots: node.snapshots.clone(),
        wallet: app.wallet.get().map(|wallet| wallet.status()),
        checkpoint: node.checkpoint.clone(),
        serving: app.serving.get().map(|serving| serving.status(held.map(AsRef::as_ref))),
        disk: app.disk.get().and_then(Disk::status),
    };
    Ok(Status { body, network_file_error: app.network_error.borrow().clone() })
}

/// Parameters of `GET /v1/metagraph`.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "describes what `metagraph` reads, for OpenAPI")]
struct MetagraphParameters {
    /// Mechanism whose `incentive` and `last_update` the neurons have. All mechanisms share the other values
    #[param(default = 0, minimum = 0, maximum = 255)]
    mechanism: Option<u8>,
}

/// Get the metagraph: all neurons of the subnet at one block
#[utoipa::path(
    get,
    path = "/v1/metagraph",
    tag = "subnet",
    params(MetagraphParameters),
    responses(
        (status = 200, description = "Metagraph. Its age is `chain.age_s` of `/v1/status`", body = MetagraphBody),
        (status = 304, description = "Not modified since the client's `ETag`"),
        (status = 400, description = "`urn:mycelium:invalid-parameter`: `errors` lists all invalid parameters"),
        (status = 404, description = "`urn:mycelium:not-on-chain`: the subnet has no such mechanism"),
        (status = 503, description = "`urn:mycelium:chain-unavailable`: the chain has not been read yet"),
    )
)]
pub(crate) async fn metagraph(call: Call, mut query: Query) -> Result<Response, Problem> {
    let mechanism = query.mechanism();
    query.finish()?;
    let metagraph = held(&call.app)?;
    let count = metagraph.mechanism_count();
    if usize::from(mechanism) >= count {
        let expected =
            format!("is not a mechanism of subnet {}, which has {count}: use a number below {count}", metagraph.netuid);
        return Err(Problem::Absent(ValueError::new("mechanism", mechanism, expected).to_string()));
    }
    let bytes = call.api.recent.encoded(&metagraph, mechanism).await.map_err(Problem::Internal)?;
    Ok(call.tagged(&format!("W/\"{}\"", metagraph.block_hash), || typed(StatusCode::OK, "application/json", bytes)))
}

/// List the validators in the registry
#[utoipa::path(
    get,
    path = "/v1/validators",
    tag = "subnet",
    responses(
        (status = 200, description = "Validators, sorted by UID", body = ValidatorsBody),
        (status = 304, description = "Not modified since the client's `ETag`"),
        (status = 503, description = "`urn:mycelium:chain-unavailable`: the chain has not been read yet"),
    )
)]
pub(crate) fn validators(call: Call) -> Result<Response, Problem> {
    let app = &call.app;
    // Read the sequence number before the entries. If an entry changes in between, the next response has a new `ETag`.
    let sequence = app.subnet.registry.seq();
    let (block, entries) = app.subnet.registry.list(NodeKind::Validator);
    let block = block.ok_or_else(|| unread(app.subnet.chain.view().problem.as_ref()))?;
    let etag = format!("W/\"{block}-{sequence:x}\"");
    Ok(call.tagged(&etag, || json(&ValidatorsBody { block, validators: entries.iter().map(validator).collect() })))
}

fn validator(entry: &Entry) -> ValidatorBody {
    ValidatorBody {
        hotkey: entry.hotkey,
        uid: entry.uid,
        state: entry.state,
        reason: entry.reason,
        stake: entry.stake,
        validator_permit: entry.validator_permit,
        block: entry.block,
    }
}

/// Check whether a hotkey is a validator of the subnet with sufficient stake
///
/// The result comes from the last metagraph. If the metagraph is older than the Network allows, the sidecar reads the
/// chain first, but only for the pod and for requests that its hotkey has signed.
#[utoipa::path(
    get,
    path = "/v1/validators/{hotkey}/verify",
    tag = "subnet",
    params(("hotkey" = inline(Hotkey), Path, description = "SS58 address of the hotkey")),
    responses(
        (status = 200, description = "Result and its reason", body = VerifyBody),
        (status = 400, description = "`urn:mycelium:invalid-hotkey`: not a valid SS58 address"),
        (status = 503, description = "`urn:mycelium:chain-unavailable`: the metagraph is too old, and the chain cannot be read"),
    )
)]
pub(crate) async fn verify(hotkey: Segment<Hotkey>, call: Call) -> Result<VerifyBody, Problem> {
    let app = &call.app;
    let hotkey = hotkey.value("hotkey").map_err(Problem::InvalidHotkey)?;
    if call.principal.role < Role::Owner {
        let body =
            app.subnet.verifier.verify_held(&hotkey).ok_or_else(|| unread(app.subnet.chain.view().problem.as_ref()))?;
        app.subnet.metrics.verification(body.reason.name(), true);
        return Ok(body);
    }
    let answer = app.subnet.verifier.verify(&hotkey).await;
    match &answer {
        Ok(body) => app.subnet.metrics.verification(body.reason.name(), body.cached),
        Err(error) => app.subnet.metrics.verification(error.reason, false),
    }
    Ok(answer?)
}
