//! Compares the pod's weights with the old validator's last weights and with those of the other validators.
//!
//! This finds faults that no preflight check can detect. Weights also change for legitimate reasons, so a difference
//! never reverts the migration.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use crds::v1alpha1::WatchdogStatus;
use crds::v1alpha1::conditions::{SIGNING, reason};
use crds::v1alpha1::problems::FOREIGN_SIGNER;
use serde::{Deserialize, Serialize};

use super::baseline::{Baseline, HotkeyState, Mechanism, Subject};
use super::record::Migration;
use super::worker::say;
use crate::cluster::kubectl::Kubectl;
use crate::cluster::wait::Timeout;
use crate::cluster::workload::Workload;
use crate::output::{self, shell};
use crate::view::plot::{Shares, share};

/// The minimum fraction of weight that must go to the same miners for two sets of weights to match.
const OVERLAP_MIN: f64 = 0.7;
/// The minimum fraction of weight outside the top UID at which those remaining weights are also compared on their own.
/// Many subnets burn most of their weight on one UID, which would hide differences among the miners.
const REST_MIN: f64 = 0.02;
const DIFFERENCES_SHOWN: usize = 5;
const READ: Timeout = Timeout::new(Duration::from_mins(10));
/// How long to wait for the pod's weights in the subnet's other mechanisms, once it has set them in one. Most
/// validators set them one after the other.
const OTHER_MECHANISMS: Timeout = Timeout::new(Duration::from_mins(2));
const CAUSES: &str = "Likely causes:
  - Its scores are in a directory that was not copied. Revert, and add that directory with --copy or --keep-path.
  - The pod lacks a GPU, a tool or an environment variable, or cannot reach a server on localhost. Look for errors in its log.
  - It keeps its scores in memory, or the best miners have just changed. Repeat this command after the next epoch to compare again.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Verdict {
    Works,
    /// Neither the old validator nor any other validator has weights to compare with.
    NoReference,
    Differs,
    /// The chain could not be read, or a mechanism has no weights from the pod yet.
    Unknown,
}

impl Verdict {
    pub(super) fn is_success(self) -> bool {
        matches!(self, Self::Works | Self::NoReference)
    }
}

/// Compares the weights, prints the comparison and returns the verdict. A miner has no weights, so it always passes.
///
/// 1. Reads the hotkey's weights from the chain.
/// 2. Waits briefly if some of the subnet's mechanisms still show the old validator's weights.
/// 3. Reads from the Validator's status which mechanisms the pod serves, and compares their weights.
pub(super) fn run(kubectl: &Kubectl, record: &Migration) -> Verdict {
    if !record.is_validator() {
        return Verdict::Works;
    }

    let Ok(mut hotkey_state) = READ.retry(|| read_hotkey_state(kubectl, record)) else { return Verdict::Unknown };

    let baseline = record.baseline.as_ref();
    if !unchanged(&hotkey_state, baseline).is_empty() {
        // Ignore a timeout, because the comparison reports the mechanisms that still have no new weights.
        let _ = OTHER_MECHANISMS.retry(|| {
            hotkey_state = read_hotkey_state(kubectl, record)?;
            ensure!(unchanged(&hotkey_state, baseline).is_empty(), "for weights in the other mechanisms");
            Ok(())
        });
    }

    let Ok(workload) = READ.retry(|| Workload::find(kubectl, &record.node)) else { return Verdict::Unknown };
    let watchdog = workload.status.watchdog.clone().unwrap_or_default();
    if let Some(signing) = workload.condition(SIGNING)
        && are_foreign(&hotkey_state, &watchdog, &signing.reason)
    {
        say(&format!("The newest weights are not the pod's, so they are not compared: {}", signing.message));
        return Verdict::Unknown;
    }
    compare(&hotkey_state, baseline, &watchdog)
}

/// Returns whether a second signer has replaced the pod's weights. `signing` is the reason of the `Signing` condition.
fn are_foreign(hotkey_state: &HotkeyState, watchdog: &WatchdogStatus, signing: &str) -> bool {
    let mut served = hotkey_state.numbered().filter(|(number, _)| watchdog.serves(*number));
    match signing {
        FOREIGN_SIGNER => true,
        reason::FOREIGN_SIGNER_SEEN => served.any(|(_, now)| now.last_update > watchdog.sent_block),
        _ => false,
    }
}

