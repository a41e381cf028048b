//! Saves and restores the store of a Network, through the sidecar of one of its validators.

use std::fs::File;
use std::process::Stdio;

use anyhow::{Result, ensure};

use crate::cluster::sidecar::exec;
use crate::cluster::target::Target;
use crate::volume::transfer::{Data, Download, upload};

pub(crate) fn restore(target: &Target, snapshot: File, replace: bool) -> Result<()> {
    let mut command = vec!["snapshot", "restore", "-"];
    if replace {
        command.push("--replace");
    }
    let (pod, activity) = (store_pod(target)?, format!("restoring the store of {}", target.workload.network()));
    upload(snapshot, &activity, |input| exec(&target.kubectl, &pod, &command, Some(input), Stdio::null()))
}

pub(crate) fn save(target: &Target, snapshot: Download<'_>) -> Result<()> {
    let pod = store_pod(target)?;
    snapshot.receive(|output| exec(&target.kubectl, &pod, &["snapshot", "save"], None, output))?;
    Data::Store.check_download(snapshot.file)
}

fn store_pod(target: &Target) -> Result<String> {
    ensure!(target.workload.is_validator(), "a miner has no copy of the store: name a validator of its Network");
    target.pod().map(|_| target.object_name())
}
