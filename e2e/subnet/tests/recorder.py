"""A WebSocket proxy in front of a chain. It records all requests, and can change messages."""

import contextlib
import json
import socket
import socketserver
import threading
from collections.abc import Callable
from typing import Any, BinaryIO
from urllib.parse import urlsplit

_TEXT_FRAME = 0x81
_MASKED = 0x80
# Values of a frame's length that announce a longer length, with its bytes.
_LONG_LENGTHS = {126: 2, 127: 8}


class Recorder(socketserver.ThreadingTCPServer):
    """Serves until `close`."""

    daemon_threads = True

    def __init__(self, chain_url: str) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.url = f"ws://127.0.0.1:{self.server_address[1]}"
        self.requests: list[dict[str, Any]] = []
        # Changes the messages of both directions. It must keep their length.
        self.change: Callable[[str], str] = str
        self._chain = ("127.0.0.1", urlsplit(chain_url).port or 0)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def close(self) -> None:
        """Close the port."""
        self.shutdown()
        self.server_close()

    def finish_request(self, request: Any, _address: Any) -> None:
        """Connect one client to the chain."""
        with contextlib.suppress(OSError), socket.create_connection(self._chain) as chain:
            threading.Thread(target=self._copy, args=(chain, request), daemon=True).start()
            self._copy(request, chain)
            chain.shutdown(socket.SHUT_RDWR)

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError), source.makefile("rb") as stream:
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            handshake = b""
            while not handshake.endswith(b"\r\n\r\n") and (line := stream.readline()):
                handshake += line
            target.sendall(handshake)
            while head := stream.read(2):
                target.sendall(self._frame(head, stream))

    def _frame(self, head: bytes, stream: BinaryIO) -> bytes:
        length = head[1] & ~_MASKED
        long_length = stream.read(_LONG_LENGTHS.get(length, 0))
        # Only clients mask their frames.
        mask = stream.read(4 if head[1] & _MASKED else 0)
        payload = stream.read(int.from_bytes(long_length, "big") or length)
        if mask:
            payload = bytes(byte ^ mask[index % 4] for index, byte in enumerate(payload))
        if head[0] == _TEXT_FRAME:
            if mask:
                self.requests.append(json.loads(payload))
            payload = self.change(payload.decode()).encode()
        return head + long_length + bytes(len(mask)) + payload
