//! Tests of the querier against a faulty chain. They cover all faults of the development chain, and failures that users
//! of this ecosystem reported. The names of these tests start with the project and the number of the issue.
//!
//! The querier always recovers without a restart.
#![expect(clippy::unwrap_used, clippy::panic, reason = "clippy treats test helpers as production code")]

mod chain;
mod earnings;
mod null;
mod reads;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chain::{Chain, NETUID, PATIENCE, genesis, large_genesis, next_block, poll, reason, synced, synced_after, until};
use serde_json::json;
use sidecar_metagraph::{At, ChainConfig, ChainError, Connect, EndpointState, FailureClass, Querier, SubxtConnect};

#[tokio::test]
async fn drop_a_dropped_socket_is_replaced() {
    let chain = Chain::on_demand(&genesis());
    let querier = Querier::spawn(chain.config());
    synced(&querier).await;
    for _ in 0..3 {
        chain.fault(&json!({"kind": "drop", "times": 1}));
        next_block(&chain, &querier).await;
    }
    assert_eq!(querier.view().endpoints[0].last_failure, Some(FailureClass::Unreachable));
    querier.shutdown().await;
}

/// A unit test of the querier checks the time of the detection, with a paused clock.
#[tokio::test]
async fn subnet_2_488_a_half_open_socket_is_detected_and_replaced() {
    let chain = Chain::fast();
    let querier = Querier::spawn(chain.config());
    for _ in 0..3 {
        synced(&querier).await;
        chain.fault(&json!({"kind": "half_open", "times": 1}));
        let view = reason(&querier, "NoNewBlock").await;
        assert!(view.metagraph.is_some(), "the last good metagraph stays");
        synced_after(&querier, &view).await;
    }
    querier.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_machine_does_not_look_like_a_lost_connection() {
    let chain = Chain::start(&large_genesis(1024), &["--block-time", "250ms"]);
    let querier = Querier::spawn(chain.config());
    let before = synced(&querier).await;
    // Two busy threads per processor compete with the chain and with four refreshes per second.
    let busy = Arc::new(std::sync::atomic::AtomicBool::new(true));
    let processors = std::thread::available_parallelism().unwrap().get();
    let threads: Vec<_> = (0..2 * processors)
        .map(|_| {
            let busy = busy.clone();
            std::thread::spawn(move || while busy.load(std::sync::atomic::Ordering::Relaxed) {})
        })
        .collect();
    let start = Instant::now();
    let mut problems = Vec::new();
    let mut watch = querier.watch();
    while start.elapsed() < Duration::from_secs(8) {
        if tokio::time::timeout(Duration::from_secs(1), watch.changed()).await.is_ok() {
            problems.extend(watch.borrow_and_update().problem.clone());
        }
    }
    busy.store(false, std::sync::atomic::Ordering::Relaxed);
    for thread in threads {
        thread.join().unwrap();
    }
    assert_eq!(problems, []);
    let view = synced_after(&querier, &before).await;
    assert_eq!(view.endpoints[0].last_failure, None, "{view:?}");
    querier.shutdown().await;
}

#[tokio::test]
async fn allways_724_callers_get_a_response_although_the_socket_is_half_open() {
    let chain = Chain::fast();
    let querier = Querier::spawn(chain.config());
    until(&querier, "past the first block", |view| view.is_synced() && view.block >= Some(1)).await;
    chain.fault(&json!({"kind": "half_open", "times": 1}));
    let handle = querier.handle();
    let calls = async { tokio::join!(handle.refresh(), handle.reads().hyperparameters(NETUID, At::Block(1))) };
    let (refresh, read) = tokio::time::timeout(PATIENCE, calls).await.unwrap();
    assert!(refresh.is_err() || refresh.is_ok_and(|view| view.is_synced()));
    read.unwrap();
    querier.shutdown().await;
}

#[tokio::test]
async fn swap_subnet_129_a_rate_limited_endpoint_gets_one_request_per_second() {
    let chain = Chain::on_demand(&genesis());
    let querier = Querier::spawn(chain.config());
    synced(&querier).await;
    let connection = querier.handle().reads().connection().await.unwrap();
    chain.fault(&json!({"kind": "rate_limit", "per_second": 1}));
    poll("rate limited", || {
        chain.blocks(1);
        querier.view().endpoints[0].state == EndpointState::RateLimited
    })
    .await;
    // A busy machine can move two calls into the same second. Without the limiter, there would be twenty.
    chain.fault(&json!({"kind": "rate_limit", "per_second": 3}));
    let (start, calls, struck) = (Instant::now(), connection.calls(), chain.struck("rate_limit"));
    let block = querier.view().block;
    poll("five more calls and a later block", || {
        chain.blocks(1);
        connection.calls() >= calls + 5 && querier.view().block > block
    })
    .await;
    assert!(start.elapsed() >= Duration::from_secs(3), "five calls in {:?}", start.elapsed());
    assert_eq!(chain.struck("rate_limit"), struck);
    synced(&querier).await;
    querier.shutdown().await;
}

#[tokio::test]
async fn finetuning_182_a_handshake_rejected_with_429_is_not_repeated_immediately() {
    let chain = Chain::fast();
    chain.fault(&json!({"kind": "rate_limit", "per_second": 0}));
    let start = Instant::now();
    let querier = Querier::spawn(chain.config());
    poll("rejected twice", || chain.struck("rate_limit") >= 2).await;
    // The chain sends `Retry-After: 1`.
    assert!(start.elapsed() >= Duration::from_secs(1), "two handshakes in {:?}", start.elapsed());
    chain.lift();
    synced(&querier).await;
    querier.shutdown().await;
}

#[tokio::test]
async fn slow_responses_block_neither_readers_nor_the_next_refresh() {
    let chain = Chain::on_demand(&genesis());
    let querier = Querier::spawn(chain.config());
    let before = synced(&querier).await;
    chain.fault(&json!({"kind": "slow", "delay_ms": 700, "methods": ["state_call"]}));
    chain.blocks(1);
    poll("a slow call", || chain.struck("slow") > 0).await;
    assert!(querier.view().metagraph.is_some());
    let after = synced_after(&querier, &before).await;
    assert!(after.refresh_time >= Some(Duration::from_millis(700)), "{after:?}");
    let view = next_block(&chain, &querier).await;
    assert!(view.endpoints[0].latency_ms.unwrap() > 100.0, "{:?}", view.endpoints);
    querier.shutdown().await;
}

#[tokio::test]
async fn ridges_507_a_call_without_a_response_ends_at_its_deadline() {
    let chain = Chain::fast();
    let source = SubxtConnect.connect(&chain.endpoint).await.unwrap();
    let head = source.finalized_head().await.unwrap();
    chain.fault(&json!({"kind": "slow", "delay_ms": 50_000, "methods": ["state_"]}));
    // The clock jumps to the next timer whenever the test waits.
    tokio::time::pause();
    let start = tokio::time::Instant::now();
    let error = source.metagraph(NETUID, head).await.unwrap_err();
    assert!(matches!(error, ChainError::Timeout { .. }), "{error}");
    assert!(start.elapsed() < Duration::from_secs(47), "{:?}", start.elapsed());
}

#[tokio::test]
async fn async_substrate_interface_367_a_connection_with_truncated_responses_is_replaced() {
    let chain = Chain::fast();
    let querier = Querier::spawn(chain.config());
    let before = synced(&querier).await;
    chain.fault(&json!({"kind": "truncate", "methods": ["state_call"], "times": 3}));
    poll("cut three times", || !chain.is_on("truncate")).await;
    synced_after(&querier, &before).await;
    querier.shutdown().await;
}

#[tokio::test]
async fn stall_a_stopped_chain_is_a_problem_until_it_continues() {
    let chain = Chain::fast();
    let querier = Querier::spawn(chain.config());
    synced(&querier).await;
    chain.fault(&json!({"kind": "stall"}));
    let view = reason(&querier, "NoNewBlock").await;
    assert!(view.metagraph.is_some());
    chain.lift();
    synced_after(&querier, &view).await;
    querier.shutdown().await;
}

#[tokio::test]
async fn finality_stall_the_view_stays_at_the_last_final_block() {
    let chain = Chain::fast();
    let querier = Querier::spawn(chain.config());
    synced(&querier).await;
    chain.fault(&json!({"kind": "finality_stall"}));
    let view = reason(&querier, "FinalityStalled").await;
    assert_eq!(
        (view.block, view.metagraph.as_ref().map(|metagraph| metagraph.block)),
        (view.finalized_block, view.block)
    );
    let far = view.finalized_block.map(|block| block + 4);
    assert_eq!(until(&querier, "far ahead of finality", |view| view.best_block > far).await.block, view.block);
    chain.lift();
    synced_after(&querier, &view).await;
    querier.shutdown().await;
}

#[tokio::test]
async fn reorg_reverted_blocks_are_never_published() {
    let chain = Chain::fast();
    chain.fault(&json!({"kind": "reorg", "blocks": 1, "every": 2, "at_block": 2}));
    let querier = Querier::spawn(chain.config());
    let mut watch = querier.watch();
    let mut published = BTreeMap::new();
    while published.len() < 8 || chain.struck("reorg") < 3 {
        tokio::time::timeout(PATIENCE, watch.changed()).await.unwrap().unwrap();
        if let Some(metagraph) = &watch.borrow_and_update().metagraph {
            let before = published.insert(metagraph.block, metagraph.block_hash);
            assert!(before.is_none_or(|before| before == metagraph.block_hash), "{} twice", metagraph.block);
        }
    }
    let reads = querier.handle();
    for (block, hash) in published {
        let read = reads.reads().balance([0; 32].into(), At::Block(block)).await.unwrap();
        assert_eq!(read.block_hash, hash, "block {block} has been replaced");
    }
    querier.shutdown().await;
}

#[tokio::test]
async fn swap_subnet_166_an_upgrade_needs_no_restart() {
    let chain = Chain::on_demand(&genesis());
    let querier = Querier::spawn(chain.config());
    let before = synced(&querier).await;
    let connection = querier.handle().reads().connection().await.unwrap();
    let mut watch = querier.watch();
    for upgrades in 1..=2 {
        chain.upgrade();
        chain.blocks(1);
        let version = before.spec_version.map(|version| version + upgrades);
        let seen = watch.wait_for(|view| {
            assert!(view.is_synced(), "{view:?}");
            view.spec_version == version
        });
        tokio::time::timeout(PATIENCE, seen).await.unwrap().unwrap();
    }
    next_block(&chain, &querier).await;
    let after = querier.handle().reads().connection().await.unwrap();
    assert_eq!(format!("{after:?}"), format!("{connection:?}"));
    assert!(after.calls() > connection.calls() - 1 && querier.view().endpoints[0].failures == 0);
    querier.shutdown().await;
}

#[tokio::test]
async fn data_universe_883_wrapped_netuids_are_decoded() {
    let plain = Chain::start(&genesis(), &["--block-time", "250ms", "--netuid-type", "u16"]);
    let newtype = Chain::start(&genesis(), &["--block-time", "250ms", "--netuid-type", "newtype"]);
    let mut neurons = Vec::new();
    for chain in [&plain, &newtype] {
        let querier = Querier::spawn(chain.config());
        let view = synced(&querier).await;
        neurons.push(view.metagraph.as_ref().unwrap().neurons.iter().map(|neuron| neuron.hotkey).collect::<Vec<_>>());
        let weights = querier.handle().reads().weights(NETUID, 0, At::Head).await.unwrap();
        assert_eq!(weights.value.rows.len(), 1);
        querier.shutdown().await;
    }
    assert_eq!(neurons[0], neurons[1]);
}

#[tokio::test]
async fn allways_198_concurrent_readers_share_one_connection() {
    let chain = Chain::on_demand(&genesis());
    let querier = Querier::spawn(chain.config());
    synced(&querier).await;
    let readers = (0..200).map(|reader: u32| {
        let handle = querier.handle();
        tokio::spawn(async move {
            if reader.is_multiple_of(2) {
                handle.refresh().await.map(drop).map_err(|problem| problem.to_string())
            } else {
                let read = handle.reads().hyperparameters(NETUID, At::Head).await;
                read.map(drop).map_err(|error| error.chain())
            }
        })
    });
    for answer in futures::future::join_all(readers).await {
        answer.unwrap().unwrap();
    }
    assert_eq!(sockets(&chain), 1);
    querier.shutdown().await;
}

/// Number of open sockets, without the socket of this request.
fn sockets(chain: &Chain) -> u64 {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a small count")]
    let open = chain.metric("substrate_rpc_sessions", "") as u64;
    open.saturating_sub(1)
}

#[tokio::test]
async fn bittensor_2585_connections_are_closed() {
    let chain = Chain::fast();
    let sockets_before = sockets(&chain);
    for _ in 0..10 {
        let querier = Querier::spawn(chain.config());
        synced(&querier).await;
        querier.shutdown().await;
        drop(SubxtConnect.connect(&chain.endpoint).await.unwrap());
    }
    poll("all sockets closed", || sockets(&chain) <= sockets_before).await;
}

#[tokio::test]
async fn ridges_280_closed_connections_free_their_memory() {
    let chain = Chain::on_demand(&genesis());
    let connect = async |times: usize| {
        for _ in 0..times {
            let source = SubxtConnect.connect(&chain.endpoint).await.unwrap();
            let head = source.finalized_head().await.unwrap();
            source.metagraph(NETUID, head).await.unwrap().unwrap();
        }
    };
    connect(10).await;
    let before = resident_bytes();
    connect(60).await;
    let grown = resident_bytes().saturating_sub(before);
    // Each connection has several megabytes of metadata. Parallel tests also use memory.
    assert!(grown < 100 << 20, "60 connections left {} MB behind", grown >> 20);
}

/// Memory of this process in bytes.
fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    statm.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * 4096
}

