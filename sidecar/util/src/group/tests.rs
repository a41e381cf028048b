use proptest::prelude::*;

use super::*;
use crate::config::TimingProfile;

fn hotkey(seed: u8) -> Hotkey {
    Hotkey::from([seed; 32])
}

fn hotkey_of(pod: usize) -> Hotkey {
    hotkey(u8::try_from(pod).unwrap())
}

fn hotkeys(seeds: &[u8]) -> BTreeSet<Hotkey> {
    seeds.iter().copied().map(hotkey).collect()
}

/// Group `a` with bootstrap member 3.
fn record(bootstrapped: bool, voters: &[u8], has_keys: bool) -> GroupRecord {
    let named = GroupRecord::named("a".into(), hotkey(3), Vec::new());
    GroupRecord { bootstrapped, voters: hotkeys(voters), has_keys, ..named }
}

/// The given validators exist, and their sidecars respond. Higher numbers have more stake.
fn seen(seeds: &[u8]) -> Observation {
    Observation {
        members: seeds.iter().map(|seed| (hotkey(*seed), Some(Tao::from_rao(u64::from(*seed))))).collect(),
        reports: seeds.iter().map(|seed| (hotkey(*seed), None)).collect(),
        all_asked: true,
        volumes_kept: true,
        ..Observation::default()
    }
}

fn report(cluster_id: &str, role: GroupRole, last_log_index: u64) -> GroupStatus {
    GroupStatus { cluster_id: cluster_id.into(), role, last_log_index, ..GroupStatus::default() }
}

impl Observation {
    fn with(mut self, seed: u8, report: GroupStatus) -> Self {
        self.reports.insert(hotkey(seed), Some(report));
        self
    }

    fn silent(mut self, seed: u8) -> Self {
        self.reports.remove(&hotkey(seed));
        self
    }

    fn leaderless(mut self, time: Duration) -> Self {
        self.leaderless_for = time;
        self
    }

    fn abandoning(mut self, id: &str) -> Self {
        self.abandon = Some(id.into());
        self
    }
}

/// Id and bootstrap member of the next group, and whether it is bootstrapped. New groups have the id `new`.
fn after(record: Option<&GroupRecord>, seen: &Observation) -> Option<(String, u8, bool)> {
    let next = next(record, seen, || "new".into())?;
    if next.cluster_id == "new" && record.is_some() {
        assert_eq!(next.previous, ["a"], "disks of the earlier group find the new one");
    }
    Some((next.cluster_id, next.bootstrap_member.as_bytes()[0], next.bootstrapped))
}

#[test]
fn group_of_another_owner_is_never_bootstrapped_or_replaced() {
    let joining = |id: &str| Observation { join: Some(id.into()), ..seen(&[1, 2]) };
    let step = |record: Option<&GroupRecord>, seen: &Observation| next(record, seen, || "new".into()).unwrap();
    let first = step(None, &joining("b"));
    assert_eq!((&*first.cluster_id, first.bootstrapped, first.joined), ("b", true, true));

    let joined = GroupRecord { voters: hotkeys(&[7, 8, 9]), has_keys: true, ..first };
    let lost = joining("b").leaderless(LEADERLESS_MAX).abandoning("b");
    assert_eq!(step(Some(&joined), &lost), joined);
    assert_eq!(step(Some(&joined), &joining("mistyped")), joined);
    assert_eq!(step(Some(&joined), &seen(&[1, 2])), joined);
    let left = step(Some(&joined), &seen(&[1, 2]).abandoning("b"));
    assert_eq!((&*left.cluster_id, left.joined, left.previous), ("new", false, vec!["b".to_owned()]));
}

#[test]
fn validators_leave_their_own_group_only_if_nothing_is_lost() {
    let joining = Observation { join: Some("b".into()), ..seen(&[1, 2]) };
    let id = |has_keys, seen| after(Some(&record(true, &[1], has_keys)), seen).unwrap().0;
    let abandoning = joining.clone().abandoning("a");
    assert_eq!([id(false, &joining), id(true, &joining), id(true, &abandoning)], ["b", "a", "b"]);
}

