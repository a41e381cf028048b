use std::collections::BTreeMap;

use sidecar_util::{Endpoint, Tao};

use super::follower::{BUSY_MAX, PROBE_INTERVAL};
use super::*;
use crate::endpoints::FailureClass;
use crate::fake::{FakeChain, Faults, neuron};

const NETUID: NetUid = NetUid(1);

fn neurons(stake: u64) -> Vec<sidecar_util::Neuron> {
    vec![neuron(0, [1; 32].into(), Tao::from_rao(stake))]
}

fn chain() -> FakeChain {
    FakeChain::new(NETUID, neurons(1))
}

fn config(endpoints: &[&str]) -> ChainConfig {
    ChainConfig::new(endpoints.iter().map(|endpoint| (*endpoint).into()).collect(), NETUID)
}

fn spawn(chain: &FakeChain) -> Querier {
    Querier::spawn_with(config(&["ws://a"]), Arc::new(chain.clone()))
}

/// Waits for a state of the view. Time is paused, so the limit of one hour passes immediately.
async fn until(querier: &Querier, what: &str, wanted: impl Fn(&ChainView) -> bool) -> Arc<ChainView> {
    let mut watch = querier.watch();
    let found = watch.wait_for(|view| wanted(view));
    let found = tokio::time::timeout(Duration::from_hours(1), found).await;
    found.unwrap_or_else(|_| panic!("never {what}: {:?}", querier.view())).unwrap().clone()
}

async fn synced(querier: &Querier) -> Arc<ChainView> {
    until(querier, "in sync", ChainView::is_synced).await
}

async fn problem(querier: &Querier, reason: &str) -> Arc<ChainView> {
    until(querier, reason, |view| view.problem.as_ref().is_some_and(|problem| problem.reason() == reason)).await
}

fn stake(view: &ChainView) -> u64 {
    view.metagraph.as_ref().unwrap().neurons[0].total_stake.rao
}

#[tokio::test(start_paused = true)]
async fn a_new_block_brings_a_new_metagraph() {
    let chain = chain();
    let querier = spawn(&chain);
    let view = synced(&querier).await;
    assert_eq!((view.block, stake(&view), view.endpoint.as_ref().map(Endpoint::url)), (Some(1), 1, Some("ws://a")));
    chain.set_neurons(Some(neurons(2)));
    chain.advance();
    let view = until(&querier, "at block 2", |view| view.block == Some(2)).await;
    assert_eq!(stake(&view), 2);
    querier.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn idle_querier_reads_few_blocks_except_after_a_use() {
    let chain = chain();
    let querier = spawn(&chain);
    querier.allow_idle();
    synced(&querier).await;
    let reads_in = async |blocks| {
        let before = chain.metagraph_calls();
        for _ in 0..blocks {
            chain.advance();
            tokio::time::sleep(Duration::from_secs(12)).await;
        }
        chain.metagraph_calls() - before
    };
    assert_eq!((reads_in(45).await, querier.view().block), (3, Some(44)));
    assert!(querier.view().is_idle && querier.view().is_synced());
    querier.handle().mark_used();
    assert_eq!((reads_in(10).await, querier.view().is_idle), (10, false));
    assert_eq!(reads_in(30).await, 2);
}

#[tokio::test(start_paused = true)]
async fn fast_blocks_are_read_at_most_once_per_interval() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    let before = chain.metagraph_calls();
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_millis(250)).await;
        chain.advance();
    }
    until(&querier, "at the last block", |view| view.block == Some(41)).await;
    let calls = chain.metagraph_calls() - before;
    assert!((9..=12).contains(&calls), "{calls} calls in 10 s");
}

#[tokio::test(start_paused = true)]
async fn the_metagraph_survives_an_outage_of_the_chain() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    chain.set_faults(Faults { refuse: true, ..Faults::default() });
    chain.drop_connections();
    let view = problem(&querier, "EndpointDown").await;
    assert_eq!(stake(&view), 1);
    assert!(view.problem.as_ref().unwrap().to_string().contains("ws://a"), "{:?}", view.problem);
    tokio::time::sleep(Duration::from_mins(1)).await;
    chain.set_faults(Faults::default());
    let down = Instant::now();
    synced(&querier).await;
    assert!(down.elapsed() <= crate::endpoints::BACKOFF.1, "{:?}", down.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_quick_reconnect_is_not_reported_as_a_problem() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    let mut watch = querier.watch();
    watch.mark_unchanged();
    chain.drop_connections();
    watch.changed().await.unwrap();
    assert!(watch.borrow().is_synced(), "{:?}", watch.borrow());
    assert_eq!(chain.connections(), 2);
}

