use super::*;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

#[test]
fn a_stray_refusal_costs_only_its_pause() {
    type Refuse = fn(&mut Budget, Instant);
    let refusals: [(Refuse, u32); 3] = [
        (|budget, now| budget.record_refused(now, None), 1),
        (|budget, now| budget.record_refused(now, Some(15 * SECOND)), 15),
        (Budget::record_closed, 1),
    ];
    // A busy gateway with rare refusals, and a quiet one with frequent refusals.
    for (calls, gap) in [(3000, SECOND / 10), (5, 6 * SECOND)] {
        for (refuse, pause) in refusals {
            let mut now = Instant::now();
            let mut budget = Budget::of_gateway(None, 20, now);
            for _ in 0..4 {
                for _ in 0..calls {
                    now += gap;
                    budget.record_accepted(now);
                }
                refuse(&mut budget, now);
                assert_eq!([(); 20].map(|()| budget.spend(now)), [now + pause * SECOND; 20]);
                // The overload outlasts the first pause.
                now += pause * SECOND;
                refuse(&mut budget, now);
                now = budget.ready_at(now);
                assert_eq!(budget.rate(), None);
            }
        }
    }
}

#[test]
fn a_client_forgets_a_stray_pause_within_minutes() {
    let (mut budget, now) = (Budget::default(), Instant::now());
    budget.record_refused(now, Some(15 * SECOND));
    budget.ready_at(now + 3 * MINUTE);
    assert_eq!(budget.rate(), None);
}

#[test]
fn only_recent_refusals_cause_pacing() {
    let start = Instant::now();
    let mut budget = Budget::of_gateway(None, 20, start);
    assert!((0..1000).all(|_| budget.spend(start) == start));
    budget.record_refused(start, None);
    let start = start + SECOND;
    budget.record_accepted(start);
    budget.record_refused(start, None);
    assert_eq!([(); 2].map(|()| (budget.spend(start) - start).as_secs()), [1, 2]);
    let later = start + GATEWAY.forget_after + 2 * SECOND;
    assert!((0..1000).all(|_| budget.spend(later) == later));
}

#[test]
fn a_client_stays_at_the_public_rate_before_it_speeds_up() {
    let (mut budget, start) = (Budget::default(), Instant::now());
    (0..100).for_each(|_| budget.record_accepted(start));
    budget.record_refused(start, None);
    let mut now = budget.spend(start);
    let gaps = [(); 60].map(|()| {
        budget.record_accepted(now);
        let gap = budget.spend(now) - now;
        now += gap;
        gap
    });
    assert!(gaps[..28].iter().all(|gap| (1001..1100).contains(&gap.as_millis())), "{gaps:?}");
    assert!(gaps[59] < SECOND / 3, "{gaps:?}");
}

#[test]
fn a_refusal_does_not_give_away_the_times_of_waiting_calls() {
    let (mut budget, now) = (Budget::default(), Instant::now());
    budget.record_refused(now, None);
    let [first, .., last] = [(); 5].map(|()| budget.spend(now));
    budget.record_refused(first, None);
    assert!(budget.spend(first) > last + SECOND);
}

#[test]
fn a_configured_rate_applies_after_the_burst() {
    let now = Instant::now();
    let mut budget = Budget::of_gateway(Some(0.5), 2, now);
    budget.record_accepted(now);
    assert_eq!([(); 4].map(|()| (budget.spend(now) - now).as_secs()), [0, 0, 2, 4]);
}

#[test]
fn pauses_double_and_parallel_refusals_count_once() {
    let mut now = Instant::now();
    let mut budget = Budget::of_gateway(None, 20, now);
    for seconds in [1, 2, 4, 8, 16, 32, 32] {
        (0..30).for_each(|_| budget.record_refused(now, None));
        assert_eq!(budget.ready_at(now), now + seconds * SECOND);
        now += seconds * SECOND;
    }
    assert!(budget.is_blocked(now));
    budget.record_refused(now, Some(Duration::MAX));
    assert_eq!(budget.ready_at(now), now + PAUSE_MAX);
}

/// The forms of a rate limit.
#[derive(Debug, Clone, Copy)]
enum Limit {
    Bucket {
        rate: f64,
        burst: f64,
    },
    /// These allow a number of calls in each rolling minute.
    WindowWithError(u32),
    WindowWithPause(u32),
    WindowThatCloses(u32),
}

/// Simulates a budget in front of an endpoint, with clients that always have a call waiting.
struct Simulation {
    budget: Budget,
    limit: Limit,
    now: Instant,
    /// Calls that a bucket has accepted, and not yet refilled.
    used: f64,
    window: VecDeque<Instant>,
}

impl Simulation {
    fn new(limit: Limit) -> Self {
        let now = Instant::now();
        Self { budget: Budget::of_gateway(None, 20, now), limit, now, used: 0.0, window: VecDeque::new() }
    }

