//! Tests validators whose volumes have lost data of the store.

use std::fs;
use std::path::Path;
use std::process::Command;

use sidecar_etcd_api::etcdserverpb::PutRequest;
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_util::http::{GroupRole, GroupStatus};
use tonic::transport::Endpoint;

use super::chain::Devchain;
use super::pod::{Pod, network_of_group};
use super::until;

const STAKES: [(u8, u64); 3] = [(1, 50_000), (2, 9_000), (3, 2_000)];

/// Starts validators that own the store, and waits until all of them vote. The first one leads.
fn start(chain: &Devchain, count: u8) -> Vec<Pod> {
    let mut pods: Vec<Pod> = (1..=count).map(|id| Pod::new("validator", id)).collect();
    let mut network = network_of_group(chain, &pods);
    network.store.owners = pods.iter().map(|pod| pod.hotkey).collect();
    for pod in &mut pods {
        pod.configure(&network);
        pod.run();
    }
    for pod in &pods {
        until_group(pod, "all voters", |group| group.voters.len() == pods.len());
    }
    pods
}

fn until_group(pod: &Pod, what: &str, wanted: impl Fn(&GroupStatus) -> bool) -> GroupStatus {
    pod.until(what, |status| status.group.as_ref().is_some_and(&wanted)).group.unwrap()
}

fn put(pod: &Pod, key: &str, bytes: usize) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let write = async || {
        let endpoint = Endpoint::from_shared(format!("unix://{}", pod.path("store.sock").display())).unwrap();
        let mut store = KvClient::new(endpoint.connect().await.ok()?);
        store.put(PutRequest { key: key.into(), value: vec![7; bytes], ..PutRequest::default() }).await.ok()
    };
    until("a write", || runtime.block_on(write()));
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").args([from, to]).status().unwrap().success());
}

#[test]
fn validator_without_its_older_log_file_reports_the_fix() {
    let chain = Devchain::start(&STAKES);
    let mut pod = start(&chain, 1).remove(0);
    for number in 0..5 {
        put(&pod, &number.to_string(), 1024 * 1024);
    }
    until("the second file", || pod.path("data/group/log/0000000000000002.log").exists().then_some(()));
    pod.kill();
    fs::remove_file(pod.path("data/group/log/0000000000000001.log")).unwrap();
    pod.run();
    let problem = until_group(&pod, "a problem", |group| group.problem.is_some()).problem.unwrap();
    assert!(problem.contains("0001.log` is missing") && problem.contains("delete the folder `group`"), "{problem}");

    pod.kill();
    fs::remove_dir_all(pod.path("data/group")).unwrap();
    pod.run();
    until_group(&pod, "the leader", |group| group.role == GroupRole::Leader && group.problem.is_none());
}

#[test]
fn validator_with_an_older_copy_of_its_volume_is_replaced() {
    let chain = Devchain::start(&STAKES);
    let mut pods = start(&chain, 3);
    let (folder, kept) = (pods[2].path("data/group"), pods[2].path("copy"));
    pods[2].kill();
    copy(&folder, &kept);
    pods[2].run();
    // Without the second validator, the write needs the acknowledgement of the third.
    pods[1].kill();
    put(&pods[0], "a", 1);
    pods[1].run();
    put(&pods[1], "b", 1);
    let before = until_group(&pods[2], "both keys", |group| group.keys == 2);

    pods[2].kill();
    fs::remove_dir_all(&folder).unwrap();
    copy(&kept, &folder);
    pods[2].run();
    let stopped = until_group(&pods[2], "a problem", |group| group.problem.is_some());
    assert_eq!((stopped.role, stopped.leader), (GroupRole::None, None));
    assert!(stopped.problem.as_ref().unwrap().contains("older copy"), "{stopped:?}");

    let back = until_group(&pods[2], "a vote and both keys", |group| {
        group.role == GroupRole::Follower && group.learners.is_empty() && group.keys == 2
    });
    assert_eq!(back.problem, None);
    assert_ne!(back.node_id, before.node_id);
    assert!(pods[2].path("data/group.outdated/member").exists());
    pods[1].kill();
    put(&pods[0], "c", 1);
}
