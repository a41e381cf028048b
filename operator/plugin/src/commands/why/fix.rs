//! Suggests the command that fixes a problem or, if there is none, the command that reveals most about it.

use crds::v1alpha1::annotations::FIRST_START;
use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::hold::HoldReason;
use crds::v1alpha1::source::INSTALL;
use crds::v1alpha1::week::FallCause;
use crds::v1alpha1::{GROUP, Phase};
use jiff::Timestamp;
use serde_json::Value;

use super::evidence::{Evidence, STATUS_OUTDATED};
use crate::cluster::control::Control as _;
use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::Target;
use crate::cluster::workload::Workload;
use crate::cluster::{state_gate, storage};
use crate::install::k3s;
use crate::output::shell;
use crate::view::problems::{self, Problem};

/// The cause reported when the chain only accepts weights from a different release of the subnet's code.
const PROGRAM_OUTDATED: &str = "ProgramOutdated";
/// The cause reported when dividends have fallen because stake has left the hotkey.
const STAKE_LEFT: &str = "StakeLeft";

/// Returns the cause of a problem, which selects the command to suggest. For a lost weight commit, the cause depends on
/// which of the chain's checks the commit failed.
fn cause<'a>(workload: &'a Workload, problem: &'a Problem) -> &'a str {
    let check = workload.status.lost_commits.first().and_then(|lost| lost.reason.as_deref());
    match (problem.reason.as_str(), check) {
        ("IncorrectWeightVersionKey" | "CommitRevealEnabled", _) => PROGRAM_OUTDATED,
        (reason::COMMIT_LOST, Some(check)) => match check {
            "NotEnoughStakeToSetWeights" | "NeuronNoValidatorPermit" => check,
            "HotKeyNotRegisteredInSubNet" => reason::NOT_REGISTERED,
            // The subnet has changed since the weight commit, so new weights from the same code may be accepted.
            "UidsLengthExceedUidsInSubNet" | "UidVecContainInvalidOne" | "SettingWeightsTooFast" => reason::COMMIT_LOST,
            _ => PROGRAM_OUTDATED,
        },
        (problems::EARNINGS_FELL, _) if problem.has_cause(FallCause::Stake) => STAKE_LEFT,
        (other, _) => other,
    }
}

