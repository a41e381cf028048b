//! A subnet for one test: a namespace, a development chain in it, a Network, and registered hotkeys.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::kubectl::TestNamespace;
use e2e::wait::wait_until;
use e2e::{command, sha256_hex};
use serde_json::{Value, json};
use sidecar_metagraph::keys::HotkeyPair;

use crate::world::{SYSTEM, World, condition_of};

/// Time for a step. A new sidecar waits half a minute before its first extrinsic, and an SDK starts slowly on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_mins(4);

/// The nodes that the chain has registered, in the order of their UIDs, with their stakes.
const NEURONS: [(&str, &str); 3] = [("validator", "5000"), ("miner", "0"), ("second", "2000")];

/// Creates an image with the template subnet, imports it into the cluster, and returns its name.
pub(crate) fn image(name: &str) -> Result<String> {
    let mut cluster = Command::new(env!("CARGO_BIN_EXE_mycelium-cluster"));
    cluster.args(["subnet-image", name]).current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    Ok(command::run(&mut cluster)?.trim().to_owned())
}

/// Changes a pod spec so that it meets the restricted pod security standard, with a user that the image does not have.
pub(crate) fn restrict(pod: &mut Value) {
    pod["securityContext"] =
        json!({ "runAsNonRoot": true, "runAsUser": 1000, "seccompProfile": { "type": "RuntimeDefault" } });
    pod["containers"][0]["securityContext"] = json!({
        "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] }, "readOnlyRootFilesystem": true,
    });
}

/// How the chain of a test differs from the usual one.
#[derive(Default)]
pub(crate) struct Chain<'a> {
    /// Whether it takes a fee for weights from the coldkey `//Alice`.
    pub(crate) hotkey_fees: bool,
    /// The coldkey of the subnet's owner. It has the last UID, whose incentive is burned.
    pub(crate) owner: Option<&'a str>,
    /// Further miners, whose names start with `miner`.
    pub(crate) miners: &'a [&'a str],
    /// Further validators, with as much stake as `second`.
    pub(crate) validators: &'a [&'a str],
    /// Whether a block takes two seconds, and not half of one. Then a busy machine is no outage of the chain, after which a failing pod
    /// gets five more minutes.
    pub(crate) is_slow: bool,
    /// Seconds a block of a chain that is behind a gateway, and allows 12 calls a block as the public endpoints do.
    pub(crate) limited_block_s: Option<u32>,
}

/// A subnet that is removed at the end of the test.
pub(crate) struct Subnet {
    pub(crate) world: World,
    namespace: TestNamespace,
}

impl Subnet {
    /// Starts the chain, and creates the Network and a Secret for each name in [`NEURONS`].
    pub(crate) fn start(test: &str) -> Result<Self> {
        Self::start_with(test, &json!({}))
    }

    pub(crate) fn start_with(test: &str, hyperparameters: &Value) -> Result<Self> {
        Self::start_chain(test, hyperparameters, &Chain::default())
    }

