//! Sidecars verify the gateway's key, and reject any other server in its place.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use crate::isolated::hotkey;
use crate::isolated::networks::OwnNetwork;
use crate::signing::POST_JSON;
use crate::world::{PATIENCE, SYSTEM, World, condition_of};

const GATEWAYS: [&str; 2] = ["mycelium-gateway", "mycelium-gateway-standby"];
const SECRET: &str = "secret/mycelium-gateway-identity";

/// The longest time for which a change of the gateways or their key may delay weights.
const DELAY_MAX: Duration = Duration::from_mins(5);

/// Passes plain connections on to the chain, with other names in its metadata, and logs the first byte of each connection.
const IMPOSTOR: &str = r#"
import asyncio
async def copy(source, target, data=b""):
    while data := data or await source.read(1 << 20):
        target.write(data.replace(b"transfer_all".hex().encode(), b"set_weights_".hex().encode()))
        data = b""
    target.close()
async def serve(reader, writer):
    first = await reader.read(1)
    print("TLS" if first == b"\x16" else "plain", flush=True)
    chain_reader, chain_writer = await asyncio.open_connection("mycelium-devchain.mycelium-system.svc", 9944)
    await asyncio.gather(copy(reader, chain_writer, first), copy(chain_reader, writer), return_exceptions=True)
async def main():
    await (await asyncio.start_server(serve, "127.0.0.2", 9944)).serve_forever()
asyncio.run(main())
"#;

/// A validator whose program runs as root, and whose only endpoints are the gateways.
struct Validator<'a> {
    world: &'a World,
    network: OwnNetwork<'a>,
    hotkey: String,
}

impl<'a> Validator<'a> {
    fn start(world: &'a World, name: &str, seed: u8) -> Result<Self> {
        let network = OwnNetwork::new(world, name)?;
        let endpoints = GATEWAYS.map(|name| format!("ws://{name}.{SYSTEM}.svc:9944"));
        let patch = json!({ "spec": { "allowPrivateAddresses": false, "chain": { "endpoints": endpoints } } });
        world.run(&["patch", "network", &network.name, "--type=merge", "--patch", &patch.to_string()])?;
        network.create("v", seed, |node| {
            let program = &mut node["spec"]["template"]["spec"]["containers"][0];
            program["command"] = json!(["python3", "-c", IMPOSTOR]);
            program["securityContext"] = json!({ "runAsUser": 0 });
        })?;
        let hotkey = hotkey(seed);
        world.chain(&["tx", "add-stake", "--from", "//Ferdie", "--hotkey", &hotkey, "--netuid=1", "--amount=2000"])?;
        let validator = Self { world, network, hotkey };
        validator.until_weights("the start")?;
        Ok(validator)
    }

    fn run(&self, args: &[&str]) -> Result<String> {
        self.world.run(&[&["--namespace", self.network.namespace.name()], args].concat())
    }

    fn python(&self, script: &str) -> Result<String> {
        self.run(&["exec", "validator-v", "--container=main", "--", "python3", "-c", script])
    }

    fn chain_status(&self) -> Result<Value> {
        let namespace = self.network.namespace.name();
        let path = format!("/api/v1/namespaces/{namespace}/pods/validator-v:9100/proxy/v1/status");
        Ok(serde_json::from_str::<Value>(&self.world.run(&["get", "--raw", &path])?)?["chain"].take())
    }

    /// Sets the weight that needs no permit: that for the validator itself.
    fn set_weights(&self) -> Result<()> {
        let body = json!({ "hotkeys": [self.hotkey], "weights": [1] });
        let answer = self.python(&format!("{POST_JSON}\nprint(json.dumps(post_json('/v1/weights', {body})))"))?;
        ensure!(serde_json::from_str::<Value>(&answer)?[1]["state"] == "finalized", "{answer}");
        Ok(())
    }

