//! `copy`: streams a directory of the old program to the volumes of a pod that waits for its data.
//!
//! A temporary pod has the container's volumes at the same paths, below one directory. So a copy can span several volumes.

mod archive;

use std::collections::BTreeSet;
use std::io::{self, BufRead as _};
use std::path::{Component, Path, PathBuf};
use std::process::Stdio;
use std::thread;

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::source::WORK_TREE;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use self::archive::{Packer, Rules};
use super::first_start::{self, COPIED, COPYING};
use super::prepare;
use super::space::Space;
use super::target::Target;
use super::volume_pod::{DIRECTORY, containers, items, state_volume};
use crate::kubectl::Kubectl;
use crate::output;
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

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = first_start::find_held(kubectl, &args.name)?;
    let key = format!("{COPYING}{:.16x}", Sha256::digest(&args.to));
    let annotate = |annotations: Value| target.patch_node(&json!({ "metadata": { "annotations": annotations } }));
    // A script that ignores a failure must not pass `start`.
    annotate(json!({ &key: args.to }))?;
    let scheduled = first_start::until_scheduled(&target, &args.timeout)?;
    let (to, container) = match destination(&json!(scheduled.pod()?), &args.to, &args.exclude, args.from.is_file()) {
        Ok(found) => found,
        // No later attempt with this path could remove the annotation.
        Err(error) => return annotate(json!({ &key: null })).and(Err(error)),
    };
    match source(&args.from) {
        Err(_) if args.optional && args.from == Path::new("-") => {
            output::note(&output::line(&format!("note: nothing is copied to {}: the input is empty", args.to)));
        }
        Err(error) if args.optional => output::note(&format!("note: nothing is copied: {error:#}")),
        from => send(&scheduled, from?.as_deref(), &to, &container, args)?,
    }
    annotate(json!({ &key: null, COPIED: "true" }))
}

fn send(target: &Target, from: Option<&Path>, to: &Path, container: &Value, args: &Args) -> Result<()> {
    let pod = json!(target.pod()?);
    let claim = state_volume(&pod).and_then(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
    if let Some(claim) = claim.filter(|_| !args.merge) {
        refuse_used_volume(target, claim)?;
    }
    let mut rules = Rules::new(&args.exclude, &args.not_a_key, !target.node.spec["source"].is_null());
    rules.is_in_use = args.in_use;
    rules.since = args.since;
    if let Some(clone) = from.filter(|from| is_clone(from, to)) {
        for path in rules.leave_commit(clone)? {
            output::note(&output::line(&format!(
                "note: your version of `{}` replaces that of the commit",
                path.display()
            )));
        }
    }
    rules.room = claim.and_then(|claim| args.space.of_claim(target, claim));
    if let Some((room, from)) = rules.room.as_ref().zip(from) {
        room.check(rules.size_of(from, to))?;
    }

    let volumes = prepare::start_pod(target, &BTreeSet::new(), container, None, &args.timeout)?;
    let (reader, writer) = io::pipe()?;
    let (packed, unpacked) = thread::scope(|scope| {
        let unpacking = scope.spawn(|| volumes.state(&["unpack"], Some(reader.into()), Stdio::null()));
        let archive = Packer::new(writer, to, rules);
        let packed = match from {
            Some(path) => archive.pack_local(path),
            None => archive.pack_stream(io::stdin().lock()),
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
    let (files, bytes) = packed?;
    target.say(&format!("has the copy in {} (files: {files}, bytes: {bytes})", args.to))
}

fn is_clone(from: &Path, to: &Path) -> bool {
    to == Path::new(WORK_TREE) && from.join(".git").exists()
}

/// The bytes that a copy would write.
pub(crate) fn size_of(from: &Path, to: &str, excluded: &[PathBuf]) -> Result<u64> {
    let mut rules = Rules::new(excluded, &[], true);
    if is_clone(from, Path::new(to)) {
        rules.leave_commit(from)?;
    }
    Ok(rules.size_of(from, Path::new(to)))
}

/// `None` for standard input.
fn source(from: &Path) -> Result<Option<PathBuf>> {
    if from == Path::new("-") {
        ensure!(
            !io::stdin().lock().fill_buf()?.is_empty(),
            "standard input is empty: check the command before the `|`"
        );
        return Ok(None);
    }
    from.canonicalize().map(Some).with_context(|| format!("cannot read `{}`", from.display()))
}

/// The path in the archive, and the user and the mounts of the temporary pod.
pub(super) fn destination(pod: &Value, text: &str, excluded: &[PathBuf], is_file: bool) -> Result<(PathBuf, Value)> {
    let named = text.split_once(':').filter(|(name, _)| !name.contains('/'));
    let container = containers(pod).find(|one| named.is_none_or(|(name, _)| one["name"] == name));
    let container =
        container.with_context(|| format!("`{text}` names no container of the pod: use a name of its template"))?;
    let home = items(&container["env"]).filter(|variable| variable["name"] == "HOME").last();
    let home = Path::new(home.and_then(|home| home["value"].as_str()).unwrap_or("/root"));
    let path = Path::new(named.map_or(text, |(_, path)| path));
    let path = path.strip_prefix("~").map_or(path.to_owned(), |rest| home.join(rest));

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
