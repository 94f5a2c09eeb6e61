// Tests `sendOnce` and `cancel` against a model of a three-node chain. node/test/browser tests them against real nodes.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KeyConflictError, transactionHash } from '../dist/index.js';
import { parse } from '../dist/json.js';
import { Model, failureOf, funds, isNoop, key, lost, overdraft, pay, refusal, signed, urls } from './model.mjs';

const unknown = { name: 'UnknownOutcomeError', transaction: undefined };
const orders = (count) => Array.from({ length: count }, (_, i) => `order-${i}`);
const oversized = [{ type: 'x'.repeat(1 << 20) }];

test('two senders pay the same orders once, and repeating the orders uses no nonce', async (t) => {
  const model = new Model(t);
  const payAll = (sender) => Promise.all(orders(40).map((order) => sender.sendOnce(order, pay(5))));
  const [first, second] = await Promise.all([payAll(model.sender()), payAll(model.sender())]);
  assert.deepEqual(first, [...model.records.values()]);
  assert.deepEqual(second, first);

  model.signatures = 0;
  assert.deepEqual(await payAll(model.sender()), first);
  assert.deepEqual([model.balance, model.executed.length, model.signatures], [funds - 200, 40, 40]);
});

test('new orders behind used keys are signed again, without no-ops', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  await sender.sendOnce('old', pay(1));
  await Promise.all(['a', 'old', 'b', 'b', 'c'].map((order) => sender.sendOnce(order, pay(1))));
  assert.deepEqual([model.balance, model.noops], [funds - 4, 0]);
});

test('each overdraft is canceled with its own nonce, and stays canceled once the account is funded', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  const payAll = () => Promise.all(orders(20).map((order, i) => sender.sendOnce(order, pay(i % 2 ? 1 : overdraft))));
  const settlements = await payAll();
  for (const [i, { reason, ...record }] of settlements.entries()) {
    assert.deepEqual(record, model.records.get(`order-${i}`));
    assert.deepEqual([record.canceled, reason?.appCode], i % 2 ? [false, undefined] : [true, 'no_funds']);
  }
  assert.deepEqual([model.executed.length, model.signatures], [20, 30]);

  model.balance = 10 * overdraft;
  assert.deepEqual(await payAll(), [...model.records.values()]);
  assert.equal(model.balance, 10 * overdraft);
});

test('a plain call does not pay for the gaps that settled keys leave', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  const payAll = () => orders(10).map((order) => sender.sendOnce(order, pay(1)));
  await Promise.all(payAll());
  await Promise.all([...payAll(), sender.send(pay(4)), sender.sendOnce('new', pay(2))]);
  assert.deepEqual([model.balance, model.executed.length, model.noops], [funds - 16, 12, 0]);
});

test('cancel prevents a payment, or returns the payment if it comes too late', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  const canceled = await sender.cancel('early');
  assert.deepEqual([canceled.canceled, canceled], [true, model.records.get('early')]);
  assert.deepEqual(await sender.sendOnce('early', pay(1)), canceled);
  const paid = await sender.sendOnce('late', pay(2));
  assert.deepEqual(await sender.cancel('late'), paid);
  assert.deepEqual([model.balance, model.executed.length], [funds - 2, 2]);
});

test('different messages are a conflict, but a different order of fields is not', async (t) => {
  const sender = new Model(t).sender();
  const paid = await sender.sendOnce('order', [{ type: 'transfer', amount: 1 }]);
  assert.deepEqual(await sender.sendOnce('order', [{ amount: 1, type: 'transfer' }]), paid);
  for (const messages of [pay(2), pay(NaN), oversized, [{ type: 'noop' }]]) {
    const e = await failureOf(sender.sendOnce('order', messages));
    assert.ok(e instanceof KeyConflictError);
    assert.deepEqual(e.record, paid);
  }
});

test('a cancellation does not inherit max_height', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  for (const order of orders(2)) await sender.sendOnce(order, pay(1));
  const { canceled, reason } = await sender.sendOnce('late', pay(1), { maxHeight: 1 });
  assert.deepEqual([canceled, reason.appCode], [true, 'expired']);
});

