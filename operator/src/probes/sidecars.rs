//! Polls and caches the status of each sidecar.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sidecar_client::{Address, Client};
use sidecar_util::http::{GroupStatus, ServingStatus, StatusBody};
use tokio_util::sync::CancellationToken;

use crate::model::workload::{Workload, WorkloadKey};

/// Interval between polls, which determines how quickly the operator notices a role change.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for a status request. It can be short, because a sidecar responds from memory.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// Size limit for a status, which is normally a few kilobytes. A workload can choose its sidecar image, and the
/// operator keeps the last status of every sidecar in memory.
const STATUS_BYTES_MAX: usize = 256 << 10;
/// Maximum number of sidecars that are polled at the same time.
const CONCURRENCY: usize = 32;
/// A sidecar is unreachable after this many failed polls in a row.
const FAILURES_MAX: u32 = 2;

struct Sidecar {
    address: SocketAddr,
    result: PollResult,
    failures: u32,
}

/// The result of the last poll of a sidecar.
#[derive(Debug, Clone, Default)]
pub(crate) enum PollResult {
    /// The sidecar has not been polled yet, because the operator or the pod has just started.
    #[default]
    NotPolled,
    /// The sidecar does not respond, or there is none.
    Unreachable,
    /// The sidecar's response.
    Status(Arc<StatusBody>),
}

impl PollResult {
    /// Returns the sidecar's status, or `None` if the sidecar is unreachable or has not been polled yet.
    pub(crate) fn body(&self) -> Option<&StatusBody> {
        match self {
            Self::Status(body) => Some(body),
            Self::NotPolled | Self::Unreachable => None,
        }
    }

    /// Returns the sidecar's report on whether a miner serves requests, if the report is about the port in the spec.
    /// A running pod keeps its old port when the spec changes.
    pub(crate) fn serving(&self, workload: &Workload) -> Option<&ServingStatus> {
        let verdict = self.body()?.serving.as_ref()?;
        (workload.serves_axon() && i32::from(verdict.port) == workload.spec.axon.program_port()).then_some(verdict)
    }
}

/// Requests the status of the sidecar at an address; `None` if it does not respond.
pub(crate) type PollFn = Arc<dyn Fn(SocketAddr) -> BoxFuture<'static, Option<StatusBody>> + Send + Sync>;

/// Called when the status of a sidecar has changed.
pub(crate) type OnStatusChange = Arc<dyn Fn(&WorkloadKey) + Send + Sync>;

/// The sidecars of all running pods.
pub(crate) struct Sidecars {
    known: Mutex<HashMap<WorkloadKey, Sidecar>>,
    poll: PollFn,
    on_change: OnStatusChange,
}

impl Sidecars {
    pub(crate) fn new(poll: PollFn, on_change: OnStatusChange) -> Self {
        Self { known: Mutex::default(), poll, on_change }
    }

    /// Sets the address at which a workload's sidecar is polled. Pass `None` when the pod has no address.
    pub(crate) fn locate(&self, key: &WorkloadKey, address: Option<SocketAddr>) {
        let mut known = self.known.lock();
        match address {
            None => drop(known.remove(key)),
            Some(address) if known.get(key).is_some_and(|sidecar| sidecar.address == address) => {}
            Some(address) => {
                drop(known.insert(key.clone(), Sidecar { address, result: PollResult::NotPolled, failures: 0 }));
            }
        }
    }

    /// Returns the result of the last poll of a workload's sidecar.
    pub(crate) fn last_poll(&self, key: &WorkloadKey) -> PollResult {
        self.known.lock().get(key).map_or(PollResult::Unreachable, |sidecar| sidecar.result.clone())
    }

