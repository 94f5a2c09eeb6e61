// Tests reads at one height against simulated nodes, whose chain advances with every request.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from '../dist/index.js';

const size = 2500;
const refusal = (status, code) => Response.json({ error: { code } }, { status });

// The keys of the simulated map count from 0, and every value is the height at which it was read.
function setUp(t) {
  const chain = { height: 0, holds: [], faults: [], full: [], halted: false };
  t.mock.method(globalThis, 'fetch', async (text) => {
    const url = new URL(text);
    const { hold, at_height, cursor = 0, limit = 0 } = Object.fromEntries(url.searchParams);
    if (!at_height && !chain.halted) chain.height++;
    const height = Number(at_height ?? chain.height);
    if (hold && chain.full.includes(url.host)) return refusal(507, 'no_space');
    if (hold) {
      chain.holds.push(`${url.host} ${height}`);
      await sleep(50); // longer than the hedging delay
    }
    const unchanged = chain.halted && height === chain.height;
    if (at_height && !unchanged && !chain.holds.includes(`${url.host} ${height}`)) return refusal(410, 'gone');
    if (cursor && chain.faults.length > 0) return chain.faults.shift()();
    const end = Math.min(+cursor + +limit, size);
    const entries = Array.from({ length: end - cursor }, (_, i) => ({ key: +cursor + i, value: height }));
    return Response.json({ entries, height, next: end < size ? `${end}` : undefined });
  });
  return { chain, client: new Client({ nodes: ['http://a', 'http://b'], hedgeMs: 5 }) };
}

async function collect(entries) {
  const list = [];
  for await (const entry of entries) list.push(entry);
  return list;
}

test('entries stay on one node and at one height through failures', async (t) => {
  const { chain, client } = setUp(t);
  chain.faults.push(
    () => refusal(429, 'overloaded'),
    () => refusal(503, 'unavailable'),
    () => Promise.reject(new TypeError('connection reset')),
  );
  const got = await collect(client.entries('m'));
  assert.deepEqual(
    got,
    Array.from({ length: size }, (_, key) => ({ key, value: chain.height })),
  );
  assert.deepEqual([chain.holds.length, chain.faults], [1, []]);
});

test('only a result of several pages holds a height', async (t) => {
  const { chain, client } = setUp(t);
  assert.deepEqual([(await collect(client.entries('m', { limit: 1000 }))).length, chain.holds.length], [1000, 0]);
  assert.deepEqual([(await collect(client.entries('m', { limit: 1001 }))).length, chain.holds.length], [1001, 1]);
});

test('a lost height ends the iteration with an error', async (t) => {
  const { chain, client } = setUp(t);
  chain.faults.push(() => refusal(410, 'gone'));
  await assert.rejects(collect(client.entries('m')), { code: 'gone' });
  chain.faults.push(() => Response.json({ entries: [], height: 0 }));
  await assert.rejects(collect(client.entries('m')), /at height 0 instead of/);
});

test('a slow loop renews its hold until it ends', async (t) => {
  const { client } = setUp(t);
  const renewals = () => fetch.mock.calls.filter((call) => call.arguments[0].includes('/v1/maps?at_height')).length;
  const now = performance.now.bind(performance);
  let blockedMs = 0;
  t.mock.method(performance, 'now', () => now() + blockedMs);
  t.mock.timers.enable({ apis: ['setInterval'] });
  for await (const { key } of client.entries('m')) {
    assert.equal(renewals(), key);
    if (key === 0) t.mock.timers.tick(40_000); // the body waits for I/O
    if (key === 1) blockedMs += 40_000; // the body blocks the event loop
    if (key === 2) break;
  }
  t.mock.timers.tick(600_000);
  assert.equal(renewals(), 2);
});

test('a node without disk space leaves the hold to the next node', async (t) => {
  const { chain, client } = setUp(t);
  chain.full.push('a');
  assert.equal((await collect(client.entries('m'))).length, size);
  assert.match(chain.holds.join(), /^b \d+$/);
});

test('entries continue without a hold while the height is unchanged', async (t) => {
  const { chain, client } = setUp(t);
  Object.assign(chain, { height: 7, halted: true, full: ['a', 'b'] });
  await assert.rejects(client.snapshot(), { code: 'no_space' });
  assert.deepEqual(
    await collect(client.entries('m')),
    Array.from({ length: size }, (_, key) => ({ key, value: 7 })),
  );
  chain.halted = false;
  await assert.rejects(collect(client.entries('m')), { code: 'gone' });
});
