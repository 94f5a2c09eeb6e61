// Tests the TypeScript event stream against real nodes whose chain or certificate changes. It needs no browser.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { ChainReplacedError, Client, keyFromFile } from '../../client/typescript/dist/index.js';
import { Cluster, until } from './cluster.mjs';
import { shopProgram, top } from './tools.mjs';
import { Proxy } from './proxy.mjs';

const timeout = 300_000;
const shop = 'ab'.repeat(32);

// start runs a cluster until the test ends. pay(count) makes that many deposits, one per block.
async function start(t, size) {
  const cluster = await Cluster.create(shopProgram, size, '1000000');
  t.after(() => cluster.close());
  for (const node of cluster.nodes) await cluster.start(node);
  const nodes = cluster.nodes.map((node) => node.url);
  const key = await keyFromFile(await readFile(cluster.key.file, 'utf8'));
  async function pay(count) {
    const sender = new Client({ nodes, timeoutMs: timeout }).sender(key);
    const receipts = [];
    while (receipts.length < count) receipts.push(await sender.tx.transfer({ to: shop, asset: 'native', amount: '1' }));
    return receipts;
  }
  return { cluster, nodes, pay };
}

// follow collects the events of a stream, and its error.
function follow(t, nodes, options) {
  const stop = new AbortController();
  t.after(() => stop.abort());
  const stream = { events: [], lies: [] };
  const client = new Client({ nodes, onInvalidResponse: (error) => stream.lies.push(error) });
  stream.ended = (async () => {
    for await (const event of client.events({ ...options, signal: stop.signal })) stream.events.push(event);
  })().catch((e) => e);
  return stream;
}

const received = (stream, count) => until(`a stream has ${count} events`, () => stream.events.length >= count, timeout);
const positionOf = (receipt) => `${receipt.height}-${receipt.block_hash}`;

test('streams report a recovery that has lost blocks, and resume on the new chain', { timeout }, async (t) => {
  const { cluster, nodes, pay } = await start(t, 3);
  const survivor = cluster.nodes[2];
  const modes = [{ verify: true }, { verify: false }];
  const running = modes.map((mode) => follow(t, nodes, { ...mode, from: 1, account: shop }));
  const [kept] = await pay(1);
  await until('the survivor has the block', async () => (await cluster.status(survivor)).height === kept.height);
  await cluster.kill(survivor);
  const lost = await pay(4);
  for (const stream of running) await received(stream, 1 + lost.length);
  await cluster.recover(survivor);
  const fresh = await pay(6);

  for (const [i, mode] of modes.entries()) {
    const error = await running[i].ended;
    assert.ok(error instanceof ChainReplacedError, `${error}`);
    // A slow node may fail to confirm a position, which lowers the height. failover.test.mjs checks the exact value.
    assert.ok(!(error.lostFrom > lost[0].height), `${error}`);
    assert.deepEqual(
      running[i].events.map((e) => e.position),
      [kept, ...lost].map(positionOf),
    );

    // These subscribers were not running during the recovery.
    for (const after of [positionOf(lost.at(-1)), `999-${kept.block_hash}`]) {
      const restarted = follow(t, nodes, { ...mode, after });
      const { name, position, lostFrom } = await restarted.ended;
      assert.deepEqual([name, position, lostFrom, restarted.events], ['ChainReplacedError', after, undefined, []]);
    }
    const resumed = follow(t, nodes, { ...mode, after: positionOf(kept), account: shop });
    await received(resumed, fresh.length);
    assert.deepEqual(
      resumed.events.map((e) => e.position),
      fresh.map(positionOf),
    );
  }
});

test('one node, behind a proxy that cuts streams and then with an untrusted certificate', { timeout }, async (t) => {
  const { cluster, pay } = await start(t, 1);
  const [node] = cluster.nodes;
  const receipts = await pay(8);

  await t.test('a verifying stream keeps its progress', async (t) => {
    const proxy = await Proxy.start(node.url);
    t.after(() => proxy.close());
    proxy.eventsPerStream = 2; // no connection reaches the newest block, which the proof covers
    const stream = follow(t, [proxy.url], { from: 1 });
    await received(stream, receipts.length);
    assert.deepEqual([stream.events.map((e) => e.tx), stream.lies], [receipts.map((r) => r.hash), []]);
  });

  await t.test('every kind of stream ends with the certificate error', async (t) => {
    const options = [{ from: 1 }, { from: 1, verify: false }];
    await cluster.kill(node);
    await cluster.enableTLS(node);
    await cluster.start(node);
    for (const o of [...options, {}, { verify: false }, { after: positionOf(receipts[0]) }]) {
      const error = await follow(t, [node.url], o).ended;
      assert.match(`${error.cause?.code}`, /CERT|UNABLE_TO_VERIFY/);
    }
  });

  await t.test('pay.py reports the certificate error', { timeout: 60_000 }, async (t) => {
    const args = [path.join(top, 'node/client/python/pay.py'), cluster.key.file, 'order', shop, '1', node.url];
    const python = spawn(process.env.PYTHON, args);
    t.after(() => python.kill());
    const [line] = await once(createInterface({ input: python.stderr }), 'line');
    assert.match(line, /CERTIFICATE_VERIFY_FAILED/);
  });
});
