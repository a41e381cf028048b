//! Simulates one hotkey on two subnets, with local volumes, while Kubernetes nodes freeze, are cut off or are drained.
//!
//! After each failure, every subnet must have a validator that can set weights again within the time that its spec
//! promises. A subnet must never have two signers, a pod that is signing must never be deleted, and neither must any
//! PVC.

use super::kube_nodes::{self, Failure};
use super::*;

/// The name of each Validator and of its Network.
const VALIDATORS: [(&str, &str); 2] = [("v1", "default"), ("v2", "second")];
const EMPTY_STATE_AFTER: u64 = 300;

/// A variant of the Validator spec.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Setup {
    Plain,
    State,
    Standbys,
    /// Standbys, with a state that is too large for checkpoints.
    Uncopied,
    NoFailover,
    /// A mounted hotkey, and no scores to wait for.
    Mounted,
}

/// What happens to a Kubernetes node. `None` is a drain.
type Event = Option<Failure>;

impl Setup {
    fn spec(self, name: &str, network: &str) -> Value {
        let mut spec = spec_of(name, "example/node:2");
        spec["networkRef"]["name"] = json!(network);
        match self {
            Self::Plain => {}
            Self::State => {
                (spec["state"], spec["failover"]) = (json!({}), json!({ "emptyStateAfterSeconds": EMPTY_STATE_AFTER }));
            }
            Self::Standbys => (spec["state"], spec["replicas"]) = (json!({}), json!(3)),
            Self::Uncopied => {
                spec = Self::State.spec(name, network);
                (spec["state"], spec["replicas"]) = (json!({ "checkpoint": { "maxMiB": 1 } }), json!(3));
            }
            Self::NoFailover => spec["failover"] = json!({ "enabled": false }),
            Self::Mounted => {
                spec["wallet"] = json!({ "mode": "Mounted" });
                let pod = &mut spec["template"]["spec"];
                pod["volumes"] = json!([{ "name": "scores", "emptyDir": {} }]);
                pod["containers"][0]["volumeMounts"] =
                    json!([{ "name": "scores", "mountPath": "/root/.bittensor/miners" }]);
            }
        }
        spec
    }

    /// Returns the range of seconds within which the validator must be running on another Kubernetes node, allowing for
    /// the simulation's slow kubelets. `None` means that it must not move.
    fn moves_after(self, event: Event) -> Option<std::ops::Range<u64>> {
        match (self, event) {
            (_, Some(Failure::Kubelet)) | (Self::NoFailover, _) | (Self::Mounted, Some(_)) => None,
            (Self::Plain | Self::Standbys | Self::Mounted, None) => Some(0..45),
            (Self::Standbys, Some(_)) => Some(20..65),
            (Self::Plain, Some(_)) => Some(50..100),
            (Self::State | Self::Uncopied, _) => Some(EMPTY_STATE_AFTER..EMPTY_STATE_AFTER + 120),
        }
    }
}

impl World {
    /// Starts the fleet, and waits until it has settled.
    async fn start_fleet(self: &Arc<Self>, setups: [Setup; 2]) {
        self.cluster.lock().kube_nodes.has_local_volumes = true;
        self.apply_manifests();
        for (name, _, kind) in FLEET {
            self.server.remove(&path_of(name, kind));
        }
        for ((name, network), setup) in VALIDATORS.into_iter().zip(setups) {
            self.set_secret(name, 1);
            self.apply(&path_of(name, "Validator"), "Validator", &setup.spec(name, network));
        }
        tokio::spawn(Arc::clone(self).keep_operator("a"));
        sleep(Duration::from_mins(3)).await;
    }

    fn pod(&self, name: &str) -> Value {
        self.server.get(&format!("{CORE}/pods/validator-{name}")).unwrap_or_default()
    }

    /// Returns the Kubernetes node on which a Validator is currently able to set weights.
    pub(super) fn works_on(&self, name: &str) -> Option<String> {
        let (pod, cluster) = (self.pod(name), self.cluster.lock());
        let kube_node =
            pod["spec"]["nodeName"].as_str().filter(|kube_node| cluster.kube_nodes.is_connected(kube_node))?;
        let signs = cluster.lease_holders().contains(pod["metadata"]["uid"].as_str()?);
        (signs && pod["metadata"]["deletionTimestamp"].is_null()).then(|| kube_node.to_owned())
    }

