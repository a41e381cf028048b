//! The fleet of Mycelium's main user: one hotkey on several subnets, with unmodified SDK code and local volumes.
//!
//! The chain and the miner run outside the Kubernetes nodes, so any of those nodes can fail. A pod that is cut off from
//! the cluster can still reach both.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::daemon::{Daemon, Registry};
use e2e::cluster::network_namespace;
use e2e::kubectl::TestNamespace;
use e2e::wait::{holds_for, wait_until};
use e2e::{command, sha256_hex};
use serde_json::{Value, json};
use sidecar_metagraph::keys::HotkeyPair;

use super::machines::{Machines, TIMEOUT, condition, items};
use super::observer::{Observer, PROGRAM, Pod};

pub(crate) const CLUSTER: &str = env!("CARGO_BIN_EXE_mycelium-cluster");
pub(crate) const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Names of the validators, each with the netuid of its own subnet.
const SUBNETS: [(&str, u16); 3] = [("a", 7), ("b", 8), ("c", 9)];
const CHAIN_PORT: u16 = 9944;
/// Port of the chain if a gateway has [`CHAIN_PORT`].
const LIMITED_PORT: u16 = 9945;
const MINER_PORT: u16 = 8091;
/// Blocks in an epoch of [`Chain::Public`]. With fewer, operator and sidecars would read each block, unlike on the public chain.
pub(super) const PUBLIC_TEMPO: u64 = 16;

/// Solves the task of `e2e/subnet/v11`. One process stands for the miners of all subnets, which belong to other people.
pub(crate) const MINER: &str = "
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
class Miner(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        number = int(self.rfile.read(int(self.headers['content-length'])))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(str(number**2).encode())
ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Miner).serve_forever()
";

/// The chain of a scenario.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Chain {
    /// One block a second, without limits.
    Fast,
    /// Block time, commit-reveal and rate limit of the public chain, behind a gateway. Only the epochs are shorter.
    Public,
    /// Commit-reveal behind a gateway, with one block a second. The rate limit allows as many calls for a block as the public one.
    FastPublic,
}

pub(super) struct Fleet {
    pub(super) machines: Machines,
    namespace: TestNamespace,
    pub(super) image: String,
    observer: RefCell<Observer>,
    begun: Instant,
}

impl Fleet {
    /// Runs a scenario on three machines and a fast chain.
    pub(super) fn run<T>(scenario: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        Self::run_on(Machines::three()?, Chain::Fast, scenario)
    }

    /// Runs a scenario on a new chain. An error contains the state of the cluster. `MYCELIUM_KEEP` keeps the resources.
    pub(super) fn run_on<T>(machines: Machines, chain: Chain, scenario: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        // The observer takes a failed request for a sidecar that does not sign.
        e2e::packages::find("curl").context("`curl` is not installed: run `make test-packages`")?;
        let image = command::run(Command::new(CLUSTER).args(["subnet-image", "bittensor-11"]).current_dir(CHECKOUT))?;
        let fleet = Self {
            namespace: machines.kubectl.namespace("failover")?,
            machines,
            image: image.trim().to_owned(),
            observer: RefCell::default(),
            begun: Instant::now(),
        };
        fleet.start_chain(chain)?;
        scenario(&fleet).map_err(|error| fleet.machines.explain(fleet.namespace(), &error))
    }

    pub(super) fn namespace(&self) -> &str {
        self.namespace.name()
    }

    fn start_chain(&self, kind: Chain) -> Result<()> {
        let address = self.machines.cluster.addresses().link_inside();
        let hotkey = create_hotkey(&self.machines, self.namespace())?;
        let neurons = json!([
            { "hotkey": hotkey, "coldkey": "//Alice", "stake": "5000" },
            { "hotkey": "//Miner", "coldkey": "//Bob", "axon": { "ip": address, "port": MINER_PORT } },
        ]);
        let (block_time, port, rules) = match kind {
            Chain::Fast => ("1s", CHAIN_PORT, json!({})),
            Chain::FastPublic => ("1s", LIMITED_PORT, json!({ "tempo": 15, "commit_reveal": true })),
            Chain::Public => {
                ("12s", LIMITED_PORT, json!({ "tempo": PUBLIC_TEMPO, "commit_reveal": true, "weights_rate_limit": 2 }))
            }
        };
        let subnets =
            SUBNETS.map(|(_, netuid)| json!({ "netuid": netuid, "hyperparameters": rules, "neurons": neurons }));
        let genesis = self.machines.layout.config().join("failover-genesis.json");
        let accounts = json!([{ "account": hotkey, "balance": "1" }]);
        std::fs::write(&genesis, json!({ "accounts": accounts, "subnets": subnets }).to_string())?;

        let network = network_namespace(&self.machines.layout);
        let chain = Daemon::new("failover-chain", devchain(), &network)
            .flag("listen", format!("{address}:{port}"))
            .flag("block-time", block_time)
            .flag("netuid-type", "newtype")
            .flag("genesis", genesis);
        let miner = Daemon::new("failover-miner", "/usr/bin/python3".into(), &network).arg("-c").arg(MINER);
        let miner = miner.arg(address.to_string()).arg(MINER_PORT.to_string());
        let mut daemons = vec![(miner, MINER_PORT)];
        if port == LIMITED_PORT {
            let rate = if kind == Chain::Public { 1 } else { 12 };
            let gateway = Daemon::new("failover-gateway", devchain().with_file_name("mycelium-sidecar"), &network)
                .arg("gateway")
                .flag("listen", format!("{address}:{CHAIN_PORT}"))
                .flag("endpoint", format!("ws://{address}:{port}"));
            daemons.extend([
                (chain.flag("fault", format!("rate_limit:per_second={rate},burst=20")), port),
                (gateway, CHAIN_PORT),
            ]);
        } else {
            daemons.push((chain, port));
        }
        self.stop_chain();
        let registry = Registry::new(&self.machines.layout);
        for (daemon, port) in daemons {
            registry.start(&daemon)?;
            let connect = || std::net::TcpStream::connect((address, port)).map(drop).map_err(|error| error.to_string());
            registry.wait_healthy(&daemon.name, TIMEOUT, connect)?;
        }
        Ok(())
    }

