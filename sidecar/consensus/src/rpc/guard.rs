//! Checks incoming messages before openraft handles them.
//!
//! Dropping a message is always safe, because the network could have lost the same message. openraft itself trusts all
//! senders: any member could send the vote of another member. Any member could also claim to be the leader's chosen
//! successor, which makes voters ignore the lease of a healthy leader. This module therefore ignores that claim, unless
//! the leader itself has announced the hand-over.

use std::time::Duration;

use sidecar_store::charter::Trust;
use sidecar_util::Hotkey;
use sidecar_util::consensus::ElectionReason;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::rpc::directory::Directory;
use crate::rpc::messages::Candidacy;
use crate::rpc::wire::{PeerRefusal, PeerRequest, RequestBody};
use crate::storage::disk::Identity;
use crate::storage::log::Log;
use crate::types::type_config::{AppendRequest, LeaderId, Membership, NodeId, TransferRequest, Vote, VoteRequest};

/// Maximum difference between the term of a vote request and the current term. Elections never reach this difference,
/// so a larger one is an attack on the term counter. Appends have no such limit: they come after a real election, and
/// this member may have been offline for long.
const TERM_JUMP_MAX: u64 = 1000;
/// Time for which the leader's announcement of a hand-over permits the campaign of the successor.
const ANNOUNCEMENT_LIFE: Duration = Duration::from_secs(1);

/// Checks the group, incarnation, receiver, sender and vote of a request. `from` is the hotkey of the sender, if the
/// transport has verified one.
pub(crate) fn check(
    request: &PeerRequest,
    from: Option<Hotkey>,
    me: &Identity,
    membership: &Membership,
    directory: &Directory,
) -> Result<(), PeerRefusal> {
    if request.cluster_id != me.cluster_id {
        return Err(PeerRefusal::ForeignCluster(me.cluster_id.clone()));
    }
    if request.to != 0 && request.to != me.node_id {
        return Err(PeerRefusal::AnotherNode(me.node_id));
    }
    if let Some(sender) = from {
        check_sender(request.from, sender, membership, directory)?;
    }
    let Some(vote) = vote_of(&request.body) else {
        // `Hello`, `Ping` and `Charter` also pass between members that are not in one group yet. All other requests
        // need both members to have the same incarnation.
        return match request.body {
            RequestBody::Hello | RequestBody::Ping | RequestBody::Charter => Ok(()),
            _ if me.incarnation != 0 && me.incarnation == request.incarnation => Ok(()),
            _ => Err(PeerRefusal::OtherIncarnation),
        };
    };
    if request.to == 0 {
        return Err(PeerRefusal::AnotherNode(me.node_id));
    }
    if let Some(sender) = from.filter(|sender| directory.trust(sender, membership) == Trust::Learner) {
        return Err(PeerRefusal::NoVote(sender));
    }
    let owner = vote.leader_id.node_id;
    if owner != request.from {
        return Err(PeerRefusal::ForeignVote { owner, sender: request.from });
    }
    match me.incarnation {
        // This member has not joined the group, so it has no vote. It joins when it receives the log of the leader.
        0 => match request.body {
            RequestBody::Append(_) | RequestBody::Snapshot(_) if request.incarnation != 0 => Ok(()),
            _ => Err(PeerRefusal::NotInGroup),
        },
        known if known == request.incarnation => Ok(()),
        _ => Err(PeerRefusal::OtherIncarnation),
    }
}

/// Checks that the sender is in the member list or the Raft membership, and does not use another member's node id.
fn check_sender(
    node_id: NodeId,
    sender: Hotkey,
    membership: &Membership,
    directory: &Directory,
) -> Result<(), PeerRefusal> {
    match membership.get_node(&node_id) {
        Some(node) if node.hotkey == sender => Ok(()),
        Some(node) => Err(PeerRefusal::ForeignNode { node_id, owner: node.hotkey, sender }),
        // The sender may have a newer membership than this member.
        None if directory.contains(&sender) => Ok(()),
        None => Err(PeerRefusal::NotAMember(sender)),
    }
}

