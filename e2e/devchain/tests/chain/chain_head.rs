//! The current JSON-RPC specification: `chainHead_v1_*`, `transaction_v1_*` and `transactionWatch_v1_*`.

use codec::{Decode, Encode};
use e2e_devchain::runtime::{Hash, Header, VERSION};
use jsonrpsee::core::ClientError;
use jsonrpsee::core::client::{ClientT, Subscription, SubscriptionClientT, SubscriptionKind};
use jsonrpsee::core::params::ArrayParams;
use jsonrpsee::rpc_params;
use jsonrpsee::types::SubscriptionId;
use jsonrpsee::ws_client::WsClient;
use serde_json::{Value, json};
use sp_runtime::traits::{BlakeTwo256, Hash as _, Header as _};

use crate::harness::{Chain, PATIENCE, free, genesis, id, pair, reach};

/// `:code` in hex.
const CODE: &str = "0x3a636f6465";

/// A `chainHead_v1_follow` subscription.
struct Follow<'a> {
    client: &'a WsClient,
    id: String,
    events: Subscription<Value>,
}

impl<'a> Follow<'a> {
    async fn try_new(client: &'a WsClient, with_runtime: bool) -> Result<Self, ClientError> {
        let params = rpc_params![with_runtime];
        let events = client.subscribe("chainHead_v1_follow", params, "chainHead_v1_unfollow").await?;
        let SubscriptionKind::Subscription(SubscriptionId::Str(id)) = events.kind() else { panic!("no text as id") };
        Ok(Self { client, id: id.to_string(), events })
    }

    async fn new(client: &'a WsClient, with_runtime: bool) -> Self {
        Self::try_new(client, with_runtime).await.unwrap()
    }

    async fn next(&mut self) -> Value {
        tokio::time::timeout(PATIENCE, self.events.next()).await.unwrap().unwrap().unwrap()
    }

    /// The next event of a kind. Skips other events.
    async fn next_of(&mut self, kind: &str) -> Value {
        loop {
            let event = self.next().await;
            if event["event"] == kind {
                return event;
            }
        }
    }

    /// The newest final block of the first event.
    async fn finalized(&mut self) -> Hash {
        let hashes = hashes(&self.next_of("initialized").await["finalizedBlockHashes"]);
        *hashes.last().unwrap()
    }

    async fn call(&self, method: &str, params: Value) -> Result<Value, ClientError> {
        let mut all = ArrayParams::new();
        all.insert(&self.id).unwrap();
        params.as_array().unwrap().iter().for_each(|param| all.insert(param).unwrap());
        self.client.request(&format!("chainHead_v1_{method}"), all).await
    }

    /// Error code of a call.
    async fn error(&self, method: &str, params: Value) -> i32 {
        match self.call(method, params).await {
            Err(ClientError::Call(error)) => error.code(),
            other => panic!("{method}: {other:?}"),
        }
    }

    /// Starts an operation and returns its events.
    async fn operation(&mut self, method: &str, params: Value) -> Vec<Value> {
        let started = self.call(method, params).await.unwrap();
        assert_eq!(started["result"], "started", "{started}");
        let operation = &started["operationId"];
        let mut events = Vec::new();
        loop {
            let event = self.next().await;
            if event["operationId"] != *operation {
                continue;
            }
            let kind = event["event"].as_str().unwrap().to_owned();
            events.push(event);
            match kind.as_str() {
                "operationStorageItems" => {}
                "operationWaitingForContinue" => {
                    assert_eq!(self.call("continue", json!([operation])).await.unwrap(), Value::Null);
                }
                _ => return events,
            }
        }
    }

    /// Items that a storage query finds.
    async fn storage(&mut self, at: Hash, key: &str, kind: &str) -> Vec<Value> {
        let events = self.operation("storage", json!([at, [{ "key": key, "type": kind }], null])).await;
        assert_eq!(events.last().unwrap()["event"], "operationStorageDone");
        events.iter().filter_map(|event| event["items"].as_array()).flatten().cloned().collect()
    }
}

fn hashes(list: &Value) -> Vec<Hash> {
    serde_json::from_value(list.clone()).unwrap()
}

fn bytes(hex_text: &Value) -> Vec<u8> {
    hex::decode(hex_text.as_str().unwrap().trim_start_matches("0x")).unwrap()
}

