//! Tests that a pod on trial is judged by its work, and is not blamed for external causes.

use crds::v1alpha1::{Proof, WatchdogStatus};
use sidecar_util::Metagraph;
use sidecar_util::http::{
    CommitStatus, MechanismStatus, RevealState, ServingState, ServingStatus, SignerStatus, SubmissionsStatus,
};

use sidecar_util::http::SignerState;

use super::*;
use crate::fixtures::{condition, metagraph};
use crate::lifecycle::stored;
use crate::probes::chains::Problem;

pub(super) const DIGEST: &str = "sha256:1111111111111111111111111111111111111111111111111111111111111111";
pub(super) const OTHER_DIGEST: &str = "sha256:2222222222222222222222222222222222222222222222222222222222222222";

/// A workload with a ready pod, on a subnet with a tempo of 40. The run starts at block 100, and the last weights were
/// set at block 90. The activity cutoff is 0, so a trial lasts only the 60 blocks that the validator needs.
pub(super) struct Run {
    pub(super) workload: Workload,
    pub(super) observed: Observed,
    /// The data of each ConfigMap of the workload, keyed by name suffix.
    pub(super) records: Value,
    /// Whether the sidecar has a metagraph. Unless a test says otherwise, it then confirms the weights on the chain.
    sidecar_has_metagraph: bool,
}

/// What a reconcile does to the pod. If several apply, a failure takes precedence over a proof, and a proof over a
/// disruption.
#[derive(Debug, PartialEq)]
pub(super) enum Effect {
    /// The reconcile records neither a failure nor a proof, and does not disrupt the pod.
    None,
    /// The history records a new failure with this cause.
    Failed(String),
    /// The history records a new working pod, or new images or a new proof for the working pod.
    Proven(Proof),
    /// The plan's last step replaces, restarts or stops the pod.
    Disrupted(DisruptionReason),
}

impl Effect {
    /// Returns a failure with exactly this cause.
    pub(super) fn failed(cause: &str) -> Self {
        Self::Failed(cause.to_owned())
    }

    /// Returns the cause if this is a failure.
    pub(super) fn cause(&self) -> Option<&str> {
        match self {
            Self::Failed(cause) => Some(cause.as_str()),
            Self::None | Self::Proven(_) | Self::Disrupted(_) => None,
        }
    }

    /// Returns whether this is a failure whose cause contains `words`.
    pub(super) fn is_failure_with(&self, words: &str) -> bool {
        self.cause().is_some_and(|cause| cause.contains(words))
    }
}

/// Returns the cause of the first failure that is new in `after`. A failure is also new if its revision has failed once
/// more with the same cause.
fn new_failure_cause(before: &History, after: &History) -> Option<String> {
    for entry in &after.entries {
        let Some(cause) = &entry.cause else { continue };
        let is_known = before
            .entries
            .iter()
            .any(|old| old.number == entry.number && old.cause == entry.cause && old.failures >= entry.failures);
        if !is_known {
            return Some(cause.clone());
        }
    }
    None
}

/// Returns the working pod's proof if its number, images or proof differ between the two histories.
fn new_proof(before: &History, after: &History) -> Option<Proof> {
    let Some(new) = &after.working else {
        assert!(before.working.is_none(), "the history has lost its working pod");
        return None;
    };
    if let Some(old) = &before.working
        && old.number == new.number
        && old.images == new.images
        && old.proof == new.proof
    {
        return None;
    }
    Some(new.proof)
}

