//! `GET /v1/nodes` and `/v1/nodes/{id}`: the neurons of the subnet with their state in the registry, filtered and
//! sorted.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::Deserialize;
use sidecar_util::http::{EntryState, NodeBody, NodeKind, NodesBody};
use sidecar_util::{Coldkey, Hotkey, Neuron, Score, Tao, Uid, ValueError};
use utoipa::{IntoParams, ToSchema};
use warp::reply::Response;

use super::parameters::{Query, Segment, parse};
use super::recent::{NodeListing, NodeState};
use super::{Call, Problem, held, json};

/// Maximum number of nodes in a response. The largest subnets have 2,500.
const LIMIT_MAX: usize = 4096;

/// Maximum number of hotkeys in one request: as many as fit within the URI length limit.
const HOTKEYS_MAX: usize = 128;

/// Maximum number of UIDs in one request.
const UIDS_MAX: usize = 512;

/// Sort key for a list of neurons.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Sort {
    /// UID.
    #[default]
    Uid,
    /// Total stake.
    Stake,
    /// Incentive.
    Incentive,
    /// Validator trust.
    Vtrust,
}

/// Parameters of `GET /v1/nodes`. A node must match all of them.
#[derive(Debug, Clone, Default, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "describes what `Selection` is read from, for OpenAPI")]
struct Parameters {
    /// Only neurons of this kind
    #[param(inline)]
    kind: Option<NodeKind>,
    /// Only neurons in this state
    #[param(inline)]
    state: Option<EntryState>,
    /// Minimum stake weight, in alpha
    #[param(inline)]
    min_stake: Option<Tao>,
    /// Maximum stake weight, in alpha
    #[param(inline)]
    max_stake: Option<Tao>,
    /// Only neurons with a validator permit (`true`) or without one (`false`)
    permit: Option<bool>,
    /// Minimum vtrust
    #[param(minimum = 0, maximum = 1)]
    min_vtrust: Option<f64>,
    /// Maximum vtrust
    #[param(minimum = 0, maximum = 1)]
    max_vtrust: Option<f64>,
    /// Minimum incentive
    #[param(minimum = 0, maximum = 1)]
    min_incentive: Option<f64>,
    /// Maximum incentive
    #[param(minimum = 0, maximum = 1)]
    max_incentive: Option<f64>,
    /// Only neurons whose weights are recent enough to count (`true`) or too old (`false`)
    active: Option<bool>,
    /// Only neurons whose axon accepted a connection at the last probe (`true`) or did not (`false`). Neurons that this
    /// sidecar has not probed match neither value
    reachable: Option<bool>,
    /// Only neurons of this coldkey
    #[param(inline)]
    coldkey: Option<Coldkey>,
    /// Only these hotkeys, separated by commas
    #[param(inline, style = Form, explode = false, min_items = 1, max_items = 128)]
    hotkey: Option<Vec<Hotkey>>,
    /// Only these UIDs, separated by commas
    #[param(inline, style = Form, explode = false, min_items = 1, max_items = 512)]
    uid: Option<Vec<Uid>>,
    /// Only neurons that set weights in the last N blocks
    #[param(minimum = 0, maximum = 2_147_483_647)]
    updated_within: Option<u64>,
    /// Sort key. Default: `uid`
    #[param(inline)]
    sort: Option<Sort>,
    /// Sort in descending order. Default: `false`
    desc: Option<bool>,
    /// Maximum number of neurons in the response
    #[param(minimum = 1, maximum = 4096, default = 4096)]
    limit: Option<u16>,
}

/// Checked parameters of `GET /v1/nodes`.
#[derive(Debug)]
struct Selection {
    filter: NodeFilter,
    sort: Sort,
    descending: bool,
    limit: usize,
}

#[derive(Debug, Default)]
struct NodeFilter {
    kind: Option<NodeKind>,
    state: Option<EntryState>,
    stake: Range<Tao>,
    permit: Option<bool>,
    trust: Range<Score>,
    incentive: Range<Score>,
    active: Option<bool>,
    reachable: Option<bool>,
    coldkey: Option<Coldkey>,
    hotkey: Option<BTreeSet<Hotkey>>,
    uid: Option<BTreeSet<Uid>>,
    updated_within: Option<u64>,
}

/// An inclusive range. A bound of `None` means no limit.
#[derive(Debug, Default)]
struct Range<T> {
    min: Option<T>,
    max: Option<T>,
}

