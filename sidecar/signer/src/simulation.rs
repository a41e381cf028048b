//! Simulates one hotkey on three subnets with two sidecars each. The submitter, lease and guard are real, while the
//! chain and the clock are simulated.
//!
//! The chain has two transaction pools. It drops, bans and rejects extrinsics, reorganises, upgrades its runtime and
//! pauses finality, while a foreign signer uses the same account. Messages are delayed or lost, processes pause or lose
//! their disk, and a process can exit after any step of a submission. Clients retry a request at whichever sidecar
//! holds the lease. `SEED=n` replays a schedule.
//!
//! # Invariants
//! 1. No request is included twice.
//! 2. Each request completes, and its client gets the correct result.
//! 3. After an error that means "not submitted", no extrinsic for the request gets into a block.
//! 4. Once the faults end, requests succeed again on every subnet.

mod burst;
mod cut_off;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use sidecar_metagraph::extrinsics::{
    AttemptRecord, CommitmentField, ExtrinsicHash, FailureClass, Gate, GateError, Intent, Line, Probe, Request,
    SimulatedChain, SimulatedClient, Step, SubmitConfig, SubmitError, Submitter, SubmitterHandle, Wait, Watched,
};
use sidecar_metagraph::keys::HotkeyPair;
use sidecar_util::NetUid;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::clock::{Clock, Moment};
use super::guard::{ERA_BLOCKS, LeaseRecord, Rules};
use super::lease::{Lease, LeaseStore, StoreError};

/// Time with faults, and the time after which everything must have ended.
const TROUBLE: Duration = Duration::from_mins(15);
const CALM: Duration = Duration::from_mins(5);

const SUBNETS: u16 = 3;

/// Lines of the trace in a report.
const TRACE_LINES: usize = 2_000;

/// What is done wrong on purpose, to see that the simulation notices it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mistake {
    None,
    /// A new holder ignores the extrinsics in the lease.
    NoAdoption,
    /// A request gets a new nonce before its old attempt is dead.
    HastyNonce,
    /// A holder that is cut off ignores its successor.
    Stubborn,
    /// A new holder takes its predecessor for a foreign signer.
    Timid,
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
    is_cut_off: Arc<AtomicBool>,
}

