//! What the sidecars say of themselves: asked in turn by one task, remembered while they answer.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sidecar_client::{Address, Client};
use sidecar_util::http::{GroupStatus, StatusBody};
use tokio_util::sync::CancellationToken;

use crate::node::NodeKey;

/// A change of role is seen this much later at the most.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// A sidecar answers from memory; one that takes longer is as good as silent.
const ANSWER_DEADLINE: Duration = Duration::from_secs(2);
/// Sidecars asked at the same time.
const CONCURRENCY: usize = 32;
/// A sidecar whose answers failed this often in a row counts as silent: one lost answer says nothing.
const FAILURES_MAX: u32 = 2;

struct Known {
    address: SocketAddr,
    answer: Answer,
    failures: u32,
}

/// What a sidecar said last.
#[derive(Debug, Clone, Default)]
pub(crate) enum Answer {
    /// It was not asked yet: the operator or the pod has just started.
    #[default]
    NotAsked,
    /// It does not answer, or there is none.
    Silent,
    /// This.
    Said(Arc<StatusBody>),
}

impl Answer {
    /// What it said, if it answers.
    pub(crate) fn body(&self) -> Option<&StatusBody> {
        match self {
            Self::Said(body) => Some(body),
            Self::NotAsked | Self::Silent => None,
        }
    }
}

/// Asks the sidecar at an address for its status; `None` if it does not respond.
pub(crate) type Ask = Arc<dyn Fn(SocketAddr) -> BoxFuture<'static, Option<StatusBody>> + Send + Sync>;

/// Called when what a sidecar says has changed.
pub(crate) type OnAnswer = Arc<dyn Fn(&NodeKey) + Send + Sync>;

/// The sidecars of all running pods.
pub(crate) struct Sidecars {
    known: Mutex<HashMap<NodeKey, Known>>,
    ask: Ask,
    on_answer: OnAnswer,
}

impl Sidecars {
    pub(crate) fn new(ask: Ask, on_answer: OnAnswer) -> Self {
        Self { known: Mutex::default(), ask, on_answer }
    }

    /// Where a node's sidecar is from now on; `None` when its pod has no address.
    pub(crate) fn locate(&self, key: &NodeKey, address: Option<SocketAddr>) {
        let mut known = self.known.lock();
        match address {
            None => drop(known.remove(key)),
            Some(address) if known.get(key).is_some_and(|sidecar| sidecar.address == address) => {}
            Some(address) => drop(known.insert(key.clone(), Known { address, answer: Answer::NotAsked, failures: 0 })),
        }
    }

    /// The last answer of a node's sidecar.
    pub(crate) fn answer(&self, key: &NodeKey) -> Answer {
        self.known.lock().get(key).map_or(Answer::Silent, |sidecar| sidecar.answer.clone())
    }

    /// Asks every sidecar in turn until told to stop.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut rounds = tokio::time::interval(ROUND_INTERVAL);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while stop.run_until_cancelled(rounds.tick()).await.is_some() {
            let targets: Vec<(NodeKey, SocketAddr)> =
                self.known.lock().iter().map(|(key, known)| (key.clone(), known.address)).collect();
            futures::stream::iter(targets)
                .for_each_concurrent(CONCURRENCY, |(key, address)| self.ask(key, address))
                .await;
        }
    }

    async fn ask(&self, key: NodeKey, address: SocketAddr) {
        let answer = (self.ask)(address).await;
        if self.remember(&key, address, answer) {
            (self.on_answer)(&key);
        }
    }

    /// Keeps an answer, or forgets the last one after too many failures; tells whether what is known changed in a way that counts.
    fn remember(&self, key: &NodeKey, address: SocketAddr, answer: Option<StatusBody>) -> bool {
        let mut known = self.known.lock();
        let Some(sidecar) = known.get_mut(key).filter(|sidecar| sidecar.address == address) else { return false };
        sidecar.failures = if answer.is_some() { 0 } else { sidecar.failures.saturating_add(1) };
        let after = match answer {
            Some(answer) => Answer::Said(Arc::new(answer)),
            None if sidecar.failures < FAILURES_MAX => return false,
            None => Answer::Silent,
        };
        let before = std::mem::replace(&mut sidecar.answer, after);
        match (&before, &sidecar.answer) {
            (Answer::Silent, Answer::Silent) => false,
            (Answer::Said(before), Answer::Said(after)) => digest(before) != digest(after),
            _ => true,
        }
    }
}

