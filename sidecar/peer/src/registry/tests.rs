//! Tests of the registry and its watchers, also under the thread interleavings that shuttle explores.

use std::collections::BTreeMap;

use sidecar_util::http::EntryReason;
use sidecar_util::{Alpha, BlockHash, NetUid, Neuron, Score, Tao};

use super::*;
use crate::sync::under_shuttle;

const SCHEDULES: usize = 300;

fn hotkey(id: u8) -> Hotkey {
    [id; 32].into()
}

fn neuron(uid: u16, id: u8, stake: u64) -> Neuron {
    Neuron {
        uid: Uid(uid),
        hotkey: hotkey(id),
        coldkey: [id % 2; 32].into(),
        active: true,
        validator_permit: true,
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
        axon: Some(sidecar_util::Axon {
            ip: [10, 0, 0, id].into(),
            port: 8091,
            protocol: 4.into(),
            version: 1,
            block: 0,
        }),
    }
}

/// Axon address of [`neuron`].
fn axon(id: u8) -> SocketAddr {
    ([10, 0, 0, id], 8091).into()
}

fn metagraph(block: u64, neurons: &[(u8, u64)]) -> Metagraph {
    let neurons = (0..).zip(neurons).map(|(uid, (id, stake))| neuron(uid, *id, *stake)).collect();
    let (netuid, block_hash) = (NetUid(1), BlockHash::default());
    let epoch_consensus = sidecar_util::EpochConsensus::Yuma;
    Metagraph {
        netuid,
        block,
        block_hash,
        tempo: 360,
        last_step: 0,
        blocks_since_last_step: 0,
        other_mechanisms: Vec::new(),
        market: sidecar_util::Market::default(),
        epoch_consensus,
        limits: sidecar_util::SubnetLimits::default(),
        neurons,
    }
}

fn rules() -> Rules {
    Rules { minimum_stake: Tao::from_rao(100), ..Rules::default() }
}

/// The registry as a watcher sees it.
#[derive(Debug, Default)]
struct Replica {
    entries: BTreeMap<Hotkey, Entry>,
    seq: Option<u64>,
    snapshots: usize,
}

impl Replica {
    fn apply(&mut self, event: WatchEvent) {
        let before = self.seq.replace(event.seq());
        match event {
            WatchEvent::Snapshot(snapshot) => {
                self.entries = snapshot.entries.into_iter().map(|entry| (entry.hotkey, entry)).collect();
                self.snapshots += 1;
                return;
            }
            WatchEvent::Metagraph { .. } => {}
            WatchEvent::Entry { change, .. } => {
                let replaced = match &change.after {
                    Some(after) => self.entries.insert(change.hotkey, after.clone()),
                    None => self.entries.remove(&change.hotkey),
                };
                assert_eq!(replaced, change.before);
            }
        }
        assert_eq!(self.seq, before.map(|seq| seq + 1), "no event is missed or repeated");
    }

    /// Applies all available events.
    fn catch_up(&mut self, watch: &mut Watch) {
        while let Some(event) = watch.try_next() {
            self.apply(event);
        }
    }

    fn equals(&self, registry: &Registry) -> bool {
        let snapshot = registry.snapshot();
        self.entries.values().eq(&snapshot.entries) && self.seq == Some(snapshot.seq)
    }
}

/// Checks the invariants of the registry.
fn check(registry: &Registry) {
    let state = registry.state.read();
    for (uid, hotkey) in &state.uids {
        assert_eq!(state.entries[hotkey].uid, *uid);
    }
    let on_chain = state.entries.values().filter(|entry| entry.is_registered());
    assert_eq!(on_chain.count(), state.uids.len());
    for entry in state.entries.values() {
        let accepted = matches!(entry.state, EntryState::Verified | EntryState::Active);
        assert!(!accepted || entry.stake >= state.rules.minimum_stake, "{entry:?}");
        assert!(entry.reachability.is_none() || entry.is_registered());
    }
}

