//! Models about a month of a subnet: its releases, outages of the owner's API, and the behaviour of its validator code.
//! Times are in blocks of 12 seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rand::seq::SliceRandom as _;

use crate::simulation::Dice;

pub(super) const TEMPO: u64 = 360;
pub(super) const CUTOFF: u64 = 5000;
const HOUR: u64 = 300;
/// Length of an episode. Each `Kind` of release gets one episode of three days.
pub(super) const EPISODE: u64 = 72 * HOUR;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Good,
    /// Changes the scoring, and takes three extra epochs to set its first weights.
    Slow,
    /// Changes the scoring, and takes half of the activity cutoff to set its first weights.
    HalfCutoff,
    /// Takes 16 minutes to download.
    Large,
    /// Migrates the data, on which older code then crashes. The API is down for up to two hours during the deployment.
    Migrating,
    /// Converts the scores, and crashes for half an hour. Older code cannot read the converted scores, and starts with
    /// empty ones.
    Converting,
    /// Is published together with a higher version key.
    Mandatory,
    MandatoryAndSlow,
    /// Crashes, and is fixed after a day. `Silent` is fixed equally late, but runs without setting weights.
    Crashing,
    Silent,
    /// Does not set weights, and is fixed after two and a half days.
    SilentLong,
    /// Crashes or does not set weights, and is fixed within an hour.
    Hotfix,
    /// A good release while the API is down for one to five epochs.
    Outage,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Release {
    pub(super) published: u64,
    pub(super) download: u64,
    warm_up: u64,
    schema: u32,
    scoring: u32,
    pub(super) version_key: u64,
    crashes: bool,
    crashes_until: u64,
    converts: bool,
    is_silent: bool,
}

#[derive(Debug)]
pub(super) struct Habits {
    warm_up: u64,
    /// Blocks between weight submissions. If this is `TEMPO`, weights are set at block `point` of each epoch.
    interval: u64,
    point: u64,
    /// Epochs from a weight commit to its reveal, or 0 without commit-reveal.
    pub(super) reveal: u64,
    /// Whether the code crashes while the API is down. Otherwise it keeps running without setting weights.
    crashes_without_api: bool,
    pub(super) has_slow_endpoint: bool,
}

pub(super) struct Subnet {
    pub(super) habits: Habits,
    pub(super) episodes: Vec<Kind>,
    pub(super) releases: Vec<Release>,
    outages: Vec<Range<u64>>,
}

impl Subnet {
    pub(super) fn draw(seed: u64) -> Self {
        use Kind::*;

        let dice = Dice::new(seed);
        let habits = Habits {
            warm_up: dice.pick(&[10, 10, 50, 100, 3 * TEMPO]),
            interval: dice.pick(&[100, 300, TEMPO]),
            point: dice.draw(0..TEMPO),
            reveal: dice.pick(&[0, 1, 1, 5]),
            crashes_without_api: dice.happens(0.5),
            has_slow_endpoint: dice.happens(0.25),
        };
        let mut episodes =
            vec![Good, Slow, HalfCutoff, Large, Migrating, Converting, Mandatory, MandatoryAndSlow, Outage];
        episodes.extend([Crashing, Silent, SilentLong, Hotfix]);
        episodes.shuffle(&mut dice.0.lock());
        let mut good = Release { download: 3, warm_up: habits.warm_up, ..Release::default() };
        let (mut releases, mut outages) = (vec![good.clone()], Vec::new());
        for (kind, episode) in episodes.iter().zip(1..) {
            let at = episode * EPISODE + dice.draw(0..TEMPO);
            good.published = at;
            good.schema += u32::from(matches!(kind, Migrating | Converting));
            good.scoring += u32::from(matches!(kind, Slow | HalfCutoff));
            good.version_key += u64::from(matches!(kind, Mandatory | MandatoryAndSlow));
            let mut release = good.clone();
            match kind {
                Good | Mandatory => {}
                Slow | MandatoryAndSlow => release.warm_up += 3 * TEMPO,
                HalfCutoff => release.warm_up = CUTOFF / 2,
                Large => release.download = 80,
                Migrating => outages.push(at..at + dice.draw(20..2 * HOUR)),
                Converting => (release.converts, release.crashes_until) = (true, at + HOUR / 2),
                Outage => outages.push(at..at + dice.draw(TEMPO..5 * TEMPO)),
                Crashing | Silent | SilentLong | Hotfix => {
                    let crashes = *kind == Crashing || (*kind == Hotfix && dice.happens(0.5));
                    releases.push(Release { crashes, is_silent: !crashes, ..good.clone() });
                    release.published += match kind {
                        Hotfix => dice.draw(50..HOUR),
                        SilentLong => 60 * HOUR,
                        _ => 24 * HOUR,
                    };
                }
            }
            releases.push(release);
        }
        Self { habits, episodes, releases, outages }
    }

