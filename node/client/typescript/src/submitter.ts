// Sends signed transactions in batches, and verifies their receipts and the records of their idempotency keys.
import { type Encoded, type Outcome, batchesOf, encode, post } from './batch.js';
import { type ApiError, UnconfirmedOutcomeError, check, hasCode, outcomeOf, verifying } from './errors.js';
import { Batcher } from './batcher.js';
import { withTimeout } from './http.js';
import { parse } from './json.js';
import { type Nodes, failed } from './nodes.js';
import { Shared } from './shared.js';
import { accountIn } from './transaction.js';
import type { Account, Application, Block, KeyRecord, Receipt, Transaction } from './types.js';
import type { Verifier } from './verifier.js';

/** Limits how many of a batch's outcomes are verified concurrently. A key's record takes a request to each witness. */
const maxConfirmations = 8;

export class Submitter {
  readonly #nodes: Nodes;
  readonly #verifier: Verifier;
  readonly #batcherFor = memoize((node: string) => new Batcher(this.#nodes, node));
  /** Block fetches in flight, keyed by the height and block hash of the receipts that are waiting for them. */
  readonly #blockReads = new Map<string, Shared<Block>>();

  constructor(nodes: Nodes, verifier: Verifier) {
    this.#nodes = nodes;
    this.#verifier = verifier;
  }

  /** The probable cause of a timeout, if there is one. */
  get lastFailure(): unknown {
    return this.#nodes.lastFailure;
  }

