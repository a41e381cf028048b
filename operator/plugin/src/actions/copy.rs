//! `copy`: streams a directory of the old program to the volumes of a pod that waits for its data.
//!
//! A temporary pod has the container's volumes at the same paths, below one directory. So a copy can span several volumes.

mod archive;
mod report;
mod rules;

use std::collections::BTreeSet;
use std::io::{self, BufRead, Read};
use std::path::{Component, Path, PathBuf};
use std::process::Stdio;
use std::thread;

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::source::{HOME, WORK_TREE};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use self::archive::Packer;
pub(crate) use self::report::{Cause, Omission, Report};
pub(crate) use self::rules::{Pass, is_package_metadata};
use self::rules::{Rules, plain};
use super::first_start::{self, COPIED, COPYING};
use super::prepare;
use super::space::Space;
use super::target::Target;
use super::volume_pod::{DIRECTORY, containers, items, state_volume};
use crate::kubectl::Kubectl;
use crate::output::{self, shell};
use crate::wait::Timeout;

/// Copy a directory of the old program to an imported node, before its first start. `import --with-data` prints these commands.
///
/// Only the free space limits the size of a copy. It leaves out wallets, files with keys and virtual environments, and lists them. Of a clone, it takes
/// only the files that git does not track or that differ from the commit.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium copy val-1 ./data /app/data
  docker cp subnet-db-1:/data/. - | kubectl mycelium copy val-1 - db:/data")]
pub(crate) struct Args {
    /// NAME, validator/NAME or miner/NAME.
    name: String,
    /// A local directory or file, or `-` for a tar archive on standard input.
    from: PathBuf,
    /// Its path in the pod. It starts with `/` or `~/`. Default container: the first one.
    #[arg(value_name = "[CONTAINER:]PATH")]
    to: String,
    /// Leave out this path, which is relative to FROM.
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    exclude: Vec<PathBuf>,
    /// Keep a file or directory that the command mistakes for a wallet or its key.
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    not_a_key: Vec<PathBuf>,
    /// Succeed without a copy if FROM does not exist.
    #[arg(long)]
    optional: bool,
    /// Write into the volumes of an earlier node with this name. Files with other names stay, which can damage a database.
    #[arg(long)]
    merge: bool,
    /// Accept files that change during the copy, because other programs use FROM too.
    #[arg(long)]
    in_use: bool,
    /// Take only the files that were written at this Unix time or later, to complete an earlier copy.
    #[arg(long, value_name = "SECONDS")]
    since: Option<i64>,
    #[command(flatten)]
    space: Space,
    #[command(flatten)]
    timeout: Timeout,
}

/// One copy, for this command and for `adopt`.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent options")]
pub(crate) struct Request {
    /// `None` for a tar archive in the input.
    pub(crate) from: Option<PathBuf>,
    pub(crate) to: String,
    pub(crate) excluded: Vec<PathBuf>,
    pub(crate) not_a_key: Vec<PathBuf>,
    pub(crate) pass: Pass,
    pub(crate) is_optional: bool,
    pub(crate) is_in_use: bool,
    /// Whether `prepare` is known to have installed the commit.
    pub(crate) is_prepared: bool,
    /// Whether the files are known to be those of a pm2 app, even if its pod runs an image.
    pub(crate) is_of_pm2: bool,
    pub(crate) may_merge: bool,
    pub(crate) space: Space,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let request = Request {
        from: (args.from != Path::new("-")).then(|| args.from.clone()),
        to: args.to.clone(),
        excluded: args.exclude.clone(),
        not_a_key: args.not_a_key.clone(),
        pass: args.since.map_or(Pass::Everything, Pass::Since),
        is_optional: args.optional,
        is_in_use: args.in_use,
        is_prepared: false,
        is_of_pm2: false,
        may_merge: args.merge,
        space: args.space,
    };
    let target = first_start::find_held(kubectl, &args.name)?;
    for Omission { path, cause, .. } in copy(&target, &request, io::stdin().lock(), &args.timeout)?.omitted {
        let level = if cause.is_harmless() { "note" } else { "warning" };
        let fix = match cause {
            Cause::Symlink(_) => ". If the program needs it, copy it by itself".into(),
            _ if cause.is_guess() => {
                format!(". If it has none, repeat the copy with `--not-a-key={}`", shell([&*path.to_string_lossy()]))
            }
            _ => String::new(),
        };
        output::note(&output::line(&format!("{level}: `{}` is left out: {cause}{fix}", path.display())));
    }
    Ok(())
}

