"""The installer of `spec.source` as processes, with a git server and a package index on this machine."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import forge
from world import ROOT

VERSION = "python -c 'import scoring; print(scoring.VERSION)'"


class Node:
    """The owner's repository, and the volume of a node that runs it."""

    def __init__(self, directory, server):
        self.directory, self.server = directory, server
        self.owner, self.root = directory / "subnet.git", directory / "volume"
        self.tree = self.root / "subnet"
        self.url = f"http://127.0.0.1:{int(server.stdout.readline())}"
        self.settings = {"repository": f"{self.url}/subnet.git", "install": None, "packages": []}
        self.login = {"SOURCE_USERNAME": "\ufeffUSER\r\n", "SOURCE_PASSWORD": "PASSWORD\n"}
        self.env = {
            # uv is beside the Python of the tests.
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(self.root / "home"),
            "PIP_INDEX_URL": f"{self.url}/simple/",
            "PIP_CONFIG_FILE": os.devnull,
        }
        for role in ("AUTHOR", "COMMITTER"):
            self.env |= {f"GIT_{role}_NAME": "owner", f"GIT_{role}_EMAIL": "owner@git.example"}
        self.owner.mkdir()
        (self.root / "home").mkdir(parents=True)
        forge.publish(directory, "scoring", 1)

    def commit(self, script):
        """Change the repository with a shell script, and return the commit."""
        script = f"git init -qb main; {script}; git add -A; git commit -qm next; git rev-parse HEAD"
        return subprocess.check_output(["/bin/sh", "-ec", script], cwd=self.owner, env=self.env, text=True).strip()

    def step(self, name, *command, **env):
        root = self.root / "next" if name == "prepare" else self.root
        root.mkdir(exist_ok=True)
        settings = {**self.settings, "root": str(root), "fetched": str(self.directory / "fetched")}
        command = [sys.executable, "-IBSu", ROOT / "operator/installer/src", name, json.dumps(settings), *command]
        cwd = self.tree if name == "run" else self.root
        result = subprocess.run(command, env=self.env | env, cwd=cwd, capture_output=True, text=True, check=False)
        assert "PASSWORD" not in result.stdout + result.stderr
        if result.returncode:
            print(result.stdout, result.stderr)
            raise RuntimeError(result.stderr.strip().rpartition("\n")[2], result.returncode)
        return result.stdout.strip()

    def start(self, commit, *kept, name="main", origin=""):
        """Run the init containers of a new pod."""
        self.step("install", **self.fetch(commit, kept, name), SOURCE_ORIGIN=origin)
        return commit

    def prepare(self, commit, running, paths=()):
        """Run the containers of a download pod, and return its result."""
        result = self.directory / "result"
        result.write_text("")
        env = {"SOURCE_VOLUME": str(self.root), "SOURCE_RUNNING": running, "SOURCE_PATHS": json.dumps(paths)}
        self.step("prepare", **self.fetch(commit, [running], "main"), **env, SOURCE_RESULT=str(result))
        return result.read_text()

    def fetch(self, commit, kept, name):
        shutil.rmtree(self.directory / "fetched", ignore_errors=True)
        release = {"SOURCE_RELEASE": f"{name}@{commit}", "SOURCE_KEPT": " ".join(kept)}
        self.step("fetch", **release, **self.login)
        return release

    def files(self):
        """All that the running program can use."""
        return {path: (path.lstat().st_ino, path.lstat().st_mtime_ns) for path in self.tree.rglob("*")}

    def packages(self):
        return self.run("uv pip freeze --exclude=pip --exclude=setuptools").split()

    def run(self, script):
        return self.step("run", "sh", "-ec", script)

    def stop_servers(self):
        self.server.kill()
        self.server.wait()


@pytest.fixture
def node(tmp_path):
    with subprocess.Popen([sys.executable, forge.__file__, tmp_path], stdout=subprocess.PIPE) as server:
        try:
            yield Node(tmp_path, server)
        finally:
            server.kill()


