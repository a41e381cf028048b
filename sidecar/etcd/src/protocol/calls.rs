//! Paths, metadata and size limits of calls.

use std::time::Duration;

use tonic::metadata::MetadataMap;

/// Path of the call that executes an [`sidecar_consensus::ExternalRequest`].
pub(crate) const SUBMIT: &str = "/mycelium.store.v1.Store/Submit";

/// Metadata key of the `Submit` call. It declares that the client splits an envelope (signed batch) and resends the
/// commands after [`sidecar_store::envelope::EnvelopeError::Mixed`]. Only members before 0.4.0 read it.
pub(crate) const SPLITS: &str = "splits-envelopes";

/// Metadata key of the `Submit` call. It declares that the envelope only revokes a lease, so that the member can choose
/// the rate limit before it decodes the request.
pub(crate) const REVOKES: &str = "revokes-lease";

/// Path of the call with a transaction.
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";

/// Path of the `Watch` call, which has a stream of requests.
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
/// Path of the `LeaseKeepAlive` call, which has a stream of requests.
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// Path of the `Restore` call, which has a stream of requests.
pub(crate) const RESTORE: &str = "/etcdserverpb.Maintenance/Restore";

/// Returns whether the client has asked for an error, instead of a wait, while the group has no leader.
pub(crate) fn needs_leader(metadata: &MetadataMap) -> bool {
    metadata.get("hasleader").is_some_and(|value| value == "true")
}

/// Maximum time that a request in a pod waits for the hotkey's rate limit.
pub(crate) const RATE_WAIT_MAX: Duration = Duration::from_secs(20);

/// Returns how long a request may wait for the rate limit. A client that gives up sooner sends `rate-wait-ms`, so that
/// it receives the refusal instead of running into its timeout.
pub(crate) fn rate_wait(metadata: &MetadataMap) -> Duration {
    let millis = metadata.get("rate-wait-ms").and_then(|value| value.to_str().ok()?.parse().ok());
    millis.map_or(RATE_WAIT_MAX, Duration::from_millis).min(RATE_WAIT_MAX)
}

/// Maximum size of a message. A valid request has at most 1.5 MiB, and the store rejects larger ones with etcd's error.
pub(crate) const MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Metadata key under which a permission error reports the caller's role.
pub(crate) const ROLE: &str = "role";

/// Metadata key that allows a restore to replace the store's existing keys.
pub(crate) const REPLACE: &str = "replace";

/// Metadata key of the administrator's token, in a call that deletes keys or restores a snapshot.
pub(crate) const ADMINISTRATOR: &str = "administrator";
