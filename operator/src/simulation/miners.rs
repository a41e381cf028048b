//! Simulates rolling out good and bad changes to the miners of one Network. Keywords in an image tag determine how the
//! miner and its subnet behave.

use std::collections::BTreeSet;

use sidecar_util::http::{RequestsStatus, ServingState, ServingStatus};

use super::*;

/// Enough miners for a canary, a second one for the retry, and one that waits. Each extra miner slows the simulation.
const MINERS: u8 = 3;
/// The pause before a failed change is retried: five epochs of the fake chain, whose blocks take 2 seconds here.
const PAUSE_MINUTES: u64 = 60;

/// Returns the serving status that the sidecar reports for a miner that started at `started`, or `None` for the images
/// of other simulations.
pub(super) fn verdict(image: &str, started: Timestamp, is_broken: bool) -> Option<ServingStatus> {
    let tag = image.strip_prefix("example/miner:")?;
    let open_s = started.as_second().unsigned_abs() + if tag.contains("slow") { 420 } else { 60 };
    let now_s = clock::now().as_second().unsigned_abs();
    let mut requests = RequestsStatus::default();
    let state = if now_s < open_s || tag.contains("worker") {
        ServingState::Starting
    } else if is_broken || tag.contains("500") || (tag.contains("warm") && now_s < open_s + 240) {
        (requests.failed, requests.last_failure_s) = (3, Some(now_s));
        ServingState::Failing
    } else if tag.contains("rare") {
        ServingState::Listening
    } else {
        if tag.contains("picky") {
            (requests.refused, requests.last_refusal_s) = (1, Some(now_s));
        }
        if tag.contains("unasked") {
            ServingState::Listening
        } else {
            (requests.answered, requests.last_answer_s) = (1, Some(now_s));
            ServingState::Answering
        }
    };
    Some(ServingStatus { state, detail: format!("{state:?}"), since_s: open_s, port: 8091, requests: Some(requests) })
}

struct Fleet {
    world: Arc<World>,
    size: u8,
    /// The highest number of miners that were down at once, and for each image, the pods that have run it.
    seen: Mutex<(usize, BTreeMap<String, BTreeSet<String>>)>,
}

impl Fleet {
    async fn start(world: Arc<World>, tag: &str, change: impl Fn(&mut Value)) -> Self {
        Self::start_with_size(world, MINERS, tag, change).await
    }

    /// Starts `size` miners with this image tag, and waits until all of them work.
    async fn start_with_size(world: Arc<World>, size: u8, tag: &str, change: impl Fn(&mut Value)) -> Self {
        world.apply_manifests();
        for (name, _, kind) in FLEET {
            world.server.remove(&path_of(name, kind));
        }
        world.chain.set_neurons(Some((1..=size).map(|id| neuron((id - 1).into(), hotkey(id), Tao::ZERO)).collect()));
        for id in 1..=size {
            let (name, mut spec) = (format!("n{id}"), spec_of(&format!("n{id}"), &format!("example/miner:{tag}")));
            spec["template"]["spec"]["containers"][0]["args"] = json!(["--hotkey", name]);
            change(&mut spec);
            world.set_secret(&name, id);
            world.apply(&path_of(&name, "Miner"), "Miner", &spec);
        }
        let chain = world.chain.clone();
        tokio::spawn(async move {
            for block in 2..u64::MAX {
                sleep(Duration::from_secs(2)).await;
                chain.set_block(block);
            }
        });
        tokio::spawn(Arc::clone(&world).keep_operator("a"));
        let fleet = Self { world, size, seen: Mutex::default() };
        fleet.until_all_work(10, tag).await;
        fleet.pass(2).await;
        fleet.seen.lock().0 = 0;
        fleet
    }

    fn set(&self, tag: &str) {
        for id in 1..=self.size {
            let set = |spec: &mut Value| {
                spec["template"]["spec"]["containers"][0]["image"] = json!(format!("example/miner:{tag}"));
            };
            self.world.edit(&path_of(&format!("n{id}"), "Miner"), set);
        }
    }

