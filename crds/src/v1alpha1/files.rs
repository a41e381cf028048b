//! Where the operator keeps what an earlier pod has left.

/// Name of the init container that copies and exchanges the program's files.
pub const CONTAINER: &str = "mycelium-files";
/// The directory in the program's containers that has the copy, and the files that were put aside.
pub const SETS_DIR: &str = "/var/run/mycelium-files";

/// The pod's volume for `spec.state`.
pub const DATA_VOLUME: &str = "mycelium-data";
/// The name of that volume's claim is this and the name of the pod. Standbys and failovers append `.REPLICA.GENERATION`.
pub const DATA_CLAIM_PREFIX: &str = "data-";
/// The sidecar's user and group, and the default `fsGroup` of a pod.
pub const SIDECAR_ID: i64 = 65532;

/// Name of the first PVC for `spec.state`. `pod` is the name of the validator's or miner's pod.
pub fn data_claim(pod: &str) -> String {
    format!("{DATA_CLAIM_PREFIX}{pod}")
}

/// Name of the PVC that `import` creates for all other volumes.
pub fn imported_claim(pod: &str) -> String {
    format!("{pod}-volumes")
}

/// Name of the Secret with the last lines of the pods that were removed. `pod` is the name of the node's pod.
pub fn logs_secret(pod: &str) -> String {
    format!("{pod}-last-lines")
}

/// The key of a revision in that Secret.
pub fn logs_key(revision: u32) -> String {
    format!("revision-{revision}")
}
