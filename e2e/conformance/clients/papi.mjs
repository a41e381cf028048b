// polkadot-api: typical use in applications. It uses the current JSON-RPC specification (`chainHead_v1_follow` and others).
//
// Argument: the directory with node_modules.

import { createRequire } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

import { equal, facts, operation, rao, runAll, that, until, upgradeRuntime, url } from './operations.mjs';

const require = createRequire(join(process.argv[2], 'package.json'));
const load = (name) => import(pathToFileURL(require.resolve(name)).href);
const { Binary, createClient, Enum } = await load('polkadot-api');
const { getTxCreator } = await load('polkadot-api/tx-creator');
const { getWsProvider } = await load('polkadot-api/ws');
const { Keyring } = require('@polkadot/api');
const { filter, firstValueFrom, take, toArray } = require('rxjs');

const keyring = new Keyring({ type: 'sr25519', ss58Format: 42 });
const pair = (uri) => keyring.addFromUri(uri);
const key = (uri) => pair(uri).address;
const signerOf = (uri) => getTxCreator(pair(uri).publicKey, 'Sr25519', (data) => pair(uri).sign(data));
const subnetOf = (netuid) => facts.subnets.find((subnet) => subnet.netuid === netuid);

let client;
let api;

/** Signs and sends an extrinsic, and waits until its block is final. */
async function send(tx, signer, options) {
  const { ok, events, dispatchError, block } = await tx.createAndSubmit(signerOf(signer), options);
  const names = events.map(({ type, value }) => `${type}.${value.type}`);
  const fee = events.find(({ value }) => value.type === 'TransactionFeePaid')?.value.value.actual_fee;
  return { error: ok ? undefined : dispatchError, names, fee, block };
}

async function done(tx, signer) {
  const outcome = await send(tx, signer);
  that(!outcome.error, `the extrinsic failed: ${JSON.stringify(outcome.error)}`);
  return outcome;
}

const free = async (uri) => (await api.query.System.Account.getValue(key(uri))).data.free;
const transfer = (to, value) => api.tx.Balances.transfer_keep_alive({ dest: Enum('Id', key(to)), value });

operation('connect', async () => {
  client = createClient(getWsProvider(url));
  api = client.getUnsafeApi();
  const { name, genesisHash, properties } = await client.getChainSpecData();
  equal('chain', [name, properties.tokenSymbol, properties.tokenDecimals, properties.ss58Format], ['Bittensor', 'TAO', 9, 42]);
  equal('genesis', await api.query.System.BlockHash.getValue(0), genesisHash);
  equal('name', (await api.constants.System.Version()).spec_name, 'node-subtensor');
});

operation('balance', async () => {
  equal('//Ferdie', await free('//Ferdie'), 10n ** 15n);
  for (const { account, balance } of facts.accounts) equal(account, await free(account), rao(balance));
  equal('existential deposit', await api.constants.Balances.ExistentialDeposit(), 500n);
});

operation('hyperparameters', async () => {
  const want = subnetOf(1).hyperparameters;
  const q = api.query.SubtensorModule;
  const got = await Promise.all([q.Tempo, q.ImmunityPeriod, q.MaxAllowedUids, q.Kappa].map((item) => item.getValue(1)));
  equal('values', got, [want.tempo, want.immunity_period, want.max_uids, want.kappa]);
});

operation('several storage values in one request', async () => {
  const values = await api.query.SubtensorModule.CommitRevealWeightsEnabled.getValues([[1], [2]]);
  equal('commit reveal', values, [false, true]);
});

operation('storage maps and constants', async () => {
  const want = subnetOf(1).neurons.map(({ hotkey }, uid) => [key(hotkey), uid]).sort();
  const entries = await api.query.SubtensorModule.Uids.getEntries(1);
  equal('uids', entries.map(({ keyArgs, value }) => [keyArgs[1], value]).sort(), want);
  equal('weights', await api.query.SubtensorModule.Weights.getValue(1, 0), [[2, 40000], [3, 20000]]);
  const { ip, port, ip_type } = await api.query.SubtensorModule.Axons.getValue(1, key('//Bob//hot'));
  equal('axon', [ip, port, ip_type], [0xcb007107n, 8091, 4]);
});

operation('runtime call', async () => {
  const neurons = await api.apis.NeuronInfoRuntimeApi.get_neurons_lite(1);
  equal('hotkeys', neurons.map(({ hotkey }) => hotkey), subnetOf(1).neurons.map(({ hotkey }) => key(hotkey)));
  equal('missing', await api.apis.SubnetInfoRuntimeApi.get_metagraph(77), undefined);
});

