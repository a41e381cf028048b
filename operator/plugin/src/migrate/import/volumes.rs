//! Converts mounts into `spec.state` and the pod's volumes. It only looks at the types and names of the user's files,
//! and never reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crds::v1alpha1::files::imported_claim;
use serde_json::{Value, json};

use super::args::Role;
use super::service::{Mount, Service, Source, quantity};
use super::settings::{self, WalletMount};
use super::source::{Level, MAX_BYTES, on_disk};
use super::text::slug;
use super::{Args, docker};
use crate::output::flag;

/// Directories that belong to the host system rather than to the user's data.
const SYSTEM: &str = "/var/run /run /proc /sys /dev /etc /boot /usr /lib /var/log \
    /var/lib/docker /var/lib/containerd /var/lib/containers /var/lib/kubelet /var/lib/rancher /var/lib/etcd";
const CLAIM_VOLUME: &str = "volumes";
pub(super) const SCORES: &str = "~/.bittensor/miners";
pub(super) const CACHE: &str = "~/.cache";

/// The directory chosen as `spec.state.path`, and the source of the mount that the state volume replaces, if any.
pub(super) type State = (String, Option<Source>);

/// Where the old validator or miner stores a directory.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) enum Origin {
    #[serde(rename = "Machine")]
    Host(PathBuf),
    Container {
        service: String,
        path: String,
    },
}

impl Origin {
    fn of(source: &Source, service: &Service, path: &str) -> Self {
        match source {
            Source::Bind(path) if !is_foreign(path) => Self::Host(path.clone()),
            Source::Copied(path) => Self::Host(path.clone()),
            _ => Self::Container { service: service.name.clone(), path: path.into() },
        }
    }
}

#[derive(Default)]
pub(super) struct Volumes {
    /// The prefix for object names.
    prefix: String,
    allow_host_access: bool,
    with_data: bool,
    /// Whether writable single-file mounts are copied to the PVC. Disabled with `--mount-hotkey`, because `copy` would
    /// leave out a file that contains the hotkey.
    copies_files: bool,
    /// Each persistent directory, with the `CONTAINER:PATH` of its first mount.
    pub(super) data: Vec<(Origin, String)>,
    pub(super) state: Option<State>,
    /// The source and volume name of each writable mount.
    writers: Vec<(Source, String)>,
    /// The pod's volumes, by name.
    pub(super) of_pod: BTreeMap<String, Value>,
    /// Each mount source that is stored on the PVC, with the name of its directory there.
    on_claim: Vec<(Source, String)>,
    /// The containers that write to the PVC.
    claim_writers: BTreeSet<String>,
    /// The Secrets that the user creates, each with the key and path for `--from-file`.
    pub(super) files: BTreeMap<String, (&'static str, PathBuf)>,
}

/// The category of a mount, which determines how it is converted.
enum Kind {
    Wallet,
    Data,
    /// A data mount that is never chosen as `spec.state`. Earlier imports of the same file chose another directory,
    /// whose files are already on the state volume.
    MoreData,
    /// A directory in `/var/log`.
    Log,
    Files {
        is_directory: bool,
    },
    Code,
    System,
    Empty(Value),
}

impl Volumes {
    pub(super) fn new(services: &[Service], mut state: Option<State>, prefix: &str, args: &Args) -> Self {
        // If the directory chosen for `spec.state` stays on the host, do not give the state volume to another mount.
        // The volume may still hold the chosen directory's files from an earlier import.
        if let Some((path, Some(source))) = &state
            && services[0].mounts.iter().all(|mount| mount.source != *source)
        {
            state = (!path.ends_with("/.bittensor/miners")).then(|| (SCORES.into(), None));
        }
        let mut writers = Vec::new();
        for service in services {
            let written = service.mounts.iter().filter(|mount| !mount.is_read_only);
            writers.extend(written.map(|mount| (mount.source.clone(), volume_name(&service.container_name(), mount))));
        }
        let Args { allow_host_access, with_data, .. } = *args;
        let copies_files = with_data && args.mount_hotkey.is_none();
        Self { prefix: prefix.into(), allow_host_access, with_data, copies_files, state, writers, ..Self::default() }
    }

