//! Translates between a Network's status and the validator group's state machine in [`sidecar_util::group`].

use std::time::Duration;

use crds::v1alpha1::conditions::reason::QUORUM_LOST;
use crds::v1alpha1::{MemberStatus, NetworkGroupStatus, VoterStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rand::Rng as _;
use sidecar_util::group::{GroupRecord, LEADERLESS_MAX, Observation, State};
use sidecar_util::{Hotkey, random};

/// Returns the group's status after an observation, or `None` if no validator can bootstrap a group.
pub(crate) fn next(
    before: Option<&NetworkGroupStatus>,
    members: &[MemberStatus],
    seen: &Observation,
    now: Timestamp,
) -> Option<NetworkGroupStatus> {
    let after = sidecar_util::group::next(before.and_then(record).as_ref(), seen, new_cluster_id)?;
    let joined_through = before.filter(|_| after.joined).map_or_else(Vec::new, |before| before.joined_through.clone());
    let names_before = before.map_or(&[][..], |before| &before.voters);
    // Discard the leader, term and timestamps of a previous group.
    let before = before.filter(|before| before.cluster_id == after.cluster_id).cloned().unwrap_or_default();
    let newest = seen.newest(&after.cluster_id);
    let leader = match newest {
        Some(report) => report.leader.map(|leader| leader.to_string()),
        // No sidecar reported on the group. Keep the recorded leader only until all sidecars have been polled.
        None => before.leader.filter(|_| !seen.all_asked),
    };
    let name =
        |hotkey: &String| members.iter().find(|member| member.hotkey == *hotkey).map(|member| member.name.clone());
    let voter = |hotkey: &Hotkey| {
        let hotkey = hotkey.to_string();
        let known = || names_before.iter().find(|voter| voter.hotkey == hotkey)?.name.clone();
        VoterStatus { name: name(&hotkey).or_else(known), hotkey }
    };
    Some(NetworkGroupStatus {
        leader_name: leader.as_ref().and_then(name),
        leaderless_since: leader.is_none().then(|| before.leaderless_since.unwrap_or(Time(now))),
        leader,
        term: newest.map_or(before.term, |report| report.term),
        members: members.to_vec(),
        voters: after.voters.iter().map(voter).collect(),
        has_keys: after.has_keys,
        joined_through,
        bootstrap_member: after.bootstrap_member.to_string(),
        bootstrapped: after.bootstrapped,
        previous: after.previous,
        cluster_id: after.cluster_id,
    })
}

/// Returns how long the group has been without a leader.
pub(crate) fn leaderless_for(group: Option<&NetworkGroupStatus>, now: Timestamp) -> Duration {
    let since = group.and_then(|group| group.leaderless_since.as_ref());
    since.and_then(|since| Duration::try_from(now.duration_since(since.0)).ok()).unwrap_or_default()
}

fn record(group: &NetworkGroupStatus) -> Option<GroupRecord> {
    Some(GroupRecord {
        cluster_id: group.cluster_id.clone(),
        bootstrap_member: group.bootstrap_member.parse().ok()?,
        bootstrapped: group.bootstrapped,
        previous: group.previous.clone(),
        voters: group.voters.iter().filter_map(|voter| voter.hotkey.parse().ok()).collect(),
        has_keys: group.has_keys,
        joined: !group.joined_through.is_empty(),
    })
}

/// Explains why a group has no leader and how to fix that. Returns the condition's reason and message.
pub(crate) fn problem(network: &str, group: &NetworkGroupStatus, seen: &Observation) -> (&'static str, String) {
    let Some(record) = record(group) else { return (NO_LEADER, "the status of the group is damaged".into()) };
    let names = |is_named: &dyn Fn(&Hotkey) -> bool| {
        let is_named = |voter: &&VoterStatus| voter.hotkey.parse::<Hotkey>().is_ok_and(|hotkey| is_named(&hotkey));
        let named = group.voters.iter().filter(is_named);
        named.map(|voter| voter.name.clone().unwrap_or_else(|| voter.hotkey.clone())).collect::<Vec<_>>()
    };
    let silent = |hotkey: &Hotkey| !seen.reports.contains_key(hotkey);
    let give_up = format!(
        "abandon the group: `kubectl patch network {network} --type=merge --patch='{{\"spec\":{{\"group\":{{\"abandon\":\"{}\"}}}}}}'`",
        group.cluster_id
    );
    match State::of(Some(&record), seen) {
        State::Absent | State::Named => {
            let member = group.members.iter().find(|member| member.hotkey == group.bootstrap_member);
            let name = member.map_or(&group.bootstrap_member, |member| &member.name);
            let wait = if silent(&record.bootstrap_member) {
                ": its sidecar does not respond. Another validator that responds takes over after two minutes"
            } else {
                ""
            };
            (NO_LEADER, format!("Validator {name} is about to bootstrap the group{wait}"))
        }
        State::Lost if !record.is_replaceable(seen) => {
            let lost = names(&|hotkey| record.lost_voters(seen).any(|lost| lost == hotkey));
            let (count, all, lost) = (lost.len(), group.voters.len(), lost.join(", "));
            let message =
                format!("{count} of {all} voters are gone: {lost}. Create them again with their volumes, or {give_up}");
            (QUORUM_LOST, message)
        }
        State::Lost => {
            (QUORUM_LOST, "most voters are gone: a new group starts as soon as a registered validator responds".into())
        }
        State::Formed if record.joined => {
            let problem = seen.reports.values().flatten().find_map(|report| report.problem.clone());
            (
                NO_LEADER,
                problem.unwrap_or_else(|| "the validators have not reached the leader of the founder's group".into()),
            )
        }
        State::Formed => {
            let silent = names(&silent);
            let mut message =
                "the group has no leader: a majority of the voters must run and reach each other".to_owned();
            if seen.leaderless_for >= LEADERLESS_MAX {
                message = if silent.is_empty() {
                    // All voters respond, but one may have lost its disk and be running with an older one.
                    format!("{message}. If they run and elect no leader, {give_up}")
                } else {
                    format!("{message}. No response from {}. If they cannot return, {give_up}", silent.join(", "))
                };
            }
            (NO_LEADER, message)
        }
    }
}

/// Reason: no leader is known.
pub(crate) const NO_LEADER: &str = "NoLeader";

fn new_cluster_id() -> String {
    let mut bytes = [0; 16];
    random::generator().fill_bytes(&mut bytes);
    hex::encode(bytes)
}

#[cfg(test)]
mod tests {
    use sidecar_util::Tao;
    use sidecar_util::http::{GroupRole, GroupStatus};

    use super::*;
    use crate::fixtures::{group_report, hotkey, member};

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1000 + second).unwrap()
    }

    /// Validators 1 to `count`, with the reports of some sidecars.
    fn seen(count: u8, reports: &[(u8, GroupStatus)]) -> Observation {
        Observation {
            members: (1..=count).map(|number| (hotkey(number), Some(Tao::from_rao(number.into())))).collect(),
            reports: reports.iter().map(|(number, report)| (hotkey(*number), Some(report.clone()))).collect(),
            all_asked: true,
            volumes_kept: true,
            ..Observation::default()
        }
    }

    fn members(count: u8) -> Vec<MemberStatus> {
        (1..=count).map(member).collect()
    }

    fn report(id: &str, leader: Option<u8>, term: u64, voters: &[u8], keys: u64) -> GroupStatus {
        let voters = voters.iter().copied().map(hotkey).collect();
        GroupStatus { voters, keys, last_log_index: 9, ..group_report(id, GroupRole::Follower, leader, term) }
    }

    #[test]
    fn status_names_the_leader_of_the_newest_term_and_counts_the_time_without_one() {
        let named = next(None, &members(3), &seen(3, &[]), at(0)).unwrap();
        assert_eq!(
            (&named.bootstrap_member, named.leaderless_since.clone()),
            (&hotkey(3).to_string(), Some(Time(at(0))))
        );
        let id = &named.cluster_id;
        let reports = [(1, report(id, Some(1), 4, &[1], 0)), (2, report(id, Some(2), 5, &[1, 2, 3], 0))];
        let led = next(Some(&named), &members(3), &seen(3, &reports), at(9)).unwrap();
        assert_eq!((led.leader_name.as_deref(), led.term, led.voters.len()), (Some("default/v2"), 5, 3));
        assert_eq!(led.leaderless_since, None);
        let silent = next(Some(&led), &members(3), &seen(3, &[]), at(20)).unwrap();
        assert_eq!((&silent.leader, leaderless_for(Some(&silent), at(50))), (&None, Duration::from_secs(30)));
        let unknown = Observation { all_asked: false, ..seen(3, &[]) };
        assert_eq!(next(Some(&led), &members(3), &unknown, at(20)).unwrap().leader, led.leader);
    }

    #[test]
    fn voters_that_all_run_and_elect_no_leader_can_be_given_up() {
        let named = next(None, &members(1), &seen(1, &[]), at(0)).unwrap();
        let id = &named.cluster_id;
        let led = next(Some(&named), &members(1), &seen(1, &[(1, report(id, Some(1), 1, &[1], 7))]), at(1)).unwrap();
        let stuck = |leaderless_for: Duration| {
            let seen = Observation { leaderless_for, ..seen(1, &[(1, report(id, None, 1, &[1], 7))]) };
            problem("default", &led, &seen)
        };
        assert!(!stuck(Duration::ZERO).1.contains(id), "an election takes a moment");
        let (reason, message) = stuck(LEADERLESS_MAX);
        assert_eq!(reason, NO_LEADER);
        assert!(message.contains(&format!(r#""abandon":"{id}""#)), "{message}");
    }

    #[test]
    fn lost_majority_is_given_up_with_the_command_in_the_message() {
        let named = next(None, &members(3), &seen(3, &[]), at(0)).unwrap();
        let led = seen(3, &[(3, report(&named.cluster_id, Some(3), 1, &[1, 2, 3], 7))]);
        let led = next(Some(&named), &members(3), &led, at(1)).unwrap();
        let id = &led.cluster_id;
        let survivor = || seen(1, &[(1, report(id, None, 1, &[1, 2, 3], 7))]);
        let lost = next(Some(&led), &members(1), &survivor(), at(2)).unwrap();
        let mut later = Observation { leaderless_for: leaderless_for(Some(&lost), at(62)), ..survivor() };
        let (reason, message) = problem("default", &lost, &later);
        assert_eq!(reason, QUORUM_LOST);
        assert!(message.starts_with("2 of 3 voters are gone: default/v2, default/v3. "), "{message}");
        let patch = message.split_once("--patch='").unwrap().1.split_once('\'').unwrap().0;
        let patch: serde_json::Value = serde_json::from_str(patch).unwrap();
        assert_eq!(next(Some(&lost), &members(1), &later, at(62)).unwrap().cluster_id, *id);

        later.abandon = Some(patch["spec"]["group"]["abandon"].as_str().unwrap().to_owned());
        let new = next(Some(&lost), &members(1), &later, at(62)).unwrap();
        assert_eq!((&new.previous, &new.bootstrap_member), (&vec![id.clone()], &hotkey(1).to_string()));
        assert_eq!((new.bootstrapped, new.leaderless_since), (false, Some(Time(at(62)))));
    }
}
