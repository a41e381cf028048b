//! Injects random faults while each member writes signed commands and reads the latest state.
//!
//! A seed determines the group size, the stakes, the faults and their timing. The clock is paused, but the disks are
//! real, so the order of messages can differ between runs. Seeds start at `TEST_SEED`. `SEEDS=200` sets the number of
//! seeds, and `SEED=7` repeats a single seed.

#![expect(clippy::unwrap_used, reason = "a failed helper ends the test")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use sidecar_consensus::fake::{FakeKey, put};
use sidecar_consensus::{ConsensusManager, RequestError};
use sidecar_store::access::Observation;
use sidecar_store::keyspace::{KeyRange, Keyspace, Range};
use sidecar_util::Sign as _;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::harness::{Cluster, hotkey};

/// Number of faults in a schedule.
const FAULTS: usize = 12;

/// Maximum time between two faults, in milliseconds. An election takes about half of this time.
const FAULT_MS_MAX: u64 = 900;

/// Pause of a client between two requests.
const PAUSE: Duration = Duration::from_millis(20);

/// Number of schedules that run at the same time. They share the waits for the disk.
const CONCURRENCY: usize = 4;

#[tokio::test(start_paused = true)]
async fn random_faults_lose_no_write_and_the_heaviest_voter_leads_afterwards() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (first, count) = match number("SEED") {
        Some(seed) => (seed, 1),
        None => (number("TEST_SEED").unwrap_or(0), number("SEEDS").unwrap_or(2)),
    };
    let seeds = (0..count).map(|offset| first.wrapping_add(offset));
    let run = async |seed| tokio::spawn(play(seed)).await.unwrap_or_else(|_| panic!("repeat with SEED={seed}"));
    let played: Vec<_> = stream::iter(seeds).map(run).buffer_unordered(CONCURRENCY).collect().await;
    let [writes, terms] = [0, 1].map(|at| played.iter().map(|counts| counts[at]).sum::<usize>());
    println!("{} schedules: {writes} writes, {terms} terms", played.len());
    assert!(writes > 0 && terms > played.len(), "the schedules have tested nothing: TEST_SEED={first}");
}

/// What the clients have seen.
#[derive(Default)]
struct History {
    /// The revision or the error of each write. The position is the number in its key.
    writes: Vec<Result<i64, RequestError>>,
    /// Highest revision that a write or read has returned.
    revision: i64,
    stale_reads: usize,
}

/// A group with one client for each running member.
struct World {
    cluster: Cluster,
    members: Vec<u8>,
    clients: BTreeMap<u8, AbortOnDropHandle<((), ())>>,
    history: Arc<Mutex<History>>,
}

/// Runs one schedule. Returns the numbers of writes and of terms.
async fn play(seed: u64) -> [usize; 2] {
    let mut random = StdRng::seed_from_u64(seed);
    let size = *[3, 5].choose(&mut random).unwrap();
    let members: Vec<u8> = (1..=size).collect();
    let mut ranked = members.clone();
    ranked.shuffle(&mut random);
    let stakes: Vec<_> = ranked.iter().copied().zip([100_000, 10_000, 1000, 100, 10]).collect();
    let mut cluster = Cluster::formed(&members, size).await;
    cluster.set_stakes(&stakes).await;
    let mut world = World { cluster, members, clients: BTreeMap::new(), history: Arc::default() };
    (1..=size).for_each(|member| world.connect(member));
    for _ in 0..FAULTS {
        sleep(Duration::from_millis(random.random_range(0..FAULT_MS_MAX))).await;
        world.add_fault(&mut random).await;
    }
    world.repair().await;

    let World { mut cluster, members, clients, history } = world;
    // A leader hands over once per epoch.
    let epochs = async {
        while cluster.leader_of(&members) != Some(ranked[0]) {
            cluster.observe(&stakes);
            sleep(PAUSE * 10).await;
        }
    };
    let is_led = tokio::time::timeout(Duration::from_mins(1), epochs).await.is_ok();
    assert!(is_led, "member {} does not lead: {:#?}", ranked[0], cluster.statuses());
    for client in clients.into_values() {
        client.abort();
        assert!(client.await.unwrap_err().is_cancelled());
    }
    cluster.until("all members have the same state", |cluster| cluster.is_settled(&members, members.len())).await;
    cluster.get(1).confirm_read().await.unwrap();
    let is_replaced = |member: &u8| cluster.volume(*member).join("group.outdated").exists();
    assert!(!members.iter().any(is_replaced), "a member with an intact disk was taken for outdated");
    let writes = cluster.get(1).replica().read(|keyspace| history.lock().check(keyspace));
    let terms = usize::try_from(cluster.status(1).term).unwrap();
    cluster.end().await;
    [writes, terms]
}

