"""Miner of a subnet that gives out work through the store. It expands each task into a large result."""

import hashlib
import os
import signal
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from mycelium.downloads import link
from mycelium.store import Store
from mycelium.work import tasks

HOST = os.environ.get("HOST", "127.0.0.1")
PORT = int(os.environ.get("PORT", "8091"))
# Where validators reach this server. A real miner might upload its results to a bucket instead.
URL = os.environ.get("URL", f"http://{HOST}:{PORT}")
RESULT_BYTES = 100_000
# The validator downloads the result after the round has closed, so it has to survive a restart.
RESULT = Path(os.environ.get("MYCELIUM_STATE_DIR", ".")) / "result"


def path_of(result: bytes) -> str:
    """Return a path that other miners cannot guess."""
    return f"/{hashlib.sha256(result).hexdigest()}"


class Results(BaseHTTPRequestHandler):
    """Serves the result to anyone who knows its path."""

    timeout = 30

    def do_GET(self) -> None:
        """Send the result, or an error."""
        result = RESULT.read_bytes() if RESULT.exists() else b""
        if self.path != path_of(result):
            self.send_error(404)
            return
        self.send_response(200)
        self.send_header("Content-Length", str(len(result)))
        self.end_headers()
        self.wfile.write(result)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
threading.Thread(target=ThreadingHTTPServer((HOST, PORT), Results).serve_forever, daemon=True).start()

for task in tasks(Store(), "expand"):
    result = hashlib.shake_256(task.data).digest(RESULT_BYTES)
    RESULT.write_bytes(result)
    task.answer(link(URL + path_of(result), result))
