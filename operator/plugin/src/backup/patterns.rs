//! Builds the patterns that exclude files from a volume's backup.
//!
//! The sidecar only sees paths on the volume, so it cannot tell that a PVC is mounted at `~/.cache/huggingface` or
//! `~/.bittensor/wallets`. The plugin passes such paths to the sidecar as exclusion patterns, which also makes a
//! restore leave them untouched.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crds::v1alpha1::files::DATA_VOLUME;
use sidecar_data::{Class, caches_below};

use crate::cluster::pod_spec::{containers, mounts};
use crate::cluster::storage;
use crate::cluster::workload::Workload;

/// Returns a volume's exclusion patterns. The user's patterns come last, so that a `!` pattern can include a cache
/// again.
pub(super) fn of_volume(workload: &Workload, volume: &str) -> Vec<String> {
    let mounts = mounts_of(workload, volume);
    let wallets = mounts.iter().filter(|mount| mount.is_wallet()).map(|mount| pattern(&mount.sub_path));
    let mut patterns: Vec<_> = caches(&mounts).iter().map(|path| pattern(path)).chain(wallets).collect();
    patterns.extend(storage::settings(workload).exclude);
    patterns
}

/// Returns whether [`of_volume`] excludes a wallet, in which case the user must be told.
pub(super) fn has_wallet(workload: &Workload, volume: &str) -> bool {
    mounts_of(workload, volume).iter().any(Mount::is_wallet)
}

/// A directory on a volume, and the path at which the pod mounts it.
struct Mount {
    sub_path: PathBuf,
    in_pod: PathBuf,
}

impl Mount {
    fn is_wallet(&self) -> bool {
        Class::of_path(&self.in_pod, true) == Class::Key
    }
}

fn mounts_of(workload: &Workload, volume: &str) -> Vec<Mount> {
    // Skip this volume, because the patterns would also match in its git checkout and home directory.
    if volume == DATA_VOLUME && workload.has_source() {
        return Vec::new();
    }
    let (template, mut found) = (storage::template(workload), Vec::new());
    for mount in containers(&template).flat_map(mounts) {
        if mount.name == volume && mount.sub_path_expr.is_none() {
            let sub_path = mount.sub_path.clone().unwrap_or_default().into();
            found.push(Mount { sub_path, in_pod: mount.mount_path.clone().into() });
        }
    }
    if volume == DATA_VOLUME
        && let Some(path) = workload.spec["state"]["path"].as_str()
    {
        found.push(Mount { sub_path: PathBuf::new(), in_pod: path.into() });
    }
    found
}

/// Returns the paths on a volume that the pod uses as download caches.
fn caches(mounts: &[Mount]) -> BTreeSet<PathBuf> {
    // A path only counts if it is a cache in every mount of its directory. Otherwise it may contain scores.
    let mut by_directory = BTreeMap::<_, BTreeSet<PathBuf>>::new();
    for Mount { sub_path, in_pod } in mounts {
        let found: BTreeSet<_> = caches_below(in_pod).map(|cache| sub_path.join(cache)).collect();
        by_directory.entry(sub_path).or_insert_with(|| found.clone()).retain(|cache| found.contains(cache));
    }
    by_directory.into_values().flatten().collect()
}

/// Returns the gitignore pattern that matches exactly this path.
fn pattern(path: &Path) -> String {
    let mut pattern = String::new();
    for part in path.iter().filter(|part| *part != ".") {
        pattern.push('/');
        for sign in part.to_string_lossy().chars() {
            if "\\*?[]{} ".contains(sign) {
                pattern.push('\\');
            }
            pattern.push(sign);
        }
    }
    if pattern.is_empty() { "/*".into() } else { pattern }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use sidecar_data::Exclusions;

    use super::*;

    /// Returns the sample files that a backup would save from a volume with these mounts.
    fn saved(mounts: &[(&str, Option<&str>)], exclude: &[&str]) -> Vec<&'static str> {
        let mounts: Value = mounts
            .iter()
            .map(|(path, sub_path)| json!({ "name": "a", "mountPath": path, "subPath": sub_path }))
            .collect();
        let template = json!({ "spec": { "containers": [{ "name": "main", "volumeMounts": mounts }] } });
        let workload = json!({ "kind": "Validator", "metadata": {}, "spec": { "template": template, "state": { "exclude": exclude } } });
        let exclusions = Exclusions::new(&of_volume(&serde_json::from_value(workload).unwrap(), "a")).unwrap();
        let files = ["hub/model", "token", "[1]/hub/model", "1/hub/model"];
        files.into_iter().filter(|file| !exclusions.matches(Path::new(file), false)).collect()
    }

    #[test]
    fn caches_are_recognised_by_their_path_in_the_pod() {
        let (hugging_face, torch) = ("/root/.cache/huggingface", "/home/app/.cache/torch/");
        assert_eq!(saved(&[(hugging_face, None)], &[]), ["token", "[1]/hub/model", "1/hub/model"]);
        assert_eq!(saved(&[(hugging_face, Some("[1]"))], &[]), ["hub/model", "token", "1/hub/model"]);
        assert_eq!(saved(&[(torch, None)], &["!token"]), ["token"]);
        assert_eq!(saved(&[(torch, None), ("/data", None)], &[]).len(), 4);
        assert_eq!(saved(&[("/root/.cache/subnet", None)], &[]).len(), 4);
    }

    #[test]
    fn wallets_are_recognised_by_their_path_in_the_pod() {
        let wallets = "/root/.bittensor/wallets";
        assert_eq!(saved(&[(wallets, None)], &[]).len(), 0);
        assert_eq!(saved(&[(wallets, Some("1")), ("/data", None)], &[]), ["hub/model", "token", "[1]/hub/model"]);
    }
}
