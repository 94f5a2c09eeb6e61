// Tests that every kind of reader gets every event: webhooks with Express, HTTP, and the Go and TypeScript streams.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFile, writeFile } from 'node:fs/promises';
import http from 'node:http';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import compression from 'compression';
import express from 'express';
import { chromium } from 'playwright-core';
import { Webhook } from 'standardwebhooks';
import { Client, generateKey, keyFromFile } from '../../client/typescript/dist/index.js';
import { Cluster, until } from './cluster.mjs';
import { startPostgres } from './postgres.mjs';
import { bundle, clientDir, top } from './tools.mjs';

const timeout = 300_000;
const program = path.join(top, 'bin/notes');
const shop = 'ab'.repeat(32);
const payment = { type: 'transfer', to: shop, asset: 'native', amount: '1' };
const note = (fields) => ({ type: 'note', text: JSON.stringify(fields) });

async function start(t, size, api = {}) {
  const cluster = await Cluster.create(program, size, '1000000');
  t.after(() => cluster.close());
  for (const node of cluster.nodes) {
    await cluster.configure(node, api);
    await cluster.start(node);
  }
  const nodes = cluster.nodes.map((node) => node.url);
  const client = new Client({ nodes, timeoutMs: timeout });
  const sender = client.sender(await keyFromFile(await readFile(cluster.key.file, 'utf8')));
  return { cluster, nodes, client, sender };
}