    /// Returns where the old validator or miner stores the files for `spec.state`.
    pub(super) fn old_state(&self, program: &Service, is_compose: bool) -> Option<Origin> {
        Some(match self.state.as_ref()? {
            (path, Some(source)) => Origin::of(source, program, path),
            (path, None) if is_compose => {
                Origin::Container { service: program.name.clone(), path: path.replacen('~', &home(program), 1) }
            }
            (path, None) => Origin::Host(path.into()),
        })
    }

    /// Returns the name of the PVC for all data outside `spec.state`, if there is any.
    pub(super) fn claim(&self) -> Option<String> {
        (!self.on_claim.is_empty()).then(|| imported_claim(&self.prefix))
    }

    /// Returns whether a container other than `programs` stores data. That data would no longer match if a rollback
    /// restored the validator's or miner's files.
    pub(super) fn has_database(&self, programs: &[String]) -> bool {
        self.claim_writers.iter().any(|container| !programs.contains(container))
    }

    /// Converts a service's mounts, and returns the `volumeMounts` for the container `name`.
    pub(super) fn mounts(&mut self, service: &mut Service, name: &str) -> Vec<Value> {
        let mounts = std::mem::take(&mut service.mounts);
        mounts.iter().filter_map(|mount| self.mount(mount, service, name)).collect()
    }

    fn mount(&mut self, mount: &Mount, service: &mut Service, container: &str) -> Option<Value> {
        let mut name = volume_name(container, mount);
        if self.of_pod.contains_key(&name) {
            name = format!("{name}-{}", self.of_pod.len());
        }
        let path =
            if let Source::Bind(path) | Source::Host(path) = &mount.source { path.clone() } else { PathBuf::new() };
        let kind = match kind(mount, service) {
            Kind::Files { is_directory: false }
                if self.copies_files && mount.is_written && on_disk(&path).is_file() =>
            {
                Kind::MoreData
            }
            Kind::Files { .. } if self.copies_files && !fits_secret(&on_disk(&path)) => Kind::MoreData,
            Kind::Code if self.with_data => {
                service.report.warn(&mount.place, "the pod gets a copy of this source code, which no update changes");
                Kind::MoreData
            }
            other => other,
        };
        let (mut volume, sub_path) = match kind {
            Kind::Wallet => return None,
            Kind::Code => {
                service.report.left_out(
                    &mount.place,
                    "volumes",
                    "this directory contains source code. Build it into the image, or import with its data",
                );
                return None;
            }
            Kind::System if !self.allow_host_access && is_expendable(mount) => {
                let reason = "the pod only gets the host's files with --allow-host-access";
                service.report.left_out(&mount.place, &mount.target, reason);
                return None;
            }
            Kind::System if !service.keeps_host_access(self.allow_host_access, &mount.place, &mount.target) => {
                return None;
            }
            Kind::System => (host_path(mount, &path), None),
            Kind::Log if self.allow_host_access => (host_path(mount, &path), None),
            Kind::Empty(source) => (json!({ "emptyDir": source }), None),
            Kind::Files { is_directory } => {
                let secret = format!("{}-{name}", self.prefix);
                let level = if mount.is_read_only && !is_directory { Level::Harmless } else { Level::Warning };
                service.report.add(
                    level,
                    &mount.place,
                    format!("this mount becomes the Secret `{secret}`, so writes to it fail"),
                );
                self.files.insert(secret.clone(), (if is_directory { "" } else { "file=" }, path));
                // Mode 0555 keeps scripts executable.
                (
                    json!({ "secret": { "secretName": secret, "defaultMode": 0o555 } }),
                    (!is_directory).then(|| "file".into()),
                )
            }
            Kind::Data | Kind::MoreData | Kind::Log => {
                if self.on_claim.iter().all(|(source, _)| *source != mount.source) {
                    self.data.push((
                        Origin::of(&mount.source, service, &mount.target),
                        format!("{container}:{}", mount.target),
                    ));
                }
                if self.state.as_ref().is_some_and(|(_, source)| source.as_ref() == Some(&mount.source)) {
                    return None;
                }
                if let Some((_, writer)) =
                    self.writers.iter().find(|(source, _)| mount.is_read_only && *source == mount.source)
                {
                    name.clone_from(writer);
                }
                if !mount.is_read_only && !matches!(kind, Kind::Log) {
                    self.claim_writers.insert(container.into());
                }
                let directory = self.directory(&mount.source, &name);
                name = CLAIM_VOLUME.into();
                (json!({ "persistentVolumeClaim": { "claimName": self.claim() } }), Some(directory))
            }
        };
        volume["name"] = json!(name);
        self.of_pod.insert(name.clone(), volume);
        Some(
            json!({ "name": name, "mountPath": mount.target, "subPath": sub_path, "readOnly": mount.is_read_only.then_some(true) }),
        )
    }