#[tokio::test]
async fn follower_sees_every_block_once_and_each_new_runtime() {
    let chain = Chain::start(&["--block-time", "100ms", "--finality-lag", "2", "--admin", "127.0.0.1:0"]);
    let client = chain.client().await;
    reach(&client, 5).await;
    let mut follow = Follow::new(&client, true).await;
    let first = follow.next().await;
    assert_eq!(first["event"], "initialized");
    assert_eq!(first["finalizedBlockRuntime"]["type"], "valid");
    let spec = &first["finalizedBlockRuntime"]["spec"];
    assert_eq!(
        (spec["specName"].as_str(), spec["specVersion"].as_u64()),
        (Some("node-subtensor"), Some(VERSION.spec_version.into()))
    );
    // The hash of the name `Core`.
    assert!(spec["apis"]["0xdf6acb689907609b"].is_u64(), "{spec}");
    let mut finalized = hashes(&first["finalizedBlockHashes"]);
    let start = *finalized.last().unwrap();

    let mut open = Vec::new();
    let mut new_blocks = 0;
    let mut upgraded = None;
    let mut target = None;
    while target.is_none_or(|target| finalized.last() != Some(&target)) {
        let event = follow.next().await;
        match event["event"].as_str().unwrap() {
            "newBlock" => {
                let block: Hash = serde_json::from_value(event["blockHash"].clone()).unwrap();
                let parent: Hash = serde_json::from_value(event["parentBlockHash"].clone()).unwrap();
                assert_eq!(Some(&parent), open.last().or(finalized.last()));
                open.push(block);
                if !event["newRuntime"].is_null() {
                    assert_eq!(event["newRuntime"]["spec"]["specVersion"], VERSION.spec_version + 1);
                    assert_eq!(upgraded.replace(block), None);
                    target = Some(block);
                }
                new_blocks += 1;
                if new_blocks == 6 {
                    assert_eq!(chain.admin("POST", "/upgrade", &Value::Null).0, 200);
                }
            }
            "bestBlockChanged" => assert_eq!(event["bestBlockHash"], json!(open.last())),
            "finalized" => {
                let new = hashes(&event["finalizedBlockHashes"]);
                assert_eq!(new, open.drain(..new.len()).collect::<Vec<_>>());
                assert_eq!(event["prunedBlockHashes"], json!([]));
                finalized.extend(new);
            }
            other => panic!("{other}"),
        }
    }
    // Clients keep metadata by the hash of the code.
    let old_code = follow.storage(start, CODE, "hash").await;
    let new_code = follow.storage(upgraded.unwrap(), CODE, "hash").await;
    assert_eq!((old_code.len(), new_code.len()), (1, 1));
    assert_ne!(old_code[0]["hash"], new_code[0]["hash"]);
}

#[tokio::test]
async fn reorg_prunes_the_replaced_blocks() {
    let args = ["--block-time", "3600s", "--finality-lag", "4", "--admin", "127.0.0.1:0"];
    let chain = Chain::start(&args);
    chain.admin("POST", "/blocks", &json!({ "blocks": 8 }));
    let client = chain.client().await;
    let mut follow = Follow::new(&client, false).await;
    let first = follow.next().await;
    assert_eq!(first.get("finalizedBlockRuntime"), None);
    let mut new = Vec::new();
    for _ in 0..4 {
        let event = follow.next().await;
        assert_eq!((event["event"].as_str(), event.get("newRuntime")), (Some("newBlock"), None));
        new.push(event["blockHash"].clone());
    }
    assert_eq!(follow.next().await, json!({ "event": "bestBlockChanged", "bestBlockHash": new[3] }));

    let (_, done) = chain.admin("POST", "/reorg", &json!({ "blocks": 2 }));
    assert_eq!(follow.next_of("bestBlockChanged").await["bestBlockHash"], done["best"]["hash"]);
    chain.admin("POST", "/blocks", &json!({ "blocks": 4 }));
    let mut pruned = Vec::new();
    while pruned.is_empty() {
        pruned = hashes(&follow.next_of("finalized").await["prunedBlockHashes"]);
    }
    assert_eq!(json!(pruned), json!([new[2], new[3]]));
    // Pruned blocks stay readable until they are unpinned.
    assert!(follow.call("header", json!([new[3]])).await.unwrap().is_string());

    // A revert of final blocks ends the subscription, and a new one works.
    let genesis = chain.admin("POST", "/snapshots", &Value::Null).1;
    chain.admin("POST", "/blocks", &json!({ "blocks": 20 }));
    chain.admin("POST", &format!("/snapshots/{}/revert", genesis["id"]), &Value::Null);
    follow.next_of("stop").await;
    assert_eq!(json!(Follow::new(&client, false).await.finalized().await), genesis["block"]["hash"]);
}