    /// Polls all sidecars until `stop`.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut rounds = tokio::time::interval(ROUND_INTERVAL);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while stop.run_until_cancelled(rounds.tick()).await.is_some() {
            let targets: Vec<(WorkloadKey, SocketAddr)> =
                self.known.lock().iter().map(|(key, known)| (key.clone(), known.address)).collect();
            futures::stream::iter(targets)
                .for_each_concurrent(CONCURRENCY, |(key, address)| self.poll(key, address))
                .await;
        }
    }

    async fn poll(&self, key: WorkloadKey, address: SocketAddr) {
        let result = (self.poll)(address).await;
        if self.remember(&key, address, result) {
            (self.on_change)(&key);
        }
    }

    /// Stores a response, or drops the last one after too many failures. Returns whether the workload must be
    /// reconciled.
    fn remember(&self, key: &WorkloadKey, address: SocketAddr, result: Option<StatusBody>) -> bool {
        let mut known = self.known.lock();
        let Some(sidecar) = known.get_mut(key).filter(|sidecar| sidecar.address == address) else { return false };
        sidecar.failures = if result.is_some() { 0 } else { sidecar.failures.saturating_add(1) };
        let after = match result {
            Some(result) => PollResult::Status(Arc::new(result)),
            None if sidecar.failures < FAILURES_MAX => return false,
            None => PollResult::Unreachable,
        };
        let before = std::mem::replace(&mut sidecar.result, after);
        match (&before, &sidecar.result) {
            (PollResult::Unreachable, PollResult::Unreachable) => false,
            (PollResult::Status(before), PollResult::Status(after)) => {
                let registration = |body: &StatusBody| (body.neuron.is_some(), body.chain.hotkey_successor);
                digest(before) != digest(after) || registration(before) != registration(after)
            }
            _ => true,
        }
    }
}

/// Requests a sidecar's status over HTTP. `refresh=false` prevents the poll from making the sidecar read every block.
pub(crate) fn poll(address: SocketAddr) -> BoxFuture<'static, Option<StatusBody>> {
    let address = Address::from(address);
    Box::pin(async move {
        let client = Client::new(address, POLL_TIMEOUT).with_response_limit(STATUS_BYTES_MAX);
        let body = client.get("/v1/status", &[("refresh", "false")]).await.ok()?;
        client.decode(&body.bytes).ok()
    })
}

/// Extracts the parts of a status that conditions and printer columns depend on. A change to them triggers a reconcile.
fn digest(body: &StatusBody) -> impl PartialEq + use<> {
    let group = body.group.as_ref().map(
        |GroupStatus {
             cluster_id,
             problem,
             node_id,
             role,
             term,
             leader,
             restored_index,
             restart_turn,
             not_joined,
             voters,
             learners,
             ..
         }| {
            let owners = (*restart_turn, not_joined.clone(), voters.clone(), learners.clone());
            (cluster_id.clone(), problem.clone(), *node_id, *role, *term, *leader, *restored_index, owners)
        },
    );
    // Omit the detail text, which contains constantly changing block and second counts.
    let signer = body
        .signer
        .as_ref()
        .map(|signer| (signer.state, signer.reason.clone(), signer.previous_pod.clone(), signer.has_proved_hotkey));
    let snapshots = body.snapshots.as_ref().map(|all| (all.last_file.is_some(), all.problem.is_some()));
    // Round the time to minutes, because the user's code can be refused continuously. The workload is also reconciled
    // periodically while refusals are recent.
    let wallet = body.wallet.as_ref().map(|wallet| {
        let minute = wallet.last_refusal.as_ref().map(|refusal| refusal.time_s / 60);
        (wallet.python.is_some(), wallet.libraries.clone(), minute)
    });
    let results: Vec<_> = body.mechanisms.iter().map(|one| (one.applied_block, one.lost_commit.clone())).collect();
    let sent = body.submissions.as_ref().map(|all| {
        let own = (all.weights_block, all.weights_mechanisms.clone());
        (all.unsupported.clone(), all.fee_unpaid, own, all.version_refused_s.map(|time_s| time_s / 60))
    });
    let weights = (results, sent);
    let serving = body.serving.as_ref().map(|serving| {
        let all = serving.requests.clone().unwrap_or_default();
        let times = [all.last_answer_s, all.last_refusal_s, all.last_failure_s, all.last_too_large_s];
        // Requests without a timestamp, such as those from unknown callers, trigger a reconcile whenever the total
        // count has doubled.
        let number = all.results.values().fold(0_u64, |sum, count| sum.saturating_add(*count)).checked_ilog2();
        (serving.detail.clone(), times.map(|time_s| Some(time_s? / 60)), number)
    });
    (
        body.version.clone(),
        body.chain.synced,
        body.registry.total,
        group,
        signer,
        snapshots,
        wallet,
        weights,
        serving,
        body.checkpoint.clone(),
        body.limits.as_ref().map(|limits| (limits.hotkey_balance.is_some(), limits.funds_warning.clone())),
    )
}

