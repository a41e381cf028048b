//! Simulates failing releases and shared changes, with one hotkey whose validators set weights on two subnets in every
//! epoch.

use std::collections::BTreeSet;

use crds::v1alpha1::Outcome;
use crds::v1alpha1::hold::HoldReason;

use super::*;
use crate::model::feed::{FeedProblem, Release};

/// The image of a validator that sets weights. Other images never do.
pub(super) const WORKING: &str = "example/weights";
/// The name and Network of the validator on each subnet.
const VALIDATORS: [(&str, &str); 2] = [("v1", "default"), ("w1", "second")];
/// The tempo of the fake chain.
const TEMPO: u64 = 360;

struct Fleet {
    world: Arc<World>,
    /// For each subnet, the epochs in which weights were set.
    epochs: Mutex<[BTreeSet<u64>; 2]>,
    block: AtomicU64,
}

impl Fleet {
    /// Starts both validators, and waits until the operator has learnt how often they set weights.
    async fn start(world: Arc<World>, change: impl Fn(&mut Value)) -> Arc<Self> {
        world.apply_manifests();
        for (name, _, kind) in FLEET {
            world.server.remove(&path_of(name, kind));
        }
        world.edit(SECOND_NETWORK, |spec| spec["chain"]["endpoints"] = json!([SECOND_CHAIN]));
        for (name, network) in VALIDATORS {
            let mut spec = spec_of(name, &format!("{WORKING}:1"));
            spec["networkRef"]["name"] = json!(network);
            change(&mut spec);
            world.set_secret(name, 1);
            world.apply(&path_of(name, "Validator"), "Validator", &spec);
        }
        let fleet = Arc::new(Self { world, epochs: Mutex::default(), block: AtomicU64::new(1) });
        tokio::spawn(Arc::clone(&fleet).keep_programs());
        tokio::spawn(Arc::clone(&fleet.world).keep_operator("a"));
        let knows = |name: &str| fleet.status(name)["watchdog"]["intervalBlocks"].is_u64();
        fleet.until(4, "the habits of the programs", || knows("v1") && knows("w1")).await;
        fleet
    }

    /// Produces blocks, fast enough that a test needs only a few simulated hours. A working validator sets weights in
    /// the middle of each epoch.
    async fn keep_programs(self: Arc<Self>) {
        let mut last_updates = [0, 0];
        loop {
            sleep(Duration::from_secs(2)).await;
            let block = self.block.fetch_add(1, Ordering::Relaxed) + 1;
            for (index, chain) in [&self.world.chain, &self.world.second_chain].into_iter().enumerate() {
                let program = self.world.cluster.lock().program(&format!("validator-{}", VALIDATORS[index].0));
                let works = program.is_some_and(|image| image.contains(WORKING) && !image.contains("idle"));
                if works && block % TEMPO >= TEMPO / 2 && self.epochs.lock()[index].insert(block / TEMPO) {
                    last_updates[index] = block;
                    self.world.cluster.lock().applied_blocks.insert([NetUid(1), NetUid(2)][index], block);
                }
                let mut own = neuron(0, hotkey(1), Tao::from_rao(1000 * RAO_PER_TAO));
                own.last_update = last_updates[index];
                chain.set_neurons(Some(vec![own]));
                chain.set_block(block);
            }
        }
    }

    fn epoch(&self) -> u64 {
        self.block.load(Ordering::Relaxed) / TEMPO
    }

    /// Returns, for each subnet, the number of completed epochs without weights.
    fn missed(&self) -> [usize; 2] {
        self.epochs.lock().each_ref().map(|with| (0..self.epoch()).filter(|epoch| !with.contains(epoch)).count())
    }

