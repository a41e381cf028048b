//! Tests that a key only reaches a container or the cluster if the user asks for it, and that a coldkey never does.

use std::io::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;

use crate::{PHRASE, Project, SEED};

const ARGS: &[&str] = &["compose.yaml", "--netuid=7"];

fn with<'a>(flags: &[&'a str]) -> Vec<&'a str> {
    [ARGS, flags].concat()
}

fn key_file() -> String {
    json!({ "secretSeed": format!("0x{SEED}") }).to_string()
}

fn with_variables(lines: &str) -> Project {
    let project = Project::validator("env_file: .env");
    project.write(".env", lines);
    project
}

#[test]
fn each_form_of_a_key_needs_the_flag() {
    let encoded = BASE64_STANDARD.encode(key_file());
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    packed.write_all(key_file().as_bytes()).unwrap();
    for (name, value) in [
        ("V", PHRASE.to_owned()),
        ("V", format!("{PHRASE}//1")),
        ("V", PHRASE.to_uppercase().replace(' ', ",")),
        ("V", PHRASE.replace("walk", "wolk")),
        ("V", json!({ "words": PHRASE.split(' ').collect::<Vec<_>>() }).to_string()),
        ("V", key_file()),
        ("V", json!(key_file()).to_string()),
        ("V", encoded.clone()),
        ("V", format!("{}\n{}", &encoded[..76], &encoded[76..])),
        ("V", BASE64_STANDARD.encode(&encoded)),
        ("V", BASE64_STANDARD.encode(PHRASE)),
        ("V", BASE64_STANDARD.encode(packed.finish().unwrap())),
        ("V", key_file().bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()),
        ("PRIVATE_KEY", SEED.repeat(2)),
        ("MINER_KEY", format!("0x{SEED}")),
        ("SEED", format!("0x{SEED}//1")),
        ("SEED", BASE64_STANDARD.encode([7; 32])),
    ] {
        let project = Project::validator(&format!("environment: {}", json!({ name: value })));
        let flag = format!("--mount-hotkey={name}");
        project.fails(ARGS, "compose.yaml:4: ", &flag);
        // The flag must name the variable, because the variable's name does not rule out a coldkey.
        project.fails(&with(&["--mount-hotkey"]), "compose.yaml:4: ", &flag);
        let imported = project.import(&with(&[&flag]));
        assert_eq!(imported.spec()["wallet"]["mode"], "Mounted");
        assert_eq!(imported.secret("validator", name).unwrap(), value);
    }
}

#[test]
fn only_the_program_gets_the_hotkey() {
    let file = "services:\n  validator: { image: a, env_file: .env }\n  db: { image: b, env_file: .env }";
    let project = Project::new(&[("compose.yaml", file), (".env", &format!("HOTKEY_SEED={SEED}"))]);
    project.fails(ARGS, ".env:1: ", "`--mount-hotkey`");
    let imported = project.import(&with(&["--mount-hotkey"]));
    assert_eq!(imported.variable("validator", "HOTKEY_SEED").unwrap(), SEED);
    assert_eq!(imported.variable("db", "HOTKEY_SEED"), None);
    assert!(imported.notes.contains("btcli wallet regen-hotkey"));

    let without = project.import(&with(&["--env=HOTKEY_SEED="]));
    assert!(!format!("{without:?}").contains(SEED) && without.spec()["wallet"]["mode"].is_null());
}

#[test]
fn no_flag_passes_a_coldkey() {
    let encrypted = BASE64_STANDARD.encode([&b"$NACL"[..], &[200; 90]].concat());
    let project = with_variables(&format!(
        "COLDKEY_MNEMONIC={PHRASE}\nCOLD_SEED={SEED}\nCOPY=$COLD_SEED\nFILE={encrypted}\nCOLDKEY_PASSWORD=hidden\nA=1"
    ));
    for flag in ["--mount-hotkey", "--not-a-key"] {
        let imported = project.import(&with(&[&format!("{flag}=COLDKEY_MNEMONIC,COLD_SEED,COPY,FILE")]));
        assert_eq!(imported.objects[1]["stringData"], json!({ "A": "1" }));
        imported.warns(".env:1", "coldkey");
    }
    for command in [format!("btcli w regen_coldkey --mnemonic {PHRASE}"), "run ${COLD_SEED}".into()] {
        let project = Project::validator(&format!("command: {command}"));
        project.write(".env", format!("COLD_SEED={SEED}"));
        project.fails(&with(&["--mount-hotkey=command"]), "compose.yaml:4: ", "never");
    }
}

#[test]
fn mounted_files_are_checked() {
    for (mount, file, content, is_cold) in [
        ("./.env:/app/.env", ".env", format!("HOTKEY_SEED={SEED}\nCOLDKEY_MNEMONIC='{PHRASE}'"), true),
        ("./.env:/app/.env", ".env", format!("# my coldkey\n# {PHRASE}"), true),
        ("./a.yaml:/a.yaml", "a.yaml", format!("coldkey:\n  name: a\n  seed: {SEED}"), true),
        ("./keys:/keys:ro", "keys/coldkey", "anything".into(), true),
        ("./key:/keys/coldkey", "key", key_file(), true),
        ("./config:/config:ro", "config/a.json", key_file(), false),
        ("./hotkeys/a:/key", "hotkeys/a", "anything".into(), false),
    ] {
        let project = Project::validator(&format!("volumes: ['{mount}']"));
        project.write(file, content).fails(ARGS, "compose.yaml:4: ", file);
        let (list, notes) = project.run(&with(&[&format!("--mount-hotkey={file}")]), "");
        assert_eq!(list.is_none(), is_cold, "{notes}");
    }
}