def test_dependencies_move_only_with_the_code_and_return_without_servers(node):
    first = node.start(node.commit("echo scoring >requirements.txt; echo version = 1 >uv.lock"))
    forge.publish(node.directory, "scoring", 2)
    second = node.start(node.commit("touch code"), first)
    assert node.run(VERSION) == "1"
    for hotfix in "abc":
        node.start(node.commit(f"echo scoring==2 >requirements.txt; touch {hotfix}"), second, first)
    assert node.run(VERSION) == "2"
    assert sorted(one.name[:40] for one in (node.root / "environments").iterdir()) == sorted([first, second])

    with pytest.raises(RuntimeError, match=r"cannot install commit .*no-such-package.*source.install"):
        node.start(node.commit("echo no-such-package >requirements.txt"), second, first)
    node.stop_servers()
    for commit in (second, second, first):
        node.start(commit, second, first)
        assert node.run(f"{VERSION}; git rev-parse HEAD; git status --short").split() == ["1", commit]


def test_next_commit_is_installed_beside_the_program_and_starts_without_servers(node):
    first = node.start(node.commit("echo scoring >requirements.txt"))
    forge.publish(node.directory, "scoring", 2)
    forge.publish(node.directory, "extra", 1)
    before, second = node.files(), node.commit("echo extra >>requirements.txt")
    node.prepare(second, first)
    assert node.files() == before
    node.stop_servers()
    node.start(second, first, origin="copy")
    assert node.packages() == ["extra==1", "scoring==1"]
    node.start(first, first)
    assert node.packages() == ["scoring==1"]


@pytest.mark.parametrize("cause", ["own installation", "edited requirements"])
@pytest.mark.slow
def test_commit_that_cannot_be_installed_beside_the_program_is_only_fetched(node, cause):
    if cause == "own installation":
        node.settings["install"] = "cat version >>installed"
    first = node.start(node.commit("echo 1 >version; touch requirements.txt"))
    if cause == "edited requirements":
        node.run("echo scoring >requirements.txt")
    before, second = node.files(), node.commit("echo 2 >version")
    node.prepare(second, first)
    assert node.files() == before
    shutil.rmtree(node.owner)
    node.start(second, first, origin="copy")
    if cause == "own installation":
        assert node.run("cat installed").split() == ["1", "2"]
    else:
        assert node.packages() == ["scoring==1"]


@pytest.mark.slow
def test_empty_environment_does_not_download_again_what_was_prepared(node):
    first = node.start(node.commit("echo scoring >requirements.txt"))
    forge.publish(node.directory, "extra", 1)
    second = node.commit("echo extra >>requirements.txt")
    node.prepare(second, first)
    files = []
    for origin in ("copy", "empty"):
        node.start(second, first, origin=origin)
        files.append(next(node.tree.glob(".venv/lib/*/site-packages/extra.py")).stat().st_ino)
    assert files[0] == files[1]


def test_update_waits_for_a_change_of_its_paths(node):
    node.settings["install"] = "true"
    first = node.start(node.commit("mkdir code; echo 1 >code/version.py"))
    same = node.commit("touch code/other.py")
    results = [node.prepare(same, first, [path]) for path in ("code/version.py", "code", "mistyped.py")]
    assert results == ["unchanged", "", ""]
    assert node.prepare(node.commit("echo 2 >code/version.py"), first, ["code/version.py"]) == ""


@pytest.mark.parametrize("install", [None, "uv pip install -r requirements.txt"])
@pytest.mark.slow
def test_empty_environment_has_only_what_the_commit_needs_in_its_old_versions(node, install):
    node.settings["install"] = install
    for name in ("replaced", "successor", "added"):
        forge.publish(node.directory, name, 1)
    first = node.start(node.commit("printf 'scoring\\nreplaced' >requirements.txt"))
    node.run("uv pip install added")
    forge.publish(node.directory, "scoring", 2)
    second = node.commit("printf 'scoring\\nsuccessor' >requirements.txt")
    on_copy, in_empty = ["added==1", "replaced==1", "scoring==1", "successor==1"], ["scoring==1", "successor==1"]
    for origin, expected in [("copy", on_copy), ("empty", in_empty)]:
        node.start(second, first, origin=origin)
        assert node.packages() == expected
    third = node.start(node.commit("touch code"), second, first, origin="copy")
    assert node.packages() == in_empty

    # A restart has the last environment, and a retry starts with the copy again.
    node.stop_servers()
    for origin, expected in [("", in_empty), ("copy", on_copy), ("", on_copy), ("empty", in_empty)]:
        node.start(second, first, third, origin=origin)
        assert node.packages() == expected


