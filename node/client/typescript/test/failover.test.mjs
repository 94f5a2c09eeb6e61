// Tests the client's timing in virtual time, against simulated nodes. node/test/sim tests the Go client
// against full nodes.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ApiError } from '../dist/errors.js';
import { EventStream } from '../dist/events.js';
import { withTimeout } from '../dist/http.js';
import { Nodes } from '../dist/nodes.js';

const urls = [1, 2, 3, 4, 5].map((i) => `http://node${i}`);
const never = new Promise(() => {});
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const position = (height) => `${height}-${'ab'.repeat(32)}`;
const forever = new AbortController().signal;

/** Runs a test in virtual time, which jumps to the next timer whenever nothing else can run. */
async function inVirtualTime(t, run) {
  let now = 0;
  const timers = new Set();
  t.mock.method(performance, 'now', () => now);
  t.mock.method(globalThis, 'setTimeout', (fire, ms) => {
    const timer = { fire, at: now + Math.max(ms, 0) };
    timers.add(timer);
    return timer;
  });
  t.mock.method(globalThis, 'clearTimeout', (timer) => timers.delete(timer));
  let over = false;
  const result = run().finally(() => (over = true));
  result.catch(() => {}); // it is returned below
  for (await new Promise(setImmediate); !over; await new Promise(setImmediate)) {
    const next = [...timers].reduce((a, b) => (b.at < a.at ? b : a));
    timers.delete(next);
    now = next.at;
    next.fire();
  }
  t.mock.restoreAll();
  return result;
}

/** A client with the default options. `answer(node)` models the cluster. */
class User {
  nodes = new Nodes({ nodes: urls });
  asked = [];
  answer = () => sleep(5);

  /** Submits a transaction, and returns how long that took. */
  async submit() {
    const began = performance.now();
    const send = (node) => (this.asked.push(node), this.answer(node));
    await this.nodes.agree({ transaction: {}, send }, forever);
    return performance.now() - began;
  }

  async warmUp(calls = 20) {
    for (let i = 0; i < calls; i++) await Promise.all([this.submit(), sleep(100)]);
    this.asked = [];
  }
}

const subsets = [...urls.map((a) => [a]), ...urls.flatMap((a, i) => urls.slice(i + 1).map((b) => [a, b]))];

for (const [name, electionMs, boundMs] of [
  ['followers', 0, 300],
  ['the leader', 360, 450],
  ['the leader, with a timing of 10 and 100 ms', 140, 200],
]) {
  test(`one or two silent nodes: ${name}`, (t) =>
    inVirtualTime(t, async () => {
      for (const silent of subsets) {
        const user = new User();
        await user.warmUp();
        const elected = sleep(electionMs);
        user.answer = (node) => (silent.includes(node) ? never : elected.then(() => sleep(5)));
        const took = await user.submit();
        assert.ok(took <= boundMs, `${took} ms without ${silent}`);
        user.asked = [];
        assert.equal(await user.submit(), 5);
        assert.equal(user.asked.length, 2);
      }
    }));
}

for (const [name, latencyMs] of Object.entries({
  'a round trip of 150 ms': () => 350,
  'a slow disk': (i) => 5 + ((i * 7919) % 200),
})) {
  test(`no storm with ${name}`, (t) =>
    inVirtualTime(t, async () => {
      const user = new User();
      user.answer = () => sleep(latencyMs(user.asked.length));
      await user.warmUp();
      for (let i = 0; i < 200; i++) await user.submit();
      assert.ok(user.asked.length <= 2 * 200 * 1.05, `${user.asked.length} requests to two witnesses for 200 calls`);
    }));
}

