"""Stands in for kubectl in `test_backups.py`. `exec` runs the real sidecar on the directory of the validator's PVC.

`cluster.json` in the working directory maps the name of each validator to the directory of its volume, which is also
the UID of its PVC. Every validator is suspended, and its status acknowledges each hold at once.
"""

import json
import os
import sys
from pathlib import Path
from typing import Any

CREATED = "2020-01-01T00:00:00Z"
HELD = {"type": "Held", "reason": "Held", "message": "", "lastTransitionTime": CREATED}
TEMPORARY_POD = Path("pod.json")


def validator(name: str) -> dict[str, object]:
    """Return a Validator without a pod."""
    template = {"spec": {"containers": [{"name": "main", "image": "subnet:1"}]}}
    spec = {"suspend": True, "state": {"path": "/data"}, "sidecar": {"image": "sidecar"}, "template": template}
    metadata = {"name": name, "namespace": "default", "uid": name}
    record = config_map(f"validator-{name}-holds")
    holds = json.loads(record["data"]["holds.v1.json"]).get("holds", []) if record else []
    status = {"holds": holds, "conditions": [HELD | {"status": str(bool(holds))}]}
    kind = {"apiVersion": "mycelium.network/v1alpha1", "kind": "Validator"}
    return kind | {"metadata": metadata, "spec": spec, "status": status}


def config_map(name: str) -> dict[str, Any] | None:
    """Return a ConfigMap that the plugin has created."""
    file = Path(f"{name}.json")
    return json.loads(file.read_text()) if file.exists() else None


def save_config_map(name: str, data: object) -> None:
    """Create or replace a ConfigMap."""
    metadata = {"name": name, "resourceVersion": "1"}
    content = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
    Path(f"{name}.json").write_text(json.dumps(content))


def get(names: list[str], volumes: dict[str, str]) -> object:
    """Return what `kubectl get` prints, or None for an object that does not exist."""
    kind, _, name = names[0].partition("/")
    if kind.startswith("validators.") and name:
        return {"items": [validator(name)]} if len(names) > 1 else validator(name)
    if kind.startswith("validators."):
        return {"items": [validator(name) for name in volumes]}
    if kind == "persistentvolumeclaim":
        metadata: dict[str, object] = {
            "name": name,
            "uid": volumes[name.removeprefix("data-validator-")],
            "creationTimestamp": CREATED,
        }
        return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {"volumeName": name}}
    if kind == "pod":
        status = {"containerStatuses": [], "conditions": [{"type": "Ready", "status": "True"}]}
        return json.loads(TEMPORARY_POD.read_text()) | {"status": status}
    if kind == "deployments":
        return {"items": [{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "system"}}]}
    return config_map(name) if name else {"items": []}


def main(arguments: list[str]) -> None:
    """Run one command. Only pods and ConfigMaps can be changed."""
    volumes = json.loads(Path("cluster.json").read_text())
    verb, *names = (word for word in arguments if not word.startswith("-"))
    if verb == "get":
        found = get(names, volumes)
        sys.stdout.write("" if found is None else json.dumps(found))
    elif verb == "create":
        created = json.loads(Path(arguments[-1].removeprefix("--filename=")).read_text())
        if created["kind"] == "ConfigMap":
            save_config_map(created["metadata"]["name"], created["data"])
        else:
            TEMPORARY_POD.write_text(json.dumps(created))
    elif verb == "patch" and names[0].startswith("configmap/"):
        save_config_map(names[0].partition("/")[2], json.loads(arguments[-1].removeprefix("--patch="))["data"])
    elif verb == "exec":
        owner = json.loads(TEMPORARY_POD.read_text())["metadata"]["ownerReferences"][0]["name"]
        command = [os.environ["MYCELIUM_SIDECAR"], *arguments[arguments.index("state") : -1], volumes[owner]]
        os.execv(command[0], command)  # noqa: S606


if __name__ == "__main__":
    main(sys.argv[1:])
