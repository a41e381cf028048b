//! `copy`: copies data to an imported validator or miner before its first start.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::space::Space;
use crate::cluster::target::Target;
use crate::cluster::wait::Timeout;
use crate::migrate::copy::{Cause, CopyError, Omission, Pass, Request, copy};
use crate::output::{self, shell};

/// Copy data to an imported validator or miner before its first start.
///
/// `import` prints the `copy` commands that you need. The size of a copy is limited only by free disk
/// space.
///
/// Wallets, files that contain keys, and virtual environments are skipped and listed in the output. From a git clone,
/// only untracked and modified files are copied.
///
/// The command needs permission to create, list, delete and exec in pods, patch the resource, get PVCs and Secrets, and
/// get, create and patch ConfigMaps. The check of free space needs permission to get nodes/proxy.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium copy val-1 ./data /app/data
  docker cp subnet-db-1:/data/. - | kubectl mycelium copy val-1 - db:/data")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// Local directory or file to copy, or `-` to read a tar archive from standard input.
    from: PathBuf,
    /// Destination in the pod, starting with `/` or `~/`. CONTAINER defaults to the first container.
    #[arg(value_name = "[CONTAINER:]PATH")]
    to: String,
    /// Exclude this path, relative to FROM.
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    exclude: Vec<PathBuf>,
    /// Copy a file or directory that was wrongly detected as a wallet or a wallet key.
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    not_a_key: Vec<PathBuf>,
    /// Do not fail if FROM does not exist.
    #[arg(long)]
    optional: bool,
    /// Copy into volumes left by an earlier validator or miner of the same name. Old files remain unless they are
    /// overwritten, which can corrupt a database.
    #[arg(long)]
    merge: bool,
    /// Allow files to change during the copy. Use this if other processes also use FROM.
    #[arg(long)]
    in_use: bool,
    /// Copy only files modified at or after this Unix time, to bring an earlier copy up to date.
    #[arg(long, value_name = "SECONDS")]
    since: Option<i64>,
    #[command(flatten)]
    space: Space,
    #[command(flatten)]
    timeout: Timeout,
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
    let target = Target::find_for_hold(kubectl, &args.name, &args.timeout)?;
    let report = copy(&target, &request, io::stdin().lock(), &args.timeout).map_err(|error| match error {
        CopyError::DiskFull(full) => full.with_flag(),
        CopyError::UsedVolume(_) => anyhow!(
            "{error}: to use that data, run `start --force`. Otherwise delete the resource and its PVCs, and apply it again, or pass --merge"
        ),
        CopyError::Transfer(error) => error,
    })?;
    for Omission { path, cause, .. } in report.omitted {
        let level = if cause.is_harmless() { "note" } else { "warning" };
        let fix = match cause {
            Cause::Symlink(_) => ". If it is needed, copy it separately".into(),
            _ if cause.is_guess() => {
                format!(". If it does not, repeat the copy with `--not-a-key={}`", shell([&*path.to_string_lossy()]))
            }
            _ => String::new(),
        };
        output::note(&output::line(&format!("{level}: `{}` is left out: {cause}{fix}", path.display())));
    }
    Ok(())
}
