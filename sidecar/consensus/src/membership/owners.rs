//! Connects the owners of a group. The founder (the owner who created the group) signs the charter, which lists the
//! members and rules, and the other owners use the charter to find the group.
//!
//! The founder's validator that signed the last charter keeps the charter in sync with its own network file. Another of
//! the founder's validators takes over only if that signer is silent or no longer listed. The rules therefore do not
//! change with the leader, and do not flap while a new file reaches the pods.
//!
//! While a member of another owner has no leader, it fetches the charter and verifies the signature. Otherwise it would
//! reject a leader that became a voter while this member was offline.
//!
//! Both sides report why a member cannot join. In a group with one owner, this task is idle.

use std::convert::Infallible;
use std::sync::Arc;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use sidecar_store::charter::{Charter, Trust};
use sidecar_store::{Command, Reply};
use sidecar_util::Sign;
use sidecar_util::config::{GroupConfig, Member, NetworkConfig, SharedGroup};
use tokio::sync::watch;

use crate::client::writer::Group;
use crate::election::campaign::Contact;
use crate::rpc::network::Link;
use crate::rpc::wire::{ReplyBody, RequestBody};
use crate::state::replica::Replica;
use crate::state::rules::terms;
use crate::storage::state_machine::Raft;

/// Number of checks without a leader after which a problem is reported even though the founder replies. Joining takes
/// about two checks.
const CHECKS_UNTIL_PROBLEM: u32 = 5;

/// The problems that prevent members from joining a group with several owners.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Obstacles {
    /// Why this member cannot join another owner's group.
    pub(crate) own: Option<String>,
    /// Set if the founder's store would not fit into this member's memory. The member then accepts no more data.
    pub(crate) too_small: Option<String>,
    /// Why members of other owners cannot join this owner's group.
    pub(crate) external: Vec<String>,
}

pub(crate) struct OwnersTask {
    pub(crate) raft: Raft,
    pub(crate) link: Arc<Link>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) contact: Arc<Contact>,
    /// Proposes commands through this member.
    pub(crate) member: Arc<dyn Group>,
    pub(crate) key: Arc<dyn Sign>,
    pub(crate) network: watch::Receiver<Arc<NetworkConfig>>,
    pub(crate) obstacles: Arc<Mutex<Obstacles>>,
}

impl OwnersTask {
    pub(crate) async fn run(mut self) -> Infallible {
        let mut charters = self.replica.charter.subscribe();
        let mut leaderless_checks = 0;
        loop {
            let network = self.network.borrow_and_update().clone();
            let is_shared = |group: &&GroupConfig| {
                group.cluster_id == self.member.id()
                    && (group.shared != SharedGroup::default() || self.link.directory.charter().is_some())
            };
            let group = network.group.as_ref().filter(is_shared);
            let obstacles = match group {
                None => Obstacles::default(),
                Some(group) if group.shared.join.is_empty() => {
                    self.sign(&network, group).await;
                    Obstacles { external: self.not_joined(group).await, ..Obstacles::default() }
                }
                Some(group) => {
                    leaderless_checks = if self.has_leader() { 0 } else { leaderless_checks + 1 };
                    let own = self.find_group(group, leaderless_checks).await;
                    Obstacles { own, too_small: self.too_small(&network), external: Vec::new() }
                }
            };
            if std::mem::replace(&mut *self.obstacles.lock(), obstacles.clone()) != obstacles {
                for problem in obstacles.own.iter().chain(&obstacles.too_small).chain(&obstacles.external) {
                    tracing::warn!(problem, "a member cannot join the group");
                }
            }
            tokio::select! {
                Ok(()) = self.network.changed() => {}
                Ok(()) = charters.changed() => {}
                () = tokio::time::sleep(self.link.timing.membership_interval()), if group.is_some() => {}
                else => std::future::pending::<()>().await,
            }
        }
    }

    fn leads(&self) -> bool {
        self.raft.server_metrics().borrow_watched().state.is_leader()
    }

    fn has_leader(&self) -> bool {
        self.leads() || self.contact.is_within(self.link.timing.lease * 2)
    }

    /// Signs and proposes a new charter (the group's members and rules), if the configuration differs from the last
    /// charter and this member is responsible for signing.
    async fn sign(&self, network: &NetworkConfig, group: &GroupConfig) {
        let (terms, me) = (terms(network, group), self.link.me);
        let is_due = match self.link.directory.charter() {
            None => self.leads(),
            Some(last) if last.terms == terms || last.terms.trust(&me.hotkey) != Some(Trust::Founder) => false,
            Some(last) => self.is_signer(&last, group).await,
        };
        let serial = self.replica.read_state(|state| {
            let is_ready = state.version() >= 2 && state.access().is_some();
            is_ready.then(|| state.charter().map_or(1, |last| last.serial + 1))
        });
        let Some(serial) = serial.filter(|_| is_due && self.has_leader() && !group.members.is_empty()) else { return };
        let group = group.cluster_id.clone();
        let signature = match self.key.sign(&Charter::statement(&group, serial, &terms)).await {
            Ok(signature) => signature.to_vec(),
            Err(error) => return tracing::warn!(%error, "cannot sign the members and rules of the group: will retry"),
        };
        let charter = Charter { group, serial, terms, signer: me.hotkey, signature };
        match self.member.submit(Command::ReplaceCharter(charter)).await {
            Ok(Reply::Done) => tracing::info!(serial, "members and rules of the group signed"),
            outcome => tracing::info!(?outcome, "the group has not accepted the charter: will retry"),
        }
    }

