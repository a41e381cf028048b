//! Tests a change to a hotkey that is not registered yet.

use std::collections::BTreeMap;

use sidecar_metagraph::fake::{FakeChain, neuron};
use sidecar_util::{NetUid, Tao};

use super::*;

const WAITING: &str = "AwaitingRegistration";

impl World {
    /// Replaces the operator's chain connection, as a restart does. The new one has not read anything yet.
    fn connect(&mut self, chain: &FakeChain) {
        let connect = Arc::new(BTreeMap::from([("ws://chain:9944".to_owned(), chain.clone())]));
        Arc::get_mut(&mut self.ctx).unwrap().chains = Arc::new(Chains::new(connect, Arc::new(|_, _| {})));
    }

    /// Leaves only these hotkeys registered, and waits until the operator has read that.
    async fn register(&mut self, numbers: &[u8]) {
        let neurons = (0..).zip(numbers).map(|(uid, number)| neuron(uid, hotkey(*number), Tao::ZERO));
        self.connect(&FakeChain::new(NetUid(1), neurons.collect()).with_genesis(GENESIS.parse().unwrap()));
        self.ctx.chains.follow(&network());
        let read = async {
            while self.ctx.chains.state(&network()).metagraph.is_none() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), read).await.unwrap();
    }

    /// Returns a cluster with a working Validator, whose hotkey 1 is the only registered one.
    async fn with_registered_validator() -> Self {
        let mut world = Self::new().with_secret();
        world.register(&[1]).await;
        world.with_running_validator().await
    }

    fn pod_uid(&self) -> Value {
        self.server.get(POD).unwrap()["metadata"]["uid"].clone()
    }

    #[track_caller]
    fn assert_runs(&self, number: u8) {
        let address = hotkey(number).to_string();
        assert_eq!(self.hotkey_of(&self.mounted()), address);
        assert_eq!(self.stored()["status"]["hotkey"], address);
        assert_eq!(self.reserved("validator-uid"), [address]);
    }

    fn overwrite_secret(&self, number: u8) {
        self.put_secret("v1-hotkey", number);
        self.ctx.hotkeys.forget(&key());
    }
}

#[tokio::test]
async fn the_old_hotkey_runs_until_the_swap_whatever_is_lost_meanwhile() {
    let mut world = World::with_registered_validator().await;
    let first_pod = world.pod_uid();
    world.ask_for(2);
    world.settle().await;
    assert_eq!(world.pod_uid(), first_pod);
    assert_eq!(world.condition("UpToDate"), ("False".into(), WAITING.into()));
    assert_eq!(world.condition("HotkeyReserved").0, "True");
    assert!(world.stored()["status"]["problems"].to_string().contains(WAITING));
    world.assert_runs(1);

    world.connect(&FakeChain::new(NetUid(1), Vec::new()));
    world.settle().await;
    assert_eq!(world.pod_uid(), first_pod, "the operator has restarted, and cannot read the chain");

    world.server.remove(POD);
    world.settle().await;
    assert!(world.server.get(POD).unwrap().to_string().contains("v1-hotkey"));
    world.assert_runs(1);

    world.register(&[2]).await;
    world.settle().await;
    world.assert_runs(2);
    assert_ne!(world.condition("UpToDate").1, WAITING);
}

#[tokio::test]
async fn the_wait_ends_once_the_new_hotkey_is_registered_or_the_old_one_is_not() {
    for registered in [&[1, 2][..], &[3]] {
        let mut world = World::with_registered_validator().await;
        world.ask_for(2);
        world.settle().await;
        world.register(registered).await;
        world.settle().await;
        world.assert_runs(2);
    }
}

#[tokio::test]
async fn an_overwritten_secret_waits_only_while_the_pod_has_the_old_key() {
    let world = World::with_registered_validator().await;
    let first_pod = world.pod_uid();
    world.overwrite_secret(2);
    world.settle().await;
    assert_eq!(world.pod_uid(), first_pod);
    assert!(world.stored()["status"]["problems"].to_string().contains("only until it restarts"));

    world.overwrite_secret(1);
    world.settle().await;
    assert_eq!((world.pod_uid(), &*world.condition("UpToDate").0), (first_pod, "True"));

    world.overwrite_secret(2);
    world.settle().await;
    world.server.remove(POD);
    world.settle().await;
    world.assert_runs(2);
}

#[tokio::test]
async fn a_lost_pod_is_not_recreated_with_a_deleted_secret() {
    let world = World::with_registered_validator().await;
    world.ask_for(2);
    world.remove_secret();
    world.settle().await;
    world.assert_runs(1);
    world.server.remove(POD);
    world.settle().await;
    world.assert_runs(2);
}

#[tokio::test]
async fn stopping_and_starting_switches_to_an_unregistered_hotkey() {
    let world = World::with_registered_validator().await;
    world.ask_for(2);
    for suspend in [false, true, false] {
        let mut workload = world.stored();
        workload["spec"]["suspend"] = json!(suspend);
        world.server.put(VALIDATOR, workload);
        world.settle().await;
        assert_eq!(world.server.get(POD).is_none(), suspend);
    }
    world.assert_runs(2);
}

#[tokio::test]
async fn a_miner_waits_too() {
    const MINER: &str = "/apis/mycelium.network/v1alpha1/namespaces/default/miners/v1";
    const MINER_POD: &str = "/api/v1/namespaces/default/pods/miner-v1";
    // Returns the Secret that the pod mounts once the operator has nothing left to do.
    let settle = async |world: &World| {
        for _ in 0..10 {
            world.sync_caches();
            let miner: Guarded<Miner> = serde_json::from_value(world.server.get(MINER).unwrap()).unwrap();
            reconcile(&miner, &world.ctx).await.unwrap();
        }
        let pod = world.server.get(MINER_POD).unwrap().to_string();
        ["v1-hotkey", "next"].into_iter().find(|secret| pod.contains(&format!(r#""name":"{secret}""#))).unwrap()
    };
    let mut world = World::new().with_secret();
    world.register(&[1]).await;
    let mut miner = written(|_| {});
    miner["kind"] = json!("Miner");
    world.server.put(MINER, miner);
    settle(&world).await;
    world.set_ready(MINER_POD);
    settle(&world).await;

    world.put_secret("next", 2);
    let mut miner = world.server.get(MINER).unwrap();
    miner["spec"]["hotkeySecretRef"]["name"] = json!("next");
    miner["metadata"]["generation"] = json!(4);
    world.server.put(MINER, miner);
    assert_eq!(settle(&world).await, "v1-hotkey");
    world.server.remove(MINER_POD);
    assert_eq!(settle(&world).await, "v1-hotkey");
    world.register(&[2]).await;
    assert_eq!(settle(&world).await, "next");
}

#[tokio::test]
async fn hold_does_not_end_the_wait() {
    let world = World::with_registered_validator().await;
    world.ask_for(2);
    world.settle().await;
    world.take(HoldReason::BackingUp);
    world.settle().await;
    assert!(world.server.get(POD).is_none());
    world.release(HoldReason::BackingUp);
    world.settle().await;
    world.assert_runs(1);
    assert_eq!(world.condition("UpToDate").1, WAITING);
}