#[test]
fn listed_voters_of_other_owners_are_not_lost() {
    let (record, alone) = (record(true, &[1, 8, 9], false), seen(&[1]).leaderless(LEADERLESS_MAX));
    assert_eq!(State::of(Some(&record), &alone), State::Lost);
    assert_eq!(State::of(Some(&record), &Observation { external: hotkeys(&[8, 9]), ..alone }), State::Formed);
}

#[test]
fn every_transition_of_a_group() {
    let check = |record: Option<GroupRecord>, seen: Observation, state: State, expected: Option<(&str, u8, bool)>| {
        assert_eq!(State::of(record.as_ref(), &seen), state, "{seen:#?}");
        let expected = expected.map(|(id, member, bootstrapped)| (id.to_owned(), member, bootstrapped));
        assert_eq!(after(record.as_ref(), &seen), expected, "{state:?}: {seen:#?}");
    };
    let (minute, second) = (Duration::from_mins(1), Duration::from_secs(1));
    let leading = || GroupStatus { leader: Some(hotkey(1)), ..report("x", GroupRole::Leader, 5) };
    let named = || Some(record(false, &[], false));
    let new = |member| Some(("new", member, false));
    let same = |bootstrapped| Some(("a", 3, bootstrapped));

    // Absent
    check(None, seen(&[]), State::Absent, None);
    check(None, seen(&[1, 2]), State::Absent, new(2));
    check(None, seen(&[1, 2]).silent(2), State::Absent, new(2));
    check(None, Observation { undecided: true, ..seen(&[1]) }, State::Absent, None);
    check(None, Observation { all_asked: false, ..seen(&[1]) }, State::Absent, None);
    check(None, seen(&[1, 2]).with(1, leading()), State::Absent, Some(("x", 1, true)));
    let two = seen(&[1, 2]).with(1, leading()).with(2, GroupStatus { cluster_id: "y".into(), ..leading() });
    check(None, two, State::Absent, None);
    check(Some(record(true, &[1], true)), Observation { volumes_kept: false, ..seen(&[]) }, State::Absent, None);

    // Named
    check(named(), seen(&[1, 3]), State::Named, same(false));
    check(named(), seen(&[1, 3]).with(3, report("a", GroupRole::Leader, 1)), State::Formed, same(true));
    check(named(), seen(&[1, 2]), State::Named, new(2));
    check(named(), seen(&[]), State::Named, same(false));
    check(named(), seen(&[1, 2, 3]).silent(3).leaderless(119 * second), State::Named, same(false));
    check(named(), seen(&[1, 2, 3]).silent(3).leaderless(2 * minute), State::Named, new(2));
    check(named(), seen(&[1, 2, 3]).silent(3).silent(2).leaderless(2 * minute), State::Named, new(1));
    check(named(), seen(&[3]).silent(3).leaderless(2 * minute), State::Named, same(false));
    check(named(), seen(&[1, 3]).leaderless(2 * minute), State::Named, same(false));
    let broken = GroupStatus { problem: Some("no space left".into()), ..report("a", GroupRole::None, 0) };
    check(named(), seen(&[1, 3]).with(3, broken).leaderless(2 * minute), State::Named, new(1));

    // Formed
    let formed = |has_keys| Some(record(true, &[1, 2, 3], has_keys));
    check(formed(false), seen(&[1, 2, 3]).leaderless(9 * minute), State::Formed, same(true));
    check(formed(false), seen(&[1, 2]).leaderless(9 * minute), State::Formed, same(true));
    check(formed(false), seen(&[1]).leaderless(59 * second), State::Formed, same(true));
    check(formed(true), seen(&[1, 2, 3]).leaderless(minute).abandoning("a"), State::Formed, new(3));
    check(formed(true), seen(&[1, 2, 3]).leaderless(minute).abandoning("b"), State::Formed, same(true));
    check(formed(true), seen(&[1, 2, 3]).abandoning("a"), State::Formed, same(true));
    check(Some(record(true, &[], true)), seen(&[1]).leaderless(9 * minute), State::Formed, same(true));

    // Lost
    let survivors = || seen(&[1, 2, 4]).leaderless(minute).with(1, report("a", GroupRole::Candidate, 7));
    let wiped = || survivors().with(2, report("a", GroupRole::None, 0));
    check(formed(false), wiped(), State::Lost, new(1));
    check(formed(true), wiped(), State::Lost, same(true));
    check(formed(true), wiped().abandoning("a"), State::Lost, new(1));
    check(formed(false), seen(&[4]).leaderless(minute), State::Lost, new(4));
    check(formed(false), seen(&[]).leaderless(minute), State::Lost, same(true));
    check(formed(false), Observation { all_asked: false, ..wiped() }, State::Formed, same(true));
}

