//! Mutual TLS 1.3 between group members, and with the clients of their store. Each side is identified by its hotkey.
//!
//! TLS does not support sr25519, so this module follows libp2p's TLS specification. Every sidecar creates an ordinary
//! TLS key and a self-signed certificate. A certificate extension contains the hotkey and its signature of the TLS key.
//! Names and certificate authorities are not used. A certificate is valid for one group and one day, so a leaked TLS
//! key soon expires. Every handshake between members checks that the peer's hotkey belongs to the group.
//!
//! Store clients use the same port, but negotiate a different protocol (ALPN), with which any hotkey may connect. A
//! member that the others do not know yet is therefore never mistaken for a client.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rcgen::{CertificateParams, CustomExtension, KeyPair, PublicKeyData};
use rustls::client::ResolvesClientCert;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{AlertDescription, CertificateError, ClientConfig, ServerConfig, SignatureScheme};
use sidecar_metagraph::keys::verify;
use sidecar_transport::tls;
use sidecar_util::{Hotkey, Sign, SignError};
use tokio::sync::Notify;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Validity period of a certificate.
const LIFETIME: Duration = Duration::from_hours(24);

/// Age after which a certificate is renewed.
const RENEWAL: Duration = Duration::from_hours(12);

/// Pause after a failed renewal.
const RENEWAL_RETRY: Duration = Duration::from_secs(30);

/// Maximum difference between the clocks of two members.
pub(super) const CLOCK_SKEW: Duration = Duration::from_mins(10);

/// The object identifier of the certificate extension that contains the hotkey. Identifiers under the `2.25` arc need
/// no registration.
const EXTENSION: [u64; 3] = [2, 25, 3_158_263_117_045_920_781];

/// Prefix of the signed statement, so that the signature is valid for this purpose only.
const CONTEXT: &[u8] = b"mycelium-peer-tls-v1:";

/// The ALPN protocol name for connections between members, which carry the frames of the `rpc` module.
const ALPN: &[u8] = b"mycelium-peer/1";

/// The ALPN protocol name for store clients, which use the etcd API over HTTP/2.
const STORE_ALPN: &[u8] = b"mycelium-store/1";

/// Reason why a peer's certificate is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PeerCertError {
    /// Not an X.509 certificate, or more than one.
    #[error("the peer's certificate is malformed")]
    Malformed,
    /// The certificate was not created by a sidecar.
    #[error("the peer's certificate contains no hotkey: only sidecars can connect")]
    NoHotkey,
    /// The signature is for another group or TLS key, or by another hotkey.
    #[error("the peer's certificate is not signed by {0} for this group")]
    Signature(Hotkey),
    /// The certificate is too old, or the clock of the peer is wrong.
    #[error("the certificate of {0} has expired or is not valid yet: check the clocks of both machines")]
    Expired(Hotkey),
    /// Another member answered at the address.
    #[error("{found} answered instead of {expected}: the address belongs to another pod now")]
    Unexpected { expected: Hotkey, found: Hotkey },
    /// The hotkey is neither in the configured list of members nor a current member of the group.
    #[error("{0} is not a member of the group")]
    NotAMember(Hotkey),
}

impl From<PeerCertError> for rustls::Error {
    fn from(error: PeerCertError) -> Self {
        match error {
            // This error has its own TLS alert, which tells the peer why it was rejected.
            PeerCertError::Expired(_) => Self::InvalidCertificate(CertificateError::Expired),
            error => Self::General(error.to_string()),
        }
    }
}

/// Returns whether a connection failed because either side found the other's certificate expired or not valid yet.
pub(super) fn is_clock_error(error: &std::io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|cause| cause.downcast_ref()),
        Some(
            rustls::Error::InvalidCertificate(CertificateError::Expired)
                | rustls::Error::AlertReceived(AlertDescription::CertificateExpired)
        )
    )
}

/// Reason why there is no certificate for this sidecar.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    #[error("cannot create a TLS key")]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Sign(#[from] SignError),
}

/// TLS configuration of this sidecar.
#[derive(Clone)]
pub(crate) struct PeerTls {
    identity: Arc<Identity>,
    accepts: Accepts,
}

/// Decides whether a hotkey is a member of the group.
pub(crate) type Accepts = Arc<dyn Fn(&Hotkey) -> bool + Send + Sync>;

impl PeerTls {
    /// Creates the identity of a member and its first certificate.
    ///
    /// # Errors
    /// The TLS key cannot be created, or the hotkey is not available.
    pub(crate) async fn new(key: Arc<dyn Sign>, cluster_id: &str, accepts: Accepts) -> Result<Self, IdentityError> {
        let issued = Mutex::new(Issued::new(&*key, cluster_id, SystemTime::now()).await?);
        let identity = Identity { key, cluster_id: cluster_id.to_owned(), issued, outdated: Notify::new() };
        Ok(Self { identity: Arc::new(identity), accepts })
    }

