"""Data of nodes and commitments, with the same field names, order, types and units as in Fiber."""

from typing import TypedDict

from pydantic import BaseModel

from mycelium.commitments import *  # noqa: F403


class Node(BaseModel):
    """A neuron of a subnet.

    Stakes are in TAO. `incentive` and `vtrust` are raw values from 0 to 65535. `last_updated` is a block number. `ip`
    is the address as a decimal integer, or `"0"` if the node has not published an axon.
    """

    hotkey: str
    coldkey: str
    node_id: int
    incentive: float
    netuid: int
    alpha_stake: float
    tao_stake: float
    stake: float
    trust: float
    vtrust: float
    last_updated: float
    ip: str
    ip_type: int
    port: int
    protocol: int = 4


class ParamWithTypes(TypedDict):
    """Name and type of a call's argument."""

    name: str
    type: str
