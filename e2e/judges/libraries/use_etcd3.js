// Uses the npm package `etcd3`.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { Etcd3 } = require("etcd3");

async function main(url, prefix) {
  const connection = new Etcd3({ hosts: url });
  const client = connection.namespace(prefix);

  const lease = client.lease(600);
  await lease.put("a").value("1");
  assert.equal((await lease.keepaliveOnce()).TTL, "600");

  const event = once(await client.watch().key("a").create(), "put");
  await client.stm().transact(async (stm) => stm.put("a").value((await stm.get("a")) + "2"));
  assert.equal((await event)[0].value.toString(), "12");

  await client.lock("lock").do(() => assert.rejects(client.lock("lock").acquire(), /Failed to acquire/));

  const election = client.election("election");
  const campaign = election.campaign("me");
  await campaign.wait();
  assert.equal((await election.observe()).leader(), "me");
  await campaign.resign();

  console.log("passed");
  process.exit(0);
}

main(...process.argv.slice(2));
