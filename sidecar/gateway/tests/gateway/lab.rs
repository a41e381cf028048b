//! Chains, gateways and clients for the tests.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use jsonrpsee::core::client::{ClientT, Error, Subscription, SubscriptionClientT};
use jsonrpsee::types::ErrorObjectOwned;
use jsonrpsee::ws_client::{WsClient, WsClientBuilder};
use reqwest::Method;
use schnorrkel::{ExpansionMode, Keypair, MiniSecretKey};
use serde_json::{Value, json};
use sidecar_gateway::{Config, Gateway};
use sidecar_util::AccountId;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

/// Timeout for every wait, long enough for a busy host.
pub(crate) const DEADLINE: Duration = Duration::from_mins(2);

/// Storage key of `System.Number`.
pub(crate) const NUMBER: &str = "0x26aa394eea5630e07c48ae0c9558cef702a5c1b19ab7a04f536c519aca4983ac";

pub(crate) async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let polling = async {
        while !condition().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(DEADLINE, polling).await.unwrap_or_else(|_| panic!("timeout: {what}"));
}

pub(crate) async fn next(subscription: &mut Subscription<Value>) -> Value {
    timeout(DEADLINE, subscription.next()).await.unwrap().unwrap().unwrap()
}

pub(crate) async fn http(method: Method, url: String, body: &Value) -> (u16, String) {
    let client = reqwest::Client::builder().no_proxy().timeout(DEADLINE).build().unwrap();
    let response = client.request(method, url).json(body).send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

/// A chain or a gateway.
#[derive(Clone, Copy)]
pub(crate) struct Server(pub(crate) SocketAddr);

impl Server {
    pub(crate) fn url(self) -> String {
        format!("ws://{}", self.0)
    }

    pub(crate) async fn get(self, path: &str) -> (u16, String) {
        http(Method::GET, format!("http://{}{path}", self.0), &Value::Null).await
    }

    pub(crate) async fn post(self, body: &Value) -> Value {
        serde_json::from_str(&http(Method::POST, format!("http://{}", self.0), body).await.1).unwrap()
    }

    /// Makes a call over HTTP and returns its error.
    pub(crate) async fn error_over_http(self, method: &str, params: Value) -> Value {
        self.post(&json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})).await["error"].take()
    }

    /// Sends a WebSocket handshake, and returns the response and the socket.
    pub(crate) async fn handshake(self) -> (String, BufReader<TcpStream>) {
        let request = "GET / HTTP/1.1\r\nHost: gateway\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                       Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
        let (mut socket, mut head) = (BufReader::new(self.socket(2).await), String::new());
        socket.write_all(request.as_bytes()).await.unwrap();
        while !head.ends_with("\r\n\r\n") && socket.read_line(&mut head).await.unwrap() > 0 {}
        (head, socket)
    }

    /// Returns the sum of the metric samples whose line contains all of `parts`.
    pub(crate) async fn metric(self, parts: &[&str]) -> u64 {
        let (_, text) = self.get("/metrics").await;
        let samples =
            text.lines().filter(|line| !line.starts_with('#') && parts.iter().all(|part| line.contains(part)));
        samples.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    /// Connects from the loopback address whose last byte is `host`.
    pub(crate) async fn socket(self, host: u8) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        socket.connect(self.0).await.unwrap()
    }

    pub(crate) async fn client_at(self, host: u8) -> Client {
        let builder = WsClientBuilder::new().request_timeout(DEADLINE).max_concurrent_requests(2048);
        Client(builder.build_with_stream(self.url(), self.socket(host).await).await.unwrap())
    }

    pub(crate) async fn client(self) -> Client {
        self.client_at(1).await
    }

    pub(crate) async fn wait_for_endpoint(self, endpoint: Self) {
        let label = format!("\"{}\"", endpoint.url());
        until("the endpoint is in use", async || self.metric(&["endpoint_in_use", &label]).await == 1).await;
    }

    pub(crate) async fn wait_for_block(self, number: u64) {
        until("the gateway has the block", async || self.metric(&["gateway_block", "best"]).await == number).await;
    }
}

/// Returns settings with a free port and frequent probes.
pub(crate) fn config(urls: &[String]) -> Config {
    let endpoints = urls.iter().map(|url| url.as_str().into()).collect();
    let probe_interval = Duration::from_millis(200);
    Config { listen: ([127, 0, 0, 1], 0).into(), endpoints, probe_interval, ..Config::DEFAULT }
}

/// Runs a gateway until the test ends.
pub(crate) async fn start(config: Config) -> Server {
    let gateway = Gateway::bind(config).await.unwrap();
    let server = Server(gateway.address());
    tokio::spawn(gateway.run());
    server
}

pub(crate) struct Client(WsClient);

impl Client {
    pub(crate) async fn try_call(&self, method: &str, params: Value) -> Result<Value, ErrorObjectOwned> {
        self.0.request(method, params.as_array().unwrap().as_slice()).await.map_err(|error| match error {
            Error::Call(error) => error,
            other => panic!("{method}: {other}"),
        })
    }

    /// Makes a call that must end with a closed connection, and returns the close reason.
    pub(crate) async fn closed_during(&self, method: &str, params: Value) -> String {
        match self.0.request::<Value, _>(method, params.as_array().unwrap().as_slice()).await {
            Err(Error::RestartNeeded(reason)) => reason.to_string(),
            answer => panic!("{method}: {answer:?}"),
        }
    }