operation('metagraph', async () => {
  const graph = await api.apis.SubnetInfoRuntimeApi.get_metagraph(1);
  equal('hotkeys', graph.hotkeys, subnetOf(1).neurons.map(({ hotkey }) => key(hotkey)));
  equal('coldkeys', graph.coldkeys, subnetOf(1).neurons.map(({ coldkey }) => key(coldkey)));
  equal('alpha stake', graph.alpha_stake, subnetOf(1).neurons.map(({ stake = '0' }) => rao(stake)));
  equal('permits', graph.validator_permit, [true, true, false, true]);
  equal('tempo', graph.tempo, subnetOf(1).hyperparameters.tempo);
});

operation('subscription to new blocks', async () => {
  const final = (await firstValueFrom(client.finalizedBlock$.pipe(take(3), toArray()))).map(({ number }) => number);
  equal('final blocks', final, [final[0], final[0] + 1, final[0] + 2]);
  const [best, ...others] = await client.getBestBlocks();
  that(others.length > 0 && best.number === others[0].number + 1, 'the best block is final');
});

operation('blocks and events', async () => {
  const { hash, number } = await client.getFinalizedBlock();
  equal('number', (await client.getBlockHeader(hash)).number, number);
  // The library reads blocks that it does not follow with older methods.
  const old = await api.query.System.BlockHash.getValue(1);
  for (const at of [hash, old]) {
    const [inherent] = await client.getBlockBody(at);
    // Compact length, version, pallet and call.
    equal('inherent', [...inherent.slice(2, 4)], [2, 0]);
    const events = await api.query.System.Events.getValue({ at });
    that(events.some(({ event }) => event.value.type === 'ExtrinsicSuccess'), `no ExtrinsicSuccess in block ${at}`);
  }
});

operation('transfer', async () => {
  const before = await free('//Ferdie');
  const tx = transfer('//Xerxes', 1_234_567_890n);
  const estimate = await tx.getEstimatedFees(signerOf('//Ferdie'));
  const states = [];
  const balances = api.query.System.Account.watchValue(key('//Xerxes'), { at: 'best' });
  const received = firstValueFrom(balances.pipe(filter(({ value }) => value.data.free > 0n)));
  await new Promise((resolve, reject) => {
    const next = ({ type }) => states.push(type);
    tx.createSubmitAndWatch(signerOf('//Ferdie')).subscribe({ next, complete: resolve, error: reject });
  });
  that(states.includes('inBestBlock') && states.at(-1) === 'finalized', `the states were ${states}`);
  equal('sent', before - (await free('//Ferdie')), 1_234_567_890n + estimate);
  equal('received', (await received).value.data.free, 1_234_567_890n);
});

operation('serve axon', async () => {
  const axon = { netuid: 1, version: 1, ip: 0xc6336409n, port: 8123, ip_type: 4, protocol: 4, placeholder1: 0, placeholder2: 0 };
  const { names } = await done(api.tx.SubtensorModule.serve_axon(axon), '//Charlie//hot');
  that(names.includes('SubtensorModule.AxonServed'), `no AxonServed among ${names}`);
  const { ip, port } = await api.query.SubtensorModule.Axons.getValue(1, key('//Charlie//hot'));
  equal('axon', [ip, port], [0xc6336409n, 8123]);
});

operation('set weights', async () => {
  const call = { netuid: 1, dests: [2, 3], weights: [1, 3], version_key: 0n };
  await done(api.tx.SubtensorModule.set_weights(call), '//Bob//hot');
  equal('weights', await api.query.SubtensorModule.Weights.getValue(1, 1), [[2, 21845], [3, 65535]]);
});

operation('set weights with time-locked commits', async () => {
  const call = { netuid: 2, commit: new Uint8Array(300).fill(0xab), reveal_round: 2n ** 40n, commit_reveal_version: 4 };
  const { names } = await done(api.tx.SubtensorModule.commit_timelocked_weights(call), '//Alice//hot');
  that(names.includes('SubtensorModule.TimelockedWeightsCommitted'), `no event of it among ${names}`);
  const rows = await api.query.SubtensorModule.TimelockedWeightCommits.getEntries(2);
  that(rows.some(({ value }) => value.some(([who]) => who === key('//Alice//hot'))), 'no commit of Alice');
});

operation('register a neuron', async () => {
  const price = await api.query.SubtensorModule.Burn.getValue(1);
  const before = await free('//Ferdie');
  const call = { netuid: 1, hotkey: key('//Ferdie//hot') };
  const { fee } = await done(api.tx.SubtensorModule.burned_register(call), '//Ferdie');
  equal('uid', await api.query.SubtensorModule.Uids.getValue(1, key('//Ferdie//hot')), 4);
  const paid = before - (await free('//Ferdie')) - fee;
  that(paid <= price && paid * 100n >= price * 80n, `paid ${paid} for a price of ${price}`);
});

