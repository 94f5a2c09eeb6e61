// Sends signed transactions in batches, and verifies their receipts.
import { utf8 } from './bytes.js';
import { UnconfirmedReceiptError, check, hasCode, outcomeOf, rejectsCopy, verifying } from './errors.js';
import { errorOf, maxAnswerChars, textOf, within } from './http.js';
import { parse, stringify } from './json.js';
import { type Nodes, failed } from './nodes.js';
import { accountIn, transactionHash } from './transaction.js';
import type { Account, Application, Block, Receipt, Transaction } from './types.js';
import type { Verifier } from './verifier.js';

/** The limits of one request. A node may be configured to accept fewer bytes. */
export const maxBatchLength = 512;
const maxBatchBytes = 1 << 20;
const maxBatchResponseChars = 128 << 20;

export type Outcome<A extends Application = any> = PromiseSettledResult<Receipt<A>>;

/** A transaction with its encoding for a request. */
interface Encoded {
  tx: Transaction;
  hash: string;
  body: string;
}

export class Submitter {
  readonly #nodes: Nodes;
  readonly #verifier: Verifier;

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
    for (const batch of batchesOf(transactions)) {
      const agreed = await within(signal, batchMs, (signal) =>
        this.#nodes.agreeOnEach<Receipt<A>>(
          {
            transactions: batch.map(({ tx }) => tx),
            ask: (node, signal, indexes) => this.#post(node, signal, indexes.map((i) => batch[i])),
            key: receiptKey,
            refuted: () => true,
          },
          signal,
        ),
      );
      const block = memoize((height: number) => this.#verifier.block(height, signal));
      const account = memoize((id: string) => this.#verifier.account(id, signal));
      for (const [i, result] of agreed.entries()) {
        outcomes.push(
          result.status === 'rejected' ? result : await this.#confirm(batch[i].tx, result.value[0], block, account),
        );
      }
    }
    return outcomes;
  }

  /** Verifies that the signed block contains a transaction for which the witnesses have given a receipt. */
  async #confirm<A extends Application>(
    tx: Transaction,
    receipt: Receipt<A>,
    block: (height: number) => Promise<Block>,
    account: (id: string) => Promise<Account>,
  ): Promise<Outcome<A>> {
    try {
      await block(receipt.height).then(
        (signed) => checkInBlock(receipt, signed, this.#nodes),
        async (e) => {
          if (!hasCode(e, 'not_found') || this.#nodes.witnesses === 1) throw e;
          // Receipts outlast pruned blocks. The state still proves that the nonce is used.
          const payload = parse(tx.payload);
          if ((await account(accountIn(payload))).nonce <= payload.nonce) throw e;
        },
      );
      return { status: 'fulfilled', value: receipt };
    } catch (cause) {
      return failed(new UnconfirmedReceiptError(tx, cause));
    }
  }

  /** Sends a batch to one node, and returns that node's response to each transaction. */
  async #post<A extends Application>(node: string, signal: AbortSignal, batch: Encoded[]): Promise<Outcome<A>[]> {
    const single = batch.length === 1;
    let responses: any[];
    try {
      const body = single ? batch[0].body : `[${batch.map(({ body }) => body)}]`;
      const response = await this.#nodes.request(`${node}/v1/transactions`, signal, body);
      const text = await textOf(response, single ? maxAnswerChars : maxBatchResponseChars);
      responses = await verifying(node, () => {
        const list = single ? [parse(text)] : parse(text);
        check(Array.isArray(list) && list.length === batch.length, 'the response does not match the batch');
        return list;
      });
    } catch (e) {
      // A refusal of the whole batch, most likely for its size, says nothing about any one transaction.
      return !single && rejectsCopy(e) ? this.#postHalves(node, signal, batch) : batch.map(() => failed(e));
    }
    return Promise.allSettled(
      responses.map(async (response, i) => {
        const error = response?.error;
        if (error) throw errorOf(Number(error.status), error, error.retry_after);
        return receiptOf<A>(node, response, batch[i].hash);
      }),
    );
  }

  /** Sends the second half only if the first is decided, because a node refuses the transactions behind a gap. */
  async #postHalves<A extends Application>(node: string, signal: AbortSignal, batch: Encoded[]): Promise<Outcome<A>[]> {
    const rest = batch.slice(batch.length >> 1);
    const first = await this.#post<A>(node, signal, batch.slice(0, batch.length >> 1));
    const undecided = first.find((got) => got.status === 'rejected' && outcomeOf(got.reason) !== 'final');
    return [...first, ...(undecided ? rest.map(() => undecided) : await this.#post<A>(node, signal, rest))];
  }
}

/** Splits transactions into batches that each fit into a request. */
function batchesOf(transactions: Transaction[]): Encoded[][] {
  const batches: Encoded[][] = [];
  let room = 0;
  for (const tx of transactions) {
    const body = stringify({ payload: tx.payload, signature: tx.signature, signatures: tx.signatures });
    const bytes = utf8(body).length + ','.length;
    if (bytes > room || batches.at(-1)!.length === maxBatchLength) {
      batches.push([]);
      room = maxBatchBytes - '['.length;
    }
    batches.at(-1)!.push({ tx, hash: transactionHash(tx), body });
    room -= bytes;
  }
  return batches;
}

function memoize<K, V>(compute: (key: K) => V): (key: K) => V {
  const known = new Map<K, V>();
  return (key) => known.get(key) ?? known.set(key, compute(key)).get(key)!;
}

/** Returns the receipt in a node's response, without any fields that a newer node may add. */
export function receiptOf<A extends Application>(node: string, response: any, hash: string): Promise<Receipt<A>> {
  return verifying(node, () => {
    check(response.hash === hash, 'the receipt is for another transaction');
    const { height, index, block_hash, events = [] } = response;
    return { hash, height, index, block_hash, events };
  });
}

/** Witnesses agree on a receipt if it has the same key. */
export const receiptKey = (receipt: object): string =>
  JSON.stringify(receipt, (_, v) => (typeof v === 'bigint' ? [typeof v, `${v}`] : v));

/** Throws a VerificationError unless a verified block has the transaction at the place that its receipt names. */
export function checkInBlock(receipt: Omit<Receipt, 'events'>, block: Block, nodes: Nodes): Promise<void> {
  return verifying(nodes.order[0], () =>
    check(
      block.hash === receipt.block_hash && block.transactions[receipt.index]?.hash === receipt.hash,
      'the block does not have the transaction',
    ),
  );
}
