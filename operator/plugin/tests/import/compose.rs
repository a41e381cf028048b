//! Tests the import of Compose files.

use serde_json::json;

use crate::{Imported, Project, items};

/// The settings of the census that a pod cannot keep.
const DROP: &str = "--drop=cap_add.SYS_PTRACE,devices,extra_hosts,pid,privileged,sysctls";

fn census() -> Imported {
    Project::sample("census").import(&["compose.yaml", "--accept=no-docker", DROP, "--verbose"])
}

#[test]
fn typical_file_needs_no_flag() {
    let imported = Project::sample("validator").import(&["compose.yaml"]);
    let kinds: Vec<_> = imported.objects.iter().map(|object| &object["kind"]).collect();
    assert_eq!(kinds, ["Network", "Secret", "Secret", "Validator"]);
    assert_eq!(imported.objects[0]["spec"], json!({ "netuid": 7 }));
    let spec = imported.spec();
    assert_eq!(spec["networkRef"]["name"], imported.objects[0]["metadata"]["name"]);
    assert_eq!(spec["wallet"], json!({ "name": "owner", "hotkey": "hot", "path": "/root/.bittensor/wallets" }));
    assert_eq!(spec["state"]["path"], "/app/data");
    assert_eq!(spec["updates"], json!({ "intervalSeconds": 60 }));
    assert_eq!(
        imported.command("validator").join(" "),
        "python neurons/validator.py --netuid 7 --wallet.name owner --wallet.hotkey hot --subtensor.network finney --api-key=hidden-key"
    );
    assert_eq!(imported.variable("validator", "REDIS_URL").unwrap(), "redis://:hidden$(HOME)$$@redis:6379/0");
    assert_eq!(imported.variable("validator", "SUBTENSOR_ADDRESS").unwrap(), "GATEWAY");
    assert_eq!(imported.variable("redis", "API_KEY"), None);
    assert_eq!(
        imported.pod()["hostAliases"],
        json!([{ "ip": "127.0.0.1", "hostnames": ["redis", "subnet-validator", "validator"] }])
    );
    let command = "kubectl create secret generic hotkey-owner-hot --from-file=hotkey=\"$HOME\"/.bittensor/wallets/owner/hotkeys/hot\n";
    assert!(
        imported.notes.contains(command) && spec["hotkeySecretRef"]["name"] == "hotkey-owner-hot",
        "{}",
        imported.notes
    );
}