/// Returns the shell command to suggest for a problem. Upper-case words are placeholders for the user to fill in.
pub(super) fn command(kubectl: &Kubectl, workload: &Workload, evidence: &Evidence, problem: &Problem) -> String {
    let flags = kubectl.flags();
    let with_flags =
        |words: &[&str]| shell(["kubectl"].iter().chain(words).copied().chain(flags.iter().map(String::as_str)));
    let name = workload.reference();
    let netuid = workload.status.netuid.map_or_else(|| "NETUID".into(), |netuid| netuid.to_string());
    let has = |type_: &str, reason: &str| workload.condition(type_).is_some_and(|condition| condition.reason == reason);
    let log = |pod: &str| {
        with_flags(&evidence.log_args(pod, Timestamp::now()).iter().map(String::as_str).collect::<Vec<_>>())
    };

    if let Some(command) = for_hold(kubectl, workload, problem, with_flags).or_else(|| on_kube_node(workload, problem))
    {
        return command;
    }
    match (cause(workload, problem), workload.pod()) {
        _ if problem.is_shared_loss() => format!("btcli query metagraph --netuid {netuid} # you have nothing to fix"),
        (reason::NOT_REGISTERED, _) => {
            format!("btcli subnet register --netuid {netuid} --wallet WALLET --hotkey HOTKEY")
        }
        (
            reason::BELOW_MINIMUM_STAKE
            | STAKE_LEFT
            | reason::NO_VALIDATOR_PERMIT
            | "NotEnoughStakeToSetWeights"
            | "NeuronNoValidatorPermit",
            _,
        ) => {
            let hotkey = workload.status.hotkey.as_deref().unwrap_or("HOTKEY");
            shell(["btcli", "stake", "add", "--netuid", &netuid, "--wallet", "WALLET", "--hotkey", hotkey])
        }
        (problems::FEE_UNPAID, _) => {
            format!("btcli wallet transfer --wallet WALLET --dest {}", evidence.payer().unwrap_or("ACCOUNT"))
        }
        (problems::FOREIGN_SIGNER | reason::FOREIGN_SIGNER_SEEN | reason::PREVIOUS_POD_ACTIVE, _) => {
            with_flags(&["mycelium", "acknowledge", &name])
        }
        (reason::SUSPENDED, _) => with_flags(&["mycelium", "start", &name]),
        // A new release usually fixes these problems.
        (reason::AWAITING_APPROVAL | PROGRAM_OUTDATED | reason::COMMIT_LOST, _)
            if has(c::IMAGE_CURRENT, reason::AWAITING_APPROVAL) =>
        {
            with_flags(&["mycelium", "approve", &name])
        }
        (PROGRAM_OUTDATED | reason::COMMIT_LOST, _)
            if has(c::IMAGE_CURRENT, reason::UPDATE_PENDING) || has(c::IMAGE_CURRENT, reason::UPDATE_FAILED) =>
        {
            with_flags(&["mycelium", "update", &name])
        }
        (reason::ROLLED_BACK | reason::UPDATE_FAILED, _) => with_flags(&["mycelium", "retry", &name]),
        (reason::COMMIT_LOST, _) => with_flags(&["mycelium", "restart", &name]),
        (
            PROGRAM_OUTDATED
            | reason::HOOK_NOT_LOADED
            | reason::INVALID_FIELD
            | reason::SOURCE_UNRESOLVED
            | reason::COLDKEY_MISMATCH
            | reason::HOTKEY_SWAPPED
            | reason::HOTKEY_IN_USE
            | reason::SIGNATURE_REFUSED
            | reason::NETWORK_NOT_FOUND
            | problems::AXON_UNREACHABLE
            | problems::REQUESTS_TOO_LARGE,
            _,
        ) => with_flags(&["edit", &name]),
        (problems::NO_STATUS | STATUS_OUTDATED, _) => {
            with_flags(&["get", "pods", "--all-namespaces", "--selector=app.kubernetes.io/component=operator"])
        }
        (reason::METAGRAPH_UNREADABLE, _) => "kubectl mycelium install # after upgrading the plugin".into(),
        (cause, _) if has(c::CHAIN_SYNCED, cause) => {
            let network = workload.spec["networkRef"]["name"].as_str().unwrap_or("default");
            other_endpoint(kubectl, network)
                .unwrap_or_else(|| with_flags(&["edit", &format!("network.{GROUP}"), network]))
        }
        (problems::VTRUST_LOW | problems::EARNINGS_FELL, _) if has(c::IMAGE_CURRENT, reason::UPDATE_PENDING) => {
            with_flags(&["mycelium", "update", &name])
        }
        (problems::VTRUST_LOW | problems::REQUESTS_LOST | problems::EARNINGS_FELL, _) => {
            with_flags(&["mycelium", "logs", &name])
        }
        (reason::NOT_LISTENING, _) => with_flags(&["mycelium", "restart", &name]),
        (cause, Some(pod)) if has(c::SERVING, cause) => log(pod),
        (
            reason::POD_UNSCHEDULABLE | reason::POD_STARTING | reason::WAITING_FOR_MACHINE | problems::PROBE_FAILING,
            Some(pod),
        ) => with_flags(&["describe", "pod", pod]),
        (reason::INSTALLING, Some(pod)) => with_flags(&["logs", pod, &format!("--container={INSTALL}"), "--follow"]),
        (problems::SIDECAR_NOT_SYNCED, Some(pod)) => with_flags(&["logs", pod, "--container=sidecar"]),
        (
            reason::POD_FAILING
            | reason::SIDE_CONTAINER_FAILING
            | reason::ROLLBACK_FAILED
            | reason::AXON_NOT_PUBLISHED
            | problems::NO_INCENTIVE,
            Some(pod),
        ) => log(pod),
        (problems::WEIGHTS_LATE, _) if workload.status.phase == Some(Phase::OnTrial) => {
            let undo = with_flags(&["mycelium", "undo", &name]);
            format!("{undo} # unless the log shows that it is still warming up")
        }
        (_, Some(pod)) if problem.is_symptom() => log(pod),
        _ => with_flags(&["describe", &name]),
    }
}

