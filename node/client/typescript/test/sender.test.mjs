// Tests the sender against a model of a three-node chain. scripts/page-test tests it against real nodes.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { RejectedError, UnavailableError, UnknownOutcomeError } from '../dist/errors.js';
import { generateKey, signTransaction, transactionHash } from '../dist/index.js';
import { parse } from '../dist/json.js';
import { Nodes } from '../dist/nodes.js';
import { SendQueue } from '../dist/sendqueue.js';
import { Submitter } from '../dist/submitter.js';
import { draftOf } from '../dist/transaction.js';

const key = await generateKey();
const chain = { chain_id: 'model', genesis: '11'.repeat(32) };
const urls = ['http://a', 'http://b', 'http://c'];
const funds = 1000;
const overdraft = funds + 1;
const pay = (amount) => [{ type: 'transfer', amount }];
const signed = (nonce, messages, more) => signTransaction({ ...chain, nonce, messages, ...more }, key);
const refusal = (status, code, more) => ({ error: { status, code, message: code, ...more } });
const badNonce = (expected_nonce) => refusal(409, 'bad_nonce', { expected_nonce });
const lost = refusal(504, 'unknown_outcome');
const isNoop = (tx) => parse(tx.payload).messages[0].type === 'noop';
const failureOf = (promise) => promise.then(assert.fail, (e) => e);

/** A chain with one account. */
class Model {
  balance = funds;
  refusesNoops = false;
  maxBatch = Infinity;
  /** The executed transactions, by nonce. */
  executed = [];
  blocks = [];
  blockReads = 0;
  requests = [];
  signatures = 0;
  /** Returns a node's response to one transaction. `execute` returns the honest one. */
  respond = (_node, _tx, execute) => execute();
  #receipts = new Map();

