use proptest::prelude::*;

use super::*;

const POLICY: Policy = Policy::DEFAULT;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(10_000 + second).unwrap()
}

fn request(reason: DisruptionReason) -> DisruptionRequest {
    DisruptionRequest { reason, revision: "r2".into(), since: at(0) }
}

/// Returns a healthy validator whose stake equals its number.
fn validator(number: u64, vote: Vote) -> WorkloadView {
    WorkloadView {
        key: WorkloadKey { kind: Kind::Validator, namespace: "default".into(), name: format!("v{number}") },
        request: None,
        pod: PodState::Ready,
        since: at(-1000),
        is_idle: false,
        is_changing: false,
        vote,
        caught_up: true,
        standby_votes: 0,
        has_turn: None,
        stake: Tao::from_rao(number),
        canary: None,
    }
}

fn miner(number: u64) -> WorkloadView {
    let key = WorkloadKey { kind: Kind::Miner, namespace: "default".into(), name: format!("m{number}") };
    WorkloadView { key, ..validator(number, Vote::Outside) }
}

const GROUP: Group = Group { known: true, led: true, voters: 3 };

/// Returns three voters, led by the one with the most stake.
fn three() -> Vec<WorkloadView> {
    vec![validator(1, Vote::Voter), validator(2, Vote::Voter), validator(3, Vote::Leader)]
}

/// A [`Decision`] without its message.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Answer {
    Go,
    /// The workload must wait, with this condition reason.
    Wait(&'static str),
}

/// Returns the decision for each workload with a request, sorted by name.
fn answers_at(now: Timestamp, group: Group, workloads: &[WorkloadView]) -> Vec<Answer> {
    let without_message = |decision| match decision {
        Decision::Go => Answer::Go,
        Decision::Wait { reason, .. } => Answer::Wait(reason),
    };
    decide(&POLICY, group, workloads, now).into_values().map(without_message).collect()
}

/// Returns the decisions at second 0, in a group of three voters that has a leader.
fn answers(workloads: &[WorkloadView]) -> Vec<Answer> {
    answers_at(at(0), GROUP, workloads)
}

/// Returns three voters that all request a disruption for `reason`, after applying `change` to them.
fn all_want(reason: DisruptionReason, change: impl FnOnce(&mut Vec<WorkloadView>)) -> Vec<WorkloadView> {
    let mut workloads = three();
    for workload in &mut workloads {
        workload.request = Some(request(reason));
    }
    change(&mut workloads);
    workloads
}

#[test]
fn validators_restart_one_at_a_time_from_the_lightest() {
    assert_eq!(
        answers(&all_want(DisruptionReason::Upgrade, |_| {})),
        [Answer::Go, Answer::Wait("OneAtATime"), Answer::Wait("OneAtATime")]
    );
}

#[test]
fn with_voters_of_other_owners_the_group_decides_the_turn() {
    let alone = |has_turn, reason| {
        answers(&[WorkloadView { has_turn, request: Some(request(reason)), ..validator(1, Vote::Voter) }])
    };
    assert_eq!(alone(None, DisruptionReason::Upgrade), [Answer::Wait("QuorumAtRisk")]);
    assert_eq!(alone(Some(false), DisruptionReason::Upgrade), [Answer::Wait("AwaitingTurn")]);
    assert_eq!(alone(Some(true), DisruptionReason::Upgrade), [Answer::Go]);
    assert_eq!(alone(Some(false), DisruptionReason::Edit), [Answer::Wait("AwaitingTurn")]);
}

#[test]
fn the_next_validator_waits_until_the_last_one_is_back_and_has_caught_up() {
    let after = |change: fn(&mut WorkloadView)| {
        let workloads = all_want(DisruptionReason::Upgrade, |workloads| {
            workloads[0].request = None;
            change(&mut workloads[0]);
        });
        answers(&workloads)[0]
    };
    assert_eq!(after(|_| {}), Answer::Go);
    assert_eq!(
        after(|first| (first.pod, first.since, first.caught_up) = (PodState::Down, at(0), false)),
        Answer::Wait("OneAtATime")
    );
    assert_eq!(after(|first| first.since = at(-9)), Answer::Wait("Settling"));
    assert_eq!(after(|first| (first.since, first.caught_up) = (at(-60), false)), Answer::Wait("QuorumAtRisk"));
}

