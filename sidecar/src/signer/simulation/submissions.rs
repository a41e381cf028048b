//! Two sidecars with one key that submit to one chain: the real submitter, lease and guard on a simulated chain and clock.
//!
//! The chain drops, bans and rejects extrinsics, reorganises, upgrades its runtime and pauses finality. Messages are late or
//! lost, processes pause, and a process can end after every step of a submission. `SEED=n` repeats a schedule.
//!
//! # What has to hold
//! 1. No request is included twice, even if clients or sidecars repeat it.
//! 2. Each request ends: it is in a final block, or the submitter reports it as failed, and the report is right.
//! 3. After an error that excludes a submission, nothing of the request gets into a block.
//! 4. No block includes an extrinsic of a sidecar after the other one has sent its own.
//! 5. After the faults, requests succeed again.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use sidecar_metagraph::extrinsics::{
    CommitmentField, FailureClass, Gate, GateError, Intent, Line, Probe, Request, SimulatedChain, SimulatedClient,
    Step, SubmitConfig, SubmitError, Submitter, SubmitterHandle, Wait,
};
use sidecar_metagraph::keys::{HotkeyPair, parse_hotkey};
use sidecar_util::NetUid;
use sidecar_util::http::SubmissionState;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::super::clock::{Clock, Moment};
use super::super::guard::{ERA_BLOCKS, LeaseRecord, NotHeld, Rules};
use super::super::lease::{Lease, LeaseStore, StoreError};
use super::{first_seeds, seeds};

/// Time with faults, and the time after which everything must have ended.
const TROUBLE: Duration = Duration::from_mins(15);
const CALM: Duration = Duration::from_mins(5);

/// Age of the newest final block at which the sidecar considers the chain stalled: ten blocks.
const FINALITY_AGE_MAX: Duration = Duration::from_secs(30);

/// What is done wrong on purpose, to see that the simulation notices it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mistake {
    None,
    /// The submitter signs without the lease.
    NoLease,
    /// A restarted sidecar has lost its journal.
    NoJournal,
}

/// A clock that follows tokio's.
struct TokioClock {
    start: Instant,
    boot: Duration,
}

impl Clock for TokioClock {
    fn now(&self) -> Moment {
        let boot = self.start.elapsed() + self.boot;
        Moment { boot, wall: boot }
    }
}

/// A Lease in an API server.
#[derive(Default)]
struct ApiServer {
    record: Mutex<Option<LeaseRecord>>,
    versions: AtomicU64,
}

/// The API server as one sidecar reaches it.
struct Store {
    server: Arc<ApiServer>,
    line: Line,
}

impl Store {
    async fn travel(&self) -> Result<(), StoreError> {
        self.line.travel().await.map_err(|error| StoreError::Failed(error.to_string()))
    }
}

#[async_trait]
impl LeaseStore for Store {
    async fn read(&self) -> Result<Option<LeaseRecord>, StoreError> {
        self.travel().await?;
        let found = self.server.record.lock().clone();
        self.travel().await?;
        Ok(found)
    }

    async fn write(&self, record: &LeaseRecord, over: Option<&str>) -> Result<LeaseRecord, StoreError> {
        self.travel().await?;
        let written = {
            let mut current = self.server.record.lock();
            if current.as_ref().map(|current| current.version.as_str()) != over {
                return Err(StoreError::Conflict);
            }
            let version = self.server.versions.fetch_add(1, Ordering::Relaxed).to_string();
            current.insert(LeaseRecord { version, ..record.clone() }).clone()
        };
        self.travel().await?;
        Ok(written)
    }
}

/// The newest final block that a sidecar knows, and when it changed.
type View = Arc<Mutex<(u64, Instant)>>;

/// Does what `Signer::permit_call` does, without its policy.
struct SimulatedGate {
    lease: Arc<Lease>,
    view: View,
    chain: SimulatedChain,
    line: Line,
    mistake: Mistake,
}

impl SimulatedGate {
    /// Reads the chain now.
    async fn look(&self) -> Result<u64, String> {
        let asked = self.lease.now();
        self.line.travel().await.map_err(|error| error.to_string())?;
        let (_, finalized) = self.chain.heights();
        self.line.travel().await.map_err(|error| error.to_string())?;
        let mut view = self.view.lock();
        if finalized > view.0 {
            *view = (finalized, Instant::now());
        }
        self.lease.record_head(asked, finalized, finalized);
        Ok(finalized)
    }

