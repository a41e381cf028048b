//! Sends many releases to one validator, and checks that nothing that the operator stores or remembers keeps growing.
//!
//! The releases repeat a cycle of good and bad ones, so every cycle ends in the same state. The sizes at that point
//! must stay within a margin of those after the first tenth of the run. The operator never restarts, so that its tasks
//! and metrics accumulate too. `make simulate-releases RELEASES=n` sets the length.
//!
//! The fake chain reports no new epochs, so `status.week` has a single row. Its own tests cover its limit.

use super::releases::{WORKING, play};
use super::*;
use crate::model::feed::Release;

/// What happens to a release.
#[derive(Clone, Copy, Debug)]
enum Fate {
    Works,
    /// Is rolled back. A git commit first gets a second attempt in an empty environment.
    Crashes,
    /// Runs without setting weights, and is rolled back.
    Idles,
    /// Is replaced by the next release during its trial.
    Overtaken,
    /// Cannot be downloaded.
    Missing,
    /// Works, until the user runs `kubectl mycelium undo`.
    Undone,
}

const CYCLE: [Fate; 10] = [
    Fate::Crashes,
    Fate::Undone,
    Fate::Idles,
    Fate::Works,
    Fate::Undone,
    Fate::Missing,
    Fate::Overtaken,
    Fate::Works,
    Fate::Undone,
    Fate::Works,
];
/// Minimum number of cycles before the baseline is measured. The history needs seven to fill up with undone releases.
const WARM_UP_CYCLES: u64 = 7;
/// Length of a run without `RELEASES`, which leaves three cycles after the baseline.
const RELEASES: u64 = 100;
/// How much a size may exceed its baseline. Revision numbers, blocks and resource versions gain digits.
const MARGIN_PERCENT: usize = 5;
/// The margin for Events, whose number depends on the timing of each trial.
const EVENTS_MARGIN_PERCENT: usize = 50;
const EVENTS: &str = "Events in one cycle";
/// The chain skips blocks, because each block that it announces costs a reconcile. An epoch takes two minutes.
const BLOCKS_PER_STEP: u64 = 60;
const STEP: Duration = Duration::from_secs(20);
/// Time allowed for each stage of a release.
const PATIENCE: Duration = Duration::from_mins(30);
const POD: &str = "/api/v1/namespaces/default/pods/validator-v1";

/// Everything that could grow, by name.
type Sizes = BTreeMap<String, usize>;

struct Validator {
    world: Arc<World>,
    /// The number of releases so far.
    releases: u64,
    /// The digest of the last release that has worked, and was not undone.
    working: String,
}

impl Validator {
    /// Starts the validator and the operator, and waits until a first release sets weights.
    async fn start(world: Arc<World>, source: Value) -> Self {
        world.has_logs.store(true, Ordering::Relaxed);
        world.apply_manifests();
        world.server.remove(SECOND_NETWORK);
        for (name, _, kind) in FLEET {
            world.server.remove(&path_of(name, kind));
        }
        let mut spec = spec_of("v1", &format!("{WORKING}:latest"));
        spec["template"]["spec"]["containers"][0]["command"] = json!(["python", "validator.py"]);
        spec["updates"] = json!({ "intervalSeconds": 30 });
        spec["state"] = json!({ "path": "/scores" });
        spec["source"] = source;
        world.apply(&path_of("v1", "Validator"), "Validator", &spec);
        tokio::spawn(keep_weights(Arc::clone(&world)));
        tokio::spawn(Arc::clone(&world).keep_operator("a"));

        let mut validator = Self { world, releases: 0, working: String::new() };
        validator.release(Fate::Works).await;
        validator
    }

    /// Publishes the next release, and waits until it has met its fate.
    async fn release(&mut self, fate: Fate) {
        let tag = match fate {
            Fate::Works | Fate::Undone => "good",
            Fate::Crashes => "broken",
            Fate::Idles | Fate::Overtaken => "idle",
            Fate::Missing => "missing",
        };
        self.releases += 1;
        let has_source = self.object()["spec"]["source"].is_object();
        let digest =
            if has_source { format!("{:040}", self.releases) } else { format!("sha256:{:064}", self.releases) };
        self.world.log(format!("release {digest}: {fate:?}"));
        self.world.registry.lock().0 = Some(Ok(Release { tag: tag.into(), digest: digest.clone(), skipped: None }));

        match fate {
            Fate::Works => {
                self.until_working(&digest).await;
                self.working = digest;
            }
            Fate::Crashes | Fate::Idles => {
                self.until("the rollback", |status| has(status, &digest, "RolledBack")).await;
            }
            Fate::Overtaken => self.until("the trial", |status| has(status, &digest, "Trial")).await,
            Fate::Missing => {
                self.until("the failed download", |status| status["conditions"].to_string().contains("DownloadFailed"))
                    .await;
            }
            Fate::Undone => {
                self.until_working(&digest).await;
                change(&self.world.server, POD, |pod| pod["metadata"]["annotations"][labels::UNDO] = now());
                self.until("the undo", |status| has(status, &digest, "Final")).await;
                self.until_working(&self.working).await;
            }
        }
    }

    async fn until_working(&self, digest: &str) {
        self.until("weights", |status| {
            let is_running = self.world.cluster.lock().program("validator-v1").is_some_and(|own| own.ends_with(digest));
            is_running && status["phase"] == "Working" && status["watchdog"]["proof"] == "Weights"
        })
        .await;
    }

