//! Tests `state save` and `state restore` with real sidecars.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use sidecar_util::config::Member;
use sidecar_util::http::CheckpointStatus;

use super::chain::Devchain;
use super::pod::{Pod, exchange};
use super::replicas::{Container, Replicas, command, signs_without_a_wait};
use super::until;

const STAKES: [(u8, u64); 2] = [(1, 5000), (2, 4000)];

/// User and group without rights.
const NOBODY: u32 = 65534;

fn directory(pod: &Pod) -> PathBuf {
    fs::create_dir_all(pod.path("state")).unwrap();
    pod.path("state")
}

fn restore_into(pod: &Pod, directory: &Path) {
    assert!(command(pod, &["state", "restore", "--dir"]).arg(directory).status().unwrap().success());
}

fn restore(pod: &Pod) -> PathBuf {
    restore_into(pod, &directory(pod));
    directory(pod)
}

fn saving(pod: &Pod, flags: &[&str]) -> Command {
    let mut command = command(pod, &["state", "save"]);
    command.args(flags).arg("--dir").arg(directory(pod));
    command
}

fn save_often(pod: &Pod) -> Container {
    Container(saving(pod, &["--interval-s=1"]).spawn().unwrap())
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

fn reported(pod: &Pod, what: &str, wanted: impl Fn(&CheckpointStatus) -> bool) -> CheckpointStatus {
    pod.until(what, |status| status.checkpoint.as_ref().is_some_and(&wanted)).checkpoint.unwrap()
}

/// Waits until the store has the directory as it is now.
fn saved(pod: &Pod) -> CheckpointStatus {
    let now = now_ms();
    reported(pod, "a checkpoint", |status| status.time_ms > Some(now))
}

fn problem(pod: &Pod, reason: &str) -> String {
    reported(pod, reason, |status| status.reason.as_deref() == Some(reason)).problem.unwrap()
}

fn newest(pod: &Pod) -> Value {
    pod.get_by_socket("/v1/checkpoint").unwrap().body["checkpoint"].clone()
}

/// Bytes that cannot be compressed.
fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    StdRng::seed_from_u64(seed).fill_bytes(&mut noise);
    noise
}

/// Attributes and content of everything below a directory, apart from Mycelium's own files.
fn content(root: &Path) -> BTreeMap<PathBuf, (String, Vec<u8>)> {
    let (mut found, mut directories) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(directory) = directories.pop() {
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            let Ok(metadata) = fs::symlink_metadata(&path) else { continue };
            let attributes = match fs::read_link(&path) {
                _ if path.ends_with(".mycelium-state") => continue,
                Ok(target) => format!("link to {}", target.display()),
                Err(_) => {
                    format!("{:o} {}:{} {:?}", metadata.mode(), metadata.uid(), metadata.gid(), metadata.modified())
                }
            };
            found
                .insert(path.strip_prefix(root).unwrap().to_owned(), (attributes, fs::read(&path).unwrap_or_default()));
            directories.extend(metadata.is_dir().then_some(path));
        }
    }
    found
}

/// What a restore into an empty directory gives.
fn restored(pod: &Pod) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    restore_into(pod, directory.path());
    directory
}

fn names(root: &Path) -> Vec<String> {
    content(root).keys().map(|path| path.display().to_string()).collect()
}

fn scores(directory: &Path) -> String {
    fs::read_to_string(directory.join("scores")).unwrap()
}

