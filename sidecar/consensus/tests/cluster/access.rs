//! Tests of store roles, which the leader derives from the chain and every member applies.

use sidecar_consensus::RequestError;
use sidecar_consensus::fake::{FakeKey, put};
use sidecar_store::access::{Access, Observation, ObservedNeuron, Use};
use sidecar_store::keyspace::{KeyRange, KeyspaceError, Range};
use sidecar_util::{Hotkey, Sign as _, Tao, Uid};

use crate::harness::Cluster;

const ALL: [u8; 3] = [1, 2, 3];

/// Hotkey of a caller. It can sign, unlike those of the members in these tests.
fn hotkey(seed: u8) -> Hotkey {
    FakeKey::new(seed).hotkey()
}

fn observe(cluster: &Cluster, seeds: &[u8], block: u64, stakes: [u64; 3]) {
    let neuron = |(seed, stake): (u8, u64)| ObservedNeuron {
        hotkey: hotkey(seed),
        uid: Uid(seed.into()),
        stake: Tao::from_rao(stake),
        validator_permit: true,
    };
    let neurons = ALL.into_iter().zip(stakes).map(neuron).collect();
    let members = ALL.into_iter().map(hotkey).collect();
    let observation =
        Observation { block, neurons, members, minimum_stake: Tao::from_rao(1000), ..Observation::default() };
    for seed in seeds {
        cluster.get(*seed).observe_access(observation.clone());
    }
}

fn may_write(cluster: &Cluster, member: u8, caller: u8) -> bool {
    let uses = [Use::Keys { access: Access::Write, range: KeyRange::new("shared/a", []) }];
    cluster.get(member).replica().read_state(|state| state.judge(&hotkey(caller).to_string(), &uses).is_ok())
}

#[tokio::test(start_paused = true)]
async fn validator_without_stake_loses_its_rights_on_every_member_and_after_a_restart() {
    let mut cluster = Cluster::formed(&ALL, 3).await;
    let write = async |cluster: &Cluster, member: u8, caller: u8| {
        let writer = cluster.get(member).writer(FakeKey::new(caller));
        writer.execute(put("shared/a", "1")).await.map(|reply| reply.map(drop))
    };
    let denied = Ok(Err(KeyspaceError::PermissionDenied));
    assert_eq!(write(&cluster, 1, 1).await, Err(RequestError::NotSigned), "there are no rules yet");
    observe(&cluster, &ALL, 100, [1000; 3]);
    cluster.until("all have rights", |cluster| ALL.iter().all(|seed| may_write(cluster, *seed, 3))).await;
    for member in ALL {
        assert_eq!(write(&cluster, member, 3).await, Ok(Ok(())));
    }
    observe(&cluster, &ALL, 101, [1000, 1000, 999]);
    cluster.until("member 3 has no rights", |cluster| ALL.iter().all(|seed| !may_write(cluster, *seed, 3))).await;
    for member in ALL {
        assert_eq!([write(&cluster, member, 3).await, write(&cluster, member, 2).await], [denied, Ok(Ok(()))]);
    }
    let unsigned = cluster.get(1).execute(put("shared/a", "")).await;
    assert_eq!(unsigned, Ok(Err(KeyspaceError::PermissionDenied)));
    // A new leader that has read an older block does not return the rights.
    let leader = cluster.elected(&ALL).await;
    let rest: Vec<u8> = ALL.into_iter().filter(|seed| *seed != leader).collect();
    observe(&cluster, &rest, 100, [1000; 3]);
    cluster.crash(leader).await;
    cluster.elected(&rest).await;
    assert_eq!(write(&cluster, rest[0], 3).await, denied);
    cluster.start(leader).await;
    cluster.get(leader).confirm_read().await.unwrap();
    assert!(!may_write(&cluster, leader, 3) && may_write(&cluster, leader, 2));
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn signed_commands_take_effect_once_and_in_order_while_leaders_fail() {
    let mut cluster = Cluster::formed(&ALL, 3).await;
    observe(&cluster, &ALL, 100, [1000; 3]);
    cluster.until("all have rights", |cluster| ALL.iter().all(|seed| may_write(cluster, *seed, 3))).await;
    let leader = cluster.elected(&ALL).await;
    let rest: Vec<u8> = ALL.into_iter().filter(|seed| *seed != leader).collect();
    let writer = cluster.get(rest[0]).writer(FakeKey::new(1));
    let write = async |number: usize| {
        let key = format!("shared/{}", number % 50);
        writer.execute(put(key, number.to_string())).await.unwrap().unwrap();
    };
    let rounds = async {
        for round in 0..40 {
            futures::future::join_all((0..50).map(|number| write(round * 50 + number))).await;
        }
    };
    let crash = async {
        let start = cluster.status(leader).applied_index;
        cluster.until("some rounds are written", |cluster| cluster.status(leader).applied_index > start + 5).await;
        cluster.crash(leader).await;
    };
    tokio::join!(rounds, crash);
    for seed in rest {
        cluster.get(seed).confirm_read().await.unwrap();
        let all = Range::new(KeyRange::prefix("shared/"));
        let keys = cluster.get(seed).replica().read(|keyspace| keyspace.range(&all)).unwrap().keys;
        assert_eq!(keys.len(), 50);
        for key in keys {
            let name = String::from_utf8(key.key).unwrap();
            let last = 39 * 50 + name.strip_prefix("shared/").unwrap().parse::<usize>().unwrap();
            assert_eq!((key.version, key.value), (40, last.to_string().into_bytes()), "{name}");
        }
    }
    cluster.end().await;
}
