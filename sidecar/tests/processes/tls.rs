//! Tests a chain endpoint with TLS. Sidecars accept only certificates that the system trusts.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;

use super::chain::Devchain;
use super::pod::{Pod, network};
use super::signer::set_weights;
use super::until;
use super::wire::Wire;

/// A name that only the proxy of a test can resolve.
const NAME: &str = "chain.invalid";

/// Creates a certificate for loopback. Returns the server's configuration and the certificate authority in PEM format.
fn certificate(authority_name: &str) -> (ServerConfig, String) {
    let mut authority = CertificateParams::new(vec![]).unwrap();
    authority.distinguished_name.push(DnType::CommonName, authority_name);
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let server =
        CertificateParams::new(["127.0.0.1", NAME].map(str::to_owned)).unwrap().signed_by(&key, &authority).unwrap();
    // The test process has no default crypto provider.
    let provider = sidecar_transport::tls::provider();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![server.der().clone()], PrivatePkcs8KeyDer::from(key.serialize_der()).into())
        .unwrap();
    (config, authority.pem())
}

/// Starts a sidecar that trusts only these certificate authorities.
fn start(wire: &Wire, chain: &Devchain, authorities: &str) -> Pod {
    let mut pod = Pod::new("miner", 1);
    let mut network = network(chain);
    network.endpoints = vec![wire.endpoint().into()];
    pod.configure(&network);
    std::fs::write(pod.path("authorities.pem"), authorities).unwrap();
    pod.environment.push(("SSL_CERT_FILE", pod.path("authorities.pem").display().to_string()));
    pod.run();
    pod
}

#[test]
fn sidecar_reads_the_metagraph_over_tls() {
    let chain = Devchain::start(&[(1, 5000), (2, 3000)]);
    let (config, authority) = certificate("known");
    let wire = Wire::with_tls(&chain, config);
    let pod = start(&wire, &chain, &authority);
    let status = pod.until("in sync over TLS", |status| status.chain.synced && status.chain.block >= Some(2));
    assert_eq!(status.chain.endpoint.as_deref(), Some(wire.endpoint().as_str()));
    let metagraph = pod.get("/v1/metagraph").unwrap();
    assert_eq!((metagraph.status, metagraph.body["neurons"].as_array().unwrap().len()), (200, 2));
    // The submitter uses a separate connection.
    until("weights are set", || (set_weights(&pod, "a").status == 200).then_some(()));
}

#[test]
fn untrusted_certificate_is_rejected_with_a_fix() {
    let chain = Devchain::start(&[(1, 5000)]);
    let ((config, _), (_, other)) = (certificate("unknown"), certificate("known"));
    let wire = Wire::with_tls(&chain, config);
    for authorities in [other.as_str(), ""] {
        let pod = start(&wire, &chain, authorities);
        let error = until("an error of the endpoint", || {
            pod.status()?.chain.error.filter(|error| error.starts_with("EndpointDown"))
        });
        for part in [&wire.endpoint(), "certificate is not trusted", "SSL_CERT_FILE"] {
            assert!(error.contains(part), "{part}: {error}");
        }
        assert_eq!(pod.status().unwrap().chain.block, None, "the sidecar must not read data from this endpoint");
    }
}

/// Starts an HTTP proxy that connects all clients to the wire. Returns its address, and the heads of the requests.
fn proxy(wire: &Wire) -> (String, mpsc::Receiver<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, target) = (listener.local_addr().unwrap(), wire.endpoint().replace("wss://", ""));
    let (requests, received) = mpsc::channel();
    std::thread::spawn(move || {
        for mut client in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&client).lines().map(Result::unwrap);
            requests.send(lines.take_while(|line| !line.is_empty()).collect()).unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            let chain = TcpStream::connect(&target).unwrap();
            for (mut from, mut to) in [(client.try_clone().unwrap(), chain.try_clone().unwrap()), (chain, client)] {
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    (address.to_string(), received)
}

#[test]
fn sidecar_reaches_its_endpoint_through_https_proxy() {
    let chain = Devchain::start(&[(1, 5000), (2, 3000)]);
    let (config, authority) = certificate("known");
    let wire = Wire::with_tls(&chain, config);
    let (proxy, requests) = proxy(&wire);
    let start = |proxy: String| {
        let mut pod = Pod::new("miner", 1);
        let mut network = network(&chain);
        network.endpoints = vec![format!("wss://{NAME}").into()];
        pod.configure(&network);
        std::fs::write(pod.path("authorities.pem"), &authority).unwrap();
        let authorities = pod.path("authorities.pem").display().to_string();
        pod.environment = vec![("SSL_CERT_FILE", authorities), ("HTTPS_PROXY", proxy), ("NO_PROXY", String::new())];
        pod.run();
        pod
    };
    start(format!("http://user:marker@{proxy}")).until("in sync through the proxy", |status| status.chain.synced);
    let head = requests.recv().unwrap();
    assert_eq!(head[0], format!("CONNECT {NAME}:443 HTTP/1.1"));
    assert!(head.contains(&"Proxy-Authorization: Basic dXNlcjptYXJrZXI=".to_owned()), "{head:?}");

    for scheme in ["http", "socks5"] {
        let pod = start(format!("{scheme}://user:marker@{}", super::free_address()));
        let error =
            until("an error of the proxy", || pod.status()?.chain.error.filter(|error| error.contains("HTTPS_PROXY")));
        assert!(!error.contains("marker"), "{error}");
    }
}