@pytest.mark.slow
def test_installation_that_fails_on_the_copy_is_repeated_in_an_empty_environment(node):
    node.settings["install"] = "sh install.sh"
    first = node.start(node.commit("echo uv pip install scoring >install.sh"))
    node.start(node.commit("echo '! uv pip show scoring' >install.sh"), first, origin="copy")
    assert node.packages() == []


@pytest.mark.slow
def test_only_a_fault_of_a_server_has_the_exit_code_for_a_later_try(node):
    first = node.start(node.commit("touch a"))
    node.env |= {"UV_HTTP_RETRIES": "0", "PIP_RETRIES": "0"}
    second = node.commit("echo no-such-package >requirements.txt")
    with pytest.raises(RuntimeError, match=r"cannot install commit .*, 1\)$"):
        node.prepare(second, first)
    node.stop_servers()
    for commit in (second, node.commit("touch b")):
        with pytest.raises(RuntimeError, match=rf", {os.EX_TEMPFAIL}\)$"):
            node.prepare(commit, first)


@pytest.mark.slow
def test_retry_gets_the_files_that_its_installation_has_built(node):
    node.settings["install"] = "cp --remove-destination version compiled"
    first = node.start(node.commit("echo 1 >version"))
    old = shutil.copytree(node.tree, node.directory / "old", ignore=shutil.ignore_patterns(".venv"))
    second = node.start(node.commit("echo 2 >version"), first, origin="copy")
    # The rollback of the files leaves the environment in its place.
    (node.tree / ".venv").rename(old / ".venv")
    shutil.rmtree(node.tree)
    old.rename(node.tree)
    node.start(first, first)
    assert node.run("cat compiled") == "1"
    node.start(second, first, origin="copy")
    assert node.run("cat compiled") == "2"


def test_first_environment_has_the_versions_of_the_old_one(node):
    forge.publish(node.directory, "scoring", 2)
    node.env["SOURCE_REQUIREMENTS"] = "withdrawn==1 scoring==1"
    first = node.start(node.commit("echo scoring >requirements.txt"))
    assert node.run(VERSION) == "1"
    node.start(node.commit("echo 'scoring>1' >requirements.txt"), first)
    assert node.run(VERSION) == "2"


def test_initial_commit_gets_the_old_versions_and_later_ones_keep_the_extras(node):
    for name in ("scoring", "extra"):
        forge.publish(node.directory, name, 2)
    (node.owner / "pyproject.toml").write_text('[project]\nname = "s"\nversion = "1"\ndependencies = ["scoring"]\n')
    first = node.commit("uv lock --quiet --default-index $PIP_INDEX_URL")
    node.env |= {"SOURCE_REQUIREMENTS": "extra==2 scoring==1", "SOURCE_INITIAL_COMMIT": first}
    node.start(first)
    assert node.packages() == ["extra==2", "scoring==1"]
    # `adopt` removes the field at its end.
    del node.env["SOURCE_INITIAL_COMMIT"]
    node.start(node.commit("touch next"), first)
    assert node.packages() == ["extra==2", "scoring==2"]


# A build backend without dependencies. Its wheel has the files of the project, or points to them if it is editable.
BACKEND = """
import pathlib, zipfile
NAME = pathlib.Path("name").read_text().strip()
def write(directory, files):
    info, name = f"{NAME}-1.dist-info", f"{NAME}-1-py3-none-any.whl"
    files[f"{info}/METADATA"] = f"Metadata-Version: 2.1\\nName: {NAME}\\nVersion: 1\\n"
    files[f"{info}/WHEEL"] = "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n"
    files[f"{info}/RECORD"] = "".join(f"{path},,\\n" for path in [*files, f"{info}/RECORD"])
    with zipfile.ZipFile(f"{directory}/{name}", "w") as wheel:
        for path, text in files.items():
            wheel.writestr(path, text)
    return name
def build_wheel(directory, *args, **kwargs):
    return write(directory, {f"{NAME}.py": pathlib.Path(f"{NAME}.py").read_text()})
def build_editable(directory, *args, **kwargs):
    return write(directory, {f"{NAME}.pth": str(pathlib.Path.cwd())})
"""


