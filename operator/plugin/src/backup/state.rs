//! `backup state`: saves one workload's state volume in a single archive.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use crds::v1alpha1::files::DATA_VOLUME;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use sidecar_data::{ExportReport, Reason, describe};

use super::flags::Transfer;
use super::loss::check_replacement;
use super::save::has_stayed_stopped;
use crate::cluster::storage;
use crate::cluster::target::Target;
use crate::volume;
use crate::volume::pod::VolumePod;
use crate::volume::transfer::Download;

/// Saves the state volume, and fails if the archive is no full replacement for `file`. Returns warnings about what
/// `backup state` never saves.
pub(crate) fn save(
    target: &Target,
    pod: &VolumePod,
    transfer: &Transfer,
    archive: Download<'_>,
    file: &Path,
) -> Result<Vec<String>> {
    let (limit, is_stopped) = (transfer.limit(), !target.may_run() && transfer.max_mib.is_none());
    let flags: &[&str] = if is_stopped { &[&limit, "--stopped"] } else { &[&limit] };
    let report = volume::read(target, || pod.export(0, flags, archive))?;
    ensure!(!is_stopped || has_stayed_stopped(target)?, "its pod started during the copy: try again");
    check_state(target, &report, file).context("nothing was saved")?;
    let mut omissions: Vec<_> =
        report.skipped.iter().map(|wallet| format!("the archive leaves out {wallet}")).collect();
    let claims = storage::template_claims(&target.workload).into_values();
    omissions.extend(claims.map(|claim| format!("the archive lacks the PVC `{claim}`: use `backup all`")));
    Ok(omissions)
}

/// Fails if the new archive lacks data of the volume, or if the volume has lost data that `file` contains.
fn check_state(target: &Target, report: &ExportReport, file: &Path) -> Result<()> {
    let missing: Vec<_> = report.skipped.iter().filter(|one| one.reason != Reason::Key).collect();
    if let Some(first) = missing.first() {
        let fix = match first.reason {
            Reason::TooLarge => "remove --max-mib".into(),
            Reason::Busy | Reason::InUse => {
                format!("run `kubectl mycelium stop {}` first", target.workload.reference())
            }
            _ => "make it readable".into(),
        };
        bail!("there is no usable copy of {}: {fix}, or add it to spec.state.exclude", describe(missing));
    }
    let claim = storage::data_claims(target)?.remove(DATA_VOLUME);
    ensure!(
        !report.data_files.is_empty(),
        "the volume contains no data: check that state.path is where the validator writes"
    );
    let Some(claim) = claim else { return Ok(()) };
    let claim: PersistentVolumeClaim = target.kubectl.get(&[&format!("persistentvolumeclaim/{claim}")])?;
    check_replacement(file, &claim.metadata, report, &storage::settings(&target.workload).exclude)
}
