//! Tests that an import keeps the meaning of each setting, or fails.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::git::clone_of;
use crate::services::oracle;
use crate::{Project, items};

const COMPOSE: &[&str] = &["compose.yaml", "--netuid=7"];
const PM2: &[&str] = &["app.json", "--netuid=7", "--image=subnet"];

fn app(settings: &str) -> String {
    format!(r#"{{ "name": "sn", "script": "validator.py", {settings} }}"#)
}

/// Checks that the import fails, and that the flag in its error lets it continue.
#[track_caller]
fn needs_drop(project: &Project, args: &[&str], name: &str) {
    project.fails(args, "", &format!("To continue without it, pass `--drop {name}`"));
    let notes = project.import(&[args, &["--drop", name]].concat()).notes;
    assert!(notes.contains(&format!("`{name}` is left out")), "{notes}");
}

#[test]
fn compose_setting_that_would_be_lost_is_an_error() {
    for (lines, name) in [
        ("volumes: [{ type: image, source: models, target: /models }]", "/models"),
        ("volumes: [{ type: volume, source: a, target: /a, volume: { subpath: b } }]", "volumes.volume.subpath"),
        ("volumes: ['/etc/subnet:/config']", "/config"),
        ("network_mode: none", "network_mode"),
        ("network_mode: container:vpn", "network_mode"),
        ("networks: { default: { ipv4_address: 192.0.2.7 } }", "networks.ipv4_address"),
        ("extra_hosts: ['host.docker.internal:host-gateway']", "extra_hosts"),
        ("logging: { driver: loki }", "logging"),
        ("labels: [ofelia.job-exec.clean.command=clean]", "labels"),
        ("user: app", "user"),
        ("privileged: true", "privileged"),
        ("runtime: runsc", "runtime"),
        ("ulimits: { memlock: -1 }", "ulimits.memlock"),
        ("deploy: { replicas: 2 }", "deploy.replicas"),
        ("security_opt: ['apparmor=strict']", "security_opt"),
        ("stop_signal: SIGWINCH", "stop_signal"),
        ("stop_signal: SIGINT\nentrypoint: [/bin/bash, run.sh]", "stop_signal"),
        ("secrets: [token]", "secrets.token"),
        ("environment: [OF_SHELL]", "OF_SHELL"),
        ("dns: 192.0.2.1", "dns"),
    ] {
        needs_drop(&Project::validator(lines), COMPOSE, name);
    }
    for (more, name) in [
        ("networks: { default: { internal: true } }", "networks.default"),
        ("networks: { default: { name: shared, external: true } }", "networks.default"),
        ("volumes: { data: { driver_opts: { type: nfs } } }", "volumes.data"),
        ("include: [other.yaml]", "include"),
        ("  db: { image: db, init: true }", "init"),
        ("  heal: { image: autoheal }", "heal"),
    ] {
        let file = format!("services:\n  validator: {{ image: subnet, volumes: ['data:/data'] }}\n{more}");
        needs_drop(&Project::new(&[("compose.yaml", &file)]), COMPOSE, name);
    }
    needs_drop(Project::validator("").write("compose.override.yaml", ""), COMPOSE, "compose.override.yaml");
}

#[test]
fn file_that_compose_has_normalised_needs_no_flag() {
    let project = Project::validator(
        "ports: ['80:80']\nvolumes: ['./data:/data', 'cache:/cache']\ndepends_on: [db]\nulimits: { nofile: 65536 }",
    );
    let file = fs::read_to_string(project.0.path().join("compose.yaml")).unwrap();
    project.write("compose.yaml", file + "  db: { image: db }\nvolumes: { cache: }");
    let normalised = json!({ "services": oracle(&project, &[]) });
    assert!(!project.write("compose.yaml", normalised.to_string()).compose().notes.contains("warning"));
}

#[test]
fn pm2_setting_that_would_be_lost_is_an_error() {
    for (name, value) in [
        ("restart_delay", json!(3_600_000)),
        ("autorestart", json!(false)),
        ("stop_exit_codes", json!([0])),
        ("cron_restart", json!("0 * * * *")),
        ("instances", json!(2)),
        ("max_memory_restart", json!(1 << 30)),
    ] {
        needs_drop(&Project::new(&[("app.json", &app(&format!("{name}: {value}")))]), PM2, name);
        let process = json!({ "name": "sn", "pm_cwd": "/app", "pm_exec_path": "/app/validator.py", name: value });
        needs_drop(&Project::new(&[("app.json", &json!([{ "pm2_env": process }]).to_string())]), PM2, name);
    }
    for settings in ["restart_delay: 5000, max_restarts: 3", "restart_delay: 3600000, exp_backoff_restart_delay: 100"] {
        Project::new(&[("app.json", &app(settings))]).import(PM2);
    }
    let project = Project::new(&[("app.json", &app("max_memory_restart: '4G'"))]);
    project.fails(PM2, "app.json:1", "`--memory-limit 4Gi`");
    let imported = project.import(&[PM2, &["--memory-limit=6Gi"]].concat());
    assert_eq!(imported.container("sn")["resources"]["limits"]["memory"], "6Gi");
}

#[test]
fn start_script_in_an_image_would_get_no_stop_signal() {
    needs_drop(&Project::new(&[("app.json", r#"{ "name": "validator", "script": "run.sh" }"#)]), PM2, "stop_signal");
}

#[test]
fn app_from_git_waits_for_its_restart_delay_unless_it_crashes() {
    let project = clone_of("https://git.example/s");
    let imported = project.write("app.json", app("restart_delay: 3600000")).import(&["app.json", "--netuid=7"]);
    let command = imported.command("sn");
    assert_eq!(command[4..], ["python3", "validator.py"]);

    project.write("bin/sleep", "#!/bin/sh\necho slept $1");
    fs::set_permissions(project.0.path().join("bin/sleep"), Permissions::from_mode(0o755)).unwrap();
    for (program, printed, code) in [("exit 0", "slept 3600\n", 0), ("exit 3", "", 3), ("kill -TERM $PPID", "", 0)] {
        let mut run = Command::new(&command[0]);
        run.args(&command[1..4]).args(["sh", "-c", program]);
        let output = run.env("PATH", format!("{}/bin:/bin", project.0.path().display())).output().unwrap();
        assert_eq!((&*output.stdout, output.status.code()), (printed.as_bytes(), Some(code)), "{program}");
    }
}

#[test]
fn hook_provides_the_init_process_and_the_stop_signal() {
    for (lines, signal) in
        [("init: true", Some("SIGTERM")), ("stop_signal: INT", Some("SIGINT")), ("init: false", None)]
    {
        let imported = Project::validator(lines).compose();
        assert_eq!(imported.variable("validator", "MYCELIUM_INIT").as_deref(), signal);
        assert_eq!(imported.pod().get("shareProcessNamespace"), None);
    }
    needs_drop(&Project::validator("init: true"), &[COMPOSE, &["--mount-hotkey"]].concat(), "init");
    let imported = Project::new(&[("app.json", &app(""))]).import(PM2);
    assert_eq!(imported.variable("sn", "MYCELIUM_INIT").unwrap(), "SIGINT");
}

#[test]
fn numbers_are_spelled_as_compose_and_node_spell_them() {
    let numbers = "4.0 1.10 -0.5 1e3 1e21 1e-7 0.00001 1000000.0 0755 089 0x1f 7 123456789012345678901234";
    let variables = |numbers: &str| {
        let entries: Vec<_> =
            ('A'..).zip(numbers.split(' ')).map(|(name, value)| format!("V{name}: {value}")).collect();
        format!("{{ {} }}", entries.join(", "))
    };
    let others = "1_000 +5 .5 '4.0' 1.2.3 0x0123456789abcdef0123456789abcdef01234567";
    let project = Project::validator(&format!("environment: {}", variables(&format!("{numbers} {others}"))));
    let (imported, expected) = (project.compose(), oracle(&project, &[]));
    for (name, value) in expected["validator"]["environment"].as_object().unwrap() {
        assert_eq!(*value, imported.variable("validator", name).unwrap());
    }
    Project::validator("environment: { DAY: 2026-01-31 }").fails(COMPOSE, "compose.yaml:4", "put it in quotes");

    // Printed by Node.js 20.
    let expected = "4 1.1 -0.5 1000 1e+21 1e-7 0.00001 1000000 493 89 31 7 1.2345678901234569e+23";
    let imported = Project::new(&[("app.json", &app(&format!("env: {}", variables(numbers))))]).import(PM2);
    for (name, value) in ('A'..).zip(expected.split(' ')) {
        assert_eq!(imported.variable("sn", &format!("V{name}")).unwrap(), value);
    }
    let project = Project::new(&[("app.yaml", "{ name: sn, script: validator.py, args: [2.50], env: { A: 4.0 } }")]);
    let imported = project.import(&["app.yaml", "--netuid=7", "--image=subnet"]);
    assert_eq!((imported.variable("sn", "A").unwrap(), &*imported.command("sn")[2]), ("4".into(), "2.5"));
}

#[test]
fn empty_entrypoint_secrets_and_security_options_are_converted() {
    let file = "services:
  validator: { image: subnet, entrypoint: '', command: run it, secrets: [token], security_opt: ['no-new-privileges:true'] }
secrets: { token: { file: ./token.txt } }";
    let imported = Project::new(&[("compose.yaml", file), ("token.txt", "a")]).compose();
    let container = imported.container("validator");
    assert_eq!((&container["command"], container.get("args")), (&json!(["run", "it"]), None));
    assert_eq!(container["volumeMounts"][0]["mountPath"], "/run/secrets/token");
    assert!(imported.notes.contains("--from-file=file=token.txt\n"), "{}", imported.notes);
    assert_eq!(container["securityContext"]["allowPrivilegeEscalation"], false);
}

#[test]
fn read_only_directory_that_no_secret_can_hold_is_copied() {
    let project = Project::validator("volumes: ['./models:/models:ro']");
    let imported = project.write("models/large/weights", "1").compose();
    let mount =
        json!({ "name": "volumes", "mountPath": "/models", "subPath": "bind+validator-models", "readOnly": true });
    assert_eq!(imported.container("validator")["volumeMounts"][0], mount);
    assert!(imported.notes.contains("models validator:/models\n"), "{}", imported.notes);
}

#[test]
fn validator_on_testnet_stays_there() {
    for lines in [
        "command: run --subtensor.network test",
        "environment: [NETWORK=test]",
        "environment: [BITTENSOR_NETWORK=testnet]",
        "command: sh -c 'run --subtensor.network $$NET'\nenvironment: [NET=test]",
        "command: sh -c 'run --subtensor.network $${NET:-test}'",
        "command: sh -c 'run --subtensor.network $${NET-test}'",
        "command: sh -c 'run --subtensor.network $${NET-finney}'\nenvironment: [NET=test]",
    ] {
        let imported = Project::validator(lines).compose();
        assert!(imported.spec()["networkRef"]["name"] == "test-7" && imported.notes.contains(", on testnet"));
        assert_eq!(imported.objects[0]["spec"]["chain"]["endpoints"], json!(["wss://test.finney.opentensor.ai:443"]));
    }
    let mixed = Project::validator("command: run --subtensor.network test\nenvironment: [BT_NETWORK=finney]");
    mixed.fails(COMPOSE, "compose.yaml:2", "both testnet and another endpoint");
    let notes = mixed.import(&["compose.yaml", "--network=mine"]).notes;
    assert!(notes.contains("check that the Network `mine` also uses testnet"), "{notes}");
}

#[test]
fn mention_of_testnet_does_not_move_a_validator_there() {
    let endpoint = "TESTNET_ENDPOINT=wss://test.finney.opentensor.ai:443";
    for (settings, problem) in [
        (format!("NETWORK=finney, '{endpoint}'"), "both testnet and another endpoint"),
        (format!("'{endpoint}'"), "do not show whether it is used"),
        ("DOCKER_NETWORK=test".into(), "do not show whether it is used"),
    ] {
        Project::validator(&format!("environment: [{settings}]")).fails(COMPOSE, "compose.yaml:2", problem);
    }
}

#[test]
fn deleting_the_output_deletes_no_volume() {
    let imported = Project::sample("validator").import(&["compose.yaml"]);
    assert!(imported.objects.iter().all(|object| object["kind"] != "PersistentVolumeClaim"));
    assert_eq!(imported.workload()["metadata"]["annotations"], json!({ "mycelium.network/volumes-size": "10Gi" }));
    let claim = |volume: &Value| volume["persistentVolumeClaim"]["claimName"] == "validator-sn7-owner-hot-volumes";
    assert!(items(&imported.pod()["volumes"]).any(claim));
}

#[test]
fn output_file_with_secrets_is_private() {
    let project = Project::sample("validator");
    let file = File::create(project.0.path().join("sn7.yaml")).unwrap();
    file.set_permissions(Permissions::from_mode(0o644)).unwrap();
    let mut import = Command::new(env!("CARGO_BIN_EXE_kubectl-mycelium"));
    import.args(["import", "compose.yaml"]).current_dir(&project.0).env_clear().stderr(Stdio::null());
    assert!(import.stdout(file.try_clone().unwrap()).status().unwrap().success());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}
