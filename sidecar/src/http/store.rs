//! Routes that report permissions in the group's store, and the authors of its values.

use sidecar_store::ReplicatedState;
use sidecar_store::access::{Access, Use, next};
use sidecar_store::keyspace::{KeyRange, Usage};
use sidecar_util::access::Decision;
use sidecar_util::proof::{AuthorBody, AuthorsBody};
use sidecar_util::{Hotkey, ValueError};

use super::parameters::{Query, parse};
use super::{Call, Problem, unread};
use crate::chain::ingest;

/// Check whether a hotkey may use a key of the store, and why
///
/// The result comes from the roles and rules that the group has agreed on. If this sidecar has no store, the result is the one that
/// follows from the last metagraph, and `usage_known` is false.
#[utoipa::path(
    get,
    path = "/v1/store/access",
    tag = "subnet",
    params(
        ("action" = inline(String), Query, description = "What the hotkey wants to do: `read`, `write` or `delete`"),
        ("key" = inline(String), Query, description = "The key"),
        ("prefix" = inline(Option<bool>), Query, description = "Whether `key` stands for all keys that start with it. Default: false"),
        ("hotkey" = inline(Option<Hotkey>), Query, description = "SS58 address of the hotkey. Default: the hotkey of this sidecar"),
    ),
    responses(
        (status = 200, description = "Decision with role, rule and fix", body = Decision),
        (status = 400, description = "`urn:mycelium:invalid-parameter`: a parameter is missing or invalid"),
        (status = 503, description = "`urn:mycelium:chain-unavailable`: the chain has not been read yet"),
    )
)]
pub(crate) fn access(call: Call, mut query: Query) -> Result<Decision, Problem> {
    let app = &call.app;
    let action = query.word("action", &[("read", Access::Read), ("write", Access::Write), ("delete", Access::Delete)]);
    let key = query.one("key", |key| Ok(key.to_owned()));
    let is_prefix = query.word("prefix", &[("true", true), ("false", false)]).unwrap_or_default();
    let hotkey = query.one("hotkey", parse::<Hotkey>);
    query.finish()?;
    let action = action.ok_or_else(|| ValueError::new("action", "", "is missing: use read, write or delete"))?;
    let key = key.filter(|key| is_prefix || !key.is_empty());
    let key = key.ok_or_else(|| ValueError::new("key", "", "is missing: give the name of a key"))?;
    let range = if is_prefix { KeyRange::prefix(key) } else { KeyRange::new(key, []) };
    let caller = hotkey.unwrap_or(app.subnet.hotkey).to_string();
    let explain = |state: &ReplicatedState| {
        let Usage { keys, bytes } = state.keyspace().usage(&caller);
        Some(Decision { keys, bytes, usage_known: true, ..state.decision(&caller, action, &range)? })
    };
    let agreed = app.group.borrow().running().and_then(|group| group.replica().read_state(explain));
    if let Some(decision) = agreed {
        return Ok(decision);
    }
    let view = app.subnet.chain.view();
    let metagraph = view.roles().ok_or_else(|| unread(view.problem.as_ref()))?;
    let table = next(None, &ingest::access(Some(metagraph), &app.subnet.network.borrow())).unwrap_or_default();
    Ok(table.explain(&caller, action, &range))
}

/// Get the current value of a key, with a proof of who has written it
///
/// The proof can be checked without a sidecar and without the store. The hotkey of this sidecar needs permission to
/// read the key.
#[utoipa::path(
    get,
    path = "/v1/store/author",
    tag = "subnet",
    params(("key" = inline(String), Query, description = "The key")),
    responses(
        (status = 200, description = "Value and proof", body = AuthorBody),
        (status = 400, description = "`urn:mycelium:invalid-parameter`: `key` is missing"),
        (status = 403, description = "`urn:mycelium:key-denied`: the hotkey must not read the key"),
        (status = 404, description = "`urn:mycelium:unknown-key`: the store does not have the key"),
        (status = 503, description = "`urn:mycelium:no-group`: this sidecar is not part of a group"),
    )
)]
pub(crate) fn author(call: Call, mut query: Query) -> Result<AuthorBody, Problem> {
    let key = query.one("key", |key| Ok(key.to_owned())).filter(|key| !key.is_empty());
    query.finish()?;
    let key = key.ok_or_else(|| ValueError::new("key", "", "is missing: give the name of a key"))?;
    let group = call.app.group.borrow();
    let replica = group.running().ok_or(Problem::NoGroup)?.replica();
    replica.read_state(|state| {
        let (caller, uses) = (call.app.subnet.hotkey.to_string(), [Use::read(&*key)]);
        state.judge(&caller, &uses).map_err(|refused| Problem::KeyDenied(state.explain(&caller, refused)))?;
        state.keyspace().author(key.as_bytes()).ok_or(Problem::UnknownKey(key.clone()))
    })
}

/// List the keys with a prefix, and who has written their current values
///
/// The sidecar verifies the proof of each value. The hotkey of this sidecar needs permission to read the prefix. A page
/// has several thousand keys, and shows every change that was acknowledged before its request.
#[utoipa::path(
    get,
    path = "/v1/store/authors",
    tag = "subnet",
    params(
        ("prefix" = inline(Option<String>), Query, description = "What the keys start with. Default: all keys"),
        ("start" = inline(Option<String>), Query, description = "`next` of the previous page", pattern = "^([0-9a-f]{2})*$"),
    ),
    responses(
        (status = 200, description = "One page of keys", body = AuthorsBody),
        (status = 400, description = "`urn:mycelium:invalid-parameter`: a parameter is invalid"),
        (status = 403, description = "`urn:mycelium:key-denied`: the hotkey must not read the prefix"),
        (status = 503, description = "`urn:mycelium:no-group`: this sidecar has no current copy of its pod's store"),
    )
)]
pub(crate) async fn authors(call: Call, mut query: Query) -> Result<AuthorsBody, Problem> {
    let range = KeyRange::prefix(query.one("prefix", |prefix| Ok(prefix.to_owned())).unwrap_or_default());
    let start = query.one("start", |start| hex::decode(start).map_err(|_| "is not the `next` of a page".to_owned()));
    query.finish()?;
    let subnet = &call.app.subnet;
    // The pod's store is then not the one that this sidecar replicates.
    let is_remote = subnet.network.borrow().remote_store_of_validators().is_some();
    let group = call.app.group.borrow().running().filter(|_| !is_remote).cloned().ok_or(Problem::NoGroup)?;
    group.confirm_read().await.map_err(|_| Problem::NoGroup)?;
    let page = group.replica().read_state(|state| {
        let (caller, uses) = (subnet.hotkey.to_string(), [Use::Keys { access: Access::Read, range: range.clone() }]);
        state.judge(&caller, &uses).map_err(|refused| Problem::KeyDenied(state.explain(&caller, refused)))?;
        Ok::<_, Problem>(state.keyspace().authors(&range, &start.unwrap_or_default()))
    })?;
    tokio::task::spawn_blocking(|| page.verify()).await.map_err(|error| Problem::Internal(error.to_string()))
}
