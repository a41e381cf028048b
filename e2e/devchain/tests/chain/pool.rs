//! Tests the transaction pool's rules, with one chain node and with two.

use std::time::UNIX_EPOCH;

use codec::Encode;
use e2e_devchain::beacon;
use e2e_devchain::client::sign;
use e2e_devchain::keys;
use e2e_devchain::pallets::subtensor::{self, NetUid};
use e2e_devchain::runtime::{Hash, RuntimeCall, SignedPayload, UncheckedExtrinsic, VERSION, tx_extension};
use jsonrpsee::core::ClientError;
use jsonrpsee::core::client::{ClientT, Subscription, SubscriptionClientT};
use jsonrpsee::rpc_params;
use jsonrpsee::ws_client::{WsClient, WsClientBuilder};
use serde_json::{Value, json};
use sp_core::Pair;
use sp_runtime::generic::Era;
use sp_runtime::traits::{BlakeTwo256, Hash as _};

use crate::harness::{Chain, PATIENCE, id, pair};

/// A chain that makes blocks only on request. Bob validates on subnets 1 and 2 with a rate limit, and on 3 without.
fn start(args: &[&str]) -> Chain {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("genesis.json");
    let subnet = |netuid: u16, limit: u64| {
        let neurons = json!([{ "hotkey": "//Bob", "coldkey": "//Charlie", "stake": "10" }]);
        let hyperparameters = json!({ "commit_reveal": true, "weights_rate_limit": limit });
        json!({ "netuid": netuid, "hyperparameters": hyperparameters, "neurons": neurons })
    };
    std::fs::write(&path, json!({ "subnets": [subnet(1, 100), subnet(2, 100), subnet(3, 0)] }).to_string()).unwrap();
    let usual = ["--block-time", "3600s", "--admin", "127.0.0.1:0", "--genesis", path.to_str().unwrap()];
    Chain::start(&[&usual, args].concat())
}

fn remark() -> RuntimeCall {
    frame_system::Call::remark { remark: vec![] }.into()
}

fn commit(netuid: u16) -> RuntimeCall {
    commit_for_round(netuid, u64::MAX)
}

fn commit_for_round(netuid: u16, reveal_round: u64) -> RuntimeCall {
    let (netuid, commit) = (NetUid(netuid), vec![1].try_into().unwrap());
    subtensor::Call::commit_timelocked_weights { netuid, commit, reveal_round, commit_reveal_version: 4 }.into()
}

fn hex_of(extrinsic: &UncheckedExtrinsic) -> String {
    format!("0x{}", hex::encode(extrinsic.encode()))
}

/// Bob's connection to one node.
struct Client {
    rpc: WsClient,
    genesis: Hash,
}

impl Client {
    async fn open(address: &str) -> Self {
        let rpc = WsClientBuilder::default().build(format!("ws://{address}")).await.unwrap();
        let genesis = rpc.request("chain_getBlockHash", rpc_params![0]).await.unwrap();
        Self { rpc, genesis }
    }

    /// Signatures are random, so each result has another hash.
    fn sign(&self, call: RuntimeCall, nonce: u32) -> UncheckedExtrinsic {
        sign(call, &pair("Bob"), Era::Immortal, nonce, &VERSION, [self.genesis; 2])
    }

    /// Submits an extrinsic and returns the error code, if there is one.
    async fn refusal(&self, extrinsic: &UncheckedExtrinsic) -> Option<i32> {
        match self.rpc.request::<Hash, _>("author_submitExtrinsic", rpc_params![hex_of(extrinsic)]).await {
            Ok(_) => None,
            Err(ClientError::Call(error)) => Some(error.code()),
            Err(error) => panic!("{error}"),
        }
    }

    /// Submits an extrinsic and checks its first status.
    async fn watch(&self, extrinsic: &UncheckedExtrinsic, first: &str) -> Subscription<Value> {
        let (method, stop) = ("author_submitAndWatchExtrinsic", "author_unwatchExtrinsic");
        let mut statuses = self.rpc.subscribe(method, rpc_params![hex_of(extrinsic)], stop).await.unwrap();
        assert_eq!(next(&mut statuses).await, first);
        statuses
    }

