"""Runs the tests of another client on the store."""

from __future__ import annotations

import json
import os
import re
import shutil
from pathlib import Path

from programs import (
    TOOLCHAIN,
    made,
    run,
)
from servers import (
    store,
)
from session import Session

# The version of the crate, and its tests for the calls that the store has.
CRATE = "0.21.1"
CRATE_TESTS = (
    "test_put test_get test_get_stream test_get_stream_chunked test_delete test_compact test_txn test_watch "
    "test_grant_revoke test_keep_alive test_time_to_live test_leases test_status test_hash_kv test_defragment "
    "test_alarm test_namespace_kv test_lock test_election"
)
# The port that these tests use.
CRATE_PORT = 2379
TEST = ("cargo", "test", "--quiet", "--test", "client", "--test", "namespace")


def etcd_client(session: Session) -> None:
    """Runs the tests of the Rust crate `etcd-client`."""
    folder = compiled()
    with store(CRATE_PORT):
        names = CRATE_TESTS.split()
        words = [*TEST, "--", "--include-ignored", "--exact", *names]
        output = run(words, "pass the tests", cwd=folder / "crate", env=environ(folder))
    passed = sum(int(number) for number in re.findall(r"(\d+) passed", output))
    session.add("etcd-client", None if passed == len(names) else f"some tests did not run: {output}")


def program(source: Path) -> str:
    """Compiles a program that uses the crate, and returns its path."""
    folder = compiled()
    # In the place of an example, it has the crate's dependencies.
    shutil.copy(source, folder / "crate/examples/kv.rs")
    build = ["cargo", "build", "--quiet", "--example=kv", "--features=raw-channel"]
    run(build, f"compile {source.name}", cwd=folder / "crate", env=environ(folder))
    return str(folder / "target/debug/examples/kv")


def compiled() -> Path:
    """The directory with the crate and its compiled tests."""

    def make(folder: Path) -> None:
        # Cargo and rustup look for it in the parents of each folder.
        shutil.copy(TOOLCHAIN, folder)
        # The crate compiles its `.proto` files with `protoc`, and protox has the same flags.
        install = ["cargo", "install", "--quiet", "--locked", "--features", "bin", "--root", str(folder), "protox"]
        run(install, "install protox", cwd=folder, env=environ(folder))
        (folder / "fetch/src").mkdir(parents=True)
        (folder / "fetch/src/lib.rs").touch()
        manifest = f'[package]\nname = "fetch"\n[workspace]\n[dependencies]\netcd-client = "={CRATE}"\n'
        (folder / "fetch/Cargo.toml").write_text(manifest)
        metadata = run(["cargo", "metadata", "--format-version=1"], "fetch the crate", cwd=folder / "fetch")
        (found,) = (item for item in json.loads(metadata)["packages"] if item["name"] == "etcd-client")
        shutil.copytree(Path(found["manifest_path"]).parent, folder / "crate")
        with (folder / "crate/Cargo.toml").open("a") as added:
            added.write("\n[workspace]\n")
        run([*TEST, "--no-run"], "compile the tests", cwd=folder / "crate", env=environ(folder))

    return made(f"etcd-client-{CRATE}", [TOOLCHAIN], make)


def environ(folder: Path) -> dict[str, str]:
    """The variables for cargo."""
    own = ("CARGO_TARGET_DIR", "RUSTC_WRAPPER", "RUSTFLAGS")
    kept = {name: value for name, value in os.environ.items() if name not in own}
    build = {"CARGO_TARGET_DIR": str(folder / "target"), "CARGO_PROFILE_DEV_DEBUG": "0"}
    return {**kept, **build, "PROTOC": str(folder / "bin/protox")}
