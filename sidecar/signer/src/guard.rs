//! The lease state machine, which tracks the active process for a hotkey on a subnet, and what it has sent. It does no
//! I/O: [`super::lease`] makes the requests.
//!
//! # Invariants
//! 1. **Record, then send.** An extrinsic may only be sent after it has been written to the lease. A write only
//!    replaces the version that the writer knows, so it proves that no other process has taken over, regardless of
//!    pauses and clocks.
//! 2. **A new holder inherits these records**, and its submitter resumes their requests. It therefore does not have to
//!    wait for any extrinsic, and does not need the previous holder's disk.
//! 3. **Time only decides when another process may take over.** The holder counts from before it sent its request, and
//!    stops a safety margin early. Other processes count from after they saw the last change. Wall clocks are never
//!    compared.
//! 4. **Weights are the exception to the first rule.** The chain penalises missing weights, but not weights that are
//!    set twice. While the lease store does not respond, the last holder therefore keeps setting weights until the
//!    chain shows a successor ([`super::predecessor`]).
//!
//! An identity belongs to a single process, so a restarted process does not mistake itself for its predecessor.

use std::time::Duration;

use sidecar_metagraph::extrinsics::{AttemptRecord, ExtrinsicHash, SubnetCheck, Watched};
use sidecar_util::chain::is_weights_call;

use super::clock::Moment;
use super::predecessor::Predecessor;

/// The timing and strictness of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rules {
    /// How long other processes must treat the lease as valid after a renewal. The holder stops slightly earlier.
    pub(crate) duration: Duration,
    /// How long after the last renewal the holder renews the lease again.
    pub(crate) renew_after: Duration,
    /// Interval between reads of a lease that another process holds, and delay before retrying a failed request.
    pub(crate) retry_after: Duration,
    /// Timeout for one request to the lease store.
    pub(crate) deadline: Duration,
    /// Whether weights also stop while the lease store is unreachable.
    pub(crate) is_strict: bool,
}

/// How much earlier a lease expires for its holder than for others, to allow for clock drift.
const MARGIN: Duration = Duration::from_secs(3);

/// Number of blocks in which an extrinsic can be included. It is short, because a request only gets a new nonce once
/// the era has ended, but long enough to wait in a full transaction pool.
pub(crate) const ERA_BLOCKS: u64 = 16;

/// Maximum number of extrinsics recorded in a lease. Extrinsics of open requests have priority, followed by the newest.
/// Each record takes about 250 bytes, and every renewal writes all of them.
pub(crate) const ATTEMPTS_MAX: usize = 16;

impl Rules {
    /// Rules for a Kubernetes Lease. The holder sends fewer than four requests a minute, plus one per extrinsic.
    pub(crate) const KUBERNETES: Self = Self {
        duration: Duration::from_secs(30),
        renew_after: Duration::from_secs(16),
        retry_after: Duration::from_secs(2),
        deadline: Duration::from_secs(4),
        is_strict: false,
    };

    /// Rules for a file lock, which the kernel releases when its holder exits.
    pub(crate) const FILE: Self = Self {
        duration: Duration::from_secs(15),
        renew_after: Duration::from_secs(7),
        retry_after: Duration::from_millis(500),
        deadline: Duration::from_secs(1),
        is_strict: true,
    };
}

/// The duration that marks a cleanly released lease. Its holder stopped signing before it wrote this value, so the
/// lease can be taken over immediately.
pub(crate) const RELEASED: Duration = Duration::from_secs(1);

