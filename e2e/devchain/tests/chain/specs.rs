//! Tests how the chain's spec version affects clients, and upgrades between spec versions.

use std::time::{Duration, Instant};

use codec::Encode;
use e2e_devchain::client::{DevchainClient, Inclusion};
use e2e_devchain::pallets::proxies::ProxyType;
use e2e_devchain::pallets::subtensor::{self, NetUid};
use e2e_devchain::runtime::{AccountId, Runtime, RuntimeEvent};
use jsonrpsee::rpc_params;
use serde_json::{Value, json};
use sp_runtime::{DispatchError, MultiAddress};

use crate::harness::{Chain, PATIENCE, free, genesis, id, metagraph, send, succeeded};

/// Starts a chain with the subnet of [`genesis`]. The hotkey of Bob gets TAO for its fees.
async fn start(args: &[&str]) -> (Chain, DevchainClient) {
    let dir = tempfile::tempdir().unwrap();
    let path = genesis(dir.path(), 100);
    let chain = Chain::start(&[&["--block-time", "instant", "--genesis", path.to_str().unwrap()], args].concat());
    let connection = chain.connect().await;
    let dest = MultiAddress::Id(id("Bob//hot"));
    let transfer = pallet_balances::Call::transfer_keep_alive { dest, value: 1_000_000_000 };
    assert!(succeeded(&send(&connection, transfer, "Bob").await.unwrap()));
    (chain, connection)
}

fn set_weights_for(hotkey: &str) -> subtensor::Call<Runtime> {
    let (netuid, hotkey) = (NetUid(2), id(hotkey));
    subtensor::Call::set_mechanism_weights_for {
        netuid,
        mecid: 0,
        hotkey,
        dests: vec![2, 3],
        weights: vec![1, 2],
        version_key: 0,
    }
}

fn appoint(delegate: Option<&str>) -> subtensor::Call<Runtime> {
    subtensor::Call::set_mech_weight_delegate { netuid: NetUid(2), mecid: 0, delegate: delegate.map(id) }
}

/// Error of an extrinsic.
pub(crate) fn error_of(inclusion: &Inclusion) -> Option<DispatchError> {
    inclusion.events.iter().find_map(|event| match event {
        RuntimeEvent::System(frame_system::Event::ExtrinsicFailed { dispatch_error, .. }) => Some(*dispatch_error),
        _ => None,
    })
}

/// Whether hexadecimal metadata contains a name.
fn has(metadata: &str, name: &str) -> bool {
    metadata.contains(&hex::encode(name.encode()))
}

pub(crate) async fn weights(chain: &DevchainClient, uid: u16) -> Vec<(u16, u16)> {
    let key = subtensor::Weights::<Runtime>::hashed_key_for(2, uid);
    chain.storage(&key, None).await.unwrap().unwrap_or_default()
}

#[tokio::test]
async fn delegate_sets_weights_for_a_validator_until_it_is_dismissed() {
    let (_chain, chain) = start(&[]).await;
    assert!(succeeded(&send(&chain, appoint(Some("Ferdie")), "Bob//hot").await.unwrap()));
    let method = "SubnetRegistrationRuntimeApi_get_mech_weight_delegate";
    let delegate: Option<AccountId> = chain.runtime(method, &(NetUid(2), 0u8, id("Bob//hot"))).await.unwrap();
    assert_eq!(delegate, Some(id("Ferdie")));

    let before = free(&chain, "Ferdie").await;
    assert!(succeeded(&send(&chain, set_weights_for("Bob//hot"), "Ferdie").await.unwrap()));
    assert_eq!(weights(&chain, 0).await, [(2, 32_768), (3, 65_535)]);
    assert!(free(&chain, "Ferdie").await < before, "the delegate pays the fee");

    assert!(succeeded(&send(&chain, appoint(None), "Bob//hot").await.unwrap()));
    let refused = send(&chain, set_weights_for("Bob//hot"), "Ferdie").await.unwrap();
    assert_eq!(error_of(&refused), Some(subtensor::Error::<Runtime>::NotMechWeightDelegate.into()));
}