#[test]
fn invariants_hold_under_any_interleaving() {
    under_shuttle(SCHEDULES, || {
        let registry = Arc::new(Registry::new());
        registry.apply(&metagraph(1, &[(1, 100), (2, 100)]), &rules());
        let mut threads = Vec::new();
        let mut spawn = |work: Box<dyn FnOnce(Arc<Registry>) + Send>| {
            let registry = registry.clone();
            threads.push(shuttle::thread::spawn(move || work(registry)));
        };
        spawn(Box::new(|registry| {
            // The stake of hotkey 1 falls, hotkey 2 leaves, and hotkey 3 takes its UID.
            registry.apply(&metagraph(2, &[(1, 99), (3, 100)]), &rules());
            assert_eq!(registry.get(&hotkey(1)).unwrap().state, EntryState::BelowStake);
            registry.apply(&metagraph(3 + Rules::RETENTION_BLOCKS, &[(3, 100), (1, 100)]), &rules());
        }));
        spawn(Box::new(|registry| {
            for id in 1..=3 {
                registry.heard_from(&hotkey(id), Some(Instant::now()));
            }
        }));
        spawn(Box::new(|registry| {
            for id in 1..=3 {
                registry.mark_silent(Instant::now());
                registry.reached(&hotkey(id), axon(id), true, UnixTime::from_secs(id.into()));
            }
        }));
        spawn(Box::new(|registry| {
            for _ in 0..3 {
                check(&registry);
                let list = registry.list(NodeKind::Validator);
                assert!(list.0.is_some() && list.1.len() >= 2);
            }
        }));
        let (mut watch, mut replica) = (registry.watch(None), Replica::default());
        for round in 0..4 {
            replica.catch_up(&mut watch);
            if round == 2 {
                // The watcher reconnects with the number of its last event.
                watch = registry.watch(replica.seq);
            }
            shuttle::thread::yield_now();
        }
        for thread in threads {
            thread.join().unwrap();
        }
        replica.catch_up(&mut watch);
        check(&registry);
        assert!(replica.equals(&registry));
        assert_eq!(replica.snapshots, 1, "only the first event was a snapshot");
    });
}

#[test]
fn concurrent_metagraphs_leave_the_state_of_one_of_them() {
    under_shuttle(SCHEDULES, || {
        let registry = Arc::new(Registry::new());
        let threads: Vec<_> = [vec![(1, 100), (2, 100)], vec![(2, 99), (1, 100)]]
            .into_iter()
            .map(|neurons| {
                let registry = registry.clone();
                shuttle::thread::spawn(move || registry.apply(&metagraph(1, &neurons), &rules()).len())
            })
            .collect();
        for thread in threads {
            assert!(thread.join().unwrap() > 0);
        }
        check(&registry);
        let poor = registry.get(&hotkey(2)).unwrap();
        assert_eq!(poor.state == EntryState::BelowStake, poor.uid == Uid(0));
    });
}

#[tokio::test]
async fn watcher_receives_a_snapshot_and_then_changes() {
    let registry = Arc::new(Registry::new());
    registry.apply(&metagraph(1, &[(1, 100)]), &rules());
    let (mut watch, start) = (registry.watch(None), registry.seq());
    let watcher = tokio::spawn(async move {
        let mut received = Vec::new();
        for _ in 0..8 {
            let event = watch.next().await;
            let number = event.seq() - start;
            received.push(match event {
                WatchEvent::Snapshot(snapshot) => (number, "snapshot", snapshot.entries.len() as u64),
                WatchEvent::Metagraph { block, .. } => (number, "metagraph", block),
                WatchEvent::Entry { change, .. } => {
                    let what = match (&change.before, &change.after) {
                        (None, _) => "added",
                        (_, None) => "removed",
                        _ => "changed",
                    };
                    (number, what, change.before.as_ref().or(change.after.as_ref()).unwrap().uid.0.into())
                }
            });
        }
        received
    });
    // Let the watcher reach its wait for the first change.
    tokio::task::yield_now().await;
    let removal = 3 + Rules::RETENTION_BLOCKS;
    registry.apply(&metagraph(2, &[(1, 99), (2, 100)]), &rules());
    registry.apply(&metagraph(3, &[(1, 99)]), &rules());
    registry.apply(&metagraph(removal, &[(1, 99)]), &rules());
    assert_eq!(
        watcher.await.unwrap(),
        [
            (0, "snapshot", 1),
            (1, "changed", 0),
            (2, "added", 1),
            (3, "metagraph", 2),
            (4, "changed", 1),
            (5, "metagraph", 3),
            (6, "removed", 1),
            (7, "metagraph", removal),
        ]
    );
    let seq = registry.seq();
    registry.apply(&metagraph(removal, &[(1, 99)]), &rules());
    assert_eq!(registry.seq(), seq, "applying the same metagraph again causes no event");
}

