use std::fs;
use std::io::{ErrorKind, Write as _};
use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use sha2::{Digest as _, Sha256};

use super::*;

const MIB: u64 = 1 << 20;

fn second(number: u64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + i64::try_from(number).unwrap()).unwrap()
}

/// Appends one numbered line of about 1 kB for each second. It compresses to half its size.
fn fill(archive: &mut Archive, numbers: std::ops::Range<u64>) {
    for number in numbers {
        let noise: String = (0..15).map(|part| hex::encode(Sha256::digest(format!("{number} {part}")))).collect();
        archive.push(second(number), Kind::Output, format!("{number} {noise}").as_bytes());
        archive.flush(second(number)).unwrap();
    }
}

/// Returns the first word of each line of output and of each note.
fn words(directory: &Path, query: Query) -> Vec<String> {
    let mut text = Vec::new();
    query.run(directory, &mut text).unwrap();
    let shown = record::records(&text).filter(|record| matches!(record.kind, Kind::Output | Kind::Note));
    shown.map(|record| String::from_utf8_lossy(record.text).split(' ').next().unwrap().to_owned()).collect()
}

fn numbers(range: std::ops::Range<u64>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

fn size(directory: &Path) -> u64 {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len()).sum()
}

#[test]
fn query_selects_by_time_and_number_across_segments() {
    let directory = tempfile::tempdir().unwrap();
    fill(&mut Archive::open(directory.path(), 100 * MIB).unwrap(), 0..3500);
    for (since, until, tail, expected) in [
        (None, None, None, 0..3500),
        (Some(1500), None, None, 1500..3500),
        (None, None, Some(2000), 1500..3500),
        (None, Some(1200), Some(500), 701..1201),
        (Some(3490), None, Some(100), 3490..3500),
        (None, None, Some(0), 0..0),
        (Some(4000), None, None, 0..0),
    ] {
        let query = Query { since: since.map(second), until: until.map(second), tail };
        assert_eq!(words(directory.path(), query), numbers(expected), "{query:?}");
    }
    assert!(words(&directory.path().join("none"), Query::default()).is_empty());
}

#[test]
fn damaged_segment_is_a_gap_and_is_not_opened_for_newer_lines() {
    let directory = tempfile::tempdir().unwrap();
    fill(&mut Archive::open(directory.path(), 100 * MIB).unwrap(), 0..2500);
    fs::write(segment::list(directory.path()).unwrap().0[0].path(directory.path()), "damaged").unwrap();
    let all = words(directory.path(), Query::default());
    assert_eq!((all[0].as_str(), all.last().unwrap().as_str()), ("gap:", "2499"));
    assert_eq!(words(directory.path(), Query { since: Some(second(1500)), ..Query::default() }), numbers(1500..2500));
}

#[test]
fn archive_stays_within_its_limit_and_says_where_it_starts() {
    let directory = tempfile::tempdir().unwrap();
    let mut archive = Archive::open(directory.path(), 4 * MIB).unwrap();
    for start in (0..12_000).step_by(100) {
        fill(&mut archive, start..start + 100);
        assert!(size(directory.path()) <= 4 * MIB);
    }
    let all = words(directory.path(), Query::default());
    assert_eq!(all[0], "the");
    assert_eq!(all[1..], numbers(all[1].parse().unwrap()..12_000));
    assert_eq!(words(directory.path(), Query { since: Some(second(11_990)), ..Query::default() }).len(), 10);
}

#[test]
fn archive_gives_way_when_the_volume_fills() {
    let directory = tempfile::tempdir().unwrap();
    let mut archive = Archive::open(directory.path(), 100 * MIB).unwrap();
    fill(&mut archive, 0..6000);
    let before = size(directory.path());
    archive.make_room(5 * MIB, second(6000)).unwrap();
    assert!(size(directory.path()) < before);
    assert_eq!(archive.make_room(MIB, second(6000)).unwrap_err().kind(), ErrorKind::StorageFull);
    assert!(size(directory.path()) <= MIB);
}