/// Asks over HTTP.
pub(crate) fn ask(address: SocketAddr) -> BoxFuture<'static, Option<StatusBody>> {
    let address = Address::from(address);
    Box::pin(async move { Client::new(address, ANSWER_DEADLINE).status().await.ok() })
}

/// The part of an answer that conditions and columns are made of.
fn digest(body: &StatusBody) -> impl PartialEq + use<> {
    let group = body.group.as_ref().map(
        |GroupStatus { cluster_id, problem, node_id, role, term, leader, restored_index, .. }| {
            (cluster_id.clone(), problem.clone(), *node_id, *role, *term, *leader, *restored_index)
        },
    );
    // Without its words, which count blocks and seconds.
    let signer = body.signer.as_ref().map(|signer| (signer.state, signer.reason.clone()));
    let snapshots = body.snapshots.as_ref().map(|all| (all.last_file.is_some(), all.problem.is_some()));
    // A program can be refused all the time. While refusals are recent, the node is reconciled periodically.
    let wallet = body.wallet.as_ref().map(|wallet| {
        let minute = wallet.last_refusal.as_ref().map(|refusal| refusal.time_s / 60);
        (wallet.python.is_some(), wallet.libraries.clone(), minute)
    });
    (body.version.clone(), body.chain.synced, body.registry.total, group, signer, snapshots, wallet)
}

#[cfg(test)]
mod tests {
    use sidecar_util::http::{SignerState, SignerStatus};

    use super::*;
    use crate::fixtures::{key, status_body};

    #[test]
    fn one_lost_answer_is_forgiven_and_the_second_counts_as_silence() {
        let sidecars = Sidecars::new(Arc::new(ask), Arc::new(|_| {}));
        let (key, address) = (key(), SocketAddr::from(([10, 0, 0, 1], 9100)));
        sidecars.locate(&key, Some(address));
        assert!(sidecars.remember(&key, address, Some(status_body())));
        assert!(!sidecars.remember(&key, address, None), "one lost answer is no news");
        assert!(sidecars.answer(&key).body().is_some());
        assert!(sidecars.remember(&key, address, None));
        assert!(matches!(sidecars.answer(&key), Answer::Silent));
    }

    #[test]
    fn a_signer_that_stops_is_news_and_what_it_counts_is_not() {
        let sidecars = Sidecars::new(Arc::new(ask), Arc::new(|_| {}));
        let (key, address) = (key(), SocketAddr::from(([10, 0, 0, 1], 9100)));
        sidecars.locate(&key, Some(address));
        let say = |state: SignerState, reason: &str, detail: &str| {
            let (reason, detail) = (reason.to_owned(), Some(detail.to_owned()));
            let signer = Some(SignerStatus { state, held_since: None, epoch: None, reason, detail });
            sidecars.remember(&key, address, Some(StatusBody { signer, ..status_body() }))
        };
        assert!(say(SignerState::Waiting, "Settling", "try again in 7 s"));
        assert!(!say(SignerState::Waiting, "Settling", "try again in 5 s"));
        assert!(say(SignerState::Waiting, "HeldByAnother", "by b"));
        assert!(say(SignerState::Held, "Held", ""));
    }

    #[test]
    fn a_new_address_forgets_the_answers_of_the_old_one() {
        let sidecars = Sidecars::new(Arc::new(ask), Arc::new(|_| {}));
        let (key, old, new) = (key(), SocketAddr::from(([10, 0, 0, 1], 9100)), SocketAddr::from(([10, 0, 0, 2], 9100)));
        sidecars.locate(&key, Some(old));
        sidecars.remember(&key, old, Some(status_body()));
        sidecars.locate(&key, Some(new));
        assert!(matches!(sidecars.answer(&key), Answer::NotAsked));
        assert!(!sidecars.remember(&key, old, Some(status_body())), "an answer that came late is of the old pod");
    }
}
