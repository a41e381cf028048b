//! Import tests that take too long for CI.

use super::*;
use crate::miners::program::until_working;
use crate::wallet::subnet::Chain;

const EMPTY: &str = "--with-data=false";

/// Has its machine's Docker run a container that writes into a directory of the program. `JOBS` is its path on the machine.
const SANDBOX: &str = "
import http.client, json, os, socket, time
def post(path, body):
    docker = http.client.HTTPConnection('docker')
    docker.sock = socket.socket(socket.AF_UNIX)
    docker.sock.connect('/var/run/docker.sock')
    docker.request('POST', path, body, {'Content-Type': 'application/json'})
    print(docker.getresponse().read())
post('/images/create?fromSrc=-&repo=empty', bytes(1024))
binds = [os.environ['JOBS'] + ':/out', '/usr:/usr:ro', '/lib:/lib:ro', '/lib64:/lib64:ro']
job = {'Image': 'empty', 'Cmd': ['/usr/bin/cp', '/out/task', '/out/result'], 'HostConfig': {'Binds': binds, 'NetworkMode': 'none'}}
for path, body in [('create?name=job', json.dumps(job)), ('job/start', ''), ('job/wait', '')]:
    post('/containers/' + path, body)
print(json.dumps({'result': open('/jobs/result').read()}), flush=True)
time.sleep(3600)
";

/// A Docker daemon with namespaces and files of its own.
struct Docker(std::process::Child);

