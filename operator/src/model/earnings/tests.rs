use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const EPOCHS_OF_DAY: u32 = 20;

/// A miner with this share of the 3,000 alpha that miners can earn in a day.
fn miner(share: f64, burn: f64) -> Epoch {
    let paid = 3000.0 * (1.0 - burn);
    Epoch {
        alpha_per_day: paid * share,
        peers_alpha_per_day: Some(paid * (1.0 - share)),
        burn: Some(burn),
        rank: (share > 0.0).then(|| (0.1 / share).ceil()),
        ..Epoch::default()
    }
}

fn validator(alpha_per_day: f64, stake: f64, vtrust: f64) -> Epoch {
    let peers_alpha_per_day = Some(3000.0 - alpha_per_day);
    Epoch {
        alpha_per_day,
        peers_alpha_per_day,
        stake: Some(stake),
        vtrust: Some(vtrust),
        others_vtrust: Some(0.9),
        ..Epoch::default()
    }
}

/// Simulates the epochs of `series`, which receives the time in days. Returns each fall with the day on which it is
/// first reported.
fn falls(days: u32, mut series: impl FnMut(f64) -> Epoch) -> Vec<(f64, EarningsFall)> {
    let (mut week, mut rows) = (WeekStatus::default(), Vec::new());
    let mut found: Vec<(f64, EarningsFall)> = Vec::new();
    for number in 0..days * EPOCHS_OF_DAY {
        let day = f64::from(number) / f64::from(EPOCHS_OF_DAY);
        let now = Timestamp::UNIX_EPOCH + SignedDuration::from_mins(72 * i64::from(number));
        let epoch = Epoch { time: now, count: 1, ..series(day) };
        let alpha = epoch.alpha_per_day;
        rows.push(epoch);
        judge(&mut week, after(&rows, now - 7 * DAY), now);
        if let Some(fall) = &week.earnings_fall
            && alpha > 0.0
            && fall.applies_to(alpha)
            && found.last().is_none_or(|(_, last)| last.since != fall.since)
        {
            found.push((day, fall.clone()));
        }
    }
    found
}

fn causes(falls: &[(f64, EarningsFall)]) -> Vec<FallCause> {
    falls.iter().map(|(_, fall)| fall.cause.unwrap()).collect()
}

/// Returns a factor that is 1 until day 7, and then falls linearly to 0 over `days` days.
fn decline(day: f64, days: f64) -> f64 {
    (1.0 - (day - 7.0) / days).clamp(0.0, 1.0)
}

#[test]
fn slow_decline_is_reported_when_half_is_gone() {
    for days in [2.0, 11.0, 40.0] {
        let (day, _) = falls(30, |day| miner(0.01 * decline(day, days), 0.0))[0];
        assert!((0.0..0.3).contains(&(day - 7.0 - days / 2.0)), "{days}: {day}");
    }
}

#[test]
fn unpaid_day_or_burn_does_not_hide_a_decline() {
    for start in [2.0, 6.0, 9.0] {
        let is_unpaid = |day| (start..start + 1.2).contains(&day);
        let unpaid = falls(14, |day| miner(if is_unpaid(day) { 0.0 } else { 0.01 * decline(day, 11.0) }, 0.0));
        assert!((12.5..12.8).contains(&unpaid[0].0), "{start}: {unpaid:?}");
        let burnt = falls(14, |day| miner(0.01 * decline(day, 11.0), if day < start { 0.0 } else { 0.8 }));
        assert_eq!(causes(&burnt), [FallCause::Burn, FallCause::Rank], "{start}");
        assert!((12.5..12.8).contains(&burnt[1].0), "{start}: {burnt:?}");
    }
}

#[test]
fn loss_above_half_is_reported_whatever_the_peers_lose() {
    for peers_percent in (0..=100).step_by(5) {
        for has_unpaid in [false, true] {
            let mut is_unpaid = false;
            let found = falls(10, |day| {
                is_unpaid = has_unpaid && !is_unpaid;
                let (own, peers) = match (day < 7.0, is_unpaid) {
                    (true, _) => (55.0, 936.0),
                    (false, false) => (24.0, 9.36 * f64::from(peers_percent)),
                    (false, true) => (0.0, 9.36 * f64::from(peers_percent)),
                };
                Epoch { alpha_per_day: own, peers_alpha_per_day: Some(peers), ..miner(0.05, 0.0) }
            });
            let latest = if has_unpaid { 8.2 } else { 7.2 };
            assert!(found.first().is_some_and(|(day, _)| *day < latest), "{peers_percent}% {has_unpaid}: {found:?}");
        }
    }
}

#[test]
fn lucky_day_is_no_baseline() {
    for start in [4.0, 8.3, 8.5] {
        assert_eq!(falls(20, |day| miner(if (start..start + 1.0).contains(&day) { 0.95 } else { 0.001 }, 0.0)), []);
    }
}

#[test]
fn miner_that_wins_some_epochs_has_no_fall_until_it_stops_winning() {
    let mut rng = StdRng::seed_from_u64(0);
    for one_in in [2, 5] {
        let found = falls(35, |day| miner(if day < 30.0 && rng.random_ratio(1, one_in) { 0.9 } else { 0.001 }, 0.0));
        assert!(matches!(found[..], [(30.0..33.0, _)]), "{one_in}: {found:?}");
    }
}

#[test]
fn each_fall_is_reported_once_with_its_cause() {
    let (good_miner, good_validator) = (miner(0.01, 0.2), validator(300.0, 9000.0, 0.95));
    let less_emission = |epoch: &Epoch| Epoch {
        alpha_per_day: epoch.alpha_per_day / 4.0,
        peers_alpha_per_day: epoch.peers_alpha_per_day.map(|peers| peers / 4.0),
        ..epoch.clone()
    };
    for (before, now, cause, text) in [
        (&good_miner, miner(0.01, 0.92), FallCause::Burn, "burns 92%"),
        (&miner(1.0, 0.0), miner(1.0, 0.9), FallCause::Burn, "burns 90%"),
        (&good_miner, less_emission(&good_miner), FallCause::SubnetEmission, "lost 75%"),
        (&good_validator, less_emission(&good_validator), FallCause::SubnetEmission, "lost 75%"),
        (&good_miner, miner(0.0025, 0.2), FallCause::Rank, "from rank 10 to rank 40"),
        (&good_miner, miner(0.0025, 0.92), FallCause::Rank, "to rank 40"),
        // The subnet burns what this miner has lost.
        (&miner(0.9, 0.0), miner(0.5, 0.8), FallCause::Share, "smaller share"),
        (&good_validator, validator(100.0, 3000.0, 0.9), FallCause::Stake, "from 9000 to 3000 alpha"),
        (&good_validator, validator(100.0, 8000.0, 0.3), FallCause::Vtrust, "from 0.95 to 0.30"),
        (&validator(300.0, 9000.0, 0.3), validator(100.0, 9000.0, 0.3), FallCause::Vtrust, "median is 0.90"),
        (&good_validator, validator(100.0, 9000.0, 0.95), FallCause::Share, "smaller share"),
    ] {
        for start in [1.0, 8.0] {
            let found = falls(20, |day| if day < start { before.clone() } else { now.clone() });
            assert_eq!(causes(&found), [cause], "{text}");
            let (day, fall) = &found[0];
            assert!(*day < start + 0.11 && fall.explanation.as_ref().unwrap().contains(text), "{found:?}");
        }
    }
}
