//! A store with three members, whose network the tests can cut.

mod admission;
mod forwarder;
mod pod;

use std::convert::Infallible;
use std::time::UNIX_EPOCH;

use futures::FutureExt as _;
use parking_lot::Mutex;
use sidecar_consensus::fake::{self, FakeKey, FakeNetwork};
use sidecar_consensus::{ConsensusConfig, ConsensusManager, ExternalReply, ExternalRequest, RequestError, Writer};
use sidecar_etcd_api::etcdserverpb::{MemberListRequest, MemberListResponse, RequestOp, TxnRequest, request_op};
use sidecar_store::access::{Observation, ObservedNeuron};
use sidecar_store::envelope::{Certificate, Envelope, EnvelopeError};
use sidecar_store::token::Token;
use sidecar_store::{Command, Reply};
use sidecar_util::access::StoreRole;
use sidecar_util::config::{GroupConfig, Member as Listed, TimingProfile};
use sidecar_util::{Hotkey, Sign, Tao, Uid};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::transport::Server;
use tower::Service;

use super::*;
use crate::protocol::calls::{KEEP_ALIVE, SUBMIT, WATCH};
use crate::protocol::errors::failure;
use crate::protocol::listener::listen;
use crate::{Login, Remote, Services, forward};

struct Group {
    network: FakeNetwork,
    members: Vec<(ConsensusManager, Client, TempDir)>,
    _list: watch::Sender<GroupConfig>,
}

fn hotkey(seed: u8) -> Hotkey {
    Hotkey::from([seed; 32])
}

impl Group {
    async fn formed() -> Self {
        Self::formed_with(|_, _| Clients::Unknown).await
    }

    async fn formed_with(clients: impl Fn(u8, &ConsensusManager) -> Clients) -> Self {
        let listed = |seed| Listed::new(hotkey(seed), format!("validator-{seed}:9101"));
        let list = watch::Sender::new(GroupConfig {
            cluster_id: "test".into(),
            shared: <_>::default(),
            bootstrap_member: hotkey(0),
            bootstrapped: false,
            previous: vec![],
            voters: 3,
            timing: TimingProfile::Test,
            members: (0..3).map(listed).collect(),
        });
        let (network, mut members) = (FakeNetwork::with_paused_clock(), vec![]);
        for seed in 0..3 {
            let folder = tempfile::tempdir().unwrap();
            let config = ConsensusConfig::new(folder.path().join("group"), hotkey(seed));
            let consensus =
                ConsensusManager::start(config, network.transport(hotkey(seed)), list.subscribe()).await.unwrap();
            network.open(&listed(seed), consensus.clone());
            let client = Client::of(Member::of_group(
                Settings { clients: clients(seed, &consensus), ..settings() },
                consensus.clone(),
            ));
            members.push((consensus, client, folder));
        }
        let group = Self { network, members, _list: list };
        group.until(|status| status.voters.len() == 3 && status.leader.is_some()).await;
        group
    }