    fn condition(&self, name: &str, type_: &str) -> Value {
        let workload = self.server.get(&path_of(name, "Validator")).unwrap();
        let mut conditions = workload["status"]["conditions"].as_array().unwrap().iter();
        conditions.find(|condition| condition["type"] == type_).cloned().unwrap_or_default()
    }

    pub(super) fn strike(&self, kube_node: &str, event: Event) {
        self.log(format!("machine {kube_node}: {event:?}"));
        if let Some(failure) = event {
            return self.cluster.lock().kube_nodes.fail(kube_node, failure);
        }
        change(&self.server, &format!("{}{kube_node}", kube_nodes::NODES), |node| {
            node["spec"]["unschedulable"] = json!(true);
        });
        let pods = self.server.all_with_paths("/pods/");
        pods.iter()
            .filter(|(_, pod)| pod["spec"]["nodeName"] == kube_node)
            .for_each(|(path, _)| self.server.delete(path));
    }

    async fn repair(&self, kube_node: &str) {
        self.log(format!("machine {kube_node} returns"));
        self.cluster.lock().repair(&self.server, kube_node);
        sleep(Duration::from_mins(3)).await;
    }

    /// Makes one Kubernetes node fail and recover, and checks that each Validator reacts as its setup promises.
    async fn round(&self, setups: [Setup; 2], kube_node: &str, event: Event) -> Result<(), String> {
        let before = VALIDATORS.map(|(name, _)| (self.works_on(name), self.pod(name)["metadata"]["uid"].clone()));
        let claims = self.server.all("/persistentvolumeclaims/").len();
        self.strike(kube_node, event);
        let mut moved = [None; 2];
        for second in 0..EMPTY_STATE_AFTER + 150 {
            sleep(Duration::from_secs(1)).await;
            self.check()?;
            for ((name, _), moved) in VALIDATORS.iter().zip(&mut moved) {
                *moved = moved.or(self.works_on(name).filter(|other| other != kube_node).map(|_| second));
            }
        }
        for (index, (name, _)) in VALIDATORS.into_iter().enumerate() {
            let ((home, uid), moved) = (&before[index], moved[index]);
            let is_hit = home.as_deref().ok_or(format!("{name} did not work before"))? == kube_node;
            let is_as_promised = match setups[index].moves_after(event).filter(|_| is_hit) {
                Some(range) => moved.is_some_and(|seconds| range.contains(&seconds)),
                None if is_hit && event.is_none() => moved.is_none(),
                None => self.pod(name)["metadata"]["uid"] == *uid,
            };
            if !is_as_promised {
                return Err(format!("{name} with {:?} moved after {moved:?} s of {event:?}", setups[index]));
            }
        }
        self.repair(kube_node).await;
        for ((name, _), setup) in VALIDATORS.into_iter().zip(setups) {
            let has_standbys = self.condition(name, "StandbysReady")["status"] == "True";
            if self.works_on(name).is_none() || has_standbys != matches!(setup, Setup::Standbys | Setup::Uncopied) {
                return Err(format!("{name} has not recovered"));
            }
        }
        assert!(self.server.all("/persistentvolumeclaims/").len() >= claims);
        self.check()
    }
}

fn play(seed: u64, schedule: impl AsyncFnOnce(Arc<World>) -> Result<(), String>) {
    let (world, played) = on_paused_clock(seed, schedule);
    played.unwrap_or_else(|problem| panic!("{}\nSEED={seed}: {problem}", world.trace.lock().join("\n")));
}

#[test]
fn every_subnet_continues_when_kube_nodes_fail() {
    let first = number("SEED").or(number("TEST_SEED")).unwrap_or(0);
    let count = if number("SEED").is_some() { 1 } else { number("SEEDS").unwrap_or(3) };
    for seed in (0..count).map(|index| first.wrapping_add(index)) {
        play(seed, async |world| {
            let others = [Setup::Plain, Setup::State, Setup::Standbys, Setup::NoFailover, Setup::Mounted];
            let setups = [others[usize::try_from(seed % 3).unwrap()], world.events.pick(&others)];
            world.start_fleet(setups).await;
            *world.faults.lock() = Faults { refused: world.events.pick(&[0.0, 0.02]), ..Faults::default() };
            for _ in 0..3 {
                let kube_node = world.works_on(world.events.pick(&VALIDATORS).0).ok_or("a validator does not work")?;
                let event =
                    world.events.pick(&[None, Some(Failure::Frozen), Some(Failure::CutOff), Some(Failure::Kubelet)]);
                world.round(setups, &kube_node, event).await?;
            }
            *world.faults.lock() = Faults::default();
            sleep(Duration::from_mins(1)).await;
            world.idle(Duration::from_mins(2)).await
        });
    }
}

