//! Properties of the store: replicas agree for every log, and bands are ordered and stable for all stakes.

use std::collections::BTreeMap;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use sidecar_store::access::{AccessTable, Standing, built_in};
use sidecar_store::election_weights::{BANDS, Class, Observation, next};
use sidecar_store::keyspace::{self, Delete, KeyRange, Operation, Put};
use sidecar_store::{Command, MemberRecord, ReplicatedState, Reply, Weight, WeightTable};
use sidecar_util::access::{Binding, Grantee, LimitRule, StoreRole};
use sidecar_util::config::Tier;
use sidecar_util::{Hotkey, Tao};

fn hotkeys() -> impl Strategy<Value = Hotkey> {
    (0..6_u8).prop_map(|seed| Hotkey::from([seed; 32]))
}

fn tiers() -> impl Strategy<Value = Vec<Tier>> {
    vec((0..4_u8, 0..u64::MAX / 2, 0..50_u32), 0..4).prop_map(|tiers| {
        let tier = |(name, minimum, weight)| Tier {
            name: format!("tier-{name}"),
            minimum_stake: Tao::from_rao(minimum),
            weight,
        };
        tiers.into_iter().map(tier).collect()
    })
}

/// Stakes of all magnitudes. Uniform `u64` values are almost never below 2^56.
fn stakes() -> impl Strategy<Value = Tao> {
    (0..64_u32, any::<u64>()).prop_map(|(shift, rao)| Tao::from_rao(rao >> shift))
}

fn tables() -> impl Strategy<Value = WeightTable> {
    let weight = (stakes(), 0..BANDS + 2).prop_map(|(stake, band)| Weight {
        stake,
        tier: None,
        class: Class { tier_weight: 0, stake_log2: 0 },
        band,
        drift: None,
    });
    (any::<u64>(), any::<u64>(), btree_map(hotkeys(), weight, 0..6)).prop_map(|(epoch, block, entries)| WeightTable {
        epoch,
        block,
        entries,
    })
}

fn callers() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["owner", "miner", "nobody"]).prop_map(ToOwned::to_owned)
}

/// Roles of the callers. A miner may write the keys that start with 1, and stores at most 3 keys.
fn access() -> impl Strategy<Value = AccessTable> {
    any::<bool>().prop_map(|is_miner| {
        let standing = |role| Standing { role, uid: None, stake: Tao::default() };
        let role = if is_miner { StoreRole::Miner } else { StoreRole::Observer };
        let (to, write) = (Grantee::Role(StoreRole::Miner), "\u{1}".parse().into_iter().collect());
        AccessTable {
            bindings: built_in().into_iter().chain([Binding { to: to.clone(), read: vec![], write }]).collect(),
            limits: vec![LimitRule { to, keys: Some(3), kibibytes: None, requests_per_second: None }],
            callers: [("owner", StoreRole::Owner), ("miner", role)]
                .map(|(name, role)| (name.to_owned(), standing(role)))
                .into(),
            ..AccessTable::default()
        }
    })
}

fn keys() -> impl Strategy<Value = keyspace::Command> {
    let key = || vec(0..4_u8, 0..3);
    prop_oneof![
        4 => (key(), vec(any::<u8>(), 0..20), 0..3_i64).prop_map(|(key, value, lease)| {
            Operation::Put(Put { key, value, lease, ..Put::default() }).into()
        }),
        2 => key().prop_map(|key| {
            Operation::Delete(Delete { range: KeyRange::new(key, []), prev_kv: true }).into()
        }),
        1 => (0..3_i64, 1..9_i64).prop_map(|(id, ttl_s)| keyspace::Command::GrantLease { id, ttl_s }),
        1 => (0..3_i64).prop_map(|id| keyspace::Command::RevokeLease { id }),
    ]
}

fn commands() -> impl Strategy<Value = Command> {
    prop_oneof![
        4 => keys().prop_map(Command::Keys),
        2 => (hotkeys(), 0..8_u64).prop_map(|(hotkey, node_id)| {
            Command::RecordMember(MemberRecord { hotkey, node_id, address: "a:1".into() })
        }),
        1 => tables().prop_map(Command::ReplaceWeights),
        1 => access().prop_map(Command::ReplaceAccess),
        8 => (callers(), keys()).prop_map(|(caller, command)| Command::Request { caller, command }),
    ]
}

fn logs() -> impl Strategy<Value = Vec<Command>> {
    vec(commands(), 0..60)
}

fn replay(mut state: ReplicatedState, log: &[Command]) -> (ReplicatedState, Vec<Reply>) {
    let replies = log.iter().map(|command| state.apply(command.clone())).collect();
    (state, replies)
}