/// The vote in a Raft message.
fn vote_of(body: &RequestBody) -> Option<&Vote> {
    match body {
        RequestBody::Hello
        | RequestBody::Ping
        | RequestBody::Propose { .. }
        | RequestBody::ReadIndex
        | RequestBody::Lease { .. }
        | RequestBody::Charter
        | RequestBody::MayRollBack
        | RequestBody::Progress => None,
        RequestBody::Append(request) => Some(&request.vote),
        RequestBody::Vote(request) | RequestBody::PreVote(request) => Some(&request.vote),
        RequestBody::Snapshot(chunk) => Some(&chunk.vote),
        RequestBody::TransferLeader(request, _) => Some(request.from_leader()),
        RequestBody::Outdated(vote) => Some(vote),
    }
}

/// Refuses entries that contradict committed ones. Every elected leader has all committed entries, so the sender was not elected.
/// openraft itself would replace them.
pub(crate) fn check_entries(request: &AppendRequest, log: &Log) -> Result<(), PeerRefusal> {
    let entries = request.entries.iter().map(|entry| entry.log_id);
    if log.agrees(request.prev_log_id.into_iter().chain(entries)) {
        Ok(())
    } else {
        Err(PeerRefusal::ReplacesCommitted)
    }
}

/// Refuses vote requests with a term that is far too high.
pub(crate) fn check_term(vote: Vote, known: u64) -> Result<(), PeerRefusal> {
    let requested = vote.leader_id.term;
    if requested > known.saturating_add(TERM_JUMP_MAX) {
        Err(PeerRefusal::TermJump { requested, known })
    } else {
        Ok(())
    }
}

/// The latest hand-over that the leader has announced.
pub(crate) struct Transfers {
    announced: watch::Sender<Option<Announcement>>,
}

#[derive(Debug, Clone, Copy)]
struct Announcement {
    leader: Vote,
    to: NodeId,
    reason: ElectionReason,
    at: Instant,
}

impl Transfers {
    pub(crate) fn new() -> Self {
        Self { announced: watch::Sender::new(None) }
    }

    /// Stores the announcement of a hand-over. Only the leader that this member follows can announce one.
    pub(crate) fn announce(
        &self,
        request: &TransferRequest,
        reason: ElectionReason,
        followed: &Vote,
    ) -> Result<(), PeerRefusal> {
        if !followed.committed || request.from_leader() != followed {
            return Err(PeerRefusal::ForeignTransfer);
        }
        let (to, at) = (*request.to_node_id(), Instant::now());
        let announcement = Announcement { leader: *followed, to, reason, at };
        self.announced.send_replace(Some(announcement));
        Ok(())
    }

    /// Returns the reason for the hand-over that made `leader` the leader, or `None` if no such hand-over was
    /// announced.
    pub(crate) fn reason(&self, leader: LeaderId) -> Option<ElectionReason> {
        let announced = *self.announced.borrow();
        announced.filter(|hand_over| hand_over.is_for(leader)).map(|hand_over| hand_over.reason)
    }

    /// Builds the request for openraft. It overrides the leader's lease only if an announcement permits the campaign.
    ///
    /// The announcement and the campaign arrive on different connections. If the campaign arrives first, this function
    /// waits up to `timeout` for the announcement.
    pub(crate) async fn authorise(&self, candidacy: Candidacy, timeout: Duration) -> VoteRequest {
        let mut request = candidacy.into_ordinary_request();
        if !candidacy.is_hand_over {
            return request;
        }
        let mut announced = self.announced.subscribe();
        let permitted =
            announced.wait_for(|announced| announced.is_some_and(|hand_over| hand_over.permits(&candidacy.vote)));
        if let Ok(Ok(announcement)) = tokio::time::timeout(timeout, permitted).await {
            request.leadership_transfer_from = announcement.map(|hand_over| hand_over.leader);
        } else {
            let candidate = candidacy.vote.leader_id.node_id;
            tracing::warn!(candidate, "ignoring a hand-over that the leader did not announce");
        }
        request
    }
}

impl Announcement {
    fn permits(&self, campaign: &Vote) -> bool {
        self.is_for(campaign.leader_id) && self.at.elapsed() < ANNOUNCEMENT_LIFE
    }