#[test]
fn wait_for_a_drained_kube_node_does_not_begin_again_if_one_claim_cannot_be_left_behind() {
    for claim in ["/state-validator-v1", "/data-validator-v1"] {
        play(0, async |world| {
            let setups = [Setup::State, Setup::Plain];
            world.start_fleet(setups).await;
            world.faults.lock().refused_once = Some(claim);
            world.round(setups, &world.works_on("v1").unwrap(), None).await?;
            assert_eq!(world.faults.lock().refused_once, None);
            Ok(())
        });
    }
}

#[test]
fn wait_for_the_lease_does_not_begin_again_if_the_step_after_its_release_is_refused() {
    for (setup, path) in [(Setup::Plain, "/pods/validator-v1"), (Setup::Standbys, "/validators/v1")] {
        play(0, async |world| {
            world.start_fleet([setup, Setup::Plain]).await;
            let lost = world.pod("v1")["metadata"]["uid"].clone();
            world.strike(&world.works_on("v1").unwrap(), Some(Failure::Frozen));
            world.faults.lock().refused_once = Some(path);
            for _ in 0..100 {
                sleep(Duration::from_secs(1)).await;
                if world.faults.lock().refused_once.is_none() {
                    break;
                }
            }
            assert_eq!(world.faults.lock().refused_once, None);
            sleep(Duration::from_secs(3)).await;
            if world.pod("v1")["metadata"]["uid"] == lost {
                return Err(format!("the pod with {setup:?} is still there"));
            }
            world.check()
        });
    }
}

#[test]
fn condition_names_the_data_left_behind_and_its_command_brings_it_back() {
    play(0, async |world| {
        let setups = [Setup::State, Setup::Plain];
        world.start_fleet(setups).await;
        let (home, volumes) = (world.works_on("v1").unwrap(), world.pod("v1")["spec"]["volumes"].clone());
        world.round(setups, &home, Some(Failure::Frozen)).await?;

        let message = world.condition("v1", "DataLeftBehind")["message"].as_str().unwrap().to_owned();
        assert!(
            message.contains(&format!("data-validator-v1 on `{home}` contains the files of spec.state")),
            "{message}"
        );
        let claims =
            message.split_once("annotate pvc ").unwrap().1.split_once(&format!(" {}-", labels::LEFT_BEHIND)).unwrap().0;
        for claim in claims.split(' ') {
            change(&world.server, &format!("{CORE}/persistentvolumeclaims/{claim}"), |claim| {
                claim["metadata"]["annotations"].as_object_mut().unwrap().remove(labels::LEFT_BEHIND);
            });
        }
        sleep(Duration::from_mins(2)).await;
        assert_eq!((world.works_on("v1"), &world.pod("v1")["spec"]["volumes"]), (Some(home), &volumes));
        assert!(world.condition("v1", "DataLeftBehind")["message"].as_str().unwrap().contains("data-validator-v1.0.1"));
        world.check()
    });
}

#[test]
fn volumes_return_if_no_other_kube_node_has_used_new_ones() {
    play(0, async |world| {
        world.start_fleet([Setup::Plain; 2]).await;
        let (home, volumes) = (world.works_on("v1").unwrap(), world.pod("v1")["spec"]["volumes"].clone());
        // The operator cannot know that the other Kubernetes nodes are full.
        world.cluster.lock().kube_nodes.full = KUBE_NODES.into_iter().filter(|other| *other != home).collect();
        world.strike(&home, Some(Failure::Frozen));
        sleep(Duration::from_mins(5)).await;
        assert_eq!(world.condition("v1", "DataLeftBehind")["status"], "True");

        world.repair(&home).await;
        assert_eq!((world.works_on("v1"), &world.pod("v1")["spec"]["volumes"]), (Some(home), &volumes));
        assert_eq!(world.condition("v1", "DataLeftBehind"), Value::Null);
        world.check()
    });
}

