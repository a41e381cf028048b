//! Identifies a read, and derives its result from the result of another call. This module does no I/O.

use std::collections::{BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sidecar_util::BlockHash;

use crate::Json;
use crate::header::blake2;
use crate::methods::to_json;
use crate::upstream::Lane;

const GET_STORAGE: &str = "state_getStorage";
const QUERY_STORAGE: &str = "state_queryStorageAt";

/// Maximum number of keys in a call that the gateway batches or splits.
pub(super) const KEYS_MAX: usize = 256;

/// Maximum length of a storage key that can be batched, in hex characters. The chain's keys have up to about 300.
const KEY_CHARS_MAX: usize = 512;

/// Hash of a method and its parameters, excluding the block.
pub(super) type Id = [u8; 32];

/// Results at one block, by the ID of the read that each one answers.
pub(super) type Results = HashMap<Id, Json>;

/// What a result depends on, apart from the parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Scope {
    /// The best block at the time when the call is sent. Its hash is filled in as the last parameter.
    BestBlock,
    Block(BlockHash),
    /// The runtime, identified as in [`crate::blocks::Block::runtime`].
    Runtime(BlockHash),
    /// The current time. Identical calls in flight are merged, but the result is not cached.
    Now,
    /// The transaction pool, which changes with every submission. Such reads are never merged.
    Pool,
}

/// An item of the result of `state_queryStorageAt`.
#[derive(Serialize, Deserialize)]
pub(in crate::methods) struct ChangeSet {
    pub(in crate::methods) block: BlockHash,
    pub(in crate::methods) changes: Vec<(String, Option<String>)>,
}

#[derive(Debug, Clone)]
pub(super) struct Read {
    pub(super) method: &'static str,
    pub(super) params: Vec<Value>,
    pub(super) scope: Scope,
    pub(super) lane: Lane,
    pub(super) id: Id,
    /// The keys of a storage read, each with the ID that a read of that key alone would have. Empty for other reads,
    /// and if a subtensor node might reject a key or return it in a different form.
    pub(super) keys: Vec<(String, Id)>,
}

impl Read {
    /// Creates a read that has no block parameter.
    pub(super) fn new(method: &'static str, params: Vec<Value>, scope: Scope) -> Self {
        let lane = if scope == Scope::Pool { Lane::Urgent } else { Lane::Read };
        Self { method, id: id(method, &params), params, scope, lane, keys: Vec::new() }
    }

    /// Creates a read whose last parameter is a block hash.
    pub(super) fn at(method: &'static str, params: Vec<Value>, scope: Scope) -> Self {
        let (_, keyed) = params.split_last().expect("the block is a parameter");
        let keys = match (method, keyed) {
            (GET_STORAGE, [_]) => storage_keys(keyed),
            (QUERY_STORAGE, [Value::Array(keys)]) => storage_keys(keys),
            _ => Vec::new(),
        };
        Self { method, id: id(method, keyed), params, scope, lane: Lane::Read, keys }
    }

    /// Creates a single `state_queryStorageAt` call for all of `keys`.
    pub(super) fn of_keys(keys: &[String], block: BlockHash) -> Self {
        Self::at(QUERY_STORAGE, vec![json!(keys), json!(block)], Scope::Block(block))
    }

    /// Returns the key if this is a read of a single storage value.
    pub(super) fn single_key(&self) -> Option<&str> {
        self.keys.first().filter(|_| self.method == GET_STORAGE).map(|(key, _)| key.as_str())
    }

    /// Returns the scope that this read has if it is sent while `best` is the best block.
    pub(super) fn scope_at(&self, best: Option<BlockHash>) -> Scope {
        match (self.scope, best) {
            (Scope::BestBlock, Some(best)) => Scope::Block(best),
            (Scope::BestBlock, None) => Scope::Now,
            (scope, _) => scope,
        }
    }

    /// Returns the call to send while `best` is the best block.
    pub(super) fn bind(&self, best: Option<BlockHash>) -> Self {
        let mut call = Self { scope: self.scope_at(best), ..self.clone() };
        if let (Scope::BestBlock, Some(block)) = (self.scope, call.params.last_mut()) {
            *block = json!(best);
        }
        call
    }

