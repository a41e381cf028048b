//! Where the operator keeps what an earlier pod has left.

/// Name of the init container that copies and exchanges the program's files.
pub const CONTAINER: &str = "mycelium-files";
/// The directory in the program's containers that has the copy, and the files that were put aside.
pub const SETS_DIR: &str = "/var/run/mycelium-files";

/// Name of the Secret with the last lines of the pods that were removed. `pod` is the name of the node's pod.
pub fn logs_secret(pod: &str) -> String {
    format!("{pod}-last-lines")
}

/// The key of a revision in that Secret.
pub fn logs_key(revision: u32) -> String {
    format!("revision-{revision}")
}
