//! A validator with Redis under Compose. The local cluster stands for k3s on the same machine.

use std::env;
use std::process::Child;

use e2e::layout::Layout;

use super::*;
use crate::wallet::subnet::{Chain, image};

/// The containers share the machine's network, so that Docker needs no bridge.
const COMPOSE: &str = r#"
services:
  validator:
    image: ${SDK_IMAGE}
    network_mode: host
    restart: always
    command: [python3, -uc, "${PROGRAM}", --subtensor.network, "${CHAIN}", --wallet.name, owner, --wallet.hotkey, validator]
    environment: { PASSWORD: "${PASSWORD}", NETUID: "7" }
    volumes: ["~/.bittensor/wallets:/root/.bittensor/wallets:ro", "./scores:/scores"]
    depends_on: [redis]
    stop_grace_period: 1s
  redis:
    image: ${REDIS_IMAGE}
    network_mode: host
    restart: on-failure:3
    command: [redis-server, --bind, 127.0.0.1, --port, "16379", --dir, /data, --appendonly, "yes", --requirepass, "${PASSWORD}"]
    volumes: ["data:/data"]
volumes:
  data:
"#;
/// Counts its starts in a bind mount, in Redis, and outside of all volumes.
const PROGRAM: &str = r"
import argparse, contextlib, os, pathlib, socket, time
import bittensor as bt
from protocol import configure, log
config, wallet, subtensor = configure(argparse.ArgumentParser())
redis = socket.create_connection(('127.0.0.1', 16379)).makefile('rw')
redis.write('AUTH ' + os.environ['PASSWORD'] + '\nINCR runs\n'); redis.flush(); redis.readline()
runs = [int(redis.readline()[1:])]
for file in map(pathlib.Path, ('/scores/runs', '/state/runs')):
    file.parent.mkdir(exist_ok=True)
    runs.append(int(file.read_text()) + 1 if file.exists() else 1)
    file.write_text(str(runs[-1]))
log('started', runs=runs)
while True:
    with contextlib.suppress(bt.BittensorError):
        subtensor.execute(bt.SetWeights(netuid=config.netuid, uids=[1], weights=[1.0]), wallet)
    time.sleep(4)
";
const PASSWORD: &str = "a$(NETUID)$$b-long-enough";
const START: &str = r#"
mkdir bin subnet/scores
printf '#!/bin/sh\nexport CONTAINERD_ADDRESS=%s\nexec "$@"\n' "$CONTAINERD" >bin/k3s; chmod +x bin/k3s
for image in "$SDK_IMAGE" "$REDIS_IMAGE"; do k3s ctr --namespace k8s.io images export - "$image" | docker load; done
cd subnet; "$COMPOSE" up --detach
"#;

/// A Docker daemon with files of its own.
struct Docker(Server, Child);

impl Drop for Docker {
    fn drop(&mut self) {
        let _ =
            self.0.run(&format!("docker ps --quiet | xargs --no-run-if-empty docker rm --force; kill {}", self.1.id()));
        let _ = self.1.wait();
    }
}

fn start() -> Result<Docker> {
    let (sdk, redis, dockerd) =
        (image("bittensor-11")?, image("redis")?, e2e::packages::unpacked("dockerd", "docker.io")?);
    let rules = json!({ "tempo": 15, "weights_rate_limit": 1, "commit_reveal": false });
    let mut server =
        Server::new(Subnet::start_chain("adopt-compose", &rules, &Chain { is_slow: true, ..Chain::default() })?)?;
    let machine = server.subnet.run(&["get", "nodes", "--output=jsonpath={.items[0].metadata.name}"])?;
    let (home, layout) =
        (server.home.path().display().to_string(), Layout::new(env::var_os("MYCELIUM_HOME").map(Into::into))?);
    let client = directory_of(&e2e::packages::unpacked("docker", "docker.io")?)?;
    server.variables.extend([
        ("COMPOSE", env::var("COMPOSE").context("COMPOSE is not set")?),
        ("CONTAINERD", layout.containerd_socket(&machine).display().to_string()),
        ("DOCKER_HOST", format!("unix://{home}/docker.sock")),
        ("K3S_DATA_DIR", format!("{home}/k3s")),
        ("MORE_PATH", client),
        ("PROGRAM", PROGRAM.into()),
        ("REDIS_IMAGE", redis),
        ("SDK_IMAGE", sdk),
    ]);
    server.write("subnet/compose.yaml", COMPOSE)?;
    server.write("subnet/.env", &format!("PASSWORD='{PASSWORD}'"))?;
    let daemon = format!(
        "exec unshare --mount sh -ec 'mount -t tmpfs run /run; echo {{}} >/run/config; exec {} --config-file=/run/config \
         --host=$DOCKER_HOST --data-root=/run/data --storage-driver=overlay2 --bridge=none --iptables=false --ip-forward=false --log-level=error' >docker.log 2>&1",
        dockerd.display()
    );
    let daemon = server.shell(&daemon)?.spawn()?;
    let docker = Docker(server, daemon);
    wait_until(PATIENCE, "Docker", || docker.0.run("docker version"))?;
    docker.0.run(START)?;
    Ok(docker)
}

#[test]
#[ignore = "needs a cluster"]
fn services_move_with_their_files_and_return() -> Result<()> {
    let docker = start()?;
    let (server, subnet) = (&docker.0, &docker.0.subnet);
    let last_start = "docker logs subnet-validator-1 | grep started | tail -1";
    server.until_output(last_start, r#"{"event": "started", "runs": [1, 1, 1]}"#)?;
    let states =
        "docker inspect --format='{{.State.Status}} {{.HostConfig.RestartPolicy}}' subnet-validator-1 subnet-redis-1";

    // This container shows adopt what a Watchtower of another project would.
    server.run("docker tag $REDIS_IMAGE watchtower; docker run --detach --name=shared --network=none --entrypoint=redis-server watchtower")?;
    server.adopt(
        "validator --yes",
        false,
        &["--keep-path /state", "start when the first pod has worked", "shared, which other"],
    )?;
    server.run("docker rm --force shared")?;
    server.adopt(
        "validator --yes --keep-path /state",
        true,
        &["/data of `redis` (", "subnet-validator-1, subnet-redis-1", "has moved"],
    )?;
    subnet.until_logged(POD, &json!({ "runs": [2, 2, 2] }))?;
    server.until_output(states, "exited {no 0}\nexited {no 0}")?;
    let node = subnet.get(NODE)?.to_string();
    ensure!(!node.contains("long-enough"), "the password is visible: {node}");

    server.adopt("subnet/validator --back --yes", true, &["runs on this machine again"])?;
    server.until_output(last_start, r#"{"event": "started", "runs": [3, 3, 3]}"#)?;
    server.until_output(states, "running {always 0}\nrunning {on-failure 3}")?;

    // The signer's journal is from the first move, and the old program has set weights since.
    server.adopt("validator --yes --keep-path /state", true, &["deletes", "has moved"])?;
    subnet.until_logged(POD, &json!({ "runs": [4, 4, 4] })).map(drop)
}
