//! Compares the chain with results that were recorded from the real runtime: <https://github.com/opentensor/subtensor>
//! at spec 425, built without the EVM and contracts. The recording contains the expected results, and this module
//! builds the matching cases.

use std::net::Ipv4Addr;

use codec::{Compact, Encode};
use e2e_devchain::client::{DevchainClient, Inclusion};
use e2e_devchain::keys;
use e2e_devchain::pallets::commitments::{self, CommitmentInfo, Data};
use e2e_devchain::pallets::subtensor::{self, NetUid};
use e2e_devchain::pallets::{admin_utils, drand};
use e2e_devchain::runtime::{Hash, Runtime, RuntimeCall, RuntimeEvent};
use serde_json::{Value, json};
use sp_runtime::DispatchError;

use crate::harness::{Chain, send, succeeded, sudo};
use crate::specs::{error_of, weights};

type Call = subtensor::Call<Runtime>;

const NET: NetUid = NetUid(2);
const PUBLIC: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
/// A round that never arrives.
const ROUND: u64 = u64::MAX;

fn recorded(part: &str) -> Value {
    serde_json::from_str::<Value>(include_str!("../vectors/real-runtime-425.json")).unwrap()[part].take()
}

/// Eight neurons. `Validator` has uid 0, stake and a permit. `Miner1` has uid 1 and neither.
fn genesis() -> Value {
    let mut neurons = vec![json!({ "hotkey": "//Validator", "coldkey": "//Cold", "stake": "5000" })];
    neurons.extend((1..8).map(|uid| json!({ "hotkey": format!("//Miner{uid}"), "coldkey": "//Cold" })));
    let rules = json!({ "tempo": 100, "max_uids": 64, "min_allowed_weights": 1 });
    json!({ "stake_threshold": "1000", "subnets": [{ "netuid": NET.0, "hyperparameters": rules, "neurons": neurons }] })
}

async fn start(genesis: &Value) -> (Chain, DevchainClient) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, genesis.to_string()).unwrap();
    let path = file.path().to_str().unwrap();
    let chain = Chain::start(&["--block-time", "instant", "--admin", "127.0.0.1:0", "--genesis", path]);
    // The first rounds of the beacon arrive.
    chain.make_blocks(2);
    let client = chain.connect().await;
    (chain, client)
}

/// A call, and the chain that gets it.
struct Case {
    genesis: Value,
    signer: &'static str,
    call: RuntimeCall,
    /// Number of times that the same call has succeeded before.
    earlier: usize,
}

impl Case {
    fn new(call: impl Into<RuntimeCall>) -> Self {
        Self { genesis: genesis(), signer: "Validator", call: call.into(), earlier: 0 }
    }

    fn committing(call: Call) -> Self {
        Self::new(call).with("commit_reveal", true)
    }

    fn with(mut self, hyperparameter: &str, value: impl Into<Value>) -> Self {
        self.genesis["subnets"][0]["hyperparameters"][hyperparameter] = value.into();
        self
    }

    fn by(self, signer: &'static str) -> Self {
        Self { signer, ..self }
    }

    fn after(self, earlier: usize) -> Self {
        Self { earlier, ..self }
    }

    fn without_permit(mut self) -> Self {
        self.genesis["stake_threshold"] = json!("0");
        self.by("Miner1")
    }

    fn without_tao(mut self) -> Self {
        self.genesis["accounts"] = json!([{ "account": "//Cold", "balance": "0" }]);
        self
    }

    async fn run(self) -> anyhow::Result<Inclusion> {
        let (_chain, client) = start(&self.genesis).await;
        for _ in 0..self.earlier {
            assert!(succeeded(&send(&client, self.call.clone(), self.signer).await.unwrap()));
        }
        send(&client, self.call, self.signer).await
    }
}

fn set_weights(uids: &[u16]) -> Case {
    Case::new(Call::set_weights { netuid: NET, dests: uids.to_vec(), weights: vec![1; uids.len()], version_key: 0 })
}

fn set_mechanism_weights(case: &str) -> Case {
    let set = |uids: &[u16], values: &[u16]| {
        let (dests, weights) = (uids.to_vec(), values.to_vec());
        Case::new(Call::set_mechanism_weights { netuid: NET, mecid: 0, dests, weights, version_key: 0 })
    };
    let valid = set(&[3, 4], &[2, 1]);
    match case {
        "uids 3, 4" => valid,
        "uids 3, 3" => set(&[3, 3], &[2, 1]),
        "uids 3, 77" => set(&[3, 77], &[2, 1]),
        "two uids, one weight" => set(&[3, 4], &[1]),
        "no uids" => set(&[], &[]),
        "weights 0, 0" => set(&[3, 4], &[0, 0]),
        "signer without stake" => valid.by("Miner1"),
        "signer unknown to the chain" => valid.by("Stranger"),
        "signer without permit, StakeThreshold 0" => valid.without_permit(),
        "version key 0, WeightsVersionKey 5" => valid.with("weights_version", 5),
        "two uids, MinAllowedWeights 3" => valid.with("min_allowed_weights", 3),
        "within WeightsSetRateLimit" => valid.with("weights_rate_limit", 100).after(1),
        "commit-reveal on" => valid.with("commit_reveal", true),
        _ => panic!("add the case `{case}`"),
    }
}

