// Verifies blocks, state proofs and events, as described in reference/proofs.md. These functions send no requests. On
// failure they throw an Error that describes the problem.
import { Reader, digest, hex, join, sized, uint, unhex, zeroHash } from './bytes.js';
import { check } from './errors.js';
import { sourceOf } from './json.js';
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

/** Must precede all other checks, which would report a valid block from a later release as forged. */
function checkLayout({ height, layout }: Header): void {
  check(!layout, `block ${height} has layout ${layout}: this client cannot verify that layout: upgrade the client`);
}

function headerHash(h: FullHeader): string {
  checkLayout(h);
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
  const signed = header.height === 0 || (await signers.signed(header.height, hash, signature));
  check(signed, `block ${header.height} is not signed by the processor`);
  return hash;
}

export const hasEvents = (header: Header): boolean => header.height > 0 && header.events_height === header.height;

export async function verifyBlock(block: Block, signers: Signers): Promise<void> {
  checkLayout(block);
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

interface TreeNode {
  /** One hex digit for each nibble. */
  path: string;
  value?: Uint8Array;
  /** By nibble: the hash of a child, or the child itself if it is inline. */
  children: Map<number, string | TreeNode>;
}

const [flagValue, flagInline] = [1, 2];
const maxInlineBytes = 128;

const setBits = (bitmap: number): number[] => [...Array(16).keys()].filter((bit) => (bitmap >> bit) & 1);

function decodeNode(encoded: Uint8Array, isInline = false): TreeNode {
  const r = new Reader(encoded);
  check(r.uint(1) === 2, 'the state has an unknown layout');
  const nibbles = r.varint();
  const path = hex(r.take(Math.ceil(nibbles / 2))).slice(0, nibbles);
  const flags = r.uint(1);
  check(flags <= (flagValue | flagInline), 'a tree node has unknown flags');
  const value = flags & flagValue ? r.take(r.varint()) : undefined;
  const children: TreeNode['children'] = new Map(setBits(r.uint(2)).map((nibble) => [nibble, hex(r.take(32))]));
  check(!isInline || (children.size === 0 && encoded.length <= maxInlineBytes), 'a tree node cannot be inline');
  const inline = flags & flagInline ? setBits(r.uint(2)).map((nibble) => ({ nibble, length: r.uint(1) })) : [];
  for (const { nibble, length } of inline) {
    check(!children.has(nibble), 'a tree node has two children for one nibble');
    children.set(nibble, decodeNode(r.take(length), true));
  }
  check(r.done, 'a tree node has trailing bytes');
  return { path, value, children };
}

/**
 * Walks a proof's tree nodes from the root to a key. `value` is undefined if the key is absent. `shared` is the length
 * in bytes of the longest prefix that the key shares with any key in the state.
 */
export function walk(root: string, key: Uint8Array, nodes: string[]): { value?: Uint8Array; shared: number } {
  let next: string | TreeNode = root;
  let rest = hex(key); // one digit for each nibble
  let used = 0;
  for (;;) {
    if (typeof next === 'string') {
      check(used < nodes.length, 'the proof has too few nodes');
      const encoded = unhex(nodes[used++]);
      check(digest(['baton/state/node/v1\n', encoded]) === next, 'the proof does not lead to the state root');
      next = decodeNode(encoded);
    }
    const node: TreeNode = next;
    const { path, value, children } = node;
    const continues = rest.length > path.length && rest.startsWith(path);
    const child = continues ? children.get(parseInt(rest[path.length], 16)) : undefined;
    if (child === undefined) {
      check(used === nodes.length, 'the proof has too many nodes');
      let matched = 0;
      while (matched < path.length && path[matched] === rest[matched]) matched++;
      return { value: rest === path ? value : undefined, shared: key.length - Math.ceil((rest.length - matched) / 2) };
    }
    next = child;
    rest = rest.slice(path.length + 1);
  }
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
