//! Tests on-demand chain reads, at the last finalised block and at old blocks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use sidecar_metagraph::{
    At, ChainConfig, ChainConnection, ChainError, Connect as _, Querier, READ_DEADLINE, Reads, SubxtConnect,
};
use sidecar_util::chain::HyperparamValue;
use sidecar_util::{Alpha, Hotkey, Tao, Uid};
use subxt_signer::sr25519::dev;

use super::chain::{Chain, NETUID, PATIENCE, genesis, poll, synced, until};

fn account(pair: &subxt_signer::sr25519::Keypair) -> [u8; 32] {
    pair.public_key().0
}

#[tokio::test]
async fn all_reads_work_at_the_head_and_at_an_old_block() {
    let chain = Chain::fast();
    let querier = Querier::spawn(chain.config());
    until(&querier, "past the first block", |view| view.is_synced() && view.block >= Some(1)).await;
    let handle = querier.handle();
    let reads = handle.reads();
    let alice = account(&dev::alice());
    let ferdie = account(&dev::ferdie());
    for at in [At::Head, At::Block(1)] {
        let weights = reads.weights(NETUID, 0, at).await.unwrap();
        assert_eq!(weights.value.rows.len(), 1);
        let row = &weights.value.rows[0];
        assert_eq!((row.uid, row.targets.len()), (Uid(0), 2));
        assert!(row.targets.contains(&(Uid(2), 65535)), "{row:?}");
        assert_eq!(reads.weights_of(NETUID, 0, Uid(0), at).await.unwrap().value, *row);
        assert!(reads.weights_of(NETUID, 0, Uid(1), at).await.unwrap().value.targets.is_empty());
        assert!(reads.weights(NETUID, 1, at).await.unwrap().value.rows.is_empty(), "the other mechanism has none");
        let error = reads.weights(NETUID, 16, at).await.unwrap_err().to_string();
        assert!(error.contains("`16` is not a mechanism of netuid 1"), "{error}");

        let hyperparameters = reads.hyperparameters(NETUID, at).await.unwrap().value.unwrap();
        assert_eq!(hyperparameters.version, 3);
        assert_eq!(hyperparameters.values["tempo"], HyperparamValue::Integer(10));
        assert_eq!(hyperparameters.values["commit_reveal_weights_enabled"], HyperparamValue::Bool(false));
        assert!(matches!(hyperparameters.values["min_burn"], HyperparamValue::Tao(_)), "{hyperparameters:?}");
        assert_eq!(reads.hyperparameters(sidecar_util::NetUid(9), at).await.unwrap().value, None);

        let balance = reads.balance(ferdie.into(), at).await.unwrap().value;
        assert!(balance.free > Tao::ZERO, "{balance:?}");
        assert_eq!(reads.balance([9; 32].into(), at).await.unwrap().value.free, Tao::ZERO);

        let stake = reads.stake(alice.into(), ferdie.into(), NETUID, at).await.unwrap().value.unwrap();
        assert!(stake.is_registered && stake.stake >= "5000".parse::<Alpha>().unwrap(), "{stake:?}");

        let axon = reads.axon(NETUID, alice.into(), at).await.unwrap().value.unwrap();
        assert_eq!((axon.ip.to_string().as_str(), axon.port), ("10.0.0.1", 8091));
        assert_eq!(reads.axon(NETUID, ferdie.into(), at).await.unwrap().value, None);

        assert_eq!(reads.identity(ferdie.into(), at).await.unwrap().value, None);
        reads.subnet_identity(NETUID, at).await.unwrap();
        assert_eq!(reads.commitments(NETUID, at).await.unwrap().value, []);
        assert_eq!(reads.commitment(NETUID, alice.into(), at).await.unwrap().value, None);
        let metagraph = reads.metagraph(NETUID, at).await.unwrap().unwrap();
        assert_eq!(metagraph.neurons.len(), 3);
        reads.events(at).await.unwrap();
    }
    let first = reads.metagraph(NETUID, At::Block(1)).await.unwrap().unwrap();
    let by_hash = reads.metagraph(NETUID, At::Hash(first.block_hash)).await.unwrap().unwrap();
    assert_eq!((by_hash, first.block), (first.clone(), 1));
    let error = reads.metagraph(NETUID, At::Block(1_000_000)).await.unwrap_err();
    assert!(matches!(error, ChainError::NoBlock { .. }), "{error}");

    // An epoch computes bonds from weights.
    until(&querier, "past an epoch", |view| view.metagraph.as_ref().is_some_and(|one| one.last_step > 1)).await;
    reads.bonds(NETUID, 0, At::Head).await.unwrap();
    assert_eq!(reads.bonds_of(NETUID, 0, Uid(2), At::Head).await.unwrap().value.uid, Uid(2));
    querier.shutdown().await;
}

