//! Tests that a sidecar reports the results of committed weights, and the values of each mechanism.

use std::process::Command;

use serde_json::{Value, json};
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::{CommitStatus, MechanismStatus, RevealState, SignerState, StatusBody, SubmissionBody};
use sidecar_util::{Metagraph, Score};

use super::chain::Devchain;
use super::monitoring::value;
use super::pod::{Pod, network};
use super::second_signer::until_reason;
use super::signer::{acknowledge, submit, wait_until_watching};
use super::wallet::{self, Program};
use super::{pair, until};

const TEMPO: u64 = 20;

/// Starts a chain whose subnet has commit-reveal, a validator with key 1, two miners and no free UID.
fn start_chain(changes: &Value) -> Devchain {
    let neuron = |id, stake| json!({"hotkey": pair(id).hotkey(), "coldkey": "//Ferdie", "stake": stake});
    let mut rules = json!({
        "tempo": TEMPO, "commit_reveal": true, "mechanism_count": 2, "weights_rate_limit": 0, "max_uids": 3,
        "immunity_period": 0, "min_non_immune_uids": 0,
    });
    rules.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    let neurons = [neuron(1, "5000"), neuron(2, "0"), neuron(3, "0")];
    let mut chain =
        Devchain::with_genesis(&json!({"subnets": [{"netuid": 1, "hyperparameters": rules, "neurons": neurons}]}));
    chain.flags = vec!["--netuid-type=newtype".into()];
    chain.run();
    // The first epoch gives the validator its permit.
    chain.make_blocks(45);
    chain
}

fn start(network: &NetworkConfig, flags: &[&str]) -> Pod {
    start_with_key(1, network, flags)
}