#[tokio::test(start_paused = true)]
async fn slow_refreshes_become_rare_until_the_endpoint_is_fast_again() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    let refreshes_in_50_blocks = async |metagraph_delay| {
        chain.set_faults(Faults { metagraph_delay, ..Faults::default() });
        let before = chain.metagraph_calls();
        for _ in 0..50 {
            chain.advance();
            tokio::time::sleep(Duration::from_secs(12)).await;
        }
        assert!(querier.view().is_synced());
        chain.metagraph_calls() - before
    };
    // 10 seconds for each refresh, and 96 seconds of rest.
    assert_eq!(refreshes_in_50_blocks(Duration::from_secs(10)).await, 6);
    assert!(refreshes_in_50_blocks(Duration::from_secs(1)).await >= 45);
}

#[tokio::test(start_paused = true)]
async fn a_half_open_socket_is_detected_after_three_block_times() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    let start = Instant::now();
    chain.set_faults(Faults { hang: true, ..Faults::default() });
    let view = problem(&querier, "NoNewBlock").await;
    assert_eq!(start.elapsed().as_secs(), 36);
    assert_eq!(stake(&view), 1);
    problem(&querier, "EndpointDown").await;
    chain.set_faults(Faults::default());
    chain.advance();
    synced(&querier).await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_chain_stays_a_problem_across_reconnects() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    problem(&querier, "NoNewBlock").await;
    let mut watch = querier.watch();
    let connections = chain.connections();
    let recovered = watch.wait_for(|view| view.is_synced());
    assert!(tokio::time::timeout(Duration::from_mins(10), recovered).await.is_err());
    assert!(chain.connections() > connections);
    chain.advance();
    synced(&querier).await;
}

#[tokio::test(start_paused = true)]
async fn a_chain_with_blocks_on_demand_is_never_stale() {
    let chain = chain().with_block_time(None);
    let querier = spawn(&chain);
    synced(&querier).await;
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert!(querier.view().is_synced(), "{:?}", querier.view());
    assert_eq!(chain.connections(), 1);
}

