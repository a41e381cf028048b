//! Tells deleted files from the states that a crash can leave.

use std::fs;
use std::os::unix::fs::FileExt as _;

use tempfile::TempDir;

use super::*;
use crate::storage::disk::Disk;
use crate::storage::log::Log;
use crate::storage::log::tests::{all, append, log_id, put};
use crate::types::type_config::Vote;

/// Seven entries of this size fit into one file.
const ENTRY_BYTES: usize = 1024 * 1024;

fn open_disk(folder: &Path) -> Result<Disk, ConsensusError> {
    Disk::open(folder, "test", [1; 32].into())
}

/// Everything that a member has confirmed.
fn content(log: &Log) -> (Option<Vote>, Option<LogId>, Vec<LogId>) {
    (log.vote().unwrap(), log.purged().unwrap(), all(log).iter().map(|entry| entry.log_id).collect())
}

/// Creates a member's folder with a vote and a number of entries, and then applies `change`.
fn folder_with(entries: u64, change: impl FnOnce(&Log)) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let disk = open_disk(folder.path()).unwrap();
    futures::executor::block_on(disk.log.save_vote(Vote::new_committed(1, 1))).unwrap();
    for index in 0..entries {
        append(&disk.log, [put(1, index, ENTRY_BYTES)]);
    }
    change(&disk.log);
    folder
}

fn file(folder: &TempDir, number: u64) -> PathBuf {
    segment::path(&folder.path().join("log"), number)
}

/// Opens a folder without each combination of the files in `log`. It must fail with the fix, or have lost nothing.
fn assert_no_silent_loss(folder: &TempDir, log_files: usize) {
    let mut files = segment::paths(&folder.path().join("log")).unwrap();
    assert_eq!(files.len(), log_files);
    files.push(folder.path().join("log/synced"));
    let open_with = |kept: &[&PathBuf]| {
        let copy = tempfile::tempdir().unwrap();
        fs::create_dir(copy.path().join("log")).unwrap();
        fs::copy(folder.path().join("member"), copy.path().join("member")).unwrap();
        for path in kept {
            // Opening a log that was closed cleanly does not change the content of any file.
            fs::hard_link(path, copy.path().join("log").join(path.file_name().unwrap())).unwrap();
        }
        open_disk(copy.path()).map(|disk| content(&disk.log))
    };
    let expected = open_with(&files.iter().collect::<Vec<_>>()).unwrap();
    for combination in 0..1_u32 << files.len() {
        let kept = files.iter().enumerate().filter(|(place, _)| (combination >> place) & 1 == 1);
        let kept: Vec<&PathBuf> = kept.map(|(_, path)| path).collect();
        match open_with(&kept) {
            Ok(found) => assert_eq!(found, expected, "{kept:?}"),
            Err(error) => assert!(error.to_string().contains("delete the folder `group`"), "{kept:?}: {error}"),
        }
    }
}

#[test]
fn file_that_was_created_in_advance_does_not_hide_a_missing_file() {
    assert_no_silent_loss(&folder_with(5, |_| {}), 2);
}

#[test]
fn any_missing_files_of_a_long_log_are_noticed() {
    assert_no_silent_loss(&folder_with(19, |_| {}), 4);
}

#[test]
fn any_missing_files_of_a_purged_log_are_noticed() {
    assert_no_silent_loss(&folder_with(15, |log| log.purge(log_id(1, 9)).unwrap()), 2);
}

#[test]
fn missing_file_is_noticed_if_the_next_file_has_no_entries() {
    assert_no_silent_loss(&folder_with(8, |log| log.truncate(7).unwrap()), 2);
}

#[test]
fn damage_before_the_last_file_is_noticed_without_the_flushed_position() {
    let folder = folder_with(8, |_| {});
    fs::remove_file(folder.path().join("log/synced")).unwrap();
    fs::File::options().write(true).open(file(&folder, 1)).unwrap().write_all_at(b"damage", 4096).unwrap();
    assert!(matches!(open_disk(folder.path()), Err(ConsensusError::Damaged { .. })));
    assert!(file(&folder, 2).exists());
}

