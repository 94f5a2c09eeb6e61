// Tests the TypeScript client against real processors and two replicas, one of which receives its blocks late: directly,
// and behind the configurations in scripts/balancers.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile, writeFile } from 'node:fs/promises';
import net from 'node:net';
import path from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import * as baton from '../../client/typescript/dist/index.js';
import { Cluster, findBasePort, until } from './cluster.mjs';
import { shopProgram, top } from './tools.mjs';

const timeout = 180_000;
const lagMs = 20;
const payments = 20;
let cluster, key, current, lagging;
const relays = [];
// The lagging replica receives each piece of data once the promise that this function returns has resolved.
let delay = () => sleep(lagMs);

// startRelay forwards connections to a source of blocks, delays the responses, and returns its own URL.
async function startRelay(source) {
  const { hostname, port } = new URL(source);
  const relay = net.createServer((replica) => {
    const processor = net.connect(port, hostname);
    let sent = Promise.resolve();
    replica.pipe(processor);
    processor.on('data', (data) => (sent = Promise.all([sent, delay()]).then(() => replica.write(data))));
    processor.on('error', () => {}).on('close', () => sent.then(() => replica.end()));
    replica.on('error', () => {}).on('close', () => processor.destroy());
  });
  await once(relay.listen(0, '127.0.0.1'), 'listening');
  relays.push(relay);
  return `http://127.0.0.1:${relay.address().port}`;
}

const ready = (url) => until(`${url} is ready`, async () => (await fetch(`${url}/readyz`)).ok);

before(
  async () => {
    cluster = await Cluster.createWithReplicas(shopProgram, 3, 2, '1000000');
    key = await baton.keyFromFile(await readFile(cluster.key.file, 'utf8'));
    [current, lagging] = cluster.replicas;
    const config = JSON.parse(await readFile(lagging.config, 'utf8'));
    config.sync.sources = await Promise.all(config.sync.sources.map(startRelay));
    await writeFile(lagging.config, JSON.stringify(config));
    const all = [...cluster.nodes, ...cluster.replicas];
    for (const node of all) await cluster.start(node);
    for (const node of all) await ready(node.url);
  },
  { timeout },
);

after(async () => {
  await cluster?.close();
  for (const relay of relays) relay.close();
});

// startBalancer runs a balancer in front of both replicas until the test ends, and returns its URL.
async function startBalancer(t, file, [program, ...args], adapt = (text) => text) {
  const address = `127.0.0.1:${await findBasePort(1)}`;
  const text = (await readFile(path.join(top, 'scripts/balancers', file), 'utf8'))
    .replace(/^ +(default-server ssl|ssl_|proxy_ssl_).*\n| ssl crt .*| ssl\b/gm, '') // TestBalancersUseTLS covers TLS
    .replaceAll('https://', 'http://')
    .replaceAll('10.0.0.11:7002', new URL(current.url).host)
    .replaceAll('10.0.0.12:7002', new URL(lagging.url).host)
    .replace(/(bind|listen) :?7002/, `$1 ${address}`);
  assert.doesNotMatch(text, /server .*10\.0\.0\./);
  const config = path.join(cluster.dir, file);
  await writeFile(config, adapt(text));
  const balancer = spawn(program, [...args, config], { stdio: ['ignore', 'ignore', 'inherit'] });
  const ended = once(balancer, 'exit');
  t.after(() => balancer.kill('SIGKILL') && ended);
  await ready(`http://${address}`);
  return `http://${address}`;
}

// inForeground makes nginx run as a single process that writes only to the cluster's directory.
function inForeground(text) {
  const directories = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
    (name) => `${name}_temp_path ${cluster.dir}/${name};`,
  );
  const settings = `daemon off; master_process off; error_log stderr; pid ${cluster.dir}/nginx.pid;`;
  return `${settings}\n${text.replace('http {', `http { ${directories.join(' ')}`)}`;
}

const transfer = (to) => ({ to, asset: 'native', amount: '1' });

const routes = {
  'to the processors': () => cluster.nodes.map((node) => node.url),
  'to the replicas': () => [lagging.url, current.url],
  'through HAProxy': async (t) => [await startBalancer(t, 'haproxy.cfg', ['haproxy', '-db', '-f'])],
  'through nginx': async (t) => [await startBalancer(t, 'nginx.conf', ['nginx', '-c'], inForeground)],
};

for (const [route, urls] of Object.entries(routes)) {
  test(`every payment ${route} gets a receipt that can be read back at once`, { timeout }, async (t) => {
    const lies = [];
    const client = new baton.Client({ nodes: await urls(t), onInvalidResponse: (error) => lies.push(error) });
    const sender = client.sender(key);
    const to = (await baton.generateKey()).publicKey;
    for (let i = 0; i < payments; i++) {
      const receipt = await sender.tx.transfer(transfer(to));
      assert.deepEqual(await client.receipt(receipt.hash), receipt);
    }
    assert.deepEqual((await client.account(to)).balances, { native: `${payments}` });
    await assert.rejects(client.receipt('00'.repeat(32)), { code: 'not_found' });
    assert.deepEqual(lies, []);
  });
}

// Each new stream may reach the lagging replica with a position that it does not have yet.
for (const [route, urls] of Object.entries(routes)) {
  test(`a subscriber that restarts after each event ${route} misses nothing`, { timeout }, async (t) => {
    const client = new baton.Client({ nodes: await urls(t), onInvalidResponse: assert.ifError });
    const sender = client.sender(key);
    let previous = await sender.tx.transfer(transfer('ab'.repeat(32)));
    for (const verify of [true, false, true, false]) {
      const events = client.events({ after: `${previous.height}-${previous.block_hash}`, verify });
      const [{ value }, receipt] = await Promise.all([events.next(), sender.tx.transfer(transfer('ab'.repeat(32)))]);
      await events.return();
      assert.deepEqual([value.tx, value.position], [receipt.hash, `${receipt.height}-${receipt.block_hash}`]);
      previous = receipt;
    }
  });
}

test('the client leaves a replica that cannot catch up', { timeout }, async (t) => {
  const stalled = new Promise((resume) => t.after(() => resume()));
  delay = () => stalled;
  const receipt = await new baton.Client({ nodes: [current.url] }).sender(key).tx.transfer(transfer(key.publicKey));
  // Without hedging, only the response of the first replica can make the client move on.
  const client = new baton.Client({ nodes: [lagging.url, current.url], witnesses: 1, hedgeMs: timeout });
  assert.deepEqual(await client.receipt(receipt.hash), receipt);
});