    async fn check(&self, death: u64) -> Result<(), String> {
        let (finalized, changed) = *self.view.lock();
        self.lease.held().map_err(|error| error.to_string())?;
        if changed.elapsed() > FINALITY_AGE_MAX {
            return Err("finality has stalled".to_owned());
        }
        let permit = match self.lease.permit_extrinsic(death, finalized).await {
            Err(NotHeld::ChainNotChecked) => {
                let fresh = self.look().await?;
                self.lease.permit_extrinsic(death, fresh).await
            }
            outcome => outcome,
        };
        permit.map(drop).map_err(|error| error.to_string())
    }
}

#[async_trait]
impl Gate for SimulatedGate {
    async fn permit(&self, _call: &str, _netuid: NetUid, death: u64) -> Result<(), GateError> {
        if self.mistake == Mistake::NoLease {
            return Ok(());
        }
        self.check(death).await.map_err(|reason| GateError { reason, class: FailureClass::WaitBlocks(1) })
    }
}

/// Ends a process after a step.
struct Killer {
    line: Line,
    chain: SimulatedChain,
    killed: Notify,
    kills: Arc<[AtomicU64; 6]>,
}

impl Probe for Killer {
    fn kill_after(&self, step: Step) -> bool {
        // Most requests are accepted several times.
        let odds = if step == Step::Accepted { 250 } else { 25 };
        let kills = !self.chain.is_calm() && self.line.random(0..odds) == 0;
        if kills {
            self.kills[step as usize].fetch_add(1, Ordering::Relaxed);
            self.chain.note(&format!("killed after {step:?}"));
            self.killed.notify_one();
        }
        kills
    }
}

/// How a request ended for its client.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Outcome {
    Succeeded,
    /// A block contains the extrinsic, but the call failed.
    FailedInBlock,
    /// Nothing was submitted.
    NotSubmitted(String),
    /// The client did not wait.
    Left,
}

#[derive(Debug, Clone)]
struct Ended {
    node: usize,
    key: String,
    request: Request,
    outcome: Outcome,
    /// The stage that the client waited for.
    wait: Wait,
    /// Whether the request was made after the faults.
    is_late: bool,
}

/// The submitter of the running process. No channel, because those of tokio wake their receivers in a random order.
type Running = Arc<Mutex<Option<SubmitterHandle>>>;

/// One machine: its journal outlives its processes.
struct Machine {
    number: usize,
    chain: SimulatedChain,
    server: Arc<ApiServer>,
    folder: PathBuf,
    pair: HotkeyPair,
    mistake: Mistake,
    submitter: Running,
    has_recovered: Arc<AtomicBool>,
    kills: Arc<[AtomicU64; 6]>,
}

impl Machine {
    /// Participant of the simulation. Each machine has seven.
    fn line(&self, role: u64) -> Line {
        self.chain.line(1 + 7 * u64::try_from(self.number).unwrap() + role)
    }