  constructor(t) {
    t.mock.method(globalThis, 'fetch', async (url, { body }) => {
      const batch = [JSON.parse(body)].flat();
      if (batch.length > this.maxBatch) return Response.json(refusal(413, 'too_large'), { status: 413 });
      this.requests.push(batch);
      const block = { hash: `block ${this.blocks.length}`, transactions: [] };
      const responses = batch.map((tx) => this.respond(new URL(url).origin, tx, () => this.#execute(tx, block)));
      if (block.transactions.length > 0) this.blocks.push(block);
      if (body.startsWith('[')) return Response.json(responses);
      return Response.json(responses[0], { status: responses[0].error?.status ?? 200 });
    });
  }

  #execute(tx, block) {
    const hash = transactionHash(tx);
    if (this.#receipts.has(hash)) return this.#receipts.get(hash);
    const { nonce, messages } = parse(tx.payload);
    const { amount = 0 } = messages[0];
    if (nonce !== this.executed.length) return badNonce(this.executed.length);
    if (isNoop(tx) && this.refusesNoops) return refusal(422, 'rejected', { app_code: 'no_fee' });
    if (amount > this.balance) return refusal(422, 'rejected', { app_code: 'no_funds' });
    this.balance -= amount;
    this.executed.push(tx);
    const index = block.transactions.push({ hash }) - 1;
    this.#receipts.set(hash, { hash, height: this.blocks.length, index, block_hash: block.hash });
    return this.#receipts.get(hash);
  }

  get noops() {
    return this.executed.filter(isNoop).length;
  }

  submitter() {
    return new Submitter(new Nodes({ nodes: urls, hedgeMs: 60_000, onInvalidResponse() {} }), {
      trust: async () => chain,
      account: async () => ({ nonce: this.executed.length }),
      block: async (height) => (this.blockReads++, this.blocks[height]),
    });
  }

  sender({ timeoutMs = 20_000, sign = key.sign } = {}) {
    const counting = { publicKey: key.publicKey, sign: (message) => (this.signatures++, sign(message)) };
    const queue = new SendQueue(this.submitter(), key.publicKey, [counting], timeoutMs);
    return {
      send: (messages, options = {}) => queue.send(messages, options),
      resume: (tx, options = {}) => queue.resume(tx, options),
    };
  }
}

test('equal payments of two senders stay separate', async (t) => {
  const model = new Model(t);
  const receipts = await Promise.all([model.sender(), model.sender()].map((sender) => sender.send(pay(5))));
  assert.notEqual(receipts[0].hash, receipts[1].hash);
  assert.equal(model.balance, funds - 10);
});

test('an overdraft does not affect its batch, and each block is verified once', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  const amounts = Array.from({ length: 300 }, (_, i) => (i === 10 ? overdraft : 1));
  const results = await Promise.allSettled(amounts.map((amount) => sender.send(pay(amount))));
  assert.ok(results[10].reason instanceof RejectedError);
  assert.deepEqual([model.balance, model.noops], [funds - 299, 1]);
  assert.equal(model.signatures, 301, 'the later transactions are resent unchanged');
  assert.deepEqual([model.blocks.length, model.blockReads], [3, 3]);
});

test('a lone rejection costs no no-op and no second signature', async (t) => {
  const model = new Model(t);
  const e = await failureOf(model.sender().send(pay(overdraft)));
  assert.ok(e instanceof RejectedError);
  assert.deepEqual([e.code, e.appCode, model.signatures, model.noops], ['rejected', 'no_funds', 1, 0]);
});

for (const [name, code] of [
  ['an overdraft', undefined],
  ['too_large', refusal(413, 'too_large')],
]) {
  test(`${name} after an unanswered attempt is reported only after a no-op`, async (t) => {
    const model = new Model(t);
    model.respond = (node, tx, execute) => (node === urls[0] ? lost : (!isNoop(tx) && code) || execute());
    const e = await failureOf(model.sender().send(pay(overdraft)));
    assert.ok(e instanceof RejectedError);
    assert.deepEqual([e.earlierAttempt, model.noops], [false, 1]);
  });
}

test('a stored or resumed transaction is rejected only after a no-op', async (t) => {
  const model = new Model(t);
  await assert.rejects(model.sender().send(pay(overdraft), { hook() {} }), RejectedError);
  await assert.rejects(model.sender().resume(await signed(1, pay(overdraft))), RejectedError);
  assert.equal(model.noops, 2);
});

test('a transaction that is executed ahead of its no-op has a receipt', async (t) => {
  const model = new Model(t);
  const tx = await signed(0, pay(overdraft));
  async function sign(noop) {
    model.balance = overdraft;
    await model.submitter().submitAll([tx], new AbortController().signal);
    return key.sign(noop);
  }
  assert.equal((await model.sender({ sign }).resume(tx)).hash, transactionHash(tx));
  assert.equal(model.noops, 0);
});

test('a refused no-op leaves its call and the later ones unknown', async (t) => {
  const model = new Model(t);
  model.refusesNoops = true;
  const sender = model.sender();
  const failures = await Promise.all([overdraft, 1].map((n) => failureOf(sender.send(pay(n), { hook() {} }))));
  for (const [nonce, e] of failures.entries()) {
    assert.ok(e instanceof UnknownOutcomeError);
    assert.deepEqual([parse(e.transaction.payload).nonce, e.cause.cause.appCode], [nonce, 'no_fee']);
  }
});

test("a wallet's refusal to sign a no-op is an unknown outcome", async (t) => {
  const model = new Model(t);
  const sender = model.sender({ sign: () => Promise.reject({ code: 4001, message: 'the user declined' }) });
  for (const tx of [await signed(0, pay(overdraft)), await signed(3, pay(1))]) {
    model.signatures = 0;
    await assert.rejects(sender.resume(tx), { name: 'UnknownOutcomeError', transaction: tx, message: /declined/ });
    assert.equal(model.signatures, 1);
  }
  await assert.rejects(sender.send(pay(1)), { code: 4001 });
});

test('the time at a wallet prompt does not count, but a signal ends the wait', async (t) => {
  const model = new Model(t);
  const timeoutMs = 1000;
  const slowly = (message) => new Promise((resolve) => setTimeout(resolve, timeoutMs + 100, key.sign(message)));
  await model.sender({ timeoutMs, sign: slowly }).send(pay(1));

  const stop = new AbortController();
  const sender = model.sender({ sign: (m) => (stop.signal.aborted ? key.sign(m) : new Promise(() => stop.abort())) });
  await assert.rejects(sender.send(pay(2), stop), UnavailableError);
  await sender.send(pay(4));
  assert.equal(model.balance, funds - 5);
});

for (const [name, response] of Object.entries({
  receipt_gone: refusal(410, 'receipt_gone'),
  malformed: refusal(400, 'malformed'),
  bad_token: refusal(401, 'bad_token'),
  'bad_nonce without a nonce': badNonce(),
})) {
  test(`${name} does not prove that an executed transaction is dead`, async (t) => {
    const model = new Model(t);
    await model.sender().send(pay(1));
    const [tx] = model.executed;
    model.respond = (_, sent, execute) => (sent.payload === tx.payload ? response : execute());
    await assert.rejects(model.sender().resume(tx), { name: 'UnknownOutcomeError', transaction: tx });
    assert.equal(model.executed.length, 1);
  });
}

for (const liar of urls.slice(0, 2)) {
  test(`${liar} alone cannot make a sender sign again`, async (t) => {
    const model = new Model(t);
    const tx = await signed(1, pay(1));
    model.respond = (node, _, execute) => (node === liar ? badNonce(2) : execute()); // the others expect 0
    assert.equal((await model.sender().resume(tx)).hash, transactionHash(tx));
  });

  test(`${liar} alone cannot choose the gap`, async (t) => {
    for (const claim of [0, 4]) {
      const model = new Model(t);
      model.executed.push(...Array(3).fill(await signed(0, pay(0))));
      model.respond = (node, _, execute) => (node === liar ? badNonce(claim) : execute());
      await model.sender().resume(await signed(5, pay(1)));
      assert.deepEqual([model.signatures, model.noops], [2, 2]);
    }
  });

  test(`${liar} alone cannot choose the application's code`, async (t) => {
    const model = new Model(t);
    model.respond = (node, _, execute) => (node === liar ? refusal(422, 'rejected', { app_code: 'paid' }) : execute());
    await assert.rejects(model.sender().send(pay(overdraft)), { appCode: 'no_funds' });
  });
}

test('a call that no node would read is rejected before it is stored', async (t) => {
  const sender = new Model(t).sender();
  const hook = () => assert.fail('the transaction was stored');
  for (const [messages, maxHeight] of [[[]], [[{ type: 'x'.repeat(1 << 20) }]], [pay(1), 1.5], [pay(1), -1]]) {
    await assert.rejects(sender.send(messages, { hook, maxHeight }), { name: 'RejectedError', code: 'malformed' });
  }
  for (const messages of [[{ price: NaN }], [{ price: 2 ** 53 }], [...pay(1), null], [, ...pay(1)]]) {
    await assert.rejects(sender.send(messages, { hook }), { name: 'RejectedError', code: 'malformed' });
  }
  await sender.send(pay(1), { maxHeight: 2n ** 64n - 1n });
});

test('a malformed order is rejected for good after it loses its nonce', async (t) => {
  const model = new Model(t);
  const rival = await signed(0, pay(1));
  model.respond = (_, sent, execute) => {
    if (model.executed.length === 0 && sent.payload.includes('noop')) model.executed.push(rival);
    return model.executed.length === 0 ? refusal(400, 'malformed') : execute();
  };
  await assert.rejects(model.sender().send(pay('12.50'), { hook() {} }), { name: 'RejectedError', code: 'malformed' });
  assert.deepEqual(model.executed, [rival]);
});

test('concurrent resumes need no no-ops', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  const stored = await Promise.all([3, 1, 0, 2].map((nonce) => signed(nonce, pay(1))));
  await Promise.all(stored.map((tx) => sender.resume(JSON.parse(JSON.stringify(tx)))));
  assert.deepEqual([model.signatures, model.blocks.length], [0, 1]);
});