#[tokio::test]
async fn published_data_can_be_read() {
    use subxt::dynamic::{self, Value};
    let chain = Chain::fast();
    let client = subxt::OnlineClient::<subxt::PolkadotConfig>::from_url(&chain.endpoint).await.unwrap();
    let field = Value::unnamed_variant("Raw5", [Value::from_bytes(b"hello")]);
    let info = Value::named_composite([("fields", Value::unnamed_composite([field]))]);
    let commit = dynamic::tx("Commitments", "set_commitment", vec![Value::u128(1), info]);
    let identity = dynamic::tx(
        "SubtensorModule",
        "set_identity",
        ["Ferdie", "https://ferdie.example", "", "", "ferdie", "one of six", ""].map(Value::from_bytes).to_vec(),
    );
    for (call, signer) in [(commit, dev::alice()), (identity, dev::ferdie())] {
        let submitted = client.tx().await.unwrap().sign_and_submit_then_watch(&call, &signer, crate::immortal()).await;
        submitted.unwrap().wait_for_finalized_success().await.unwrap();
    }
    let querier = Querier::spawn(chain.config());
    let handle = querier.handle();
    let alice = account(&dev::alice());
    let commitments = handle.reads().commitments(NETUID, At::Head).await.unwrap().value;
    let one = handle.reads().commitment(NETUID, alice.into(), At::Head).await.unwrap().value;
    assert_eq!(commitments.iter().collect::<Vec<_>>(), one.iter().collect::<Vec<_>>());
    let text = serde_json::to_value(&one.unwrap().fields[0]).unwrap();
    assert_eq!(text, json!({"kind": "raw", "bytes": "0x68656c6c6f", "text": "hello"}));
    let identity = handle.reads().identity(account(&dev::ferdie()).into(), At::Head).await.unwrap().value.unwrap();
    assert_eq!((identity.name.as_str(), identity.description.as_str()), ("Ferdie", "one of six"));
    querier.shutdown().await;
}

#[tokio::test]
async fn metagraphed_9339_the_block_of_an_upgrade_is_decoded_with_its_parents_runtime() {
    // The transaction waits for the block with the upgrade.
    let chain = Chain::on_demand(&genesis());
    let querier = Querier::spawn(chain.config());
    let view = synced(&querier).await;
    let handle = querier.handle();
    let reads = handle.reads();
    let mut sender = chain
        .tx(&["serve-axon", "--netuid", "1", "--ip", "10.0.0.9", "--port", "9001", "--from", "//Bob"])
        .spawn()
        .unwrap();
    poll("a transaction in the pool", || chain.metric("substrate_ready_transactions_number", "") >= 1.0).await;
    let block = chain.upgrade();
    sender.wait().unwrap();
    // The new runtime has another index for this event, and uses the old index for another event.
    let events = reads.events(At::Block(block)).await.unwrap().value;
    let names: Vec<String> = events.iter().map(|event| format!("{}.{}", event.pallet, event.name)).collect();
    for wanted in ["System.CodeUpdated", "SubtensorModule.AxonServed"] {
        assert!(names.contains(&wanted.to_owned()), "{names:?}");
    }
    // Reads storage of that block, and makes a call at it.
    let axon = reads.axon(NETUID, account(&dev::bob()).into(), At::Block(block)).await.unwrap().value.unwrap();
    assert_eq!(axon.port, 9001);
    assert_eq!(reads.metagraph(NETUID, At::Block(block)).await.unwrap().unwrap().neurons.len(), 3);
    chain.blocks(1);
    let version = view.spec_version.map(|version| version + 1);
    until(&querier, "at the new runtime", |view| view.is_synced() && view.spec_version == version).await;
    querier.shutdown().await;
}

