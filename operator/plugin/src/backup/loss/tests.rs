use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use sidecar_data::{Reason, Skipped};
use tempfile::TempDir;

use super::*;

/// Simulates the nightly backups of one validator.
struct Nights {
    directory: Directory,
    backups: Backups,
    workload: Value,
    count: i64,
    force: bool,
    accepted: Vec<String>,
    _root: TempDir,
}

/// A volume with its name, its PVC and its files.
type Content<'a> = (&'a str, Found, &'a [&'a str]);

fn claim(uid: &str) -> Found {
    Found { claim_uid: Some(uid.into()), ..Found::default() }
}

/// A volume that a restore filled after night `night`.
fn filled(uid: &str, night: i64) -> Found {
    Found { filled_at: Some(Timestamp::from_millisecond(night * 1000 + 200).unwrap()), ..claim(uid) }
}

/// A volume whose origin record has the ID `id`, and was created after night `night`.
fn recorded(uid: &str, id: &str, source: Source, night: u64) -> Found {
    let mut origin = Origin::new(source);
    origin.id = Some(id.into());
    origin.time_ms = night * 1000 + 100;
    let claim = ObjectMeta { uid: Some(uid.into()), ..ObjectMeta::default() };
    Found::new(&claim, &ExportReport { origin: Some(origin), ..ExportReport::default() })
}

/// A volume that received a checkpoint after night `night`. The checkpoint has the changes up to night `files_night`.
fn takeover(uid: &str, night: u64, files_night: u64, missing: &[&str]) -> Found {
    let missing = missing.iter().map(|path| Skipped::new(Path::new(path), 1, Reason::TooLarge)).collect();
    let takeover = Takeover { time_ms: night * 1000 + 500, files_time_ms: files_night * 1000, missing };
    let mut origin = Origin::new(Source::Checkpoint);
    origin.add_takeover(takeover);
    Found { origin: Some(origin), ..claim(uid) }
}

impl Nights {
    fn after(first: &[Content]) -> Self {
        let root = tempfile::tempdir().unwrap();
        let workload = json!({ "kind": "Validator", "metadata": {}, "spec": {} });
        let directory = Directory::create(root.path()).unwrap();
        let mut nights = Self {
            directory,
            backups: Backups::default(),
            workload,
            count: 0,
            force: false,
            accepted: Vec::new(),
            _root: root,
        };
        assert_eq!(nights.back_up(first), []);
        nights
    }