#[test]
fn files_follow_the_active_replica() {
    let mut chain = Devchain::start(&STAKES);
    let mut replicas = Replicas::start(&chain, 3);
    let first = directory(&replicas.pods[0]);
    fs::write(first.join("scores"), "before the first checkpoint").unwrap();
    restore(&replicas.pods[0]);
    let saver = Container(saving(&replicas.pods[0], &[]).spawn().unwrap());
    let status = reported(&replicas.pods[0], "the first checkpoint", |status| status.time_ms.is_some());
    assert_eq!((status.bytes, status.reason), (27, None));
    let metrics = replicas.pods[0].metrics().unwrap();
    assert!(
        metrics.contains("checkpoint_size_bytes 27\n")
            && metrics.contains("\nmycelium_sidecar_checkpoint_age_seconds ")
    );

    // A planned move takes along what the program has written last.
    fs::create_dir_all(first.join("netuid1/empty")).unwrap();
    fs::write(first.join("scores"), "last").unwrap();
    let state = first.join("netuid1/state.npz");
    fs::write(&state, noise(1, 300_000)).unwrap();
    File::open(&state).unwrap().set_modified(SystemTime::UNIX_EPOCH + Duration::new(1_000_000, 7)).unwrap();
    fs::set_permissions(&state, Permissions::from_mode(0o604)).unwrap();
    // Only root may do this.
    let _ = chown(&state, Some(NOBODY), Some(NOBODY));
    symlink("netuid1/state.npz", first.join("latest")).unwrap();
    assert!(saver.terminate().success());
    assert!(replicas.pods[0].terminate().success());
    replicas.pods[0].run_with(&["--standby"]);
    replicas.promote(1);
    let second = restore(&replicas.pods[1]);
    assert!(content(&second) == content(&first), "{:?}", names(&second));

    // After a restart, the same volume is newer than its checkpoint. So is a directory that never had one.
    let saver = save_often(&replicas.pods[1]);
    fs::remove_dir_all(second.join("netuid1")).unwrap();
    fs::write(second.join("scores"), "second").unwrap();
    saved(&replicas.pods[1]);
    drop(saver);
    fs::write(second.join("scores"), "not saved").unwrap();
    assert_eq!(scores(&restore(&replicas.pods[1])), "not saved");
    fs::write(directory(&replicas.pods[2]).join("scores"), "own").unwrap();
    assert_eq!(scores(&restore(&replicas.pods[2])), "own");

    // The first volume returns without a majority and without the chain.
    let published = newest(&replicas.pods[1]);
    until("the copy", || (newest(&replicas.pods[0]) == published).then_some(()));
    chain.kill();
    replicas.pods[1].kill();
    replicas.pods[2].kill();
    replicas.promote(0);
    assert_eq!(scores(&restore(&replicas.pods[0])), "second");
    assert_eq!(names(&first), ["latest", "scores"]);
    assert_eq!(scores(&first.join(".mycelium-state/previous")), "last");

    // An empty volume has no copy.
    fs::remove_dir_all(replicas.pods[1].path("data")).unwrap();
    replicas.pods[1].run();
    assert_eq!(names(restored(&replicas.pods[1]).path()), [""; 0]);
}

#[test]
fn bittensor_directory_of_an_image_is_part_of_every_copy() {
    const FILE: &str = ".mycelium-state/source/home/.bittensor/subnet/scores";
    let chain = Devchain::start(&STAKES);
    let replicas = Replicas::start(&chain, 1);
    let pod = &replicas.pods[0];
    let volume = restore(pod);
    fs::create_dir_all(volume.join(FILE).parent().unwrap()).unwrap();
    fs::write(volume.join(FILE), "old").unwrap();
    let read = |volume: &Path| fs::read_to_string(volume.join(FILE)).unwrap();
    let state = |volume: &Path, args: &[&str], input: Stdio| {
        let output = command(pod, &["state"]).args(args).arg("--dir").arg(volume).stdin(input).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };

    let saver = save_often(pod);
    assert_eq!(saved(pod).reason, None);
    drop(saver);
    assert_eq!(read(restored(pod).path()), "old", "the checkpoint");

    for flags in [&[][..], &["--all"]] {
        fs::write(pod.path("archive"), state(&volume, &[&["export"], flags].concat(), Stdio::null())).unwrap();
        let new = tempfile::tempdir().unwrap();
        state(new.path(), &[&["import"], flags].concat(), File::open(pod.path("archive")).unwrap().into());
        assert_eq!(read(new.path()), "old", "the backup with {flags:?}");
    }

    state(&volume, &["switch", "--to=new", "--id=1"], Stdio::null());
    fs::write(volume.join(FILE), "new").unwrap();
    state(&volume, &["switch", "--to=old", "--id=1"], Stdio::null());
    assert_eq!(read(&volume), "old", "the rollback");
}