/// The one case in which this chain follows the later runtimes.
const EARLY_COMMIT: &str = "within WeightsSetRateLimit; later runtimes may refuse it in the pool";

fn commit_timelocked(case: &str) -> Case {
    let commit = |mecid, reveal_round, commit_reveal_version| {
        let (netuid, commit) = (NET, vec![7; 200].try_into().unwrap());
        Case::committing(Call::commit_timelocked_mechanism_weights {
            netuid,
            mecid,
            commit,
            reveal_round,
            commit_reveal_version,
        })
    };
    let valid = commit(0, ROUND, 4);
    match case {
        "commit-reveal off" => valid.with("commit_reveal", false),
        "commit_reveal_version 3" => commit(0, ROUND, 3),
        "mechanism 3 of 2" => commit(3, ROUND, 4).with("mechanism_count", 2),
        "200 bytes of garbage, no permit, StakeThreshold 0" => valid.without_permit(),
        EARLY_COMMIT => valid.with("weights_rate_limit", 100).after(1),
        "eleventh commit of an epoch" => valid.after(10),
        "round below Drand.LastStoredRound" => commit(0, 1, 4),
        _ => panic!("add the case `{case}`"),
    }
}

fn serve_axon(ip: Ipv4Addr, port: u16) -> Case {
    let (netuid, ip) = (NET, ip.to_bits().into());
    Case::new(Call::serve_axon {
        netuid,
        version: 1,
        ip,
        port,
        ip_type: 4,
        protocol: 4,
        placeholder1: 0,
        placeholder2: 0,
    })
}

fn set_commitment() -> Case {
    let fields = vec![Data::BigRaw(vec![7; 512].try_into().unwrap())].try_into().unwrap();
    Case::new(commitments::Call::set_commitment { netuid: NET, info: Box::new(CommitmentInfo { fields }) })
}

fn build(call: &str, case: &str) -> Case {
    let netuid = NET;
    match (call, case) {
        ("set_mechanism_weights", _) => set_mechanism_weights(case),
        ("commit_timelocked_mechanism_weights", _) => commit_timelocked(case),
        ("set_weights", "only the own uid, no permit, StakeThreshold 0") => set_weights(&[1]).without_permit(),
        ("set_weights", "only the own uid, no stake") => set_weights(&[1]).by("Miner1"),
        ("set_weights", "MaxWeightsLimit 100") => set_weights(&[3, 4]).with("max_weights_limit", 100),
        ("set_weights", "hotkey and coldkey have no TAO") => set_weights(&[3, 4]).without_tao(),
        ("batch_set_weights", "one item with an old version key; the weights do not change") => {
            let (netuids, weights) = (vec![Compact(netuid)], vec![vec![(Compact(3), Compact(1))]]);
            Case::new(Call::batch_set_weights { netuids, weights, version_keys: vec![Compact(0)] })
                .with("weights_version", 5)
        }
        ("commit_weights", "any hash") => Case::committing(Call::commit_weights { netuid, commit_hash: Hash::zero() }),
        ("reveal_weights", "values of no commit") => {
            let (uids, values, salt) = (vec![3], vec![1], vec![1]);
            Case::committing(Call::reveal_weights { netuid, uids, values, salt, version_key: 0 })
        }
        ("serve_axon", "signer unknown to the chain") => serve_axon(PUBLIC, 8091).by("Stranger"),
        ("serve_axon", "127.0.0.1" | "0.0.0.0") => serve_axon(case.parse().unwrap(), 8091),
        ("serve_axon", "port 0") => serve_axon(PUBLIC, 0),
        ("serve_axon_tls", "within ServingRateLimit") => {
            let call = Call::serve_axon_tls {
                netuid,
                version: 1,
                ip: PUBLIC.to_bits().into(),
                port: 8091,
                ip_type: 4,
                protocol: 4,
                placeholder1: 0,
                placeholder2: 0,
                certificate: vec![1; 33],
            };
            Case::new(call).with("serving_rate_limit", 50).after(1)
        }
        ("set_commitment", "512 bytes as BigRaw") => set_commitment(),
        _ => panic!("add the case `{case}` of {call}"),
    }
}

