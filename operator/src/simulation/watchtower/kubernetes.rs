//! Runs the lifecycle of one validator against a model of its kubelet, sidecar and reconcile triggers.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use sidecar_util::http::{
    CommitStatus, MechanismStatus, RevealState, SignerState, SignerStatus, StatusBody, SubmissionsStatus,
};

use super::subnet::{CUTOFF, Files, Program, Subnet, TEMPO};
use super::{POLL, Policy};
use crate::fixtures::{metagraph, status_body, validator};
use crate::lifecycle::history::History;
use crate::lifecycle::{Action, Decision, DownloadStep, Facts, decide};
use crate::model::feed::Release;
use crate::model::workload::Workload;
use crate::model::{images, labels};
use crate::probes::chains::ChainState;
use crate::probes::registries::Checks;
use crate::probes::sidecars::PollResult;
use crate::resources::mounts::DATA_VOLUME;

/// Blocks between two reconciles without a trigger.
const RESYNC: u64 = 50;
/// Blocks from the deletion of a pod until the next pod's container starts.
const POD_START: u64 = 3;

pub(super) struct Kubernetes {
    workload: Workload,
    asked: Pod,
    history: History,
    program: Program,
    /// The current pod, and the block at which it was created.
    pod: Option<(Pod, u64)>,
    download: Option<Pod>,
    /// For each release, the block at which its download finishes.
    pulled: BTreeMap<usize, u64>,
    /// The newest release as of the last registry check.
    newest: usize,
    next_reconcile: u64,
    /// The rollback copy of the state files, and the files that a rollback has set aside, each with its ID.
    sets: [Option<(String, Files)>; 2],
    pub(super) trace: Vec<(u64, String)>,
}

fn time(block: u64) -> Timestamp {
    Timestamp::from_second(i64::try_from(block * 12).unwrap()).unwrap()
}

fn digest(release: usize) -> String {
    format!("sha256:{release:064}")
}

/// Returns the release of each container. An image without a digest is release 0.
fn releases(pod: &Pod) -> impl Iterator<Item = usize> {
    let images = pod.spec.iter().flat_map(|spec| &spec.containers).filter_map(|container| container.image.as_deref());
    images.map(|image| images::digest(image).map_or(0, |digest| digest["sha256:".len()..].parse().unwrap()))
}

impl Kubernetes {
    pub(super) fn new(subnet: &Subnet) -> Self {
        let workload = validator(|value| value["spec"]["updates"] = json!({}));
        let mut asked = json!({ "metadata": { "annotations": { labels::SPEC_HASH: "spec" } }, "spec": workload.spec.template.spec });
        asked["spec"]["containers"][0]["volumeMounts"] = json!([{ "name": DATA_VOLUME, "mountPath": "/state" }]);
        asked["spec"]["initContainers"] = json!([{ "name": labels::SIDECAR }]);
        Self {
            workload,
            asked: serde_json::from_value(asked).unwrap(),
            history: History::default(),
            // The kubelet's restart backoff is at most five minutes.
            program: Program::new(25),
            pod: None,
            download: None,
            pulled: BTreeMap::new(),
            newest: subnet.newest(0),
            next_reconcile: 0,
            sets: [None, None],
            trace: Vec::new(),
        }
    }

    fn pull(&mut self, subnet: &Subnet, release: usize, block: u64) -> u64 {
        *self.pulled.entry(release).or_insert(block + subnet.releases[release].download)
    }

    /// Models what `state switch` does to the files when a pod starts.
    fn switch(&mut self, pod: &Pod) {
        let command = crate::fixtures::state_switch(pod).unwrap_or_default();
        let Some((code, id)) = command.split_once("--to=").and_then(|(_, flags)| flags.split_once(' ')) else {
            return;
        };
        let ([copy, aside], own) = (&mut self.sets, Some((id.to_owned(), self.program.files)));
        let take = |set: &mut Option<(String, Files)>| set.take_if(|(known, _)| known == id).map(|(_, files)| files);
        if code == "old" {
            if let Some(files) = take(copy) {
                (self.program.files, *aside) = (files, own);
            }
        } else if let Some(files) = take(aside).filter(|_| code == "returning") {
            (self.program.files, *copy) = (files, own);
        } else if copy.as_ref().is_none_or(|(known, _)| known != id) {
            *copy = own;
        }
    }