    /// Runs one process after the other.
    async fn run(&self) {
        let (submitting, late, storing, looking) = (self.line(0), self.line(1), self.line(2), self.line(3));
        let (gate_line, own) = (self.line(4), self.line(5));
        for life in 1.. {
            let clock = TokioClock { start: Instant::now(), boot: Duration::from_secs(own.random(1_000..1_000_000)) };
            let identity = format!("n{}.{life}", self.number);
            self.chain.note(&format!("{identity} starts"));
            let lease = Arc::new(Lease::new(Rules::KUBERNETES, identity.clone(), Arc::new(clock)));
            let view: View = Arc::new(Mutex::new((0, Instant::now())));
            let gate = |line| SimulatedGate {
                lease: lease.clone(),
                view: view.clone(),
                chain: self.chain.clone(),
                line,
                mistake: self.mistake,
            };
            let stop = CancellationToken::new();
            let store = Store { server: self.server.clone(), line: storing.clone() };
            let (kept, stopped) = (lease.clone(), stop.clone());
            let keeping = tokio::spawn(async move { kept.keep(&store, stopped).await });
            let watching = tokio::spawn(watch_chain(gate(looking.clone())));
            let killer = Arc::new(Killer {
                line: own.clone(),
                chain: self.chain.clone(),
                killed: Notify::new(),
                kills: self.kills.clone(),
            });
            let submitter = self.start_submitter(&killer, gate(gate_line.clone()), [submitting.clone(), late.clone()]);
            *self.submitter.lock() = Some(submitter.handle());
            let lifetime = async {
                own.wait(own.random(20_000..500_000)).await;
                if self.chain.is_calm() {
                    std::future::pending::<()>().await;
                }
            };
            let is_killed = tokio::select! {
                biased;
                () = killer.killed.notified() => true,
                () = lifetime => own.random(0..2) == 0,
            };
            *self.submitter.lock() = None;
            self.chain.note(&format!("{identity} {}", if is_killed { "is killed" } else { "stops" }));
            end(submitter, keeping, watching, stop, is_killed).await;
            if self.mistake == Mistake::NoJournal {
                std::fs::remove_dir_all(&self.folder).unwrap();
            }
            own.wait(own.random(100..20_000)).await;
        }
    }

    fn start_submitter(&self, killer: &Arc<Killer>, gate: SimulatedGate, lines: [Line; 2]) -> Submitter {
        let endpoints = vec!["ws://node-0".into(), "ws://node-1".into()];
        let config = SubmitConfig {
            era_blocks: ERA_BLOCKS,
            patience: Duration::from_secs(90),
            probe: Some(killer.clone()),
            connector: Some(SimulatedClient::new(lines, format!("n{}", self.number)).connector()),
            ..SubmitConfig::new(endpoints, self.folder.clone())
        };
        Submitter::spawn(config, self.pair.clone(), Arc::new(gate)).unwrap()
    }

    /// Makes requests until some time after the faults, and returns how they ended.
    async fn use_it(&self) -> Vec<Ended> {
        let line = self.line(6);
        let mut clients = JoinSet::new();
        for i in 0.. {
            line.wait(line.random(1_000..30_000)).await;
            let is_late = self.chain.is_calm();
            let key = format!("{}/{i}", self.number);
            let fields = vec![CommitmentField::Raw(key.clone().into_bytes())];
            let client = Client {
                node: self.number,
                key,
                request: Request::Commitment { netuid: NetUid(1), fields },
                chain: self.chain.clone(),
                line: line.clone(),
                submitter: self.submitter.clone(),
                has_recovered: self.has_recovered.clone(),
            };
            clients.spawn(client.run(is_late));
            if is_late {
                break;
            }
        }
        clients.join_all().await
    }
}

/// Reads the chain with each block, as `Signer::watch_chain` does.
async fn watch_chain(gate: SimulatedGate) {
    loop {
        // The next block brings another try.
        let _ = gate.look().await;
        gate.line.wait(2_000).await;
    }
}

async fn end(
    submitter: Submitter,
    keeping: JoinHandle<()>,
    watching: JoinHandle<()>,
    stop: CancellationToken,
    is_killed: bool,
) {
    watching.abort();
    if is_killed {
        keeping.abort();
        submitter.shutdown().await;
    } else {
        stop.cancel();
        submitter.shutdown().await;
        keeping.await.unwrap();
    }
}

/// A client that makes one request, and repeats it until the result is known.
struct Client {
    node: usize,
    key: String,
    request: Request,
    chain: SimulatedChain,
    line: Line,
    submitter: Running,
    /// Whether a request that was made after the faults has reached a final block.
    has_recovered: Arc<AtomicBool>,
}

