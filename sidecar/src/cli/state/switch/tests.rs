use std::fs;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};
use std::time::Duration;

use super::*;

const TREE: &str = ".mycelium-state/source/subnet";
const SETS: &str = ".mycelium-state/files-v1";

struct Volume(tempfile::TempDir);

impl Volume {
    /// Paths start with `T` in the work tree, and with `S` among the sets.
    fn with(files: &[(&str, &str)]) -> Self {
        let volume = Self(tempfile::tempdir().unwrap());
        for (path, text) in files {
            volume.write(path, text);
        }
        volume
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path.replacen("T/", &format!("{TREE}/"), 1).replacen("S/", &format!("{SETS}/"), 1))
    }

    fn write(&self, path: &str, text: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), text).unwrap();
    }

    /// Creates a sparse file that no copy has room for.
    fn write_large(&self, path: &str) {
        self.write(path, "");
        fs::File::create(self.path(path)).unwrap().set_len(3 << 30).unwrap();
    }

    /// Overwrites the first byte of a file, as a database does without changing its size.
    fn alter(&self, path: &str) {
        let file = fs::File::options().write(true).open(self.path(path)).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        file.write_all_at(b"x", 0).unwrap();
        // The clock of the file system may not have advanced.
        file.set_modified(modified + Duration::from_millis(1)).unwrap();
    }

    /// The contents, with `-` for a missing file.
    fn read(&self, paths: &str) -> String {
        paths.split(' ').map(|path| fs::read_to_string(self.path(path)).unwrap_or("-".into())).collect()
    }

    fn switch(&self, to: Option<Code>, id: &str, clean: Option<u64>) -> String {
        // An id such as `2b` is a further try of release 2.
        let settings = Settings { new_revision: id.get(..1).map(String::from), ..Settings::default() };
        switch(&SwitchArgs {
            volume: VolumeArgs { dir: self.0.path().into(), settings },
            to,
            id: id.into(),
            clean,
            report: None,
        })
        .unwrap()
    }

    /// Runs the step twice, as after a reboot.
    fn start(&self, code: Code, id: &str) -> String {
        self.switch(Some(code), id, None);
        self.switch(Some(code), id, None)
    }
}

#[test]
fn each_code_gets_the_files_that_it_has_written() {
    let data = ["scores", "T/data/db", ".mycelium-state/source/home/.bittensor/moving-average"];
    let volume = Volume::with(&data.map(|path| (path, "a")));
    let run = |text: &str| data.iter().for_each(|path| volume.write(path, text));
    let files = || volume.read(&data.join(" "));
    volume.start(Code::New, "1");
    run("b");
    volume.write("converted", "b");
    // A hotfix keeps the copy.
    volume.start(Code::New, "1");
    run("c");
    assert!(volume.start(Code::Old, "1").contains("from before the update"));
    assert_eq!([files(), volume.read("converted S/aside/state/converted")], ["aaa", "-b"]);

    run("A");
    volume.start(Code::Returning, "1");
    assert_eq!([files(), volume.read("converted")], ["ccc", "b"]);
    volume.start(Code::Old, "1");
    assert_eq!(files(), "AAA");
    assert_eq!(fs::read_dir(volume.path(SETS)).unwrap().count(), 1);
}

#[test]
fn copy_of_an_earlier_update_is_not_restored_and_undo_only_copies() {
    let volume = Volume::with(&[("scores", "a")]);
    volume.start(Code::New, "1");
    volume.write("scores", "b");
    assert!(volume.start(Code::Old, "2").contains("no copy"));
    volume.start(Code::Undone, "1");
    assert_eq!(volume.read("scores S/aside/state/scores S/copy/state/scores"), "bba");
}

