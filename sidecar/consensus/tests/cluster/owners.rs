//! Tests of groups with several owners, or with several replicas of one hotkey. Each member has its own network file.

#![expect(clippy::unwrap_used, reason = "a failed helper ends the test")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use sidecar_consensus::fake::{FakeKey, FakeNetwork, put};
use sidecar_consensus::{ConsensusConfig, ConsensusManager, RequestError, StakeObservation};
use sidecar_store::access::{Observation, ObservedNeuron};
use sidecar_store::keyspace::KeyspaceError;
use sidecar_util::config::{GroupConfig, Member, NetworkConfig};
use sidecar_util::http::{GroupRole, GroupStatus};
use sidecar_util::{Hotkey, MemberId, Sign as _, Tao, Uid};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Members have two digits: the seed of the hotkey, and the replica number.
type Number = u8;

fn hotkey(number: Number) -> Hotkey {
    FakeKey::new(number / 10).hotkey()
}

fn member(number: Number) -> Member {
    Member::new(MemberId { hotkey: hotkey(number), replica: number % 10 }, format!("{number}:1"))
}

/// The file of an owner. The minimum stake is 1000 rao.
fn file(own: &[Number], shared: &Value) -> NetworkConfig {
    let members: Vec<Member> = own.iter().copied().map(member).collect();
    let group = json!({
        "cluster_id": "test", "bootstrap_member": hotkey(10), "bootstrapped": false, "voters": 3, "timing": "test",
        "members": members, "shared": shared,
    });
    let file = json!({
        "network": "test", "endpoints": [], "netuid": 0, "genesis_hash": null, "minimum_stake": Tao::from_rao(1000),
        "verification_ttl_s": 60, "group": group,
    });
    serde_json::from_value(file).unwrap()
}

fn founder(own: &[Number], external: &[(Number, bool)]) -> NetworkConfig {
    let listed = |(number, vote): &(Number, bool)| json!({ "hotkey": hotkey(*number), "address": member(*number).address, "vote": vote });
    file(own, &json!({ "external": external.iter().map(listed).collect::<Vec<_>>() }))
}

fn joiner(own: &[Number]) -> NetworkConfig {
    file(own, &json!({ "join": [member(10)] }))
}

type Change = fn(&mut NetworkConfig);

struct Running {
    consensus: ConsensusManager,
    network: watch::Sender<Arc<NetworkConfig>>,
    group: watch::Sender<GroupConfig>,
    restart: watch::Sender<bool>,
}

struct Lab {
    links: FakeNetwork,
    disks: BTreeMap<Number, TempDir>,
    running: BTreeMap<Number, Running>,
    /// Stakes in rao, by the number of replica 0.
    stakes: BTreeMap<Number, u64>,
    block: u64,
    reserve_bytes: u64,
}

impl Lab {
    fn new() -> Self {
        let stakes = [10, 20, 30, 40].map(|number| (number, 5000)).into();
        let (disks, running) = (BTreeMap::new(), BTreeMap::new());
        Self { links: FakeNetwork::with_paused_clock(), disks, running, stakes, block: 0, reserve_bytes: 0 }
    }

    /// The founder has member 10, and another owner has 20 and 30.
    async fn shared(has_vote: bool) -> Self {
        let mut lab = Self::new();
        lab.start(10, founder(&[10], &[(20, has_vote), (30, has_vote)])).await;
        lab.start(20, joiner(&[20, 30])).await;
        lab.start(30, joiner(&[20, 30])).await;
        lab.until_voters(&[10, 20, 30], if has_vote { &[10, 20, 30] } else { &[10] }).await;
        lab
    }

    async fn start(&mut self, number: Number, file: NetworkConfig) {
        let folder = self.disks.entry(number).or_insert_with(|| tempfile::tempdir().unwrap()).path().join("group");
        let config = ConsensusConfig {
            replica: number % 10,
            netuid: file.netuid,
            reserve_bytes: self.reserve_bytes,
            ..ConsensusConfig::new(folder, hotkey(number))
        };
        let group = watch::Sender::new(file.group.clone().unwrap());
        let (network, restart) = (watch::Sender::new(Arc::new(file)), watch::Sender::new(false));
        let consensus =
            ConsensusManager::start(config, self.links.transport(hotkey(number)), group.subscribe()).await.unwrap();
        consensus.share(FakeKey::new(number / 10), network.subscribe(), restart.subscribe());
        self.links.open(&member(number), consensus.clone());
        self.running.insert(number, Running { consensus, network, group, restart });
        self.next_epoch();
    }

