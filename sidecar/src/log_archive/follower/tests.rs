//! Runs the follower against a model of the kubelet's log API. `plugin::daily` in `e2e` uses the real one.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Write as _;
use std::sync::Arc;

use jiff::SignedDuration;
use kube::client::Body;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use sidecar_data::log::{Query, Record};

use super::*;

#[derive(Default)]
struct Kubelet {
    /// The newest log file of each run.
    runs: Vec<Vec<(Timestamp, String)>>,
    printed: u32,
    is_down: bool,
}

impl Kubelet {
    fn answer(&self, query: &str) -> (u16, String) {
        let flags: BTreeMap<&str, &str> = query.split('&').filter_map(|pair| pair.split_once('=')).collect();
        let run = self.runs.iter().rev().nth(usize::from(flags.contains_key("previous")));
        let Some(mut lines) = run.map(Vec::as_slice).filter(|_| !self.is_down) else {
            let code = if self.is_down { 503 } else { 400 };
            return (code, format!(r#"{{"kind": "Status", "status": "Failure", "code": {code}}}"#));
        };
        if let Some(tail) = flags.get("tailLines") {
            lines = &lines[lines.len().saturating_sub(tail.parse().unwrap())..];
        }
        let since: Option<Timestamp> = flags.get("sinceTime").map(|time| time.replace("%3A", ":").parse().unwrap());
        let mut body = String::new();
        for (time, text) in lines.iter().filter(|(time, _)| Some(*time) >= since) {
            writeln!(body, "{time} {text}").unwrap();
        }
        (200, body)
    }
}

struct World {
    kubelet: Arc<Mutex<Kubelet>>,
    directory: tempfile::TempDir,
    start: Timestamp,
}

impl World {
    fn new() -> Self {
        Self { kubelet: Arc::default(), directory: tempfile::tempdir().unwrap(), start: Timestamp::now() }
    }

    fn config(&self, uid: &str) -> ArchiveConfig {
        ArchiveConfig {
            directory: self.directory.path().into(),
            limit_bytes: 128 << 20,
            pod: "validator-a".into(),
            pod_uid: uid.into(),
            container: "main".into(),
            note: format!("pod {uid}"),
        }
    }

    fn follower<'a>(&self, config: &'a ArchiveConfig) -> Follower<'a> {
        let kubelet = self.kubelet.clone();
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let (code, body) = kubelet.lock().answer(request.uri().query().unwrap());
            let response = http::Response::builder().status(code).body(Body::from(body.into_bytes())).unwrap();
            std::future::ready(Ok::<_, Infallible>(response))
        });
        Follower::new(Api::default_namespaced(kube::Client::new(service, "default")), config)
    }

    fn start_run(&self) {
        self.kubelet.lock().runs.push(Vec::new());
    }

    /// Prints numbered lines, all with the same time.
    fn print(&self, count: u32, padding: &str) {
        let mut kubelet = self.kubelet.lock();
        let time = self.start + SignedDuration::from_millis(i64::from(kubelet.printed) * 10);
        for _ in 0..count {
            kubelet.printed += 1;
            let line = (time, format!("{}{padding}", kubelet.printed));
            kubelet.runs.last_mut().unwrap().push(line);
        }
    }

    fn rotate(&self) {
        self.kubelet.lock().runs.last_mut().unwrap().clear();
    }

    fn archived(&self) -> Vec<String> {
        let mut text = Vec::new();
        Query::default().run(self.directory.path(), &mut text).unwrap();
        let records = text.split(|byte| *byte == b'\n').filter_map(Record::parse);
        let shown = records.filter(|record| matches!(record.kind, Kind::Output | Kind::Note));
        shown.map(|record| String::from_utf8_lossy(record.text).trim_end().to_owned()).collect()
    }
}

fn stopped() -> CancellationToken {
    let stop = CancellationToken::new();
    stop.cancel();
    stop
}

#[tokio::test]
async fn pods_restarts_and_gaps_are_marked() {
    let world = World::new();
    let (first, second, third) = (world.config("a"), world.config("b"), world.config("c"));
    let mut follower = world.follower(&first);
    assert!(follower.copy(true).await.unwrap_err().is_expected());
    world.start_run();
    world.print(2, "");
    follower.copy(true).await.unwrap();
    world.print(1, "");
    world.start_run();
    world.print(1, "");
    follower.copy(true).await.unwrap();
    world.kubelet.lock().is_down = true;
    follower.copy(true).await.unwrap_err();
    world.print(1, "");
    world.rotate();
    world.print(1, "");
    world.kubelet.lock().is_down = false;
    follower.run(&stopped()).await;

    for config in [&second, &third] {
        world.kubelet.lock().runs = vec![Vec::new()];
        world.print(1, "");
        world.follower(config).copy(true).await.unwrap();
    }
    let expected = ["pod a", "1", "2", "3", RESTART, "4", GAP, "6", "pod b", "7", INCOMPLETE, "pod c", "8"];
    assert_eq!(world.archived(), expected);
}