    async fn until(&self, is_so: impl Fn(&sidecar_util::http::GroupStatus) -> bool) {
        let start = Instant::now();
        while !self.members.iter().all(|(consensus, ..)| is_so(&consensus.status())) {
            assert!(start.elapsed() < Duration::from_mins(1), "timeout");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn client(&self, index: usize) -> &Client {
        &self.members[index].1
    }

    /// The leader and the other members.
    fn leader(&self) -> (usize, [usize; 2]) {
        let leader = self.members[0].0.leader().unwrap();
        let leader = (0..3).find(|index| hotkey(u8::try_from(*index).unwrap()) == leader).unwrap();
        (leader, [(leader + 1) % 3, (leader + 2) % 3])
    }

    fn isolate(&self, index: usize) {
        self.network.isolate(hotkey(u8::try_from(index).unwrap()), (0..3).map(hotkey));
    }

    async fn end(self) {
        for (consensus, client, _) in &self.members {
            client.member.stop();
            self.network.heal();
            consensus.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn watch_misses_nothing_while_the_leader_changes() {
    let group = Group::formed().await;
    let (leader, [writer, other]) = group.leader();
    let read = async |member: usize| {
        let mut watch = group.client(member).watch().await;
        assert_eq!(watch.create(2).await.watch_id, 0);
        let mut seen = Vec::new();
        while seen.last().is_none_or(|last| *last < 301) {
            let response = watch.next().await;
            assert!(!response.canceled);
            seen.extend(revisions(&response.events));
        }
        assert!(seen.into_iter().eq(2..302), "member {member}");
    };
    let write = async {
        for value in 0..300 {
            if value == 100 {
                group.isolate(leader);
            }
            if value == 200 {
                // The old leader follows the new one.
                group.network.heal();
            }
            group.client(writer).put("a", value.to_string()).await.unwrap();
        }
    };
    tokio::join!(write, read(leader), read(writer), read(other));
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn all_members_show_the_same_group_and_the_same_keys() {
    let group = Group::formed().await;
    let (leader, _) = group.leader();
    for index in 0..3 {
        group.client(index).put("a", index.to_string()).await.unwrap();
        for (reader, (consensus, client, _)) in group.members.iter().enumerate() {
            assert_eq!(client.get("a").await.unwrap().unwrap(), index.to_string().as_bytes());
            let status: StatusResponse =
                client.call("/etcdserverpb.Maintenance/Status", StatusRequest {}).await.unwrap();
            assert_eq!(status.leader, group.members[leader].0.node_id());
            assert!(status.raft_term > 0 && status.raft_index >= status.raft_applied_index && !status.is_learner);
            let list: MemberListResponse =
                client.call("/etcdserverpb.Cluster/MemberList", MemberListRequest::default()).await.unwrap();
            let header = list.header.unwrap();
            assert_eq!((header.member_id, list.members.len()), (consensus.node_id(), 3));
            let named = list.members.iter().find(|member| member.id == header.member_id).unwrap();
            assert_eq!((&*named.name, &*named.peer_ur_ls[0]), ("test", &*format!("https://validator-{reader}:9101")));
        }
    }
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn member_without_a_leader_answers_only_serializable_reads() {
    let group = Group::formed().await;
    let (_, [alone, _]) = group.leader();
    group.client(alone).put("a", "1").await.unwrap();
    group.isolate(alone);
    let is_leaderless = |consensus: &ConsensusManager| consensus.leader().is_none();
    while !is_leaderless(&group.members[alone].0) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let client = group.client(alone);
    let range = |serializable| RangeRequest { key: b"a".into(), serializable, ..RangeRequest::default() };
    let path = "/etcdserverpb.KV/Range";
    assert_eq!(client.call::<_, RangeResponse>(path, range(true)).await.unwrap().kvs.len(), 1);
    let (read, mut watch) = (client.call::<_, RangeResponse>(path, range(false)), client.watch().await);
    watch.create(0).await;
    let errors = [read.await.unwrap_err(), client.put("a", "2").await.unwrap_err()];
    assert_eq!(
        errors.each_ref().map(|error| (error.code(), error.message())),
        [(Code::Unavailable, "etcdserver: no leader"), (Code::Unavailable, "etcdserver: request timed out"),]
    );
    // Clients of etcd set this if they want to hear at once that there is no leader.
    let mut impatient = client.request(range(true));
    impatient.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let codec = ProstCodec::<RangeRequest, RangeResponse>::default();
    let refused = client.grpc().await.unary(impatient, PathAndQuery::from_static(path), codec).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: no leader");
    group.network.heal();
    client.put("b", "").await.unwrap();
    let events = watch.next().await.events;
    assert_eq!((events.len(), &*events[0].kv.as_ref().unwrap().key), (1, &b"b"[..]));
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn watches_requests_and_leases_end_when_the_validator_falls_below_the_minimum_stake() {
    let group = Group::formed_with(|seed, consensus| Clients::Hotkey(consensus.writer(FakeKey::new(seed)))).await;
    let observe = |block, stake| {
        let neuron = |seed: u8| ObservedNeuron {
            hotkey: FakeKey::new(seed).hotkey(),
            uid: Uid(seed.into()),
            stake: Tao::from_rao(if seed == 0 { stake } else { 1000 }),
            validator_permit: true,
        };
        let members = (0..3).map(|seed| FakeKey::new(seed).hotkey()).collect();
        let neurons = (0..3).map(neuron).collect();
        let minimum_stake = Tao::from_rao(1000);
        let observation = Observation { block, neurons, members, minimum_stake, ..Observation::default() };
        group.members.iter().for_each(|(consensus, ..)| consensus.observe_access(observation.clone()));
    };
    let (poor, other) = (group.client(0), group.client(1));
    // A request waits until the group has read the chain.
    let early = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        observe(100, 1000);
    };
    let (written, ()) = tokio::join!(poor.put("shared/a", "1"), early);
    written.unwrap();
    let denied = other.put("other", "").await.unwrap_err();
    assert_eq!((denied.code(), denied.message()), (Code::PermissionDenied, "etcdserver: permission denied"));
    let reason = denied.metadata().get("reason").unwrap().to_str().unwrap();
    assert!(reason.starts_with("no rule lets `validator` write these keys"), "{reason}");
    assert_eq!(denied.metadata().get("role").unwrap(), "validator");
    let replica = group.members[1].0.replica();
    assert_eq!((replica.denials(), replica.watches()), ([(StoreRole::Validator, 1)].into(), 0));
    let grant = LeaseGrantRequest { ttl: 100, id: 0 };
    let lease: LeaseGrantResponse = poor.call("/etcdserverpb.Lease/LeaseGrant", grant).await.unwrap();
    assert!(poor.renew(lease.id).await > 0);
    assert_eq!(other.renew(lease.id).await, 0, "the lease belongs to another hotkey");
    let shared = || WatchCreateRequest { key: b"shared/".into(), range_end: b"shared0".into(), ..<_>::default() };
    let (mut watch, mut watch_of_other) = (poor.watch().await, other.watch().await);
    assert!(!watch.create_with(shared()).await.canceled);
    assert!(!watch_of_other.create_with(shared()).await.canceled);
    assert_eq!(replica.watches(), 1);
    other.put("shared/a", "2").await.unwrap();
    assert_eq!((watch.next().await.events.len(), watch_of_other.next().await.events.len()), (1, 1));

    observe(101, 999);
    let canceled = watch.next().await;
    assert!(canceled.canceled && canceled.events.is_empty());
    assert!(canceled.cancel_reason.starts_with("etcdserver: permission denied: "), "{canceled:?}");
    assert!(canceled.cancel_reason.contains("below the minimum"), "{canceled:?}");
    for refused in [poor.put("shared/a", "").await.map(drop), poor.get("shared/a").await.map(drop)] {
        assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    }
    assert_eq!(poor.renew(lease.id).await, 0);
    assert!(watch.create_with(shared()).await.canceled);
    other.put("shared/a", "3").await.unwrap();
    assert_eq!(watch_of_other.next().await.events.len(), 1);
    group.end().await;
}

/// Connections of a hotkey outside the group to all members.
struct Outside {
    members: watch::Sender<Vec<(String, Channel)>>,
    /// Closes the connections of a member.
    close: Vec<Arc<Mutex<CancellationToken>>>,
    stop: CancellationToken,
}

impl Outside {
    fn new(group: &Group, hotkey: Hotkey) -> Self {
        let (mut members, mut close) = (vec![], vec![]);
        for (consensus, ..) in &group.members {
            let settings = Settings { clients: Clients::Outside, ..settings() };
            let member = Arc::new(Member::of_group(settings, consensus.clone()));
            let closing = Arc::new(Mutex::new(CancellationToken::new()));
            close.push(closing.clone());
            let connect = tower::service_fn(move |_| {
                let [(client, mut near), (mut far, server)] = [(); 2].map(|()| tokio::io::duplex(64 * 1024));
                let (close, services) = (closing.lock().clone(), member.clone());
                let services = Services::for_hotkey(services, hotkey, close.clone());
                let incoming =
                    futures::stream::iter([Ok::<_, std::io::Error>(server)]).chain(futures::stream::pending());
                tokio::spawn(Server::builder().serve_with_incoming(services, incoming));
                tokio::spawn(async move {
                    close.run_until_cancelled(tokio::io::copy_bidirectional(&mut near, &mut far)).await
                });
                async { Ok::<_, std::io::Error>(TokioIo::new(client)) }
            });
            members.push((String::new(), Endpoint::from_static("http://store").connect_with_connector_lazy(connect)));
        }
        Self { members: watch::Sender::new(members), close, stop: CancellationToken::new() }
    }

    /// Closes all connections to a member. The next request connects again.
    fn break_connections(&self, member: usize) {
        std::mem::take(&mut *self.close[member].lock()).cancel();
    }

    /// A client that uses a forwarder with this key.
    fn client(&self, group: &Group, key: Arc<dyn Sign>) -> Client {
        let (client, server) = tokio::io::duplex(64 * 1024);
        let incoming = futures::stream::iter([Ok(server)]).chain(futures::stream::pending());
        let remote = Remote { group: "test".into(), key, members: self.members.subscribe() };
        tokio::spawn(forward(incoming, remote, self.stop.clone()));
        let mut client = Some(TokioIo::new(client));
        let connect = tower::service_fn(move |_| {
            let client = client.take().ok_or_else(|| std::io::Error::other("there is one connection"));
            async { client }
        });
        let channel = Endpoint::from_static("http://store").connect_with_connector_lazy(connect);
        Client { member: group.client(0).member.clone(), channel, token: None }
    }
}

/// The group knows a miner, and a validator of another owner to which a binding gives the shared keys.
fn observe_external_clients(group: &Group, validator: Hotkey, miner: Hotkey) {
    let neuron = |(uid, hotkey)| ObservedNeuron {
        hotkey,
        uid: Uid(uid),
        stake: Tao::from_rao(1000),
        validator_permit: hotkey == validator,
    };
    let observation = Observation {
        block: 100,
        neurons: [(0, validator), (1, miner)].map(neuron).into(),
        access: serde_json::from_str(
            r#"{"bindings": [{"to": "validator", "read": ["miners/"], "write": ["shared/"]}]}"#,
        )
        .unwrap(),
        minimum_stake: Tao::from_rao(1000),
        ..Observation::default()
    };
    group.members.iter().for_each(|(consensus, ..)| consensus.observe_access(observation.clone()));
}

#[tokio::test(start_paused = true)]
async fn client_outside_the_group_writes_once_and_misses_nothing_while_connections_break() {
    let group = Group::formed().await;
    let (key, miner) = (FakeKey::new(8), FakeKey::new(9));
    observe_external_clients(&group, key.hotkey(), miner.hotkey());
    let outside = Outside::new(&group, key.hotkey());
    let client = outside.client(&group, key.clone());
    let mut watch = client.watch().await;
    let shared = WatchCreateRequest { key: b"shared/".into(), range_end: b"shared0".into(), ..<_>::default() };
    assert!(!watch.create_with(shared).await.canceled);
    let write = async {
        for round in 0..60 {
            // Several requests share an envelope.
            let puts = (0..5).map(|number| {
                let (client, key) = (&client, format!("shared/{round}/{number}"));
                async move { client.put(&key, "").await }
            });
            for written in futures::future::join_all(puts).await {
                written.unwrap();
            }
        }
    };
    let read = async {
        let mut seen = vec![];
        while seen.len() < 300 {
            let response = watch.next().await;
            assert!(!response.canceled && !response.created);
            seen.extend(revisions(&response.events));
        }
        seen
    };
    let broken = async {
        for member in (0..3).cycle() {
            tokio::time::sleep(Duration::from_millis(40)).await;
            outside.break_connections(member);
        }
    };
    let seen = tokio::select! {
        ((), seen) = futures::future::join(write, read) => seen,
        () = broken => unreachable!(),
    };
    assert!(seen.windows(2).all(|pair| pair[0] + 1 == pair[1]), "a gap, or a repeated event: {seen:?}");
    let range = RangeRequest { key: b"shared/".into(), range_end: b"shared0".into(), ..RangeRequest::default() };
    let keys = client.call::<_, RangeResponse>("/etcdserverpb.KV/Range", range).await.unwrap().kvs;
    assert!(keys.len() == 300 && keys.iter().all(|key| key.version == 1), "a write has taken effect twice");
    outside.stop.cancel();
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn rights_and_limits_outside_the_group_are_those_of_the_hotkey() {
    let group = Group::formed().await;
    let [validator, miner, unknown] = [7, 8, 9].map(FakeKey::new);
    observe_external_clients(&group, validator.hotkey(), miner.hotkey());
    let connect = |key: &Arc<FakeKey>| {
        let outside = Outside::new(&group, key.hotkey());
        (outside.client(&group, key.clone()), outside)
    };
    let [(validator, _one), (client, outside), (unknown, _three)] = [&validator, &miner, &unknown].map(connect);
    let reason = |error: &Status| error.metadata().get("reason").map_or("", |text| text.to_str().unwrap()).to_owned();
    validator.put("shared/a", "1").await.unwrap();
    assert_eq!(client.get("shared/a").await.unwrap().unwrap(), b"1");
    let own = format!("miners/{}/a", miner.hotkey());
    client.put(&own, "2").await.unwrap();
    assert_eq!(validator.get(&own).await.unwrap().unwrap(), b"2");
    let grant = LeaseGrantRequest { ttl: 100, id: 0 };
    let lease: LeaseGrantResponse = client.call("/etcdserverpb.Lease/LeaseGrant", grant).await.unwrap();
    assert!(client.renew(lease.id).await > 0);
    assert_eq!(validator.renew(lease.id).await, 0, "the lease belongs to another hotkey");

    let denied = client.put("shared/a", "3").await.unwrap_err();
    assert_eq!((denied.code(), denied.message()), (Code::PermissionDenied, "etcdserver: permission denied"));
    assert!(reason(&denied).starts_with("no rule lets `miner` write these keys"), "{denied:?}");
    for denied in [unknown.get("shared/a").await.map(drop), unknown.put("shared/a", "").await.map(drop)] {
        let denied = denied.unwrap_err();
        assert!(reason(&denied).contains("not registered on the subnet"), "{denied:?}");
    }
    // Without the forwarder, nobody signs the change.
    let direct = Client { channel: outside.members.borrow()[0].1.clone(), ..client };
    let unsigned = direct.put(&own, "3").await.unwrap_err();
    assert!(unsigned.message().contains("mycelium-sidecar store connect"), "{unsigned:?}");
    assert_eq!(direct.get(&own).await.unwrap().unwrap(), b"2");

    let value = vec![0; 1024 * 1024];
    for key in ["shared/b", "shared/c"] {
        validator.put(key, value.clone()).await.unwrap();
    }
    let range = |limit| RangeRequest { key: b"shared/".into(), range_end: b"shared0".into(), limit, ..<_>::default() };
    let read = async |limit| direct.call::<_, RangeResponse>("/etcdserverpb.KV/Range", range(limit)).await;
    assert_eq!(read(2).await.unwrap().kvs.len(), 2);
    let error = read(0).await.unwrap_err();
    assert!(error.code() == Code::ResourceExhausted && error.message().contains("with `limit`"), "{error:?}");
    // After a burst, each watch waits for its turn.
    let (start, mut watch) = (Instant::now(), direct.watch().await);
    let shared = || WatchCreateRequest { key: b"shared/a".into(), ..WatchCreateRequest::default() };
    for _ in 0..100 {
        assert!(!watch.create_with(shared()).await.canceled);
    }
    assert!(start.elapsed() > Duration::from_millis(500), "{:?}", start.elapsed());
    let refused = watch.create_with(shared()).await;
    assert!(refused.canceled && refused.cancel_reason.contains("too many watches"), "{refused:?}");
    let flood = futures::future::join_all((0..200).map(|_| direct.get("shared/a"))).await;
    let refused: Vec<Code> = flood.into_iter().filter_map(Result::err).map(|error| error.code()).collect();
    assert!(refused.len() > 100 && refused.iter().all(|code| *code == Code::ResourceExhausted), "{refused:?}");
    group.end().await;
}

/// A member as a client outside the group reaches it, on a network that loses messages.
struct Lossy {
    member: ConsensusManager,
    hotkey: Hotkey,
    /// The error of the next command, and whether the command takes effect.
    fault: Mutex<Option<(RequestError, bool)>>,
    /// Commands that have not arrived.
    delayed: Mutex<Vec<Command>>,
}

impl Lossy {
    async fn new(group: &Group, key: &FakeKey) -> Arc<Self> {
        observe_external_clients(group, key.hotkey(), hotkey(9));
        let member = group.members[0].0.clone();
        member.replica().until_chain_is_read().await;
        Arc::new(Self { member, hotkey: key.hotkey(), fault: Mutex::default(), delayed: Mutex::default() })
    }

    async fn send(&self, command: Command) -> Reply {
        match self.member.handle_external(ExternalRequest::Submit(command), self.hotkey).await.unwrap() {
            ExternalReply::Executed(reply) => reply,
            ExternalReply::Generation(_) => panic!("the reply to another request"),
        }
    }
}

#[tonic::async_trait]
impl sidecar_consensus::Group for Lossy {
    fn id(&self) -> &str {
        self.member.cluster_id()
    }

    fn timeout(&self) -> Duration {
        Duration::from_mins(1)
    }

    async fn generation(&self, hotkey: &Hotkey) -> Result<u64, RequestError> {
        Ok(self.member.replica().read_state(|state| state.generation((*hotkey).into())))
    }

    async fn submit(&self, command: Command) -> Result<Reply, RequestError> {
        let fault = self.fault.lock().take();
        let Some((error, takes_effect)) = fault else { return Ok(self.send(command).await) };
        if takes_effect {
            self.send(command).await;
        } else {
            self.delayed.lock().push(command);
        }
        Err(error)
    }
}

#[tokio::test(start_paused = true)]
async fn envelope_that_skips_a_number_changes_nothing() {
    let (group, key) = (Group::formed().await, FakeKey::new(8));
    let (member, process) = (Lossy::new(&group, &key).await, ed25519_dalek::SigningKey::from_bytes(&[3; 32]));
    let (hotkey, public) = (key.hotkey(), process.verifying_key().to_bytes());
    let signature = key.sign(&Certificate::statement("test", 1, &public)).await.unwrap().to_vec();
    member.send(Command::Certify(Certificate { hotkey, key: public, generation: 1, signature })).await;
    let send = |number: u64| {
        let commands = vec![fake::put("shared/a", number.to_string())];
        member.send(Command::Envelope(Envelope::new("test", hotkey, &process, number, commands)))
    };
    assert_eq!(send(2).await, Reply::Envelope(Err(EnvelopeError::Gap { found: 2, next: 1 })));
    assert_eq!(group.client(1).get("shared/a").await.unwrap(), None);
    for number in [1, 2] {
        send(number).await;
    }
    assert_eq!(group.client(1).get("shared/a").await.unwrap().unwrap(), b"2");
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn write_after_an_error_leaves_no_gap_and_is_not_overwritten_by_the_failed_one() {
    let (group, key) = (Group::formed().await, FakeKey::new(8));
    let member = Lossy::new(&group, &key).await;
    let (writer, sending) = Writer::new(member.clone(), key.clone());
    tokio::spawn(sending);
    let put = |value| writer.execute_within(fake::put("shared/a", value), Duration::ZERO);
    let mut revision = put("first").await.unwrap().unwrap().revision;
    let faults =
        [(RequestError::TimedOut, false), (RequestError::TimedOut, true), (RequestError::TooManyRequests, false)];
    for (error, takes_effect) in faults {
        // The second fault hits the repair of the first one.
        for _ in 0..2 {
            *member.fault.lock() = Some((error, takes_effect));
            assert_eq!(put("failed").await, Err(error));
        }
        revision += 1 + i64::from(takes_effect);
        assert_eq!(put("next").await.unwrap().unwrap().revision, revision);
        let delayed = std::mem::take(&mut *member.delayed.lock());
        for late in delayed {
            member.send(late).await;
        }
        assert_eq!(group.client(1).get("shared/a").await.unwrap().unwrap(), b"next");
    }
    let generation = member.member.replica().read_state(|state| state.generation(key.hotkey().into()));
    assert_eq!(generation, 1, "the hotkey signs only once");
    group.end().await;
}

/// A connection to services in this process.
fn channel_to<S>(services: S) -> Channel
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible, Future: Send>,
    S: Clone + Send + Sync + 'static,
{
    Endpoint::from_static("http://store").connect_with_connector_lazy(tower::service_fn(move |_| {
        let ((client, server), services) = (tokio::io::duplex(64 * 1024), services.clone());
        let incoming = futures::stream::iter([Ok(server)]).chain(futures::stream::pending());
        tokio::spawn(async move { listen(incoming, |_| services.clone(), &CancellationToken::new()).await });
        async { Ok::<_, std::io::Error>(TokioIo::new(client)) }
    }))
}

/// The first member, as clients outside the group see it.
fn for_outside(group: &Group) -> Arc<Member> {
    Arc::new(Member::of_group(Settings { clients: Clients::Outside, ..settings() }, group.members[0].0.clone()))
}

#[tokio::test(start_paused = true)]
async fn write_that_took_effect_is_never_reported_as_refused() {
    let (group, key) = (Group::formed().await, FakeKey::new(8));
    observe_external_clients(&group, key.hotkey(), hotkey(9));
    let services = Services::for_hotkey(for_outside(&group), key.hotkey(), CancellationToken::new());
    let errors = Arc::new(Mutex::new(Vec::<Status>::new()));
    let next_errors = errors.clone();
    let faulty = tower::service_fn(move |request| {
        let (response, error) = (services.clone().call(request), next_errors.lock().pop());
        response.map(|response| error.map_or(response, |error| Ok(error.into_http())))
    });
    let outside = Outside::new(&group, key.hotkey());
    outside.members.send_replace(vec![(String::new(), channel_to(faulty))]);
    let client = outside.client(&group, key);
    client.put("shared/a", "1").await.unwrap();
    // The response is lost, and the retry is refused.
    *errors.lock() = vec![failure(RequestError::Denied), Status::unavailable("connection reset")];
    assert_eq!(client.put("shared/a", "2").await.unwrap_err().message(), "etcdserver: request timed out");
    assert_eq!(client.get("shared/a").await.unwrap().unwrap(), b"2");
    client.put("shared/a", "3").await.unwrap();
    assert_eq!(client.get("shared/a").await.unwrap().unwrap(), b"3");
    group.end().await;
}

fn token(key: &FakeKey, group: &str, seconds: i64) -> String {
    let expires_s = UNIX_EPOCH.elapsed().unwrap().as_secs().saturating_add_signed(seconds);
    Token { hotkey: key.hotkey(), expires_s }.encode(group, |text| key.sign(text).now_or_never().unwrap().unwrap())
}

#[tokio::test(start_paused = true)]
async fn token_reads_with_the_rights_of_its_hotkey_and_changes_nothing() {
    let (group, [validator, miner]) = (Group::formed().await, [7, 8].map(FakeKey::new));
    observe_external_clients(&group, validator.hotkey(), miner.hotkey());
    let outside = Outside::new(&group, validator.hotkey());
    outside.client(&group, validator.clone()).put("shared/a", "1").await.unwrap();
    let member = for_outside(&group);
    let login = Login::new(member.clone(), "test", CancellationToken::new());
    let mut client = Client { member, channel: channel_to(login.clone()), token: None };
    assert_eq!(client.get("shared/a").await.unwrap_err().message(), "etcdserver: user name is empty");
    client.token = Some(token(&miner, "test", 3600));
    assert_eq!(client.get("shared/a").await.unwrap().unwrap(), b"1");
    assert_eq!(login.hotkey().await, miner.hotkey());
    assert_eq!(client.get("validators/a").await.unwrap_err().code(), Code::PermissionDenied);
    assert!(client.watch().await.create_with(all()).await.canceled);

    let put = PutRequest { key: format!("miners/{}/a", miner.hotkey()).into(), ..PutRequest::default() };
    let success = vec![RequestOp { request: Some(request_op::Request::RequestPut(put)) }];
    for path in
        ["/etcdserverpb.KV/Txn", "/etcdserverpb.KV/Put", "/etcdserverpb.Maintenance/Restore", KEEP_ALIVE, SUBMIT]
    {
        let request = TxnRequest { success: success.clone(), ..TxnRequest::default() };
        let error = client.call::<_, ()>(path, request).await.unwrap_err();
        assert!(error.message().starts_with("the change is not signed"), "{path}: {error:?}");
    }
    let invalid = [
        (token(&miner, "other", 3600), "is for the group `other`"),
        (token(&miner, "test", -5), "seconds ago"),
        (token(&miner, "test", 31 * 86_400), "the maximum is 720"),
        (token(&validator, "test", 3600), "belongs to another hotkey"),
        ("secret".into(), "malformed"),
    ];
    for (token, reason) in invalid {
        client.token = Some(token);
        let error = client.get("shared/a").await.unwrap_err();
        assert_eq!((error.code(), error.message()), (Code::Unauthenticated, "etcdserver: invalid auth token"));
        assert!(error.metadata().get("reason").unwrap().to_str().unwrap().contains(reason), "{error:?}");
    }
    client.token = Some(token(&miner, "test", 4));
    client.get("shared/a").await.unwrap();
    login.expired().await;
    assert_eq!(client.get("shared/a").await.unwrap_err().code(), Code::Unauthenticated);
    group.end().await;
}

#[tokio::test]
async fn connection_without_a_valid_token_is_closed_after_a_few_calls() {
    let (member, close) = (Arc::new(Member::new(settings())), CancellationToken::new());
    let channel = channel_to(Login::new(member.clone(), "test", close.clone()));
    let client = Client { member, channel, token: Some("guess".into()) };
    for _ in 0..=16 {
        assert!(!close.is_cancelled());
        client.get("a").await.unwrap_err();
    }
    assert!(close.is_cancelled());
}
