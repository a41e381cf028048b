use std::sync::atomic::{AtomicUsize, Ordering};

use sidecar_util::{Alpha, BlockHash, NetUid, Neuron, Score, Uid};

use super::*;

const TTL: Duration = Duration::from_mins(1);
const RULES: VerifyRules = VerifyRules { minimum_stake: Tao::from_rao(1_000), ttl: TTL };

fn hotkey(id: u8) -> Hotkey {
    [id; 32].into()
}

fn neuron(id: u8, stake: u64, validator_permit: bool) -> Neuron {
    Neuron {
        uid: Uid(id.into()),
        hotkey: hotkey(id),
        coldkey: [0; 32].into(),
        active: true,
        validator_permit,
        total_stake: Tao::from_rao(stake),
        alpha_stake: Alpha::ZERO,
        tao_stake: Tao::ZERO,
        incentive: Score(0),
        consensus: Score(0),
        dividends: Score(0),
        vtrust: Score(0),
        emission: Alpha::ZERO,
        last_update: 0,
        registered_at: 0,
        axon: None,
    }
}

fn metagraph(block: u64, neurons: Vec<Neuron>) -> Arc<Metagraph> {
    let (tempo, last_step, blocks_since_last_step) = (360, 0, block);
    let block_hash = BlockHash::default();
    let (netuid, epoch_consensus) = (NetUid(1), sidecar_util::EpochConsensus::Yuma);
    Arc::new(Metagraph {
        netuid,
        block,
        block_hash,
        tempo,
        last_step,
        blocks_since_last_step,
        epoch_consensus,
        limits: sidecar_util::SubnetLimits::default(),
        neurons,
        other_mechanisms: Vec::new(),
        market: sidecar_util::Market::default(),
    })
}

/// A chain whose node responds after 50 ms.
struct FakeChain {
    held: Mutex<Option<Facts>>,
    next: Mutex<Result<Arc<Metagraph>, FactsError>>,
    reads: AtomicUsize,
    /// Number of callers that wait for a response.
    waiting: AtomicUsize,
}

impl FakeChain {
    fn new(neurons: Vec<Neuron>) -> Arc<Self> {
        let metagraph = metagraph(1, neurons);
        let facts = Facts { metagraph: metagraph.clone(), read_at: Instant::now(), is_outage: false };
        let (held, next) = (Mutex::new(Some(facts)), Mutex::new(Ok(metagraph)));
        Arc::new(Self { held, next, reads: AtomicUsize::new(0), waiting: AtomicUsize::new(0) })
    }

    /// The node no longer responds, and the source has noticed it.
    fn fail(&self) -> FactsError {
        let down = FactsError { reason: "EndpointDown", detail: "down".into() };
        *self.next.lock() = Err(down.clone());
        if let Some(facts) = self.held.lock().as_mut() {
            facts.is_outage = true;
        }
        down
    }
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[async_trait]
impl StakeFacts for FakeChain {
    fn held(&self) -> Option<Facts> {
        self.held.lock().clone()
    }

