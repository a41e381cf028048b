//! Groups with several owners: builds their section of the network file and the `MembersJoined` condition, without I/O.

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::{ExternalMemberSpec, JoinSpec, Network, NetworkGroupStatus, RemoteValidatorSpec};
use kube::ResourceExt as _;
use sidecar_util::Hotkey;
use sidecar_util::config::{ExternalMember, Member, SharedGroup};
use sidecar_util::group::Observation;
use sidecar_util::http::GroupRole;

use crate::model::conditions::Verdict;

/// Reason: a listed validator is not in the group.
const NOT_JOINED: &str = "NotJoined";
/// Reason: `group.join` has changed, but the validators stay in their current group because its store contains data.
const STORE_NOT_EMPTY: &str = "StoreNotEmpty";
/// Reason: `group.addresses` lacks the address at which the group's other owners can reach a Validator.
const ADDRESS_MISSING: &str = "AddressMissing";

/// Converts listed validators to group members, skipping invalid and duplicate hotkeys.
pub(super) fn members(validators: &[RemoteValidatorSpec]) -> Vec<Member> {
    let mut members: Vec<Member> = Vec::new();
    for validator in validators {
        let hotkey = validator.hotkey.parse::<Hotkey>().ok();
        let hotkey = hotkey.filter(|hotkey| members.iter().all(|member| member.hotkey != *hotkey));
        members.extend(hotkey.map(|hotkey| Member::new(hotkey, &*validator.address)));
    }
    members
}

/// Returns whether `join` lists at least one valid hotkey of the founder, the owner who created the group. Otherwise
/// the sidecars would treat the group as their own.
pub(super) fn is_usable(join: &JoinSpec) -> bool {
    !members(&join.validators).is_empty()
}

/// Copies the validators in `spec.group.join`, through which this Network joins another owner's group, into the group's
/// status. The status keeps them while the spec names another group, or none.
pub(super) fn with_founder(mut group: NetworkGroupStatus, network: &Network) -> NetworkGroupStatus {
    if let Some(join) = network.spec.group.join.as_ref().filter(|join| join.id == group.cluster_id && is_usable(join)) {
        group.joined_through.clone_from(&join.validators);
    }
    group
}

/// Builds the network file's section on other owners. External members that use one of this Network's own hotkeys are
/// skipped, because sidecars would reject the whole file if a hotkey had two owners.
pub(super) fn shared(network: &Network, group: &NetworkGroupStatus) -> SharedGroup {
    let is_foreign = |hotkey: &Hotkey| group.members.iter().all(|own| own.hotkey != hotkey.to_string());
    if !group.joined_through.is_empty() {
        return SharedGroup { join: members(&group.joined_through), ..SharedGroup::default() };
    }
    let external = |ExternalMemberSpec { hotkey, address, vote }: &ExternalMemberSpec| {
        let hotkey = hotkey.parse().ok().filter(is_foreign)?;
        Some(ExternalMember { hotkey, replica: 0, address: address.clone(), vote: *vote })
    };
    let spec = &network.spec.group;
    let (external, addresses) = (spec.external.iter().filter_map(external).collect(), members(&spec.addresses));
    SharedGroup { external, addresses, join: Vec::new() }
}

/// Computes the `MembersJoined` condition. Returns `None` if the group has a single owner.
pub(super) fn members_joined(
    network: &Network,
    group: Option<&NetworkGroupStatus>,
    seen: &Observation,
) -> Option<Verdict> {
    let spec = &network.spec.group;
    let is_joined = group.is_some_and(|group| !group.joined_through.is_empty());
    if spec.external.is_empty() && spec.join.is_none() && !is_joined {
        return None;
    }
    if let Some(problem) = invalid_hotkey(network, seen) {
        return Some(Verdict::no(reason::INVALID_FIELD, problem));
    }
    let Some(group) = group else { return Some(Verdict::unknown("the Network has no validator in a group yet")) };
    if seen.join.as_ref() != is_joined.then_some(&group.cluster_id) {
        let (name, id) = (network.name_any(), &group.cluster_id);
        let message = format!(
            "group.join has changed, and the validators stay in group {id}, because its store has keys. Undo the change, or leave \
             that group: `kubectl patch network {name} --type=merge --patch='{{\"spec\":{{\"group\":{{\"abandon\":\"{id}\"}}}}}}'`"
        );
        return Some(Verdict::no(STORE_NOT_EMPTY, message));
    }
    let has_address = |hotkey: &String| spec.addresses.iter().any(|public| public.hotkey == *hotkey);
    if let Some(own) = group.members.iter().find(|own| !is_joined && !has_address(&own.hotkey)) {
        let message =
            format!("other owners cannot reach Validator {}: add {} to group.addresses", own.name, own.hotkey);
        return Some(Verdict::no(ADDRESS_MISSING, message));
    }
    let reports = || seen.reports.values().flatten().filter(|report| report.cluster_id == group.cluster_id);
    let explained = reports().find_map(|report| report.not_joined.first().or(report.problem.as_ref()).cloned());
    if let Some(message) = explained {
        return Some(Verdict::no(NOT_JOINED, message));
    }
    let Some(newest) = seen.newest(&group.cluster_id).filter(|report| report.role != GroupRole::None) else {
        return Some(Verdict::unknown("no validator of this Network knows a leader"));
    };
    let is_missing = |hotkey: &&Hotkey| !newest.voters.contains(hotkey) && !newest.learners.contains(hotkey);
    Some(match seen.members.keys().chain(&seen.external).find(is_missing) {
        Some(hotkey) => Verdict::no(NOT_JOINED, format!("{hotkey} is not in the group yet")),
        None => Verdict::yes("all listed validators are in the group"),
    })
}