    async fn until(&self, what: &str, is_reached: impl Fn(&Value) -> bool) {
        let end = Instant::now() + PATIENCE;
        while !is_reached(&self.object()["status"]) {
            let trace = || self.world.trace.lock().join("\n");
            assert!(Instant::now() < end, "{}\n{:#}\nwaited in vain for {what}", trace(), self.object()["status"]);
            sleep(Duration::from_secs(5)).await;
        }
    }

    fn object(&self) -> Value {
        self.world.server.get(&path_of("v1", "Validator")).unwrap()
    }

    /// Runs one cycle of releases, and returns the sizes at its end.
    async fn cycle(&mut self) -> Sizes {
        self.forget();
        for fate in CYCLE {
            self.release(fate).await;
        }
        // Let the operator remove its download pod.
        sleep(STEP).await;
        self.sizes()
    }

    /// Deletes the Events, as Kubernetes does after an hour, and the records that only the simulation keeps.
    fn forget(&self) {
        let server = &self.world.server;
        for (path, _) in server.all_with_paths("/events/") {
            server.remove(&path);
        }
        server.compact();
        server.take_writes();
        self.world.trace.lock().clear();
        self.world.made_from.lock().clear();
    }

    fn sizes(&self) -> Sizes {
        let mut sizes = Sizes::new();
        for (path, object) in self.world.server.all_with_paths("/") {
            if !path.contains("/events/") {
                sizes.insert(format!("bytes of {path}"), object.to_string().len());
            }
        }
        sizes.insert("objects".into(), sizes.len());
        // Events expire, so their number is bounded if their rate is.
        let writes = self.world.server.take_writes();
        sizes.insert(EVENTS.into(), writes.iter().filter(|write| write.contains("/events")).count());
        let metrics = self.world.metrics.lock().clone().unwrap().text().unwrap();
        sizes.insert("metric series".into(), metrics.lines().filter(|line| !line.starts_with('#')).count());
        sizes.insert("tasks".into(), tokio::runtime::Handle::current().metrics().num_alive_tasks());
        sizes
    }
}

/// Returns whether the history in a status lists a release with this result.
fn has(status: &Value, digest: &str, result: &str) -> bool {
    let mut entries = status["history"].as_array().into_iter().flatten();
    entries.any(|entry| entry["result"] == result && entry["images"][0].as_str().unwrap().ends_with(digest))
}

/// Produces blocks. A good release sets weights in each of them.
async fn keep_weights(world: Arc<World>) {
    let mut own = neuron(0, hotkey(1), Tao::from_rao(1000 * RAO_PER_TAO));
    let mut block = 1;
    loop {
        sleep(STEP).await;
        block += BLOCKS_PER_STEP;
        if world.cluster.lock().program("validator-v1").is_some_and(|program| program.contains(":good@")) {
            own.last_update = block;
            world.cluster.lock().applied_blocks.insert(NetUid(1), block);
        }
        world.chain.set_neurons(Some(vec![own.clone()]));
        world.chain.set_block(block);
    }
}

/// Describes each size that exceeds its baseline by more than the margin. An object without a baseline always does.
fn growth(baseline: &Sizes, sizes: &Sizes) -> Vec<String> {
    let mut grown = Vec::new();
    for (name, size) in sizes {
        let before = baseline.get(name).copied().unwrap_or(0);
        let margin = if name == EVENTS { EVENTS_MARGIN_PERCENT } else { MARGIN_PERCENT };
        if *size > before + (before * margin).div_ceil(100) {
            grown.push(format!("{name}: {before} -> {size}"));
        }
    }
    grown
}

/// Runs the releases of a validator with this `spec.source`, which is null for image releases.
fn check_sizes(source: Value) {
    let releases = number("RELEASES").unwrap_or(RELEASES);
    let cycles = releases.div_ceil(CYCLE.len() as u64);
    let warm_up = WARM_UP_CYCLES.max(cycles / 10);
    assert!(cycles > warm_up, "RELEASES={releases} ends before the history is full: use at least {RELEASES}");

    play(async |world| {
        let mut validator = Validator::start(world, source).await;
        let mut baseline = Sizes::new();
        for _ in 0..warm_up {
            baseline = validator.cycle().await;
        }
        let logs = format!("bytes of {CORE}/secrets/{}", crds::v1alpha1::files::logs_secret("validator-v1"));
        assert!(baseline.contains_key(&logs), "the rollbacks have saved no logs: {baseline:#?}");

        let mut sizes = Sizes::new();
        for _ in warm_up..cycles {
            sizes = validator.cycle().await;
            let grown = growth(&baseline, &sizes);
            assert!(grown.is_empty(), "after {} releases, these have grown: {grown:#?}", validator.releases);
        }
        let rows: Vec<String> =
            sizes.iter().map(|(name, size)| format!("{:7} {size:7} {name}", baseline[name])).collect();
        println!("sizes after {warm_up} and {cycles} cycles of {} releases:\n{}", CYCLE.len(), rows.join("\n"));
    });
}

#[test]
fn nothing_grows_with_the_number_of_images() {
    check_sizes(Value::Null);
}

#[test]
fn nothing_grows_with_the_number_of_git_commits() {
    check_sizes(json!({ "repository": "https://git.example/owner/subnet.git" }));
}