/// Reads the chain state of the migration's hotkey. A record of format version 1 has no baseline to name the hotkey,
/// so the workload's status is used instead.
fn read_hotkey_state(kubectl: &Kubectl, record: &Migration) -> Result<HotkeyState> {
    if let Some(baseline) = &record.baseline {
        return baseline.subject.read(kubectl);
    }
    let workload = Workload::find(kubectl, &record.node)?;
    Subject::of(&workload).context("its status has no hotkey")?.read(kubectl)
}

/// Returns the mechanisms with emissions that still show the old validator's weights.
fn unchanged(hotkey_state: &HotkeyState, baseline: Option<&Baseline>) -> Vec<u8> {
    let Some(baseline) = baseline else { return Vec::new() };
    // The operator has seen the pod's weights in at least one mechanism, so a single mechanism needs no check.
    if hotkey_state.mechanisms.len() <= 1 {
        return Vec::new();
    }
    let is_old = |now: &Mechanism| now.last_update.is_some_and(|block| block <= baseline.block);
    hotkey_state.numbered().filter(|(_, now)| !now.is_unpaid && is_old(now)).map(|(number, _)| number).collect()
}

/// Compares each mechanism in which the hotkey has weights, and returns the combined verdict. Mechanisms without
/// emissions are ignored if the pod serves one that has both emissions and weights.
fn compare(hotkey_state: &HotkeyState, baseline: Option<&Baseline>, watchdog: &WatchdogStatus) -> Verdict {
    let with_weights: Vec<_> = hotkey_state.numbered().filter(|(_, now)| !now.weights.is_empty()).collect();
    let serves_paid = with_weights.iter().any(|(number, now)| !now.is_unpaid && watchdog.serves(*number));

    let mut verdicts = Vec::new();
    for (number, now) in with_weights {
        if now.is_unpaid && serves_paid {
            continue;
        }
        let place = if hotkey_state.mechanisms.len() > 1 { format!(" in mechanism {number}") } else { String::new() };
        if unchanged(hotkey_state, baseline).contains(&number) {
            say(&format!(
                "The hotkey had weights{place}, and neither the pod nor another program has set new ones yet."
            ));
            verdicts.push(Verdict::Unknown);
            continue;
        }
        if !watchdog.serves(number) {
            say(&format!("The weights{place} are not the pod's, so they are not compared."));
            continue;
        }
        let old = baseline.and_then(|baseline| baseline.weights.get(usize::from(number))).cloned().unwrap_or_default();
        verdicts.push(compare_mechanism(now, &old, &place));
    }

    let by_priority = [Verdict::Differs, Verdict::Unknown, Verdict::Works, Verdict::NoReference];
    by_priority.into_iter().find(|verdict| verdicts.contains(verdict)).unwrap_or(Verdict::Unknown)
}

/// Prints how well the pod's weights in one mechanism agree with the old and the other validators' weights, and
/// returns the verdict. `place` names the mechanism in the messages.
fn compare_mechanism(now: &Mechanism, old: &Shares, place: &str) -> Verdict {
    for (name, reference) in [("the old validator's last weights", old), ("the other validators", &now.consensus)] {
        if let Some(overlap) = overlap(&now.weights, reference) {
            say(&format!("Agreement{place} with {name}: {:.0}%", overlap * 100.0));
        }
    }

    let verdict = judge(now, old);
    if verdict == Verdict::Differs {
        output::note(&format!("The largest differences{place}:\n  {}", differences(now, old).join("\n  ")));
    }
    verdict
}

/// Prints the migration's final message, or returns it as an error if the verification did not succeed.
pub(super) fn conclude(record: &Migration) -> Result<()> {
    let name = record.name();
    let workload = &record.node;
    let arguments = if name.starts_with('-') { shell(["--back", "--", name]) } else { shell([name, "--back"]) };
    let back = format!("To revert: kubectl mycelium adopt {arguments}");

    match record.verdict.unwrap_or(Verdict::Unknown) {
        Verdict::Works => say(&format!("{name} was migrated, and {workload} is working. {back}")),
        Verdict::NoReference => {
            say(&format!(
                "{name} was migrated, and {workload} is setting weights. \
                 There are no other weights to compare them with. {back}"
            ));
        }
        Verdict::Differs => {
            output::note(CAUSES);
            bail!("{workload} keeps running, but its weights match neither the old ones nor the consensus. {back}")
        }
        Verdict::Unknown => {
            bail!("{workload} has set weights, but not all could be compared: repeat the command later. {back}")
        }
    }
    Ok(())
}

