"""Uses the package `etcd-client-py`, whose locks need the service Lock."""

import asyncio
import sys

from etcd_client import Client, EtcdLockOption


async def main(url: str, prefix: str) -> None:
    """Lets two tasks append to one value under a lock."""
    client = Client([url])
    key = f"{prefix}a".encode()

    async def append(ttl: int | None) -> None:
        async with client.with_lock(EtcdLockOption(lock_name=f"{prefix}lock".encode(), ttl=ttl)) as locked:
            await locked.put(key, bytes(await locked.get(key)) + b"x")

    async with client.connect() as connection:
        await connection.put(key, b"x")
        await asyncio.gather(append(None), append(600))
        assert bytes(await connection.get(key)) == b"xxx"
    print("passed")


asyncio.run(main(*sys.argv[1:]))