/// The content of a lease, as it is saved in the lease store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaseRecord {
    /// The identity of the process that holds the lease, or `None` if the lease was released.
    pub(crate) holder: Option<String>,
    /// How long the lease remains valid after its last change.
    pub(crate) duration: Duration,
    /// The lease epoch, a counter that increases with each new holder.
    pub(crate) epoch: u64,
    /// The most recent extrinsics signed by this and earlier holders. When the list is full, the first entry is
    /// removed.
    pub(crate) attempts: Vec<AttemptRecord>,
    /// The unfinished requests that a holder left for its successor when it released the lease. See
    /// [`super::handover`].
    pub(crate) handover: Option<String>,
    /// An earlier holder that may still set weights. See [`super::predecessor`].
    pub(crate) predecessor: Option<String>,
    /// Whether a holder has signed a hash while the hotkey's account was empty. See [`super::funds`].
    pub(crate) has_signed_hashes: bool,
    /// Identifies this version of the record. The lease store assigns it.
    pub(crate) version: String,
    /// Whether the lease store knows that the holder is alive, as the kernel does for a file lock. Such a lease does
    /// not expire.
    pub(crate) alive: bool,
}

/// A request to the lease store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Request {
    /// Read the record.
    Read,
    /// Replace the version `over`, or create the record if `over` is `None`.
    Write { record: LeaseRecord, over: Option<String> },
}

/// The result of a request to the lease store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The read returned this record, or `None` if the lease does not exist.
    Found(Option<LeaseRecord>),
    /// The write succeeded, and this is the stored record.
    Written(LeaseRecord),
    /// The write was rejected because another process had changed the record.
    Conflict,
    /// The lease store is down or unreachable. A write may still have taken effect.
    Unavailable(String),
    /// The store has refused the request, or its record is unusable.
    Failed(String),
}

/// A request to the lease store that is in flight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ticket {
    /// When the request was created, which is before it was sent.
    sent: Moment,
    pub(crate) request: Request,
}

/// Permission to sign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Permit {
    /// The lease epoch (a counter of lease holders), which is logged with the signature.
    pub(crate) epoch: u64,
}

/// Why the lease does not allow this process to sign.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotHeld {
    /// The lease was not read yet.
    #[error("the lease has not been read yet: retry in a few seconds")]
    Starting,
    /// Another process holds the lease.
    #[error(
        "`{holder}` holds the lease (epoch {epoch}), and only one process can sign: stop that process or wait until its lease ends"
    )]
    Foreign {
        /// The holder's identity.
        holder: String,
        /// The holder's lease epoch.
        epoch: u64,
    },
    /// The last request to the lease store failed.
    #[error("cannot renew the lease: {error}; extrinsics continue after the next successful renewal")]
    Unreachable {
        /// The most recent error from the lease store.
        error: String,
    },
    /// The lease must be renewed before the next signature.
    #[error("the lease must be renewed before the next signature: retry in a few seconds")]
    Expired,
    /// This process is about to end.
    #[error("the lease is released, because the sidecar is stopping")]
    Released,
    /// This process is a standby, and never requests the lease.
    #[error("this sidecar is a standby: send the request to the active replica")]
    Standby,
    /// The extrinsic has not been recorded in the lease yet, so it must not be sent.
    #[error("the lease does not contain this extrinsic yet: retry in a few seconds")]
    NotRecorded,
}

impl NotHeld {
    /// Returns the `CamelCase` reason for the status, from a fixed set.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Starting => "Starting",
            Self::Foreign { .. } => "HeldByAnother",
            Self::Unreachable { .. } => "LeaseUnreachable",
            Self::Expired => "LeaseExpired",
            Self::Released => "Released",
            Self::Standby => "Standby",
            Self::NotRecorded => "FenceNotWritten",
        }
    }
}

/// What this process knows about the stored lease.
#[derive(Debug, Clone)]
enum LeaseState {
    /// The lease has not been read yet.
    Unknown,
    /// The lease does not exist.
    Absent,
    /// Another process holds the lease, or nobody does. Contains the time at which this version was first seen.
    Theirs { record: LeaseRecord, since: Moment },
    /// This process is the recorded holder.
    Ours(Tenure),
    /// This process is a standby, and never reads the lease.
    Standby,
}

/// How the lease store has responded since the last successful write. Reads prove little, because an API server with a
/// full disk still serves them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contact {
    Working,
    Lost,
    /// The lease store has refused a request. A later outage does not change this state, so it cannot restore the
    /// permission to set weights.
    Refused,
}

