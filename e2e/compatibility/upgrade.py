"""Upgrades a group and a running cluster from the last release.

`make test-long ONLY=upgrade` runs these tests. They compile that release from the history of the repository.
"""

import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

RELEASE = "187c083b"
PROGRAMS = ["kubectl-mycelium", "mycelium-operator", "mycelium-sidecar"]
ROOT = Path(__file__).resolve().parents[2]
BUILT = Path(os.environ["MYCELIUM_SIDECAR"]).parent
DEADLINE_S = 600

# Counts its starts in the directory of its scores, and sets weights on a miner whose UID differs between the subnets.
VALIDATOR = """
import contextlib, http.client, os, socket, time
weights = '{"hotkeys": ["5GCXWsxB5sFPD7jAEw8rtMS2ejJS9nCVJJuxUALWBt6WQcMU"], "weights": [1]}'
with open("/scores/starts", "a") as starts:
    starts.write("x")
while True:
    with contextlib.suppress(OSError, http.client.HTTPException):
        connection = http.client.HTTPConnection("sidecar")
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(os.environ["MYCELIUM_SOCKET"])
        connection.request("POST", "/v1/weights", weights, {"Content-Type": "application/json"})
        print(connection.getresponse().status, flush=True)
    time.sleep(5)
"""


def run(*command: object, text: str | None = None) -> str:
    """Run a command that must succeed, and return its output."""
    words = [str(word) for word in command]
    done = subprocess.run(words, cwd=ROOT, input=text, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{words}: {done.stdout}{done.stderr}")
    return done.stdout


def cluster(*arguments: object, text: str | None = None) -> str:
    """Run `mycelium-cluster`."""
    return run(BUILT / "mycelium-cluster", *arguments, text=text)


def until(what: str, probe: Callable[[], bool]) -> None:
    """Wait for a state. A command that fails counts as a state that is not reached yet."""
    deadline, problem = time.monotonic() + DEADLINE_S, ""
    while time.monotonic() < deadline:
        try:
            if probe():
                return
        except RuntimeError as error:
            problem = str(error)
        time.sleep(0.5)
    raise TimeoutError(f"{what}: {problem}\n{cluster('kubectl', 'describe', 'validators')}")


@pytest.fixture(scope="module")
def earlier() -> Path:
    """The source of the release, with its programs. The chain and the Python package are today's."""
    source = BUILT.parent / RELEASE
    programs = source / "target/debug"
    if not all((programs / name).exists() for name in PROGRAMS):
        shutil.rmtree(source, ignore_errors=True)
        source.mkdir()
        run("git", "archive", f"--output={source}.tar", RELEASE)
        run("tar", "--extract", f"--file={source}.tar", f"--directory={source}")
        build = ["cargo", "build", "--workspace", *(f"--bin={name}" for name in PROGRAMS)]
        run("env", f"--chdir={source}", *build, f"--target-dir={programs.parent}")
    for name in ("mycelium-devchain", "wheels"):
        (programs / name).unlink(missing_ok=True)
        (programs / name).symlink_to(BUILT / name)
    return source


def install(source: Path, target: Path) -> str:
    """Install or upgrade the charts of a checkout, and return the tag of its sidecar."""
    tags = dict(re.findall(r"^localhost/mycelium/(\w+):(\S+)", cluster("images", "--target-dir", target), re.MULTILINE))
    helm = ["helm", "upgrade", "--install", "--create-namespace", "--namespace=mycelium-system"]
    cluster(*helm, "mycelium-crds", source / "charts/mycelium-crds")
    until("the CRDs", lambda: cluster("kubectl", "get", "networks,validators") is not None)
    parts = ("operator", "sidecar", "devchain")
    values = [f"--set-string={part}.image.tag={tags[part]}" for part in parts]
    values += [f"--set={part}.image.repository=localhost/mycelium/{part}" for part in parts]
    values += ["--set=devchain.enabled=true", f"--set-file=devchain.genesis={ROOT}/e2e/quickstart.genesis.json"]
    cluster(*helm, "mycelium", source / "charts/mycelium", *values)
    return str(tags["sidecar"])


def apply(kind: str, name: str, spec: dict[str, object]) -> None:
    """Create a resource of Mycelium."""
    resource = {"apiVersion": "mycelium.network/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}
    cluster("kubectl", "apply", "--filename=-", text=json.dumps(resource))


def pod(node: str) -> Any:  # noqa: ANN401 - JSON
    """The pod of a node."""
    return json.loads(cluster("kubectl", "get", "pod", f"validator-{node}", "--output=json"))


@pytest.mark.parametrize("judge", ["update", "mixed"])
def test_group_upgrades_under_load_and_survives_faults_with_mixed_members(earlier: Path, judge: str) -> None:
    sidecar = earlier / "target/debug/mycelium-sidecar"
    run("env", f"MYCELIUM_SIDECAR_BEFORE={sidecar}", "e2e/judges/run.py", "--short", "--only", judge)


@pytest.fixture
def _empty_cluster() -> Iterator[None]:
    cluster("down")
    cluster("start")
    hotkey = re.findall(r'{"accountId.*', (ROOT / "e2e/quickstart.yaml").read_text())[0]
    cluster("kubectl", "create", "secret", "generic", "hotkey", f"--from-literal=hotkey={hotkey}")
    yield
    cluster("down")


@pytest.fixture
def publish(_empty_cluster: None) -> Iterator[Callable[[str], str]]:
    """Start a registry in the cluster's network. The function gives its tag to an image, and returns the digest."""
    run("make", os.environ["DOCKER_REGISTRY"])
    home = Path(cluster("kubeconfig").strip()).parent
    address = registry_address()
    settings = home / "config/registries" / address
    settings.mkdir(parents=True)
    (settings / "hosts.toml").write_text(f'server = "http://{address}"\n[host."http://{address}"]\n')
    config = {
        "version": "0.1",
        "http": {"addr": address},
        "storage": {"filesystem": {"rootdirectory": f"{home}/blobs"}},
    }
    (home / "registry.json").write_text(json.dumps(config))
    command = ["nsenter", f"--net={home}/network", os.environ["DOCKER_REGISTRY"], "serve", f"{home}/registry.json"]
    ctr = ["ctr", f"--address={next(home.glob('run/*/containerd.sock'))}", "--namespace=k8s.io", "images"]

    def push(image: str) -> str:
        until("the registry", lambda: bool(run(*ctr, "push", "--plain-http", f"{address}/subnet:latest", image)))
        return str(re.findall(r"sha256:\w{64}", run(*ctr, "list", f"name=={image}"))[0])

    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        yield push
        server.terminate()


def registry_address() -> str:
    """The address of the cluster's machine, with a free port."""
    return cluster("kubectl", "get", "nodes", "--output=jsonpath={.items[0].status.addresses[0].address}") + ":5000"


def status() -> Any:  # noqa: ANN401 - JSON
    """The status of the validator with updates."""
    return json.loads(cluster("kubectl", "get", "validator", "first", "--output=json")).get("status", {})


def revisions(history: list[dict[str, Any]]) -> set[tuple[int, str, str]]:
    """Number, images and result of each revision."""
    return {(one["revision"], str(one["images"]), one["result"]) for one in history}


def in_program(code: str, name: str = "first") -> str:
    """The output of Python code in a validator's container."""
    return cluster("kubectl", "exec", f"validator-{name}", "--container=main", "--", "python3", "-c", code).strip()


def has_set_weights_with(digest: str) -> bool:
    """Whether the pod has this image, and its trial has ended."""
    current = {one["type"] for one in status().get("conditions", []) if one["status"] == "True"}
    running = pod("first")["status"].get("containerStatuses", [{}])[0].get("imageID", "")
    return (
        digest in running + pod("first")["spec"]["containers"][0]["image"]
        and current >= {"Ready", "ImageCurrent", "UpToDate"}
        and status().get("watchdog", {}).get("proof") == "Weights"
    )


def test_validator_keeps_its_pod_scores_and_history_and_takes_an_update(
    earlier: Path, publish: Callable[[str], str]
) -> None:
    earlier_tag = install(earlier, earlier / "target")
    first, second, third = (
        cluster("subnet-image", name).strip() for name in ("bittensor-10", "python", "bittensor-11")
    )
    digest = publish(first)
    container = {
        "name": "main",
        "image": f"{registry_address()}/subnet:latest",
        "command": ["python3", "-c", VALIDATOR],
    }
    spec: dict[str, object] = {
        "hotkeySecretRef": {"name": "hotkey"},
        "state": {"path": "/scores"},
        "updates": {"intervalSeconds": 10, "plainHttp": True},
        "template": {"spec": {"containers": [container], "terminationGracePeriodSeconds": 1}},
    }
    apply("Validator", "first", spec)
    until("the first weights", lambda: has_set_weights_with(digest))
    digest = publish(second)
    until("an update by the earlier operator", lambda: has_set_weights_with(digest))
    starts = "print(len(open('/scores/starts').read()))"
    uid, history, starts_before = pod("first")["metadata"]["uid"], status().get("history"), int(in_program(starts))

    install(ROOT, BUILT.parent)
    until("the new sidecar", lambda: earlier_tag not in pod("first")["status"]["initContainerStatuses"][0]["image"])
    block = status()["neuron"]["lastWeightsBlock"]
    until("new weights", lambda: status()["neuron"]["lastWeightsBlock"] > block and has_set_weights_with(digest))
    assert (pod("first")["metadata"]["uid"], int(in_program(starts))) == (uid, starts_before)
    kept = status()["history"]
    assert any(digest in json.dumps(revision) and revision["result"] == "Proven" for revision in kept)
    assert history
    assert revisions(history) <= revisions(kept)

    digest = publish(third)
    until("an update by the new operator", lambda: has_set_weights_with(digest))
    assert int(in_program(starts)) == starts_before + 1
    assert revisions(status()["history"]) > revisions(kept)


def containers() -> dict[str, tuple[str, str | None, int]]:
    """Pod, process and restart count of each container of the subnets' code, by its name and its pod's name."""
    found = {}
    for one in json.loads(cluster("kubectl", "get", "pods", "--output=json"))["items"]:
        for container in one["status"].get("containerStatuses", []):
            life = (one["metadata"]["uid"], container.get("containerID"), container["restartCount"])
            found[f"{one['metadata']['name']}/{container['name']}"] = life
    return found


def has_settled(sidecar_tag: str) -> bool:
    """Whether each validator and miner is up to date, and its sidecar has this tag."""
    for workload in json.loads(cluster("kubectl", "get", "validators,miners", "--output=json"))["items"]:
        conditions = workload.get("status", {}).get("conditions", [])
        if not {one["type"] for one in conditions if one["status"] == "True"} >= {"Ready", "UpToDate"}:
            return False
    images = cluster("kubectl", "get", "pods", "--output=jsonpath={.items[*].status.initContainerStatuses[0].image}")
    return all(sidecar_tag in image for image in images.split())


def until_all_set_weights() -> None:
    """Wait until each validator has set weights in a later block than any of them so far."""

    def blocks() -> list[int]:
        validators = json.loads(cluster("kubectl", "get", "validators", "--output=json"))["items"]
        return [one["status"]["neuron"]["lastWeightsBlock"] for one in validators]

    latest = max(blocks())
    until("new weights on all subnets", lambda: min(blocks()) > latest)


@pytest.mark.usefixtures("_empty_cluster")
def test_fleet_of_the_last_release_gets_new_defaults_only_with_its_next_pods(earlier: Path) -> None:
    earlier_tag = install(earlier, earlier / "target")
    miner_key = re.findall(r'{"accountId.*', (ROOT / "e2e/quickstart.yaml").read_text())[3]
    cluster("kubectl", "create", "secret", "generic", "miner", f"--from-literal=hotkey={miner_key}")
    for name, netuid in (("second", 2), ("third", 3)):
        apply("Network", name, {"netuid": netuid, "allowPrivateAddresses": True})
    image = "localhost/mycelium/example:dev"
    main = {"name": "main", "image": image, "args": ["-c", VALIDATOR.replace("/scores/starts", "/dev/null")]}
    server = {"name": "server", "image": image, "args": ["-m", "http.server", "8091"]}

    def spec(secret: str, *programs: object, **fields: object) -> dict[str, object]:
        template = {"spec": {"containers": programs, "terminationGracePeriodSeconds": 1}}
        return {"hotkeySecretRef": {"name": secret}, "template": template, **fields}

    apply("Validator", "first", spec("hotkey", main, wallet={}))
    apply("Validator", "second", spec("hotkey", main, server, networkRef={"name": "second"}, wallet={}, state={}))
    apply("Validator", "third", spec("hotkey", main, networkRef={"name": "third"}))
    apply("Miner", "first", spec("miner", server, wallet={}, axon={"exposure": "ClusterIP"}))
    until("the fleet", lambda: has_settled(earlier_tag) and status().get("watchdog", {}).get("proof") == "Weights")
    until_all_set_weights()
    before = containers()
    assert len(before) == 5

    tag = install(ROOT, BUILT.parent)
    until("the new sidecars", lambda: has_settled(tag))
    until_all_set_weights()
    until("a settled fleet", lambda: has_settled(tag))
    assert containers() == before

    def replace_pod() -> None:
        uid = pod("first")["metadata"]["uid"]
        cluster("kubectl", "delete", "pod", "validator-first")
        until("the next pod", lambda: pod("first")["metadata"]["uid"] != uid and in_program("print(1)") == "1")

    files = "[pathlib.Path.home() / '.bittensor' / name for name in ('miners/scores', 'scores')]"
    replace_pod()
    in_program(f"import pathlib; [file.write_text('7') for file in {files}]")
    replace_pod()
    assert in_program(f"import pathlib; print(*[file.read_text() for file in {files}])") == "7 7"


def plugin_environment() -> dict[str, str]:
    """The environment in which a plugin finds the cluster and its kubectl."""
    path = f"{os.environ['MYCELIUM_HOME']}/bin:{os.environ['PATH']}"
    return {"KUBECONFIG": cluster("kubeconfig").strip(), "PATH": path}


def mycelium(programs: Path, *arguments: object) -> str:
    """Run the plugin from a directory of programs."""
    variables = [f"{name}={value}" for name, value in plugin_environment().items()]
    return run("env", *variables, programs / "kubectl-mycelium", *arguments)


def import_with_data(programs: Path, home: Path, name: str, network: str, secret: str) -> str:
    """Import a Compose validator whose scores are in `home/data`, apply its manifest, and return the manifest."""
    service = {
        "image": "localhost/mycelium/example:dev",
        "command": ["-c", VALIDATOR],
        "volumes": ["./data:/scores"],
        "stop_grace_period": "1s",
    }
    (home / "compose.json").write_text(json.dumps({"services": {"main": service}}))
    (home / "data").mkdir(exist_ok=True)
    (home / "data/scores").write_text("7")
    flags = [f"--name={name}", f"--network={network}", f"--hotkey-secret={secret}", "--volume-size=256Mi"]
    manifest = mycelium(programs, "import", home / "compose.json", "--role=validator", "--with-data", *flags)
    cluster("kubectl", "apply", "--filename=-", text=manifest)
    until("the waiting pod", lambda: "nodeName" in pod(name)["spec"])
    return manifest


def revert_migration(name: str) -> None:
    """Send the patch with which the release's `adopt --back` suspends a validator."""
    annotations = {"mycelium.network/migration-reverted": "true"}
    patch = json.dumps({"metadata": {"annotations": annotations}, "spec": {"suspend": True}})
    cluster("kubectl", "patch", "validator", name, "--type=merge", "--field-manager=mycelium-plugin", "--patch", patch)
    cluster("kubectl", "wait", "--for=delete", f"pod/validator-{name}", f"--timeout={DEADLINE_S}s")


def delete_with_volumes(name: str) -> None:
    """Delete an imported validator and its data."""
    claims = cluster("kubectl", "get", "persistentvolumeclaims", "--output=name").split()
    cluster("kubectl", "delete", f"validator/{name}", *(claim for claim in claims if f"validator-{name}" in claim))


def until_started(name: str, times: int) -> None:
    """Wait until a validator runs on the copied scores, and has started exactly this often."""
    code = "print(open('/scores/scores').read(), len(open('/scores/starts').read()))"
    until(f"start {times} of {name}", lambda: in_program(code, name) == f"7 {times}")


def holds(name: str) -> list[str]:
    """The reasons of a validator's holds."""
    return cluster("kubectl", "get", "validator", name, "--output=jsonpath={.status.holds[*].reason}").split()


def hold_with_earlier_plugin(programs: Path, home: Path) -> str:
    """Create one validator in each held state, and `first`, which runs. Return the manifest of `first`."""
    manifests = {}
    for name, netuid in (("first", 1), ("restored", 2), ("reverted", 3)):
        network = "default" if netuid == 1 else name
        if netuid != 1:
            apply("Network", network, {"netuid": netuid, "allowPrivateAddresses": True})
        manifests[name] = import_with_data(programs, home, name, network, "hotkey")
        mycelium(programs, "copy", name, home / "data", "/scores")
        mycelium(programs, "start", name)
        until_started(name, 1)
    mycelium(programs, "backup", "all", home / "backup")
    delete_with_volumes("restored")
    cluster("kubectl", "delete", "network", "restored")
    mycelium(programs, "restore", "all", home / "backup", "restored", "--yes")
    revert_migration("reverted")

    keys = re.findall(r'{"accountId.*', (ROOT / "e2e/quickstart.yaml").read_text())
    for name, key in (("waiting", keys[1]), ("copied", keys[2])):
        cluster("kubectl", "create", "secret", "generic", name, f"--from-literal=hotkey={key}")
        import_with_data(programs, home, name, "default", name)
    mycelium(programs, "copy", "copied", home / "data", "/scores")
    return manifests["first"]


@pytest.mark.usefixtures("_empty_cluster")
def test_validators_that_the_last_release_held_wait_for_their_commands(earlier: Path, tmp_path: Path) -> None:
    earlier_tag = install(earlier, earlier / "target")
    manifest = hold_with_earlier_plugin(earlier / "target/debug", tmp_path)
    uid = pod("first")["metadata"]["uid"]
    with pytest.raises(RuntimeError, match="kubectl mycelium install"):
        mycelium(BUILT, "start", "copied")

    install(ROOT, BUILT.parent)
    expected = {
        "first": [],
        "waiting": ["WaitingForData"],
        "copied": ["WaitingForData"],
        "restored": ["RestoreUnconfirmed"],
        "reverted": ["MigrationReverted"],
    }
    until("the holds", lambda: {name: holds(name) for name in expected} == expected)
    until("the new sidecar", lambda: earlier_tag not in pod("first")["status"]["initContainerStatuses"][0]["image"])
    for name, refusal in (("waiting", "no data was copied"), ("restored", "old server"), ("reverted", "old process")):
        with pytest.raises(RuntimeError, match=refusal):
            mycelium(BUILT, "start", name)
    cluster("kubectl", "apply", "--filename=-", text=manifest)
    assert {name: holds(name) for name in expected} == expected
    assert [name for name, (_, process, _) in containers().items() if process] == ["validator-first/main"]

    mycelium(BUILT, "copy", "waiting", tmp_path / "data", "/scores")
    mycelium(BUILT, "start", "waiting")
    mycelium(BUILT, "start", "copied")
    mycelium(BUILT, "restore", "all", tmp_path / "backup", "restored", "--yes", "--old-server-is-off")
    mycelium(BUILT, "start", "reverted", "--force")
    for name, times in {"first": 1, "waiting": 1, "copied": 1, "restored": 2, "reverted": 2}.items():
        until_started(name, times)
        assert holds(name) == []
    assert pod("first")["metadata"]["uid"] == uid

    cluster("kubectl", "delete", "validator", "first")
    cluster("kubectl", "apply", "--filename=-", text=manifest)
    until_started("first", 2)


@pytest.mark.usefixtures("_empty_cluster")
def test_lone_validator_has_its_store_after_a_failed_trial_of_the_new_sidecar(earlier: Path) -> None:
    earlier_tag = install(earlier, earlier / "target")
    # While the file exists, the program sets no weights through the new sidecar, whose status has the field `local`.
    check = """connection.request("GET", "/v1/status")
        if b'"local":' in connection.getresponse().read() and os.path.exists("/scores/idle"):
            raise OSError
        """
    program = VALIDATOR.replace("connection.request", f"{check}connection.request")
    main = {"name": "main", "image": "localhost/mycelium/example:dev", "args": ["-c", program]}
    template = {"spec": {"containers": [main], "terminationGracePeriodSeconds": 1}}
    spec = {"hotkeySecretRef": {"name": "hotkey"}, "state": {"path": "/scores"}, "template": template}
    apply("Validator", "first", {**spec, "watchdog": {"retries": False}})
    until("the first weights", lambda: status().get("watchdog", {}).get("proof") == "Weights")
    store = "from mycelium.store import Store; store = Store();"
    in_program(f"{store} store.put('shared/a', 'kept'); open('/scores/idle', 'w')")

    def runs(tag: str, state_version: int) -> bool:
        command = ["exec", "validator-first", "--container=sidecar", "--", "mycelium-sidecar", "status", "-o", "json"]
        group = json.loads(cluster("kubectl", *command))["group"] or {}
        has_image = tag in pod("first")["status"]["initContainerStatuses"][0]["image"]
        return has_image and (group.get("role"), group.get("state_version")) == ("leader", state_version)

    tag = install(ROOT, BUILT.parent)
    until("the new sidecar", lambda: runs(tag, 2))
    until("the rollback", lambda: runs(earlier_tag, 2))
    assert in_program(f"{store} print(store.get('shared/a'))") == "b'kept'"

    in_program("import os; os.remove('/scores/idle')")
    mycelium(BUILT, "retry", "first")
    until("the new version of the state", lambda: runs(tag, 3))
    assert in_program(f"{store} print(store.get('shared/a'))") == "b'kept'"