test('a malformed order stays open, and a settled order still reports its record', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  const newVersion = model.respond;
  const oldVersion = (_, tx, execute) => (isNoop(tx) ? execute() : refusal(400, 'malformed'));
  model.respond = oldVersion;
  for (const messages of [pay(1), pay(NaN), oversized])
    await assert.rejects(sender.sendOnce('order', messages), { name: 'MalformedError' });
  assert.equal(model.noops, 0);
  model.respond = newVersion;
  const paid = await sender.sendOnce('order', pay(1));
  model.respond = oldVersion;
  assert.deepEqual([paid.canceled, await sender.sendOnce('order', pay(1))], [false, paid]);
});

test('arguments of the wrong shape are refused before anything is signed', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  for (const messages of [undefined, [], pay(1)[0], [pay(1)], [undefined], [null], 'transfer'])
    await assert.rejects(sender.sendOnce('order', messages), TypeError);
  for (const maxHeight of ['1000', -1, 1.5, 2n ** 64n])
    await assert.rejects(sender.sendOnce('order', pay(1), { maxHeight }), TypeError);
  assert.equal(model.signatures, 0);
});

test('a settled key keeps its outcome after the signing key is removed', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  const paid = await sender.sendOnce('order', pay(1));
  model.respond = () => refusal(401, 'bad_signature');
  assert.deepEqual([await sender.sendOnce('order', pay(1)), await sender.cancel('order')], [paid, paid]);
  await assert.rejects(sender.sendOnce('order', pay(2)), KeyConflictError);
});

test('an invalid key is refused before anything is signed', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  for (const invalid of ['', 'é'.repeat(33), '\ud800', 17, undefined]) {
    await assert.rejects(sender.sendOnce(invalid, pay(1)), RangeError);
    await assert.rejects(sender.cancel(invalid), RangeError);
  }
  assert.equal(model.signatures, 0);
  await sender.sendOnce('😀'.repeat(16), pay(1));
});

for (const [name, response] of Object.entries({
  'a retryable rejection': refusal(422, 'rejected', { retryable: true }),
  'a damaged request': refusal(400, 'malformed', { retryable: true }),
  too_large: refusal(413, 'too_large'),
  bad_token: refusal(401, 'bad_token'),
  bad_signature: refusal(401, 'bad_signature'),
  wrong_chain: refusal(400, 'wrong_chain'),
})) {
  test(`${name} leaves the key unused, and does not hold up later orders`, async (t) => {
    const model = new Model(t);
    model.respond = (_, tx, execute) => (tx.payload.includes('"amount":7') ? response : execute());
    const sender = model.sender();
    const [e] = await Promise.all([failureOf(sender.sendOnce('a', pay(7))), sender.sendOnce('b', pay(1))]);
    assert.deepEqual([e.name, e.transaction, e.cause.code], [unknown.name, undefined, response.error.code]);
    assert.deepEqual([[...model.records.keys()], model.noops], [['b'], 0]);
  });
}

test('if the cancellation is refused, the order stays open and can be paid later', async (t) => {
  const model = new Model(t);
  model.refusesNoops = true;
  const sender = model.sender();
  const order = (amount) => sender.sendOnce(`order-${amount}`, pay(amount));
  const [e, later] = await Promise.all([failureOf(order(overdraft)), order(1)]);
  assert.deepEqual([e.name, e.cause.cause.appCode], [unknown.name, 'no_fee']);
  assert.equal(later.canceled, false, 'the open order does not block the valid order behind it');
  await assert.rejects(sender.cancel('other'), unknown);
  model.balance = overdraft;
  assert.equal((await order(overdraft)).canceled, false);
});

test('a call that has sent nothing still has an unknown outcome', async (t) => {
  const model = new Model(t);
  await assert.rejects(model.sender().sendOnce('order', pay(1), { signal: AbortSignal.abort() }), unknown);
  await assert.rejects(model.sender({ sign: () => Promise.reject(new Error('declined')) }).cancel('order'), unknown);
});

