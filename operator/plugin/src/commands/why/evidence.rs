//! Collects evidence from the pod and the sidecar to supplement a workload's status. Any part can be missing, because
//! the pod is down or the user lacks permission.

use anyhow::Result;
use crds::v1alpha1::CrashStatus;
use crds::v1alpha1::annotations::ARCHIVED_CONTAINER;
use crds::v1alpha1::conditions::{self as c, reason};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use sidecar_util::Hotkey;
use sidecar_util::chain::is_weights_call;
use sidecar_util::http::{StatusBody, SubmissionBody, SubmissionState, SubmissionsBody};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::{annotation, is_running};
use crate::cluster::workload::Workload;
use crate::cluster::{last_lines, parallel};
use crate::output::without_colours;
use crate::view::log;
use crate::view::problems::{self, Health, Problem};

/// The reason reported when the status lags behind the chain.
pub(super) const STATUS_OUTDATED: &str = "StatusOutdated";
/// How long a crash counts as recent. The kubelet resets its crash back-off after the same time.
const CRASH_RECENT: SignedDuration = SignedDuration::from_mins(10);
/// The minimum time that a container must run for an exit with code 0 to count as a finished round of work. A shorter
/// run is more likely a failed start.
const ROUND_MIN: SignedDuration = SignedDuration::from_mins(1);
/// Conditions whose problems prevent even a healthy pod from earning. They are listed before problems with the pod and
/// its submissions.
const OF_NEURON: [&str; 7] = [
    c::HELD,
    c::SUSPENDED,
    c::HOTKEY_RESERVED,
    c::CHAIN_SYNCED,
    c::REGISTERED,
    c::STAKE_SUFFICIENT,
    c::VALIDATOR_PERMIT,
];

#[derive(Default)]
pub(super) struct Evidence {
    pod: Option<Pod>,
    sidecar: Option<StatusBody>,
    /// Oldest first.
    pub(super) submissions: Vec<SubmissionBody>,
    pub(super) missing: Vec<String>,
}

impl Evidence {
    pub(super) fn collect(kubectl: &Kubectl, workload: &Workload) -> Self {
        let mut evidence = Self::default();
        let Some(pod) = workload.pod() else { return evidence };
        let get_pod = || kubectl.get::<Pod>(&[&format!("pod/{pod}")]);
        // The sidecar of a held pod may not be running, and has nothing to add.
        if !workload.status.holds.is_empty() {
            evidence.pod = evidence.keep("pod", get_pod());
            return evidence;
        }
        let background = kubectl.in_background();
        let ask_status = || workload.ask_sidecar::<StatusBody>(&background, &["status"]);
        let ask_submissions = || workload.ask_sidecar::<SubmissionsBody>(&background, &["submissions"]);
        let (pod, (status, submissions)) = parallel::join(get_pod, || parallel::join(ask_status, ask_submissions));
        evidence.pod = evidence.keep("pod", pod);
        evidence.sidecar = evidence.keep("sidecar", status);
        if evidence.sidecar.is_some() {
            evidence.submissions = evidence.keep("submissions", submissions).map_or_default(|list| list.submissions);
        }
        evidence
    }

    pub(super) fn keep<T>(&mut self, what: &str, result: Result<T>) -> Option<T> {
        let first_line = |error: anyhow::Error| format!("{error:#}").lines().next().unwrap_or_default().to_owned();
        result.map_err(|error| self.missing.push(format!("{what}: {}", first_line(error)))).ok()
    }

    /// Adds causes that the status does not show to a workload's problems.
    pub(super) fn explain(&self, workload: &Workload, mut problems: Vec<Problem>, now: Timestamp) -> Vec<Problem> {
        for problem in &mut problems {
            let detail = match problem.reason.as_str() {
                problems::FEE_UNPAID => self.payer().map(|payer| {
                    format!("the last submission failed, because the fee could not be paid: transfer TAO to {payer}")
                }),
                problems::SIDECAR_NOT_SYNCED => self.sidecar.as_ref().and_then(|sidecar| sidecar.chain.error.clone()),
                _ => None,
            };
            problem.message = detail.unwrap_or_else(|| problem.message.clone());
        }
        let rollback = problems::rollback(&workload.status);
        let is_rollback = |problem: &Problem| rollback.as_ref() == Some(problem);
        let crash = self.crash(now).filter(|(container, _)| !is_beside_validator(workload, &container.name));
        if let Some(crash) = crash.map(|(container, end)| crash_problem(container, end)) {
            problems.retain(|problem| ![reason::POD_FAILING, reason::POD_STARTING].contains(&problem.reason.as_str()));
            let is_of_neuron = |problem: &&Problem| {
                let mut conditions = OF_NEURON.iter().filter_map(|type_| workload.condition(type_));
                conditions.any(|condition| condition.reason == problem.reason) || is_rollback(problem)
            };
            problems.insert(problems.iter().take_while(is_of_neuron).count(), crash);
        }
        if let Some(cause) = self.refused_weights().or_else(|| self.outdated(workload, &problems)) {
            let is_cause = |problem: &&Problem| {
                (problem.health != Health::Warning && !problem.is_symptom()) || is_rollback(problem)
            };
            problems.insert(problems.iter().take_while(is_cause).count(), cause);
        }
        problems
    }