impl Client {
    async fn run(self, is_late: bool) -> Ended {
        let wait = match self.line.random(0..3) {
            0 if !is_late => Wait::Sent,
            1 if !is_late => Wait::Included,
            _ => Wait::Finalized,
        };
        let mut tries = self.line.random(1..4);
        let outcome = loop {
            let running = self.submitter.lock().clone();
            let Some(submitter) = running else {
                self.line.wait(1_000).await;
                continue;
            };
            let intent = Intent { key: self.key.clone(), request: self.request.clone(), wait };
            let patience =
                if self.line.random(0..6) == 0 && !is_late { self.line.random(10..20_000) } else { 1_000_000 };
            let answer = tokio::select! {
                biased;
                answer = submitter.submit(intent) => answer,
                () = self.line.wait(patience) => break Outcome::Left,
            };
            let shown = answer.as_ref().map(|answer| answer.state).map_err(ToString::to_string);
            self.chain.note(&format!("client {}: {shown:?}", self.key));
            match answer {
                Ok(_) => break Outcome::Succeeded,
                Err(SubmitError::Dispatch { .. }) => break Outcome::FailedInBlock,
                Err(SubmitError::Closed | SubmitError::Pending { .. }) => {}
                Err(error) => {
                    // The key is free again. The next holder of the lease first waits until the extrinsics of the previous
                    // one have expired.
                    tries -= u64::from(!is_late);
                    if tries == 0 || self.has_recovered.load(Ordering::Relaxed) {
                        break Outcome::NotSubmitted(error.to_string());
                    }
                }
            }
            self.line.wait(self.line.random(10..5_000)).await;
        };
        if is_late && !matches!(outcome, Outcome::NotSubmitted(_)) {
            self.has_recovered.store(true, Ordering::Relaxed);
        }
        Ended { node: self.node, key: self.key, request: self.request, outcome, wait, is_late }
    }
}

/// What happened in a schedule.
#[derive(Debug, Default, Clone, Copy)]
struct Totals {
    schedules: u64,
    requests: u64,
    included: u64,
    not_submitted: u64,
    takeovers: u64,
}

/// Compares what a client was told with the chain.
fn check(ended: &Ended, chain: &SimulatedChain, state: Option<SubmissionState>) -> Result<usize, String> {
    let inclusions = chain.inclusions(&ended.request);
    let is_right = match (&ended.outcome, &inclusions[..]) {
        (_, [_, _, ..]) | (Outcome::NotSubmitted(_), [_]) => false,
        // A client that does not wait for a final block can miss a reorganisation.
        (Outcome::Succeeded | Outcome::FailedInBlock, []) if ended.wait == Wait::Finalized => false,
        (_, []) => matches!(state, None | Some(SubmissionState::Failed)),
        // A reorganisation can change the result of a call.
        (_, [one]) if one.has_succeeded => state == Some(SubmissionState::Finalized),
        (_, [_]) => state == Some(SubmissionState::Failed),
    };
    if is_right {
        return Ok(inclusions.len());
    }
    Err(format!("{ended:?} has state {state:?} and is in {} blocks: {inclusions:?}", inclusions.len()))
}

async fn simulate(seed: u64, mistake: Mistake, kills: Arc<[AtomicU64; 6]>) -> Result<(Totals, Vec<String>), String> {
    let chain = SimulatedChain::new(seed);
    let (server, has_recovered) = (Arc::new(ApiServer::default()), Arc::new(AtomicBool::new(false)));
    // Writes that wait for a disk would take most of the time.
    let memory = PathBuf::from("/dev/shm");
    let folder = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() }.unwrap();
    let pair = parse_hotkey(b"0xe5be9a5092b81bca64be81d212e7f2f9eba183bb7a90954f7b76361f6edb5c0a").unwrap();
    let machines: Vec<Arc<Machine>> = (0..2)
        .map(|number| {
            Arc::new(Machine {
                number,
                chain: chain.clone(),
                server: server.clone(),
                folder: folder.path().join(number.to_string()),
                pair: pair.clone(),
                mistake,
                submitter: Running::default(),
                has_recovered: has_recovered.clone(),
                kills: kills.clone(),
            })
        })
        .collect();
    let mut running = JoinSet::new();
    let making = chain.clone();
    running.spawn(async move { making.run(TROUBLE).await });
    for machine in &machines {
        let machine = machine.clone();
        running.spawn(async move { machine.run().await });
    }
    let using = async {
        let (first, second) = tokio::join!(machines[0].use_it(), machines[1].use_it());
        [first, second].concat()
    };
    let all = tokio::time::timeout(TROUBLE + CALM, using).await;
    let fail = |what: String| {
        let trace = chain.trace();
        format!("SEED={seed}: {what}\n{}", trace[trace.len().saturating_sub(400)..].join("\n"))
    };
    let all = all.map_err(|_| fail("a request has not ended".to_owned()))?;
    // Whatever is on its way is in a final block or dead after two eras.
    tokio::time::sleep(Duration::from_secs(3 * (2 * ERA_BLOCKS + 10))).await;
    let mut totals = Totals { schedules: 1, ..Totals::default() };
    totals.takeovers = server.record.lock().as_ref().map_or(0, |record| record.epoch);
    for ended in &all {
        let handle = machines[ended.node].submitter.lock().clone().ok_or_else(|| fail("no process runs".to_owned()))?;
        let known = handle.submission(&ended.key).await.map_err(|error| fail(error.to_string()))?;
        totals.included += u64::try_from(check(ended, &chain, known.map(|known| known.state)).map_err(fail)?).unwrap();
        totals.not_submitted += u64::from(matches!(ended.outcome, Outcome::NotSubmitted(_)));
        totals.requests += 1;
    }
    if let Some(error) = chain.errors().into_iter().next() {
        return Err(fail(error));
    }
    if !all.iter().any(|ended| ended.is_late && matches!(ended.outcome, Outcome::Succeeded | Outcome::FailedInBlock)) {
        return Err(fail("no request was included after the faults".to_owned()));
    }
    Ok((totals, chain.trace()))
}

