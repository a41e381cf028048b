//! Metrics for all Validators, Miners and Networks. They are computed on each scrape, so a resource's series exist even
//! while its pod is down, and disappear when the resource is deleted.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use crds::v1alpha1::problems::Health;
use crds::v1alpha1::{Network, WorkloadStatus, conditions as c};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric as _};
use prometheus_client::metrics::gauge::ConstGauge;
use sidecar_util::http::StatusBody;
use sidecar_util::{EpochConsensus, Hotkey, Metagraph, Neuron, NeuronMechanism};

use crate::cluster::stores::Stores;
use crate::model::workload::{Kind, WorkloadKey};
use crate::probes::axons::Axons;
use crate::probes::chains::{ChainState, Chains};
use crate::probes::sidecars::Sidecars;

/// The data sources for the fleet's metrics.
pub(crate) struct Fleet {
    pub(crate) stores: Stores,
    pub(crate) chains: Arc<Chains>,
    pub(crate) sidecars: Arc<Sidecars>,
    pub(crate) axons: Arc<Axons>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WorkloadLabels {
    network: String,
    kind: &'static str,
    namespace: String,
    name: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MechanismLabels {
    mechanism: u8,
    #[prometheus(flatten)]
    node: WorkloadLabels,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ProblemLabels {
    reason: String,
    #[prometheus(flatten)]
    node: WorkloadLabels,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NetworkLabels {
    network: String,
}

/// The data from which a workload's metrics are computed.
struct WorkloadFacts<'a> {
    kind: Kind,
    status: &'a WorkloadStatus,
    /// The metagraph and the workload's neuron, or `None` until the chain has been read. The neuron is `None` if the
    /// hotkey is not registered.
    chain: Option<(&'a Metagraph, Option<&'a Neuron>)>,
    /// The last response of the sidecar, if it responds.
    sidecar: Option<&'a StatusBody>,
    axon_reachable: Option<bool>,
    has_gate: bool,
}

impl WorkloadFacts<'_> {
    fn neuron(&self) -> Option<&Neuron> {
        self.chain?.1
    }

    /// Returns the neuron if the workload is a validator.
    fn validator(&self) -> Option<&Neuron> {
        self.neuron().filter(|_| self.kind == Kind::Validator)
    }

    /// Returns whether another validator holds the subnet's only permit (Null consensus). The chain then drops this
    /// validator's weight commits.
    fn stands_by(&self) -> bool {
        let is_null = self.chain.is_some_and(|(metagraph, _)| metagraph.epoch_consensus == EpochConsensus::Null);
        is_null && self.neuron().is_some_and(|neuron| !neuron.validator_permit)
    }

    /// Returns 1 if the condition is false and 0 otherwise, or `None` if the workload does not have the condition.
    fn is_false(&self, type_: &str) -> Option<f64> {
        let condition = self.status.conditions.iter().find(|condition| condition.type_ == type_)?;
        Some(flag(condition.status == "False"))
    }

    /// Returns `None` while the workload is stopped on purpose, so that no alert fires. That ends when a hold counts as
    /// a failure.
    fn unless_suspended(&self, is_set: bool) -> Option<f64> {
        let is_stopped = if is_true(&self.status.conditions, c::HELD) {
            self.status.problems.first().is_none_or(|hold| hold.health != Health::Failing)
        } else {
            is_true(&self.status.conditions, c::SUSPENDED)
        };
        if is_stopped { None } else { Some(flag(is_set)) }
    }
}

/// A metric's name, help text and value function. If the function returns `None`, the series is omitted.
type WorkloadGauge = (&'static str, &'static str, fn(&WorkloadFacts<'_>) -> Option<f64>);
type MechanismGauge = (&'static str, &'static str, fn(&WorkloadFacts<'_>, NeuronMechanism) -> Option<f64>);
type NetworkGauge = (&'static str, &'static str, fn(&Network, &ChainState) -> Option<f64>);

const OF_WORKLOADS: [WorkloadGauge; 23] = [
    (
        "ready",
        "1 if the condition Ready is true, otherwise 0. Absent while the validator or miner is suspended or held, unless a restore is overdue",
        |workload| workload.unless_suspended(is_true(&workload.status.conditions, c::READY)),
    ),
    (
        "signing",
        "1 if the sidecar signs with the hotkey, otherwise 0. Absent while the validator or miner is suspended or held, unless a restore is overdue",
        |workload| workload.unless_suspended(is_true(&workload.status.conditions, c::SIGNING)),
    ),
    ("leader", "1 if the validator leads its group, otherwise 0", |workload| {
        let group = workload.status.group.as_ref();
        (workload.kind == Kind::Validator).then(|| flag(group.is_some_and(|group| group.role == "leader")))
    }),
    ("registered", "1 if the hotkey is registered on the subnet, otherwise 0", |workload| {
        workload.chain.map(|(_, neuron)| flag(neuron.is_some()))
    }),
    (
        "validator_permit",
        "1 if the validator has a validator permit, otherwise 0. Absent if another validator has the only permit of the subnet \
         (Null consensus)",
        |workload| {
            let permit = workload.validator()?.validator_permit;
            let is_expected = workload.chain?.0.epoch_consensus == EpochConsensus::Yuma;
            (permit || is_expected).then(|| flag(permit))
        },
    ),
    (
        "weights_age_blocks",
        "Blocks since the validator last set weights, in the mechanism with its oldest weights. Absent without a validator permit",
        |workload| {
            let neuron = workload.validator().filter(|neuron| neuron.validator_permit)?;
            Some(number(workload.chain?.0.weights_age(neuron)))
        },
    ),
    (
        "weights_interval_blocks",
        "Usual number of blocks between the validator's weight updates, and at least one epoch. Absent until it has set weights",
        |workload| {
            let (metagraph, watchdog) = (workload.chain?.0, workload.status.watchdog.as_ref()?);
            watchdog.newest_weights_block?;
            let least = metagraph.limits.weights_rate_limit.max(metagraph.tempo.into());
            Some(number(watchdog.interval_blocks.unwrap_or(0).max(least)))
        },
    ),
    (
        "weights_due_blocks",
        "Age in blocks above which the validator's weights are late. Absent until it has set weights",
        |workload| {
            let neuron = workload.status.neuron.as_ref()?;
            Some(number(neuron.weights_due_block?.saturating_sub(neuron.last_weights_block)))
        },
    ),
    (
        "weights_age_limit_blocks",
        "Age above which the weights are late for any validator: half of the activity cutoff, but at least two epochs",
        |workload| workload.validator().and(workload.chain).map(|(metagraph, _)| number(metagraph.weights_age_limit())),
    ),
    (
        "activity_cutoff_blocks",
        "Blocks after which the weights of the validator no longer count without an update",
        |workload| {
            workload.validator().and(workload.chain).map(|(metagraph, _)| number(metagraph.limits.activity_cutoff))
        },
    ),
    (
        "stake_weight",
        "Stake weight of the hotkey, in alpha: its alpha stake plus its weighted root stake",
        |workload| Some(workload.neuron()?.total_stake.as_f64()),
    ),
    ("dividends", "Share of the validators' emission, from 0 to 1", |workload| {
        Some(workload.neuron()?.dividends.as_f64())
    }),
    ("incentive", "Share of the miners' emission in mechanism 0, from 0 to 1", |workload| {
        Some(workload.neuron()?.incentive.as_f64())
    }),
    ("vtrust", "Validator trust, from 0 to 1. Always 0 on subnets with Null consensus", |workload| {
        Some(workload.validator()?.vtrust.as_f64())
    }),
    (
        "replaced_after_registrations",
        "Number of registrations that would replace other neurons before this one. Absent while no registration can replace the \
         neuron",
        |workload| Some(number(workload.chain?.0.replaced_after(workload.neuron()?)? as u64)),
    ),
    (
        "axon_reachable",
        "1 if the operator can connect to the published axon, otherwise 0. Absent without an axon and while the validator or miner is suspended or held, unless a restore is overdue",
        |workload| workload.unless_suspended(workload.axon_reachable?),
    ),
    ("axon_gate", "1 if the miner has an axon gate. Absent otherwise", |workload| workload.has_gate.then_some(1.0)),
    ("rolled_back", "1 if a failed change was rolled back to the last working revision, otherwise 0", |workload| {
        let reasons = [c::reason::ROLLED_BACK, c::reason::UPDATE_FAILED];
        Some(flag(workload.status.conditions.iter().any(|condition| reasons.contains(&&*condition.reason))))
    }),
    (
        "reveal_overdue",
        "1 if the chain has not revealed the last committed weights in time, otherwise 0. Absent while the sidecar does not \
         respond",
        |workload| {
            Some(flag(workload.sidecar?.submissions.as_ref()?.overdue_reveal_block.is_some() && !workload.stands_by()))
        },
    ),
    (
        "fee_unpaid",
        "1 if the last submission failed because the account cannot pay the fee, otherwise 0. Absent while the sidecar does not \
         respond",
        |workload| Some(flag(workload.sidecar?.submissions.as_ref()?.fee_unpaid)),
    ),
    (
        "fee_balance",
        "Free balance of the account that pays the fees, in TAO. Absent while the sidecar does not respond",
        |workload| Some(workload.sidecar?.limits.as_ref()?.fee_balance?.as_f64()),
    ),
    (
        "wallet_hook_missing",
        "1 if the subnet's code is running without the wallet's Python hook, otherwise 0. Present only if the wallet mode is Sidecar",
        |workload| workload.is_false(c::WALLET_HOOK),
    ),
    (
        "wallet_refused",
        "1 if a request from the subnet's code to sign a message or call was refused in the last 90 minutes, otherwise 0. Present only if the wallet mode is Sidecar",
        |workload| workload.is_false(c::WALLET_REQUESTS),
    ),
];

const OF_MECHANISMS: [MechanismGauge; 3] = [
    (
        "mechanism_weights_age_blocks",
        "Blocks since the validator last set weights in a mechanism. Absent if it has set none there",
        |workload, values| {
            workload.validator().filter(|_| values.has_set_weights)?;
            Some(number(workload.chain?.0.block.saturating_sub(values.last_update)))
        },
    ),
    ("mechanism_incentive", "Share of the miners' emission in a mechanism, from 0 to 1", |_, values| {
        Some(values.incentive.as_f64())
    }),
    (
        "commit_lost",
        "1 if the chain has dropped committed weights of a mechanism and has applied no newer ones, otherwise 0",
        |workload, values| {
            workload.validator()?;
            Some(flag(workload.status.lost_commits.iter().any(|lost| lost.mechanism == values.mechanism)))
        },
    ),
];

const OF_NETWORKS: [NetworkGauge; 5] = [
    ("chain_synced", "1 if the operator reads the chain and the data is current, otherwise 0", |_, chain| {
        Some(flag(chain.problem.is_none() && chain.metagraph.is_some()))
    }),
    ("chain_age_seconds", "Time since the operator last read the metagraph", |_, chain| Some(chain.age?.as_secs_f64())),
    ("chain_block", "Block of the last metagraph", |_, chain| Some(number(chain.metagraph.as_ref()?.block))),
    (
        "endpoint_sufficient",
        "0 if reading the chain is slow or rate-limited, otherwise 1. Absent until the chain has been read",
        |network, _| {
            let found =
                network.status.as_ref()?.conditions.iter().find(|found| found.type_ == c::ENDPOINT_SUFFICIENT)?;
            (found.status != "Unknown").then(|| flag(found.status == "True"))
        },
    ),
    (
        "has_leader",
        "1 if the group of validators has a leader, or has at most one validator and an empty store, otherwise 0",
        |network, _| {
            let status = network.status.as_ref()?;
            let is_unused = status.group.as_ref().is_some_and(crds::v1alpha1::NetworkGroupStatus::is_unused);
            Some(flag(is_unused || is_true(&status.conditions, c::LEADER_ELECTED)))
        },
    ),
];

fn flag(is_set: bool) -> f64 {
    f64::from(u8::from(is_set))
}

#[expect(clippy::cast_precision_loss, reason = "block numbers and counts are below 2^53")]
fn number(value: u64) -> f64 {
    value as f64
}

fn is_true(conditions: &[Condition], type_: &str) -> bool {
    conditions.iter().any(|condition| condition.type_ == type_ && condition.status == "True")
}

/// A metagraph, with an index from each hotkey to its neuron's position.
struct Chain {
    metagraph: Arc<Metagraph>,
    places: HashMap<Hotkey, usize>,
}

/// Labels of a resource, and one value for each of its metrics.
type Sample<L, const N: usize> = (L, [Option<f64>; N]);

#[derive(Default)]
struct Samples {
    networks: Vec<Sample<NetworkLabels, 5>>,
    workloads: Vec<Sample<WorkloadLabels, 23>>,
    mechanisms: Vec<Sample<MechanismLabels, 3>>,
    problems: Vec<Sample<ProblemLabels, 1>>,
}

impl Fleet {
    fn samples(&self) -> Samples {
        let (mut samples, mut chains) = (Samples::default(), HashMap::new());
        for network in self.stores.all_networks() {
            let (name, state) = (network.name_any(), self.chains.state(&network));
            samples.networks.push((
                NetworkLabels { network: name.clone() },
                OF_NETWORKS.map(|(.., value)| value(&network, &state)),
            ));
            if let Some(metagraph) = state.metagraph {
                let places =
                    metagraph.neurons.iter().enumerate().map(|(place, neuron)| (neuron.hotkey, place)).collect();
                chains.insert(name, Chain { metagraph, places });
            }
        }
        self.stores.visit_workloads(|key, network, status| {
            self.workload(key, network, status, chains.get(network), &mut samples);
        });
        samples
    }

    fn workload(
        &self,
        key: &WorkloadKey,
        network: &str,
        status: &WorkloadStatus,
        chain: Option<&Chain>,
        samples: &mut Samples,
    ) {
        let hotkey = status.hotkey.as_ref().and_then(|hotkey| hotkey.parse::<Hotkey>().ok());
        let neuron = |chain: &Chain, hotkey: &Hotkey| chain.places.get(hotkey).copied();
        let answer = self.sidecars.last_poll(key);
        let facts = WorkloadFacts {
            kind: key.kind,
            status,
            chain: chain.zip(hotkey).map(|(chain, hotkey)| {
                (&*chain.metagraph, neuron(chain, &hotkey).and_then(|place| chain.metagraph.neurons.get(place)))
            }),
            sidecar: answer.body(),
            axon_reachable: self.axons.is_reachable(key),
            has_gate: self.stores.is_gated_miner(key),
        };
        let labels = WorkloadLabels {
            network: network.to_owned(),
            kind: key.kind.as_str(),
            namespace: key.namespace.clone(),
            name: key.name.clone(),
        };
        if let Some((metagraph, Some(neuron))) = facts.chain {
            samples.mechanisms.extend(metagraph.mechanisms_of(neuron).map(|values| {
                let labels = MechanismLabels { mechanism: values.mechanism, node: labels.clone() };
                (labels, OF_MECHANISMS.map(|(.., value)| value(&facts, values)))
            }));
        }
        for problem in &status.problems {
            // Sanitise the reason, because some reasons come from a sidecar and the encoder does not escape label
            // values.
            let reason = problem.reason.replace(|letter: char| !letter.is_ascii_alphanumeric(), "");
            samples.problems.push((ProblemLabels { reason, node: labels.clone() }, [Some(1.0)]));
        }
        samples.workloads.push((labels, OF_WORKLOADS.map(|(.., value)| value(&facts))));
    }
}

/// Exports the fleet's metrics once this replica is the leader. A standby replica does not export them.
#[derive(Clone, Default)]
pub(super) struct FleetCollector(pub(super) Arc<OnceLock<Fleet>>);

impl fmt::Debug for FleetCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FleetCollector").finish_non_exhaustive()
    }
}

impl Collector for FleetCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Samples { networks, workloads, mechanisms, problems } = self.0.get().map_or_default(Fleet::samples);
        encode(&mut encoder, "network", OF_NETWORKS.map(|(name, help, _)| (name, help)), &networks)?;
        encode(&mut encoder, "node", OF_WORKLOADS.map(|(name, help, _)| (name, help)), &workloads)?;
        encode(
            &mut encoder,
            "node",
            [("problem", "1 for each reason in status.problems. Absent otherwise")],
            &problems,
        )?;
        encode(&mut encoder, "node", OF_MECHANISMS.map(|(name, help, _)| (name, help)), &mechanisms)
    }
}

fn encode<L: EncodeLabelSet, const N: usize>(
    encoder: &mut DescriptorEncoder<'_>,
    prefix: &str,
    metrics: [(&str, &str); N],
    samples: &[Sample<L, N>],
) -> fmt::Result {
    for (place, (name, help)) in metrics.into_iter().enumerate() {
        let name = format!("{prefix}_{name}");
        let kind = ConstGauge::new(0_f64).metric_type();
        let mut metric = encoder.encode_descriptor(&name, help, None, kind)?;
        for (labels, values) in samples {
            if let Some(value) = values[place] {
                ConstGauge::new(value).encode(metric.encode_family(labels)?)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crds::v1alpha1::{LostCommitStatus, Validator};
    use serde_json::json;
    use sidecar_metagraph::SubxtConnect;
    use sidecar_util::MechanismColumns;

    use super::*;
    use crate::fixtures::{condition, hotkey, metagraph, network, watched};
    use crate::probes::sidecars::poll;
    use crate::telemetry::metrics::Metrics;

    /// Returns the series of the Validator `v1`, with their labels removed.
    fn series(validators: Vec<Validator>) -> Vec<String> {
        let metrics = Metrics::new();
        let stores =
            Stores { networks: watched(vec![network()]), validators: watched(validators), miners: watched(Vec::new()) };
        metrics.follow(Fleet {
            stores,
            chains: Arc::new(Chains::new(Arc::new(SubxtConnect), Arc::new(|_, _| {}))),
            sidecars: Arc::new(Sidecars::new(Arc::new(poll), Arc::new(|_| {}))),
            axons: Arc::default(),
        });
        let text = metrics.text().unwrap();
        let labels = r#"{network="default",kind="validator",namespace="default",name="v1"}"#;
        text.lines().filter(|line| line.contains(labels)).map(|line| line.replace(labels, "")).collect()
    }

    #[test]
    fn a_validator_has_series_without_a_pod_and_none_after_its_deletion() {
        let ready = [condition(c::READY, "True", "AsExpected"), condition(c::SIGNING, "False", "HeldByAnother")];
        let validator: Validator = serde_json::from_value(json!({
            "apiVersion": "mycelium.network/v1alpha1",
            "kind": "Validator",
            "metadata": { "name": "v1", "namespace": "default" },
            "spec": { "hotkeySecretRef": { "name": "v1" }, "template": { "spec": { "containers": [] } } },
            "status": { "conditions": ready },
        }))
        .unwrap();
        assert_eq!(
            series(vec![validator]),
            [
                "mycelium_node_ready 1.0",
                "mycelium_node_signing 0.0",
                "mycelium_node_leader 0.0",
                "mycelium_node_rolled_back 0.0"
            ]
        );
        assert_eq!(series(Vec::new()), Vec::<String>::new());
    }

    #[test]
    fn held_validator_can_only_cause_an_alert_once_its_hold_is_a_failure() {
        for (health, is_measured) in [("suspended", false), ("failing", true)] {
            let conditions = [condition(c::READY, "False", "Restoring"), condition(c::HELD, "True", "Restoring")];
            let problem = json!({ "reason": "Restoring", "message": "", "health": health });
            let validator = json!({
                "apiVersion": "mycelium.network/v1alpha1",
                "kind": "Validator",
                "metadata": { "name": "v1", "namespace": "default" },
                "spec": { "template": { "spec": { "containers": [] } } },
                "status": { "conditions": conditions, "problems": [problem] },
            });
            let series = series(vec![serde_json::from_value(validator).unwrap()]);
            for line in ["mycelium_node_ready 0.0", "mycelium_node_signing 0.0"] {
                assert_eq!(series.iter().any(|found| found == line), is_measured, "{series:?}");
            }
        }
    }

    #[test]
    fn each_mechanism_has_its_own_age_and_lost_commit() {
        let mut metagraph = metagraph(&[(1, 1000)]);
        metagraph.other_mechanisms = vec![MechanismColumns { last_update: vec![40], ..MechanismColumns::default() }];
        let lost_commits = vec![LostCommitStatus { mechanism: 1, ..LostCommitStatus::default() }];
        let status = WorkloadStatus { lost_commits, ..WorkloadStatus::default() };
        let neuron = &metagraph.neurons[0];
        let chain = Some((&metagraph, Some(neuron)));
        let facts = WorkloadFacts {
            kind: Kind::Validator,
            status: &status,
            chain,
            sidecar: None,
            axon_reachable: None,
            has_gate: false,
        };
        let values = |values| OF_MECHANISMS.map(|(.., value)| value(&facts, values));
        let values: Vec<_> = metagraph.mechanisms_of(neuron).map(values).collect();
        assert_eq!(values, [[10.0, 0.0, 0.0].map(Some), [60.0, 0.0, 1.0].map(Some)]);
    }

    #[test]
    fn weights_and_permit_are_measured_where_the_subnet_expects_them() {
        let mut metagraph = metagraph(&[(1, 1000)]);
        let status = WorkloadStatus::default();
        let values = |metagraph: &Metagraph, kind: Kind| {
            let chain = Some((metagraph, metagraph.by_hotkey(&hotkey(1))));
            let facts =
                WorkloadFacts { kind, status: &status, chain, sidecar: None, axon_reachable: None, has_gate: false };
            ["validator_permit", "weights_age_blocks"]
                .map(|name| OF_WORKLOADS.iter().find(|(found, ..)| *found == name).unwrap().2(&facts))
        };
        assert_eq!(values(&metagraph, Kind::Validator), [Some(1.0), Some(10.0)]);
        assert_eq!(values(&metagraph, Kind::Miner), [None, None]);
        metagraph.neurons[0].validator_permit = false;
        assert_eq!(values(&metagraph, Kind::Validator), [Some(0.0), None]);
        metagraph.epoch_consensus = EpochConsensus::Null;
        assert_eq!(values(&metagraph, Kind::Validator), [None, None], "another validator sets the weights");
    }
}