#[test]
fn pod_whose_program_cannot_start_elsewhere_returns_to_its_kube_node() {
    for has_local_volumes in [true, false] {
        play(0, async |world| {
            world.start_fleet([Setup::Plain; 2]).await;
            let (home, volumes) = (world.works_on("v1").unwrap(), world.pod("v1")["spec"]["volumes"].clone());
            world.cluster.lock().kube_nodes.has_image = Some(home.clone());
            if !has_local_volumes {
                world.cluster.lock().kube_nodes.has_local_volumes = false;
                for (path, _) in world.server.all_with_paths("/persistentvolumes/") {
                    world.server.remove(&path);
                }
            }
            world.strike(&home, Some(Failure::Frozen));
            sleep(Duration::from_mins(8)).await;
            let moved = world.pod("v1");
            assert!(moved["spec"]["nodeName"] != home && moved["status"]["podIP"].is_string(), "{moved}");

            world.repair(&home).await;
            assert_eq!((world.works_on("v1"), &world.pod("v1")["spec"]["volumes"]), (Some(home), &volumes));
            Ok(())
        });
    }
}

#[test]
fn released_lease_names_the_holder_that_is_cut_off() {
    play(0, async |world| {
        world.start_fleet([Setup::Plain, Setup::Plain]).await;
        let name = world.pod("v1")["metadata"]["annotations"][labels::LEASE].clone();
        let lease =
            || world.server.all("/leases/").into_iter().find(|lease| lease["metadata"]["name"] == name).unwrap();
        let holder = lease()["spec"]["holderIdentity"].take();
        world.strike(&world.works_on("v1").unwrap(), Some(Failure::CutOff));
        sleep(Duration::from_mins(4)).await;
        assert_ne!(lease()["spec"]["holderIdentity"], holder);
        assert_eq!(lease()["metadata"]["annotations"][labels::PREDECESSOR], holder);
        Ok(())
    });
}

#[test]
fn pods_stay_if_all_kube_nodes_fail() {
    play(0, async |world| {
        world.start_fleet([Setup::Plain, Setup::Standbys]).await;
        let pod = world.pod("v1")["metadata"]["uid"].clone();
        for kube_node in KUBE_NODES {
            world.strike(kube_node, Some(Failure::CutOff));
        }
        sleep(Duration::from_mins(30)).await;
        assert_eq!(world.pod("v1")["metadata"]["uid"], pod);
        assert!(world.condition("v1", "Ready")["message"].as_str().unwrap().contains("no other Kubernetes node"));

        for kube_node in KUBE_NODES {
            world.cluster.lock().repair(&world.server, kube_node);
        }
        sleep(Duration::from_mins(3)).await;
        assert!(VALIDATORS.iter().all(|(name, _)| world.works_on(name).is_some()));
        assert!(VALIDATORS.iter().all(|(name, _)| world.condition(name, "DataLeftBehind").is_null()));
        world.check()
    });
}

#[test]
fn standby_without_a_checkpoint_waits_like_an_empty_volume() {
    play(0, async |world| {
        let setups = [Setup::Uncopied, Setup::Plain];
        world.start_fleet(setups).await;
        for event in [Some(Failure::Frozen), None] {
            world.round(setups, &world.works_on("v1").unwrap(), event).await?;
        }
        Ok(())
    });
}

#[test]
fn model_that_no_checkpoint_has_delays_no_failover() {
    play(0, async |world| {
        world.start_fleet([Setup::Standbys, Setup::Plain]).await;
        world.cluster.lock().outgrow("validator-v1", "StaticFilesSkipped");
        sleep(Duration::from_mins(4)).await;
        assert_eq!(world.condition("v1", "StateCopied")["status"], "True");
        let home = world.works_on("v1").unwrap();
        world.strike(&home, Some(Failure::Frozen));
        sleep(Duration::from_mins(2)).await;
        assert!(world.works_on("v1").is_some_and(|kube_node| kube_node != home));
        Ok(())
    });
}

#[test]
fn outdated_checkpoint_waits_for_the_better_volume_and_names_it_afterwards() {
    for (event, reason) in
        [(Some(Failure::Frozen), "TooLarge"), (None, "TooLarge"), (Some(Failure::Frozen), "DataNotCopied")]
    {
        play(0, async |world| {
            world.start_fleet([Setup::Standbys, Setup::Plain]).await;
            world.edit(&path_of("v1", "Validator"), |spec| {
                spec["failover"] = json!({ "emptyStateAfterSeconds": EMPTY_STATE_AFTER });
            });
            world.cluster.lock().outgrow("validator-v1", reason);
            sleep(Duration::from_mins(4)).await;
            let home = world.works_on("v1").unwrap();
            world.strike(&home, event);
            sleep(Duration::from_secs(EMPTY_STATE_AFTER - 20)).await;
            assert_eq!(world.works_on("v1"), None);
            assert!(world.condition("v1", "Ready").to_string().contains("keep failing"));
            sleep(Duration::from_mins(3)).await;
            assert!(world.works_on("v1").is_some_and(|kube_node| kube_node != home));
            let left = world.condition("v1", "DataLeftBehind").to_string();
            assert!(
                left.contains("CheckpointOutdated") && left.contains(&format!("data-validator-v1 on `{home}`")),
                "{left}"
            );
            world.check()
        });
    }
}

