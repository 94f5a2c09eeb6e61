// Field names match the HTTP API. Keys, hashes and signatures are lower-case hex, amounts are decimal strings, and
// times are Unix milliseconds.

/** A 64-bit integer. It is returned as a number, or as a bigint if a number cannot represent it exactly. */
export type Int = number | bigint;

/** The types of an application. Generate them with the `client typescript` command of the application's binary. */
export interface Application {
  messages: object;
  queries: object;
  events: object;
}

/** An application without generated types. */
export interface Untyped extends Application {
  messages: Record<string, Record<string, unknown>>;
  queries: Record<string, { args: Record<string, unknown>; result: unknown }>;
  events: Record<string, Record<string, unknown>>;
}

/** Any of the application's messages, including its `type` field. */
export type MessageOf<A extends Application> = {
  [T in keyof A['messages']]: { type: T } & A['messages'][T];
}[keyof A['messages']];

/** An event of one of the types T. Checking `type` narrows the type of `fields`. */
export type EventOf<A extends Application, T extends keyof A['events'] = keyof A['events']> = {
  [K in T]: { type: K; fields: A['events'][K] };
}[T];

/** Where an event occurred: the height and time of its block, and the hash and index of its transaction. */
export interface EventLocation {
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
  /** Aborting this signal ends the call in the same way as a timeout. */
  signal?: AbortSignal;
}

/** What a client needs to verify a chain: the chain ID, the hash of block 0, and the keys from the genesis file. */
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

/** A signed transaction, in the form that is sent to a node. You can store it as JSON and resend it at any time. */
export interface Transaction {
  payload: string;
  signature: string;
  signatures?: KeySignature[];
}

/** The position of a final transaction in the chain, and its events. */
export interface Receipt<A extends Application = Untyped> {
  hash: string;
  height: number;
  index: number;
  block_hash: string;
  events: EventOf<A>[];
}

/** Identifies the transaction that has used an idempotency key. The chain keeps the record forever. */
export interface KeyRecord {
  hash: string;
  height: number;
  index: number;
  /** The SHA-256 hash of the transaction's messages in canonical form. */
  digest: string;
  /** True if the transaction's only message was a no-op, so that nothing was paid under the key. */
  canceled: boolean;
}

/** What a transaction would do if it were the only transaction in the next block. */
export interface DryRun<A extends Application = Untyped> {
  hash: string;
  height: number;
  events: EventOf<A>[];
  balances: { account: string; asset: string; before: string; after: string }[];
}

/** An account as of the block at `height`. An unknown account has nonce 0 and no balances. */
export interface Account {
  public_key: string;
  nonce: number;
  balances: Record<string, string | undefined>;
  /**
   * The account's signing keys, of which at least `threshold` must sign. Both fields are absent if the account ID is
   * the only key.
   */
  keys?: string[];
  threshold?: number;
  height: number;
}

/** A state entry as of the block at `height`. `value` is undefined if the key is absent. */
export interface StateEntry {
  value: Uint8Array | undefined;
  height: number;
  block_hash: string;
}

/**
 * One field of a map's key. Accounts and other byte arrays are hex strings, and a time is a Date or an RFC 3339 string.
 * `{ hex }` stands for a string that is not UTF-8.
 */
export type MapKeyField = string | boolean | Int | Date | { hex: string };

/** The key of a map entry. A struct key is an array of its fields, and the key of a single value is `[]`. */
export type MapKey = MapKeyField | MapKeyField[];

/** Selects entries of a map. By default, it selects all entries in key order. */
export interface Selection {
  /** The name of an index to sort by. `prefix`, `from` and `to` then apply to the index key. */
  index?: string;
  /** Selects the keys whose leading fields equal these. */
  prefix?: MapKey;
  /** Inclusive bounds in key order, for the fields after the prefix. */
  from?: MapKey;
  to?: MapKey;
  /** Returns the same entries in the opposite order. */
  reverse?: boolean;
  /** The maximum number of entries. */
  limit?: number;
}

/** A key of a map and its value. */
export interface MapItem<V = unknown, K = MapKey> {
  key: K;
  value: V;
}

/** An entry of an application's map as of the block at `height`. `value` is undefined if the key is absent. */
export interface MapEntry<V = unknown> {
  value: V | undefined;
  height: number;
  block_hash: string;
}

/** The fields that a block's hash covers in addition to its transactions. */
export interface Header {
  chain_id: string;
  genesis: string;
  height: number;
  parent_hash: string;
  time: number;
  chain_version: string;
  state_root: string;
  /**
   * The height of the latest block, up to and including this block, that emitted events, and the hash of those events.
   * Both are zero until the chain's first event.
   */
  events_height: number;
  events_hash: string;
  proposer: string;
  term: number;
  /** Reserved for a later release that verifies blocks differently. This client rejects a header that sets it. */
  layout?: number;
}

/** A final block. */
export interface Block extends Header {
  hash: string;
  transactions: (Transaction & { hash: string })[];
  signature: string;
  signer: string;
}