test('a payment that is executed ahead of its cancellation is reported as paid', async (t) => {
  const model = new Model(t);
  async function sign(message) {
    if (model.signatures === 2) {
      model.balance = overdraft;
      await model.submitter().submitAll(model.requests[0], new AbortController().signal);
    }
    return key.sign(message);
  }
  const { hash, canceled } = await model.sender({ sign }).sendOnce('order', pay(overdraft));
  assert.deepEqual([hash, canceled, model.signatures], [transactionHash(model.requests[0][0]), false, 2]);
});

test('an order whose cancellation loses its nonce is canceled with the next nonce', async (t) => {
  const model = new Model(t);
  const rival = await signed(0, pay(0));
  model.respond = (_, tx, execute) => (isNoop(tx) && (model.executed[0] ??= rival), execute());
  const { canceled, reason } = await model.sender().sendOnce('order', pay(overdraft));
  assert.deepEqual([canceled, reason.appCode, model.executed.length], [true, 'no_funds', 2]);
});

test('after receipt_gone, signing again finds the record', async (t) => {
  const model = new Model(t);
  model.respond = (_, __, execute) => (execute().error ? execute() : refusal(410, 'receipt_gone'));
  assert.deepEqual(await model.sender().sendOnce('order', pay(1)), model.records.get('order'));
  assert.deepEqual([model.balance, model.signatures], [funds - 1, 2]);
});

test('a call in flight survives the loss of blocks, without filling the lost nonces', async (t) => {
  const model = new Model(t);
  model.executed.push(...Array(5).fill(await signed(0, pay(0))));
  model.respond = () => {
    model.executed.length = 0;
    model.respond = (_, __, execute) => execute();
    return lost;
  };
  await model.sender().sendOnce('order', pay(1));
  assert.deepEqual([model.balance, model.executed.length], [funds - 1, 1]);
});

const forged = { hash: 'ab'.repeat(32), height: 0, index: 0, digest: 'cd'.repeat(32), canceled: true };

for (const liar of urls.slice(0, 2)) {
  test(`${liar} alone cannot forge a record`, async (t) => {
    const model = new Model(t);
    model.respond = (node, _, execute) => (node === liar ? refusal(409, 'key_used', { record: forged }) : execute());
    for (let i = 0; i < 2; i++)
      assert.deepEqual(await model.sender().sendOnce('order', pay(1)), model.records.get('order'));
  });

  test(`${liar} alone cannot make a sender cancel a key`, async (t) => {
    const model = new Model(t);
    model.respond = (node, tx, execute) =>
      isNoop(tx) ? execute() : refusal(422, 'rejected', { app_code: 'message_disabled', retryable: node !== liar });
    await assert.rejects(model.sender().sendOnce('order', pay(1)), unknown);
    assert.equal(model.noops, 0);
  });
}

test('key_used from all nodes counts only with a proof, and does not end a plain call as rejected', async (t) => {
  const model = new Model(t);
  model.respond = () => refusal(409, 'key_used', { record: forged });
  await assert.rejects(model.sender().sendOnce('order', pay(1)), unknown);
  await assert.rejects(model.sender().cancel('order'), unknown);
  await assert.rejects(model.sender().send(pay(1)), { name: unknown.name });
  const keyed = await signed(0, pay(1), { idempotency_key: 'order' });
  const [{ reason }] = await model.submitter().submitAll([keyed], t.signal);
  assert.match(reason.cause.message, /its proof shows that it is not/);
});

test('if its block is pruned, a receipt counts only if the record matches it', async (t) => {
  const model = new Model(t);
  model.pruned = true;
  assert.deepEqual(await model.sender().sendOnce('new', pay(1)), model.records.get('new'));

  // A rival cancels the key with the same nonce, and all nodes claim that the payment was made.
  const rival = await signed(0, pay(0));
  model.respond = (_, tx) => {
    model.executed.push(rival);
    model.records.set('order', forged);
    return { hash: transactionHash(tx), height: 0, index: 0, block_hash: 'block 0' };
  };
  await assert.rejects(model.sender().sendOnce('order', pay(1)), unknown);
});