impl<T: Copy + Ord> Range<T> {
    fn has(&self, value: T) -> bool {
        self.min.is_none_or(|min| min <= value) && self.max.is_none_or(|max| value <= max)
    }

    /// Records an error in `query` if the minimum is greater than the maximum.
    fn check(&self, name: &str, query: &mut Query) {
        if let (Some(min), Some(max)) = (self.min, self.max)
            && min > max
        {
            query.reject(&format!("min_{name}"), format!("is greater than max_{name}: swap the values"));
        }
    }
}

impl NodeFilter {
    fn has(&self, neuron: &Neuron, node: &NodeState, block: u64) -> bool {
        let same = |wanted: Option<bool>, found: bool| wanted.is_none_or(|wanted| wanted == found);
        self.kind.is_none_or(|kind| kind == node.kind)
            && self.state.is_none_or(|state| state == node.state)
            && self.stake.has(neuron.total_stake)
            && same(self.permit, neuron.validator_permit)
            && self.trust.has(neuron.vtrust)
            && self.incentive.has(neuron.incentive)
            && same(self.active, neuron.active)
            && self.reachable.is_none_or(|wanted| node.reachability.is_some_and(|found| found.answers == wanted))
            && self.coldkey.is_none_or(|coldkey| coldkey == neuron.coldkey)
            && self.hotkey.as_ref().is_none_or(|hotkeys| hotkeys.contains(&neuron.hotkey))
            && self.uid.as_ref().is_none_or(|uids| uids.contains(&neuron.uid))
            // For a neuron that has never set weights, `last_update` is 0 or its registration block.
            && self.updated_within.is_none_or(|blocks| block.saturating_sub(neuron.last_update) <= blocks)
    }
}

impl Selection {
    fn parse(mut query: Query) -> Result<Self, Problem> {
        let share = "is not a number from 0 to 1, such as 0.25";
        let amount = "is not an amount such as 1000 or 0.5";
        let score = |value: &str| parse_share(value).ok_or_else(|| share.to_owned());
        let tao = |value: &str| value.parse::<Tao>().map_err(|_| amount.to_owned());
        let flag = |value: &str| value.parse::<bool>().map_err(|_| "is neither true nor false".to_owned());
        let filter = NodeFilter {
            kind: query.word("kind", &[("validator", NodeKind::Validator), ("miner", NodeKind::Miner)]),
            state: query.word(
                "state",
                &[
                    ("discovered", EntryState::Discovered),
                    ("verified", EntryState::Verified),
                    ("active", EntryState::Active),
                    ("inactive", EntryState::Inactive),
                    ("below_stake", EntryState::BelowStake),
                ],
            ),
            stake: Range { min: query.one("min_stake", tao), max: query.one("max_stake", tao) },
            permit: query.one("permit", flag),
            trust: Range { min: query.one("min_vtrust", score), max: query.one("max_vtrust", score) },
            incentive: Range { min: query.one("min_incentive", score), max: query.one("max_incentive", score) },
            active: query.one("active", flag),
            reachable: query.one("reachable", flag),
            coldkey: query.one("coldkey", parse),
            hotkey: query.list("hotkey", HOTKEYS_MAX),
            uid: query.list("uid", UIDS_MAX),
            updated_within: query.one("updated_within", |value| {
                let blocks = value.parse::<i32>().ok().and_then(|blocks| u64::try_from(blocks).ok());
                blocks.ok_or_else(|| format!("is not a number of blocks from 0 to {}", i32::MAX))
            }),
        };
        let sorts =
            [("uid", Sort::Uid), ("stake", Sort::Stake), ("incentive", Sort::Incentive), ("vtrust", Sort::Vtrust)];
        let sort = query.word("sort", &sorts).unwrap_or_default();
        let descending = query.one("desc", flag).unwrap_or_default();
        let limit = query.one("limit", |value| {
            let limit = value.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
            limit.ok_or_else(|| format!("is not a number from 1 to {LIMIT_MAX}"))
        });
        filter.stake.check("stake", &mut query);
        filter.trust.check("vtrust", &mut query);
        filter.incentive.check("incentive", &mut query);
        query.finish()?;
        Ok(Self { filter, sort, descending, limit: limit.unwrap_or(LIMIT_MAX) })
    }

