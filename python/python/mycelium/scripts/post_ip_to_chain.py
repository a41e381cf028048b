"""The command `mycelium-post-ip`, with the options of `fiber-post-ip`."""

import argparse
import sys

from mycelium import constants
from mycelium.chain.chain_utils import load_coldkeypub_keypair, load_hotkey_keypair
from mycelium.chain.interface import get_substrate
from mycelium.chain.post_ip_to_chain import post_node_ip_to_chain, resolve_hostname_to_ip
from mycelium.errors import MyceliumError


def main() -> None:
    """Publish the address of a miner. The exit code is 1 if that fails."""
    parser = argparse.ArgumentParser(prog="mycelium-post-ip", description="Publish the address of a miner on the chain")
    parser.add_argument("--subtensor.chain_endpoint", dest="address", metavar="URL", help="Address of the chain")
    parser.add_argument(
        "--subtensor.network",
        dest="network",
        default=constants.FINNEY_NETWORK,
        help="Network, if there is no address (default: finney)",
    )
    parser.add_argument("--wallet.name", dest="wallet", default="default", help="Name of the wallet (default: default)")
    parser.add_argument("--wallet.hotkey", dest="hotkey", default="default", help="Name of the key (default: default)")
    parser.add_argument("--netuid", type=int, required=True, help="Number of the subnet")
    parser.add_argument("--external_port", type=int, required=True, help="Port that validators connect to")
    parser.add_argument("--external_ip", required=True, help="IP address or host name that validators connect to")
    arguments = parser.parse_args()
    try:
        address = resolve_hostname_to_ip(arguments.external_ip)
        with get_substrate(arguments.network, arguments.address) as substrate:
            published = post_node_ip_to_chain(
                substrate,
                load_hotkey_keypair(arguments.wallet, arguments.hotkey),
                arguments.netuid,
                address,
                arguments.external_port,
                load_coldkeypub_keypair(arguments.wallet).ss58_address,
            )
    except (MyceliumError, OSError) as error:
        sys.exit(f"mycelium-post-ip: {error}")
    if not published:
        sys.exit("mycelium-post-ip: the call has failed in its block, for the reason above")
    print(f"published {address}:{arguments.external_port} in subnet {arguments.netuid}")


if __name__ == "__main__":
    main()