#[test]
fn member_with_the_newest_log_keeps_the_data_of_a_lost_group() {
    let log = |term, index| GroupStatus { last_log_term: term, ..report("a", GroupRole::Candidate, index) };
    let seen = seen(&[1, 2, 3, 4]).with(1, log(5, 10)).with(2, log(4, 90)).with(3, log(5, 9));
    let record = record(true, &[1, 5, 6], true);
    let survivor =
        |seen: Observation| after(Some(&record), &seen.leaderless(LEADERLESS_MAX).abandoning("a")).unwrap().1;
    assert_eq!(survivor(seen.clone()), 1);
    assert_eq!(survivor(seen.silent(1)), 3);
}

#[test]
fn keys_in_the_last_report_of_any_member_protect_the_group() {
    let with_keys = GroupStatus { keys: 1, ..report("a", GroupRole::Candidate, 7) };
    let seen = seen(&[1]).with(1, with_keys).leaderless(LEADERLESS_MAX);
    assert_eq!(after(Some(&record(true, &[1, 2, 3], false)), &seen).unwrap().0, "a");
}

#[test]
fn disks_of_earlier_groups_enter_the_new_one() {
    let group = |bootstrapped: bool| {
        config(&GroupRecord { previous: vec!["older".into(), "old".into()], ..record(bootstrapped, &[], false) })
    };
    let check = |seed: u8, on_disk: &str, joined: bool, bootstrapped: bool, expected: DiskPlan| {
        assert_eq!(disk_plan(&group(bootstrapped), hotkey(seed).into(), on_disk, joined), expected, "{seed} {on_disk}");
    };
    check(1, "a", true, true, DiskPlan::Keep);
    check(1, "other", false, true, DiskPlan::Rename);
    check(1, "other", true, true, DiskPlan::Refuse);
    check(1, "old", true, false, DiskPlan::SetAside);
    check(3, "old", true, false, DiskPlan::Restore);
    check(3, "older", true, false, DiskPlan::Restore);
    check(3, "old", true, true, DiskPlan::SetAside);
}

fn config(record: &GroupRecord) -> GroupConfig {
    GroupConfig {
        cluster_id: record.cluster_id.clone(),
        shared: <_>::default(),
        bootstrap_member: record.bootstrap_member,
        bootstrapped: record.bootstrapped,
        previous: record.previous.clone(),
        voters: 3,
        timing: TimingProfile::Test,
        members: Vec::new(),
    }
}

/// Operator, sidecars and disks, without time and messages. Raft is reduced to its rule: a majority of the voters can lead.
#[derive(Debug, Default)]
struct World {
    record: Option<GroupRecord>,
    abandon: Option<String>,
    leaderless_for: Duration,
    ids: usize,
    pods: [Pod; 4],
    /// Voters of each group.
    voters: BTreeMap<String, BTreeSet<usize>>,
}

#[derive(Debug, Default)]
struct Pod {
    /// Whether the Validator exists.
    exists: bool,
    runs: bool,
    disk: Option<Disk>,
    /// The network file that the running sidecar has read last.
    file: Option<GroupConfig>,
}

#[derive(Debug, Clone, Default)]
struct Disk {
    id: String,
    joined: bool,
    index: u64,
    keys: u64,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Create,
    Delete,
    Start,
    Stop,
    Wipe,
    ReadFile,
    Write,
    Look,
    Abandon,
    ForgetRecord,
}

