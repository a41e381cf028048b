"""Publishes the address of a neuron on the chain."""

import contextlib
import ipaddress
import socket

from mycelium import _arguments
from mycelium.connection import HasUrl, own_connection
from mycelium.errors import ArgumentError
from mycelium.keypair import KeypairLike, Wallet

__all__ = ["ip_to_int", "ip_version", "resolve_hostname_to_ip"]

# The chain's number for TCP in Fiber's axons.
_PROTOCOL = 4


def resolve_hostname_to_ip(hostname: str) -> str:
    """Return the IP address of a host. An IP address is returned as it is."""
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(hostname)
        return hostname
    try:
        found = socket.getaddrinfo(_arguments.text("hostname", hostname), None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        raise ArgumentError(f"hostname: `{hostname}` has no address ({error}): check the name") from error
    # The resolver's first IPv4 address, because it is what most peers can reach.
    _, _, _, _, address = min(found, key=lambda entry: entry[0] != socket.AF_INET)
    return str(address[0])


def ip_to_int(str_val: str) -> int:
    """Convert an IP address to the number that the chain stores."""
    return int(_address(str_val))


def ip_version(str_val: str) -> int:
    """Return 4 or 6."""
    return _address(str_val).version


def _address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        raise ArgumentError(f"ip: `{text}` is not an IP address such as 203.0.113.7") from None


def _publish_axon(
    substrate: HasUrl, keypair: KeypairLike | Wallet, netuid: int | str, host: str, port: int, **wait: bool
) -> None:
    """Publish an address, and raise an error for every failure."""
    ip = resolve_hostname_to_ip(host)
    axon = {
        "netuid": _arguments.netuid(netuid),
        "version": 1,
        "ip": ip_to_int(ip),
        "port": _arguments.integer("external_port", port, 65535, 1),
        "ip_type": ip_version(ip),
        "protocol": _PROTOCOL,
        "placeholder1": 0,
        "placeholder2": 0,
    }
    own_connection(substrate).submit_call(keypair, "SubtensorModule", "serve_axon", axon, **wait)


_arguments.check_functions(__name__)
