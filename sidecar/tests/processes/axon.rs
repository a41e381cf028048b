//! Tests the axon gate and the probes with two real sidecars.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::spawn;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use sidecar_peer::handshake::encrypted::{self, PublicKeyBody};
use sidecar_peer::handshake::record::PeerRecord;
use sidecar_peer::handshake::{UnixTime, body_hash};
use sidecar_util::http::{EntryState, NodeBody, NodesBody, ServingState};
use sidecar_util::{Hotkey, random};

use super::chain::Devchain;
use super::pod::{Pod, exchange, network};
use super::support::PATIENCE;
use super::{free_address, pair, until};

/// A request that the program behind the gate received.
#[derive(Debug, Clone)]
struct ReceivedRequest {
    line: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl ReceivedRequest {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// A miner's program. It records all requests and responds in two chunks.
struct Program {
    address: String,
    seen: Arc<Mutex<Vec<ReceivedRequest>>>,
}

impl Program {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let received = seen.clone();
        spawn(move || {
            for stream in listener.incoming() {
                let (stream, received) = (stream.unwrap(), received.clone());
                spawn(move || serve(&stream, &received));
            }
        });
        Self { address, seen }
    }

    fn last(&self) -> ReceivedRequest {
        self.seen.lock().unwrap().last().unwrap().clone()
    }

    fn count(&self) -> usize {
        self.seen.lock().unwrap().len()
    }
}

fn serve(mut stream: &TcpStream, seen: &Mutex<Vec<ReceivedRequest>>) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    loop {
        let mut lines = Vec::new();
        loop {
            let mut text = String::new();
            if reader.read_line(&mut text).unwrap_or_default() == 0 {
                return;
            }
            match text.trim_end() {
                "" => break,
                text => lines.push(text.to_owned()),
            }
        }
        let headers: Vec<(String, String)> = lines[1..]
            .iter()
            .map(|text| text.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned())).unwrap())
            .collect();
        let length = headers.iter().find(|(name, _)| name == "content-length").map_or(0, |(_, n)| n.parse().unwrap());
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        seen.lock().unwrap().push(ReceivedRequest { line: lines[0].clone(), headers, body });
        if lines[0].contains("/fail") {
            stream.write_all(b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\n\r\n").unwrap();
            continue;
        }
        let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nx-mycelium-uid: 9\r\nx-answer: yes\r\n\r\n";
        stream.write_all(head.as_bytes()).unwrap();
        stream.write_all(b"6\r\nhello \r\n").unwrap();
        if lines[0].contains("/endless") {
            continue;
        }
        stream.write_all(b"5\r\nworld\r\n0\r\n\r\n").unwrap();
    }
}

/// A port that drops all packets, like a firewall: its queue of connections is full and stays full.
struct BlockedPort {
    address: String,
    _listener: tokio::net::TcpListener,
    _queued: Vec<TcpStream>,
}

impl BlockedPort {
    fn start() -> Self {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _in_runtime = runtime.enter();
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(1).unwrap();
        let address = listener.local_addr().unwrap();
        let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(200)).ok();
        let queued = std::iter::from_fn(connect).take(8).collect::<Vec<_>>();
        assert!(queued.len() < 8, "the queue of connections must be full");
        Self { address: address.to_string(), _listener: listener, _queued: queued }
    }
}

/// A validator, a miner with its gate, and neurons with foreign, unreachable or missing axons.
struct Subnet {
    chain: Devchain,
    validator: Pod,
    miner: Pod,
    gate: String,
    program: Program,
    _blocked: BlockedPort,
}

impl Subnet {
    fn start() -> Self {
        Self::with_miner_flags(&[])
    }