#[test]
fn database_of_a_busy_writer_is_consistent() {
    const CHECKPOINTS: usize = 4;
    let bank = || {
        let mut python = Command::new("python3");
        python.args(["-c", include_str!("checkpoints/bank.py")]);
        python
    };
    let chain = Devchain::start(&STAKES);
    let mut replicas = Replicas::start(&chain, 1);
    // A hotkey without replicas has only 4 MiB, and the write-ahead log grows while a slow reader has its lock.
    replicas.network.store =
        serde_json::from_value(json!({"limits": [{"to": "validator", "kibibytes": 30_000}]})).unwrap();
    replicas.configure();
    let pod = &replicas.pods[0];
    for settings in [["delete", "full"], ["delete", "off"], ["persist", "off"], ["wal", "full"], ["wal", "off"]] {
        fs::remove_dir_all(directory(pod)).unwrap();
        let database = directory(pod).join("scores.db");
        let mut writer =
            Container(bank().arg("write").arg(database).args(settings).stdout(Stdio::piped()).spawn().unwrap());
        let printed = BufReader::new(writer.0.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        assert!(printed > 0, "the writer has ended: it needs a Python with sqlite3");
        let saver = Container(saving(pod, &["--interval-s=1", "--max-mib=64"]).spawn().unwrap());
        let transactions = || {
            let copy = restored(pod);
            let checked = bank().arg("check").arg(copy.path().join("scores.db")).output().unwrap();
            assert!(checked.status.success(), "{settings:?}: {}", String::from_utf8_lossy(&checked.stderr));
            String::from_utf8(checked.stdout).unwrap().parse::<u64>().unwrap()
        };
        let mut last = 0;
        for _ in 0..CHECKPOINTS {
            saved(pod);
            let count = transactions();
            assert!(count > last, "{settings:?}: {count} transactions after {last}");
            last = count;
        }
        // The program is killed, often in the middle of a transaction.
        assert!(writer.0.try_wait().unwrap().is_none(), "{settings:?}: the writer has failed");
        drop(writer);
        assert!(saver.terminate().success());
        let own = bank().arg("check").arg(directory(pod).join("scores.db")).output().unwrap();
        assert_eq!(transactions().to_string().into_bytes(), own.stdout, "{settings:?}");
    }
}

#[test]
fn bad_directory_gets_a_problem_and_the_previous_checkpoint_stays() {
    let chain = Devchain::start(&STAKES);
    let replicas = Replicas::start(&chain, 1);
    let pod = &replicas.pods[0];
    let state = directory(pod);
    let mut saving = saving(pod, &["--interval-s=1", "--max-mib=1"]);
    if state.metadata().unwrap().uid() == 0 {
        // Root can read everything. Another user may not reach the path of the program.
        let mut unprivileged = Command::new("/proc/self/fd/0");
        unprivileged.args(saving.get_args()).env("MYCELIUM_SOCKET", pod.path("sidecar.sock")).uid(NOBODY);
        unprivileged.stdin(File::open(saving.get_program()).unwrap());
        saving = unprivileged;
        fs::set_permissions(pod.path(""), Permissions::from_mode(0o755)).unwrap();
        chown(&state, Some(NOBODY), None).unwrap();
    }
    let _saver = Container(saving.spawn().unwrap());
    let shell = |script: &str| Container(Command::new("sh").args(["-c", script]).current_dir(&state).spawn().unwrap());

    // Logs neither count nor disturb, and a file of lines may grow.
    fs::write(state.join("scores"), "good").unwrap();
    fs::write(state.join("events.log.1"), vec![0; 2 << 20]).unwrap();
    let appending =
        shell("while :; do echo step >>events.log; printf '{' >>steps.jsonl; sleep 0.01; echo '}' >>steps.jsonl; done");
    until("lines", || fs::read(state.join("steps.jsonl")).ok().filter(|lines| lines.len() > 3));
    assert_eq!(saved(pod).problem, None);
    let copy = restored(pod);
    assert_eq!(names(copy.path()), ["scores", "steps.jsonl"]);
    assert!(fs::read_to_string(copy.path().join("steps.jsonl")).unwrap().lines().all(|line| line == "{}"));
    drop(appending);
    fs::remove_file(state.join("steps.jsonl")).unwrap();

    fs::write(pod.path("outside"), "secret").unwrap();
    symlink(pod.path("outside"), state.join("absolute")).unwrap();
    symlink("..", state.join("parent")).unwrap();
    let _socket = UnixListener::bind(state.join("socket")).unwrap();
    assert!(shell("mkfifo pipe").0.wait().unwrap().success());
    let status = saved(pod);
    assert_eq!((status.reason.as_deref(), status.bytes), (Some("UnsupportedFiles"), 4));
    assert!(
        status
            .problem
            .unwrap()
            .contains("`absolute` (a link whose target starts with `/` or contains `..`) and 3 more")
    );

    let stays = |reason: &str, texts: [&str; 2]| {
        let problem = problem(pod, reason);
        assert!(texts.iter().all(|text| problem.contains(text)), "{problem}");
        fs::write(state.join("scores"), reason).unwrap();
        assert_eq!(pod.status().unwrap().checkpoint.unwrap().bytes, 4);
        let copy = restored(pod);
        assert_eq!((scores(copy.path()), names(copy.path())), ("good".to_owned(), vec!["scores".to_owned()]));
    };
    // Each cause begins before the previous one ends.
    fs::write(pod.path("model"), vec![0; 3 << 20]).unwrap();
    fs::rename(pod.path("model"), state.join("model")).unwrap();
    // A large file matters once it changes.
    assert!(problem(pod, "StaticFilesSkipped").contains("`model` (3 MiB"));
    File::open(state.join("model")).unwrap().set_modified(SystemTime::now()).unwrap();
    stays("TooLarge", ["has 3 MiB, which exceeds the limit of 1 MiB. The largest file is `model`", "maxMiB"]);
    fs::write(state.join("private"), "").unwrap();
    fs::set_permissions(state.join("private"), Permissions::from_mode(0o000)).unwrap();
    fs::remove_file(state.join("model")).unwrap();
    stays("Unreadable", ["`private`", "Permission denied"]);
    fs::write(state.join("counter"), "").unwrap();
    let changing = shell("rm -f private; while :; do echo $((i = i + 1)) >counter; done");
    stays("KeepsChanging", ["did not stay the same", "write it less often"]);
    drop(changing);
    saved(pod);
    assert_eq!(scores(restored(pod).path()), "KeepsChanging");
}

#[test]
fn old_program_never_overwrites_the_checkpoint_of_its_successor() {
    let chain = Devchain::start(&STAKES);
    let mut replicas = Replicas::start(&chain, 3);
    fs::write(restore(&replicas.pods[0]).join("scores"), "old").unwrap();
    let _old = save_often(&replicas.pods[0]);
    saved(&replicas.pods[0]);

    replicas.pods[0].kill();
    replicas.promote(1);
    fs::write(restore(&replicas.pods[1]).join("scores"), "new").unwrap();
    let new = save_often(&replicas.pods[1]);
    saved(&replicas.pods[1]);
    drop(new);

    // The old pod returns with its program. At first it has no lease, and then it gets the lease again.
    fs::write(directory(&replicas.pods[0]).join("scores"), "old and changed").unwrap();
    replicas.pods[0].run();
    assert!(problem(&replicas.pods[0], "LeaseNotHeld").contains("holds the lease"));
    assert!(replicas.pods[1].terminate().success());
    assert!(problem(&replicas.pods[0], "Superseded").contains("delete it"));
    assert_eq!(scores(restored(&replicas.pods[0]).path()), "new");

    let _standby = save_often(&replicas.pods[2]);
    fs::write(directory(&replicas.pods[2]).join("scores"), "standby").unwrap();
    assert!(problem(&replicas.pods[2], "LeaseNotHeld").contains("is a standby"));
}

#[test]
fn program_with_a_mounted_key_needs_no_lease() {
    let chain = Devchain::start(&STAKES);
    let mut replicas = Replicas::new(&chain, 1);
    let pod = &mut replicas.pods[0];
    // A directory cannot be locked as a lease.
    fs::create_dir(pod.path("unusable.1")).unwrap();
    pod.flags = vec![format!("--lease-file={}", pod.path("unusable").display())];
    pod.run();
    fs::write(restore(pod).join("scores"), "mounted").unwrap();
    let _saver = save_often(pod);
    problem(pod, "LeaseNotHeld");

    assert!(pod.terminate().success());
    pod.run_with(&["--wallet-mode=mounted"]);
    saved(pod);
    assert_eq!(pod.status().unwrap().signer.unwrap().reason, "LeaseUnreachable");
    assert_eq!(scores(restored(pod).path()), "mounted");
}

#[test]
fn member_with_another_hotkey_has_only_encrypted_parts() {
    let chain = Devchain::start(&STAKES);
    let mut replicas = Replicas::new(&chain, 1);
    let mut other = Pod::new("validator", 2);
    let members = &mut replicas.network.group.as_mut().unwrap().members;
    members.push(Member::new(other.hotkey, other.peer.clone()));
    members.sort_by_key(|member| member.hotkey);
    replicas.network.store.owners.push(other.hotkey);
    replicas.configure();
    other.configure(&replicas.network);
    other.run();
    let pod = &mut replicas.pods[0];
    pod.run();
    fs::write(restore(pod).join("scores"), noise(1, 1000)).unwrap();
    let _saver = save_often(pod);
    saved(pod);

    let id = newest(pod)["parts"][0].as_str().unwrap().to_owned();
    let path = format!("/v1/checkpoint/parts/{id}");
    let (_, _, part) =
        exchange(UnixStream::connect(pod.path("sidecar.sock")).unwrap(), "GET", &path, &[], b"").unwrap();
    other.until("part, list and guard", |status| status.group.as_ref().is_some_and(|group| group.keys == 3));
    assert_eq!((newest(&other), other.get_by_socket(&path).unwrap().status), (Value::Null, 404));
    assert_eq!(pod.get(&path).unwrap().status, 403, "TCP needs the hotkey");

    // Reads, watches, tokens and backups return what the log has.
    assert!(other.terminate().success());
    let disk: Vec<u8> = content(&other.path("data/group")).into_values().flat_map(|(_, bytes)| bytes).collect();
    let has = |wanted: &[u8]| disk.windows(wanted.len()).any(|found| found == wanted);
    assert!(has(format!("checkpoints/{}/parts/", pod.hotkey).as_bytes()));
    assert!(!has(&part[500..532]) && !has(id.as_bytes()) && !has(b"time_ms"));
}

#[test]
fn raising_the_quota_of_validators_keeps_the_room_for_checkpoints() {
    let chain = Devchain::start(&STAKES);
    let mut replicas = Replicas::start(&chain, 3);
    let quota = |pod: &Pod| pod.get_by_socket("/v1/store/access?action=read&key=a")?.body["limits"]["bytes"].as_u64();
    let before = until("the default quota", || quota(&replicas.pods[0]).filter(|bytes| *bytes > 4 << 20));

    replicas.network.store =
        serde_json::from_value(json!({"limits": [{"to": "validator", "kibibytes": 8192}]})).unwrap();
    replicas.configure();
    let after = until("the new quota", || quota(&replicas.pods[0]).filter(|bytes| *bytes != before));
    assert_eq!(after, before + (4 << 20));
}

#[test]
fn largest_directory_fits_the_default_store_and_leaves_no_parts_behind() {
    let chain = Devchain::start(&STAKES);
    let mut replicas = Replicas::start(&chain, 3);
    let pod = &replicas.pods[0];
    signs_without_a_wait(pod);
    let write = |pod: &Pod, seed, bytes| {
        fs::write(pod.path("model"), noise(seed, bytes)).unwrap();
        fs::rename(pod.path("model"), directory(pod).join("model")).unwrap();
    };
    let has_only_the_newest = |pod: &Pod| {
        let parts = newest(pod)["parts"].as_array().unwrap().len() as u64;
        assert_eq!(pod.status().unwrap().group.unwrap().keys, parts + 2);
    };
    let half_written = || pod.post("/v1/checkpoint/parts", &[], &json!({"id": "lost", "data": "AA=="}));
    until("a part without a checkpoint", || half_written().filter(|answer| answer.status == 200));
    let _saver = save_often(pod);
    for seed in 0..3 {
        write(pod, seed, 16 << 20);
        assert_eq!(saved(pod).bytes, 16 << 20);
        has_only_the_newest(pod);
    }
    assert!(content(restored(&replicas.pods[2]).path()) == content(&directory(pod)));

    // An unchanged directory writes nothing.
    let before = newest(pod);
    saved(pod);
    assert_eq!(newest(pod), before);

    let hotkey = pod.hotkey;
    for (store, field) in [
        (json!({"size_mib": 17}), "`spec.store.sizeMiB`"),
        (json!({"limits": [{"to": hotkey, "kibibytes": 17_000}]}), "`kibibytes`"),
    ] {
        replicas.network.store = serde_json::from_value(store).unwrap();
        replicas.configure();
        let pod = &replicas.pods[0];
        until("the smaller store", || {
            let quota = pod.get_by_socket("/v1/store/access?action=read&key=a")?.body["limits"]["bytes"].as_u64()?;
            (quota < 17_001 << 10).then_some(())
        });
        write(pod, 9, 2 << 20);
        reported(pod, field, |status| status.problem.as_ref().is_some_and(|problem| problem.contains(field)));
        assert_eq!(newest(pod), before);
        has_only_the_newest(pod);
    }
}
