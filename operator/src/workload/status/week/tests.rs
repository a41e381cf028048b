use sidecar_util::{Alpha, Score};

use super::*;
use crate::fixtures::metagraph;

/// A subnet with five validators, of which the first is under test. An epoch lasts 72 minutes.
struct Run {
    chain: Metagraph,
    week: WeekStatus,
    now: Timestamp,
    minutes: i64,
    disk: Option<f64>,
}

impl Run {
    fn new() -> Self {
        let mut chain = metagraph(&[(1, 100), (2, 100), (3, 100), (4, 100), (5, 100)]);
        (chain.tempo, chain.last_step) = (360, 100_000);
        Self { chain, week: WeekStatus::default(), now: Timestamp::UNIX_EPOCH, minutes: 72, disk: None }
    }

    fn epoch(&mut self) -> &WeekStatus {
        self.chain.last_step += 360;
        self.now += SignedDuration::from_mins(self.minutes);
        add_epoch(&mut self.week, Kind::Validator, (&self.chain, &self.chain.neurons[0]), self.disk, self.now);
        &self.week
    }

    /// Runs one more epoch with these vtrust values, and returns the number of consecutive epochs with low vtrust.
    fn vtrust(&mut self, own: f64, others: f64) -> u32 {
        for neuron in &mut self.chain.neurons {
            neuron.vtrust = Score::from_f64(if neuron.uid.0 == 0 { own } else { others });
        }
        self.epoch().low_vtrust.as_ref().map_or(0, |low| low.epochs)
    }

    fn has_fall(&mut self, alpha_per_day: u64) -> bool {
        self.chain.neurons[0].emission = Alpha::from_rao(alpha_per_day * 50_000_000);
        self.epoch().earnings_fall.is_some()
    }
}

#[test]
fn low_vtrust_lasts_until_it_is_near_the_others_again() {
    let mut run = Run::new();
    let epochs = [0.5, 0.85, 0.5, 0.5, 0.5, 0.85, 0.95].map(|own| run.vtrust(own, 1.0));
    assert_eq!(epochs, [1, 0, 1, 2, 3, 4, 0]);
}

#[test]
fn shared_fall_only_validator_and_expired_weights_are_not_low() {
    let mut run = Run::new();
    assert_eq!(run.vtrust(0.4, 0.45), 0);
    run.chain.neurons[0].active = false;
    assert_eq!(run.vtrust(0.0, 1.0), 0);
    run.chain.neurons[0].active = true;
    run.chain.neurons.truncate(1);
    assert_eq!(run.vtrust(0.0, 1.0), 0);
}

#[test]
fn new_validator_has_ten_epochs() {
    let (mut registered, mut staked) = (Run::new(), Run::new());
    (registered.chain.neurons[0].registered_at, registered.chain.neurons[0].last_update) = (100_000, 100_100);
    staked.chain.neurons[0].validator_permit = false;
    assert_eq!(staked.vtrust(0.0, 1.0), 0);
    staked.chain.neurons[0].validator_permit = true;
    for run in [&mut registered, &mut staked] {
        assert_eq!([(); 11].map(|()| run.vtrust(0.3, 1.0))[8..], [0, 1, 2]);
    }
}

#[test]
fn fall_of_earnings_needs_three_epochs_and_becomes_usual_after_a_day() {
    let mut run = Run::new();
    assert!((0..140).all(|epoch| !run.has_fall(if epoch % 60 < 2 { 0 } else { 525 })));
    let falls: Vec<bool> = (0..60).map(|_| run.has_fall(27)).collect();
    assert_eq!((falls.iter().position(|is| *is), falls.iter().rposition(|is| *is)), (Some(2), Some(21)));

    let mut winner = Run::new();
    assert!((0..300).all(|epoch| !winner.has_fall(if epoch % 12 < 6 { 0 } else { 900 })), "it wins half of the epochs");
}

#[test]
fn week_has_a_fixed_size_and_keeps_its_restarts() {
    for minutes in [1, 20, 72, 600] {
        let mut run = Run { minutes, ..Run::new() };
        let epochs = u32::try_from(8 * 24 * 60 / minutes).unwrap().min(1000);
        for restarts in 0..epochs {
            run.has_fall(525);
            count_restarts(&mut run.week, CountedPod { restarts, ..CountedPod::default() });
        }
        let rows = Week::parse(&run.week.epochs).0;
        let span = run.now.duration_since(rows[0].time).as_mins();
        assert!(
            rows.len() <= ROWS_MAX && span >= (i64::from(epochs) * minutes).min(7 * 24 * 60) - 60 - minutes,
            "{minutes}: {span}"
        );
        assert!(rows[1..].iter().all(|row| row.restarts == row.count && (row.alpha_per_day - 525.0).abs() < 0.1));
        assert_eq!(rows.last().unwrap().count, 1);
    }
}

#[test]
fn pod_whose_program_has_not_run_is_not_counted() {
    let is_counted = ["waiting", "running"].map(|state| {
        let status = serde_json::json!({ "containerStatuses": [{ "name": "app", "state": { state: {} } }] });
        let pod = serde_json::from_value(serde_json::json!({ "status": status })).unwrap();
        counted(&pod, &["app".into()], Some(1)).is_some()
    });
    assert_eq!(is_counted, [false, true]);
}

#[test]
fn new_pod_is_a_restart_unless_it_is_an_update() {
    let mut run = Run::new();
    run.epoch();
    let totals = [("a", 1, 7), ("a", 1, 9), ("a", 1, 0), ("a", 1, 9), ("b", 1, 0), ("c", 2, 0), ("c", 2, 1)].map(
        |(uid, revision, restarts)| {
            count_restarts(
                &mut run.week,
                CountedPod { uid: uid.into(), revision: Some(revision), restarts, started_time: None },
            );
            Week::parse(&run.week.epochs).restarts(run.now)
        },
    );
    assert_eq!(totals, [0, 2, 2, 2, 3, 3, 4]);
    for _ in 0..21 {
        run.epoch();
    }
    assert_eq!(Week::parse(&run.week.epochs).restarts(run.now), 0);
}

#[test]
fn disk_is_filling_when_it_is_high_or_keeps_growing() {
    let first_warning = |percent: fn(f64) -> f64| {
        let mut run = Run::new();
        (0..100).map(f64::from).map(percent).find(|used| {
            run.disk = Some(*used);
            run.epoch().disk_filling
        })
    };
    assert_eq!(first_warning(|epoch| 85.0 + epoch / 8.0), Some(90.0));
    assert_eq!(first_warning(|epoch| 20.5 + epoch), Some(75.5), "a day before 95%");
    assert_eq!(first_warning(|epoch| if epoch < 50.0 { 20.0 } else { 80.0 }), None, "one download");
}
