//! Tests the import of a pm2 app in a git clone.

use std::process::Command;

use serde_json::json;

use super::Project;

const LINE: &str = "pm2 start neurons/validator.py -- --netuid 7";

/// Creates a git clone whose branch tracks the branch `stable` at this URL.
pub(crate) fn clone_of(url: &str) -> Project {
    let project = Project::new(&[]);
    let commands: [&[&str]; 3] = [
        &["init", "--quiet", "--initial-branch=mine"],
        &["config", "remote.origin.url", url],
        &["config", "branch.mine.merge", "refs/heads/stable"],
    ];
    for args in commands {
        assert!(Command::new("git").args(args).current_dir(&project.0).status().unwrap().success());
    }
    project
}

#[test]
fn clone_names_the_repository_and_the_branch_to_follow() {
    for url in ["https://git.example/o/s.git", "git@git.example:o/s.git", "ssh://git@git.example:2222/o/s.git"] {
        let project = clone_of(url);
        let imported = project.import(&[LINE]);
        assert_eq!(imported.spec()["source"], json!({ "repository": "https://git.example/o/s.git", "ref": "stable" }));
        assert_eq!(imported.spec()["updates"], json!({}));
        assert_eq!(project.import(&[LINE, "--ref=next"]).spec()["source"]["ref"], "next");
        assert!(project.import(&[LINE, "--image=subnet"]).spec()["source"].is_null());
    }
    clone_of("/srv/mirror").fails(&[LINE], "command:1", "`/srv/mirror` is not supported");
    clone_of("https://git.example/s?token=hidden").fails(&[LINE], "command:1", "has a login or a query");
    Project::new(&[]).fails(&[LINE, "--ref=main"], "command:1", "need `--git URL`");
}

#[test]
fn login_of_the_url_goes_only_into_a_secret() {
    let imported = clone_of("https://me:hidden%2Ftoken@git.example/s").import(&[LINE]);
    let name = &imported.spec()["source"]["secretRef"]["name"];
    let secret = imported.objects.iter().find(|object| object["metadata"]["name"] == *name).unwrap();
    assert_eq!(secret["stringData"], json!({ "username": "me", "password": "hidden/token" }));
}

#[test]
fn paths_in_the_clone_lead_into_the_work_tree() {
    let project = clone_of("https://git.example/s");
    let root = project.0.path().canonicalize().unwrap();
    let imported =
        project.import(&[&format!("pm2 start {0}/validator.py --cwd {0}/app -- --netuid 7", root.display())]);
    assert_eq!(imported.command("validator")[1], "/code/subnet/validator.py");
    assert_eq!(imported.container("validator")["workingDir"], "/code/subnet/app");

    let line = format!("{LINE} --db=sqlite:///{0}/a.db {0}-other /var", root.display());
    let imported = project.import(&[&line]);
    assert_eq!(
        imported.command("validator")[4..6],
        ["--db=sqlite:////code/subnet/a.db", &format!("{}-other", root.display())]
    );
    imported.warns("command:1", "a path in the command is not copied");

    let url = format!("mysql:/{}:password@db", root.display());
    assert_eq!(project.import(&[&format!("{LINE} {url}")]).command("validator")[4], url);
    let line = "pm2 start '. env/bin/activate && python validator.py --netuid 7'";
    project.import(&[line]).warns("command:1", "without `activate`");
}

#[test]
fn image_has_a_python_that_the_project_allows() {
    for (file, text, version) in [
        (".python-version", "\u{feff}# ours\r\n3.10.14\r\n", "3.10"),
        ("pyproject.toml", "[project]\nrequires-python = \">=3.9, <3.12\" # torch", "3.11"),
        ("pyproject.toml", "requires-python='==3.13.*'", "3.13"),
        ("pyproject.toml", "requires-python = \"~=3.10.4\"", "3.10"),
        ("pyproject.toml", "python_version = \"3.9\"\npython = \"^3.13\"", "3.13"),
        ("setup.py", "setup(\n    python_requires=\">=3.8,<4\",\n)", "3.12"),
    ] {
        let imported = clone_of("https://git.example/s").write(file, text).import(&[LINE]);
        assert_eq!(imported.container("validator")["image"], format!("python:{version}"), "{text}");
    }
}

