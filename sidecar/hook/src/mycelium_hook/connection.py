"""HTTP/1.1 on the sidecar's unix socket.

`http.client` is not used. It needs about 160 µs of processor time for each request instead of 50, which nearly doubles
the time for which signatures block the program's event loop. Its writes can also end the program with SIGPIPE, and
tracing and mocking libraries in the subnet's code patch it.
"""

from __future__ import annotations

import json
import re
import socket
from typing import Any

_CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)
_READ_BYTES = 65536


class Connection:
    """Sends one request at a time. Each failure is an `OSError`, after which the connection is closed."""

    def __init__(self, path: str, timeout_s: float) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        try:
            self._socket.settimeout(timeout_s)
            self._socket.connect(path)
        except OSError:
            self.close()
            raise

    def request(self, path: bytes, body: bytes | None, timeout_s: float) -> tuple[int, Any]:
        """Send a POST request, or a GET request without a body. Return the status and the JSON of the response."""
        if body is None:
            request = b"GET %b HTTP/1.1\r\nhost: sidecar\r\n\r\n" % path
        else:
            head = (
                b"POST %b HTTP/1.1\r\nhost: sidecar\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n%b"
            )
            request = head % (path, len(body), body)
        try:
            if self._socket.gettimeout() != timeout_s:
                self._socket.settimeout(timeout_s)
            # A program can have the default action for SIGPIPE, which would end it.
            self._socket.sendall(request, socket.MSG_NOSIGNAL)
            return self._response()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close the connection in this process."""
        self._socket.close()

    def _response(self) -> tuple[int, Any]:
        data = self._read()
        while b"\r\n\r\n" not in data:
            data += self._read()
        head, _, body = data.partition(b"\r\n\r\n")
        length = _CONTENT_LENGTH.search(head)
        while length is not None and len(body) < int(length[1]):
            body += self._read()
        try:
            return int(head[9:12]), json.loads(body.decode())
        except ValueError:
            raise ConnectionError(f"the response is not that of a sidecar: {head[:40]!r}") from None

    def _read(self) -> bytes:
        data = self._socket.recv(_READ_BYTES)
        if not data:
            raise ConnectionError("the connection was closed")
        return data
