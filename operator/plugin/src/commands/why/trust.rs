//! Lists possible causes of a low vtrust. The chain does not give a cause, so these are events around the time of the
//! drop.

use crds::v1alpha1::problems::BLOCK_SECONDS;
use crds::v1alpha1::week::four_digits;
use crds::v1alpha1::{Change, RevisionStatus};
use jiff::{SignedDuration, Timestamp};

use crate::cluster::workload::Workload;
use crate::output;
use crate::view::plot::Difference;

/// How far before the drop in vtrust to look for causes. A cause takes time to show, because scores are averages and
/// weights are revealed with a delay.
const NEAR: SignedDuration = SignedDuration::from_secs(6 * 360 * BLOCK_SECONDS.cast_signed());
/// The fraction of its recent maximum below which the validator's stake is listed as a possible cause of a low vtrust.
/// Miners prioritise validators with more stake.
const STAKE_LOW: f64 = 0.8;

pub(super) fn causes(workload: &Workload, now: Timestamp) -> Vec<String> {
    let status = &workload.status;
    let Some((week, low)) = status.week.as_ref().and_then(|week| Some((week, week.low_vtrust.as_ref()?))) else {
        return Vec::new();
    };
    let ago = |time: Timestamp| output::duration(output::seconds_since(time, now));
    let image = |entry: &RevisionStatus| entry.images.first().map_or_default(|image| output::short_image(image));
    let near = low.since.0 - NEAR;
    let mut causes = Vec::new();

    if let Some(entry) = status.history.iter().find(|entry| Some(entry.revision) == status.revision)
        && let Some(time) = entry.time.as_ref().filter(|time| time.0 >= near && entry.change != Change::First)
    {
        causes.push(format!(
            "revision {} ({}) has been running for {}: if it is a new release, \
             the other validators may not have it yet",
            entry.revision,
            image(entry),
            ago(time.0)
        ));
    }
    if let Some(entry) = status.history.iter().rfind(|entry| entry.result.is_barred()) {
        causes.push(format!(
            "revision {} ({}) was rolled back, and the other validators may be running it",
            entry.revision,
            image(entry)
        ));
    }
    if let Some(release) = status.updates.as_ref().and_then(|updates| updates.available.as_ref()) {
        causes.push(format!(
            "the release {} is not installed yet, and the other validators may be running it",
            output::short_image(release)
        ));
    }

    let is_first = status.revision.is_none_or(|revision| revision == 1);
    if let Some(started) = week.pod.as_ref().and_then(|pod| pod.started_time.as_ref()).filter(|time| time.0 >= near) {
        let scores = match status.outdated_start {
            Some(_) => "from an outdated copy of its scores",
            None if !workload.has_state() => "without a volume for its scores: set spec.state",
            None if is_first => "for the first time: check that it found the previous validator's scores",
            None => "again: check in its log that it has loaded its scores",
        };
        causes.push(format!("{} ago, the validator started {scores}", ago(started.0)));
    }

    let epochs = status.epochs().0;
    let before = epochs.iter().filter(|epoch| epoch.time >= near).filter_map(|epoch| epoch.stake).reduce(f64::max);
    if let Some((before, stake)) = before.zip(epochs.last().and_then(|epoch| epoch.stake))
        && stake < before * STAKE_LOW
    {
        causes.push(format!(
            "the stake has fallen from {} to {} alpha, and miners may now refuse its requests",
            four_digits(before),
            four_digits(stake)
        ));
    }
    if causes.is_empty() {
        causes
            .push("nothing has changed on your side: look for a new subnet release, and for errors in the log".into());
    }
    causes
}

pub(super) fn table(differences: &[Difference], has_mechanisms: bool) -> Vec<String> {
    if differences.is_empty() {
        return Vec::new();
    }
    let percent = |share: f64| format!("{:.2}%", share * 100.0);
    let mut rows = vec![["MECHANISM", "UID", "WEIGHT", "CONSENSUS"].map(String::from)];
    rows.extend(
        differences
            .iter()
            .map(|one| [one.mechanism.to_string(), one.uid.to_string(), percent(one.weight), percent(one.consensus)]),
    );
    output::table(&rows.iter().map(|row| row[usize::from(!has_mechanisms)..].to_vec()).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::view::problems::tests::NOW;

    #[test]
    fn each_event_near_the_fall_is_a_possible_cause() {
        let ago = |hours| NOW - SignedDuration::from_hours(hours);
        let causes_of = |mut status: Value, week: Value| {
            status["week"] = week;
            status["week"]["lowVtrust"] = json!({ "since": ago(4), "epochs": 3, "others": "1" });
            causes(
                &serde_json::from_value(json!({ "kind": "Validator", "metadata": {}, "status": status })).unwrap(),
                NOW,
            )
        };
        let revision =
            |result, hours| json!([{ "revision": 2, "change": "Release", "result": result, "time": ago(hours) }]);
        let stake = format!("{},1,0,1,,,,1,1,9000;{},1,0,1,,,,0.5,1,4000;", ago(6).as_second(), ago(1).as_second());
        for (status, week, part) in [
            (json!({ "revision": 2, "history": revision("Proven", 6) }), json!({}), "has been running for 6h0m"),
            (json!({ "revision": 2, "history": revision("Proven", 60) }), json!({}), "nothing has changed"),
            (json!({ "revision": 1, "history": revision("RolledBack", 60) }), json!({}), "was rolled back"),
            (json!({ "updates": { "available": "a/subnet:2" } }), json!({}), "subnet:2 is not installed yet"),
            (json!({}), json!({ "pod": { "uid": "", "restarts": 0, "startedTime": ago(5) } }), "without a volume"),
            (json!({}), json!({ "epochs": stake }), "from 9000 to 4000 alpha"),
        ] {
            let causes = causes_of(status, week);
            assert!(causes.len() == 1 && causes[0].contains(part), "{part}: {causes:?}");
        }
    }
}
