//! Implements `spec.source` in a pod: two init containers, a launcher in front of each command, and a ConfigMap with
//! their code from `operator/installer`.
//!
//! The source files are stored on the `spec.state` volume, in a directory that is hidden from the user's state
//! directory. An existing volume therefore keeps its files when `source` is added, and no third PVC is needed.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

use crds::v1alpha1::SourceSpec;
use crds::v1alpha1::source::{INSTALLER_DIR, WORK_TREE};
use k8s_openapi::api::core::v1::{
    ConfigMap, ConfigMapVolumeSource, Container, EmptyDirVolumeSource, EnvVar, EnvVarSource, Pod, PodSpec,
    SecretKeySelector, Volume, VolumeMount,
};
use kube::ResourceExt as _;
use serde_json::json;

use super::drain::GRACE_SECONDS;
use super::mounts::{DATA_VOLUME, SOURCE_HOME, SOURCE_SUB_PATH, home_variable};
use super::owned_meta;
use super::pod::{hash, named};
use super::sidecar::mount;
use super::wallet::empty_dir;
use crate::model::feed::Followed;
use crate::model::labels;
use crate::model::workload::{Workload, WorkloadSpec};

const FILES: [(&str, &str); 15] = [
    ("__main__.py", include_str!("../../installer/src/__main__.py")),
    ("built.py", include_str!("../../installer/src/built.py")),
    ("cache.py", include_str!("../../installer/src/cache.py")),
    ("checkout.py", include_str!("../../installer/src/checkout.py")),
    ("commands.py", include_str!("../../installer/src/commands.py")),
    ("dependencies.py", include_str!("../../installer/src/dependencies.py")),
    ("direct.py", include_str!("../../installer/src/direct.py")),
    ("environments.py", include_str!("../../installer/src/environments.py")),
    ("fetch.py", include_str!("../../installer/src/fetch.py")),
    ("git.py", include_str!("../../installer/src/git.py")),
    ("launcher.py", include_str!("../../installer/src/launcher.py")),
    ("packages.py", include_str!("../../installer/src/packages.py")),
    ("prepare.py", include_str!("../../installer/src/prepare.py")),
    ("settings.py", include_str!("../../installer/src/settings.py")),
    ("tree.py", include_str!("../../installer/src/tree.py")),
];

pub(super) const ROOT: &str = "/code";
/// Where the fetch container, which has the git credentials, mounts the source files. It differs from `ROOT`, so that
/// neither `PATH` nor another variable in the template points to these files.
pub(super) const ROOT_OF_FETCH: &str = "/var/run/mycelium-code";
const INSTALLER_VOLUME: &str = "mycelium-installer";
const FETCHED_VOLUME: &str = "mycelium-fetched";
const FETCHED_DIR: &str = "/var/run/mycelium-fetched";
pub(super) const ORIGIN_ENV: &str = "SOURCE_ORIGIN";
/// The time that a pod gets beyond its template's grace period, which belongs to the program alone. In this time, the
/// launcher sends SIGTERM to the remaining processes, the last checkpoint is saved, and the sidecar releases its Lease.
const AFTER_GRACE_SECONDS: i64 = 15;

/// Whether the Python environment for a new git commit starts as a copy of the working environment, or empty.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Copy,
    Empty,
}

/// Returns the name of the installer's ConfigMap. It contains a hash of the code, so an operator upgrade never changes
/// the files of a running pod.
fn config_map_name(workload: &Workload) -> String {
    static VERSION: LazyLock<String> = LazyLock::new(|| hash(json!(FILES)));
    format!("{}-installer-{}", workload.key.object_name(), *VERSION)
}

pub(crate) fn config_map(workload: &Workload) -> Option<ConfigMap> {
    workload.spec.source.as_ref()?;
    let data = BTreeMap::from(FILES.map(|(name, code)| (name.to_owned(), code.to_owned())));
    Some(ConfigMap {
        metadata: owned_meta(workload, config_map_name(workload)),
        data: Some(data),
        ..ConfigMap::default()
    })
}

/// Adds the init containers and the launcher to a template that has no [`problem`]. This must run before the socket and
/// wallet are added, so that the init containers get neither.
pub(super) fn add(workload: &Workload, spec: &mut PodSpec) {
    let Some(source) = &workload.spec.source else { return };
    let (names, mut steps) = (workload.spec.programs(spec), None);
    let grace = spec.termination_grace_period_seconds.unwrap_or(GRACE_SECONDS);
    spec.termination_grace_period_seconds = Some(grace.saturating_add(AFTER_GRACE_SECONDS));
    for program in named(spec, &names) {
        if home_variable(program).is_none() {
            set(program, "HOME", SOURCE_HOME);
        }
        steps.get_or_insert_with(|| [fetch(source, program), install(source, program)]);
        set(program, "SOURCE_GRACE_SECONDS", &grace.to_string());
        program.command.get_or_insert_default().splice(0..0, command("run", source, ROOT));
        program.working_dir = Some(match &program.working_dir {
            Some(own) => Path::new(WORK_TREE).join(own).to_string_lossy().into(),
            None => WORK_TREE.into(),
        });
        program.volume_mounts.get_or_insert_default().splice(0..0, mounts(ROOT, false));
    }
    spec.init_containers.get_or_insert_default().splice(0..0, steps.into_iter().flatten());
    let volumes = [installer_volume(workload), empty_dir(FETCHED_VOLUME, EmptyDirVolumeSource::default())];
    spec.volumes.get_or_insert_default().extend(volumes);
}