#[test]
fn encodings_and_line_ends_change_nothing() {
    let changes: [fn(String) -> Vec<u8>; 4] = [
        |text| text.replace('\n', "\r\n").into(),
        |text| format!("\u{feff}{text}").into(),
        |text| text.trim_end().into(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ];
    for (sample, file) in [
        ("validator", "compose.yaml"),
        ("census", "compose.yaml"),
        ("pm2", "ecosystem.config.js"),
        ("script", "start.sh"),
    ] {
        let expected = Project::sample(sample).import(&[file, "--image=subnet", "--accept=no-docker", DROP]);
        for change in changes {
            assert_eq!(
                Project::changed_sample(sample, change).import(&[file, "--image=subnet", "--accept=no-docker", DROP]),
                expected
            );
        }
    }
}

#[test]
fn keys_of_the_census_are_converted() {
    let imported = census();
    assert_eq!(imported.names("initContainers"), ["db", "migrate"]);
    assert_eq!(imported.names("containers"), ["validator", "exporter"]);
    let (validator, db) = (imported.container("validator"), imported.container("db"));
    assert_eq!((&db["restartPolicy"], imported.container("migrate").get("restartPolicy")), (&json!("Always"), None));
    assert_eq!(db["securityContext"], json!({ "runAsUser": 999, "runAsGroup": 999 }));
    assert_eq!(
        db["volumeMounts"][0],
        json!({ "name": "volumes", "mountPath": "/var/lib/postgresql/data", "subPath": "db" })
    );
    assert_eq!(validator["resources"]["limits"], json!({ "cpu": "1.5", "memory": "2Gi", "nvidia.com/gpu": "2" }));
    assert_eq!((&validator["workingDir"], &validator["imagePullPolicy"]), (&json!("/app"), &json!("Always")));
    assert_eq!(
        imported.command("validator")[2],
        "exec python validator.py --netuid $NETUID --subtensor.chain_endpoint \"GATEWAY\" --at $(date)"
    );
    assert_eq!(imported.variable("validator", "VERSION").unwrap(), "1.1");
    assert_eq!(imported.spec()["axon"], json!({ "exposure": "HostPort", "port": 8091 }));
    assert_eq!(imported.spec()["state"]["path"], "~/.bittensor/miners");
    assert_eq!(imported.pod()["terminationGracePeriodSeconds"], 120);
    let hosts = imported.spec()["template"]["metadata"]["annotations"]["etc-hosts"].as_str().unwrap();
    assert!(hosts.ends_with("127.0.0.1 db exporter migrate subnet_db validator\n192.0.2.7 api.internal\n"), "{hosts}");
    let targets: Vec<_> = items(&validator["volumeMounts"]).map(|mount| &mount["mountPath"]).collect();
    assert_eq!(
        targets,
        [
            "/root/.bittensor",
            "/app/config.toml",
            "/app/logs",
            "/app/src",
            "/shared",
            "/dev/shm",
            "/tmp",
            "/var/run/first-start",
            "/etc/hosts"
        ]
    );
    assert_eq!(validator["volumeMounts"][4]["subPath"], imported.container("exporter")["volumeMounts"][0]["subPath"]);
    assert!(imported.notes.contains("--from-file=file=config.toml\n"), "{}", imported.notes);
}

#[test]
fn each_key_that_is_left_out_has_a_message_at_its_line() {
    let imported = census();
    let lines = [
        (3, "name"),
        (10, "logging"),
        (18, "build"),
        (29, "FROM_SHELL"),
        (44, "/var/run/docker.sock"),
        (55, "labels.org.example.team"),
        (63, "cap_add.SYS_PTRACE"),
        (64, "devices"),
        (66, "pid"),
        (67, "ipc"),
        (68, "privileged"),
        (69, "extra_hosts"),
        (72, "ulimits.nofile"),
        (73, "sysctls"),
        (98, "network_mode"),
        (100, "depends_on.validator"),
        (102, "grafana"),
        (110, "networks.backend.driver"),
    ];
    for (line, key) in lines {
        let level = if [3, 10, 55, 67, 72, 98, 100, 102, 110].contains(&line) { "note" } else { "warning" };
        imported.says(level, &format!("compose.yaml:{line}"), &format!("`{key}` is left out: "));
    }
    assert!(!Project::validator("logging: {}").compose().notes.contains("logging"));
    Project::validator("\"new\\e[2Jkey\": 1").fails(
        &["compose.yaml", "--netuid=7"],
        "compose.yaml:4",
        "`new\\u{1b}[2Jkey` cannot be kept",
    );
}

#[test]
fn no_health_check_ends_a_container() {
    let imported = census();
    assert!(!imported.pod().to_string().contains("livenessProbe"));
    assert_eq!(imported.container("db")["startupProbe"]["failureThreshold"], i32::MAX);
    let probe = &imported.container("validator")["readinessProbe"];
    assert_eq!([&probe["periodSeconds"], &probe["timeoutSeconds"], &probe["failureThreshold"]], [90, 1, 5]);
    for off in ["{ test: [NONE] }", "{ test: x, disable: true }"] {
        assert_eq!(
            Project::validator(&format!("healthcheck: {off}")).compose().container("validator").get("readinessProbe"),
            None
        );
    }
}

#[test]
fn host_access_needs_its_flag() {
    for (flags, is_kept) in
        [(&["compose.yaml", "--accept=no-docker", DROP], false), (&["compose.yaml", "--allow-host-access", DROP], true)]
    {
        let spec = Project::sample("census").import(flags).spec().to_string();
        for setting in ["allowHostAccess", "hostPID", "hostIPC", "docker.sock", "SYS_PTRACE", "\"privileged\":true"] {
            assert_eq!(spec.contains(setting), is_kept, "{setting}");
        }
    }
    let harmless =
        Project::validator("cap_add: [NET_ADMIN]").import(&["compose.yaml", "--netuid=7", "--allow-host-access"]);
    assert_eq!(harmless.spec().get("allowHostAccess"), None);
}

#[test]
fn role_profile_or_name_chooses_the_program() {
    let project = Project::sample("miner");
    project.fails(
        &["compose.yaml"],
        "compose.yaml:2",
        "`validator` (line 2), `miner` (line 7): choose one with --service",
    );
    for flag in ["--role=miner", "--service=miner", "--profile=miner", "--env=COMPOSE_PROFILES=miner"] {
        let imported = project.import(&["compose.yaml", flag, "--namespace=mining"]);
        assert_eq!(imported.workload()["kind"], "Miner");
        assert_eq!(imported.workload()["metadata"], json!({ "name": "sn3-cold-m1", "namespace": "mining" }));
        assert_eq!(imported.names("containers"), ["miner"]);
        assert_eq!(imported.spec()["axon"], json!({ "exposure": "HostPort", "port": 8123 }));
        assert_eq!(imported.variable("miner", "HOME").unwrap(), "/home/app");
        let command = "kubectl --namespace=mining create secret generic hotkey-cold-m1 --from-file=hotkey=/srv/wallets/cold/hotkeys/m1\n";
        assert!(imported.notes.contains(command), "{}", imported.notes);
    }
}

#[test]
fn wallet_is_found_in_each_form_of_mount() {
    for (mount, path) in [
        ("~/.bittensor:/bt:ro", "/bt/wallets"),
        ("./wallets:/keys:ro", "/keys"),
        ("keys:/root/.bittensor/wallets/", "/root/.bittensor/wallets"),
        ("${HOME}/.bittensor/wallets/default:/keys/default", "/keys"),
    ] {
        let project = Project::validator(&format!("volumes: ['{mount}']"));
        let imported = project.import(&["compose.yaml", "--netuid=7", "--with-data=false"]);
        assert_eq!((&imported.spec()["wallet"]["path"], imported.pod().get("volumes")), (&json!(path), None));
    }
}

#[test]
fn name_of_a_chain_as_the_network_gets_a_warning() {
    let warns = |flag| Project::validator("").import(&["compose.yaml", flag]).notes.contains("the name of a chain");
    assert!(warns("--network=finney") && !warns("--network=default"));
}

#[test]
fn existing_network_replaces_the_new_one() {
    let imported = Project::validator("").import(&["compose.yaml", "--network=default"]);
    assert_eq!((imported.objects.len(), &imported.spec()["networkRef"]["name"]), (1, &json!("default")));
}

#[test]
fn updates_follow_the_scope_of_watchtower() {
    for (arguments, label, expected) in [
        ("--cleanup", "x", json!({})),
        ("-i 5 validator", "x", json!({ "intervalSeconds": 10 })),
        ("--interval=30 other", "x", json!(null)),
        ("--label-enable", "x", json!(null)),
        ("--monitor-only", "x", json!(null)),
        ("--log-level debug --scope a", "com.centurylinklabs.watchtower.scope=a", json!({})),
        ("--scope a", "x", json!(null)),
        ("-x validator", "x", json!(null)),
        ("--cleanup", "com.centurylinklabs.watchtower.enable=false", json!(null)),
    ] {
        let watchtower = format!("updater: {{ image: containrrr/watchtower, command: {arguments} }}");
        let file = format!("services:\n  validator: {{ image: subnet, labels: [{label}] }}\n  {watchtower}");
        assert_eq!(Project::new(&[("compose.yaml", &file)]).compose().spec()["updates"], expected, "{arguments}");
    }
}

#[test]
fn only_our_chain_is_redirected() {
    for (name, value, expected, warning) in [
        ("BT_SUBTENSOR_NETWORK", "test", "GATEWAY", "is replaced"),
        ("CHAIN_ENDPOINT", "ws://subtensor:9944", "GATEWAY", "is replaced"),
        ("RPC", "wss://entrypoint-finney.opentensor.ai:443", "GATEWAY", "is replaced"),
        ("NETWORK", "finney", "finney", "does not use the gateway"),
        ("BT_NETWORK", "finney", "GATEWAY", "is replaced"),
        ("EVM_CHAIN_URL", "wss://evm.example", "wss://evm.example", "is unchanged"),
        ("SUBTENSOR_ARCHIVE", "wss://old.example", "wss://old.example", "archive node"),
    ] {
        let imported = Project::validator(&format!("environment: ['{name}={value}']")).import(&[
            "compose.yaml",
            "--netuid=7",
            "--verbose",
            "--mount-hotkey",
        ]);
        assert_eq!(imported.variable("validator", name).unwrap(), expected);
        imported.says(
            if ["is replaced", "archive node"].contains(&warning) { "note" } else { "warning" },
            "compose.yaml:4",
            warning,
        );
    }
    let with_hook = Project::validator("environment: [NETWORK=finney, BT_NETWORK=finney]").compose();
    assert!(with_hook.variable("validator", "BT_NETWORK").unwrap() == "finney" && !with_hook.notes.contains("warning"));
}

#[test]
fn guessed_wallet_gets_no_command_and_keeps_its_names() {
    let project = Project::validator("environment: [COLD=cold, HOT=hot]");
    let guessed = project.compose();
    assert!(!guessed.notes.contains("--from-file") && guessed.notes.contains("--wallet WALLET/HOTKEY"));
    assert_eq!(
        [&guessed.workload()["metadata"]["name"], &guessed.spec()["hotkeySecretRef"]["name"]],
        ["sn7", "hotkey-default-default"]
    );
    assert!(
        project
            .import(&["compose.yaml", "--netuid=7", "--wallet=cold/hot"])
            .notes
            .contains("/wallets/cold/hotkeys/hot\n")
    );
}

/// The state path and the directories `cache` and `bind+validator-models` must match imports made with commit 328bdb4.
#[test]
fn all_data_is_permanent_and_stays_where_earlier_imports_have_it() {
    for (home, state) in [("/home/app/.bittensor", "~/.bittensor/miners"), ("/bt", "/data")] {
        let mounts =
            format!("volumes: ['~/.bittensor:{home}', '/var/log/s:/out', 'cache:/cache', 'data:/data', './m:/models']");
        let imported = Project::validator(&mounts).compose();
        assert_eq!(imported.spec()["state"]["path"], state);
        let directory = |path: &str| {
            let mut mounts = items(&imported.container("validator")["volumeMounts"]);
            mounts.find(|mount| mount["mountPath"] == path && mount["name"] == "volumes").unwrap()["subPath"].clone()
        };
        assert_eq!(
            ["/out", "/cache", "/models"].map(directory),
            ["bind+validator-out", "cache", "bind+validator-models"]
        );
        assert!(directory(home).is_string());
    }
}

#[test]
fn gpus_runtime_and_group_reach_the_pod() {
    let project = Project::validator("gpus: [{ device_ids: ['0,1', '3'] }]");
    let imported = project.import(&["compose.yaml", "--netuid=7", "--runtime-class=nvidia", "--group=1000"]);
    assert_eq!(imported.container("validator")["resources"]["limits"]["nvidia.com/gpu"], "3");
    assert!(imported.pod()["runtimeClassName"] == "nvidia" && imported.pod()["securityContext"]["fsGroup"] == 1000);
}
