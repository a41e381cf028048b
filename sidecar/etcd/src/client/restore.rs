//! Client for the `Restore` call, which etcd clients do not provide.

use std::io::Read;

use futures::stream;
use sidecar_etcd_api::etcdserverpb::SnapshotResponse;
use sidecar_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

use super::connect;
use crate::protocol::calls::REPLACE;

/// Size of a message with a part of the snapshot, in bytes.
const PART_BYTES: u64 = 64 * 1024;

/// Gives a store the keys of a snapshot, and returns the revision of the store. `address` is `unix:///PATH` or `http://HOST:PORT`.
///
/// # Errors
/// No store answers at the address, or it rejects the snapshot.
pub async fn restore(address: &str, replace: bool, mut snapshot: impl Read + Send + 'static) -> Result<i64, Status> {
    let mut client = MaintenanceClient::new(connect(address).await?);
    // The process can share the memory of a sidecar, so the file is never in memory as a whole.
    let parts = std::iter::from_fn(move || {
        let mut blob = Vec::new();
        // The store reports that the end is missing.
        snapshot.by_ref().take(PART_BYTES).read_to_end(&mut blob).ok().filter(|read| *read > 0)?;
        Some(SnapshotResponse { blob, ..SnapshotResponse::default() })
    });
    let mut request = Request::new(stream::iter(parts));
    if replace {
        request.metadata_mut().insert(REPLACE, MetadataValue::from_static("true"));
    }
    let response = client.restore(request).await?;
    Ok(response.into_inner().header.map_or(0, |header| header.revision))
}
