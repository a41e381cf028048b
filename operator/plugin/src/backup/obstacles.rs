//! Checks that a restored workload can start: its images must be available, and a Kubernetes node must match its
//! placement.
//!
//! The check runs after the data and the resource are restored, so that the user has a resource to correct.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use crds::v1alpha1::files::DATA_VOLUME;
use k8s_openapi::api::core::v1::Node;

use super::directory::Directory;
use super::plan::WorkloadPlan;
use super::rebuild::{self, MissingImage};
use super::{Request, placement, save};
use crate::cluster::pod_spec;
use crate::cluster::storage;
use crate::cluster::target::{Target, kube_node};
use crate::output::shell;
use crate::volume::manifest::{downloads, reader_of};
use crate::volume::pod::Purpose;

/// Fails with instructions if a held workload cannot start. The spec is read from the cluster, because the user
/// may have corrected it since an earlier run.
pub(super) fn check(directory: &Directory, plan: &WorkloadPlan, request: &Request<'_>) -> Result<()> {
    let target = Target { pod: None, ..plan.target.now()? };
    let (mut model, revisions) = (storage::model_pod(&target)?, save::read_revisions(&target)?);
    let is_unmatched = placement::remove_unmatched(&target.kubectl, &mut model);

    // Mount the volumes, so that the images are pulled on the Kubernetes node that has the data.
    let claims = rebuild::restored_claims(&target, plan)?;
    let mut manifest = save::manifest(&target, &model, &claims.keys().map(String::as_str).collect::<Vec<_>>())?;
    let templates: BTreeSet<_> = pod_spec::containers(&model).filter_map(|one| one.image.as_deref()).collect();
    let images = templates.iter().map(|image| revisions.image_for(image).unwrap_or(image)).collect();
    let like = reader_of(&model, DATA_VOLUME)?;
    manifest.containers.extend(downloads(&model, &images, &like));
    let (pod, missing) = rebuild::start_pod(&target, Purpose::ImageCheck, &manifest, request)?;

    let mut newest = target.workload.clone();
    rebuild::unpin_followed_images(&mut newest.spec);
    let unpinned = storage::template_images(&newest);
    let mut obstacles = Vec::new();
    for MissingImage { image, cause } in missing {
        // `--newest` never changes the sidecar's image.
        let is_pinned = !unpinned.values().chain(&like.image).any(|own| *own == image);
        let fix = image_fix(directory, plan, &image, is_pinned);
        obstacles.push(format!("The image `{image}` is not available ({cause}). {fix}"));
    }
    if is_unmatched {
        let kube_node: Node = target.kubectl.get(&["node", kube_node(&pod.get()?)])?;
        let commands = placement::fix(&target, &storage::template(&target.workload), &kube_node).join("\n  ");
        obstacles
            .push(format!("No Kubernetes node matches its placement. To run it where its data is now:\n  {commands}"));
    }
    ensure!(
        obstacles.is_empty(),
        "its data is restored, but it cannot start, and stays stopped.\n{}",
        obstacles.join("\n")
    );
    Ok(())
}

fn image_fix(directory: &Directory, plan: &WorkloadPlan, image: &str, is_pinned: bool) -> String {
    if image.starts_with("localhost/") {
        let (build, save) = (shell(["docker", "build", "--tag", image, "."]), shell(["docker", "save", image]));
        return format!(
            "Build it again in the subnet's directory, and import it:\n  {build} && {save} | sudo k3s ctr images import -"
        );
    }
    if is_pinned {
        let path = directory.path.to_string_lossy();
        let command = shell(["kubectl", "mycelium", "restore", "all", &path, &plan.name, "--newest"]);
        return format!("To start with the newest image instead:\n  {command}");
    }
    let workload = &plan.target.workload;
    let command = shell(["kubectl", "edit", &workload.reference(), "-n", workload.namespace()]);
    format!("Provide it, or correct the image or its imagePullSecrets:\n  {command}")
}