    /// Returns whether this member is responsible for signing the charter, because no validator of the founder that
    /// takes precedence is online and in the group.
    async fn is_signer(&self, last: &Charter, group: &GroupConfig) -> bool {
        let me = self.link.me;
        let goes_first = |other: &&Member| {
            let is_signer = other.hotkey == last.signer && last.terms.trust(&other.hotkey) == Some(Trust::Founder);
            is_signer && (other.hotkey != me.hotkey || other.replica < me.replica)
        };
        let replies = join_all(group.members.iter().filter(goes_first).map(|other| self.link.hello(other))).await;
        !replies.iter().flatten().any(|hello| hello.initialized)
    }

    /// The listed members of other owners that are not in the group, each with the reason.
    async fn not_joined(&self, group: &GroupConfig) -> Vec<String> {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.membership().clone();
        let external = group.shared.external.iter().map(Member::from);
        let missing = external.filter(|member| !membership.nodes().any(|(_, node)| node.id() == member.id()));
        let explain = async |member: Member| {
            let reason = match self.link.try_hello(&member).await {
                Err(cause) => format!("{cause}: check the address, and `group.join` of its owner"),
                Ok(hello) => self.link.mismatch(&hello).unwrap_or_else(|| {
                    match self
                        .replica
                        .read_state(|state| (state.version(), state.check_member(hello.id(), hello.node_id)))
                    {
                        (..2, _) => "waits until all members run a release that can share a group".into(),
                        (_, Err(error)) => error.to_string(),
                        (_, Ok(())) => "waits for the leader".into(),
                    }
                }),
            };
            format!("{}: {reason}", member.id())
        };
        join_all(missing.map(explain)).await
    }

    /// Returns the problem if the founder's store is too large for this member. The store shares its memory with the
    /// signer, and a founder's setting must not be able to exhaust that memory.
    fn too_small(&self, network: &NetworkConfig) -> Option<String> {
        let size = self.link.directory.charter()?.rules.as_ref().ok()?.store.size_bytes();
        let text = || format!("the founder's store has {} MiB: set `store.sizeMiB` to at least that", size >> 20);
        (size > network.store.size_bytes()).then(text)
    }

    /// Fetches the charter from other members, unless this member already has a leader and a charter. Returns the
    /// problem that keeps this member out of the group, if any.
    async fn find_group(&self, group: &GroupConfig, leaderless_checks: u32) -> Option<String> {
        // Fetch a missing charter even if there is a leader: a new member must learn the store's size limit before all
        // the data has arrived.
        if leaderless_checks == 0 && self.link.directory.charter().is_some() {
            return None;
        }
        let mut others = group.shared.join.clone();
        let is_new =
            |member: &Member| member.id() != self.link.me && !others.iter().any(|other| other.id() == member.id());
        let in_charter: Vec<Member> = self.link.directory.members().into_iter().filter(is_new).collect();
        others.extend(in_charter);
        let results = join_all(others.iter().map(|other| self.fetch_charter(other, group))).await;
        let of_founder = &results[..group.shared.join.len()];
        if self.has_leader() {
            return None;
        }
        if let (false, Some(Err(cause))) = (of_founder.iter().any(Result::is_ok), of_founder.first()) {
            return Some(format!("cannot join group `{}` through {}: {cause}", group.cluster_id, others[0].id()));
        }
        let charter = self.link.directory.charter();
        let listed =
            charter.as_ref().and_then(|charter| charter.terms.members.iter().find(|member| member.id == self.link.me));
        (leaderless_checks >= CHECKS_UNTIL_PROBLEM).then(|| match listed {
            Some(me) => format!("no leader calls this validator at {}: check that all members reach this address, and that a majority of the voters runs", me.address),
            None => format!("the founder has not listed {}: ask for an entry in `group.external`", self.link.me),
        })
    }

    async fn fetch_charter(&self, other: &Member, group: &GroupConfig) -> Result<(), String> {
        let advice = "check the id and the addresses in `group.join`, and that the founder lists this validator in `group.external`";
        let hello = self.link.try_hello(other).await.map_err(|cause| format!("{cause}: {advice}"))?;
        self.link.mismatch(&hello).map_or(Ok(()), Err)?;
        let reply = self.link.call(other, 0, RequestBody::Charter, self.link.timing.hello_timeout()).await;
        let ReplyBody::Charter(Some(charter)) = reply.map_err(|error| error.to_string())? else { return Ok(()) };
        if self.link.directory.charter().is_some_and(|known| known.serial >= charter.serial) {
            return Ok(());
        }
        let is_founder = |signer: &_| self.link.directory.listed_trust(signer) == Some(Trust::Founder);
        let verified = charter.verify(&group.cluster_id, is_founder);
        verified.map_err(|error| format!("{error}: if that is a validator of the founder, add it to `group.join`"))?;
        self.replica.charter.learn(Some(&charter));
        Ok(())
    }
}
