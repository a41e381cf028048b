use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;

/// Simulates the nightly backups of one validator.
struct Nights {
    directory: Directory,
    backups: Backups,
    workload: Value,
    count: i64,
    _root: TempDir,
}

/// A volume with its name, its PVC and its files.
type Content<'a> = (&'a str, Found, &'a [&'a str]);

fn claim(uid: &str) -> Found {
    Found { claim_uid: Some(uid.into()), ..Found::default() }
}

fn filled(uid: &str, time: &str) -> Found {
    Found { filled_at: Some(time.into()), ..claim(uid) }
}

fn from_checkpoint(uid: &str) -> Found {
    Found { is_from_checkpoint: true, ..claim(uid) }
}

impl Nights {
    fn after(first: &[Content]) -> Self {
        let root = tempfile::tempdir().unwrap();
        let workload = json!({ "kind": "Validator", "metadata": {}, "spec": {} });
        let directory = Directory::create(root.path()).unwrap();
        let mut nights = Self { directory, backups: Backups::default(), workload, count: 0, _root: root };
        assert_eq!(nights.back_up(first), []);
        nights
    }

    fn volume(&self, (_, found, files): &Content) -> Volume {
        let write = |file: &std::fs::File| {
            let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::fast()));
            for name in *files {
                let mut header = tar::Header::new_gnu();
                header.set_size(0);
                header.set_mtime(self.count.unsigned_abs());
                archive.append_data(&mut header, name, io::empty())?;
            }
            Ok(archive.into_inner()?.finish().map(drop)?)
        };
        Volume {
            archive: self.directory.add("volume", "tar.gz", write).unwrap().0,
            data_files: files.first().map(|_| (Area::State, files.len() as u64)).into_iter().collect(),
            // Misuse the size to record the night on which the archive was made.
            data_bytes: self.count.unsigned_abs(),
            claim_uid: found.claim_uid.clone(),
            filled_at: found.filled_at.clone(),
            loss: None,
        }
    }

    /// Runs the next backup, and returns the cause of each loss.
    fn back_up(&mut self, volumes: &[Content]) -> Vec<Cause> {
        self.back_up_with_problems(volumes, &[])
    }

    fn back_up_with_problems(&mut self, volumes: &[Content], problems: &[&str]) -> Vec<Cause> {
        self.count += 1;
        let mut saved = Saved {
            time: Timestamp::from_second(self.count).unwrap(),
            network: "default".into(),
            is_suspended: false,
            revisions: <_>::default(),
            resources: self.directory.add_yaml("resources", &0).unwrap(),
            volumes: volumes.iter().map(|content| (content.0.into(), self.volume(content))).collect(),
            omitted_keys: Vec::new(),
            problems: problems.iter().map(ToString::to_string).collect(),
            notes: Vec::new(),
        };
        let found =
            |(name, found, files): &Content| (name.to_string(), Found { has_data: !files.is_empty(), ..found.clone() });
        let workload = serde_json::from_value(self.workload.clone()).unwrap();
        keep_archives(&self.directory, &self.backups, &workload, &volumes.iter().map(found).collect(), &mut saved);
        let causes = saved.losses().map(|(_, loss)| loss.cause).collect();
        self.backups.add(saved);
        causes
    }

    /// Returns the night of each archive that a restore would use by default.
    fn restored(&self) -> Vec<u64> {
        self.backups.complete.iter().flat_map(|saved| saved.volumes.values()).map(|volume| volume.data_bytes).collect()
    }
}

const SCORES: &[&str] = &["scores"];

#[test]
fn fresh_scores_on_a_new_pvc_never_replace_the_archive_and_other_volumes_are_saved() {
    let mut nights = Nights::after(&[("a", claim("old"), SCORES), ("b", claim("other"), SCORES)]);
    for (night, new) in [(2, claim("new")), (3, claim("new")), (4, from_checkpoint("standby"))] {
        assert_eq!(nights.back_up(&[("a", new, SCORES), ("b", claim("other"), SCORES)]), [Cause::Replaced]);
        assert_eq!(nights.restored(), [1, night]);
    }
    assert_eq!(nights.back_up(&[("a", claim("old"), SCORES), ("b", claim("other"), SCORES)]), []);
    assert_eq!(nights.restored(), [5, 5], "the user has switched back to the old PVC");
}

#[test]
fn emptied_volume_stays_lost_until_it_is_restored_again() {
    let mut nights = Nights::after(&[("a", claim("old"), SCORES)]);
    assert_eq!(nights.back_up(&[("a", filled("old", "Monday"), &[])]), [Cause::Emptied]);
    assert_eq!(nights.back_up(&[("a", filled("old", "Monday"), SCORES)]), [Cause::Emptied]);
    assert_eq!(nights.restored(), [1]);
    assert_eq!(nights.back_up(&[("a", filled("old", "Friday"), SCORES)]), []);
}

#[test]
fn takeover_restore_and_rename_are_no_losses() {
    for next in
        [("a", from_checkpoint("standby"), SCORES), ("a", filled("new", "Monday"), SCORES), ("b", claim("old"), SCORES)]
    {
        assert_eq!(Nights::after(&[("a", claim("old"), SCORES)]).back_up(&[next]), []);
    }
    assert_eq!(Nights::after(&[("a", claim("old"), &[])]).back_up(&[("a", claim("new"), &[])]), []);
}

#[test]
fn excluded_files_are_no_loss_but_files_beside_them_are() {
    for (files, expected) in [(&["model/a", "model/b"][..], &[][..]), (&["model/a", "scores"], &[Cause::Emptied])] {
        let mut nights = Nights::after(&[("a", claim("old"), files)]);
        nights.workload["spec"]["state"] = json!({ "exclude": ["model/"] });
        assert_eq!(nights.back_up(&[("a", claim("old"), &[])]), expected);
    }
}

#[test]
fn archive_of_an_incomplete_backup_is_kept_but_never_replaces_the_complete_one() {
    let mut nights = Nights::after(&[("a", claim("old"), SCORES)]);
    nights.back_up_with_problems(&[("a", claim("old"), SCORES)], &["a running database"]);
    assert_eq!(nights.back_up(&[("a", claim("new"), SCORES)]), [Cause::Replaced]);
    assert_eq!(nights.back_up(&[]), [Cause::Missing]);
    assert_eq!(nights.restored(), [1]);
    assert_eq!(nights.backups.incomplete.unwrap().volumes["a"].data_bytes, 2);
}

#[test]
fn pvc_that_is_newer_than_a_backup_of_version_1_was_replaced_unless_that_backup_was_restored() {
    let after_version_1 = |created: i64, annotations: Value| {
        let mut nights = Nights::after(&[("a", Found::default(), SCORES)]);
        nights.workload["metadata"]["annotations"] = annotations;
        nights.back_up(&[("a", Found { created: Timestamp::from_second(created).unwrap(), ..claim("uid") }, SCORES)])
    };
    assert_eq!(after_version_1(0, json!({})), []);
    assert_eq!(after_version_1(2, json!({})), [Cause::Replaced]);
    assert_eq!(after_version_1(2, json!({ RESTORED_FROM: "1970-01-01T00:00:01Z" })), []);
}
