"""The validator, with its scores in Redis. It sets only the weights that it has read back from there."""

import argparse
import asyncio
import json
import os
import socket
from urllib.parse import unquote, urlsplit

import bittensor as bt

from protocol import configure, log
from validator import Validator


def redis(*command: str) -> str:
    """Send a command to the server of `REDIS_URL`, and return the text in its reply."""
    url = urlsplit(os.environ["REDIS_URL"])
    with socket.create_connection((url.hostname, url.port or 6379)) as connection, connection.makefile("rb") as replies:
        for words in (("AUTH", unquote(url.password or "")), command):
            request = f"*{len(words)}\r\n" + "".join(f"${len(word.encode())}\r\n{word}\r\n" for word in words)
            connection.sendall(request.encode())
            reply = replies.readline().decode().strip()
            if reply.startswith("-"):
                raise RuntimeError(reply)
        return replies.readline().decode().strip() if reply.startswith("$") and reply != "$-1" else ""


class RedisValidator(Validator):
    """Keeps the scores in the key `scores`."""

    def __init__(self, config: "bt.Config") -> None:
        super().__init__(config)
        self.scores = json.loads(redis("GET", "scores") or "{}")

    def set_weights(self, metagraph: "bt.Metagraph") -> bool:
        """Save the scores, and set those of Redis as weights."""
        redis("SET", "scores", json.dumps(self.scores))
        self.scores = json.loads(redis("GET", "scores"))
        return super().set_weights(metagraph)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--interval", type=float, default=12, help="seconds between two rounds")
    parser.add_argument("--label", action="append", help="text that the validator prints at its start")
    settings = configure(parser)
    log("labels", labels=settings.label, variable=os.environ.get("LABEL"))
    asyncio.run(RedisValidator(settings).run())
