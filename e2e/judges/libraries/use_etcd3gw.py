"""Uses the package `etcd3gw`, which needs etcd's JSON gateway."""

import sys

import etcd3gw

url, prefix = sys.argv[1:]
host, _, port = url.removeprefix("http://").rpartition(":")
client = etcd3gw.client(host=host, port=int(port), api_path="/v3/")
client.put(f"{prefix}a", "1")
assert client.get(f"{prefix}a") == [b"1"]
print("passed")
