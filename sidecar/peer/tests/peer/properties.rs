//! Properties of the registry for any sequence of metagraphs, messages and probes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use sidecar_peer::handshake::UnixTime;
use sidecar_peer::{Change, Entry, Liveness, Registry, Rules, diff, verify_in_metagraph};
use sidecar_util::http::{EntryEvent, EntryReason, EntryState, NodeKind};
use sidecar_util::{Alpha, Axon, AxonProtocol, BlockHash, Hotkey, Metagraph, NetUid, Neuron, Score, Tao, Uid};
use tokio::time::Instant;

const MINIMUM: Tao = Tao::from_rao(100);

fn hotkey(id: u8) -> Hotkey {
    [id; 32].into()
}

fn neuron(uid: u16, id: u8, stake: u64, validator_permit: bool) -> Neuron {
    Neuron {
        uid: Uid(uid),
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
        axon: id.is_multiple_of(2).then(|| Axon {
            ip: [10, 0, 0, id].into(),
            port: 8091,
            protocol: AxonProtocol::Tcp,
            version: 1,
            block: 0,
        }),
    }
}

fn metagraph(block: u64, neurons: &BTreeMap<u8, (u64, bool)>) -> Metagraph {
    let neurons = (0..).zip(neurons).map(|(uid, (id, (stake, permit)))| neuron(uid, *id, *stake, *permit));
    Metagraph {
        netuid: NetUid(1),
        block,
        block_hash: BlockHash::default(),
        tempo: 360,
        last_step: 0,
        blocks_since_last_step: 0,
        other_mechanisms: Vec::new(),
        market: sidecar_util::Market::default(),
        epoch_consensus: sidecar_util::EpochConsensus::Yuma,
        limits: sidecar_util::SubnetLimits::default(),
        neurons: neurons.collect(),
    }
}

fn rules() -> Rules {
    Rules { minimum_stake: MINIMUM, declared: BTreeSet::from([hotkey(0)]) }
}

#[derive(Debug, Clone)]
enum Input {
    Metagraph { blocks: u64, neurons: BTreeMap<u8, (u64, bool)> },
    Message(u8, bool),
    Silence,
    Reached(u8, bool),
}

fn any_neurons() -> impl Strategy<Value = BTreeMap<u8, (u64, bool)>> {
    prop::collection::btree_map(0..8_u8, (50..150_u64, any::<bool>()), 0..8)
}

fn any_input() -> impl Strategy<Value = Input> {
    prop_oneof![
        (0..200_u64, any_neurons()).prop_map(|(blocks, neurons)| Input::Metagraph { blocks, neurons }),
        (0..8_u8, any::<bool>()).prop_map(|(id, is_last)| Input::Message(id, is_last)),
        Just(Input::Silence),
        (0..8_u8, any::<bool>()).prop_map(|(id, answered)| Input::Reached(id, answered)),
    ]
}

fn entries(registry: &Registry) -> BTreeMap<Hotkey, Entry> {
    [NodeKind::Validator, NodeKind::Miner]
        .into_iter()
        .flat_map(|kind| registry.list(kind).1)
        .map(|entry| (entry.hotkey, entry))
        .collect()
}

