//! Paths, metadata and size limits of calls.

use tonic::metadata::MetadataMap;

/// Path of the call that executes an [`sidecar_consensus::ExternalRequest`].
pub(crate) const SUBMIT: &str = "/mycelium.store.v1.Store/Submit";

/// Metadata of this call: the client splits an envelope after [`sidecar_store::envelope::EnvelopeError::Mixed`].
pub(crate) const SPLITS: &str = "splits-envelopes";

/// Path of the call with a transaction.
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";

/// Paths of the calls with a stream of requests.
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub(crate) const RESTORE: &str = "/etcdserverpb.Maintenance/Restore";

/// Whether a client wants an error while there is no leader.
pub(crate) fn needs_leader(metadata: &MetadataMap) -> bool {
    metadata.get("hasleader").is_some_and(|value| value == "true")
}

/// Maximum size of a message. A valid request has at most 1.5 MiB, and the store rejects larger ones with etcd's error.
pub(crate) const MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Metadata of a denied request: the role of the caller.
pub(crate) const ROLE: &str = "role";

/// Metadata of a restore that may replace existing keys.
pub(crate) const REPLACE: &str = "replace";