@pytest.mark.slow
def test_packages_from_a_path_and_from_git_keep_their_source(node):
    for name, directory in (("inside", node.owner / "lib"), ("outside", node.directory / "public-lib")):
        directory.mkdir()
        (directory / "name").write_text(name)
        (directory / f"{name}.py").write_text("print('old')")
        (directory / "backend.py").write_text(BACKEND)
        system = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
        (directory / "pyproject.toml").write_text(system)
    url = "git+" + node.env["PIP_INDEX_URL"].partition("/simple")[0] + "/public-lib"
    library = """cd ../public-lib; git init -q; git add .; git commit -qm old; git rev-parse HEAD >../pinned
        sed -i s/old/newer/ outside.py; git commit -qam newer"""
    first = node.commit(f"({library}); printf 'inside\\noutside @ {url}' >requirements.txt")
    pinned = (node.directory / "pinned").read_text().strip()
    node.env |= {"SOURCE_REQUIREMENTS": f"inside@./lib outside@{url}@{pinned}", "SOURCE_INITIAL_COMMIT": first}
    node.start(first)
    assert node.run("python -c 'import inside, outside'").split() == ["old", "old"]
    second = node.start(node.commit("sed -i s/old/newer/ lib/inside.py"), first)
    assert node.run("python -c 'import inside, outside'").split() == ["newer", "newer"]
    node.start(node.commit("git rm -qr lib; echo scoring >requirements.txt"), second)
    assert node.run(VERSION) == "1"


@pytest.mark.slow
def test_backup_returns_with_its_commit_and_its_package_versions(node):
    first = node.start(node.commit("echo scoring >requirements.txt"))
    node.run("echo 7 >scores")
    forge.publish(node.directory, "scoring", 2)
    script = """mkdir -p old/.mycelium-state new; mv volume old/.mycelium-state/source; rm -rf subnet.git
        "$MYCELIUM_SIDECAR" state export --all --dir=old | "$MYCELIUM_SIDECAR" state import --all --dir=new
        mv new/.mycelium-state/source volume"""
    subprocess.run(["/bin/sh", "-ec", script], cwd=node.directory, check=True)
    node.start(first)
    assert node.run(f"{VERSION}; cat scores; git status --short").split() == ["1", "7", "??", "scores"]


@pytest.mark.slow
def test_checkpoint_with_data_in_a_submodule_gets_its_code(node):
    node.env["GIT_ALLOW_PROTOCOL"] = "file:http"
    library = "git init -q ../library; cd ../library; echo code >module; git add .; git commit -qm first"
    commit = node.commit(f"({library}); git submodule -q add {node.directory}/library")
    (node.tree / "library").mkdir(parents=True)
    (node.tree / "library/scores").write_text("7")
    (node.tree / ".mycelium-needs-code").touch()
    node.start(commit)
    assert node.run("cat library/module library/scores; echo; ls").split() == ["code", "7", "library"]


@pytest.mark.slow
def test_cache_keeps_only_the_packages_of_kept_environments(node):
    running = node.start(node.commit("echo scoring==1 >requirements.txt"))
    for version in (2, 3, 4, 2):
        forge.publish(node.directory, "scoring", version)
        commit = node.commit(f"echo scoring=={version} >requirements.txt")
        node.prepare(commit, running)
        running = node.start(commit, running, origin="copy")
        assert node.run(VERSION) == str(version)
    assert sorted(one.stem for one in node.root.glob("next/cache/**/scoring-*.dist-info")) == ["scoring-2", "scoring-4"]


@pytest.mark.parametrize("command", ["python3 neurons/main.py --netuid 7", "python -m neurons.main", "bash run.sh"])
def test_check_loads_the_libraries_and_never_the_program(node, command):
    files = {
        "neurons/main.py": "import os, config\nfrom own import parts\nopen('started', 'w')\nif os: import optional",
        "own/__init__.py": "open('started', 'w')",
        "own/parts.py": "from . import deep",
        "own/deep.py": "from scoring import VERSION",
        "run.sh": "# python other.py\npython neurons/main.py",
        "requirements.txt": "scoring",
    }
    for name, text in files.items():
        (node.owner / name).parent.mkdir(exist_ok=True)
        (node.owner / name).write_text(text)
    node.start(node.commit("true"))
    script = (ROOT / "operator/plugin/src/migrate/prepare/load_check.py").read_text()

    def check(copied):
        return node.step("run", "python", "-c", script, copied, *command.split())

    check("config")
    with pytest.raises(RuntimeError, match="`import config`"):
        check("")
    node.run("echo 'from scoring import REMOVED' >own/deep.py")
    with pytest.raises(RuntimeError, match="cannot import name 'REMOVED'"):
        check("config")
    assert not (node.tree / "started").exists()