#[tokio::test]
async fn with_hotkey_fees_the_coldkey_pays() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("genesis.json");
    let neuron = |name: &str| json!({ "hotkey": format!("//{name}//hot"), "coldkey": format!("//{name}") });
    let file = json!({
        "hotkey_fees": true,
        "accounts": [{ "account": "//Poor", "balance": "0" }],
        "subnets": [{ "netuid": 2, "neurons": [neuron("Poor"), neuron("Other")] }],
    });
    std::fs::write(&path, file.to_string()).unwrap();
    let chain = Chain::start(&["--block-time", "instant", "--genesis", path.to_str().unwrap()]);
    let connection = chain.connect().await;
    let set =
        |uid| subtensor::Call::set_weights { netuid: NetUid(2), dests: vec![uid], weights: vec![1], version_key: 0 };
    let refused = send(&connection, set(0), "Poor//hot").await.err().unwrap().to_string();
    assert!(refused.contains("Inability to pay"), "{refused}");
    // The coldkeys that the file does not fund have 1 TAO.
    assert!(succeeded(&send(&connection, set(1), "Other//hot").await.unwrap()));
    assert!(free(&connection, "Other").await < 1_000_000_000);
}

#[tokio::test]
async fn weights_proxy_sets_weights_and_cannot_move_the_axon() {
    let (_chain, chain) = start(&[]).await;
    for (proxy_type, delegate, may_serve) in [(ProxyType::Weights, "Ferdie", false), (ProxyType::Validate, "Eve", true)]
    {
        let add = pallet_proxy::Call::add_proxy { delegate: MultiAddress::Id(id(delegate)), proxy_type, delay: 0 };
        assert!(succeeded(&send(&chain, add, "Bob//hot").await.unwrap()));
        let run = async |call: subtensor::Call<Runtime>| {
            let real = MultiAddress::Id(id("Bob//hot"));
            let call = pallet_proxy::Call::proxy { real, force_proxy_type: None, call: Box::new(call.into()) };
            let inclusion = send(&chain, call, delegate).await.unwrap();
            let result = inclusion.events.iter().find_map(|event| match event {
                RuntimeEvent::Proxy(pallet_proxy::Event::ProxyExecuted { result }) => Some(*result),
                _ => None,
            });
            result.unwrap()
        };
        let netuid = NetUid(2);
        let set = subtensor::Call::set_weights { netuid, dests: vec![2], weights: vec![1], version_key: 0 };
        // The second proxy meets the validator's rate limit, so its call was allowed as well.
        let limited = subtensor::Error::<Runtime>::SettingWeightsTooFast.into();
        assert_eq!(run(set).await, if may_serve { Err(limited) } else { Ok(()) });
        let (ip, port) = (16_909_060, 8091);
        let serve = subtensor::Call::serve_axon {
            netuid,
            version: 1,
            ip,
            port,
            ip_type: 4,
            protocol: 4,
            placeholder1: 0,
            placeholder2: 0,
        };
        let filtered = frame_system::Error::<Runtime>::CallFiltered.into();
        assert_eq!(run(serve).await, if may_serve { Ok(()) } else { Err(filtered) });
    }
    assert_eq!(weights(&chain, 0).await, [(2, 65_535)]);
}

#[tokio::test]
async fn old_spec_does_not_have_what_came_later() {
    let (chain, connection) = start(&["--spec", "461"]).await;
    let version = chain.call("state_getRuntimeVersion", &json!([]))["result"].clone();
    assert_eq!((&version["specVersion"], &version["transactionVersion"]), (&json!(461), &json!(1)));
    let old = chain.call("state_getMetadata", &json!([]))["result"].as_str().unwrap().to_owned();
    for name in ["set_mech_weight_delegate", "MechWeightDelegate", "NotMechWeightDelegate", "Validate"] {
        assert!(!has(&old, name), "{name}");
    }
    assert!(has(&old, "TotalHotkeyShares"));
    let method = "SubnetRegistrationRuntimeApi_get_mech_weight_delegate";
    let error = connection.runtime::<Option<AccountId>>(method, &(NetUid(2), 0u8, id("Bob"))).await.unwrap_err();
    assert!(error.to_string().contains("is not found"), "{error}");
    let refused = send(&connection, appoint(Some("Ferdie")), "Bob//hot").await.unwrap();
    assert_eq!(error_of(&refused), Some(frame_system::Error::<Runtime>::CallFiltered.into()));

    let (chain, _) = start(&[]).await;
    let version = chain.call("state_getRuntimeVersion", &json!([]))["result"].clone();
    assert_eq!((&version["specVersion"], &version["transactionVersion"]), (&json!(497), &json!(2)));
    let new = chain.call("state_getMetadata", &json!([]))["result"].as_str().unwrap().to_owned();
    assert!(has(&new, "set_mech_weight_delegate") && !has(&new, "TotalHotkeyShares"));
}