    /// The next nonce and the number of pending extrinsics.
    async fn view(&self) -> (u32, usize) {
        let nonce = self.rpc.request("account_nextIndex", rpc_params![keys::address(&id("Bob"))]).await.unwrap();
        let pending: Vec<String> = self.rpc.request("author_pendingExtrinsics", rpc_params![]).await.unwrap();
        (nonce, pending.len())
    }
}

async fn next(statuses: &mut Subscription<Value>) -> Value {
    tokio::time::timeout(PATIENCE, statuses.next()).await.unwrap().unwrap().unwrap()
}

#[tokio::test]
async fn tip_replaces_nothing() {
    let chain = start(&[]);
    let client = Client::open(&chain.address).await;
    assert_eq!(client.refusal(&client.sign(remark(), 0)).await, None);

    let extension = tx_extension(Era::Immortal, 0, 1_000_000_000);
    let (spec, format, genesis) = (VERSION.spec_version, VERSION.transaction_version, client.genesis);
    let implicit = (((), spec, format, genesis, genesis, (), ()), ((), (), (), (), (), None));
    let payload = SignedPayload::from_raw(remark(), extension.clone(), implicit);
    let signature = payload.using_encoded(|bytes| pair("Bob").sign(bytes));
    let tipped = UncheckedExtrinsic::new_signed(remark(), id("Bob").into(), signature.into(), extension);
    assert_eq!(client.refusal(&tipped).await, Some(1014));
}

#[tokio::test]
async fn future_extrinsics_are_hidden_and_compete_when_the_gap_closes() {
    let chain = start(&[]);
    let client = Client::open(&chain.address).await;
    let older = client.sign(remark(), 1);
    let mut winner = client.watch(&older, "future").await;
    let mut loser = client.watch(&client.sign(remark(), 1), "future").await;
    chain.make_blocks(1);
    assert_eq!(client.view().await, (0, 0));

    assert_eq!(client.refusal(&client.sign(remark(), 0)).await, None);
    assert_eq!(next(&mut winner).await, "ready");
    assert_eq!(next(&mut loser).await, json!({ "usurped": BlakeTwo256::hash_of(&older) }));
    assert_eq!(client.view().await, (2, 2));
}

#[tokio::test]
async fn full_future_queue_drops_its_oldest_extrinsic() {
    let chain = start(&[]);
    let client = Client::open(&chain.address).await;
    let large = |nonce| client.sign(frame_system::Call::remark { remark: vec![0; 1_100_000] }.into(), nonce);
    let mut oldest = client.watch(&large(1), "future").await;
    let mut second = client.watch(&large(2), "future").await;
    assert_eq!(next(&mut oldest).await, "dropped");
    let small = client.sign(remark(), 3);
    assert_eq!(client.refusal(&small).await, None);
    for nonce in 4..3 + 819 {
        assert_eq!(client.refusal(&client.sign(remark(), nonce)).await, None);
    }
    assert_eq!(next(&mut second).await, "dropped");
    assert_eq!(client.refusal(&small).await, Some(1013), "the queue holds 819 extrinsics");
}

#[tokio::test]
async fn invalid_extrinsic_takes_later_nonces_with_it() {
    let chain = start(&["--spec", "461"]);
    let client = Client::open(&chain.address).await;
    let version = client.rpc.request("state_getRuntimeVersion", rpc_params![]).await.unwrap();
    let sign = |call, nonce| sign(call, &pair("Bob"), Era::Immortal, nonce, &version, [client.genesis; 2]);
    // This spec accepts a second commit, which then fails in the block.
    let (first, too_fast, later) = (sign(commit(1), 0), sign(commit(1), 1), sign(remark(), 2));
    assert_eq!(client.refusal(&first).await, None);
    let watched = [client.watch(&too_fast, "ready").await, client.watch(&later, "ready").await];
    chain.make_blocks(1);
    for mut statuses in watched {
        assert_eq!(next(&mut statuses).await, "invalid");
    }
    assert_eq!(client.refusal(&sign(remark(), 1)).await, None);
    assert_eq!(client.view().await, (2, 1));
    assert_eq!((client.refusal(&too_fast).await, client.refusal(&later).await), (Some(1012), None));
}

