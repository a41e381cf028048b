//! Tests a gateway between a sidecar and the chain, and the sidecar's chain relay.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use serde_json::json;
use sidecar_transport::identity::Identity;
use sidecar_transport::relay::Relay;
use sidecar_transport::tls;
use sidecar_util::config::NetworkConfig;

use super::chain::Devchain;
use super::keys::run;
use super::pod::{Pod, exchange, network};
use super::rpc::Rpc;
use super::signer::{set_weights, wait_until_watching};
use super::support::PATIENCE;
use super::wire::Wire;
use super::{free_address, until};

const HANDSHAKE: &str = "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";

/// A gateway process. Dropping this value kills it.
struct Gateway(Child);

impl Gateway {
    fn start(address: &str, endpoints_file: &Path) -> Self {
        Self::with_flags(address, endpoints_file, &[])
    }

    fn with_flags(address: &str, endpoints_file: &Path, flags: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
        command.args(["gateway", "--listen", address, "--endpoints-file"]).arg(endpoints_file).args(flags);
        let gateway = Self(command.stdin(Stdio::null()).spawn().unwrap());
        until("a ready gateway", || page(address, "/readyz").filter(|text| text == "ok\n"));
        gateway
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

fn page(address: &str, path: &str) -> Option<String> {
    let (_, _, body) = exchange(TcpStream::connect(address).ok()?, "GET", path, &[], b"")?;
    String::from_utf8(body).ok()
}

/// Opens a WebSocket, and makes one call on it.
fn websocket(address: &str) -> BufReader<TcpStream> {
    let mut socket = BufReader::new(TcpStream::connect(address).unwrap());
    socket.get_ref().set_read_timeout(Some(PATIENCE)).unwrap();
    socket.get_mut().write_all(HANDSHAKE.as_bytes()).unwrap();
    let response: Vec<_> = socket.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    assert!(response[0].starts_with("HTTP/1.1 101"), "{response:?}");
    // A text frame whose mask is zero.
    let call = br#"{"jsonrpc":"2.0","id":1,"method":"chain_getBlockHash","params":[0]}"#;
    let frame = [&[0x81, 0x80 | u8::try_from(call.len()).unwrap(), 0, 0, 0, 0][..], call].concat();
    socket.get_mut().write_all(&frame).unwrap();
    let mut answer = Vec::new();
    socket.read_until(b'}', &mut answer).unwrap();
    assert!(String::from_utf8_lossy(&answer).contains(r#""result":"0x"#), "{answer:?}");
    socket
}

#[test]
fn sidecar_and_program_leave_a_gateway_that_is_down_and_return_to_it() {
    let chain = Devchain::start(&[(1, 5000), (2, 3000)]);
    let (address, local) = (free_address(), free_address());
    let url = format!("ws://{address}");
    let mut pod = Pod::new("miner", 1);
    let file = pod.path("endpoints");
    std::fs::write(&file, chain.endpoint()).unwrap();
    let gateway = Gateway::start(&address, &file);
    pod.configure(&NetworkConfig { endpoints: vec![url.as_str().into(), chain.endpoint().into()], ..network(&chain) });
    pod.run_with(&["--chain-listen", &local]);
    wait_until_watching(&pod);
    let program = Rpc { address: &local, genesis_hash: chain.genesis_hash.unwrap() };
    let is_on_gateway = || !program.ask("rpc_methods", &json!([])).to_string().contains("chainHead");
    assert!(is_on_gateway());
    let mut through_gateway = websocket(&local);
    assert_eq!(set_weights(&pod, "a").status, 200);

    drop(gateway);
    // A reset is an end, too.
    let _ = through_gateway.read_to_end(&mut Vec::new());
    let mut direct = websocket(&local);
    assert!(!is_on_gateway());
    pod.until("the direct endpoint", |status| status.chain.synced && status.chain.endpoint == Some(chain.endpoint()));
    assert_eq!(set_weights(&pod, "b").status, 200);

    let _gateway = Gateway::start(&address, &file);
    direct.read_to_end(&mut Vec::new()).expect("the sidecar closes the direct connection");
    assert_eq!(pod.status().unwrap().chain.endpoint, Some(url));
    assert!(is_on_gateway());
}

#[test]
fn sidecar_that_knows_the_key_uses_no_other_server() {
    let chain = Devchain::start(&[(1, 5000), (2, 3000)]);
    let (address, local) = (free_address(), free_address());
    let mut pod = Pod::new("miner", 1);
    let file = pod.path("endpoints");
    std::fs::write(&file, chain.endpoint()).unwrap();
    let [key, other_key, mounted] = ["key", "other-key", "mounted"].map(|name| pod.path(name).display().to_string());
    let id = run(&["signer", "identity", &key]);
    run(&["signer", "identity", &other_key]);
    pod.configure(&NetworkConfig { endpoints: vec![format!("ws://{address}#id={id}").into()], ..network(&chain) });
    pod.run_with(&["--chain-listen", &local]);
    let assert_refuses = |cause: &str| {
        let is_reported = |error: &str| error.contains("not proved that it is the gateway") && error.contains(cause);
        let status = pod.until(cause, |status| status.chain.error.as_deref().is_some_and(is_reported));
        assert!(!status.chain.synced);
        let (status, _, body) = exchange(TcpStream::connect(&local).unwrap(), "GET", "/readyz", &[], b"").unwrap();
        assert_eq!(status, 502, "{}", String::from_utf8_lossy(&body));
    };

    let without_tls = Gateway::start(&address, &file);
    assert_refuses("corrupt message");
    drop(without_tls);
    let _gateway = Gateway::with_flags(&address, &file, &["--identity-file", &mounted]);
    assert_refuses("AccessDenied");
    std::fs::rename(&other_key, &mounted).unwrap();
    assert_refuses("its id is");
    assert_eq!(pod.status().unwrap().chain.block, None);

    std::fs::rename(&key, &mounted).unwrap();
    wait_until_watching(&pod);
    // The kubelet removes the file of a lost Secret.
    std::fs::remove_file(&mounted).unwrap();
    assert_eq!(set_weights(&pod, "a").status, 200);
    websocket(&local);
    // Other clients, which do not know the gateway's key.
    websocket(&address);
    let program = Rpc { address: &local, genesis_hash: chain.genesis_hash.unwrap() };
    assert_eq!(program.ask("state_getMetadata", &json!([])), chain.rpc().ask("state_getMetadata", &json!([])));
}

#[test]
fn gateway_closes_a_tls_connection_cleanly_after_its_last_response() {
    let chain = Devchain::start(&[(1, 5000)]);
    let directory = tempfile::tempdir().unwrap();
    let (endpoints, key) = (directory.path().join("endpoints"), directory.path().join("key"));
    std::fs::write(&endpoints, chain.endpoint()).unwrap();
    let pem = Identity::generate().unwrap();
    std::fs::write(&key, &pem).unwrap();
    let address = free_address();
    let _gateway = Gateway::with_flags(&address, &endpoints, &["--identity-file", key.to_str().unwrap()]);

    let identity = Identity::from_pem(&pem).unwrap();
    let config = tls::client(identity.id.check(), identity.key, tls::HTTP).unwrap();
    let connection = rustls::ClientConnection::new(Arc::new(config), "gateway".try_into().unwrap()).unwrap();
    let stream = rustls::StreamOwned::new(connection, TcpStream::connect(&address).unwrap());
    let (status, _, _) = exchange(stream, "GET", "/healthz", &[], b"").expect("the connection ended with an error");
    assert_eq!(status, 200);
}

#[test]
fn relay_passes_over_an_endpoint_without_a_node_but_not_over_a_rate_limit() {
    let chain = Devchain::start(&[(1, 5000)]);
    for (status, expected) in [("503 Service Unavailable", "101"), ("429 Too Many Requests", "429")] {
        let first = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoints = [format!("ws://{}", first.local_addr().unwrap()).into(), chain.endpoint().into()];
        std::thread::spawn(move || {
            let mut socket = BufReader::new(first.accept().unwrap().0);
            socket.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).for_each(drop);
            write!(socket.get_mut(), "HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").unwrap();
        });
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut program = TcpStream::connect(port.local_addr().unwrap()).unwrap();
        program.write_all(HANDSHAKE.as_bytes()).unwrap();
        let accepted = port.accept().unwrap().0;
        accepted.set_nonblocking(true).unwrap();
        std::thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                let accepted = tokio::net::TcpStream::from_std(accepted).unwrap();
                Relay::open(accepted, &endpoints).await.unwrap().0.run().await;
            });
        });
        let response = BufReader::new(program).lines().next().unwrap().unwrap();
        assert!(response.contains(expected), "{status}: {response}");
    }
}

