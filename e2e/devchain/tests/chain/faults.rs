//! Injected faults from the point of view of clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use codec::{Decode, Encode};
use e2e_devchain::client::sign;
use e2e_devchain::pallets::drand;
use e2e_devchain::pallets::subtensor::{self, NetUid};
use e2e_devchain::runtime::{Hash, Runtime};
use frame_metadata::{RuntimeMetadata, RuntimeMetadataPrefixed};
use futures::FutureExt as _;
use jsonrpsee::core::ClientError;
use jsonrpsee::core::client::{ClientT, Subscription, SubscriptionClientT};
use jsonrpsee::rpc_params;
use jsonrpsee::ws_client::{WsClient, WsClientBuilder};
use scale_info::PortableRegistry;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use sp_core::OpaqueMetadata;
use sp_runtime::generic::Era;
use sp_version::RuntimeVersion;

use crate::harness::{Chain, PATIENCE, http, id, number, number_of, pair, reach, send, succeeded};

const ADMIN: [&str; 2] = ["--admin", "127.0.0.1:0"];

fn start(args: &[&str]) -> Chain {
    Chain::start(&[&ADMIN, args].concat())
}

async fn system_chain(client: &WsClient) -> Result<String, ClientError> {
    client.request("system_chain", rpc_params![]).await
}

#[tokio::test]
async fn drop_fault_closes_open_and_new_sockets() {
    let chain = start(&["--block-time", "instant"]);
    let client = chain.client().await;
    system_chain(&client).await.unwrap();
    chain.fault(&json!({ "kind": "drop", "times": 1 }));
    tokio::time::timeout(PATIENCE, client.on_disconnect()).await.unwrap();

    chain.fault(&json!({ "kind": "drop", "after_replies": 2 }));
    let client = chain.client().await;
    system_chain(&client).await.unwrap();
    system_chain(&client).await.unwrap();
    assert!(system_chain(&client).await.is_err());
    chain.disable_fault("drop");
    system_chain(&chain.client().await).await.unwrap();
}

#[tokio::test]
async fn half_open_socket_stays_silent() {
    let chain = start(&["--block-time", "50ms"]);
    let client = chain.client().await;
    let mut heads: Subscription<Value> =
        client.subscribe("chain_subscribeNewHeads", rpc_params![], "chain_unsubscribeNewHeads").await.unwrap();
    heads.next().await.unwrap().unwrap();
    chain.fault(&json!({ "kind": "half_open", "times": 1 }));
    assert_eq!(chain.admin("GET", "/faults", &Value::Null).1, json!([]), "the fault ends after one socket");

    // Another socket works, and receives ten more blocks in the meantime.
    let other = chain.client().await;
    let at_fault = number(&other, "chain_getHead").await;
    tokio::select! {
        answer = system_chain(&client) => panic!("{answer:?}"),
        () = reach(&other, at_fault + 10) => {}
    }
    assert!(client.is_connected());
    // Notifications from before the fault may have arrived.
    while let Some(head) = heads.next().now_or_never() {
        let head: e2e_devchain::runtime::Header = serde_json::from_value(head.unwrap().unwrap()).unwrap();
        assert!(u64::from(head.number) <= at_fault, "{head:?}");
    }
}

