//! The gateway serves all Networks, and weights continue without it.

mod identity;

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::json;

use crate::signing::post_json;
use crate::world::{NAMESPACE, PATIENCE, SYSTEM, World};

/// Reads the metagraph of subnet 2 from the chain, at the address that the SDKs call `local`.
const READ: &str = "
import os
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.interface import get_substrate
del os.environ['MYCELIUM_SOCKET']
print(len(get_nodes_for_netuid(get_substrate(subtensor_address='ws://127.0.0.1:9944'), 2)))
";

#[test]
#[ignore = "needs a cluster"]
fn weights_continue_while_the_gateway_is_down() -> Result<()> {
    let world = World::at_rest()?;
    let pod = "validator-val-1";
    let reads = |service: &str| {
        wait_until(PATIENCE, &format!("the sidecar to read {service}"), || {
            let chain = world.sidecar(pod, "/v1/status")?["chain"].take();
            let endpoint = chain["endpoint"].as_str().context("no endpoint")?;
            ensure!(chain["synced"] == true && endpoint == format!("ws://{service}.{SYSTEM}.svc:9944"), "{chain}");
            Ok(())
        })
    };
    let gateways = "--selector=app.kubernetes.io/component=gateway";
    let scale = |replicas| world.run(&["--namespace", SYSTEM, "scale", "deployment", gateways, replicas]);
    reads("mycelium-gateway")?;
    scale("--replicas=0")?;
    let without_gateway = (|| {
        reads("mycelium-devchain")?;
        let neurons =
            world.run(&["--namespace", NAMESPACE, "exec", pod, "-c", "validator", "--", "python3", "-c", READ])?;
        ensure!(neurons.trim() == "2", "{neurons}");
        let (weights, key) =
            (json!({ "uids": [3, 4], "weights": [1.0, 0.5] }), format!("direct-{}", std::process::id()));
        let submission = post_json(&world, (pod, "validator"), "/v1/weights", &weights, &key)?;
        ensure!(submission["state"] == "finalized", "{submission}");
        Ok(())
    })();
    scale("--replicas=1")?;
    without_gateway?;
    reads("mycelium-gateway")?;
    world.expect_condition("network", "subnet-2", "EndpointSufficient", "True")
}