impl Store {
    async fn travel(&self) -> Result<(), StoreError> {
        if self.is_cut_off.load(Ordering::Relaxed) {
            return std::future::pending().await;
        }
        self.line.travel().await.map_err(|error| StoreError::Unavailable(error.to_string()))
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

/// Does what `LeaseGate` does, without the policy.
struct SimulatedGate {
    lease: Arc<Lease>,
    mistake: Mistake,
}

#[async_trait]
impl Gate for SimulatedGate {
    async fn permit(&self, call: &str, _netuid: NetUid, attempt: Option<&AttemptRecord>) -> Result<(), GateError> {
        let permit = match attempt {
            Some(attempt) => self.lease.permit_extrinsic(attempt).await,
            None => self.lease.permit_call(call),
        };
        permit.map(drop).map_err(|cause| GateError { reason: cause.to_string(), class: FailureClass::WaitBlocks(1) })
    }

    fn recorded(&self) -> Vec<AttemptRecord> {
        if self.mistake == Mistake::NoAdoption { Vec::new() } else { self.lease.attempts() }
    }

    fn unverified(&self) -> Option<Watched> {
        if self.mistake == Mistake::Stubborn { None } else { self.lease.unverified() }
    }

    fn forget(&self, extrinsic: ExtrinsicHash) {
        self.lease.forget(extrinsic);
    }

    fn keep(&self, extrinsics: &[ExtrinsicHash]) {
        self.lease.keep_attempts(extrinsics);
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
    request: Request,
    outcome: Outcome,
    /// The stage that the client waited for.
    wait: Wait,
    /// Whether the client asked both machines.
    has_moved: bool,
}

/// One machine of a subnet. Its journal usually outlives its processes.
struct Machine {
    number: u64,
    chain: SimulatedChain,
    server: Arc<ApiServer>,
    folder: PathBuf,
    mistake: Mistake,
    /// The running process. No channel, because those of tokio wake their receivers in a random order.
    process: Mutex<Option<(SubmitterHandle, Arc<Lease>)>>,
    kills: Arc<[AtomicU64; 6]>,
}

impl Machine {
    /// Runs one process after the other.
    async fn run(self: Arc<Self>) {
        let first_line = 1 + u64::from(SUBNETS) + 4 * self.number;
        let [submitting, late, storing, own] = [0, 1, 2, 3].map(|role| self.chain.line(first_line + role));
        for life in 1.. {
            let clock = TokioClock { start: Instant::now(), boot: Duration::from_secs(own.random(1_000..1_000_000)) };
            let identity = format!("n{}.{life}", self.number);
            self.chain.note(&format!("{identity} starts"));
            let lease = Arc::new(Lease::new(Rules::KUBERNETES, identity.clone(), Arc::new(clock)));
            let stop = CancellationToken::new();
            let store = Store { server: self.server.clone(), line: storing.clone(), is_cut_off: Arc::default() };
            let (kept, stopped) = (lease.clone(), stop.clone());
            let keeping = tokio::spawn(async move { kept.keep(&store, stopped).await });
            let killer = Arc::new(Killer {
                line: own.clone(),
                chain: self.chain.clone(),
                killed: Notify::new(),
                kills: self.kills.clone(),
            });
            let submitter = self.start_submitter(&killer, &lease, [submitting.clone(), late.clone()]);
            *self.process.lock() = Some((submitter.handle(), lease));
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
            *self.process.lock() = None;
            self.chain.note(&format!("{identity} {}", if is_killed { "is killed" } else { "stops" }));
            if is_killed {
                keeping.abort();
            }
            stop.cancel();
            submitter.shutdown().await;
            assert!(keeping.await.is_ok() || is_killed);
            if own.random(0..3) == 0 {
                self.chain.note(&format!("{identity} loses its disk"));
                std::fs::remove_dir_all(&self.folder).unwrap();
            }
            own.wait(own.random(100..20_000)).await;
        }
    }

    fn start_submitter(&self, killer: &Arc<Killer>, lease: &Arc<Lease>, lines: [Line; 2]) -> Submitter {
        let mut client = SimulatedClient::new(lines, format!("n{}", self.number));
        client.is_hasty = self.mistake == Mistake::HastyNonce;
        let mut endpoints = vec!["ws://node-0".into(), "ws://node-1".into()];
        endpoints.rotate_left(usize::from(self.number % 2 == 1));
        let config = SubmitConfig {
            era_blocks: ERA_BLOCKS,
            patience: Duration::from_secs(90),
            probe: Some(killer.clone()),
            connector: Some(client.connector()),
            ..SubmitConfig::new(endpoints, self.folder.clone())
        };
        let gate = SimulatedGate { lease: lease.clone(), mistake: self.mistake };
        Submitter::spawn(config, HotkeyPair::from_seed(&[1; 32]).unwrap(), Arc::new(gate)).unwrap()
    }
}

/// The clients of a subnet.
#[derive(Clone)]
struct Clients {
    netuid: NetUid,
    machines: [Arc<Machine>; 2],
    chain: SimulatedChain,
    line: Line,
}

impl Clients {
    /// Makes requests until one after the faults is in a final block, and returns how they ended.
    async fn run(self) -> Vec<Ended> {
        let mut running = JoinSet::new();
        for number in 0.. {
            self.line.wait(self.line.random(1_000..60_000)).await;
            let is_late = self.chain.is_calm();
            running.spawn(self.clone().request(format!("{}/{number}", self.netuid), is_late));
            if is_late {
                break;
            }
        }
        running.join_all().await
    }

    /// The submitter of the machine that holds the lease. The other one refuses all requests.
    fn holder(&self) -> Option<(u64, SubmitterHandle)> {
        self.machines.iter().find_map(|machine| {
            let (submitter, lease) = machine.process.lock().clone()?;
            lease.held().is_ok().then_some((machine.number, submitter))
        })
    }

    /// Makes one request, and repeats it until the result is known.
    async fn request(self, key: String, is_late: bool) -> Ended {
        let fields = vec![CommitmentField::Raw(key.clone().into_bytes())];
        let request = Request::Commitment { netuid: self.netuid, fields, timelocked: None };
        let wait = match self.line.random(0..3) {
            0 if !is_late => Wait::Sent,
            1 if !is_late => Wait::Included,
            _ => Wait::Finalized,
        };
        let (mut tries, mut asked) = (self.line.random(1..4), BTreeSet::new());
        let outcome = loop {
            self.line.wait(self.line.random(10..5_000)).await;
            let Some((machine, submitter)) = self.holder() else { continue };
            asked.insert(machine);
            let intent = Intent { key: key.clone(), request: request.clone(), wait };
            let patience =
                if self.line.random(0..6) == 0 && !is_late { self.line.random(10..20_000) } else { 1_000_000 };
            let answer = tokio::select! {
                biased;
                answer = submitter.submit(intent) => answer,
                () = self.line.wait(patience) => break Outcome::Left,
            };
            let shown = answer.as_ref().map(|answer| answer.state).map_err(ToString::to_string);
            self.chain.note(&format!("client {key} at n{machine}: {shown:?}"));
            match answer {
                Ok(_) => break Outcome::Succeeded,
                Err(SubmitError::Dispatch { .. }) => break Outcome::FailedInBlock,
                Err(SubmitError::Closed | SubmitError::Pending { .. }) => {}
                // The key is free again.
                Err(error) => {
                    tries -= u64::from(!is_late);
                    if tries == 0 {
                        break Outcome::NotSubmitted(error.to_string());
                    }
                }
            }
        };
        Ended { request, outcome, wait, has_moved: asked.len() > 1 }
    }
}

/// What happened in a schedule.
#[derive(Debug, Default, Clone, Copy)]
struct Totals {
    requests: u64,
    included: u64,
    not_submitted: u64,
    /// Requests that went to both machines.
    moved: u64,
}

/// Compares what a client was told with the chain. Returns whether a block includes the request.
fn check(ended: &Ended, chain: &SimulatedChain) -> Result<bool, String> {
    let inclusions = chain.inclusions(&ended.request);
    let is_right = match (&ended.outcome, &inclusions[..]) {
        (_, [_, _, ..]) | (Outcome::NotSubmitted(_), [_]) => false,
        // A client that does not wait for a final block can miss a reorganisation.
        _ if ended.wait != Wait::Finalized => true,
        (Outcome::Succeeded | Outcome::FailedInBlock, found) => {
            found.iter().any(|one| one.has_succeeded == (ended.outcome == Outcome::Succeeded))
        }
        _ => true,
    };
    if is_right {
        Ok(!inclusions.is_empty())
    } else {
        Err(format!("{ended:?} is in {} blocks: {inclusions:?}", inclusions.len()))
    }
}

async fn simulate(seed: u64, mistake: Mistake, kills: Arc<[AtomicU64; 6]>) -> Result<(Totals, Vec<String>), String> {
    let chain = SimulatedChain::new(seed);
    let folder = journals();
    let (mut running, mut subnets) = (JoinSet::new(), JoinSet::new());
    let making = chain.clone();
    running.spawn(async move { making.run(TROUBLE).await });
    for netuid in 1..=SUBNETS {
        let server = Arc::new(ApiServer::default());
        let machines = [0, 1].map(|replica| {
            let number = 2 * u64::from(netuid - 1) + replica;
            Arc::new(Machine {
                number,
                chain: chain.clone(),
                server: server.clone(),
                folder: folder.path().join(number.to_string()),
                mistake,
                process: Mutex::default(),
                kills: kills.clone(),
            })
        });
        for machine in &machines {
            running.spawn(machine.clone().run());
        }
        let line = chain.line(netuid.into());
        subnets.spawn(Clients { netuid: NetUid(netuid), machines, chain: chain.clone(), line }.run());
    }
    let all = tokio::time::timeout(TROUBLE + CALM, subnets.join_all()).await;
    let fail = |what: String| {
        let trace = chain.trace();
        format!("SEED={seed}: {what}\n{}", trace[trace.len().saturating_sub(TRACE_LINES)..].join("\n"))
    };
    let all = all.map_err(|_| fail("a subnet stays blocked".to_owned()))?;
    // Whatever is on its way is in a final block or dead after two eras.
    tokio::time::sleep(Duration::from_secs(3 * (2 * ERA_BLOCKS + 10))).await;
    let mut totals = Totals::default();
    for ended in all.iter().flatten() {
        totals.included += u64::from(check(ended, &chain).map_err(fail)?);
        totals.not_submitted += u64::from(matches!(ended.outcome, Outcome::NotSubmitted(_)));
        totals.moved += u64::from(ended.has_moved);
        totals.requests += 1;
    }
    Ok((totals, chain.trace()))
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}: `{text}` is no number")))
}

/// `count` seeds from `TEST_SEED`.
fn first_seeds(count: u64) -> std::ops::Range<u64> {
    let first = number("TEST_SEED").unwrap_or_default().min(u64::MAX - count);
    first..first + count
}

/// `SEED`, or `SEEDS` seeds from `TEST_SEED`.
fn seeds(default_count: u64) -> std::ops::Range<u64> {
    number("SEED").map_or_else(|| first_seeds(number("SEEDS").unwrap_or(default_count)), |seed| seed..seed + 1)
}

fn play(seed: u64, mistake: Mistake, kills: &Arc<[AtomicU64; 6]>) -> Result<(Totals, Vec<String>), String> {
    paused_runtime().block_on(simulate(seed, mistake, kills.clone()))
}

fn paused_runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

/// Writes that wait for a disk would take most of the time.
fn journals() -> tempfile::TempDir {
    let memory = PathBuf::from("/dev/shm");
    if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() }.unwrap()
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
    let (schedules, requests, included) = (seeds.end - seeds.start, sum(|one| one.requests), sum(|one| one.included));
    let (not_submitted, moved) = (sum(|one| one.not_submitted), sum(|one| one.moved));
    println!(
        "{schedules} schedules: {requests} requests, {included} included once, {not_submitted} reported as not submitted, \
         {moved} continued on another machine, kills after each step: {kills:?}"
    );
    // A schedule in which nothing happens proves nothing.
    assert!(
        included > 10 * schedules && (schedules < 100 || not_submitted.min(moved) > schedules / 2),
        "seeds {seeds:?}"
    );
    assert!(schedules < 100 || kills.iter().all(|kills| kills.load(Ordering::Relaxed) > 0), "seeds {seeds:?}");
}

/// Six holders end before they find the result of one request. They send 20 other extrinsics, and both disks are lost.
#[test]
fn request_that_stays_open_through_many_holders_is_included_once() {
    play(2_136_934_350, Mistake::None, &Arc::default()).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn the_simulation_of_submissions_notices_mistakes() {
    for mistake in [Mistake::NoAdoption, Mistake::HastyNonce] {
        let error_of = |seed| play(seed, mistake, &Arc::default()).err();
        let noticed = first_seeds(500).find_map(|seed| error_of(seed).filter(|error| error.contains("is in 2 blocks")));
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
