//! Which process is active for a hotkey on a subnet, and what it has sent. Pure: [`super::lease`] carries the requests.
//!
//! # Invariants
//! 1. **Record, then send.** An extrinsic may be sent after a write has put it into the lease. A write replaces only the version
//!    that its sender knows, so it proves that no other process has taken over, whatever a pause or a clock has done.
//! 2. **A new holder inherits these records**, and its submitter continues their requests. So it waits for no extrinsic, and needs
//!    no disk of the previous holder.
//! 3. **Time decides only when another process takes over.** The holder counts from before its request, and ends a margin
//!    earlier. Others count from after they saw the last change. Nobody compares wall clocks.
//! 4. **Weights are the exception to the first rule.** The chain punishes missing weights, and not those that are set twice. So the
//!    last holder sends them while the store does not answer, until the chain shows a successor ([`super::predecessor`]).
//!
//! An identity belongs to one process: a restarted one does not take itself for its predecessor.

use std::time::Duration;

use sidecar_metagraph::extrinsics::{AttemptRecord, ExtrinsicHash, SubnetCheck, Watched};
use sidecar_util::chain::is_weights_call;

use super::clock::Moment;
use super::predecessor::Predecessor;

/// Durations that everything else follows from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rules {
    /// How long a lease lasts for everybody but its holder.
    pub(crate) duration: Duration,
    /// Age at which the holder renews it.
    pub(crate) renew_after: Duration,
    /// Pause between two reads of another holder's lease, or after a failure.
    pub(crate) retry_after: Duration,
    /// Time for one request to the store.
    pub(crate) deadline: Duration,
    /// Whether weights need the store too.
    pub(crate) is_strict: bool,
}

/// How much sooner a lease ends for its holder, because clocks run unequally.
const MARGIN: Duration = Duration::from_secs(3);

/// Blocks in which an extrinsic can be included. Short, because a request gets a new nonce only after that, and long enough for a
/// pool that is full.
pub(crate) const ERA_BLOCKS: u64 = 16;

/// Number of extrinsics in a lease: those of open requests, and the newest ones. Each has about 250 bytes, and every renewal writes all of them.
pub(crate) const ATTEMPTS_MAX: usize = 16;

impl Rules {
    /// Of a Lease of Kubernetes. The holder sends fewer than four requests a minute, and one for each extrinsic.
    pub(crate) const KUBERNETES: Self = Self {
        duration: Duration::from_secs(30),
        renew_after: Duration::from_secs(16),
        retry_after: Duration::from_secs(2),
        deadline: Duration::from_secs(4),
        is_strict: false,
    };

    /// Of a lock on a file, which the kernel takes back when its holder ends.
    pub(crate) const FILE: Self = Self {
        duration: Duration::from_secs(15),
        renew_after: Duration::from_secs(7),
        retry_after: Duration::from_millis(500),
        deadline: Duration::from_secs(1),
        is_strict: true,
    };
}

/// Duration in the record of a lease that was given back by these rules: its holder had stopped before it wrote that.
pub(crate) const RELEASED: Duration = Duration::from_secs(1);

/// A lease as its store holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaseRecord {
    /// Which process holds it; `None` once it was given back.
    pub(crate) holder: Option<String>,
    /// How long it lasts after its last change.
    pub(crate) duration: Duration,
    /// Counts the holders: a larger one came later.
    pub(crate) epoch: u64,
    /// The last extrinsics of all holders. The first one is the next to be removed.
    pub(crate) attempts: Vec<AttemptRecord>,
    /// The open requests of the holder that has released it. See [`super::handover`].
    pub(crate) handover: Option<String>,
    /// An earlier holder that may still set weights. See [`super::predecessor`].
    pub(crate) predecessor: Option<String>,
    /// Tells this state of the record from all others; given by the store.
    pub(crate) version: String,
    /// Whether the store itself knows that the holder lives, as the kernel does of a lock: then it does not lapse.
    pub(crate) alive: bool,
}

/// What to ask of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Request {
    /// Read the record.
    Read,
    /// Write it over the version given; over nothing where there is none.
    Write { record: LeaseRecord, over: Option<String> },
}

/// What the store answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The record as it is; `None` where there is none.
    Found(Option<LeaseRecord>),
    /// It was written, and is now this.
    Written(LeaseRecord),
    /// Somebody else wrote in between.
    Conflict,
    /// The store is down or unreachable. A write may have had its effect.
    Unavailable(String),
    /// The store has refused the request, or its record is unusable.
    Failed(String),
}

/// A request under way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ticket {
    /// When it was made up, which is before it was sent.
    sent: Moment,
    pub(crate) request: Request,
}

/// Permission to sign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Permit {
    /// The lease's epoch, which goes into the record of the signature.
    pub(crate) epoch: u64,
}

