//! Fixtures that tests start from.

pub(crate) mod api_server;

use std::sync::Arc;

use crds::v1alpha1::{MemberStatus, Network, Validator};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube_runtime::watcher::Event;
use serde_json::json;
use sidecar_util::http::{ChainStatus, GroupRole, GroupStatus, NodeKind, RegistryStatus, StatusBody};
use sidecar_util::{Alpha, BlockHash, Hotkey, Metagraph, NetUid, Neuron, RAO_PER_TAO, Score, Tao, Uid};

use crate::cluster::stores::Watched;
use crate::model::workload::{Kind, Workload, WorkloadKey, WorkloadResource as _};
use crate::probes::chains::ChainState;
use crate::workload::observe::{FileCause, FileProblem, Observed, Reservation};

pub(crate) fn hotkey(number: u8) -> Hotkey {
    [number; 32].into()
}

pub(crate) fn key() -> WorkloadKey {
    WorkloadKey { kind: Kind::Validator, namespace: "default".into(), name: "v1".into() }
}

pub(crate) fn condition(type_: &str, status: &str, reason: &str) -> Condition {
    Condition {
        type_: type_.into(),
        status: status.into(),
        reason: reason.into(),
        message: String::new(),
        observed_generation: None,
        last_transition_time: Time(Timestamp::UNIX_EPOCH),
    }
}

pub(crate) fn member(number: u8) -> MemberStatus {
    MemberStatus {
        hotkey: hotkey(number).to_string(),
        name: format!("default/v{number}"),
        replica: None,
        address: format!("validator-v{number}.default.svc:9101"),
    }
}

/// Returns a metagraph with one neuron for each pair of hotkey number and stake in TAO.
pub(crate) fn metagraph(stakes: &[(u8, u64)]) -> Metagraph {
    let neuron = |(uid, (number, stake)): (usize, &(u8, u64))| Neuron {
        uid: Uid(u16::try_from(uid).unwrap()),
        hotkey: hotkey(*number),
        coldkey: [99; 32].into(),
        active: true,
        validator_permit: true,
        total_stake: Tao::from_rao(stake * RAO_PER_TAO),
        alpha_stake: Alpha::from_rao(stake * RAO_PER_TAO),
        tao_stake: Tao::ZERO,
        incentive: Score::default(),
        consensus: Score::default(),
        dividends: Score::default(),
        vtrust: Score(u16::MAX),
        emission: Alpha::ZERO,
        last_update: 90,
        registered_at: 1,
        axon: None,
    };
    Metagraph {
        netuid: NetUid(1),
        block: 100,
        block_hash: BlockHash::default(),
        tempo: 40,
        last_step: 80,
        blocks_since_last_step: 20,
        other_mechanisms: Vec::new(),
        market: sidecar_util::Market::default(),
        epoch_consensus: sidecar_util::EpochConsensus::Yuma,
        limits: sidecar_util::SubnetLimits::default(),
        neurons: stakes.iter().enumerate().map(neuron).collect(),
    }
}

pub(crate) fn group_report(cluster_id: &str, role: GroupRole, leader: Option<u8>, term: u64) -> GroupStatus {
    GroupStatus {
        cluster_id: cluster_id.into(),
        node_id: 1,
        role,
        term,
        leader: leader.map(hotkey),
        ..GroupStatus::default()
    }
}

pub(crate) fn status_body() -> StatusBody {
    StatusBody {
        version: env!("CARGO_PKG_VERSION").into(),
        network: "default".into(),
        kind: NodeKind::Validator,
        hotkey: hotkey(1),
        hotkey_scheme: None,
        netuid: NetUid(1),
        chain: ChainStatus {
            endpoint: None,
            synced: true,
            error: None,
            genesis_hash: None,
            local: false,
            spec_version: None,
            block: Some(100),
            age_s: Some(0),
            epoch_consensus: None,
            hotkey_successor: None,
        },
        neuron: None,
        mechanisms: Vec::new(),
        registry: RegistryStatus::default(),
        group: None,
        signer: None,
        limits: None,
        submissions: None,
        snapshots: None,
        wallet: None,
        checkpoint: None,
        serving: None,
        disk: None,
    }
}

pub(crate) const GENESIS: &str = "0x0101010101010101010101010101010101010101010101010101010101010101";

pub(crate) fn network() -> Network {
    serde_json::from_value(json!({
        "apiVersion": "mycelium.network/v1alpha1",
        "kind": "Network",
        "metadata": { "name": "default", "uid": "network-uid" },
        "spec": { "netuid": 1, "minimumStake": 100, "allowPrivateAddresses": true, "chain": { "endpoints": ["ws://chain:9944"], "genesisHash": GENESIS } },
    }))
    .unwrap()
}

/// Returns a Validator with hotkey 1. `change` can edit its JSON before it is parsed.
pub(crate) fn validator(change: impl FnOnce(&mut serde_json::Value)) -> Workload {
    let mut value = json!({
        "apiVersion": "mycelium.network/v1alpha1",
        "kind": "Validator",
        "metadata": { "name": "v1", "namespace": "default", "uid": "validator-uid", "generation": 3 },
        "spec": {
            "hotkeySecretRef": { "name": "v1-hotkey" },
            "template": { "spec": { "containers": [{ "name": "main", "image": "example/validator:1" }] } },
        },
    });
    change(&mut value);
    serde_json::from_value::<Validator>(value).unwrap().to_object()
}

/// Returns a problem with the hotkey file of [`validator`].
pub(crate) fn bad_hotkey_file(cause: FileCause) -> FileProblem {
    FileProblem { file: validator(|_| {}).spec.key_files().remove(0), cause }
}

/// Returns a healthy observed state for [`validator`], which holds its reservation but has no other objects yet.
pub(crate) fn observed() -> Observed {
    Observed {
        network: Some(Arc::new(network())),
        chain: ChainState {
            metagraph: Some(Arc::new(metagraph(&[(1, 1000)]))),
            attempted: true,
            ..ChainState::default()
        },
        hotkey: Some(Ok(hotkey(1))),
        reservation: Reservation::Held,
        claim_name: key().claim_name(),
        config_version: Some("c1".into()),
        ..Observed::default()
    }
}

/// Returns the command line with which a pod copies or restores its files, if it does.
pub(crate) fn state_switch(pod: &k8s_openapi::api::core::v1::Pod) -> Option<String> {
    let mut containers = pod.spec.as_ref()?.init_containers.iter().flatten();
    let container = containers.find(|container| container.name == crds::v1alpha1::files::CONTAINER)?;
    Some(container.args.as_ref()?.join(" "))
}

/// Returns a synced watch store that contains these objects.
pub(crate) fn watched<K>(objects: Vec<K>) -> Watched<K>
where
    K: kube::Resource<DynamicType = ()> + Clone + std::fmt::Debug,
{
    let watched = Watched::default();
    let all = objects.into_iter().map(|object| Event::InitApply(kube::core::DeserializeGuard(Ok(object))));
    [Event::Init].into_iter().chain(all).chain([Event::InitDone]).for_each(|event| watched.handle(&event, |_| {}));
    watched
}

/// Adds an object to a store, as its watch would.
pub(crate) fn add_to<K>(watched: &Watched<K>, object: K)
where
    K: kube::Resource<DynamicType = ()> + Clone,
{
    watched.handle(&Event::Apply(kube::core::DeserializeGuard(Ok(object))), |_| {});
}