#[test]
fn full_disk_is_named() {
    play(0, async |world| {
        world.start_fleet([Setup::State, Setup::Plain]).await;
        let home = world.works_on("v1").unwrap();
        world.strike(&home, None);
        let taints = json!([{ "key": "node.kubernetes.io/disk-pressure", "effect": "NoSchedule" }]);
        change(&world.server, &format!("/api/v1/nodes/{home}"), |kube_node| kube_node["spec"]["taints"] = taints);
        sleep(Duration::from_mins(1)).await;
        let first = world.server.get(&path_of("v1", "Validator")).unwrap()["status"]["problems"][0].to_string();
        assert!(first.contains("has a full disk"), "{first}");
        world.check()
    });
}

#[test]
fn invalid_spec_does_not_stop_a_failover() {
    for setup in [Setup::Plain, Setup::Standbys] {
        play(0, async |world| {
            world.start_fleet([setup, Setup::Plain]).await;
            world.edit(&path_of("v1", "Validator"), |spec| spec["coldkey"] = json!("mistyped"));
            let home = world.works_on("v1").unwrap();
            world.strike(&home, Some(Failure::Frozen));
            sleep(Duration::from_mins(2)).await;
            assert!(world.works_on("v1").is_some_and(|kube_node| kube_node != home), "{setup:?}");
            world.check()
        });
    }
}

#[test]
fn mounted_key_moves_when_its_kube_node_is_known_to_be_off() {
    play(0, async |world| {
        world.start_fleet([Setup::Mounted; 2]).await;
        let home = world.works_on("v1").unwrap();
        world.strike(&home, Some(Failure::Frozen));
        sleep(Duration::from_mins(30)).await;
        assert!(
            world.condition("v1", "Ready")["message"]
                .as_str()
                .unwrap()
                .contains(&format!("kubectl taint node {home} "))
        );

        let taint = json!([{ "key": "node.kubernetes.io/out-of-service", "effect": "NoExecute" }]);
        change(&world.server, &format!("{}{home}", kube_nodes::NODES), |node| {
            node["spec"]["taints"] = taint;
        });
        sleep(Duration::from_mins(1)).await;
        assert!(world.works_on("v1").is_some_and(|kube_node| kube_node != home));
        world.check()
    });
}

#[test]
fn standbys_follow_edits_moves_and_the_number_of_replicas() {
    play(0, async |world| {
        world.start_fleet([Setup::Standbys, Setup::Plain]).await;
        let workload = path_of("v1", "Validator");
        let standbys = || world.server.all("/pods/standby");
        let after = async |edit: &dyn Fn(&mut Value)| {
            world.edit(&workload, edit);
            sleep(Duration::from_mins(10)).await;
        };
        assert_eq!(world.server.all("/poddisruptionbudgets/mycelium-default")[0]["spec"]["minAvailable"], 2);

        after(&|spec| spec["template"]["spec"]["containers"][0]["image"] = json!("example/node:3")).await;
        let images: Vec<_> =
            standbys().iter().map(|pod| pod["spec"]["ephemeralContainers"][0]["image"].clone()).collect();
        assert_eq!(images, ["example/node:3"; 2]);

        let kube_node = standbys()[1]["spec"]["nodeName"].as_str().map(str::to_owned);
        change(&world.server, &workload, |workload| {
            workload["metadata"]["annotations"][labels::ACTIVE_REPLICA] = json!("2");
        });
        after(&|_| {}).await;
        assert_eq!(world.works_on("v1"), kube_node);

        after(&|spec| spec["replicas"] = json!(4)).await;
        assert!(world.condition("v1", "StandbysReady")["message"].as_str().unwrap().contains("lower spec.replicas"));
        assert_eq!(world.server.all("/poddisruptionbudgets/mycelium-default")[0]["spec"]["minAvailable"], 2);

        after(&|spec| spec["replicas"] = json!(1)).await;
        assert_eq!(
            (world.works_on("v1"), standbys().len(), world.server.all("/services/replica").len()),
            (kube_node, 0, 0)
        );
        world.check()
    });
}