    /// Returns a source's directory on the PVC. The name must not depend on the order of the services, or a later
    /// import would lose data.
    fn directory(&mut self, source: &Source, fallback: &str) -> String {
        if let Some((_, directory)) = self.on_claim.iter().find(|(other, _)| other == source) {
            return directory.clone();
        }
        let plain = |name: &str| name.replace(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c), "+");
        let directory = match source {
            Source::Volume(name) => plain(name),
            Source::Copied(path) => plain(&format!("host{}", path.display())),
            _ => format!("bind+{fallback}"),
        };
        self.on_claim.push((source.clone(), directory.clone()));
        directory
    }
}

/// Chooses the directory for `spec.state`: the subnet template's scores directory, or else the first data directory
/// that only the main service uses.
pub(super) fn choose_state(services: &[Service]) -> Option<State> {
    let program = &services[0];
    let users = |mount: &Mount| {
        services.iter().flat_map(|service| &service.mounts).filter(|other| other.source == mount.source).count()
    };
    let has_scores = program.mounts.iter().any(|mount| mount.target.ends_with("/.bittensor"));
    let own = program
        .mounts
        .iter()
        .filter(|mount| !mount.is_read_only && users(mount) == 1 && !mount.target.contains(['$', ':']));
    let own = own.filter(|mount| matches!(kind(mount, program), Kind::Data));
    let state = own.min_by_key(|mount| {
        (!mount.target.ends_with("/.bittensor/miners"), mount.target.contains("log") || mount.target.contains("cache"))
    });
    let is_taken = program.mounts.iter().any(|mount| mount.target.ends_with("/.bittensor/miners"));
    match state {
        Some(mount) if is_taken || !has_scores => Some((mount.target.clone(), Some(mount.source.clone()))),
        _ => (!is_taken).then(|| (SCORES.into(), None)),
    }
}

/// Returns whether a Secret can hold a file or directory. It has a size limit, and no subdirectories.
fn fits_secret(path: &Path) -> bool {
    let files: Vec<PathBuf> = match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => vec![path.into()],
    };
    let bytes: u64 = files.iter().filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum();
    bytes <= MAX_BYTES as u64 && !files.iter().any(|file| file.is_dir())
}

/// Returns whether the import can continue without this host mount: the time zone, or the Docker socket, which
/// [`docker::connect`] has already asked about.
fn is_expendable(mount: &Mount) -> bool {
    docker::is_socket(mount) || matches!(&*mount.target, "/etc/localtime" | "/etc/timezone")
}

fn volume_name(container: &str, mount: &Mount) -> String {
    slug(&format!("{container}{}", mount.target), 50).replace("mycelium-", "")
}