    pub(crate) fn start_chain(test: &str, hyperparameters: &Value, chain: &Chain<'_>) -> Result<Self> {
        let world = World::current()?;
        let subnet = Self { namespace: world.kubectl.namespace(test)?, world };
        let (mut neurons, mut accounts) = (Vec::new(), Vec::new());
        let miners = chain.miners.iter().map(|name| (*name, "0"));
        let validators = chain.validators.iter().map(|name| (*name, "2000"));
        for (name, stake) in NEURONS.into_iter().chain(miners).chain(validators) {
            let hotkey = subnet.hotkey(name)?;
            neurons.push(json!({ "hotkey": hotkey, "coldkey": "//Alice", "stake": stake }));
            // The chain would accept a transfer from the hotkey.
            accounts.push(json!({ "account": hotkey, "balance": "1" }));
            let file = json!({ "secretSeed": format!("0x{}", hex::encode(subnet.seed(name)?)), "ss58Address": hotkey });
            subnet.apply("v1", "Secret", name, json!({ "stringData": { "hotkey": file.to_string() } }))?;
        }
        accounts.push(json!({ "account": "//Alice", "balance": "1000" }));
        neurons.extend(chain.owner.map(|owner| json!({ "hotkey": "//Owner", "coldkey": owner })));
        let subnets =
            json!([{ "netuid": 7, "owner": chain.owner, "hyperparameters": hyperparameters, "neurons": neurons }]);
        let genesis = json!({ "accounts": accounts, "hotkey_fees": chain.hotkey_fees, "subnets": subnets });
        subnet.apply("v1", "ConfigMap", "genesis", json!({ "data": { "genesis.json": genesis.to_string() } }))?;

        let image = |deployment: &str| {
            let path = "--output=jsonpath={.spec.template.spec.containers[0].image}";
            subnet.world.run(&["--namespace", SYSTEM, "get", "deployment", deployment, path])
        };
        let flags = match chain.limited_block_s {
            Some(seconds) => format!("--block-time={seconds}s --fault=rate_limit:per_second={},burst=20", 12 / seconds),
            None if chain.is_slow => "--block-time=2s".to_owned(),
            None => "--block-time=500ms".to_owned(),
        };
        let flags = format!(
            "--listen=0.0.0.0:9944 --admin=127.0.0.1:9945 --netuid-type=newtype --genesis=/etc/chain/genesis.json {flags}"
        );
        let pod = json!({
            "containers": [{
                "name": "chain", "image": image("mycelium-devchain")?, "args": flags.split(' ').collect::<Vec<_>>(),
                "volumeMounts": [{ "name": "genesis", "mountPath": "/etc/chain" }],
            }],
            "volumes": [{ "name": "genesis", "configMap": { "name": "genesis" } }],
        });
        let mut address = subnet.serve("chain", pod, 9944)?;
        if chain.limited_block_s.is_some() {
            let args = json!(["gateway", "--listen=0.0.0.0:9944", format!("--endpoint=ws://{address}")]);
            let gateway = json!({ "name": "gateway", "image": image("mycelium-gateway")?, "args": args });
            address = subnet.serve("gateway", json!({ "containers": [gateway] }), 9944)?;
        }
        let chain = json!({ "endpoints": [format!("ws://{address}")] });
        let spec = json!({ "netuid": 7, "chain": chain, "allowPrivateAddresses": true });
        subnet.apply("mycelium.network/v1alpha1", "Network", subnet.name(), json!({ "spec": spec }))?;
        Ok(subnet)
    }

    /// Name of the namespace and of the Network.
    pub(crate) fn name(&self) -> &str {
        self.namespace.name()
    }

    /// Secret of a hotkey. It has no pattern that memory could contain by chance.
    pub(crate) fn seed(&self, name: &str) -> Result<[u8; 32]> {
        let mut seed = [0; 32];
        hex::decode_to_slice(sha256_hex(format!("{} {name}", self.name())), &mut seed)?;
        Ok(seed)
    }

    pub(crate) fn hotkey(&self, name: &str) -> Result<String> {
        Ok(HotkeyPair::from_seed(&self.seed(name)?)?.hotkey().to_string())
    }

    pub(crate) fn apply(&self, version: &str, kind: &str, name: &str, mut object: Value) -> Result<()> {
        object["apiVersion"] = json!(version);
        object["kind"] = json!(kind);
        object["metadata"] = json!({ "name": name, "namespace": self.name() });
        self.world.kubectl.apply(object.to_string().as_bytes()).map(drop)
    }

    /// Starts a pod, waits until it listens on `port`, and returns its address with the port.
    pub(crate) fn serve(&self, name: &str, mut pod: Value, port: u16) -> Result<String> {
        restrict(&mut pod);
        pod["terminationGracePeriodSeconds"] = json!(1);
        pod["containers"][0]["readinessProbe"] = json!({ "tcpSocket": { "port": port }, "periodSeconds": 1 });
        // Without a request, a chain gets no CPU time on a busy machine. Each such outage delays a rollback by five minutes.
        pod["containers"][0]["resources"]["requests"]["cpu"] = json!("30m");
        // A pod is rejected until its namespace has this account.
        wait_until(PATIENCE, "the default ServiceAccount", || self.get("serviceaccount/default"))?;
        self.apply("v1", "Pod", name, json!({ "spec": pod }))?;
        let pod = format!("pod/{name}");
        self.until_condition(&pod, "Ready", "True")?;
        Ok(format!("{}:{port}", self.get(&pod)?["status"]["podIP"].as_str().context("the pod has no address")?))
    }

