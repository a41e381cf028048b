"""Uses the package `aetcd`."""

import asyncio
import sys

import aetcd


async def main(url: str, prefix: str) -> None:
    """Uses keys, leases, watches and a lock."""
    host, _, port = url.removeprefix("http://").rpartition(":")
    async with aetcd.Client(host, port, options={"grpc.default_authority": "localhost"}) as client:
        key = f"{prefix}a".encode()
        lease = await client.lease(600)
        await client.put(key, b"1", lease=lease)
        assert await lease.granted_ttl() == (await lease.refresh()).TTL

        events = aiter(await client.watch(key))
        assert await client.replace(key, b"1", b"2")
        assert (await anext(events)).kv.value == b"2"
        assert (await client.get(key)).value == b"2"

        async with client.lock(f"{prefix}lock".encode()) as lock:
            assert await lock.is_acquired()
        assert not await lock.is_acquired()
    print("passed")


asyncio.run(main(*sys.argv[1:]))