/// A lease that this process holds.
#[derive(Debug, Clone)]
struct Tenure {
    record: LeaseRecord,
    /// A time just before the request that acquired or last renewed the lease was sent.
    sent: Moment,
    /// When the lease was acquired. Only used for reporting.
    acquired: Moment,
}

/// The lease state of one process. The module documentation lists the invariants.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct Guard {
    rules: Rules,
    identity: String,
    belief: LeaseState,
    /// When the last request was created.
    asked: Option<Moment>,
    under_way: bool,
    /// Whether the stored record may differ from `belief`, so that it must be read before it is written.
    doubtful: bool,
    /// The highest lease epoch seen, so that a recreated lease does not restart from a lower one.
    epoch_max: u64,
    /// The error of the last request to the lease store, if it failed.
    error: Option<String>,
    /// The last error while trying to acquire a free or missing lease. Unlike `error`, it is not cleared by the
    /// successful read that precedes each attempt.
    acquire_error: Option<String>,
    /// The extrinsics from the last known lease record, plus this process's changes. They survive deletion of the
    /// lease.
    attempts: Vec<AttemptRecord>,
    /// Unfinished requests that pass between lease holders: first those inherited from the previous holder, and at
    /// shutdown those left for the next holder.
    handover: Option<String>,
    contact: Contact,
    predecessor: Option<Predecessor>,
    /// The blocks that this process has yet to search for a second signer.
    watched: Option<Watched>,
    /// See [`LeaseRecord::has_signed_hashes`]. The next renewal stores a change.
    pub(super) has_signed_hashes: bool,
    stopping: bool,
}

impl Guard {
    /// Creates a guard that does not hold the lease yet. `identity` must be unique to this process, even across
    /// restarts.
    pub(crate) fn new(rules: Rules, identity: String) -> Self {
        Self {
            rules,
            identity,
            belief: LeaseState::Unknown,
            asked: None,
            under_way: false,
            doubtful: false,
            epoch_max: 0,
            error: None,
            acquire_error: None,
            attempts: Vec::new(),
            handover: None,
            contact: Contact::Working,
            predecessor: None,
            watched: None,
            has_signed_hashes: false,
            stopping: false,
        }
    }

    /// Returns the timing and strictness of the lease.
    pub(crate) fn rules(&self) -> Rules {
        self.rules
    }

    /// Returns a permit if this process holds the lease.
    ///
    /// # Errors
    /// This process does not hold the lease. After [`NotHeld::Expired`], the next request renews it.
    pub(crate) fn held(&self, now: Moment) -> Result<Permit, NotHeld> {
        let unreachable = |error: &Option<String>| error.clone().map(|error| NotHeld::Unreachable { error });
        match &self.belief {
            LeaseState::Standby => Err(NotHeld::Standby),
            _ if self.stopping => Err(NotHeld::Released),
            LeaseState::Theirs { record: LeaseRecord { holder: Some(holder), epoch, .. }, .. } => {
                Err(NotHeld::Foreign { holder: holder.clone(), epoch: *epoch })
            }
            LeaseState::Ours(_) if self.time_left(now).is_zero() => {
                Err(unreachable(&self.error).unwrap_or(NotHeld::Expired))
            }
            LeaseState::Ours(tenure) => Ok(Permit { epoch: tenure.record.epoch }),
            _ => Err(unreachable(&self.acquire_error).unwrap_or(NotHeld::Starting)),
        }
    }

    /// Returns a permit to sign a message, even if the lease store is unreachable. Signing a message twice is harmless,
    /// whereas a validator that cannot sign scores all miners as failed.
    ///
    /// # Errors
    /// Another process is known to be active, or the lease store has not been queried yet.
    pub(crate) fn permit_message(&self, now: Moment) -> Result<Permit, NotHeld> {
        match self.held(now) {
            Err(NotHeld::Unreachable { .. }) => Ok(Permit { epoch: self.epoch_max }),
            held => held,
        }
    }

