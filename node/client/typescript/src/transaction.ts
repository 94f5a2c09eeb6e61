import { digest, join } from './bytes.js';
import { check } from './errors.js';
import { stringify } from './json.js';
import type { Signer } from './keys.js';
import type { Int, Transaction } from './types.js';

const domain = 'baton/tx/v1\n';

/** A transaction before it is signed. */
export interface Draft {
  chain_id: string;
  genesis: string;
  /** The default is the account of the first key. */
  account?: string;
  nonce: Int;
  messages: object[];
  /** No higher block may contain the transaction. */
  max_height?: Int;
}

export function payloadOf(draft: Draft, publicKey: string): string {
  check(draft.messages.length > 0, 'a transaction needs a message');
  return stringify({
    chain_id: draft.chain_id,
    genesis: draft.genesis,
    public_key: publicKey,
    account: draft.account === publicKey ? undefined : draft.account,
    nonce: draft.nonce,
    messages: draft.messages,
    max_height: draft.max_height || undefined,
  });
}

/** Returns a transaction that all keys have signed. It needs no node. */
export async function signTransaction(draft: Draft, key: Signer, ...cosigners: Signer[]): Promise<Transaction> {
  const payload = payloadOf(draft, key.publicKey);
  const message = join([domain, payload]);
  const tx: Transaction = { payload, signature: await key.sign(message) };
  for (const other of cosigners) {
    (tx.signatures ??= []).push({ public_key: other.publicKey, signature: await other.sign(message) });
  }
  return tx;
}

/** Returns the hash of a transaction. It covers no signature. */
export const transactionHash = (tx: { payload: string }): string => digest([domain, tx.payload]);