#[test]
fn environments_caches_and_logs_are_not_copied_and_stay() {
    let others = "T/.venv/lib T/env/pyvenv.cfg T/native/target/CACHEDIR.TAG deep/.cache/torch/model deep/events.log";
    let volume = Volume::with(&[("deep/scores", "a"), ("T/native/code", "a")]);
    others.split(' ').for_each(|path| volume.write(path, "x"));
    symlink("/etc", volume.path("link")).unwrap();
    fs::set_permissions(volume.path("deep/scores"), fs::Permissions::from_mode(0o600)).unwrap();
    let attributes = || fs::metadata(volume.path("deep/scores")).map(|it| (it.permissions(), it.modified().unwrap()));
    let before = attributes().unwrap();
    volume.start(Code::New, "1");
    assert_eq!(volume.read("S/copy/subnet/.venv/lib S/copy/state/deep/events.log S/copy/subnet/native/code"), "--a");

    others.split(' ').for_each(|path| volume.write(path, "y"));
    volume.start(Code::Old, "1");
    assert_eq!((volume.read(others), attributes().unwrap()), ("yyyyy".into(), before));
    assert_eq!(fs::read_link(volume.path("link")).unwrap(), PathBuf::from("/etc"));
}

#[test]
fn scores_beside_a_model_of_any_size_are_rolled_back() {
    for directory in ["", "deep/er/", "T/", ".mycelium-state/source/home/.bittensor/"] {
        let [scores, model] = ["scores", "model"].map(|name| format!("{directory}{name}"));
        let volume = Volume::with(&[(&scores, "a"), ("T/code", "a")]);
        volume.write_large(&model);
        assert!(volume.switch(Some(Code::New), "1", None).ends_with("model` (3.0 GiB, over the limit)"));
        volume.write(&scores, "b");
        for (code, expected) in [(Code::Old, "a"), (Code::Returning, "b"), (Code::Old, "a")] {
            assert!(volume.start(code, "1").contains(if expected == "a" { "were restored" } else { "gets the copy" }));
            assert_eq!(volume.read(&scores), expected, "{directory}");
            assert_eq!(fs::metadata(volume.path(&model)).unwrap().len(), 3 << 30);
        }
    }
}

#[test]
fn scores_among_100_100_small_files_and_a_model_are_rolled_back() {
    let volume = Volume::with(&[("deep/scores", "a")]);
    volume.write_large("deep/model");
    for number in 0..100_100 {
        fs::File::create(volume.path(&format!("deep/{number}"))).unwrap();
    }
    volume.switch(Some(Code::New), "1", None);
    volume.write("deep/scores", "b");
    volume.write("deep/100100", "b");
    volume.switch(Some(Code::Old), "1", None);
    assert_eq!(volume.read("deep/scores deep/100099 deep/100100"), "a-");
    assert!(volume.path("deep/model").exists());
}

#[test]
fn scores_beside_the_shards_of_a_model_and_many_files_are_rolled_back() {
    for (model, tasks, count) in [("", "", 2100), ("model/", "tasks/", 1998)] {
        let volume = Volume::with(&[("a/b/scores", "a")]);
        for shard in 1..=2 {
            let path = format!("a/b/{model}shard-{shard}");
            volume.write(&path, "");
            fs::File::create(volume.path(&path)).unwrap().set_len(2 << 30).unwrap();
        }
        for number in 0..count {
            volume.write(&format!("a/b/{tasks}{number}"), "");
        }
        volume.switch(Some(Code::New), "1", None);
        volume.write("a/b/scores", "b");
        volume.switch(Some(Code::Old), "1", None);
        assert_eq!(volume.read("a/b/scores"), "a", "{count} files");
    }
}

