use std::sync::Arc;

use serde_json::{Value, json};
use sidecar_util::http::StatusBody;

use super::*;
use crate::cluster::events;
use crate::fixtures::{observed, status_body, validator};
use crate::workload::apply::Outcome;
use crate::workload::status::workload_status;

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

/// A validator with a wallet. Its pod was created at second 0, and its container started at second 100.
struct World {
    workload: Workload,
    pod: Value,
    /// What the sidecar reports.
    wallet: Value,
}

impl World {
    fn new() -> Self {
        let main = json!({
            "name": "main", "image": "", "imageID": "", "ready": true, "restartCount": 0,
            "state": { "running": { "startedAt": Time(at(100)) } },
        });
        let pod = json!({
            "metadata": { "creationTimestamp": Time(at(0)) },
            "spec": { "containers": [{ "name": "main" }], "volumes": [{ "name": "mycelium-wallet" }, { "name": "mycelium-hook" }] },
            "status": { "containerStatuses": [main] },
        });
        let wallet = json!({ "mode": "sidecar", "libraries": [], "refusals": 0 });
        Self { workload: validator(|value| value["spec"]["wallet"] = json!({})), pod, wallet }
    }

    fn refuse(&mut self, count: u64, detail: &str) {
        self.wallet["refusals"] = json!(count);
        self.wallet["last_refusal"] = json!({ "reason": "CallNotAllowed", "detail": detail, "time_s": 100 });
    }

    /// Updates the status, and returns the number of Events about the wallet.
    fn reconcile(&mut self, seconds: i64) -> usize {
        let body = StatusBody { wallet: serde_json::from_value(self.wallet.clone()).unwrap(), ..status_body() };
        let pod = serde_json::from_value(self.pod.clone()).unwrap();
        let observed = Observed { pod: Some(pod), sidecar: PollResult::Status(Arc::new(body)), ..observed() };
        let status = workload_status(&self.workload, &observed, &Outcome::default(), at(seconds));
        let mut conditions = status.conditions.clone();
        conditions.retain(|condition| condition.type_.starts_with("Wallet"));
        let messages = events::of_conditions(&self.workload.status.conditions, &conditions);
        let count = messages.len() + usize::from(refusal_event(&self.workload.status, &status).is_some());
        self.workload.status = status;
        count
    }

    fn condition(&self, type_: &str) -> Option<(&str, &str)> {
        let condition = self.workload.status.conditions.iter().find(|condition| condition.type_ == type_)?;
        Some((&condition.status, &condition.reason))
    }

    fn status(&self) -> &WalletStatus {
        self.workload.status.wallet.as_ref().unwrap()
    }
}

#[test]
fn a_missing_hook_is_reported_two_minutes_after_the_start_of_the_program() {
    let mut world = World::new();
    assert_eq!((world.reconcile(219), world.condition(c::WALLET_HOOK)), (0, Some(("Unknown", "WaitingForHook"))));
    assert!(recheck(&world.workload.status).is_some());
    assert_eq!((world.reconcile(220), world.condition(c::WALLET_HOOK)), (1, Some(("False", "HookNotLoaded"))));

    world.wallet["python"] = json!("3.12.1");
    world.wallet["libraries"] = json!([{ "name": "bittensor", "version": "10.5.0" }]);
    world.reconcile(221);
    assert_eq!(world.condition(c::WALLET_HOOK), Some(("True", "AsExpected")));
    assert_eq!(json!(world.status()), json!({ "mode": "Sidecar", "libraries": world.wallet["libraries"] }));
    assert_eq!(recheck(&world.workload.status), None);
}

#[test]
fn the_time_for_the_hook_waits_for_the_image_but_not_for_restarts() {
    let mut world = World::new();
    world.pod["status"]["containerStatuses"][0]["state"] = json!({ "waiting": {} });
    world.reconcile(1000);
    assert_eq!(world.condition(c::WALLET_HOOK), Some(("Unknown", "WaitingForHook")));
    world.pod["status"]["containerStatuses"][0]["restartCount"] = json!(3);
    world.reconcile(1000);
    assert_eq!(world.condition(c::WALLET_HOOK), Some(("False", "HookNotLoaded")));
}