    /// Returns a permit to send an extrinsic.
    ///
    /// # Errors
    /// The lease is not held, or does not contain the extrinsic yet. After [`NotHeld::NotRecorded`], the next request
    /// writes the extrinsic to the lease.
    fn permit_extrinsic(&mut self, now: Moment, attempt: &AttemptRecord) -> Result<Permit, NotHeld> {
        let permit = self.held(now)?;
        self.remember(attempt);
        match &self.belief {
            LeaseState::Ours(tenure) if tenure.record.attempts.contains(attempt) => Ok(permit),
            _ => Err(NotHeld::NotRecorded),
        }
    }

    fn remember(&mut self, attempt: &AttemptRecord) {
        if !self.attempts.contains(attempt) {
            self.attempts.drain(..(self.attempts.len() + 1).saturating_sub(ATTEMPTS_MAX));
            self.attempts.push(attempt.clone());
        }
    }

    /// Returns a permit to sign `call` or, if `attempt` is given, to send that signed extrinsic. Weights may also be
    /// permitted while the lease store is unreachable.
    ///
    /// # Errors
    /// As for [`Self::permit_extrinsic`].
    pub(crate) fn permit_call(
        &mut self,
        now: Moment,
        call: &str,
        attempt: Option<&AttemptRecord>,
    ) -> Result<Permit, NotHeld> {
        if is_weights_call(call) && self.is_cut_off() {
            if let Some(attempt) = attempt {
                self.remember(attempt);
            }
            return Ok(Permit { epoch: self.epoch_max });
        }
        match attempt {
            Some(attempt) => self.permit_extrinsic(now, attempt),
            None => self.held(now),
        }
    }

    /// Returns whether this process has lost contact with the lease store, but may keep setting weights.
    pub(crate) fn is_cut_off(&self) -> bool {
        let is_last_holder = matches!(self.belief, LeaseState::Ours(_)) && !self.stopping;
        is_last_holder && self.contact == Contact::Lost && self.watched.is_some() && !self.rules.is_strict
    }

    /// Returns the blocks to search for a successor's weights while this process is cut off from the lease store.
    /// Returns `None` while an earlier holder may be active, because its weights would look the same and must not stop
    /// this process.
    pub(crate) fn unverified(&self) -> Option<Watched> {
        let has_rival = self.predecessor.as_ref().is_some_and(|predecessor| !predecessor.is_superseded());
        if self.is_cut_off() && !has_rival { self.watched } else { None }
    }

    /// Records a check for a second signer that was made while holding the lease. Removes any weights from `check` that
    /// an earlier holder may have set.
    pub(crate) fn note_check(&mut self, watched: Watched, check: &mut SubnetCheck) {
        self.watched = Some(watched);
        if let Some(predecessor) = &mut self.predecessor {
            predecessor.explain(check, watched.since);
        }
    }

    pub(super) fn predecessor(&mut self) -> Option<&mut Predecessor> {
        self.predecessor.as_mut()
    }

    /// Returns the most recent extrinsics signed by this process and by earlier lease holders.
    pub(crate) fn attempts(&self) -> &[AttemptRecord] {
        &self.attempts
    }

    /// Forgets an extrinsic that is not in any transaction pool, so that the next write of the lease omits it.
    pub(crate) fn forget(&mut self, extrinsic: ExtrinsicHash) {
        self.attempts.retain(|attempt| attempt.hash != extrinsic);
    }

    /// Moves `extrinsics` to the end of the recorded list, so that newer extrinsics do not evict those of a request
    /// whose client is still waiting.
    pub(crate) fn keep(&mut self, extrinsics: &[ExtrinsicHash]) {
        // The sort is stable, so the attempts of a request stay in their order.
        self.attempts.sort_by_key(|attempt| extrinsics.contains(&attempt.hash));
    }

    /// Returns the previous holder's open requests, once. The write that acquired the lease removed them from the
    /// record.
    pub(crate) fn take_handover(&mut self) -> Option<String> {
        self.handover.take_if(|_| matches!(self.belief, LeaseState::Ours(_)))
    }

    /// Sets the unfinished requests to store in the lease when it is released, for the next holder to resume.
    pub(crate) fn hand_over(&mut self, requests: String) {
        self.handover = Some(requests);
    }