#[test]
fn changed_data_that_was_too_large_keeps_all_newer_files() {
    type Change = fn(&Volume);
    let changes: [(&str, Change); 5] = [
        ("db", |volume| volume.alter("db")),
        ("db", |volume| volume.write("db-wal", "commit")),
        ("db", |volume| fs::rename(volume.path("db"), volume.path("db.v1")).unwrap()),
        ("level", |volume| volume.write("level/000013.log", "commit")),
        ("/code/home/db", |volume| volume.alter(".mycelium-state/source/home/db")),
    ];
    for (path, change) in changes {
        let volume = Volume::with(&[("scores", "a"), ("T/code", "a"), ("level/CURRENT", ""), ("level/LOCK", "")]);
        for large in ["db", "level/000012.sst", ".mycelium-state/source/home/db"] {
            volume.write_large(large);
        }
        volume.start(Code::New, "1");
        volume.write("scores", "b");
        change(&volume);
        let result = volume.start(Code::Old, "1");
        let expected = format!("too large to copy: `{path}` (3.0 GiB, over the limit); the container keeps the newer");
        assert!(result.contains(&expected), "{result}");
        assert_eq!(volume.read("scores S/aside/state/scores S/copy/state/scores"), "bba");

        // The files of a hotfix are saved too, before the old code runs on them.
        volume.start(Code::New, "1");
        volume.write("scores", "c");
        volume.start(Code::Old, "1");
        assert_eq!(volume.read("scores S/aside/state/scores S/copy/state/scores"), "cca");
    }
}

#[test]
fn reading_large_data_and_filling_a_cache_do_not_prevent_a_rollback() {
    let volume = Volume::with(&[("scores", "a"), ("level/CURRENT", ""), ("level/LOCK", "")]);
    for large in ["db", "level/000012.sst", ".cache/subnet/model"] {
        volume.write_large(large);
    }
    volume.start(Code::New, "1");
    for (path, text) in [("scores", "b"), ("db-shm", "index"), ("db-wal", ""), ("level/events.log", "opened")] {
        volume.write(path, text);
    }
    volume.alter(".cache/subnet/model");
    volume.start(Code::Old, "1");
    assert_eq!(volume.read("scores"), "a");
}

#[test]
fn newer_files_do_not_return_beside_large_data_that_the_old_code_has_changed() {
    let volume = Volume::with(&[("scores", "a")]);
    volume.write_large("db");
    volume.start(Code::New, "1");
    volume.write("scores", "b");
    volume.start(Code::Old, "1");
    volume.alter("db");
    volume.start(Code::Returning, "1");
    assert_eq!(volume.read("scores S/aside/state/scores S/copy/state/scores"), "aba");
}

#[test]
fn state_directory_that_is_one_large_database_does_not_prevent_a_copy_of_the_checkout() {
    let volume = Volume::with(&[("CURRENT", ""), ("LOCK", ""), ("T/scores", "a")]);
    volume.write_large("000012.sst");
    volume.start(Code::New, "1");
    volume.write("T/scores", "b");
    volume.start(Code::Old, "1");
    assert_eq!(volume.read("T/scores CURRENT"), "a");
}

#[test]
fn record_of_skipped_data_in_version_1_opens() {
    const SET: &str = r#"{"version":2,"revision":null,"scope":{"areas":["state"],"omitted":[],"hasWholeState":false,
        "exclude":[],"skipped":[{"path":"model","bytes":1,"reason":"tooLarge"}]}}"#;
    const SKIPPED: &str =
        r#"{"version":1,"digests":{"model":"80818244ce74332bcad6bd65a5c744c20ba7002c8a332e59e0592fc2dfc35830"}}"#;
    for (seconds, scores) in [(100, "a"), (101, "b")] {
        let set = [("S/copy/id", "1"), ("S/copy/set.json", SET), ("S/copy/skipped.json", SKIPPED)];
        let volume =
            Volume::with(&[&set[..], &[("S/copy/state/scores", "a"), ("scores", "b"), ("model", "x")]].concat());
        let modified = std::time::UNIX_EPOCH + Duration::from_secs(seconds);
        fs::File::open(volume.path("model")).unwrap().set_modified(modified).unwrap();
        volume.start(Code::Old, "1");
        assert_eq!(volume.read("scores"), scores);
    }
}

