"""Uses the package `etcd3`."""

import sys

import etcd3

url, prefix = sys.argv[1:]
host, _, port = url.removeprefix("http://").rpartition(":")
client = etcd3.client(host=host, port=port, grpc_options=[("grpc.default_authority", "localhost")])
key = f"{prefix}a"

lease = client.lease(600)
revision = client.put(key, "1", lease=lease).header.revision
assert client.replace(key, "1", "2")
assert client.get(key)[0] == b"2"
assert lease.granted_ttl == lease.refresh()[0].TTL

_, cancel_old = client.watch(key)
cancel_old()
events, _ = client.watch(key, start_revision=revision)
cancel_old()
client.put(key, "3")
assert [next(events).value for _ in range(3)] == [b"1", b"2", b"3"]

etcd3.Lock.lock_prefix = f"{prefix}locks/"
with client.lock("a") as lock:
    assert lock.is_acquired()
assert not lock.is_acquired()
print("passed")