impl Pod {
    /// The data of the group in which the sidecar takes part.
    fn active(&self) -> Option<&Disk> {
        let file = self.file.as_ref().filter(|_| self.runs)?;
        self.disk.as_ref().filter(|disk| disk.id == file.cluster_id)
    }

    fn is_in(&self, id: &str) -> bool {
        self.active().is_some_and(|disk| disk.id == id && disk.joined)
    }
}

impl World {
    fn leads(&self, id: &str) -> bool {
        let voters = &self.voters[id];
        voters.iter().filter(|voter| self.pods[**voter].is_in(id)).count() * 2 > voters.len()
    }

    fn led(&self) -> Vec<&String> {
        self.voters.keys().filter(|id| self.leads(id)).collect()
    }

    fn read_file(&mut self, i: usize) {
        let Some(file) = self.record.as_ref().map(config) else { return };
        let fresh = Disk { id: file.cluster_id.clone(), ..Disk::default() };
        let disk = self.pods[i].disk.get_or_insert_with(|| fresh.clone());
        match disk_plan(&file, hotkey_of(i).into(), &disk.id, disk.joined) {
            DiskPlan::Keep | DiskPlan::Refuse => {}
            DiskPlan::Rename | DiskPlan::SetAside => *disk = fresh,
            DiskPlan::Restore => {
                disk.id.clone_from(&file.cluster_id);
                self.voters.insert(file.cluster_id.clone(), [i].into());
            }
        }
        self.pods[i].file = Some(file);
    }

    /// The bootstrap member forms its group, and leaders add and remove members.
    fn settle(&mut self) {
        for i in 0..self.pods.len() {
            let Some(file) = self.pods[i].file.clone().filter(|_| self.pods[i].active().is_some()) else { continue };
            let is_known = self.pods.iter().any(|pod| pod.is_in(&file.cluster_id));
            if file.bootstrap_member == hotkey_of(i) && !file.bootstrapped && !is_known {
                self.voters.insert(file.cluster_id, [i].into());
                self.pods[i].disk.as_mut().unwrap().joined = true;
            }
        }
        let led: Vec<String> = self.led().into_iter().cloned().collect();
        for id in led {
            let newest = self.pods.iter().filter(|pod| pod.is_in(&id)).filter_map(|pod| pod.disk.clone());
            let mut newest = newest.max_by_key(|disk| disk.index).unwrap();
            newest.index += 1;
            let voters = self.voters.get_mut(&id).unwrap();
            for (i, pod) in self.pods.iter_mut().enumerate() {
                if pod.active().is_some_and(|disk| disk.id == id) {
                    pod.disk = Some(newest.clone());
                    voters.insert(i);
                }
            }
            let staying: BTreeSet<usize> = voters.iter().copied().filter(|voter| self.pods[*voter].exists).collect();
            if !staying.is_empty() {
                *voters = staying;
            }
        }
    }

    fn status(&self, pod: &Pod) -> Option<GroupStatus> {
        let (file, disk) = (pod.file.as_ref()?, pod.disk.as_ref()?);
        let is_led = disk.id == file.cluster_id && disk.joined && self.leads(&disk.id);
        let voters = self.voters.get(&disk.id).into_iter().flatten();
        Some(GroupStatus {
            cluster_id: disk.id.clone(),
            problem: (disk.id != file.cluster_id).then(|| "another group".into()),
            role: if disk.joined && disk.id == file.cluster_id { GroupRole::Follower } else { GroupRole::None },
            leader: is_led.then(|| hotkey(0)),
            last_log_index: disk.index,
            keys: disk.keys,
            voters: voters.map(|voter| hotkey_of(*voter)).collect(),
            ..GroupStatus::default()
        })
    }

