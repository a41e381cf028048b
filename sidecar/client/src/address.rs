//! The address of a sidecar's HTTP API.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use http::Uri;
use sidecar_util::ValueError;

/// Address of a sidecar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// Path of the unix socket.
    Socket(PathBuf),
    /// URL of the TCP port, or of a proxy in front of it.
    Url {
        /// Host and port.
        host: String,
        /// Path prefix for every request, without a trailing slash. Empty unless a proxy is used.
        prefix: String,
    },
}

impl Address {
    /// Returns the path prefix for every request.
    pub(crate) fn prefix(&self) -> &str {
        match self {
            Self::Socket(_) => "",
            Self::Url { prefix, .. } => prefix,
        }
    }

    /// Value of the header `Host`.
    pub(crate) fn host(&self) -> &str {
        match self {
            Self::Socket(_) => "sidecar",
            Self::Url { host, .. } => host,
        }
    }
}

impl From<&Path> for Address {
    fn from(socket: &Path) -> Self {
        Self::Socket(socket.to_owned())
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self::Url { host: address.to_string(), prefix: String::new() }
    }
}

/// Reads a URL such as `http://127.0.0.1:9100`.
impl FromStr for Address {
    type Err = ValueError;

    fn from_str(url: &str) -> Result<Self, ValueError> {
        let wrong = |expected| ValueError::new("url", url, expected);
        if !url.starts_with("http://") {
            return Err(wrong("does not start with http://: give a URL such as http://127.0.0.1:9100"));
        }
        let uri: Uri = url.parse().map_err(|_| wrong("is not a URL: give a URL such as http://127.0.0.1:9100"))?;
        let host = uri.host().unwrap_or_default();
        let host = format!("{host}:{}", uri.port_u16().unwrap_or(80));
        Ok(Self::Url { host, prefix: uri.path().trim_end_matches('/').to_owned() })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => write!(f, "{}", path.display()),
            Self::Url { host, prefix } => write!(f, "http://{host}{prefix}"),
        }
    }
}
