use std::os::unix::fs::symlink;
use std::process::Command;

use flate2::read::GzDecoder;
use tempfile::TempDir;

use super::*;
use crate::cluster::space::FreeSpace;
use crate::migrate::copy::{CopyError, Pass};

/// Substrate's public development mnemonic.
const PHRASE: &str = "bottom drive obey lake curtain smoke basket hold race lonely fit walk";

fn directory(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

fn run(root: &TempDir, script: &str) -> Vec<u8> {
    let output = Command::new("sh").args(["-ec", script]).current_dir(root).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

/// Packs and unpacks an archive, and returns the names of its files and links.
fn copied(rules: Rules, pack: impl Fn(Packer<&mut Vec<u8>>) -> Result<Report>) -> Vec<String> {
    let (mut bytes, root) = (Vec::new(), directory(&[]));
    pack(Packer::new(Some(&mut bytes), Path::new("/code/subnet"), rules)).unwrap();
    tar::Archive::new(GzDecoder::new(&bytes[..])).unpack(&root).unwrap();
    let names = String::from_utf8(run(&root, "find . ! -type d | LC_ALL=C sort")).unwrap();
    names.lines().map(|name| name.replace("./code/subnet/", "")).collect()
}

#[test]
fn keys_wallets_and_environments_stay_behind() {
    let long = "n".repeat(150);
    let root = directory(&[
        ("scores.json", "[1]"),
        (&long, ""),
        ("wallets/w/coldkeypub.txt", ""),
        ("backup/coldkey", "anything"),
        ("backup/words", PHRASE),
        (".env", &format!("COLDKEY_MNEMONIC='{PHRASE}'")),
        ("notes.txt", PHRASE),
        (".venv/bin/python", ""),
        ("pip/wheel", ""),
        ("validator.yaml", "stringData: { password: a }\nhotkeySecretRef: {}"),
    ]);
    let stream = run(&root, "ln notes.txt hard; ln scores.json same; ln -s backup/coldkey link; tar -cf - .");
    let rules = || Rules::new(&["pip".into()], &["./backup".into(), ".env".into()], false);
    let expected = ["backup/words", "link", &long, "same", "scores.json"];
    assert_eq!(copied(rules(), |packer| packer.pack_local(root.path())), expected);
    assert_eq!(copied(rules(), |packer| packer.pack_stream(&stream[..])), expected);
    assert!(copied(rules(), |packer| packer.pack_local(&root.path().join("backup/coldkey"))).is_empty());
    assert_eq!(copied(rules(), |packer| packer.pack_local(&root.path().join("scores.json"))), ["./code/subnet"]);
}

#[test]
fn clone_gives_only_what_its_commit_lacks() {
    let root = directory(&[
        ("code.py", ""),
        ("config", ""),
        (".gitignore", "*.db\nenv"),
        ("a/state.db", ""),
        ("env/pyvenv.cfg", ""),
    ]);
    run(
        &root,
        "git init -q; git add .; git -c user.name=a -c user.email=a@git.example commit -qm a; echo 1 | tee config new",
    );
    symlink("/mnt/models", root.path().join("models")).unwrap();
    let mut rules = Rules::new(&[], &[], true);
    rules.leave_commit(root.path()).unwrap();
    assert_eq!(copied(rules, |packer| packer.pack_local(root.path())), ["a/state.db", "config", "new"]);
}

#[test]
fn stream_that_is_cut_off_fails() {
    let stream = run(&directory(&[("a", &"1".repeat(700)), ("b", "2")]), "tar -b 1 -cf - a b");
    let pack = |size: usize| {
        Packer::new(Some(io::sink()), Path::new("/to"), Rules::new(&[], &[], false))
            .pack_stream(&stream[..size])
            .map(|report| (report.files, report.bytes))
    };
    assert_eq!(pack(stream.len()).unwrap(), (2, 701));
    assert!((0..stream.len()).step_by(128).all(|size| pack(size).is_err()));
}

#[test]
fn copy_ends_before_it_fills_the_disk() {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir(root.path().join("env")).unwrap();
    for (name, bytes) in [("scores", 600), ("db", 400), ("logs", 5000), ("env/pyvenv.cfg", 5000)] {
        fs::write(root.path().join(name), vec![b'.'; bytes]).unwrap();
    }
    let rules = |free_space| {
        let mut rules = Rules::new(&["logs".into()], &[], true);
        rules.free_space = Some(FreeSpace::of(free_space));
        rules
    };
    assert_eq!(rules(0).size_of(root.path(), Path::new("/to")), 1000);
    let pack = |free_space| {
        Packer::new(Some(io::sink()), Path::new("/to"), rules(free_space))
            .pack_local(root.path())
            .map(|report| (report.files, report.bytes))
    };
    assert_eq!(pack(1000).unwrap(), (2, 1000));
    assert!(matches!(pack(999).unwrap_err().into(), CopyError::DiskFull(_)));
}

#[test]
fn scan_finds_the_same_omissions_as_the_copy() {
    let round = format!(r#"{{"seed": "{}"}}"#, "ab12".repeat(16));
    let files = [("a/round.json", &*round), ("a/db/scores", "1"), ("disk/scores", "2"), ("a/keys/coldkeypub.txt", "")];
    let root = directory(&files);
    run(
        &root,
        r#"cd a; mkdir keys/hotkeys; ln -s "$PWD/../disk" absolute; ln -s ../disk relative; ln -s "$PWD/db/scores" db/latest"#,
    );
    let from = root.path().join("a").canonicalize().unwrap();
    for output in [None, Some(io::sink())] {
        let report = Packer::new(output, Path::new("/to"), Rules::new(&[], &[], true)).pack_local(&from).unwrap();
        let omitted: Vec<_> = report.omitted.iter().map(|one| (one.path.clone(), one.may_lose_data())).collect();
        let expected = [("absolute", true), ("keys", false), ("relative", true), ("round.json", true)];
        assert_eq!(omitted, expected.map(|(name, is_lost)| (from.join(name), is_lost)));
        assert_eq!(report.copied[Path::new("db/latest")], Item::Link("./../db/scores".into()));
    }
}

#[test]
fn first_pass_takes_only_downloads_and_the_second_one_the_rest() {
    let root = directory(&[("torch/model", "1"), ("subnet/scores.db-wal", "22")]);
    let pack = |pass| {
        let mut rules = Rules::new(&[], &[], true);
        rules.pass = pass;
        Packer::new(Some(io::sink()), Path::new("/root/.cache"), rules).pack_local(root.path()).unwrap()
    };
    let first = pack(Pass::Downloads);
    assert_eq!((first.bytes, pack(Pass::Rest(first.copied.into())).bytes), (1, 2));
}