    pub(crate) async fn closed(&self) -> String {
        timeout(DEADLINE, self.0.on_disconnect()).await.unwrap().to_string()
    }

    pub(crate) async fn call(&self, method: &str, params: Value) -> Value {
        self.try_call(method, params).await.unwrap()
    }

    pub(crate) async fn subscribe(&self, method: &str, params: Value) -> Subscription<Value> {
        let unsubscribe = method.replace("subscribe", "unsubscribe").replace("submitAndWatch", "unwatch");
        self.0.subscribe(method, params.as_array().unwrap().as_slice(), &unsubscribe).await.unwrap()
    }
}

/// A development chain that produces blocks only on request. A block is finalised two blocks later.
pub(crate) struct Chain {
    pub(crate) server: Server,
    admin: String,
    pub(crate) process: Child,
}

impl Chain {
    pub(crate) async fn start() -> Self {
        Self::with_balance("1000").await
    }

    /// Starts a chain on which [`signer`] has this balance. Chains with the same balance have the same genesis hash.
    pub(crate) async fn with_balance(tao: &str) -> Self {
        let genesis = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&genesis, json!({"accounts": [{"account": account(), "balance": tao}]}).to_string()).unwrap();
        let mut process = Command::new(std::env::var_os("MYCELIUM_DEVCHAIN").unwrap())
            .args(["--listen=127.0.0.1:0", "--admin=127.0.0.1:0", "--block-time=3600s", "--stop-on-eof", "--genesis"])
            .arg(genesis.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("the chain is built: run `make build`");
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut address = async |name: &str| loop {
            let line = lines.next_line().await.unwrap().expect("the chain prints its addresses");
            if let Some(rest) = line.strip_prefix(name) {
                break rest.split_whitespace().next().unwrap().to_owned();
            }
        };
        let server = Server(address("endpoint").await.trim_start_matches("ws://").parse().unwrap());
        let admin = address("admin").await;
        tokio::spawn(async move { tokio::io::copy(&mut lines.into_inner(), &mut tokio::io::sink()).await });
        Self { server, admin, process }
    }

    /// Starts a gateway that is connected to this chain.
    pub(crate) async fn gateway(&self) -> Server {
        self.gateway_with(|_| {}).await
    }

    pub(crate) async fn gateway_with(&self, change: impl FnOnce(&mut Config)) -> Server {
        let mut config = config(&[self.server.url()]);
        change(&mut config);
        let gateway = start(config).await;
        gateway.wait_for_endpoint(self.server).await;
        gateway
    }

    pub(crate) async fn admin(&self, method: Method, path: &str, body: Value) {
        let (status, text) = http(method, format!("{}{path}", self.admin), &body).await;
        assert!(status < 300, "{text}");
    }

    pub(crate) async fn blocks(&self, blocks: u32) {
        self.admin(Method::POST, "/blocks", json!({ "blocks": blocks })).await;
    }

    pub(crate) async fn fault(&self, fault: Value) {
        self.admin(Method::PUT, "/faults", fault).await;
    }

    /// Returns the number of executed calls whose method name starts with `method`.
    pub(crate) async fn calls(&self, method: &str) -> u64 {
        self.server.metric(&["rpc_calls_finished", &format!("method=\"{method}")]).await
    }

    /// Returns a signed, immortal `System.remark` extrinsic. `nonce` must be below 64.
    pub(crate) async fn remark(&self, nonce: u64) -> String {
        let client = self.server.client().await;
        let version = client.call("state_getRuntimeVersion", json!([])).await;
        let versions = ["specVersion", "transactionVersion"].map(|name| version[name].as_u64().unwrap());
        let versions = versions.map(|version| u32::try_from(version).unwrap().to_le_bytes()).concat();
        let genesis = hex::decode(client.call("chain_getBlockHash", json!([0])).await.as_str().unwrap()).unwrap();

        // `call` is the pallet, call index and an empty remark. `extra` is the era, nonce, tip and metadata hash mode.
        let (call, extra) = ([0, 0, 0], [0, u8::try_from(nonce << 2).unwrap(), 0, 0]);
        let payload = [&call[..], &extra, &versions, &genesis, &genesis, &[0]].concat();
        let signature = signer().sign_simple(b"substrate", &payload).to_bytes();
        let body = [&[0x84, 0][..], &signer().public.to_bytes(), &[1], &signature, &extra, &call].concat();
        let length = u16::try_from(body.len() << 2 | 1).unwrap().to_le_bytes();
        hex::encode_prefixed([&length[..], &body].concat())
    }
}

fn signer() -> Keypair {
    MiniSecretKey::from_bytes(&[7; 32]).unwrap().expand_to_keypair(ExpansionMode::Ed25519)
}

pub(crate) fn account() -> String {
    AccountId(signer().public.to_bytes()).to_string()
}

/// Encodes a WebSocket text frame with an all-zero mask.
pub(crate) fn frame(text: &str) -> Vec<u8> {
    let length = match text.len() {
        short @ 0..126 => vec![0x80 | u8::try_from(short).unwrap()],
        medium @ 126..0x1_0000 => [&[0xfe][..], &u16::try_from(medium).unwrap().to_be_bytes()].concat(),
        long => [&[0xff][..], &(long as u64).to_be_bytes()].concat(),
    };
    [&[0x81][..], &length, &[0; 4], text.as_bytes()].concat()
}

/// Returns the parameters for reading a storage key that is unique to `number`.
pub(crate) fn distinct_key(number: u32) -> Value {
    json!([format!("0x{number:08x}")])
}
