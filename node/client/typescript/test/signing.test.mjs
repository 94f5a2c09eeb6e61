// Tests that the client signs exactly what it was given, or nothing.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { signTransaction } from '../dist/index.js';
import { Model, key, pay } from './model.mjs';

const draft = { chain_id: 'c', genesis: '00'.repeat(32), nonce: 0, messages: pay(1) };
const note = (value) => [{ type: 'note', value }];

class Order {
  get price() {
    return 5;
  }
}

test('a type that JSON lacks is refused, and does not cancel a key', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  const containers = [new Map([['a', 1]]), new Set([1]), Uint8Array.of(1), Buffer.of(1), Promise.resolve(1)];
  const others = [() => 1, Symbol('a'), [undefined], new Number(1), new Order(), Object.create({ price: 5 })];
  for (const value of [...containers, ...others, { toJSON: () => undefined }]) {
    await assert.rejects(signTransaction({ ...draft, messages: note(value) }, key), TypeError);
    await assert.rejects(sender.send(note(value)), { code: 'malformed', message: /cannot be encoded/ });
    await assert.rejects(sender.sendOnce('order', note(value)), TypeError);
    await assert.rejects(sender.tx.note(value), /cannot be encoded/);
  }
  assert.equal(model.signatures, 0);
});

test('a value that JSON would alter is refused', async () => {
  for (const value of [NaN, -Infinity, 2 ** 53, new Date(NaN), '\ud800', { '\udc00': 1 }, { toJSON: () => [NaN] }])
    await assert.rejects(signTransaction({ ...draft, messages: note(value) }, key), RangeError);
});

test('an argument is never ignored', async (t) => {
  const model = new Model(t);
  const sender = model.sender();
  for (const more of [{ maxHeight: 5 }, { max_height: NaN }, { idempotencyKey: 'order' }])
    await assert.rejects(signTransaction({ ...draft, ...more }, key), TypeError);
  for (const options of [{ max_height: 5 }, { maxHeight: NaN }, { maxHeight: '' }, { idempotencyKey: 'order' }]) {
    await assert.rejects(sender.send(pay(1), options), { code: 'malformed' });
    await assert.rejects(sender.sendOnce('order', pay(1), options), TypeError);
  }
  await assert.rejects(sender.tx.note({ type: 'urgent' }), /cannot have the type urgent/);
  assert.equal(model.signatures, 0);
});

test('valid values are signed exactly', async () => {
  const value = { big: 2n ** 64n - 1n, text: '😀\ufffd', at: new Date(0), absent: undefined, none: null };
  const { payload } = await signTransaction({ ...draft, messages: note(value) }, key);
  const want = '{"big":18446744073709551615,"text":"😀\ufffd","at":"1970-01-01T00:00:00.000Z","none":null}';
  assert.ok(payload.includes(want), payload);
});
