//! Stores and store tasks outside of the group.
//!
//! [`standalone`] is a store in memory, [`remote`] forwards to the store of a group, [`snapshots`] writes scheduled
//! backups, and [`administrator`] tells an administrator from the subnet's code.

pub(crate) mod administrator;
pub(crate) mod remote;
pub(crate) mod snapshots;
pub(crate) mod standalone;

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use sidecar_util::ValueError;

/// Where the store listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StoreAddress {
    /// Unix socket.
    Socket(PathBuf),
    /// TCP address. It must be a loopback address, because the connection is neither encrypted nor authenticated.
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
    /// Formats the address as the URL that clients connect to.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp(address) => write!(f, "http://{address}"),
        }
    }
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