test('a refusal waits for the other attempts, and reports those that stay open', (t) =>
  inVirtualTime(t, async () => {
    const user = new User();
    await user.warmUp();
    const refuse = (ms) => sleep(ms).then(() => Promise.reject(new ApiError(409, 'bad_nonce', 'too high')));
    user.answer = () => refuse(2000);
    await assert.rejects(user.submit(), { code: 'bad_nonce', earlierAttempt: false });
    const [dead] = user.nodes.order;
    user.answer = (node) => (node === dead ? never : refuse(5));
    await assert.rejects(user.submit(), { code: 'bad_nonce', earlierAttempt: true });
  }));

test('a refusal of the request says nothing about an attempt that stays open', (t) =>
  inVirtualTime(t, async () => {
    const user = new User();
    user.nodes = new Nodes({ nodes: urls, witnesses: 1 });
    await user.warmUp();
    const [dead, wrong] = user.nodes.order;
    const refuse = () => Promise.reject(new ApiError(421, 'wrong_host', 'not in api.hosts'));
    const healthy = user.answer;
    user.answer = (node) => (node === dead ? never : node === wrong ? refuse() : healthy(node));
    await assert.rejects(user.submit(), { name: 'UnknownOutcomeError' });
    await user.submit();
  }));

test('a stream goes on within 3 s after two silent nodes', (t) =>
  inVirtualTime(t, async () => {
    const entry = (height) =>
      `id: ${position(height)}\nevent: app\ndata: {"height":${height},"events":[{"type":"x","fields":{}}]}\n\n`;
    t.mock.method(globalThis, 'fetch', async (url) => {
      const { origin, searchParams } = new URL(url);
      if (origin === urls[1]) return never;
      const from = Number(searchParams.get('from') ?? parseInt(searchParams.get('after')) + 1);
      const text = `id: ${position(from - 1)}\n\n${entry(from)}`; // after this, the node goes silent too
      return new Response(new ReadableStream({ start: (stream) => stream.enqueue(new TextEncoder().encode(text)) }));
    });
    const events = new EventStream(new Nodes({ nodes: urls }), undefined, { from: 1, verify: false }).run();
    assert.equal((await events.next()).value.height, 1);
    const began = performance.now();
    assert.equal((await events.next()).value.height, 2);
    assert.ok(performance.now() - began <= 3000);
    await events.return();
  }));

test('slow refusals do not delay the next failover', (t) =>
  inVirtualTime(t, async () => {
    const user = new User();
    await user.warmUp();
    user.answer = () => sleep(2000).then(() => Promise.reject(new ApiError(409, 'bad_nonce', 'too high')));
    for (let i = 0; i < 10; i++) await assert.rejects(user.submit());
    const [dead] = user.nodes.order;
    user.answer = (node) => (node === dead ? never : sleep(5));
    assert.equal(await user.submit(), 45);
  }));

test('two silent nodes after a slow period cost the raised delay only once', (t) =>
  inVirtualTime(t, async () => {
    for (const silent of subsets) {
      const user = new User();
      user.answer = () => sleep(600); // raises the delay to 1200 ms
      await user.warmUp();
      user.answer = (node) => (silent.includes(node) ? never : sleep(5));
      const took = await user.submit();
      assert.ok(took <= 1200 + 250 + 5, `${took} ms without ${silent}`);
    }
  }));

for (const [name, slowInARow, fastBetween, waitMs] of [
  ['one slow response raises the delay for a second', 1, 5, 2005],
  ['a cluster that is still slow gets twice its latency', 4, 1, 2005],
  ['a slow period does not delay a later failover', 4, 11, 45],
]) {
  test(name, (t) =>
    inVirtualTime(t, async () => {
      const user = new User();
      await user.warmUp();
      for (let round = 0; round < 4; round++) {
        user.answer = () => sleep(1000);
        await user.warmUp(slowInARow);
        user.answer = () => sleep(5);
        await sleep(100);
        await user.warmUp(fastBetween);
      }
      const [dead] = user.nodes.order;
      user.answer = (node) => (node === dead ? never : sleep(5));
      assert.equal(await user.submit(), waitMs);
    }));
}

