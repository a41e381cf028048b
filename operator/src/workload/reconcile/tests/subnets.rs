//! Tests one hotkey on two subnets.

use super::*;

impl World {
    /// Adds the Network `second`, and creates the Validator `other` in it, with the Secret of `v1`.
    async fn with_second_subnet(self) -> Self {
        let mut second = network();
        (second.metadata.name, second.spec.netuid) = (Some("second".into()), 2);
        self.ctx.stores.networks.put(second);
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
async fn a_shared_reservation_ends_when_its_holder_gets_another_hotkey() {
    let world = World::new().with_secret();
    // The operator cannot tell which release this image is from.
    world.server.put(VALIDATOR, written(|value| value["spec"]["sidecar"]["image"] = json!("mirror/sidecar:0")));
    let (name, shared) = crate::fixtures::shared_reservation(&world.stored(), 1);
    world.server.put(&format!("{RESERVATIONS}/{name}"), shared);
    world.settle().await;
    let world = world.with_second_subnet().await;
    assert_eq!(world.usable_lease("validator-v1"), Some(format!("signer-{name}")));
    assert_eq!(world.usable_lease("validator-other"), None);
    assert!(world.server.get(OTHER).unwrap()["status"].to_string().contains("HotkeyShared"));

    world.ask_for(2);
    world.settle().await;
    world.settle_at(OTHER).await;
    assert_eq!(world.reserved("validator-uid"), [hotkey(2).to_string()]);
    assert!(world.usable_lease("validator-v1").is_some() && world.usable_lease("validator-other").is_some());
}
