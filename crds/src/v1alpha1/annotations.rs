//! Annotations that the operator and the plugin share.

/// Of a Validator: the replica that runs the program. Users can change it to move the program.
pub const ACTIVE_REPLICA: &str = "mycelium.network/active-replica";
/// Of a node: the Kubernetes node that the scheduler should prefer for its next pods.
pub const PREFERRED_MACHINE: &str = "mycelium.network/preferred-machine";
/// Of a node: its [first-start instructions](super::first_start) are no part of its revision. Removing them together with this
/// annotation restarts nothing.
pub const FIRST_START: &str = "mycelium.network/first-start";

/// Of a claim: the time at which its replica got another claim. Users remove it to return to this one.
pub const LEFT_BEHIND: &str = "mycelium.network/left-behind";

/// Of a pod: the request to replace it. The value of each request is its time.
pub const RESTART: &str = "mycelium.network/restart";
/// Of a pod: the request to take back its last change.
pub const UNDO: &str = "mycelium.network/undo";
/// Of a pod, beside [`UNDO`]: the request to bring back the files from before the change too.
pub const RESTORE_FILES: &str = "mycelium.network/restore-files";
/// Of a pod: the request to replace it by one that installs its commit on an empty `/code`.
pub const CLEAN: &str = "mycelium.network/clean";
/// Of a pod: why the operator has removed [`UNDO`] without a rollback.
pub const UNDO_REFUSED: &str = "mycelium.network/undo-refused";
/// Of a pod: the request to try the changes again that were rolled back.
pub const RETRY: &str = "mycelium.network/retry";
/// Of a pod: the request to install the newest release now. The operator removes it if there is none to install.
pub const UPDATE_NOW: &str = "mycelium.network/update-now";

/// Of a pod: hash of what the Validator or Miner itself asks of it, with the images of `spec.updates`.
pub const SPEC_HASH: &str = "mycelium.network/spec-hash";
/// Of a pod: hash of what it has from the Network and the operator, without the sidecar's image.
pub const SETTINGS_HASH: &str = "mycelium.network/settings-hash";
/// Of a pod: image of the sidecar as the operator asked for it. An admission webhook may have changed the one in the pod.
pub const SIDECAR_IMAGE: &str = "mycelium.network/sidecar-image";
/// Of a pod: its commit of `spec.source`, as `URL:REF@COMMIT`.
pub const SOURCE: &str = "mycelium.network/source";

/// Name of the volume with which an imported pod waits for its data.
pub const FIRST_START_VOLUME: &str = "first-start";