/// Returns the command for a problem that can only be inspected or fixed on the Kubernetes node itself.
fn on_kube_node(workload: &Workload, problem: &Problem) -> Option<String> {
    match problem.reason.as_str() {
        reason::MACHINE_RENAMED => {
            let old = workload.status.pod.as_ref().and_then(|pod| pod.node.as_deref());
            Some(format!("{} # on that server, for k3s", k3s::command_for_name(old.unwrap_or("OLD_NAME"))))
        }
        reason::PORT_IN_USE => Some("sudo ss --listening --tcp --numeric --processes # on that machine".into()),
        problems::DISK_FILLING => Some("df -h # on the pod's Kubernetes node".into()),
        _ => None,
    }
}

/// Returns the command that ends a hold.
fn for_hold(
    kubectl: &Kubectl,
    workload: &Workload,
    problem: &Problem,
    with_flags: impl Fn(&[&str]) -> String,
) -> Option<String> {
    let name = workload.reference();
    let hold = workload.status.holds.iter().find(|hold| hold.reason.name() == problem.reason)?;
    let (words, comment): (&[&str], _) = match hold.reason {
        HoldReason::WaitingForData if workload.annotation(FIRST_START).is_some() => {
            (&["adopt"], " # lists the migrations")
        }
        HoldReason::WaitingForData if state_gate::is_in_environment(workload) => {
            (&["restore", "state", &name, "ARCHIVE"], "")
        }
        HoldReason::WaitingForData => (
            &["prepare", &name],
            " # then stop the old process, and run `copy` and `start`. If `copy` has finished, only run `start`",
        ),
        HoldReason::MigrationReverted => (&["adopt"], " # lists what can be migrated"),
        HoldReason::Restoring if is_restore_all(kubectl, workload) => {
            (&["restore", "all", "DIRECTORY", &name], " # with the flags of the interrupted command")
        }
        HoldReason::Restoring => (&["restore", "state", &name, "ARCHIVE", "--replace"], ""),
        HoldReason::RestoreUnconfirmed | HoldReason::RestoringStore => {
            (&["restore", "all", "DIRECTORY", &name, "--old-server-is-off"], " # once no other server runs it")
        }
        HoldReason::BackingUp => (&["status", &name], " # it starts when the backup ends"),
        HoldReason::ShellOpen => (&["status", &name], " # after you have exited the shell"),
    };
    Some(with_flags(&[&["mycelium"], words].concat()) + comment)
}

fn is_restore_all(kubectl: &Kubectl, workload: &Workload) -> bool {
    let record = Target::of(kubectl, workload.clone()).read_holds().unwrap_or_default();
    record.holds.get(HoldReason::Restoring).is_some_and(|hold| hold.is_restore_all)
}

