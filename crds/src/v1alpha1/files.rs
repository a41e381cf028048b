//! Names of the volumes, directories and Secrets in which the operator keeps the files and logs of earlier pods.

/// Name of the init container that copies and swaps the files of the user's validator or miner.
pub const CONTAINER: &str = "mycelium-files";
/// The argument of that container which shows that it has files to copy or swap.
pub const REPORT: &str = "--report=/dev/termination-log";
/// Directory in the user's containers that holds the copy and the files that were set aside.
pub const SETS_DIR: &str = "/var/run/mycelium-files";

/// The pod's volume for `spec.state`.
pub const DATA_VOLUME: &str = "mycelium-data";
/// The pod's volume with the hotkey.
pub const HOTKEY_VOLUME: &str = "mycelium-hotkey";
/// The pod's volume for the sidecar's data.
pub const SIDECAR_VOLUME: &str = "mycelium-state";
/// Where the sidecar mounts that volume.
pub const SIDECAR_DIR: &str = "/var/lib/mycelium";
/// Prefix of the PVC name of [`DATA_VOLUME`], which continues with the pod name. Standbys and failovers append
/// `.REPLICA.GENERATION`.
pub const DATA_CLAIM_PREFIX: &str = "data-";
/// The sidecar's user and group, and the default `fsGroup` of a pod.
pub const SIDECAR_ID: i64 = 65532;

/// Name of the first PVC for `spec.state`. `pod` is the name of the validator's or miner's pod.
pub fn data_claim(pod: &str) -> String {
    format!("{DATA_CLAIM_PREFIX}{pod}")
}

/// Name of the sidecar's first PVC. `pod` is the name of the validator's or miner's pod.
pub fn sidecar_claim(pod: &str) -> String {
    format!("state-{pod}")
}

/// Name of the PVC that `import` creates for all other volumes.
pub fn imported_claim(pod: &str) -> String {
    format!("{pod}-volumes")
}

/// Name of the Secret that holds the last log lines of removed pods. `pod` is the name of the workload's pod.
pub fn logs_secret(pod: &str) -> String {
    format!("{pod}-last-lines")
}

/// The key of a revision in the Secret that holds the logs of removed pods.
pub fn logs_key(revision: u32) -> String {
    format!("revision-{revision}")
}
