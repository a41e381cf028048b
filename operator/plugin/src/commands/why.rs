//! `why`: shows the main reason why a workload is not earning, the evidence, and the command that fixes it.

mod evidence;
mod fix;
mod trust;

use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;
use console::{Color, style};
use crds::v1alpha1::conditions::{IMAGE_CURRENT, SERVING, UP_TO_DATE, reason};
use crds::v1alpha1::problems::is_only_undone;
use crds::v1alpha1::{CrashStatus, Phase};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use sidecar_util::http::{SubmissionBody, SubmissionState};

use self::evidence::Evidence;
use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;
use crate::cluster::{operator, parallel};
use crate::output::{self, Format};
use crate::view::crashes;
use crate::view::plot::{Difference, Plot};
use crate::view::problems::{self, Health, Problem};
use crate::view::requests::Requests;
use crate::view::summary::Summary;

/// The number of recent submissions shown.
const SUBMISSIONS: usize = 5;
/// The number of miners shown in the comparison of weights with the consensus.
const DIFFERENCES: usize = 5;
/// How long a crash is worth mentioning. `history` lists older ones.
const CRASH_SHOWN: SignedDuration = SignedDuration::from_hours(7 * 24);
/// The total time allowed for requests to the pod. Its Kubernetes node may be frozen, and the status alone is enough
/// for an answer.
const EVIDENCE_MAX: Duration = Duration::from_secs(7);

/// Explain why a validator or miner is not earning, and how to fix it.
///
/// Exits with code 2 if the validator or miner is failing.
///
/// To show all details, the command needs permission to get pods, pods/log and pods/proxy, list pods and events, and
/// exec in pods.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Diagnose a validator
  kubectl mycelium why my-validator

  # Diagnose a miner, and print the result as JSON
  kubectl mycelium why miner/my-miner -o json")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// Machine-readable output format.
    #[arg(short, long)]
    output: Option<Format>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    /// A warning if no operator is running, in which case the other fields are out of date.
    operator_outage: Option<String>,
    #[serde(flatten)]
    summary: Summary,
    /// Command that fixes the first problem, or shows more about it.
    fix: Option<String>,
    other_problems: Vec<Problem>,
    /// When the operator will replace the pod unless it works, and the rule that sets this deadline.
    deadline: Option<String>,
    /// The most recent submissions, oldest first.
    submissions: Vec<SubmissionBody>,
    /// End of the program's log, if the cause is in the program.
    log: Vec<String>,
    /// The last crash within a week, and the lines before it.
    last_crash: Option<CrashStatus>,
    last_crash_log: Vec<String>,
    /// The outcomes of the requests that a miner received.
    requests: Option<Requests>,
    /// Possible causes of a low vtrust. `differences` lists the weights that differ most from the consensus.
    possible_causes: Vec<String>,
    differences: Vec<Difference>,
    /// Features that most users want, but that the spec does not enable.
    not_enabled: Vec<String>,
    /// What could not be read, and why.
    missing: Vec<String>,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let (workload, operator_outage) =
        parallel::join(|| Workload::find(kubectl, &args.name), || operator::outage(&kubectl.in_background()));
    let workload = workload?;
    let kubectl = kubectl.in_namespace(workload.namespace());
    let limited = kubectl.until(Instant::now() + EVIDENCE_MAX);
    let mut evidence = Evidence::collect(&limited, &workload);
    let now = Timestamp::now();
    let mut problems = evidence.explain(&workload, problems::of(&workload, now), now);
    let health = problems::health(&problems);
    let (mut possible_causes, mut differences) = (Vec::new(), Vec::new());
    if problems.iter().any(|problem| problem.reason == problems::VTRUST_LOW) {
        possible_causes = trust::causes(&workload, now);
        differences = Plot::differences(&evidence.keep("weights", Plot::read(&limited, &workload)).unwrap_or_default());
        differences.truncate(DIFFERENCES);
    }
    let problem = (!problems.is_empty()).then(|| problems.remove(0));
    let last_crash = workload.status.crashes.last().filter(|crash| now.duration_since(crash.time.0) < CRASH_SHOWN);
    let log = problem.as_ref().map_or_default(|problem| evidence.log(&limited, &workload, problem, now));
    let mut last_crash_log = last_crash.map_or_default(|crash| evidence.log_before(&limited, &workload, crash));
    if log.last().is_some() && log.last() == last_crash_log.last() {
        last_crash_log.clear();
    }
    let answer = Answer {
        operator_outage,
        fix: problem.as_ref().map(|problem| fix::command(&kubectl, &workload, &evidence, problem)),
        log,
        last_crash: last_crash.cloned(),
        last_crash_log,
        summary: Summary { health, problem, ..Summary::of(&workload, now) },
        other_problems: problems,
        deadline: deadline(&workload, now),
        submissions: evidence.submissions.split_off(evidence.submissions.len().saturating_sub(SUBMISSIONS)),
        requests: Requests::of(&workload, now),
        possible_causes,
        differences,
        not_enabled: not_enabled(&workload),
        missing: evidence.missing,
    };
    match args.output {
        Some(format) => format.print(&answer)?,
        None => output::print(&text(&workload, &answer, now)?)?,
    }
    Ok(ExitCode::from(if health == Health::Failing { 2 } else { 0 }))
}