/// `Ok`, or the name of the error.
fn dispatch(inclusion: &Inclusion) -> String {
    match error_of(inclusion) {
        None => "Ok".to_owned(),
        Some(DispatchError::Module(module)) => {
            let error: subtensor::Error<Runtime> = codec::Decode::decode(&mut &module.error[..]).unwrap();
            format!("{error:?}")
        }
        Some(other) => format!("{other:?}"),
    }
}

#[tokio::test]
async fn calls_have_the_recorded_results() {
    let mut differences = Vec::new();
    for row in recorded("calls").as_array().unwrap() {
        let (call, case) = (row["call"].as_str().unwrap(), row["case"].as_str().unwrap());
        let expected = match row["dispatch"].as_str() {
            _ if case == EARLY_COMMIT => "pool error 6".to_owned(),
            Some(result) => result.to_owned(),
            None => format!("pool error {}", row["pool_custom_error"]),
        };
        let actual = match build(call, case).run().await.map_err(|error| error.to_string()) {
            Ok(inclusion) => dispatch(&inclusion),
            Err(text) => match text.split_once("Custom error: ") {
                Some((_, rest)) => format!("pool error {}", rest.split(|c: char| !c.is_ascii_digit()).next().unwrap()),
                None => text,
            },
        };
        if actual != expected {
            differences.push(format!("{call}, {case}: {actual} instead of {expected}"));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[tokio::test]
async fn calls_of_hotkeys_have_the_recorded_fees() {
    use pallet_transaction_payment::Event::TransactionFeePaid;

    let commit = vec![7].try_into().unwrap();
    let commit = Call::commit_timelocked_weights { netuid: NET, commit, reveal_round: ROUND, commit_reveal_version: 4 };
    let mut fees = json!({});
    for (name, case) in [
        ("set_weights", set_weights(&[3, 4])),
        ("commit_timelocked_weights", Case::committing(commit)),
        ("serve_axon", serve_axon(PUBLIC, 8091)),
        ("set_commitment", set_commitment()),
    ] {
        for event in case.run().await.unwrap().events {
            if let RuntimeEvent::TransactionPayment(TransactionFeePaid { actual_fee, .. }) = event {
                fees[name] = json!(actual_fee);
            }
        }
    }
    assert_eq!(fees, recorded("fees_rao"));
}

#[tokio::test]
async fn new_mechanism_has_the_recorded_last_updates() {
    let (_chain, client) = start(&genesis()).await;
    let call = admin_utils::Call::sudo_set_mechanism_count { netuid: NET, mechanism_count: 2 };
    send(&client, sudo(call), "Alice").await.unwrap();
    let count = subtensor::MechanismCountCurrent::<Runtime>::hashed_key_for(NET);
    assert_eq!(client.storage::<u8>(&count, None).await.unwrap(), Some(2));
    let key = subtensor::LastUpdate::<Runtime>::hashed_key_for(NET.index(1));
    let updates: Vec<u64> = client.storage(&key, None).await.unwrap().unwrap_or_default();
    assert_eq!(json!(updates), recorded("last_update_of_a_new_mechanism"));
}

#[tokio::test]
async fn recorded_commit_is_revealed_with_the_signature_of_quicknet() {
    let reveal = recorded("revealed_with_quicknet");
    let bytes = |field: &str| hex::decode(&reveal[field].as_str().unwrap()[2..]).unwrap();
    let mut genesis = genesis();
    genesis["subnets"][0]["neurons"][0]["hotkey"] = reveal["hotkey"].clone();
    genesis["subnets"][0]["hyperparameters"] =
        json!({ "tempo": 10, "commit_reveal": true, "weights_version": reveal["version_key"] });
    let (chain, client) = start(&genesis).await;

    // The round is long past, so the pool would refuse this commit.
    let (hotkey, round) =
        (keys::account(reveal["hotkey"].as_str().unwrap()).unwrap(), reveal["round"].as_u64().unwrap());
    let queue = subtensor::TimelockedWeightCommits::<Runtime>::hashed_key_for(NET.index(0), 1);
    let items = vec![
        (queue, vec![(hotkey, 1_u64, bytes("commit"), round)].encode()),
        (drand::Pulses::<Runtime>::hashed_key_for(round), (round, vec![0_u8; 32], bytes("signature")).encode()),
    ];
    send(&client, sudo(frame_system::Call::set_storage { items }), "Alice").await.unwrap();
    chain.make_blocks(30);
    let (uids, values): (Vec<u16>, Vec<u16>) = weights(&client, 0).await.into_iter().unzip();
    assert_eq!(json!([uids, values]), json!([reveal["uids"], reveal["values"]]));
}
