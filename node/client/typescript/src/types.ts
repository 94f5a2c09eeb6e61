// The names of fields are those of the HTTP API. Keys, hashes and signatures are lower-case hex, amounts are decimal
// strings, and times are Unix milliseconds.

/** An integer of 64 bits. It arrives as a number, or as a bigint if a number would not be exact. */
export type Int = number | bigint;

/** The types of an application. `client typescript` of its program writes them. */
export interface Application {
  messages: object;
  queries: object;
  events: object;
}

/** An application of which nothing is known. */
export interface Untyped extends Application {
  messages: Record<string, Record<string, unknown>>;
  queries: Record<string, { args: Record<string, unknown>; answer: unknown }>;
  events: Record<string, Record<string, unknown>>;
}

/** A message with its type. */
export type MessageOf<A extends Application> = {
  [T in keyof A['messages']]: { type: T } & A['messages'][T];
}[keyof A['messages']];

/** An event of one of the types T. A test of `type` narrows `fields`. */
export type EventOf<A extends Application, T extends keyof A['events'] = keyof A['events']> = {
  [K in T]: { type: K; fields: A['events'][K] };
}[T];

/** The place of an event: its block, and the hash and the position of its transaction. */
export interface EventPlace {
  height: number;
  time: number;
  tx: string;
  index: number;
  /**
   * Set on the last selected event of each block. Store it when you have processed the block's events, and pass it as
   * `after` to resume the stream.
   */
  position?: string;
}

export interface CallOptions {
  /** Ends the call like its timeout does. */
  signal?: AbortSignal;
}

/** What a client must know to verify a chain: its name, the hash of block 0, and the keys of its genesis file. */
export interface Trust {
  chain_id: string;
  genesis: string;
  processor: string;
  root: { quorum: number; public_keys: string[] };
}

export interface KeySignature {
  public_key: string;
  signature: string;
}

/** A signed transaction, which is the body of a request. It can be stored as JSON and sent again at any time. */
export interface Transaction {
  payload: string;
  signature: string;
  signatures?: KeySignature[];
}

/**
 * Stores a call's next transaction before the sender sends it. `previous` is undefined for the first transaction of
 * `send`. Otherwise it is the transaction that `next` replaces, because a different transaction has used its nonce.
 *
 * The hook must be a durable compare-and-swap: it stores `next` only if the order is still open and still holds
 * `previous`, and throws otherwise. That stops two copies of a service from both signing the same order. Record a
 * rejection under the same condition, that is, only if the order still holds the last transaction of your call, and do
 * so before you tell anyone. Until then, another copy may replace the transaction and pay the order.
 *
 * If the hook throws, `next` is not sent and the call throws the same error. That says nothing about the order, because
 * the write may have been committed, or another copy may have taken over. Read the order again and resume it.
 *
 * If the call times out or is cancelled while the hook runs, `signal` is aborted and the sender stops waiting for the
 * hook. The call throws a plain Error without a transaction. The write may still be committed, so read the order again.
 *
 * Otherwise the hooks of one sender run one at a time, so a hook that takes 5 ms limits the sender to fewer than 200
 * calls a second. Never wait for the sender in a hook.
 */
export type Hook = (previous: Transaction | undefined, next: Transaction, signal: AbortSignal) => void | Promise<void>;

/** The place of a final transaction in the chain, and its events. */
export interface Receipt<A extends Application = Untyped> {
  hash: string;
  height: number;
  index: number;
  block_hash: string;
  events: EventOf<A>[];
}

/** What a transaction would do as the only one of the next block. */
export interface DryRun<A extends Application = Untyped> {
  hash: string;
  height: number;
  events: EventOf<A>[];
  balances: { account: string; asset: string; before: string; after: string }[];
}

/** An account after the block `height`. An unknown account has nonce 0 and no balances. */
export interface Account {
  public_key: string;
  nonce: number;
  balances: Record<string, string | undefined>;
  /** The keys that may sign, of which `threshold` must. Both are missing while the id is the only key. */
  keys?: string[];
  threshold?: number;
  height: number;
}

/** An entry of the state after the block `height`. An absent entry has no value. */
export interface StateEntry {
  value: Uint8Array | undefined;
  height: number;
  block_hash: string;
}

/** What the hash of a block covers besides its transactions. */
export interface Header {
  chain_id: string;
  genesis: string;
  height: number;
  parent_hash: string;
  time: number;
  chain_version: string;
  state_root: string;
  proposer: string;
  term: number;
}

/** A final block. */
export interface Block extends Header {
  hash: string;
  transactions: (Transaction & { hash: string })[];
  signature: string;
  signer: string;
}