    /// Replaces the certificate with one from a clock that is ahead by `lead`.
    #[cfg(test)]
    pub(super) async fn issue_ahead(&self, lead: Duration) {
        let identity = &self.identity;
        let issued = Issued::new(&*identity.key, &identity.cluster_id, SystemTime::now() + lead).await.unwrap();
        *identity.issued.lock() = issued;
    }

    /// Id of the group.
    pub(crate) fn group(&self) -> &str {
        &self.identity.cluster_id
    }

    /// Returns whether `hotkey` belongs to a member of the group.
    pub(crate) fn accepts(&self, hotkey: &Hotkey) -> bool {
        (self.accepts)(hotkey)
    }

    /// Renews the certificate before it expires. Never returns.
    pub(crate) async fn keep_valid(&self) -> std::convert::Infallible {
        let identity = &self.identity;
        loop {
            // A handshake ends this wait early if it finds the certificate outdated, for example after the clock was
            // set back.
            let _ = tokio::time::timeout(RENEWAL, identity.outdated.notified()).await;
            while !identity.is_current() {
                match Issued::new(&*identity.key, &identity.cluster_id, SystemTime::now()).await {
                    Ok(new) => *identity.issued.lock() = new,
                    Err(error) => {
                        let error = format!("{:#}", anyhow::Error::from(error));
                        tracing::error!(
                            error,
                            "cannot renew the peer certificate: the old one is used until it expires"
                        );
                        tokio::time::sleep(RENEWAL_RETRY).await;
                    }
                }
            }
        }
    }

    /// Returns the TLS configuration for connecting to the member with the hotkey `expected`. Any other peer is
    /// rejected.
    pub(crate) fn client(&self, expected: Hotkey) -> Result<ClientConfig, rustls::Error> {
        let is_member = self.is_member();
        let check = self.check(move |found| {
            if found == expected { is_member(found) } else { Err(PeerCertError::Unexpected { expected, found }) }
        });
        tls::client(check, self.identity.clone(), ALPN)
    }

    /// Configuration for connections from members.
    pub(crate) fn server(&self) -> Result<ServerConfig, rustls::Error> {
        tls::server(self.check(self.is_member()), self.identity.clone(), ALPN)
    }

    /// Configuration for connections to the store of any member.
    pub(crate) fn store_client(&self) -> Result<ClientConfig, rustls::Error> {
        tls::client(self.check(self.is_member()), self.identity.clone(), STORE_ALPN)
    }

    /// Configuration for connections from clients of the store, with any hotkey.
    pub(crate) fn store_server(&self) -> Result<ServerConfig, rustls::Error> {
        tls::server(self.check(|_| Ok(())), self.identity.clone(), STORE_ALPN)
    }

    /// Returns whether the TLS client offers the protocol for store clients.
    pub(crate) fn wants_store(hello: &ClientHello<'_>) -> bool {
        hello.alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == STORE_ALPN))
    }

    /// Returns the hotkey of the peer after the handshake.
    pub(crate) fn peer(&self, certificates: Option<&[CertificateDer<'_>]>) -> Result<Hotkey, PeerCertError> {
        match certificates {
            Some([certificate]) => hotkey_of(certificate, &self.identity.cluster_id, UnixTime::now()),
            _ => Err(PeerCertError::Malformed),
        }
    }

    fn is_member(&self) -> impl Fn(Hotkey) -> Result<(), PeerCertError> + Send + Sync + use<> {
        let accepts = self.accepts.clone();
        move |found| if accepts(&found) { Ok(()) } else { Err(PeerCertError::NotAMember(found)) }
    }

    /// Returns a callback that verifies a certificate and passes its hotkey to `accept`.
    fn check(
        &self,
        accept: impl Fn(Hotkey) -> Result<(), PeerCertError> + Send + Sync + 'static,
    ) -> tls::CheckCertificate {
        let cluster_id = self.identity.cluster_id.clone();
        Box::new(move |certificate, now| Ok(accept(hotkey_of(certificate, &cluster_id, now)?)?))
    }
}

impl fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerTls").field("hotkey", &self.identity.key.hotkey()).finish_non_exhaustive()
    }
}

/// The hotkey and its current certificate.
struct Identity {
    key: Arc<dyn Sign>,
    cluster_id: String,
    issued: Mutex<Issued>,
    /// Notified when a handshake finds that the certificate needs renewing.
    outdated: Notify,
}

struct Issued {
    key: Arc<CertifiedKey>,
    at: SystemTime,
}