#[test]
fn command_that_cannot_start_names_its_fix_and_not_the_hook() {
    let mut world = World::new();
    let error = r#"exec: "python validator.py": executable file not found in $PATH"#;
    let container = &mut world.pod["status"]["containerStatuses"][0];
    container["restartCount"] = json!(3);
    container["state"] = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
    container["lastState"] = json!({ "terminated": { "exitCode": 128, "reason": "StartError", "message": error } });
    world.reconcile(1000);
    assert_eq!(world.condition(c::WALLET_HOOK), Some(("Unknown", "WaitingForHook")));
    let (_, message) = pod_health::fault(&serde_json::from_value(world.pod).unwrap()).unwrap();
    assert!(message.contains("as a list of words") && message.ends_with(error), "{message}");
}

#[test]
fn refusals_give_one_event_a_minute_and_the_last_one_is_not_lost() {
    let mut world = World::new();
    world.wallet["python"] = json!("3.12.1");
    world.refuse(1, "first");
    assert_eq!((world.reconcile(100), world.condition(c::WALLET_REQUESTS)), (1, Some(("False", "SignatureRefused"))));
    world.refuse(500, "last");
    assert_eq!(world.reconcile(159), 0);
    assert!(recheck(&world.workload.status).is_some());
    assert_eq!((world.reconcile(160), &*world.status().last_refusal.as_ref().unwrap().message), (1, "last"));
    assert_eq!(world.reconcile(1000), 0);
    assert_eq!(
        (world.reconcile(160 + 90 * 60), world.condition(c::WALLET_REQUESTS)),
        (0, Some(("True", "AsExpected")))
    );
}

#[test]
fn a_refusal_outlasts_the_sidecar_but_not_the_pod() {
    let mut world = World::new();
    world.refuse(1, "refused");
    world.reconcile(100);
    world.wallet = World::new().wallet;
    world.reconcile(110);
    assert_eq!(world.condition(c::WALLET_REQUESTS), Some(("False", "SignatureRefused")));
    world.pod["metadata"]["creationTimestamp"] = json!(Time(at(115)));
    world.reconcile(120);
    assert_eq!(world.condition(c::WALLET_REQUESTS), Some(("True", "AsExpected")));
}

#[test]
fn text_of_the_program_fits_into_an_event() {
    let mut world = World::new();
    let long = format!("\u{1b}\n{}", "€".repeat(5000));
    world.refuse(u64::MAX, &long);
    world.wallet["last_refusal"]["reason"] = json!(long);
    world.wallet["libraries"] = json!(vec![json!({ "name": long, "version": long }); 100]);
    world.reconcile(100);
    let text = describe(world.status().last_refusal.as_ref().unwrap());
    assert!(text.len() <= 1024 && !text.contains(char::is_control), "{text}");
    assert!(json!(world.status()).to_string().len() < 8192);
}

#[test]
fn the_status_shows_the_mode_of_the_running_pod() {
    let mut world = World::new();
    world.pod["spec"]["volumes"] = json!([{ "name": "mycelium-wallet" }]);
    world.reconcile(1000);
    assert_eq!((world.status().mode, world.condition(c::WALLET_HOOK)), (WalletMode::Mounted, None));
    world.pod["spec"]["volumes"] = json!([]);
    world.reconcile(1000);
    assert_eq!(world.workload.status.wallet, None);
}

#[test]
fn the_status_names_the_wallet_that_falls_back() {
    let mut world = World::new();
    world.wallet["fallback"] = json!("cold/hot");
    world.reconcile(101);
    assert_eq!(world.status().fallback.as_deref(), Some("cold/hot"));
}
