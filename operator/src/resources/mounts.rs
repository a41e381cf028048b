//! Mounts the wallet, the hook and the state directory into the user's containers.
//!
//! The operator cannot see an image's user or home directory. The pod therefore gets a home directory that any user can
//! write to, and its `.bittensor` directory is also mounted in the most likely home directory. The hook redirects other
//! users to these files.
//!
//! The container runtime creates the parent directories of a mount, and only root can write to them. Each directory
//! that must be writable is therefore a separate mount. For a validator, and with `source`, those in `.bittensor` are
//! subdirectories of the state volume, apart from the wallets. All others are emptyDirs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(super) use crds::v1alpha1::home::variable as home_variable;
use crds::v1alpha1::home::{self, BITTENSOR};
use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, EnvVar, PersistentVolumeClaimVolumeSource, PodSpec, Volume, VolumeMount,
};
use serde_json::json;

use super::claim;
use super::pod::{hash, named};
use super::sidecar::{SOCKET_DIR, SOCKET_VOLUME, mount};
use super::wallet::{self, HOOK_DIR, HOOK_VOLUME, WALLET_VOLUME, has_hook};
use crate::model::workload::{Workload, WorkloadSpec};

/// A directory that can serve as the home directory of any user.
pub(super) const HOME_DIR: &str = "/var/run/mycelium-home";
/// The directory of the wallets, relative to a home directory.
pub(super) const WALLETS: &str = ".bittensor/wallets";

/// Name of the home directory's emptyDir, and name prefix of the emptyDirs inside it.
const HOME_VOLUME: &str = "mycelium-home";
const COVER_VOLUME: &str = "mycelium-cover";
pub(crate) const DATA_VOLUME: &str = crds::v1alpha1::files::DATA_VOLUME;
/// The directory on the `spec.state` volume that holds the `spec.source` files, including the persistent home
/// directory.
pub(super) const SOURCE_SUB_PATH: &str = sidecar_data::SOURCE;
pub(super) const SOURCE_HOME: &str = crds::v1alpha1::source::HOME;

/// Minor versions of Python 3 that find the hook without `PYTHONPATH`.
const PYTHON_VERSIONS: std::ops::RangeInclusive<u8> = 9..=15;

/// A volume mount, with the spec field that requires it.
#[derive(Clone)]
struct Mount {
    path: PathBuf,
    volume: String,
    field: &'static str,
    /// The directory of the volume to mount, instead of its root.
    sub_path: Option<String>,
}

impl Mount {
    fn new(path: impl Into<PathBuf>, volume: &str, field: &'static str) -> Self {
        Self { path: path.into(), volume: volume.into(), field, sub_path: None }
    }

    /// Returns the mount that makes the directory `path` writable. The path is relative to the home directory.
    fn in_home(path: &Path, is_kept: bool, field: &'static str) -> Self {
        if is_kept && path.starts_with(BITTENSOR) && !path.starts_with(WALLETS) {
            let path: PathBuf = path.components().collect();
            let sub_path = Some(format!("{SOURCE_SUB_PATH}/home/{}", path.display()));
            return Self { sub_path, ..Self::new(path, DATA_VOLUME, field) };
        }
        Self::new(path, &home_volume(path), field)
    }

    /// Returns whether this mounts the emptyDir for `~/.bittensor`.
    fn is_bittensor(&self) -> bool {
        self.volume == home_volume(Path::new(BITTENSOR))
    }

    fn is_state(&self) -> bool {
        self.volume == DATA_VOLUME && self.sub_path.is_none()
    }

    fn is_read_only(&self) -> bool {
        [WALLET_VOLUME, HOOK_VOLUME, SOCKET_VOLUME].contains(&self.volume.as_str())
    }
}

/// Adds the volumes and mounts to a pod whose spec has no [`problem`].
pub(super) fn add(workload: &Workload, spec: &mut PodSpec) {
    let mut volumes: BTreeMap<_, _> =
        wallet::volumes(&workload.spec).map(|volume| (volume.name.clone(), volume)).collect();
    let user = spec.security_context.as_ref().map(|security| (security.run_as_user, security.run_as_non_root));
    let names = workload.spec.programs(spec);
    let template = spec.clone();
    for container in named(spec, &names) {
        let own = own_bittensor(&workload.spec, &template, container).cloned();
        for wanted in mounts(workload, &template, container) {
            if let Some(own) = &own
                && wanted.is_bittensor()
            {
                if wanted.path != Path::new(&own.mount_path) {
                    let mount_path = wanted.path.to_string_lossy().into();
                    container.volume_mounts.get_or_insert_default().push(VolumeMount { mount_path, ..own.clone() });
                }
                continue;
            }
            let mut added = mount(&wanted.volume, &wanted.path.to_string_lossy(), wanted.is_read_only());
            added.sub_path = wanted.sub_path;
            volumes.entry(added.name.clone()).or_insert_with_key(|name| volume(workload, name));
            container.volume_mounts.get_or_insert_default().push(added);
        }
        // Without the hook, a non-root user finds the files only through `HOME`.
        let has_home = container.volume_mounts.iter().flatten().any(|mount| mount.name == HOME_VOLUME);
        if has_home && !has_hook(&workload.spec) && home_variable(container).is_none() && is_not_root(container, user) {
            let home = EnvVar { name: "HOME".into(), value: Some(HOME_DIR.into()), value_from: None };
            container.env.get_or_insert_default().insert(0, home);
        }
    }
    spec.volumes.get_or_insert_default().extend(volumes.into_values());
}

