//! Tests a gateway between a sidecar and the chain, and the sidecar's port for programs.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::json;
use sidecar_util::config::NetworkConfig;

use super::chain::Devchain;
use super::pod::{Pod, exchange, network};
use super::rpc::Rpc;
use super::signer::{set_weights, wait_until_watching};
use super::support::PATIENCE;
use super::wire::Wire;
use super::{free_address, until};

/// A gateway process. Dropping this value kills it.
struct Gateway(Child);

impl Gateway {
    fn start(address: &str, endpoints_file: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
        command.args(["gateway", "--listen", address, "--endpoints-file"]).arg(endpoints_file);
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
    let head = "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    socket.get_mut().write_all(head.as_bytes()).unwrap();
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
