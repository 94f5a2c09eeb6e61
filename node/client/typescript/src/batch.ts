// Encodes transactions, sends a batch of them to one node, and reads that node's response.
import { utf8 } from './bytes.js';
import { check, rejectsCopy, verifying } from './errors.js';
import { errorOf, maxResponseChars, readText } from './http.js';
import { parse, stringify } from './json.js';
import { type Nodes, failed } from './nodes.js';
import { transactionHash } from './transaction.js';
import type { Application, Receipt, Transaction } from './types.js';

/** Limits for a single request. A node may be configured to accept fewer bytes. */
export const maxBatchLength = 512;
export const maxBatchBytes = 1 << 20;
const maxBatchResponseChars = 128 << 20;

export type Outcome<A extends Application = any> = PromiseSettledResult<Receipt<A>>;

/** A transaction with its encoding for a request. */
export interface Encoded {
  tx: Transaction;
  hash: string;
  body: string;
  /** The size of the body plus its separating comma. */
  bytes: number;
}

export function encode(tx: Transaction): Encoded {
  const body = stringify({ payload: tx.payload, signature: tx.signature, signatures: tx.signatures });
  return { tx, hash: transactionHash(tx), body, bytes: utf8(body).length + ','.length };
}

/** Splits transactions into batches that each fit into a request. */
export function batchesOf<T extends Encoded>(transactions: T[]): T[][] {
  const batches: T[][] = [];
  let room = 0;
  for (const encoded of transactions) {
    if (encoded.bytes > room || batches.at(-1)!.length === maxBatchLength) {
      batches.push([]);
      room = maxBatchBytes - '['.length;
    }
    batches.at(-1)!.push(encoded);
    room -= encoded.bytes;
  }
  return batches;
}

/**
 * Sends a batch to one node, and returns the node's response for each transaction. Returns undefined if the node
 * refuses a multi-transaction batch as a whole, most likely because it is too large. Such a refusal says nothing about
 * the individual transactions.
 */
export async function post(
  nodes: Nodes,
  node: string,
  batch: Encoded[],
  signal: AbortSignal,
): Promise<Outcome[] | undefined> {
  const single = batch.length === 1;
  let responses: any[];
  try {
    const body = single ? batch[0].body : `[${batch.map(({ body }) => body)}]`;
    const response = await nodes.request(`${node}/v1/transactions`, signal, body);
    const text = await readText(response, single ? maxResponseChars : maxBatchResponseChars);
    responses = await verifying(node, () => {
      const list = single ? [parse(text)] : parse(text);
      check(Array.isArray(list) && list.length === batch.length, 'the response does not match the batch');
      return list;
    });
  } catch (e) {
    return !single && rejectsCopy(e) ? undefined : batch.map(() => failed(e));
  }
  return Promise.allSettled(
    responses.map(async (response, i) => {
      const error = response?.error;
      if (error) throw errorOf(Number(error.status), error, error.retry_after);
      return receiptOf(node, response, batch[i].hash);
    }),
  );
}

/** Asks one node for the receipt of a transaction. */
export async function getReceipt(nodes: Nodes, node: string, hash: string, signal: AbortSignal): Promise<Receipt<any>> {
  return receiptOf(node, await nodes.getJSON(`${node}/v1/transactions/${hash}`, signal), hash);
}

/** Returns the receipt in a node's response, without any fields that a newer node may add. */
function receiptOf(node: string, response: any, hash: string): Promise<Receipt<any>> {
  return verifying(node, () => {
    check(response.hash === hash, 'the receipt is for another transaction');
    const { height, index, block_hash, events = [] } = response;
    return { hash, height, index, block_hash, events };
  });
}