pub(super) fn installer_volume(workload: &Workload) -> Volume {
    let config_map =
        Some(ConfigMapVolumeSource { name: config_map_name(workload), ..ConfigMapVolumeSource::default() });
    Volume { name: INSTALLER_VOLUME.into(), config_map, ..Volume::default() }
}

fn fetch(source: &SourceSpec, program: &Container) -> Container {
    let mut container = step(labels::FETCH, command("fetch", source, ROOT_OF_FETCH), program);
    let own = container.volume_mounts.get_or_insert_default();
    // Drop mounts that the user's code can write to, so that none of its files run with access to the credentials.
    own.retain(|mount| mount.read_only == Some(true) && !Path::new(&mount.mount_path).starts_with(ROOT));
    own.extend(mounts(ROOT_OF_FETCH, true).into_iter().chain([mount(FETCHED_VOLUME, FETCHED_DIR, false)]));
    let Some(secret) = &source.secret_ref else { return container };
    for (name, key) in [("SOURCE_USERNAME", "username"), ("SOURCE_PASSWORD", "password")] {
        // Optional, because a restart does not need the credentials.
        let secret_key_ref =
            Some(SecretKeySelector { name: secret.name.clone(), key: key.into(), optional: Some(true) });
        let value_from = Some(EnvVarSource { secret_key_ref, ..EnvVarSource::default() });
        container.env.get_or_insert_default().push(EnvVar { name: name.into(), value: None, value_from });
    }
    container
}

fn install(source: &SourceSpec, program: &Container) -> Container {
    let mut container = step(labels::INSTALL, command("install", source, ROOT), program);
    set(&mut container, "SOURCE_REQUIREMENTS", &source.initial_requirements.join(" "));
    if let Some(commit) = &source.initial_commit {
        set(&mut container, "SOURCE_INITIAL_COMMIT", commit);
    }
    let own = container.volume_mounts.get_or_insert_default();
    // git cannot replace a mounted file.
    own.retain(|mount| !Path::new(&mount.mount_path).starts_with(WORK_TREE));
    own.splice(0..0, mounts(ROOT, false).into_iter().chain([mount(FETCHED_VOLUME, FETCHED_DIR, true)]));
    container
}

/// Builds an init container that inherits the environment and mounts of the user's container, because they can
/// configure a proxy, a package index or a certificate.
fn step(name: &str, command: Vec<String>, program: &Container) -> Container {
    let Container { image, image_pull_policy, env, mut env_from, volume_mounts, resources, security_context, .. } =
        program.clone();
    // A missing ConfigMap can hold back the user's container until its old files have arrived. Make ConfigMaps optional
    // here, so that the installation runs in the meantime.
    for config_map in env_from.iter_mut().flatten().filter_map(|source| source.config_map_ref.as_mut()) {
        config_map.optional = Some(true);
    }
    Container {
        name: name.into(),
        command: Some(command),
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        image,
        image_pull_policy,
        env,
        env_from,
        volume_mounts,
        resources,
        security_context,
        ..Container::default()
    }
}

fn command(step: &str, source: &SourceSpec, root: &str) -> Vec<String> {
    let SourceSpec { repository, install, packages, .. } = source;
    let fetched = format!("{FETCHED_DIR}/repository");
    let settings =
        json!({ "repository": repository, "install": install, "packages": packages, "root": root, "fetched": fetched });
    // The flags isolate the installer from the hook, the image's packages and Python's environment variables.
    ["python3", "-IBSu", INSTALLER_DIR, step, &literal(&settings.to_string())].map(String::from).into()
}

fn mounts(root: &str, is_read_only: bool) -> [VolumeMount; 2] {
    let files = VolumeMount { sub_path: Some(SOURCE_SUB_PATH.into()), ..mount(DATA_VOLUME, root, is_read_only) };
    [files, mount(INSTALLER_VOLUME, INSTALLER_DIR, true)]
}

/// Escapes `$`, because the kubelet expands `$(NAME)` in commands and environment variables.
fn literal(text: &str) -> String {
    text.replace('$', "$$")
}

pub(super) fn set(container: &mut Container, name: &str, value: &str) {
    let env = container.env.get_or_insert_default();
    env.retain(|variable| variable.name != name);
    env.insert(0, EnvVar { name: name.into(), value: Some(literal(value)), value_from: None });
}