#[test]
fn a_validator_that_stays_down_delays_the_others_for_five_minutes_only() {
    let clients = |down_for: i64| {
        let mut broken = validator(1, Vote::Outside);
        (broken.pod, broken.since, broken.caught_up) = (PodState::Down, at(-down_for), false);
        let mut healthy = validator(2, Vote::Outside);
        healthy.request = Some(request(DisruptionReason::Upgrade));
        answers(&[broken, healthy])[0]
    };
    assert_eq!(clients(299), Answer::Wait("OneAtATime"));
    assert_eq!(clients(300), Answer::Go);
}

#[test]
fn the_majority_outlasts_every_upgrade() {
    let workloads = all_want(DisruptionReason::Upgrade, |workloads| {
        (workloads[0].pod, workloads[0].since, workloads[0].caught_up) = (PodState::Down, at(-100_000), false);
    });
    assert_eq!(
        answers(&workloads),
        [Answer::Go, Answer::Wait("OneAtATime"), Answer::Wait("OneAtATime")],
        "what is down goes first"
    );
    let without_wish = all_want(DisruptionReason::Upgrade, |workloads| {
        (workloads[0].pod, workloads[0].since, workloads[0].caught_up, workloads[0].request) =
            (PodState::Down, at(-100_000), false, None);
    });
    assert_eq!(answers(&without_wish), [Answer::Wait("QuorumAtRisk"), Answer::Wait("OneAtATime")]);
    let leaderless = Group { led: false, ..GROUP };
    assert_eq!(
        answers_at(at(0), leaderless, &without_wish)[0],
        Answer::Go,
        "without a leader there is nothing to lose"
    );
    let alone = [WorkloadView { request: Some(request(DisruptionReason::Upgrade)), ..validator(1, Vote::Leader) }];
    assert_eq!(answers_at(at(0), Group { voters: 1, ..GROUP }, &alone), [Answer::Go]);
}

#[test]
fn a_sidecar_that_votes_beside_a_failing_container_keeps_its_vote_while_it_is_needed() {
    let workloads = all_want(DisruptionReason::Upgrade, |workloads| {
        workloads[0].pod = PodState::Down;
        (workloads[1].caught_up, workloads[1].request) = (false, None);
    });
    assert_eq!(answers(&workloads)[0], Answer::Wait("QuorumAtRisk"));
}

#[test]
fn the_leader_goes_last() {
    let workloads = all_want(DisruptionReason::Upgrade, |workloads| {
        workloads[0].request = None;
        workloads[0].since = at(-1);
    });
    assert_eq!(answers(&workloads), [Answer::Wait("Settling"), Answer::Wait("OneAtATime")]);
}

#[test]
fn users_wait_for_a_change_of_their_own_workload_for_a_minute_at_most() {
    let at_second = |reason: DisruptionReason, second: i64| answers_at(at(second), GROUP, &all_want(reason, |_| {}));
    assert_eq!(
        at_second(DisruptionReason::Edit, 59),
        [Answer::Go, Answer::Wait("OneAtATime"), Answer::Wait("OneAtATime")]
    );
    assert_eq!(at_second(DisruptionReason::Edit, 60), [Answer::Go; 3]);
    assert_eq!(
        at_second(DisruptionReason::Upgrade, 1000),
        [Answer::Go, Answer::Wait("OneAtATime"), Answer::Wait("OneAtATime")]
    );
    assert_eq!(
        at_second(DisruptionReason::Restart, 1000),
        [Answer::Go, Answer::Wait("OneAtATime"), Answer::Wait("OneAtATime")]
    );
}

