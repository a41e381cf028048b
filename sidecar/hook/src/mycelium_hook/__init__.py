"""Lets a program use a hotkey that only the sidecar has.

The wallet files of the program contain public keys. After a known library is imported, the hook replaces the methods
that sign messages and submit extrinsics. For the hotkey in `wallet.json`, they call the sidecar.

Each Python process compiles and runs this file, so it is short and imports only what Python has loaded already.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType
    from typing import Any

# The keys of `libraries.LIBRARIES`.
_MODULES = {
    "async_substrate_interface",
    "bittensor",
    "bittensor_core",
    "bittensor_wallet",
    "fiber.chain.chain_utils",
    "substrateinterface",
    "turbobt",
}

# The bit of this capability in a set of capabilities.
_NET_RAW = 1 << 13


class HookError(RuntimeError):
    """The hook cannot work with a library. No `ImportError`, which programs ignore for optional packages."""


def start() -> None:
    """Install the hook, unless this process has it."""
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)
        _start_init()
        _find_home()
        _provide_ping()
        _stop_on_sigterm()
        _run_hidden_sitecustomize()


class _Finder:
    """Finds the known libraries where the other finders do, and gives them a `_Loader`."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in _MODULES:
            return None
        # Only later finders: an earlier one can be a hook like this, which has called this one.
        for finder in sys.meta_path[sys.meta_path.index(_Finder) + 1 :]:
            spec = finder.find_spec(name, path, target) if hasattr(finder, "find_spec") else None
            if spec is not None:
                # A directory without code has no loader.
                if spec.loader is not None:
                    spec.loader = _Loader(name, spec.loader)  # type: ignore[assignment]
                return spec
        return None


class _Loader:
    """Patches a module after its own loader has run it."""

    def __init__(self, name: str, loader: Any) -> None:
        self._name = name
        self._loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: Any) -> None:
        module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        from mycelium_hook import libraries

        libraries.patch(self._name, module)


def _start_init() -> None:
    """Continue below an init process, if the container asks for one."""
    stop_signal = os.environ.get("MYCELIUM_INIT")
    if stop_signal:
        from mycelium_hook import init

        init.start(stop_signal)


def _find_home() -> None:
    """Make `~/.bittensor` the directory that the pod has mounted, also if the image has another home directory."""
    home = os.environ.get("MYCELIUM_HOME_DIR")
    if not home:
        return
    mounted, own = os.path.join(home, ".bittensor"), os.path.expanduser("~/.bittensor")
    try:
        os.symlink(mounted, own)
    except OSError:
        if os.path.exists(own) and os.path.exists(mounted) and os.path.samefile(own, mounted):
            return
        # Child processes must still find the packages of `pip install --user`.
        os.environ.setdefault("PYTHONUSERBASE", os.path.expanduser("~/.local"))
        os.environ["HOME"] = home


def _provide_ping() -> None:
    """Put a copy of `ping` first in PATH, if the kernel refuses to run the original in this pod.

    Debian 12 and Ubuntu give `ping` the file capability NET_RAW, which the container lacks. The copy does not need it.
    """
    if not os.environ.get("MYCELIUM_HOME_DIR"):
        return
    directory = f"/tmp/mycelium-ping-{os.getuid()}"  # noqa: S108 (only the pod can write there)
    path = os.environ.get("PATH", os.defpath)
    if directory in path.split(":"):
        return
    try:
        os.getxattr("/bin/ping", "security.capability")
        with open("/proc/self/status") as status:
            bounding_set = int(status.read().partition("CapBnd:")[2].split()[0], 16)
        if bounding_set & _NET_RAW:
            return
        import shutil

        os.makedirs(directory, exist_ok=True)
        # Another process may be running an earlier copy.
        os.replace(shutil.copy("/bin/ping", f"{directory}/{os.getpid()}"), f"{directory}/ping")
    except (OSError, AttributeError):
        # Usually the image has no `ping`, or one without capabilities. Only Linux has `getxattr`.
        return
    os.environ["PATH"] = f"{directory}:{path}"


def _stop_on_sigterm() -> None:
    """Let SIGTERM end process 1 like any other. The kernel ignores it there, so a pod would need 30 seconds to stop."""
    if os.getpid() != 1:
        return
    import signal

    def stop(number: int, _frame: object) -> None:
        os._exit(128 + number)

    def restore_default() -> None:
        if signal.getsignal(signal.SIGTERM) is stop:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        signal.signal(signal.SIGTERM, stop)
        os.register_at_fork(after_in_child=restore_default)


def _run_hidden_sitecustomize() -> None:
    """Run the `sitecustomize` that Python would import without the hook, such as Debian's."""
    from importlib.machinery import PathFinder

    # The hook can be at several places of the path.
    path = [entry for entry in sys.path if not os.path.isdir(os.path.join(entry, __name__))]
    spec = PathFinder.find_spec("sitecustomize", path)
    if spec is not None and spec.loader is not None:
        from importlib.util import module_from_spec

        module = sys.modules["sitecustomize"] = module_from_spec(spec)
        spec.loader.exec_module(module)