/// Returns whether the user is not permitted to read a directory. A database's directory has a different owner, so it
/// can only be read through Docker.
fn is_foreign(path: &Path) -> bool {
    fs::read_dir(on_disk(path)).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

pub(super) fn home(program: &Service) -> String {
    program
        .environment
        .get("HOME")
        .filter(|home| !home.text.has_secret())
        .map_or("/root".into(), |home| home.text.reveal())
}

/// Adds volumes for the usual home directories of a pm2 app that runs from an image. Under pm2 all files were
/// persistent, but volumes at other paths would hide the image's files.
pub(super) fn keep_home(app: &mut Service, role: Role) {
    // A miner cannot serve requests while it downloads its models.
    let kept: &[&str] = if role == Role::Miner { &["~/.bittensor", CACHE] } else { &["~/.bittensor"] };
    for path in kept {
        let target = path.replacen('~', home(app).trim_end_matches('/'), 1);
        app.mounts.push(Mount::new(&app.place, Source::Bind(path.into()), &target, false));
    }
    let message =
        format!("with an image, the pod keeps only `{}`: to keep all files, run it from git", kept.join("` and `"));
    app.report.warn(&app.place, message);
}

/// Warns if a miner's `~/.cache` is not persistent. The user has to decide, because a volume would hide any models that
/// the image has there.
pub(super) fn mention_cache(miner: &mut Service) {
    let path = CACHE.replacen('~', home(miner).trim_end_matches('/'), 1);
    if !miner.mounts.iter().any(|mount| mount.target.contains("cache") || Path::new(&path).starts_with(&mount.target)) {
        let message =
            format!("if the miner downloads models, each restart repeats that: pass `{}`", flag("--keep-path", &path));
        miner.report.warn(&miner.place, message);
    }
}

/// Adds a volume for the subnet template's scores directory, if another directory was chosen as `spec.state`.
pub(super) fn keep_scores(program: &mut Service, state: Option<&State>) {
    let path = SCORES.replacen('~', home(program).trim_end_matches('/'), 1);
    let is_mounted =
        |mount: &Mount| Path::new(&path).starts_with(&mount.target) || mount.target.ends_with(&SCORES[1..]);
    if matches!(state, Some((_, Some(_)))) && !program.mounts.iter().any(is_mounted) {
        let source = Source::Volume(format!("{}{path}", program.name));
        program.mounts.push(Mount::new(&program.place, source, &path, false));
    }
}

/// Adds a volume for each `--keep-path` directory. Docker preserves a container's files across restarts, but Kubernetes
/// does not.
pub(super) fn keep_paths(program: &mut Service, state: Option<&State>, paths: &[String]) {
    let state = state.map(|(path, _)| path.replacen('~', &home(program), 1));
    // Sort the paths, so that the order of the flags cannot move data to another directory on the PVC.
    for path in BTreeSet::from_iter(paths) {
        let mut mounted = program.mounts.iter().map(|mount| &mount.target).chain(&state);
        if let Some(target) = mounted.find(|target| Path::new(path).starts_with(target)) {
            let message = format!("--keep-path has no effect on `{path}`, which belongs to the mount `{target}`");
            program.report.obstacle(&program.place, message);
        } else {
            let source = Source::Volume(format!("{}{path}", program.name));
            program.mounts.push(Mount::new(&program.place, source, path, false));
            let message =
                format!("`{path}` becomes a volume, so no update changes its files: it must not contain code");
            program.report.warn(&program.place, message);
        }
    }
}

fn host_path(mount: &Mount, path: &Path) -> Value {
    let kind = match mount.source {
        // Without the type, a pod that starts before Docker would leave a directory in the socket's place.
        _ if docker::is_socket(mount) => Some("Socket"),
        Source::Host(_) if path.is_dir() || !path.exists() => Some("DirectoryOrCreate"),
        _ => None,
    };
    json!({ "hostPath": { "path": path, "type": kind } })
}

/// Returns the file or directory that the user uploads as a Secret for this mount, if any.
pub(super) fn uploaded<'a>(mount: &'a Mount, service: &Service) -> Option<&'a Path> {
    match (&mount.source, kind(mount, service)) {
        (Source::Bind(path), Kind::Files { .. }) => Some(path),
        _ => None,
    }
}

fn kind(mount: &Mount, service: &Service) -> Kind {
    let path = match &mount.source {
        Source::Copied(_) => return Kind::MoreData,
        Source::Memory(size) => return Kind::Empty(json!({ "medium": "Memory", "sizeLimit": size.map(quantity) })),
        _ if !mount.is_read_only && settings::is_bittensor_directory(mount) => return Kind::MoreData,
        _ if WalletMount::of(mount, service).is_some() => return Kind::Wallet,
        Source::Host(_) => return Kind::System,
        Source::Volume(_) => return Kind::Data,
        Source::Bind(path) => path,
    };
    if mount.is_written && !path.is_file() && path.parent().is_some_and(|parent| parent.starts_with("/var/log")) {
        return Kind::Log;
    }
    if docker::is_socket(mount) || path == Path::new("/") || SYSTEM.split(' ').any(|system| path.starts_with(system)) {
        return Kind::System;
    }
    let (local, target) = (on_disk(path), Path::new(&mount.target));
    let entries = fs::read_dir(&local).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_project = path.file_name().is_none() || Some(path.as_path()) == mount.place.file.parent();
    let is_file = local.is_file()
        || (!local.exists() && (target.extension().is_some_and(|end| end != "d") || target.ends_with(".env")));
    if is_project || entries.take(10_000).any(|entry| entry.extension().is_some_and(|end| end == "py")) {
        Kind::Code
    } else if is_file {
        Kind::Files { is_directory: false }
    } else if !mount.is_written || target.ends_with("docker-entrypoint-initdb.d") {
        Kind::Files { is_directory: true }
    } else {
        Kind::Data
    }
}