/// Why nothing is signed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotHeld {
    /// The lease was not read yet.
    #[error("the lease has not been read yet: retry in a few seconds")]
    Starting,
    /// Another process has it.
    #[error(
        "`{holder}` holds the lease (epoch {epoch}), and only one process can sign: stop that process or wait until its lease ends"
    )]
    Foreign {
        /// Which.
        holder: String,
        /// Its epoch.
        epoch: u64,
    },
    /// The store does not answer as it should.
    #[error("cannot renew the lease: {error}; extrinsics continue after the next successful renewal")]
    Unreachable {
        /// What it said last.
        error: String,
    },
    /// It has to be renewed before the next signature.
    #[error("the lease must be renewed before the next signature: retry in a few seconds")]
    Expired,
    /// This process is about to end.
    #[error("the lease is released, because the sidecar is stopping")]
    Released,
    /// This process never requests it.
    #[error("this sidecar is a standby: send the request to the active replica")]
    Standby,
    /// The extrinsic is not in the lease yet.
    #[error("the lease does not contain this extrinsic yet: retry in a few seconds")]
    NotRecorded,
}

impl NotHeld {
    /// One word in `CamelCase`, from a closed set.
    pub(crate) fn reason(&self) -> &'static str {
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

/// What is known of the record.
#[derive(Debug, Clone)]
enum LeaseState {
    /// It has to be read.
    Unknown,
    /// There is none.
    Absent,
    /// Somebody else's, or nobody's; this version was seen first then.
    Theirs { record: LeaseRecord, since: Moment },
    /// Ours.
    Ours(Tenure),
    /// It is never read.
    Standby,
}

/// What the store has done since the last successful write. Reads prove little: an API server with a full disk still serves them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contact {
    Working,
    Lost,
    /// A later outage does not restore a permission that was withdrawn.
    Refused,
}

/// A lease that this process holds.
#[derive(Debug, Clone)]
struct Tenure {
    record: LeaseRecord,
    /// Before the request was sent that made it so, or prolonged it last.
    sent: Moment,
    /// Since when, for people.
    acquired: Moment,
}

/// The lease of one process. See the head of this file.
#[derive(Debug)]
pub(crate) struct Guard {
    rules: Rules,
    identity: String,
    belief: LeaseState,
    /// When the last request was made up.
    asked: Option<Moment>,
    under_way: bool,
    /// Whether the record may be another one than believed, so that it is read before it is written.
    doubtful: bool,
    /// The largest epoch seen: one that is made anew does not start again below.
    epoch_max: u64,
    /// What the store said last, if it was nothing good.
    error: Option<String>,
    /// The last error in taking a lease that is free or missing. Unlike `error`, it outlasts the read before each attempt.
    acquire_error: Option<String>,
    /// The extrinsics of the last known record, with the changes of this process. They also outlast a lease that was deleted.
    attempts: Vec<AttemptRecord>,
    /// Open requests: those of the previous holder until they are taken, then those for the next one.
    handover: Option<String>,
    contact: Contact,
    predecessor: Option<Predecessor>,
    /// The blocks that this process has yet to search for a second signer.
    watched: Option<Watched>,
    stopping: bool,
}

