//! Simulates a Kubernetes node that loses the API server but can still reach the chain. Its validator fails over, and
//! the Kubernetes node later returns.
//!
//! The successor needs time to warm up, and may be replaced in the meantime. Weights must continue at every stage, no
//! pod may take the other for a second signer, and in the end only the newest pod sets weights.

use std::path::Path;

use sidecar_metagraph::extrinsics::Weights;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;

const NETUID: NetUid = NetUid(1);

/// Long enough for several weights, also on a chain with faults.
const STAGE: Duration = Duration::from_mins(8);

/// What the test sees of a pod.
#[derive(Default)]
struct Seen {
    is_warm: AtomicBool,
    weights: AtomicU64,
    has_stopped: AtomicBool,
}

struct Pod {
    lease: Arc<Lease>,
    seen: Arc<Seen>,
    is_cut_off: Arc<AtomicBool>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Pod {
    fn start(number: u64, chain: &SimulatedChain, server: &Arc<ApiServer>, folder: &Path, mistake: Mistake) -> Self {
        let [submitting, late, storing, own] = [1, 2, 3, 4].map(|role| chain.line(4 * number + role));
        let rules = Rules { is_strict: mistake == Mistake::Timid && number > 1, ..Rules::KUBERNETES };
        let clock = TokioClock { start: Instant::now(), boot: Duration::from_hours(number) };
        let identity = format!("pod_{number}@machine-{}", number.min(2));
        let lease = Arc::new(Lease::new(rules, identity.clone(), Arc::new(clock)));
        let config = SubmitConfig {
            era_blocks: ERA_BLOCKS,
            connector: Some(SimulatedClient::new([submitting, late], identity.clone()).connector()),
            ..SubmitConfig::new(vec!["ws://node-0".into(), "ws://node-1".into()], folder.join(identity))
        };
        let gate = Arc::new(SimulatedGate { lease: lease.clone(), mistake });
        let submitter = Submitter::spawn(config, HotkeyPair::from_seed(&[1; 32]).unwrap(), gate).unwrap();
        let store = Store { server: server.clone(), line: storing, is_cut_off: Arc::default() };
        let (seen, stop, is_cut_off) = (Arc::<Seen>::default(), CancellationToken::new(), store.is_cut_off.clone());
        let work = stop.clone().run_until_cancelled_owned(work(submitter, lease.clone(), seen.clone(), own));
        let (kept, stopped) = (lease.clone(), stop.clone());
        let task = tokio::spawn(async move {
            tokio::join!(work, kept.keep(&store, stopped));
        });
        Self { lease, seen, is_cut_off, stop, task }
    }
}

/// The program, and the search for a second signer.
async fn work(submitter: Submitter, lease: Arc<Lease>, seen: Arc<Seen>, line: Line) {
    let mut watched = Watched { netuid: NETUID, since: u64::MAX, checked: 0, for_successor: false };
    while !seen.has_stopped.load(Ordering::Relaxed) {
        line.wait(line.random(5_000..40_000)).await;
        let mut check = submitter.handle().check(watched).await.unwrap();
        if lease.held().is_ok() {
            watched = Watched { since: watched.since.min(check.block), checked: check.block, ..watched };
            lease.note_check(watched, &mut check);
            seen.has_stopped.store(!check.foreign.is_empty(), Ordering::Relaxed);
        }
        if seen.is_warm.load(Ordering::Relaxed) {
            let request = Request::Weights(Weights::from_scores(NETUID, None, &[1], &[1.0], 0).unwrap());
            let intent = Intent { key: line.random(0..u64::MAX).to_string(), request, wait: Wait::Finalized };
            if submitter.handle().submit(intent).await.is_ok() {
                seen.weights.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Checks which pods set weights during a stage.
async fn stage(name: &str, expected: &[(&Pod, bool)]) -> Result<(), String> {
    for (pod, _) in expected {
        pod.seen.weights.store(0, Ordering::Relaxed);
    }
    sleep(STAGE).await;
    for (index, (pod, sets_weights)) in expected.iter().enumerate() {
        let weights = pod.seen.weights.load(Ordering::Relaxed);
        if pod.seen.has_stopped.load(Ordering::Relaxed) {
            return Err(format!("{name}: pod {index} has stopped"));
        }
        if (weights > 0) != *sets_weights {
            return Err(format!("{name}: pod {index} has set weights {weights} times"));
        }
    }
    Ok(())
}

async fn simulate(seed: u64, mistake: Mistake) -> Result<(), String> {
    let (chain, server, folder) = (SimulatedChain::new(seed), Arc::default(), journals());
    let making = chain.clone();
    tokio::spawn(async move { making.run(5 * STAGE).await });
    let start = |number| Pod::start(number, &chain, &server, folder.path(), mistake);

    let old = start(1);
    old.seen.is_warm.store(true, Ordering::Relaxed);
    stage("start", &[(&old, true)]).await?;
    old.is_cut_off.store(true, Ordering::Relaxed);
    let mut new = start(2);
    stage("warm-up", &[(&old, true), (&new, false)]).await?;
    if !seed.is_multiple_of(3) {
        // An update, or a crash.
        if seed % 3 == 1 {
            new.stop.cancel();
        } else {
            new.task.abort();
        }
        new = start(3);
    }
    stage("second warm-up", &[(&old, true), (&new, false)]).await?;
    let report = new.lease.predecessor_report();
    assert!(report.as_ref().is_some_and(|text| text.contains("`machine-1`")), "SEED={seed}: {report:?}");

    if seed % 4 == 2 {
        new.is_cut_off.store(true, Ordering::Relaxed);
        stage("both cut off", &[(&old, true), (&new, false)]).await?;
    }
    new.seen.is_warm.store(true, Ordering::Relaxed);
    if seed.is_multiple_of(2) {
        stage("takeover", &[(&new, true)]).await?;
        stage("successor", &[(&old, false), (&new, true)]).await?;
    }
    new.is_cut_off.store(false, Ordering::Relaxed);
    sleep(Rules::KUBERNETES.duration).await;
    old.is_cut_off.store(false, Ordering::Relaxed);
    stage("return", &[(&new, true)]).await?;
    stage("end", &[(&old, false), (&new, true)]).await?;
    // The lease names the old pod until it has been silent for 720 blocks.
    sleep(4 * STAGE).await;
    assert_eq!(server.record.lock().as_ref().unwrap().predecessor, None, "SEED={seed}");
    Ok(())
}

#[test]
fn weights_continue_through_a_cut_off_a_failover_and_the_return() {
    for seed in seeds(30) {
        assert_eq!(paused_runtime().block_on(simulate(seed, Mistake::None)), Ok(()), "SEED={seed}");
    }
}

#[test]
fn simulation_of_a_cut_off_notices_mistakes() {
    for (mistake, text) in [(Mistake::Stubborn, "successor: pod 0 has set"), (Mistake::Timid, "pod 1 has stopped")] {
        let error = paused_runtime().block_on(simulate(0, mistake)).unwrap_err();
        assert!(error.contains(text), "{error}");
    }
}
