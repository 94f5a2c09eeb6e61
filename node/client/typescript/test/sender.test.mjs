// Tests `send` against a model of a three-node chain. node/test/browser tests it against real nodes.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RejectedError, UnavailableError, UnknownOutcomeError } from '../dist/errors.js';
import { transactionHash } from '../dist/index.js';
import { parse } from '../dist/json.js';
import {
  Model,
  badNonce,
  failureOf,
  funds,
  isNoop,
  key,
  lost,
  overdraft,
  pay,
  refusal,
  signed,
  urls,
} from './model.mjs';

/** The first node never responds, so a copy of each transaction may still reach the cluster. */
const firstNodeSilent = (node, _tx, execute) => (node === urls[0] ? lost : execute());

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

test('a transaction that is executed ahead of its no-op has a receipt', async (t) => {
  const model = new Model(t);
  model.respond = firstNodeSilent;
  async function sign(message) {
    const [tx] = model.requests[0] ?? [];
    if (tx) {
      model.balance = overdraft;
      await model.submitter().submitAll([tx], new AbortController().signal);
    }
    return key.sign(message);
  }
  assert.equal((await model.sender({ sign }).send(pay(overdraft))).hash, transactionHash(model.requests[0][0]));
  assert.deepEqual([model.signatures, model.noops], [2, 0]);
});

test('a refused no-op leaves its call and the later ones unknown', async (t) => {
  const model = new Model(t);
  model.refusesNoops = true;
  model.respond = firstNodeSilent;
  const sender = model.sender();
  const failures = await Promise.all([overdraft, 1].map((n) => failureOf(sender.send(pay(n)))));
  for (const [nonce, e] of failures.entries()) {
    assert.ok(e instanceof UnknownOutcomeError);
    assert.deepEqual([parse(e.transaction.payload).nonce, e.cause.cause.appCode], [nonce, 'no_fee']);
  }
});

test("a wallet's refusal to sign a no-op is an unknown outcome", async (t) => {
  const model = new Model(t);
  model.respond = firstNodeSilent;
  const declined = { code: 4001, message: 'the user declined' };
  const sender = model.sender({ sign: (m) => (model.signatures === 1 ? key.sign(m) : Promise.reject(declined)) });
  await assert.rejects(sender.send(pay(overdraft)), { name: 'UnknownOutcomeError', message: /declined/ });
  assert.equal(model.signatures, 2);
  await assert.rejects(sender.send(pay(1)), declined);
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
    model.respond = (node, tx, execute) => {
      const honest = execute();
      return node === urls[0] ? lost : isNoop(tx) ? honest : response;
    };
    const e = await failureOf(model.sender().send(pay(1)));
    assert.deepEqual([e.name, e.transaction], ['UnknownOutcomeError', model.executed[0]]);
    assert.equal(model.executed.length, 1);
  });
}

for (const liar of urls.slice(0, 2)) {
  test(`${liar} alone cannot make a sender sign again`, async (t) => {
    const model = new Model(t);
    model.respond = (node, _, execute) => (execute(), node === liar ? badNonce(2) : execute());
    await model.sender().send(pay(1));
    assert.deepEqual([model.signatures, model.balance], [1, funds - 1]);
  });

  test(`${liar} alone cannot choose the gap`, async (t) => {
    const model = new Model(t);
    model.executed.push(...Array(3).fill(await signed(0, pay(0))));
    model.respond = (node, _, execute) => (node === liar ? badNonce(0) : execute());
    const sender = model.sender();
    await Promise.all([failureOf(sender.send(pay(overdraft))), sender.send(pay(1))]);
    assert.deepEqual([model.signatures, model.noops], [3, 1]);
  });

  test(`${liar} alone cannot choose the application's code`, async (t) => {
    const model = new Model(t);
    model.respond = (node, _, execute) => (node === liar ? refusal(422, 'rejected', { app_code: 'paid' }) : execute());
    await assert.rejects(model.sender().send(pay(overdraft)), { appCode: 'no_funds' });
  });
}

test('a call that no node would read is rejected before it is sent', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  for (const [messages, maxHeight] of [[[]], [[{ type: 'x'.repeat(1 << 20) }]], [pay(1), 1.5], [pay(1), -1]]) {
    await assert.rejects(sender.send(messages, { maxHeight }), { name: 'RejectedError', code: 'malformed' });
  }
  for (const messages of [[{ price: NaN }], [{ price: 2 ** 53 }], [...pay(1), null], [, ...pay(1)]]) {
    await assert.rejects(sender.send(messages), { name: 'RejectedError', code: 'malformed' });
  }
  assert.deepEqual(model.requests, []);
  await sender.send(pay(1), { maxHeight: 2n ** 64n - 1n });
});

test('a malformed order is rejected for good after it loses its nonce', async (t) => {
  const model = new Model(t);
  const rival = await signed(0, pay(1));
  model.respond = (node, sent, execute) => {
    if (node === urls[0]) return lost;
    if (model.executed.length === 0 && sent.payload.includes('noop')) model.executed.push(rival);
    return model.executed.length === 0 ? refusal(400, 'malformed') : execute();
  };
  await assert.rejects(model.sender().send(pay('12.50')), { name: 'RejectedError', code: 'malformed' });
  assert.deepEqual(model.executed, [rival]);
});

test('signing again keeps the messages and max_height', async (t) => {
  const model = new Model(t);
  const rival = await signed(0, pay(0));
  model.respond = (_, __, execute) => ((model.executed[0] ??= rival), execute());
  const [messages, maxHeight] = [[{ type: 'transfer', amount: 1, id: 2n ** 64n - 1n }], 2n ** 63n - 1n];
  await model.sender().send(messages, { maxHeight });
  const { nonce, messages: again, max_height } = parse(model.executed[1].payload);
  assert.deepEqual([nonce, again, max_height], [1, messages, maxHeight]);
});

/** Stops the clock that the sender reads, and returns a function that advances it. */
function manualClock(t) {
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  return (ms) => void (now += ms);
}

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

test('behind a refused gap filler, a transaction without a copy is rejected', async (t) => {
  const model = new Model(t);
  model.refusesNoops = true;
  const sender = model.sender();
  const [, e] = await Promise.all([overdraft, 1].map((n) => failureOf(sender.send(pay(n)))));
  assert.deepEqual([e.name, e.code, e.cause.appCode], ['RejectedError', 'bad_nonce', 'no_fee']);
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
