//! Handles sidecars that are too old for this operator. Pure.
//!
//! Such a sidecar can be in a running pod, in the record of a working pod, or in `sidecar.image`. A running pod is left
//! alone and reported. A new pod gets the default image, because the old one may not understand its arguments.

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::support::{OLDEST, is_pod_too_old, is_version_too_old};

use crate::model::conditions::Verdict;
use crate::model::labels;
use crate::model::revision::Revision;
use crate::model::workload::Workload;
use crate::resources::pod::DefaultImage;
use crate::resources::sidecar;
use crate::workload::observe::Observed;
use crate::workload::step::Step;

/// Returns `status.unsupportedSidecars`. Only a running sidecar shows its version, so the status remembers it.
pub(super) fn images(workload: &Workload, observed: &Observed) -> Vec<String> {
    let mut images = workload.status.unsupported_sidecars.clone();
    let (Some(pod), Some(sidecar)) = (&observed.pod, observed.sidecar.body()) else { return images };
    if is_version_too_old(&sidecar.version) {
        let requested = Revision::of(pod).shared.sidecar;
        if !images.contains(&requested) {
            images.push(requested);
        }
    } else {
        // Just after an upgrade in place, the old sidecar may have answered for the new image.
        let mut containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
        let running = containers.find(|one| one.name == labels::SIDECAR).and_then(|one| one.image.as_ref());
        images.retain(|image| Some(image) != running);
    }
    images
}

/// Returns the `Supported` condition, if it is false.
pub(super) fn verdict(workload: &Workload, observed: &Observed) -> Option<Verdict> {
    let of_network = observed.network.as_ref().and_then(|network| network.spec.sidecar.image.as_ref());
    if let Some(pinned) = workload.spec.sidecar.image.as_ref().or(of_network)
        && images(workload, observed).contains(pinned)
    {
        let message = format!(
            "sidecar.image `{pinned}` is older than {OLDEST}, so new pods get the default image instead: \
             remove that field from this resource or its Network"
        );
        return Some(Verdict::no(reason::SIDECAR_TOO_OLD, message));
    }
    if observed.pod.as_ref().is_some_and(is_pod_too_old) {
        let message = format!(
            "the pod was created before {OLDEST}, and may ignore newer settings: run `kubectl mycelium restart {}`. \
             If a change was rolled back, correct it or remove it from the spec first",
            workload.key.name
        );
        return Some(Verdict::no(reason::POD_TOO_OLD, message));
    }
    None
}

/// Gives each new pod the default sidecar image in place of an unsupported one. The pod keeps its annotations, so a
/// rollback still returns to the recorded revision.
pub(super) fn replace_sidecars(steps: &mut [Step], unsupported: &[String], default_image: &DefaultImage) {
    for step in steps {
        let (Step::CreatePod(pod) | Step::Fallback(pod)) = step else { continue };
        if is_pod_too_old(pod) || unsupported.contains(&Revision::of(pod).shared.sidecar) {
            sidecar::replace_image(pod, &default_image.name);
        }
    }
}
