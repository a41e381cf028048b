//! Tests the import of pm2 ecosystem files and command lines.

use serde_json::json;

use crate::Project;

const LINE: &str = "pm2 start neurons/validator.py --name sn --interpreter python3 -- --netuid 7 --wallet.name w";

#[test]
fn ecosystem_file_gives_the_app_with_the_wallet() {
    let project = Project::sample("pm2");
    let imported = project.import(&["ecosystem.config.js", "--image=subnet", "-v"]);
    imported.says("note", "ecosystem.config.js:12", "`min_uptime` is left out");
    assert_eq!(imported.workload()["metadata"]["name"], "sn21-owner-hot");
    assert_eq!(imported.names("containers"), ["validator"]);
    assert_eq!(
        imported.command("validator").join("|"),
        "python3|neurons/validator.py|--netuid|21|--wallet.name|owner|--wallet.hotkey|hot|--subtensor.network|finney|--note|two words"
    );
    for (name, value) in [("WORKERS", "4"), ("PRICE", "$5"), ("WANDB_API_KEY", "hidden-wandb")] {
        assert_eq!(imported.variable("validator", name).unwrap(), value);
    }
    for (line, key) in [(8, "cwd"), (11, "env_production"), (16, "updater")] {
        imported.warns(&format!("ecosystem.config.js:{line}"), &format!("`{key}` is left out"));
    }

    assert!(imported.notes.contains("pm2 stop updater validator"));

    let services = ["--service=validator", "--service=updater", "--drop=stop_signal"];
    let both = project.import(&[&["ecosystem.config.js", "--image=subnet"], &services[..]].concat());
    assert_eq!(both.spec()["sidecar"]["containers"], json!(["validator", "updater"]));
    assert_eq!(both.command("updater"), ["bash", "scripts/update.sh", "--every", "60"]);
    let started =
        project.import(&["pm2 start ecosystem.config.js --only validator --env production", "--image=subnet"]);
    assert_eq!(started.variable("validator", "WORKERS").unwrap(), "16");
}

#[test]
fn all_forms_of_an_app_give_the_same_objects() {
    let app = r#"{ "name": "sn", "script": "neurons/validator.py", "args": ["--netuid", 7, "--wallet.name", "w"] }"#;
    let project = Project::new(&[
        ("pm2.json", &format!("{{ \"apps\": [{app}] }}")),
        ("app.json", app),
        ("app.config.mjs", &format!("'use strict';\nexport default {{ apps: [{app},] }}")),
        ("pm2.yml", "apps:\n- name: sn\n  script: python3 neurons/validator.py\n  args: --netuid 7 --wallet.name w"),
        ("command.txt", &format!("$ {LINE} # copied\n")),
    ]);
    let expected = project.import(&[LINE, "--image=subnet"]);
    assert_eq!(expected.command("sn"), ["python3", "neurons/validator.py", "--netuid", "7", "--wallet.name", "w"]);
    for file in ["pm2.json", "app.json", "app.config.mjs", "pm2.yml", "command.txt"] {
        assert_eq!(project.import(&[file, "--image=subnet"]).objects, expected.objects, "{file}");
    }
    for input in [LINE, app] {
        assert_eq!(project.run(&["-", "--image=subnet"], input).0.unwrap()["items"], json!(expected.objects));
    }
}

#[test]
fn script_runs_from_a_git_revision() {
    let revision = "a".repeat(40);
    let imported = Project::sample("script").import(&[
        "start.sh",
        "--git=https://hidden@git.example/subnet",
        "--revision",
        &revision,
        "--verbose",
    ]);
    let source = &imported.spec()["source"];
    assert_eq!([&source["repository"], &source["ref"]], ["https://git.example/subnet", &revision]);
    assert!(imported.spec()["updates"].is_null() && imported.spec()["state"]["size"] == "10Gi");
    let miner = imported.container("miner");
    assert_eq!([&miner["image"], &miner["workingDir"]], ["python:3.12", "/code/subnet/app"]);
    assert!(imported.command("miner").join("|").ends_with("|8200|--token|hidden $token|--price|$5"));
    assert_eq!(imported.spec()["axon"], json!({ "exposure": "HostPort", "port": 8200 }));
    assert_eq!(imported.pod()["terminationGracePeriodSeconds"], 45);
    imported.warns("start.sh:3", "a command is left out");
    for key in ["time", "update_env", "watch"] {
        imported.says("note", "start.sh:4", &format!("`{key}` is left out"));
    }
}

#[test]
fn nothing_is_run() {
    for (text, line) in [
        ("require('fs').writeFileSync('ran', '')\nmodule.exports = { script: 'miner.py' }", 1),
        ("module.exports = {\n  script: process.env.OF_SHELL }", 2),
        ("module.exports = {\n  script: `${require('fs').writeFileSync('ran', '')}` }", 2),
        ("module.exports = { script: 'miner.py' }\n\nmodule.exports.script = 'validator.py'", 3),
    ] {
        let project = Project::new(&[("app.js", text)]);
        project.fails(&["app.js"], &format!("app.js:{line}"), "never runs JavaScript");
        assert!(!project.0.path().join("ran").exists());
    }
    let project = Project::new(&[]);
    project.fails(&["pm2 start miner.py -- --netuid $(cat netuid)"], "command:1", "never runs a command");
    project.fails(&["pm2 start miner.py -- --key $OF_SHELL"], "command:1", "`OF_SHELL` is not set");
    project.fails(&[LINE], "command:1", "pass `--image IMAGE`, or `--git URL`");
}

#[test]
fn axon_and_the_ports_of_the_flag_are_opened() {
    let line = format!("{LINE} --axon.port 8099 --redis-port 6379 --api http://localhost:1");
    let imported = Project::new(&[]).import(&[&line, "--image=subnet", "--port=8099/udp", "--port=127.0.0.1:81:80"]);
    let opened: Vec<_> =
        imported.notes.lines().filter_map(|line| line.strip_prefix("opens: ")?.split(',').next()).collect();
    assert_eq!(opened, ["81/tcp on 127.0.0.1", "8099/tcp on all addresses", "8099/udp on all addresses"]);
    imported.warns("command:1", "(check --redis.port)");
    imported.warns("command:1", "`--api` names a local server");
    let closed = Project::new(&[]).import(&[&line, "--image=subnet", "--close-port=8099"]);
    assert!(!closed.spec().to_string().to_lowercase().contains("hostport"));
}

#[test]
fn suggested_flags_work_in_a_shell_whatever_an_app_is_called() {
    let project = crate::git::clone_of("https://git.example/s");
    for name in ["my api", "$(exit 1)", "it's", "-x", "a\tb"] {
        let apps = serde_json::json!({ "apps": [{ "script": "validator.py" }, { "name": name, "script": "api.py", "args": "--port 9000" }] });
        let notes = project.write("apps.json", apps.to_string()).import(&["apps.json", "--netuid=7"]).notes;
        let flags = notes.split('`').find(|part| part.starts_with("--service")).unwrap();
        let script = format!("printf '%s\\0' apps.json --netuid=7 {flags}");
        let words = std::process::Command::new("bash").args(["-c", &script]).output().unwrap().stdout;
        let words = String::from_utf8(words).unwrap();
        let imported = project.import(&words.split_terminator('\0').collect::<Vec<_>>());
        assert_eq!(imported.spec()["sidecar"]["containers"].as_array().unwrap().len(), 2, "{flags}");
    }
}