  /** Returns the chain and the nonce for an account's next transaction. */
  async next(account: string, signal: AbortSignal): Promise<{ chain_id: string; genesis: string; nonce: number }> {
    const { chain_id, genesis } = await this.#verifier.trust(signal);
    return { chain_id, genesis, nonce: (await this.#verifier.account(account, signal)).nonce };
  }

  /** Returns the proven record of an idempotency key, or undefined if the key is unused. */
  keyRecord(account: string, key: string, signal: AbortSignal): Promise<KeyRecord | undefined> {
    return this.#verifier.keyRecord(account, key, signal);
  }

  /**
   * Returns the outcome of each transaction. `batchMs` limits the wait for the responses to one batch, so that the
   * receipts can still be verified if one transaction never gets a response.
   */
  async submitAll<A extends Application>(
    transactions: Transaction[],
    signal: AbortSignal,
    batchMs = Infinity,
  ): Promise<Outcome<A>[]> {
    const outcomes: Outcome<A>[] = [];
    for (const batch of batchesOf(transactions.map(encode))) {
      const attempted = new Set<string>();
      const send = async (node: string, signal: AbortSignal, indexes: number[]) => {
        // Send a retry on its own, in case another call's transaction made the shared request fail.
        const shared = batch.length === 1 && !attempted.has(node);
        attempted.add(node);
        if (shared) return [await this.#batcherFor(node).send(batch[0], signal)];
        return this.#post(node, signal, indexes.map((i) => batch[i]));
      };
      const agreed = await withTimeout(signal, batchMs, (signal) =>
        this.#nodes.agreeOnEach<Receipt<A>>(
          { transactions: batch.map(({ tx }) => tx), send, key: receiptKey, refuted: () => true },
          signal,
        ),
      );
      const blocks = new Map<number, Promise<Block>>();
      const block = (receipt: Receipt<A>) => cached(blocks, receipt.height, () => this.#blockOf(receipt, signal));
      const account = memoize((id: string) => this.#verifier.account(id, signal));
      const confirm = (result: PromiseSettledResult<Receipt<A>[]>, { tx }: Encoded) => {
        if (result.status === 'fulfilled') return this.#confirm(tx, result.value[0], block, account, signal);
        return hasCode(result.reason, 'key_used') ? this.#confirmKeyUsed(tx, result.reason, signal) : result;
      };
      for (let start = 0; start < batch.length; start += maxConfirmations) {
        const results = agreed.slice(start, start + maxConfirmations);
        outcomes.push(...(await Promise.all(results.map((result, i) => confirm(result, batch[start + i])))));
      }
    }
    return outcomes;
  }

  /** Verifies that the signed block contains a transaction for which the witnesses have given a receipt. */
  async #confirm<A extends Application>(
    tx: Transaction,
    receipt: Receipt<A>,
    block: (receipt: Receipt<A>) => Promise<Block>,
    account: (id: string) => Promise<Account>,
    signal: AbortSignal,
  ): Promise<Outcome<A>> {
    try {
      await block(receipt).then(
        (signed) => checkInBlock(receipt, signed, this.#nodes),
        async (e) => {
          if (!hasCode(e, 'not_found') || this.#nodes.witnesses === 1) throw e;
          // The block may have been pruned since the receipt was issued. The state still proves which transaction has
          // used an idempotency key, or at least that the nonce is used.
          const payload = parse(tx.payload);
          if (payload.idempotency_key !== undefined) {
            const { hash, height, index } = await this.#recordOf(tx, signal);
            if (hash !== receipt.hash || height !== receipt.height || index !== receipt.index) throw e;
          } else if ((await account(accountIn(payload))).nonce <= payload.nonce) {
            throw e;
          }
        },
      );
      return { status: 'fulfilled', value: receipt };
    } catch (cause) {
      return failed(new UnconfirmedOutcomeError(tx, cause));
    }
  }

  /** Adds the proven record to a key_used refusal. It reports a payment, so the record in the response is not used. */
  async #confirmKeyUsed(tx: Transaction, refusal: ApiError, signal: AbortSignal): Promise<PromiseRejectedResult> {
    try {
      refusal.record = await this.#recordOf(tx, signal);
      return failed(refusal);
    } catch (cause) {
      return failed(new UnconfirmedOutcomeError(tx, cause));
    }
  }

  /** Returns the proven record of a transaction's idempotency key, and throws if there is none. */
  async #recordOf(tx: Transaction, signal: AbortSignal): Promise<KeyRecord> {
    const payload = parse(tx.payload);
    const record = await this.#verifier.keyRecord(accountIn(payload), payload.idempotency_key, signal);
    check(record, 'the nodes report that the idempotency key is used, but its proof shows that it is not');
    return record;
  }

  /** Returns the verified block at a receipt's height. Concurrent calls with receipts from one block share the read. */
  #blockOf({ height, block_hash }: Receipt<any>, signal: AbortSignal): Promise<Block> {
    const key = `${height} ${block_hash}`;
    return cached(this.#blockReads, key, () => {
      const read = new Shared((signal) => this.#verifier.block(height, signal));
      read.signal.addEventListener('abort', () => this.#blockReads.delete(key));
      return read;
    }).join(signal);
  }

  /**
   * Sends a batch to one node, and splits it in half if the node refuses it as a whole. The second half is sent only if
   * the first is decided, because a node refuses transactions that follow a nonce gap.
   */
  async #post(node: string, signal: AbortSignal, batch: Encoded[]): Promise<Outcome[]> {
    const outcomes = await post(this.#nodes, node, batch, signal);
    if (outcomes) return outcomes;
    const rest = batch.slice(batch.length >> 1);
    const first = await this.#post(node, signal, batch.slice(0, batch.length >> 1));
    const undecided = first.find((got) => got.status === 'rejected' && outcomeOf(got.reason) !== 'final');
    return [...first, ...(undecided ? rest.map(() => undecided) : await this.#post(node, signal, rest))];
  }
}

function cached<K, V>(known: Map<K, V>, key: K, compute: (key: K) => V): V {
  return known.get(key) ?? known.set(key, compute(key)).get(key)!;
}

function memoize<K, V>(compute: (key: K) => V): (key: K) => V {
  const known = new Map<K, V>();
  return (key) => cached(known, key, compute);
}

/** Returns the key by which receipts from different witnesses are compared. */
export const receiptKey = (receipt: object): string =>
  JSON.stringify(receipt, (_, v) => (typeof v === 'bigint' ? [typeof v, `${v}`] : v));

/**
 * Throws a VerificationError unless the verified block contains the transaction at the position given in its receipt.
 */
export function checkInBlock(receipt: Omit<Receipt, 'events'>, block: Block, nodes: Nodes): Promise<void> {
  return verifying(nodes.order[0], () =>
    check(
      block.hash === receipt.block_hash && block.transactions[receipt.index]?.hash === receipt.hash,
      'the block does not contain the transaction',
    ),
  );
}