    async fn fresh(&self) -> Result<Arc<Metagraph>, FactsError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiting);
        tokio::time::sleep(Duration::from_millis(50)).await;
        self.next.lock().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn each_result_has_its_reason() {
    let chain = FakeChain::new(vec![neuron(1, 1_000, true), neuron(2, 999, true), neuron(3, 5_000, false)]);
    let verifier = Verifier::new(chain.clone(), RULES);
    for (id, verified, reason) in [
        (1, true, "verified"),
        (2, false, "below_minimum_stake"),
        (3, false, "no_validator_permit"),
        (4, false, "not_registered"),
    ] {
        let body = verifier.verify(&hotkey(id)).await.unwrap();
        assert_eq!((body.verified, body.reason.name(), body.cached), (verified, reason, true));
    }
    assert_eq!(chain.reads.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn metagraph_older_than_the_ttl_is_replaced_first() {
    let chain = FakeChain::new(vec![neuron(1, 1_000, true)]);
    let verifier = Verifier::new(chain.clone(), RULES);
    tokio::time::sleep(TTL).await;
    assert!(verifier.verify(&hotkey(1)).await.unwrap().cached, "the data is exactly as old as the TTL");
    *chain.next.lock() = Ok(metagraph(9, vec![]));
    tokio::time::sleep(Duration::from_millis(1)).await;
    let body = verifier.verify(&hotkey(1)).await.unwrap();
    assert_eq!((body.cached, body.block, body.reason.name()), (false, 9, "not_registered"));
}

#[tokio::test(start_paused = true)]
async fn ttl_shorter_than_a_block_causes_no_errors() {
    // No newer block exists, so the node confirms the same metagraph again and again.
    let chain = FakeChain::new(vec![neuron(1, 1_000, true)]);
    let verifier = Verifier::new(chain, VerifyRules { ttl: Duration::from_secs(5), ..RULES });
    for _ in 0..12 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(verifier.verify(&hotkey(1)).await.map(|body| (body.verified, body.block)), Ok((true, 1)));
    }
}

#[tokio::test(start_paused = true)]
async fn new_block_and_new_rules_take_effect_at_once() {
    let chain = FakeChain::new(vec![neuron(1, 1_000, true)]);
    let verifier = Verifier::new(chain.clone(), RULES);
    assert!(verifier.verify(&hotkey(1)).await.unwrap().verified);
    verifier.set_rules(VerifyRules { minimum_stake: Tao::from_rao(2_000), ..RULES });
    assert!(!verifier.verify(&hotkey(1)).await.unwrap().verified);
    chain.held.lock().as_mut().unwrap().metagraph = metagraph(2, vec![neuron(1, 2_000, true)]);
    let body = verifier.verify(&hotkey(1)).await.unwrap();
    assert_eq!((body.verified, body.block), (true, 2));
}

#[tokio::test(start_paused = true)]
async fn fiber_5_3_8_last_stakes_are_used_for_a_limited_time_during_an_outage() {
    // If Fiber's metagraph sync fails, Fiber trusts the old stakes forever.
    let chain = FakeChain::new(vec![neuron(1, 1_000, true)]);
    let down = chain.fail();
    let verifier = Verifier::new(chain.clone(), RULES);
    tokio::time::sleep(OUTAGE_MAX).await;
    let body = verifier.verify(&hotkey(1)).await.unwrap();
    assert_eq!((body.verified, body.block, chain.reads.load(Ordering::Relaxed)), (true, 1, 0));
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(verifier.verify(&hotkey(1)).await, Err(down));
    *chain.next.lock() = Ok(metagraph(2, vec![neuron(1, 1_000, true)]));
    assert!(verifier.verify(&hotkey(1)).await.unwrap().verified);
}

#[tokio::test(start_paused = true)]
async fn chain_without_a_first_metagraph_is_an_error() {
    let chain = FakeChain::new(vec![]);
    *chain.held.lock() = None;
    let down = chain.fail();
    assert_eq!(Verifier::new(chain, RULES).verify(&hotkey(1)).await, Err(down));
}

#[tokio::test(start_paused = true)]
async fn cancelled_callers_leave_nothing_in_memory() {
    let chain = FakeChain::new(vec![]);
    *chain.held.lock() = None;
    let verifier = Verifier::new(chain.clone(), RULES);
    for id in 0..10_000_u16 {
        let hotkey = std::array::from_fn(|i| id.to_le_bytes()[i % 2]).into();
        let mut verification = Box::pin(verifier.verify(&hotkey));
        assert!(futures::poll!(verification.as_mut()).is_pending());
        assert_eq!(chain.waiting.load(Ordering::Relaxed), 1);
    }
    assert_eq!((chain.reads.load(Ordering::Relaxed), chain.waiting.load(Ordering::Relaxed)), (10_000, 0));
}