#[test]
fn deleted_validators_leave_the_group_first_unless_all_are_deleted() {
    let two_of_three = |change: fn(&mut Vec<WorkloadView>)| {
        all_want(DisruptionReason::Delete, |workloads| {
            workloads[0].request = None;
            change(workloads);
        })
    };
    assert_eq!(answers(&two_of_three(|_| {})), [Answer::Wait("LeavingGroup"); 2]);
    assert_eq!(
        answers(&two_of_three(|workloads| workloads[1].vote = Vote::Learner)),
        [Answer::Wait("LeavingGroup"); 2]
    );
    assert_eq!(
        answers(&two_of_three(|workloads| workloads[1].vote = Vote::Outside)),
        [Answer::Go, Answer::Wait("LeavingGroup")]
    );
    assert_eq!(answers_at(at(60), GROUP, &two_of_three(|_| {})), [Answer::Go, Answer::Go]);
    assert_eq!(answers_at(at(0), Group { led: false, ..GROUP }, &two_of_three(|_| {})), [Answer::Go, Answer::Go]);
    assert_eq!(answers(&all_want(DisruptionReason::Delete, |_| {})), [Answer::Go; 3]);
}

#[test]
fn validator_that_gets_another_hotkey_leaves_the_group_first_unless_it_is_alone() {
    let leader = |vote: Vote| {
        let mut workloads = three();
        (workloads[2].request, workloads[2].vote) = (Some(request(DisruptionReason::Hotkey)), vote);
        workloads
    };
    assert_eq!(answers(&leader(Vote::Leader)), [Answer::Wait("LeavingGroup")]);
    assert_eq!(answers(&leader(Vote::Outside)), [Answer::Go]);
    assert_eq!(answers(&leader(Vote::Leader)[2..]), [Answer::Go]);
}

#[test]
fn nobody_goes_before_the_operator_knows_the_group() {
    let unknown = Group::default();
    assert_eq!(
        answers_at(at(0), unknown, &all_want(DisruptionReason::Upgrade, |_| {}))[0],
        Answer::Wait("QuorumAtRisk")
    );
}

#[test]
fn a_tenth_of_the_miners_restarts_at_the_same_time() {
    let going = |miners: u64, down: usize| {
        let mut workloads: Vec<WorkloadView> = (0..miners).map(miner).collect();
        for workload in &mut workloads {
            workload.request = Some(request(DisruptionReason::Upgrade));
        }
        for workload in workloads.iter_mut().take(down) {
            (workload.pod, workload.since, workload.request) = (PodState::Down, at(0), None);
        }
        answers(&workloads).into_iter().filter(|answer| *answer == Answer::Go).count()
    };
    assert_eq!(going(3, 0), 1);
    assert_eq!(going(30, 0), 3);
    assert_eq!(going(30, 2), 1);
    assert_eq!(going(30, 3), 0);
}

#[test]
fn an_upgrade_reaches_every_validator_and_the_leader_last() {
    let mut workloads = all_want(DisruptionReason::Upgrade, |_| {});
    let mut order = Vec::new();
    for second in 0..200 {
        for (key, decision) in decide(&POLICY, GROUP, &workloads, at(second)) {
            if decision == Decision::Go {
                let workload = workloads.iter_mut().find(|workload| workload.key == key).unwrap();
                (workload.request, workload.pod, workload.since, workload.caught_up) =
                    (None, PodState::Down, at(second), false);
                order.push(key.name);
            }
        }
        let down = workloads.iter().filter(|workload| workload.pod == PodState::Down).count();
        assert!(down <= 1, "{down} validators are down");
        for workload in
            workloads.iter_mut().filter(|workload| workload.pod == PodState::Down && workload.since <= at(second - 5))
        {
            (workload.pod, workload.since, workload.caught_up) = (PodState::Ready, at(second), true);
        }
    }
    assert_eq!(order, ["v1", "v2", "v3"]);
}

