"""The hook gets into a process, however that is started, and changes little else."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from world import ROOT, TESTS, Node, World, output, python, until

long = pytest.mark.long
HOOK = ROOT / "sidecar/hook"
SIGN = TESTS / "programs/sign.py"


def test_sidecar_contains_every_file_of_the_hook() -> None:
    listed = re.findall(r'\("([^"]+)", include_str!\("src/\1"\)\)', (HOOK / "files.rs").read_text())
    assert sorted(listed) == sorted(str(path.relative_to(HOOK / "src")) for path in (HOOK / "src").rglob("*.py"))


def with_hook(code: str, *path: Path, **variables: str) -> str:
    """Run code with the source of the hook, which needs no wallet until a library is imported."""
    variables["PYTHONPATH"] = os.pathsep.join(map(str, (HOOK / "src", *path)))
    return output(python("bittensor-10"), "-B", "-c", code, env=variables)


def test_process_without_a_library_loads_only_the_finder() -> None:
    code = "import sys; print(*sys.modules)"
    added = set(with_hook(code).split()) - set(output(python("bittensor-10"), "-c", code, env={}).split())
    assert {name for name in added if "mycelium" in name} == {"mycelium_hook"}
    assert not added & {"json", "re", "socket", "threading", "typing"}


def in_container(command: list[str], **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a command as process 1, with the source of the hook."""
    unshare = ["unshare", "--map-root-user", "--pid", "--mount-proc", "--kill-child"]
    if not shutil.which("unshare") or subprocess.run([*unshare, "true"], check=False).returncode:
        pytest.skip("this user cannot create namespaces with `unshare`")
    variables |= {"PATH": os.environ["PATH"], "PYTHONPATH": str(HOOK / "src")}
    # Unlike a container, a background job of a shell inherits an ignored SIGINT.
    command = ["env", "--default-signal=INT", *command]
    return subprocess.run([*unshare, *command], env=variables, capture_output=True, text=True, check=False, timeout=30)


def test_sigterm_ends_process_one_and_its_children_as_usual() -> None:
    code = """
import os, signal
if (child := os.fork()) == 0:
    os.kill(os.getpid(), signal.SIGTERM)
    os._exit(0)
print(os.getpid(), os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
os.kill(1, signal.SIGTERM) if os.getpid() == 1 else None
print("survived")
"""
    ended = in_container([str(python("bittensor-10")), "-B", "-c", code])
    assert (ended.stdout, ended.returncode) == ("1 -15\n", 143), ended.stderr


@pytest.mark.parametrize(("stop", "last_words", "status"), [("SIGTERM", "", 143), ("SIGINT", "saved\n", 7)])
@pytest.mark.parametrize("is_below_uv", [False, True])
def test_init_reaps_orphans_and_forwards_the_stop(stop: str, last_words: str, status: int, is_below_uv: bool) -> None:
    code = """
import os, signal, subprocess, time
orphans = subprocess.check_output("for _ in $(seq 40); do sleep 0.1 & echo $!; done", shell=True, text=True).split()
while any(os.path.exists(f"/proc/{orphan}") for orphan in orphans):
    time.sleep(0.01)
print(len(orphans), "reaped", flush=True)
try:
    os.kill(os.getppid(), signal.SIGTERM)
    time.sleep(60)
except KeyboardInterrupt:
    print("saved")
    raise SystemExit(7)
"""
    command = [str(python("bittensor-10")), "-B", "-c", code]
    if is_below_uv:
        uv = str(Path(sys.executable).with_name("uv"))
        command = [uv, "run", "--no-project", "--offline", "--no-cache", "--python", command[0], *command]
    ended = in_container(command, MYCELIUM_INIT=stop)
    assert (ended.stdout, ended.returncode) == (f"40 reaped\n{last_words}", status), ended.stderr


def test_hidden_sitecustomize_runs_once(tmp_path: Path) -> None:
    second_copy = shutil.copytree(HOOK / "src", tmp_path / "copy")
    (tmp_path / "sitecustomize.py").write_text("print('hidden')")
    assert with_hook("import sitecustomize", second_copy, tmp_path) == "hidden"


@pytest.mark.parametrize("home", ["empty", "mounted", "taken", "missing"])
def test_home_has_the_directory_of_the_pod(tmp_path: Path, home: str) -> None:
    own, pods = tmp_path / "own", tmp_path / "pod"
    (pods / ".bittensor").mkdir(parents=True)
    if home != "missing":
        own.mkdir()
    if home == "mounted":
        (own / ".bittensor").symlink_to(pods / ".bittensor")
    if home == "taken":
        (own / ".bittensor").mkdir()

    code = "import os, site; print(os.environ['HOME'], os.environ.get('PYTHONUSERBASE', site.USER_BASE))"
    found, packages = map(Path, with_hook(code, HOME=str(own), MYCELIUM_HOME_DIR=str(pods)).split())
    assert found == (own if home in ("empty", "mounted") else pods)
    assert (found / ".bittensor").samefile(pods / ".bittensor")
    assert packages == own / ".local"


