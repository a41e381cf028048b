//! `mycelium-sidecar store`: a store of its own, without a chain and without a group.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use anyhow::Context as _;
use sidecar_etcd::{AccessRules, Clients, Member, Settings, Users, serve};
use sidecar_util::ValueError;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::server::TcpIncoming;
use tracing::info;

use crate::args::StoreArgs;
use crate::run::bind_socket;

/// Where the store listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreAddress {
    /// Unix socket.
    Socket(PathBuf),
    /// Loopback address: the connection is neither encrypted nor authenticated.
    Tcp(SocketAddr),
}

impl FromStr for StoreAddress {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let invalid = |expected: &str| ValueError::new("--listen", text, expected);
        if let Some(path) = text.strip_prefix("unix://") {
            let is_absolute = path.starts_with('/');
            return is_absolute.then(|| Self::Socket(path.into())).ok_or_else(|| {
                invalid("is not an absolute path: use three slashes, such as unix:///run/mycelium/store.sock")
            });
        }
        let address: SocketAddr =
            text.strip_prefix("http://").and_then(|address| address.trim_end_matches('/').parse().ok()).ok_or_else(
                || invalid("is not an address such as unix:///run/mycelium/store.sock or http://127.0.0.1:2379"),
            )?;
        if !address.ip().is_loopback() {
            return Err(invalid(
                "is reachable from other machines, and the store does not encrypt connections: use 127.0.0.1",
            ));
        }
        Ok(Self::Tcp(address))
    }
}

impl fmt::Display for StoreAddress {
    /// The URL for clients.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp(address) => write!(f, "http://{address}"),
        }
    }
}

/// Serves an empty store until a signal.
///
/// # Errors
/// The address cannot be used.
pub(crate) async fn run(args: &StoreArgs) -> anyhow::Result<()> {
    let signals = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?];
    let clients = match &args.access_file {
        Some(file) => Clients::Users(read_users(file)?),
        None => Clients::Unknown,
    };
    match &args.listen {
        StoreAddress::Socket(path) => {
            let incoming = UnixListenerStream::new(bind_socket("--listen", path)?);
            serve(incoming, start(args, &args.listen, clients, signals)).await;
            std::fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
        StoreAddress::Tcp(address) => {
            let incoming =
                TcpIncoming::bind(*address).with_context(|| format!("--listen: cannot listen on {address}"))?;
            let address = StoreAddress::Tcp(incoming.local_addr()?);
            // Otherwise the kernel delays small responses by 40 ms.
            let incoming = incoming.with_nodelay(Some(true));
            serve(incoming, start(args, &address, clients, signals)).await;
        }
    }
    info!("store stopped");
    Ok(())
}

/// Reads the roles and users of a store.
fn read_users(path: &Path) -> anyhow::Result<Users> {
    let context = || format!("--access-file: cannot use {}", path.display());
    let text = std::fs::read(path).with_context(context)?;
    let rules: AccessRules = serde_json::from_slice(&text).with_context(context)?;
    Users::new(rules).with_context(context)
}

/// Creates the store, which stops after a signal.
fn start(
    args: &StoreArgs,
    address: &StoreAddress,
    clients: Clients,
    [mut terminate, mut interrupt]: [Signal; 2],
) -> Arc<Member> {
    let member = Arc::new(Member::new(Settings {
        name: "store".to_owned(),
        client_urls: vec![address.to_string()],
        quota_bytes: args.quota_mib.saturating_mul(1024 * 1024),
        clients,
    }));
    info!(%address, "store started");
    let stopped = member.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        stopped.stop();
    });
    member
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_a_socket_or_on_loopback() {
        let parse = |text: &str| StoreAddress::from_str(text).map(|address| address.to_string());
        for address in ["unix:///run/store.sock", "http://127.0.0.1:2379", "http://[::1]:0"] {
            assert_eq!(parse(address).as_deref(), Ok(address));
        }
        assert_eq!(parse("http://127.0.0.1:2379/").as_deref(), Ok("http://127.0.0.1:2379"));
        let errors = [
            ("http://0.0.0.0:2379", "use 127.0.0.1"),
            ("unix://store.sock", "three slashes"),
            ("127.0.0.1:2379", "http://127.0.0.1:2379"),
            ("https://127.0.0.1:2379", "http://127.0.0.1:2379"),
        ];
        for (address, expected) in errors {
            let error = parse(address).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