#[test]
fn update_that_has_run_without_a_copy_gets_none_later() {
    let volume = Volume::with(&[("scores", "converted"), ("S/no-copy", "1")]);
    assert!(volume.start(Code::New, "1").contains("has already run without one"));
    assert!(volume.start(Code::Old, "1").contains("keeps the newer files"));
}

/// These are also the samples of the format.
#[test]
fn crash_in_any_step_of_a_rollback_leaves_whole_sets() {
    let (id, new_id) = (("S/copy/id", "1"), ("S/aside.new/id", "1"));
    let states: [&[(&str, &str)]; 6] = [
        &[("x", "b"), ("y", "b"), id, ("S/copy/state/x", "a"), ("S/copy/state/y", "a"), ("S/partial/state/x", "-")],
        &[("x", "b"), ("y", "b"), id, ("S/copy/state/x", "a"), ("S/copy/state/y", "a"), new_id],
        &[("S/aside.new/state/x", "b"), ("y", "b"), ("S/whole/state/x", "a"), ("S/whole/state/y", "a"), new_id],
        &[("S/aside.new/state/x", "b"), ("S/aside.new/state/y", "b"), ("x", "a"), ("S/moving/state/y", "a"), new_id],
        &[("S/aside/state/x", "b"), ("S/aside/state/y", "b"), ("x", "a"), ("y", "a"), ("S/moving/id", "1")],
        &[("S/aside/state/x", "b"), ("S/aside/state/y", "b"), ("x", "a"), ("y", "a"), ("S/partial/id", "1")],
    ];
    for state in states {
        let volume = Volume::with(state);
        volume.switch(None, "", None);
        assert!(["aa", "bb"].contains(&&*volume.read("x y")), "{state:?}");
        volume.start(Code::Old, "1");
        assert_eq!(volume.read("x y S/aside/state/x S/aside/state/y"), "aabb", "{state:?}");
    }
}

#[test]
fn files_that_cannot_leave_stay_whole_and_the_program_starts() {
    // A file in place of a directory lets the second part fail.
    let volume = Volume::with(&[("x", "b"), ("T/y", "b"), ("S/whole/state/x", "a"), ("S/aside.new/subnet", "")]);
    fs::create_dir(volume.path("S/aside.new/state")).unwrap();
    volume.switch(None, "", None);
    assert_eq!(volume.read("x T/y S/copy/state/x"), "bba");
}

#[test]
fn clean_keeps_only_the_state_and_deletes_nothing() {
    let volume = Volume::with(&[("scores", "a"), ("T/.venv/hostile.pth", "b")]);
    assert!(volume.switch(None, "", Some(7)).ends_with("/var/run/mycelium-files/unclean-7"));
    volume.write("T/code", "c");
    volume.switch(None, "", Some(7));
    assert_eq!(volume.read("scores T/.venv/hostile.pth S/unclean-7/subnet/.venv/hostile.pth T/code"), "a-bc");

    fs::remove_dir_all(volume.path(SETS)).unwrap();
    volume.switch(None, "", Some(7));
    assert_eq!(volume.read("T/code"), "c", "a reboot has cleaned again");
}

#[test]
fn links_of_the_program_lead_nothing_outside() {
    let (volume, outside) = (Volume::with(&[(".mycelium-state/source/other", "")]), Volume::with(&[("id", "1")]));
    for path in [TREE, SETS] {
        symlink(outside.0.path(), volume.path(path)).unwrap();
    }
    volume.start(Code::New, "1");
    volume.start(Code::Old, "1");
    assert_eq!((outside.read("id"), fs::read_dir(outside.0.path()).unwrap().count()), ("1".into(), 1));
}

#[test]
fn large_home_directory_is_reported_and_survives_the_rollback() {
    let [scores, model] = ["scores", "models/large"].map(|name| format!(".mycelium-state/source/home/{name}"));
    let volume = Volume::with(&[("T/db", "a"), (&scores, "a"), (&model, "")]);
    fs::File::create(volume.path(&model)).unwrap().set_len(3 << 30).unwrap();
    let result = volume.switch(Some(Code::New), "1", None);
    assert!(result.ends_with("without `/code/home/models/large` (3.0 GiB, over the limit)"), "{result}");
    for path in ["T/db", &scores] {
        volume.write(path, "b");
    }
    volume.start(Code::Old, "1");
    assert_eq!(volume.read(&format!("T/db {scores}")), "aa");
    assert!(volume.path(&model).exists());
}

