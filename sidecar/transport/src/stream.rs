//! Opens a socket to an endpoint. A `wss` endpoint uses TLS, and is reached through `HTTPS_PROXY` if that is set.
//!
//! `ws` endpoints never use a proxy: they are on the local network, and omitting them from `NO_PROXY` is a common
//! mistake.
//!
//! An endpoint with a key ID always uses TLS, whatever its scheme, and the server must authenticate with that key.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use jsonrpsee::client_transport::ws::Url;
use rustls_platform_verifier::ConfigVerifierExt as _;
use sidecar_util::Endpoint;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::{self, ClientConfig};
use tokio_util::either::Either;
use tower::ServiceExt as _;

use crate::identity::KeyId;
use crate::{Cause, tls};

pub(crate) type Stream = Either<TcpStream, TlsStream<TcpStream>>;

/// The endpoint's certificate is not trusted by this system.
#[derive(Debug, thiserror::Error)]
#[error(
    "the endpoint's certificate is not trusted: use a certificate of a known authority, or set the environment \
     variable `SSL_CERT_FILE` to a PEM file with your own authority"
)]
struct UntrustedCertificate(#[source] rustls::Error);

/// The server did not authenticate with the key that the endpoint specifies.
#[derive(Debug, thiserror::Error)]
#[error(
    "the server has not proved that it is the gateway ({0}): if this lasts for five minutes, check whether a program has \
     changed /etc/hosts, and whether the gateway has its key"
)]
struct NotTheGateway(io::Error);

/// Opens and closes a socket, to check that the server authenticates with the endpoint's key.
pub async fn try_handshake(endpoint: &Endpoint) -> Result<(), Cause> {
    open(endpoint).await.map(drop)
}

pub(crate) async fn open(endpoint: &Endpoint) -> Result<Stream, Cause> {
    let url = Url::parse(endpoint.url())?;
    let authority = url.host_str().ok_or("the address has no host")?;
    let host = authority.trim_matches(['[', ']']);
    let port = url.port_or_known_default().ok_or("the address has no port")?;
    let has_tls = url.scheme() == "wss";
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let tunnel = if has_tls && !is_loopback { tunnel(authority, port).await? } else { None };
    let socket = match tunnel {
        Some(socket) => socket,
        None => TcpStream::connect((host, port)).await?,
    };
    socket.set_nodelay(true)?;
    if let Some(id) = endpoint.key_id() {
        let config = tls::client(id.parse::<KeyId>()?.check(), Arc::new(tls::Anonymous), tls::HTTP)?;
        let handshake = TlsConnector::from(Arc::new(config)).connect("gateway".try_into()?, socket).await;
        return Ok(Either::Right(handshake.map_err(NotTheGateway)?));
    }
    if !has_tls {
        return Ok(Either::Left(socket));
    }
    // rustls needs a default crypto provider. An existing one stays.
    let _ = Arc::unwrap_or_clone(tls::provider()).install_default();
    let config = ClientConfig::with_platform_verifier().map_err(UntrustedCertificate)?;
    let tls = TlsConnector::from(Arc::new(config));
    Ok(Either::Right(tls.connect(host.to_owned().try_into()?, socket).await.map_err(untrusted)?))
}

/// Opens a socket through the proxy in `HTTPS_PROXY`. Returns `None` if no proxy is configured for this host.
async fn tunnel(host: &str, port: u16) -> Result<Option<TcpStream>, Cause> {
    let variable = |name: &str| std::env::var(name).or_else(|_| std::env::var(name.to_lowercase())).unwrap_or_default();
    let matcher = Matcher::builder().https(variable("HTTPS_PROXY")).no(variable("NO_PROXY")).build_lossy();
    let target = format!("https://{host}:{port}").parse()?;
    let Some(proxy) = matcher.intercept(&target) else { return Ok(None) };
    // This address is safe to show in errors, because `hyper_util` has removed the user name and password.
    let address = proxy.uri();
    if address.scheme_str() != Some("http") {
        return Err(
            format!("HTTPS_PROXY: `{address}` is not supported: use a proxy whose URL starts with http://").into()
        );
    }
    let mut tunnel = Tunnel::new(address.clone(), HttpConnector::new());
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    match tunnel.oneshot(target).await {
        Ok(socket) => Ok(Some(socket.into_inner())),
        Err(error) => {
            Err(format!("the proxy `{address}` failed ({error}): correct HTTPS_PROXY, or add `{host}` to NO_PROXY")
                .into())
        }
    }
}

/// Converts a TLS handshake error. A rejected certificate becomes `UntrustedCertificate`, because the user must change
/// the configuration to fix it.
fn untrusted(error: io::Error) -> Cause {
    match error.downcast::<rustls::Error>() {
        // The verifier returns a general error if the system has no CA certificates at all.
        Ok(error @ (rustls::Error::InvalidCertificate(_) | rustls::Error::General(_))) => {
            UntrustedCertificate(error).into()
        }
        Ok(error) => error.into(),
        Err(error) => error.into(),
    }
}
