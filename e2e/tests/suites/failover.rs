//! Validators keep setting weights when a Kubernetes node fails. These tests need a local cluster with three Kubernetes
//! nodes, and run one at a time.

pub(crate) mod day;
mod diagnosis;
pub(crate) mod fleet;
mod machines;
mod observer;
mod plugin;
mod releases;
mod schedules;
mod single;
mod standbys;
mod system;

use anyhow::Result;
use e2e::cluster::machine::Failure;

#[test]
#[ignore = "needs a cluster with three nodes"]
fn frozen_machine_loses_its_validators_until_the_user_moves_them_back() -> Result<()> {
    println!("failover_default_s {:.1}", single::leave_and_return(Failure::Freeze)?);
    Ok(())
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn commits_continue_behind_a_rate_limit_after_a_freeze() -> Result<()> {
    println!("failover on the public chain's rules: {:.1} s", single::freeze_on_public_chain()?);
    Ok(())
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn validator_that_is_cut_off_commits_until_its_successor_does() -> Result<()> {
    single::cut_off()
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn validators_that_are_cut_off_stop_signing_and_continue_elsewhere() -> Result<()> {
    single::leave_and_return(Failure::CutOff).map(drop)
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn drained_validators_leave_their_local_volumes_behind() -> Result<()> {
    single::drain()
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn state_mounted_key_and_disabled_failover_wait_for_the_machine() -> Result<()> {
    single::wait_for_machine()
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn silent_kubelet_keeps_its_pods() -> Result<()> {
    single::stop_kubelet()
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn standby_continues_from_the_last_checkpoint_after_a_freeze() -> Result<()> {
    let (seconds, megabytes) = standbys::freeze()?;
    println!("failover_standby_s {seconds:.1}\nstandby_rss_mb {megabytes:.1}");
    Ok(())
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn standby_continues_with_all_files_after_a_drain() -> Result<()> {
    println!("switchover_s {:.1}", standbys::drain(false)?);
    Ok(())
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn program_that_ignores_sigterm_keeps_its_files_in_a_drain() -> Result<()> {
    standbys::drain(true).map(drop)
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn drain_does_not_silently_replace_the_scores_with_an_outdated_checkpoint() -> Result<()> {
    standbys::outdated_checkpoint()
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn replicas_can_be_added_to_a_running_validator_and_removed() -> Result<()> {
    standbys::scale()
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn more_replicas_than_machines_are_reported() -> Result<()> {
    standbys::too_many()
}