fn set_in_steps(pod: &mut Pod, name: &str, value: &str) {
    let steps = [labels::FETCH, labels::INSTALL].map(String::from);
    for container in pod.spec.iter_mut().flat_map(|spec| named(spec, &steps)) {
        set(container, name, value);
    }
}

/// Pins the pod to a git commit, given as `URL:REF@COMMIT`.
pub(crate) fn pin(pod: &mut Pod, commit: &str) {
    pod.annotations_mut().insert(labels::SOURCE.into(), commit.into());
    set_in_steps(pod, "SOURCE_RELEASE", commit.rsplit(':').next().unwrap_or_default());
}

/// Tells the installer in `pod` to keep the git commits of the `others` pods on the volume. This does not change the
/// pod's revision.
pub(crate) fn keep<'a>(pod: &mut Pod, others: impl Iterator<Item = &'a Pod>) {
    set_in_steps(pod, "SOURCE_KEPT", &others.filter_map(commit).collect::<Vec<_>>().join(" "));
}

/// Returns the hash of the git commit that a pod runs, or `None` if it has none.
pub(crate) fn commit(pod: &Pod) -> Option<&str> {
    pod.annotations().get(labels::SOURCE)?.rsplit('@').next()
}

/// Sets what the pod's Python environment starts from. This is not part of its revision.
pub(crate) fn set_origin(pod: &mut Pod, origin: Origin) {
    set_in_steps(pod, ORIGIN_ENV, if origin == Origin::Empty { "empty" } else { "copy" });
    if origin == Origin::Empty {
        pod.annotations_mut().insert(labels::EMPTY_ENVIRONMENT.into(), "true".into());
    }
}

pub(crate) fn has_empty_environment(pod: &Pod) -> bool {
    pod.annotations().contains_key(labels::EMPTY_ENVIRONMENT)
}

/// Describes the first problem with `spec.source` or the fields that it affects.
pub(crate) fn problem(spec: &WorkloadSpec) -> Option<String> {
    let source = spec.source.as_ref()?;
    source.problem().or_else(|| field_problem(spec, source)).or_else(|| template_problem(spec))
}

fn field_problem(spec: &WorkloadSpec, source: &SourceSpec) -> Option<String> {
    let is_login = |name: &str| source.secret_ref.as_ref().is_some_and(|secret| secret.name == name);
    if let Some(file) = spec.key_files().iter().find(|file| is_login(&file.object)) {
        return Some(format!(
            "source.secretRef: the Secret `{}` contains a key: put the login into another one",
            file.object
        ));
    }
    let updates = spec.updates.as_ref()?;
    if updates.tag.is_some() || updates.container.is_some() {
        return Some(
            "updates.tag and updates.container are for images: name a branch or tag in source.ref, and images in updates.additionalImages".into(),
        );
    }
    if let Some(path) =
        updates.paths.iter().find(|path| path.starts_with(['/', ':']) || path.contains("..") || path.contains('*'))
    {
        return Some(format!(
            "updates.paths: `{path}` is not supported: enter a path in the repository, such as my_subnet/__init__.py"
        ));
    }
    if let Some((range, name)) = updates.versions.as_ref().zip(source.git_ref.as_ref()) {
        return Some(format!(
            "source.ref `{name}` and updates.versions `{range}` both choose the commit: remove one of them"
        ));
    }
    Followed::of(spec).err().or_else(|| Followed::source(spec)?.feed.err())
}

fn template_problem(spec: &WorkloadSpec) -> Option<String> {
    let mut template = spec.template.spec.read();
    let names = spec.programs(&template);
    let programs: Vec<&mut Container> = named(&mut template, &names).collect();
    let Some(first) = programs.first() else {
        return Some(
            "source: no container runs it: list one of the template's containers in sidecar.containers".into(),
        );
    };
    for program in &programs {
        let name = &program.name;
        if program.command.as_ref().is_none_or(Vec::is_empty) {
            return Some(format!(
                "source: the container `{name}` has no command: add one, such as [python, neurons/validator.py]"
            ));
        }
        if program.image != first.image {
            let first = &first.name;
            return Some(format!(
                "source: the containers `{first}` and `{name}` share a virtual environment: give them the same image"
            ));
        }
        let in_old_home = spec.state.as_ref().and_then(|state| state.path.strip_prefix("/root/"));
        if let (Some(rest), None) = (in_old_home, home_variable(program)) {
            return Some(format!(
                "state.path: with source, `/root/{rest}` is not in the home directory: enter `~/{rest}`, or set HOME"
            ));
        }
        let paths = program.volume_mounts.iter().flatten().map(|mount| &mount.mount_path);
        let mut paths = paths.chain(spec.state.iter().map(|state| &state.path));
        if let Some(path) = paths.find(|path| Path::new(WORK_TREE).starts_with(path)) {
            return Some(format!(
                "source: a volume at `{path}` would hide the work tree of `{name}`, which is permanent: remove that volume"
            ));
        }
    }
    None
}