#[tokio::test]
async fn pinned_blocks_can_be_read_in_every_way() {
    let dir = tempfile::tempdir().unwrap();
    let path = genesis(dir.path(), 100);
    let mut file: Value = serde_json::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap();
    // More accounts than one event contains.
    let accounts = (0..1200).map(|number| json!({ "account": format!("//{number}"), "balance": "1" }));
    file["accounts"] = accounts.collect();
    std::fs::write(&path, file.to_string()).unwrap();
    let args =
        ["--block-time", "3600s", "--finality-lag", "0", "--admin", "127.0.0.1:0", "--genesis", path.to_str().unwrap()];
    let chain = Chain::start(&args);
    chain.admin("POST", "/blocks", &json!({ "blocks": 3 }));
    let client = chain.client().await;
    let mut follow = Follow::new(&client, true).await;
    let block = follow.finalized().await;
    // The node discards the state, but the subscription keeps it.
    chain.fault(&json!({ "kind": "prune", "keep": 1 }));
    let pairs: Vec<(String, String)> = client.request("state_getPairs", rpc_params!["0x", block]).await.unwrap();
    chain.admin("POST", "/blocks", &json!({ "blocks": 3 }));
    let discarded = client.request::<Value, _>("state_getPairs", rpc_params!["0x", block]).await.unwrap_err();
    assert!(discarded.to_string().contains("discarded"), "{discarded}");

    let header = Header::decode(&mut bytes(&follow.call("header", json!([block])).await.unwrap()).as_slice()).unwrap();
    assert_eq!((header.hash(), header.number), (block, 3));
    let body = follow.operation("body", json!([block])).await;
    let legacy: Value = client.request("chain_getBlock", rpc_params![block]).await.unwrap();
    assert_eq!(body[0]["value"], legacy["block"]["extrinsics"]);
    let called = follow.operation("call", json!([block, "Core_version", "0x"])).await;
    assert!(bytes(&called[0]["output"]).starts_with(&"node-subtensor".encode()));
    let failed = follow.operation("call", json!([block, "Core_unknown", "0x"])).await;
    assert_eq!(failed[0]["event"], "operationError");

    let values = follow.storage(block, "0x", "descendantsValues").await;
    let values: Vec<(String, String)> = values
        .iter()
        .map(|item| (item["key"].as_str().unwrap().to_owned(), item["value"].as_str().unwrap().to_owned()))
        .collect();
    assert_eq!(values, pairs);
    let found = follow.storage(block, CODE, "value").await;
    assert_eq!(found[0]["value"], json!(pairs.iter().find(|(key, _)| key == CODE).unwrap().1));
    let hash = follow.storage(block, CODE, "hash").await[0]["hash"].clone();
    assert_eq!(hash, json!(BlakeTwo256::hash(&bytes(&found[0]["value"]))));
    assert_eq!(follow.storage(block, CODE, "descendantsHashes").await, [json!({ "key": CODE, "hash": hash })]);
    let root = follow.storage(block, "0x", "closestDescendantMerkleValue").await;
    assert_eq!(root[0]["closestDescendantMerkleValue"], json!(header.state_root()));
    for kind in ["value", "hash", "closestDescendantMerkleValue", "descendantsValues"] {
        assert_eq!(follow.storage(block, "0x00ff", kind).await, Vec::<Value>::new(), "{kind}");
    }
}