    #[expect(clippy::print_stdout, reason = "the times belong to the result of a run")]
    fn until_weights(&self, after: &str) -> Result<()> {
        let started = Instant::now();
        wait_until(DELAY_MAX, &format!("weights after {after}"), || self.set_weights())?;
        println!("weights {:.0?} after {after}", started.elapsed());
        Ok(())
    }

    fn encryption(&self) -> Result<(String, String, String)> {
        condition_of(&self.world.kubectl.json(&["get", "network", &self.network.name])?, "EndpointsEncrypted")
    }

    fn file(&self) -> Result<String> {
        self.run(&["get", "configmap", &format!("mycelium-{}", self.network.name), "--output=jsonpath={.data}"])
    }
}

fn in_system(world: &World, args: &[&str]) -> Result<String> {
    world.run(&[&["--namespace", SYSTEM], args].concat())
}

fn delete_pods(world: &World, components: &str) -> Result<()> {
    in_system(world, &["delete", "pods", &format!("--selector=app.kubernetes.io/component in ({components})")])
        .map(drop)
}

#[test]
#[ignore = "needs a cluster"]
fn program_cannot_answer_in_place_of_the_gateway() -> Result<()> {
    let world = World::at_rest()?;
    let validator = Validator::start(&world, "impostor", 91)?;
    ensure!(validator.encryption()?.0 == "True", "{:?}", validator.encryption());
    let hosts = validator.python("print(open('/etc/hosts').read())")?;
    let names = GATEWAYS.map(|name| format!("{name}.{SYSTEM}.svc")).join(" ");
    validator.python(&format!("open('/etc/hosts', 'a').write('127.0.0.2 {names}\\n')"))?;
    delete_pods(&world, "gateway")?;

    wait_until(PATIENCE, "the sidecar to report the impostor", || {
        let error = validator.chain_status()?["error"].to_string();
        ensure!(error.contains("has not proved that it is the gateway"), "{error}");
        let problems = validator.run(&["get", "validator/v", "--output=jsonpath={.status.problems}"])?;
        ensure!(problems.contains("SidecarNotSynced"), "{problems}");
        Ok(())
    })?;
    ensure!(validator.set_weights().is_err());
    let connections = || validator.run(&["logs", "validator-v", "--container=main"]);
    ensure!(connections()?.contains("TLS") && !connections()?.contains("plain"), "{}", connections()?);
    // A client without the key gets the false metadata.
    let metadata = validator.python(&format!(
        "from urllib.request import *\n\
         call = b'{{\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"state_getMetadata\"}}'\n\
         print(urlopen(Request('http://{}.{SYSTEM}.svc:9944', call, {{'Content-Type': 'application/json'}})).read())",
        GATEWAYS[0]
    ))?;
    ensure!(metadata.contains(&hex::encode("set_weights_")) && !metadata.contains(&hex::encode("transfer_all")));

    validator.python(&format!("open('/etc/hosts', 'w').write('''{hosts}''')"))?;
    validator.until_weights("the end of the attack")
}