    fn is_for(&self, successor: LeaderId) -> bool {
        successor.node_id == self.to && successor.term == self.leader.leader_id.term + 1
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use sidecar_util::config::{ExternalMember, GroupConfig, Member, SharedGroup};

    use super::*;
    use crate::state::charter::KnownCharter;
    use crate::types::type_config::PeerNode;

    fn hotkey(seed: u8) -> Hotkey {
        Hotkey::from([seed; 32])
    }

    fn membership() -> Membership {
        let node = |seed| PeerNode::new(hotkey(seed), String::new());
        let nodes: BTreeMap<u64, PeerNode> = [(1, node(1)), (2, node(2)), (3, node(3))].into();
        Membership::new(vec![[1, 2, 3].into()], nodes).unwrap()
    }

    /// Lists only hotkey 4. All other hotkeys are only in the membership.
    fn directory() -> Directory {
        directory_with(SharedGroup::default())
    }

    fn directory_with(shared: SharedGroup) -> Directory {
        let members = vec![Member::new(hotkey(4), "d:1")];
        let group = GroupConfig {
            cluster_id: "a".into(),
            bootstrap_member: hotkey(1),
            bootstrapped: true,
            previous: Vec::new(),
            voters: 3,
            timing: sidecar_util::config::TimingProfile::Test,
            members,
            shared,
        };
        Directory::new(watch::Sender::new(group).subscribe(), KnownCharter::default())
    }

    fn me(incarnation: u64) -> Identity {
        Identity { cluster_id: "a".into(), hotkey: hotkey(1), node_id: 1, incarnation, bootstrapped_here: false }
    }

    fn request(from: NodeId, body: RequestBody) -> PeerRequest {
        PeerRequest { cluster_id: "a".into(), incarnation: 7, from, to: 1, body, faults: None }
    }

    fn vote(node_id: NodeId) -> RequestBody {
        RequestBody::Vote(VoteRequest::new(Vote::new(5, node_id), None).into())
    }

    fn append(node_id: NodeId) -> RequestBody {
        let vote = Vote::new_committed(5, node_id);
        RequestBody::Append(AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None })
    }

    fn check_from(request: &PeerRequest, from: Option<u8>, incarnation: u64) -> Result<(), PeerRefusal> {
        check(request, from.map(hotkey), &me(incarnation), &membership(), &directory())
    }

    #[test]
    fn only_the_owner_can_send_a_vote() {
        assert_eq!(check_from(&request(2, vote(2)), Some(2), 7), Ok(()));
        let forged = check_from(&request(2, vote(3)), Some(2), 7);
        assert_eq!(forged, Err(PeerRefusal::ForeignVote { owner: 3, sender: 2 }));
        let foreign = check_from(&request(3, vote(3)), Some(2), 7);
        assert_eq!(foreign, Err(PeerRefusal::ForeignNode { node_id: 3, owner: hotkey(3), sender: hotkey(2) }));
    }

    #[test]
    fn listed_member_is_accepted_and_unknown_member_is_refused() {
        assert_eq!(check_from(&request(9, vote(9)), Some(4), 7), Ok(()));
        assert_eq!(check_from(&request(9, vote(9)), Some(5), 7), Err(PeerRefusal::NotAMember(hotkey(5))));
    }

    #[test]
    fn member_of_another_owner_can_only_campaign_and_lead_with_a_vote() {
        for (has_vote, expected) in [(false, Err(PeerRefusal::NoVote(hotkey(5)))), (true, Ok(()))] {
            let external = ExternalMember { hotkey: hotkey(5), replica: 0, address: "e:1".into(), vote: has_vote };
            let directory = directory_with(SharedGroup { external: vec![external], ..SharedGroup::default() });
            let check = |body| check(&request(9, body), Some(hotkey(5)), &me(7), &membership(), &directory);
            assert_eq!([check(vote(9)), check(append(9))], [expected.clone(), expected]);
            assert_eq!(check(RequestBody::Outdated(Vote::new_committed(5, 9))).is_ok(), has_vote);
            assert_eq!(check(RequestBody::ReadIndex), Ok(()));
        }
    }