    fn pod(&self, block: u64) -> Option<Pod> {
        let ((mut pod, created), program) = (self.pod.clone()?, &self.program);
        let runs = block >= program.started;
        let (state, since) = match program.crash {
            _ if runs => (json!({ "running": { "startedAt": time(program.started) } }), program.started),
            Some((_, end)) => (json!({ "waiting": { "reason": "CrashLoopBackOff" } }), end),
            None => (json!({ "waiting": { "reason": "PodInitializing" } }), created),
        };
        let last = program
            .crash
            .map(|(start, end)| json!({ "exitCode": 1, "startedAt": time(start), "finishedAt": time(end) }));
        let image = format!("docker.io/example/validator@{}", digest(program.release?));
        let status = json!({
            "podIP": "10.0.0.1",
            "conditions": [{ "type": "Ready", "status": if runs { "True" } else { "False" }, "lastTransitionTime": time(since) }],
            "containerStatuses": [{ "name": "main", "imageID": image, "ready": runs, "state": state, "lastState": { "terminated": last } }],
        });
        pod.status = serde_json::from_value(status).unwrap();
        pod.metadata.uid = Some(created.to_string());
        pod.metadata.creation_timestamp = serde_json::from_value(json!(time(created))).unwrap();
        pod.spec.as_mut()?.node_name = Some("a".into());
        Some(pod)
    }

    fn download(&self, block: u64) -> Option<Pod> {
        let mut pod = self.download.clone()?;
        let statuses = releases(&pod).enumerate().map(|(index, release)| {
            let state = if block >= self.pulled[&release] { "terminated" } else { "waiting" };
            json!({ "name": format!("image-{index}"), "state": { state: {} } })
        });
        pod.status = serde_json::from_value(json!({ "containerStatuses": statuses.collect::<Value>() })).unwrap();
        Some(pod)
    }

    /// Returns the block of the last weights or weight commit, and the sidecar's status. The chain only checks a
    /// commit's version key when the commit is revealed.
    fn sidecar(&self, subnet: &Subnet, block: u64) -> (u64, StatusBody) {
        let (Program { accepted, refused, .. }, reveal) = (&self.program, subnet.habits.reveal);
        let revealed = if reveal == 0 { block + 1 } else { (block / TEMPO + 1).saturating_sub(reveal) * TEMPO };
        let applied_block = accepted.range(..revealed).next_back().map(|(block, _)| *block);
        let dropped = refused.range(applied_block.unwrap_or(0)..revealed).next_back().copied();
        let (last, lost_commit, version_refused_s) = if reveal == 0 {
            (self.program.last_weights(), None, dropped.map(|block| block * 12))
        } else {
            let (state, problem) = (RevealState::Lost, Some("the chain dropped the commit".to_owned()));
            let reason = Some("IncorrectWeightVersionKey".to_owned());
            let commit = |block| CommitStatus {
                block,
                reveal_block: 0,
                reveal_round: 0,
                state,
                problem,
                reason,
                rejected: true,
            };
            (self.program.last_weights().max(refused.last().copied()), dropped.map(commit), None)
        };
        let last = last.unwrap_or(0);
        let body = StatusBody {
            signer: Some(SignerStatus {
                state: SignerState::Held,
                held_since: None,
                epoch: None,
                has_proved_hotkey: true,
                previous_pod: None,
                reason: String::new(),
                detail: None,
            }),
            mechanisms: vec![MechanismStatus { applied_block, lost_commit, ..MechanismStatus::default() }],
            submissions: Some(SubmissionsStatus { weights_block: Some(last), version_refused_s, ..<_>::default() }),
            ..status_body()
        };
        (last, body)
    }