    fn stop_chain(&self) {
        for name in ["failover-gateway", "failover-chain", "failover-miner"] {
            Registry::new(&self.machines.layout).stop(name, Duration::from_secs(2));
        }
    }

    pub(super) fn endpoint(&self) -> String {
        format!("ws://{}:{CHAIN_PORT}", self.machines.cluster.addresses().link_inside())
    }

    /// Creates a Validator of [`SUBNETS`] with its Network. `fields` replace those of the default spec. Without
    /// `state`, the validator keeps no scores, and so never waits for a disk.
    pub(super) fn deploy(&self, name: &str, fields: &Value) -> Result<()> {
        let network = self.create_network(name)?;
        let program =
            json!({ "name": PROGRAM, "image": self.image, "args": ["python3", "validator.py", "--interval=3"] });
        let mut spec = json!({
            "networkRef": { "name": network },
            "hotkeySecretRef": { "name": "hotkey" },
            "wallet": {},
            "template": { "spec": { "containers": [program] } },
        });
        for (field, value) in fields.as_object().into_iter().flatten() {
            spec[field] = value.clone();
        }
        if spec["state"].is_null() {
            let pod = &mut spec["template"]["spec"];
            pod["volumes"] = json!([{ "name": "scores", "emptyDir": {} }]);
            pod["containers"][0]["volumeMounts"] =
                json!([{ "name": "scores", "mountPath": "/root/.bittensor/miners" }]);
        }
        self.apply("Validator", name, &spec)
    }

    /// Creates the Network of a validator of [`SUBNETS`], and returns its name.
    pub(super) fn create_network(&self, name: &str) -> Result<String> {
        let network = format!("{}-{name}", self.namespace());
        let spec = json!({ "netuid": netuid(name)?, "chain": { "endpoints": [self.endpoint()] }, "allowPrivateAddresses": true });
        self.apply("Network", &network, &spec)?;
        Ok(network)
    }