/// Reports what [`copy`] would do. It needs no cluster.
pub(crate) fn scan(request: &Request, runs_from_git: bool, input: impl Read) -> Result<Report> {
    let to = &path_in_pod(&request.to, Path::new(HOME));
    let mut rules = request.rules(runs_from_git);
    if let Some(clone) = request.from.as_ref().filter(|from| is_clone(from, to)) {
        rules.leave_commit(clone)?;
    }
    let packer = Packer::new(None::<io::Sink>, to, rules);
    match &request.from {
        Some(from) => packer.pack_local(from),
        None => packer.pack_stream(input),
    }
}

/// `target` comes from [`first_start::find_held`].
pub(crate) fn copy(target: &Target, request: &Request, mut input: impl BufRead, timeout: &Timeout) -> Result<Report> {
    let key = format!("{COPYING}{:.16x}", Sha256::digest(&request.to));
    let annotate = |annotations: Value| target.patch_node(&json!({ "metadata": { "annotations": annotations } }));
    // A script that ignores a failure must not pass `start`.
    annotate(json!({ &key: request.to }))?;
    let scheduled = first_start::until_scheduled(target, timeout)?;
    let is_file = request.from.as_deref().is_some_and(Path::is_file);
    let place = match destination(&json!(scheduled.pod()?), &request.to, &request.excluded, is_file) {
        Ok(found) => found,
        // No later attempt with this path could remove the annotation.
        Err(error) => return annotate(json!({ &key: null })).and(Err(error)),
    };
    let mut report = Report::default();
    match source(request.from.as_deref(), &mut input) {
        Err(_) if request.is_optional && request.from.is_none() => {
            output::note(&output::line(&format!("note: nothing is copied to {}: the input is empty", request.to)));
        }
        Err(error) if request.is_optional => output::note(&format!("note: nothing is copied: {error:#}")),
        from => report = send(&scheduled, from?.as_deref(), input, &place, request, timeout)?,
    }
    annotate(json!({ &key: null, COPIED: "true" }))?;
    Ok(report)
}

impl Request {
    fn rules(&self, runs_from_git: bool) -> Rules {
        let mut rules = Rules::new(&self.excluded, &self.not_a_key, runs_from_git);
        rules.is_in_use = self.is_in_use;
        rules.has_local_links |= self.is_of_pm2;
        rules.pass = self.pass.clone();
        rules
    }
}

/// The mounts of [`destination`] that are a whole volume, each with the pod's `fsGroup`.
fn volume_roots(pod: &Value, container: &Value) -> Vec<(PathBuf, u64)> {
    let Some(group) = pod["spec"]["securityContext"]["fsGroup"].as_u64() else { return Vec::new() };
    let whole = items(&container["volumeMounts"]).filter(|mount| mount["subPath"].is_null());
    whole.filter_map(|mount| Some((plain(mount["mountPath"].as_str()?.strip_prefix(DIRECTORY)?), group))).collect()
}