fn start_with_key(key: u8, network: &NetworkConfig, flags: &[&str]) -> Pod {
    let mut pod = Pod::new("miner", key);
    pod.configure(network);
    pod.run_with(flags);
    pod.until("signing", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
    pod
}

/// Commits weights for both miners.
fn commit(pod: &Pod, key: &str, mechanism: u8) -> SubmissionBody {
    let answer = submit(pod, "/v1/weights", key, &json!({"uids": [1, 2], "weights": [3, 1], "mechanism": mechanism}));
    assert_eq!(answer.status, 200, "{}", answer.text);
    serde_json::from_value(answer.body).unwrap()
}

/// Waits until the commit of this block has a result.
fn result(pod: &Pod, mechanism: usize, block: Option<u64>) -> (CommitStatus, MechanismStatus) {
    until("the result of the commit", || {
        let status = pod.status()?.mechanisms.into_iter().nth(mechanism)?;
        let commit = status.last_commit.clone()?;
        (Some(commit.block) == block && commit.state != RevealState::Committed).then_some((commit, status))
    })
}

fn submission(pod: &Pod, key: &str) -> Value {
    pod.get_by_socket(&format!("/v1/submissions/{key}")).unwrap().body
}

fn metric(pod: &Pod, name: &str) -> Option<f64> {
    value(&until("the metrics", || pod.metrics()), name)
}

fn command_line(pod: &Pod, command: &str) -> String {
    let mut client = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
    let output = client.args([command, "--socket"]).arg(pod.path("sidecar.sock")).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn wait_blocks(pod: &Pod, blocks: u64) -> StatusBody {
    let first = pod.until("a block", |status| status.chain.block.is_some()).chain.block.unwrap();
    pod.until("later blocks", |status| status.chain.block >= Some(first + blocks))
}

#[test]
fn weights_of_the_second_mechanism_are_revealed_with_few_calls() {
    const CALLS: &str = "chain_calls_total{purpose=\"commits\"}";
    let chain = start_chain(&json!({}));
    let pod = start(&network(&chain), &[]);
    assert_eq!(metric(&pod, CALLS), None);
    let body = commit(&pod, "first", 1);
    assert!(matches!(body.reveal_state, Some(RevealState::Committed | RevealState::Revealed)), "{body:?}");
    let (revealed, status) = result(&pod, 1, body.block);
    assert_eq!((revealed.state, Some(revealed.reveal_block)), (RevealState::Revealed, body.reveal_block));
    assert_eq!((status.applied_block, Some(status.next_weights_block)), (body.block, body.block));
    let shown = submission(&pod, "first");
    assert_eq!((&shown["state"], &shown["reveal_state"]), (&json!("finalized"), &json!("revealed")));
    assert!(command_line(&pod, "submissions").contains("(revealed)"));

    let calls = metric(&pod, CALLS).unwrap();
    assert!(calls <= 20.0, "{calls}");
    let status = wait_blocks(&pod, 2 * TEMPO);
    assert_eq!(metric(&pod, CALLS), Some(calls), "no commit is open");

    assert_eq!(status.mechanisms[0], MechanismStatus::default());
    let age = status.chain.block.zip(body.block).map(|(now, block)| now - block);
    assert_eq!(status.mechanisms[1].weights_age_blocks, age);
    assert!(metric(&pod, "mechanism_weights_age_blocks{mechanism=\"1\"}").is_some());
    assert_eq!(metric(&pod, "mechanism_weights_age_blocks{mechanism=\"0\"}"), None);
    let shown = command_line(&pod, "status");
    assert!(shown.contains("0: no weights") && shown.contains("blocks old (revealed)"), "{shown}");

    let first: Metagraph = pod.read("/v1/metagraph").unwrap();
    let second: Metagraph = pod.read("/v1/metagraph?mechanism=1").unwrap();
    assert_eq!((first.neurons[0].last_update, Some(second.neurons[0].last_update)), (0, body.block));
    assert_eq!(first.neurons[1].incentive, Score(0));
    assert!((second.neurons[1].incentive.as_f64() - 0.75).abs() < 0.01, "{second:?}");
    for (query, status, part) in [
        ("mechanism=1", 200, "\"mechanism\":1"),
        ("mechanism=2", 404, "mechanism: `2` is not a mechanism of subnet 1, which has 2"),
        ("netuid=1", 400, "is for an unknown parameter"),
        ("mechanism=-1", 400, "is not a whole number"),
        ("mechanisms=1", 400, "did you mean `mechanism`?"),
    ] {
        let answer = pod.get(&format!("/v1/metagraph?{query}")).unwrap();
        assert!(answer.status == status && answer.text.contains(part), "{query}: {}", answer.text);
    }
}

#[test]
fn commit_whose_round_never_arrives_is_lost_until_newer_weights_are_revealed() {
    let chain = start_chain(&json!({}));
    let mut pod = start(&network(&chain), &[]);
    chain.fault(&json!({"kind": "late_beacon"}));
    let body = commit(&pod, "first", 0);
    let (lost, status) = result(&pod, 0, body.block);
    assert_eq!((lost.state, status.lost_commit.as_ref()), (RevealState::Lost, Some(&lost)));
    let problem = lost.problem.clone().unwrap();
    assert!(problem.contains("did not get drand round"), "{problem}");
    assert_eq!(submission(&pod, "first")["reveal_problem"], problem);
    assert!(command_line(&pod, "status").contains(&problem));
    assert_eq!(pod.status().unwrap().submissions.unwrap().overdue_reveal_block, body.reveal_block);
    let alarms = |pod: &Pod| {
        ["commit_lost{mechanism=\"0\"}", "commit_lost{mechanism=\"1\"}", "reveal_overdue"].map(|name| metric(pod, name))
    };
    assert_eq!(alarms(&pod), [1.0, 0.0, 1.0].map(Some));

    pod.kill();
    pod.run();
    assert_eq!(result(&pod, 0, body.block).0, lost);

    chain.administer("DELETE", "/faults/late_beacon", &json!({}));
    let body = commit(&pod, "second", 0);
    let (revealed, status) = result(&pod, 0, body.block);
    assert_eq!((revealed.state, status.lost_commit), (RevealState::Revealed, None));
    assert_eq!(alarms(&pod), [Some(0.0); 3]);
}

#[test]
fn registration_and_restart_after_a_reveal_give_no_alarm() {
    let chain = start_chain(&json!({}));
    let mut pod = start(&network(&chain), &[]);
    let block = commit(&pod, "first", 0).block;
    assert_eq!(result(&pod, 0, block).0.state, RevealState::Revealed);
    // After an epoch, the miner with the lower weight has the lowest emission, and a registration replaces it.
    wait_blocks(&pod, TEMPO);
    chain.transact(&["register", "--netuid", "1", "--hotkey", "//Newcomer", "--from", "//Bob"]);
    let hotkey = Program::connect(&chain).storage("SubtensorModule.Keys", &[json!(1), json!(2)]);
    assert_ne!(hotkey, json!(pair(3).hotkey()));
    pod.kill();
    pod.run();
    assert_eq!(result(&pod, 0, block).0.state, RevealState::Revealed);
    assert_eq!(wait_blocks(&pod, 12).submissions.unwrap().overdue_reveal_block, None);
}

#[test]
fn commit_that_misses_its_epoch_is_revealed_one_epoch_later() {
    let chain = start_chain(&json!({"tempo": 40}));
    let pod = start(&network(&chain), &[]);
    // The pool would refuse the commit after its round.
    chain.fault(&json!({"kind": "late_beacon"}));
    chain.fault(&json!({"kind": "stall"}));
    let best = Program::connect(&chain).storage("System.Number", &[]).as_u64().unwrap();
    let epoch = (best + 3).next_multiple_of(40);
    chain.make_blocks(u32::try_from(epoch - 2 - best).unwrap());
    pod.until("the end of the epoch", |status| status.chain.block >= Some(epoch - 4));
    chain.administer("POST", "/snapshots", &json!({}));
    let weights = json!({"uids": [1], "weights": [1], "wait": "none"});
    let sent = submit(&pod, "/v1/weights", "late", &weights).body;
    assert_eq!(sent["reveal_block"], epoch);
    // The pool loses the commit, and gets it again in the next epoch.
    chain.administer("POST", "/snapshots/1/revert", &json!({}));
    chain.make_blocks(2);
    chain.administer("DELETE", "/faults/stall", &json!({}));

    let body =
        until("the block of the commit", || Some(submission(&pod, "late")).filter(|body| body["block"].is_u64()));
    assert_eq!((&body["reveal_block"], &body["extrinsic"]), (&json!(epoch + 40), &sent["extrinsic"]), "{body}");
    chain.administer("DELETE", "/faults/late_beacon", &json!({}));
    let (commit, _) = result(&pod, 0, body["block"].as_u64());
    assert_eq!((commit.state, commit.reveal_block), (RevealState::Revealed, epoch + 40));
}

#[test]
fn commits_of_programs_with_a_wallet_are_followed() {
    let chain = start_chain(&json!({}));
    let mounted = start(&network(&chain), &["--wallet-mode=mounted"]);
    // For the first sidecar, this one is a program that signs with the key.
    let hooked = start(&network(&chain), &["--wallet-mode=sidecar"]);
    let program = Program::connect(&chain);
    let round = program.storage("Drand.LastStoredRound", &[]).as_u64().unwrap();
    chain.fault(&json!({"kind": "late_beacon"}));
    let arguments =
        json!({"netuid": 1, "mecid": 1, "commit": "0x0102", "reveal_round": round + 2, "commit_reveal_version": 4});
    let call = program.encode("SubtensorModule.commit_timelocked_mechanism_weights", &arguments);
    let unreadable = wallet::submit(&hooked, "unreadable", &call).body["block"].as_u64();
    chain.administer("DELETE", "/faults/late_beacon", &json!({}));
    let readable = commit(&hooked, "readable", 0).block;
    for pod in [&mounted, &hooked] {
        assert_eq!(result(pod, 0, readable).0.state, RevealState::Revealed);
        assert_eq!(result(pod, 1, unreadable).0.state, RevealState::Lost);
    }
    assert_eq!(submission(&hooked, "unreadable")["reveal_state"], "lost");
}

#[test]
fn chain_that_is_not_declared_local_does_not_choose_the_key() {
    let chain = start_chain(&json!({}));
    let pod = start(&NetworkConfig { allow_private_addresses: false, ..network(&chain) }, &[]);
    let (commit, _) = result(&pod, 0, commit(&pod, "first", 0).block);
    assert!(commit.problem.is_some_and(|problem| problem.contains("could not decrypt")), "{:?}", commit.state);
}

/// Commits weights, sends a transaction before their epoch ends, and returns the result of the reveal.
fn reveal_after(chain: &Devchain, pod: &Pod, key: &str, transaction: &str) -> CommitStatus {
    // On the public chain too, the round arrives after the first block of the epoch.
    chain.fault(&json!({"kind": "late_beacon"}));
    let body = commit(pod, key, 1);
    chain.transact(&transaction.split(' ').collect::<Vec<_>>());
    chain.make_blocks(u32::try_from(body.reveal_block.unwrap() - body.block.unwrap()).unwrap());
    chain.administer("DELETE", "/faults/late_beacon", &json!({}));
    result(pod, 1, body.block).0
}

#[test]
fn dropped_commit_names_the_rule_that_it_broke() {
    let chain = start_chain(&json!({"tempo": 360}));
    let pod = start(&network(&chain), &[]);
    for (rule, value, reason, end, rejected) in [
        (
            "weights_version_key --netuid=1",
            "7",
            "IncorrectWeightVersionKey",
            "version key 0 is below 7: update the validator",
            true,
        ),
        ("stake_threshold", "9000000000000", "NotEnoughStakeToSetWeights", "is below 9000: add stake", false),
    ] {
        let lost = reveal_after(&chain, &pod, reason, &format!("sudo-set {rule} {value}"));
        assert_eq!((lost.state, lost.reason.as_deref(), lost.rejected), (RevealState::Lost, Some(reason), rejected));
        let problem = lost.problem.unwrap();
        assert!(problem.contains(reason) && problem.ends_with(end), "{problem}");
        assert_eq!(submission(&pod, reason)["reveal_problem"], problem);
        chain.transact(&format!("sudo-set {rule} 0").split(' ').collect::<Vec<_>>());
    }
}

#[test]
fn commit_needs_its_permit_only_at_the_reveal() {
    let chain = start_chain(&json!({"tempo": 360, "max_validators": 1}));
    let pod = start_with_key(2, &network(&chain), &[]);
    let stake = |key, amount| format!("add-stake --netuid=1 --amount={amount} --hotkey={}", pair(key).hotkey());
    let refused = submit(&pod, "/v1/weights", "without-stake", &json!({"uids": [1, 2], "weights": [3, 1]}));
    assert_eq!(refused.body["reason"], "NeuronNoValidatorPermit", "{}", refused.text);
    // The chain decides on the call of an unmodified program.
    let arguments = json!({"netuid": 1, "commit": "0x00", "reveal_round": 1_u64 << 40, "commit_reveal_version": 4});
    let call = Program::connect(&chain).encode("SubtensorModule.commit_timelocked_weights", &arguments);
    let unmodified = start_with_key(3, &network(&chain), &["--wallet-mode=sidecar"]);
    let sent = super::wallet::submit(&unmodified, "unmodified", &call);
    assert_eq!(sent.status, 200, "{}", sent.text);

    chain.transact(&stake(2, 6000).split(' ').collect::<Vec<_>>());
    let lost = reveal_after(&chain, &pod, "overtaken", &stake(1, 4000));
    assert_eq!((lost.reason.as_deref(), lost.rejected), (Some("NeuronNoValidatorPermit"), false), "{lost:?}");
    chain.transact(&stake(2, 9000).split(' ').collect::<Vec<_>>());
    assert_eq!(reveal_after(&chain, &pod, "with-stake", &stake(2, 10)).state, RevealState::Revealed);
}

fn signer_reason(pod: &Pod) -> Option<String> {
    Some(pod.status()?.signer?.reason)
}

fn restart(pod: &mut Pod) {
    pod.terminate();
    pod.run_with(&[]);
    wait_until_watching(pod);
}

/// Each sidecar has its own lease, so the other one is a process outside of the cluster.
#[test]
fn program_for_another_mechanism_pauses_nothing_but_an_old_copy_does() {
    // The pause must outlast a restart, and the validator needs the first epoch for its permit.
    let chain = start_chain(&json!({"tempo": 200}));
    chain.make_blocks(200);
    let (mut pod, other) = (start(&network(&chain), &[]), start(&network(&chain), &[]));
    for pod in [&pod, &other] {
        wait_until_watching(pod);
    }
    for round in ["first", "second"] {
        commit(&other, round, 1);
        commit(&pod, round, 0);
        wait_blocks(&pod, 10);
    }
    assert_eq!([&pod, &other].map(|pod| signer_reason(pod).unwrap()), ["Held"; 2]);
    assert_eq!(pod.status().unwrap().submissions.unwrap().weights_mechanisms, Some(vec![0]));

    // The other process turns out to be an old copy, because this validator serves both mechanisms.
    restart(&mut pod);
    let body = json!({"uids": [1], "weights": [1], "mechanism": 1});
    assert_eq!(submit(&pod, "/v1/weights", "both", &body).body["type"], "urn:mycelium:foreign-signer");
    until_reason(&pod, "ForeignSigner");
    commit(&pod, "own", 0);
    acknowledge(&pod);

    // After a restart, the journal still shows which mechanism is this validator's.
    restart(&mut pod);
    assert_eq!(other.post("/v1/signer/acknowledge", &[], &json!({})).unwrap().status, 200);
    commit(&other, "copy", 0);
    until_reason(&pod, "ForeignSignerSeen");
}

#[test]
fn revealed_commit_of_a_second_signer_does_not_count_as_applied() {
    let chain = start_chain(&json!({}));
    let (pod, other) = (start(&network(&chain), &[]), start(&network(&chain), &[]));
    let own = commit(&pod, "own", 0).block;
    assert_eq!(result(&pod, 0, own).1.applied_block, own);

    assert_eq!(other.post("/v1/signer/acknowledge", &[], &json!({})).unwrap().status, 200);
    let foreign = commit(&other, "other", 0).block;
    let (revealed, status) = result(&pod, 0, foreign);
    assert_eq!((revealed.state, status.applied_block), (RevealState::Revealed, None));
}
