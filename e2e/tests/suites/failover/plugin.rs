//! Tests `kubectl mycelium move`. No Kubernetes node fails here.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use e2e::layout::Layout;
use serde_json::json;

use crate::plugin::actions::{POD, deploy, fails, pod, python, spec, succeeds, text};
use crate::wallet::subnet::Subnet;

const READ: &str = "print(open('/data/scores').read())";

fn write(subnet: &Subnet, scores: &str) -> Result<()> {
    python(subnet, &format!("open('/data/scores', 'w').write('{scores}')")).map(drop)
}

fn machine(subnet: &Subnet) -> Result<String> {
    Ok(pod(subnet)?["spec"]["nodeName"].as_str().context("the pod has no machine")?.to_owned())
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn program_moves_to_a_standby_with_its_files() -> Result<()> {
    let subnet = Subnet::start("switch")?;
    let mut spec = spec();
    spec["replicas"] = json!(3);
    spec["networkRef"] = json!({ "name": subnet.name() });
    spec["hotkeySecretRef"] = json!({ "name": "validator" });
    // The last checkpoint needs the default grace period, and a program that ends before it.
    spec["template"]["spec"]["containers"][0]["command"][2] =
        json!("import signal; signal.signal(signal.SIGTERM, lambda *_: exit()); signal.pause()");
    let metadata = json!({ "name": "validator", "namespace": subnet.name() });
    let node =
        json!({ "apiVersion": "mycelium.network/v1alpha1", "kind": "Validator", "metadata": metadata, "spec": spec });
    subnet.world.kubectl.apply(node.to_string().as_bytes())?;
    let until_ready = || {
        let mut conditions = ["StandbysReady", "Signing", "StateCopied"].into_iter();
        conditions.try_for_each(|type_| subnet.until_condition("validator/validator", type_, "True").map(drop))
    };
    subnet.until_condition(&format!("pod/{POD}"), "Ready", "True")?;
    write(&subnet, "old")?;
    until_ready()?;
    let directory = tempfile::tempdir()?;
    let backup = directory.path().join("state.tar.gz");
    succeeds(&subnet, &["backup", "state", "validator", text(&backup)?])?;
    let nightly = directory.path().join("nightly");
    succeeds(&subnet, &["backup", "all", text(&nightly)?])?;

    let first = machine(&subnet)?;
    fails(&subnet, &["move", "validator", "--to=7"], "choose from 1 on")?;
    write(&subnet, "new")?;
    succeeds(&subnet, &["move", "validator", "--to=2"])?;
    ensure!(machine(&subnet)? != first && pod(&subnet)?["metadata"]["labels"]["mycelium.network/replica"] == "2");
    ensure!(python(&subnet, READ)? == "new");
    // The standby has another PVC, but its checkpoint has filled it.
    succeeds(&subnet, &["backup", "all", text(&nightly)?])?;

    // A restored directory wins over the checkpoint, and reaches the standbys.
    succeeds(&subnet, &["restore", "state", "validator", text(&backup)?, "--replace"])?;
    ensure!(python(&subnet, READ)? == "old");
    until_ready()?;
    succeeds(&subnet, &["move", "validator", "--to", &first])?;
    ensure!(machine(&subnet)? == first && python(&subnet, READ)? == "old");
    succeeds(&subnet, &["backup", "all", text(&nightly)?]).map(drop)
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn pod_with_local_volumes_stays() -> Result<()> {
    let subnet = Subnet::start("pinned")?;
    deploy(&subnet, spec())?;
    fails(&subnet, &["move", "validator"], "cannot follow the pod to another Kubernetes node: set spec.replicas")?;
    ensure!(pod(&subnet)?["metadata"]["annotations"]["mycelium.network/restart"].is_null());
    Ok(())
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn pod_moves_with_volumes_that_all_machines_can_mount() -> Result<()> {
    // The machines of the local cluster share the host's files.
    let directory = tempfile::tempdir_in(Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?.volumes())?;
    let subnet = Subnet::start("movable")?;
    let class = subnet.name();
    for name in ["a", "b"] {
        let path = directory.path().join(name);
        fs::create_dir(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o777))?;
        let spec = json!({
            "storageClassName": class, "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteOnce"], "hostPath": { "path": path },
        });
        let metadata = json!({ "name": format!("{class}-{name}"), "labels": { "test": class } });
        let volume = json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec });
        subnet.world.kubectl.apply(volume.to_string().as_bytes())?;
    }
    let scenario = || {
        let mut spec = spec();
        spec["storage"] = json!({ "storageClassName": class });
        deploy(&subnet, spec)?;
        write(&subnet, "kept")?;
        let first = machine(&subnet)?;
        succeeds(&subnet, &["move", "validator"])?;
        ensure!(machine(&subnet)? != first && python(&subnet, READ)? == "kept");
        succeeds(&subnet, &["move", "validator", "--to", &first])?;
        ensure!(machine(&subnet)? == first);
        Ok(())
    };
    let result = scenario();
    subnet.run(&["delete", "persistentvolumes", &format!("--selector=test={class}"), "--wait=false"])?;
    result
}