#[tokio::test]
async fn misuse_gets_the_errors_of_the_specification() {
    let chain = Chain::start(&["--block-time", "3600s", "--finality-lag", "0", "--admin", "127.0.0.1:0"]);
    let (client, other) = (chain.client().await, chain.client().await);
    let mut follow = Follow::new(&client, false).await;
    let block = follow.finalized().await;
    let unknown = Hash::repeat_byte(7);

    for (method, params) in
        [("header", json!([unknown])), ("body", json!([unknown])), ("unpin", json!([[block, unknown]]))]
    {
        assert_eq!(follow.error(method, params).await, -32801, "{method}");
    }
    assert_eq!(follow.error("storage", json!([unknown, [], null])).await, -32801);
    assert_eq!(follow.error("call", json!([block, "Core_version", "0x"])).await, -32802);
    assert_eq!(follow.error("unpin", json!([[block, block]])).await, -32804);
    assert_eq!(follow.error("header", json!(["0x12"])).await, -32602);
    assert_eq!(follow.error("storage", json!([block, [{ "key": "0x", "type": "values" }], null])).await, -32602);

    // An error unpins nothing. The block can be unpinned once.
    assert!(follow.call("header", json!([block])).await.unwrap().is_string());
    assert_eq!(follow.call("unpin", json!([block])).await.unwrap(), Value::Null);
    assert_eq!(follow.error("unpin", json!([block])).await, -32801);
    assert_eq!(follow.error("header", json!([block])).await, -32801);

    // Another connection cannot use the subscription.
    let stolen = Follow { client: &other, id: follow.id.clone(), events: Follow::new(&other, false).await.events };
    let limit = json!({ "result": "limitReached" });
    for (method, params, want) in [
        ("header", json!([block]), Value::Null),
        ("unpin", json!([block]), Value::Null),
        ("continue", json!(["1"]), Value::Null),
        ("stopOperation", json!(["1"]), Value::Null),
        ("body", json!([block]), limit.clone()),
        ("call", json!([block, "Core_version", "0x"]), limit.clone()),
        ("storage", json!([block, [], null]), limit),
    ] {
        assert_eq!(stolen.call(method, params).await.unwrap(), want, "{method}");
    }
}

