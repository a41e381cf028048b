"""A plugin for pytest: the tests of 328bdb4 that today's programs fail on purpose, each with its reason.

Each of them must fail, so that the list stays true. A change that can break a program also needs a changelog entry.
"""

import pytest

NONE_AS_IN_FIBER = "a connection from Fiber's import path returns `None` for a missing entry, as Fiber's does"

ACCEPTED = {
    "test_store.py::test_pods_find_their_store": (
        "`can_i` answers for a sidecar's store that is opened by its path, instead of claiming that it has no roles"
    ),
    "test_keypair.py::test_message_with_0x_is_signed_as_its_bytes": (
        "`verify_signature` also accepts the signature of the text, so that f280815 can still be the sender"
    ),
    "test_hostile.py::test_hostile_release_gets_nothing": (
        "the hook refuses a transfer with a forged signature itself, so the error is the sidecar's and not the chain's"
    ),
    "test_failures.py::test_unsupported_library_ends_the_import[unknown version]": (
        "the hook warns about an unknown major version of a library, so a program that failed at import now runs"
    ),
    "test_chain.py::test_any_value_of_the_chain_is_read_by_name": NONE_AS_IN_FIBER,
    "test_commitments.py::test_examples_of_the_guide": NONE_AS_IN_FIBER,
    "test_paths.py::test_old_path_gives_the_same_objects[chain.chain_utils-connection]": NONE_AS_IN_FIBER,
    "test_paths.py::test_old_path_gives_the_same_objects[chain.fetch_nodes-connection]": NONE_AS_IN_FIBER,
    "test_paths.py::test_old_path_gives_the_same_objects[chain.interface-connection]": NONE_AS_IN_FIBER,
}


@pytest.fixture(autouse=True)
def own_nonces(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Miners remember nonces in this directory, and the recorded requests have the same ones in each run."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path_factory.mktemp("run")))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the accepted differences. A name without parameters stands for all of its cases."""
    for item in items:
        test = item.nodeid.removeprefix("tests/")
        if reason := ACCEPTED.get(test) or ACCEPTED.get(test.partition("[")[0]):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))