/// Returns the template's PVC mount at `~/.bittensor`, if any. It replaces the emptyDir, and the wallet and state are
/// mounted inside it.
fn own_bittensor<'a>(spec: &WorkloadSpec, template: &PodSpec, container: &'a Container) -> Option<&'a VolumeMount> {
    home::own_bittensor(template, container, home(spec, container))
}

fn volume(workload: &Workload, name: &str) -> Volume {
    if name != DATA_VOLUME {
        return wallet::empty_dir(name, EmptyDirVolumeSource::default());
    }
    let claim = PersistentVolumeClaimVolumeSource { claim_name: claim::program_name(&workload.key), read_only: None };
    Volume { name: name.into(), persistent_volume_claim: Some(claim), ..Volume::default() }
}

/// Returns whether the template runs a container as a non-root user. `of_pod` contains the pod's `runAsUser` and
/// `runAsNonRoot`.
pub(super) fn is_not_root(container: &Container, of_pod: Option<(Option<i64>, Option<bool>)>) -> bool {
    let (user, non_root) = of_pod.unwrap_or_default();
    let own = container.security_context.as_ref();
    match own.and_then(|own| own.run_as_user).or(user) {
        Some(user) => user != 0,
        None => own.and_then(|own| own.run_as_non_root).or(non_root) == Some(true),
    }
}

/// Returns a container's home directory, as far as it can be determined from the template.
fn home<'a>(spec: &WorkloadSpec, container: &'a Container) -> &'a Path {
    home::of(container, if spec.source.is_some() { SOURCE_HOME } else { home::OF_IMAGE })
}

/// Returns the mounts for one container, with each parent directory before its children.
fn mounts(workload: &Workload, template: &PodSpec, container: &Container) -> Vec<Mount> {
    let spec = &workload.spec;
    let home = home(spec, container);
    let is_kept = workload.keeps_bittensor() && own_bittensor(spec, template, container).is_none();
    let mut asked = Vec::new();
    if let Some(wallet) = &spec.wallet {
        asked.push(Mount::new(Path::new("~").join(WALLETS).join(&wallet.name), WALLET_VOLUME, "wallet"));
        asked.push(Mount::new(Path::new(&wallet.path).join(&wallet.name), WALLET_VOLUME, "wallet.path"));
    }
    asked.extend(spec.state.iter().map(|state| Mount::new(&state.path, DATA_VOLUME, "state.path")));

    let (mut all, mut in_home) = (Vec::new(), Vec::new());
    for mount in asked {
        let relative =
            [Path::new("~"), Path::new(HOME_DIR)].into_iter().find_map(|home| mount.path.strip_prefix(home).ok());
        match relative.or_else(|| mount.path.strip_prefix(home).ok().filter(|path| path.starts_with(BITTENSOR))) {
            Some(path) => in_home.push(Mount { path: path.into(), ..mount.clone() }),
            None => all.push(mount),
        }
    }
    for mount in &in_home {
        let above = mount.path.ancestors().skip(1).filter(|path| !in_home.iter().any(|other| other.path == *path));
        let above = above.map(|path| Mount::in_home(path, is_kept, mount.field));
        for part in above.chain([mount.clone()]) {
            // An emptyDir outside of `.bittensor` would hide files of the image.
            if part.path.starts_with(BITTENSOR) || !part.volume.starts_with(HOME_VOLUME) {
                all.push(Mount { path: home.join(&part.path), ..part.clone() });
            }
            all.push(Mount { path: Path::new(HOME_DIR).join(&part.path), ..part });
        }
    }
    if spec.is_state_implied {
        // The template may have its own volume for the scores, or something else in their place.
        let is_taken =
            |path: &Path| container.volume_mounts.iter().flatten().any(|own| Path::new(&own.mount_path) == path);
        all.retain(|mount| !(mount.is_state() && is_taken(&mount.path)));
    }
    if spec.source.is_some() || all.iter().any(|mount| mount.sub_path.is_some()) {
        // Hide the checkout and the home directory, so that code that empties its state directory cannot delete them.
        let states = all.iter().filter(|mount| mount.is_state());
        let covers: Vec<_> =
            states.map(|state| Mount::new(state.path.join(SOURCE_SUB_PATH), COVER_VOLUME, state.field)).collect();
        all.extend(covers);
    }
    all.extend(hook_mounts(spec));

    // Remove repeated and trailing slashes.
    for mount in &mut all {
        mount.path = mount.path.components().collect();
    }
    all.sort_by(|a, b| (&a.path, &a.volume).cmp(&(&b.path, &b.volume)));
    all.dedup_by(|a, b| a.path == b.path && a.volume == b.volume);
    all
}

