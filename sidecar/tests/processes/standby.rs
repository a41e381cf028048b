//! Tests standbys, and a signer that is handed over to a replica with another volume.

use std::os::unix::fs::symlink;

use serde_json::{Value, json};
use sidecar_util::http::{GroupRole, SignerState};

use super::chain::Devchain;
use super::pod::{Pod, network, post};
use super::replicas::{Container, Replicas, command, signs_without_a_wait};
use super::signer::{set_weights, state};
use super::{free_address, until};

const STAKES: [(u8, u64); 1] = [(1, 5000)];

/// More blocks than a signer needs to find a foreign extrinsic.
const DETECTION_BLOCKS: u64 = 24;

fn wait_blocks(pod: &Pod, blocks: u64) {
    let first = pod.until("in sync", |status| status.chain.synced).chain.block.unwrap();
    pod.until("more blocks", |status| status.chain.block > Some(first + blocks));
}

fn sets_weights(pod: &Pod, key: &str) {
    let answer = set_weights(pod, key);
    assert_eq!((answer.status, &answer.body["state"]), (200, &json!("finalized")), "{}", answer.body);
}

fn signer_with(chain: &Devchain, lease: &std::path::Path) -> Pod {
    let mut pod = Pod::new("miner", 1);
    pod.flags = vec![format!("--lease-file={}", lease.display())];
    pod.configure(&network(chain));
    pod.run();
    signs_without_a_wait(&pod);
    pod
}