impl Issued {
    async fn new(key: &dyn Sign, cluster_id: &str, at: SystemTime) -> Result<Self, IdentityError> {
        let (certificate, key) = issue(key, cluster_id, at).await?;
        let key = rustls::crypto::ring::sign::any_supported_type(&key)?;
        Ok(Self { key: Arc::new(CertifiedKey::new(vec![certificate], key)), at })
    }
}

impl Identity {
    /// Returns `false` if the certificate is due for renewal, or is not valid yet because the clock was set back.
    fn is_current(&self) -> bool {
        self.issued.lock().at.elapsed().is_ok_and(|age| age < RENEWAL)
    }

    fn certified_key(&self) -> Arc<CertifiedKey> {
        if !self.is_current() {
            self.outdated.notify_one();
        }
        self.issued.lock().key.clone()
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("hotkey", &self.key.hotkey()).finish_non_exhaustive()
    }
}

impl ResolvesServerCert for Identity {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.certified_key())
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.certified_key())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

async fn issue(
    hotkey: &dyn Sign,
    cluster_id: &str,
    now: SystemTime,
) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), IdentityError> {
    let failed = |error: rcgen::Error| rustls::Error::General(format!("cannot create a TLS key: {error}"));
    let key = KeyPair::generate().map_err(failed)?;
    let not_after = (now + LIFETIME).duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let signature = hotkey.sign(&statement(cluster_id, not_after, &key.subject_public_key_info())).await?;
    let extension = Attestation { hotkey: hotkey.hotkey(), not_after, signature }.encode();
    let mut params = CertificateParams::default();
    params.custom_extensions = vec![CustomExtension::from_oid_content(&EXTENSION, extension)];
    let certificate = params.self_signed(&key).map_err(failed)?;
    Ok((certificate.into(), PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
}

/// The bytes that the hotkey signs. They bind the TLS key to the group and to the expiry time.
fn statement(cluster_id: &str, not_after: u64, public_key: &[u8]) -> Vec<u8> {
    let mut bytes = CONTEXT.to_vec();
    // The length prefix makes the encoding unique.
    bytes.extend_from_slice(&(cluster_id.len() as u64).to_be_bytes());
    bytes.extend_from_slice(cluster_id.as_bytes());
    bytes.extend_from_slice(&not_after.to_be_bytes());
    bytes.extend_from_slice(public_key);
    bytes
}

/// Content of the certificate extension.
struct Attestation {
    hotkey: Hotkey,
    /// Unix time in seconds.
    not_after: u64,
    signature: [u8; 64],
}

impl Attestation {
    fn encode(&self) -> Vec<u8> {
        [&self.hotkey.as_bytes()[..], &self.not_after.to_be_bytes(), &self.signature].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (hotkey, rest) = bytes.split_first_chunk::<32>()?;
        let (not_after, rest) = rest.split_first_chunk::<8>()?;
        let signature = rest.try_into().ok()?;
        Some(Self { hotkey: (*hotkey).into(), not_after: u64::from_be_bytes(*not_after), signature })
    }
}

/// Verifies a certificate and returns its hotkey.
fn hotkey_of(certificate: &CertificateDer<'_>, cluster_id: &str, now: UnixTime) -> Result<Hotkey, PeerCertError> {
    let (rest, parsed) = X509Certificate::from_der(certificate).map_err(|_| PeerCertError::Malformed)?;
    if !rest.is_empty() {
        return Err(PeerCertError::Malformed);
    }
    let oid = x509_parser::der_parser::Oid::from(&EXTENSION).map_err(|_| PeerCertError::Malformed)?;
    let extension = parsed.get_extension_unique(&oid).map_err(|_| PeerCertError::Malformed)?;
    let attestation =
        extension.and_then(|extension| Attestation::decode(extension.value)).ok_or(PeerCertError::NoHotkey)?;
    let Attestation { hotkey, not_after, signature } = attestation;
    if !verify(&hotkey, &statement(cluster_id, not_after, parsed.public_key().raw), &signature) {
        return Err(PeerCertError::Signature(hotkey));
    }
    let (now, skew) = (now.as_secs(), CLOCK_SKEW.as_secs());
    if not_after.saturating_add(skew) < now || not_after > now.saturating_add(LIFETIME.as_secs() + skew) {
        return Err(PeerCertError::Expired(hotkey));
    }
    Ok(hotkey)
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::ServerName;
    use sidecar_metagraph::keys::HotkeyPair;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    fn pair(id: u8) -> HotkeyPair {
        HotkeyPair::from_seed(&[id; 32]).unwrap()
    }

    async fn member(id: u8, cluster_id: &str, members: &[u8]) -> PeerTls {
        let members: Vec<Hotkey> = members.iter().map(|id| pair(*id).hotkey()).collect();
        PeerTls::new(Arc::new(pair(id)), cluster_id, Arc::new(move |hotkey| members.contains(hotkey))).await.unwrap()
    }

    /// Performs a handshake and sends one byte to the client. Returns the results of client and server.
    async fn handshake(
        client: &PeerTls,
        expected: u8,
        server: &PeerTls,
    ) -> (Result<(), String>, Result<Hotkey, String>) {
        let (near, far) = tokio::io::duplex(1 << 16);
        let acceptor = TlsAcceptor::from(Arc::new(server.server().unwrap()));
        let connector = TlsConnector::from(Arc::new(client.client(pair(expected).hotkey()).unwrap()));
        let accepted = async {
            let mut stream = acceptor.accept(far).await.map_err(|error| error.to_string())?;
            stream.write_all(b"!").await.map_err(|error| error.to_string())?;
            let peer = server.peer(stream.get_ref().1.peer_certificates()).map_err(|error| error.to_string());
            stream.shutdown().await.map_err(|error| error.to_string())?;
            peer
        };
        let connected = async {
            let name = ServerName::try_from("peer").unwrap();
            let mut stream = connector.connect(name, near).await.map_err(|error| error.to_string())?;
            stream.read_u8().await.map(drop).map_err(|error| error.to_string())
        };
        tokio::join!(connected, accepted)
    }

    #[tokio::test]
    async fn members_authenticate_each_other_by_hotkey() {
        let (client, server) = (member(1, "a", &[1, 2]).await, member(2, "a", &[1, 2]).await);
        assert_eq!(handshake(&client, 2, &server).await, (Ok(()), Ok(pair(1).hotkey())));
    }

    #[tokio::test]
    async fn non_members_are_rejected_by_client_and_server() {
        let (non_member, server) = (member(9, "a", &[1, 2, 9]).await, member(2, "a", &[1, 2]).await);
        let (client, accepted) = handshake(&non_member, 2, &server).await;
        assert!(client.is_err());
        assert!(accepted.unwrap_err().contains("is not a member of the group"));
        let (client, _) = handshake(&member(1, "a", &[1, 2]).await, 9, &member(9, "a", &[1, 9]).await).await;
        assert!(client.unwrap_err().contains("is not a member of the group"));
    }

    #[tokio::test]
    async fn another_member_at_the_address_is_rejected() {
        let (client, server) = (member(1, "a", &[1, 2, 3]).await, member(3, "a", &[1, 2, 3]).await);
        let error = handshake(&client, 2, &server).await.0.unwrap_err();
        assert!(error.contains("answered instead of"), "{error}");
    }

    #[tokio::test]
    async fn certificate_for_another_group_is_rejected() {
        let (client, server) = (member(1, "a", &[1, 2]).await, member(2, "b", &[1, 2]).await);
        let error = handshake(&client, 2, &server).await.0.unwrap_err();
        assert!(error.contains("is not signed by"), "{error}");
    }

    #[tokio::test]
    async fn certificate_is_valid_for_one_day_plus_clock_skew() {
        let issued = SystemTime::now();
        let (certificate, _) = issue(&pair(1), "a", issued).await.unwrap();
        let at = |when: SystemTime| {
            let since = UnixTime::since_unix_epoch(when.duration_since(UNIX_EPOCH).unwrap());
            hotkey_of(&certificate, "a", since)
        };
        let second = Duration::from_secs(1);
        assert!(at(issued).is_ok() && at(issued + LIFETIME).is_ok() && at(issued - CLOCK_SKEW + second).is_ok());
        let expired = Err(PeerCertError::Expired(pair(1).hotkey()));
        assert_eq!(at(issued + LIFETIME + CLOCK_SKEW + 2 * second), expired);
        assert_eq!(at(issued - CLOCK_SKEW - 2 * second), expired);
    }

    #[test]
    fn missing_or_forged_attestation_is_rejected() {
        let key = KeyPair::generate().unwrap();
        let foreign = pair(1).sign(&statement("a", u64::MAX, b"another key"));
        let forged = Attestation { hotkey: pair(1).hotkey(), not_after: u64::MAX, signature: foreign }.encode();
        let certificate = |content: Option<Vec<u8>>| {
            let mut params = CertificateParams::default();
            params.custom_extensions.extend(content.map(|it| CustomExtension::from_oid_content(&EXTENSION, it)));
            CertificateDer::from(params.self_signed(&key).unwrap())
        };
        let check = |content| hotkey_of(&certificate(content), "a", UnixTime::now()).unwrap_err();
        assert_eq!(check(Some(forged)), PeerCertError::Signature(pair(1).hotkey()));
        assert_eq!(check(Some(vec![1; 7])), PeerCertError::NoHotkey);
        assert_eq!(check(None), PeerCertError::NoHotkey);
        let garbage = hotkey_of(&CertificateDer::from(vec![1, 2, 3]), "a", UnixTime::now());
        assert_eq!(garbage.unwrap_err(), PeerCertError::Malformed);
    }
}