    fn compare(&self, one: &Neuron, other: &Neuron) -> Ordering {
        let order = match self.sort {
            Sort::Uid => one.uid.cmp(&other.uid),
            Sort::Stake => one.total_stake.cmp(&other.total_stake),
            Sort::Incentive => one.incentive.cmp(&other.incentive),
            Sort::Vtrust => one.vtrust.cmp(&other.vtrust),
        };
        let order = if self.descending { order.reverse() } else { order };
        // Ties are sorted by ascending UID, whatever the sort direction.
        order.then(one.uid.cmp(&other.uid))
    }
}

/// Parses a number from 0 to 1. Rejects `nan` and `inf`, which Rust accepts as floats.
fn parse_share(text: &str) -> Option<Score> {
    let share: f64 = text.parse().ok()?;
    let plain = text.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'.' | b'e' | b'E' | b'-' | b'+'));
    (plain && (0.0..=1.0).contains(&share)).then(|| Score::from_f64(share))
}

/// List the subnet's validators and miners
///
/// Each entry contains the neuron's on-chain data and its state in the registry.
#[utoipa::path(
    get,
    path = "/v1/nodes",
    tag = "subnet",
    params(Parameters),
    responses(
        (status = 200, description = "The matching validators and miners", body = NodesBody),
        (status = 304, description = "Not modified since the client's `ETag`"),
        (status = 400, description = "`urn:mycelium:invalid-parameter`: `errors` lists all invalid parameters"),
        (status = 503, description = "`urn:mycelium:chain-unavailable`: the chain has not been read yet"),
    )
)]
pub(crate) fn list(call: Call, query: Query) -> Result<Response, Problem> {
    let selection = Selection::parse(query)?;
    let listing = call.api.recent.listing(&call.app, &held(&call.app)?);
    Ok(call.tagged(&listing.etag(), || {
        let block = listing.metagraph.block;
        let mut nodes: Vec<_> =
            listing.nodes().filter(|(neuron, node)| selection.filter.has(neuron, node, block)).collect();
        nodes.sort_by(|(one, _), (other, _)| selection.compare(one, other));
        json(&NodesBody {
            block,
            block_hash: listing.metagraph.block_hash,
            total: nodes.len(),
            nodes: nodes.into_iter().take(selection.limit).map(NodeListing::body).collect(),
        })
    }))
}

/// Get a validator or miner
#[utoipa::path(
    get,
    path = "/v1/nodes/{id}",
    tag = "subnet",
    params(("id" = String, Path, description = "Hotkey or UID of the neuron")),
    responses(
        (status = 200, description = "The validator or miner", body = NodeBody),
        (status = 304, description = "Not modified since the client's `ETag`"),
        (status = 400, description = "`urn:mycelium:invalid-parameter`: neither a hotkey nor a UID"),
        (status = 404, description = "`urn:mycelium:unknown-node`: not registered on this subnet"),
        (status = 503, description = "`urn:mycelium:chain-unavailable`: the chain has not been read yet"),
    )
)]
pub(crate) fn one(id: Segment<NodeId>, call: Call) -> Result<Response, Problem> {
    let id = id.value("id")?;
    let listing = call.api.recent.listing(&call.app, &held(&call.app)?);
    let node = listing.nodes().find(|(neuron, _)| id.is(neuron)).ok_or_else(|| Problem::UnknownNode(id.to_string()))?;
    Ok(call.tagged(&listing.etag(), || json(&NodeListing::body(node))))
}

/// Identifies a validator or miner in a URL path, by UID or by hotkey.
pub(crate) enum NodeId {
    Uid(Uid),
    Hotkey(Hotkey),
}

impl NodeId {
    fn is(&self, neuron: &Neuron) -> bool {
        match self {
            Self::Uid(uid) => neuron.uid == *uid,
            Self::Hotkey(hotkey) => neuron.hotkey == *hotkey,
        }
    }
}

impl FromStr for NodeId {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text.bytes().all(|byte| byte.is_ascii_digit()) {
            return text.parse().map(Self::Uid);
        }
        let explain =
            |error: ValueError| ValueError { expected: format!("{}; give a hotkey or a UID", error.expected), ..error };
        text.parse().map(Self::Hotkey).map_err(explain)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uid(uid) => uid.fmt(f),
            Self::Hotkey(hotkey) => hotkey.fmt(f),
        }
    }
}
