"""Example miner: answers the signed requests of validators. The sidecar publishes its address (`axon.publish`).

The miner verifies each request itself, so it runs without `axon.gate`: the sidecar accepts a request only once.
"""

import contextlib
import json
import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from protocol import PATH, Numbers, exit_on_public_chain, exit_on_sigterm
from pydantic import ValidationError

from mycelium.errors import MyceliumError
from mycelium.sidecar import Sidecar

HOST = os.environ.get("HOST", "")
PORT = int(os.environ.get("PORT", "8091"))
# Share of the numbers that this miner computes. A miner that does less gets a lower score.
EFFORT = float(os.environ.get("EFFORT", "1"))
BODY_BYTES_MAX = 65536

sidecar = Sidecar()


class Handler(BaseHTTPRequestHandler):
    """Handles one connection."""

    timeout = 10

    def do_POST(self) -> None:
        """Return the squares, if a validator of the subnet has signed the request."""
        if self.path != PATH:
            return self.respond(404, {"error": f"{self.path} not found: use {PATH}"})
        length = self.headers.get("Content-Length", "0")
        if not length.isdecimal() or int(length) > BODY_BYTES_MAX:
            return self.respond(413, {"error": f"Content-Length is {length}: send at most {BODY_BYTES_MAX} bytes"})
        body = self.rfile.read(int(length))
        try:
            sender = sidecar.verify_request("POST", self.path, self.headers.items(), body)
            if not sender:
                return self.respond(sender.status, {"error": sender.reason, "detail": sender.detail})
            numbers = Numbers.model_validate_json(body).numbers
        except MyceliumError as error:
            return self.respond(503, {"error": str(error)})
        except ValidationError as error:
            return self.respond(400, {"error": str(error)})
        done = numbers[: round(len(numbers) * EFFORT)]
        return self.respond(200, {"numbers": [number**2 for number in done]})

    def do_GET(self) -> None:
        """Return the state of the node at `/health`."""
        if self.path != "/health":
            return self.respond(404, {"error": f"{self.path} not found: use /health"})
        try:
            status = sidecar.status()
        except MyceliumError as error:
            return self.respond(503, {"error": str(error)})
        uid = status.neuron.uid if status.neuron else None
        body = {"hotkey": status.hotkey, "netuid": status.netuid, "uid": uid, "block": status.chain.block}
        return self.respond(200, {**body, "chain_synced": status.chain.synced})

    def respond(self, code: int, body: dict[str, object]) -> None:
        """Send a JSON object."""
        content = json.dumps(body).encode()
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)


def main() -> None:
    """Serve until SIGTERM."""
    exit_on_sigterm()
    server = ThreadingHTTPServer((HOST, PORT), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print(f"serving on port {server.server_port}", flush=True)
    while True:
        # The sidecar may be restarting, and has no genesis hash until it has reached the chain.
        with contextlib.suppress(MyceliumError):
            exit_on_public_chain(sidecar.status())
        time.sleep(5)


if __name__ == "__main__":
    main()
