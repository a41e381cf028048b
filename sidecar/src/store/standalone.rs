//! `mycelium-sidecar store`: a standalone store, without a chain and without a group.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use sidecar_etcd::{AccessRules, Clients, Member, Settings, Users, serve};
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpIncoming;
use tracing::info;

use super::StoreAddress;
use crate::net::socket::bind_socket;
use crate::signals::stop_token;

/// Serves an empty store until a signal.
///
/// # Errors
/// The address cannot be used.
pub(crate) async fn run(listen: &StoreAddress, access_file: Option<&Path>, quota_mib: u64) -> anyhow::Result<()> {
    let stop = stop_token()?;
    let clients = match access_file {
        Some(file) => Clients::Users(read_users(file)?),
        None => Clients::Unknown,
    };
    match listen {
        StoreAddress::Socket(path) => {
            let incoming = UnixListenerStream::new(bind_socket("--listen", path)?);
            serve(incoming, start(quota_mib, listen, clients, stop)).await;
            std::fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
        StoreAddress::Tcp(address) => {
            let incoming =
                TcpIncoming::bind(*address).with_context(|| format!("--listen: cannot listen on {address}"))?;
            let address = StoreAddress::Tcp(incoming.local_addr()?);
            // Otherwise the kernel delays small responses by 40 ms.
            let incoming = incoming.with_nodelay(Some(true));
            serve(incoming, start(quota_mib, &address, clients, stop)).await;
        }
    }
    info!("store stopped");
    Ok(())
}

/// Reads the roles and users of a store.
fn read_users(path: &Path) -> anyhow::Result<Users> {
    let context = || format!("--access-file: cannot use {}", path.display());
    let text = std::fs::read(path).with_context(context)?;
    let rules: AccessRules = serde_json::from_slice(&sidecar_util::to_utf8(&text)).with_context(context)?;
    Users::new(rules).with_context(context)
}

/// Creates the in-memory store, and stops it when `stop` is cancelled.
fn start(quota_mib: u64, address: &StoreAddress, clients: Clients, stop: CancellationToken) -> Arc<Member> {
    let member = Arc::new(Member::new(Settings {
        administrator_token: None,
        name: "store".to_owned(),
        client_urls: vec![address.to_string()],
        quota_bytes: quota_mib.saturating_mul(1024 * 1024),
        clients,
    }));
    info!(%address, "store started");
    let stopped = member.clone();
    tokio::spawn(async move {
        stop.cancelled().await;
        stopped.stop();
    });
    member
}