test('history reads fail over quickly after a slow period', (t) =>
  inVirtualTime(t, async () => {
    const nodes = new Nodes({ nodes: urls });
    const search = (send) => nodes.agree({ history: true, send }, forever);
    for (const ms of [1000, 5]) {
      for (let i = 0; i < 11; i++) await search(() => sleep(ms)).then(() => sleep(100));
    }
    const [dead] = nodes.order;
    const began = performance.now();
    await search((node) => (node === dead ? never : sleep(5)));
    assert.equal(performance.now() - began, 45);
  }));

test('a node that is slow once outlasts the quick refusals of nodes without the data', (t) =>
  inVirtualTime(t, async () => {
    const nodes = new Nodes({ nodes: urls });
    const noIndex = () => sleep(2).then(() => Promise.reject(new ApiError(404, 'no_index', 'no index')));
    for (const ms of [2, 1000, 2]) {
      const send = (node) => (node === urls[0] ? sleep(ms).then(() => 'found') : noIndex());
      assert.deepEqual(await nodes.agree({ single: true, history: true, send }, forever), ['found']);
    }
  }));

test('a timeout moves a node to the end, and a cancellation does not', (t) =>
  inVirtualTime(t, async () => {
    const nodes = new Nodes({ nodes: urls });
    const question = { single: true, send: () => never };
    const caller = new AbortController();
    setTimeout(() => caller.abort(), 1);
    await assert.rejects(nodes.agree(question, caller.signal));
    assert.equal(nodes.order[0], urls[0]);
    await assert.rejects(withTimeout(undefined, 1, (signal) => nodes.agree(question, signal)));
    assert.equal(nodes.order[0], urls[1]);
  }));

test('a stream goes on soon after a long time without a quorum', (t) =>
  inVirtualTime(t, async () => {
    const back = 200_000;
    t.mock.method(globalThis, 'fetch', async (url) => {
      if (urls.slice(0, 2).includes(new URL(url).origin)) return never;
      const start = (stream) => {
        const send = (text) => stream.enqueue(new TextEncoder().encode(text));
        send(`id: ${position(0)}\n\n`);
        if (performance.now() < back) setTimeout(() => stream.close(), 400); // like a node that is not ready
        else send(firstEvent);
      };
      return new Response(new ReadableStream({ start }));
    });
    const events = new EventStream(new Nodes({ nodes: urls }), undefined, { from: 1, verify: false }).run();
    await events.next();
    assert.ok(performance.now() - back <= 6000, 'the longest pause between two rounds, and two silent nodes');
    await events.return();
  }));

const firstEvent = `id: ${position(1)}\nevent: app\ndata: {"height":1,"events":[{"type":"x","fields":{}}]}\n\n`;
const bytes = (text) => new TextEncoder().encode(text);

for (const [name, downMs, refused] of [
  ['a stream that two nodes refuse waits for the others', 20_000, false],
  ['a stream that two nodes refuse ends when the others stay down', 3_600_000, true],
]) {
  test(name, (t) =>
    inVirtualTime(t, async () => {
      t.mock.method(globalThis, 'fetch', async (url) => {
        if (urls.slice(0, 2).includes(new URL(url).origin))
          return new Response('{"error":{"code":"not_found","message":"pruned"}}', { status: 404 });
        if (performance.now() < downMs) throw new TypeError('connection refused');
        return new Response(new ReadableStream({ start: (stream) => stream.enqueue(bytes(firstEvent)) }));
      });
      const events = new EventStream(new Nodes({ nodes: urls }), undefined, { from: 1, verify: false }).run();
      if (refused) await assert.rejects(events.next(), { code: 'not_found' });
      else assert.equal((await events.next()).value.height, 1);
      await events.return();
    }),
  );
}

