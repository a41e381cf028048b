//! The volumes in which the sidecar writes the wallet and the hook for the user's containers.

use crds::v1alpha1::WalletMode;
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Pod, Volume, VolumeMount};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::sidecar::mount;
use crate::model::workload::WorkloadSpec;

pub(crate) const WALLET_VOLUME: &str = "mycelium-wallet";
pub(crate) const HOOK_VOLUME: &str = "mycelium-hook";

/// Directory of the wallet in the sidecar's container.
const WALLET_DIR: &str = "/var/run/mycelium-wallet";
/// Directory of the hook in all containers. The sidecar writes this path into a file for `uv`.
pub(crate) const HOOK_DIR: &str = "/var/run/mycelium-hook";

/// Returns whether the user's code gets the Python hook, which forwards signing requests to the sidecar. Code that has
/// the hotkey itself does not need the hook.
pub(super) fn has_hook(spec: &WorkloadSpec) -> bool {
    spec.wallet_mode() == Some(WalletMode::Sidecar)
}

/// Returns a pod's wallet mode, which can differ from the mode in the spec.
pub(crate) fn mode_of(pod: &Pod) -> Option<WalletMode> {
    let has =
        |name: &str| pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(|volume| volume.name == name);
    has(WALLET_VOLUME).then(|| if has(HOOK_VOLUME) { WalletMode::Sidecar } else { WalletMode::Mounted })
}

pub(super) fn volumes(spec: &WorkloadSpec) -> impl Iterator<Item = Volume> {
    // Use a memory-backed volume, because a hotkey must not be written to the Kubernetes node's disk.
    let in_memory = EmptyDirVolumeSource { medium: Some("Memory".into()), size_limit: Some(Quantity("1Mi".into())) };
    let wallet = spec.wallet.as_ref().map(|_| empty_dir(WALLET_VOLUME, in_memory));
    wallet.into_iter().chain(has_hook(spec).then(|| empty_dir(HOOK_VOLUME, EmptyDirVolumeSource::default())))
}

pub(super) fn empty_dir(name: &str, source: EmptyDirVolumeSource) -> Volume {
    Volume { name: name.into(), empty_dir: Some(source), ..Volume::default() }
}

pub(super) fn sidecar_mounts(spec: &WorkloadSpec) -> impl Iterator<Item = VolumeMount> {
    let wallet = spec.wallet.as_ref().map(|_| mount(WALLET_VOLUME, WALLET_DIR, false));
    wallet.into_iter().chain(has_hook(spec).then(|| mount(HOOK_VOLUME, HOOK_DIR, false)))
}

pub(super) fn sidecar_args(spec: &WorkloadSpec) -> Vec<String> {
    let Some(wallet) = &spec.wallet else { return Vec::new() };
    let mut args = vec![format!("--wallet-dir={WALLET_DIR}"), format!("--wallet-hotkey={}", wallet.hotkey)];
    match wallet.mode {
        WalletMode::Sidecar => args.extend(["--wallet-mode=sidecar".into(), format!("--hook-dir={HOOK_DIR}")]),
        WalletMode::Mounted => args.push("--wallet-mode=mounted".into()),
    }
    args
}