    #[test]
    fn messages_for_another_group_incarnation_or_node_are_refused() {
        let mut other = request(2, vote(2));
        other.cluster_id = "b".into();
        assert_eq!(check_from(&other, None, 7), Err(PeerRefusal::ForeignCluster("a".into())));
        assert_eq!(check_from(&request(2, vote(2)), None, 8), Err(PeerRefusal::OtherIncarnation));
        for to in [0, 5] {
            let mut misdirected = request(2, vote(2));
            misdirected.to = to;
            assert_eq!(check_from(&misdirected, None, 7), Err(PeerRefusal::AnotherNode(1)));
        }
        let mut hello = request(2, RequestBody::Hello);
        hello.to = 0;
        let read = request(2, RequestBody::ReadIndex);
        assert_eq!(
            (check_from(&read, None, 7), check_from(&read, None, 8)),
            (Ok(()), Err(PeerRefusal::OtherIncarnation))
        );
        assert_eq!(check_from(&hello, None, 8), Ok(()), "all members of the same group id get a reply to `Hello`");
    }

    #[test]
    fn new_member_has_no_vote_and_joins_with_the_first_append() {
        assert_eq!(check_from(&request(2, vote(2)), Some(2), 0), Err(PeerRefusal::NotInGroup));
        assert_eq!(check_from(&request(2, append(2)), Some(2), 0), Ok(()));
    }

    #[test]
    fn vote_request_with_a_far_higher_term_is_refused() {
        let check = |term| check_term(Vote::new(term, 2), 10);
        assert_eq!(check(1010), Ok(()));
        assert_eq!(check(1011), Err(PeerRefusal::TermJump { requested: 1011, known: 10 }));
    }

    /// Returns the leader whose lease a candidate may override, after the candidate has claimed a hand-over.
    async fn overridden(transfers: &Transfers, term: u64, node_id: NodeId) -> Option<Vote> {
        let candidacy = Candidacy { vote: Vote::new(term, node_id), last_log_id: None, is_hand_over: true };
        transfers.authorise(candidacy, Duration::from_millis(50)).await.leadership_transfer_from
    }

    #[tokio::test(start_paused = true)]
    async fn transfer_flag_needs_an_announcement_by_the_leader() {
        let transfers = Transfers::new();
        assert_eq!(overridden(&transfers, 6, 2).await, None, "nothing announced");
        let leader = Vote::new_committed(5, 1);
        let forged = TransferRequest::new(Vote::new_committed(5, 2), 2, None);
        let announce = |request: &TransferRequest, followed: &Vote| {
            transfers.announce(request, ElectionReason::HigherRank, followed)
        };
        assert_eq!(announce(&forged, &leader), Err(PeerRefusal::ForeignTransfer));
        let real = TransferRequest::new(leader, 2, None);
        assert_eq!(announce(&real, &Vote::new(5, 1)), Err(PeerRefusal::ForeignTransfer), "no leader yet");
        announce(&real, &leader).unwrap();
        let reason = |term, node_id| transfers.reason(LeaderId { term, node_id });
        assert_eq!([reason(6, 2), reason(7, 2), reason(6, 3)], [Some(ElectionReason::HigherRank), None, None]);
        assert_eq!(overridden(&transfers, 6, 3).await, None, "another candidate");
        assert_eq!(overridden(&transfers, 9, 2).await, None, "another term");
        assert_eq!(overridden(&transfers, 6, 2).await, Some(leader));
        tokio::time::advance(ANNOUNCEMENT_LIFE).await;
        assert_eq!(overridden(&transfers, 6, 2).await, None, "too late");
    }

    #[tokio::test(start_paused = true)]
    async fn early_campaign_waits_for_the_announcement() {
        let transfers = Transfers::new();
        let leader = Vote::new_committed(5, 1);
        let announce = async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            let request = TransferRequest::new(leader, 2, None);
            transfers.announce(&request, ElectionReason::LeaderStopped, &leader).unwrap();
        };
        let (vote, ()) = tokio::join!(overridden(&transfers, 6, 2), announce);
        assert_eq!(vote, Some(leader));
    }
}
