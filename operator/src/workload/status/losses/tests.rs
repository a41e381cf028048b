use super::*;

struct Miner {
    status: RequestsStatus,
    sidecar: http::RequestsStatus,
    now: Timestamp,
}

impl Miner {
    fn new() -> Self {
        Self { status: <_>::default(), sidecar: <_>::default(), now: Timestamp::UNIX_EPOCH }
    }

    /// Runs `rounds` rounds with these request results, and returns the number of the first round that reports a loss.
    fn play(&mut self, rounds: usize, minutes: i64, results: &[(&str, u64)]) -> Option<usize> {
        let mut first = None;
        for round in 1..=rounds {
            self.now += SignedDuration::from_mins(minutes);
            for (name, number) in results {
                *self.sidecar.results.entry((*name).into()).or_default() += number;
            }
            count(&mut self.status, &self.sidecar, self.now);
            expire(&mut self.status, self.now);
            if self.status.loss.is_some() {
                first.get_or_insert(round);
            }
        }
        first
    }

    fn restart(&mut self) {
        self.sidecar = http::RequestsStatus { started_s: self.sidecar.started_s + 1, ..<_>::default() };
    }

    fn cause(&self) -> &str {
        &self.status.loss.as_ref().unwrap().cause
    }
}

const GOOD: &[(&str, u64)] = &[("answered", 24)];

#[test]
fn worse_share_is_a_loss_for_as_long_as_it_lasts() {
    for (results, cause) in [(&[("404", 24)][..], "404"), (&[("answered", 8), ("500", 16)], "500")] {
        let mut miner = Miner::new();
        assert_eq!(miner.play(2, 2, GOOD), None);
        miner.restart();
        assert_eq!((miner.play(1500, 2, results), miner.cause()), (Some(3), cause));
        assert!(Period::parse_all(&miner.status.results).len() <= 64);
        miner.play(1, 2, GOOD);
        assert_eq!(miner.status.loss, None);
    }
}

#[test]
fn miner_that_answers_nothing_has_a_loss_whatever_its_past() {
    for result in ["404", "blacklist", "timeout"] {
        let mut miner = Miner::new();
        assert_eq!((miner.play(3, 72, &[(result, 1)]), miner.cause()), (Some(3), result));
        miner.play(21, 72, &[]);
        assert_eq!(miner.status.loss, None, "nobody asks");
    }
    let mut rare = Miner::new();
    assert_eq!(rare.play(9, 72, &[("answered", 1)]), None);
    assert_eq!(rare.play(9, 72, &[("404", 1)]), Some(5));
}

#[test]
fn habits_strangers_and_short_faults_are_no_loss() {
    let mut miner = Miner::new();
    for (rounds, results) in [
        (50, &[("answered", 8), ("403", 16)][..]),
        (50, &[("answered", 1), ("blacklist", 90), ("gate_missing_headers", 900)]),
        (100, &[("blacklist", 9)]),
        (50, GOOD),
        (2, &[("500", 900)]),
        (1, GOOD),
        (20, &[("not_listening", 24)]),
    ] {
        assert_eq!(miner.play(rounds, 2, results), None, "{results:?}");
    }
    assert_eq!(Miner::new().play(50, 2, &[("gate_missing_headers", 24)]), None);
}

#[test]
fn each_request_counts_once_across_pods() {
    let mut miner = Miner::new();
    miner.play(61, 1, &[("answered", 1)]);
    miner.restart();
    miner.play(60, 1, &[("answered", 2)]);
    let answered = |minutes| miner.status.since(miner.now - SignedDuration::from_mins(minutes)).answered().part;
    assert_eq!([answered(60), answered(1440)], [120, 181]);
}