    fn with_miner_flags(flags: &[&str]) -> Self {
        let (validator_axon, gate, program) = (free_address(), free_address(), Program::start());
        let (other, blocked) = (Program::start(), BlockedPort::start());
        let neuron = |id: u8, stake: u32, axon: &str| {
            let port: u16 = axon.rsplit_once(':').unwrap().1.parse().unwrap();
            json!({"hotkey": pair(id).hotkey().to_string(), "coldkey": "//Ferdie", "stake": stake.to_string(),
                   "axon": {"ip": "127.0.0.1", "port": port}})
        };
        let mut chain = Devchain::with_neurons(&[
            neuron(1, 5000, &validator_axon),
            neuron(2, 0, &gate),
            neuron(3, 0, &other.address),
            neuron(4, 0, &free_address()),
            neuron(5, 0, &blocked.address),
            json!({"hotkey": pair(6).hotkey().to_string(), "coldkey": "//Ferdie"}),
        ]);
        chain.run();
        let pod = |kind, id, flags: &[&str]| {
            let mut pod = Pod::new(kind, id);
            pod.flags = flags.iter().map(ToString::to_string).collect();
            pod.flags.extend(["--probe-interval-s".to_owned(), "1".to_owned()]);
            pod.configure(&network(&chain));
            pod.run();
            pod
        };
        let upstream = format!("http://{}", program.address);
        let validator = pod("validator", 1, &["--axon-listen", &validator_axon]);
        let miner = pod("miner", 2, &[&["--axon-listen", &gate, "--axon-upstream", &upstream], flags].concat());
        for pod in [&validator, &miner] {
            until("ready", || pod.get("/readyz").filter(|answer| answer.status == 200));
        }
        until("the gate is open", || TcpStream::connect(&gate).ok());
        Self { chain, validator, miner, gate, program, _blocked: blocked }
    }

    /// Lets the validator's sidecar sign a request to the miner.
    fn sign(&self, scheme: &str, method: &str, target: &str, body: &[u8], uuid: Option<&str>) -> Vec<(String, String)> {
        let mut request = json!({
            "scheme": scheme, "method": method, "target": target,
            "body": STANDARD.encode(body), "receiver_hotkey": self.miner.hotkey.to_string(),
        });
        if let Some(uuid) = uuid {
            request["symmetric_key_uuid"] = uuid.into();
        }
        // After its start, a sidecar waits for its lease and checks the chain before it signs.
        let answer = until("signed", || {
            let answer = self.validator.post("/v1/requests/sign", &[], &request).unwrap();
            (answer.body["type"] != json!("urn:mycelium:signer-unavailable")).then_some(answer)
        });
        assert_eq!(answer.status, 200, "{}", answer.body);
        serde_json::from_value(answer.body["headers"].clone()).unwrap()
    }

    /// Sends a request to the miner's gate.
    fn send(&self, method: &str, path: &str, headers: &[(String, String)], body: &[u8]) -> (u16, String, Vec<u8>) {
        exchange(TcpStream::connect(&self.gate).unwrap(), method, path, headers, body).unwrap()
    }
}

fn detail(body: &[u8]) -> Value {
    serde_json::from_slice::<Value>(body).unwrap()["detail"].clone()
}