#[test]
fn one_validator_of_the_whole_network_can_be_evicted() {
    let validator = |namespace: &str, up: bool, leaving: bool| Evictable { namespace: namespace.into(), up, leaving };
    let check = |validators: &[Evictable], expected: &[(&str, u32)]| {
        let expected: BTreeMap<String, u32> = expected.iter().map(|(ns, count)| ((*ns).to_owned(), *count)).collect();
        assert_eq!(budgets(validators), expected);
    };
    let (a, b) = (validator("a", true, false), validator("b", true, false));
    check(&[], &[]);
    check(std::slice::from_ref(&a), &[("a", 0)]);
    check(&[a.clone(), a.clone(), b.clone()], &[("a", 1), ("b", 1)]);
    check(&[a.clone(), a.clone(), validator("b", true, true)], &[("a", 2), ("b", 0)]);
    check(&[a.clone(), validator("a", true, true), validator("b", false, false)], &[("a", 2), ("b", 0)]);
}

fn any_why() -> impl Strategy<Value = DisruptionReason> {
    prop::sample::select(vec![
        DisruptionReason::Delete,
        DisruptionReason::Suspend,
        DisruptionReason::Repair,
        DisruptionReason::Hotkey,
        DisruptionReason::Edit,
        DisruptionReason::Release,
        DisruptionReason::Restart,
        DisruptionReason::Upgrade,
    ])
}

prop_compose! {
    fn any_voter()(
        reason in prop::option::of(any_why()),
        ready in prop::bool::weighted(0.8),
        since in -400_i64..0,
        caught_up in prop::bool::weighted(0.8),
    ) -> WorkloadView {
        WorkloadView {
            request: reason.map(request),
            pod: if ready { PodState::Ready } else { PodState::Down },
            since: at(since),
            caught_up,
            ..validator(0, Vote::Voter)
        }
    }
}

prop_compose! {
    /// A group of three, five or seven voters in any state.
    fn any_group()(size in prop::sample::select(vec![3_usize, 5, 7]))(
        workloads in prop::collection::vec(any_voter(), size),
    ) -> Vec<WorkloadView> {
        let mut workloads = workloads;
        for (index, workload) in workloads.iter_mut().enumerate() {
            workload.key.name = format!("v{index}");
        }
        workloads[0].vote = Vote::Leader;
        workloads
    }
}

proptest! {
    #[test]
    fn no_majority_is_lost_before_the_users_patience_ends(workloads in any_group(), second in 0_i64..59) {
        let group = Group { voters: workloads.len(), ..GROUP };
        let decisions = decide(&POLICY, group, &workloads, at(second));
        let goes = |workload: &&WorkloadView| decisions.get(&workload.key) == Some(&Decision::Go);
        let stays = |workload: &&WorkloadView| workload.caught_up && !goes(workload);
        let takes_a_vote = workloads.iter().filter(goes).any(|workload| workload.caught_up);
        let farewell = |workload: &WorkloadView| workload.request.as_ref().is_some_and(|request| request.reason.stops_workload());
        let leaves = |workload: &WorkloadView| farewell(workload) || workload.request.as_ref().is_some_and(|request| request.reason.leaves_group());
        if takes_a_vote && !workloads.iter().all(leaves) {
            prop_assert!(workloads.iter().filter(stays).count() * 2 > workloads.len(), "{decisions:?}");
        }
        let ready = |workload: &&WorkloadView| workload.pod == PodState::Ready && !farewell(workload);
        prop_assert!(workloads.iter().filter(goes).filter(ready).count() <= 1, "{decisions:?}");
    }

    #[test]
    fn somebody_goes_if_no_interruption_is_under_way(mut workloads in any_group(), wish in any_why(), first in 0_usize..3) {
        for workload in &mut workloads {
            (workload.pod, workload.since, workload.caught_up) = (PodState::Ready, at(-1000), true);
        }
        workloads[first].request = Some(request(wish));
        // The leader has removed the validators that leave, which needs no interruption.
        for workload in workloads.iter_mut().filter(|workload| workload.request.as_ref().is_some_and(|request| request.reason.leaves_group())) {
            workload.vote = Vote::Outside;
        }
        let group = Group { voters: workloads.len(), ..GROUP };
        prop_assert!(decide(&POLICY, group, &workloads, at(0)).values().any(|decision| *decision == Decision::Go));
    }
}