#[tokio::test]
async fn prune_deleted_state_is_read_from_an_archive() {
    let chain = Chain::fast();
    let archive = Chain::fast();
    assert_eq!(chain.genesis_hash, archive.genesis_hash, "both chains have the same genesis");
    let querier = Querier::spawn(chain.config());
    synced(&querier).await;
    chain.fault(&json!({"kind": "prune", "keep": 6}));
    until(&querier, "at block 12", |view| view.block >= Some(12)).await;
    let handle = querier.handle();
    let error = handle.reads().weights(NETUID, 0, At::Block(1)).await.unwrap_err();
    assert!(error.is_state_discarded(), "{error}");
    assert!(error.to_string().contains("configure an archive endpoint"), "{error}");

    let archives = ["ws://127.0.0.1:1", &archive.endpoint].map(Into::into).to_vec();
    querier.reconfigure(ChainConfig { archive_endpoints: archives, ..chain.config() });
    let weights = handle.reads().weights(NETUID, 0, At::Block(1)).await.unwrap();
    assert_eq!((weights.block, weights.value.rows.len()), (1, 1));
    // The head is still read from the first endpoint.
    synced(&querier).await;
    assert_eq!(handle.reads().connection().await.unwrap().endpoint().url(), chain.endpoint);

    // A node without the state of final blocks is reported, and can be used again later.
    chain.fault(&json!({"kind": "prune", "keep": 1}));
    let view = super::chain::reason(&querier, "RequestRefused").await;
    assert!(view.problem.as_ref().unwrap().to_string().contains("archive"), "{:?}", view.problem);
    chain.lift();
    synced(&querier).await;
    querier.shutdown().await;
}