#[test]
fn gate_forwards_each_verified_request_once() {
    let mut subnet = Subnet::start();
    let hotkey = subnet.validator.hotkey.to_string();
    let body = br#"{"hi": "there"}"#;

    let mut headers = subnet.sign("plain", "POST", "/v1/chat", body, None);
    headers.push(("x-mycelium-uid".into(), "77".into()));
    headers.push(("x-forwarded-for".into(), "8.8.8.8".into()));
    headers.push(("validator_hotkey".into(), subnet.miner.hotkey.to_string()));
    let (status, head, answer) = subnet.send("POST", "/v1/chat", &headers, body);
    assert_eq!(status, 200, "{head}");
    assert!(String::from_utf8(answer).unwrap().contains("hello"), "the gate must return the program's response");
    assert!(head.contains("x-answer: yes") && !head.contains("x-mycelium-uid"), "{head}");
    let seen = subnet.program.last();
    assert_eq!((seen.line.as_str(), seen.body.as_slice()), ("POST /v1/chat HTTP/1.1", &body[..]));
    assert_eq!(seen.header("x-mycelium-hotkey"), Some(hotkey.as_str()));
    assert_eq!(seen.headers.iter().filter(|(name, _)| name == "x-mycelium-uid").count(), 1);
    assert_eq!((seen.header("x-forwarded-for"), seen.header("validator_hotkey")), (Some("127.0.0.1"), None));
    assert_eq!((seen.header("x-mycelium-uid"), seen.header("x-mycelium-scheme")), (Some("0"), Some("plain")));

    let (status, _, answer) = subnet.send("POST", "/v1/chat", &headers, body);
    assert_eq!((status, detail(&answer)), (401, json!("Oi, that nonce is not valid!")));
    let headers = subnet.sign("plain", "POST", "/v1/chat", body, None);
    let (status, _, answer) = subnet.send("POST", "/v1/chat", &headers, b"tampered");
    assert_eq!((status, detail(&answer)), (401, json!("Oi, invalid signature, you're not who you said you were!")));
    let (status, _, answer) = subnet.send("POST", "/v1/chat", &[], body);
    assert_eq!((status, detail(&answer)[0]["type"].as_str()), (422, Some("missing")));

    // `btauth/1` also signs path and query.
    let headers = subnet.sign("btauth/1", "GET", "/v1/models?a=1", b"", None);
    let (status, _, answer) = subnet.send("GET", "/v1/models?a=2", &headers, b"");
    assert_eq!((status, detail(&answer).as_str().unwrap().contains("signature")), (401, true));
    let (status, head, answer) = subnet.send("GET", "/v1/models?a=1", &headers, b"");
    let answer = String::from_utf8(answer).unwrap();
    assert!(status == 200 && answer.contains("hello ") && answer.contains("world"), "{head}\n{answer}");
    assert_eq!(subnet.program.last().line, "GET /v1/models?a=1 HTTP/1.1");
    assert_eq!(subnet.program.last().header("x-mycelium-scheme"), Some("btauth/1"));
    assert_eq!(subnet.send("GET", "/v1/models?a=1", &headers, b"").0, 401, "a replayed request");

    // Requests of other senders do not reach the program.
    let before = subnet.program.count();
    let headers = headers_signed_by(&subnet, 3, body);
    let (status, _, answer) = subnet.send("POST", "/v1/chat", &headers, body);
    assert_eq!((status, detail(&answer).as_str().unwrap().starts_with("Insufficient stake of ")), (403, true));
    let headers = headers_signed_by(&subnet, 99, body);
    let (status, _, answer) = subnet.send("POST", "/v1/chat", &headers, body);
    assert_eq!((status, detail(&answer)), (403, json!("Hotkey not found in metagraph")));
    assert_eq!(subnet.program.count(), before);
    let metrics = subnet.miner.metrics().unwrap();
    assert!(metrics.contains("axon_requests_total{scheme=\"plain\",result=\"ok\"} 1"), "{metrics}");

    // A restarted receiver has lost its nonces. It rejects all requests from before its start.
    let headers = subnet.sign("plain", "POST", "/v1/chat", body, None);
    assert_eq!(subnet.send("POST", "/v1/chat", &headers, body).0, 200);
    subnet.miner.kill();
    subnet.miner.run();
    until("the gate is open again", || TcpStream::connect(&subnet.gate).ok());
    until("the rejection of a replay", || {
        let (status, _, answer) = subnet.send("POST", "/v1/chat", &headers, body);
        // Status 503 means that the sidecar has not read any stakes yet.
        (status != 503).then(|| assert_eq!((status, detail(&answer)), (401, json!("Oi, that nonce is not valid!"))))
    });

    // The sidecar rejects a validator as soon as a block lowers its stake below the minimum.
    let arguments = ["--hotkey", &hotkey, "--netuid", "1", "--amount", "4500"];
    subnet.chain.transact(&[&["remove-stake", "--from", "//Ferdie"], &arguments[..]].concat());
    until("rejected", || {
        let headers = subnet.sign("plain", "POST", "/v1/chat", body, None);
        let (status, _, answer) = subnet.send("POST", "/v1/chat", &headers, body);
        (status == 403 && detail(&answer).as_str().unwrap().starts_with("Insufficient stake of ")).then_some(())
    });
}