def copy_interpreter(environment: str, prefix: Path) -> Path:
    """Give an interpreter a prefix of its own. Return the path at which a pod would mount the hook."""
    code = "import sys; print(sys.base_prefix, '%d%d' % sys.version_info[:2])"
    base, version = output(python(environment), "-c", code).split()
    for directory in (prefix / "bin", prefix / "lib"):
        directory.mkdir(parents=True)
    shutil.copy(python(environment), prefix / "bin/python")
    for entry in Path(base, "lib").iterdir():
        (prefix / "lib" / entry.name).symlink_to(entry)
    return prefix / f"lib/python{version}.zip"


def test_environment_of_uv_gets_the_hook_with_any_prefix(world: World, validator: Node, tmp_path: Path) -> None:
    prefix, venv, uv = tmp_path / "prefix", tmp_path / "venv", Path(sys.executable).with_name("uv")
    mount = copy_interpreter("bittensor-10", prefix)
    output(uv, "venv", "--offline", "--python", prefix / "bin/python", venv, env=validator.environment())
    packages = next(python("bittensor-10").parent.parent.glob("lib/*/site-packages"))
    (next(venv.glob("lib/*/site-packages")) / "sdk.pth").write_text(str(packages))

    def signs(*start: object, **variables: str) -> bool:
        command = [*start, venv / "bin/python", SIGN, validator.home, "cold", "hot"]
        return world.start("sign", command, validator.environment() | variables).finish() == 0

    assert not signs()
    assert signs(PYTHONPATH=f"{validator.hook}:{tmp_path}")
    assert signs(uv, "run", "--offline", "--no-project", "--python", UV_ENV_FILE=str(validator.hook / "uv.env"))
    mount.symlink_to(validator.hook)
    assert signs()


@pytest.mark.parametrize(
    "environment",
    ["bittensor-10", pytest.param("bittensor-9@3.9", marks=long), pytest.param("bittensor-10@3.12", marks=long)],
)
def test_zip_directory_needs_no_variable(world: World, validator: Node, tmp_path: Path, environment: str) -> None:
    prefix, venv = tmp_path / "prefix", tmp_path / "venv"
    copy_interpreter(environment, prefix).symlink_to(validator.hook)
    (venv / "bin").mkdir(parents=True)
    (venv / "pyvenv.cfg").write_text(f"home = {prefix / 'bin'}\n")
    (venv / "bin/python").symlink_to(prefix / "bin/python")
    (venv / "lib").symlink_to(python(environment).parent.parent / "lib")

    program = world.start("sign", [venv / "bin/python", "-I", SIGN, validator.wallets, "default", "default"], {})
    assert program.event("signed")["by"] == world.validator.address


@long
def test_uv_run_keeps_the_hook(world: World, validator: Node) -> None:
    uv = [os.environ["UV"], "run", "--offline", "--no-project", "--python", python("bittensor-10"), SIGN]
    assert validator.run(*uv).event("signed")["by"] == world.validator.address

    # In a pod, only this variable brings the hook to an interpreter that uv has installed.
    variables = validator.environment() | {"UV_ENV_FILE": str(validator.hook / "uv.env")}
    program = world.start("uv", [*uv, validator.wallets, "default", "default"], variables)
    assert program.event("signed")["by"] == world.validator.address


@long
@pytest.mark.parametrize("order", ["pm2 starts exec", "exec starts pm2"])
def test_pm2_keeps_the_hook(world: World, validator: Node, order: str) -> None:
    # The file `touch` and the variable prevent that pm2 checks for new versions.
    (validator.home / ".pm2").mkdir()
    (validator.home / ".pm2/touch").touch()
    variables = validator.environment() | {"PM2_DISABLE_VERSION_CHECK": "true"}
    pm2, log, wrapper = os.environ["PM2"], world.directory / "pm2.log", validator.wrapper()
    options = ["--name", "validator", "--no-autorestart", "--output", log, "--error", log]
    if order == "pm2 starts exec":
        command = [pm2, "start", wrapper[0], *options, "--", *wrapper[1:], python("bittensor-10"), SIGN]
    else:
        command = [*wrapper, pm2, "start", SIGN, "--interpreter", python("bittensor-10"), *options]
    try:
        output(*command, env=variables)
        line = until("the output", lambda: log.exists() and log.read_text().endswith("\n") and log.read_text())
        assert json.loads(line)["by"] == world.validator.address
    finally:
        output(pm2, "kill", env=variables)