    async fn stop(&mut self, number: Number) {
        self.running.remove(&number).unwrap().consensus.shutdown().await;
        self.links.close(&member(number).address);
    }

    fn edit(&mut self, number: Number, file: NetworkConfig) {
        self.running[&number].group.send_replace(file.group.clone().unwrap());
        self.running[&number].network.send_replace(Arc::new(file));
        self.next_epoch();
    }

    /// Passes a metagraph to all members, together with the rules in their own files.
    fn next_epoch(&mut self) {
        self.block += 100;
        let neuron = |(number, rao): (&Number, &u64)| ObservedNeuron {
            hotkey: hotkey(*number),
            uid: Uid((*number).into()),
            stake: Tao::from_rao(*rao),
            validator_permit: true,
        };
        let neurons: Vec<ObservedNeuron> = self.stakes.iter().map(neuron).collect();
        for Running { consensus, network, group, .. } in self.running.values() {
            consensus.observe_access(Observation {
                block: self.block,
                neurons: neurons.clone(),
                members: group.borrow().members.iter().map(|member| member.hotkey).collect(),
                minimum_stake: network.borrow().minimum_stake,
                access: network.borrow().store.clone(),
                ..Observation::default()
            });
            let stakes = neurons.iter().map(|neuron| (neuron.hotkey, neuron.stake)).collect();
            consensus.observe_stakes(StakeObservation {
                block: self.block,
                tempo: 100,
                tiers: Vec::new(),
                stakes,
                inactive: [].into(),
            });
        }
    }

    fn get(&self, number: Number) -> &ConsensusManager {
        &self.running[&number].consensus
    }

    fn status(&self, number: Number) -> GroupStatus {
        self.get(number).status()
    }

