use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::json;
use sidecar_etcd_api::etcdserverpb::PutRequest;
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_metagraph::fake::FakeChain;
use sidecar_metagraph::keys::HotkeyPair;
use sidecar_metagraph::{ChainConfig, Querier};
use sidecar_store::access::Observation;
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::NodeKind;
use sidecar_util::{Hotkey, Sign, SignError};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::transport::Endpoint;

use crate::app::App;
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