#[tokio::test]
async fn prune_a_deleted_block_is_read_from_an_archive() {
    // The first node has only the first blocks, as if it had deleted the others.
    let (chain, archive) = (Chain::fast(), Chain::fast());
    chain.fault(&json!({"kind": "stall"}));
    let archives = vec![archive.endpoint.as_str().into()];
    let querier = Querier::spawn(ChainConfig { archive_endpoints: archives, ..chain.config() });
    until(&querier, "connected", |view| view.metagraph.is_some()).await;
    let (handle, start) = (querier.handle(), Instant::now());
    let block = loop {
        match handle.reads().metagraph(NETUID, At::Block(12)).await {
            Ok(metagraph) => break metagraph.unwrap().block,
            Err(error) => assert!(start.elapsed() < PATIENCE, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    };
    assert_eq!(block, 12);
    querier.shutdown().await;
}

#[tokio::test]
async fn nodes_of_an_old_block_are_decoded_with_the_runtime_of_that_block() {
    let chain = Chain::fast();
    let source = SubxtConnect.connect(&chain.endpoint).await.unwrap();
    let old = source.finalized_head().await.unwrap();
    let upgraded = chain.upgrade();
    let connection = source.connection().unwrap();
    while source.finalized_head().await.unwrap().number <= upgraded {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let now = source.finalized_head().await.unwrap();
    source.metagraph(NETUID, now).await.unwrap().unwrap();
    let new_version = source.spec_version();
    // A connection that has read the new blocks must query the runtime of the old one.
    let queries = || chain.metric("substrate_rpc_calls_finished", "state_getRuntimeVersion");
    let (before, calls) = (queries(), connection.calls());
    let metagraph = Reads::over(connection.clone()).metagraph(NETUID, At::Hash(old.hash)).await.unwrap().unwrap();
    assert_eq!(source.metagraph(NETUID, old).await.unwrap().unwrap(), metagraph);
    assert!(queries() >= before + 2.0 && connection.calls() > calls, "{before} {}", queries());
    assert_eq!(source.spec_version(), new_version, "the runtime of the newest blocks stays");
}

#[tokio::test]
async fn everything_on_the_chain_can_be_read_by_name() {
    let chain = Chain::fast();
    let connection = ChainConnection::open(&chain.endpoint.as_str().into(), Arc::default()).await.unwrap();
    let reads = Reads::over(connection);
    let [alice, ferdie] = [dev::alice(), dev::ferdie()].map(|pair| Hotkey::from(account(&pair)).to_string());
    for at in [At::Head, At::Best, At::Block(0)] {
        let uid = reads.storage(("SubtensorModule", "Uids"), &[json!(1), json!(alice)], at).await.unwrap();
        assert_eq!(uid.value, json!(0));
        let tempo = reads.storage(("SubtensorModule", "Tempo"), &[json!(1)], at).await.unwrap();
        assert_eq!(tempo.value, json!(10));
    }
    let none = reads.storage(("SubtensorModule", "Uids"), &[json!(1), json!(ferdie)], At::Head).await.unwrap();
    assert_eq!(none.value, json!(null));
    let keys = reads.storage_entries(("SubtensorModule", "Keys"), &[json!(1)], At::Head).await.unwrap().value;
    assert_eq!(keys.len(), 3);
    assert!(keys.contains(&(vec![json!(1), json!(0)], json!(alice))), "{keys:?}");
    let deposit = reads.constant(("Balances", "ExistentialDeposit"), At::Head).await.unwrap().value;
    assert!(deposit.as_u64().unwrap() > 0);
    let call = ("SubnetInfoRuntimeApi", "get_subnet_hyperparams");
    assert_eq!(reads.runtime_call(call, &[json!(1)], At::Head).await.unwrap().value["tempo"], json!(10));

    let transfer = json!({"dest": ferdie, "value": 1_000_000_000_u64});
    let transfer = reads.encode_call(("Balances", "transfer_keep_alive"), &transfer, At::Head).await.unwrap().value;
    // Pallet and call, the address with its kind, and the compact amount.
    assert_eq!((transfer.len(), transfer[2]), (2 + 33 + 4, 0));

    chain
        .tx(&["serve-axon", "--netuid", "1", "--ip", "10.0.0.9", "--port", "9001", "--from", "//Bob"])
        .status()
        .unwrap();
    let bob = Hotkey::from(account(&dev::bob()));
    let axon = reads.axon(NETUID, bob, At::Best).await.unwrap().value.unwrap();
    let extrinsics = reads.extrinsics(At::Block(axon.block)).await.unwrap().value;
    let serve = extrinsics.iter().find(|extrinsic| extrinsic.name == "serve_axon").unwrap();
    assert_eq!((serve.signer.as_deref(), &serve.arguments["port"]), (Some(bob.to_string().as_str()), &json!(9001)));
    let events = reads.events(At::Block(axon.block)).await.unwrap().value;
    let served = events.iter().find(|event| event.name == "AxonServed").unwrap();
    assert_eq!((served.extrinsic, &served.fields), (Some(serve.index), &json!([1, bob.to_string()])));

    for (result, part) in [
        (reads.storage(("SubtensorModule", "Nothing"), &[], At::Head).await, "has no SubtensorModule.Nothing"),
        (reads.storage(("SubtensorModule", "Tempo"), &[], At::Head).await, "keys: `0`"),
        (reads.storage(("SubtensorModule", "Tempo"), &[json!("x")], At::Head).await, "keys[0]: `\"x\"`"),
        (reads.runtime_call(call, &[], At::Head).await, "arguments: `0`"),
        (reads.constant(("Balances", "Nothing"), At::Head).await, "has no Balances.Nothing"),
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn a_read_continues_on_the_next_connection() {
    let chain = Chain::on_demand(&genesis());
    let querier = Querier::spawn(chain.config());
    synced(&querier).await;
    let handle = querier.handle();
    chain.fault(&json!({"kind": "slow", "delay_ms": 600_000, "methods": ["state_queryStorageAt"], "times": 1}));
    let reading = tokio::spawn(async move { handle.reads().balance([1; 32].into(), At::Head).await });
    poll("a waiting read", || !chain.is_on("slow")).await;
    chain.fault(&json!({"kind": "drop", "times": 1}));
    reading.await.unwrap().unwrap();
    querier.shutdown().await;
}

#[tokio::test]
async fn fiber_5_3_9_a_read_without_a_connection_returns_the_reason() {
    let config = ChainConfig::new(vec!["ws://127.0.0.1:1".into()], NETUID);
    let querier = Querier::spawn(config);
    let handle = querier.handle();
    // The read does not wait for its deadline.
    let read = tokio::time::timeout(READ_DEADLINE / 2, handle.reads().balance([1; 32].into(), At::Head));
    let error = read.await.unwrap().unwrap_err();
    assert!(matches!(error, ChainError::NotConnected { .. }), "{error}");
    assert!(error.to_string().contains("ws://127.0.0.1:1"), "{error}");
    querier.shutdown().await;
}