    /// Returns whether `other` is a storage read whose keys are all included in this call.
    pub(super) fn has_keys_of(&self, other: &Self) -> bool {
        !other.keys.is_empty() && other.keys.iter().all(|key| self.keys.contains(key))
    }

    /// Splits the subtensor node's result into one value per key. A result that cannot be split is returned whole.
    pub(super) fn split(&self, result: Json) -> Results {
        self.values(&result).unwrap_or_else(|| [(self.id, result)].into())
    }

    fn values(&self, result: &Json) -> Option<Results> {
        if self.method != QUERY_STORAGE || self.keys.is_empty() {
            return None;
        }
        let [set]: [ChangeSet; 1] = serde_json::from_str(result.get()).ok()?;
        if self.scope != Scope::Block(set.block) {
            return None;
        }
        let values: HashMap<_, _> = set.changes.into_iter().collect();
        self.keys.iter().map(|(key, id)| Some((*id, to_json(values.get(key)?)))).collect()
    }

    /// Builds this read's result, if `get` provides either the whole result or the value of every key.
    pub(super) fn assemble(&self, scope: Scope, mut get: impl FnMut(&Id) -> Option<Json>) -> Option<Json> {
        if let Some(whole) = get(&self.id) {
            return Some(whole);
        }
        let Scope::Block(block) = scope else { return None };
        if self.method != QUERY_STORAGE || self.keys.is_empty() {
            return None;
        }
        let change = |(key, id): &(String, Id)| Some((key.clone(), serde_json::from_str(get(id)?.get()).ok()?));
        Some(to_json(&[ChangeSet { block, changes: self.keys.iter().map(change).collect::<Option<_>>()? }]))
    }
}

/// Returns the ID of a `state_getStorage` read of this storage key.
pub(super) fn id_of_key(key: &str) -> Id {
    id(GET_STORAGE, &[json!(key)])
}

fn id(method: &str, params: &[Value]) -> Id {
    blake2(to_json(&(method, params)).get().as_bytes())
}

/// Returns the keys with their IDs if they are all distinct and in a subtensor node's canonical form. Otherwise, or if
/// there are too many, returns an empty list.
fn storage_keys(keys: &[Value]) -> Vec<(String, Id)> {
    let is_canonical = |key: &&str| {
        let is_hex = |digits: &str| digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        (4..=KEY_CHARS_MAX).contains(&key.len())
            && key.len().is_multiple_of(2)
            && key.strip_prefix("0x").is_some_and(is_hex)
    };
    let canonical: Vec<&str> = keys.iter().take(KEYS_MAX).filter_map(Value::as_str).filter(is_canonical).collect();
    if BTreeSet::from_iter(&canonical).len() < keys.len() {
        return Vec::new();
    }
    canonical.into_iter().map(|key| (key.to_owned(), id_of_key(key))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: BlockHash = BlockHash([1; 32]);

    #[test]
    fn only_distinct_keys_in_the_form_of_a_node_are_batched() {
        let count = |keys: Value| Read::at(QUERY_STORAGE, vec![keys, Value::Null], Scope::BestBlock).keys.len();
        assert_eq!(count(json!(["0x0a", "0x0b"])), 2);
        let too_many: Vec<_> = (0..=KEYS_MAX).map(|number| format!("0x{number:04x}")).collect();
        for other in [json!("0x0a"), json!("0x0B"), json!("0b"), json!("0xb"), json!("0x"), json!("0xzz"), json!(1)] {
            assert_eq!(count(json!(["0x0a", other])), 0, "{other}");
        }
        assert_eq!(count(json!(too_many)), 0);
    }

    #[test]
    fn a_result_for_other_keys_or_another_block_has_no_values() {
        let call = Read::of_keys(&["0x0a".into(), "0x0b".into()], BLOCK);
        let value_of_b = |result: Value| call.split(to_json(&result)).get(&id_of_key("0x0b")).map(ToString::to_string);
        let changes = json!([["0x0a", "0x01"], ["0x0b", null]]);
        assert_eq!(value_of_b(json!([{"block": BLOCK, "changes": changes}])).as_deref(), Some("null"));
        assert_eq!(value_of_b(json!([{"block": BlockHash([2; 32]), "changes": changes}])), None);
        assert_eq!(value_of_b(json!([{"block": BLOCK, "changes": [["0x0a", "0x01"]]}])), None);
        assert_eq!(value_of_b(json!([])), None);
    }
}