/// Returns the `helm upgrade` command that changes the chain endpoints, or `None` if they are set in a Network that
/// Helm does not manage.
fn other_endpoint(kubectl: &Kubectl, network: &str) -> Option<String> {
    let get = |name: &str| kubectl.get::<Value>(&[&storage::network_resource(name)]).ok();
    let network = get(network)?;
    let has_own = network["spec"]["chain"]["endpoints"].as_array().is_some_and(|endpoints| !endpoints.is_empty());
    let of_chart = if has_own { network } else { get("default").unwrap_or_default() };
    let annotation = |name: &str| of_chart["metadata"]["annotations"][format!("meta.helm.sh/release-{name}")].as_str();
    let release = annotation("name").or((!has_own).then_some("mycelium"))?;
    let namespace = annotation("namespace").unwrap_or("mycelium-system");
    let value = format!("{}.endpoints={{wss://ENDPOINT}}", if has_own { "network" } else { "gateway" });
    let cluster: Vec<String> = kubectl
        .flags()
        .iter()
        .filter_map(|flag| match flag.split_once('=')? {
            ("--context", context) => Some(format!("--kube-context={context}")),
            ("--kubeconfig", _) => Some(flag.clone()),
            _ => None,
        })
        .collect();
    let words =
        ["helm", "upgrade", release, "charts/mycelium", "--namespace", namespace, "--reuse-values", "--set", &value];
    Some(shell(words.into_iter().chain(cluster.iter().map(String::as_str))))
}

#[cfg(test)]
mod tests {
    use crds::v1alpha1::LostCommitStatus;

    use super::*;
    use crate::view::problems::Health;
    use crate::view::problems::tests::{NOW, validator};

    #[test]
    fn late_weights_in_a_trial_name_undo() {
        for (phase, names_undo) in [(Phase::OnTrial, true), (Phase::Working, false)] {
            let mut workload = validator(800, &[]);
            workload.status.phase = Some(phase);
            let late = crds::v1alpha1::problems::rank(&workload.status, true, NOW).remove(0);
            let fix = command(&Kubectl::default(), &workload, &Evidence::default(), &late);
            assert_eq!([late.message.contains("undo"), fix.contains("undo")], [names_undo; 2], "{late:?}");
        }
    }

    #[test]
    fn command_for_lower_earnings_follows_their_cause() {
        let release = [(c::IMAGE_CURRENT, "False", reason::UPDATE_PENDING)];
        for (cause, conditions, start) in [
            (FallCause::Burn, &release[..], "btcli query metagraph --netuid 7"),
            (FallCause::SubnetEmission, &[], "btcli query metagraph"),
            (FallCause::Stake, &release, "btcli stake add"),
            (FallCause::Vtrust, &release, "kubectl mycelium update"),
            (FallCause::Rank, &[], "kubectl mycelium logs"),
        ] {
            let problem = Problem {
                cause: Some(cause.name().into()),
                ..Problem::new(Health::Warning, problems::EARNINGS_FELL, "")
            };
            let fix = command(&Kubectl::default(), &validator(1, conditions), &Evidence::default(), &problem);
            assert!(fix.starts_with(start), "{cause:?}: {fix}");
        }
    }

    #[test]
    fn command_for_a_lost_commit_follows_its_cause() {
        let release = [(c::IMAGE_CURRENT, "False", reason::AWAITING_APPROVAL)];
        for (check, conditions, start) in [
            (Some("IncorrectWeightVersionKey"), &[][..], "kubectl edit"),
            (Some("IncorrectWeightVersionKey"), &release, "kubectl mycelium approve"),
            (Some("UndecryptableCommit"), &[], "kubectl edit"),
            (Some("NotEnoughStakeToSetWeights"), &release, "btcli stake add"),
            (Some("UidVecContainInvalidOne"), &[], "kubectl mycelium restart"),
            (None, &[], "kubectl mycelium restart"),
        ] {
            let mut workload = validator(1, conditions);
            workload.status.lost_commits = vec![LostCommitStatus { reason: check.map(String::from), ..<_>::default() }];
            let problem = Problem::new(Health::Failing, reason::COMMIT_LOST, "");
            let fix = command(&Kubectl::default(), &workload, &Evidence::default(), &problem);
            assert!(fix.starts_with(start), "{check:?}: {fix}");
        }
    }
}