def test_volume_has_the_layout_of_version_1(node):
    """A later release must find these files, or each restart needs the servers."""
    first = node.start(node.commit("touch a"))
    second = node.start(node.commit("touch b"), first)
    records = node.root / "subnet/.git/mycelium-v1"
    assert {one.name for one in (records / "commits").iterdir()} == {first, second}
    assert json.loads((records / "checkout").read_text()) == [f"{node.url}/subnet.git", "main", second]
    commit, recipe = (node.root / "subnet/.venv/mycelium-v1").read_text().split("-")
    assert commit == second
    assert (node.root / f"environments/{first}-{recipe}/mycelium-v1").read_text() == f"{first}-{recipe}"


def test_lock_file_decides_and_uv_run_needs_no_index(node):
    (node.owner / "pyproject.toml").write_text('[project]\nname = "s"\nversion = "1"\ndependencies = ["scoring"]\n')
    node.commit("uv lock --quiet --default-index $PIP_INDEX_URL")
    commit = node.commit("""sed -i 's/"]/", "forgotten"]/' pyproject.toml""")
    forge.publish(node.directory, "forgotten", 1)
    forge.publish(node.directory, "scoring", 2)
    node.start(commit)
    node.stop_servers()
    assert node.run(f"pip show forgotten >&2; uv run {VERSION}") == "1"


def test_files_of_the_program_survive_an_update_and_a_rollback(node):
    files = "mkdir d; for f in edited both untracked 'old file' d/x; do echo 1 >\"$f\"; done"
    first = node.start(node.commit(f"{files}; seq 5 >config; mkdir real; echo 1 >real/x; ln -s real link"))
    own = ["edited", "untracked", "scores", "both", "added", "cache", "d/own"]
    node.run(f"for f in {' '.join(own)}; do echo mine >$f; done; sed -i s/1/mine/ config")
    second = node.commit(
        "rm -r d old* untracked link; mkdir cache link; sed -i s/5/new/ config;"
        "for f in both added d cache/x link/x; do echo 2 >$f; done"
    )
    for _ in range(2):
        node.start(second, first)
        assert node.run("test ! -e old*; cat edited untracked scores").split() == ["mine"] * 3
        assert node.run("cat both added d cache/x link/x").split() == ["2"] * 5
        assert node.run("cat config").split() == ["mine", "2", "3", "4", "new"]
        node.start(first, first)
        assert node.run(f"cat {' '.join(own)}").split() == ["mine"] * len(own)
        assert node.run("cat old* d/x link/x config").split() == ["1", "1", "1", "mine", "2", "3", "4", "5"]


def test_program_is_stopped_with_sigint(node):
    node.start(node.commit("touch a"))
    program = (
        "import os, time\ntry: os.kill(os.getppid(), 15); time.sleep(60)\nexcept KeyboardInterrupt: print('saved')"
    )
    assert node.step("run", "python", "-c", program) == "saved"


# Asks the launcher to stop, and then needs some seconds to save.
SAVER = """
import os, sys, time
try:
    os.kill(int(sys.argv[1]), 15)
    time.sleep(60)
except KeyboardInterrupt:
    os.kill(int(sys.argv[1]), 15)
    time.sleep(float(sys.argv[2]))
    open("scores", "w").write("saved")
"""
# Ends at SIGINT without waiting for its child, whose output is not a pipe that the test would wait for.
START_SCRIPT = """
import os, subprocess, sys, time
command = [sys.executable, "-c", sys.argv[1], str(os.getppid()), "1"]
quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
try:
    subprocess.Popen(command, start_new_session=sys.argv[2] == "session", **quiet)
    time.sleep(60)
except KeyboardInterrupt:
    pass
"""


@pytest.mark.slow
def test_long_save_is_not_interrupted(node):
    node.start(node.commit("touch a"))
    node.step("run", "sh", "-c", 'exec python -c "$0" $PPID 17', SAVER)
    assert (node.tree / "scores").read_text() == "saved"


@pytest.mark.parametrize("child", ["group", "session"])
def test_stop_waits_for_the_child_of_a_start_script(node, child):
    node.start(node.commit("touch a"))
    node.step("run", "python", "-c", START_SCRIPT, SAVER, child)
    assert (node.tree / "scores").read_text() == "saved"