    fn look(&mut self) {
        let each = || self.pods.iter().enumerate().map(|(i, pod)| (hotkey_of(i), pod));
        let seen = Observation {
            members: each().filter(|(_, pod)| pod.exists).map(|(hotkey, _)| (hotkey, Some(Tao::ZERO))).collect(),
            undecided: false,
            reports: each().filter(|(_, pod)| pod.runs).map(|(hotkey, pod)| (hotkey, self.status(pod))).collect(),
            all_asked: true,
            volumes_kept: self.pods.iter().any(|pod| pod.disk.is_some()),
            claimed: self.pods.iter().filter_map(|pod| Some(pod.disk.as_ref()?.id.clone())).collect(),
            leaderless_for: self.leaderless_for,
            abandon: self.abandon.clone(),
            ..Observation::default()
        };
        self.ids += 1;
        let after = next(self.record.as_ref(), &seen, || format!("group-{}", self.ids));
        if let (Some(before), Some(after)) = (&self.record, &after)
            && before.cluster_id != after.cluster_id
        {
            self.leaderless_for = Duration::ZERO;
            let is_lost = before.has_keys && before.bootstrapped && self.abandon.as_ref() != Some(&before.cluster_id);
            assert!(!is_lost, "the keys of {before:?} are lost");
        }
        let is_led = after.as_ref().is_some_and(|after| seen.newest(&after.cluster_id).is_some());
        self.leaderless_for = if is_led { Duration::ZERO } else { self.leaderless_for + Duration::from_mins(1) };
        self.record = after;
    }

    fn step(&mut self, event: Event, i: usize) {
        let pod = &mut self.pods[i];
        match event {
            Event::Create => pod.exists = true,
            Event::Delete => (pod.exists, pod.runs) = (false, false),
            Event::Start if pod.exists && !pod.runs => {
                (pod.runs, pod.file) = (true, None);
                self.read_file(i);
            }
            Event::Stop => pod.runs = false,
            Event::Wipe if !pod.runs => pod.disk = None,
            Event::ReadFile if pod.runs => self.read_file(i),
            Event::Write if pod.active().is_some_and(|disk| disk.joined) => {
                let id = pod.disk.as_ref().unwrap().id.clone();
                if self.leads(&id) {
                    let members = self.pods.iter_mut().filter(|pod| pod.is_in(&id));
                    members.for_each(|pod| pod.disk.as_mut().unwrap().keys = 1);
                }
            }
            Event::Look => self.look(),
            Event::Abandon => self.abandon = self.record.as_ref().map(|record| record.cluster_id.clone()),
            Event::ForgetRecord => (self.record, self.abandon) = (None, None),
            _ => {}
        }
        self.settle();
    }
}

fn events() -> impl Strategy<Value = Vec<(Event, usize)>> {
    let event = prop_oneof![
        3 => Just(Event::Create),
        1 => Just(Event::Delete),
        4 => Just(Event::Start),
        2 => Just(Event::Stop),
        1 => Just(Event::Wipe),
        3 => Just(Event::ReadFile),
        1 => Just(Event::Write),
        8 => Just(Event::Look),
        1 => Just(Event::Abandon),
        1 => Just(Event::ForgetRecord),
    ];
    proptest::collection::vec((event, 0..4_usize), 1..120)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn two_groups_never_have_a_leader_at_the_same_time(events in events()) {
        let mut world = World::default();
        for (event, i) in events {
            world.step(event, i);
            prop_assert!(world.led().len() < 2, "{event:?} {i}: {world:#?}");
        }
    }

    /// Whatever happened before: if all validators run and nothing else happens, there is a leader.
    #[test]
    fn validators_that_all_run_get_a_leader(events in events()) {
        let mut world = World::default();
        for (event, i) in events {
            // A Network that was deleted forgets which groups were given up.
            if !matches!(event, Event::ForgetRecord | Event::Write) {
                world.step(event, i);
            }
        }
        for event in [Event::Create, Event::Start, Event::Look, Event::ReadFile, Event::Look, Event::Look, Event::ReadFile] {
            (0..4).for_each(|i| world.step(event, i));
        }
        prop_assert_eq!(world.led().len(), 1, "{:#?}", world);
    }
}

#[test]
fn group_whose_bootstrap_member_left_unseen_counts_as_bootstrapped() {
    let left = GroupStatus { voters: vec![hotkey(1)], ..report("a", GroupRole::None, 9) };
    let after = next(Some(&record(false, &[], false)), &seen(&[2, 3]).with(3, left), || "b".into()).unwrap();
    assert_eq!(after, record(true, &[1], false));
}
