//! Client for the `Restore` call, which etcd clients do not provide.

use std::io::Read;

use futures::stream;
use sidecar_etcd_api::etcdserverpb::SnapshotResponse;
use sidecar_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::{connect, with_token};
use crate::protocol::calls::REPLACE;

/// Size of a message with a part of the snapshot, in bytes.
const PART_BYTES: u64 = 64 * 1024;

/// Restores a snapshot into a store, and returns the store's new revision. `address` is `unix:///PATH` or
/// `http://HOST:PORT`. `token` is the administrator's, which a validator's store needs for `replace`.
///
/// # Errors
/// No store answers at the address, or it rejects the snapshot.
pub async fn restore(
    address: &str,
    replace: bool,
    token: Option<&str>,
    mut snapshot: impl Read + Send + 'static,
) -> Result<i64, Status> {
    let mut client = MaintenanceClient::new(connect(address).await?);
    // Stream the file instead of loading it, because this process may share a sidecar's memory limit.
    let parts = std::iter::from_fn(move || {
        let mut blob = Vec::new();
        // A read error ends the stream early, and the store then rejects the snapshot as incomplete.
        snapshot.by_ref().take(PART_BYTES).read_to_end(&mut blob).ok().filter(|read| *read > 0)?;
        Some(SnapshotResponse { blob, ..SnapshotResponse::default() })
    });
    let mut request = with_token(stream::iter(parts), token);
    if replace {
        request.metadata_mut().insert(REPLACE, MetadataValue::from_static("true"));
    }
    let response = client.restore(request).await?;
    Ok(response.into_inner().header.map_or(0, |header| header.revision))
}