async function listen(t, app) {
  const server = http.createServer(app);
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

// Each reader collects its events in this form.
const describe = ({ height, tx, type, fields }) => JSON.stringify([height, tx, type, Object.entries(fields).sort()]);
const describeBlock = ({ height, events }) => events.map((event) => describe({ ...event, height }));

// eventsOnChain returns the events in the receipts of all blocks.
async function eventsOnChain(url) {
  const get = async (path) => (await fetch(url + path)).json();
  const all = [];
  const { height: latest } = await get('/v1/height');
  for (let height = 1; height <= latest; height++) {
    for (const { hash: tx } of (await get(`/v1/blocks/${height}`)).transactions) {
      const { events = [] } = await get(`/v1/transactions/${tx}`);
      all.push(...events.map((event) => describe({ ...event, height, tx })));
    }
  }
  return all;
}

function readInTypeScript(t, nodes, options) {
  const got = [];
  (async () => {
    for await (const event of new Client({ nodes }).events({ from: 1, signal: t.signal, ...options })) {
      got.push(describe(event));
    }
  })().catch((e) => got.push(`${e}`));
  return got;
}

function readInGo(t, nodes, filter) {
  const got = [];
  const child = spawn(program, ['subscribe', nodes.join(), JSON.stringify(filter)], { stdio: ['ignore', 'pipe', 'inherit'] });
  t.after(() => child.kill());
  createInterface(child.stdout).on('line', (line) => got.push(...describeBlock(JSON.parse(line))));
  return got;
}

function readOverHTTP(t, [url], { types = [], account }) {
  const got = [];
  const query = new URLSearchParams([['app', '1'], ['from', '1'], ...types.map((type) => ['type', type])]);
  if (account) query.set('account', account);
  const request = http.get(`${url}/v1/events?${query}`, (response) => {
    createInterface(response.on('error', () => {}))
      .on('error', () => {})
      .on('line', (line) => line.startsWith('data: ') && got.push(...describeBlock(JSON.parse(line.slice(6)))));
  });
  t.after(() => request.on('error', () => {}).destroy());
  return got;
}

// startWebhooks starts the indexer with one webhook per filter, and returns the events of each. The receiver has
// Express's default limit of 100 kB, and deduplicates by the events' IDs.
async function startWebhooks(t, cluster, filters, database) {
  const secret = `whsec_${randomBytes(32).toString('base64')}`;
  const got = filters.map(() => []);
  const seen = new Set();
  const app = express().post('/:hook', express.raw({ type: 'application/json' }), (request, response) => {
    for (const event of new Webhook(secret).verify(request.body, request.headers).events) {
      const key = `${request.params.hook} ${event.id}`;
      if (!seen.has(key)) got[request.params.hook].push(describe(event));
      seen.add(key);
    }
    response.sendStatus(204);
  });
  const url = await listen(t, app);
  const config = JSON.parse(await readFile(cluster.indexer.config, 'utf8'));
  await writeFile(path.join(path.dirname(cluster.indexer.config), 'secret'), secret, { mode: 0o600 });
  const hook = (filter, i) => ({ name: `h${i}`, url: `${url}/${i}`, secret: 'file:secret', batch_bytes: 100_000, ...filter });
  config.index = { database, webhooks: filters.map(hook) };
  await writeFile(cluster.indexer.config, JSON.stringify(config));
  await cluster.start(cluster.indexer);
  await until('the index exists', async () => (await fetch(`http://${config.api.listen}/v1/assets`)).ok);
  return got;
}

async function assertReceived(readers, want) {
  for (const [name, got] of Object.entries(readers)) {
    await until('the last event', () => got.includes(want.at(-1)), 90_000).catch(() => {});
    assert.deepEqual(got, want, `${name} has ${got.length} events, want ${want.length}`);
  }
}

test('all readers select the same events for an account', { timeout }, async (t) => {
  const { cluster, nodes, client, sender } = await start(t, 1);
  const key = await generateKey();
  const account = key.publicKey;
  const filters = [{ account }, { account, types: ['noted'] }];
  const hooks = await startWebhooks(t, cluster, filters);
  const own = client.sender(key);
  const cases = [
    [sender, { ...payment, to: account, amount: '9' }, true],
    [own, note({ signed: 'but not mentioned' }), true],
    [sender, note({ other: shop }), false],
    [sender, note({ deep: [[account]] }), true],
    [sender, note({ [account]: 'as a name' }), true],
    [sender, note({ text: `part of a string ${account}` }), false],
    [sender, note({ upper: account.toUpperCase() }), false],
    [own, payment, true],
    [own, note({ last: true }), true],
  ];
  const wanted = [];
  for (const [from, message, matches] of cases) {
    const { height } = await from.send([message]);
    if (matches) wanted.push(height);
  }
  // An event of another account in the same transaction does not match.
  const { height } = await sender.send([note({ upper: account.toUpperCase() }), note({ both: account })]);
  const all = await eventsOnChain(nodes[0]);
  const matching = [...all.filter((event) => wanted.includes(JSON.parse(event)[0])), all.at(-1)];
  assert.equal(JSON.parse(all.at(-1))[0], height);
  for (const [i, filter] of filters.entries()) {
    const readers = {
      HTTP: readOverHTTP(t, nodes, filter),
      Go: readInGo(t, nodes, filter),
      TypeScript: readInTypeScript(t, nodes, filter),
      'TypeScript without proofs': readInTypeScript(t, nodes, { ...filter, verify: false }),
      webhook: hooks[i],
    };
    await assertReceived(readers, matching.filter((event) => !filter.types || event.includes('"noted"')));
  }
});

test('all readers get every event once through kills and a database failover', { timeout }, async (t) => {
  const database = await startPostgres(t);
  const { cluster, nodes, sender } = await start(t, 3);
  const [webhook] = await startWebhooks(t, cluster, [{}], database.url);
  const readers = {
    webhook,
    Go: readInGo(t, nodes, {}),
    'Go with an account': readInGo(t, nodes, { account: shop }),
    TypeScript: readInTypeScript(t, nodes, {}),
    'TypeScript without proofs': readInTypeScript(t, nodes, { account: shop, verify: false }),
  };
  let paying = true;
  let blocks = 0;
  const payments = (async () => {
    // A payout of 512 transfers is larger than Express accepts.
    const payout = () => Promise.all(Array.from({ length: 8 }, () => sender.send(Array(64).fill(payment))));
    while (paying) await (blocks++ % 200 === 5 ? payout() : sender.send([payment]));
  })();
  t.after(() => (paying = false));
  const progress = () => {
    const [delivered, sent] = [webhook.length, blocks];
    return until('the webhook makes progress', () => webhook.length > delivered && blocks > sent + 10, 90_000);
  };
  const restart = async (node) => {
    await cluster.kill(node);
    await cluster.start(node);
    await progress();
  };
  await progress();
  for (const fault of [database.failOver, () => {}]) {
    await restart(cluster.node(await cluster.leader()));
    await fault();
    await progress();
    await restart(cluster.indexer);
  }
  paying = false;
  await payments;
  await assertReceived(readers, await eventsOnChain(cluster.node(await cluster.leader()).url));
});

test('a compressing proxy passes the stream, and the client reports an outage', { timeout }, async (t) => {
  const { cluster, nodes, sender } = await start(t, 1);
  const gateway = express().use(compression(), (request, response) => {
    const upstream = http.get(nodes[0] + request.url, (answer) => {
      response.status(answer.statusCode).set(answer.headers);
      answer.on('error', () => response.destroy()).pipe(response);
    });
    upstream.on('error', () => response.destroy());
    response.on('close', () => upstream.destroy());
  });
  const states = [];
  const got = readInTypeScript(t, [await listen(t, gateway)], {
    onConnected: () => states.push('connected'),
    onReconnecting: (cause) => states.push(cause instanceof Error ? 'reconnecting' : cause),
  });
  await sender.send([payment]);
  await until('the event passes the proxy', () => got.length === 1);
  await cluster.kill(cluster.nodes[0]);
  await until('the stream reports the outage', () => states.at(-1) === 'reconnecting');
  await cluster.start(cluster.nodes[0]);
  await until('the stream reports its end', () => states.at(-1) === 'connected');
  await sender.send([payment]);
  await assertReceived({ got }, await eventsOnChain(nodes[0]));
});

// startShopPage starts a node and a browser. `open` returns a new tab, in which /client.js is the client.
async function startShopPage(t) {
  const library = await bundle(path.join(clientDir, 'dist/index.js'));
  const pages = express()
    .get('/client.js', (_, response) => response.type('js').send(library))
    .get('/', (_, response) => response.send('<!doctype html><title>shop</title>'));
  const origin = await listen(t, pages);
  const started = await start(t, 1, { origins: [origin] });
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ['--no-sandbox', '--no-proxy-server'] });
  t.after(() => browser.close());
  const context = await browser.newContext();
  async function open() {
    const tab = await context.newPage();
    await tab.goto(origin);
    return tab;
  }
  return { ...started, open };
}