impl World {
    async fn add_fault(&mut self, random: &mut StdRng) {
        let [any, other] = [(); 2].map(|()| *self.members.choose(random).unwrap());
        let leader = self.clients.keys().copied().find(|member| self.cluster.leader_of(&[*member]).is_some());
        let member = if random.random() { leader.unwrap_or(any) } else { any };
        match random.random_range(0..10) {
            0 | 1 => self.cluster.isolate(&[member]),
            2 => self.cluster.network.cut(hotkey(member), hotkey(other)),
            3 => self.cluster.network.set_latency(Duration::from_millis(random.random_range(1..30))),
            4 | 5 if self.clients.remove(&member).is_some() => self.cluster.crash(member).await,
            6 if self.clients.remove(&member).is_some() => self.cluster.stop(member).await,
            _ => self.repair().await,
        }
    }

    async fn repair(&mut self) {
        self.cluster.network.heal();
        self.cluster.network.set_latency(Duration::ZERO);
        for member in self.members.clone() {
            if !self.clients.contains_key(&member) {
                self.cluster.start(member).await;
                self.connect(member);
            }
        }
    }

    /// Starts the client of a member.
    fn connect(&mut self, member: u8) {
        let (consensus, history) = (self.cluster.get(member).clone(), self.history.clone());
        let mut observation = Observation::default();
        observation.access.owners = self.members.iter().map(|member| FakeKey::new(*member).hotkey()).collect();
        consensus.observe_access(observation);
        let client = async move { tokio::join!(write(&consensus, member, &history), read(&consensus, &history)) };
        self.clients.insert(member, AbortOnDropHandle::new(tokio::spawn(client)));
    }
}

async fn write(consensus: &ConsensusManager, member: u8, history: &Mutex<History>) {
    let writer = consensus.writer(FakeKey::new(member));
    loop {
        sleep(PAUSE).await;
        let number = {
            let results = &mut history.lock().writes;
            // This result stays if the member stops.
            results.push(Err(RequestError::Stopped));
            results.len() - 1
        };
        let result = writer.execute(put(number.to_string(), "")).await.map(|reply| reply.unwrap().revision);
        let mut history = history.lock();
        history.writes[number] = result;
        history.revision = history.revision.max(result.unwrap_or(0));
    }
}

async fn read(consensus: &ConsensusManager, history: &Mutex<History>) {
    loop {
        sleep(PAUSE).await;
        let known = history.lock().revision;
        if consensus.confirm_read().await.is_ok() {
            let revision = consensus.replica().read(Keyspace::revision);
            let mut history = history.lock();
            history.stale_reads += usize::from(revision < known);
            history.revision = history.revision.max(revision);
        }
    }
}

impl History {
    /// Compares the results with the final keys. Returns the number of confirmed writes.
    fn check(&self, keyspace: &Keyspace) -> usize {
        assert_eq!(self.stale_reads, 0, "reads have missed confirmed changes");
        for (number, result) in self.writes.iter().enumerate() {
            let found = keyspace.range(&Range::new(KeyRange::new(number.to_string(), []))).unwrap().keys.pop();
            assert!(found.as_ref().is_none_or(|key| key.version == 1), "write {number} has taken effect twice");
            let revision = found.map(|key| key.mod_revision);
            match result {
                Ok(confirmed) => assert_eq!(revision, Some(*confirmed), "write {number} was lost or has moved"),
                Err(RequestError::TimedOut | RequestError::Stopped) => {}
                Err(error) => assert_eq!(revision, None, "write {number} has taken effect after `{error}`"),
            }
        }
        self.writes.iter().flatten().count()
    }
}
