"""The Flux manifests in the manual match Flux's schemas, and their values install the charts."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import jsonschema
import pytest
import yaml

ROOT = Path(__file__).resolve().parents[2]
BLOCK = (ROOT / "docs/gitops.md").read_text().partition("```yaml\n")[2].partition("```")[0]
MANIFESTS = [one for one in yaml.safe_load_all(BLOCK) if "fluxcd.io" in one["apiVersion"]]
# Each controller publishes its CRDs in its Go module.
CONTROLLERS = {"source": "v1.10.4", "helm": "v1.7.3", "kustomize": "v1.10.4"}


def schema_of(manifest, directory):
    group, version = manifest["apiVersion"].split("/")
    controller = group.partition(".")[0]
    module = f"github.com/fluxcd/{controller}-controller@{CONTROLLERS[controller]}"
    answer = subprocess.check_output(["go", "mod", "download", "-json", module], cwd=directory)
    files = (Path(json.loads(answer)["Dir"]) / "config/crd/bases").glob("*.yaml")
    crds = [yaml.safe_load(file.read_text())["spec"] for file in files]
    (crd,) = (one for one in crds if one["names"]["kind"] == manifest["kind"])
    (served,) = (one for one in crd["versions"] if one["name"] == version and one["served"])
    return closed(served["schema"]["openAPIV3Schema"])


def closed(schema):
    """The schema without room for unknown fields, which Kubernetes would drop silently."""
    for field in schema.get("properties", {}).values():
        closed(field)
    if "items" in schema:
        closed(schema["items"])
    if "properties" in schema:
        schema["additionalProperties"] = False
    return schema


@pytest.mark.parametrize("manifest", MANIFESTS, ids=lambda one: f"{one['kind']}-{one['metadata']['name']}")
def test_manifest_matches_the_schema(manifest, tmp_path):
    schema = schema_of(manifest, tmp_path)
    jsonschema.validate(manifest, schema)
    with pytest.raises(jsonschema.ValidationError, match="intervall"):
        jsonschema.validate(manifest | {"spec": manifest["spec"] | {"intervall": "1h"}}, schema)


def test_charts_render_with_the_revision_that_flux_adds_to_their_version(tmp_path):
    releases = [one["spec"] for one in MANIFESTS if one["kind"] == "HelmRelease"]
    assert releases
    for release in releases:
        source = ROOT / release["chart"]["spec"]["chart"]
        chart = shutil.copytree(source, tmp_path / source.name)
        metadata = yaml.safe_load((chart / "Chart.yaml").read_text())
        metadata["version"] += "+0123456789ab.1"
        (chart / "Chart.yaml").write_text(yaml.safe_dump(metadata))
        command = [os.environ["HELM"], "template", chart, "--kube-version=1.33.0", "--values=-"]
        rendered = subprocess.check_output(command, input=json.dumps(release.get("values", {})), text=True)
        objects = [one for one in yaml.load_all(rendered, yaml.BaseLoader) if one]
        assert objects
        labels = [value for one in objects for value in one["metadata"].get("labels", {}).values()]
        assert [value for value in labels if "+" in value] == []