test('signing again keeps the messages and max_height, and the hook admits one replacement', async (t) => {
  const model = new Model(t);
  const messages = [{ type: 'transfer', amount: 1, id: 2n ** 64n - 1n }];
  const dead = await signed(0, messages, { max_height: 2n ** 63n - 1n });
  await model.sender().send(pay(2));
  let stored = dead;
  function hook(previous, next) {
    if (previous.payload !== stored.payload) throw new Error('conflict');
    stored = next;
  }
  const results = await Promise.allSettled([model.sender(), model.sender()].map((s) => s.resume(dead, { hook })));
  assert.deepEqual(results.map((r) => r.reason?.message).sort(), ['conflict', undefined]);
  assert.deepEqual(model.executed.slice(1), [stored]);
  const { messages: again, max_height } = parse(stored.payload);
  assert.deepEqual([again, max_height], [messages, 2n ** 63n - 1n]);
});

// Documents the limit of T7: once the block that used its nonce is lost, anyone can execute a replaced transaction.
for (const resent of [false, true]) {
  test(`after lost blocks, a replaced transaction ${resent ? 'pays twice if resent' : 'is cancelled'}`, async (t) => {
    const old = new Model(t);
    const replaced = await signed(0, pay(5));
    await old.sender().send(pay(100));
    let stored;
    const hook = (_previous, next) => void (stored = next);
    await old.sender().resume(replaced, { hook });

    t.mock.restoreAll();
    const recovered = new Model(t);
    if (resent) await recovered.sender().resume(replaced, { hook });
    await recovered.sender().resume(stored, { hook });
    assert.deepEqual([funds - recovered.balance, recovered.noops], resent ? [10, 0] : [5, 1]);
  });
}