    /// Marks this process as a standby, which never requests the lease.
    pub(crate) fn stand_by(&mut self) {
        self.belief = LeaseState::Standby;
    }

    /// Stops all signing. The next request to the lease store releases the lease.
    pub(crate) fn stop(&mut self) {
        self.stopping = true;
    }

    /// Returns whether shutdown is complete: no request is in flight, and there is no lease left to release.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopping && !self.under_way && !matches!(self.belief, LeaseState::Ours(_))
    }

    /// Returns the time until the lease expires for this process, or zero if it does not hold the lease.
    pub(crate) fn time_left(&self, now: Moment) -> Duration {
        match &self.belief {
            LeaseState::Ours(tenure) if !self.stopping => {
                self.rules.duration.saturating_sub(MARGIN).saturating_sub(tenure.sent.age_at_most(now))
            }
            _ => Duration::ZERO,
        }
    }

    /// Returns when this process acquired the lease, and the lease epoch. Returns `None` if it is not the holder.
    pub(crate) fn tenure(&self) -> Option<(Moment, u64)> {
        match &self.belief {
            LeaseState::Ours(tenure) => Some((tenure.acquired, tenure.record.epoch)),
            _ => None,
        }
    }

    /// Returns how long another process's record must stay unchanged before this process takes the lease over.
    fn lapse(&self, record: &LeaseRecord) -> Duration {
        match record.holder {
            None if record.duration <= RELEASED => Duration::ZERO,
            _ => record.duration.max(self.rules.duration),
        }
    }

    /// Returns the next request if it is due. No further request starts until [`Self::finish`] is called.
    pub(crate) fn begin(&mut self, now: Moment) -> Option<Ticket> {
        if self.under_way || !self.wait(now).is_zero() {
            return None;
        }
        let request = self.request(now);
        self.under_way = true;
        self.asked = Some(now);
        Some(Ticket { sent: now, request })
    }

    /// Returns the time until the next request to the lease store is due.
    pub(crate) fn wait(&self, now: Moment) -> Duration {
        let asked = self.asked.map_or(Duration::MAX, |asked| asked.age_at_least(now));
        let retry = self.rules.retry_after.saturating_sub(asked);
        let due = match &self.belief {
            LeaseState::Ours(tenure) if self.stopping || self.doubtful || self.lacks_attempt(tenure) => Duration::ZERO,
            // Use the same age as for expiry, so that a lease that may have expired is renewed immediately.
            LeaseState::Ours(tenure) => self.rules.renew_after.saturating_sub(tenure.sent.age_at_most(now)),
            _ if self.stopping => Duration::MAX,
            LeaseState::Standby => Duration::MAX,
            LeaseState::Unknown | LeaseState::Absent => Duration::ZERO,
            LeaseState::Theirs { record, .. } if self.doubtful || record.alive => retry,
            LeaseState::Theirs { record, since } => {
                self.lapse(record).saturating_sub(since.age_at_least(now)).min(retry)
            }
        };
        // Always wait after a failure, so that a struggling lease store is not flooded with requests.
        if self.error.is_some() { due.max(retry) } else { due }
    }

    /// Returns whether an extrinsic has yet to be written to the lease. Removals can wait for the next renewal, but an
    /// unwritten extrinsic blocks its request.
    fn lacks_attempt(&self, tenure: &Tenure) -> bool {
        self.attempts.iter().any(|attempt| !tenure.record.attempts.contains(attempt))
    }

    fn request(&self, now: Moment) -> Request {
        let write = |holder: Option<String>, duration, epoch, over: Option<&LeaseRecord>| {
            let (attempts, version) = (self.attempts.clone(), String::new());
            let handover = self.handover.clone().filter(|_| holder.is_none());
            let predecessor = self.predecessor.as_ref().and_then(Predecessor::for_next_holder);
            Request::Write {
                record: LeaseRecord {
                    holder,
                    duration,
                    epoch,
                    attempts,
                    handover,
                    predecessor,
                    has_signed_hashes: self.has_signed_hashes,
                    version,
                    alive: false,
                },
                over: over.map(|record| record.version.clone()),
            }
        };
        let (me, lasts) = (Some(self.identity.clone()), self.rules.duration);
        match &self.belief {
            _ if self.doubtful => Request::Read,
            LeaseState::Unknown | LeaseState::Standby => Request::Read,
            LeaseState::Absent => write(me, lasts, self.epoch_max + 1, None),
            LeaseState::Theirs { record, since } => {
                let lapsed = !record.alive && since.age_at_least(now) >= self.lapse(record);
                if lapsed { write(me, lasts, self.epoch_max + 1, Some(record)) } else { Request::Read }
            }
            LeaseState::Ours(Tenure { record, .. }) if self.stopping => {
                write(None, RELEASED, record.epoch, Some(record))
            }
            LeaseState::Ours(Tenure { record, .. }) => write(me, lasts, record.epoch, Some(record)),
        }
    }

    /// Records the result of a request.
    pub(crate) fn finish(&mut self, ticket: &Ticket, answer: Answer, now: Moment) {
        self.under_way = false;
        self.error = None;
        match answer {
            Answer::Written(_) => self.contact = Contact::Working,
            Answer::Failed(_) => self.contact = Contact::Refused,
            Answer::Unavailable(_) if self.contact == Contact::Working => self.contact = Contact::Lost,
            _ => {}
        }
        match answer {
            Answer::Found(record) => {
                self.doubtful = false;
                self.found(record, now);
            }
            Answer::Written(record) => {
                self.doubtful = false;
                self.acquire_error = None;
                self.written(ticket, record, now);
            }
            Answer::Conflict => self.doubtful = true,
            // A write that got no response may have succeeded, or may still succeed.
            Answer::Unavailable(error) | Answer::Failed(error) => {
                self.acquire_error = Some(error.clone());
                self.error = Some(error);
                self.doubtful = true;
            }
        }
    }

    fn found(&mut self, record: Option<LeaseRecord>, now: Moment) {
        let Some(record) = record else {
            self.belief = LeaseState::Absent;
            return;
        };
        self.epoch_max = self.epoch_max.max(record.epoch);
        self.has_signed_hashes |= record.has_signed_hashes;
        if !self.lapse(&record).is_zero() {
            self.acquire_error = None;
        }
        let mine = record.holder.as_ref() == Some(&self.identity);
        // A lease with epoch 0 has never had a holder. It may replace a deleted lease, so keep the known state.
        if !mine && record.epoch > 0 {
            self.attempts.clone_from(&record.attempts);
            self.handover.clone_from(&record.handover);
            self.watched = None;
            if !self.rules.is_strict {
                let mut unreleased = record.holder.iter().chain(&record.predecessor);
                self.predecessor = unreleased.find_map(|other| Predecessor::new(other, &self.identity));
            }
        }
        self.belief = match std::mem::replace(&mut self.belief, LeaseState::Unknown) {
            LeaseState::Ours(tenure) if mine && tenure.record.epoch == record.epoch => {
                LeaseState::Ours(Tenure { record, ..tenure })
            }
            // Our write succeeded, but its response was lost. Renew before signing.
            _ if mine => {
                let ended = Moment { boot: Duration::MAX, wall: Duration::ZERO };
                LeaseState::Ours(Tenure { record, sent: ended, acquired: now })
            }
            LeaseState::Theirs { record: seen, since } if seen.version == record.version => {
                LeaseState::Theirs { record, since }
            }
            _ => LeaseState::Theirs { record, since: now },
        };
    }

    fn written(&mut self, ticket: &Ticket, record: LeaseRecord, now: Moment) {
        self.epoch_max = self.epoch_max.max(record.epoch);
        let mine = record.holder.as_ref() == Some(&self.identity);
        self.belief = match std::mem::replace(&mut self.belief, LeaseState::Unknown) {
            _ if !mine => LeaseState::Theirs { record, since: now },
            LeaseState::Ours(tenure) => LeaseState::Ours(Tenure { record, sent: ticket.sent, ..tenure }),
            _ => LeaseState::Ours(Tenure { record, sent: ticket.sent, acquired: now }),
        };
    }
}
