//! Tests that a sidecar or pod that is too old is reported, keeps running, and is never created again.

use crds::v1alpha1::Proof;

use super::trial::{Effect, Run, ready_pod, sidecar};
use super::*;
use crate::workload::apply::Outcome;
use crate::workload::status::workload_status;

const OLD: &str = "example/sidecar:old";

fn pinned(tag: u8) -> Workload {
    validator(|value| {
        value["spec"]["sidecar"]["image"] = json!(OLD);
        value["spec"]["state"] = json!({ "path": "/scores" });
        value["spec"]["template"]["spec"]["containers"][0]["image"] = json!(format!("example/validator:{tag}"));
    })
}

/// Returns the images of the sidecar and the other init containers.
fn sidecar_images(pod: &Pod) -> Vec<&str> {
    pod.spec
        .iter()
        .flat_map(|spec| spec.init_containers.iter().flatten())
        .filter_map(|one| one.image.as_deref())
        .collect()
}

impl Run {
    /// Lets the sidecar report `version`, updates the status, and returns the reason of the `Supported` condition.
    fn report_version(&mut self, version: &str) -> Option<String> {
        let body = StatusBody { version: version.into(), ..sidecar(sidecar_util::http::SignerState::Held) };
        self.observed.sidecar = PollResult::Status(Arc::new(body));
        let status = workload_status(&self.workload, &self.observed, &Outcome::default(), now());
        let reason = status.condition("Supported").map(|condition| condition.reason.clone());
        assert!(reason.iter().all(|reason| status.problems.iter().any(|problem| problem.reason == *reason)));
        self.workload.status.unsupported_sidecars = status.unsupported_sidecars;
        reason
    }
}

fn running_pinned() -> Run {
    let mut run = Run::new("example/validator:1", Proof::Weights, &json!({}));
    run.workload.spec = pinned(1).spec;
    run.observed.pod = Some(ready_pod(&run.workload));
    // The history has the pod without the container that prepares its files.
    let mut pod = running(&run.workload, &observed());
    pod.spec.as_mut().unwrap().init_containers.as_mut().unwrap().retain(|container| container.name == "sidecar");
    run.observed.history.working.as_mut().unwrap().pod = pod.into();
    run
}

#[test]
fn a_pinned_old_sidecar_keeps_running_but_neither_an_edit_nor_its_rollback_gets_it() {
    let mut run = running_pinned();
    assert_eq!(run.report_version("0.1.0").as_deref(), Some("SidecarTooOld"));
    assert_eq!(run.reconcile_at_block(100), Effect::None);

    run.workload.spec = pinned(2).spec;
    run.settle(0);
    assert_eq!(sidecar_images(&run.next_pod().unwrap()), [IMAGE, IMAGE], "the second one copies the files");
    run.crash_next_pod(110);
    assert_eq!(run.report_version("0.4.0").as_deref(), Some("SidecarTooOld"), "the spec still names the image");
    run.settle(0);
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
    assert_eq!(sidecar_images(&run.next_pod().unwrap()), [IMAGE, IMAGE]);
    run.prove_next_pod(140);
    assert_eq!(run.phase(), Phase::Working);
}

#[test]
fn a_pinned_sidecar_of_a_supported_release_stays() {
    let mut run = running_pinned();
    for version in ["0.2.0", "0.3.0", "0.10.0"] {
        assert_eq!(run.report_version(version), None);
        assert_eq!(sidecar_images(&run.next_pod().unwrap()), [OLD, OLD]);
    }
}

#[test]
fn a_late_answer_of_the_old_sidecar_does_not_condemn_its_successor() {
    let mut run = running_pinned();
    run.report_version("0.1.0");
    assert_eq!(run.report_version("0.4.0"), None);
    assert_eq!(sidecar_images(&run.next_pod().unwrap()), [OLD, OLD]);
}