    /// Returns the account that could not pay a fee, which the sidecar names in the failure's detail.
    pub(super) fn payer(&self) -> Option<&str> {
        let failed = self.submissions.iter().rev().find(|one| one.reason.as_deref() == Some("Payment"))?;
        failed.detail.as_ref()?.split(' ').find(|word| word.parse::<Hotkey>().is_ok())
    }

    /// Returns a problem if the chain refused the last weights. Rate limit errors are ignored, because many validators
    /// try too early and succeed later.
    fn refused_weights(&self) -> Option<Problem> {
        let is_too_early = |reason: &str| reason.ends_with("TooFast") || reason == "RateLimitExceeded";
        let last = self.submissions.iter().rev().find(|one| {
            is_weights_call(&one.call)
                && !matches!(one.state, SubmissionState::Queued | SubmissionState::Sent)
                && !one.reason.as_deref().is_some_and(is_too_early)
        })?;
        let reason =
            last.reason.as_deref().filter(|reason| last.state == SubmissionState::Failed && *reason != "Payment")?;
        // The detail ends with the fix. The full detail is shown further down in the output.
        let fix = last.detail.as_deref().and_then(|detail| detail.rsplit("; ").next()).unwrap_or_default();
        Some(Problem::new(Health::Failing, reason, format!("the last weights were refused: {fix}")))
    }

    /// Returns a problem if the sidecar sees newer weights than the status. This happens while the operator is down,
    /// and makes every validator's weights look late.
    fn outdated(&self, workload: &Workload, problems: &[Problem]) -> Option<Problem> {
        let sidecar = self.sidecar.as_ref()?;
        let oldest = sidecar.mechanisms.iter().filter_map(|mechanism| mechanism.weights_age_blocks).max()?;
        let block = sidecar.chain.block?.checked_sub(oldest)?;
        let message = format!(
            "the status is out of date, because the sidecar sees newer weights from block {block}: check the operator"
        );
        (problems.iter().any(Problem::is_symptom) && block > workload.status.neuron.as_ref()?.last_weights_block)
            .then(|| Problem::new(Health::Warning, STATUS_OUTDATED, message))
    }

    /// Finds a container in a crash loop, which the status misses while the container is briefly running.
    fn crash(&self, now: Timestamp) -> Option<(&ContainerStatus, &ContainerStateTerminated)> {
        let status = self.pod.as_ref()?.status.as_ref()?;
        let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
        containers.filter(|container| container.restart_count >= 2).find_map(|container| {
            let mut runs = container.state.iter().chain(&container.last_state);
            let end = runs.find_map(|state| state.terminated.as_ref())?;
            let (started, finished) = (end.started_at.as_ref()?.0, end.finished_at.as_ref()?.0);
            let is_loop =
                finished.duration_since(started) < CRASH_RECENT && now.duration_since(finished) < CRASH_RECENT;
            // An init container that finally succeeded is not in a crash loop.
            let is_done = end.exit_code == 0 && container.ready;
            // Some validators exit after each round.
            let is_round = end.exit_code == 0 && finished.duration_since(started) >= ROUND_MIN;
            (is_loop && !is_done && !is_round).then_some((container, end))
        })
    }

    /// Returns the kubectl arguments that print the log of a crashing container, or else the program's log.
    pub(super) fn log_args(&self, pod: &str, now: Timestamp) -> Vec<String> {
        let mut args = vec!["logs".to_owned(), format!("pod/{pod}")];
        if let Some((container, _)) = self.crash(now) {
            args.push(format!("--container={}", container.name));
            let runs = container.state.as_ref().is_some_and(|state| state.running.is_some());
            args.extend(runs.then(|| "--previous".into()));
        }
        args
    }

    /// Returns the last lines before a crash, if the archive has that container's log.
    pub(super) fn log_before(&mut self, kubectl: &Kubectl, workload: &Workload, crash: &CrashStatus) -> Vec<String> {
        const WHAT: &str = "last lines before the crash";
        const LINES: usize = 10;
        if crash.container != workload.main_container() {
            return Vec::new();
        }
        let Some(pod) = self.pod.as_ref().filter(|pod| is_running(pod, "sidecar")) else {
            let since = crash.time.0 - SignedDuration::from_mins(1);
            let command = format!("kubectl mycelium logs {} --since-time={since}", workload.reference());
            self.missing.push(format!("{WHAT}: no sidecar is running, so run `{command}`"));
            return Vec::new();
        };
        if annotation(pod, ARCHIVED_CONTAINER).is_none() {
            return Vec::new();
        }
        self.keep(WHAT, log::before_crash(kubectl, &workload.object_name(), crash, LINES)).unwrap_or_default()
    }