#[tokio::test(start_paused = true)]
async fn failover_to_another_endpoint_reports_no_problem() {
    let (first, second) = (chain(), chain());
    second.set_neurons(Some(neurons(2)));
    let network = BTreeMap::from([("ws://a".to_owned(), first.clone()), ("ws://b".to_owned(), second)]);
    let querier = Querier::spawn_with(config(&["ws://a", "ws://b"]), Arc::new(network));
    synced(&querier).await;
    let mut watch = querier.watch();
    watch.mark_unchanged();
    first.set_faults(Faults { refuse: true, ..Faults::default() });
    first.drop_connections();
    watch.changed().await.unwrap();
    let view = watch.borrow().clone();
    assert!(view.is_synced(), "{view:?}");
    assert_eq!((view.endpoint.as_ref().map(Endpoint::url), stake(&view)), (Some("ws://b"), 2));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_genesis_is_reported_even_if_another_endpoint_is_down() {
    let expected = BlockHash([1; 32]);
    let network = BTreeMap::from([("ws://a".to_owned(), chain())]);
    let config = ChainConfig { genesis_hash: Some(expected), ..config(&["ws://a", "ws://b"]) };
    let querier = Querier::spawn_with(config, Arc::new(network));
    let view = problem(&querier, "GenesisMismatch").await;
    assert_eq!(view.metagraph, None);
    let text = view.problem.as_ref().unwrap().to_string();
    assert!(text.contains(&expected.to_string()) && text.contains("ws://a"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_missing_subnet_is_a_problem_until_it_is_registered() {
    let chain = chain();
    chain.set_neurons(None);
    let querier = spawn(&chain);
    let view = problem(&querier, "SubnetMissing").await;
    assert_eq!((view.block, view.metagraph.as_ref()), (Some(1), None));
    chain.set_neurons(Some(neurons(1)));
    chain.advance();
    synced(&querier).await;
    assert_eq!(chain.connections(), 1);
}

#[tokio::test(start_paused = true)]
async fn undecodable_responses_are_reported() {
    let chain = chain();
    chain.set_faults(Faults { undecodable: true, ..Faults::default() });
    let querier = spawn(&chain);
    let view = problem(&querier, "DecodeFailed").await;
    assert!(view.problem.as_ref().unwrap().to_string().contains("hotkeys"), "{:?}", view.problem);
}

#[tokio::test(start_paused = true)]
async fn two_failed_refreshes_keep_the_connection() {
    let chain = chain();
    chain.set_faults(Faults { fail_calls: 2, ..Faults::default() });
    let querier = spawn(&chain);
    synced(&querier).await;
    assert_eq!((chain.connections(), chain.metagraph_calls()), (1, 3));
}

#[tokio::test(start_paused = true)]
async fn a_chain_can_restart_from_genesis() {
    let chain = chain();
    chain.set_block(500);
    let querier = spawn(&chain);
    synced(&querier).await;
    chain.set_block(3);
    until(&querier, "at block 3", |view| view.block == Some(3) && view.is_synced()).await;
}

#[tokio::test(start_paused = true)]
async fn new_endpoints_keep_the_metagraph_and_a_new_subnet_removes_it() {
    let network = BTreeMap::from([("ws://a".to_owned(), chain()), ("ws://b".to_owned(), chain())]);
    let querier = Querier::spawn_with(config(&["ws://a"]), Arc::new(network));
    synced(&querier).await;
    querier.reconfigure(config(&["ws://b"]));
    until(&querier, "at the other endpoint", |view| view.endpoint.as_ref().map(Endpoint::url) == Some("ws://b")).await;
    querier.reconfigure(ChainConfig { netuid: NetUid(9), ..config(&["ws://b"]) });
    let view = problem(&querier, "SubnetMissing").await;
    assert_eq!(view.metagraph, None);
}

#[tokio::test(start_paused = true)]
async fn missing_endpoints_are_reported_until_some_are_configured() {
    let chain = chain();
    let querier = Querier::spawn_with(config(&[]), Arc::new(chain));
    problem(&querier, "NoEndpoint").await;
    assert_eq!(querier.handle().refresh().await.unwrap_err(), ChainProblem::NoEndpoint);
    querier.reconfigure(config(&["ws://a"]));
    synced(&querier).await;
}

#[tokio::test(start_paused = true)]
async fn parallel_callers_share_one_query() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    chain.advance();
    let before = chain.metagraph_calls();
    let handle = querier.handle();
    let answers = futures::future::join_all((0..20).map(|_| handle.refresh())).await;
    assert!(answers.iter().all(|answer| answer.as_ref().unwrap().block == Some(2)));
    assert_eq!(chain.metagraph_calls() - before, 1);
    handle.refresh().await.unwrap();
    assert_eq!(chain.metagraph_calls() - before, 1, "the view was at the newest block already");
}

#[tokio::test(start_paused = true)]
async fn the_api_key_of_an_endpoint_is_in_no_problem() {
    let chain = chain();
    chain.set_faults(Faults { refuse: true, ..Faults::default() });
    let querier = Querier::spawn_with(config(&["wss://host/v2/marker-key"]), Arc::new(chain.clone()));
    let view = problem(&querier, "EndpointDown").await;
    assert!(view.problem.as_ref().unwrap().to_string().contains("`wss://host`"), "{view:?}");
    assert!(!format!("{view:?} {}", view.problem.as_ref().unwrap()).contains("marker"), "{view:?}");
}

#[tokio::test(start_paused = true)]
async fn refresh_returns_the_problem_of_an_unavailable_chain() {
    let chain = chain();
    chain.set_faults(Faults { refuse: true, ..Faults::default() });
    let querier = spawn(&chain);
    problem(&querier, "EndpointDown").await;
    assert_eq!(querier.handle().refresh().await.unwrap_err().reason(), "EndpointDown");
}

#[tokio::test(start_paused = true)]
async fn stopped_finality_differs_from_a_stopped_chain() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    chain.set_faults(Faults { finality_stall: true, ..Faults::default() });
    chain.set_neurons(Some(neurons(2)));
    let start = Instant::now();
    let blocks = async {
        loop {
            tokio::time::sleep(Duration::from_secs(12)).await;
            chain.advance();
        }
    };
    let view = tokio::select! {
        view = problem(&querier, "FinalityStalled") => view,
        () = blocks => unreachable!("new blocks never stop"),
    };
    assert_eq!(start.elapsed().as_secs(), 132, "ten block times after the first block that is not final");
    assert_eq!((view.block, view.finalized_block, stake(&view)), (Some(1), Some(1), 1), "the last final block stays");
    assert!(view.best_block >= Some(11), "{view:?}");
    assert!(view.problem.as_ref().unwrap().to_string().contains("after block 1"), "{:?}", view.problem);
    chain.set_faults(Faults::default());
    chain.finalize();
    let view = synced(&querier).await;
    assert_eq!((view.block, stake(&view)), (Some(12), 2));
    assert_eq!(chain.connections(), 1, "a single endpoint is kept");
}

#[tokio::test(start_paused = true)]
async fn reverted_blocks_are_never_published() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    let mut watch = querier.watch();
    watch.mark_unchanged();
    chain.set_faults(Faults { finality_stall: true, ..Faults::default() });
    chain.advance();
    tokio::time::sleep(Duration::from_secs(2)).await;
    let other = chain.reorganise();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!watch.has_changed().unwrap(), "{:?}", watch.borrow());
    chain.finalize();
    watch.changed().await.unwrap();
    assert_eq!(watch.borrow().metagraph.as_ref().unwrap().block_hash, other.hash);
}