/// Describes the first hotkey in `spec.group` that is invalid, or is wrongly listed as another owner's.
fn invalid_hotkey(network: &Network, seen: &Observation) -> Option<String> {
    let spec = &network.spec.group;
    let external = spec.external.iter().map(|member| ("external", &member.hotkey));
    let founder = spec.join.iter().flat_map(|join| &join.validators).map(|member| ("join.validators", &member.hotkey));
    let own = spec.addresses.iter().map(|member| ("addresses", &member.hotkey));
    external.chain(founder).chain(own).find_map(|(list, text)| match text.parse::<Hotkey>() {
        Err(error) => Some(error.of_field(&format!("group.{list}.hotkey")).to_string()),
        Ok(hotkey) if list != "addresses" && seen.members.contains_key(&hotkey) => {
            Some(format!("group.{list}.hotkey: `{hotkey}` is a Validator of this Network: list only other owners here"))
        }
        Ok(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use crds::v1alpha1::MemberStatus;
    use jiff::Timestamp;
    use sidecar_util::Tao;
    use sidecar_util::http::GroupStatus;

    use super::*;
    use crate::fixtures::{group_report, hotkey, network};
    use crate::network::group;

    fn remote(seed: u8) -> RemoteValidatorSpec {
        RemoteValidatorSpec { hotkey: hotkey(seed).to_string(), address: format!("public-{seed}:9101") }
    }

    /// Reconciles a Network whose only validator has hotkey 1. Returns the next group and the condition's reason.
    fn reconcile(
        network: &Network,
        before: Option<&NetworkGroupStatus>,
        report: GroupStatus,
    ) -> (NetworkGroupStatus, String) {
        let spec = &network.spec.group;
        let seen = Observation {
            members: [(hotkey(1), Some(Tao::ZERO))].into(),
            reports: [(hotkey(1), Some(report))].into(),
            all_asked: true,
            abandon: spec.abandon.clone(),
            join: spec.join.as_ref().map(|join| join.id.clone()),
            external: spec.external.iter().filter_map(|member| member.hotkey.parse().ok()).collect(),
            ..Observation::default()
        };
        let own = [MemberStatus {
            hotkey: hotkey(1).to_string(),
            name: "a/b".into(),
            replica: None,
            address: "b.a.svc:9101".into(),
        }];
        let group = with_founder(group::next(before, &own, &seen, Timestamp::UNIX_EPOCH).unwrap(), network);
        let reason = members_joined(network, Some(&group), &seen).map_or_default(|verdict| verdict.reason);
        (group, reason)
    }

    fn report(id: &str, learners: &[u8]) -> GroupStatus {
        let (voters, learners) = (vec![hotkey(1)], learners.iter().copied().map(hotkey).collect());
        GroupStatus { voters, learners, keys: 1, ..group_report(id, GroupRole::Leader, Some(1), 1) }
    }

    #[test]
    fn founder_sees_what_is_missing() {
        let mut network = network();
        let (group, reason) = reconcile(&network, None, report("own", &[]));
        assert_eq!((shared(&network, &group), &*reason), (SharedGroup::default(), ""));
        let reason = |network: &Network, learners| reconcile(network, Some(&group), report("own", learners)).1;

        let external =
            |seed| ExternalMemberSpec { hotkey: remote(seed).hotkey, address: remote(seed).address, vote: false };
        network.spec.group.external = vec![external(2)];
        assert_eq!(reason(&network, &[]), ADDRESS_MISSING);
        network.spec.group.addresses = vec![remote(1)];
        assert_eq!([reason(&network, &[]), reason(&network, &[2])], [NOT_JOINED, reason::AS_EXPECTED]);
        network.spec.group.external.push(external(1));
        assert_eq!(reason(&network, &[2]), reason::INVALID_FIELD);
        assert_eq!(shared(&network, &group).external.len(), 1, "the sidecars still get a valid file");
    }

    #[test]
    fn validators_stay_in_a_joined_group_with_keys_until_it_is_abandoned() {
        let mut network = network();
        network.spec.group.join = Some(JoinSpec { id: "theirs".into(), validators: vec![remote(2)] });
        let (joined, reason) = reconcile(&network, None, report("theirs", &[]));
        assert_eq!((&*joined.cluster_id, &*reason), ("theirs", reason::AS_EXPECTED));

        network.spec.group.join = None;
        let (kept, reason) = reconcile(&network, Some(&joined), report("theirs", &[]));
        assert_eq!((shared(&network, &kept).join, &*reason), (members(&[remote(2)]), STORE_NOT_EMPTY));
        network.spec.group.abandon = Some("theirs".into());
        let (own, reason) = reconcile(&network, Some(&kept), report("theirs", &[]));
        assert_eq!(
            (shared(&network, &own), own.previous, &*reason),
            (SharedGroup::default(), vec!["theirs".into()], "")
        );
    }
}
