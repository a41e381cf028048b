"""Starts Mycelium's hook. Python imports this module at its start."""

import mycelium_hook

mycelium_hook.start()
