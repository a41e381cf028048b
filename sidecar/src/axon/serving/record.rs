//! Records port checks and request results, and derives the serving verdict from them, without doing any I/O. Times are
//! Unix timestamps in seconds.

use std::collections::VecDeque;

use sidecar_util::Uid;
use sidecar_util::http::{RequestsStatus, ServingState, request_result as result};

use super::callers::Callers;

/// How long the port may be closed before it is reported. A server that restarts itself is back within this time.
const CLOSED_MAX_S: u64 = 30;
/// Minimum number of failed requests, with no answer between them, for the miner to be reported as failing.
const FAILURES_MIN: u64 = 3;
/// How long failures are remembered after the most recent one. They expire because the next request may be hours away.
const FAILURE_TTL_S: u64 = 30 * 60;

/// Number of recent responses whose error rate is used to compare an updated pod with its predecessor. It is small, so
/// warm-up errors soon drop out.
const LATEST_MAX: usize = 50;
/// Maximum number of distinct request results (such as status codes) that get their own counter, applied separately to
/// the miner and the gate. A miner can use hundreds of status codes.
const RESULTS_MAX: usize = 12;

/// The result of a verified request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The program has sent an error status, or a complete response with another status.
    Status(u16),
    /// The connection to the miner failed, either before or during the response.
    Unreachable,
    /// The validator or the gate has stopped waiting.
    Timeout,
    /// The request body exceeds the axon gate's size limit.
    TooLarge,
}

/// What a request's outcome says about the miner. It determines which counters are updated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Judgement {
    Answered,
    /// The miner has never answered this validator, probably on purpose.
    Blacklisted,
    Refused,
    Failed,
    /// The miner has not opened its port yet.
    Loading,
}

/// The state of the miner's port, with the Unix time at which that state began.
#[derive(Debug, Clone, Copy)]
enum Port {
    NeverOpen(u64),
    Open(u64),
    Closed(u64),
}

/// The failures since the last answer.
#[derive(Debug, Clone, Copy)]
struct Failures {
    count: u64,
    first_s: u64,
    last_s: u64,
    last: Outcome,
}

#[derive(Debug)]
pub(super) struct Record {
    port: Port,
    failures: Option<Failures>,
    pub(super) callers: Callers,
    /// Whether each of the last responses was a server error.
    latest: VecDeque<bool>,
    pub(super) requests: RequestsStatus,
}

impl Record {
    pub(super) fn new(now_s: u64) -> Self {
        Self {
            port: Port::NeverOpen(now_s),
            failures: None,
            callers: Callers::default(),
            latest: VecDeque::new(),
            requests: RequestsStatus { started_s: now_s, ..RequestsStatus::default() },
        }
    }

    pub(super) fn note_port(&mut self, is_open: bool, now_s: u64) {
        match (self.port, is_open) {
            // The port has just opened, so any recorded failures belong to an earlier server.
            (Port::NeverOpen(_) | Port::Closed(_), true) => (self.port, self.failures) = (Port::Open(now_s), None),
            (Port::Open(_), false) => self.port = Port::Closed(now_s),
            _ => {}
        }
    }

    /// Counts a request with its final outcome. Call this once per request.
    pub(super) fn note_request(&mut self, validator: Uid, outcome: Outcome, now_s: u64) {
        let (judgement, name) = (self.judge(validator, outcome), self.result_name(outcome));
        match judgement {
            Judgement::Answered => {
                self.requests.answered += 1;
                self.requests.last_answer_s = Some(now_s);
                self.failures = None;
                self.callers.note_answer(validator, now_s);
                self.note_response(false);
            }
            Judgement::Blacklisted | Judgement::Refused => {
                self.requests.refused += 1;
                self.requests.last_refusal_s = Some(now_s);
                self.callers.note_miss(validator, &name, now_s);
            }
            Judgement::Failed => {
                self.requests.failed += 1;
                self.requests.last_failure_s = Some(now_s);
                let (count, first_s) =
                    self.current_failures(now_s).map_or((1, now_s), |row| (row.count + 1, row.first_s));
                self.failures = Some(Failures { count, first_s, last_s: now_s, last: outcome });
                // A closed port is not counted against the caller: the verdict already reports it, and clears as soon
                // as it reopens.
                if name != result::NOT_LISTENING {
                    self.callers.note_miss(validator, &name, now_s);
                }
                if self.requests.answered > 0 && matches!(outcome, Outcome::Status(_) | Outcome::Unreachable) {
                    self.note_response(true);
                }
            }
            Judgement::Loading => {}
        }
        self.count(if judgement == Judgement::Blacklisted { result::BLACKLIST.into() } else { name });
    }