/// Returns the verdict for one mechanism. It is enough to match either the old or the other validators' weights.
fn judge(now: &Mechanism, old: &Shares) -> Verdict {
    let overlaps = [old, &now.consensus].into_iter().filter_map(|reference| overlap(&now.weights, reference));
    match overlaps.reduce(f64::max) {
        None => Verdict::NoReference,
        Some(best) if best >= OVERLAP_MIN => Verdict::Works,
        Some(_) => Verdict::Differs,
    }
}

/// Returns the fraction of weight that goes to the same miners, from 0 to 1, or `None` if the reference is empty.
///
/// If most of the reference goes to one UID, the subnet may be burning it, which would hide differences among the
/// miners. The weights are then also compared without that UID, and the lower result counts.
fn overlap(weights: &Shares, reference: &Shares) -> Option<f64> {
    let (top_uid, top_share) = normalized(reference, None).into_iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
    let overall = overlap_without(weights, reference, None);

    let may_burn = top_share > 0.5 && 1.0 - top_share >= REST_MIN;
    if !may_burn {
        return Some(overall);
    }
    Some(overall.min(overlap_without(weights, reference, Some(top_uid))))
}

/// Returns the fraction of weight that goes to the same miners, ignoring the UID `skipped`.
fn overlap_without(weights: &Shares, reference: &Shares, skipped: Option<u16>) -> f64 {
    let weights = normalized(weights, skipped);
    let reference = normalized(reference, skipped);
    reference.iter().map(|(uid, part)| part.min(share(&weights, *uid))).sum()
}

/// Scales the positive shares, apart from that of the UID `skipped`, so that they add up to 1.
fn normalized(shares: &Shares, skipped: Option<u16>) -> Shares {
    let kept = shares.iter().filter(|(uid, part)| Some(**uid) != skipped && **part > 0.0);
    let sum: f64 = kept.clone().map(|(_, part)| part).sum();
    kept.map(|(uid, part)| (*uid, part / sum)).collect()
}