    /// Creates or changes the Validator or Miner with the hotkey of this name. It gets the Network of the test.
    pub(crate) fn deploy(&self, name: &str, mut spec: Value) -> Result<()> {
        spec["networkRef"] = json!({ "name": self.name() });
        spec["hotkeySecretRef"] = json!({ "name": name });
        spec["template"]["spec"]["terminationGracePeriodSeconds"] = json!(1);
        let kind = if name.starts_with("miner") { "Miner" } else { "Validator" };
        self.apply("mycelium.network/v1alpha1", kind, name, json!({ "spec": spec }))
    }

    /// Runs `kubectl` in the namespace.
    pub(crate) fn run(&self, args: &[&str]) -> Result<String> {
        self.world.run(&[&["--namespace", self.name()], args].concat())
    }

    pub(crate) fn get(&self, object: &str) -> Result<Value> {
        self.world.kubectl.json(&["--namespace", self.name(), "get", object])
    }

    /// Runs a command in a container.
    pub(crate) fn exec(&self, pod: &str, container: &str, command: &[&str]) -> Result<String> {
        self.run(&[&["exec", pod, "--container", container, "--"], command].concat())
    }

    /// Response of a port of a pod, fetched through the API server.
    pub(crate) fn fetch(&self, pod: &str, port: u16, path: &str) -> Result<String> {
        self.run(&["get", "--raw", &format!("/api/v1/namespaces/{}/pods/{pod}:{port}/proxy{path}", self.name())])
    }

    /// Waits until a condition has this status, and returns its reason and message.
    pub(crate) fn until_condition(&self, object: &str, type_: &str, status: &str) -> Result<(String, String)> {
        wait_until(PATIENCE, &format!("{type_} of {object} to be {status}"), || {
            let (found, reason, message) = condition_of(&self.get(object)?, type_)?;
            ensure!(found == status, "{found} ({reason}: {message})");
            Ok((reason, message))
        })
    }

    /// Waits until the program of a pod has printed a line of JSON with these fields, and returns the line.
    pub(crate) fn until_logged(&self, pod: &str, fields: &Value) -> Result<Value> {
        let fields = fields.as_object().context("the fields are no object")?;
        let result = wait_until(PATIENCE, &format!("{pod} to print {fields:?}"), || {
            let log = self.run(&["logs", pod])?;
            let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let found = lines.find(|line| fields.iter().all(|(name, value)| line[name] == *value));
            found.with_context(|| command::tail(&log))
        });
        // The cause is often in the first lines, and the logs disappear with the namespace.
        if result.is_err()
            && let Ok(logs) = self.run(&["logs", pod, "--all-containers", "--timestamps", "--limit-bytes=30000"])
        {
            eprintln!("The logs of {pod} begin with:\n{logs}");
        }
        result
    }

    /// Waits until the validator has a correct answer of the miner, and the chain and kubectl have its weights.
    pub(crate) fn until_weights(&self) -> Result<()> {
        self.until_logged("miner-miner", &json!({ "event": "commitment", "success": true }))?;
        let query = json!({ "event": "queried", "miner": self.hotkey("miner")?, "correct": true });
        self.until_logged("validator-validator", &query)?;
        self.until_logged("validator-validator", &json!({ "event": "weights", "success": true }))?;
        wait_until(PATIENCE, "the weights on the chain", || {
            let weights =
                self.exec("validator-validator", "sidecar", &["mycelium-sidecar", "weights", "--uid", "0"])?;
            ensure!(weights.split_whitespace().eq(["FROM", "TO", "SHARE", "0", "1", "1.0000"]), "{weights}");
            Ok(())
        })?;
        wait_until(PATIENCE, "the weights in the table", || {
            let table = self.run(&["get", "validators"])?;
            let (header, row) = table.split_once('\n').context("the table has no row")?;
            let cell = |column: &str| row.get(header.find(column)?..)?.split(' ').next();
            ensure!(cell("READY") == Some("True"), "{table}");
            ensure!(cell("WEIGHTS-AGE").is_some_and(|age| age.ends_with(['s', 'm'])), "{table}");
            Ok(())
        })
    }
}

impl Drop for Subnet {
    fn drop(&mut self) {
        if std::env::var_os("MYCELIUM_KEEP").is_none() {
            let _ = self.run(&["delete", "validators,miners", "--all", "--timeout=90s"]);
            let _ = self.run(&["delete", "network", self.name(), "--wait=false"]);
        }
    }
}
