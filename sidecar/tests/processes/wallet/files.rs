//! Tests the files of a wallet, and `exec`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use sidecar_metagraph::keys::{KeyError, parse_hotkey, public_hotkey};

use super::super::keys::Process;
use super::super::{seed, until};
use super::{Devchain, Pod, start};

/// The coldkey of all neurons, `//Ferdie`.
const COLDKEY: &str = "5CiPPseXPECbkjWCa6MnjNokrgYjMqmKndv2rSnekmSK2DjL";

fn exec(socket: &Path, home: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
    command.arg("exec").arg("--socket").arg(socket).args(arguments).env("HOME", home).env_remove("XDG_STATE_HOME");
    command
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, part: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && error.contains(part), "{:?}: {error}", output.status);
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

#[test]
fn sidecar_writes_the_wallet_of_its_mode_before_it_responds() {
    let chain = Devchain::start(&[(1, 5000)]);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let flags = |mode: &str| {
        [format!("--wallet-mode={mode}"), format!("--wallet-dir={}", path(mode).display()), "--wallet-hotkey=h".into()]
    };
    let hook = format!("--hook-dir={}", path("hook").display());
    let mode_of = |name: &str| fs::metadata(path(name)).unwrap().permissions().mode() & 0o777;

    let pod = start(&chain, &[&flags("sidecar").each_ref().map(String::as_str)[..], &[&hook]].concat());
    let public = fs::read(path("sidecar/hotkeys/h")).unwrap();
    assert_eq!(public_hotkey(&public).unwrap(), pod.hotkey);
    assert!(matches!(parse_hotkey(&public), Err(KeyError::NoSecret)));
    assert_eq!(read_json(&path("sidecar/coldkeypub.txt"))["ss58Address"], COLDKEY);
    assert_eq!(read_json(&path("hook/wallet.json"))["hotkey"], json!(pod.hotkey));
    assert_eq!((mode_of("sidecar/hotkeys/h"), mode_of("hook/sitecustomize.py")), (0o644, 0o644));

    let _pod = start(&chain, &flags("mounted").each_ref().map(String::as_str));
    assert_eq!(read_json(&path("mounted/hotkeys/h"))["secretSeed"], hex::encode_prefixed(seed(1)));
    assert_eq!(mode_of("mounted/hotkeys/h"), 0o640);

    // A public wallet must not replace the real key.
    let key = fs::read(path("mounted/hotkeys/h")).unwrap();
    let other = Pod::new("miner", 1);
    other.configure(&super::network(&chain));
    let mut command = other.command();
    command.args(["--wallet-mode=sidecar", "--wallet-hotkey=h", "--wallet-dir"]).arg(path("mounted"));
    assert_fails(&command.output().unwrap(), 1, "never overwritten");
    assert_eq!(fs::read(path("mounted/hotkeys/h")).unwrap(), key);
}

#[test]
fn exec_runs_a_command_beside_a_sidecar_that_has_only_flags() {
    let chain = Devchain::start(&[(1, 5000)]);
    let pod = Pod::new("validator", 1);
    let (socket, home) = (pod.path("sidecar.sock"), pod.path("home"));
    let script =
        r#"cat "$BT_WALLET_PATH/$BT_WALLET_NAME/hotkeys/$BT_WALLET_HOTKEY" && echo && echo "$PYTHONPATH"; exit 7"#;
    let mut first =
        exec(&socket, &home, &["--wallet-name", "my wallet", "--wallet-hotkey", "h", "--", "sh", "-c", script]);
    // A process manager can start the program first.
    let first = first.env("PYTHONPATH", "/app").stdout(Stdio::piped()).spawn().unwrap();
    let mut run = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
    run.args(["run", "--kind=validator", "--wallet-mode=sidecar", "--netuid=1", "--endpoint", &chain.endpoint()]);
    for (flag, name) in
        [("socket", "sidecar.sock"), ("hotkey-file", "hotkey"), ("data-dir", "data"), ("lease-file", "lease")]
    {
        run.arg(format!("--{flag}={}", pod.path(name).display()));
    }
    let _sidecar = Process(run.stderr(Stdio::null()).spawn().unwrap());

    let output = first.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(7));
    let text = String::from_utf8(output.stdout).unwrap();
    let (file, python_path) = text.trim().split_once('\n').unwrap();
    assert_eq!(public_hotkey(file.as_bytes()).unwrap(), pod.hotkey);
    let hook = python_path.strip_suffix(":/app").unwrap();
    assert!(Path::new(hook).join("sitecustomize.py").is_file() && Path::new(hook).starts_with(&home), "{hook}");

    let started = pod.path("started");
    let mut sleeper = exec(&socket, &home, &["--", "sh", "-c", r#"touch "$0" && exec sleep 120"#]);
    let mut sleeper = sleeper.arg(&started).spawn().unwrap();
    until("the command", || started.exists().then_some(()));
    assert!(Command::new("kill").arg(sleeper.id().to_string()).status().unwrap().success());
    assert_eq!(sleeper.wait().unwrap().signal(), Some(15));
}

#[test]
fn exec_names_what_is_wrong_and_overwrites_no_wallet() {
    let chain = Devchain::start(&[(1, 5000)]);
    let (pod, strict) = (start(&chain, &["--wallet-mode=sidecar"]), start(&chain, &[]));
    let home = pod.path("home");
    let run = |socket: &Path, arguments: &[&str]| exec(socket, &home, arguments).output().unwrap();
    let socket = pod.path("sidecar.sock");
    assert_fails(&run(&pod.path("none.sock"), &["--wait-s=0", "--", "true"]), 1, "is it running?");
    assert_fails(&run(&strict.path("sidecar.sock"), &["--", "true"]), 1, "start it with `--wallet-mode sidecar`");
    assert_fails(&run(&socket, &["--wallet-name=../a", "--", "true"]), 1, "--wallet-name: `../a`");
    assert_fails(&run(&socket, &["--", "no-such-program"]), 127, "cannot run `no-such-program`");

    let wallet = home.join(".bittensor/wallets/default");
    fs::create_dir_all(wallet.join("hotkeys")).unwrap();
    for name in ["hotkeys/default", "coldkeypub.txt"] {
        fs::write(wallet.join(name), "mine").unwrap();
    }
    let into_wallet =
        |hotkey| run(&socket, &["--wallet-path=~/.bittensor/wallets", "--wallet-hotkey", hotkey, "--", "true"]);
    assert_fails(&into_wallet("default"), 1, "never overwritten");
    assert!(into_wallet("public").status.success() && into_wallet("public").status.success());
    for name in ["hotkeys/default", "coldkeypub.txt"] {
        assert_eq!(fs::read_to_string(wallet.join(name)).unwrap(), "mine");
    }
}