/// Returns a table of the UIDs whose weights differ most from the old validator's, or from the other validators' if
/// the old validator had none.
fn differences(now: &Mechanism, old: &Shares) -> Vec<String> {
    let columns = [&now.weights, old, &now.consensus];
    let reference = if old.is_empty() { &now.consensus } else { old };
    let mut uids = Vec::from_iter(columns.iter().flat_map(|shares| shares.keys().copied()).collect::<BTreeSet<_>>());
    let gap = |uid: u16| (share(&now.weights, uid) - share(reference, uid)).abs();
    uids.sort_by(|a, b| gap(*b).total_cmp(&gap(*a)));

    let mut rows = vec![["UID", "POD", "BEFORE", "OTHERS"].map(String::from).to_vec()];
    for uid in uids.into_iter().take(DIFFERENCES_SHOWN) {
        let cell = |shares: &Shares| {
            if shares.is_empty() { "-".into() } else { format!("{:.1}%", share(shares, uid) * 100.0) }
        };
        rows.push([uid.to_string()].into_iter().chain(columns.map(cell)).collect());
    }
    output::table(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_must_set_weights_in_every_mechanism_that_the_old_validator_served() {
        let weights = Shares::from([(1, 1.0)]);
        let subject = Subject { network: String::new(), netuid: 7, hotkey: String::new(), is_validator: true };
        let baseline = Baseline {
            subject,
            time: jiff::Timestamp::now(),
            block: 100,
            weights: vec![weights.clone(); 2],
            deadline: None,
        };
        let set_at = |block| Mechanism { last_update: Some(block), weights: weights.clone(), ..Mechanism::default() };
        let different = Mechanism { weights: Shares::from([(2, 1.0)]), ..set_at(120) };
        // Each case has the second mechanism's state, the mechanisms that the pod serves, and the expected verdict.
        for (second, served, expected) in [
            (set_at(120), vec![0, 1], Verdict::Works),
            (set_at(90), vec![0], Verdict::Unknown),
            (Mechanism::default(), vec![0], Verdict::Works),
            (Mechanism { is_unpaid: true, ..set_at(90) }, vec![0], Verdict::Works),
            (different.clone(), vec![0, 1], Verdict::Differs),
            (different, vec![0], Verdict::Works),
            (set_at(120), vec![], Verdict::Unknown),
        ] {
            let hotkey_state = HotkeyState { mechanisms: vec![set_at(120), second], ..HotkeyState::default() };
            let watchdog = WatchdogStatus { mechanisms: Some(served), ..WatchdogStatus::default() };
            assert_eq!(compare(&hotkey_state, Some(&baseline), &watchdog), expected, "{watchdog:?}");
        }
    }

    #[test]
    fn weights_of_a_second_signer_are_not_compared() {
        let mechanisms = vec![Mechanism { last_update: Some(120), ..Mechanism::default() }];
        let hotkey_state = HotkeyState { mechanisms, ..HotkeyState::default() };
        for (signing, sent_block, expected) in [
            (FOREIGN_SIGNER, 120, true),
            (reason::FOREIGN_SIGNER_SEEN, 110, true),
            (reason::FOREIGN_SIGNER_SEEN, 120, false),
            ("AsExpected", 110, false),
        ] {
            let watchdog = WatchdogStatus { sent_block: Some(sent_block), ..WatchdogStatus::default() };
            assert_eq!(are_foreign(&hotkey_state, &watchdog, signing), expected, "{signing} {sent_block}");
        }
    }

    #[test]
    fn silent_pod_with_a_mounted_hotkey_is_no_success() {
        let weights = Shares::from([(1, 1.0)]);
        let subject = Subject { network: String::new(), netuid: 7, hotkey: String::new(), is_validator: true };
        let time = jiff::Timestamp::now();
        let baseline = Baseline { subject, time, block: 100, weights: vec![weights.clone(); 2], deadline: None };
        // Only the other program has set weights, and the sidecar cannot say which mechanisms are the pod's.
        let set_at = |block| Mechanism { last_update: Some(block), weights: weights.clone(), ..Mechanism::default() };
        let hotkey_state = HotkeyState { mechanisms: vec![set_at(90), set_at(120)], ..HotkeyState::default() };
        let watchdog = WatchdogStatus { mechanisms: None, ..WatchdogStatus::default() };
        assert!(!compare(&hotkey_state, Some(&baseline), &watchdog).is_success());
    }

    #[test]
    fn weights_differ_only_if_they_are_far_from_both_references() {
        let cases: [(&str, [&[f64]; 3], Verdict); 8] = [
            ("noise", [&[0.3, 0.3, 0.4], &[0.4, 0.3, 0.3], &[]], Verdict::Works),
            ("a new winner for everybody", [&[0.0, 1.0], &[1.0], &[0.0, 1.0]], Verdict::Works),
            ("an outsider before too", [&[1.0], &[1.0], &[0.0, 1.0]], Verdict::Works),
            ("a new winner for the pod alone", [&[0.0, 1.0], &[1.0], &[1.0]], Verdict::Differs),
            ("lost scores", [&[0.25; 4], &[0.5, 0.5], &[0.4, 0.4]], Verdict::Differs),
            ("lost scores behind a burn", [&[1.0], &[0.9, 0.06, 0.04], &[0.9, 0.05, 0.05]], Verdict::Differs),
            ("another burn rate", [&[0.8, 0.1, 0.1], &[0.9, 0.06, 0.04], &[]], Verdict::Works),
            ("the first weights of a subnet", [&[1.0], &[], &[]], Verdict::NoReference),
        ];
        for (case, lists, expected) in cases {
            let [weights, old, consensus] = lists.map(|list| (0..).zip(list.iter().copied()).collect());
            assert_eq!(judge(&Mechanism { weights, consensus, ..Mechanism::default() }, &old), expected, "{case}");
        }
    }
}
