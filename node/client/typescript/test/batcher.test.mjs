// Concurrent calls of different accounts share requests, but not their outcomes.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { RejectedError, UnknownOutcomeError } from '../dist/errors.js';
import { directRequests, maxProbes } from '../dist/batcher.js';
import { generateKey, transactionHash } from '../dist/index.js';
import { Nodes } from '../dist/nodes.js';
import { SendQueue } from '../dist/sendqueue.js';
import { Submitter } from '../dist/submitter.js';

const chain = { chain_id: 'model', genesis: '11'.repeat(32) };
const urls = ['http://a', 'http://b'];
const never = () => new AbortController().signal;
const refusal = (status, code) => ({ error: { status, code, message: code } });
/** The model does not verify signatures, and identifies a transaction by its name. */
const named = (name, more) => ({ payload: JSON.stringify({ nonce: 0, name, ...more }), signature: '00'.repeat(64) });
const nameOf = (tx) => JSON.parse(tx.payload).name ?? JSON.parse(tx.payload).messages[0].type;

async function until(condition) {
  while (!condition()) await sleep(1);
}

/** A gate that `open` opens. `passed` waits for it in the way that a request would. */
function gate() {
  let open;
  const opened = new Promise((resolve) => (open = resolve));
  const passed = (signal) =>
    new Promise((resolve, reject) => {
      opened.then(resolve);
      signal.addEventListener('abort', () => reject(signal.reason));
    });
  return { open, passed };
}

/** Two nodes, both of them witnesses, that put all transactions into one block and reject those named "overdraft". */
class Model {
  /** The submit requests that the first node received, excluding those that only keep it busy. */
  requests = [];
  block = { hash: 'block', transactions: [] };
  blockReads = [];
  receiptReads = 0;
  /** Runs when a request arrives. It may return a response, or throw. */
  intercept = () => {};
  /** Runs before the transactions of a request are executed. */
  beforeExecution = () => {};
  /** These run before a request returns. */
  beforeResponse = () => {};
  beforeBlock = () => {};