    fn statuses(&self) -> Vec<Value> {
        self.world.server.all("/miners/").into_iter().map(|mut miner| miner["status"].take()).collect()
    }

    /// Returns the number of miners that have a condition with this reason.
    fn with_reason(&self, reason: &str) -> usize {
        let has =
            |status: &&Value| status["conditions"].as_array().into_iter().flatten().any(|one| one["reason"] == reason);
        self.statuses().iter().filter(has).count()
    }

    fn most_down(&self) -> usize {
        self.seen.lock().0
    }

    fn reached(&self, tag: &str) -> BTreeSet<String> {
        self.seen.lock().1.get(&format!("example/miner:{tag}")).cloned().unwrap_or_default()
    }

    async fn until(&self, minutes: u64, what: &str, is_reached: impl Fn() -> bool) {
        let end = Instant::now() + Duration::from_mins(minutes);
        while !is_reached() {
            assert!(Instant::now() <= end, "waited {minutes} minutes for {what}: {:#}", json!(self.statuses()));
            sleep(Duration::from_secs(3)).await;
            let (axons, mut seen) = (self.world.cluster.lock().axons(), self.seen.lock());
            let serving =
                axons.values().filter(|(_, state)| matches!(state, ServingState::Listening | ServingState::Answering));
            seen.0 = seen.0.max(usize::from(self.size) - serving.count());
            for (pod, (image, _)) in axons {
                seen.1.entry(image).or_default().insert(pod);
            }
        }
    }

    async fn pass(&self, minutes: u64) {
        let end = Instant::now() + Duration::from_mins(minutes);
        self.until(minutes + 1, "time to pass", || Instant::now() >= end).await;
    }

    fn working(&self, tag: &str) -> usize {
        let works = |status: &&Value| {
            let mut history = status["history"].as_array().into_iter().flatten();
            let running = history.find(|entry| entry["revision"] == status["revision"]);
            status["phase"] == "Working"
                && running.is_some_and(|entry| entry["images"][0] == format!("example/miner:{tag}"))
        };
        self.statuses().iter().filter(works).count()
    }

    async fn until_all_work(&self, minutes: u64, tag: &str) {
        self.until(minutes, tag, || self.working(tag) == usize::from(self.size)).await;
    }
}

fn play(scenario: impl AsyncFnOnce(Arc<World>)) {
    on_paused_clock(number("SEED").or_else(|| number("TEST_SEED")).unwrap_or(0), async |world| {
        world.own_blocks.store(true, Ordering::Relaxed);
        scenario(world).await;
    });
}

/// Sets a trial of 18 minutes, which is close to its length on mainnet.
fn patient(spec: &mut Value) {
    spec["watchdog"] = json!({ "trialEpochs": 1 });
}

#[test]
fn good_change_takes_miners_at_once_down_although_the_operator_restarts() {
    play(async |world| {
        let fleet = Fleet::start_with_size(world, 6, "1", patient).await;
        fleet.set("2");
        for _ in 0..3 {
            fleet.pass(2).await;
            fleet.world.kill_operators();
        }
        fleet.until_all_work(20, "2").await;
        assert_eq!(fleet.most_down(), 1);

        fleet.world.edit(NETWORK, |spec| spec["rollout"] = json!({ "minersAtOnce": 3 }));
        fleet.set("slow");
        fleet.pass(7).await;
        assert_eq!(fleet.reached("slow").len(), 1);
        fleet.until_all_work(30, "slow").await;
        assert_eq!(fleet.most_down(), 3);
    });
}

#[test]
fn bad_change_reaches_one_miner_and_its_retry_another() {
    play(async |world| {
        let fleet = Fleet::start(world, "1", patient).await;
        fleet.set("500");
        fleet.until(25, "the rollback", || fleet.with_reason("HeldBack") == 2 && fleet.working("1") == 3).await;
        fleet.world.kill_operators();
        fleet.pass(PAUSE_MINUTES - 10).await;
        assert_eq!(fleet.reached("500").len(), 1);
        fleet.pass(20).await;
        assert_eq!((fleet.reached("500").len(), fleet.most_down()), (2, 1));
        fleet.set("3");
        fleet.until_all_work(30, "3").await;
    });
}