impl Guard {
    /// A guard that holds nothing yet. No two processes may have the same identity, not even one after the other.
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
            stopping: false,
        }
    }

    /// The durations.
    pub(crate) fn rules(&self) -> Rules {
        self.rules
    }

    /// Whether this process has the lease.
    ///
    /// # Errors
    /// Why not. After [`NotHeld::Expired`], the next request renews the lease.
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

    /// Permission to sign a message. Two signatures of a message do no harm, but a validator that cannot sign scores all miners
    /// as failed. So a store that does not answer is no reason to refuse.
    ///
    /// # Errors
    /// Another process is known to be active, or the store has not been asked yet.
    pub(crate) fn permit_message(&self, now: Moment) -> Result<Permit, NotHeld> {
        match self.held(now) {
            Err(NotHeld::Unreachable { .. }) => Ok(Permit { epoch: self.epoch_max }),
            held => held,
        }
    }

    /// Permission to send an extrinsic.
    ///
    /// # Errors
    /// Why not. After [`NotHeld::NotRecorded`], the next request writes the extrinsic into the lease.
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

    /// Permission to sign a call, or, with its record, to send it.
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

    /// Whether this process sets weights without the store.
    pub(crate) fn is_cut_off(&self) -> bool {
        let is_last_holder = matches!(self.belief, LeaseState::Ours(_)) && !self.stopping;
        is_last_holder && self.contact == Contact::Lost && self.watched.is_some() && !self.rules.is_strict
    }

    /// The blocks in which a successor would show. Weights of a predecessor would look the same, and must not stop this process.
    pub(crate) fn unverified(&self) -> Option<Watched> {
        let has_rival = self.predecessor.as_ref().is_some_and(|predecessor| !predecessor.is_superseded());
        if self.is_cut_off() && !has_rival { self.watched } else { None }
    }

    /// Takes a check of the chain that was made under the lease, and removes what a predecessor explains.
    pub(crate) fn note_check(&mut self, watched: Watched, check: &mut SubnetCheck) {
        self.watched = Some(watched);
        if let Some(predecessor) = &mut self.predecessor {
            predecessor.explain(check, watched.since);
        }
    }

    pub(super) fn predecessor(&mut self) -> Option<&mut Predecessor> {
        self.predecessor.as_mut()
    }

    /// The last extrinsics of this process and of the holders before it.
    pub(crate) fn attempts(&self) -> &[AttemptRecord] {
        &self.attempts
    }

    /// Leaves an extrinsic that no pool has out of the next write.
    pub(crate) fn forget(&mut self, extrinsic: ExtrinsicHash) {
        self.attempts.retain(|attempt| attempt.hash != extrinsic);
    }

    /// Moves these extrinsics behind the others, so that newer ones do not push out a request whose client still waits.
    pub(crate) fn keep(&mut self, extrinsics: &[ExtrinsicHash]) {
        // The sort is stable, so the attempts of a request stay in their order.
        self.attempts.sort_by_key(|attempt| extrinsics.contains(&attempt.hash));
    }

    /// The open requests of the previous holder, once. The write that has acquired the lease has removed them there.
    pub(crate) fn take_handover(&mut self) -> Option<String> {
        self.handover.take_if(|_| matches!(self.belief, LeaseState::Ours(_)))
    }

    /// Sets the open requests that the release of the lease writes.
    pub(crate) fn hand_over(&mut self, requests: String) {
        self.handover = Some(requests);
    }

    /// Marks a process that never requests the lease.
    pub(crate) fn stand_by(&mut self) {
        self.belief = LeaseState::Standby;
    }

    /// From now on nothing is signed; the next request gives the lease back.
    pub(crate) fn stop(&mut self) {
        self.stopping = true;
    }

    /// Whether there is nothing to give back any more.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopping && !self.under_way && !matches!(self.belief, LeaseState::Ours(_))
    }

    /// Time left until the lease ends for its holder.
    pub(crate) fn time_left(&self, now: Moment) -> Duration {
        match &self.belief {
            LeaseState::Ours(tenure) if !self.stopping => {
                self.rules.duration.saturating_sub(MARGIN).saturating_sub(tenure.sent.age_at_most(now))
            }
            _ => Duration::ZERO,
        }
    }

    /// Since when the lease is held without a break, and its epoch.
    pub(crate) fn tenure(&self) -> Option<(Moment, u64)> {
        match &self.belief {
            LeaseState::Ours(tenure) => Some((tenure.acquired, tenure.record.epoch)),
            _ => None,
        }
    }

    /// How long a record of somebody else has to stay unchanged before it is taken over.
    fn lapse(&self, record: &LeaseRecord) -> Duration {
        match record.holder {
            None if record.duration <= RELEASED => Duration::ZERO,
            _ => record.duration.max(self.rules.duration),
        }
    }

    /// The next request, when it is due. Until [`Self::finish`] there is no other.
    pub(crate) fn begin(&mut self, now: Moment) -> Option<Ticket> {
        if self.under_way || !self.wait(now).is_zero() {
            return None;
        }
        let request = self.request(now);
        self.under_way = true;
        self.asked = Some(now);
        Some(Ticket { sent: now, request })
    }

    /// How long until the next request is due.
    pub(crate) fn wait(&self, now: Moment) -> Duration {
        let asked = self.asked.map_or(Duration::MAX, |asked| asked.age_at_least(now));
        let retry = self.rules.retry_after.saturating_sub(asked);
        let due = match &self.belief {
            LeaseState::Ours(tenure) if self.stopping || self.doubtful || self.lacks_attempt(tenure) => Duration::ZERO,
            // Counted as its end is: a lease that may have ended is renewed at once.
            LeaseState::Ours(tenure) => self.rules.renew_after.saturating_sub(tenure.sent.age_at_most(now)),
            _ if self.stopping => Duration::MAX,
            LeaseState::Standby => Duration::MAX,
            LeaseState::Unknown | LeaseState::Absent => Duration::ZERO,
            LeaseState::Theirs { record, .. } if self.doubtful || record.alive => retry,
            LeaseState::Theirs { record, since } => {
                self.lapse(record).saturating_sub(since.age_at_least(now)).min(retry)
            }
        };
        // After a failure nothing is asked at once, or a store in trouble would be asked without a pause.
        if self.error.is_some() { due.max(retry) } else { due }
    }

    /// A removal can wait for the next renewal, but a new extrinsic holds its request up.
    fn lacks_attempt(&self, tenure: &Tenure) -> bool {
        self.attempts.iter().any(|attempt| !tenure.record.attempts.contains(attempt))
    }

    fn request(&self, now: Moment) -> Request {
        let write = |holder: Option<String>, duration, epoch, over: Option<&LeaseRecord>| {
            let (attempts, version) = (self.attempts.clone(), String::new());
            let handover = self.handover.clone().filter(|_| holder.is_none());
            let predecessor = self.predecessor.as_ref().and_then(Predecessor::for_next_holder);
            Request::Write {
                record: LeaseRecord { holder, duration, epoch, attempts, handover, predecessor, version, alive: false },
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

    /// What became of a request.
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
            // A write without an answer may have been done, or may be done yet.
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
        if !self.lapse(&record).is_zero() {
            self.acquire_error = None;
        }
        let mine = record.holder.as_ref() == Some(&self.identity);
        // A lease without any holder so far has replaced a deleted one.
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