  constructor(t, hedgeMs = 60_000) {
    t.mock.method(globalThis, 'fetch', (url, init) => this.#fetch(url, init));
    this.submitter = new Submitter(new Nodes({ nodes: urls, hedgeMs }), {
      trust: async () => chain,
      account: async () => ({ nonce: 0 }),
      block: async (_, signal) => {
        this.blockReads.push(signal);
        await this.beforeBlock(signal);
        return this.block;
      },
    });
  }

  /** Returns a model in which each node has enough requests in flight that further calls are batched. */
  static busy(t, hedgeMs) {
    const model = new Model(t, hedgeMs);
    for (let i = 0; i < directRequests; i++) {
      const end = new AbortController();
      t.after(() => end.abort());
      void model.submit(named('busy', { i }), end.signal);
    }
    return model;
  }

  async submit(tx, signal = never()) {
    return (await this.submitter.submitAll([tx], signal))[0];
  }

  get sent() {
    return this.requests.map(({ names }) => names);
  }

  async #fetch(url, { body, signal }) {
    const reply = (json) => Response.json(json, { status: json.error?.status ?? 200 });
    if (!body) this.receiptReads++;
    if (!body) return reply(this.#receipt(url.split('/').at(-1)) ?? refusal(404, 'not_found'));
    const batch = [JSON.parse(body)].flat();
    const names = batch.map(nameOf);
    if (names[0] === 'busy') await gate().passed(signal);
    if (url.startsWith(urls[0])) this.requests.push({ names, signal });
    const intercepted = this.intercept(names);
    if (intercepted) return reply(intercepted);
    await this.beforeExecution(signal);
    const responses = batch.map((tx) => this.#execute(tx));
    await this.beforeResponse(signal);
    return reply(body.startsWith('[') ? responses : responses[0]);
  }

  #execute(tx) {
    if (nameOf(tx) === 'overdraft') return refusal(422, 'rejected');
    const hash = transactionHash(tx);
    if (!this.#receipt(hash)) this.block.transactions.push({ hash });
    return this.#receipt(hash);
  }

  #receipt(hash) {
    const index = this.block.transactions.findIndex((tx) => tx.hash === hash);
    return index < 0 ? undefined : { hash, height: 1, index, block_hash: this.block.hash };
  }
}

test('a few calls are sent at once, and the rest share requests that respect the limits', async (t) => {
  const model = new Model(t);
  const transactions = Array.from({ length: directRequests + 520 }, (_, i) => named(i));
  const results = await Promise.all(transactions.map((tx) => model.submit(tx)));
  assert.deepEqual(results.map((r) => r.value.hash), transactions.map(transactionHash));
  assert.deepEqual(model.sent.map((names) => names.length), [...Array(directRequests).fill(1), 512, 8]);
});

test('a rejection is final, and affects only its own call', async (t) => {
  const model = Model.busy(t);
  const [paid, rejected] = await Promise.all(['pay', 'overdraft'].map((name) => model.submit(named(name))));
  assert.equal(paid.value.hash, transactionHash(named('pay')));
  assert.deepEqual([rejected.reason.code, rejected.reason.earlierAttempt], ['rejected', false]);
  assert.deepEqual(model.sent, [['pay', 'overdraft']]);
});

test('a call that is aborted before the batch leaves is not sent', async (t) => {
  const model = Model.busy(t);
  const abort = new AbortController();
  const calls = [model.submit(named('aborted'), abort.signal), model.submit(named('a')), model.submit(named('b'))];
  abort.abort();
  assert.deepEqual((await Promise.all(calls)).map((r) => r.status), ['rejected', 'fulfilled', 'fulfilled']);
  assert.deepEqual(model.sent, [['a', 'b']]);
});

for (const [stage, started] of [
  ['beforeResponse', (model) => model.requests.map(({ signal }) => signal)],
  ['beforeBlock', (model) => model.blockReads],
]) {
  /** Starts two calls, and returns when both wait for the same request. */
  async function twoCalls(t) {
    const model = Model.busy(t);
    const { open, passed } = gate();
    model[stage] = passed;
    const aborts = [new AbortController(), new AbortController()];
    const calls = aborts.map(({ signal }, i) => model.submit(named(i), signal));
    await until(() => started(model).length > 0);
    return { model, open, aborts, calls };
  }

  test(`${stage}: the timeout of one call leaves the shared request running`, async (t) => {
    const { model, open, aborts, calls } = await twoCalls(t);
    aborts[0].abort(new DOMException('too late', 'TimeoutError'));
    assert.ok((await calls[0]).reason instanceof UnknownOutcomeError);
    open();
    assert.equal((await calls[1]).value.hash, transactionHash(named(1)));
    assert.deepEqual([model.sent, model.blockReads.length], [[[0, 1]], 1]);
  });

  test(`${stage}: the shared request ends with its last call, and a later call starts its own`, async (t) => {
    const { model, open, aborts, calls } = await twoCalls(t);
    for (const abort of aborts) abort.abort();
    await Promise.all(calls);
    await until(() => started(model)[0].aborted);
    open();
    assert.equal((await model.submit(named(0))).status, 'fulfilled');
  });
}

test('a transaction that holds up the response does not hold up the receipts of the others', async (t) => {
  const model = Model.busy(t, 5);
  const { open, passed } = gate();
  model.beforeResponse = passed;
  const [paid, rejected] = ['pay', 'overdraft'].map((name) => model.submit(named(name)));
  assert.equal((await paid).value.hash, transactionHash(named('pay')));
  open();
  assert.equal((await rejected).reason.earlierAttempt, false);
  assert.deepEqual(model.sent, [['pay', 'overdraft']]);
});

test('a long hedging delay does not postpone the receipts of a delayed batch', async (t) => {
  const model = Model.busy(t, 3000);
  model.beforeResponse = gate().passed;
  const results = await Promise.all(['a', 'b'].map((name) => model.submit(named(name), AbortSignal.timeout(5000))));
  assert.deepEqual(results.map((r) => r.status), ['fulfilled', 'fulfilled']);
});

test('only a few calls poll a slow cluster for receipts, and the rest follow once there is one', async (t) => {
  const model = Model.busy(t);
  const execution = gate();
  model.beforeExecution = execution.passed;
  model.beforeResponse = gate().passed;
  const ended = new AbortController();
  t.after(() => ended.abort());
  void model.submit(named('overdraft'), ended.signal); // polls, but never finds a receipt
  const payments = Array.from({ length: 99 }, (_, i) => model.submit(named(`pay ${i}`)));
  await until(() => model.receiptReads >= maxProbes * urls.length);
  await sleep(50);
  assert.ok(model.receiptReads < payments.length, `${model.receiptReads} requests for receipts`);
  execution.open();
  for (const result of await Promise.all(payments)) assert.equal(result.status, 'fulfilled');
});

test('if a batch is refused as a whole, each transaction is judged alone', async (t) => {
  const model = Model.busy(t);
  model.intercept = (names) => names.includes('huge') && refusal(413, 'too_large');
  const [huge, paid] = await Promise.all(['huge', 'pay'].map((name) => model.submit(named(name))));
  assert.deepEqual([huge.reason.code, huge.reason.earlierAttempt, paid.status], ['too_large', false, 'fulfilled']);
});

test('after a shared request is lost, a sender reports a rejection only behind a no-op', async (t) => {
  const model = Model.busy(t);
  model.intercept = (names) => names.includes('other') && names.length > 1 && refusal(504, 'unknown_outcome');
  // Another call starts in the same turn as the sender's first round, so that they share a request.
  let other;
  const submitAll = model.submitter.submitAll.bind(model.submitter);
  model.submitter.submitAll = (...args) => {
    other ??= submitAll([named('other')], never());
    return submitAll(...args);
  };
  const key = await generateKey();
  const sender = new SendQueue(model.submitter, key.publicKey, [key], 60_000);
  await assert.rejects(sender.send([{ type: 'overdraft' }], {}), RejectedError);
  assert.equal((await other)[0].status, 'fulfilled');
  assert.deepEqual(model.sent[0], ['other', 'overdraft']);
  assert.ok(model.sent.flat().includes('noop'));
});