#[tokio::test]
async fn operations_and_subscriptions_of_a_connection_are_limited() {
    let dir = tempfile::tempdir().unwrap();
    let path = genesis(dir.path(), 100);
    let mut file: Value = serde_json::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap();
    file["accounts"] = (0..1200).map(|number| json!({ "account": format!("//{number}"), "balance": "1" })).collect();
    std::fs::write(&path, file.to_string()).unwrap();
    let chain = Chain::start(&["--block-time", "3600s", "--genesis", path.to_str().unwrap()]);
    let client = chain.client().await;
    let mut follow = Follow::new(&client, true).await;
    let block = follow.finalized().await;

    // Each item counts. The last ones are discarded.
    let item = json!({ "key": CODE, "type": "value" });
    let started = follow.call("storage", json!([block, vec![item; 20], null])).await.unwrap();
    assert_eq!((started["result"].as_str(), started["discardedItems"].as_u64()), (Some("started"), Some(4)));
    assert_eq!(follow.next_of("operationStorageItems").await["items"].as_array().unwrap().len(), 16);
    follow.next_of("operationStorageDone").await;

    // Operations that wait for the client keep their places until it stops or continues them.
    let everything = json!([block, [{ "key": "0x", "type": "descendantsValues" }], null]);
    let mut waiting = Vec::new();
    for _ in 0..16 {
        waiting.push(follow.call("storage", everything.clone()).await.unwrap()["operationId"].clone());
        follow.next_of("operationWaitingForContinue").await;
    }
    let limit = json!({ "result": "limitReached" });
    assert_eq!(follow.call("storage", everything.clone()).await.unwrap(), limit);
    assert_eq!(follow.call("body", json!([block])).await.unwrap(), limit);
    assert_eq!(follow.call("stopOperation", json!([waiting[0]])).await.unwrap(), Value::Null);
    follow.operation("body", json!([block])).await;
    assert_eq!(follow.call("continue", json!([waiting[1]])).await.unwrap(), Value::Null);
    follow.next_of("operationStorageItems").await;

    let mut others = Vec::new();
    for _ in 0..3 {
        others.push(Follow::new(&client, false).await);
    }
    let Err(ClientError::Call(refused)) = Follow::try_new(&client, false).await else { panic!("no limit") };
    assert_eq!(refused.code(), -32800);
    // The server registers a subscription after its response, and before its first event.
    let mut last = others.pop().unwrap();
    last.finalized().await;
    last.events.unsubscribe().await.unwrap();
    // The response can arrive before the place is free.
    let follow = async {
        loop {
            if let Ok(follow) = Follow::try_new(&client, false).await {
                return follow;
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, follow).await.unwrap().finalized().await;
    Follow::new(&chain.client().await, false).await.finalized().await;
}

#[tokio::test]
async fn client_that_never_unpins_is_stopped_and_can_start_again() {
    let chain = Chain::start(&["--block-time", "3600s", "--finality-lag", "0", "--admin", "127.0.0.1:0"]);
    let (careless, careful) = (chain.client().await, chain.client().await);
    let (mut leaking, mut tidy) = (Follow::new(&careless, true).await, Follow::new(&careful, true).await);
    let mut pinned = vec![tidy.finalized().await];
    leaking.finalized().await;
    let mut stopped = false;
    for _ in 0..3 {
        let best = chain.admin("POST", "/blocks", &json!({ "blocks": 250 })).1;
        let best: Hash = serde_json::from_value(best["hash"].clone()).unwrap();
        while pinned.last() != Some(&best) {
            pinned.extend(hashes(&tidy.next_of("finalized").await["finalizedBlockHashes"]));
        }
        tidy.call("unpin", json!([pinned[..pinned.len() - 1]])).await.unwrap();
        pinned = vec![best];
        while !stopped {
            let event = leaking.next().await;
            stopped = event["event"] == "stop";
            if event["event"] == "finalized" && hashes(&event["finalizedBlockHashes"]).contains(&best) {
                break;
            }
        }
    }
    assert!(stopped);
    assert_eq!(leaking.call("header", json!([pinned[0]])).await.unwrap(), Value::Null);
    assert_eq!(Follow::new(&careless, true).await.finalized().await, pinned[0]);
    assert!(tidy.call("header", json!([pinned[0]])).await.unwrap().is_string());
}

/// A signed transfer from Bob to Zoe, in hex.
async fn transfer(chain: &Chain, nonce: u32) -> String {
    let call =
        pallet_balances::Call::transfer_keep_alive { dest: sp_runtime::MultiAddress::Id(id("Zoe")), value: 1_000_000 };
    let signed = chain.connect().await.sign_with_nonce(call.into(), &pair("Bob"), nonce).await.unwrap();
    format!("0x{}", hex::encode(signed.encode()))
}

#[tokio::test]
async fn broadcast_extrinsic_is_submitted_again_after_a_temporary_error() {
    let chain = Chain::start(&["--block-time", "100ms", "--admin", "127.0.0.1:0"]);
    let client = chain.client().await;
    chain.fault(&json!({ "kind": "pool_error", "code": 1012, "times": 2 }));
    let extrinsic = transfer(&chain, 0).await;
    let operation: String = client.request("transaction_v1_broadcast", rpc_params![&extrinsic]).await.unwrap();
    let connection = chain.connect().await;
    let arrived = async {
        while free(&connection, "Zoe").await != 1_000_000 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, arrived).await.unwrap();
    client.request::<Value, _>("transaction_v1_stop", rpc_params![&operation]).await.unwrap();
    let again = client.request::<Value, _>("transaction_v1_stop", rpc_params![&operation]).await.unwrap_err();
    assert!(matches!(again, ClientError::Call(error) if error.code() == -32602));

    // Invalid extrinsics count as well, and each connection has its own limit.
    for _ in 0..16 {
        client.request::<String, _>("transaction_v1_broadcast", rpc_params!["0x00"]).await.unwrap();
    }
    assert_eq!(client.request::<Value, _>("transaction_v1_broadcast", rpc_params!["0x00"]).await.unwrap(), Value::Null);
    let answer = chain.call("transaction_v1_broadcast", &json!([transfer(&chain, 1).await]));
    assert!(answer["result"].is_string(), "{answer}");
}

#[tokio::test]
async fn watched_extrinsic_reports_its_place_in_the_block() {
    let chain = Chain::start(&["--block-time", "100ms"]);
    let client = chain.client().await;
    let watch = async |extrinsic: String| {
        let (method, stop) = ("transactionWatch_v1_submitAndWatch", "transactionWatch_v1_unwatch");
        let mut events = client.subscribe::<Value, _>(method, rpc_params![extrinsic], stop).await.unwrap();
        let mut seen = Vec::new();
        while let Some(event) = tokio::time::timeout(PATIENCE, events.next()).await.unwrap() {
            let event = event.unwrap();
            let last = !matches!(event["event"].as_str(), Some("validated" | "bestChainBlockIncluded"));
            seen.push(event);
            if last {
                break;
            }
        }
        seen
    };
    let extrinsic = transfer(&chain, 0).await;
    let seen = watch(extrinsic.clone()).await;
    let names: Vec<&str> = seen.iter().map(|event| event["event"].as_str().unwrap()).collect();
    assert_eq!(names, ["validated", "bestChainBlockIncluded", "finalized"]);
    assert_eq!((&seen[1]["block"], &seen[2]["block"]["index"]), (&seen[2]["block"], &json!(1)));

    assert_eq!(watch(extrinsic).await[0]["error"], "Transaction is temporarily banned");
    let stale = watch(transfer(&chain, 0).await).await;
    assert_eq!(stale[0]["event"], "invalid");
    assert!(stale[0]["error"].as_str().unwrap().contains("outdated"), "{stale:?}");
    assert_eq!(watch("0x00".into()).await[0]["event"], "invalid");
}