/// Returns the name of the emptyDir volume for `path`, which is relative to the home directory.
fn home_volume(path: &Path) -> String {
    if path.as_os_str().is_empty() {
        return HOME_VOLUME.into();
    }
    format!("{HOME_VOLUME}-{}", hash(json!(path.components().collect::<PathBuf>())))
}

/// Returns the mounts that make Python load the hook. They use `PREFIX/lib/python3X.zip`, which is always on Python's
/// search path, even in a virtual environment, and normally does not exist.
fn hook_mounts(spec: &WorkloadSpec) -> Vec<Mount> {
    let Some(wallet) = spec.wallet.as_ref().filter(|_| has_hook(spec)) else { return Vec::new() };
    let own = wallet.python_prefixes.iter().map(|prefix| (prefix.as_str(), "wallet.pythonPrefixes"));
    let prefixes = crds::v1alpha1::PYTHON_PREFIXES.map(|prefix| (prefix, "wallet")).into_iter().chain(own);
    let in_python = prefixes.flat_map(|(prefix, field)| {
        PYTHON_VERSIONS.map(move |minor| Mount::new(format!("{prefix}/lib/python3{minor}.zip"), HOOK_VOLUME, field))
    });
    in_python.chain([Mount::new(HOOK_DIR, HOOK_VOLUME, "wallet")]).collect()
}

/// Describes the first path in `wallet` or `state` that is invalid or collides with another mount.
pub(crate) fn problem(workload: &Workload, template: &PodSpec) -> Option<String> {
    let spec = &workload.spec;
    let names = spec.programs(template);
    let containers = template.containers.iter().chain(template.init_containers.iter().flatten());
    let mut programs = containers.filter(|container| names.contains(&container.name));
    path_problem(spec).or_else(|| programs.find_map(|container| collision(workload, template, container)))
}

fn path_problem(spec: &WorkloadSpec) -> Option<String> {
    let mut paths = Vec::new();
    if let Some(wallet) = &spec.wallet {
        paths.push(("wallet.path", &wallet.path, true));
        paths.extend(wallet.python_prefixes.iter().map(|prefix| ("wallet.pythonPrefixes", prefix, false)));
    }
    paths.extend(spec.state.iter().map(|state| ("state.path", &state.path, true)));
    paths.into_iter().find_map(|(field, path, allows_home)| {
        let below = path.strip_prefix('/').or_else(|| path.strip_prefix("~/").filter(|_| allows_home));
        let is_valid = below.is_some_and(|below| !below.trim_matches('/').is_empty()) && home::is_mountable(path);
        let start = if allows_home { "`/` or `~/`" } else { "`/`" };
        (!is_valid).then(|| {
            format!("{field}: `{path}` cannot be mounted: enter a directory below {start}, without variables, colons, `.` and `..`")
        })
    })
}

fn collision(workload: &Workload, template: &PodSpec, container: &Container) -> Option<String> {
    let mut ours = mounts(workload, template, container);
    if own_bittensor(&workload.spec, template, container).is_some() {
        ours.retain(|mount| !mount.is_bittensor());
    }
    let socket = Mount::new(SOCKET_DIR, SOCKET_VOLUME, "the socket");
    for (index, mount) in ours.iter().enumerate() {
        let (field, path) = (mount.field, mount.path.display());
        let mut others = ours[..index].iter().chain([&socket]);
        if let Some(other) = others.find(|other| collides(mount, &other.path, other.is_read_only())) {
            let other_path = other.path.display();
            return Some(format!(
                "{field}: `{path}` collides with `{other_path}`, which is mounted for {}: enter a path outside of it",
                other.field
            ));
        }
        let mut of_template = container.volume_mounts.iter().flatten();
        let collides =
            |other: &&VolumeMount| collides(mount, Path::new(&other.mount_path), is_read_only(other, template));
        if let Some(VolumeMount { name, mount_path, .. }) = of_template.find(collides) {
            return Some(format!(
                "{field}: `{path}` collides with the volume `{name}` at `{mount_path}` in the container `{}`: \
                 remove that volume mount, or give it another mountPath",
                container.name
            ));
        }
    }
    None
}

/// Returns whether two mounts have the same path, or one is inside a read-only mount, where its mount point cannot be
/// created.
fn collides(mount: &Mount, other: &Path, other_is_read_only: bool) -> bool {
    // In most images, `/var/run` is a link to `/run`.
    let resolve =
        |path: &Path| path.strip_prefix("/var/run").map_or(path.to_owned(), |rest| Path::new("/run").join(rest));
    let (path, other) = (resolve(&mount.path), resolve(other));
    path == other
        || (other_is_read_only && path.starts_with(&other))
        || (mount.is_read_only() && other.starts_with(&path))
}

fn is_read_only(mount: &VolumeMount, template: &PodSpec) -> bool {
    let volume = template.volumes.iter().flatten().find(|volume| volume.name == mount.name);
    mount.read_only == Some(true)
        || volume
            .is_some_and(|volume| volume.secret.is_some() || volume.config_map.is_some() || volume.projected.is_some())
}