#[cfg(test)]
mod tests {
    use sidecar_util::http::{SignerState, SignerStatus};

    use super::*;
    use crate::fixtures::{key, status_body};

    #[test]
    fn a_sidecar_is_unreachable_after_two_failed_polls() {
        let sidecars = Sidecars::new(Arc::new(poll), Arc::new(|_| {}));
        let (key, address) = (key(), SocketAddr::from(([10, 0, 0, 1], 9100)));
        sidecars.locate(&key, Some(address));
        assert!(sidecars.remember(&key, address, Some(status_body())));
        assert!(!sidecars.remember(&key, address, None), "one failed poll changes nothing");
        assert!(sidecars.last_poll(&key).body().is_some());
        assert!(sidecars.remember(&key, address, None));
        assert!(matches!(sidecars.last_poll(&key), PollResult::Unreachable));
    }

    #[test]
    fn the_state_of_the_signer_triggers_a_reconcile_and_its_detail_does_not() {
        let sidecars = Sidecars::new(Arc::new(poll), Arc::new(|_| {}));
        let (key, address) = (key(), SocketAddr::from(([10, 0, 0, 1], 9100)));
        sidecars.locate(&key, Some(address));
        let say = |state: SignerState, reason: &str, detail: &str| {
            let (reason, detail) = (reason.to_owned(), Some(detail.to_owned()));
            let signer = Some(SignerStatus {
                state,
                held_since: None,
                epoch: None,
                has_proved_hotkey: true,
                previous_pod: None,
                reason,
                detail,
            });
            sidecars.remember(&key, address, Some(StatusBody { signer, ..status_body() }))
        };
        assert!(say(SignerState::Waiting, "Settling", "try again in 7 s"));
        assert!(!say(SignerState::Waiting, "Settling", "try again in 5 s"));
        assert!(say(SignerState::Waiting, "HeldByAnother", "by b"));
        assert!(say(SignerState::Held, "Held", ""));
    }

    #[test]
    fn a_new_address_drops_the_status_of_the_old_one() {
        let sidecars = Sidecars::new(Arc::new(poll), Arc::new(|_| {}));
        let (key, old, new) = (key(), SocketAddr::from(([10, 0, 0, 1], 9100)), SocketAddr::from(([10, 0, 0, 2], 9100)));
        sidecars.locate(&key, Some(old));
        sidecars.remember(&key, old, Some(status_body()));
        sidecars.locate(&key, Some(new));
        assert!(matches!(sidecars.last_poll(&key), PollResult::NotPolled));
        assert!(!sidecars.remember(&key, old, Some(status_body())), "a late response is from the old pod");
    }

    #[tokio::test]
    async fn status_has_a_limit() {
        use warp::Filter as _;

        let status = serde_json::to_string(&crate::fixtures::status_body()).unwrap();
        for (bytes, fits) in [(STATUS_BYTES_MAX, true), (STATUS_BYTES_MAX + 1, false), (10 * STATUS_BYTES_MAX, false)] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let body = status.clone() + &" ".repeat(bytes - status.len());
            let server = tokio::spawn(warp::serve(warp::any().map(move || body.clone())).incoming(listener).run());
            assert_eq!(poll(address).await.is_some(), fits, "{bytes}");
            server.abort();
        }
    }
}