proptest! {
    #[test]
    fn applied_diff_gives_the_state_of_the_metagraph(inputs in prop::collection::vec(any_input(), 1..30)) {
        let registry = Registry::new();
        let mut block = 0;
        for input in inputs {
            match input {
                Input::Message(id, is_last) => {
                    let silent_at = Instant::now() + Duration::from_hours(u64::from(!is_last));
                    registry.heard_from(&hotkey(id), Some(silent_at));
                }
                Input::Silence => {
                    registry.mark_silent(Instant::now());
                }
                Input::Reached(id, answered) => {
                    let before = registry.get(&hotkey(id));
                    let address = ([10, 0, 0, id], 8091).into();
                    let change = registry.reached(&hotkey(id), address, answered, UnixTime::from_secs(block));
                    let after = registry.get(&hotkey(id));
                    prop_assert_eq!(change.is_some(), before != after);
                    if let (Some(before), Some(after)) = (before, after) {
                        // The result of a probe does not change the state.
                        prop_assert_eq!((before.state, before.reason, before.liveness), (after.state, after.reason, after.liveness));
                        prop_assert_eq!(after.reachability.is_some(), after.axon.is_some());
                        prop_assert!(after.reachability.is_none_or(|reachability| reachability.answers == answered));
                    }
                }
                Input::Metagraph { blocks, neurons } => {
                    block += blocks;
                    let metagraph = metagraph(block, &neurons);
                    let before = entries(&registry);
                    let changes = registry.apply(&metagraph, &rules());
                    let after = entries(&registry);

                    prop_assert_eq!(&changes, &diff(&before, &metagraph, &rules()));
                    prop_assert_eq!(diff(&after, &metagraph, &rules()), vec![], "applying the same metagraph again changes nothing");
                    for neuron in &metagraph.neurons {
                        let entry = &after[&neuron.hotkey];
                        prop_assert_eq!((entry.uid, entry.stake), (neuron.uid, neuron.total_stake));
                        let accepted = matches!(entry.state, EntryState::Verified | EntryState::Active);
                        if entry.kind == NodeKind::Validator {
                            let verification = verify_in_metagraph(&neuron.hotkey, &metagraph, MINIMUM);
                            let silent = entry.liveness == Liveness::Silent;
                            prop_assert_eq!(accepted, verification.verified && !silent, "{:?}, {:?}", entry, verification);
                        }
                    }
                    for entry in after.values().filter(|entry| metagraph.by_hotkey(&entry.hotkey).is_none()) {
                        prop_assert_eq!(entry.state, EntryState::Inactive);
                        prop_assert!(block - entry.block < Rules::RETENTION_BLOCKS);
                    }
                }
            }
            let (status, entries) = (registry.status(), entries(&registry));
            prop_assert_eq!(status.total, entries.len());
            prop_assert_eq!(status.states.values().sum::<usize>(), entries.len());
        }
    }
}

/// What watchers receive for a change.
fn reported(change: &Change) -> (Option<EntryEvent>, Option<EntryReason>) {
    (change.event(), change.after.as_ref().map(|entry| entry.reason))
}

#[test]
fn stake_below_the_minimum_deactivates_in_the_same_block() {
    let registry = Registry::new();
    registry.apply(&metagraph(1, &BTreeMap::from([(1, (100, true))])), &rules());
    assert_eq!(registry.get(&hotkey(1)).unwrap().state, EntryState::Verified);
    registry.heard_from(&hotkey(1), Some(Instant::now()));
    assert_eq!(registry.get(&hotkey(1)).unwrap().state, EntryState::Active);

    let changes = registry.apply(&metagraph(2, &BTreeMap::from([(1, (99, true))])), &rules());
    assert_eq!(reported(&changes[0]), (Some(EntryEvent::Deactivated), Some(EntryReason::BelowMinimumStake)));
    let entry = registry.get(&hotkey(1)).unwrap();
    assert_eq!((entry.state, entry.block, entry.kind), (EntryState::BelowStake, 2, NodeKind::Validator));

    let changes = registry.apply(&metagraph(3, &BTreeMap::from([(1, (100, true))])), &rules());
    assert_eq!(changes[0].event(), Some(EntryEvent::Activated));
}

#[test]
fn deregistered_hotkey_is_inactive_and_later_removed() {
    let registry = Registry::new();
    registry.apply(&metagraph(1, &BTreeMap::from([(1, (100, true))])), &rules());
    let deregistered = registry.apply(&metagraph(2, &BTreeMap::new()), &rules());
    assert_eq!(reported(&deregistered[0]), (Some(EntryEvent::Deactivated), Some(EntryReason::Deregistered)));
    assert_eq!(registry.apply(&metagraph(1 + Rules::RETENTION_BLOCKS, &BTreeMap::new()), &rules()), vec![]);
    let removed = registry.apply(&metagraph(2 + Rules::RETENTION_BLOCKS, &BTreeMap::new()), &rules());
    assert_eq!(removed[0].event(), Some(EntryEvent::Removed));
    assert_eq!(registry.status().total, 0);
}

