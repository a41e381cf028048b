//! The interface to a lease store, and the task that sends requests to it.
//!
//! [`Guard`] makes all decisions. A store only reads the lease, or writes it if nobody else has changed it.

mod file;
mod kubernetes;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use sidecar_metagraph::extrinsics::{AttemptRecord, ExtrinsicHash, SubnetCheck, Watched};
use sidecar_util::random;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

pub(crate) use file::FileStore;
pub(crate) use kubernetes::KubernetesStore;

use super::clock::{Clock, Moment};
use super::guard::{Answer, Guard, LeaseRecord, NotHeld, Permit, Request, Rules, Ticket};

/// Longest wait between two checks for due work. It limits the cost of a missed wake-up.
const TICK_MAX: Duration = Duration::from_secs(10);

/// Time limit for releasing the lease at shutdown. If the release fails, the lease expires by itself.
const RELEASE_DEADLINE: Duration = Duration::from_secs(3);

/// Why a request to the lease store failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StoreError {
    /// The stored record is not the version that the write expected.
    #[error("another process changed the lease")]
    Conflict,
    /// The store is down or unreachable.
    #[error("{0}")]
    Unavailable(String),
    /// Any other failure. The message includes the fix, if one is known.
    #[error("{0}")]
    Failed(String),
}

/// Storage for the signing lease.
///
/// # Guarantees
/// A write either replaces exactly the version that it names, or changes nothing. A call that was dropped or that
/// failed may still have taken effect.
#[async_trait]
pub(crate) trait LeaseStore: Send + Sync {
    /// Reads the lease record. Returns `None` if it does not exist.
    async fn read(&self) -> Result<Option<LeaseRecord>, StoreError>;

    /// Replaces the version `over`, or creates the record if `over` is `None`. Returns the record with its version,
    /// which is new unless the record is unchanged.
    async fn write(&self, record: &LeaseRecord, over: Option<&str>) -> Result<LeaseRecord, StoreError>;
}

/// A lease store that could not be set up. Every request fails with the reason.
pub(crate) struct Unusable(pub(crate) String);

#[async_trait]
impl LeaseStore for Unusable {
    async fn read(&self) -> Result<Option<LeaseRecord>, StoreError> {
        Err(StoreError::Failed(self.0.clone()))
    }

    async fn write(&self, _record: &LeaseRecord, _over: Option<&str>) -> Result<LeaseRecord, StoreError> {
        Err(StoreError::Failed(self.0.clone()))
    }
}

/// The handle through which the rest of the process uses the lease.
pub(crate) struct Lease {
    guard: Mutex<Guard>,
    clock: Arc<dyn Clock>,
    /// Wakes the task that renews the lease.
    due: Notify,
    /// Counts completed requests to the lease store, so that callers can wait for the next one.
    heard: watch::Sender<u64>,
}

impl Lease {
    pub(crate) fn new(rules: Rules, identity: String, clock: Arc<dyn Clock>) -> Self {
        let guard = Mutex::new(Guard::new(rules, identity));
        Self { guard, clock, due: Notify::new(), heard: watch::Sender::new(0) }
    }

    pub(crate) fn now(&self) -> Moment {
        self.clock.now()
    }

    /// Returns a permit if this process holds the lease. See [`Guard::held`].
    pub(crate) fn held(&self) -> Result<Permit, NotHeld> {
        self.guard.lock().held(self.clock.now())
    }

    /// Returns a permit to sign a message. If the process was paused, this first checks whether another has taken over.
    ///
    /// # Errors
    /// The lease is not held. This waits at most as long as two requests to the lease store may take.
    pub(crate) async fn permit_message(&self) -> Result<Permit, NotHeld> {
        self.ask(|guard, now| guard.permit_message(now)).await
    }

    /// Returns a permit to sign a call.
    ///
    /// # Errors
    /// The lease is not held.
    pub(crate) fn permit_call(&self, call: &str) -> Result<Permit, NotHeld> {
        self.guard.lock().permit_call(self.clock.now(), call, None)
    }