impl Drop for Docker {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

#[test]
#[ignore = "needs a cluster"]
fn program_starts_a_container_with_a_directory_of_its_machine() -> Result<()> {
    let (python, dockerd) = (image("python")?, e2e::packages::unpacked("dockerd", "docker.io")?);
    let user = User::new(Subnet::start("import-docker")?)?;
    let home = user.home.path().display();
    let mut start = Command::new("unshare");
    start.args(["--net", "--pid", "--mount-proc", "--kill-child", "sh", "-ec"]).arg(format!(
            "mount -t tmpfs run /run; echo {{}} >/run/config; exec $0 --config-file=/run/config --host=unix://{home}/docker.sock \
             --data-root=/run/data --storage-driver=vfs --bridge=none --iptables=false --log-level=error"
        ));
    let _docker = Docker(start.arg(dockerd).spawn()?);

    let service = json!({
        "image": python, "entrypoint": ["python3", "-uc", SANDBOX], "environment": { "JOBS": format!("{home}/jobs") },
        "volumes": ["./docker.sock:/var/run/docker.sock", "./jobs:/jobs"],
    });
    user.write("compose.json", &json!({ "services": { "validator": service } }).to_string())?;
    user.write("jobs/task", "42")?;
    let machine = user.subnet.run(&["get", "nodes", "--output=jsonpath={.items[0].metadata.name}"])?;
    user.deploy(
        "validator",
        &["compose.json", "--wallet=owner/validator", "--allow-host-access", "--machine", &machine, EMPTY],
    )?;
    user.subnet.until_logged(POD, &json!({ "result": "42" })).map(drop)
}

/// Publishes the miner of bittensor 11, which the image `python` can install without the internet.
const GIT_SERVER: &str = "
        git init --quiet /repositories/subnet && cd /repositories/subnet
        cp -r /opt/subnet/v11 neurons && echo bittensor > requirements.txt && git add .
        git -c user.name=owner -c user.email=owner@git.example commit --quiet --message=release
        exec git daemon --export-all --base-path=/repositories";

#[test]
#[ignore = "needs a cluster"]
fn second_import_keeps_the_data_of_redis() -> Result<()> {
    let (sdk, redis) = (image("bittensor-10")?, image("redis")?);
    let user = User::new(Subnet::start("import-again")?)?;
    let subnet = &user.subnet;
    user.deploy_compose(&sdk, &redis, &[EMPTY])?;
    subnet.until_logged(POD, &json!({ "event": "started", "scores": {} }))?;
    subnet.exec(POD, "redis", &["redis-cli", "-a", PASSWORD, "set", "mark", "kept"])?;

    // Without the underscore, the pod gets `hostAliases`.
    subnet.run(&["delete", "secret", "hotkey-owner-validator"])?;
    user.write(
        "subnet/compose.yaml",
        &COMPOSE.replace("subnet_redis", "cache").replace("--interval 3", "--label second"),
    )?;
    user.deploy("validator", &["subnet/compose.yaml", "--env=REDIS_HOST=redis"])?;
    subnet.until_logged(POD, &json!({ "labels": ["second", "$(NETUID) $$", PASSWORD] }))?;
    subnet.until_logged(POD, &json!({ "event": "started" }))?;
    let has_mark = || {
        let mark = subnet.exec(POD, "redis", &["redis-cli", "-a", PASSWORD, "get", "mark"])?;
        ensure!(mark.trim() == "kept", "{mark}");
        Ok(())
    };
    has_mark()?;

    // Deleting everything in the manifest keeps the data, and applying it again needs no `start`.
    let again = ["subnet/compose.yaml", "--env=REDIS_HOST=redis", "--name=validator", "--network", subnet.name()];
    let manifest = command::run(&mut user.plugin(&again)?)?;
    let mut delete = subnet.world.kubectl.command(&["delete", "--filename=-", "--cascade=foreground"]);
    command::run_with_input(&mut delete, manifest.as_bytes())?;
    subnet.world.kubectl.apply(manifest.as_bytes())?;
    wait_until(PATIENCE, "the data of Redis", has_mark)
}

#[test]
#[ignore = "needs a cluster"]
fn pm2_miner_runs_from_a_git_revision() -> Result<()> {
    let python = image("python")?;
    let user = User::new(Subnet::start("import-git")?)?;
    let subnet = &user.subnet;
    let mount = json!({ "name": "git", "mountPath": "/repositories" });
    let server =
        json!({ "name": "git", "image": python, "command": ["sh", "-euc", GIT_SERVER], "volumeMounts": [mount] });
    let address =
        subnet.serve("git", json!({ "containers": [server], "volumes": [{ "name": "git", "emptyDir": {} }] }), 9418)?;
    let revision = subnet.exec("git", "git", &["git", "-C", "/repositories/subnet", "rev-parse", "HEAD"])?;
    let line = "pm2 start miner.py --cwd neurons -- --netuid 7 --wallet.name owner --wallet.hotkey miner --axon.port 18192 --axon.external_ip 127.0.0.2";
    let repository = format!("--git=git://{address}/subnet");
    user.deploy("miner", &[line, &repository, "--revision", revision.trim(), "--image", &python, EMPTY])?;
    subnet.until_logged("miner-miner", &json!({ "event": "commitment", "success": true })).map(drop)
}

#[test]
#[ignore = "needs a cluster"]
fn miners_of_one_file_keep_their_models_through_a_change_behind_a_rate_limit() -> Result<()> {
    const MINERS: [&str; 2] = ["miner", "miner1"];
    let sdk = image("bittensor-10")?;
    let chain = Chain { miners: &MINERS[1..], limited_block_s: Some(2), ..Chain::default() };
    let rules = json!({ "tempo": 20, "weights_rate_limit": 1, "commit_reveal": true });
    let user = User::new(Subnet::start_chain("import-miners", &rules, &chain)?)?;
    let subnet = &user.subnet;
    let app = |(port, name): (u16, &str)| {
        let args = format!("--netuid 7 --wallet.name owner --wallet.hotkey {name} --axon.port {port}");
        json!({ "name": name, "script": "miner.py", "args": args, "kill_timeout": 1000 })
    };
    user.write("apps.json", &json!({ "apps": (18193..).zip(MINERS).map(app).collect::<Value>() }).to_string())?;
    user.write(".cache/old-model", "copied ")?;
    let notes = user.deploy_all(&["apps.json", "--image", &sdk])?;
    for line in notes.lines().filter(|line| line.trim_start().starts_with("kubectl mycelium ")) {
        user.shell(line)?;
    }
    let program = json!({ "name": "validator", "image": sdk, "args": ["python3", "validator.py"] });
    subnet.deploy("validator", json!({ "wallet": {}, "template": { "spec": { "containers": [program] } } }))?;

    let names = subnet.run(&["get", "miners", "--output=jsonpath={.items[*].metadata.name}"])?;
    let names: Vec<_> = names.split(' ').collect();
    ensure!(names.len() == MINERS.len(), "{notes}");
    let python = |name: &str, code: &str| {
        let code = format!("import os; os.chdir('/root/.cache'); {code}");
        subnet.run(&["exec", &format!("miner-{name}"), "--", "python3", "-c", &code])
    };
    for name in &names {
        until_working(subnet, name)?;
        python(name, "open('new-model', 'w').write('downloaded')")?;
    }
    subnet.until_logged(POD, &json!({ "event": "weights", "success": true }))?;

    let again = ["apps.json", "--image", &sdk, "--env=RELEASE=2", "--network", subnet.name()];
    subnet.world.kubectl.apply(command::run(&mut user.plugin(&again)?)?.as_bytes())?;
    for name in &names {
        wait_until(PATIENCE, &format!("the new pod of {name}"), || python(name, "os.environ['RELEASE']"))?;
        until_working(subnet, name)?;
        let found = python(name, "print(open('old-model').read(), open('new-model').read(), os.environ['RELEASE'])")?;
        ensure!(found.split_whitespace().eq(["copied", "downloaded", "2"]), "{name} has {found}");
    }
    Ok(())
}
