//! Checkpoints: copies of a validator's data directory, which reach its other replicas through the store.
//!
//! `state save` and `state restore` run in containers that mount the directory. [`scan`] copies the directory into
//! memory, [`archive`] splits the files into parts, and [`apply`] writes them to another volume. Both commands call the
//! sidecar's HTTP API, where [`store`] encrypts the parts and publishes a [`Checkpoint`] in one transaction. The
//! encryption key therefore never leaves the sidecar.
//!
//! The code that reads and replaces a volume is in [`sidecar_data::volume`], because rollbacks and backups share it.
//!
//! # Order
//! Each start of the validator is a *run*. The run number is the start time, or higher if an earlier run already has a
//! higher number. Both the directory and the checkpoint record their run. A later run replaces an earlier one, never
//! the other way round. The lease epoch cannot provide this order, because a validator with a mounted key may not hold
//! a lease, and an old process can acquire the lease again.

pub(crate) mod apply;
pub(crate) mod archive;
pub(crate) mod saver;
pub(crate) mod scan;
pub(crate) mod store;

mod plan;

use serde::{Deserialize, Serialize};
pub(crate) use sidecar_data::volume::now_ms;
use utoipa::ToSchema;

/// Format version of [`Checkpoint`] and of its parts.
pub(crate) const VERSION: u32 = 1;

/// A checkpoint: a copy of the validator's files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub(crate) struct Checkpoint {
    /// Version of the format.
    pub(crate) version: u32,
    /// Identifies the run of the validator that wrote the files. A later run has a higher number.
    pub(crate) run: u64,
    /// Time of the copy, in milliseconds since 1970.
    pub(crate) time_ms: u64,
    /// Size of the files, in bytes.
    pub(crate) bytes: u64,
    /// Ids of the parts, in their order.
    pub(crate) parts: Vec<String>,
}

/// Response of `GET /v1/checkpoint`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct NewestCheckpointBody {
    /// The newest whole checkpoint; null if there is none.
    pub(crate) checkpoint: Option<Checkpoint>,
    /// Store revision that contains the checkpoint's parts.
    pub(crate) revision: i64,
    /// Why the group may have a newer checkpoint than this one; null if there is no newer checkpoint.
    pub(crate) warning: Option<String>,
}

/// Request of `POST /v1/checkpoint`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"checkpoint": {"version": 1, "run": 1, "time_ms": 1, "bytes": 0, "parts": []}, "upload_bytes": 0})))]
pub(crate) struct PublishRequest {
    /// The checkpoint to publish.
    pub(crate) checkpoint: Checkpoint,
    /// Size of the missing parts, or 0 if it is unknown. The request fails if the store has no room for them.
    #[schema(format = "uint64")]
    pub(crate) upload_bytes: u64,
}

/// Response of `POST /v1/checkpoint`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct PublishBody {
    /// Ids of the parts that the store lacks. If there are none, the checkpoint is the newest one.
    pub(crate) missing: Vec<String>,
}

/// Request of `POST /v1/checkpoint/parts`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"id": "e3b0c44298fc1c149afbf4c8996fb924", "data": "AwA="})))]
pub(crate) struct PartRequest {
    /// Id of the part.
    pub(crate) id: String,
    /// Content in base64.
    #[schema(pattern = "^[A-Za-z0-9+/]*={0,2}$")]
    pub(crate) data: String,
}