#[test]
fn program_gets_the_reason_without_the_api_key_if_no_endpoint_answers() {
    let chain = Devchain::new(&[(1, 5000)]);
    let (local, mut pod) = (free_address(), Pod::new("miner", 1));
    let endpoints = vec![format!("{}/marker-of-the-key", chain.endpoint()).into()];
    pod.configure(&NetworkConfig { endpoints, ..network(&chain) });
    pod.run_with(&["--chain-listen", &local]);
    let reason = until("a response", || page(&local, "/"));
    assert!(reason.contains(&chain.endpoint()) && reason.contains("refused") && !reason.contains("marker"), "{reason}");
}

#[test]
fn gateway_follows_its_file_of_endpoints() {
    let chain = Devchain::start(&[(1, 5000)]);
    let (other, address, directory) = (Wire::to(&chain), free_address(), tempfile::tempdir().unwrap());
    let file = directory.path().join("endpoints");
    // As an editor on Windows saves it.
    std::fs::write(&file, format!("\u{feff}{}\r\n", chain.endpoint())).unwrap();
    let _gateway = Gateway::start(&address, &file);
    std::fs::write(&file, other.endpoint()).unwrap();
    let in_use = format!("endpoint_in_use{{endpoint=\"{}\"}} 1", other.endpoint());
    until("the new endpoint", || page(&address, "/metrics").filter(|metrics| metrics.contains(&in_use)));
}
