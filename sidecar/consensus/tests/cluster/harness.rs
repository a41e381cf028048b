//! A group whose members tests can start, isolate, crash and wipe.
//!
//! All tests run on a paused clock, so their sleeps and timeouts do not depend on the speed of the host.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a failed helper ends the test")]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use sidecar_consensus::fake::{self, FakeNetwork};
use sidecar_consensus::{ConsensusConfig, ConsensusError, ConsensusManager, RequestError, StakeObservation};
use sidecar_store::keyspace::{Command, KeyRange, Range, Reply};
use sidecar_util::config::{GroupConfig, Member, SidecarTrial, TimingProfile};
use sidecar_util::consensus::ElectionReason;
use sidecar_util::http::GroupStatus;
use sidecar_util::{Hotkey, RAO_PER_TAO, Tao};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::Instant;

/// Time limit of each wait. A healthy group needs much less.
const DEADLINE: Duration = Duration::from_mins(1);
/// Time between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Path of a member's first log file on its volume.
pub(crate) const FIRST_LOG_FILE: &str = "group/log/0000000000000001.log";

pub(crate) fn hotkey(seed: u8) -> Hotkey {
    Hotkey::from([seed; 32])
}

pub(crate) fn member(seed: u8) -> Member {
    Member::new(hotkey(seed), format!("validator-{seed}:9101"))
}

/// A group whose members have small numbers. Member 1 is the bootstrap member.
pub(crate) struct Cluster {
    pub(crate) network: FakeNetwork,
    group: watch::Sender<GroupConfig>,
    /// The trial of each member that a test has given one before its start.
    pub(crate) trials: BTreeMap<u8, watch::Sender<Arc<SidecarTrial>>>,
    disks: BTreeMap<u8, TempDir>,
    running: BTreeMap<u8, ConsensusManager>,
    block: u64,
    /// For members that start next.
    pub(crate) reserve_bytes: u64,
    /// Members whose weights do not count in the next metagraph.
    pub(crate) inactive: Vec<u8>,
}

impl Cluster {
    /// Creates a group without starting its members.
    pub(crate) fn new(seeds: &[u8], voters: u8) -> Self {
        show_log();
        let group = GroupConfig {
            cluster_id: "test".into(),
            shared: <_>::default(),
            bootstrap_member: hotkey(1),
            bootstrapped: false,
            previous: Vec::new(),
            voters,
            timing: TimingProfile::Test,
            members: seeds.iter().map(|seed| member(*seed)).collect(),
        };
        let network = FakeNetwork::with_paused_clock();
        let (group, disks, running) = (watch::Sender::new(group), BTreeMap::new(), BTreeMap::new());
        Self {
            network,
            group,
            trials: BTreeMap::new(),
            disks,
            running,
            block: 0,
            reserve_bytes: 0,
            inactive: Vec::new(),
        }
    }

    /// Starts all members and waits until the group has all its voters.
    pub(crate) async fn formed(seeds: &[u8], voters: u8) -> Self {
        Self::new(seeds, voters).form().await
    }

    /// Like [`Self::formed`], with the timing that users have.
    pub(crate) async fn formed_with_default_timing(seeds: &[u8], voters: u8) -> Self {
        Self::formed_with(seeds, voters, TimingProfile::Lan).await
    }

    pub(crate) async fn formed_with(seeds: &[u8], voters: u8, timing: TimingProfile) -> Self {
        let cluster = Self::new(seeds, voters);
        cluster.edit(|group| group.timing = timing);
        cluster.form().await
    }

    async fn form(self) -> Self {
        let mut cluster = self;
        let (seeds, voters) = {
            let group = cluster.group.borrow();
            let seeds: Vec<u8> = group.members.iter().map(|member| member.hotkey.as_bytes()[0]).collect();
            (seeds, group.voters)
        };
        for seed in &seeds {
            cluster.start(*seed).await;
        }
        let wanted = usize::from(voters).min(seeds.len());
        cluster.until("the group is formed", |cluster| cluster.is_settled(&seeds, wanted)).await;
        cluster
    }

    /// Starts a member with its existing disk, or with an empty one.
    pub(crate) async fn start(&mut self, seed: u8) -> ConsensusManager {
        self.try_start(seed).await.unwrap()
    }

