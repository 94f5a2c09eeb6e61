// Tests `Queue` and the reuse of nonces against a model of a three-node chain.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { parse } from '../dist/json.js';
import { Model, failureOf, isNoop, lost, overdraft, pay, refusal, signed } from './model.mjs';

const amountOf = (tx) => parse(tx.payload).messages[0].amount;
const amountsIn = (model) => model.executed.filter((tx) => !isNoop(tx)).map(amountOf);
const stopped = { name: 'QueueStoppedError' };

/** Returns a repeatable generator of integers below n. */
function randomFrom(seed) {
  return (n) => (seed = (seed * 48271 + 1) % 2147483647) % n;
}

for (const keyedPercent of [0, 50, 100]) {
  test(`a queue keeps its order through rejections and lost responses, with ${keyedPercent} % keys`, async (t) => {
    const [model, random, calls] = [new Model(t), randomFrom(1 + keyedPercent), 120];
    const huge = (model.balance = 1_000_000);
    let lossy = 0;
    model.respond = (_node, _tx, execute) => {
      if (lossy === 0 || random(2) === 0) return execute();
      lossy--;
      return (random(2) === 0 && execute(), lost);
    };
    const queue = model.sender().queue(calls);
    const [want, keyed, checks] = [[], [], []];
    for (let i = 1; i <= calls; i++) {
      const kind = random(15);
      const amount = kind === 0 ? huge + i : kind === 1 && keyed.length > 0 ? keyed[random(keyed.length)] : i;
      const hasKey = amount < i || random(100) < keyedPercent;
      if (amount === i) want.push(i);
      if (amount === i && hasKey) keyed.push(i);
      const paid = hasKey
        ? queue.sendOnce(`order-${amount}`, pay(amount)).then(({ canceled }) => !canceled)
        : queue.send(pay(amount)).then(Boolean, (e) => (assert.equal(e.name, 'RejectedError', e.message), false));
      checks.push(paid.then((got) => assert.equal(got, amount <= i, `call ${i}`)));
      if (random(20) === 0) {
        lossy = 6;
        await (random(2) === 0 ? setImmediate() : checks[i >> 1]);
      }
    }
    await Promise.all(checks);
    assert.deepEqual(amountsIn(model), want);
  });
}

test('a queue repeats used keys without paying for no-ops', async (t) => {
  const model = new Model(t);
  for (const amounts of [[1, 2, 4], [1, 2, 3, 4, 5, 6]]) {
    const queue = model.sender().queue(amounts.length);
    await Promise.all(amounts.map((amount) => queue.sendOnce(`order-${amount}`, pay(amount))));
  }
  assert.deepEqual([amountsIn(model), model.noops], [[1, 2, 4, 3, 5, 6], 0]);
});

test('a call that is not queued throws at once', async (t) => {
  const model = new Model(t);
  const queue = model.sender().queue(2);
  assert.throws(() => queue.send([]), TypeError);
  assert.throws(() => queue.sendOnce('', pay(1)), RangeError);
  const calls = [queue.send(pay(1)), queue.tx.transfer({ amount: 2 })];
  assert.throws(() => queue.send(pay(3)), { name: 'QueueFullError' });
  await calls[0];
  await Promise.all([calls[1], queue.send(pay(4))]);
  assert.deepEqual(amountsIn(model), [1, 2, 4]);
});

test('a queue stops when another sender takes a nonce', async (t) => {
  const model = new Model(t);
  const queue = model.sender().queue(9);
  const rival = await signed(0, pay(7));
  const unsent = [];
  model.respond = (_node, _tx, execute) => {
    if (model.executed.length === 0) {
      model.executed.push(rival);
      unsent.push(failureOf(queue.send(pay(3))), failureOf(queue.sendOnce('order', pay(4))));
    }
    return execute();
  };
  await Promise.all([assert.rejects(queue.send(pay(1)), stopped), queue.send(pay(2))]);
  const [plain, keyed] = await Promise.all(unsent);
  assert.deepEqual([plain.name, keyed.name, keyed.cause.name], [stopped.name, 'UnknownOutcomeError', stopped.name]);
  assert.throws(() => queue.send(pay(5)), stopped);
  assert.deepEqual(amountsIn(model), [7, 2]);
});

test('the calls behind an order that stays open do not execute', async (t) => {
  const model = new Model(t);
  model.respond = (_node, tx, execute) =>
    amountOf(tx) === 2 ? refusal(422, 'rejected', { retryable: true }) : execute();
  const queue = model.sender().queue(9);
  await Promise.all([
    queue.send(pay(1)),
    assert.rejects(queue.sendOnce('order', pay(2)), { name: 'UnknownOutcomeError' }),
    assert.rejects(queue.send(pay(3)), stopped),
  ]);
  assert.deepEqual([amountsIn(model), model.noops], [[1], 0]);
});

test('a sender may be used whenever its queue is idle', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  const queue = sender.queue(9);
  for (const amount of [1, 3]) {
    await queue.send(pay(amount));
    await sender.send(pay(amount + 1));
  }
  assert.deepEqual(amountsIn(model), [1, 2, 3, 4]);
});

test('a sender reads the nonce only if it has no recent receipt, or shares the account', async (t) => {
  const model = new Model(t);
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const sender = model.sender();
  const readsOf = async (amount) => {
    model.nonceReads = 0;
    await sender.send(pay(amount)).catch((e) => assert.equal(e.appCode, 'no_funds'));
    return model.nonceReads;
  };
  assert.deepEqual([await readsOf(1), await readsOf(2), await readsOf(overdraft), await readsOf(3)], [1, 0, 0, 1]);
  now += 3000;
  assert.equal(await readsOf(4), 1);
  await model.sender().send(pay(5));
  assert.deepEqual([await readsOf(6), await readsOf(7)], [1, 1]);
  assert.deepEqual(amountsIn(model), [1, 2, 3, 4, 5, 6, 7]);
});