#[tokio::test]
async fn one_validator_sets_the_weights_of_2500_neurons_on_a_null_subnet() {
    const NEURONS: u16 = 2500;
    let neuron = |uid: u16| match uid {
        0 => json!({ "hotkey": "//Bob//hot", "coldkey": "//Bob", "stake": "1000" }),
        1 => json!({ "hotkey": "//Charlie//hot", "coldkey": "//Charlie", "stake": "500" }),
        uid => json!({ "hotkey": format!("//Miner{uid}"), "coldkey": "//Dave" }),
    };
    let subnet = json!({
        "netuid": 2,
        "hyperparameters": { "tempo": 10, "max_uids": NEURONS, "epoch_consensus": "null" },
        "neurons": (0..NEURONS).map(neuron).collect::<Vec<_>>(),
    });
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("genesis.json");
    std::fs::write(&path, json!({ "subnets": [subnet] }).to_string()).unwrap();
    let args = ["--block-time", "instant", "--admin", "127.0.0.1:0", "--genesis", path.to_str().unwrap()];
    let chain = Chain::start(&args);
    let connection = chain.connect().await;
    let set = || subtensor::Call::set_weights {
        netuid: NetUid(2),
        dests: (0..NEURONS).collect(),
        weights: (0..NEURONS).collect(),
        version_key: 0,
    };
    let refused = send(&connection, set(), "Charlie//hot").await.unwrap();
    assert_eq!(error_of(&refused), Some(subtensor::Error::<Runtime>::NeuronNoValidatorPermit.into()));
    assert!(succeeded(&send(&connection, set(), "Bob//hot").await.unwrap()));

    assert_eq!(chain.admin("POST", "/blocks", &json!({ "blocks": 20 })).0, 200);
    let graph = metagraph(&connection, 2).await;
    assert_eq!(graph.hotkeys.len(), usize::from(NEURONS));
    assert_eq!(graph.validator_permit.iter().filter(|permit| **permit).count(), 1);
    assert!(graph.emission.iter().skip(2).zip(graph.emission.iter().skip(3)).all(|(a, b)| 0 < a.0 && a.0 <= b.0 + 1));
}

/// Transfers 1 TAO to Zoe, several times. Each transfer is repeated until a block includes it, because an upgrade makes
/// all waiting extrinsics invalid.
async fn transfer_often(chain: &Chain, from: &str, times: usize) -> usize {
    let connection = chain.connect().await;
    let started = Instant::now();
    let mut repeated = 0;
    for _ in 0..times {
        let transfer =
            || pallet_balances::Call::transfer_keep_alive { dest: MultiAddress::Id(id("Zoe")), value: 1_000_000_000 };
        while !send(&connection, transfer(), from).await.is_ok_and(|inclusion| succeeded(&inclusion)) {
            repeated += 1;
            assert!(started.elapsed() < PATIENCE, "{from}");
        }
    }
    repeated
}

#[tokio::test]
async fn upgrade_leads_to_the_new_spec_while_clients_send_transactions() {
    let chain = Chain::start(&["--block-time", "100ms", "--spec", "461", "--admin", "127.0.0.1:0"]);
    let connection = chain.connect().await;
    let before = free(&connection, "Zoe").await;
    let upgrade = async {
        // Some of the hundred transfers come before the upgrade, and most of them after it.
        let started = Instant::now();
        while free(&connection, "Zoe").await < before + 20 * 1_000_000_000 {
            assert!(started.elapsed() < PATIENCE, "the transfers do not arrive");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let (status, done) = chain.admin("POST", "/upgrade", &Value::Null);
        assert_eq!((status, &done["spec_version"]), (200, &json!(497)), "{done}");
        done["block"]["number"].as_u64().unwrap()
    };
    let load = ["Bob", "Charlie", "Dave", "Eve"].map(|from| transfer_often(&chain, from, 25));
    let (number, repeated) = tokio::join!(upgrade, futures::future::join_all(load));
    // No transfer is lost or made twice.
    assert_eq!(free(&connection, "Zoe").await - before, 100 * 1_000_000_000, "{repeated:?}");

    // The connection from before the upgrade uses the new version and its calls.
    let unknown_subnet = send(&connection, appoint(Some("Ferdie")), "Bob").await.unwrap();
    assert_eq!(error_of(&unknown_subnet), Some(subtensor::Error::<Runtime>::MechanismDoesNotExist.into()));

    // Each block has the version and the metadata of its own runtime.
    for (at, spec, is_new) in [(number - 1, 461, false), (number, 497, true)] {
        let hash: Value = connection.request("chain_getBlockHash", rpc_params![at]).await.unwrap();
        let version = chain.call("state_getRuntimeVersion", &json!([hash]))["result"]["specVersion"].clone();
        let metadata = chain.call("state_getMetadata", &json!([hash]))["result"].as_str().unwrap().to_owned();
        assert_eq!((version, has(&metadata, "set_mech_weight_delegate")), (json!(spec), is_new), "{at}");
    }
}