test('a failing hook sends nothing and leaves no gap', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  const down = new Error('the database is down');
  const hook = () => Promise.reject(down);
  const [e] = await Promise.all([failureOf(sender.send(pay(1), { hook })), sender.send(pay(2))]);
  assert.equal(e, down);
  assert.deepEqual([model.balance, model.noops], [funds - 2, 0]);
});

for (const ending of ['signal', 'timeout']) {
  test(`a ${ending} ends a call whose hook never settles, and the sender continues`, async (t) => {
    const model = new Model(t);
    const sender = model.sender({ timeoutMs: 1000 });
    const stop = new AbortController();
    let hookSignal;
    function hook(_previous, _next, signal) {
      hookSignal = signal;
      if (ending === 'signal') stop.abort();
      return new Promise(() => {});
    }
    const stuck = failureOf(sender.send(pay(1), { hook, signal: stop.signal }));
    if (ending === 'timeout') await sleep(900); // so that the next call has a later deadline
    const [e] = await Promise.all([stuck, sender.send(pay(2))]);
    assert.deepEqual([e.name, e.transaction], ['Error', undefined]);
    assert.equal(e.cause.name, ending === 'signal' ? 'AbortError' : 'TimeoutError');
    assert.equal(hookSignal.reason, e.cause);
    assert.deepEqual([model.balance, model.noops], [funds - 2, 0]);
  });
}

test('a replacement that is stored after its call has ended is paid once, by the next resume', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  await sender.send(pay(1));
  const stop = new AbortController();
  let stored = await signed(0, pay(10));
  let commit;
  function slowHook(_, next) {
    stop.abort();
    return new Promise((resolve) => (commit = () => resolve((stored = next))));
  }
  const e = await failureOf(sender.resume(stored, { hook: slowHook, signal: stop.signal }));
  assert.deepEqual([e.name, e.transaction], ['Error', undefined]);
  commit();
  await sender.send(pay(2)); // takes the nonce of the stored replacement
  assert.equal(model.balance, funds - 3);
  await sender.resume(stored, { hook: (_, next) => void (stored = next) });
  assert.deepEqual([model.balance, model.executed.at(-1)], [funds - 13, stored]);
});

/** Stops the clock that the sender reads, and returns a function that advances it. */
function manualClock(t) {
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  return (ms) => void (now += ms);
}

test('a batch closes after 100 ms of hooks', async (t) => {
  const advance = manualClock(t);
  const model = new Model(t);
  const sender = model.sender();
  const receipts = await Promise.all([1, 2, 3, 4, 5].map((n) => sender.send(pay(n), { hook: () => advance(50) })));
  assert.deepEqual(receipts.map((r) => r.height), [0, 0, 1, 1, 2]);
  assert.deepEqual([model.signatures, model.noops], [5, 0]);
});

test('calls near their deadline go last', async (t) => {
  const advance = manualClock(t);
  const model = new Model(t);
  const timeoutMs = 20_000;
  const sender = model.sender({ timeoutMs });
  const old = sender.send(pay(1));
  advance(timeoutMs - 299);
  const receipts = await Promise.all([old, sender.send(pay(2)), sender.send(pay(3))]);
  assert.deepEqual(receipts.map((r) => r.index), [2, 0, 1]);
});

test('resume without a hook never signs again', async (t) => {
  const model = new Model(t);
  await model.sender().send(pay(1));
  const dead = await signed(0, pay(5));
  for (let i = 0; i < 2; i++)
    await assert.rejects(model.sender().resume(dead), { name: 'RejectedError', code: 'bad_nonce' });
  assert.deepEqual([model.signatures, model.balance], [1, funds - 1]);
});

test('behind a refused gap filler, only a transaction without a copy is rejected', async (t) => {
  const model = new Model(t);
  model.refusesNoops = true;
  const sender = model.sender();
  const calls = [sender.send(pay(overdraft)), sender.send(pay(1)), sender.send(pay(1), { hook() {} })];
  const [, unexposed, stored] = await Promise.all(calls.map(failureOf));
  assert.deepEqual([unexposed.name, unexposed.code, unexposed.cause.appCode], ['RejectedError', 'bad_nonce', 'no_fee']);
  assert.deepEqual([stored.name, stored.cause.cause.appCode], ['UnknownOutcomeError', 'no_fee']);
});