    /// Waits until an extrinsic has been written to the lease, and returns a permit to send it.
    ///
    /// # Errors
    /// The lease is not held, or was not written within the time that two requests to the lease store may take.
    pub(crate) async fn permit_extrinsic(&self, attempt: &AttemptRecord) -> Result<Permit, NotHeld> {
        self.ask(|guard, now| guard.permit_call(now, &attempt.call, Some(attempt))).await
    }

    /// See [`Guard::unverified`].
    pub(crate) fn unverified(&self) -> Option<Watched> {
        self.guard.lock().unverified()
    }

    /// See [`Guard::is_cut_off`].
    pub(crate) fn is_cut_off(&self) -> bool {
        self.guard.lock().is_cut_off()
    }

    /// See [`Guard::note_check`].
    pub(crate) fn note_check(&self, watched: Watched, check: &mut SubnetCheck) {
        self.guard.lock().note_check(watched, check);
    }

    /// Returns a message with the cause and the fix if an earlier lease holder appears to be setting weights.
    pub(crate) fn predecessor_report(&self) -> Option<String> {
        self.guard.lock().predecessor()?.report()
    }

    /// Returns the machine of an earlier lease holder that appears to be setting weights, and when those weights were
    /// seen, for the operator.
    pub(crate) fn previous_pod(&self) -> Option<sidecar_util::http::PreviousPodStatus> {
        self.guard.lock().predecessor()?.status()
    }

    /// Clears the warning that an earlier lease holder has set weights.
    pub(crate) fn acknowledge_predecessor(&self) {
        if let Some(predecessor) = self.guard.lock().predecessor() {
            predecessor.acknowledge();
        }
    }

    /// Asks the guard for a permit. While the lease has to be read or written first, retries after each request to the
    /// store.
    async fn ask(&self, ask: impl Fn(&mut Guard, Moment) -> Result<Permit, NotHeld>) -> Result<Permit, NotHeld> {
        let mut heard = self.heard.subscribe();
        let deadline = tokio::time::Instant::now() + 2 * self.guard.lock().rules().deadline;
        loop {
            heard.borrow_and_update();
            let outcome = ask(&mut self.guard.lock(), self.clock.now());
            if !matches!(outcome, Err(NotHeld::Starting | NotHeld::Expired | NotHeld::NotRecorded)) {
                return outcome;
            }
            self.due.notify_one();
            if !matches!(tokio::time::timeout_at(deadline, heard.changed()).await, Ok(Ok(()))) {
                return outcome;
            }
        }
    }

    /// See [`Guard::attempts`].
    pub(crate) fn attempts(&self) -> Vec<AttemptRecord> {
        self.guard.lock().attempts().to_vec()
    }

    /// See [`Guard::forget`].
    pub(crate) fn forget(&self, extrinsic: ExtrinsicHash) {
        self.guard.lock().forget(extrinsic);
    }

    /// See [`Guard::keep`].
    pub(crate) fn keep_attempts(&self, extrinsics: &[ExtrinsicHash]) {
        self.guard.lock().keep(extrinsics);
    }

    /// See [`Guard::take_handover`].
    pub(crate) fn take_handover(&self) -> Option<String> {
        self.guard.lock().take_handover()
    }

    /// See [`Guard::hand_over`].
    pub(crate) fn hand_over(&self, requests: String) {
        self.guard.lock().hand_over(requests);
    }

    /// See [`LeaseRecord::has_signed_hashes`].
    pub(crate) fn has_signed_hashes(&self) -> bool {
        self.guard.lock().has_signed_hashes
    }

    /// Tells later holders that a hash was signed while the hotkey's account was empty.
    pub(crate) fn note_signed_hashes(&self) {
        self.guard.lock().has_signed_hashes = true;
    }

    /// See [`Guard::stand_by`].
    pub(crate) fn stand_by(&self) {
        self.guard.lock().stand_by();
    }

