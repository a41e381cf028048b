//! Tests two sidecars with the same hotkey and lease. Both receive requests for weights all the time, while processes
//! are stopped or killed and connections fail.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use serde_json::json;
use sidecar_util::http::SignerState;

use super::chain::Devchain;
use super::pod::{Pod, network, post};
use super::signer::{signal, state};
use super::until;
use super::wire::Wire;

/// Blocks for which a lease holder is suspended. They take at least 16 seconds, which is longer than its lease.
const PAST_LEASE: u64 = 64;

/// Numbered requests for weights, sent to both sidecars.
struct WeightRequests {
    /// Number of the current request.
    number: AtomicU64,
    /// Extrinsic hashes from the responses, by number of the request.
    completed: Mutex<BTreeMap<u64, String>>,
    stopped: AtomicBool,
}

impl WeightRequests {
    /// Sends requests to one sidecar until the test stops them. After a successful response, the next request follows.
    fn send(&self, socket: &Path) {
        while !self.stopped.load(Ordering::SeqCst) {
            let number = self.number.load(Ordering::SeqCst);
            // The version key is at the end of the extrinsic, so the test can read the number of the request there.
            let body = json!({"uids": [0], "weights": [1.0], "version_key": number});
            let answer = post(socket, "/v1/weights", &[("idempotency-key", &number.to_string())], &body);
            let Some(answer) = answer.filter(|answer| answer.status == 200) else {
                sleep(Duration::from_millis(20));
                continue;
            };
            let extrinsic = answer.body["extrinsic"].as_str().unwrap().to_owned();
            let before = self.completed.lock().unwrap().insert(number, extrinsic.clone());
            assert!(before.is_none_or(|before| before == extrinsic), "request {number} was executed twice");
            let _ = self.number.compare_exchange(number, number + 1, Ordering::SeqCst, Ordering::SeqCst);
        }
    }

    /// Waits until more requests succeed.
    fn wait_for_more(&self, what: &str) {
        let count = || self.completed.lock().unwrap().len();
        let before = count();
        until(what, || (count() >= before + 2).then_some(()));
    }
}

/// Stops the requests on drop.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Both sidecars, and their proxies to the chain.
struct Pair {
    pods: [Pod; 2],
    wires: [Wire; 2],
}

impl Pair {
    /// Returns the index of the sidecar that signs.
    fn holder(&self) -> usize {
        until("a signing sidecar", || {
            let held = self.pods.each_ref().map(|pod| state(pod) == Some(SignerState::Held));
            held.iter().position(|held| *held)
        })
    }

    fn takes_over(&self, other: usize) {
        until("the takeover by the other sidecar", || {
            (state(&self.pods[other]) == Some(SignerState::Held)).then_some(())
        });
    }

    fn is_out_of_sync(&self, which: usize) {
        self.pods[which].until("out of sync", |status| !status.chain.synced);
    }
}