    pub(crate) async fn try_start(&mut self, seed: u8) -> Result<ConsensusManager, ConsensusError> {
        let disk = self.disks.entry(seed).or_insert_with(|| tempfile::tempdir().unwrap());
        let config = ConsensusConfig {
            reserve_bytes: self.reserve_bytes,
            trial: self.trials.entry(seed).or_default().subscribe(),
            ..ConsensusConfig::new(disk.path().join("group"), hotkey(seed))
        };
        let transport = self.network.transport(hotkey(seed));
        let consensus = ConsensusManager::start(config, transport, self.group.subscribe()).await?;
        let address = self.address(seed);
        self.network.open(&Member::new(hotkey(seed), address), consensus.clone());
        self.running.insert(seed, consensus.clone());
        Ok(consensus)
    }

    /// Shuts a member down cleanly.
    pub(crate) async fn stop(&mut self, seed: u8) {
        let consensus = self.running.remove(&seed).unwrap();
        consensus.shutdown().await;
        self.network.close(&self.address(seed));
    }

    /// Stops a member without a hand-over, like `kill -9`.
    pub(crate) async fn crash(&mut self, seed: u8) {
        self.isolate(&[seed]);
        let consensus = self.running.remove(&seed).unwrap();
        self.network.close(&self.address(seed));
        consensus.shutdown().await;
        self.network.heal();
    }

    /// Deletes the disk of a stopped member.
    pub(crate) fn wipe(&mut self, seed: u8) {
        assert!(!self.running.contains_key(&seed), "stop a member before its disk is wiped");
        self.disks.remove(&seed);
    }

    /// The folder that contains the data of a member's groups.
    pub(crate) fn volume(&self, seed: u8) -> &Path {
        self.disks[&seed].path()
    }

    /// Isolates members from all others, and from each other.
    pub(crate) fn isolate(&self, seeds: &[u8]) {
        for seed in seeds {
            self.network.isolate(hotkey(*seed), self.seeds().into_iter().map(hotkey));
        }
    }

    /// Changes the configuration of the group, like the operator.
    pub(crate) fn edit(&self, change: impl FnOnce(&mut GroupConfig)) {
        self.group.send_modify(change);
    }

    /// Passes a metagraph of a new epoch with these stakes, in TAO, to all members.
    pub(crate) fn observe(&mut self, stakes: &[(u8, u64)]) {
        self.block += 100;
        let stake = |(seed, tao): &(u8, u64)| (hotkey(*seed), Tao::from_rao(tao * RAO_PER_TAO));
        let stakes: Vec<_> = stakes.iter().map(stake).collect();
        for consensus in self.running.values() {
            let observation = StakeObservation {
                block: self.block,
                tempo: 100,
                tiers: Vec::new(),
                stakes: stakes.clone(),
                inactive: self.inactive.iter().copied().map(hotkey).collect(),
            };
            consensus.observe_stakes(observation);
        }
    }

    /// Sets stakes, and waits until all members have the resulting election weights.
    pub(crate) async fn set_stakes(&mut self, stakes: &[(u8, u64)]) {
        self.observe(stakes);
        let mut order = stakes.to_vec();
        order.sort_by_key(|(seed, tao)| (std::cmp::Reverse(*tao), *seed));
        let order: Vec<Hotkey> = order.iter().map(|(seed, _)| hotkey(*seed)).collect();
        self.until("the election weights are replicated", |cluster| {
            cluster.statuses().values().all(|status| {
                let known: Vec<Hotkey> = status.weights.iter().map(|weight| weight.hotkey).collect();
                known == order
            })
        })
        .await;
    }

    pub(crate) fn seeds(&self) -> Vec<u8> {
        self.disks.keys().copied().collect()
    }

    pub(crate) fn get(&self, seed: u8) -> &ConsensusManager {
        &self.running[&seed]
    }

    pub(crate) fn status(&self, seed: u8) -> GroupStatus {
        self.running[&seed].status()
    }

    pub(crate) fn statuses(&self) -> BTreeMap<u8, GroupStatus> {
        self.running.iter().map(|(seed, consensus)| (*seed, consensus.status())).collect()
    }

    /// The leader, if all given members agree on the same one.
    pub(crate) fn leader_of(&self, seeds: &[u8]) -> Option<u8> {
        let leader = self.running[seeds.first()?].leader()?;
        let known = seeds.iter().copied().find(|seed| hotkey(*seed) == leader)?;
        seeds.iter().all(|seed| self.running[seed].leader() == Some(leader)).then_some(known)
    }