#[test]
fn miner_that_does_not_serve_changes_at_once_and_holds_nobody_back() {
    play(async |world| {
        let fleet = Fleet::start(world, "1", patient).await;
        fleet.world.cluster.lock().broken_gpus.insert("miner-n1".into());
        fleet.until(1, "the problem", || fleet.statuses()[0]["problems"][0]["reason"] == "RequestsFailing").await;
        fleet.pass(6).await;
        fleet.set("2");
        fleet.until(1, "the broken miner", || fleet.reached("2").contains("miner-n1")).await;
        fleet.until(20, "the others", || fleet.working("2") == 2).await;
        assert_eq!(fleet.most_down(), 2);
    });
}

#[test]
fn gpu_that_breaks_in_the_trial_delays_a_release_by_one_pause() {
    play(async |world| {
        let fleet = Fleet::start(world, "1", patient).await;
        fleet.set("2");
        fleet.until(1, "the first miner", || !fleet.reached("2").is_empty()).await;
        fleet.world.cluster.lock().broken_gpus = fleet.reached("2");
        fleet.until(20, "the failure", || fleet.with_reason("HeldBack") == 2).await;
        fleet.world.cluster.lock().broken_gpus.clear();
        fleet.until_all_work(PAUSE_MINUTES + 25, "2").await;
    });
}

#[test]
fn rare_requests_a_warm_up_and_a_blacklist_are_no_faults() {
    for (old, new) in [("1", "rare"), ("1", "warm"), ("picky", "picky-unasked")] {
        play(async |world| {
            let fleet = Fleet::start(world, old, patient).await;
            fleet.set(new);
            fleet.until(13, "the second miner", || fleet.reached(new).len() == 2).await;
            fleet.until_all_work(60, new).await;
            assert!(fleet.statuses().iter().all(|status| !status["history"].to_string().contains("cause")), "{new}");
            assert_eq!(fleet.most_down(), 1, "{new}");
        });
    }
}

#[test]
fn release_that_refuses_the_validators_of_its_predecessor_is_rolled_back() {
    play(async |world| {
        let fleet = Fleet::start(world, "1", patient).await;
        fleet.set("picky-unasked");
        fleet.until(25, "the rollback", || fleet.with_reason("HeldBack") == 2).await;
    });
}

#[test]
fn miners_that_never_listen_are_ready_and_get_their_changes() {
    for exposure in ["ClusterIP", "None"] {
        play(async |world| {
            let fleet = Fleet::start(world, "worker", |spec| spec["axon"] = json!({ "exposure": exposure })).await;
            fleet.set("worker-2");
            fleet.until_all_work(10, "worker-2").await;
            assert!(fleet.statuses().iter().all(|status| status["conditions"][0]["status"] == "True"), "{exposure}");
        });
    }
}

#[test]
fn only_the_watchdog_and_a_new_registration_restart_a_miner() {
    play(async |world| {
        let fleet = Fleet::start(world, "1", |spec| spec["wallet"] = json!({})).await;
        let pods = || {
            ["n1", "n2", "n3"].map(|name| {
                fleet.world.server.get(&format!("{CORE}/pods/miner-{name}")).unwrap_or_default()["metadata"]["uid"]
                    .take()
            })
        };
        let before = pods();
        fleet.world.edit(&path_of("n1", "Miner"), |spec| spec["watchdog"] = json!({ "restartAfterSeconds": 120 }));
        for pod in ["miner-n1", "miner-n2"] {
            fleet.world.cluster.lock().hang(pod);
        }
        let mut neurons: Vec<_> = (1..=MINERS).map(|id| neuron((id - 1).into(), hotkey(id), Tao::ZERO)).collect();
        neurons[2].registered_at = fleet.statuses()[0]["watchdog"]["startedBlock"].as_u64().unwrap() + 50;
        fleet.world.chain.set_neurons(Some(neurons));
        fleet.pass(6).await;
        let after = pods();
        assert_eq!([0, 1, 2].map(|index| before[index] == after[index]), [false, true, false]);
        fleet.pass(10).await;
        assert_eq!(pods(), after);
    });
}