#[test]
fn weights_are_never_set_twice_despite_failures_of_the_signers() {
    let chain = Devchain::start(&[(1, 5000)]);
    let directory = tempfile::tempdir().unwrap();
    let lease = directory.path().join("lease");
    // High rate limits, so that they cannot hide duplicate extrinsics.
    let policy = directory.path().join("policy.json");
    std::fs::write(&policy, r#"{"rates": {"weights": {"burst": 1000, "every_s": 0.01}}}"#).unwrap();
    let flags = ["--lease-file", lease.to_str().unwrap(), "--signer-policy", policy.to_str().unwrap()];
    let wires = [Wire::to(&chain), Wire::to(&chain)];
    let pods = wires.each_ref().map(|wire| {
        let mut pod = Pod::new("miner", 1);
        pod.flags = flags.map(str::to_owned).to_vec();
        let mut network = network(&chain);
        network.endpoints = vec![wire.endpoint().into()];
        pod.configure(&network);
        pod.run();
        pod
    });
    let hotkey = pods[0].hotkey;
    let sockets: [PathBuf; 2] = pods.each_ref().map(|pod| pod.path("sidecar.sock"));
    let requests = WeightRequests {
        number: AtomicU64::new(1),
        completed: Mutex::new(BTreeMap::new()),
        stopped: AtomicBool::new(false),
    };
    scope(|threads| {
        // Also dropped if the test fails. The scope waits for the threads that send requests.
        let _stop = StopOnDrop(&requests.stopped);
        for socket in &sockets {
            threads.spawn(|| requests.send(socket));
        }
        cause_failures(&mut Pair { pods, wires }, &requests, &lease.with_extension("1"));
    });

    let mut executed = BTreeMap::new();
    for (block, extrinsic) in chain.rpc().signed_by(&hotkey) {
        let number = u64::from_le_bytes(*extrinsic.last_chunk().unwrap());
        let before = executed.insert(number, block);
        assert_eq!(before, None, "request {number} again in block {block}");
    }
    let completed = requests.completed.into_inner().unwrap();
    assert!(completed.len() >= 12, "{completed:?}");
    for number in completed.keys() {
        assert!(executed.contains_key(number), "request {number} was completed: {executed:?}");
    }
}

fn cause_failures(pair: &mut Pair, requests: &WeightRequests, lease: &Path) {
    requests.wait_for_more("weights");

    // A suspended holder keeps the lock. No other sidecar signs in the meantime, and the holder continues afterwards.
    let (holder, other) = (pair.holder(), 1 - pair.holder());
    signal(&pair.pods[holder], "-STOP");
    let stopped = pair.pods[other].until("in sync", |status| status.chain.synced).chain.block.unwrap();
    pair.pods[other].until("the end of the suspension", |status| {
        assert_ne!(status.signer.as_ref().map(|signer| signer.state), Some(SignerState::Held));
        status.chain.block > Some(stopped + PAST_LEASE)
    });
    signal(&pair.pods[holder], "-CONT");
    requests.wait_for_more("weights after a suspension");
    assert_eq!(pair.holder(), holder);

    // The same applies to a holder without a connection to the chain.
    pair.wires[holder].set_cut(true);
    pair.is_out_of_sync(holder);
    assert_ne!(state(&pair.pods[other]), Some(SignerState::Held));
    pair.wires[holder].set_cut(false);
    requests.wait_for_more("weights after a lost connection");
    assert_eq!(pair.holder(), holder);

    // If the holder is killed, the other sidecar takes over. The restarted one waits for the lease.
    pair.pods[holder].kill();
    pair.takes_over(other);
    requests.wait_for_more("weights from the other sidecar");
    pair.pods[holder].run();
    pair.pods[holder].until("waiting for the lease", |status| {
        status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Waiting)
    });

    // The holder loses its connection and is killed. Its last extrinsic arrives after the takeover.
    let (holder, other) = (other, holder);
    pair.wires[holder].set_cut(true);
    pair.is_out_of_sync(holder);
    pair.pods[holder].kill();
    pair.takes_over(other);
    pair.wires[holder].set_cut(false);
    requests.wait_for_more("weights from the first sidecar again");
    pair.pods[holder].run();
    pair.pods[holder].until("waiting for the lease", |status| {
        status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Waiting)
    });

    // The lease file of a suspended holder is deleted. The other sidecar gets the new lease first.
    let (holder, other) = (other, holder);
    signal(&pair.pods[holder], "-STOP");
    // The record of the last extrinsic may be lost with the file, so nobody repeats its request.
    requests.number.fetch_add(1, Ordering::SeqCst);
    std::fs::remove_file(lease).unwrap();
    pair.takes_over(other);
    signal(&pair.pods[holder], "-CONT");
    pair.pods[holder].until("the old holder without a lease", |status| {
        status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Waiting)
    });
    requests.wait_for_more("weights from the new lease holder");
    assert_eq!(pair.holder(), other);
}