#[test]
fn quiet_validator_keeps_a_month_for_a_year() {
    let directory = tempfile::tempdir().unwrap();
    let mut archive = Archive::open(directory.path(), 100 * MIB).unwrap();
    for hour in (0..365 * 24).step_by(6) {
        archive.push(second(hour * 3600), Kind::Output, hour.to_string().as_bytes());
        archive.flush(second(hour * 3600)).unwrap();
    }
    let oldest: u64 = words(directory.path(), Query::default())[1].parse().unwrap();
    assert!((28 * 24..=30 * 24 + 6).contains(&(365 * 24 - oldest)), "{oldest}");
    assert!(fs::read_dir(directory.path()).unwrap().count() <= 31);
}

#[test]
fn archive_continues_after_a_crash_at_each_step() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let mut archive = Archive::open(path, 100 * MIB).unwrap();
    archive.begin_pod("a");
    fill(&mut archive, 0..10);
    let position = archive.position().clone();
    let check = |step: &str| {
        assert_eq!(words(path, Query::default()), numbers(0..10), "{step}");
        assert_eq!(*Archive::open(path, 100 * MIB).unwrap().position(), position, "{step}");
        assert_eq!(words(path, Query::default()), numbers(0..10), "{step}");
    };

    let first = segment::open_path(path, 1);
    let text = fs::read(&first).unwrap();
    fs::File::options().append(true).open(&first).unwrap().write_all(b"2027-01-15T08:00:10Z | 1").unwrap();
    check("half a line");
    assert_eq!(fs::read(&first).unwrap(), text);

    let rotate = || Archive::open(path, 100 * MIB).unwrap().flush(second(2 * 86400)).unwrap();
    rotate();
    fs::write(&first, &text).unwrap();
    fs::remove_file(segment::open_path(path, 2)).unwrap();
    check("the next segment is not created yet");
    rotate();
    fs::write(&first, &text).unwrap();
    check("the old segment is not deleted yet");
    assert_eq!(fs::read_dir(path).unwrap().count(), 2);
}

#[test]
fn reader_sees_each_line_once_during_rotations() {
    let directory = tempfile::tempdir().unwrap();
    let mut archive = Archive::open(directory.path(), 100 * MIB).unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 0..200 {
                archive.push(second(number), Kind::Output, number.to_string().as_bytes());
                archive.flush(second(2 * 86400)).unwrap();
            }
        });
        while !writer.is_finished() {
            let seen = words(directory.path(), Query::default());
            assert_eq!(seen, numbers(0..seen.len() as u64));
        }
    });
    assert_eq!(words(directory.path(), Query::default()), numbers(0..200));
}

#[test]
fn sample_of_version_1_opens_whole() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../e2e/compatibility/unreleased/log");
    assert_eq!(words(&sample, Query::default()), ["new", "first", "second", "third"]);
}

#[test]
fn lines_are_the_same_however_the_response_is_cut() {
    let long = "x".repeat(150_000);
    let response = format!("{0} a\nunable to retrieve container logs\n{0} \n{1} {long}\n{1} end", second(1), second(2));
    for size in [1, 7, 65_536, 1 << 20] {
        let mut splitter = Splitter::default();
        let mut lines: Vec<Line> = response.as_bytes().chunks(size).flat_map(|chunk| splitter.push(chunk)).collect();
        lines.extend(splitter.finish());
        let lengths: Vec<_> = lines.iter().map(|line| (line.time, line.text.len())).collect();
        let parts = [65_515, 65_536, 18_949, 3].map(|length| (second(2), length));
        assert_eq!(lengths, [&[(second(1), 1), (second(1), 0)][..], &parts].concat());
    }
}

#[test]
fn response_resumes_after_any_line() {
    let times = [0, 5, 5, 5, 7, 9, 12].map(|micros| second(0) + SignedDuration::from_micros(micros));
    for seen in 0..=times.len() {
        let mut cursor = Cursor::default();
        times[..seen].iter().for_each(|time| cursor.advance(*time));
        let mut resume = cursor.resume();
        assert_eq!(times.into_iter().filter(|time| resume.is_new(*time)).collect::<Vec<_>>(), times[seen..]);
        assert_eq!(resume.has_met_cursor(), seen > 0);
    }
}

#[test]
fn cursor_ignores_disorder_but_follows_a_clock_that_is_set_back() {
    let mut cursor = Cursor::default();
    cursor.advance(second(100));
    cursor.advance(second(100) - SignedDuration::from_millis(1));
    assert_eq!(cursor.time, Some(second(100)));
    cursor.advance(second(10));
    assert_eq!(cursor.time, Some(second(10)));
}