#[tokio::test]
async fn waiting_extrinsics_are_validated_after_each_block() {
    let chain = start(&[]);
    let client = Client::open(&chain.address).await;
    let mut too_fast = client.watch(&client.sign(commit(1), 5), "future").await;
    let mortal = sign(remark(), &pair("Bob"), Era::mortal(4, 0), 6, &VERSION, [client.genesis; 2]);
    let mut expiring = client.watch(&mortal, "future").await;
    assert_eq!(client.refusal(&client.sign(commit(1), 0)).await, None);
    chain.make_blocks(1);
    assert_eq!(next(&mut too_fast).await, "invalid");
    assert_eq!(client.refusal(&mortal).await, Some(1013));
    chain.make_blocks(2);
    assert_eq!(next(&mut expiring).await, "invalid");
}

#[tokio::test]
async fn included_and_refused_extrinsics_are_banned() {
    let chain = start(&[]);
    let client = Client::open(&chain.address).await;
    let (included, refused) = (client.sign(commit(1), 0), client.sign(commit(1), 1));
    assert_eq!(client.refusal(&included).await, None);
    chain.make_blocks(1);
    assert_eq!(client.refusal(&refused).await, Some(1010));
    // The rate limit ends after 100 blocks.
    chain.make_blocks(149);
    assert_eq!((client.refusal(&included).await, client.refusal(&refused).await), (Some(1012), Some(1012)));
    chain.make_blocks(1);
    assert_eq!((client.refusal(&included).await, client.refusal(&refused).await), (Some(1010), None));
}

#[tokio::test]
async fn commits_of_one_subnet_conflict_if_it_has_a_rate_limit() {
    let chain = start(&[]);
    let client = Client::open(&chain.address).await;
    for (netuid, nonce, refusal) in [(1, 0, None), (1, 1, Some(1014)), (2, 1, None), (3, 2, None), (3, 3, None)] {
        assert_eq!(client.refusal(&client.sign(commit(netuid), nonce)).await, refusal, "{netuid} {nonce}");
    }
}

#[tokio::test]
async fn round_of_a_commit_must_not_have_passed_in_real_time() {
    let chain = start(&[]);
    let client = Client::open(&chain.address).await;
    let now = beacon::round_at(UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap());
    // The time of the chain is now hours ahead.
    chain.make_blocks(5);
    assert_eq!(client.refusal(&client.sign(commit_for_round(1, now - 1), 0)).await, Some(1010));
    assert_eq!(client.refusal(&client.sign(commit_for_round(1, now + 100), 0)).await, None);
}

#[tokio::test]
async fn extrinsic_of_the_peer_loses_its_nonce_or_arrives_late() {
    let chain = start(&["--peer-listen", "127.0.0.1:0", "--gossip-blocks", "2"]);
    let (author, peer) = (Client::open(&chain.address).await, Client::open(chain.peer.as_ref().unwrap()).await);
    let mut loser = peer.watch(&peer.sign(remark(), 0), "ready").await;
    let mut late = peer.watch(&peer.sign(remark(), 1), "ready").await;
    assert_eq!(peer.refusal(&peer.sign(remark(), 3)).await, None);
    assert_eq!((author.view().await, peer.view().await), ((0, 0), (2, 2)));

    let winner = author.sign(remark(), 0);
    assert_eq!(author.refusal(&winner).await, None);
    chain.make_blocks(1);
    assert_eq!(next(&mut loser).await, "invalid");
    assert_eq!(peer.refusal(&winner).await, Some(1012));
    assert_eq!((author.view().await, peer.view().await), ((1, 0), (2, 1)));
    chain.make_blocks(1);
    assert_eq!(author.view().await, (2, 1));
    chain.make_blocks(1);
    assert!(next(&mut late).await["inBlock"].is_string());

    // The future extrinsic has stayed with the peer.
    assert_eq!(author.refusal(&author.sign(remark(), 2)).await, None);
    assert_eq!(author.view().await, (3, 1));
    chain.make_blocks(1);
    assert_eq!((author.view().await, peer.view().await), ((3, 0), (4, 1)));
}

#[tokio::test]
async fn instant_mode_makes_the_blocks_that_gossip_needs() {
    let chain = Chain::start(&["--block-time", "instant", "--peer-listen", "127.0.0.1:0", "--gossip-blocks", "3"]);
    let peer = Client::open(chain.peer.as_ref().unwrap()).await;
    let mut statuses = peer.watch(&peer.sign(remark(), 0), "ready").await;
    assert_eq!(next(&mut statuses).await["inBlock"], chain.call("chain_getBlockHash", &json!([4]))["result"]);
}