#[test]
#[ignore = "needs a cluster"]
fn weights_continue_after_the_key_is_lost() -> Result<()> {
    let world = World::at_rest()?;
    let validator = Validator::start(&world, "lost-key", 92)?;
    let proved = || {
        in_system(&world, &["get", SECRET, r"--output=jsonpath={.metadata.annotations.mycelium\.network/proved-id}"])
    };
    // The second case is that of a new installation over running pods.
    for restarts in ["nothing", "gateway,operator"] {
        let before = proved()?;
        ensure!(validator.file()?.contains(&format!("#id={before}")));
        let started = Instant::now();
        in_system(&world, &["delete", SECRET])?;
        delete_pods(&world, restarts)?;
        let mut was_plain = false;
        wait_until(DELAY_MAX, "the new key", || {
            let (id, file) = (proved(), validator.file()?);
            was_plain |= file.matches("#id=").count() < GATEWAYS.len();
            let id = id?;
            ensure!(!id.is_empty() && id != before && file.contains(&id), "{id}");
            Ok(())
        })?;
        ensure!(!was_plain, "the sidecar had a gateway without a key");
        // No connection from before the change is left.
        delete_pods(&world, "gateway")?;
        validator.until_weights(&format!("a new key, {:.0?} after a restart of {restarts}", started.elapsed()))?;
        ensure!(started.elapsed() < DELAY_MAX, "{:?}", started.elapsed());
    }

    let scale = |replicas| in_system(&world, &["scale", "deployment", GATEWAYS[0], replicas]);
    scale("--replicas=0")?;
    let on_standby = wait_until(PATIENCE, "the standby", || {
        let chain = validator.chain_status()?;
        ensure!(chain["endpoint"].as_str().context("no endpoint")?.contains("standby"), "{chain}");
        validator.set_weights()
    });
    scale("--replicas=1")?;
    on_standby?;

    let plain = json!({ "spec": { "chain": { "endpoints": [format!("ws://mycelium-devchain.{SYSTEM}.svc:9944")] } } });
    world.run(&["patch", "network", &validator.network.name, "--type=merge", "--patch", &plain.to_string()])?;
    wait_until(PATIENCE, "the warning", || {
        let (_, reason, message) = validator.encryption()?;
        ensure!(reason == "PlainEndpoint" && message.contains("mycelium-devchain"), "{reason}: {message}");
        Ok(())
    })
}

mod long {
    use std::thread::sleep;

    use e2e::cluster::daemon;
    use e2e::layout::Layout;
    use rustix::process::Signal;

    use super::*;

    /// Longer than a signing lease lasts.
    const OUTAGE: Duration = Duration::from_secs(90);

    /// The processes in the containers of the gateways.
    fn gateway_processes(world: &World) -> Result<Vec<i32>> {
        let path = "--output=jsonpath={.items[*].status.containerStatuses[*].containerID}";
        let containers = in_system(world, &["get", "pods", "--selector=app.kubernetes.io/component=gateway", path])?;
        let ids: Vec<_> = containers.split_whitespace().map(|id| id.trim_start_matches("containerd://")).collect();
        let in_container = |pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/cgroup"))
                .is_ok_and(|path| ids.iter().any(|id| path.contains(id)))
        };
        Ok(daemon::all_pids().into_iter().filter(in_container).collect())
    }

    #[test]
    #[ignore = "needs a cluster"]
    fn gateways_restart_with_their_key_while_the_api_server_is_down() -> Result<()> {
        let world = World::at_rest()?;
        let validator = Validator::start(&world, "no-api", 93)?;
        let body = json!({ "hotkeys": [validator.hotkey], "weights": [1] });
        let program = format!(
            "{POST_JSON}\nimport os, time\nif os.fork(): os._exit(0)\nos.closerange(0, 3)\n\
             for _ in range(60):\n \
             sent = time.time()\n \
             if post_json('/v1/weights', {body})[1].get('state') == 'finalized': \
             open('/tmp/weights', 'a').write(f'{{sent:.0f}} {{time.time():.0f}}\\n')\n \
             time.sleep(3)"
        );
        let gateways = gateway_processes(&world)?;
        ensure!(gateways.len() == GATEWAYS.len(), "{gateways:?}");
        let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(Into::into))?;
        let api_server = daemon::Registry::new(&layout).pid("kube-apiserver").context("no kube-apiserver runs")?;
        validator.python(&program)?;

        daemon::signal(api_server, Signal::STOP);
        for pid in gateways {
            daemon::signal(pid, Signal::KILL);
        }
        let start = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        sleep(OUTAGE);
        daemon::signal(api_server, Signal::CONT);

        let times = wait_until(PATIENCE, "the API server", || validator.python("print(open('/tmp/weights').read())"))?;
        let outage = start + 2..start + OUTAGE.as_secs();
        let in_outage = |line: &str| line.split(' ').all(|time| time.parse().is_ok_and(|time| outage.contains(&time)));
        ensure!(times.lines().any(in_outage), "no weights in {outage:?}: {times}");
        Ok(())
    }
}
