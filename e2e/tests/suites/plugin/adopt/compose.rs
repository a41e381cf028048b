//! Migrates a validator with Redis from Compose. The local cluster stands in for k3s on the same host.

use std::env;

use e2e::layout::Layout;

use super::*;
use crate::wallet::subnet::image;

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
if 'MYCELIUM_SOCKET' in os.environ and os.path.exists('/scores/silent'):
    time.sleep(3600)
while True:
    with contextlib.suppress(bt.BittensorError):
        subtensor.execute(bt.SetWeights(netuid=config.netuid, uids=[1], weights=[1.0]), wallet)
    time.sleep(4)
";
const PASSWORD: &str = "a$(NETUID)$$b-long-enough";
const START: &str = r#"
mkdir -p subnet/scores/open; echo job >subnet/scores/open/1
printf '#!/bin/sh\nexport CONTAINERD_ADDRESS=%s\nexec "$@"\n' "$CONTAINERD" >bin/k3s; chmod +x bin/k3s
for image in "$SDK_IMAGE" "$REDIS_IMAGE"; do k3s ctr --namespace k8s.io images export - "$image" | docker load; done
cd subnet; "$COMPOSE" up --detach
"#;
/// Two updaters that are not containers.
const UPDATERS: &str = r#"
printf '#!/bin/sh\necho "@hourly cd ~/subnet && docker compose up -d"\n' >bin/crontab; chmod +x bin/crontab
cd subnet; echo 'while sleep 3600; do docker compose up -d; done' >update.sh; pm2 start update.sh --name 'my updater'
"#;
/// The validator only sleeps, so that it never connects.
const ON_TESTNET: &str = r#"cd subnet; CHAIN=test PROGRAM='import time; time.sleep(3600)' "$COMPOSE" up --detach"#;

fn start(subnet: &Subnet) -> Result<Server> {
    let mut server = Server::of(subnet)?;
    server.install_pm2()?;
    let machine = subnet.run(&["get", "nodes", "--output=jsonpath={.items[0].metadata.name}"])?;
    let layout = Layout::new(env::var_os("MYCELIUM_HOME").map(Into::into))?;
    server.variables.extend([
        ("CONTAINERD", layout.containerd_socket(&machine).display().to_string()),
        ("PROGRAM", PROGRAM.into()),
        ("REDIS_IMAGE", image("redis")?),
        ("SDK_IMAGE", image("bittensor-11")?),
    ]);
    server.write("subnet/compose.yaml", COMPOSE)?;
    server.write("subnet/.env", &format!("PASSWORD='{PASSWORD}'"))?;
    server.start_docker("")?;
    server.run(START)?;
    Ok(server)
}

#[test]
#[ignore = "needs a cluster"]
fn services_move_with_their_files_and_return() -> Result<()> {
    let rules = json!({ "tempo": 15, "weights_rate_limit": 1, "commit_reveal": false });
    let subnet = &Subnet::start_chain("adopt-compose", &rules, &Chain { is_slow: true, ..Chain::default() })?;
    let server = start(subnet)?;
    let last_start = "docker logs subnet-validator-1 | grep started | tail -1";
    server.until_output(last_start, r#"{"event": "started", "runs": [1, 1, 1]}"#)?;
    let states =
        "docker inspect --format='{{.State.Status}} {{.HostConfig.RestartPolicy}}' subnet-validator-1 subnet-redis-1";

    // This container shows adopt what a Watchtower of another project would.
    server.run("docker tag $REDIS_IMAGE watchtower; docker run --detach --name=shared --network=none --entrypoint=redis-server watchtower")?;
    server.run(UPDATERS)?;
    let plan = [
        "--keep-path /state",
        "enabled once the first pod is working",
        "shared, which other",
        "line 1 of your crontab",
        "--stop 'my updater'",
    ];
    server.adopt("validator --yes", false, &plan)?;
    server.run(
        "rm bin/crontab; docker rm --force shared; docker cp subnet/scores/open/1 subnet-validator-1:/state/open",
    )?;
    server.adopt(
        "validator --yes --keep-path /state --stop 'my updater'",
        true,
        &["redis:/data (", "my updater, subnet-validator-1, subnet-redis-1", "was migrated"],
    )?;
    subnet.until_logged(POD, &json!({ "runs": [2, 2, 2] }))?;
    server.until_output(states, "exited {no 0}\nexited {no 0}")?;
    ensure!(server.run("pm2 jlist")? == "[]", "the updater runs");
    let node = subnet.get(NODE)?.to_string();
    ensure!(!node.contains("long-enough"), "the password is visible: {node}");

    let rename = "import os\nfor top in '/scores', '/state': os.rename(top + '/open', top + '/scored')";
    subnet.exec(POD, "validator", &["python3", "-c", rename])?;
    server.adopt("subnet/validator --back --yes", true, &["runs on this machine again"])?;
    server.run("pm2 delete 'my updater'")?;
    server.until_output("cd subnet/scores; echo * scored/*", "runs scored scored/1")?;
    server.until_output("echo $(docker cp subnet-validator-1:/state - | tar t)", "state/ state/runs state/scored")?;
    server.until_output(last_start, r#"{"event": "started", "runs": [3, 3, 3]}"#)?;
    server.until_output(states, "running {always 0}\nrunning {on-failure 3}")?;

    // The signer's journal is from the first move, and the old program has set weights since.
    server.adopt("validator --yes --keep-path /state", true, &["deletes", "was migrated"])?;
    subnet.until_logged(POD, &json!({ "runs": [4, 4, 4] }))?;

    server.run("docker system prune --force --volumes; mv subnet/.env env")?;
    server.adopt(
        "subnet/validator --back --yes",
        false,
        &["the pod keeps running", "different settings", "up --no-start"],
    )?;
    server.run("mv env subnet/.env")?;
    server.adopt("subnet/validator --back --yes", true, &["which was removed", "runs on this machine again"])?;
    server.until_output(last_start, r#"{"event": "started", "runs": [5, 5, 5]}"#)?;

    // After a prune, an automatic revert needs the pod's files too.
    server.run("touch subnet/scores/silent")?;
    let flags = "validator --yes --keep-path /state --skip-check=doctor --revert-after 3m";
    let output = server.interrupt_with(flags, "The pod is running", "docker system prune --force --volumes")?;
    ensure!(output.contains("reverted: the deadline passed"), "{output}");
    server.until_output(last_start, r#"{"event": "started", "runs": [7, 7, 7]}"#)?;
    server.until_output(states, "running {always 0}\nrunning {on-failure 3}")?;

    // Neither a supporting service's files nor testnet are left behind without a question.
    server.run(ON_TESTNET)?;
    server.run("docker cp subnet/scores subnet-redis-1:/dumps")?;
    let checks = ["`redis` has written files in /dumps,", "the old process uses testnet"];
    server.adopt("validator --dry-run", false, &checks)?;
    Ok(())
}