    fn volume(&self, (_, found, files): &Content) -> Volume {
        let write = |file: &std::fs::File| {
            let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::fast()));
            for name in *files {
                let mut header = tar::Header::new_gnu();
                header.set_size(0);
                header.set_mtime(if name.starts_with("static") { 0 } else { self.count.unsigned_abs() });
                archive.append_data(&mut header, name, io::empty())?;
            }
            Ok(archive.into_inner()?.finish().map(drop)?)
        };
        let report = ExportReport {
            data_files: files.first().map(|_| (Area::State, files.len() as u64)).into_iter().collect(),
            // Misuse the size to record the night on which the archive was made.
            data_bytes: self.count.unsigned_abs(),
            ..ExportReport::default()
        };
        found.to_volume(self.directory.add("volume", "tar.gz", write).unwrap().0, &report)
    }

    /// Runs the next backup, and returns the cause of each loss.
    fn back_up(&mut self, volumes: &[Content]) -> Vec<Cause> {
        self.back_up_with_problems(volumes, &[])
    }

    fn back_up_with_problems(&mut self, volumes: &[Content], problems: &[&str]) -> Vec<Cause> {
        self.count += 1;
        let mut saved = Saved {
            cluster: None,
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
        let found = volumes.iter().map(found).collect();
        self.accepted = keep_archives(&self.directory, &self.backups, &workload, &found, &mut saved, self.force);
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
    for (night, new) in [(2, claim("new")), (3, claim("new")), (4, takeover("standby", 3, 3, &[]))] {
        assert_eq!(nights.back_up(&[("a", new, SCORES), ("b", claim("other"), SCORES)]), [Cause::Replaced]);
        assert_eq!(nights.restored(), [1, night]);
    }
    assert_eq!(nights.back_up(&[("a", claim("old"), SCORES), ("b", claim("other"), SCORES)]), []);
    assert_eq!(nights.restored(), [5, 5], "the user has switched back to the old PVC");
}

#[test]
fn emptied_volume_stays_lost_until_it_is_restored_again() {
    let mut nights = Nights::after(&[("a", claim("old"), SCORES)]);
    assert_eq!(nights.back_up(&[("a", filled("old", 1), &[])]), [Cause::Emptied]);
    assert_eq!(nights.back_up(&[("a", filled("old", 1), SCORES)]), [Cause::Emptied]);
    assert_eq!(nights.restored(), [1]);
    assert_eq!(nights.back_up(&[("a", filled("old", 3), SCORES)]), []);
}

#[test]
fn takeover_restore_and_rename_are_no_losses() {
    for next in
        [("a", takeover("standby", 1, 1, &[]), SCORES), ("a", filled("new", 1), SCORES), ("b", claim("old"), SCORES)]
    {
        assert_eq!(Nights::after(&[("a", claim("old"), SCORES)]).back_up(&[next]), []);
    }
    assert_eq!(Nights::after(&[("a", claim("old"), &[])]).back_up(&[("a", claim("new"), &[])]), []);
}

#[test]
fn takeover_is_a_loss_if_the_archive_has_what_its_checkpoint_lacked() {
    let (lost, intact) = (&[Cause::Takeover][..], &[][..]);
    let cases: [(&[&str], _, _); 8] = [
        (SCORES, takeover("standby", 1, 0, &[]), lost),
        (SCORES, takeover("old", 1, 0, &[]), lost),
        (SCORES, Found { filled_at: Some(Timestamp::MIN), ..takeover("standby", 1, 0, &[]) }, lost),
        (&["scores", "db/a"], takeover("standby", 1, 1, &["db"]), lost),
        (&[".mycelium-state/source/home/db"], takeover("standby", 1, 1, &["/code/home"]), lost),
        // The PVC has not received a checkpoint since the archive was made.
        (SCORES, takeover("standby", 0, 0, &[]), &[Cause::Replaced]),
        // The checkpoint is older than the archive, but the files have not changed since.
        (&["static-scores"], takeover("standby", 1, 0, &[]), intact),
        (SCORES, takeover("standby", 1, 1, &["downloaded-today"]), intact),
    ];
    for (number, (files, now, expected)) in cases.into_iter().enumerate() {
        let mut nights = Nights::after(&[("a", claim("old"), files)]);
        for night in [2, 3] {
            assert_eq!(nights.back_up(&[("a", now.clone(), SCORES)]), expected, "case {number}");
            assert_eq!(nights.restored(), [if expected.is_empty() { night } else { 1 }]);
        }
    }
}

#[test]
fn loss_in_a_takeover_ends_with_a_restore_or_a_pattern() {
    let standby = || takeover("standby", 1, 1, &["model"]);
    for (exclude, then) in [(json!(["model"]), standby()), (json!([]), filled("standby", 1))] {
        let mut nights = Nights::after(&[("a", claim("old"), &["scores", "model"])]);
        assert_eq!(nights.back_up(&[("a", standby(), SCORES)]), [Cause::Takeover]);
        nights.workload["spec"]["state"] = json!({ "exclude": exclude });
        assert_eq!(nights.back_up(&[("a", then, SCORES)]), []);
    }
}

#[test]
fn force_accepts_and_lists_only_the_losses_that_were_reported() {
    let mut nights = Nights::after(&["a", "b", "c"].map(|name| (name, claim(name), SCORES)));
    let reported = [("a", claim("new"), SCORES), ("b", claim("b"), SCORES), ("c", takeover("c", 1, 0, &[]), SCORES)];
    assert_eq!(nights.back_up(&reported), [Cause::Replaced, Cause::Takeover]);

    nights.force = true;
    let worse = [("a", claim("new"), SCORES), ("b", claim("b"), &[]), ("c", claim("c"), &[])];
    assert_eq!(nights.back_up(&worse), [Cause::Emptied, Cause::Emptied]);
    assert_eq!(nights.restored(), [3, 2, 1]);
    assert!(matches!(&nights.accepted[..], [only] if only.contains("`a`")), "{:?}", nights.accepted);
    assert_eq!(nights.back_up(&worse), []);
    assert_eq!(nights.accepted.len(), 2);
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

#[test]
fn volume_that_was_wiped_and_refilled_stays_lost_until_it_is_restored() {
    for source in [Source::Unknown, Source::FreshStart] {
        let mut nights = Nights::after(&[("a", recorded("old", "first", Source::Archive, 0), SCORES)]);
        for _ in 0..2 {
            assert_eq!(nights.back_up(&[("a", recorded("old", "second", source, 1), SCORES)]), [Cause::Emptied]);
        }
        assert_eq!(nights.restored(), [1]);
        assert_eq!(nights.back_up(&[("a", recorded("old", "third", Source::Archive, 3), SCORES)]), []);
    }
}

#[test]
fn other_origin_is_no_loss_after_a_restore_a_migration_or_a_takeover_and_neither_is_an_old_sidecar() {
    for next in [
        recorded("new", "second", Source::Archive, 1),
        recorded("old", "second", Source::Migration, 1),
        takeover("standby", 1, 1, &[]),
        claim("old"),
    ] {
        let mut nights = Nights::after(&[("a", recorded("old", "first", Source::Unknown, 0), SCORES)]);
        assert_eq!(nights.back_up(&[("a", next, SCORES)]), []);
    }
}

#[test]
fn first_record_after_a_backup_of_version_2_is_only_a_loss_if_the_volume_was_empty_since() {
    for (source, night, expected) in
        [(Source::Unknown, 1, &[][..]), (Source::FreshStart, 0, &[]), (Source::FreshStart, 1, &[Cause::Emptied])]
    {
        let mut nights = Nights::after(&[("a", claim("old"), SCORES)]);
        assert_eq!(nights.back_up(&[("a", recorded("old", "first", source, night), SCORES)]), expected);
    }
}

#[test]
fn annotation_of_187c083b_explains_a_new_pvc_but_not_a_later_wipe() {
    let annotations = json!({ "mycelium.network/filled-at": "1970-01-01T00:00:01.123456789Z" });
    let claim = serde_json::from_value(json!({ "uid": "new", "annotations": annotations })).unwrap();
    let found = || Found::new(&claim, &ExportReport { origin: Some(Origin::new(Source::Unknown)), ..<_>::default() });
    let mut nights = Nights::after(&[("a", self::claim("old"), SCORES)]);
    assert_eq!(nights.back_up(&[("a", found(), SCORES)]), []);
    assert_eq!(nights.back_up(&[("a", found(), SCORES)]), [Cause::Emptied]);
}

#[test]
fn new_pvc_that_cannot_store_a_record_is_no_loss_after_restore_all() {
    let mut nights = Nights::after(&[("a", recorded("old", "first", Source::Unknown, 0), SCORES)]);
    nights.workload["metadata"]["annotations"] = json!({ RESTORED_FROM: "1970-01-01T00:00:01Z" });
    let mut restored = recorded("new", "", Source::Unknown, 1);
    restored.origin.as_mut().unwrap().id = None;
    assert_eq!(nights.back_up(&[("a", restored, SCORES)]), []);
}
