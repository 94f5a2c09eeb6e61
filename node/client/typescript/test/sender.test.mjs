import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ApiError, UnavailableError, UnknownOutcomeError } from '../dist/errors.js';
import { Sender } from '../dist/sender.js';

test('no later error of a transaction hides an attempt without an answer', async () => {
  let failure;
  const client = {
    trust: async () => ({ chain_id: 'c', genesis: '11'.repeat(32) }),
    account: async () => ({ nonce: 0 }),
    submit: async (tx) => Promise.reject(failure(tx)),
  };
  const sender = new Sender(client, { publicKey: '22'.repeat(32), sign: async () => '00'.repeat(64) }, {});
  const pay = (amount) => sender.send([{ type: 'transfer', to: '33'.repeat(32), asset: 'native', amount }]);

  failure = (tx) => new UnknownOutcomeError(tx);
  await assert.rejects(pay('1'), UnknownOutcomeError);
  failure = () => new UnavailableError();
  await assert.rejects(sender.resolve(), UnknownOutcomeError);
  failure = () => new ApiError(401, 'bad_token', 'revoked');
  await assert.rejects(sender.resolve(), UnknownOutcomeError);
  failure = () => new ApiError(421, 'wrong_host', 'not in api.hosts');
  await assert.rejects(sender.resolve(), UnknownOutcomeError);
  failure = () => new ApiError(422, 'rejected', 'insufficient funds');
  await assert.rejects(sender.resolve(), { code: 'rejected', earlierAttempt: true });
  await assert.rejects(pay('2'), { code: 'rejected', earlierAttempt: false });
  await assert.rejects(pay('1'), { code: 'rejected', earlierAttempt: true });
});