#[tokio::test]
async fn rate_limited_clients_get_429() {
    let chain = start(&["--block-time", "instant"]);
    let client = chain.client().await;
    chain.fault(&json!({ "kind": "rate_limit", "per_second": 0 }));
    let request = r#"{"jsonrpc":"2.0","id":1,"method":"system_chain","params":[]}"#;
    let answer = http(&chain.address, "POST", "/", &[], request);
    assert_eq!(answer.status, 429);
    assert!(answer.head.to_lowercase().contains("retry-after: 1"), "{}", answer.head);
    let error = WsClientBuilder::default().build(chain.url()).await.unwrap_err().to_string();
    assert!(error.contains("429"), "{error}");
    let error = system_chain(&client).await.unwrap_err().to_string();
    assert!(error.contains("-32005"), "{error}");

    // One request per second is allowed.
    chain.fault(&json!({ "kind": "rate_limit", "per_second": 1 }));
    let started = Instant::now();
    for expected in [200, 429, 200] {
        while http(&chain.address, "POST", "/", &[], request).status != expected {
            assert!(started.elapsed() < PATIENCE, "no status {expected}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    // Monitoring is not limited.
    assert_eq!(http(&chain.address, "GET", "/metrics", &[], "").status, 200);
}

#[tokio::test]
async fn rate_limit_has_the_forms_of_real_endpoints() {
    let chain = start(&["--block-time", "instant"]);
    let client = chain.client().await;
    for (code, retry_after, data) in [
        (-32005, None, None),
        (-32005, Some(30), Some(r#"{"retry_after":30}"#)),
        (-32004, None, Some(r#"{"retry_after":1}"#)),
    ] {
        chain.fault(&json!({ "kind": "rate_limit", "per_second": 0, "code": code, "retry_after": retry_after }));
        let Err(ClientError::Call(error)) = system_chain(&client).await else { panic!("no refusal") };
        assert_eq!((error.code(), error.data().map(RawValue::get)), (code, data));
        let head = http(&chain.address, "POST", "/", &[], "{}").head.to_lowercase();
        assert!(head.contains(&format!("retry-after: {}", retry_after.unwrap_or(1))), "{head}");
    }

    // A node accepts connections, and counts each call of a batch.
    chain.fault(&json!({ "kind": "rate_limit", "per_second": 0, "burst": 2, "code": -32999 }));
    let client = chain.client().await;
    let call = |id: u8| json!({ "jsonrpc": "2.0", "id": id, "method": "system_chain" });
    assert!(chain.post(&json!([call(1), call(2)]).to_string()).contains("Bittensor"));
    assert!(system_chain(&client).await.unwrap_err().to_string().contains("-32999"));
    assert_eq!(chain.call("system_chain", &json!([]))["error"]["message"], "RPC rate limit exceeded");
}

#[test]
fn storage_limit_counts_keys() {
    let chain = start(&["--block-time", "instant", "--fault", "storage_limit:per_second=0,burst=3,retry_after=7"]);
    let error = |method: &str, params: Value| chain.call(method, &params)["error"].clone();
    let refusal =
        json!({ "code": -32004, "message": "Storage work rate limit exceeded", "data": { "retry_after": 7 } });
    assert_eq!(error("state_queryStorageAt", json!([["0x01", "0x02"]])), Value::Null);
    assert_eq!(error("state_getKeysPaged", json!(["0x", 2])), refusal);
    assert_eq!(error("state_getStorage", json!(["0x01"])), Value::Null);
    assert_eq!(error("state_getStorage", json!(["0x01"])), refusal);
    assert_eq!(error("chain_getHeader", json!([])), Value::Null);
}

#[tokio::test]
async fn slow_fault_affects_only_its_methods() {
    let chain = start(&["--block-time", "instant", "--fault", "slow:delay_ms=700,methods=state_,times=1"]);
    let client = chain.client().await;
    let call = async |method: &str| client.request::<Value, _>(method, rpc_params![]).await.unwrap();
    let is_enabled = || chain.admin("GET", "/faults", &Value::Null).1 != json!([]);
    call("chain_getHead").await;
    assert!(is_enabled(), "another method has used up the fault");
    let started = Instant::now();
    call("state_getRuntimeVersion").await;
    assert!(started.elapsed() >= Duration::from_millis(700));
    assert!(!is_enabled());
}

#[tokio::test]
async fn truncate_fault_cuts_responses() {
    let chain = start(&["--block-time", "instant"]);
    let client = chain.client().await;
    chain.fault(&json!({ "kind": "truncate", "methods": ["state_getMetadata"], "times": 2 }));
    let request = r#"{"jsonrpc":"2.0","id":1,"method":"state_getMetadata","params":[]}"#;
    let answer = http(&chain.address, "POST", "/", &[], request);
    let length =
        answer.head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let length: usize = length.unwrap();
    assert!((length / 3..length * 2 / 3).contains(&answer.body.len()), "{} of {length}", answer.body.len());

    assert!(client.request::<String, _>("state_getMetadata", rpc_params![]).await.is_err());
    tokio::time::timeout(PATIENCE, client.on_disconnect()).await.unwrap();
    let client = chain.client().await;
    let whole: String = client.request("state_getMetadata", rpc_params![]).await.unwrap();
    assert!(whole.starts_with("0x6d657461"));
}

#[tokio::test]
async fn pool_error_fault_ends_after_its_times() {
    let chain = start(&["--block-time", "instant"]);
    let connection = chain.connect().await;
    let transfer = || {
        let dest = sp_runtime::MultiAddress::Id(id("Bob"));
        pallet_balances::Call::transfer_keep_alive { dest, value: 1_000 }
    };
    for (fault, expected) in [
        (json!({ "kind": "pool_error", "code": 1010, "custom": 6 }), "1010 Invalid Transaction: \"Custom error: 6\""),
        (json!({ "kind": "pool_error", "code": 1010 }), "1010 Invalid Transaction: \"Transaction is outdated\""),
        (json!({ "kind": "pool_error", "code": 1012 }), "1012 Transaction is temporarily banned"),
        (json!({ "kind": "pool_error", "code": 1014 }), "1014 Priority is too low"),
    ] {
        let mut fault = fault;
        fault["times"] = json!(1);
        chain.fault(&fault);
        let error = send(&connection, transfer(), "Alice").await.unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
        assert!(succeeded(&send(&connection, transfer(), "Alice").await.unwrap()));
    }
}

#[tokio::test]
async fn beacon_follows_the_time_of_the_chain_unless_it_is_late() {
    let chain = start(&["--block-time", "3600s"]);
    let connection = chain.connect().await;
    let read = async |key: [u8; 32]| connection.storage::<u64>(&key, None).await.unwrap().unwrap();
    let rounds_behind_after_a_block = async || {
        chain.make_blocks(1);
        let now_ms = read(pallet_timestamp::Now::<Runtime>::hashed_key()).await;
        (now_ms - 1_692_803_367_000) / 3000 - read(drand::LastStoredRound::<Runtime>::hashed_key()).await
    };
    assert_eq!(rounds_behind_after_a_block().await, 0);
    chain.fault(&json!({ "kind": "late_beacon", "delay_ms": 30_000 }));
    assert_eq!(rounds_behind_after_a_block().await, 10);
    chain.fault(&json!({ "kind": "late_beacon" }));
    assert!(rounds_behind_after_a_block().await >= 10 + 600, "half an hour passes at least");
    chain.disable_fault("late_beacon");
    assert_eq!(rounds_behind_after_a_block().await, 0);

    let key = drand::BeaconConfig::<Runtime>::hashed_key();
    let config: drand::BeaconConfiguration = connection.storage(&key, None).await.unwrap().unwrap();
    assert_eq!(config.public_key.into_inner(), e2e_devchain::beacon::public_key());
}

#[tokio::test]
async fn stalled_chain_continues_after_the_fault() {
    let chain = start(&["--block-time", "50ms", "--fault", "stall:at_block=5"]);
    let client = chain.client().await;
    reach(&client, 5).await;
    // An extrinsic waits, and the head stays the same in the time of forty blocks.
    let connection = chain.connect().await;
    let remark = frame_system::Call::remark { remark: vec![1] };
    let waiting = send(&connection, remark, "Bob");
    tokio::pin!(waiting);
    assert!(tokio::time::timeout(Duration::from_secs(2), &mut waiting).await.is_err());
    assert_eq!(number(&client, "chain_getHead").await, 5);
    chain.disable_fault("stall");
    assert!(succeeded(&waiting.await.unwrap()));
    reach(&client, 8).await;
}

#[tokio::test]
async fn finality_can_stall_without_stopping_blocks() {
    let chain = start(&["--block-time", "50ms", "--finality-lag", "1", "--fault", "finality_stall:at_block=3"]);
    let client = chain.client().await;
    reach(&client, 12).await;
    assert_eq!(number(&client, "chain_getFinalizedHead").await, 3);
    chain.disable_fault("finality_stall");
    reach(&client, number(&client, "chain_getHead").await + 2).await;
    assert!(number(&client, "chain_getFinalizedHead").await >= 12);
}

#[tokio::test]
async fn pruned_state_gives_the_error_that_clients_match() {
    let chain = start(&["--block-time", "3600s"]);
    let client = chain.client().await;
    chain.make_blocks(6);
    let old: Hash = client.request("chain_getBlockHash", rpc_params![2]).await.unwrap();
    let read = async |at: Hash| client.request::<Value, _>("state_getStorage", rpc_params!["0x00", at]).await;
    read(old).await.unwrap();
    chain.fault(&json!({ "kind": "prune", "keep": 2 }));
    let error = read(old).await.unwrap_err().to_string();
    assert!(error.contains(&format!("State already discarded for {old:?}")), "{error}");
    let head: Hash = client.request("chain_getHead", rpc_params![]).await.unwrap();
    read(head).await.unwrap();
    // The block itself is still available.
    let block: Value = client.request("chain_getBlock", rpc_params![old]).await.unwrap();
    assert!(block["block"]["extrinsics"].is_array());
}

/// Types of the metadata at a block or at the best block, and the id of the type of events.
async fn types(client: &WsClient, at: Option<Hash>) -> (PortableRegistry, u32) {
    let data = format!("0x{}", hex::encode(15u32.encode()));
    let answer: String =
        client.request("state_call", rpc_params!["Metadata_metadata_at_version", data, at]).await.unwrap();
    let opaque = Option::<OpaqueMetadata>::decode(&mut hex::decode(&answer[2..]).unwrap().as_slice()).unwrap().unwrap();
    let prefixed = RuntimeMetadataPrefixed::decode(&mut opaque.as_slice()).unwrap();
    let RuntimeMetadata::V15(metadata) = prefixed.1 else { panic!("not version 15") };
    let system = metadata.pallets.iter().find(|pallet| pallet.name == "System").unwrap();
    let events = system.storage.as_ref().unwrap().entries.iter().find(|entry| entry.name == "Events").unwrap();
    let frame_metadata::v15::StorageEntryType::Plain(ty) = events.ty else { panic!("events are a map") };
    (metadata.types, ty.id)
}

/// Index of a variant.
fn variant(types: &PortableRegistry, path: &str, name: &str) -> u8 {
    let ty = types.types.iter().find(|ty| ty.ty.path.segments.join("::") == path).unwrap();
    let scale_info::TypeDef::Variant(def) = &ty.ty.type_def else { panic!("{path} is not an enum") };
    def.variants.iter().find(|variant| variant.name == name).unwrap().index
}

/// Events of a block as text, decoded with the metadata at another block.
async fn events(client: &WsClient, block: Hash, runtime: Hash) -> Result<String, scale_value::scale::DecodeError> {
    let key = format!("0x{}", hex::encode(frame_support::storage::storage_prefix(b"System", b"Events")));
    let value: String = client.request("state_getStorage", rpc_params![key, block]).await.unwrap();
    let bytes = hex::decode(&value[2..]).unwrap();
    let (types, ty) = types(client, Some(runtime)).await;
    let mut rest = bytes.as_slice();
    let events = scale_value::scale::decode_as_type(&mut rest, ty, &types)?;
    assert!(rest.is_empty(), "unexpected bytes after the events");
    Ok(events.to_string())
}

/// Submits a call that is signed for the current spec version. [`e2e_devchain::client::DevchainClient`] rejects unknown
/// runtimes.
async fn submit(chain: &Chain, client: &WsClient, call: subtensor::Call<Runtime>) -> Hash {
    let genesis: Hash = client.request("chain_getBlockHash", rpc_params![0]).await.unwrap();
    let version: RuntimeVersion = client.request("state_getRuntimeVersion", rpc_params![]).await.unwrap();
    let account = e2e_devchain::keys::address(&id("Bob"));
    let nonce = chain.call("system_accountNextIndex", &json!([account]))["result"].as_u64().unwrap();
    let nonce = u32::try_from(nonce).unwrap();
    let extrinsic = sign(call.into(), &pair("Bob"), Era::Immortal, nonce, &version, [genesis, genesis]);
    let hex = format!("0x{}", hex::encode(extrinsic.encode()));
    let mut updates: Subscription<Value> =
        client.subscribe("author_submitAndWatchExtrinsic", rpc_params![hex], "author_unwatchExtrinsic").await.unwrap();
    loop {
        let update = tokio::time::timeout(PATIENCE, updates.next()).await.unwrap().unwrap().unwrap();
        if let Some(block) = update.get("inBlock") {
            return serde_json::from_value(block.clone()).unwrap();
        }
    }
}

#[tokio::test]
async fn upgrade_shifts_indices_from_the_next_block() {
    let chain = start(&["--block-time", "instant"]);
    let client = chain.client().await;
    let mut versions: Subscription<Value> = client
        .subscribe("state_subscribeRuntimeVersion", rpc_params![], "state_unsubscribeRuntimeVersion")
        .await
        .unwrap();
    assert_eq!(versions.next().await.unwrap().unwrap()["specVersion"], 497);
    let register = |name: &str| subtensor::Call::burned_register { netuid: NetUid(1), hotkey: id(name) };
    let before = submit(&chain, &client, register("First")).await;
    assert!(events(&client, before, before).await.unwrap().contains("NeuronRegistered"));

    let (status, done) = chain.admin("POST", "/upgrade", &Value::Null);
    assert_eq!((status, &done["spec_version"]), (200, &json!(498)), "{done}");
    let upgrade: Hash = serde_json::from_value(done["block"]["hash"].clone()).unwrap();
    assert_eq!(versions.next().await.unwrap().unwrap()["specVersion"], 498);
    let version = |at: Hash| chain.call("state_getRuntimeVersion", &json!([at]))["result"]["specVersion"].clone();
    assert_eq!((version(before), version(upgrade)), (json!(497), json!(498)));

    // After the upgrade, the same events and errors have other indices.
    let ((old, _), (new, _)) = (types(&client, Some(before)).await, types(&client, Some(upgrade)).await);
    for (path, name) in [
        ("pallet_subtensor::pallet::Event", "NeuronRegistered"),
        ("pallet_subtensor::pallet::Error", "SettingWeightsTooFast"),
    ] {
        assert_eq!(variant(&new, path, name), variant(&old, path, name) + 1, "{name}");
    }
    // The block of the upgrade uses the previous runtime, the next block the new one.
    assert!(events(&client, upgrade, before).await.unwrap().contains("CodeUpdated"));
    let after = submit(&chain, &client, register("Second")).await;
    assert!(events(&client, after, upgrade).await.unwrap().contains("NeuronRegistered"));
    let misread = events(&client, after, before).await;
    assert!(misread.as_ref().map_or(true, |text| !text.contains("NeuronRegistered")), "{misread:?}");
    let failed = submit(&chain, &client, register("Second")).await;
    let text = events(&client, failed, failed).await.unwrap();
    let error = variant(&new, "pallet_subtensor::pallet::Error", "HotKeyAlreadyRegisteredInSubNet");
    assert!(text.contains("ExtrinsicFailed") && text.contains(&format!("error: ({error}, 0, 0, 0)")), "{text}");

    // The error for the old client contains the new version.
    let error = chain.connect_error().await;
    assert!(error.contains("498"), "{error}");
}

#[tokio::test]
async fn reorg_keeps_the_extrinsics_of_replaced_blocks() {
    let chain = start(&["--block-time", "3600s", "--finality-lag", "20"]);
    chain.make_blocks(2);
    let (client, connection) = (chain.client().await, chain.connect().await);
    let mut all_heads: Subscription<Value> =
        client.subscribe("chain_subscribeAllHeads", rpc_params![], "chain_unsubscribeAllHeads").await.unwrap();
    let transfer =
        pallet_balances::Call::transfer_keep_alive { dest: sp_runtime::MultiAddress::Id(id("Zoe")), value: 5_000_000 };
    let extrinsic = connection.sign(transfer.into(), &pair("Bob")).await.unwrap();
    let hex = format!("0x{}", hex::encode(extrinsic.encode()));
    let mut updates: Subscription<Value> =
        client.subscribe("author_submitAndWatchExtrinsic", rpc_params![&hex], "author_unwatchExtrinsic").await.unwrap();
    let mut next = async || tokio::time::timeout(PATIENCE, updates.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(next().await, "ready");
    chain.make_blocks(1);
    let first: Hash = serde_json::from_value(next().await["inBlock"].clone()).unwrap();
    let included_at = number_of(&client, first).await;

    let (status, done) = chain.admin("POST", "/reorg", &json!({ "blocks": 3 }));
    assert_eq!(status, 200, "{done}");
    let retracted = done["retracted"].as_array().unwrap();
    assert_eq!(retracted.len(), 3);
    assert!(retracted.iter().any(|block| block["hash"] == json!(first)), "{done}");
    assert_eq!(done["best"]["number"].as_u64().unwrap(), done["common"]["number"].as_u64().unwrap() + 4);

    // The watcher receives the end of the old block and the new block of the extrinsic.
    assert_eq!(next().await, json!({ "retracted": first }));
    assert_eq!(next().await, "ready");
    let second: Hash = serde_json::from_value(next().await["inBlock"].clone()).unwrap();
    assert_ne!(first, second);
    let block: Value = client.request("chain_getBlock", rpc_params![second]).await.unwrap();
    assert!(block["block"]["extrinsics"].as_array().unwrap().contains(&json!(hex)));
    // Numbers lead to the new fork. The old block is still available by its hash.
    let number = number_of(&client, second).await;
    assert_eq!(client.request::<Hash, _>("chain_getBlockHash", rpc_params![number]).await.unwrap(), second);
    assert_eq!(number_of(&client, first).await, included_at);
    // Subscribers of all heads receive each block of the fork, in order.
    let best: Hash = serde_json::from_value(done["best"]["hash"].clone()).unwrap();
    let common: Hash = serde_json::from_value(done["common"]["hash"].clone()).unwrap();
    let mut parent = None;
    let following = async {
        loop {
            let head = all_heads.next().await.unwrap().unwrap();
            let header: e2e_devchain::runtime::Header = serde_json::from_value(head).unwrap();
            if header.parent_hash == common && retracted[0]["hash"] != json!(header.hash()) {
                parent = Some(header.hash());
            } else if let Some(known) = parent {
                assert_eq!(header.parent_hash, known);
                parent = Some(header.hash());
            }
            if parent == Some(best) {
                return;
            }
        }
    };
    tokio::time::timeout(PATIENCE, following).await.unwrap();

    let (status, refused) = chain.admin("POST", "/reorg", &json!({ "blocks": 1000 }));
    assert_eq!(status, 409);
    assert!(refused["error"].as_str().unwrap().contains("not final yet"), "{refused}");
    // The chain continues, and the fork becomes final.
    chain.make_blocks(21);
    loop {
        let update = next().await;
        if let Some(block) = update.get("finalized") {
            assert_eq!(*block, json!(second));
            break;
        }
    }
}

#[tokio::test]
async fn repeated_reorgs_keep_the_chain_on_disk_consistent() {
    let dir = tempfile::tempdir().unwrap();
    let state = dir.path().join("state");
    let args = ["--block-time", "50ms", "--finality-lag", "4", "--state-dir", state.to_str().unwrap()];
    let chain = start(&[&args[..], &["--fault", "reorg:blocks=2,at_block=6,every=5"]].concat());
    let client = chain.client().await;
    reach(&client, 30).await;
    let finalized: Hash = client.request("chain_getFinalizedHead", rpc_params![]).await.unwrap();
    let final_number = number_of(&client, finalized).await;
    assert!(final_number > 11, "two reorgs must be final");
    let metrics = http(&chain.address, "GET", "/metrics", &[], "").body;
    assert!(metrics.contains(r#"devchain_faults_triggered{kind="reorg"}"#), "{metrics}");
    // From the final head to genesis, each block is the parent of the next one.
    let mut at = finalized;
    for number in (0..final_number).rev() {
        let header: Value = client.request("chain_getHeader", rpc_params![at]).await.unwrap();
        at = serde_json::from_value(header["parentHash"].clone()).unwrap();
        assert_eq!(client.request::<Hash, _>("chain_getBlockHash", rpc_params![number]).await.unwrap(), at);
    }
    drop(client);
    chain.kill();
    let chain = start(&args);
    let kept = chain.call("chain_getBlockHash", &json!([final_number]));
    assert_eq!(kept["result"], json!(finalized));
}

#[tokio::test]
async fn admin_endpoint_rejects_web_pages_and_invalid_requests() {
    let chain = Chain::start(&["--block-time", "instant"]);
    assert_eq!(chain.admin, None);
    assert_eq!(http(&chain.address, "GET", "/faults", &[], "").status, 405);
    drop(chain);

    let chain = start(&["--block-time", "instant"]);
    let address = chain.admin.clone().unwrap();
    assert_eq!(http(&address, "GET", "/faults", &["Origin: http://evil.example"], "").status, 403);
    let check = |method: &str, path: &str, body: &Value, status: u16, part: &str| {
        let (found, answer) = chain.admin(method, path, body);
        assert_eq!(found, status, "{method} {path} {body}: {answer}");
        assert!(answer["error"].as_str().unwrap_or_default().contains(part), "{answer}");
    };
    let rule = "invalid value 0 for `slow.delay_ms`: must be from 1 to 600000";
    check("PUT", "/faults", &json!({ "kind": "slow", "delay_ms": 0 }), 400, rule);
    check("PUT", "/faults", &json!({ "kind": "slow", "delay": 1 }), 400, "unknown field `delay`");
    check("PUT", "/faults", &json!({ "kind": "flood" }), 400, "unknown variant `flood`");
    check("PUT", "/faults", &Value::Null, 400, "body:");
    check("DELETE", "/faults/slow", &Value::Null, 404, "`slow` is not enabled");
    check("DELETE", "/faults/flood", &Value::Null, 404, "flood");
    check("POST", "/reorg", &json!({ "blocks": 1 }), 409, "--finality-lag");
    check("POST", "/blocks", &json!({ "blocks": 0 }), 400, "from 1 to 10000");
    check("POST", "/snapshots/7/revert", &Value::Null, 404, "snapshot 7 not found");
    check("GET", "/nothing", &Value::Null, 404, "path not found");
    check("PATCH", "/faults", &Value::Null, 405, "method not allowed");
    // The endpoint still works after these requests, after an empty connection, and after invalid HTTP.
    drop(TcpStream::connect(&address).unwrap());
    let mut stream = TcpStream::connect(&address).unwrap();
    stream.write_all(b"\x00\xff nonsense\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    assert_eq!(chain.admin("GET", "/faults", &Value::Null), (200, json!([])));
}

#[test]
fn flag_errors_contain_the_rule() {
    let check = |args: &[&str], part: &str| {
        let output = std::process::Command::new(env!("CARGO_BIN_EXE_mycelium-devchain"))
            .args(["--listen", "127.0.0.1:0"])
            .args(args)
            .output()
            .unwrap();
        assert!(!output.status.success());
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(error.contains(part), "{error}");
    };
    check(&["--admin", "0.0.0.0:9945"], "only loopback is allowed");
    check(&["--fault", "slow:delay_ms=0"], "invalid value 0 for `slow.delay_ms`: must be from 1 to 600000");
    check(&["--fault", "meteor"], "unknown variant `meteor`");
    check(&["--finality-lag", "300"], "--history 256");
}