fn play(seed: u64, mistake: Mistake, kills: &Arc<[AtomicU64; 6]>) -> Result<(Totals, Vec<String>), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.map_err(|error| error.to_string())?.block_on(simulate(seed, mistake, kills.clone()))
}

#[test]
fn schedules_of_submissions_include_each_request_once_or_report_that_it_failed() {
    let seeds = seeds(100);
    let (next, kills) = (AtomicU64::new(seeds.start), Arc::<[AtomicU64; 6]>::default());
    let work = || {
        let mut all = Vec::new();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return all;
            }
            let (totals, _) = play(seed, Mistake::None, &kills).unwrap_or_else(|error| panic!("{error}"));
            all.push(totals);
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let all: Vec<Totals> = std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        running.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    let sum = |of: fn(&Totals) -> u64| all.iter().map(of).sum::<u64>();
    let (schedules, requests, included) = (sum(|one| one.schedules), sum(|one| one.requests), sum(|one| one.included));
    let (not_submitted, takeovers) = (sum(|one| one.not_submitted), sum(|one| one.takeovers));
    println!(
        "{schedules} schedules: {requests} requests, {included} included once, {not_submitted} reported as not submitted, \
         {takeovers} changes of the lease, kills after each step: {kills:?}"
    );
    // A schedule in which nothing happens proves nothing.
    assert!(included > 3 * schedules && not_submitted > schedules && takeovers > 2 * schedules, "seeds {seeds:?}");
    assert!(schedules < 100 || kills.iter().all(|kills| kills.load(Ordering::Relaxed) > 0), "seeds {seeds:?}");
}

#[test]
fn the_simulation_of_submissions_notices_mistakes() {
    for (mistake, symptom) in [(Mistake::NoLease, "has sent one since"), (Mistake::NoJournal, "outcome: NotSubmitted")]
    {
        let error_of = |seed| play(seed, mistake, &Arc::default()).err();
        let noticed = first_seeds(500).find_map(|seed| error_of(seed).filter(|error| error.contains(symptom)));
        let error = noticed.unwrap_or_else(|| panic!("{mistake:?} was not noticed in seeds {:?}", first_seeds(500)));
        println!("{mistake:?}: {}", error.lines().next().unwrap_or_default());
    }
}

#[test]
fn a_seed_repeats_a_schedule_of_submissions() {
    let trace = |seed| play(seed, Mistake::None, &Arc::default()).unwrap().1;
    for seed in first_seeds(5) {
        let (first, second) = (trace(seed), trace(seed));
        let different = first.iter().zip(&second).find(|(first, second)| first != second);
        assert!(different.is_none() && first.len() == second.len(), "SEED={seed}: {different:?}");
    }
    assert_ne!(trace(0), trace(1));
}