    /// See [`Guard::time_left`].
    pub(crate) fn time_left(&self) -> Duration {
        self.guard.lock().time_left(self.clock.now())
    }

    /// Returns how long this process has held the lease without interruption, and the lease epoch.
    pub(crate) fn tenure(&self) -> Option<(Duration, u64)> {
        let (since, epoch) = self.guard.lock().tenure()?;
        Some((since.age_at_least(self.clock.now()), epoch))
    }

    /// Returns a receiver that is notified whenever a request to the lease store completes.
    pub(crate) fn listen(&self) -> watch::Receiver<u64> {
        self.heard.subscribe()
    }

    /// Sends the guard's requests to the lease store until `stop`, and then releases the lease.
    pub(crate) async fn keep(&self, store: &dyn LeaseStore, stop: CancellationToken) {
        let mut said = None;
        while !stop.is_cancelled() {
            let now = self.clock.now();
            let ticket = self.guard.lock().begin(now);
            if let Some(ticket) = ticket {
                self.carry(store, ticket).await;
                self.tell(&mut said);
                continue;
            }
            let wait = self.guard.lock().wait(now).min(TICK_MAX);
            tokio::select! {
                () = stop.cancelled() => {}
                () = self.due.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
        self.guard.lock().stop();
        let release = async {
            while let Some(ticket) = {
                let now = self.clock.now();
                self.guard.lock().begin(now)
            } {
                self.carry(store, ticket).await;
            }
        };
        let released = tokio::time::timeout(RELEASE_DEADLINE, release).await.is_ok();
        if released && self.guard.lock().is_stopped() {
            info!("signing lease released");
        } else {
            warn!("cannot release the signing lease: it expires by itself");
        }
    }

    async fn carry(&self, store: &dyn LeaseStore, ticket: Ticket) {
        let deadline = self.guard.lock().rules().deadline;
        let asked = async {
            match &ticket.request {
                Request::Read => store.read().await.map(Answer::Found),
                Request::Write { record, over } => store.write(record, over.as_deref()).await.map(Answer::Written),
            }
        };
        let answer = match tokio::time::timeout(deadline, asked).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(StoreError::Conflict)) => Answer::Conflict,
            Ok(Err(StoreError::Failed(error))) => Answer::Failed(error),
            Ok(Err(StoreError::Unavailable(error))) => Answer::Unavailable(error),
            Err(_) => Answer::Unavailable(format!("no answer within {} s", deadline.as_secs())),
        };
        debug!(request = ?ticket.request, ?answer, "signing lease");
        let now = self.clock.now();
        self.guard.lock().finish(&ticket, answer, now);
        self.heard.send_modify(|count| *count += 1);
    }

    /// Logs the lease state if it has changed.
    fn tell(&self, said: &mut Option<&'static str>) {
        let outcome = self.held();
        let reason = outcome.as_ref().map_or_else(NotHeld::reason, |_| "Held");
        if said.replace(reason) == Some(reason) {
            return;
        }
        match outcome {
            Ok(permit) => info!(epoch = permit.epoch, "acquired the signing lease"),
            Err(cause) => warn!(reason, %cause, "the signing lease is not held"),
        }
    }
}

/// Returns a unique lease holder name for this process. It includes the host name and `machine`, so that people can
/// tell where the process runs.
pub(crate) fn identity(machine: Option<&str>) -> String {
    // The image of the sidecar has no `uname`, and other systems have no `/proc`.
    let uname = |_| std::process::Command::new("uname").arg("-n").output().map(|output| output.stdout);
    let host = std::fs::read("/proc/sys/kernel/hostname").or_else(uname).unwrap_or_default();
    let host = String::from_utf8_lossy(&host);
    let host = match host.trim() {
        "" => "sidecar",
        host => host,
    };
    let machine = machine.map_or_default(|name| format!("@{name}"));
    format!("{host}_{:016x}{machine}", random::value::<u64>())
}

#[cfg(test)]
mod tests;
