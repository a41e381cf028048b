//! Loads the TLS certificate that is presented to store clients that authenticate with a token.
//!
//! Unmodified etcd clients verify a certificate's name and issuer, and know nothing about hotkeys, so the owner
//! provides an ordinary certificate. Missing or invalid files only affect these clients.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use sidecar_transport::tls::provider;

/// The ALPN protocol name that all ordinary gRPC clients offer.
const ALPN: &[u8] = b"h2";

/// Minimum interval between reloads of the certificate files. Handshakes trigger the reload, so a renewed certificate
/// needs no restart.
const REFRESH: Duration = Duration::from_secs(5);

/// Returns whether the TLS client offers HTTP/2, which identifies an ordinary gRPC client.
pub(crate) fn is_wanted(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == ALPN))
}

/// Returns a TLS server configuration that uses `tls.crt` and `tls.key` in `folder`.
///
/// # Errors
/// The crypto provider does not support TLS 1.3.
pub(crate) fn server(folder: &Path) -> Result<ServerConfig, rustls::Error> {
    let files = Files { folder: folder.to_owned(), last: Mutex::new((Instant::now(), load(folder))) };
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?;
    let mut config = builder.with_no_client_auth().with_cert_resolver(Arc::new(files));
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(config)
}

#[derive(Debug)]
struct Files {
    folder: PathBuf,
    /// Time and result of the last read.
    last: Mutex<(Instant, Option<Arc<CertifiedKey>>)>,
}

impl ResolvesServerCert for Files {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (time, key) = &mut *self.last.lock();
        if time.elapsed() >= REFRESH {
            (*time, *key) = (Instant::now(), load(&self.folder));
        }
        key.clone()
    }
}

fn load(folder: &Path) -> Option<Arc<CertifiedKey>> {
    let log = |error: anyhow::Error| {
        tracing::error!(
            folder = %folder.display(),
            error = format!("{error:#}"),
            "clients with a token cannot connect: check the Secret in `store.tlsSecret` of the Network, or --store-tls-dir"
        );
    };
    read(folder).map(Arc::new).map_err(log).ok()
}

fn read(folder: &Path) -> anyhow::Result<CertifiedKey> {
    let chain = CertificateDer::pem_file_iter(folder.join("tls.crt")).and_then(Iterator::collect);
    let chain = chain.context("cannot read PEM certificates from `tls.crt`")?;
    let key = PrivateKeyDer::from_pem_file(folder.join("tls.key")).context("cannot read a PEM key from `tls.key`")?;
    CertifiedKey::from_der(chain, key, &provider()).context("`tls.crt` is not a certificate for `tls.key`")
}