#[test]
fn standby_is_a_member_that_leaves_lease_and_chain_alone() {
    let chain = Devchain::start(&STAKES);
    let mut replicas = Replicas::new(&chain, 3);
    for pod in &mut replicas.pods[1..] {
        std::fs::write(pod.path("settings.json"), r#"{"axon": "127.0.0.1:8091"}"#).unwrap();
        pod.flags.extend([
            format!("--settings={}", pod.path("settings.json").display()),
            format!("--axon-listen={}", free_address()),
            format!("--axon-upstream=http://{}", free_address()),
            format!("--wallet-dir={}", pod.path("wallet").display()),
            "--wallet-mode=sidecar".to_owned(),
        ]);
        pod.environment.push(("MYCELIUM_STANDBY", "true".to_owned()));
        pod.run();
        pod.until("the metagraph", |status| status.chain.synced);
        let unready = pod.get("/readyz").unwrap();
        assert!(unready.status == 503 && unready.text.contains("has not caught up"), "{}", unready.text);
    }
    // The standbys have found the lease free.
    replicas.pods[0].run();
    signs_without_a_wait(&replicas.pods[0]);
    replicas.wait_for_group();

    let block_of = |pod: &Pod| pod.status().unwrap().chain.block;
    let before: Vec<_> = replicas.pods[1..].iter().map(block_of).collect();
    wait_blocks(&replicas.pods[0], DETECTION_BLOCKS);
    sets_weights(&replicas.pods[0], "a");
    // Only a leader reads the metagraph again.
    assert!(replicas.pods[1..].iter().zip(before).any(|(pod, before)| block_of(pod) == before));
    for pod in &replicas.pods[1..] {
        let signer = pod.status().unwrap().signer.unwrap();
        assert_eq!((signer.state, &*signer.reason, signer.epoch), (SignerState::Waiting, "Standby", None));
        let message = pod.post("/v1/sign", &[], &json!({"domain": "bytes", "text": "hello"})).unwrap();
        for answer in [set_weights(pod, "b"), message] {
            assert_eq!((answer.status, &answer.body["reason"]), (503, &json!("Standby")), "{}", answer.body);
        }
        assert!(!pod.path("wallet").exists());
        assert!(pod.metrics().unwrap().contains("mycelium_sidecar_standby 1"));
    }
    assert_eq!(chain.rpc().signed_by(&replicas.pods[0].hotkey).len(), 1, "no axon is published");

    assert!(replicas.pods[0].terminate().success());
    let leads =
        |pod: &Pod| pod.status().and_then(|status| status.group).is_some_and(|group| group.role == GroupRole::Leader);
    until("a standby as the leader", || replicas.pods[1..].iter().any(leads).then_some(()));
}

#[test]
fn promoted_standby_and_empty_volume_sign_without_a_majority() {
    let chain = Devchain::start(&STAKES);
    let mut replicas = Replicas::start(&chain, 3);
    signs_without_a_wait(&replicas.pods[0]);
    wait_blocks(&replicas.pods[0], DETECTION_BLOCKS);
    sets_weights(&replicas.pods[0], "first");

    replicas.pods[0].kill();
    replicas.pods[2].kill();
    replicas.promote(1);
    signs_without_a_wait(&replicas.pods[1]);
    sets_weights(&replicas.pods[1], "second");
    wait_blocks(&replicas.pods[1], DETECTION_BLOCKS);
    assert_eq!(state(&replicas.pods[1]), Some(SignerState::Held));
    assert_eq!(replicas.pods[1].status().unwrap().group.unwrap().leader, None);

    replicas.pods[1].kill();
    let pod = &mut replicas.pods[0];
    std::fs::remove_dir_all(pod.path("data")).unwrap();
    pod.run();
    signs_without_a_wait(pod);
    sets_weights(pod, "third");
    wait_blocks(pod, DETECTION_BLOCKS);
    assert_eq!(state(pod), Some(SignerState::Held));
    assert_eq!(chain.rpc().signed_by(&pod.hotkey).len(), 3);
}

#[test]
fn planned_stop_loses_no_submission() {
    for is_pool_lost in [false, true] {
        let mut chain = Devchain::start(&STAKES);
        let directory = tempfile::tempdir().unwrap();
        let lease = directory.path().join("lease");
        let mut old = signer_with(&chain, &lease);

        // One request is sent. The other one waits behind it, without a signature.
        chain.fault(&json!({"kind": "stall"}));
        let weights = json!({"uids": [0], "weights": [1.0], "wait": "none"});
        let sent = old.post("/v1/weights", &[("idempotency-key", "sent")], &weights).unwrap();
        assert_eq!(sent.status, 202, "{}", sent.body);
        let (socket, commitment) = (old.path("sidecar.sock"), json!({"text": "model-7"}));
        let queue =
            |socket: &std::path::Path| post(socket, "/v1/commitments", &[("idempotency-key", "queued")], &commitment);
        let submission = |pod: &Pod, key: &str, state: &str| -> Value {
            let get = || pod.get_by_socket(&format!("/v1/submissions/{key}"));
            until(&format!("{key} is {state}"), || get().filter(|answer| answer.body["state"] == state)).body
        };
        std::thread::scope(|threads| {
            threads.spawn(|| queue(&socket));
            submission(&old, "queued", "queued");
            assert!(old.terminate().success());
        });

        if is_pool_lost {
            chain.kill();
            chain.run();
            // The extrinsic can no longer be included.
            chain.make_blocks(32);
        } else {
            chain.administer("DELETE", "/faults", &json!({}));
        }
        let mut new = signer_with(&chain, &lease);
        let included = submission(&new, "sent", "finalized");
        assert_eq!(included["extrinsic"] == sent.body["extrinsic"], !is_pool_lost);
        let committed = submission(&new, "queued", "finalized");
        assert!(new.terminate().success());

        // The first volume still has an open request, and the client repeats the other one.
        old.run();
        signs_without_a_wait(&old);
        assert_eq!(submission(&old, "sent", "finalized")["extrinsic"], included["extrinsic"]);
        assert_eq!(queue(&socket).unwrap().body["extrinsic"], committed["extrinsic"]);
        wait_blocks(&old, DETECTION_BLOCKS);
        assert_eq!(state(&old), Some(SignerState::Held));
        assert_eq!(chain.rpc().signed_by(&old.hotkey).len(), 2);
    }
}

#[test]
fn holder_that_is_cut_off_from_its_lease_does_not_report_its_successor() {
    let chain = Devchain::start(&STAKES);
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    std::fs::create_dir(path("first")).unwrap();
    symlink(path("first"), path("route")).unwrap();
    let mut old = signer_with(&chain, &path("route/lease"));

    // The holder can no longer open its lease, and the successor gets that lease without a holder.
    std::fs::remove_file(path("route")).unwrap();
    std::fs::write(path("route"), "").unwrap();
    until("the end of the lease", || (state(&old) == Some(SignerState::Unreachable)).then_some(()));
    std::fs::copy(path("first/lease.1"), path("lease.1")).unwrap();
    let mut new = signer_with(&chain, &path("lease"));
    sets_weights(&new, "a");
    wait_blocks(&old, DETECTION_BLOCKS);

    old.kill();
    assert!(new.terminate().success());
    old.flags.clone_from(&new.flags);
    old.run();
    signs_without_a_wait(&old);
    sets_weights(&old, "b");
}

#[test]
fn idle_ends_with_success_and_a_miner_is_no_standby() {
    let pod = Pod::new("miner", 1);
    assert_eq!(Container(command(&pod, &["idle"]).spawn().unwrap()).terminate().code(), Some(0));
    let refused = pod.command().arg("--standby").output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--standby: `true` needs a group"), "{refused:?}");
}