#[tokio::test]
async fn allways_198_a_refresh_of_1024_neurons_needs_two_calls() {
    let chain = Chain::on_demand(&large_genesis(1024));
    let querier = Querier::spawn(chain.config());
    let view = synced(&querier).await;
    assert_eq!(view.metagraph.as_ref().unwrap().neurons.len(), 1024);
    let connection = querier.handle().reads().connection().await.unwrap();
    next_block(&chain, &querier).await;
    let (calls, served) = (connection.calls(), chain.metric("substrate_rpc_calls_finished", "state_"));
    for _ in 0..10 {
        next_block(&chain, &querier).await;
    }
    let calls = connection.calls() - calls;
    let served = chain.metric("substrate_rpc_calls_finished", "state_") - served;
    assert!(calls <= 22, "{calls} calls for ten refreshes, as this side counts");
    assert!((0.0..=22.5).contains(&served), "{served} calls for ten refreshes, as the chain counts");
    querier.shutdown().await;
}

#[tokio::test]
async fn ridges_350_refreshes_do_not_leak_memory() {
    let chain = Chain::on_demand(&large_genesis(1024));
    let source = SubxtConnect.connect(&chain.endpoint).await.unwrap();
    let head = source.finalized_head().await.unwrap();
    let refresh = async |times: usize| {
        for _ in 0..times {
            assert_eq!(source.metagraph(NETUID, head).await.unwrap().unwrap().neurons.len(), 1024);
        }
    };
    refresh(20).await;
    let before = resident_bytes();
    refresh(200).await;
    let grown = resident_bytes().saturating_sub(before);
    // Each refresh reads 600 kB of JSON and creates neurons of the same size. Parallel tests also use memory.
    assert!(grown < 60 << 20, "200 refreshes left {} MB behind", grown >> 20);
}

