//! Tests that a single run reports all missing input, the import's decisions, and the host services that the pod will
//! lack.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::{Project, SEED};

#[test]
fn one_run_lists_all_that_is_missing() {
    let lines = format!(
        "build: .\n    environment: ['A=${{FIRST}}', 'B=${{SECOND}}', HOTKEY_SEED={SEED}]\n    volumes: ['/var/run/docker.sock:/var/run/docker.sock']"
    );
    let project = Project::new(&[("compose.yaml", &format!("services:\n  app:\n    {lines}\n"))]);
    let (list, notes) = project.run(&["compose.yaml"], "");
    assert!(list.is_none());
    let flags =
        ["--env FIRST", "--env SECOND", "--image", "--role", "--mount-hotkey", "--allow-host-access", "--netuid"];
    assert!(flags.iter().all(|flag| notes.contains(flag)), "{notes}");
    assert_eq!(notes.lines().filter(|line| line.starts_with("error: ")).count(), flags.len(), "{notes}");
}

#[test]
fn decisions_are_printed() {
    let notes = Project::validator("command: --wallet.name w --wallet.hotkey h").compose().notes;
    assert!(notes.contains("decided: validator/sn7-w-h, subnet 7, hotkey w/h, image subnet"), "{notes}");
}

#[test]
fn own_subtensor_node_is_not_replaced_in_silence() {
    let warns = |endpoint: &str| {
        let notes = Project::validator(&format!("command: --subtensor.network {endpoint}")).compose().notes;
        notes.lines().any(|line| line.starts_with("warning") && line.contains("your own subtensor node"))
    };
    let endpoints = ["ws://192.0.2.7:9944", "local", "finney", "wss://entrypoint-finney.opentensor.ai:443"];
    assert_eq!(endpoints.map(warns), [true, true, false, false]);
}

#[test]
fn address_is_from_the_public_file_of_the_hotkey() {
    let address = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY";
    let compose = "services:\n  validator:\n    image: subnet\n    command: --netuid 7 --wallet.name w --wallet.hotkey h\n    \
                   volumes: ['./keys:/root/.bittensor/wallets']\n";
    let public = json!({ "ss58Address": address }).to_string();
    let notes = Project::new(&[("compose.yaml", compose), ("keys/w/hotkeys/hpub.txt", &public)]).compose().notes;
    assert!(notes.contains(&format!("hotkey w/h ({address})")), "{notes}");
}

#[test]
fn flag_works_or_is_named() {
    let line = "pm2 start validator.py -- --netuid 7";
    let flags = ["--image=subnet", "--allow-host-access", "--machine=m", "--host-path=/dev/shm", "--close-port=9000"];
    let imported = Project::new(&[]).import(&[&[line], &flags[..]].concat());
    assert!(imported.pod()["volumes"].to_string().contains(r#""path":"/dev/shm""#), "{}", imported.pod());
    assert!(imported.notes.contains("--close-port has no effect on 9000"), "{}", imported.notes);
}

#[test]
#[cfg(target_os = "linux")]
fn only_foreign_servers_on_the_loopback_are_named() {
    let servers = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [connected, named, chain, unused] = servers.each_ref().map(|server| server.local_addr().unwrap().port());
    let script = format!(
        "import socket; own = socket.create_server(('127.0.0.1', 0))
held = [socket.create_connection(('127.0.0.1', port)) for port in ({connected}, {chain}, own.getsockname()[1])]
print(flush=True); input()"
    );
    let mut app = Command::new("python3");
    let mut app =
        app.args(["-c", &script]).env("name", "vali").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    BufReader::new(app.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    let list = json!([{ "pid": app.id(), "pm2_env": {
        "name": "vali", "pm_cwd": "/missing", "pm_exec_path": "/missing/main.py", "env": { "API": format!("http://localhost:{named}/v1") },
        "args": ["--netuid", "7", "--subtensor.network", format!("ws://127.0.0.1:{chain}")],
    } }]);
    let notes = Project::new(&[("list", &list.to_string())]).import(&["list", "--image=subnet"]).notes;
    app.kill().and_then(|()| app.wait()).unwrap();
    let is_named = |port: u16| notes.contains(&format!("a server on port {port} of localhost"));
    assert_eq!([connected, named, chain, unused].map(is_named), [true, true, false, false], "{notes}");
    assert_eq!(notes.matches("of localhost").count(), 2, "{notes}");
}