proptest! {
    #[test]
    fn replicas_with_the_same_log_have_the_same_hash_and_replies(log in logs()) {
        let (one, replies_of_one) = replay(ReplicatedState::default(), &log);
        let (other, replies_of_other) = replay(ReplicatedState::default(), &log);
        prop_assert_eq!(one.hash(), other.hash());
        prop_assert_eq!(replies_of_one, replies_of_other);
    }

    #[test]
    fn snapshot_plus_remaining_log_equals_the_whole_log(log in logs(), cut in any::<prop::sample::Index>()) {
        let cut = cut.index(log.len() + 1);
        let (whole, replies) = replay(ReplicatedState::default(), &log);
        let (half, _) = replay(ReplicatedState::default(), &log[..cut]);
        let restored = ReplicatedState::decode(&*half.encode()).unwrap();
        let (joined, rest) = replay(restored, &log[cut..]);
        prop_assert_eq!(&joined, &whole);
        prop_assert_eq!(joined.hash(), whole.hash());
        prop_assert_eq!(&rest[..], &replies[cut..]);
    }

    #[test]
    fn refused_command_changes_nothing(log in logs(), last in commands()) {
        let (state, _) = replay(ReplicatedState::default(), &log);
        let mut after = state.clone();
        if let Reply::Refused(_) | Reply::Keys(Err(_)) = after.apply(last) {
            prop_assert_eq!(after, state);
        }
    }

    #[test]
    fn different_values_have_different_hashes(value in vec(any::<u8>(), 0..20), other in vec(any::<u8>(), 0..20)) {
        let with = |value: &[u8]| {
            let mut state = ReplicatedState::default();
            let put = Put { key: b"k".to_vec(), value: value.to_vec(), ..Put::default() };
            state.apply(Command::Keys(Operation::Put(put).into()));
            state.hash()
        };
        prop_assert_eq!(with(&value) == with(&other), value == other);
    }

    #[test]
    fn invalid_snapshots_never_cause_a_panic(bytes in vec(any::<u8>(), 0..200)) {
        prop_assert!(ReplicatedState::decode(&*bytes).is_err());
        let mut with_header = b"MYCS\x00\x01".to_vec();
        with_header.extend(bytes);
        prop_assert!(ReplicatedState::decode(&*with_header).is_err());
    }

    #[test]
    fn band_numbers_follow_the_order_of_classes(stakes in btree_map(hotkeys(), stakes(), 0..6), tiers in tiers()) {
        let table = next(None, &Observation { epoch: 1, block: 1, tiers, stakes }).unwrap();
        let weights: Vec<&Weight> = table.entries.values().collect();
        for one in &weights {
            prop_assert!(one.band < BANDS);
            for other in &weights {
                prop_assert!(one.class < other.class || one.band >= other.band);
                prop_assert!(one.class != other.class || one.band == other.band);
            }
        }
        let order = table.campaign_order();
        prop_assert!(order.windows(2).all(|pair| pair[0].1.band >= pair[1].1.band));
    }

    #[test]
    fn highest_classes_have_their_own_bands_if_there_are_too_many_classes(count in 9..40_u8) {
        let stakes: BTreeMap<_, _> =
            (0..count).map(|bit| (Hotkey::from([bit; 32]), Tao::from_rao(1 << bit))).collect();
        let table = next(None, &Observation { epoch: 1, block: 1, tiers: Vec::new(), stakes }).unwrap();
        let bands: Vec<u32> = table.campaign_order().iter().map(|(_, weight)| weight.band).collect();
        prop_assert_eq!(&bands[..8], &[7, 6, 5, 4, 3, 2, 1, 0]);
        prop_assert!(bands[8..].iter().all(|band| *band == 0));
    }

    /// The class does not change while the stake stays within 10 % of the stake that determined the class.
    #[test]
    fn small_stake_changes_keep_the_class(start in 1_000_000_u64..1 << 60, moves in vec(-100..=100_i64, 1..30)) {
        let hotkey = Hotkey::from([1; 32]);
        let observe = |epoch, rao| Observation {
            epoch,
            block: epoch * 100,
            tiers: Vec::new(),
            stakes: BTreeMap::from([(hotkey, Tao::from_rao(rao))]),
        };
        let mut table = next(None, &observe(0, start)).unwrap();
        let class = table.entries[&hotkey].class;
        for (epoch, share) in (1..).zip(moves) {
            // Up to 9 % up or down stays within the margin, on both sides of a border.
            let moved = i128::from(start) + i128::from(start) * i128::from(share) * 9 / 10_000;
            table = next(Some(&table), &observe(epoch, u64::try_from(moved).unwrap())).unwrap();
            prop_assert_eq!(table.entries[&hotkey].class, class);
        }
    }

    /// A class changes at most once in three epochs, and only in the direction of the stake.
    #[test]
    fn class_changes_at_most_once_in_three_epochs(series in vec(stakes(), 1..40)) {
        let hotkey = Hotkey::from([1; 32]);
        let mut table: Option<WeightTable> = None;
        let mut last_move = 0;
        for (epoch, stake) in (0_u64..).zip(series) {
            let observation = Observation {
                epoch,
                block: epoch * 100,
                tiers: Vec::new(),
                stakes: BTreeMap::from([(hotkey, stake)]),
            };
            let after = next(table.as_ref(), &observation).unwrap();
            let class = after.entries[&hotkey].class;
            if let Some(before) = table.map(|table| table.entries[&hotkey].class).filter(|before| *before != class) {
                prop_assert!(epoch - last_move >= 3);
                let nearest = stake.rao.checked_ilog2().unwrap_or(0);
                let reached = u32::from(class.stake_log2);
                prop_assert!((class > before) == (nearest >= reached) || reached == nearest);
                last_move = epoch;
            }
            table = Some(after);
        }
    }
}
