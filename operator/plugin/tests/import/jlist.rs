//! Tests the import of `pm2 jlist` output.

use std::path::Path;

use serde_json::{Value, json};

use crate::Project;
use crate::git::clone_of;

const FLAGS: &str = "--netuid 7 --wallet.name w --wallet.hotkey h --token=hidden-api-token";

fn process(name: &str, directory: &Path, interpreter: &str, script: &str, args: &[&str]) -> Value {
    let env = json!({
        "HOME": "/home/me", "SSH_AUTH_SOCK": "/agent", "PM2_HOME": "/home/me/.pm2", "unique_id": "1", name: {},
        "OF_SHELL": "hidden-shell", "TOKEN": "hidden-api-token", "WORKERS": 4, "PYTHONPATH": directory.join("src"),
    });
    json!({ "pid": 1, "name": name, "pm2_env": {
        "name": name, "status": "online", "pm_cwd": directory, "pm_exec_path": directory.join(script), "exec_interpreter": interpreter,
        "args": args, "node_args": [], "kill_timeout": 9000, "env": env,
    } })
}

/// Creates a git clone and a pm2 list with its validator, an updater, a stopped app and another subnet's app.
fn host(interpreter: &str, script: &str, args: &[&str]) -> Project {
    let project = clone_of("https://git.example/s");
    let (root, flags) = (project.0.path().canonicalize().unwrap(), FLAGS.split(' ').collect::<Vec<_>>());
    let mut list = json!([
        process("other", Path::new("/missing"), "python3", "miner.py", &["--netuid", "70"]),
        process("vali-updater", &root, "bash", "run.sh", &flags),
        process("vali-old", &root, "python3", "main.py", &flags),
        process("vali", &root, interpreter, script, args),
    ]);
    list[1]["pm2_env"]["cron_restart"] = json!("0 * * * *");
    list[1]["pm2_env"]["status"] = json!("stopped");
    list[2]["pm2_env"]["status"] = json!("stopped");
    project.write("run.sh", "git pull && pm2 restart vali").write("main.py", "").write(".env", "WORKERS=1\nOF_FILE=1");
    project.write("list", format!("\x1b[32m[PM2] \x1b[39mSpawning the daemon\n{list}"));
    project
}

#[test]
fn running_program_of_the_clone_is_chosen_with_its_own_variables() {
    let project = host("/home/me/venv/bin/python", "main.py", &FLAGS.split(' ').collect::<Vec<_>>());
    let imported = project.import(&["list"]);
    assert_eq!(imported.names("containers"), ["vali"]);
    assert_eq!(imported.command("vali").join(" "), format!("python main.py {FLAGS}"));
    assert_eq!(imported.spec()["source"], json!({ "repository": "https://git.example/s", "ref": "stable" }));
    assert_eq!(imported.pod()["terminationGracePeriodSeconds"], 9);
    let kept = json!({ "TOKEN": "hidden-api-token", "WORKERS": "4", "OF_FILE": "1", "PYTHONPATH": "/code/subnet/src", "IMPORTED_1": "--token=hidden-api-token" });
    assert_eq!(imported.objects[1]["stringData"], kept);
    imported.says("note", "list:1", "HOME,PM2_HOME,SSH_AUTH_SOCK,unique_id");
    imported.warns("list:1", "OF_SHELL");
    assert!(imported.notes.contains("pm2 restart vali-updater --cron-restart 0\n"));
    assert!(
        imported.notes.contains("pm2 stop vali-updater vali && pm2 save") && imported.notes.contains(" /code/subnet\n")
    );

    let imported = project.import(&["list", "--keep-env=OF_SHELL", "--env=WORKERS=2"]);
    assert_eq!(["OF_SHELL", "WORKERS"].map(|name| imported.secret("vali", name).unwrap()), ["hidden-shell", "2"]);

    let (elsewhere, list) = (Project::new(&[]), project.0.path().join("list"));
    let list = list.to_str().unwrap();
    elsewhere.fails(&[list], list, "`other`, `vali-updater`, `vali` with --service");
    for flag in ["--netuid=7", "--service=vali"] {
        assert_eq!(elsewhere.import(&[list, flag]).objects, project.import(&["list"]).objects);
    }
}

#[test]
fn programs_of_the_host_become_those_of_the_container() {
    for (interpreter, script, args, expected) in [
        ("none", "/usr/bin/bash", ["-c", "python main.py --a"], "python main.py --a"),
        ("none", "/home/me/.local/bin/uv", ["run", "main.py"], "uv run main.py"),
        ("python3", ".venv/bin/uvicorn", ["app", "--a"], "uvicorn app --a"),
        ("none", "bin/start", ["a", "b"], "./bin/start a b"),
    ] {
        let imported = host(interpreter, script, &args).import(&["list", "--netuid=7"]);
        assert_eq!(imported.command("vali").join(" "), expected);
    }
}

#[test]
fn empty_or_cut_list_is_an_error_without_its_values() {
    for (text, message) in [("[PM2] started\n[]", "pm2 has no apps"), (r#"[{"pm2_env": "hidden"#, "is incomplete")] {
        Project::new(&[("list.json", text)]).fails(&["list.json"], "list.json:1", message);
    }
}
