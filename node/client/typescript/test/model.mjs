// A model of a three-node chain, which replaces `fetch` for the tests of the sender.
import assert from 'node:assert/strict';
import { messagesDigest } from '../dist/idempotency.js';
import { ApiError, generateKey, signTransaction, transactionHash } from '../dist/index.js';
import { parse } from '../dist/json.js';
import { Nodes } from '../dist/nodes.js';
import { Sender } from '../dist/sender.js';
import { SendQueue } from '../dist/sendqueue.js';
import { Submitter } from '../dist/submitter.js';

export const key = await generateKey();
const chain = { chain_id: 'model', genesis: '11'.repeat(32) };
export const urls = ['http://a', 'http://b', 'http://c'];
export const funds = 1000;
export const overdraft = funds + 1;
export const pay = (amount) => [{ type: 'transfer', amount }];
export const signed = (nonce, messages, more) => signTransaction({ ...chain, nonce, messages, ...more }, key);
export const refusal = (status, code, more) => ({ error: { status, code, message: code, ...more } });
export const badNonce = (expected_nonce) => refusal(409, 'bad_nonce', { expected_nonce });
export const lost = refusal(504, 'unknown_outcome');
export const isNoop = (tx) => parse(tx.payload).messages[0].type === 'noop';
export const failureOf = (promise) => promise.then(assert.fail, (e) => e);

/** A chain with one account. */
export class Model {
  balance = funds;
  refusesNoops = false;
  pruned = false;
  maxBatch = Infinity;
  /** The executed transactions, by nonce. */
  executed = [];
  /** The records of the idempotency keys. */
  records = new Map();
  blocks = [];
  blockReads = 0;
  nonceReads = 0;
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
    const { nonce, messages, idempotency_key, max_height = Infinity } = parse(tx.payload);
    const { amount = 0 } = messages[0];
    const record = this.records.get(idempotency_key);
    if (record && nonce >= this.executed.length) return refusal(409, 'key_used', { record });
    if (nonce !== this.executed.length) return badNonce(this.executed.length);
    if (max_height < this.blocks.length) return refusal(422, 'rejected', { app_code: 'expired' });
    if (isNoop(tx) && this.refusesNoops) return refusal(422, 'rejected', { app_code: 'no_fee' });
    if (amount > this.balance) return refusal(422, 'rejected', { app_code: 'no_funds' });
    this.balance -= amount;
    this.executed.push(tx);
    const index = block.transactions.push({ hash }) - 1;
    const position = { hash, height: this.blocks.length, index };
    if (idempotency_key)
      this.records.set(idempotency_key, { ...position, digest: messagesDigest(messages), canceled: isNoop(tx) });
    this.#receipts.set(hash, { ...position, block_hash: block.hash });
    return this.#receipts.get(hash);
  }

  get noops() {
    return this.executed.filter(isNoop).length;
  }

  submitter() {
    return new Submitter(new Nodes({ nodes: urls, hedgeMs: 60_000, onInvalidResponse() {} }), {
      trust: async () => chain,
      account: async () => (this.nonceReads++, { nonce: this.executed.length }),
      keyRecord: async (_account, idempotencyKey) => this.records.get(idempotencyKey),
      block: async (height) => {
        this.blockReads++;
        if (this.pruned) throw new ApiError(404, 'not_found', 'the block has been pruned');
        return this.blocks[height];
      },
    });
  }

  sender({ timeoutMs = 20_000, sign = key.sign } = {}) {
    const counting = { publicKey: key.publicKey, sign: (message) => (this.signatures++, sign(message)) };
    return new Sender(undefined, new SendQueue(this.submitter(), key.publicKey, [counting], timeoutMs));
  }
}