#[test]
fn old_environment_gives_the_versions() {
    let project = clone_of("https://git.example/s");
    for file in
        ["numpy-2.0.2.dist-info/RECORD", "torch-2.4.0+cpu.dist-info/RECORD", "subnet-1.dist-info/direct_url.json"]
    {
        project.write(format!("venv/lib/python3.10/site-packages/{file}"), "");
    }
    let imported = project.write("venv/pyvenv.cfg", "").import(&[LINE]);
    assert_eq!(imported.container("validator")["image"], "python:3.10");
    assert_eq!(imported.spec()["source"]["initialRequirements"], json!(["numpy==2.0.2", "torch==2.4.0"]));
}

#[test]
fn script_that_needs_pm2_is_an_error_with_two_flags() {
    let project = clone_of("https://git.example/s");
    project.import(&[LINE]).warns("command:1", "if it calls pm2");
    project.write("neurons/validator.py", "run([\n  'pm2',\n  'start', 'main.py'])");
    for (flag, value) in [("--command", "=python main.py --netuid 7"), ("--accept=no-pm2", "")] {
        project.fails(&[LINE], "command:1", flag);
        assert_eq!(
            project.import(&[LINE, &format!("{flag}{value}")]).command("validator")[1] == "main.py",
            !value.is_empty()
        );
    }
    for good in ["import bittensor\nsystem('pm2 restart all')", "'''Run: pm2 start neurons/validator.py'''"] {
        assert!(!project.write("neurons/validator.py", good).import(&[LINE]).notes.contains("calls pm2"));
    }
}

#[test]
fn flags_set_gpus_and_replace_the_memory_limit_of_pm2() {
    let (project, line) = (clone_of("https://git.example/s"), "pm2 start validator.py --max-memory-restart 1G");
    let limits = |flags: &[&str]| {
        project.import(&[&[line, "--netuid=7"], flags].concat()).container("validator")["resources"]["limits"].clone()
    };
    project.fails(&[line, "--netuid=7"], "command:1", "--memory-limit");
    assert_eq!(limits(&["--memory-limit=8g", "--gpus=2"]), json!({ "memory": "8Gi", "nvidia.com/gpu": "2" }));
    assert_eq!(limits(&["--memory-limit=0"]), json!({}));
}

#[test]
fn second_app_with_a_port_is_no_updater() {
    let apps = json!({ "apps": [{ "script": "validator.py" }, { "script": "api.py", "args": "--port 9000" }] });
    let project = clone_of("https://git.example/s");
    let imported = project.write("apps.json", apps.to_string()).import(&["apps.json", "--netuid=7"]);
    assert!(!imported.notes.contains("as an updater"), "{}", imported.notes);
    imported.warns("apps.json:1", "`--service validator --service api`");
}

#[test]
fn logins_of_the_home_directory_are_mentioned() {
    let project = clone_of("https://git.example/s");
    assert!(!project.import(&[LINE]).notes.contains(".netrc"));
    project.write(".netrc", "password hidden").import(&[LINE]).warns("command:1", "`~/.netrc`");
}

#[test]
fn clone_at_a_release_tag_follows_newer_releases_and_any_other_commit_needs_a_decision() {
    let project = clone_of("https://git.example/s");
    let git = |script: &str| {
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&project.0).status().unwrap().success());
    };
    git(
        "git -c user.name=a -c user.email=a@git.example commit -q --allow-empty -m a; git checkout -q --detach; git tag latest",
    );
    let pinned = project.import(&[LINE]);
    pinned.warns("command:1", "would never be updated");
    let commit = pinned.spec()["source"]["ref"].as_str().unwrap();

    git("git tag v1.9.0; git tag v1.10.0+build");
    let following = project.import(&[LINE]);
    assert_eq!(following.spec()["updates"], json!({ "versions": ">=1.10.0" }));
    assert!(following.spec()["source"]["ref"].is_null());
    let chosen = project.import(&[LINE, "--revision", commit]);
    assert!(chosen.spec()["updates"].is_null() && !chosen.notes.contains("would never be updated"));
}