#[tokio::test(start_paused = true)]
async fn first_run_is_archived_although_the_second_replaces_it_at_once() {
    let world = World::new();
    let config = world.config("a");
    let mut follower = world.follower(&config);
    let crash_twice = async {
        sleep(Duration::from_secs(20)).await;
        for _ in 0..2 {
            world.kubelet.lock().runs = vec![Vec::new()];
            world.print(1, "");
            sleep(Duration::from_millis(500)).await;
        }
        sleep(PAUSE_MAX).await;
    };
    tokio::select! {
        () = follower.follow() => {}
        () = crash_twice => {}
    }
    assert_eq!(world.archived(), ["pod a", "1", RESTART, "2"]);
}

#[tokio::test]
async fn first_run_that_the_kubelet_has_deleted_is_a_gap() {
    let world = World::new();
    let config = world.config("a");
    world.start_run();
    world.print(1, "");
    // Between two restarts, the kubelet serves the last run as the previous one too.
    world.kubelet.lock().runs.extend_from_within(..);
    world.follower(&config).copy(true).await.unwrap();
    assert_eq!(world.archived(), ["pod a", GAP, "1"]);
}

#[tokio::test]
async fn crash_loop_has_no_gaps_although_the_kubelet_keeps_only_the_last_run() {
    let world = World::new();
    let config = world.config("a");
    let mut follower = world.follower(&config);
    for _ in 0..3 {
        world.kubelet.lock().runs = vec![Vec::new()];
        world.print(1, "");
        follower.copy(true).await.unwrap();
    }
    assert_eq!(world.archived(), ["pod a", "1", RESTART, "2", RESTART, "3"]);
}

#[tokio::test]
async fn last_lines_survive_a_silent_run() {
    let world = World::new();
    let config = world.config("a");
    world.start_run();
    world.print(2, "");
    world.start_run();
    world.follower(&config).run(&stopped()).await;
    assert_eq!(world.archived(), ["pod a", "1", "2"]);
}

#[tokio::test]
async fn each_line_is_archived_once_or_lies_in_a_marked_gap() {
    let seed = std::env::var("TEST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let world = World::new();
    let config = world.config("a");
    world.start_run();
    world.print(1, "");
    let mut follower = world.follower(&config);
    follower.copy(true).await.unwrap();
    for _ in 0..1500 {
        match random.random_range(0..20) {
            0 => world.start_run(),
            1 => world.rotate(),
            2 => world.kubelet.lock().is_down ^= true,
            3 => {
                follower.run(&stopped()).await;
                follower = world.follower(&config);
            }
            4..10 => drop(follower.copy(true).await),
            _ => world.print(random.random_range(1..4), ""),
        }
    }

    let (mut last, mut is_marked, mut gaps) = (0, false, 0);
    for line in world.archived() {
        let Ok(number) = line.parse::<u32>() else {
            // The start of a run can be rotated away before the follower has seen that run.
            is_marked |= [GAP, RESTART].contains(&line.as_str());
            continue;
        };
        assert!(number == last + 1 || (number > last && is_marked), "{number} follows {last}");
        gaps += u32::from(number != last + 1);
        (last, is_marked) = (number, false);
    }
    assert!(gaps > 0 && last > 500, "{gaps} gaps up to line {last}");
}

#[tokio::test(start_paused = true)]
async fn flood_is_skipped_except_for_its_last_lines() {
    let world = World::new();
    let config = world.config("a");
    world.start_run();
    for _ in 0..4000 {
        world.print(10, &" ".repeat(1000));
    }
    let mut follower = world.follower(&config);
    assert!(timeout(2 * FLOOD_PAUSE, follower.follow()).await.is_err());
    let lines = world.archived();
    let gap = lines.iter().position(|line| line == FLOOD).unwrap();
    // The burst, and what the sustained rate adds while it is read.
    assert!((18_000..19_000).contains(&gap), "{gap}");
    assert_eq!(lines[gap + 1..], (39_001..=40_000).map(|number| number.to_string()).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn follower_catches_up_once_the_archive_is_writable() {
    let world = World::new();
    let blocked = world.directory.path().join("0000000001.v1.log");
    std::fs::create_dir(&blocked).unwrap();
    let config = world.config("a");
    world.start_run();
    world.print(2, "");
    let repair = async {
        sleep(Duration::from_mins(1)).await;
        std::fs::remove_dir(&blocked).unwrap();
    };
    let mut follower = world.follower(&config);
    let (ended, ()) = tokio::join!(timeout(Duration::from_mins(2), follower.follow()), repair);
    assert!(ended.is_err());
    assert_eq!(world.archived(), ["pod a", "1", "2"]);
}
