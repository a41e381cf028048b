//! The checks of a validator's weights that do not need Python.

use sidecar_metagraph::extrinsics::{Authority, Beacon, DryRunVerdict, Encryption};

use super::Subject;
use super::report::{Checked, NotPassed};

/// Maximum number of rounds by which the chain's drand beacon may be late: five minutes.
const ROUNDS_LATE_MAX: u64 = 100;

/// Minimum number of pending weight commits that must all disagree with Mycelium's drand round before that round is
/// considered wrong. A single validator could be wrong itself.
const DISAGREEING_COMMITS_MIN: usize = 3;

/// Checks that the hotkey has a validator permit and enough stake. The dry run does not cover this, because the chain
/// only checks the permit for committed weights when it reveals them.
pub(super) async fn permit(Subject { dry_run, neuron, test, .. }: &Subject<'_>) -> Checked {
    if !test.needs_permit() {
        return Ok("the subnet owner's hotkey does not need a validator permit".to_owned());
    }
    let (stake, threshold) = (neuron.total_stake, dry_run.stake_threshold().await?);
    if stake < threshold && !test.is_of_owner() {
        return Err(NotPassed::failed(format!("the stake weight {stake} is below {threshold}: add stake")));
    }
    if !neuron.validator_permit {
        let fix = "add stake, and wait for the next epoch";
        return Err(NotPassed::failed(format!("no validator permit (stake weight {stake}): {fix}")));
    }
    Ok(format!("the hotkey has a validator permit (stake weight {stake})"))
}

pub(super) async fn encryption(subject: &Subject<'_>) -> Checked {
    let found = subject.dry_run.encryption(&subject.test, beacon(subject)).await?;
    let Some(Encryption { opens, rounds_late, round, waiting, agreeing }) = found else {
        return Err(NotPassed::skipped("the subnet does not use commit-reveal"));
    };
    if rounds_late > ROUNDS_LATE_MAX {
        return Err(NotPassed::failed(format!(
            "the chain's drand beacon is {rounds_late} rounds late, which delays all reveals: try again later"
        )));
    }
    let rounds = format!("{agreeing} of {waiting} pending weight commits agree with round {round}");
    if agreeing == 0 && waiting >= DISAGREEING_COMMITS_MIN {
        return Err(NotPassed::failed(format!("{rounds}: upgrade Mycelium, or report this")));
    }
    match opens {
        Some(true) => Ok(format!("the chain's drand beacon decrypts a test commit, and {rounds}")),
        Some(false) => Err(NotPassed::failed(
            "the chain's drand beacon cannot decrypt a test commit: upgrade Mycelium, or set --allow-private-addresses for a local chain",
        )),
        None => Err(NotPassed::blocked("the chain has no drand pulse yet: try again after its first reveal")),
    }
}

pub(super) async fn weights(subject: &Subject<'_>) -> Checked {
    let Subject { doctor, dry_run, signatory, test, .. } = subject;
    let (call, verdict) = dry_run.weights(signatory, test, beacon(subject)).await?;
    doctor.policy.call(call, test.weights.netuid, doctor.network.netuid).map_err(NotPassed::failed)?;
    judge(subject, call, verdict)
}

/// Turns the chain's verdict on a call into the result of a check.
pub(super) fn judge(subject: &Subject<'_>, call: &str, verdict: DryRunVerdict) -> Checked {
    match verdict {
        DryRunVerdict::Accepted if subject.signatory.authority == Authority::Proxy => Ok(format!(
            "the chain accepts the proxy's signature of {call}; a dry run hides the result of a proxy's call"
        )),
        DryRunVerdict::Accepted => Ok(format!("the chain accepts {call}")),
        DryRunVerdict::TooFast => {
            Ok(format!("the chain accepts the signature of {call}, then stops at the weights rate limit"))
        }
        DryRunVerdict::BlockFull => Err(NotPassed::blocked("the block used for the dry run was full: try again")),
        DryRunVerdict::Rejected { name, fix } => {
            Err(NotPassed::failed(format!("the chain rejects {call} with {name}: {fix}")))
        }
    }
}

pub(super) fn version_key(subject: &Subject<'_>) -> NotPassed {
    let lowest = subject.test.weights.version_key;
    NotPassed::skipped(format!(
        "not checked, because doctor does not start your validator: its version key must be at least {lowest}"
    ))
}

fn beacon(subject: &Subject<'_>) -> Beacon {
    Beacon::of_chain(subject.doctor.network.allow_private_addresses)
}
