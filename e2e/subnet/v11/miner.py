"""A miner for bittensor 11 that publishes its axon and a commitment, and answers validators."""

import argparse
import os
import sys
import threading
import time
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import bittensor as bt

from protocol import PATH, configure, log

SYNC_INTERVAL_S = 12


class Miner(ThreadingHTTPServer):
    """Serves the hotkeys that have a validator permit."""

    def __init__(self, config: argparse.Namespace, wallet: bt.Wallet, subtensor: bt.Subtensor) -> None:
        super().__init__((config.ip, config.port), Handler)
        self.config = config
        self.wallet = wallet
        self.subtensor = subtensor
        self.sync()

    def sync(self) -> None:
        """Read the validators from the chain."""
        neurons = self.subtensor.subnets.metagraph(self.config.netuid).neurons
        self.validators = {neuron.hotkey for neuron in neurons if neuron.validator_permit}

    def publish(self) -> None:
        """Publish the axon and the commitment. Ends the program if the chain does not get them."""
        config = self.config
        address = (config.external_ip, config.external_port or config.port)
        result = self.subtensor.execute(bt.ServeAxon(config.netuid, *address), self.wallet)
        log("axon", success=result.success, message=result.message)
        if result.success:
            data = config.commitment.encode()
            info = {"fields": [[{f"Raw{len(data)}": "0x" + data.hex()}]]}
            call = bt.calls.Commitments.set_commitment(netuid=config.netuid, info=info)
            result = self.subtensor.submit_call(call, self.wallet, signer="hotkey")
            log("commitment", success=result.success, message=result.message)
        if not result.success:
            sys.exit(1)

    def run(self) -> None:
        """Serve until the process is stopped."""
        log("started", hotkey=self.wallet.hotkey.ss58_address, bittensor=bt.__version__)
        threading.Thread(target=self.serve_forever, daemon=True).start()
        self.publish()
        while True:
            time.sleep(SYNC_INTERVAL_S)
            self.sync()


class Handler(BaseHTTPRequestHandler):
    """Verifies a request and solves its task."""

    server: Miner

    def do_POST(self) -> None:
        """Answer one request."""
        body = self.rfile.read(int(self.headers.get("content-length", "0")))
        hotkey = self.server.wallet.hotkey.ss58_address
        try:
            caller = bt.http_auth.verify(
                dict(self.headers),
                body,
                method="POST",
                path=PATH,
                self_hotkey_ss58=hotkey,
                expected_crypto_type=bt.CRYPTO_SR25519,
            )
        except bt.http_auth.AuthError as error:
            self.send_error(HTTPStatus.UNAUTHORIZED, explain=str(error))
            return
        if caller.hotkey_ss58 not in self.server.validators:
            self.send_error(HTTPStatus.FORBIDDEN, explain="only validators can send tasks")
            return
        answer = str(int(body) ** 2).encode()
        log("answered", validator=caller.hotkey_ss58)
        self.send_response(HTTPStatus.OK)
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)


if __name__ == "__main__":
    variable = os.environ.get
    external_ip = variable("BT_AXON_EXTERNAL_IP")
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--commitment", default="square/1", help="text that the miner publishes on the chain")
    parser.add_argument("--axon.ip", dest="ip", default="")
    parser.add_argument("--axon.port", dest="port", type=int, default=variable("BT_AXON_PORT", "8091"))
    parser.add_argument("--axon.external_ip", dest="external_ip", default=external_ip, required=not external_ip)
    parser.add_argument("--axon.external_port", dest="external_port", type=int)
    Miner(*configure(parser)).run()