test('streams that have worked do not add to the backoff, also without any event', (t) =>
  inVirtualTime(t, async () => {
    let lastByteAt = 0;
    let connections = 0;
    let longest = 0;
    t.mock.method(globalThis, 'fetch', async () => {
      longest = Math.max(longest, performance.now() - lastByteAt);
      const send = async (stream) => {
        if (++connections > 12) return stream.enqueue(bytes(firstEvent));
        for (let heartbeats = 0; heartbeats < 20; heartbeats++) {
          stream.enqueue(bytes(`: still here\nid: ${position(0)}\n\n`));
          lastByteAt = performance.now();
          await sleep(400);
        }
      };
      return new Response(new ReadableStream({ start: (stream) => void send(stream) }));
    });
    const events = new EventStream(new Nodes({ nodes: [urls[0]] }), undefined, { from: 1, verify: false }).run();
    await events.next();
    await events.return();
    assert.ok(longest <= 3000, `blind for ${longest} ms`);
  }));

const replaced = () => new Response('{"error":{"code":"chain_replaced","message":"lost"}}', { status: 410 });

for (const [kept, atLeast, pruned = 0] of [
  [2999, 3000],
  [2500, 2501],
  [700, 600],
  [0, 1],
  [2991, 2992, 2991],
]) {
  test(`a stream without events names the first lost height when ${kept} of 3000 blocks are kept`, (t) =>
    inVirtualTime(t, async () => {
      const heartbeats = Array.from({ length: 3001 }, (_, height) => `id: ${position(height)}\n\n`).join('');
      t.mock.method(globalThis, 'fetch', async (url) => {
        const { origin, searchParams } = new URL(url);
        if (origin === urls[0]) return new Response(heartbeats); // this node is stuck on the old chain
        const height = parseInt(searchParams.get('after'));
        if (height < pruned) return new Response('{"error":{"code":"not_found"}}', { status: 404 });
        return height > kept ? replaced() : new Response('retry: 1000\n\n');
      });
      const events = new EventStream(new Nodes({ nodes: urls }), undefined, { from: 1, verify: false }).run();
      const error = await events.next().catch((e) => e);
      assert.deepEqual([error.name, error.position], ['ChainReplacedError', position(3000)]);
      assert.ok(error.lostFrom >= atLeast && error.lostFrom <= kept + 1, error.message);
    }));
}

for (const [liars, outcome] of [
  [1, undefined],
  [2, 'ChainReplacedError'],
]) {
  test(`a verifying stream needs two witnesses of a replaced chain, and has ${liars}`, (t) =>
    inVirtualTime(t, async () => {
      t.mock.method(globalThis, 'fetch', async (url) =>
        urls.slice(0, liars).includes(new URL(url).origin) ? replaced() : new Response('retry: 1000\n\n'),
      );
      const verifier = { latestEvents: async () => ({ at: 5, atHash: 'ab'.repeat(32), height: 0, hash: '' }) };
      const ended = await withTimeout(undefined, 600_000, (signal) =>
        new EventStream(new Nodes({ nodes: urls }), verifier, { signal }).run().next(),
      ).catch((e) => e);
      assert.equal(ended.name, outcome);
    }));
}

for (const [untrusted, outageMs, fails] of [
  [2, 3_600_000, false],
  [3, 20_000, false],
  [3, 3_600_000, true],
]) {
  test(`a stream with ${untrusted} of 5 bad certificates, while the other nodes are down for ${outageMs} ms`, (t) =>
    inVirtualTime(t, async () => {
      const failure = (code) => new TypeError('fetch failed', { cause: { code } });
      t.mock.method(globalThis, 'fetch', async (url) => {
        if (urls.slice(0, untrusted).includes(new URL(url).origin)) throw failure('CERT_HAS_EXPIRED');
        if (performance.now() < outageMs) throw failure('ECONNREFUSED');
        return new Response(firstEvent);
      });
      const events = new EventStream(new Nodes({ nodes: urls }), undefined, { from: 1, verify: false }).run();
      if (fails) await assert.rejects(events.next(), { message: /not trusted/, cause: { code: 'CERT_HAS_EXPIRED' } });
      else assert.equal((await events.next()).value.height, 1);
      await events.return();
    }));
}