    /// Whether the group consists of these members with this number of voters, and all have the same state.
    pub(crate) fn is_settled(&self, seeds: &[u8], voters: usize) -> bool {
        let statuses: Vec<GroupStatus> = seeds.iter().map(|seed| self.status(*seed)).collect();
        let expected: Vec<Hotkey> = seeds.iter().map(|seed| hotkey(*seed)).collect();
        let first = &statuses[0];
        self.leader_of(seeds).is_some()
            && statuses.iter().all(|status| {
                let mut known = [&status.voters[..], &status.learners[..]].concat();
                known.sort();
                let same = (status.applied_index, &status.state_hash) == (first.applied_index, &first.state_hash);
                known == expected && status.voters.len() == voters && same
            })
    }

    /// Waits for a condition. Panics with the status of all members at the deadline.
    pub(crate) async fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.find(what, |cluster| condition(cluster).then_some(())).await;
    }

    /// Waits until these members agree on a leader among them.
    pub(crate) async fn elected(&self, seeds: &[u8]) -> u8 {
        self.find("there is a leader", |cluster| cluster.leader_of(seeds)).await
    }

    /// Waits until members 1, 2 and 3 agree on a leader. Returns the leader, followed by the other two.
    pub(crate) async fn leader_and_followers(&self) -> [u8; 3] {
        let leader = self.elected(&[1, 2, 3]).await;
        let mut seeds = [1, 2, 3];
        seeds.sort_by_key(|seed| *seed != leader);
        seeds
    }

    /// Waits until a member knows why its leader was elected.
    pub(crate) async fn reason_of_leader(&self, seed: u8) -> ElectionReason {
        self.find("the reason of the election is known", |cluster| {
            let last = cluster.get(seed).replica().read_state(|state| state.elections().last().copied())?;
            (last.term == cluster.status(seed).term).then_some(last.reason)
        })
        .await
    }

    async fn find<T>(&self, what: &str, search: impl Fn(&Self) -> Option<T>) -> T {
        let deadline = Instant::now() + DEADLINE;
        loop {
            if let Some(found) = search(self) {
                return found;
            }
            assert!(Instant::now() < deadline, "timeout before {what}: {:#?}", self.statuses());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Executes a command through one of the members, and retries until there is a result. The command may take effect more
    /// than once.
    pub(crate) async fn execute(&self, command: Command, seeds: &[u8]) -> Reply {
        let deadline = Instant::now() + DEADLINE;
        for seed in seeds.iter().cycle() {
            match self.get(*seed).execute(command.clone()).await {
                Ok(reply) => return reply.unwrap(),
                Err(error) => assert!(error != RequestError::Stopped && Instant::now() < deadline, "{error}"),
            }
        }
        panic!("there are no members");
    }

    /// Sets a key, and waits until the given members have applied the change.
    pub(crate) async fn put(&self, key: &str, value: &str, seeds: &[u8]) {
        self.execute(fake::put(key, value), seeds).await;
        self.until("all members have the key", |cluster| seeds.iter().all(|seed| cluster.holds(*seed, key, value)))
            .await;
    }

    /// Writes so much that these members replace their logs with snapshots, and delete their first log files.
    pub(crate) async fn write_until_purged(&self, seeds: &[u8]) {
        for _ in 0..34 {
            self.execute(fake::put("large", vec![7; 1024 * 1024]), seeds).await;
        }
        let is_purged = |seed: &u8| !self.volume(*seed).join(FIRST_LOG_FILE).exists();
        self.until("the logs are purged", |_| seeds.iter().all(is_purged)).await;
    }

    /// The value of a key on one member, which may not have the latest one.
    pub(crate) fn value(&self, seed: u8, key: &str) -> Option<Vec<u8>> {
        let read = Range::new(KeyRange::new(key, []));
        let found = self.get(seed).replica().read(|keyspace| keyspace.range(&read)).unwrap();
        found.keys.into_iter().next().map(|found| found.value)
    }

    pub(crate) fn holds(&self, seed: u8, key: &str, value: &str) -> bool {
        self.value(seed, key).is_some_and(|found| found == value.as_bytes())
    }

    fn address(&self, seed: u8) -> String {
        let group = self.group.borrow();
        let listed = group.members.iter().find(|listed| listed.hotkey == hotkey(seed));
        listed.map_or_else(|| member(seed).address, |listed| listed.address.clone())
    }

    /// Stops all members.
    pub(crate) async fn end(mut self) {
        for seed in self.running.keys().copied().collect::<Vec<_>>() {
            self.crash(seed).await;
        }
    }
}

/// Prints the log of failed tests. Set `RUST_LOG=sidecar_consensus=debug` for details.
fn show_log() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    // Fails if another test of this process has installed the subscriber.
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
}
