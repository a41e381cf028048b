//! Tests the import of a file with several miners.

use serde_json::{Value, json};

use crate::Project;

const ARGS: &[&str] = &["apps.json", "--image=subnet"];

fn with_hotkeys(hotkeys: impl Iterator<Item = u16>) -> Project {
    let app = |(port, hotkey)| {
        let args = format!("--netuid 7 --wallet.name w --wallet.hotkey h{hotkey} --axon.port {port}");
        json!({ "name": format!("m{port}"), "script": "miner.py", "args": args })
    };
    Project::new(&[(
        "apps.json",
        &format!("{:#}", json!({ "apps": (9000..).zip(hotkeys).map(app).collect::<Value>() })),
    )])
}

#[test]
fn each_hotkey_becomes_the_miner_that_its_own_import_gives() {
    let project = with_hotkeys(0..10);
    let all = project.import(ARGS);
    let count = |kind: &str| all.objects.iter().filter(|object| object["kind"] == kind).count();
    assert_eq!((count("Miner"), count("Network")), (10, 1));
    let one = project.import(&[ARGS, &["--service=m9003"]].concat());
    assert!(one.objects.iter().all(|object| all.objects.contains(object)));
    assert_eq!(one.spec()["axon"], json!({ "exposure": "HostPort", "port": 9003 }));

    assert_eq!(all.notes.matches("warning").count(), 2, "{}", all.notes);
    for (part, times) in
        [("create secret", 10), ("mycelium start", 10), ("Stop the old", 1), ("/root/.cache --exclude pip", 10)]
    {
        assert_eq!(all.notes.matches(part).count(), times, "{part}: {}", all.notes);
    }
}

#[test]
fn same_hotkey_and_a_flag_for_one_miner_need_a_choice() {
    with_hotkeys([1, 2, 1].into_iter()).fails(ARGS, "apps.json:", "choose one with --service");
    with_hotkeys(0..2).fails(&[ARGS, &["--name=a"]].concat(), "apps.json:", "choose one with --service");
}

#[test]
fn miners_of_compose_get_warnings_about_their_cache_and_shared_services() {
    let file = "services:
  miner-a: { image: subnet, command: --wallet.hotkey a }
  miner-b: { image: subnet, command: --wallet.hotkey b }
  redis: { image: redis }";
    let imported = Project::new(&[("compose.yaml", file)]).compose();
    assert_eq!(imported.names("containers"), ["miner-b", "redis"]);
    imported.warns("compose.yaml:1", "its own copy");
    imported.warns("compose.yaml:2", "--keep-path /root/.cache");
}