#[tokio::test]
async fn an_endpoint_with_another_genesis_is_never_used() {
    let (chain, other) = (Chain::fast(), Chain::start(&large_genesis(32), &["--block-time", "250ms"]));
    assert_ne!(chain.genesis_hash, other.genesis_hash);
    let endpoints = [&other.endpoint, "ws://127.0.0.1:1", &chain.endpoint].map(Into::into).to_vec();
    let querier = Querier::spawn(ChainConfig { endpoints, ..chain.config() });
    let view = synced(&querier).await;
    assert_eq!(view.endpoint, Some(chain.endpoint.as_str().into()));
    let states: Vec<EndpointState> = view.endpoints.iter().map(|health| health.state).collect();
    assert_eq!(states, [EndpointState::WrongChain, EndpointState::Failing, EndpointState::InUse]);
    querier.shutdown().await;
}

#[tokio::test]
async fn readers_share_the_neurons() {
    let chain = Chain::fast();
    let querier = Querier::spawn(chain.config());
    synced(&querier).await;
    let (one, other) = (querier.view(), querier.view());
    let same = Arc::ptr_eq(one.metagraph.as_ref().unwrap(), other.metagraph.as_ref().unwrap());
    assert!(same || one.block != other.block, "neurons are shared, not copied for each reader");
    querier.shutdown().await;
}