#[test]
fn silent_validator_is_inactive_until_its_next_message() {
    let registry = Registry::new();
    registry.apply(&metagraph(1, &BTreeMap::from([(1, (100, true))])), &rules());
    registry.heard_from(&hotkey(1), Some(Instant::now()));
    let change = registry.mark_silent(Instant::now()).pop().unwrap();
    assert_eq!(reported(&change), (Some(EntryEvent::Deactivated), Some(EntryReason::Silent)));
    assert_eq!(registry.mark_silent(Instant::now()), []);
    registry.apply(&metagraph(2, &BTreeMap::from([(1, (101, true))])), &rules());
    assert_eq!(
        registry.get(&hotkey(1)).unwrap().state,
        EntryState::Inactive,
        "new stake does not activate a silent validator"
    );
    assert_eq!(registry.heard_from(&hotkey(1), Some(Instant::now())).unwrap().event(), Some(EntryEvent::Activated));
}

#[test]
fn member_that_answers_only_rare_probes_stays_alive() {
    let registry = Registry::new();
    registry.apply(&metagraph(1, &BTreeMap::from([(1, (100, true))])), &rules());
    let (start, after) = (Instant::now(), |seconds| Duration::from_secs(seconds));
    // The axon answered a probe, and a call to the group followed.
    registry.heard_from(&hotkey(1), Some(start + after(200)));
    registry.heard_from(&hotkey(1), Some(start + after(15)));
    assert_eq!(registry.mark_silent(start + after(199)), []);
    assert_eq!(registry.get(&hotkey(1)).unwrap().state, EntryState::Active);
    assert_eq!(registry.mark_silent(start + after(200)).len(), 1);
    assert!(!registry.expects_messages());
}

#[test]
fn neurons_without_permit_are_miners_unless_declared() {
    let registry = Registry::new();
    // A miner that earns well has more than the minimum stake.
    registry.apply(&metagraph(1, &BTreeMap::from([(0, (50, false)), (1, (1_500, false))])), &rules());
    let (block, validators) = registry.list(NodeKind::Validator);
    assert_eq!((block, validators.len(), validators[0].hotkey), (Some(1), 1, hotkey(0)));
    assert_eq!(validators[0].state, EntryState::BelowStake);
    let miner = registry.get(&hotkey(1)).unwrap();
    assert_eq!((miner.kind, miner.state), (NodeKind::Miner, EntryState::Discovered));
}

#[test]
fn validator_that_loses_its_permit_becomes_a_miner() {
    let registry = Registry::new();
    registry.apply(&metagraph(1, &BTreeMap::from([(1, (100, true))])), &rules());
    registry.heard_from(&hotkey(1), Some(Instant::now()));
    let changes = registry.apply(&metagraph(2, &BTreeMap::from([(1, (100, false))])), &rules());
    assert_eq!(changes[0].event(), Some(EntryEvent::Deactivated));
    assert_eq!(registry.get(&hotkey(1)).unwrap().kind, NodeKind::Miner);
}

#[test]
fn unknown_hotkeys_are_not_added() {
    let registry = Registry::new();
    assert_eq!(registry.heard_from(&hotkey(1), Some(Instant::now())), None);
    assert_eq!(registry.status().total, 0);
}

#[test]
fn concurrent_metagraphs_and_messages_lose_no_entry() {
    let registry = Registry::new();
    let neurons: BTreeMap<u8, (u64, bool)> = (0..64).map(|id| (id, (100, true))).collect();
    registry.apply(&metagraph(0, &neurons), &rules());
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| (1..200).for_each(|block| drop(registry.apply(&metagraph(block, &neurons), &rules()))));
        }
        scope.spawn(|| {
            for id in (0..64).cycle().take(10_000) {
                registry.heard_from(&hotkey(id), Some(Instant::now()));
            }
        });
        for _ in 0..200 {
            assert_eq!(registry.status().total, 64);
        }
    });
    assert_eq!(registry.status().states, BTreeMap::from([(EntryState::Active, 64)]));
}