    /// Returns the accepted calls as a share of the limit, and the number of refusals.
    fn run(&mut self, time: Duration) -> (f64, u32) {
        let (end, mut accepted, mut refused) = (self.now + time, 0.0, 0);
        while self.now < end {
            if self.call() {
                accepted += 1.0;
                self.budget.record_accepted(self.now);
                continue;
            }
            refused += 1;
            match self.limit {
                Limit::Bucket { .. } | Limit::WindowWithError(_) => self.budget.record_refused(self.now, None),
                Limit::WindowWithPause(_) => self.budget.record_refused(self.now, Some(MINUTE)),
                Limit::WindowThatCloses(_) => self.budget.record_closed(self.now),
            }
        }
        let rate = match self.limit {
            Limit::Bucket { rate, .. } => rate,
            Limit::WindowWithError(calls) | Limit::WindowWithPause(calls) | Limit::WindowThatCloses(calls) => {
                f64::from(calls) / 60.0
            }
        };
        (accepted / time.as_secs_f64() / rate, refused)
    }

    fn call(&mut self) -> bool {
        let before = self.now;
        self.now = self.budget.spend(before).max(before + Duration::from_millis(5));
        match self.limit {
            Limit::Bucket { rate, burst } => {
                self.used = (self.used - (self.now - before).as_secs_f64() * rate).max(0.0);
                let fits = self.used + 1.0 <= burst;
                self.used += f64::from(fits);
                fits
            }
            Limit::WindowWithError(calls) | Limit::WindowWithPause(calls) | Limit::WindowThatCloses(calls) => {
                self.window.retain(|at| self.now < *at + MINUTE);
                let fits = self.window.len() < calls as usize;
                if fits {
                    self.window.push_back(self.now);
                }
                fits
            }
        }
    }
}

const LIMITS: [Limit; 9] = [
    Limit::Bucket { rate: 0.5, burst: 1.0 },
    Limit::Bucket { rate: 1.0, burst: 1.0 },
    Limit::Bucket { rate: 1.0, burst: 20.0 },
    Limit::Bucket { rate: 25.0, burst: 25.0 },
    Limit::WindowWithError(100),
    Limit::WindowWithPause(40),
    Limit::WindowWithPause(100),
    Limit::WindowWithPause(3000),
    Limit::WindowThatCloses(100),
];

#[test]
fn a_busy_gateway_uses_most_of_each_limit_with_ever_fewer_refusals() {
    for limit in LIMITS {
        let mut simulation = Simulation::new(limit);
        let (_, first_hour) = simulation.run(60 * MINUTE);
        let (share, second_hour) = simulation.run(60 * MINUTE);
        let found = format!("{limit:?}: {share}, {first_hour} and {second_hour} refusals");
        // A full window has several errors in a row, and each one lowers the rate.
        let least = if matches!(limit, Limit::WindowWithError(_)) { 0.65 } else { 0.75 };
        assert!(share > least && first_hour <= 25 && second_hour <= 8 && second_hour < first_hour, "{found}");
    }
}

#[test]
fn a_window_is_not_filled_again_after_its_first_minutes() {
    for limit in [Limit::WindowWithPause(40), Limit::WindowWithPause(100), Limit::WindowThatCloses(100)] {
        let mut simulation = Simulation::new(limit);
        let (_, refusals) = simulation.run(4 * MINUTE);
        // Each attempt to connect to a full window is refused.
        assert!(refusals <= if matches!(limit, Limit::WindowThatCloses(_)) { 12 } else { 3 }, "{limit:?}: {refusals}");
        let (share, refusals) = simulation.run(15 * MINUTE);
        assert!(share > 0.85 && refusals == 0, "{limit:?}: {share}, {refusals}");
    }
}

#[test]
fn a_raised_limit_is_found() {
    for (limit, raised) in [
        (Limit::Bucket { rate: 1.0, burst: 20.0 }, Limit::Bucket { rate: 10.0, burst: 20.0 }),
        (Limit::WindowWithPause(100), Limit::WindowWithPause(1000)),
        (Limit::WindowThatCloses(100), Limit::WindowThatCloses(1000)),
    ] {
        let mut simulation = Simulation::new(limit);
        simulation.run(10 * MINUTE);
        simulation.limit = raised;
        simulation.run(20 * MINUTE);
        let (share, _) = simulation.run(10 * MINUTE);
        assert!(share > 0.75, "{raised:?}: {share}");
    }
}

#[test]
fn an_unused_estimate_ignores_refusals_and_expires() {
    let mut simulation = Simulation::new(Limit::WindowWithPause(100));
    simulation.run(3 * MINUTE);
    let Simulation { mut budget, mut now, .. } = simulation;
    let learned = budget.rate().unwrap();
    let rates = [(); 6].map(|()| {
        now += 5 * MINUTE;
        budget.record_accepted(now);
        budget.record_refused(now, Some(15 * SECOND));
        budget.rate()
    });
    assert_eq!((&rates[..4], rates[5]), (&[Some(learned); 4][..], None));
}

#[test]
fn submissions_have_a_reserve_within_a_full_window() {
    let mut simulation = Simulation::new(Limit::WindowWithPause(100));
    simulation.run(5 * MINUTE);
    let Simulation { mut budget, now, window, .. } = simulation;
    let mut submissions = 0;
    while budget.reserve_ready_at(now) <= now {
        budget.spend(now);
        submissions += 1;
    }
    assert!(submissions >= 4 && window.len() + submissions < 100, "{submissions} after {}", window.len());
}
