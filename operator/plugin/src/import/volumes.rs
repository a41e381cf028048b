//! Turns mounts into `spec.state` and the volumes of the pod. It looks at the kinds and names of the user's files, and reads none.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::service::{Mount, Service, Source, quantity};
use super::settings::WalletMount;
use super::source::on_disk;
use super::text::slug;

/// Directories of the machine itself, not of the user's data.
const SYSTEM: &str = "/var/run /run /proc /sys /dev /etc /boot /usr /lib /var/log \
    /var/lib/docker /var/lib/containerd /var/lib/containers /var/lib/kubelet /var/lib/rancher /var/lib/etcd";
const CLAIM_VOLUME: &str = "volumes";

#[derive(Default)]
pub(super) struct Volumes {
    /// Start of the names of objects.
    prefix: String,
    allow_host_access: bool,
    /// `state.path`, with the source that it replaces.
    pub(super) state: Option<(String, Option<Source>)>,
    /// Volumes of the pod, by name.
    pub(super) of_pod: BTreeMap<String, Value>,
    /// Each source with its directory on the claim.
    on_claim: Vec<(Source, String)>,
    /// Secrets that the user creates, each with its argument for `--from-file`: the key, and the path.
    pub(super) files: BTreeMap<String, (&'static str, PathBuf)>,
}

/// What becomes of a mount.
enum Kind {
    Wallet,
    Data,
    Files { is_directory: bool },
    Code,
    System,
    Empty(Value),
}

impl Volumes {
    /// Chooses the state: the template's directory of scores, or else the first directory that only the program writes.
    pub(super) fn new(services: &[Service], prefix: &str, allow_host_access: bool) -> Self {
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
            (
                !mount.target.ends_with("/.bittensor/miners"),
                mount.target.contains("log") || mount.target.contains("cache"),
            )
        });
        let is_taken = program.mounts.iter().any(|mount| mount.target.ends_with("/.bittensor/miners"));
        let state = match state {
            Some(mount) if is_taken || !has_scores => Some((mount.target.clone(), Some(mount.source.clone()))),
            _ => (!is_taken).then(|| ("~/.bittensor/miners".into(), None)),
        };
        Self { prefix: prefix.into(), allow_host_access, state, ..Self::default() }
    }

    /// The name of the claim for all other data, if there is any.
    pub(super) fn claim(&self) -> Option<String> {
        (!self.on_claim.is_empty()).then(|| format!("{}-{CLAIM_VOLUME}", self.prefix))
    }

    /// `volumeMounts` of the container `name`.
    pub(super) fn mounts(&mut self, service: &mut Service, name: &str) -> Vec<Value> {
        let mounts = std::mem::take(&mut service.mounts);
        mounts.iter().filter_map(|mount| self.mount(mount, service, name)).collect()
    }

    fn mount(&mut self, mount: &Mount, service: &mut Service, container: &str) -> Option<Value> {
        let mut name = slug(&format!("{container}{}", mount.target), 50).replace("mycelium-", "");
        if self.of_pod.contains_key(&name) {
            name = format!("{name}-{}", self.of_pod.len());
        }
        let path = if let Source::Bind(path) = &mount.source { path.clone() } else { PathBuf::new() };
        let (mut volume, sub_path) = match kind(mount, service) {
            Kind::Wallet => return None,
            Kind::Code => {
                service.report.left_out(
                    &mount.place,
                    "volumes",
                    "this directory has source code. Build it into the image",
                );
                return None;
            }
            Kind::System if !service.keeps_host_access(self.allow_host_access, &mount.place, "volumes") => return None,
            Kind::System => (json!({ "hostPath": { "path": path } }), None),
            Kind::Empty(source) => {
                if mount.source == Source::Temporary {
                    name = "code".into();
                }
                (json!({ "emptyDir": source }), None)
            }
            Kind::Files { is_directory } => {
                let secret = format!("{}-{name}", self.prefix);
                service.report.warn(&mount.place, format!("this mount is read-only, and needs the Secret `{secret}`"));
                self.files.insert(secret.clone(), (if is_directory { "" } else { "file=" }, path));
                // Scripts stay executable.
                (
                    json!({ "secret": { "secretName": secret, "defaultMode": 0o555 } }),
                    (!is_directory).then(|| "file".into()),
                )
            }
            Kind::Data => {
                service.report.warn(&mount.place, "this volume starts empty: copy the old files if they are needed");
                if self.state.as_ref().is_some_and(|(_, source)| source.as_ref() == Some(&mount.source)) {
                    return None;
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

    /// The directory of a source on the claim. It must not depend on the order of the services, or a later import would lose data.
    fn directory(&mut self, source: &Source, fallback: &str) -> String {
        if let Some((_, directory)) = self.on_claim.iter().find(|(other, _)| other == source) {
            return directory.clone();
        }
        let directory = match source {
            Source::Volume(name) => name.replace(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c), "+"),
            _ => format!("bind+{fallback}"),
        };
        self.on_claim.push((source.clone(), directory.clone()));
        directory
    }
}

/// The file or directory that the user uploads for this mount.
pub(super) fn uploaded<'a>(mount: &'a Mount, service: &Service) -> Option<&'a Path> {
    match (&mount.source, kind(mount, service)) {
        (Source::Bind(path), Kind::Files { .. }) => Some(path),
        _ => None,
    }
}

fn kind(mount: &Mount, service: &Service) -> Kind {
    let path = match &mount.source {
        Source::Memory(size) => return Kind::Empty(json!({ "medium": "Memory", "sizeLimit": size.map(quantity) })),
        Source::Temporary => return Kind::Empty(json!({})),
        _ if WalletMount::of(mount, service).is_some() => return Kind::Wallet,
        Source::Volume(_) => return Kind::Data,
        Source::Bind(path) => path,
    };
    if path == Path::new("/") || SYSTEM.split(' ').any(|system| path.starts_with(system)) {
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
    } else if mount.is_read_only || target.ends_with("docker-entrypoint-initdb.d") {
        Kind::Files { is_directory: true }
    } else {
        Kind::Data
    }
}