    fn apply(&self, kind: &str, name: &str, spec: &Value) -> Result<()> {
        let metadata = json!({ "name": name, "namespace": self.namespace(), "labels": { "test": self.namespace() } });
        let object =
            json!({ "apiVersion": "mycelium.network/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec });
        self.machines.kubectl.apply(object.to_string().as_bytes()).map(drop)
    }

    /// Runs `kubectl` in the namespace.
    pub(super) fn kubectl(&self, args: &[&str]) -> Result<String> {
        self.machines.kubectl.run(&[&["--namespace", self.namespace()], args].concat())
    }

    pub(super) fn get(&self, kind: &str, name: &str) -> Result<Value> {
        self.machines.kubectl.json(&["--namespace", self.namespace(), "get", kind, name])
    }

    /// The pod with this name, as the last step has seen it.
    pub(super) fn pod(&self, name: &str) -> Result<Pod> {
        let observer = self.observer.borrow();
        let pod = observer.pods.values().find(|pod| pod.exists && pod.name == name);
        pod.cloned().with_context(|| format!("there is no pod {name}"))
    }

    /// The newest state of a pod, also after the API server has dropped it.
    pub(super) fn last_seen(&self, pod: &Pod) -> Pod {
        self.observer.borrow().pods[&pod.uid].clone()
    }

    /// The pod that runs the program of a validator.
    pub(super) fn active(&self, name: &str) -> Result<Pod> {
        self.pod(&format!("validator-{name}"))
    }

    fn look(&self) -> Result<()> {
        self.observer.borrow_mut().look(&self.machines, self.namespace())
    }

    /// Waits until `check` succeeds. Fails at once if the observer finds a broken rule.
    pub(super) fn until<T>(&self, what: &str, check: impl FnMut() -> Result<T>) -> Result<T> {
        self.within(TIMEOUT, what, check)
    }

    /// Like [`Self::until`], for a step that takes several epochs.
    pub(super) fn within<T>(&self, time: Duration, what: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
        self.say(&format!("waiting for {what}"));
        wait_until(time, what, || match self.look() {
            Ok(()) => check().map(Ok),
            Err(broken) => Ok(Err(broken)),
        })?
    }

    /// Fails if the program of one of these validators gets another pod in this period.
    pub(super) fn keeps(&self, pods: &[(&str, &Pod)], period: Duration) -> Result<()> {
        self.say("watching that the pods stay");
        holds_for(period, "the same pods", || {
            self.look()?;
            pods.iter().try_for_each(|(name, old)| {
                ensure!(self.active(name)?.uid == old.uid, "{name} has another pod");
                Ok(())
            })
        })
    }

    #[expect(clippy::print_stderr, reason = "the steps of a long scenario show where it fails")]
    pub(super) fn say(&self, step: &str) {
        eprintln!("[{:>3} s] {step}", self.begun.elapsed().as_secs());
    }

    /// Waits until a condition of a Validator has this status, and returns the condition.
    pub(super) fn until_condition(&self, name: &str, type_: &str, status: &str) -> Result<Value> {
        self.until(&format!("{type_} of {name} to be {status}"), || {
            let found = condition(&self.get("validator", name)?, type_).clone();
            ensure!(found["status"] == status, "{found}");
            Ok(found)
        })
    }

    /// Waits until the program runs on another machine than `old`, with a sidecar that signs.
    pub(super) fn until_moved(&self, name: &str, old: &Pod) -> Result<Pod> {
        self.until(&format!("{name} to leave {}", old.machine), || {
            let pod = self.active(name)?;
            ensure!(pod.machine != old.machine, "its pod is still there");
            ensure!(
                pod.runs && pod.signs,
                "on `{}`, program runs: {}, sidecar signs: {}",
                pod.machine,
                pod.runs,
                pod.signs
            );
            Ok(pod)
        })
    }

    /// Waits until the program of a validator has set new weights that the chain shows, and returns its pod.
    pub(super) fn until_weights(&self, name: &str) -> Result<Pod> {
        let last_update = || -> Result<u64> {
            let mut query = Command::new(devchain());
            query.args([
                "query",
                "--json",
                "--url",
                &self.endpoint(),
                "neurons",
                "--netuid",
                &netuid(name)?.to_string(),
            ]);
            let neurons: Value = serde_json::from_str(&command::run(&mut query)?)?;
            items(&neurons).next().and_then(|neuron| neuron["last_update"].as_u64()).context("no validator")
        };
        let before = last_update()?;
        self.until(&format!("weights of {name}"), || {
            let pod = self.active(name)?;
            ensure!(pod.weights().next().is_some(), "the last line of the program is {:?}", pod.log.last_key_value());
            ensure!(last_update()? > before, "the chain still has the weights of block {before}");
            Ok(pod)
        })
    }

    /// Waits until `kubectl drain` has succeeded.
    pub(super) fn until_drained(&self, mut drain: Child) -> Result<()> {
        let status = self.until("the end of the drain", || drain.try_wait()?.context("kubectl still runs"))?;
        ensure!(status.success(), "kubectl drain ended with {status}");
        Ok(())
    }

    /// The points that the program of a validator has found in its file at its start.
    pub(super) fn points_at_start(&self, name: &str) -> Result<u64> {
        self.until(&format!("the first line of {name}"), || {
            let pod = self.active(name)?;
            let started = pod.log.values().find(|line| line["event"] == "started").context("there is none")?;
            Ok(started["scores"].as_object().into_iter().flatten().filter_map(|(_, points)| points.as_u64()).sum())
        })
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // Pods end only on machines that work.
        let _ = self.machines.restore();
        if std::env::var_os("MYCELIUM_KEEP").is_none() {
            let _ = self.kubectl(&["delete", "validators", "--all", "--timeout=90s"]);
            let _ =
                self.kubectl(&["delete", "networks", &format!("--selector=test={}", self.namespace()), "--wait=false"]);
            self.stop_chain();
        }
    }
}

/// Creates the Secret `hotkey` with a key that no other namespace has, and returns its address.
pub(super) fn create_hotkey(machines: &Machines, namespace: &str) -> Result<String> {
    let seed = sha256_hex(namespace);
    let hotkey = HotkeyPair::from_seed(hex::decode(&seed)?.as_slice().try_into()?)?.hotkey().to_string();
    let file = json!({ "secretSeed": format!("0x{seed}"), "ss58Address": hotkey });
    let content = format!("--from-literal=hotkey={file}");
    machines.kubectl.run(&["--namespace", namespace, "create", "secret", "generic", "hotkey", &content])?;
    Ok(hotkey)
}

fn netuid(name: &str) -> Result<u16> {
    let subnet = SUBNETS.iter().find(|(validator, _)| *validator == name);
    subnet.map(|(_, netuid)| *netuid).with_context(|| format!("`{name}` has no subnet"))
}

pub(super) fn devchain() -> PathBuf {
    Path::new(CLUSTER).with_file_name("mycelium-devchain")
}