/// Returns the headers of a request that the key `id` signs.
fn headers_signed_by(subnet: &Subnet, id: u8, body: &[u8]) -> Vec<(String, String)> {
    let (key, receiver) = (pair(id), subnet.miner.hotkey.to_string());
    let nonce = format!("{}_abcdefghij", UnixTime::now().nanos());
    let message = format!("{nonce}:{receiver}:{}", body_hash(body));
    let signature = format!("0x{}", hex::encode(key.sign(message.as_bytes())));
    [
        ("validator-hotkey", key.hotkey().to_string()),
        ("miner-hotkey", receiver),
        ("nonce", nonce),
        ("signature", signature),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .to_vec()
}

/// Returns the headers of a Dendrite or Epistula request that the key `id` signs.
fn sdk_headers(subnet: &Subnet, scheme: &str, id: u8, body: &[u8]) -> Vec<(String, String)> {
    let (sender, receiver) = (pair(id).hotkey().to_string(), subnet.miner.hotkey.to_string());
    let (now, hash, uuid) = (UnixTime::now(), body_hash(body), "0b9ad3a6-e2c1-11f0-8de9-0242ac120002");
    let sign = |text: String| format!("0x{}", hex::encode(pair(id).sign(text.as_bytes())));
    let headers = if scheme == "dendrite" {
        vec![
            ("bt_header_dendrite_signature", sign(format!("{}.{sender}.{receiver}.{uuid}.{hash}", now.nanos()))),
            ("bt_header_dendrite_hotkey", sender),
            ("bt_header_dendrite_nonce", now.nanos().to_string()),
            ("bt_header_dendrite_uuid", uuid.to_owned()),
            ("bt_header_axon_hotkey", receiver),
            ("bt_header_input_obj_text", "IiI=".to_owned()),
            ("computed_body_hash", hash),
        ]
    } else {
        vec![
            ("epistula-request-signature", sign(format!("{hash}.{uuid}.{}.{receiver}", now.millis()))),
            ("epistula-signed-by", sender),
            ("epistula-timestamp", now.millis().to_string()),
            ("epistula-uuid", uuid.to_owned()),
            ("epistula-signed-for", receiver),
            ("epistula-secret-signature-0", "0x00".to_owned()),
        ]
    };
    headers.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

#[test]
fn only_the_requests_of_validators_change_the_verdict_on_serving() {
    let subnet = Subnet::with_miner_flags(&["--axon-schemes", "dendrite,epistula", "--axon-body-max-mib", "1"]);
    let serving = || subnet.miner.status().unwrap().serving.unwrap();
    let ask =
        |scheme: &str, id: u8, path: &str| subnet.send("POST", path, &sdk_headers(&subnet, scheme, id, b""), b"").0;
    // The gate refuses the announced size, and reads no body.
    let announce = |scheme: &str| {
        let mut stream = TcpStream::connect(&subnet.gate).unwrap();
        let headers = sdk_headers(&subnet, scheme, 1, b"").into_iter().map(|(name, value)| name + ": " + &value);
        let headers = headers.collect::<Vec<_>>().join("\r\n");
        write!(stream, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2000000\r\n{headers}\r\n\r\n").unwrap();
        assert!(BufReader::new(stream).lines().next().unwrap().unwrap().contains("413"));
    };
    until("an open port", || (serving().state == ServingState::Listening).then_some(()));
    for _ in 0..3 {
        assert_eq!(
            [ask("epistula", 3, "/fail"), subnet.send("POST", "/fail", &[], b"").0].map(|code| code / 100),
            [4, 4]
        );
        announce("epistula");
    }
    let requests = serving().requests.unwrap();
    assert!(serving().state == ServingState::Listening && requests.failed == 0 && requests.last_too_large_s.is_some());

    assert_eq!([(); 3].map(|()| ask("dendrite", 1, "/fail")), [500; 3]);
    assert!(serving().state == ServingState::Failing && serving().detail.contains("status 500"), "{:?}", serving());
    assert_eq!(subnet.miner.get("/readyz").unwrap().status, 200, "a pod outside its Service would get no request");
    assert_eq!((ask("dendrite", 1, "/"), serving().state), (200, ServingState::Answering));
    (0..3).for_each(|_| announce("dendrite"));
    assert!(serving().detail.contains("maxBodyMiB"), "{:?}", serving());

    let results = json!({
        "answered": 1, "500": 3, "too_large": 3,
        "gate_body_too_large": 3, "gate_missing_headers": 3, "gate_below_minimum_stake": 3,
    });
    until("the end of the requests", || {
        (serving().requests.unwrap().results.values().sum::<u64>() >= 16).then_some(())
    });
    assert_eq!(json!(serving().requests.unwrap().results), results);
    assert!(subnet.miner.status().unwrap().disk.unwrap().used_bytes > 0);
}

#[test]
fn large_request_passes_and_a_streamed_answer_keeps_the_program_busy() {
    let subnet = Subnet::with_miner_flags(&["--axon-schemes", "dendrite", "--axon-body-max-mib", "32"]);
    let body = vec![7; 30 << 20];
    assert_eq!(subnet.send("POST", "/", &sdk_headers(&subnet, "dendrite", 1, b""), &body).0, 200);
    assert!(subnet.program.last().body == body);

    let is_idle =
        |seconds: u8| subnet.miner.get(&format!("/v1/serving/idle?timeout_s={seconds}")).unwrap().body["idle"] == true;
    let mut stream = TcpStream::connect(&subnet.gate).unwrap();
    let headers = sdk_headers(&subnet, "dendrite", 1, b"").into_iter().map(|(name, value)| name + ": " + &value);
    write!(stream, "GET /endless HTTP/1.1\r\nHost: a\r\n{}\r\n\r\n", headers.collect::<Vec<_>>().join("\r\n")).unwrap();
    assert!(BufReader::new(&stream).lines().any(|line| line.unwrap() == "hello "));
    assert!(!is_idle(1));
    drop(stream);
    until("the end of the request", || is_idle(1).then_some(()));
}

#[test]
fn gate_forwards_dendrite_and_epistula_requests_unchanged() {
    let subnet = Subnet::with_miner_flags(&["--axon-schemes", "dendrite,epistula"]);
    let body = br#"{"text": "why"}"#;
    let forged = ["x-bt_header_dendrite_hotkey", "bt_header_dendrite_hotkeybt_header_dendrite_", "epistula_signed_by"];
    for scheme in ["dendrite", "epistula"] {
        let signed = sdk_headers(&subnet, scheme, 1, body);
        let headers = [signed.clone(), forged.map(|name| (name.to_owned(), "forged".to_owned())).to_vec()].concat();
        let (status, head, _) = subnet.send("POST", "/Question", &headers, body);
        assert_eq!(status, 200, "{head}");
        let seen = subnet.program.last();
        assert_eq!((seen.line.as_str(), seen.body.as_slice()), ("POST /Question HTTP/1.1", &body[..]));
        assert!(signed.iter().all(|header| seen.headers.contains(header)), "{seen:?}");
        assert!(seen.headers.iter().all(|(_, value)| value != "forged"), "{seen:?}");
        assert_eq!((seen.header("x-mycelium-scheme"), seen.header("x-mycelium-uid")), (Some(scheme), Some("0")));

        let refusal = |gate: &str, headers: &[(String, String)], status: u16, reason: &str| {
            let answer = exchange(TcpStream::connect(gate).unwrap(), "POST", "/Question", headers, body).unwrap();
            let text = detail(&answer.2).as_str().unwrap().to_owned();
            assert!(answer.0 == status && text.contains(reason), "{scheme}: {} {text}", answer.0);
            if scheme == "dendrite" {
                assert_eq!(serde_json::from_slice::<Value>(&answer.2).unwrap()["message"], text);
                assert!(answer.1.contains(&format!("bt_header_axon_status_message: {text}")), "{}", answer.1);
            }
            text
        };
        refusal(&subnet.gate, &signed, 401, "already used");
        refusal(&subnet.gate, &sdk_headers(&subnet, scheme, 3, body), 403, "add stake");
        // The validator's gate has the default schemes.
        let text = refusal(&subnet.validator.flags[1], &signed, 401, &format!("the scheme `{scheme}`"));
        assert!(text.contains("--axon-schemes"), "{text}");

        let request = json!({"method": "POST", "target": "/", "headers": sdk_headers(&subnet, scheme, 1, b"")});
        let answer = subnet.miner.post("/v1/requests/verify", &[], &request).unwrap().body;
        assert!(answer["verified"] == false && answer["scheme"] == scheme, "{answer}");
        assert!(answer["detail"].as_str().unwrap().starts_with("only the axon gate"), "{answer}");
    }
    assert_eq!(subnet.program.count(), 2);
}

#[test]
fn gate_forwards_the_requests_of_a_dendrite_in_the_order_of_their_nonces() {
    let subnet = Subnet::with_miner_flags(&["--axon-schemes", "dendrite"]);
    let (older, newer) = (sdk_headers(&subnet, "dendrite", 1, b""), sdk_headers(&subnet, "dendrite", 1, b""));
    let mut slow = TcpStream::connect(&subnet.gate).unwrap();
    let head: Vec<String> = older.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    write!(
        slow,
        "POST /older HTTP/1.1\r\nHost: a\r\n{}Expect: 100-continue\r\nContent-Length: 2\r\n\r\n",
        head.concat()
    )
    .unwrap();
    // The gate asks for the body after it has verified the request.
    slow.read_exact(&mut [0; 12]).unwrap();

    // The body never arrives, so the newer request waits for the whole limit, and no longer.
    let start = std::time::Instant::now();
    assert_eq!(subnet.send("POST", "/newer", &newer, b"{}").0, 200);
    assert!(start.elapsed() >= Duration::from_secs(2));
    assert_eq!((subnet.program.count(), subnet.program.last().body), (1, b"{}".to_vec()));
}

#[test]
fn gate_decrypts_encrypted_requests() {
    let subnet = Subnet::start();
    let (status, _, body) = subnet.send("GET", "/public-encryption-key", &[], b"");
    assert_eq!(status, 200);
    let public: PublicKeyBody = serde_json::from_slice(&body).unwrap();
    assert!(public.is_signed_by(&subnet.miner.hotkey, UnixTime::now()));
    let offer = encrypted::offer(&public.public_key, &mut random::generator()).unwrap();
    let wrapped = serde_json::to_vec(&offer.body).unwrap();
    let headers = subnet.sign("encrypted", "POST", "/exchange-symmetric-key", &wrapped, Some(&offer.uuid));
    let (status, _, body) = subnet.send("POST", "/exchange-symmetric-key", &headers, &wrapped);
    assert_eq!((status, body.as_slice()), (200, encrypted::EXCHANGED.as_bytes()));

    let content = br#"{"hi": "there"}"#;
    let token = offer.key.encrypt(content);
    let mut headers = subnet.sign("encrypted", "POST", "/v1/chat", token.as_bytes(), Some(&offer.uuid));
    headers.push(("Content-Type".into(), "application/octet-stream".into()));
    let (status, _, _) = subnet.send("POST", "/v1/chat", &headers, token.as_bytes());
    assert_eq!(status, 200);
    let seen = subnet.program.last();
    assert_eq!(seen.body, content);
    assert_eq!(
        (seen.header("x-mycelium-scheme"), seen.header("content-type")),
        (Some("encrypted"), Some("application/json"))
    );

    let headers = subnet.sign("encrypted", "POST", "/v1/chat", b"", Some("another"));
    let (status, _, body) = subnet.send("POST", "/v1/chat", &headers, token.as_bytes());
    assert_eq!((status, detail(&body)), (400, json!("No symmetric key found for that hotkey and uuid")));
    let headers = subnet.sign("encrypted", "POST", "/v1/chat", b"", Some(&offer.uuid));
    let (status, _, _) = subnet.send("POST", "/v1/chat", &headers, b"no token");
    assert_eq!(status, 400, "an invalid token must not cause status 500");
}

#[test]
fn probed_peer_is_active_while_it_runs() {
    let mut subnet = Subnet::start();
    let active = |pod: &Pod, count| {
        pod.until("active", |status| {
            status.registry.states.get(&EntryState::Active).copied().unwrap_or_default() == count
        })
    };
    // The miner returns its peer record, the third neuron's program returns something else, and the fourth is down.
    active(&subnet.validator, 1);
    active(&subnet.miner, 1);
    until("all results of probes in the metrics", || {
        let metrics = subnet.validator.metrics()?;
        let found = |result: &str| metrics.contains(&format!("axon_probes_total{{result=\"{result}\"}}"));
        (found("alive") && found("other_answer") && found("no_answer")).then_some(())
    });
    subnet.miner.kill();
    active(&subnet.validator, 0);
    subnet.miner.run();
    active(&subnet.validator, 1);
}

/// Returns the UIDs of the nodes that match a query.
fn listed(pod: &Pod, query: &str) -> Vec<u16> {
    let nodes: NodesBody = pod.read(&format!("/v1/nodes?{query}")).unwrap();
    nodes.nodes.iter().map(|node| node.neuron.uid.0).collect()
}

#[test]
fn node_is_reachable_if_it_accepted_the_last_connection() {
    let start = Timestamp::now();
    let mut subnet = Subnet::start();
    let node = |pod: &Pod, uid: u16| pod.read::<NodeBody>(&format!("/v1/nodes/{uid}")).unwrap();
    let since = |pod: &Pod, uid: u16| node(pod, uid).reachable_since.map(|at| at.parse::<Timestamp>().unwrap());
    // The miner and the third neuron's program accept connections. The port of the fourth neuron is closed, and the
    // port of the fifth drops all packets. A sidecar does not probe itself.
    until("reached", || (listed(&subnet.validator, "reachable=true") == [1, 2]).then_some(()));
    until("not reached", || (listed(&subnet.validator, "reachable=false") == [3, 4]).then_some(()));
    assert_eq!(listed(&subnet.validator, ""), [0, 1, 2, 3, 4, 5]);
    for unknown in [0, 5] {
        let node = node(&subnet.validator, unknown);
        assert_eq!(
            (node.reachable, node.reachable_since),
            (None, None),
            "the validator itself, and the neuron without an axon"
        );
    }
    // A miner probes only validators.
    until("the validator is reached", || (listed(&subnet.miner, "reachable=true") == [0]).then_some(()));
    assert_eq!(listed(&subnet.miner, "reachable=false"), Vec::<u16>::new());
    // A reachable node is not always active: the third neuron's program does not have the neuron's key.
    assert_eq!(node(&subnet.validator, 2).state, EntryState::Discovered);
    let first = [1, 2, 3, 4].map(|uid| since(&subnet.validator, uid).unwrap());
    // The API returns whole seconds.
    let start = start - SignedDuration::from_secs(1);
    assert!(first.iter().all(|at| (start..=Timestamp::now()).contains(at)), "{first:?}");

    // After the miner stops, its state and time change. Those of the other nodes stay the same.
    subnet.miner.kill();
    until("not reached any more", || (listed(&subnet.validator, "reachable=false") == [1, 3, 4]).then_some(()));
    assert!(since(&subnet.validator, 1).unwrap() >= first[0]);
    assert_eq!([2, 3, 4].map(|uid| since(&subnet.validator, uid).unwrap()), first[1..]);
    subnet.miner.run();
    until("reached again", || (listed(&subnet.validator, "reachable=true") == [1, 2]).then_some(()));

    // Without probes, the reachability is unknown.
    subnet.validator.kill();
    *subnet.validator.flags.last_mut().unwrap() = "0".to_owned();
    subnet.validator.run();
    until("nodes", || subnet.validator.read::<NodesBody>("/v1/nodes"));
    assert_eq!(listed(&subnet.validator, "reachable=true"), Vec::<u16>::new());
    assert_eq!(listed(&subnet.validator, "reachable=false"), Vec::<u16>::new());
}

#[test]
fn peer_record_contains_the_challenge_and_only_the_socket_can_sign_requests() {
    let subnet = Subnet::start();
    let (status, _, body) = subnet.send("GET", "/.well-known/mycelium?challenge=abc-1", &[], b"");
    assert_eq!(status, 200);
    let record = PeerRecord::read(&body, &subnet.miner.hotkey, "abc-1", UnixTime::now()).unwrap();
    assert_eq!((record.netuid.0, record.schemes), (1, vec!["btauth/1".to_owned(), "plain".to_owned()]));
    assert!(PeerRecord::read(&body, &subnet.miner.hotkey, "abc-2", UnixTime::now()).is_err());
    assert_eq!(subnet.send("GET", "/.well-known/mycelium", &[], b"").0, 422);

    let hotkey: Hotkey = subnet.miner.hotkey;
    let request = json!({"scheme": "btauth/1", "method": "GET", "target": "/", "receiver_hotkey": hotkey.to_string()});
    assert_eq!(subnet.validator.post_by_tcp("/v1/requests/sign", &request).unwrap().status, 403);
    // Fiber's servers accept a signed text as a request, so the sidecar does not sign such a text.
    let text = format!("{}_abcdefghij:{hotkey}:{}", UnixTime::now().nanos(), body_hash(b"forged"));
    let answer = subnet.validator.post("/v1/sign", &[], &json!({"domain": "bytes", "text": text})).unwrap();
    assert_eq!(answer.status, 403, "{}", answer.body);
    for (field, bad) in [
        ("scheme", json!("none")),
        ("scheme", json!("dendrite")),
        ("method", json!("get")),
        ("target", json!("no path")),
        ("target", json!("/a b")),
        ("receiver_hotkey", json!("5Grw")),
        ("body_sha256", json!("AB")),
        ("body", json!("%")),
        ("symmetric_key_uuid", json!("uuid")),
    ] {
        let mut wrong = request.clone();
        wrong[field] = bad;
        let answer = subnet.validator.post("/v1/requests/sign", &[], &wrong).unwrap();
        let message = answer.body["detail"].as_str().unwrap_or_default();
        assert!(answer.status == 400 && message.starts_with(field), "{field}: {}", answer.body);
    }

    // User code can verify requests without the gate.
    let headers = subnet.sign("btauth/1", "POST", "/own?", b"body", None);
    let request = json!({"method": "POST", "target": "/own?", "headers": headers, "body": STANDARD.encode(b"body")});
    let verify = || subnet.miner.post("/v1/requests/verify", &[], &request).unwrap().body;
    let answer = verify();
    let sender = subnet.validator.hotkey.to_string();
    assert_eq!((&answer["verified"], answer["hotkey"].as_str()), (&json!(true), Some(&*sender)), "{answer}");
    let again = verify();
    assert_eq!(
        (&again["verified"], &again["reason"], &again["status"]),
        (&json!(false), &json!("nonce_used"), &json!(401))
    );
}

#[test]
fn gate_rejects_floods_and_still_serves_valid_requests() {
    let subnet = Subnet::start();
    let connect = || TcpStream::connect(&subnet.gate).unwrap();
    let body = br#"{"hi": "there"}"#;

    // The gate closes a connection whose head never ends. The test checks this below, after the deadline.
    let slow = connect();
    (&slow).write_all(b"POST / HTTP/1.1\r\nHost: a\r\nx: ").unwrap();

    let giant = [("x-giant".to_owned(), "a".repeat(20_000))];
    assert_eq!(subnet.send("GET", "/", &giant, b"").0, 431);
    let many: Vec<(String, String)> = (0..200).map(|i| (format!("x-{i}"), "a".to_owned())).collect();
    assert_eq!(subnet.send("GET", "/", &many, b"").0, 431);

    // The gate rejects a body because of its `Content-Length`, without reading it.
    let mut headers = subnet.sign("plain", "POST", "/", body, None);
    headers.push(("Content-Length".into(), (9 << 20).to_string()));
    let (status, _, answer) = exchange(connect(), "POST", "/", &headers, b"").unwrap();
    assert_eq!((status, detail(&answer).as_str().unwrap().contains("8388608 bytes")), (413, true));

    // An attacker claims the hotkey of a validator and announces large bodies, but sends none of them.
    let waiting: Vec<TcpStream> = (0..100)
        .map(|_| {
            let stream = connect();
            let headers = headers_signed_by(&subnet, 1, body);
            let head: Vec<String> = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
            let length = format!("Content-Length: {}\r\n\r\n", 8 << 20);
            (&stream).write_all(format!("POST / HTTP/1.1\r\nHost: a\r\n{}{length}", head.concat()).as_bytes()).unwrap();
            stream
        })
        .collect();
    for bytes in [1 << 10, 1 << 20] {
        let body = vec![b'x'; bytes];
        let headers = subnet.sign("plain", "POST", "/", &body, None);
        let (status, head, _) = subnet.send("POST", "/", &headers, &body);
        assert_eq!(status, 200, "{head}");
    }
    drop(waiting);

    // All requests without a signature share one rate limit.
    let limited =
        (0..2000).map(|_| subnet.send("GET", "/public-encryption-key", &[], b"")).find(|(status, ..)| *status != 200);
    let (status, head, _) = limited.unwrap();
    assert_eq!(status, 429, "{head}");
    let headers = subnet.sign("plain", "POST", "/", body, None);
    assert_eq!(subnet.send("POST", "/", &headers, body).0, 200, "signed requests have other limits");

    // One address cannot use all connections.
    let connections: Vec<TcpStream> = (0..140).map(|_| connect()).collect();
    until("closed connections", || {
        let closed = connections.iter().filter(|stream| {
            stream.set_nonblocking(true).unwrap();
            let mut stream: &TcpStream = stream;
            match stream.read(&mut [0]) {
                Ok(bytes) => bytes == 0,
                Err(error) => error.kind() != std::io::ErrorKind::WouldBlock,
            }
        });
        (closed.count() >= 12).then_some(())
    });
    drop(connections);

    slow.set_read_timeout(Some(PATIENCE)).unwrap();
    let error = (&slow).read_to_end(&mut Vec::new()).err().map(|error| error.kind());
    assert_ne!(error, Some(std::io::ErrorKind::WouldBlock), "the gate must close the slow connection");
    until("a response to a valid request", || {
        let headers = subnet.sign("plain", "POST", "/", body, None);
        (subnet.send("POST", "/", &headers, body).0 == 200).then_some(())
    });
}
