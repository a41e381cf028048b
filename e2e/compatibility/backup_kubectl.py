"""Stands in for kubectl in `test_backups.py`. `exec` runs the real sidecar on the directory of the validator's PVC.

`cluster.json` in the working directory maps the name of each validator to the directory of its volume, which is also
the UID of its PVC. Every validator is suspended.
"""

import json
import os
import sys
from pathlib import Path

CREATED = "2020-01-01T00:00:00Z"
TEMPORARY_POD = Path("pod.json")


def validator(name: str) -> dict[str, object]:
    """Return a Validator without a pod."""
    template = {"spec": {"containers": [{"name": "main", "image": "subnet:1"}]}}
    spec = {"suspend": True, "state": {"path": "/data"}, "sidecar": {"image": "sidecar"}, "template": template}
    metadata = {"name": name, "namespace": "default", "uid": name}
    return {"apiVersion": "mycelium.network/v1alpha1", "kind": "Validator", "metadata": metadata, "spec": spec}


def annotations(claim: str) -> dict[str, str]:
    """Return the annotations that patches have set on a PVC."""
    file = Path(f"{claim}.json")
    return json.loads(file.read_text()) if file.exists() else {}


def annotate(claim: str, patch: str) -> None:
    """Apply the annotations of a merge patch to a PVC."""
    merged = annotations(claim) | json.loads(patch)["metadata"]["annotations"]
    Path(f"{claim}.json").write_text(json.dumps({name: value for name, value in merged.items() if value}))


def get(names: list[str], volumes: dict[str, str]) -> object:
    """Return what `kubectl get` prints, or None for an object that does not exist."""
    kind, _, name = names[0].partition("/")
    if kind == "validators.mycelium.network":
        return {"items": [validator(name)]} if len(names) > 1 else validator(name)
    if kind.startswith("validators."):
        return {"items": [validator(name) for name in volumes]}
    if kind == "persistentvolumeclaim":
        metadata: dict[str, object] = {
            "name": name,
            "uid": volumes[name.removeprefix("data-validator-")],
        }
        metadata |= {"creationTimestamp": CREATED, "annotations": annotations(name)}
        return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {"volumeName": name}}
    if kind == "pod":
        status = {"containerStatuses": [], "conditions": [{"type": "Ready", "status": "True"}]}
        return json.loads(TEMPORARY_POD.read_text()) | {"status": status}
    if kind == "deployments":
        return {"items": [{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "system"}}]}
    return None if name else {"items": []}


def main(arguments: list[str]) -> None:
    """Run one command. Those that change objects do nothing, apart from annotating a PVC."""
    volumes = json.loads(Path("cluster.json").read_text())
    verb, *names = (word for word in arguments if not word.startswith("-"))
    if verb == "get":
        found = get(names, volumes)
        sys.stdout.write("" if found is None else json.dumps(found))
    elif verb == "create":
        TEMPORARY_POD.write_text(Path(arguments[-1].removeprefix("--filename=")).read_text())
    elif verb == "patch" and names[0].startswith("persistentvolumeclaim/"):
        annotate(names[0].partition("/")[2], arguments[-1].removeprefix("--patch="))
    elif verb == "exec":
        owner = json.loads(TEMPORARY_POD.read_text())["metadata"]["ownerReferences"][0]["name"]
        command = [os.environ["MYCELIUM_SIDECAR"], *arguments[arguments.index("state") : -1], volumes[owner]]
        os.execv(command[0], command)  # noqa: S606


if __name__ == "__main__":
    main(sys.argv[1:])
