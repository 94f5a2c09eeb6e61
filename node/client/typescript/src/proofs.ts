// Verifies blocks, state proofs and events, as described in node/docs/PROOFS.md. These functions send no requests. On
// failure they throw an Error that describes the problem.
import { Reader, digest, hex, join, sized, uint, unhex, zeroHash } from './bytes.js';
import { check } from './errors.js';
import { sourceOf } from './json.js';
import { verify } from './keys.js';
import { type Rotation, type Signers, encodeSignatures } from './signers.js';
import { transactionHash } from './transaction.js';
import type { Account, Block, Header, StateEntry } from './types.js';

type FullHeader = Header & { tx_root: string; tx_count: number };

export interface Proof {
  nodes: string[];
  header: FullHeader;
  signature: string;
  rotations?: Rotation[];
}

/** The data of an "app" event in the stream. */
export interface BlockEvents {
  height: number;
  time: number;
  previous_hash: string;
  events: { tx: string; index: number; type: string; fields: object }[];
}

function headerHash(h: FullHeader): string {
  // The hash of block 0 does not cover these fields, so a node could put anything into them.
  const zeros = h.genesis === zeroHash && h.events_height === 0 && h.events_hash === zeroHash;
  check(h.height !== 0 || zeros, 'block 0 contains values that its hash does not cover');
  const layout =
    h.height === 0
      ? [uint(1, 1)]
      : [uint(1, 2), unhex(h.genesis, 32), uint(8, h.events_height), unhex(h.events_hash, 32)];
  check(Number.isSafeInteger(h.time), 'the block time is not an integer');
  return digest([
    'baton/header/v1\n',
    ...layout,
    sized(2, h.chain_id),
    uint(8, h.height),
    unhex(h.parent_hash, 32),
    uint(8, BigInt.asUintN(64, BigInt(h.time))),
    sized(2, h.chain_version),
    unhex(h.state_root, 32),
    sized(2, h.proposer),
    uint(8, h.term),
    unhex(h.tx_root, 32),
    uint(4, h.tx_count),
  ]);
}

/**
 * Verifies that a header belongs to the chain and is signed by the key that is valid at its height. Returns its hash.
 */
export async function verifyHeader(header: FullHeader, signature: string, signers: Signers): Promise<string> {
  const hash = headerHash(header);
  check((header.height === 0 ? hash : header.genesis) === signers.trust.genesis, 'the block belongs to another chain');
  const signed =
    header.height === 0 ||
    (await verify(signers.at(header.height), join(['baton/block/v1\n', unhex(hash)]), signature));
  check(signed, `block ${header.height} is not signed by the processor`);
  return hash;
}

export const hasEvents = (header: Header): boolean => header.height > 0 && header.events_height === header.height;

export async function verifyBlock(block: Block, signers: Signers): Promise<void> {
  const parts = block.transactions.flatMap((tx) => {
    check(transactionHash(tx) === tx.hash, 'a transaction does not match its hash');
    const covered = tx.signatures?.length
      ? digest(['baton/signatures/v1\n', unhex(tx.hash), encodeSignatures(tx.signatures)])
      : tx.hash;
    return [unhex(covered), unhex(tx.signature, 64)];
  });
  const header = { ...block, tx_root: digest(['baton/txs/v1\n', ...parts]), tx_count: block.transactions.length };
  check((await verifyHeader(header, block.signature, signers)) === block.hash, 'the block does not match its hash');
  check(block.height === 0 || block.signer === signers.at(block.height), 'the block names the wrong signer');
}

/**
 * Walks a proof's tree nodes from the root to a key. `value` is undefined if the key is absent. `shared` is the length
 * in bytes of the longest prefix that the key shares with any key in the state.
 */
export function walk(root: string, key: Uint8Array, nodes: string[]): { value?: Uint8Array; shared: number } {
  let want = root;
  let rest = hex(key); // one digit for each nibble
  for (const [i, digits] of nodes.entries()) {
    const encoded = unhex(digits);
    check(digest(['baton/state/node/v1\n', encoded]) === want, 'the proof does not lead to the state root');
    const node = new Reader(encoded);
    check(node.uint(1) === 1, 'the state has an unknown layout');
    const nibbles = node.varint();
    const path = hex(node.take(Math.ceil(nibbles / 2))).slice(0, nibbles);
    const value = node.uint(1) === 1 ? node.take(node.varint()) : undefined;
    const bitmap = node.uint(2);
    const children = Array.from({ length: 16 }, (_, nibble) =>
      (bitmap >> nibble) & 1 ? hex(node.take(32)) : undefined,
    );
    const child = rest.length > nibbles && rest.startsWith(path) ? children[parseInt(rest[nibbles], 16)] : undefined;
    if (child === undefined) {
      check(i === nodes.length - 1, 'the proof has too many nodes');
      let matched = 0;
      while (matched < nibbles && path[matched] === rest[matched]) matched++;
      return { value: rest === path ? value : undefined, shared: key.length - Math.ceil((rest.length - matched) / 2) };
    }
    want = child;
    rest = rest.slice(nibbles + 1);
  }
  throw new Error('the proof has too few nodes');
}

/** Verifies a proof and returns the entry for `key`. `signers` must already include the proof's key rotations. */
export async function verifyProof(key: Uint8Array, proof: Proof, signers: Signers): Promise<StateEntry> {
  const block_hash = await verifyHeader(proof.header, proof.signature, signers);
  return { value: walk(proof.header.state_root, key, proof.nodes).value, height: proof.header.height, block_hash };
}

export const accountKey = (id: string): Uint8Array => join(['a/', unhex(id, 32)]);

export function decodeAccount(id: string, { value, height }: StateEntry): Account {
  if (!value) return { public_key: id, nonce: 0, balances: {}, height };
  const r = new Reader(value);
  const layout = r.uint(1);
  check(layout === 1 || layout === 2, 'the account has an unknown layout');
  const nonce = r.uint(8);
  const short = () => r.take(r.uint(1));
  const holdings = Array.from({ length: r.uint(2) }, () => [
    new TextDecoder().decode(short()),
    String(BigInt(`0x${hex(short())}`)),
  ]);
  const account: Account = { public_key: id, nonce, balances: Object.fromEntries(holdings), height };
  if (layout === 2) {
    r.take(1);
    account.threshold = r.uint(4);
    for (account.keys = []; !r.done;) account.keys.push(hex(r.take(32)));
  }
  return account;
}

/** Checks that the account in a node's response matches the account in its proof. */
export function checkAccount(shown: Account, proven: Account): void {
  const content = (a: Account) =>
    JSON.stringify([a.nonce, Object.entries(a.balances).sort(), a.keys, a.threshold, a.height]);
  check(content(shown) === content(proven), 'the account differs from its proof');
}

/** Returns the hash of all events in a block. The block must have been parsed with parseKeepingSource. */
export function eventsHash(block: BlockEvents): string {
  const events = block.events.flatMap((e) => [uint(4, e.index), sized(2, e.type), sized(4, sourceOf(e.fields)!)]);
  return digest([
    'baton/events/v1\n',
    uint(8, block.height),
    uint(1, 1),
    unhex(block.previous_hash, 32),
    uint(4, block.events.length),
    ...events,
  ]);
}