#[test]
fn running_log_confirms_nothing_after_its_file_was_deleted() {
    let folder = folder_with(1, |_| {});
    let disk = open_disk(folder.path()).unwrap();
    fs::remove_file(file(&folder, 1)).unwrap();
    let error = futures::executor::block_on(disk.log.save_vote(Vote::new(2, 1))).unwrap_err();
    assert!(error.to_string().contains("0001.log` is missing"), "{error}");
}

#[test]
fn running_log_confirms_nothing_after_its_file_was_emptied() {
    let folder = folder_with(1, |_| {});
    let disk = open_disk(folder.path()).unwrap();
    fs::write(file(&folder, 1), "").unwrap();
    let error = futures::executor::block_on(disk.log.save_vote(Vote::new(2, 1))).unwrap_err();
    assert!(error.to_string().contains("0001.log` is damaged"), "{error}");
}

#[test]
fn running_log_replaces_a_deleted_file_that_had_no_records() {
    let folder = folder_with(0, |_| {});
    let disk = open_disk(folder.path()).unwrap();
    append(&disk.log, (0..5).map(|index| put(1, index, ENTRY_BYTES)));
    let deadline = std::time::Instant::now() + std::time::Duration::from_mins(1);
    while fs::remove_file(file(&folder, 2)).is_err() {
        assert!(std::time::Instant::now() < deadline, "the next file is not created in advance");
        std::thread::yield_now();
    }
    append(&disk.log, (5..9).map(|index| put(1, index, ENTRY_BYTES)));
    drop(disk);
    assert_eq!(all(&open_disk(folder.path()).unwrap().log).len(), 9);
}

#[test]
fn crash_during_the_first_start_is_not_damage() {
    let steps: [fn(&Path); 4] = [
        |_| {},
        |log| fs::write(segment::path(log, 1).with_extension("new"), "MYCL").unwrap(),
        |log| drop(Segment::create(log, 1).unwrap()),
        |log| drop(Log::open(log).unwrap()),
    ];
    for step in steps {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("log")).unwrap();
        step(&folder.path().join("log"));
        // The second start finds an identity, and a log without records.
        for _ in 0..2 {
            assert_eq!(content(&open_disk(folder.path()).unwrap().log), (None, None, Vec::new()));
        }
    }
}

#[test]
fn crash_between_two_files_is_not_damage() {
    let folder = folder_with(7, |_| {});
    let synced = folder.path().join("log/synced");
    let (disk, position) = (open_disk(folder.path()).unwrap(), fs::read(&synced).unwrap());
    let expected = content(&disk.log);
    append(&disk.log, [put(1, 7, ENTRY_BYTES)]);
    drop(disk);
    // The first file has its end record, and nothing has reached the second file.
    Segment::create(&folder.path().join("log"), 2).unwrap();
    fs::write(synced, position).unwrap();
    let disk = open_disk(folder.path()).unwrap();
    assert_eq!(content(&disk.log), expected);

    disk.log.purge(log_id(1, 6)).unwrap();
    drop(disk);
    assert!(!file(&folder, 1).exists());
    assert_eq!(open_disk(folder.path()).unwrap().log.last().unwrap(), Some(log_id(1, 6)));
}

#[test]
fn crash_during_a_purge_is_not_damage() {
    // The second purge follows a snapshot that is newer than the whole log.
    for purged in [log_id(1, 14), log_id(2, 100)] {
        let folder = folder_with(16, |_| {});
        let (synced, kept) = (folder.path().join("log/synced"), |number| file(&folder, number).with_extension("kept"));
        let position = fs::read(&synced).unwrap();
        for number in [1, 2] {
            fs::hard_link(file(&folder, number), kept(number)).unwrap();
        }
        open_disk(folder.path()).unwrap().log.purge(purged).unwrap();
        let expected = content(&open_disk(folder.path()).unwrap().log);
        // The oldest file is deleted first, and the kernel may not have written `synced` yet.
        for number in [2, 1] {
            assert!(!file(&folder, number).exists());
            fs::rename(kept(number), file(&folder, number)).unwrap();
            fs::write(&synced, &position).unwrap();
            assert_eq!(content(&open_disk(folder.path()).unwrap().log), expected);
        }
    }
}