    async fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + Duration::from_mins(1);
        while !condition(self) {
            let statuses = || self.running.keys().map(|number| self.status(*number)).collect::<Vec<_>>();
            assert!(Instant::now() < deadline, "timeout before {what}: {:#?}", statuses());
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until these members have a leader and these voters.
    async fn until_voters(&self, members: &[Number], voters: &[Number]) {
        let mut expected: Vec<Hotkey> = voters.iter().copied().map(hotkey).collect();
        expected.sort();
        let agrees = |status: GroupStatus| status.leader.is_some() && status.voters == expected;
        self.until("the voters are as expected", |lab| members.iter().all(|number| agrees(lab.status(*number)))).await;
    }

    /// Writes a key through a member, with its hotkey.
    async fn write(&self, number: Number, key: &str) -> Result<(), KeyspaceError> {
        self.get(number).writer(FakeKey::new(number / 10)).execute(put(key, "1")).await.unwrap().map(drop)
    }

    async fn reason(&self, number: Number) -> String {
        let members = self.get(10).ranking().await.members;
        members.into_iter().find(|member| member.weight.hotkey == hotkey(number)).unwrap().reason
    }

    async fn end(mut self) {
        for number in self.running.keys().copied().collect::<Vec<_>>() {
            self.stop(number).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn three_replicas_of_one_hotkey_write_side_by_side_and_survive_a_failure() {
    const ALL: [Number; 3] = [10, 11, 12];
    let mut lab = Lab::new();
    for number in ALL {
        lab.start(number, founder(&ALL, &[])).await;
    }
    lab.until_voters(&ALL, &ALL).await;
    let writers = ALL.map(|number| lab.get(number).writer(FakeKey::new(1)));
    for writer in writers.iter().cycle().take(9) {
        writer.execute(put("shared/a", "1")).await.unwrap().unwrap();
    }
    let generations = ALL.map(|number| lab.get(12).replica().read_state(|state| state.generation(member(number).id())));
    assert_eq!(generations, [1, (1 << 48) + 1, (2 << 48) + 1], "no replica has replaced the key of another");
    let author = lab.get(12).replica().read(|keyspace| keyspace.author(b"shared/a")).unwrap();
    assert_eq!(sidecar_store::proof::check(&author), Ok(hotkey(10)));

    let leader = ALL.into_iter().find(|number| lab.status(*number).role == GroupRole::Leader).unwrap();
    let other = ALL.into_iter().find(|number| *number != leader).unwrap();
    lab.stop(leader).await;
    assert_eq!(lab.write(other, "shared/b").await, Ok(()));

    // An empty disk replaces only the node of this replica.
    lab.disks.remove(&leader);
    let mut again = founder(&ALL, &[]);
    again.group.as_mut().unwrap().bootstrapped = true;
    lab.start(leader, again).await;
    lab.until("the replica votes again", |lab| lab.status(leader).role == GroupRole::Follower).await;
    assert_eq!((lab.write(leader, "shared/c").await, lab.status(leader).keys), (Ok(()), 3));
    lab.end().await;
}

#[tokio::test(start_paused = true)]
async fn other_owner_is_a_learner_until_it_gets_the_vote_and_leaves_when_it_is_removed() {
    let mut lab = Lab::shared(false).await;
    assert_eq!(lab.reason(20).await, "the founder has given it no vote");
    assert_eq!(lab.write(20, &format!("validators/{}/a", hotkey(20))).await, Ok(()));
    assert_eq!(
        lab.get(20).restore(sidecar_store::Command::RestorePart(<_>::default())).await,
        Err(RequestError::Denied)
    );
    let foreign = lab.get(20).writer(FakeKey::new(4)).execute(put("a", "1")).await;
    assert_eq!(foreign, Err(RequestError::Denied), "a learner passes on no writes of others");

    lab.edit(10, founder(&[10], &[(20, true), (30, true)]));
    lab.until_voters(&[10, 20, 30], &[10, 20, 30]).await;
    lab.stop(10).await;
    assert_eq!(lab.write(30, &format!("validators/{}/a", hotkey(30))).await, Ok(()));

    lab.start(10, founder(&[10], &[(20, true)])).await;
    lab.until_voters(&[10, 20], &[10]).await;
    lab.until("the removed member knows why", |lab| {
        lab.status(30).problem.is_some_and(|problem| problem.contains("group.external"))
    })
    .await;
    assert_eq!((lab.status(10).learners, lab.status(10).keys), (vec![hotkey(20)], 2));
    lab.end().await;
}

#[tokio::test(start_paused = true)]
async fn stake_decides_who_leads_and_votes_and_the_founder_decides_the_rules() {
    let mut lab = Lab::shared(true).await;
    let mut greedy = joiner(&[20, 30]);
    greedy.store.owners.push(hotkey(20));
    lab.edit(20, greedy);
    lab.stakes.insert(20, 1_000_000);
    for _ in 0..4 {
        lab.next_epoch();
        sleep(Duration::from_secs(1)).await;
    }
    lab.until("the other owner leads", |lab| lab.status(20).role == GroupRole::Leader).await;
    assert_eq!(lab.write(20, "anything").await, Err(KeyspaceError::PermissionDenied));

    let mut generous = founder(&[10], &[(20, true), (30, true)]);
    generous.store.owners.push(hotkey(30));
    lab.edit(10, generous);
    let is_owner = |lab: &Lab| {
        let role = lab.get(30).replica().read_state(|state| state.access().unwrap().role(&hotkey(30).to_string()));
        role == sidecar_util::access::StoreRole::Owner
    };
    lab.until("the leader applies the rules of the founder", is_owner).await;

    lab.stakes.insert(20, 999);
    lab.next_epoch();
    lab.until("the leader has lost its vote", |lab| lab.status(20).role == GroupRole::Learner).await;
    lab.until("there is a leader", |lab| lab.status(10).leader.is_some_and(|leader| leader != hotkey(20))).await;
    assert!(lab.reason(20).await.contains("minimum stake"));
    lab.stakes.remove(&20);
    lab.next_epoch();
    assert_eq!(lab.reason(20).await, "is not registered on the subnet");
    lab.end().await;
}

#[tokio::test(start_paused = true)]
async fn new_member_accepts_a_leader_of_a_third_owner() {
    let mut lab = Lab::shared(true).await;
    lab.stop(10).await;
    lab.until("the other owner leads", |lab| lab.status(20).leader.is_some_and(|leader| leader != hotkey(10))).await;
    lab.start(10, founder(&[10], &[(20, true), (30, true), (40, false)])).await;
    lab.start(40, joiner(&[40])).await;
    lab.until_voters(&[40], &[10, 20, 30]).await;
    assert_ne!(lab.status(40).leader, Some(hotkey(10)));
    lab.end().await;
}

#[tokio::test(start_paused = true)]
async fn both_sides_name_what_keeps_a_member_out() {
    let mut lab = Lab::new();
    lab.start(10, founder(&[10], &[(20, false)])).await;
    let changes: [(Change, &str); 3] = [
        (
            |file| file.group.as_mut().unwrap().timing = sidecar_util::config::TimingProfile::Lan,
            "the same `group.timing`",
        ),
        (|file| file.netuid.0 = 7, "a group has one subnet"),
        (|file| file.group.as_mut().unwrap().cluster_id = "other".into(), "belongs to group"),
    ];
    for (change, cause) in changes {
        let mut file = joiner(&[20]);
        change(&mut file);
        lab.start(20, file).await;
        lab.until(cause, |lab| {
            let sides = [lab.status(20).problem.unwrap_or_default(), lab.status(10).not_joined.concat()];
            sides.iter().all(|side| side.contains(cause))
        })
        .await;
        assert_eq!(lab.status(10).learners, []);
        lab.stop(20).await;
    }
    lab.start(20, joiner(&[20])).await;
    lab.until_voters(&[20], &[10]).await;
    lab.until("nothing is missing", |lab| lab.status(10).not_joined.is_empty()).await;
    lab.end().await;
}

#[tokio::test(start_paused = true)]
async fn list_of_another_signer_is_refused() {
    let mut lab = Lab::new();
    // Member 30 signs as the founder. Member 20 only trusts member 10, which relays that list.
    let mut other = founder(&[30], &[(10, false), (20, false)]);
    other.group.as_mut().unwrap().bootstrap_member = hotkey(30);
    lab.start(30, other).await;
    lab.start(10, file(&[10], &json!({ "join": [member(30)] }))).await;
    lab.until_voters(&[10], &[30]).await;
    lab.start(20, joiner(&[20])).await;
    lab.until("the list is refused", |lab| {
        lab.status(20).problem.is_some_and(|problem| problem.contains("no valid signature of the founder"))
    })
    .await;
    assert_eq!(lab.status(20).last_log_index, 0);
    lab.end().await;
}

#[tokio::test(start_paused = true)]
async fn full_volume_of_a_learner_does_not_stop_the_group() {
    let mut lab = Lab::shared(false).await;
    lab.stop(20).await;
    lab.reserve_bytes = u64::MAX;
    lab.start(20, joiner(&[20, 30])).await;
    for key in ["shared/a", "shared/b", "shared/c"] {
        assert_eq!(lab.write(10, key).await, Ok(()));
        sleep(Duration::from_secs(2)).await;
    }
    assert_eq!(lab.status(30).keys, 3);
    assert!(lab.status(20).keys < 3, "the learner keeps the rest of its volume for the signer");
    lab.end().await;
}

#[tokio::test(start_paused = true)]
async fn member_takes_no_data_of_a_store_that_is_larger_than_its_own_size() {
    let mut lab = Lab::shared(false).await;
    let larger = |mut file: NetworkConfig| {
        file.store.size_mib = Some(128);
        file
    };
    lab.edit(10, larger(founder(&[10], &[(20, false), (30, false)])));
    lab.edit(30, larger(joiner(&[20, 30])));
    lab.until("the member refuses", |lab| lab.status(20).problem.is_some_and(|text| text.contains("128 MiB"))).await;
    assert_eq!(lab.write(10, "shared/a").await, Ok(()));
    lab.until("the other member has the key", |lab| lab.status(30).keys == 1).await;
    assert_eq!(lab.status(20).keys, 0);
    lab.edit(20, larger(joiner(&[20, 30])));
    lab.until("the member has the key", |lab| lab.status(20).keys == 1).await;
    lab.end().await;
}

#[tokio::test(start_paused = true)]
async fn restarts_take_turns() {
    let mut lab = Lab::shared(true).await;
    let turns = |lab: &Lab| {
        [10, 20].map(|number| lab.running.get(&number).is_some_and(|_| lab.status(number).restart_turn == Some(true)))
    };
    lab.running[&20].restart.send_replace(true);
    lab.until("the first one has the turn", |lab| turns(lab) == [false, true]).await;
    lab.running[&10].restart.send_replace(true);
    lab.until("the second one waits", |lab| lab.get(10).replica().read_state(|state| state.restarts().len()) == 2)
        .await;
    lab.stop(20).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(turns(&lab), [false, false]);
    lab.start(20, joiner(&[20, 30])).await;
    lab.until("the second one has the turn", |lab| turns(lab) == [true, false]).await;
    lab.stop(30).await;
    lab.until("a failure ends the turn", |lab| turns(lab) == [false, false]).await;
    lab.end().await;
}
