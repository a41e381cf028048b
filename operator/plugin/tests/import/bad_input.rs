//! Tests that each error names the file, the line and the fix, and that nothing is printed to standard output.

use std::fmt::Write as _;

use crate::Project;

const ARGS: &[&str] = &["compose.yaml", "--netuid=7"];

#[test]
fn wrong_values_name_their_line() {
    for (lines, message) in [
        ("command: run ${TOKEN}", "`TOKEN` is not set: add it to `.env`, or pass `--env TOKEN=VALUE`"),
        ("command: run ${TOKEN", "is not closed"),
        ("command: run ${TOKEN/a/b}", "is invalid: write"),
        ("command: run 'a", "a quote is not closed"),
        ("command: run --netuid 8", "for netuid 8, but --netuid is 7"),
        ("command: run --wallet.name ../hidden", "`--wallet.name` is invalid"),
        ("env_file: .env", "`.env` is missing: create it"),
        ("env_file: .", "is not a regular file"),
        ("ports: ['80:http']", "the port is invalid"),
        ("volumes: ['data:data']", "no valid target"),
        ("mem_limit: much", "`much` is invalid: enter a size"),
        ("stop_grace_period: 10", "enter a duration"),
        ("depends_on: [db]", "there is no service `db`"),
        ("extends: validator", "has a cycle"),
        ("image: other", "occurs twice"),
        ("ports: !reset []", "`!reset` is not supported"),
        ("command: hidden: b", "invalid YAML"),
    ] {
        Project::validator(lines).fails(ARGS, "compose.yaml:4: ", message);
    }
}

#[test]
fn files_that_say_too_little_name_the_flag() {
    for (file, line, message) in [
        ("", 1, "neither Compose nor pm2"),
        ("kind: Deployment", 1, "neither Compose nor pm2"),
        ("services:", 1, "0 services"),
        ("services: [a]", 1, "a mapping is expected"),
        ("services:\n  app: { image: subnet }", 2, "pass `--role validator` or `--role miner`"),
        ("services:\n  miner: { image: subnet }", 2, "pass --netuid"),
        ("services:\n  miner:\n    build: .", 3, "pass `--image miner=IMAGE`"),
        ("services:\n  a: { image: x }\n  b: { image: y }", 2, "choose one with --service"),
        (
            "services:\n  miner: { image: x, command: --netuid 1, depends_on: [b] }\n  b: { image: y, depends_on: [miner] }",
            2,
            "cycle",
        ),
    ] {
        Project::new(&[("compose.yaml", file)]).fails(&["compose.yaml"], &format!("compose.yaml:{line}: "), message);
    }
    Project::new(&[]).fails(ARGS, "cannot read `compose.yaml`", "");
    Project::validator("").fails(&["compose.yaml", "--env-file=prod.env"], "cannot read `prod.env`", "");
}

#[test]
fn errors_in_env_files_show_no_value() {
    for (line, message) in [
        ("hidden words", "write NAME=VALUE"),
        ("A='hidden", "a quote is not closed"),
        ("A='a'hidden", "text follows the closing quote"),
        ("A=pass$hidden", "put the value in single quotes"),
    ] {
        Project::validator("").write(".env", format!("B='two\nlines'\n{line}")).fails(ARGS, ".env:3: ", message);
    }
}

#[test]
fn hotkeys_are_not_read() {
    for lines in ["env_file: FILE", "extends: { file: FILE, service: a }"] {
        for file in ["~/.bittensor/wallets/w/hotkeys/h", "link", "copy"] {
            let project = Project::validator(&lines.replace("FILE", file));
            project.write(".bittensor/wallets/w/hotkeys/h", "A=hidden").write("copy", r#"{"secretSeed": "hidden"}"#);
            std::os::unix::fs::symlink(".bittensor/wallets/w/hotkeys/h", project.0.path().join("link")).unwrap();
            project.fails(ARGS, "compose.yaml:4: ", "is a wallet key");
        }
    }
}

#[test]
fn size_and_depth_have_limits() {
    Project::validator(&"#".repeat(1 << 20)).fails(ARGS, "cannot read `compose.yaml`", "larger than 1 MiB");
    Project::validator("").write(".env", b"A=\xff").fails(ARGS, "cannot read `.env`", "save it as UTF-8");
    Project::validator("# Valid UTF-8 may contain \u{fffd}.").import(ARGS);
    let nested = |open: &str, close: &str| open.repeat(40) + &close.repeat(40);
    Project::validator(&format!("x-a: {}", nested("[", "]"))).fails(ARGS, "compose.yaml:4: ", "more than 32 levels");
    Project::validator(&format!("command: {}", nested("${A:-", "}"))).fails(
        ARGS,
        "compose.yaml:4: ",
        "more than 32 variables",
    );
    Project::new(&[("a.js", &"[".repeat(100_000))]).fails(&["a.js"], "a.js:1: ", "more than 32 levels");

    let (mut wide, mut deep, mut variables) =
        ("x-0: &a0 a\n".to_owned(), "x-0: &a0 a\n".to_owned(), "A0=ab\n".to_owned());
    for level in 1..40 {
        let below = level - 1;
        writeln!(wide, "x-{level}: &a{level} [*a{below}, *a{below}, *a{below}]").unwrap();
        writeln!(deep, "x-{level}: &a{level} [*a{below}]").unwrap();
        writeln!(variables, "A{level}=$A{below}$A{below}").unwrap();
    }
    Project::validator(&wide).fails(ARGS, "compose.yaml:", "expand to more than 1 MiB");
    Project::validator(&deep).fails(ARGS, "compose.yaml:", "more than 32 levels");
    Project::validator("").write(".env", variables).fails(ARGS, ".env:", "expand to more than 4 MiB");
}
