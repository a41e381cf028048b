//! Annotations that the operator and the plugin share.

/// Validator annotation that names the active replica. Users can change it to request a switchover.
pub const ACTIVE_REPLICA: &str = "mycelium.network/active-replica";
/// Workload annotation that names the Kubernetes node that the scheduler should prefer for the workload's next pods.
pub const PREFERRED_MACHINE: &str = "mycelium.network/preferred-machine";
/// Workload annotation that excludes the [first-start fields](super::first_start) from the workload's revision.
/// Removing those fields together with this annotation does not restart the pod.
pub const FIRST_START: &str = "mycelium.network/first-start";
/// Workload annotation that `kubectl mycelium stop` sets together with `spec.suspend`. The operator removes it once the
/// workload is no longer suspended, so that it cannot vouch for a later suspension.
pub const STOPPED: &str = "mycelium.network/stopped";
/// Workload annotation that is set together with `spec.suspend` when a migration is reverted.
pub const REVERTED: &str = "mycelium.network/migration-reverted";
/// Workload annotation that is set together with `spec.suspend` until the user confirms that a restored workload's old
/// server is off.
pub const AWAITS_START: &str = "mycelium.network/awaits-start";
/// Workload annotation with the size of the PVC for imported volumes, which the operator creates.
pub const VOLUMES_SIZE: &str = "mycelium.network/volumes-size";

/// PVC annotation that records when the replica switched to another PVC. Users remove it to return to this PVC.
pub const LEFT_BEHIND: &str = "mycelium.network/left-behind";

/// Pod annotation that requests a restart. The value of this and the other request annotations is the request's time.
pub const RESTART: &str = "mycelium.network/restart";
/// Pod annotation that requests a rollback of the last change.
pub const UNDO: &str = "mycelium.network/undo";
/// Pod annotation, set together with [`UNDO`], that also requests restoring the files from before the change.
pub const RESTORE_FILES: &str = "mycelium.network/restore-files";
/// Pod annotation that requests a new pod, which reinstalls the git commit in an empty `/code`.
pub const CLEAN: &str = "mycelium.network/clean";
/// Pod annotation that explains why the operator removed [`UNDO`] without a rollback.
pub const UNDO_REFUSED: &str = "mycelium.network/undo-refused";
/// Pod annotation that requests a retry of the changes that were rolled back.
pub const RETRY: &str = "mycelium.network/retry";
/// Pod annotation that requests an immediate update. The operator removes it if there is no release to install.
pub const UPDATE_NOW: &str = "mycelium.network/update-now";

/// Pod annotation with a hash of the settings from the workload's own spec, including the images from `spec.updates`.
pub const SPEC_HASH: &str = "mycelium.network/spec-hash";
/// Pod annotation with a hash of the settings from the Network and the operator, excluding the sidecar image.
pub const SETTINGS_HASH: &str = "mycelium.network/settings-hash";
/// Pod annotation with the sidecar image that the operator requested. An admission webhook may have changed the image
/// in the pod's spec.
pub const SIDECAR_IMAGE: &str = "mycelium.network/sidecar-image";
/// Pod annotation with the git commit that `spec.source` resolved to, as `URL:REF@COMMIT`.
pub const SOURCE: &str = "mycelium.network/source";
/// Pod annotation with the name of the container whose log the sidecar archives.
pub const ARCHIVED_CONTAINER: &str = "mycelium.network/archived-container";
/// Pod annotation with the line that marks the start of the pod's log: its revision, and why it was created.
pub const LOG_NOTE: &str = "mycelium.network/log-note";

/// Name of the volume that keeps an imported pod from starting until its data is in place.
pub const FIRST_START_VOLUME: &str = "first-start";
/// PVC annotation that names the Kubernetes node on which the workload's own pod last mounted the PVC.
pub const MACHINE: &str = "mycelium.network/machine";