    async fn until(&self, epochs: u64, what: &str, is_reached: impl Fn() -> bool) {
        let end = self.epoch() + epochs;
        while !is_reached() {
            let state = || format!("{:#}\n{}", self.status("v1"), self.world.trace.lock().join("\n"));
            assert!(self.epoch() <= end, "waited {epochs} epochs for {what}: {}", state());
            assert_eq!(self.world.cluster.lock().problem.take().filter(|problem| problem.contains("hotkey")), None);
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn pass(&self, epochs: u64) {
        let end = self.epoch() + epochs;
        self.until(epochs, "time to pass", || self.epoch() >= end).await;
    }

    fn status(&self, name: &str) -> Value {
        self.world.server.get(&path_of(name, "Validator")).unwrap_or_default()["status"].take()
    }

    fn pod(&self, name: &str) -> Value {
        self.world.server.get(&format!("{CORE}/pods/validator-{name}")).unwrap_or_default()
    }

    fn pod_uids(&self) -> [Value; 2] {
        VALIDATORS.map(|(name, _)| self.pod(name)["metadata"]["uid"].take())
    }

    fn sidecars(&self) -> [Value; 2] {
        VALIDATORS.map(|(name, _)| self.pod(name)["spec"]["initContainers"][0]["image"].take())
    }

    fn set_image(&self, image: &str) {
        let set = |spec: &mut Value| spec["template"]["spec"]["containers"][0]["image"] = json!(image);
        self.world.edit(&path_of("v1", "Validator"), set);
    }

    fn upgrade_operator(&self, sidecar: &'static str) {
        *self.world.sidecar_image.lock() = sidecar;
        self.world.kill_operators();
    }
}

fn reason_of(status: &Value, type_: &str) -> String {
    let found = status["conditions"].as_array().into_iter().flatten().find(|condition| condition["type"] == type_);
    found.and_then(|found| found["reason"].as_str()).unwrap_or_default().to_owned()
}

pub(super) fn play(scenario: impl AsyncFnOnce(Arc<World>)) {
    on_paused_clock(number("SEED").or_else(|| number("TEST_SEED")).unwrap_or(0), async |world| {
        world.own_blocks.store(true, Ordering::Relaxed);
        scenario(world).await;
    });
}

#[test]
fn an_edit_without_weights_is_rolled_back_although_the_operator_restarts() {
    play(async |world| {
        let fleet = Fleet::start(world, |_| {}).await;
        fleet.set_image("example/idle:2");
        fleet.pass(1).await;
        fleet.world.kill_operators();
        fleet.until(2, "the rollback", || reason_of(&fleet.status("v1"), "UpToDate") == "RolledBack").await;
        fleet.pass(2).await;
        assert_eq!(fleet.missed(), [1, 0]);
    });
}

#[test]
fn release_that_was_rolled_back_is_not_installed_again_after_delete_and_apply() {
    play(async |world| {
        let release = |tag: &str, digit: &str| {
            let digest = format!("sha256:{}", digit.repeat(64));
            world.registry.lock().0 = Some(Ok(Release { tag: tag.into(), digest, skipped: None }));
        };
        release("good", "1");
        let updates = |spec: &mut Value| {
            spec["updates"] = json!({ "intervalSeconds": 60 });
            spec["watchdog"] = json!({ "retries": false });
        };
        let fleet = Fleet::start(Arc::clone(&world), updates).await;
        fleet.pass(3).await;
        release("broken", "2");
        let has_failed = || reason_of(&fleet.status("v1"), "ImageCurrent") == "UpdateFailed";
        fleet.until(4, "the rollback", has_failed).await;
        fleet.pass(2).await;
        let before = fleet.status("v1");

        Arc::clone(&world).apply_again(path_of("v1", "Validator"), "Validator").await;
        fleet.pass(2).await;
        assert!(has_failed() && fleet.pod("v1").to_string().contains("weights:good@"));
        for field in ["revision", "history"] {
            assert_eq!(fleet.status("v1")[field], before[field]);
        }
    });
}

#[test]
fn hold_that_outlasts_every_deadline_fails_no_trial() {
    play(async |world| {
        let fleet = Fleet::start(Arc::clone(&world), |_| {}).await;
        fleet.set_image(&format!("{WORKING}:2"));
        fleet.until(1, "the trial", || fleet.status("v1")["history"][1].is_object()).await;
        world.take_hold("v1", "Validator", HoldReason::RestoringStore);
        fleet.pass(6).await;
        assert_eq!(fleet.status("v1")["history"][1]["result"], json!(Outcome::Trial));
        world.release_holds("v1", "Validator");
        fleet.until(3, "the proof", || fleet.status("v1")["history"][1]["result"] == json!(Outcome::Proven)).await;
        assert!(fleet.status("v1")["history"][1]["cause"].is_null());
    });
}

#[test]
fn each_bad_release_costs_at_most_one_epoch_and_the_spec_stays() {
    play(async |world| {
        let release = |tag: &str, digit: &str| {
            let digest = format!("sha256:{}", digit.repeat(64));
            world.registry.lock().0 = Some(Ok(Release { tag: tag.into(), digest, skipped: None }));
        };
        world.registry.lock().0 = Some(Err(FeedProblem { reason: "RegistryUnreachable", message: "down".into() }));
        let fleet = Fleet::start(Arc::clone(&world), |spec| spec["updates"] = json!({ "intervalSeconds": 60 })).await;
        let all_have =
            |reason: &str| VALIDATORS.iter().all(|(name, _)| reason_of(&fleet.status(name), "ImageCurrent") == reason);
        assert!(all_have("RegistryUnreachable") && world.registry.lock().1 <= 5, "the checks are shared, and back off");
        let spec = || world.server.get(&path_of("v1", "Validator")).unwrap()["spec"].take();
        let before = spec();

        release("good", "1");
        fleet.until(6, "the good release", || all_have("AsExpected")).await;
        assert_eq!(fleet.missed(), [0, 0]);
        *world.faults.lock() = Faults { refused: 0.02, lost: 0.02, killed: 0.02, refused_once: None };
        // Several kills in a row count as an operator outage, which restarts a trial of up to two epochs.
        let outages = Mutex::new(BTreeSet::new());
        for (tag, digit, missed) in [("broken", "2", 0), ("idle", "3", 1)] {
            release(tag, digit);
            let has_failed = |name: &str| {
                let status = fleet.status(name);
                outages.lock().extend(status["watchdog"]["resumedTime"].as_str().map(String::from));
                // A crashing release is retried early, before its first long pause. That retry must not cost an epoch
                // either.
                let soon = fleet.block.load(Ordering::Relaxed) + 2 * TEMPO;
                let is_paused = tag != "broken" || status["history"][2]["retryBlock"].as_u64() > Some(soon);
                is_paused && status["updates"]["failed"].to_string().contains(tag)
            };
            fleet.until(8, "the rollback", || ["v1", "w1"].map(has_failed) == [true; 2]).await;
            let missed = missed + 2 * outages.lock().len();
            fleet.pass(2).await;
            assert!(all_have("UpdateFailed"), "{tag}: {:#} {:#}", fleet.status("v1"), fleet.status("w1"));
            assert!(fleet.pod("v1").to_string().contains("weights:good@"));
            assert!(fleet.missed().iter().all(|found| *found <= missed), "{tag}: {:?}", fleet.missed());
        }
        assert_eq!(spec(), before);
    });
}

#[test]
fn nothing_is_replaced_while_the_endpoint_is_down_and_a_stalled_program_restarts() {
    play(async |world| {
        let fleet = Fleet::start(world, |spec| spec["watchdog"] = json!({ "restartAfterEpochs": 1 })).await;
        let before = fleet.pod_uids();
        fleet.world.chain.set_faults(sidecar_metagraph::fake::Faults { hang: true, ..<_>::default() });
        fleet.world.cluster.lock().hang("validator-v1");
        fleet.pass(4).await;
        fleet.world.chain.set_faults(<_>::default());
        fleet.pass(1).await;
        assert_eq!(fleet.pod_uids(), before, "the count starts when the endpoint is back");
        fleet.until(2, "the restart", || fleet.pod_uids()[0] != before[0]).await;
        fleet.until(2, "weights", || fleet.epochs.lock()[0].contains(&fleet.epoch())).await;
        assert_eq!(fleet.pod_uids()[1], before[1]);
    });
}

#[test]
fn a_new_sidecar_reaches_the_second_subnet_only_after_weights_on_the_first() {
    play(async |world| {
        let fleet = Fleet::start(world, |_| {}).await;
        let (before, reached) = (fleet.pod_uids(), Mutex::new(BTreeSet::new()));
        fleet.upgrade_operator("example/broken-sidecar");
        let is_held_back = || {
            reached.lock().extend((0..2).filter(|index| fleet.sidecars()[*index] == "example/broken-sidecar"));
            VALIDATORS.iter().any(|(name, _)| reason_of(&fleet.status(name), "UpToDate") == "HeldBack")
        };
        fleet.until(2, "the rollback", is_held_back).await;
        fleet.pass(1).await;
        assert_eq!((reached.lock().len(), fleet.sidecars()), (1, ["example/sidecar:1"; 2].map(Value::from)));

        fleet.upgrade_operator("example/sidecar:2");
        let upgraded = || (0..2).filter(|index| fleet.sidecars()[*index] == "example/sidecar:2").collect::<Vec<_>>();
        fleet.until(1, "the canary", || !upgraded().is_empty()).await;
        let canary = upgraded()[0];
        let weights = fleet.epochs.lock()[canary].len();
        fleet.until(2, "the other node", || upgraded().len() == 2).await;
        assert!(fleet.epochs.lock()[canary].len() > weights, "the canary has set no weights");
        assert_eq!((fleet.pod_uids(), fleet.missed()), (before, [0, 0]));
    });
}

#[test]
fn a_failed_sidecar_is_tried_again_on_the_same_workload_only() {
    play(async |world| {
        let fleet = Fleet::start(world, |_| {}).await;
        fleet.upgrade_operator("example/broken-sidecar");
        let trying = || (0..2).filter(|index| fleet.sidecars()[*index] == "example/broken-sidecar").collect::<Vec<_>>();
        let mut tries = Vec::new();
        for _ in 0..2 {
            fleet.until(8, "a trial", || !trying().is_empty()).await;
            tries.push((trying(), fleet.epoch()));
            fleet.until(2, "the rollback", || trying() != tries[0].0).await;
            assert!(trying().is_empty());
        }
        assert!(tries[0].0 == tries[1].0 && tries[1].1 >= tries[0].1 + 5, "{tries:?}");
    });
}

#[test]
fn an_image_that_cannot_be_pulled_stops_no_program() {
    play(async |world| {
        let fleet = Fleet::start(world, |_| {}).await;
        let before = fleet.pod_uids();
        fleet.set_image("example/missing:2");
        fleet.pass(2).await;
        assert_eq!(fleet.pod_uids(), before);
        assert!(fleet.status("v1")["problems"].to_string().contains("DownloadFailed"));
        fleet.set_image(&format!("{WORKING}:2"));
        fleet.until(2, "the corrected edit", || fleet.status("v1")["history"][1]["result"] == "Proven").await;
        assert_eq!((fleet.missed(), fleet.world.server.all("/pods/download-").len()), ([0, 0], 0));
    });
}

#[test]
fn an_outage_of_the_api_server_rolls_nothing_back() {
    play(async |world| {
        let fleet = Fleet::start(world, |_| {}).await;
        fleet.set_image("example/idle:2");
        fleet.until(1, "the trial", || fleet.status("v1")["watchdog"]["deadlineBlock"].is_u64()).await;
        fleet.world.faults.lock().refused = 1.0;
        fleet.pass(3).await;
        fleet.world.faults.lock().refused = 0.0;
        fleet.pass(1).await;
        assert_eq!(fleet.status("v1")["phase"], "OnTrial");
        fleet.until(2, "the rollback", || reason_of(&fleet.status("v1"), "UpToDate") == "RolledBack").await;
    });
}

#[test]
fn a_mistyped_endpoint_reaches_no_workload() {
    play(async |world| {
        let fleet = Fleet::start(world, |_| {}).await;
        let server = &fleet.world.server;
        let has =
            |url: &str| server.get(&format!("{CORE}/configmaps/mycelium-default")).unwrap().to_string().contains(url);
        let reason = |type_: &str| reason_of(&server.get(NETWORK).unwrap()["status"], type_);
        fleet.world.edit(NETWORK, |spec| spec["chain"]["endpoints"] = json!(["ws://typo:9944"]));
        for _ in 0..2 {
            let end = fleet.epoch() + 1;
            fleet.until(1, "the next epoch", || has("typo") || fleet.epoch() == end).await;
            assert!(!has("typo") && has(CHAIN));
            assert_eq!([reason("EndpointsAccepted"), reason("ChainSynced")], ["EndpointFailed", "AsExpected"]);
            fleet.world.kill_operators();
        }
        fleet.world.edit(NETWORK, |spec| spec["chain"]["endpoints"] = json!([MIRROR]));
        fleet.until(1, "the new endpoint", || has(MIRROR) && !has(CHAIN)).await;
        assert_eq!(reason("EndpointsAccepted"), "AsExpected");
    });
}

#[test]
fn a_deleted_network_serves_its_workloads_until_they_are_gone() {
    play(async |world| {
        let fleet = Fleet::start(world, |_| {}).await;
        let server = &fleet.world.server;
        server.delete(SECOND_NETWORK);
        server.delete(&format!("{CORE}/pods/validator-w1"));
        fleet.pass(2).await;
        assert_eq!(fleet.missed(), [0, 0]);
        assert_eq!(reason_of(&server.get(SECOND_NETWORK).unwrap()["status"], "InUse"), "Deleting");
        server.delete(&path_of("w1", "Validator"));
        fleet.until(1, "the end of the Network", || server.get(SECOND_NETWORK).is_none()).await;
        assert_eq!(server.get(&format!("{CORE}/configmaps/mycelium-second")), None);
    });
}

#[test]
fn weights_continue_in_each_epoch_when_a_kube_node_dies() {
    play(async |world| {
        world.cluster.lock().kube_nodes.has_local_volumes = true;
        let fleet = Fleet::start(world, |_| {}).await;
        fleet.world.strike(&fleet.world.works_on("v1").unwrap(), Some(kube_nodes::Failure::Frozen));
        fleet.pass(2).await;
        assert_eq!(fleet.missed(), [0, 0]);
        assert_eq!(reason_of(&fleet.status("v1"), "UpToDate"), "AsExpected", "a failover is no failed release");
    });
}