#[test]
fn hotkey_that_links_to_the_coldkey_is_refused() {
    let project = Project::validator("");
    let wallet = project.0.path().join(".bittensor/wallets/default");
    project.write(wallet.join("coldkey"), "hidden").write(wallet.join("hotkeys/other"), "");
    std::os::unix::fs::symlink("../coldkey", wallet.join("hotkeys/default")).unwrap();
    project.fails(ARGS, "compose.yaml:2: ", "coldkey");
}

#[test]
fn keys_in_commands_reach_only_secrets() {
    for arguments in [format!("--hotkey-mnemonic {PHRASE}"), format!("--hotkey-seed=0x{SEED}")] {
        let project = Project::validator(&format!("command: run {arguments}\nhealthcheck:\n  test: run {arguments}"));
        project.write("pm2.json", json!({ "script": "validator.py", "args": arguments }).to_string());
        for input in ["compose.yaml", "pm2.json", &format!("pm2 start validator.py -- {arguments}")] {
            project.fails(&[input, "--netuid=7", "--image=a"], "", "--mount-hotkey");
            let imported = project.import(&[input, "--netuid=7", "--image=a", "--mount-hotkey"]);
            assert!(imported.command("validator").join(" ").ends_with(&arguments));
        }
    }
}

#[test]
fn other_fields_and_messages_have_no_key() {
    for lines in [
        "working_dir: /${HOTKEY_SEED}".into(),
        "env_file: ${HOTKEY_SEED}".into(),
        "volumes: ['./${HOTKEY_SEED}:/a.txt']".into(),
        format!("mem_limit: {PHRASE}"),
    ] {
        let project = Project::validator(&lines);
        project.write(".env", format!("HOTKEY_SEED={SEED}")).fails(&with(&["--mount-hotkey"]), "compose.yaml:", "key");
    }
    Project::validator(&format!("environment: [{PHRASE}]")).compose().warns("compose.yaml:4", "key");
}

#[test]
fn keys_in_secrets_and_configs_of_compose_are_not_uploaded() {
    let file = format!(
        "services:\n  validator: {{ image: a, secrets: [a], configs: [b] }}\n\
         secrets: {{ a: {{ file: coldkey }} }}\nconfigs: {{ b: {{ content: {PHRASE} }} }}"
    );
    let project = Project::new(&[("compose.yaml", &file), ("coldkey", PHRASE)]);
    project.fails(&["compose.yaml", "--netuid=7", "--drop=configs.b"], "compose.yaml:2", "coldkey");
    project.fails(&["compose.yaml", "--netuid=7"], "compose.yaml:2", "--drop configs.b");
}

#[test]
fn other_values_are_no_keys() {
    let hash = "ab".repeat(32);
    let lines = format!(
        "API_KEY={hash}\nSECRET_KEY={hash}\nWALLET_API_TOKEN={hash}\nGENESIS_HASH=0x{hash}\nIMAGE=wallet@sha256:{hash}\n\
         COLDKEY_PUBLIC_KEY=0x{hash}\nRANDOM_SEED={hash}\nSEED=42\nWALLET_NAME=coldkey\nHOTKEY_MNEMONIC=\nCOLDKEY_PASSWORD=\n\
         COLDKEY=5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY\nFLAGS={}\nJWT_SECRET={}\n\
         PROMPT=please rate the answer and explain why you think that they are",
        "true,false,".repeat(40),
        BASE64_STANDARD.encode([7; 32]),
    );
    let project = Project::validator("env_file: .env\nvolumes: ['./.env:/app/.env', './files:/files:ro']");
    project.write(".env", &lines).write("files/start.sh", r#"jq '."secretSeed"' "$1" | grep -v '$NACL'"#);
    project.write("files/coldkeypub.txt", json!({ "accountId": hash, "publicKey": format!("0x{hash}") }).to_string());
    let imported = project.compose();
    for (name, value) in lines.lines().filter_map(|line| line.split_once('=')) {
        assert_eq!(imported.variable("validator", name).unwrap(), value);
    }
}

#[test]
fn wrong_guess_has_a_way_out() {
    let project = with_variables(&format!("TASK_SEED={SEED}\nCOPY=$TASK_SEED"));
    project.fails(ARGS, ".env:", "--not-a-key=TASK_SEED");
    let imported = project.import(&with(&["--not-a-key=TASK_SEED"]));
    assert_eq!(imported.variable("validator", "COPY").unwrap(), SEED);
    assert!(imported.spec()["wallet"]["mode"].is_null());
}

#[test]
fn second_service_with_the_hotkey_is_named_with_the_flag_that_gives_it_the_key() {
    let file = "services:\n  validator: { image: a, env_file: .env }\n  setter: { image: b, env_file: .env }";
    let project = Project::new(&[("compose.yaml", file), (".env", &format!("HOTKEY_PHRASE={PHRASE}"))]);
    let imported = project.import(&with(&["--mount-hotkey"]));
    imported.warns(".env:1", "`--service validator --service setter`");
    assert!(imported.secret("setter", "HOTKEY_PHRASE").is_none() && !imported.notes.contains("--not-a-key"));
}
