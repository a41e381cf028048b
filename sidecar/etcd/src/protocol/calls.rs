//! Paths, metadata and size limits of calls.

use tonic::metadata::MetadataMap;

/// Path of the call that executes an [`sidecar_consensus::ExternalRequest`].
pub(crate) const SUBMIT: &str = "/mycelium.store.v1.Store/Submit";

/// Path of the call with a transaction.
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";

/// Paths of the calls with a stream of requests.
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// Whether a client wants an error while there is no leader.
pub(crate) fn needs_leader(metadata: &MetadataMap) -> bool {
    metadata.get("hasleader").is_some_and(|value| value == "true")
}

/// Maximum size of a message. A valid request has at most 1.5 MiB, and the store rejects larger ones with etcd's error.
pub(crate) const MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Metadata of a denied request: the role of the caller.
pub(crate) const ROLE: &str = "role";

/// What a restore does with the content of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreMode {
    /// The store must have no keys. It continues at a new revision, without history.
    WithoutKeys,
    /// The same, and the keys of the store are lost.
    Replace,
    /// The store must be unused. It gets the history of the snapshot, and repeats the revisions after it.
    KeepHistory,
}

impl RestoreMode {
    /// Name of the metadata with the mode.
    pub(crate) const KEY: &str = "restore-mode";

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::WithoutKeys => "without-keys",
            Self::Replace => "replace",
            Self::KeepHistory => "keep-history",
        }
    }

    pub(crate) fn of(metadata: &MetadataMap) -> Self {
        let is_named = |mode: &Self| metadata.get(Self::KEY).is_some_and(|name| name == mode.name());
        [Self::Replace, Self::KeepHistory].into_iter().find(is_named).unwrap_or(Self::WithoutKeys)
    }
}
