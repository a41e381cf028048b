//! Simulates ten validators and ten miners with ordinary noise, and tests which notifications result from the chain's
//! values and the sidecars' request counts.

use crds::v1alpha1::{NeuronStatus, Phase, WatchdogStatus, WorkloadStatus, neuron_status, problems};
use jiff::civil::time;
use jiff::{SignedDuration, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use sidecar_util::{Alpha, MechanismColumns, Metagraph, Score, http};

use super::daily::{self, Daily};
use super::pending::{self, PendingNotifications};
use super::sent::Sent;
use crate::fixtures::{condition, key, metagraph};
use crate::model::conditions::whole_seconds;
use crate::model::workload::{Kind, WorkloadKey};
use crate::workload::status::{losses, week, weights};

const STEP: SignedDuration = SignedDuration::from_mins(4);
const STEPS_OF_EPOCH: u32 = 18;
const EPOCHS_OF_DAY: u32 = 20;
/// The UID of the subnet owner, whose incentive is burned.
const OWNER: usize = 20;

struct SimulatedValidator {
    key: WorkloadKey,
    status: WorkloadStatus,
    sidecar: http::RequestsStatus,
    /// Remaining epochs of low vtrust after an update.
    dip: u32,
    /// Remaining epochs in which the validator does not set weights.
    gap: u32,
}

struct Fleet {
    rng: StdRng,
    chain: Metagraph,
    workloads: Vec<SimulatedValidator>,
    pending: PendingNotifications,
    now: Timestamp,
    /// Remaining epochs of low vtrust for all validators.
    shared_dip: u32,
    burn_percent: u32,
    disk_percent: f64,
    messages: Vec<String>,
    mornings: Vec<String>,
}

impl Fleet {
    fn new(seed: u64) -> Self {
        let mut chain = metagraph(&(0..=20).map(|number| (number, 1000)).collect::<Vec<_>>());
        (chain.tempo, chain.last_step, chain.market.price) = (360, 100_000, "0.01".parse().unwrap());
        chain.limits.activity_cutoff = 5000;
        chain.neurons[OWNER].coldkey = [7; 32].into();
        chain.neurons[OWNER].validator_permit = false;
        chain.market.owner = Some([7; 32].into());
        let workload = |number| SimulatedValidator {
            key: WorkloadKey {
                kind: if number < 10 { Kind::Validator } else { Kind::Miner },
                name: format!("n{number}"),
                ..key()
            },
            status: WorkloadStatus {
                conditions: vec![
                    condition("Ready", "True", ""),
                    condition(if number < 10 { "WeightsCurrent" } else { "Serving" }, "True", ""),
                ],
                phase: Some(Phase::Working),
                watchdog: Some(WatchdogStatus {
                    applied_block: Some(1),
                    newest_weights_block: Some(1),
                    ..<_>::default()
                }),
                netuid: Some(1),
                ..WorkloadStatus::default()
            },
            sidecar: http::RequestsStatus::default(),
            dip: 0,
            gap: 0,
        };
        let (rng, workloads, pending) =
            (StdRng::seed_from_u64(seed), (0..20).map(workload).collect(), PendingNotifications::new(Sent::new()));
        Self {
            rng,
            chain,
            workloads,
            pending,
            now: Timestamp::UNIX_EPOCH,
            shared_dip: 0,
            burn_percent: 0,
            disk_percent: 40.0,
            messages: Vec::new(),
            mornings: Vec::new(),
        }
    }

    /// Adds one epoch of noise to the chain. Vtrust varies from 0.8 to 1. About once in five days, each validator's
    /// vtrust halves for two epochs, and the vtrust of all validators halves for ten. Equally often, a validator skips
    /// its weights for four epochs. A miner's emission varies by 50%, and is zero in one epoch out of 30.
    fn chain_noise(&mut self) {
        let rng = &mut self.rng;
        let mut next_dip = |dip: u32, epochs: u32| {
            if dip == 0 && rng.random_ratio(1, 100) { epochs + 1 } else { dip.saturating_sub(1) }
        };
        self.shared_dip = next_dip(self.shared_dip, 10);
        for workload in &mut self.workloads {
            workload.dip = next_dip(workload.dip, 2);
            workload.gap = next_dip(workload.gap, 4);
        }
        self.chain.neurons[OWNER].incentive = Score::from_f64(f64::from(self.burn_percent) / 100.0);
        for (workload, neuron) in self.workloads.iter().zip(&mut self.chain.neurons) {
            let amount: u32 = if workload.key.kind == Kind::Validator {
                let own = rng.random_range(80..=100) / if workload.dip > 1 { 2 } else { 1 };
                neuron.vtrust = Score::from_f64(f64::from(own) / if self.shared_dip > 1 { 200.0 } else { 100.0 });
                neuron.dividends = neuron.vtrust;
                if workload.gap <= 1 || neuron.last_update < 100_000 {
                    neuron.last_update = self.chain.block;
                }
                own * 100
            } else {
                neuron.vtrust = Score(0);
                if rng.random_ratio(1, 30) { 0 } else { rng.random_range(50..=150) * (100 - self.burn_percent) }
            };
            neuron.emission = Alpha::from_rao(u64::from(amount) * 2_500_000);
        }
    }

    /// Simulates one step of requests. Miners receive from 0.1 to 40 requests per step. They fail up to a fifth of
    /// them, and all of them in about one step per day. Each miner also rejects blacklisted and unsigned requests.
    fn requests(&mut self) {
        for (workload, number) in self.workloads[10..].iter_mut().zip(0_u32..) {
            let has_fault = self.rng.random_ratio(1, STEPS_OF_EPOCH * EPOCHS_OF_DAY);
            let requests = if number < 3 {
                self.rng.random_ratio(1, 10).into()
            } else {
                self.rng.random_range(0..=number * number)
            };
            let mut add = |name: &str| *workload.sidecar.results.entry(name.into()).or_default() += 1;
            for _ in 0..requests {
                add(if has_fault || self.rng.random_ratio(number % 5, 20) { "500" } else { "answered" });
            }
            if requests > 0 {
                add(if self.rng.random() { "blacklist" } else { "gate_missing_headers" });
            }
            losses::count(workload.status.requests.get_or_insert_default(), &workload.sidecar, self.now);
        }
    }

    /// Simulates one epoch. `fault` can modify the chain's values.
    fn epoch(&mut self, fault: impl Fn(&mut Metagraph)) {
        self.chain.last_step += 360;
        self.chain.block = self.chain.last_step;
        self.chain_noise();
        fault(&mut self.chain);
        for (workload, neuron) in self.workloads.iter_mut().zip(&self.chain.neurons) {
            let age = std::time::Duration::from_secs(self.chain.weights_age(neuron) * problems::BLOCK_SECONDS);
            let last_weights_time = Some(whole_seconds(self.now - age));
            let status = NeuronStatus { last_weights_time, ..neuron_status(neuron, &self.chain) };
            workload.status.neuron = Some(weights::with_due(status, &self.chain, workload.status.watchdog.as_ref()));
            week::add_epoch(
                workload.status.week.get_or_insert_default(),
                workload.key.kind,
                (&self.chain, neuron),
                Some(self.disk_percent),
                self.now,
            );
        }
        for _ in 0..STEPS_OF_EPOCH {
            self.requests();
            self.tell();
            self.now += STEP;
        }
    }

    fn tell(&mut self) {
        let (now, mut topics) = (self.now, Vec::new());
        for workload in &mut self.workloads {
            workload.status.problems = problems::rank(&workload.status, workload.key.kind == Kind::Validator, now);
            topics.push(pending::topics(&workload.key, &workload.status, now));
        }
        if let Some(message) = self.pending.next(&topics, now, |_| None) {
            self.messages.push(message.text.clone());
            self.pending.confirm(message);
        }
        if daily::is_due(time(6, 0, 0, 0), self.pending.sent(), now) {
            let mut daily = Daily::default();
            for workload in &self.workloads {
                daily.add(&workload.key, &workload.status, now);
            }
            if let Some(message) = daily.message(now) {
                self.mornings.push(message.text.clone());
                self.pending.confirm(message);
            }
        }
    }

    fn days(mut self, days: u32) -> Self {
        for _ in 0..days * EPOCHS_OF_DAY {
            self.epoch(|_| {});
        }
        self
    }
}

/// The target is an average rate of false alarms, which a few seeds exceed. This test therefore uses a fixed seed,
/// unless `SEED` is set.
#[test]
fn healthy_month_has_a_message_each_morning_and_at_most_one_other() {
    let seed = std::env::var("SEED").map_or(0, |seed| seed.parse().unwrap());
    let mut fleet = Fleet::new(seed);
    for (burn_percent, days) in [(0, 8), (92, 4), (0, 5), (100, 3), (20, 5), (70, 5)] {
        fleet.burn_percent = burn_percent;
        fleet = fleet.days(days);
    }
    let alarms: Vec<_> = fleet.messages.iter().filter(|text| !text.contains("no longer")).collect();
    assert!(alarms.len() <= 1, "seed {seed}: {alarms:#?}");
    eprintln!("seed {seed}: {} false messages", alarms.len());
    assert_eq!(fleet.mornings.len(), 29);
    let last = &fleet.mornings[28];
    assert!(last.starts_with("Dividends of 10 validators in the last day: 4"), "{last}");
    assert!(last.contains("\nEarnings of 10 miners in the last day: 1"), "{last}");
    for part in ["burns 92%", "burns 100%", "burns 70%", "reports WeightsLate"] {
        assert!(fleet.mornings.iter().any(|morning| morning.contains(part)), "{part}: {:#?}", fleet.mornings);
    }
}

#[test]
fn late_weights_are_shown_early_and_notified_at_half_of_the_cutoff_or_in_a_trial() {
    for (phase, expected) in [(Phase::Working, 7), (Phase::OnTrial, 2)] {
        let mut fleet = Fleet::new(0).days(1);
        fleet.workloads[0].status.phase = Some(phase);
        let last_weights = fleet.chain.block + 360;
        let notified = (0..20).find(|age| {
            fleet.epoch(|chain| chain.neurons[0].last_update = last_weights);
            assert_eq!(!fleet.workloads[0].status.problems.is_empty(), *age >= 2);
            fleet.messages.iter().any(|text| text.contains("n0 needs attention (WeightsLate)"))
        });
        assert_eq!(notified, Some(expected), "{phase:?}");
    }
}

#[test]
fn real_faults_are_notified_during_a_burn() {
    let mut fleet = Fleet::new(0).days(5);
    fleet.burn_percent = 92;
    fleet.disk_percent = 91.0;
    fleet.workloads[1].status.conditions[0] = condition("Ready", "False", "PodFailing");
    fleet.epoch(|_| {});
    assert!(fleet.messages.concat().contains("n1 is failing (PodFailing)"), "{:#?}", fleet.messages);
    for _ in 0..EPOCHS_OF_DAY / 2 {
        *fleet.workloads[10].sidecar.results.entry("404".into()).or_default() += 500;
        fleet.epoch(|chain| {
            chain.neurons[0].total_stake = "100".parse().unwrap();
            chain.neurons[0].emission = "2".parse().unwrap();
            chain.neurons[18].emission = Alpha::ZERO;
            chain.neurons[19].emission = "0.1".parse().unwrap();
        });
    }
    let text = fleet.messages.join("\n");
    let parts =
        ["(DiskFilling)", "(RequestsLost)", "n18 needs attention (NoIncentive)", "from 1000 to 100 alpha", "to rank"];
    assert!(parts.iter().all(|part| text.contains(part)) && !text.contains("burns"), "{text}");
}

#[test]
fn lasting_falls_are_told_in_their_third_epoch_and_the_next_morning() {
    let mut fleet = Fleet::new(0).days(2);
    let mut counts = Vec::new();
    for _ in 0..EPOCHS_OF_DAY + 10 {
        fleet.epoch(|chain| {
            chain.neurons[0].vtrust = Score::from_f64(0.2);
            chain.neurons[19].emission = "1.35".parse().unwrap();
        });
        counts.push(fleet.messages.iter().filter(|text| !text.contains(problems::NO_INCENTIVE)).count());
    }
    assert_eq!((&counts[..3], counts.last()), (&[0, 0, 1][..], Some(&1)), "{:#?}", fleet.messages);
    let text = fleet.messages.iter().find(|text| text.contains(problems::VTRUST_LOW)).unwrap();
    assert!(
        text.contains("n0 needs attention (VtrustLow): since 1970-01-03 00:00 UTC")
            && text.contains("its vtrust is 0.2000"),
        "{text}"
    );
    assert!(text.contains("n19 needs attention (EarningsFell)") && text.contains("to 27 alpha a day"), "{text}");
    let morning = fleet.mornings.last().unwrap();
    assert!(morning.contains("n0 reports VtrustLow") && morning.contains("n19 earned 27 instead of"), "{morning}");
}

/// How a subnet differs from the typical one.
#[derive(Debug, Clone, Copy)]
enum Unusual {
    CutoffOfOneEpoch,
    /// A separate process sets weights in mechanism 1, in every fifth epoch.
    SeparatePrograms,
    /// All validators have abandoned mechanism 1.
    UnpaidMechanism,
}

impl Fleet {
    /// Simulates an epoch in which each validator sets weights once, a few blocks from the start of the epoch. With
    /// `has_stopped`, `n0` does not set weights.
    fn unusual_epoch(&mut self, subnet: Unusual, has_stopped: bool) {
        let (previous, delay) = (self.chain.neurons[0].last_update, self.rng.random_range(0..20));
        self.epoch(|chain| {
            let (block, cutoff) = (chain.block, chain.limits.activity_cutoff);
            for (number, neuron) in chain.neurons[..10].iter_mut().enumerate() {
                neuron.last_update = if number == 0 && has_stopped { previous } else { block - delay };
                neuron.active = neuron.last_update + cutoff >= block;
            }
            let (last_update, share) = match subnet {
                Unusual::CutoffOfOneEpoch => return,
                Unusual::SeparatePrograms => (block - block % 1800, Score(1)),
                Unusual::UnpaidMechanism => (90_000, Score(0)),
            };
            chain.other_mechanisms =
                vec![MechanismColumns { last_update: vec![last_update; 10], share, incentive: Vec::new() }];
        });
    }

    /// Returns the notifications about weights, and the names of validators that report a weights problem.
    fn weights_alarms(&self) -> Vec<String> {
        let has_problem = |workload: &&SimulatedValidator| {
            let neuron =
                self.chain.neurons.iter().find(|neuron| workload.key.name == format!("n{}", neuron.uid)).unwrap();
            let of_health_check = problems::chain::at_block(&self.chain, neuron);
            workload.status.problems.iter().chain(&of_health_check).any(problems::Problem::is_symptom)
        };
        let reporting = self.workloads[..10].iter().filter(has_problem).map(|workload| workload.key.name.clone());
        self.messages.iter().filter(|text| text.contains("(Weights")).cloned().chain(reporting).collect()
    }
}

#[test]
fn healthy_validators_on_unusual_subnets_cause_no_alarm_and_a_stopped_one_does() {
    for (subnet, epochs) in
        [(Unusual::CutoffOfOneEpoch, 2), (Unusual::SeparatePrograms, 7), (Unusual::UnpaidMechanism, 7)]
    {
        let mut fleet = Fleet::new(0);
        if let Unusual::CutoffOfOneEpoch = subnet {
            fleet.chain.limits.activity_cutoff = 360;
        }
        for workload in &mut fleet.workloads {
            workload.status.watchdog.as_mut().unwrap().mechanisms = Some(vec![0]);
        }
        // A trial makes late weights urgent.
        fleet.workloads[1].status.phase = Some(Phase::OnTrial);
        for _ in 0..2 * EPOCHS_OF_DAY {
            fleet.unusual_epoch(subnet, false);
            assert_eq!(fleet.weights_alarms(), [""; 0], "{subnet:?}");
        }
        for _ in 0..epochs {
            fleet.unusual_epoch(subnet, true);
        }
        let alarms = fleet.weights_alarms();
        assert!(
            alarms.iter().any(|text| text.contains("n0 ") && text.contains("(WeightsLate)")),
            "{subnet:?}: {alarms:?}"
        );
    }
}