def test_sigterm_follows_at_the_end_of_the_grace_period(node):
    node.start(node.commit("touch a"))
    script = "trap '' INT; trap 'echo terminated; exit 0' TERM; kill $PPID; sleep 10 & wait"
    assert node.step("run", "sh", "-c", script, SOURCE_GRACE_SECONDS="0") == "terminated"


def test_crash_does_not_wait_for_other_processes(node):
    node.start(node.commit("touch a"))
    with pytest.raises(RuntimeError, match="3"):
        node.run("(sleep 3; touch late) >/dev/null 2>&1 & exit 3")
    assert not (node.tree / "late").exists()


def test_rollback_repairs_a_checkout_that_has_stopped_half_way(node):
    first = node.start(node.commit("echo 1 >code"))
    (node.tree / ".git/hooks/reference-transaction").write_text("#!/bin/sh\n! grep -q HEAD || kill -9 $PPID\n")
    node.run("chmod +x .git/hooks/reference-transaction")
    with pytest.raises(RuntimeError, match="update-ref"):
        node.start(node.commit("echo 2 >code"), first)
    assert not (node.tree / "code").exists()
    (node.tree / ".git/hooks/reference-transaction").unlink()
    node.start(first, first)
    assert node.run("cat code") == "1"


@pytest.mark.parametrize("name", ["main", "HEAD", "v1.2.0", "release/$(id);x"])
@pytest.mark.slow
def test_updater_of_the_owner_succeeds_and_finds_nothing(node, name):
    commit = node.start(node.commit("touch a"), name=name)
    node.commit("touch b")
    for updater in [
        "git pull --rebase --autostash",
        "git pull --ff-only origin main",
        "git fetch --all --tags; git reset --hard origin/main; git clean -fd",
        f"git remote set-url origin {node.url}/subnet; git checkout main; git pull",
    ]:
        assert (
            node.run(f"({updater}) >&2; git rev-parse HEAD '@{{u}}'; test -x .venv/bin/python").split() == [commit] * 2
        )
    assert node.run("git ls-remote origin HEAD").split() == [commit, "HEAD"]


@pytest.mark.slow
def test_submodules_follow_and_return_without_servers(node):
    change = "git init -q ../public; cd ../public; echo {} >file; git add .; git commit -qm next; cd ../subnet.git"
    first = node.start(node.commit(f"{change.format(1)}; git submodule -q add {node.url}/public library"))
    second = node.commit(f"{change.format(2)}; git -C library pull -q")
    node.prepare(second, first)
    node.stop_servers()
    node.start(second, first)
    assert node.run("cat library/file") == "2"
    node.start(first, first)
    assert node.run("cat library/file") == "1"


def test_own_installation_runs_once_and_no_file_gets_the_login(node):
    node.settings |= {
        "install": "uv venv; uv pip install scoring\necho ran >>runs",
        "repository": f"{node.url}/renamed/subnet.git",
    }
    first = node.start(node.commit("echo no-such-package >requirements.txt"))
    node.start(first, first)
    assert node.run(f"cat runs; {VERSION}").split() == ["ran", "1"]
    node.run("printf '#!/bin/sh\\nenv >>$0.env' >.git/hooks/reference-transaction; chmod +x .git/hooks/*")
    node.run("git config --global core.hooksPath $PWD/.git/hooks")
    node.start(node.commit("touch a"), first)
    assert node.run("ls .git/hooks/*.env >&2; grep -rl PASSWORD .git ~ ../../fetched || echo none") == "none"
    with pytest.raises(RuntimeError, match=r"cannot start `no-such-program`.*command"):
        node.step("run", "no-such-program")


@pytest.mark.parametrize("fault", ["login", "other server", "rewritten"])
def test_failed_fetch_names_the_fix(node, fault):
    commit = node.commit("touch a")
    if fault == "login":
        node.login["SOURCE_USERNAME"] = "OTHER"
    elif fault == "other server":
        node.settings["repository"] = f"{node.url}/moved/subnet.git"
    else:
        node.commit("rm -rf .git; git init -q; touch b")
    with pytest.raises(RuntimeError, match=rf"cannot fetch commit {commit} .*fatal: .*source.secretRef"):
        node.start(commit)


def test_tests_have_the_uv_that_pods_get():
    version = subprocess.check_output([Path(sys.executable).with_name("uv"), "--version"], text=True).split()[1]
    assert f'UV = "uv=={version}"' in (ROOT / "operator/installer/src/environments.py").read_text()