fn with_image(image: &str, watchdog: &Value) -> Workload {
    validator(|value| {
        value["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image);
        value["spec"]["watchdog"] = watchdog.clone();
    })
}

/// Sets the image ID that the kubelet reports for the pod's first container.
pub(super) fn with_image_id(mut pod: Pod, id: &str) -> Pod {
    pod.status.as_mut().unwrap().container_statuses.as_mut().unwrap()[0].image_id = id.into();
    pod
}

pub(super) fn ready_pod(workload: &Workload) -> Pod {
    let mut pod = aged(running(workload, &observed()), 600, true, None);
    pod.metadata.creation_timestamp = serde_json::from_value(json!(now() - Duration::from_mins(10))).unwrap();
    pod
}

pub(super) fn sidecar(state: SignerState) -> StatusBody {
    let signer = SignerStatus {
        state,
        held_since: None,
        epoch: None,
        has_proved_hotkey: true,
        previous_pod: None,
        reason: String::new(),
        detail: None,
    };
    StatusBody { signer: Some(signer), ..status_body() }
}

impl Run {
    /// Creates a run with `image` in the spec. The last working pod has the image `example/validator:1`, and has shown
    /// `proof`.
    pub(super) fn new(image: &str, proof: Proof, watchdog: &Value) -> Self {
        let mut workload = with_image(image, watchdog);
        let working = Working { pod: running(&validator(|_| {}), &observed()).into(), proof, ..Working::default() };
        let history = History { working: Some(working), ..History::default() };
        let sidecar = PollResult::Status(Arc::new(sidecar(SignerState::Held)));
        let observed = Observed { pod: Some(ready_pod(&workload)), history, sidecar, ..observed() };
        workload.status.watchdog =
            Some(WatchdogStatus { interval_blocks: Some(40), warm_up_blocks: Some(0), ..WatchdogStatus::default() });
        Self { workload, observed, records: json!({}), sidecar_has_metagraph: true }
    }

    /// Creates a run whose spec and pod have the image `example/validator:2`, so that the pod is on trial. The last
    /// working pod has set weights.
    pub(super) fn with_edited_image() -> Self {
        Self::new("example/validator:2", Proof::Weights, &json!({}))
    }

    pub(super) fn chain(&mut self) -> &mut Metagraph {
        Arc::make_mut(self.observed.chain.metagraph.as_mut().unwrap())
    }

    /// Makes the Network report that its chain endpoint cannot serve enough requests.
    pub(super) fn report_slow_endpoint(&mut self) {
        let status = Arc::make_mut(self.observed.network.as_mut().unwrap()).status.get_or_insert_default();
        status.conditions.push(condition("EndpointSufficient", "False", "BudgetShort"));
    }

    /// Reads the history from the ConfigMap data in `records`.
    pub(super) fn load_history(&mut self) {
        let stored =
            stored::read(|record| serde_json::from_value(self.records[record.suffix()].clone()).ok().map(Arc::new));
        self.observed.history = stored.history;
        self.observed.unreadable_history = stored.unreadable;
    }

    /// Returns what a reconcile observes: only the cached parts of the pod, and a sidecar that confirms weights.
    fn as_observed(&self) -> Observed {
        let mut observed = self.observed.clone();
        observed.pod = observed.pod.map(|pod| pod.facts().read());
        if let (PollResult::Status(body), Some(metagraph)) = (&mut observed.sidecar, &observed.chain.metagraph)
            && let Some(neuron) = metagraph.by_hotkey(&hotkey(1))
            && body.mechanisms.is_empty()
            && self.sidecar_has_metagraph
        {
            for values in metagraph.mechanisms_of(neuron) {
                let (mechanism, applied_block) = (values.mechanism, Some(values.last_update));
                Arc::make_mut(body).mechanisms.push(MechanismStatus {
                    mechanism,
                    applied_block,
                    ..MechanismStatus::default()
                });
            }
        }
        observed
    }

    /// Reconciles `seconds` later, repeating until the history stops changing.
    pub(super) fn settle(&mut self, seconds: u64) -> Plan {
        for _ in 0..8 {
            let plan = plan(&self.workload, &self.as_observed(), &image(IMAGE), now() + Duration::from_secs(seconds));
            let Some(Step::Record(next)) = plan.steps.iter().find(|step| matches!(step, Step::Record(_))) else {
                self.workload.status.watchdog.clone_from(&plan.lifecycle.watchdog);
                return plan;
            };
            let record = &mut self.records["last-good"];
            let before = std::mem::replace(record, json!(stored::config_map(&self.workload, &next.history).data));
            // A server-side apply keeps the key that the plugin has written.
            if let Some(restored) = before.get(crds::v1alpha1::restore::REVISIONS) {
                record[crds::v1alpha1::restore::REVISIONS] = restored.clone();
            }
            self.load_history();
            assert_eq!(self.observed.history, next.history, "the history has changed in its ConfigMaps");
        }
        panic!("the history keeps changing: {:#?}", self.observed.history.entries);
    }

    /// Moves the chain to `block`, reconciles until the history stops changing, and returns what happens to the pod.
    pub(super) fn reconcile_at_block(&mut self, block: u64) -> Effect {
        self.chain().block = block;
        let before = self.observed.history.clone();
        let last_step = self.settle(0).steps.pop();
        let after = &self.observed.history;

        if let Some(cause) = new_failure_cause(&before, after) {
            return Effect::Failed(cause);
        }
        if let Some(proof) = new_proof(&before, after) {
            return Effect::Proven(proof);
        }
        match last_step {
            Some(Step::Disrupt(disruption)) => Effect::Disrupted(disruption.reason),
            _ => Effect::None,
        }
    }

    /// Records the validator's weights on the chain at `block`, and reconciles at that block.
    pub(super) fn set_weights_at_block(&mut self, block: u64) -> Effect {
        self.chain().neurons[0].last_update = block;
        self.reconcile_at_block(block)
    }

    /// Makes the sidecar report the results of weight commits.
    pub(super) fn report_commits(&mut self, applied: u64, lost_commit: Option<CommitStatus>) {
        let mechanism = MechanismStatus { applied_block: Some(applied), lost_commit, ..MechanismStatus::default() };
        let body = StatusBody { mechanisms: vec![mechanism], ..sidecar(SignerState::Held) };
        self.observed.sidecar = PollResult::Status(Arc::new(body));
    }

    /// Returns the pod that would be created once the current one is gone.
    pub(super) fn next_pod(&self) -> Option<Pod> {
        let all = steps(&self.workload, &Observed { pod: None, ..self.observed.clone() });
        all.into_iter().find_map(|step| if let Step::CreatePod(pod) = step { Some(*pod) } else { None })
    }

    pub(super) fn next_image(&self) -> Option<String> {
        self.next_pod()?.spec?.containers.remove(0).image
    }
}

/// The cause of the failure if a pod on trial reaches its deadline without weights.
pub(super) const NO_WEIGHTS: &str = "it did not set weights in time (if it needs longer, raise watchdog.trialEpochs)";

#[test]
fn a_pod_that_runs_without_weights_is_rolled_back_and_never_recorded() {
    let mut run = Run::with_edited_image();
    assert_eq!(run.reconcile_at_block(100), Effect::None);
    assert_eq!(run.reconcile_at_block(159), Effect::None);
    assert_eq!(run.reconcile_at_block(160), Effect::failed(NO_WEIGHTS));
    assert_eq!(run.reconcile_at_block(161), Effect::Disrupted(DisruptionReason::Rollback));
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
}

#[test]
fn an_operator_that_has_yet_to_read_the_chain_does_not_take_readiness_for_proof() {
    let mut run = Run::with_edited_image();
    run.reconcile_at_block(100);
    let chain = std::mem::take(&mut run.observed.chain);
    assert_eq!(run.phase(), Phase::OnTrial);
    assert_eq!(run.settle(0).lifecycle.canary_state.required, Proof::Weights);
    run.observed.chain = chain;
    assert_eq!(run.reconcile_at_block(160), Effect::failed(NO_WEIGHTS));
}

#[test]
fn a_commit_proves_nothing_while_the_sidecar_has_no_metagraph() {
    let mut run = Run::with_edited_image();
    run.sidecar_has_metagraph = false;
    run.reconcile_at_block(100);
    // A commit changes the metagraph just as applied weights do. Neither fails the trial.
    for block in [142, 182, 222] {
        assert_eq!(run.set_weights_at_block(block), Effect::None);
    }
    assert_eq!(run.phase(), Phase::OnTrial);
    run.report_commits(222, None);
    assert_eq!(run.reconcile_at_block(223), Effect::Proven(Proof::Weights));
}

#[test]
fn weights_of_the_pod_itself_prove_it() {
    let mut run = Run::with_edited_image();
    run.reconcile_at_block(100);
    assert_eq!(run.set_weights_at_block(102), Effect::None, "the previous pod may have sent them");
    assert_eq!(run.set_weights_at_block(142), Effect::Proven(Proof::Weights));
    assert_eq!(run.reconcile_at_block(1000), Effect::None, "no restart unless the spec asks for it");
}

#[test]
fn committed_weights_delay_the_deadline_and_prove_the_pod_when_they_are_applied() {
    let mut run = Run::with_edited_image();
    run.reconcile_at_block(100);
    run.report_commits(90, None);
    assert_eq!(run.set_weights_at_block(140), Effect::None, "the sidecar has not found the commit yet");
    assert_eq!(run.reconcile_at_block(199), Effect::None, "the sidecar has not found the commit yet");
    run.observed.sidecar = PollResult::Unreachable;
    assert_eq!(run.reconcile_at_block(199), Effect::None);
    run.report_commits(140, None);
    assert_eq!(run.reconcile_at_block(199), Effect::Proven(Proof::Weights));
}

#[test]
fn a_pod_whose_commit_the_chain_rejects_is_rolled_back() {
    let result = |mut run: Run, block: u64, rejected: bool| {
        run.reconcile_at_block(100);
        // The endpoint fails for a moment between commit and reveal.
        run.observed.chain.problem = Some(Problem { reason: "RateLimited", message: String::new() });
        run.reconcile_at_block(150);
        run.observed.chain.problem = None;
        run.reconcile_at_block(151);
        let problem = Some("dropped".into());
        let lost = CommitStatus {
            block,
            reveal_block: 160,
            reveal_round: 1,
            state: RevealState::Lost,
            problem,
            reason: None,
            rejected,
        };
        run.report_commits(90, Some(lost));
        run.set_weights_at_block(166)
    };
    assert_eq!(result(Run::with_edited_image(), 140, true), Effect::failed("dropped"));
    assert_eq!(result(Run::with_edited_image(), 140, false), Effect::None, "the beacon was late");
    assert_eq!(result(Run::with_edited_image(), 102, true), Effect::None, "the previous pod may have sent it");
    assert_eq!(
        result(Run::new("example/validator:1", Proof::Weights, &json!({})), 140, true),
        Effect::None,
        "it is not on trial"
    );
    let mut slow = Run::with_edited_image();
    slow.report_slow_endpoint();
    assert_eq!(result(slow, 140, true), Effect::failed("dropped"), "a slow endpoint does not change a commit");
}

#[test]
fn the_deadline_follows_the_habit_of_the_program_the_rate_limit_and_the_spec() {
    let deadline = |mut run: Run, change: fn(&mut Run)| {
        change(&mut run);
        run.reconcile_at_block(100);
        run.workload.status.watchdog.unwrap().deadline_block.map(|block| block - 100)
    };
    assert_eq!(deadline(Run::with_edited_image(), |run| run.chain().limits.weights_rate_limit = 100), Some(150));
    let unknown = |run: &mut Run| {
        run.workload.status.watchdog = None;
        run.chain().limits.activity_cutoff = 5000;
    };
    assert_eq!(deadline(Run::with_edited_image(), unknown), Some(4910));
    let with = |watchdog: Value| Run::new("example/validator:2", Proof::Weights, &watchdog);
    assert_eq!(deadline(with(json!({ "trialEpochs": 3, "restartAfterEpochs": 1 })), |_| {}), Some(140));
    assert_eq!(with(json!({ "trialEpochs": 0 })).reconcile_at_block(100), Effect::Proven(Proof::Ready));

    let mut slow = Run::new("example/validator:1", Proof::Weights, &json!({}));
    slow.reconcile_at_block(100);
    let intervals = [110, 310, 312].map(|block| {
        slow.set_weights_at_block(block);
        slow.workload.status.watchdog.as_ref().unwrap().interval_blocks.unwrap()
    });
    assert_eq!(intervals, [40, 200, 150], "only gaps within one pod count, and a short one changes little");
}

#[test]
fn readiness_is_enough_for_a_validator_that_never_set_weights_or_cannot() {
    assert_eq!(
        Run::new("example/validator:2", Proof::Ready, &json!({})).reconcile_at_block(100),
        Effect::Proven(Proof::Ready)
    );
    let (mut without_permit, mut unregistered) = (Run::with_edited_image(), Run::with_edited_image());
    without_permit.chain().neurons[0].validator_permit = false;
    *unregistered.chain() = metagraph(&[]);
    assert_eq!(without_permit.reconcile_at_block(100), Effect::Proven(Proof::Ready));
    assert_eq!(unregistered.reconcile_at_block(100), Effect::Proven(Proof::Ready));
}

#[test]
fn a_cause_outside_the_pod_starts_the_count_again() {
    let causes: [fn(&mut Observed); 3] = [
        |observed| observed.chain.problem = Some(Problem { reason: "EndpointDown", message: String::new() }),
        |observed| observed.sidecar = PollResult::Status(Arc::new(sidecar(SignerState::ForeignSigner))),
        |observed| {
            let mut body = sidecar(SignerState::Held);
            body.chain.synced = false;
            observed.sidecar = PollResult::Status(Arc::new(body));
        },
    ];
    for cause in causes {
        let stalled = Run::new("example/validator:1", Proof::Weights, &json!({ "restartAfterEpochs": 1 }));
        for (mut run, end) in [
            (Box::new(Run::with_edited_image()), Effect::failed(NO_WEIGHTS)),
            (Box::new(stalled), Effect::Disrupted(DisruptionReason::Stalled)),
        ] {
            run.reconcile_at_block(100);
            let well = run.observed.clone();
            cause(&mut run.observed);
            assert_eq!(run.reconcile_at_block(500), Effect::None);
            assert!(run.workload.status.watchdog.as_ref().unwrap().hindrance.is_some());
            run.observed = well;
            assert_eq!(run.reconcile_at_block(501), Effect::None);
            assert_eq!(run.reconcile_at_block(560), Effect::None);
            assert_eq!(run.reconcile_at_block(561), end);
        }
    }
}

#[test]
fn an_endpoint_that_fails_for_moments_delays_a_rollback_only_once() {
    let mut run = Run::with_edited_image();
    let mut results = (100..=200).map(|block| {
        let problem = Problem { reason: "RateLimited", message: String::new() };
        run.observed.chain.problem = (block % 20 == 19).then_some(problem);
        (block, run.reconcile_at_block(block))
    });
    assert_eq!(results.find(|(_, effect)| *effect != Effect::None), Some((180, Effect::failed(NO_WEIGHTS))));
}

#[test]
fn a_program_that_crashed_without_the_chain_gets_another_start() {
    let result = |chain_back_for: u64| {
        let mut run = Run::with_edited_image();
        run.observed.pod = Some(aged(ready_pod(&run.workload), 590, false, Some("CrashLoopBackOff")));
        let mut synced = condition("ChainSynced", "True", "AsExpected");
        synced.last_transition_time.0 = now() - Duration::from_secs(chain_back_for);
        run.workload.status.conditions.push(synced);
        run.reconcile_at_block(100).is_failure_with("CrashLoopBackOff")
    };
    assert_eq!([1, 359, 360, 601].map(result), [false, false, true, true]);
}

#[test]
fn a_sidecar_that_does_not_start_with_its_new_image_is_given_up_early() {
    let result = |seconds: i64| {
        let mut run = Run::with_edited_image();
        let mut pod = aged(ready_pod(&run.workload), seconds, false, None);
        pod.annotations_mut().insert(labels::SIDECAR_CHANGED.into(), (now() - Duration::from_mins(5)).to_string());
        let stopped = json!([{
            "name": "sidecar", "ready": false, "restartCount": 0, "image": "", "imageID": "", "state": { "terminated": { "exitCode": 0 } },
        }]);
        pod.status.as_mut().unwrap().init_container_statuses = serde_json::from_value(stopped).unwrap();
        run.observed.pod = Some(pod);
        run.reconcile_at_block(100).is_failure_with(IMAGE)
    };
    assert_eq!([119, 120].map(result), [false, true]);
}

#[test]
fn weights_right_after_the_start_count_if_the_program_has_requested_them() {
    for (seconds_after_start, result) in [(-1, Effect::None), (9, Effect::Proven(Proof::Weights))] {
        let mut run = Run::with_edited_image();
        let container =
            &mut run.observed.pod.as_mut().unwrap().status.as_mut().unwrap().container_statuses.as_mut().unwrap()[0];
        container.state = serde_json::from_value(json!({ "running": { "startedAt": now() } })).unwrap();
        run.reconcile_at_block(100);
        let requested = (now().as_second() + seconds_after_start).unsigned_abs();
        let sent =
            SubmissionsStatus { weights_block: Some(102), weights_requested_s: Some(requested), ..<_>::default() };
        run.observed.sidecar =
            PollResult::Status(Arc::new(StatusBody { submissions: Some(sent), ..sidecar(SignerState::Held) }));
        assert_eq!(run.set_weights_at_block(102), result);
    }
}

#[test]
fn a_miner_that_answered_must_answer_again() {
    let run = |state: Option<ServingState>| {
        let mut run = Run::new("example/validator:2", Proof::Axon, &json!({}));
        run.workload = miner();
        let serving =
            state.map(|state| ServingStatus { state, detail: String::new(), since_s: 0, port: 8091, requests: None });
        run.observed.sidecar = PollResult::Status(Arc::new(StatusBody { serving, ..status_body() }));
        run.observed.pod = Some(ready_pod(&run.workload));
        [100, 174, 175].map(|block| run.reconcile_at_block(block))
    };
    assert_eq!(run(Some(ServingState::Listening)), [Effect::Proven(Proof::Axon), Effect::None, Effect::None]);
    assert_eq!(
        run(None),
        [Effect::Proven(Proof::Axon), Effect::None, Effect::None],
        "the sidecar has no verdict on this port"
    );
    assert_eq!(
        run(Some(ServingState::Starting)),
        [Effect::None, Effect::None, Effect::failed("its axon did not answer in time")]
    );
}

#[test]
fn a_miner_with_clearly_more_server_errors_fails_its_trial() {
    use crds::v1alpha1::requests::Share;

    let run = |old_errors: u32, (latest_errors, latest_responses): (u32, u32)| {
        let mut run = Run::new("example/validator:2", Proof::Axon, &json!({}));
        run.workload = miner();
        let server_errors = Some(Share { part: old_errors, total: 50 });
        run.workload.status.requests = Some(crds::v1alpha1::RequestsStatus { server_errors, ..<_>::default() });
        let last_failure_s = Some(now().as_second().unsigned_abs());
        let requests =
            sidecar_util::http::RequestsStatus { latest_errors, latest_responses, last_failure_s, ..<_>::default() };
        let state = ServingState::Answering;
        let serving =
            Some(ServingStatus { state, detail: String::new(), since_s: 0, port: 8091, requests: Some(requests) });
        run.observed.sidecar = PollResult::Status(Arc::new(StatusBody { serving, ..status_body() }));
        run.observed.pod = Some(ready_pod(&run.workload));
        [100, 175].map(|block| run.reconcile_at_block(block))
    };
    assert_eq!(
        run(0, (8, 12)),
        [Effect::None, Effect::failed("it fails significantly more requests from validators than the old pod did")]
    );
    for (old, new) in [(0, (2, 3)), (0, (5, 50)), (30, (8, 12))] {
        assert_eq!(run(old, new), [Effect::Proven(Proof::Axon), Effect::None], "{old} {new:?}");
    }
}

#[test]
fn the_recorded_digest_returns_if_the_tag_moves_to_a_broken_image() {
    let mut run = Run::new("example/validator:1", Proof::Ready, &json!({}));
    let good = format!("docker.io/example/validator@{DIGEST}");
    run.observed.pod = Some(with_image_id(ready_pod(&run.workload), &good));
    assert_eq!(run.reconcile_at_block(100), Effect::Proven(Proof::Ready), "a record without a digest gets it");
    assert_eq!(run.reconcile_at_block(101), Effect::None);

    let crashing = aged(ready_pod(&run.workload), 60, false, Some("CrashLoopBackOff"));
    run.observed.pod = Some(with_image_id(crashing, &format!("docker.io/example/validator@{OTHER_DIGEST}")));
    assert!(run.reconcile_at_block(102).is_failure_with("CrashLoopBackOff"));
    assert_eq!(run.reconcile_at_block(103), Effect::Disrupted(DisruptionReason::Rollback));
    assert_eq!(run.next_image().unwrap(), format!("example/validator:1@{DIGEST}"));
    assert_eq!(run.observed.history.shared_failure(), None, "other nodes are not held back");
    run.observed.pod = Some(with_image_id(aged(run.next_pod().unwrap(), 600, true, None), &good));
    assert_eq!(run.reconcile_at_block(104), Effect::None);
}

#[test]
fn an_image_that_was_copied_to_the_kube_node_is_not_pinned() {
    for id in [DIGEST.to_owned(), format!("docker.io/library/import-2026-01-01@{DIGEST}")] {
        assert!(crate::model::images::of(&with_image_id(ready_pod(&validator(|_| {})), &id)).is_empty(), "{id}");
    }
}

#[test]
fn the_last_working_pod_returns_after_an_invalid_edit() {
    let mut run = Run::with_edited_image();
    run.workload.status.hotkey = Some(hotkey(1).to_string());
    run.workload.spec.hotkey = Some("no address".into());
    run.observed.hotkey = Some(Err(bad_hotkey_file(FileCause::Missing)));
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
    run.workload.spec.suspend = true;
    assert_eq!(run.next_image(), None);

    // The pod on trial is still judged if the spec becomes invalid during the trial.
    let mut run = Run::with_edited_image();
    run.workload = validator(|value| value["spec"]["template"]["spec"]["containers"][0]["name"] = json!("sidecar"));
    assert_eq!(invalid(&run.workload, &run.observed).0, reason::INVALID_FIELD);
    assert_eq!(run.reconcile_at_block(100), Effect::None);
    assert_eq!(run.reconcile_at_block(160), Effect::failed(NO_WEIGHTS));
    assert_eq!(run.reconcile_at_block(161), Effect::Disrupted(DisruptionReason::Rollback));
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
}

#[test]
fn an_evicted_pod_gets_no_sidecar_that_is_not_proven() {
    let run = Run::new("example/validator:1", Proof::Weights, &json!({}));
    let sidecar_with = |cleared: &str| {
        let observed =
            Observed { pod: None, cleared_changes: Some([cleared.to_owned()].into()), ..run.observed.clone() };
        let Some(Step::CreatePod(pod)) = plan(&run.workload, &observed, &image("sidecar:2"), now()).steps.pop() else {
            panic!()
        };
        sidecar_of(&pod).image.clone().unwrap()
    };
    assert_eq!([sidecar_with("other"), sidecar_with("sidecar:2")], [IMAGE, "sidecar:2"]);
}

#[test]
fn a_side_container_fails_a_release_only_if_it_has_changed() {
    // Returns the effects other than `Effect::None` of the start, and of the first weights.
    let effects = |proof: Proof, shipper: &str| {
        let with = |image: &str, shipper: &str| {
            validator(|value| {
                value["spec"]["template"]["spec"]["containers"] =
                    json!([{ "name": "main", "image": image }, { "name": "logs", "image": shipper }]);
            })
        };
        let mut run = Run::new("example/validator:2", proof, &json!({}));
        run.workload.spec = with("example/validator:2", shipper).spec;
        run.observed.history.working.as_mut().unwrap().pod = ready_pod(&with("example/validator:1", "logs:1")).into();
        let mut pod = json!(aged(ready_pod(&run.workload), 600, false, None));
        pod["status"]["containerStatuses"] = json!([
            { "name": "main", "ready": true, "state": { "running": { "startedAt": now() - Duration::from_mins(9) } } },
            { "name": "logs", "restartCount": 9, "state": { "waiting": { "reason": "CrashLoopBackOff" } } },
        ]);
        run.observed.pod = serde_json::from_value(pod).unwrap();
        let status = crate::workload::status::workload_status(&run.workload, &run.observed, &<_>::default(), now());
        let side = status.problems.iter().find(|problem| problem.reason == reason::SIDE_CONTAINER_FAILING);
        assert_eq!(side.unwrap().health, crds::v1alpha1::problems::Health::Warning);
        let all = [run.reconcile_at_block(100), run.set_weights_at_block(140)];
        all.into_iter().filter(|effect| *effect != Effect::None).collect::<Vec<_>>()
    };
    assert_eq!(effects(Proof::Weights, "logs:1"), [Effect::Proven(Proof::Weights)]);
    assert_eq!(effects(Proof::Ready, "logs:1")[0], Effect::Proven(Proof::Ready));
    assert!(effects(Proof::Weights, "logs:2")[0].cause().unwrap().starts_with("container `logs`"));
}

#[test]
fn only_weights_that_the_own_sidecar_has_sent_are_measured() {
    let mut run = Run::new("example/validator:1", Proof::Weights, &json!({}));
    run.chain().limits.activity_cutoff = 5000;
    // Each pair is the block of the last weights on the chain, and the last one that the sidecar reports. The operator
    // sees new weights on the chain first.
    for (block, sent) in [(100, 0), (110, 0), (111, 0), (200, 0), (200, 200), (205, 200), (260, 260)] {
        run.report_submissions(SubmissionsStatus { weights_block: Some(sent), ..<_>::default() });
        run.set_weights_at_block(block);
    }
    let status = run.workload.status.watchdog.unwrap();
    assert_eq!((status.warm_up_blocks, status.interval_blocks), (Some(100), Some(60)));
}

#[test]
fn release_that_exits_after_each_round_is_not_rolled_back_during_the_backoff() {
    for (exit_code, seconds, is_failing) in [(0, 70, false), (0, 5, true), (1, 70, true)] {
        let mut run = Run::with_edited_image();
        run.reconcile_at_block(100);
        let mut pod = aged(run.observed.pod.take().unwrap(), 120, false, Some("CrashLoopBackOff"));
        let ended = now() - Duration::from_mins(2);
        let end =
            json!({ "exitCode": exit_code, "startedAt": ended - Duration::from_secs(seconds), "finishedAt": ended });
        let container = &mut pod.status.as_mut().unwrap().container_statuses.as_mut().unwrap()[0];
        container.last_state = serde_json::from_value(json!({ "terminated": end })).unwrap();
        run.observed.pod = Some(pod);
        assert_eq!(run.reconcile_at_block(110) != Effect::None, is_failing, "exit code {exit_code} after {seconds} s");
    }
}
