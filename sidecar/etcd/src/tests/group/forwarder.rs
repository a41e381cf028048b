//! Tests a miner's forwarder when members lose their leader, and when the miner exceeds its rate limit.

use futures::future::join_all;
use sidecar_etcd_api::etcdserverpb::{LeaseRevokeRequest, LeaseRevokeResponse};
use tokio::time::{sleep, timeout};

use super::*;
use crate::RawCodec;
use crate::protocol::calls::REVOKES;

/// A group, and a miner with its prefix.
async fn group_with_miner() -> (Group, Outside, Client, String) {
    let group = Group::formed_with(|seed, consensus| Clients::Hotkey(consensus.writer(FakeKey::new(seed)))).await;
    let key = FakeKey::new(8);
    let neuron = |seed: u8| ObservedNeuron {
        hotkey: FakeKey::new(seed).hotkey(),
        uid: Uid(seed.into()),
        stake: Tao::from_rao(1000),
        validator_permit: false,
    };
    let members = (0..3).map(|seed| FakeKey::new(seed).hotkey()).collect();
    let observation = Observation { block: 100, neurons: [0, 1, 2, 8].map(neuron).into(), members, ..<_>::default() };
    group.members.iter().for_each(|(consensus, ..)| consensus.observe_access(observation.clone()));
    let (outside, prefix) = (Outside::new(&group, key.hotkey()), format!("miners/{}/", key.hotkey()));
    let miner = outside.client(&group, key);
    miner.put(&prefix, "").await.unwrap();
    (group, outside, miner, prefix)
}

fn jobs() -> WatchCreateRequest {
    WatchCreateRequest { key: b"shared/job".into(), ..WatchCreateRequest::default() }
}

/// The member that has the only watch.
fn watched(group: &Group) -> usize {
    group.members.iter().position(|(consensus, ..)| consensus.replica().watches() > 0).unwrap()
}

#[tokio::test(start_paused = true)]
async fn watch_leaves_a_member_without_a_leader() {
    let (group, _outside, miner, _) = group_with_miner().await;
    let mut watch = miner.watch().await;
    watch.create_with(jobs()).await;
    // The miner moves on by one member each time, so one of them is the leader.
    for _ in 0..4 {
        let alone = watched(&group);
        group.isolate(alone);
        let other = group.client((alone + 1) % 3);
        let revision = other.put("shared/job", "").await.unwrap();
        let response = timeout(Duration::from_mins(1), watch.next()).await.unwrap();
        assert_eq!(revisions(&response.events), [revision]);
        group.network.heal();
        group.until(|status| status.leader.is_some()).await;
    }
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn renewal_does_not_wait_at_a_member_without_a_leader() {
    let (group, _outside, miner, _) = group_with_miner().await;
    let mut watch = miner.watch().await;
    watch.create_with(jobs()).await;
    let alone = watched(&group);
    drop(watch);
    miner.grant(7, 3).await;
    group.isolate(alone);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(miner.renew(7).await, 3);
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn watch_ids_count_up_across_members() {
    let (group, outside, miner, _) = group_with_miner().await;
    let mut watch = miner.watch().await;
    let cancel = |watch_id| RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
    assert_eq!(watch.create_with(WatchCreateRequest { watch_id: 2, ..jobs() }).await.watch_id, 2);
    for id in [0, 1, 3] {
        assert_eq!(watch.create_with(jobs()).await.watch_id, id);
        (0..3).for_each(|member| outside.break_connections(member));
        watch.send(cancel(id)).await;
        let response = watch.next().await;
        assert_eq!((response.canceled, response.watch_id), (true, id));
    }
    watch.send(cancel(0)).await;
    assert!(watch.create_with(WatchCreateRequest { watch_id: 2, ..jobs() }).await.canceled, "the id is in use");
    group.client(0).put("shared/job", "").await.unwrap();
    let response = watch.next().await;
    assert_eq!((response.watch_id, response.events.len()), (2, 1));
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn requests_wait_for_the_rate_until_their_time_limit_and_renewals_go_first() {
    let (group, _outside, miner, prefix) = group_with_miner().await;
    miner.grant(7, 3).await;
    let renew = async {
        for _ in 0..8 {
            sleep(Duration::from_secs(1)).await;
            assert_eq!(miner.renew(7).await, 3);
        }
    };
    let (reads, write, ()) =
        tokio::join!(join_all((0..400).map(|_| miner.get(&prefix))), miner.put(&prefix, ""), renew);
    assert!(write.is_ok() && reads.iter().all(Result::is_ok), "{write:?}, {reads:?}");
    // These would take 30 s.
    let errors: Vec<Status> =
        join_all((0..1500).map(|_| miner.get(&prefix))).await.into_iter().filter_map(Result::err).collect();
    assert!((1..600).contains(&errors.len()), "{} errors", errors.len());
    assert!(errors.iter().all(|error| error.message() == "etcdserver: too many requests"), "{errors:?}");
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn revocation_overtakes_writes_that_wait_for_the_rate() {
    let (group, _outside, miner, prefix) = group_with_miner().await;
    miner.grant(7, 60).await;
    // One envelope with these uses up the rate for four seconds.
    assert!(join_all((0..250).map(|_| miner.put(&prefix, ""))).await.iter().all(Result::is_ok));
    let start = Instant::now();
    let write = async { miner.put(&prefix, "").await.map(|_| start.elapsed()) };
    let revoke = async {
        sleep(Duration::from_millis(100)).await;
        let revoked =
            miner.call::<_, LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", LeaseRevokeRequest { id: 7 });
        revoked.await.map(|_| start.elapsed())
    };
    let (written, revoked) = tokio::join!(write, revoke);
    assert!(written.unwrap() > Duration::from_secs(2));
    assert!(revoked.unwrap() < Duration::from_millis(500));
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_revocation_can_use_the_rate_of_leases() {
    let (group, outside, miner, _) = group_with_miner().await;
    let direct = Client { channel: outside.members.borrow()[0].1.clone(), ..miner };
    let mut request = Request::new(ExternalRequest::Generation.encode().into());
    request.metadata_mut().insert(REVOKES, "true".parse().unwrap());
    let refused = direct.grpc().await.unary(request, PathAndQuery::from_static(SUBMIT), RawCodec).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn lock_keeps_its_holder_and_its_waiter_during_an_outage() {
    let (group, _outside, miner, prefix) = group_with_miner().await;
    let name = format!("{prefix}lock");
    miner.grant(1, 10).await;
    miner.grant(2, 10).await;
    let held = miner.lock(&name, 1).await.unwrap();
    let outage = async {
        sleep(Duration::from_secs(1)).await;
        (0..3).for_each(|member| group.isolate(member));
        sleep(Duration::from_secs(30)).await;
        group.network.heal();
        assert_eq!(miner.renew(1).await, 10);
        miner.unlock(&held).await;
    };
    assert_eq!(tokio::join!(miner.lock(&name, 2), outage).0.unwrap(), format!("{name}/2"));
    group.end().await;
}