    /// Returns the end of the log if the problem is caused by the program. After a rollback, returns the failed pod's
    /// log.
    pub(super) fn log(
        &mut self,
        kubectl: &Kubectl,
        workload: &Workload,
        problem: &Problem,
        now: Timestamp,
    ) -> Vec<String> {
        if is_about_removed_pod(problem) {
            let all =
                self.keep("last lines of the failed pod", last_lines::read(kubectl, workload)).unwrap_or_default();
            let failed = workload.status.history.iter().rfind(|entry| entry.result.is_barred());
            return failed
                .and_then(|entry| all.get(&entry.revision))
                .map_or(Vec::new(), |lines| last_lines::end_of(lines).into());
        }
        let is_in_program = problem.is_symptom()
            || [reason::POD_FAILING, reason::HOOK_NOT_LOADED, reason::ROLLBACK_FAILED].contains(&&*problem.reason)
            || [reason::NOT_LISTENING, reason::REQUESTS_FAILING, problems::REQUESTS_LOST].contains(&&*problem.reason);
        let Some(pod) = workload.pod().filter(|_| is_in_program) else { return Vec::new() };
        let args = self.log_args(pod, now);
        let args: Vec<&str> = args.iter().map(String::as_str).chain(["--tail=10", "--limit-bytes=8192"]).collect();
        self.keep("log", kubectl.run(&args)).iter().flat_map(|log| log.lines()).map(without_colours).collect()
    }
}

pub(super) fn is_about_removed_pod(problem: &Problem) -> bool {
    [reason::ROLLED_BACK, reason::UPDATE_FAILED].contains(&&*problem.reason)
}

/// Returns whether a container runs beside a validator's program, such as a database. The status already says whether
/// its crashes stop the program from working.
fn is_beside_validator(workload: &Workload, container: &str) -> bool {
    let mut others = workload.spec["template"]["spec"]["containers"].as_array().into_iter().flatten().skip(1);
    let mut programs = workload.spec["sidecar"]["containers"].as_array().into_iter().flatten();
    workload.kind == "Validator" && others.any(|one| one["name"] == container) && programs.all(|name| name != container)
}

fn crash_problem(container: &ContainerStatus, end: &ContainerStateTerminated) -> Problem {
    let ContainerStatus { name, restart_count, .. } = container;
    let last_line = end.message.as_deref().and_then(|message| message.trim_end().lines().next_back());
    let cause = match end.reason.as_deref() {
        Some("OOMKilled") => "because it ran out of memory: raise its memory limit".to_owned(),
        _ => format!("after exit code {}: {}", end.exit_code, last_line.unwrap_or("see its log for the cause")),
    };
    let message = format!("container `{name}` has restarted {restart_count} times, the last time {cause}");
    Problem::new(Health::Failing, reason::POD_FAILING, message)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::view::problems::tests::{NOW, validator};

    fn reasons(evidence: &Evidence, workload: &Workload) -> Vec<String> {
        evidence.explain(workload, problems::of(workload, NOW), NOW).into_iter().map(|problem| problem.reason).collect()
    }

    fn with_weights(results: &[(&str, Option<&str>)]) -> Result<Evidence> {
        let one = |(state, reason): &(&str, Option<&str>)| json!({ "idempotency_key": "", "call": "set_weights", "requested_at": "", "state": state, "reason": reason });
        Ok(Evidence { submissions: serde_json::from_value(results.iter().map(one).collect())?, ..Evidence::default() })
    }

    #[test]
    fn only_the_last_result_that_was_not_too_early_counts() -> Result<()> {
        let (good, early) = (("finalized", None), ("failed", Some("SettingWeightsTooFast")));
        let bad = ("failed", Some("WeightVecLengthIsLow"));
        let late = validator(800, &[]);
        assert_eq!(
            reasons(&with_weights(&[good, bad, early, ("sent", None)])?, &late),
            ["WeightVecLengthIsLow", "WeightsLate"]
        );
        assert_eq!(reasons(&with_weights(&[bad, good, early])?, &late), ["WeightsLate"]);
        Ok(())
    }

    #[test]
    fn crash_loop_is_found_while_the_container_runs() -> Result<()> {
        let with_run = |started: i64, finished: i64| -> Result<Evidence> {
            let ago = |minutes| NOW - SignedDuration::from_mins(minutes);
            let end: Value = json!({ "exitCode": 137, "startedAt": ago(started), "finishedAt": ago(finished) });
            let container =
                json!({ "name": "main", "restartCount": 3, "ready": true, "lastState": { "terminated": end } });
            let pod = serde_json::from_value(json!({ "status": { "containerStatuses": [container] } }))?;
            Ok(Evidence { pod: Some(pod), ..Evidence::default() })
        };
        let unregistered = [c::READY, c::REGISTERED].map(|type_| (type_, "False", reason::NOT_REGISTERED));
        assert_eq!(reasons(&with_run(2, 1)?, &validator(800, &[])), ["PodFailing", "WeightsLate"]);
        assert_eq!(reasons(&with_run(2, 1)?, &validator(1, &unregistered)), ["NotRegistered", "PodFailing"]);
        assert!(reasons(&with_run(600, 1)?, &validator(1, &[])).is_empty(), "one crash after hours");
        assert!(reasons(&with_run(61, 60)?, &validator(1, &[])).is_empty(), "it has run for an hour since");
        Ok(())
    }
}