    fn decide(&self, subnet: &Subnet, block: u64) -> Decision {
        let (last_update, sidecar) = self.sidecar(subnet, block);
        let mut metagraph = metagraph(&[(1, 1000)]);
        (metagraph.block, metagraph.tempo, metagraph.limits.activity_cutoff) =
            (block, TEMPO.try_into().unwrap(), CUTOFF);
        metagraph.neurons[0].last_update = last_update;
        let metagraph = Arc::new(metagraph);
        let answers =
            [("main".into(), Ok(Release { tag: "1".into(), digest: digest(self.newest), skipped: None }))].into();
        let (pod, download) = (self.pod(block), self.download(block));
        let facts = Facts {
            workload: &self.workload,
            now: time(block),
            asked: Some(&self.asked),
            pod: pod.as_ref(),
            may_replace: true,
            repair: None,
            is_lost: false,
            kube_node: None,
            moved_from: None,
            download: download.as_ref(),
            chain: &ChainState { metagraph: Some(Arc::clone(&metagraph)), attempted: true, ..ChainState::default() },
            neuron: metagraph.neurons.first(),
            is_endpoint_slow: subnet.habits.has_slow_endpoint,
            sidecar: &PollResult::Status(Arc::new(sidecar)),
            registry: &Checks { answers, next_in: None, version_key: Some(subnet.version_key(block)) },
            cleared_changes: None,
            refusal: None,
        };
        decide(&facts, &self.history)
    }

    /// Runs one reconcile, and returns whether another one follows immediately.
    fn reconcile(&mut self, subnet: &Subnet, block: u64) -> bool {
        let Decision { transition, action, download, report, recheck, .. } = self.decide(subnet, block);
        if let Some(transition) = transition {
            self.history = transition.history;
            self.trace.extend(transition.event.map(|event| (block, format!("{event:?}"))));
            return true;
        }
        let deadline = report.watchdog.as_ref().and_then(|watchdog| watchdog.deadline_block);
        let delay = recheck.map_or(RESYNC, |delay| delay.as_secs().div_ceil(12).min(RESYNC));
        self.next_reconcile = (block + delay).min(deadline.unwrap_or(u64::MAX));
        self.workload.status.watchdog = report.watchdog;
        match (download, action) {
            (Some(DownloadStep::Remove), _) => self.download = None,
            (Some(DownloadStep::Start(pod)), _) => {
                for release in releases(&pod) {
                    self.pull(subnet, release, block);
                }
                self.download = Some(*pod);
            }
            (_, Action::Replace { .. } | Action::Stop(_)) => (self.pod, self.program.release) = (None, None),
            (_, Action::Create { pod, .. }) => {
                let release = releases(&pod).next().unwrap();
                let pulled = self.pull(subnet, release, block);
                assert!(pulled <= block || release == 0, "the program has stopped before its next image was there");
                self.switch(&pod);
                self.program.start(release, pulled.max(block) + POD_START);
                self.pod = Some((*pod, block));
                self.trace.push((block, format!("pod with release {release}")));
            }
            _ => return false,
        }
        true
    }
}

impl Policy for Kubernetes {
    fn step(&mut self, subnet: &Subnet, block: u64) {
        self.program.step(subnet, block);
        // The operator reads the version key once a minute.
        let is_raised = subnet.version_key(block.saturating_sub(5)) > subnet.releases[self.newest].version_key;
        let has_release = (block.is_multiple_of(POLL) || is_raised) && self.newest != subnet.newest(block);
        if has_release {
            self.newest = subnet.newest(block);
        }
        let Program { started, crash, accepted, refused, .. } = &self.program;
        let events = [Some(started), crash.as_ref().map(|(_, end)| end), accepted.keys().next_back(), refused.last()];
        let has_event = events.contains(&Some(&block)) || self.pulled.values().any(|end| *end == block);
        if has_release || has_event || block.is_multiple_of(TEMPO) || block >= self.next_reconcile {
            assert!((0..12).any(|_| !self.reconcile(subnet, block)), "the reconciles do not end: {:#?}", self.history);
        }
    }

    fn program(&self) -> &Program {
        &self.program
    }
}
