"""Upgrades a group and a running cluster from the release f280815, in which a hotkey could sign on one subnet only.

`make test-long ONLY=upgrade` runs these tests. They compile the release from the history of the repository.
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

RELEASE = "f280815"
ROOT = Path(__file__).resolve().parents[2]
BUILT = Path(os.environ["MYCELIUM_SIDECAR"]).parent
EARLIER = BUILT.parent / RELEASE
DEADLINE_S = 600
ENDPOINT = "ws://mycelium-devchain.mycelium-system.svc:9944"
# Nodes of one hotkey, with their Networks. Only the first one signs before the upgrade.
NODES = {"first": "default", "second": "second"}

POST = """
import http.client, os, socket, sys
connection = http.client.HTTPConnection("sidecar")
connection.sock = socket.socket(socket.AF_UNIX)
connection.sock.connect(os.environ["MYCELIUM_SOCKET"])
headers = {"Content-Type": "application/json", "Idempotency-Key": sys.argv[1]}
connection.request("POST", "/v1/commitments", '{"text": "%s"}' % sys.argv[1], headers)
print(connection.getresponse().read().decode())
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


def build_release() -> None:
    """Compile the operator and the sidecar of the release. The chain and the Python package are those of today."""
    if not (EARLIER / "Cargo.toml").exists():
        EARLIER.mkdir(exist_ok=True)
        run("git", "archive", f"--output={EARLIER}.tar", RELEASE)
        run("tar", "--extract", f"--file={EARLIER}.tar", f"--directory={EARLIER}")
    # The release has no profile that compiles fast. Our `.cargo` replaces the one with its patch of a dependency.
    shutil.copytree(ROOT / ".cargo", EARLIER / ".cargo", dirs_exist_ok=True)
    manifest = run("git", "show", f"{RELEASE}:Cargo.toml")
    sections = r"\[patch\.crates-io\].*?\n\n|\[profile\.dev\].*?(?=\[profile\.release\])"
    ours = re.findall(sections, (ROOT / "Cargo.toml").read_text(), re.DOTALL)
    (EARLIER / "Cargo.toml").write_text(manifest + "".join(ours))
    build = ["cargo", "build", "--workspace", "--bin=mycelium-operator", "--bin=mycelium-sidecar"]
    run("env", f"--chdir={EARLIER}", *build, "--target-dir=target")
    for name in ("mycelium-devchain", "wheels"):
        link = EARLIER / "target/debug" / name
        link.unlink(missing_ok=True)
        link.symlink_to(BUILT / name)


def install(source: Path, target: Path) -> str:
    """Install or upgrade the charts of a checkout, and return the tag of its sidecar."""
    tags = dict(re.findall(r"^localhost/mycelium/(\w+):(\S+)", cluster("images", "--target-dir", target), re.MULTILINE))
    helm = ["helm", "upgrade", "--install", "--create-namespace", "--namespace=mycelium-system"]
    cluster(*helm, "mycelium-crds", source / "charts/mycelium-crds")
    until("the CRDs", lambda: cluster("kubectl", "get", "networks,validators") is not None)
    parts = ("operator", "sidecar", "devchain")
    values = [f"--set-string={part}.image.tag={tags[part]}" for part in parts]
    values += [f"--set={part}.image.repository=localhost/mycelium/{part}" for part in parts]
    values += ["--set=devchain.enabled=true", f"--set=network.endpoints={{{ENDPOINT}}}"]
    values += [f"--set-file=devchain.genesis={ROOT}/e2e/quickstart.genesis.json"]
    cluster(*helm, "mycelium", source / "charts/mycelium", *values)
    return str(tags["sidecar"])


def apply(kind: str, name: str, spec: dict[str, object]) -> None:
    """Create a resource of Mycelium."""
    resource = {"apiVersion": "mycelium.network/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}
    cluster("kubectl", "apply", "--filename=-", text=json.dumps(resource))


def create(node: str) -> None:
    """Create a Validator whose container does nothing."""
    container = {
        "name": "main",
        "image": "localhost/mycelium/example:dev",
        "args": ["-c", "import time; time.sleep(1e6)"],
    }
    template = {"spec": {"containers": [container], "terminationGracePeriodSeconds": 1}}
    references = {"hotkeySecretRef": {"name": "hotkey"}, "networkRef": {"name": NODES[node]}}
    apply("Validator", node, {**references, "storage": {"size": "256Mi"}, "template": template})


def pod(node: str) -> Any:  # noqa: ANN401 - JSON
    """The pod of a node."""
    return json.loads(cluster("kubectl", "get", "pod", f"validator-{node}", "--output=json"))


def signer(node: str) -> str:
    """The state of a node's signer."""
    path = f"/api/v1/namespaces/default/pods/validator-{node}:9100/proxy/v1/status"
    return str(json.loads(cluster("kubectl", "get", "--raw", path))["signer"]["state"])


def commit(node: str, key: str) -> tuple[object, object]:
    """Set a commitment from the container of a node, and return its state and its extrinsic."""
    answer = cluster("kubectl", "exec", f"validator-{node}", "--container=main", "--", "python3", "-c", POST, key)
    return json.loads(answer).get("state"), json.loads(answer).get("extrinsic")


def test_group_upgrades_under_load() -> None:
    build_release()
    earlier = EARLIER / "target/debug/mycelium-sidecar"
    run("env", f"MYCELIUM_SIDECAR_BEFORE={earlier}", "e2e/judges/run.py", "--short", "--only", "update")


@pytest.fixture
def _empty_cluster() -> Iterator[None]:
    build_release()
    cluster("down")
    cluster("start")
    yield
    cluster("down")


@pytest.mark.usefixtures("_empty_cluster")
def test_upgrade_never_has_two_signers_and_keeps_the_journal() -> None:
    earlier_tag = install(EARLIER, EARLIER / "target")
    hotkey = re.findall(r'{"accountId.*', (ROOT / "e2e/quickstart.yaml").read_text())[0]
    cluster("kubectl", "create", "secret", "generic", "hotkey", f"--from-literal=hotkey={hotkey}")
    apply("Network", "second", {"netuid": 2, "chain": {"endpoints": [ENDPOINT]}, "allowPrivateAddresses": True})
    create("first")
    until("the first signer", lambda: signer("first") == "held")
    create("second")
    until("the second sidecar", lambda: signer("second") not in ("", "held"))
    until("a commitment", lambda: commit("first", "before")[0] == "finalized")
    before, uid = commit("first", "before"), pod("first")["metadata"]["uid"]

    install(ROOT, BUILT.parent)

    def second_signs() -> bool:
        # The earlier sidecar takes itself for the only signer of the account.
        if signer("second") != "held":
            return False
        assert earlier_tag not in pod("first")["status"]["initContainerStatuses"][0]["image"]
        return True

    until("the second signer", second_signs)
    until("the upgraded first signer", lambda: signer("first") == "held")
    assert pod("first")["metadata"]["uid"] == uid
    assert commit("first", "before") == before
    for node in NODES:
        assert commit(node, "after")[0] == "finalized"
    assert [signer(node) for node in NODES] == ["held", "held"]
