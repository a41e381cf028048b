//! Tests one hotkey on two subnets.

use super::*;

impl World {
    /// Adds the Network `second`, and creates the Validator `other` in it, with the Secret of `v1`.
    async fn with_second_subnet(self) -> Self {
        let mut second = network();
        (second.metadata.name, second.spec.netuid) = (Some("second".into()), 2);
        crate::fixtures::add_to(&self.ctx.stores.networks, second);
        let version = self.ctx.versions.lock()["default"].clone();
        self.ctx.set_network_version("second", version);
        let mut workload = other();
        workload["spec"]["networkRef"] = json!({ "name": "second" });
        workload["spec"]["hotkeySecretRef"]["name"] = json!("v1-hotkey");
        self.server.put(OTHER, workload);
        self.settle_at(OTHER).await;
        self
    }

    /// Returns a pod's Lease, if it exists and the sidecar may update it.
    fn usable_lease(&self, name: &str) -> Option<String> {
        let pod = self.server.get(&format!("/api/v1/namespaces/default/pods/{name}"))?;
        let mut args = pod["spec"]["initContainers"][0]["args"].as_array()?.iter();
        let lease = args.find_map(|arg| arg.as_str()?.strip_prefix("--lease=default/"))?;
        self.server.get(&format!("/apis/coordination.k8s.io/v1/namespaces/default/leases/{lease}"))?;
        let role = self.server.get(&format!("/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles/{name}"))?;
        let right = &role["rules"][0];
        (right["resourceNames"] == json!([lease]) && right["verbs"] == json!(["get", "update"]))
            .then(|| lease.to_owned())
    }
}

#[tokio::test]
async fn each_subnet_of_a_hotkey_has_its_own_lease() {
    let world = World::new().with_secret().with_running_validator().await.with_second_subnet().await;
    let first = world.usable_lease("validator-v1").unwrap();
    let second = world.usable_lease("validator-other").unwrap();
    assert_ne!(first, second);
    assert_eq!(world.server.all(RESERVATIONS).len(), 2);

    let workload = deleted(&world, |_| {});
    for _ in 0..2 {
        world.reconcile(&workload).await;
    }
    assert_eq!(world.reserved("other-uid"), [hotkey(1).to_string()]);
    assert_eq!(world.reconcile(&world.server.get(OTHER).unwrap()).await, Vec::<String>::new());
}

#[tokio::test]
async fn a_reservation_without_a_netuid_blocks_nobody_and_ends_with_its_pod() {
    let world = World::new().with_secret();
    world.server.put(VALIDATOR, written(|_| {}));
    world.settle().await;
    let mut stored = world.server.all(RESERVATIONS).remove(0);
    stored["metadata"]["name"] = json!("all-subnets");
    stored["metadata"]["uid"] = json!("all-subnets");
    stored["spec"].as_object_mut().unwrap().remove("netuid").unwrap();
    let path = format!("{RESERVATIONS}/all-subnets");
    world.server.put(&path, stored);
    let world = world.with_second_subnet().await;
    assert!(world.usable_lease("validator-v1").is_some() && world.usable_lease("validator-other").is_some());

    world.server.remove(POD);
    world.settle().await;
    assert_eq!(world.server.get(&path), None);
    assert_eq!(world.reserved("validator-uid"), [hotkey(1).to_string()]);
}