#[tokio::test(start_paused = true)]
async fn new_blocks_update_the_view_without_a_notification() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    chain.set_faults(Faults { finality_stall: true, ..Faults::default() });
    let mut watch = querier.watch();
    watch.mark_unchanged();
    chain.advance();
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(!watch.has_changed().unwrap());
    assert_eq!((querier.view().best_block, querier.view().finalized_block), (Some(2), Some(1)));
}

#[tokio::test(start_paused = true)]
async fn the_preferred_endpoint_is_used_again_after_its_recovery() {
    let (first, second) = (chain(), chain());
    let network = BTreeMap::from([("ws://a".to_owned(), first.clone()), ("ws://b".to_owned(), second.clone())]);
    let querier = Querier::spawn_with(config(&["ws://a", "ws://b"]), Arc::new(network));
    let heartbeat = async |wanted: &str| {
        let start = Instant::now();
        while querier.view().endpoint.as_ref().map(Endpoint::url) != Some(wanted) {
            assert!(start.elapsed() < Duration::from_mins(10), "{:?}", querier.view());
            tokio::time::sleep(Duration::from_secs(12)).await;
            first.advance();
            second.advance();
        }
        start.elapsed()
    };
    synced(&querier).await;
    first.set_faults(Faults { refuse: true, ..Faults::default() });
    first.drop_connections();
    until(&querier, "at b", |view| view.endpoint.as_ref().map(Endpoint::url) == Some("ws://b")).await;
    first.set_faults(Faults::default());
    let took = heartbeat("ws://a").await;
    assert!(took >= 2 * PROBE_INTERVAL && took <= 5 * PROBE_INTERVAL, "{took:?}");
    let health = querier.handle().endpoints();
    assert_eq!(health[0].state, crate::EndpointState::InUse);
    assert_eq!(health[1].last_failure, None, "the switch does not count as a failure");
}

#[tokio::test(start_paused = true)]
async fn a_rate_limited_endpoint_is_replaced_only_if_there_is_another() {
    let (first, second) = (chain(), chain());
    let network = BTreeMap::from([("ws://a".to_owned(), first.clone()), ("ws://b".to_owned(), second)]);
    let querier = Querier::spawn_with(config(&["ws://a", "ws://b"]), Arc::new(network));
    synced(&querier).await;
    first.set_faults(Faults { rate_limit: true, ..Faults::default() });
    first.advance();
    let view = until(&querier, "at b", |view| view.endpoint.as_ref().map(Endpoint::url) == Some("ws://b")).await;
    assert_eq!(view.endpoints[0].last_failure, Some(FailureClass::RateLimited));

    let alone = chain();
    let querier = spawn(&alone);
    synced(&querier).await;
    alone.set_faults(Faults { rate_limit: true, ..Faults::default() });
    alone.advance();
    problem(&querier, "RateLimited").await;
    assert_eq!(alone.connections(), 1);
    alone.set_faults(Faults::default());
    synced(&querier).await;
    assert_eq!(alone.connections(), 1);
}