fn text(workload: &Workload, answer: &Answer, now: Timestamp) -> Result<String> {
    let sentence = output::line(&format!("{} {}", workload.reference(), verdict(&answer.summary)));
    let colour = match answer.summary.health {
        Health::Failing => Color::Red,
        Health::Warning | Health::Suspended => Color::Yellow,
        Health::Ok => Color::Green,
    };
    let has_worked = |one: &&SubmissionBody| one.state == SubmissionState::Finalized && one.reveal_problem.is_none();
    let mut since_success = answer.submissions.iter().rev().take_while(|one| !has_worked(one));
    let newest_error = since_success.find_map(|one| one.detail.clone().or(one.reveal_problem.clone()));
    let others = answer.other_problems.iter().map(|problem| format!("{}: {}", problem.reason, problem.message));
    let mut shown = vec![reason::UPDATE_PENDING, reason::UPDATING, reason::PINNED];
    if is_only_undone(&workload.status) {
        shown.extend([reason::UPDATE_FAILED, reason::ROLLED_BACK]);
    }
    let changes = [IMAGE_CURRENT, UP_TO_DATE].into_iter().filter_map(|type_| workload.condition(type_));
    let changes = changes.filter(|change| shown.contains(&&*change.reason));
    let is_rolled_back = answer.summary.problem.as_ref().is_some_and(evidence::is_about_removed_pod);
    let has_mechanisms = workload.status.neuron.as_ref().is_some_and(|neuron| !neuron.mechanisms.is_empty());
    let sections = [
        ("Run", answer.fix.iter().cloned().collect()),
        ("Possible causes of the low vtrust", answer.possible_causes.clone()),
        ("Largest differences from the consensus", trust::table(&answer.differences, has_mechanisms)),
        (
            if workload.is_validator() {
                "Dividends, before they are shared with delegators and parents"
            } else {
                "Earnings"
            },
            figures(workload, &answer.summary),
        ),
        ("Requests", answer.requests.as_ref().map_or_default(Requests::lines)),
        ("Last submissions", submissions(&answer.submissions, now)),
        ("Last chain error", newest_error.into_iter().collect()),
        (if is_rolled_back { "End of the failed pod's log" } else { "End of the log" }, answer.log.clone()),
        ("Crashes and restarts", interruptions(answer, now)),
        ("Update", changes.map(|change| change.message.clone()).collect()),
        ("Files", workload.status.pod.iter().filter_map(|pod| pod.files.clone()).collect()),
        ("Deadline", answer.deadline.iter().cloned().collect()),
        ("Other problems", others.collect()),
        ("Not enabled", answer.not_enabled.clone()),
        ("Not available", answer.missing.clone()),
    ];
    let mut text = format!("{}\n", style(sentence).fg(colour));
    if let Some(outage) = &answer.operator_outage {
        text = format!("{}\n\nLast known state: {text}", style(outage).yellow());
    }
    for (title, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
        writeln!(text, "\n{title}:")?;
        for line in lines {
            writeln!(text, "  {}", output::line(line))?;
        }
    }
    Ok(text)
}

fn interruptions(answer: &Answer, now: Timestamp) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(restarts) = answer.summary.restarts.filter(|restarts| *restarts > 0) {
        lines.push(format!("restarts since yesterday: {restarts}"));
    }
    if let Some(crash) = &answer.last_crash {
        lines.push(format!("last crash: {}", crashes::describe(crash, now)));
        lines.extend(answer.last_crash_log.iter().map(|line| format!("  {line}")));
    }
    lines
}

fn verdict(summary: &Summary) -> String {
    let Some(problem) = &summary.problem else {
        return match (summary.weights_age_seconds, summary.vtrust, summary.alpha_per_day) {
            _ if summary.phase == Some(Phase::OnTrial) => {
                "is on trial: the new pod has not yet shown that it works".into()
            }
            (Some(age), Some(vtrust), _) => {
                format!("works: it set weights {} ago, and its vtrust is {vtrust:.4}", output::duration(age))
            }
            (_, _, Some(alpha)) => format!("works: it earns {alpha:.2} alpha a day"),
            _ => "works".into(),
        };
    };
    problem.sentence(summary.health)
}

/// Returns hints about features that the spec does not enable. The API server silently drops `state:` and `updates:` if
/// their `{}` is missing.
fn not_enabled(workload: &Workload) -> Vec<String> {
    let mut notes = Vec::new();
    let mut volumes = workload.spec["template"]["spec"]["volumes"].as_array().into_iter().flatten();
    let has_own_volume =
        volumes.any(|volume| volume["persistentVolumeClaim"].is_object() || volume["hostPath"].is_object());
    if workload.is_validator() && !workload.has_state() && !has_own_volume {
        notes.push("Score files are lost when the pod is replaced. To keep them, add `state: {}` to the spec, with the braces.".into());
    }
    if workload.spec["updates"].is_null() {
        notes.push(
            "New releases are not installed. For auto-updates, add `updates: {}` to the spec, with the braces.".into(),
        );
    }
    notes
}