operation('stake', async () => {
  const [hotkey, netuid] = [key('//Charlie//hot'), 1];
  const stake = () => api.query.SubtensorModule.TotalHotkeyAlpha.getValue(hotkey, netuid);
  await done(api.tx.SubtensorModule.add_stake({ hotkey, netuid, amount_staked: rao('10') }), '//Charlie');
  equal('stake', await stake(), rao('10'));
  await done(api.tx.SubtensorModule.remove_stake({ hotkey, netuid, amount_unstaked: rao('4') }), '//Charlie');
  equal('stake left', await stake(), rao('6'));
});

operation('commitment', async () => {
  const data = Binary.fromText('https://models.example/7');
  // This library shows a struct with one field as the field.
  const info = [Enum(`Raw${data.length}`, Binary.toHex(data))];
  await done(api.tx.Commitments.set_commitment({ netuid: 1, info }), '//Bob//hot');
  const got = await api.query.Commitments.CommitmentOf.getValue(1, key('//Bob//hot'));
  equal('commitment', got.info, info);
});

operation('proxy', async () => {
  const [delegate, real] = [Enum('Id', key('//Ferdie')), Enum('Id', key('//Eve'))];
  await done(api.tx.Proxy.add_proxy({ delegate, proxy_type: Enum('Any'), delay: 0 }), '//Eve');
  const [proxies] = await api.query.Proxy.Proxies.getValue(key('//Eve'));
  equal('proxies', proxies.map((proxy) => proxy.delegate), [key('//Ferdie')]);
  const before = await free('//Eve');
  const { decodedCall } = transfer('//Uma', rao('1'));
  await done(api.tx.Proxy.proxy({ real, force_proxy_type: undefined, call: decodedCall }), '//Ferdie');
  equal('paid by the real account', [before - (await free('//Eve')), await free('//Uma')], [rao('1'), rao('1')]);
});

operation('batch', async () => {
  const calls = ['//Vic', '//Wil'].map((name) => transfer(name, rao('1')).decodedCall);
  await done(api.tx.Utility.batch_all({ calls }), '//Ferdie');
  equal('both', [await free('//Vic'), await free('//Wil')], [rao('1'), rao('1')]);
});

operation('sudo', async () => {
  const call = api.tx.AdminUtils.sudo_set_weights_set_rate_limit({ netuid: 1, weights_set_rate_limit: 500n }).decodedCall;
  await done(api.tx.Sudo.sudo({ call }), '//Alice');
  equal('rate limit', await api.query.SubtensorModule.WeightsSetRateLimit.getValue(1), 500n);
});

const stakeOnUnknown = () =>
  api.tx.SubtensorModule.add_stake({ hotkey: key('//Unknown'), netuid: 1, amount_staked: rao('1') });
const nameOf = ({ type, value }) => (value?.type ? `${type}.${nameOf(value)}` : type);

operation('error names', async () => {
  equal('dispatch', nameOf((await send(stakeOnUnknown(), '//Bob')).error), 'Module.SubtensorModule.HotKeyAccountNotExists');
  const start = api.tx.SubtensorModule.start_call({ netuid: 1 });
  equal('owner', nameOf((await send(start, '//Bob')).error), 'Module.SubtensorModule.NotSubnetOwner');
  const refused = async (want, tx, signer, options) => {
    const error = await send(tx, signer, options).then(() => 'the extrinsic succeeded', ({ error }) => error);
    equal('pool', error, want);
  };
  const weights = api.tx.SubtensorModule.set_weights({ netuid: 1, dests: [2], weights: [1], version_key: 0n });
  await refused(Enum('Invalid', Enum('Custom', 6)), weights, '//Bob//hot');
  await refused(Enum('Invalid', Enum('Stale')), stakeOnUnknown(), '//Ferdie', { nonce: 0 });
});

operation('runtime upgrade', async () => {
  const before = (await api.constants.System.Version()).spec_version;
  const after = await upgradeRuntime();
  that(after > before, `the spec version changed from ${before} to ${after}`);
  await until('the new metadata', async () => (await api.constants.System.Version()).spec_version === after, 10_000);
  // An upgrade changes the indices of errors.
  equal('dispatch', nameOf((await send(stakeOnUnknown(), '//Bob')).error), 'Module.SubtensorModule.HotKeyAccountNotExists');
  await done(transfer('//Yves', rao('1')), '//Ferdie');
  equal('received', await free('//Yves'), rao('1'));
});

await runAll();