    fn judge(&self, validator: Uid, outcome: Outcome) -> Judgement {
        let is_stranger = !self.callers.was_answered(validator);
        match outcome {
            Outcome::Status(..400) => Judgement::Answered,
            Outcome::Status(401 | 403) if is_stranger => Judgement::Blacklisted,
            Outcome::Status(400..500) => Judgement::Refused,
            // Some blacklists refuse with a server error.
            Outcome::Status(_) if is_stranger && self.requests.answered > 0 => Judgement::Blacklisted,
            Outcome::Unreachable if matches!(self.port, Port::NeverOpen(_)) => Judgement::Loading,
            _ => Judgement::Failed,
        }
    }

    fn result_name(&self, outcome: Outcome) -> String {
        match outcome {
            Outcome::Status(..400) => result::ANSWERED.into(),
            Outcome::Status(status) if !self.has_no_room_for(&status.to_string()) => status.to_string(),
            Outcome::Status(400..500) => "400".into(),
            Outcome::Status(_) => "500".into(),
            Outcome::Unreachable if matches!(self.port, Port::Open(_)) => result::CLOSED.into(),
            Outcome::Unreachable => result::NOT_LISTENING.into(),
            Outcome::Timeout => result::TIMEOUT.into(),
            Outcome::TooLarge => result::TOO_LARGE.into(),
        }
    }

    /// Adds a response to the window of recent responses, whose error rate is compared between pods after an update.
    fn note_response(&mut self, is_error: bool) {
        if self.latest.len() == LATEST_MAX {
            self.requests.latest_errors -= u32::from(self.latest.pop_front() == Some(true));
        } else {
            self.requests.latest_responses += 1;
        }
        self.latest.push_back(is_error);
        self.requests.latest_errors += u32::from(is_error);
    }

    /// Counts a request that the gate has refused.
    pub(super) fn note_refusal(&mut self, reason: &str) {
        let name = format!("{}{reason}", result::GATE_PREFIX);
        self.count(if self.has_no_room_for(&name) { format!("{}other", result::GATE_PREFIX) } else { name });
    }

    fn has_no_room_for(&self, name: &str) -> bool {
        let is_of_gate = |name: &str| name.starts_with(result::GATE_PREFIX);
        let results = &self.requests.results;
        let alike = results.keys().filter(|other| is_of_gate(other) == is_of_gate(name));
        !results.contains_key(name) && alike.count() >= RESULTS_MAX
    }

    fn count(&mut self, name: String) {
        *self.requests.results.entry(name).or_default() += 1;
    }

    fn current_failures(&self, now_s: u64) -> Option<Failures> {
        self.failures.filter(|failures| now_s < failures.last_s + FAILURE_TTL_S)
    }