    pub(super) fn newest(&self, block: u64) -> usize {
        self.releases.iter().rposition(|release| release.published <= block).unwrap()
    }

    pub(super) fn version_key(&self, block: u64) -> u64 {
        self.releases[self.newest(block)].version_key
    }

    /// Returns the name of the report row that an episode belongs to.
    pub(super) fn row(&self, index: usize) -> &'static str {
        let old = &self.releases[self.newest((index as u64 + 1) * EPISODE - 1)];
        match self.episodes[index] {
            Kind::Good => "good",
            Kind::Slow => "slow",
            Kind::HalfCutoff => "half_cutoff",
            Kind::Large => "large",
            Kind::Migrating => "migrating",
            Kind::Converting => "converting",
            Kind::Mandatory => "mandatory",
            Kind::MandatoryAndSlow => "mandatory_slow",
            Kind::Crashing | Kind::Silent | Kind::SilentLong if old.warm_up > TEMPO => "bad_long_warm_up",
            Kind::Crashing => "crashing",
            Kind::Silent => "silent",
            Kind::SilentLong => "silent_long",
            Kind::Hotfix => "hotfix",
            Kind::Outage => "outage",
        }
    }
}

/// The validator's state files.
#[derive(Clone, Copy, Default)]
pub(super) struct Files {
    schema: u32,
    /// Whether older code overwrites them, instead of crashing.
    are_converted: bool,
}

/// The validator's container, with its volume and the weights that it has submitted.
#[derive(Default)]
pub(super) struct Program {
    pub(super) release: Option<usize>,
    /// The block of the last start, or of the next one if the container is waiting to start.
    pub(super) started: u64,
    /// Start and end block of the last run that crashed.
    pub(super) crash: Option<(u64, u64)>,
    backoff: u64,
    backoff_max: u64,
    pub(super) files: Files,
    /// Number of times that the scores were lost.
    pub(super) lost_scores: u64,
    /// The newest scoring version that has run.
    scoring: u32,
    /// Number of containers that have been created.
    pub(super) starts: u64,
    /// The blocks at which weights were accepted, each with the release that set them.
    pub(super) accepted: BTreeMap<u64, usize>,
    pub(super) refused: BTreeSet<u64>,
    pub(super) outdated: BTreeSet<u64>,
}

impl Program {
    pub(super) fn new(backoff_max: u64) -> Self {
        Self { backoff_max, ..Self::default() }
    }

    pub(super) fn start(&mut self, release: usize, block: u64) {
        (self.release, self.started, self.crash, self.backoff) = (Some(release), block, None, 0);
        self.starts += 1;
    }

    pub(super) fn last_weights(&self) -> Option<u64> {
        self.accepted.keys().next_back().copied()
    }

    pub(super) fn step(&mut self, subnet: &Subnet, block: u64) {
        let Some(number) = self.release else { return };
        let release = &subnet.releases[number];
        if block <= self.started {
            return;
        }
        let (habits, has_api) = (&subnet.habits, !subnet.outages.iter().any(|outage| outage.contains(&block)));
        if release.schema < self.files.schema && self.files.are_converted {
            self.lost_scores += 1;
            self.files = Files::default();
        }
        if release.schema > self.files.schema {
            self.files = Files { schema: release.schema, are_converted: release.converts };
        }
        self.scoring = self.scoring.max(release.scoring);
        let is_broken = release.crashes || block < release.crashes_until;
        if is_broken || release.schema < self.files.schema || (habits.crashes_without_api && !has_api) {
            self.backoff = (self.backoff * 2).clamp(1, self.backoff_max);
            (self.crash, self.started) = (Some((self.started, block)), block + self.backoff);
            return;
        }
        let Some(warm) = block.checked_sub(self.started + release.warm_up) else { return };
        let is_due = if habits.interval == TEMPO { block % TEMPO == habits.point } else { warm % habits.interval == 0 };
        if !is_due || !has_api || release.is_silent {
            return;
        }
        if release.version_key < subnet.version_key(block) {
            self.refused.insert(block);
            return;
        }
        self.accepted.insert(block, number);
        if release.scoring < self.scoring {
            self.outdated.insert(block);
        }
    }
}
