"""A JSON-RPC client that ends its WebSocket in whichever way a test chooses. Libraries only close it politely."""

import base64
import itertools
import json
import os
import socket
import struct
from typing import Any

from repetition import TIMEOUT_S

_TEXT = 0x81
_CLOSE = 0x88
_MASKED = 0x80
# Lengths above 125 follow the first two bytes of a frame.
_LENGTH_BYTES = {126: 2, 127: 8}


class WebSocket:
    """A connection to a port on this machine."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = self._socket.makefile("rb")
        self._ids = itertools.count()
        key = base64.b64encode(os.urandom(16)).decode()
        lines = ["GET / HTTP/1.1", "Host: 127.0.0.1", "Connection: Upgrade", "Upgrade: websocket"]
        lines += ["Sec-WebSocket-Version: 13", f"Sec-WebSocket-Key: {key}", "", ""]
        self._socket.sendall("\r\n".join(lines).encode())
        status = self._reader.readline()
        if not status.startswith(b"HTTP/1.1 101"):
            raise ConnectionError(f"the handshake was refused: {status!r}")
        while self._reader.readline().strip():
            pass

    def call(self, method: str, *params: object) -> Any:  # noqa: ANN401 - the type depends on the method
        """Return the result of a call. Notifications that arrive before it are dropped."""
        request = {"jsonrpc": "2.0", "id": next(self._ids), "method": method, "params": params}
        self._send(_TEXT, json.dumps(request).encode())
        while (response := self._receive()).get("id") != request["id"]:
            pass
        if "error" in response:
            raise ConnectionError(f"{method} failed: {response['error']}")
        return response["result"]

    def notification(self, subscription: str) -> Any:  # noqa: ANN401 - the type depends on the subscription
        """Wait for the next notification of a subscription."""
        while (params := self._receive()["params"])["subscription"] != subscription:
            pass
        return params["result"]

    def close(self) -> None:
        """Send a close frame, and disconnect."""
        self._send(_CLOSE, struct.pack("!H", 1000))
        self.disconnect()

    def disconnect(self) -> None:
        """Disconnect without a close frame, as a killed process does."""
        self._reader.close()
        self._socket.close()

    def reset(self) -> None:
        """Reset the TCP connection, as a firewall does."""
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.disconnect()

    def _send(self, kind: int, payload: bytes) -> None:
        length = bytes([_MASKED | len(payload)])
        if len(payload) > 125:
            length = struct.pack("!BH", _MASKED | 126, len(payload))
        # A mask of zeros leaves the payload unchanged.
        self._socket.sendall(bytes([kind]) + length + bytes(4) + payload)

    def _receive(self) -> Any:  # noqa: ANN401
        head = self._reader.read(2)
        if len(head) < 2:
            raise ConnectionError("the server has disconnected")
        kind, length = head
        if length in _LENGTH_BYTES:
            length = int.from_bytes(self._reader.read(_LENGTH_BYTES[length]), "big")
        payload = self._reader.read(length)
        if kind != _TEXT:
            raise ConnectionError(f"the server has sent a frame of the kind {kind:#x}: {payload!r}")
        return json.loads(payload)
