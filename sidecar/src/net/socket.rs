//! Opens TCP ports and unix sockets.

use std::fs::Permissions;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, anyhow};
use tokio::net::{TcpListener, UnixListener};

/// Permissions of the unix socket: this user, and the group that the containers of the pod share.
const SOCKET_MODE: u32 = 0o660;

/// Maximum number of connections that the kernel queues until they are accepted. A burst overflows Tokio's default of
/// 128, and Linux then delays or resets the connections of well-behaved clients too. This value is Linux's default
/// upper limit.
const BACKLOG: i32 = 4096;

/// Listens on an address. `[::]` stands for all IPv4 and IPv6 addresses, also on machines without IPv6.
pub(crate) async fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let listener = match TcpListener::bind(address).await {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    }?;
    socket2::SockRef::from(&listener).listen(BACKLOG)?;
    // Limit unsent data, or the kernel would buffer megabytes for each client that does not read, and charge that
    // memory to the container. Connections inherit the limit. It excludes data in flight, so fast clients do not slow
    // down.
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&listener).set_tcp_notsent_lowat(16 * 1024)?;
    Ok(listener)
}

/// Binds a Unix socket at `path`, replacing any stale socket left by a killed process. Errors name the command-line
/// `flag`.
pub(crate) fn bind_socket(flag: &str, path: &Path) -> anyhow::Result<UnixListener> {
    let context = || format!("{flag}: cannot listen on {}", path.display());
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory).with_context(context)?;
    }
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(anyhow!("another process uses this socket: give each process its own socket"))
            .with_context(context);
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error).with_context(context),
        _ => {}
    }
    let listener = UnixListener::bind(path).with_context(context)?;
    std::fs::set_permissions(path, Permissions::from_mode(SOCKET_MODE)).with_context(context)?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn burst_of_connections_is_queued() {
        let listener = listen((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap();
        // Nothing accepts them, so a connection that does not fit in the queue times out.
        let connect = |_| std::net::TcpStream::connect_timeout(&address, std::time::Duration::from_secs(10));
        let streams: Result<Vec<_>, _> = (0..500).map(connect).collect();
        assert!(streams.is_ok(), "{streams:?}");
    }

    #[tokio::test]
    async fn stale_socket_is_replaced_and_live_socket_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("deep/sidecar.sock");
        let first = bind_socket("--socket", &path).unwrap();
        let error = format!("{:#}", bind_socket("--socket", &path).unwrap_err());
        assert!(error.contains("--socket") && error.contains("another process uses this socket"), "{error}");
        drop(first);
        bind_socket("--socket", &path).unwrap();
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, SOCKET_MODE);
    }
}