test('a receipt is not confirmed if one field differs from the block or the record', async (t) => {
  for (const [pruned, change] of [
    [false, (receipt) => (receipt.index += 1)],
    [true, (receipt) => (receipt.index += 1)],
    [true, (receipt) => (receipt.height += 1)],
    [true, (_, model) => (model.records.get('order').hash = '00'.repeat(32))],
  ]) {
    const model = new Model(t);
    model.pruned = pruned;
    model.respond = (_node, _tx, execute) => {
      const receipt = { ...execute() };
      change(receipt, model);
      return receipt;
    };
    await assert.rejects(model.sender().sendOnce('order', pay(1)), unknown);
  }
});

test('a receipt is not confirmed if its block is pruned and its nonce is unused', async (t) => {
  const model = new Model(t);
  model.pruned = true;
  model.respond = (_, tx) => ({ hash: transactionHash(tx), height: 0, index: 0, block_hash: 'block 0' });
  const [outcome] = await model.submitter().submitAll([await signed(0, pay(1))], t.signal);
  assert.equal(outcome.status, 'rejected');
});

// In a backlog, every nth call has the named property.
for (const [name, backlog] of Object.entries({
  duplicates: { duplicate: 10 },
  overdrafts: { overdraft: 1 },
  'unpaid fees': { overdraft: 1, refusesNoops: true },
  'unkeyed overdrafts': { overdraft: 2, unkeyed: 1 },
  everything: { duplicate: 2, overdraft: 7, expired: 5, unkeyed: 3 },
})) {
  for (const calls of [500, 5000]) {
    test(`a backlog of ${calls} calls with ${name} takes linear work`, async (t) => {
      const model = Object.assign(new Model(t), { balance: calls, refusesNoops: backlog.refusesNoops });
      model.blocks.push({}, {}); // a maxHeight of 1 has passed
      const signature = await key.sign(new Uint8Array()); // the model does not verify signatures
      const sender = model.sender({ timeoutMs: 600_000, sign: async () => signature });
      const has = (property, i) => (i + 1) % backlog[property] === 0;
      async function send(_, i) {
        if (has('duplicate', i)) i--;
        const args = [pay(has('overdraft', i) ? calls + 1 : 1), has('expired', i) ? { maxHeight: 1 } : {}];
        const call = has('unkeyed', i) ? sender.send(...args) : sender.sendOnce(`order-${i}`, ...args);
        const paid = await call.then(({ canceled }) => !canceled).catch(() => false);
        assert.equal(paid, !has('overdraft', i) && !has('expired', i), `order ${i}`);
      }
      await Promise.all(Array.from({ length: calls }, send));
      const witnesses = 2;
      const submissions = model.requests.flat().length / witnesses;
      t.diagnostic(`${model.signatures} signatures, ${submissions} submissions`);
      assert.ok(Math.max(model.signatures, submissions) <= 5 * calls);
    });
  }
}

const fetchError = (code) => () => Promise.reject(new TypeError('fetch failed', { cause: { code } }));

for (const [cause, respond] of Object.entries({
  'use https://': async () => new Response('Client sent an HTTP request to an HTTPS server.\n', { status: 400 }),
  'does not use TLS': fetchError('ERR_SSL_WRONG_VERSION_NUMBER'),
  'is not trusted': fetchError('DEPTH_ZERO_SELF_SIGNED_CERT'),
})) {
  test(`"${cause}" on every node is reported at once, and the outcome stays unknown`, async (t) => {
    const sender = new Model(t).sender();
    fetch.mock.mockImplementationOnce(respond);
    await sender.sendOnce('only one node fails', pay(1));
    fetch.mock.mockImplementation(respond);
    for (const call of [() => sender.send(pay(1)), () => sender.sendOnce('order', pay(1))]) {
      fetch.mock.resetCalls();
      await assert.rejects(call(), { name: unknown.name, message: new RegExp(cause) });
      assert.ok(fetch.mock.callCount() <= 2 * urls.length);
    }
  });
}