fn send(
    target: &Target,
    from: Option<&Path>,
    input: impl Read,
    (to, container): &(PathBuf, Value),
    request: &Request,
    timeout: &Timeout,
) -> Result<Report> {
    let pod = json!(target.pod()?);
    let claim = state_volume(&pod).and_then(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
    if let Some(claim) = claim.filter(|_| !request.may_merge) {
        refuse_used_volume(target, claim)?;
    }
    let mut rules = request.rules(!target.node.spec["source"].is_null());
    rules.volume_roots = volume_roots(&pod, container);
    if let Some(clone) = from.filter(|from| is_clone(from, to)) {
        for path in rules.leave_commit(clone)? {
            output::note(&output::line(&format!(
                "note: your version of `{}` replaces that of the commit",
                path.display()
            )));
        }
    }
    rules.room = claim.and_then(|claim| request.space.of_claim(target, claim));
    if let Some((room, from)) = rules.room.as_ref().zip(from) {
        room.check(rules.size_of(from, to))?;
    }

    let steps = if request.is_prepared { Vec::new() } else { prepare::installation(&pod) };
    let volumes = prepare::run_pod(target, prepare::manifest(&pod, &BTreeSet::new(), container, steps)?, timeout)?;
    let (reader, writer) = io::pipe()?;
    let (packed, unpacked) = thread::scope(|scope| {
        let unpacking = scope.spawn(|| volumes.state(&["unpack"], Some(reader.into()), Stdio::null()));
        let archive = Packer::new(Some(writer), to, rules);
        let packed = match from {
            Some(path) => archive.pack_local(path),
            None => archive.pack_stream(input),
        };
        (packed, unpacking.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    // Each side fails when the other one does.
    let is_result = |error: &anyhow::Error| {
        error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    };
    if packed.as_ref().err().is_none_or(is_result) {
        unpacked?;
    }
    let report = packed?;
    target.say(&format!("has the copy in {} (files: {}, bytes: {})", request.to, report.files, report.bytes))?;
    Ok(report)
}

fn is_clone(from: &Path, to: &Path) -> bool {
    to == Path::new(WORK_TREE) && from.join(".git").exists()
}

/// `None` for the input.
fn source(from: Option<&Path>, input: &mut impl BufRead) -> Result<Option<PathBuf>> {
    let Some(from) = from else {
        ensure!(!input.fill_buf()?.is_empty(), "standard input is empty: check the command before the `|`");
        return Ok(None);
    };
    from.canonicalize().map(Some).with_context(|| format!("cannot read `{}`", from.display()))
}

/// Splits `CONTAINER:PATH`.
pub(crate) fn split_container(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|(name, _)| !name.contains('/'))
}

fn path_in_pod(text: &str, home: &Path) -> PathBuf {
    let path = Path::new(split_container(text).map_or(text, |(_, path)| path));
    path.strip_prefix("~").map_or(path.to_owned(), |rest| home.join(rest))
}

/// The path in the archive, and the user and the mounts of the temporary pod.
pub(super) fn destination(pod: &Value, text: &str, excluded: &[PathBuf], is_file: bool) -> Result<(PathBuf, Value)> {
    let named = split_container(text);
    let container = containers(pod).find(|one| named.is_none_or(|(name, _)| one["name"] == name));
    let container =
        container.with_context(|| format!("`{text}` names no container of the pod: use a name of its template"))?;
    let home = items(&container["env"]).filter(|variable| variable["name"] == "HOME").last();
    let home = Path::new(home.and_then(|home| home["value"].as_str()).unwrap_or("/root"));
    let path = path_in_pod(text, home);

    let claims: Vec<_> =
        items(&pod["spec"]["volumes"]).filter(|volume| volume["persistentVolumeClaim"].is_object()).collect();
    let with = |mounts: Vec<Value>| json!({ "securityContext": container["securityContext"], "volumeMounts": mounts });
    let (mut mounts, mut permanent) = (Vec::new(), Vec::new());
    for mount in
        items(&container["volumeMounts"]).filter(|mount| claims.iter().any(|claim| claim["name"] == mount["name"]))
    {
        let own = mount["mountPath"].as_str().unwrap_or_default();
        // The kubelet would create a directory for a mounted file that does not exist yet.
        if let Some(file) = mount["subPath"].as_str()
            && path == Path::new(own)
            && is_file
        {
            return Ok((file.into(), with(vec![json!({ "name": mount["name"], "mountPath": DIRECTORY })])));
        }
        let is_excluded = |below: &Path| excluded.iter().any(|excluded| below.starts_with(excluded));
        if path.starts_with(own) || Path::new(own).strip_prefix(&path).is_ok_and(|below| !is_excluded(below)) {
            mounts.push(
                json!({ "name": mount["name"], "subPath": mount["subPath"], "mountPath": format!("{DIRECTORY}{own}") }),
            );
        }
        permanent.push(own);
    }
    ensure!(
        permanent.iter().any(|own| path.starts_with(own))
            && !path.components().any(|part| part == Component::ParentDir),
        "`{}` is on no permanent volume of the container: choose a path in one of [{}]",
        path.display(),
        permanent.join(", ")
    );
    Ok((path, with(mounts)))
}

/// A node that was deleted and applied again waits again, although its volumes have newer data than the old machine.
fn refuse_used_volume(target: &Target, name: &str) -> Result<()> {
    let claim: PersistentVolumeClaim = target.kubectl.get(&["persistentvolumeclaim", name])?;
    ensure!(
        claim.metadata.creation_timestamp >= target.node.metadata.creation_timestamp,
        "the claim `{name}` is from an earlier node, and may have newer data: to use that, run `start --force`. \
         Otherwise delete the node and its claims and apply it again, or pass --merge"
    );
    Ok(())
}