#[test]
fn later_rollbacks_keep_earlier_sets_and_each_can_be_restored() {
    let volume = Volume::with(&[("scores", "old")]);
    let sets = Sets { root: volume.0.path().into() };
    let fail = |id: &str| {
        volume.start(Code::New, id);
        volume.write("scores", id);
        volume.start(Code::Old, id);
    };
    let contents = || {
        let mut all: Vec<_> =
            sets.list().iter().map(|set| volume.read(&format!("S/{}/state/scores", set.name))).collect();
        all.sort();
        all.join(" ")
    };
    ["1", "2", "2b", "2c", "2d"].into_iter().for_each(fail);
    assert_eq!(contents(), "1 2 2d");

    let first = sets.list().into_iter().find(|set| set.revision.as_deref() == Some("1")).unwrap();
    for (name, scores) in [(&*first.name, "1"), ("aside", "2d"), ("before-restore", "1")] {
        sets.stage_restore(&sets.select(name).unwrap()).unwrap();
        sets.commit_restore(None).unwrap();
        assert_eq!(volume.read("scores"), scores);
    }
    assert_eq!(contents(), "1 1 2 2d 2d old");
    assert!(sets.select("../..").unwrap_err().to_string().contains("choose from [aside, aside-"));

    ["3", "4", "5", "6", "7", "8", "9"].into_iter().for_each(fail);
    assert_eq!(contents(), "2d 4 5 6 7 8 9");
}

#[test]
fn plain_start_adds_no_file_and_notices_a_wipe() {
    let volume = Volume::with(&[("scores", "old")]);
    let start = || {
        assert_eq!(volume.switch(None, "", None), "");
        origin::read(volume.0.path()).unwrap().unwrap().id
    };
    let first = start();
    assert_eq!((start(), fs::read_dir(volume.0.path()).unwrap().count()), (first.clone(), 1));
    fs::remove_file(volume.path("scores")).unwrap();
    assert_ne!(start(), first);
}

#[test]
fn rollback_is_no_wipe() {
    let id = |volume: &Volume| origin::notice_wipe(volume.0.path(), &[]).unwrap().id;
    // The update deletes the scores.
    let volume = Volume::with(&[("scores", "old")]);
    let first = id(&volume);
    volume.start(Code::New, "1");
    fs::remove_file(volume.path("scores")).unwrap();
    volume.start(Code::New, "1");
    volume.start(Code::Old, "1");
    assert_eq!((id(&volume), volume.read("scores")), (first, "old".into()));

    // Only the update writes to `state.path`.
    let volume = Volume::with(&[("T/scores", "old")]);
    volume.start(Code::New, "1");
    volume.write("scores", "new");
    let first = id(&volume);
    volume.start(Code::Old, "1");
    assert_eq!((id(&volume), volume.read("scores")), (first, "-".into()));
}

#[test]
fn leftovers_that_cannot_be_removed_stop_no_start() {
    let volume = Volume::with(&[("scores", "old"), (".mycelium-state/partial/half", "")]);
    // Even root cannot remove a tree whose paths are too long.
    let (partial, outer) = (volume.path(".mycelium-state/partial"), volume.path(".mycelium-state/outer"));
    for _ in 0..20 {
        fs::create_dir(&outer).unwrap();
        fs::rename(&partial, outer.join("d".repeat(250))).unwrap();
        fs::rename(&outer, &partial).unwrap();
    }
    assert_eq!(volume.switch(None, "", None), "");
    assert!(volume.start(Code::New, "1").contains("a rollback gets the copy"));
    assert!(partial.exists());
}
