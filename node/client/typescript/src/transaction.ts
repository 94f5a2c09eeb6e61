import { digest, hex, join } from './bytes.js';
import { check } from './errors.js';
import { checkFields, parse, stringify } from './json.js';
import type { Signer } from './keys.js';
import type { Int, Transaction } from './types.js';

const domain = 'baton/tx/v1\n';

/** A transaction before it is signed. */
export interface Draft {
  chain_id: string;
  genesis: string;
  /** The account ID. The default is the account of the first signing key. */
  account?: string;
  nonce: Int;
  messages: object[];
  /** The last height at which the transaction may be executed. */
  max_height?: Int;
  /**
   * Up to 128 bytes that are signed but otherwise ignored. Set it to a random value. Without a salt, two identical
   * payments with the same nonce are one transaction, and both callers get its receipt.
   */
  salt?: string;
  /** The chain executes at most one of the account's transactions with this key. See `Sender.sendOnce`. */
  idempotency_key?: string;
}

const draftFields = ['chain_id', 'genesis', 'account', 'nonce', 'messages', 'max_height', 'salt', 'idempotency_key'];
/** The additional fields of a draft that is built as `{ ...trust, nonce, messages }`. */
const trustFields = ['processor', 'root'];

/** Throws a TypeError unless `height` is absent or a valid height. Zero means no limit. */
export function checkMaxHeight(height: Int | undefined): void {
  const isInteger = typeof height === 'bigint' || Number.isSafeInteger(height);
  if (height !== undefined && height !== null && !(isInteger && height >= 0 && height < 2 ** 64))
    throw new TypeError(`maxHeight ${height} (a ${typeof height}) is not an unsigned 64-bit integer`);
}

export function payloadOf(draft: Draft, publicKey: string): string {
  check(draft.messages.length > 0, 'a transaction needs a message');
  checkFields(draft, [...draftFields, ...trustFields]);
  checkMaxHeight(draft.max_height);
  return stringify({
    chain_id: draft.chain_id,
    genesis: draft.genesis,
    public_key: publicKey,
    account: draft.account === publicKey ? undefined : draft.account,
    nonce: draft.nonce,
    messages: draft.messages,
    max_height: draft.max_height || undefined,
    salt: draft.salt === '' ? undefined : (draft.salt ?? undefined),
    idempotency_key: draft.idempotency_key,
  });
}

/** Signs a draft with all of the given keys and returns the transaction. It does not contact any node. */
export async function signTransaction(draft: Draft, key: Signer, ...cosigners: Signer[]): Promise<Transaction> {
  const payload = payloadOf(draft, key.publicKey);
  const message = join([domain, payload]);
  const tx: Transaction = { payload, signature: await key.sign(message) };
  for (const other of cosigners) {
    (tx.signatures ??= []).push({ public_key: other.publicKey, signature: await other.sign(message) });
  }
  return tx;
}

/** Returns a draft with a new random salt. */
export const salted = (draft: Draft): Draft => ({ ...draft, salt: hex(crypto.getRandomValues(new Uint8Array(16))) });

/** Returns the account of a parsed payload. */
export const accountIn = (payload: { account?: string; public_key: string }): string =>
  (payload.account ?? payload.public_key).toLowerCase();

/** Returns the nonce of a transaction, or NaN if the payload is malformed. */
export function nonceOf(tx: Transaction): number {
  try {
    return Number(parse(tx.payload).nonce);
  } catch {
    return NaN;
  }
}

/** Returns the hash of a transaction. The hash does not cover the signatures. */
export const transactionHash = (tx: { payload: string }): string => digest([domain, tx.payload]);
