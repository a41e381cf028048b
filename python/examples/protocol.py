"""What the validators and miners of the example subnet have in common. Miners compute the squares of numbers."""

import signal
import sys

from pydantic import BaseModel

from mycelium.models import Status

PATH = "/squares"

# The examples would replace the real weights of a hotkey, so they do not run on these chains.
PUBLIC_CHAINS = {
    "0x2f0555cc76fc2840a25a6ea3b9637146806f1f44b090c175ffde2a7e5ab36c03": "main network",
    "0x8f9cf856bf558a14440e75569c9e58594757048d7b3a84b5d25f6bd978263105": "test network",
}


class Numbers(BaseModel):
    """Body of a request, and of its response."""

    numbers: list[int]


def exit_on_public_chain(status: Status) -> None:
    """End the program if the sidecar is connected to a public chain."""
    if name := PUBLIC_CHAINS.get(status.chain.genesis_hash or ""):
        sys.exit(
            f"the chain {status.chain.genesis_hash} is the {name} of Bittensor, and this program is only an example: "
            "use a development chain, or the image of your subnet"
        )


def exit_on_sigterm() -> None:
    """End the program on SIGTERM. The first process of a container ignores this signal unless it has a handler."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
