use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use clap::Parser as _;
use parking_lot::Mutex;
use serde_json::json;
use sidecar_client::{Address, Client};
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::{PutRequest, RangeRequest};
use sidecar_metagraph::extrinsics::Signatory;
use sidecar_metagraph::fake::FakeChain;
use sidecar_metagraph::keys::{HotkeyPair, verify};
use sidecar_metagraph::{ChainConfig, Querier};
use sidecar_signer::keys::Keys;
use sidecar_store::access::Observation;
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::{NodeKind, SignBody};
use sidecar_util::{Hotkey, Sign, SignError};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::transport::Endpoint;

use crate::app::App;
use crate::args::RunArgs;
use crate::config::Config;
use crate::group::{GroupMember, GroupParts, run};
use crate::network_file::NetworkFile;

/// A hotkey that panics instead of its next signature, if there is a text for the panic.
struct FaultyKey {
    pair: HotkeyPair,
    next_panic: Mutex<Option<&'static str>>,
}

#[async_trait]
impl Sign for FaultyKey {
    fn hotkey(&self) -> Hotkey {
        self.pair.hotkey()
    }

    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
        let text = self.next_panic.lock().take();
        assert!(text.is_none(), "{text:?}");
        Sign::sign(&self.pair, message).await
    }
}

/// The sidecar ends when [`run`] returns.
#[tokio::test]
async fn panic_is_reported_as_the_problem_of_the_group_and_the_member_starts_again() {
    let pair = HotkeyPair::from_seed(&[1; 32]).unwrap();
    let key = Arc::new(FaultyKey { pair, next_panic: Mutex::new(Some("during the start")) });
    let (hotkey, listener) = (key.hotkey(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let members = json!([{"hotkey": hotkey, "address": listener.local_addr().unwrap()}]);
    let network: NetworkConfig = serde_json::from_value(json!({
        "network": "test", "endpoints": ["ws://127.0.0.1:1"], "netuid": 1, "genesis_hash": null,
        "allow_private_addresses": true, "minimum_stake": "1", "verification_ttl_s": 60,
        "group": {"cluster_id": "test", "bootstrap_member": hotkey, "bootstrapped": false, "voters": 3, "members": members},
    }))
    .unwrap();
    let chain = Arc::new(FakeChain::new(network.netuid, vec![]));
    let querier = Querier::spawn_with(ChainConfig::new(network.endpoints.clone(), network.netuid), chain);
    let (network, error) = (watch::Sender::new(Arc::new(network)), watch::Sender::new(None));
    let file = NetworkFile { network: network.subscribe(), error: error.subscribe() };
    let member = watch::Sender::new(GroupMember::default());
    let app = App::new(NodeKind::Validator, hotkey, file, querier.handle(), member.subscribe());

    let (folder, stop) = (tempfile::tempdir().unwrap(), CancellationToken::new());
    let (data_dir, socket) = (folder.path().to_owned(), folder.path().join("store.sock"));
    let store_socket = socket.clone();
    let parts = GroupParts {
        trial: watch::channel(Arc::default()).1,
        administrator_token: None,
        replica: 0,
        settings: tokio::sync::watch::channel(Arc::default()).1,
        key: key.clone(),
        data_dir,
        listener,
        store_socket: crate::group::store_socket::StoreSocket::new(store_socket),
        store_tls_dir: None,
        member,
    };
    let running = tokio::spawn(run(app.subnet.clone(), parts, stop.clone()));

    let recover_from = async |text: &str| {
        let mut member = app.group.clone();
        let failed = member.wait_for(|member| matches!(member, GroupMember::Failed(_))).await.unwrap().status();
        let problem = failed.unwrap().problem.unwrap();
        assert!(problem.contains("the store has a bug") && problem.contains(text), "{problem}");
        // A change of the file ends the pause.
        network.send_modify(|_| {});
        let started = member.wait_for(|member| member.running().is_some()).await.unwrap().running().cloned().unwrap();
        let mut observation = Observation::default();
        observation.access.owners.push(hotkey);
        started.observe_access(observation);
        started.confirm_read().await.unwrap();
    };
    let put = async || {
        let channel = Endpoint::from_shared(format!("unix://{}", socket.display())).unwrap().connect().await.unwrap();
        KvClient::new(channel).put(PutRequest { key: "a".into(), ..PutRequest::default() }).await
    };
    let steps = async {
        recover_from("during the start").await;
        *key.next_panic.lock() = Some("in the task of the writer");
        put().await.unwrap_err();
        recover_from("in the task of the writer").await;
        put().await.unwrap();
    };
    timeout(Duration::from_mins(2), steps).await.unwrap();
    assert!(!running.is_finished());
    stop.cancel();
    running.await.unwrap().unwrap();
}

#[derive(clap::Parser)]
struct Args {
    #[command(flatten)]
    run: RunArgs,
}

/// A development chain on which a hotkey is registered.
struct Devchain {
    process: Child,
    address: SocketAddr,
    /// With `SO_REUSEADDR`, only a server that names the port can take it.
    _port: TcpSocket,
}

impl Devchain {
    fn start(folder: &Path, hotkey: Hotkey) -> Self {
        let port = TcpSocket::new_v4().unwrap();
        port.set_reuseaddr(true).unwrap();
        port.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (address, genesis) = (port.local_addr().unwrap(), folder.join("genesis.json"));
        let neurons = json!([{"hotkey": hotkey, "coldkey": "//Ferdie", "stake": "5000"}]);
        std::fs::write(&genesis, json!({"subnets": [{"netuid": 1, "neurons": neurons}]}).to_string()).unwrap();

        let mut command = Command::new(std::env::var_os("MYCELIUM_DEVCHAIN").unwrap());
        command.args([&format!("--listen={address}"), "--admin=127.0.0.1:0", "--block-time=250ms"]);
        let process = command.arg("--genesis").arg(genesis).stdout(Stdio::null()).spawn().unwrap();
        Self { process, address, _port: port }
    }
}

impl Drop for Devchain {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Repeats a step until it returns a value.
async fn until<T>(mut step: impl AsyncFnMut() -> Option<T>) -> T {
    loop {
        match step().await {
            Some(value) => return value,
            None => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sidecar_signs_with_the_same_lease_after_a_panic_of_the_store() {
    let pair = HotkeyPair::from_seed(&[2; 32]).unwrap();
    let key = Arc::new(FaultyKey { pair, next_panic: Mutex::new(None) });
    let (hotkey, folder) = (key.hotkey(), tempfile::tempdir().unwrap());
    let path = |name: &str| folder.path().join(name);
    let chain = Devchain::start(folder.path(), hotkey);
    // The only member never connects to its own address.
    let members = json!([{"hotkey": hotkey, "address": "127.0.0.1:1"}]);
    let network = json!({
        "network": "test", "endpoints": [format!("ws://{}", chain.address)], "netuid": 1, "genesis_hash": null,
        "allow_private_addresses": true, "minimum_stake": "1", "verification_ttl_s": 60, "store": {"owners": [hotkey]},
        "group": {"cluster_id": "test", "bootstrap_member": hotkey, "bootstrapped": false, "voters": 3, "members": members},
    });
    std::fs::write(path("network.json"), network.to_string()).unwrap();
    let flags = ["", "--kind=validator", "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0", "--probe-interval-s=0"];
    let files = [("config", "network.json"), ("data-dir", "data"), ("socket", "api.sock"), ("lease-file", "lease")];
    let files = files.map(|(flag, name)| format!("--{flag}={}", path(name).display()));
    let args = Args::parse_from(flags.map(str::to_owned).into_iter().chain(files));
    let keys = Keys {
        signatory: Signatory::own(key.clone()),
        hotkey: key.clone(),
        cipher: sidecar_signer::Cipher::new(b"secret"),
    };
    let sidecar = crate::run::run(Config::try_from(&args.run).unwrap(), keys);

    let api = Client::new(Address::Socket(path("api.sock")), Duration::from_mins(1));
    let sign = async || {
        let request = json!({"domain": "bytes", "text": "hello"}).to_string();
        let response = api.post("/v1/sign", request, None).await.ok()?;
        serde_json::from_slice::<SignBody>(&response).ok()
    };
    let store = async || {
        let endpoint = Endpoint::from_shared(format!("unix://{}", path("store.sock").display())).unwrap();
        endpoint.connect().await.ok().map(KvClient::new)
    };
    let put = || PutRequest { key: "a".into(), ..PutRequest::default() };
    let steps = async {
        let before = until(sign).await;
        let read = || RangeRequest { key: "a".into(), ..RangeRequest::default() };
        until(async || store().await?.range(read()).await.ok()).await;

        // The first write needs a signature of the hotkey, on the thread of the group.
        *key.next_panic.lock() = Some("in the task of the writer");
        store().await.unwrap().put(put()).await.unwrap_err();
        let problem = until(async || api.status().await.unwrap().group?.problem).await;
        assert!(problem.contains("the store has a bug") && problem.contains("in the task of the writer"), "{problem}");

        let after = sign().await.unwrap();
        let signature = hex::decode(&after.signature[2..]).unwrap();
        assert!(verify(&hotkey, b"<Bytes>hello</Bytes>", signature.as_slice().try_into().unwrap()));
        assert_eq!(after.epoch, before.epoch);
        let weights = api.post("/v1/weights", r#"{"uids": [0], "weights": [1.0]}"#, None).await.unwrap();
        assert_eq!(api.decode::<serde_json::Value>(&weights).unwrap()["state"], "finalized");
        until(async || store().await?.put(put()).await.ok()).await;
    };
    tokio::select! {
        ended = sidecar => panic!("the sidecar has ended: {ended:?}"),
        done = timeout(Duration::from_mins(1), steps) => done.unwrap(),
    }
}
