use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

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
fn files_above_the_limit_do_not_stop_the_update() {
    let volume = Volume::with(&[]);
    fs::File::create(volume.path("sparse")).unwrap().set_len(3 << 30).unwrap();
    assert!(volume.switch(Some(Code::New), "1", None).contains("no copy of the files, because they have 3072.0 MiB"));
    // A copy after a restart would contain what the new code has written.
    volume.write("sparse", "converted");
    assert!(volume.start(Code::New, "1").contains("has already run without one"));
    assert!(volume.start(Code::Old, "1").contains("keeps the newer files") && volume.path("sparse").exists());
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
    for path in ["T/db", &scores, &model] {
        volume.write(path, "b");
    }
    volume.start(Code::Old, "1");
    assert_eq!(volume.read(&format!("T/db {scores} {model}")), "aab");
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
        sets.restore(&sets.select(name).unwrap(), None).unwrap();
        assert_eq!(volume.read("scores"), scores);
    }
    assert_eq!(contents(), "1 1 2 2d 2d old");
    assert!(sets.select("../..").unwrap_err().to_string().contains("choose from [aside, aside-"));

    ["3", "4", "5", "6", "7", "8", "9"].into_iter().for_each(fail);
    assert_eq!(contents(), "2d 4 5 6 7 8 9");
}