fn deadline(workload: &Workload, now: Timestamp) -> Option<String> {
    let watchdog = workload.status.watchdog.as_ref()?;
    let describe = |time| format!("{}, in {}", output::time(time), output::duration(output::seconds_since(now, time)));
    let when = if let Some(time) = &watchdog.deadline_time {
        describe(time.0)
    } else {
        let block = watchdog.deadline_block?;
        match workload.status.time_of_block(block, now) {
            Some(time) => format!("about {} (block {block})", describe(time)),
            None => format!("block {block}"),
        }
    };
    Some(format!("{when}: {}", watchdog.deadline_rule?.explanation()))
}

/// Returns the key figures of a workload, such as its earnings and rank.
fn figures(workload: &Workload, summary: &Summary) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(alpha) = summary.alpha_per_day {
        let tao = summary.tao_per_day.map_or_default(|tao| format!(", or {tao:.4} TAO"));
        lines.push(format!("per day, at the rate of the last epoch: {alpha:.2} alpha{tao}"));
    }
    if let Some(alpha) = summary.alpha_per_day_yesterday {
        let change = summary.change.map_or_default(|change| format!(" ({} since)", output::change(change)));
        lines.push(format!("yesterday: {alpha:.2} alpha{change}"));
    }
    if !summary.is_miner() {
        let others = workload.status.epochs().0.last().and_then(|epoch| epoch.others_vtrust);
        lines.extend(others.map(|vtrust| format!("median vtrust of the other validators: {vtrust:.4}")));
        return lines;
    }
    match (summary.rank, summary.paid_miners) {
        (Some(rank), Some(paid)) => lines.push(format!("rank: {rank} of {paid} paid miners")),
        (None, Some(paid)) => lines.push(format!("rank: not among the {paid} paid miners")),
        (_, None) => {}
    }
    if let Some(burn) = workload.status.epochs().0.last().and_then(|epoch| epoch.burn).filter(|burn| *burn > 0.0) {
        lines.push(format!("burned by the subnet: {:.0}% of the miners' emission", burn * 100.0));
    }
    lines.extend(summary.immunity_seconds.map(|seconds| format!("immunity left: {}", output::duration(seconds))));
    lines.extend(
        summary.replaced_after_registrations.map(|count| format!("registrations before it is deregistered: {count}")),
    );
    lines.extend(
        summary.answer_age_seconds.map(|age| format!("last answer to a validator: {} ago", output::duration(age))),
    );
    lines.extend(workload.condition(SERVING).map(|serving| format!("axon: {}", serving.message)));
    lines
}

fn submissions(submissions: &[SubmissionBody], now: Timestamp) -> Vec<String> {
    if submissions.is_empty() {
        return Vec::new();
    }
    let row = |one: &SubmissionBody| {
        let age = one.requested_at.parse::<Timestamp>().ok().map(|time| now.duration_since(time).as_secs().max(0));
        [
            age.map(|age| output::duration(age.unsigned_abs())),
            Some(one.call.clone()),
            Some(format!("{:?}", one.state).to_lowercase()),
            one.block.map(|block| block.to_string()),
            one.reveal_state.map(|state| format!("{state:?}").to_lowercase()),
            one.reason.clone(),
        ]
        .map(|cell| cell.unwrap_or_else(|| "-".into()))
    };
    let header = ["AGE", "CALL", "STATE", "BLOCK", "REVEAL", "ERROR"].map(String::from);
    output::table(&std::iter::once(header).chain(submissions.iter().map(row)).map(Vec::from).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn deadline_block_is_also_given_as_a_time() {
        let mut workload = problems::tests::validator(100, &[]);
        let block = workload.status.neuron.as_ref().unwrap().last_weights_block + 400;
        let watchdog = json!({ "deadlineBlock": block, "deadlineRule": "WeightsExpire" });
        workload.status.watchdog = serde_json::from_value(watchdog).unwrap();
        let (now, hour) = (problems::tests::NOW, SignedDuration::from_hours(1));
        let text = deadline(&workload, now).unwrap();
        assert!(text.starts_with(&format!("about {}, in ", output::time(now + hour))), "{text}");
    }

    #[test]
    fn missing_state_and_updates_are_named() {
        let own_volume = json!({ "template": { "spec": { "volumes": [{ "persistentVolumeClaim": {} }] } } });
        for (spec, expected) in [
            (json!({}), [true, true]),
            (json!({ "state": {}, "updates": {} }), [false, false]),
            (own_volume, [false, true]),
        ] {
            let notes = not_enabled(&Workload { spec, ..problems::tests::validator(1, &[]) }).concat();
            assert_eq!(["`state: {}`", "`updates: {}`"].map(|fix| notes.contains(fix)), expected);
        }
    }
}