test('a call that ends in the queue has signed nothing, and a timeout names the last failure', async (t) => {
  const model = new Model(t);
  const sender = model.sender({ timeoutMs: 1000 });
  const stop = new AbortController();
  let queued;
  model.respond = () => {
    queued ??= failureOf(sender.send(pay(2), stop));
    stop.abort();
    return refusal(503, 'no_leader');
  };
  const e = await failureOf(sender.send(pay(1)));
  assert.deepEqual([e.name, e.cause.code], ['UnknownOutcomeError', 'no_leader']);
  assert.ok((await queued) instanceof UnavailableError);
  assert.equal(model.signatures, 1);
});

const stranger = await generateKey();
const signedByStranger = (nonce) =>
  signTransaction({ ...chain, account: key.publicKey, nonce, messages: pay(1) }, stranger);

test('a transaction of other keys is settled, but is not signed again and fills no gaps', async (t) => {
  const model = new Model(t);
  const resume = (tx) => model.sender().resume(tx, { hook: () => assert.fail('it was signed again') });
  const valid = await signedByStranger(0);
  assert.equal((await resume(valid)).hash, transactionHash(valid));

  const own = await signed(0, pay(1));
  const altered = { ...own, payload: own.payload.replace(':1}', ':9}') };
  for (const tx of [altered, { ...own, signature: 'not hex' }, { ...valid, payload: `${valid.payload} ` }])
    await assert.rejects(resume(tx), { name: 'RejectedError', code: 'bad_nonce' });
  await assert.rejects(resume(await signedByStranger(1000)), { name: 'UnknownOutcomeError', message: /lower nonce/ });
  assert.deepEqual([model.signatures, model.executed.length], [0, 1]);
});

test('after a key rotation, the new key cancels a transaction, and fills only its own gaps', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  model.respond = (_, tx, execute) =>
    parse(tx.payload).public_key === stranger.publicKey ? refusal(401, 'bad_signature') : execute();
  const stored = await Promise.all([signedByStranger(0), signed(2, pay(1)), signedByStranger(50)]);
  const [old, own, distant] = await Promise.allSettled(stored.map((tx) => sender.resume(tx)));
  assert.deepEqual([old.reason.name, old.reason.code], ['RejectedError', 'bad_signature']);
  assert.equal(own.value.hash, transactionHash(stored[1]));
  assert.ok(distant.reason instanceof UnknownOutcomeError);
  assert.equal(model.noops, 2);
});

test('a transaction is genuine only if all keys of the sender have signed it for its account', async (t) => {
  const sender = new Model(t).sender();
  await assert.rejects(sender.resume(await signed(0, pay(1), { account: stranger.publicKey })), /another account/);
  await assert.rejects(sender.resume(await signed('first', pay(1))), /no valid nonce/);
  assert.equal((await draftOf(await signed(0, pay(1)), key.publicKey, [key, stranger])).genuine, false);

  // These include cosigners and a wallet. The keys cannot sign, so no wallet is prompted.
  const { transactions } = JSON.parse(readFileSync(new URL('../../testdata/vectors.json', import.meta.url)));
  for (const { request, account, keys, messages } of transactions) {
    const signers = keys.map((k) => ({ publicKey: k.public_key }));
    const { draft, genuine } = await draftOf(request, account, signers);
    assert.deepEqual([draft.messages.map((m) => m.text), genuine], [messages, true]);
    assert.equal((await draftOf({ ...request, payload: `${request.payload} ` }, account, signers)).genuine, false);
  }
});

test('submitAll splits a batch that is too large, and keeps the order', async (t) => {
  const model = new Model(t);
  const transactions = await Promise.all(Array.from({ length: 600 }, (_, nonce) => signed(nonce, pay(1))));
  model.maxBatch = 200;
  const results = await model.submitter().submitAll(transactions, new AbortController().signal);
  assert.deepEqual(results.map((r) => r.value.hash), transactions.map(transactionHash));
});

test('submitAll resends only undecided transactions, and a stuck one does not hide the others', async (t) => {
  const model = new Model(t);
  const transactions = await Promise.all([0, 5, 1].map((nonce) => signed(nonce, pay(1))));
  const stuck = transactions[2];
  model.respond = (_, tx, execute) => (tx.payload === stuck.payload ? lost : execute());
  const results = await model.submitter().submitAll(transactions, new AbortController().signal, 1000);
  assert.equal(results[0].value.hash, transactionHash(transactions[0]));
  assert.deepEqual([results[1].reason.expectedNonce, results[1].reason.earlierAttempt], [1, false]);
  assert.equal(results[2].reason.transaction, stuck);
  assert.deepEqual(model.requests.at(-1), [stuck]);
});