test('eight tabs with two streams each can pay through one address', { timeout }, async (t) => {
  const { cluster, nodes, open } = await startShopPage(t);
  const keyFile = await readFile(cluster.key.file, 'utf8');
  const tabs = [];
  while (tabs.length < 8) {
    const tab = await open();
    tabs.push(tab);
    await tab.evaluate(
      async ([nodes, keyFile, payment]) => {
        const { Client, keyFromFile } = await import('/client.js');
        const client = new Client({ nodes });
        let connected = 0;
        const { promise: open, resolve } = Promise.withResolvers();
        globalThis.heights = [true, false].map((verify) => {
          const heights = [];
          (async () => {
            const onConnected = () => ++connected === 2 && resolve();
            for await (const event of client.events({ from: 1, verify, onConnected })) heights.push(event.height);
          })();
          return heights;
        });
        await open;
        await client.sender(await keyFromFile(keyFile)).send([payment]);
      },
      [nodes, keyFile, payment],
    );
  }
  const all = tabs.map((_, i) => i + 1);
  for (const tab of tabs) {
    const heights = () => tab.evaluate(() => globalThis.heights);
    await until('both streams have all payments', async () => (await heights()).every((got) => got.length >= all.length));
    assert.deepEqual(await heights(), [all, all]);
  }
});

test('a stream works in a page that may not use locks', { timeout }, async (t) => {
  const { nodes, sender, open } = await startShopPage(t);
  await sender.send([payment]);
  const height = await (await open()).evaluate(async (nodes) => {
    // A browser does this if the user has blocked cookies.
    navigator.locks.request = () => Promise.reject(new DOMException('The request was denied.', 'SecurityError'));
    const { Client } = await import('/client.js');
    const events = new Client({ nodes }).events({ from: 1, signal: AbortSignal.timeout(60_000) });
    return (await events.next()).value?.height;
  }, nodes);
  assert.equal(height, 1);
});