    /// Returns the serving state, the time at which it began, and a description. The description contains no counts, so
    /// that the Miner's status rarely changes.
    pub(super) fn verdict(&self, port: u16, now_s: u64) -> (ServingState, u64, String) {
        let failures = self.current_failures(now_s).filter(|failures| failures.count >= FAILURES_MIN);
        match (self.port, failures) {
            (Port::NeverOpen(since), _) => {
                (ServingState::Starting, since, format!("the miner has not opened port {port}"))
            }
            (Port::Closed(since), _) if now_s >= since + CLOSED_MAX_S => {
                let detail = format!("validators cannot connect, because the miner no longer listens on port {port}");
                (ServingState::NotListening, since, detail)
            }
            (_, Some(Failures { first_s, last, .. })) => {
                let cause = match last {
                    Outcome::Status(status) => format!("the miner responds with status {status}"),
                    Outcome::Unreachable => format!("the miner refuses or closes their connections to port {port}"),
                    Outcome::Timeout => "the miner does not respond in time".into(),
                    Outcome::TooLarge => "they are too large for the gate: raise axon.gate.maxBodyMiB".into(),
                };
                (ServingState::Failing, first_s, format!("the requests of validators fail, because {cause}"))
            }
            (Port::Open(since) | Port::Closed(since), None) if self.requests.answered > 0 => {
                (ServingState::Answering, since, "the miner answers validators".into())
            }
            (Port::Open(since) | Port::Closed(since), None) => {
                (ServingState::Listening, since, format!("the miner listens on port {port}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ServingState::*;

    use super::*;

    const OK: Outcome = Outcome::Status(200);
    const ERROR: Outcome = Outcome::Status(500);

    fn state(record: &Record, now_s: u64) -> ServingState {
        record.verdict(8091, now_s).0
    }

    /// A program that listens, after the requests of these validators at the time 0.
    fn after(requests: &[(u16, Outcome)]) -> Record {
        let mut record = Record::new(0);
        record.note_port(true, 0);
        for (validator, outcome) in requests {
            record.note_request(Uid(*validator), *outcome, 0);
        }
        record
    }

    #[test]
    fn port_that_stays_closed_is_a_fault_once_it_has_been_open() {
        let mut record = Record::new(0);
        record.note_port(false, 0);
        (0..5).for_each(|_| record.note_request(Uid(0), Outcome::Unreachable, 0));
        assert_eq!((state(&record, 9000), record.requests.failed), (Starting, 0));
        record.note_port(true, 10);
        record.note_port(false, 20);
        assert_eq!([49, 50].map(|time| state(&record, time)), [Listening, NotListening]);
        record.note_port(true, 60);
        record.note_request(Uid(0), OK, 60);
        assert_eq!(state(&record, 60), Answering, "a full backlog can fail the check of a server that works");
    }

    #[test]
    fn three_failures_are_a_fault_until_an_answer_a_restart_or_their_expiry() {
        let failures = [(0, OK), (0, ERROR), (0, Outcome::Unreachable), (0, Outcome::Timeout)];
        assert_eq!(state(&after(&failures[..3]), 0), Answering);
        let mut record = after(&failures);
        assert_eq!([1799, 1800].map(|time| state(&record, time)), [Failing, Answering]);
        record.note_request(Uid(0), ERROR, 1800);
        assert_eq!(state(&record, 1800), Answering, "expired failures do not count again");

        assert_eq!(state(&after(&[&failures[..], &[(7, OK)]].concat()), 0), Answering);
        let mut record = after(&failures);
        record.note_port(false, 1);
        record.note_port(true, 2);
        assert_eq!(state(&record, 2), Answering);
    }

    #[test]
    fn results_tell_a_blacklist_from_lost_requests() {
        let [forbidden, unknown] = [403, 404].map(Outcome::Status);
        let record =
            after(&[(1, forbidden), (0, ERROR), (0, OK), (1, ERROR), (1, unknown), (0, forbidden), (0, ERROR)]);
        let results = serde_json::json!({ "answered": 1, "blacklist": 2, "403": 1, "404": 1, "500": 2 });
        assert_eq!(serde_json::json!(record.requests.results), results);
        assert_eq!(
            (record.requests.latest_errors, record.requests.latest_responses),
            (1, 2),
            "not those of the warm-up"
        );
    }

    #[test]
    fn server_errors_for_the_largest_validator_are_reported_with_their_status() {
        let mut record = after(&[(1, OK)]);
        (0..4).for_each(|round| record.note_request(Uid(0), ERROR, round * 100));
        let unserved = record.callers.unserved(&[(Uid(0), 91), (Uid(1), 9)], 300).unwrap();
        assert_eq!((unserved.percent, &*unserved.result, state(&record, 300)), (91, "500", Answering));
    }

    #[test]
    fn counts_have_a_fixed_size() {
        let errors = (500..600).map(|status| (0, Outcome::Status(status)));
        let requests: Vec<_> = [(0, OK)].into_iter().chain(errors).chain([(0, OK); 40]).collect();
        let requests = after(&requests).requests;
        assert_eq!((requests.results.len(), requests.results.values().sum::<u64>()), (RESULTS_MAX, 141));
        assert_eq!((requests.latest_errors, requests.latest_responses), (10, 50));
    }

    #[test]
    fn refusals_on_purpose_are_no_fault() {
        assert_eq!(state(&after(&[(0, Outcome::Status(403)); 9]), 0), Listening);
        let blacklist = after(&[(0, OK), (1, ERROR), (1, ERROR), (1, ERROR)]);
        assert_eq!((state(&blacklist, 0), blacklist.requests.refused), (Answering, 3));
        assert_eq!(state(&after(&[(1, ERROR); 3]), 0), Failing, "it has answered nobody");
    }
}
