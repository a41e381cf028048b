//! Tests a sidecar whose netuid is reassigned to another subnet.

use serde_json::json;
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::{SignerState, StatusBody};

use super::chain::Devchain;
use super::pod::{Pod, network};
use super::rpc::SUBTENSOR;
use super::signer::{set_weights, state};
use super::{pair, until};

const ROOT_DISSOLVE_NETWORK: u8 = 120;

fn has_problem(reason: &str) -> impl Fn(&StatusBody) -> bool {
    move |status| status.chain.error.as_ref().is_some_and(|error| error.starts_with(reason))
}

#[test]
fn new_subnet_with_the_netuid_is_not_used_until_it_is_accepted() {
    let mut chain = Devchain::new(&[(1, 5000)]);
    chain.flags = vec!["--netuid-type=newtype".to_owned()];
    chain.run();
    let mut pod = Pod::new("miner", 1);
    pod.configure(&network(&chain));
    pod.run();
    until("the signer", || (state(&pod) == Some(SignerState::Held)).then_some(()));
    until("the file of the subnet", || pod.path("data/subnet.json").exists().then_some(()));

    let is_refused = |pod: &Pod, reason: &str| {
        let answer = set_weights(pod, "a");
        assert!(answer.status == 503 && answer.text.contains(reason), "{}", answer.text);
        assert!(!answer.text.contains("register the hotkey"), "{}", answer.text);
    };
    chain.rpc().sudo(&[SUBTENSOR, ROOT_DISSOLVE_NETWORK, 1, 0]);
    pod.until("the end of the subnet", has_problem("SubnetMissing"));
    is_refused(&pod, "SubnetMissing");

    let stranger = pair(2).hotkey().to_string();
    chain.transact(&["register-network", "--hotkey", &stranger, "--from", "//Bob"]);
    let error = pod.until("the new subnet", has_problem("SubnetReplaced")).chain.error.unwrap();
    is_refused(&pod, "SubnetReplaced");
    let knows_stranger = |pod: &Pod| pod.get(&format!("/v1/nodes/{stranger}")).unwrap().status == 200;
    assert!(!knows_stranger(&pod));
    assert_eq!(pod.get("/readyz").unwrap().status, 503);

    pod.kill();
    pod.run();
    assert_eq!(pod.until("the problem after a restart", has_problem("SubnetReplaced")).chain.block, None);
    is_refused(&pod, "belongs to another subnet");

    let block = error.split("subnetRegisteredAt` to ").nth(1).unwrap().split(' ').next().unwrap();
    pod.configure(&NetworkConfig { subnet_registered_at: Some(block.parse().unwrap()), ..network(&chain) });
    until("the neurons of the new subnet", || knows_stranger(&pod).then_some(()));
    until("the signer", || (state(&pod) == Some(SignerState::Held)).then_some(()));
    assert_eq!(set_weights(&pod, "a").body["reason"], json!("HotKeyNotRegisteredInSubNet"));

    // The sidecar remembers the accepted subnet.
    pod.terminate();
    pod.configure(&network(&chain));
    pod.run();
    pod.until("the metagraph", |status| status.chain.synced);
}
