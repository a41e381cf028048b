//! Tests the list of keys with their verified authors.
#![expect(clippy::unwrap_used, reason = "clippy treats helpers of integration tests as production code")]

use sidecar_store::ReplicatedState;
use sidecar_store::keyspace::{self, KeyRange, Operation, Put, Transaction};
use sidecar_util::proof::KeyAuthor;

use crate::group::{MINER, OWN, Store, answer, hotkey, put};

fn pages(state: &ReplicatedState, prefix: &str) -> Vec<Vec<KeyAuthor>> {
    let (mut pages, mut next) = (Vec::new(), Some(String::new()));
    while let Some(start) = next {
        assert!(start.len() <= 2048, "the start must fit into a URL");
        let page = state.keyspace().authors(&KeyRange::prefix(prefix), &hex::decode(start).unwrap()).verify();
        pages.push(page.keys);
        next = page.next;
    }
    pages
}

#[test]
fn each_key_is_listed_once_however_long_the_keys_are() {
    let mut store = Store::new();
    let put = |key: String| Operation::Put(Put { key: key.into(), value: vec![1], ..Put::default() });
    for group in 0..4 {
        let success = (0..100).map(|key| put(format!("shared/{group}{}{key}", "x".repeat(6000)))).collect();
        store.run(OWN, keyspace::Command::Execute(Transaction { success, ..Transaction::default() })).unwrap();
    }
    let pages = pages(&store.state, "shared/");
    assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), [200, 200]);
    assert!(pages.concat().iter().all(|key| key.hotkey == Some(hotkey(OWN).to_string()) && key.size == 1));
}

#[test]
fn restored_value_has_an_author_only_if_it_was_signed() {
    let mut store = Store::new();
    store.run(OWN, put("shared/a", 1)).unwrap();
    store.run(MINER, put(&answer(MINER, "a"), 1)).unwrap();
    let authors =
        |store: &Store| pages(&store.state, "").concat().into_iter().map(|key| key.hotkey).collect::<Vec<_>>();
    let [miner, own] = [MINER, OWN].map(|seed| Some(hotkey(seed).to_string()));
    store.restore(true, &store.backup()).unwrap();
    for _ in 0..2 {
        assert_eq!(authors(&store), [miner.clone(), own.clone()]);
    }

    let mut unsigned = store.state.keyspace().clone();
    unsigned.apply(put("shared/a", 2)).unwrap();
    store.restore(true, &unsigned.snapshot().collect::<Vec<_>>()).unwrap();
    assert_eq!(authors(&store), [miner, None]);
}