/// Creates a block at each interval while the future runs.
async fn with_blocks<T>(chain: &FakeChain, interval: Duration, future: impl Future<Output = T>) -> T {
    let blocks = async {
        loop {
            tokio::time::sleep(interval).await;
            chain.advance();
        }
    };
    tokio::select! {
        result = future => result,
        () = blocks => unreachable!("new blocks never stop"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_subscription_to_final_blocks_does_not_stop_the_querier() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    chain.set_faults(Faults { silent_finality: true, ..Faults::default() });
    let mut watch = querier.watch();
    with_blocks(&chain, Duration::from_secs(12), async {
        let start = Instant::now();
        while start.elapsed() < Duration::from_mins(20) {
            let changed = tokio::time::timeout(Duration::from_mins(2), watch.changed()).await;
            changed.expect("at least one refresh in two minutes").unwrap();
            assert!(watch.borrow_and_update().is_synced(), "{:?}", watch.borrow());
        }
    })
    .await;
    assert!(chain.connections() > 5, "the connection is replaced, so that blocks are announced again");
}

#[tokio::test(start_paused = true)]
async fn a_refresh_that_is_slower_than_a_block_still_answers() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    chain.set_faults(Faults { metagraph_delay: Duration::from_millis(400), ..Faults::default() });
    with_blocks(&chain, Duration::from_millis(250), async {
        for _ in 0..20 {
            let (start, newest) = (Instant::now(), querier.view().finalized_block);
            let view = querier.handle().refresh().await.unwrap();
            assert!(view.block >= newest, "{view:?} is older than the question");
            // At most two refreshes: the one that is running when the request arrives, and the next one.
            assert!(start.elapsed() <= Duration::from_millis(800), "{:?}", start.elapsed());
        }
    })
    .await;
}

/// A querier with two endpoints, whose neurons have the stakes 1 and 2.
fn spawn_with_two() -> (Querier, FakeChain, FakeChain) {
    let (first, second) = (chain(), FakeChain::new(NETUID, neurons(2)));
    let network = BTreeMap::from([("ws://a".to_owned(), first.clone()), ("ws://b".to_owned(), second.clone())]);
    (Querier::spawn_with(config(&["ws://a", "ws://b"]), Arc::new(network)), first, second)
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_behind_is_replaced_before_its_state_is_published() {
    let (querier, first, _second) = spawn_with_two();
    first.set_faults(Faults { behind: true, ..Faults::default() });
    let view = synced(&querier).await;
    assert_eq!((stake(&view), first.metagraph_calls()), (2, 0));
    assert_eq!(view.endpoints[0].state, crate::EndpointState::Lagging);
}

#[tokio::test(start_paused = true)]
async fn the_only_node_is_a_problem_until_it_has_caught_up() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    chain.set_faults(Faults { behind: true, ..Faults::default() });
    chain.set_neurons(Some(neurons(2)));
    with_blocks(&chain, Duration::from_secs(1), async {
        let view = problem(&querier, "NodeBehind").await;
        assert_eq!((stake(&view), chain.connections()), (1, 1));
        tokio::time::sleep(Duration::from_mins(5)).await;
        assert!(chain.connections() <= 11, "{}", chain.connections());
        chain.set_faults(Faults::default());
        assert_eq!(stake(&*synced(&querier).await), 2);
    })
    .await;
}

const BLOCK_TIME: Duration = Duration::from_secs(12);

fn busy_faults() -> [Faults; 2] {
    [
        Faults { queue_full: true, ..Faults::default() },
        Faults { metagraph_delay: Duration::from_mins(1), ..Faults::default() },
    ]
}

#[tokio::test(start_paused = true)]
async fn a_busy_endpoint_is_kept() {
    for faults in busy_faults() {
        let (querier, first, second) = spawn_with_two();
        synced(&querier).await;
        with_blocks(&first, BLOCK_TIME, async {
            for _ in 0..3 {
                first.set_faults(faults);
                tokio::time::sleep(Duration::from_mins(10)).await;
                assert!(!querier.view().is_synced(), "{faults:?}");
                first.set_faults(Faults::default());
                synced(&querier).await;
            }
        })
        .await;
        assert_eq!((first.connections(), second.connections()), (1, 0), "{faults:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_keeps_its_place_in_a_long_queue() {
    let (querier, first, second) = spawn_with_two();
    synced(&querier).await;
    let queue_time = 4 * crate::CALL_DEADLINE;
    first.set_faults(Faults { queue_time, ..Faults::default() });
    with_blocks(&first, BLOCK_TIME, async {
        problem(&querier, "RateLimited").await;
        assert!(synced(&querier).await.refresh_time >= Some(queue_time));
        tokio::time::sleep(4 * BUSY_MAX).await;
    })
    .await;
    assert_eq!((first.connections(), second.connections()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_stays_busy_is_replaced_in_the_end() {
    for faults in busy_faults() {
        let (querier, first, _second) = spawn_with_two();
        synced(&querier).await;
        first.set_faults(faults);
        let start = Instant::now();
        with_blocks(&first, BLOCK_TIME, until(&querier, "at b", |view| stake(view) == 2)).await;
        assert!(start.elapsed() >= BUSY_MAX, "{faults:?}: {:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_connection_waits_for_a_full_queue() {
    let (querier, first, second) = spawn_with_two();
    first.set_faults(Faults { queue_full: true, ..Faults::default() });
    problem(&querier, "RateLimited").await;
    tokio::time::sleep(Duration::from_mins(10)).await;
    first.set_faults(Faults::default());
    assert_eq!((stake(&*synced(&querier).await), second.connections()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_reused_netuid_is_a_problem_until_it_is_accepted() {
    let chain = chain();
    let querier = spawn(&chain);
    synced(&querier).await;
    chain.replace_subnet(neurons(2));
    let view = problem(&querier, "SubnetReplaced").await;
    let replaced = Some(ChainProblem::SubnetReplaced { netuid: NETUID, expected: 0, found: 2 });
    assert_eq!((&view.problem, stake(&view)), (&replaced, 1));

    chain.set_faults(Faults { refuse: true, ..Faults::default() });
    chain.drop_connections();
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(querier.view().problem, replaced, "an outage does not hide the problem");
    chain.set_faults(Faults::default());

    querier.reconfigure(ChainConfig { registered_at: Some(2), ..config(&["ws://a"]) });
    assert_eq!(stake(&*synced(&querier).await), 2);
    querier.reconfigure(config(&["ws://a"]));
    chain.advance();
    assert!(until(&querier, "at block 3", |view| view.block == Some(3)).await.is_synced(), "the acceptance stays");

    querier.reconfigure(ChainConfig { registered_at: Some(0), ..config(&["ws://a"]) });
    assert_eq!(problem(&querier, "SubnetReplaced").await.metagraph, None, "these neurons are strangers now");
}

#[tokio::test(start_paused = true)]
async fn a_remembered_registration_counts_on_its_own_chain_and_netuid() {
    let chain = chain();
    let old = synced(&spawn(&chain)).await.registration.unwrap();
    chain.replace_subnet(neurons(2));
    let restart = |remembered| Querier::resume(config(&["ws://a"]), Arc::new(chain.clone()), Some(remembered));
    assert_eq!(problem(&restart(old), "SubnetReplaced").await.metagraph, None);
    for other in [Registration { netuid: NetUid(9), ..old }, Registration { genesis_hash: BlockHash([1; 32]), ..old }] {
        assert_eq!(synced(&restart(other)).await.registration, Some(Registration { block: 2, ..old }));
    }
}

#[tokio::test(start_paused = true)]
async fn a_swapped_hotkey_has_a_successor_while_it_is_not_registered() {
    let (chain, old, new) = (chain(), Hotkey::from([1; 32]), Hotkey::from([2; 32]));
    let querier =
        Querier::spawn_with(ChainConfig { hotkey: Some(old), ..config(&["ws://a"]) }, Arc::new(chain.clone()));
    chain.swap_hotkey(old, new);
    assert_eq!(synced(&querier).await.successor, Some(new));
    chain.set_neurons(Some(neurons(1)));
    chain.advance();
    assert_eq!(until(&querier, "at block 3", |view| view.block == Some(3)).await.successor, None);
}