#[test]
fn slow_watcher_receives_a_new_snapshot() {
    let registry = Arc::new(Registry::new());
    registry.apply(&metagraph(1, &[(1, 100), (2, 100)]), &rules());
    let (mut watch, mut replica) = (registry.watch(None), Replica::default());
    replica.catch_up(&mut watch);
    // Each block causes two events. The watcher misses exactly as many events as the registry keeps.
    for block in 0..RECENT_EVENTS_MAX as u64 / 2 {
        registry.apply(&metagraph(2 + block, &[(1, 101 + block % 2), (2, 100)]), &rules());
    }
    replica.catch_up(&mut watch);
    assert!(replica.equals(&registry) && replica.snapshots == 1);
    for block in 0..=RECENT_EVENTS_MAX as u64 {
        registry.apply(&metagraph(10_000 + block, &[(1, 101 + block % 2), (2, 100)]), &rules());
    }
    replica.catch_up(&mut watch);
    assert!(replica.equals(&registry) && replica.snapshots == 2);
    assert_eq!(registry.state.read().recent_events.len(), RECENT_EVENTS_MAX);
    // The same if the registry is empty in the end.
    for block in 0..=RECENT_EVENTS_MAX as u64 {
        registry.apply(&metagraph((1 << 40) + block * Rules::RETENTION_BLOCKS, &[]), &rules());
    }
    replica.catch_up(&mut watch);
    assert!(replica.equals(&registry) && replica.snapshots == 3 && replica.entries.is_empty());
}

#[test]
fn reconnected_watcher_receives_the_missed_events_or_a_snapshot() {
    let registry = Arc::new(Registry::new());
    let start = registry.seq();
    registry.apply(&metagraph(1, &[(1, 100), (2, 100)]), &rules());
    let snapshot = registry.snapshot();
    registry.apply(&metagraph(2, &[(1, 99), (2, 100)]), &rules());
    let mut watch = registry.watch(Some(snapshot.seq));
    let missed: Vec<u64> = std::iter::from_fn(|| watch.try_next()).map(|event| event.seq()).collect();
    assert_eq!(missed, [snapshot.seq + 1, snapshot.seq + 2]);
    assert_eq!(registry.watch(Some(registry.seq())).try_next(), None, "nothing was missed");
    assert!(matches!(registry.watch(Some(start)).try_next(), Some(WatchEvent::Entry { .. })));
    for seen in [0, start - 1, registry.seq() + 1, u64::MAX] {
        assert!(matches!(registry.watch(Some(seen)).try_next(), Some(WatchEvent::Snapshot(_))), "{seen}");
    }
}

#[test]
fn reassigned_uid_belongs_to_its_new_hotkey() {
    let registry = Registry::new();
    registry.apply(&metagraph(1, &[(1, 100), (2, 100)]), &rules());
    registry.apply(&metagraph(2, &[(3, 100), (2, 100)]), &rules());
    assert_eq!(registry.by_uid(Uid(0)).unwrap().hotkey, hotkey(3));
    assert_eq!(registry.get(&hotkey(1)).unwrap().reason, EntryReason::Deregistered);
    assert_eq!(registry.by_uid(Uid(9)), None);
    // Two hotkeys swap their UIDs.
    registry.apply(&metagraph(3, &[(2, 100), (3, 100)]), &rules());
    assert_eq!(registry.by_uid(Uid(0)).unwrap().hotkey, hotkey(2));
    assert_eq!(registry.by_uid(Uid(1)).unwrap().hotkey, hotkey(3));
    check(&registry);
}

#[test]
fn reachability_belongs_to_an_address_and_does_not_change_the_state() {
    let registry = Registry::new();
    let at = UnixTime::from_secs(7);
    let reached = |answers, secs| registry.reached(&hotkey(1), axon(1), answers, UnixTime::from_secs(secs));
    assert_eq!(reached(true, 7), None, "unknown hotkeys are not recorded");
    registry.apply(&metagraph(1, &[(1, 100)]), &rules());
    assert_eq!(registry.get(&hotkey(1)).unwrap().reachability, None, "not probed yet");
    assert_eq!(reached(true, 7).unwrap().event(), None);
    let entry = registry.get(&hotkey(1)).unwrap();
    assert_eq!(entry.reachability, Some(Reachability { answers: true, since: at }));
    assert_eq!((entry.state, entry.liveness), (EntryState::Verified, Liveness::Unknown));
    assert_eq!(reached(true, 9), None);
    registry.apply(&metagraph(2, &[(1, 101)]), &rules());
    let known = registry.get(&hotkey(1)).unwrap().reachability.unwrap();
    assert_eq!(known.since, at, "a new block or stake keeps the reachability");
    reached(false, 11).unwrap();
    let known = registry.get(&hotkey(1)).unwrap().reachability;
    assert_eq!(known, Some(Reachability { answers: false, since: UnixTime::from_secs(11) }));
    let mut moved = metagraph(3, &[(1, 101)]);
    moved.neurons[0].axon.as_mut().unwrap().port += 1;
    registry.apply(&moved, &rules());
    assert_eq!(registry.get(&hotkey(1)).unwrap().reachability, None);
    assert_eq!(reached(true, 12), None, "the result of a probe of the old address is ignored");
}
