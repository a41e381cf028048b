//! Client for the `Snapshot` call, for images without `etcdctl`.

use std::io::Write;

use sidecar_etcd_api::etcdserverpb::SnapshotRequest;
use sidecar_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Status;

use super::connect;

/// Writes a snapshot of a store, part by part. `address` is `unix:///PATH` or `http://HOST:PORT`.
///
/// # Errors
/// No store answers at the address, it refuses the call, or the snapshot cannot be written.
pub async fn save(address: &str, mut snapshot: impl Write) -> Result<(), Status> {
    let mut parts = MaintenanceClient::new(connect(address).await?).snapshot(SnapshotRequest {}).await?.into_inner();
    while let Some(part) = parts.message().await? {
        snapshot.write_all(&part.blob)?;
    }
    Ok(snapshot.flush()?)
}
