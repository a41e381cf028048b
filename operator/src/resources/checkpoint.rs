//! The containers that copy the `spec.state` directory between a validator's replicas.
//!
//! One container restores the last checkpoint before the validator starts. The other saves checkpoints. It is a native
//! sidecar container that stops after the validator and before Mycelium's sidecar, so the final checkpoint is complete.
//! Mycelium's sidecar cannot do this itself, because the files belong to the user that the validator runs as.

use k8s_openapi::api::core::v1::{Capabilities, Container, EnvVar, PodSpec, ResourceRequirements, SecurityContext};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::mounts::{DATA_VOLUME, is_not_root};
use super::pod::SOCKET_ENV;
use super::sidecar::{SOCKET_DIR, SOCKET_VOLUME, mount};
use crate::model::workload::Workload;

pub(super) const RESTORE: &str = "mycelium-restore";
const SAVE: &str = "mycelium-checkpoint";
pub(super) const DIR: &str = "/var/lib/mycelium-state";

/// Returns whether this is the restore container, the save container or the [`super::files`] container.
pub(super) fn is_own(container: &Container) -> bool {
    [RESTORE, SAVE, crds::v1alpha1::files::CONTAINER].contains(&container.name.as_str())
}

/// Returns the restore and save init containers, which follow the sidecar, or nothing if checkpoints are disabled.
pub(super) fn containers(workload: &Workload, spec: &PodSpec, sidecar: &Container) -> Vec<Container> {
    let Some(checkpoint) = workload.spec.checkpoint() else { return Vec::new() };
    let socket =
        EnvVar { name: SOCKET_ENV.into(), value: Some(format!("{SOCKET_DIR}/sidecar.sock")), value_from: None };
    // A checkpoint is in memory several times: as files, as an archive and in requests.
    let limit = Quantity(format!("{}Mi", 64 + 6 * checkpoint.max_mib));
    let requests = [("cpu".into(), Quantity("10m".into())), ("memory".into(), Quantity("16Mi".into()))];
    let container = |name: &str, args: &[String]| Container {
        name: name.into(),
        args: Some([&["state".to_owned()], args, &[format!("--dir={DIR}")]].concat()),
        env: Some(vec![socket.clone()]),
        volume_mounts: Some(vec![mount(SOCKET_VOLUME, SOCKET_DIR, true), mount(DATA_VOLUME, DIR, false)]),
        resources: Some(ResourceRequirements {
            requests: Some(requests.clone().into()),
            limits: Some([("memory".into(), limit.clone())].into()),
            claims: None,
        }),
        ..with_state(workload, spec, sidecar)
    };
    let save = [
        "save".to_owned(),
        format!("--interval-s={}", checkpoint.interval_seconds),
        format!("--max-mib={}", checkpoint.max_mib),
    ];
    vec![
        container(RESTORE, &["restore".to_owned()]),
        Container { restart_policy: Some("Always".into()), ..container(SAVE, &save) },
    ]
}

/// Returns a base container that runs the sidecar image and can read and write the files in `spec.state`.
pub(super) fn with_state(workload: &Workload, spec: &PodSpec, sidecar: &Container) -> Container {
    Container {
        image: sidecar.image.clone(),
        image_pull_policy: sidecar.image_pull_policy.clone(),
        volume_mounts: Some(vec![mount(DATA_VOLUME, DIR, false)]),
        security_context: Some(security_context(workload, spec, sidecar)),
        termination_message_policy: sidecar.termination_message_policy.clone(),
        ..Container::default()
    }
}

/// Returns a security context with the same user as the user's container, if the template specifies a non-root user.
/// Otherwise it uses root, because the operator cannot see an image's user.
fn security_context(workload: &Workload, spec: &PodSpec, sidecar: &Container) -> SecurityContext {
    let restricted = sidecar.security_context.clone().unwrap_or_default();
    let names = workload.spec.programs(spec);
    let program = spec.containers.iter().find(|container| names.contains(&container.name));
    let of_pod = spec.security_context.as_ref().map(|security| (security.run_as_user, security.run_as_non_root));
    if let Some(program) = program.filter(|program| is_not_root(program, of_pod)) {
        let own = program.security_context.clone().unwrap_or_default();
        return SecurityContext { run_as_user: own.run_as_user, run_as_group: own.run_as_group, ..restricted };
    }
    let add = ["CHOWN", "DAC_OVERRIDE", "FOWNER"].map(String::from);
    SecurityContext {
        run_as_user: Some(0),
        run_as_non_root: Some(false),
        capabilities: Some(Capabilities { add: Some(add.into()), drop: Some(vec!["ALL".into()]) }),
        ..restricted
    }
}
