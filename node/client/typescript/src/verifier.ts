// Performs the reads that come with a proof, and remembers what they reveal: the processor keys, and the highest height
// that the chain is known to have reached.
import { Reader, hex, utf8, zeroHash } from './bytes.js';
import { check, verifying } from './errors.js';
import { decodeRecord, recordKey } from './idempotency.js';
import { parseKeepingSource, stringify } from './json.js';
import { verifyMapEntry } from './maps.js';
import type { Nodes } from './nodes.js';
import { heightOf, isPosition } from './position.js';
import {
  type BlockEvents,
  accountKey,
  checkAccount,
  decodeAccount,
  eventsHash,
  hasEvents,
  verifyBlock,
  verifyProof,
} from './proofs.js';
import { type Rotation, Signers } from './signers.js';
import type { Account, Block, KeyRecord, MapEntry, MapKey, Receipt, StateEntry, Trust } from './types.js';

/** If the key list is older than this, it is refreshed before a block is verified. */
const keyRefreshMs = 60_000;
const maxBlockChars = 128 << 20;

export type LatestEvents = { at: number; atHash: string; height: number; hash: string };

export class Verifier {
  readonly #nodes: Nodes;
  #signers: Signers | undefined;
  #keysReadAt = -Infinity;
  /** The highest verified height. An honest node serves later requests from this state or a newer one. */
  #height = 0;

  constructor(nodes: Nodes, trust: Trust | undefined) {
    this.#nodes = nodes;
    this.#signers = trust && new Signers(trust);
  }

  async trust(signal: AbortSignal): Promise<Trust> {
    if (!this.#signers) {
      const [trust] = await this.#nodes.agree<Trust>(
        {
          send: async (node, signal) => {
            const [status, keys] = await Promise.all([
              this.#nodes.getJSON(`${node}/v1/status`, signal),
              this.#nodes.getJSON(`${node}/v1/keys`, signal),
            ]);
            const root = { quorum: keys.root.quorum, public_keys: keys.root.public_keys ?? [] };
            return { chain_id: status.chain_id, genesis: keys.genesis, processor: keys.keys[0].public_key, root };
          },
          key: JSON.stringify,
          refuted: () => true,
        },
        signal,
      );
      this.#signers ??= new Signers(trust);
    }
    return this.#signers.trust;
  }

  async account(id: string, signal: AbortSignal): Promise<Account> {
    const matches = (shown: Account, entry: StateEntry) => checkAccount(shown, decodeAccount(id, entry));
    return decodeAccount(id, await this.#proveKey(`/v1/accounts/${id}`, accountKey(id), matches, signal));
  }

  state(key: Uint8Array, signal: AbortSignal): Promise<StateEntry> {
    const matches = (shown: { present: boolean; value: string }, { value }: StateEntry) =>
      check(shown.present ? value && shown.value === hex(value) : !value, 'the entry differs from its proof');
    return this.#proveKey(`/v1/state/${hex(key)}`, key, matches, signal);
  }

  /** Reads the state entry instead of the key's own endpoint, because `fetch` cannot put a key like ".." in a path. */
  async keyRecord(account: string, key: string, signal: AbortSignal): Promise<KeyRecord | undefined> {
    const { value } = await this.state(recordKey(account, key), signal);
    return value && decodeRecord(value);
  }

  async mapEntry<V>(map: string, key: MapKey, signal: AbortSignal): Promise<MapEntry<V>> {
    const text = stringify([key].flat());
    return this.#prove(
      `/v1/maps/${encodeURIComponent(map)}?proof=1&key=${encodeURIComponent(text)}`,
      async (shown) => {
        const signers = await this.#updateStats(shown.proof.schema.rotations ?? []);
        return [await verifyMapEntry<V>(map, text, shown, signers), signers];
      },
      signal,
    );
  }

  /** Returns the height and hash of the latest events, as of the block at height `at`, whose hash is `atHash`. */
  async latestEvents(signal: AbortSignal): Promise<LatestEvents> {
    const { value, height: at, block_hash: atHash } = await this.state(utf8('e/'), signal);
    if (!value) return { at, atHash, height: 0, hash: zeroHash };
    const r = new Reader(value);
    check(r.uint(1) === 1, 'the events hash has an unknown layout');
    return { at, atHash, height: r.uint(8), hash: hex(r.take(32)) };
  }

  #proveKey(
    path: string,
    key: Uint8Array,
    matches: (shown: any, entry: StateEntry) => void,
    signal: AbortSignal,
  ): Promise<StateEntry> {
    return this.#prove(
      `${path}?proof=1`,
      async (shown) => {
        const signers = await this.#updateStats(shown.proof.rotations ?? []);
        const entry = await verifyProof(key, shown.proof, signers);
        matches(shown, entry);
        return [entry, signers];
      },
      signal,
    );
  }

  /**
   * Fetches a proof from each witness and returns the entry with the highest height. A proof shows that a state is
   * authentic, but not that it is current. An honest node's state includes everything that was final before the
   * request, and so does any later state, so one honest witness is enough.
   */
  async #prove<T extends { height: number }>(
    path: string,
    verify: (shown: any) => Promise<[entry: T, signers: Signers]>,
    signal: AbortSignal,
  ): Promise<T> {
    await this.trust(signal);
    for (;;) {
      const proven = await this.#nodes.agree(
        {
          send: async (node, signal) => {
            const known = this.#height;
            const shown = await this.#nodes.getJSON(`${node}${path}`, signal);
            return verifying(node, async () => {
              const [entry, signers] = await verify(shown);
              check(
                entry.height >= known,
                `the node returned the state of block ${entry.height}, but the chain has reached block ${known}`,
              );
              return { entry, signer: signers.at(entry.height) };
            });
          },
        },
        signal,
      );
      // One witness may have revealed that another witness's proof is signed by a replaced key.
      const valid = proven.filter((p) => p.signer === this.#signers!.at(p.entry.height));
      const latest = valid.map((p) => p.entry).sort((a, b) => (a.height < b.height ? 1 : -1))[0];
      if (valid.length === proven.length) {
        this.#keysReadAt = performance.now();
        if (latest.height > this.#height) this.#height = latest.height;
        return latest;
      }
    }
  }

  async #updateStats(rotations: Rotation[]): Promise<Signers> {
    for (;;) {
      const before = this.#signers!;
      const merged = await before.merge(rotations);
      if (this.#signers !== before) continue; // another response updated the list first
      if (merged !== before) this.#height = merged.latest.from; // the old key may have signed any height
      return (this.#signers = merged);
    }
  }

  async block(height: number, signal: AbortSignal): Promise<Block> {
    if (performance.now() - this.#keysReadAt > keyRefreshMs) await this.latestEvents(signal);
    const send = (node: string, signal: AbortSignal) => this.blockFrom(node, height, signal);
    const [block] = await this.#nodes.agree({ single: true, history: true, send }, signal);
    if (height > this.#height && block.signer === this.#signers!.at(height)) this.#height = height;
    return block;
  }

  /** Fetches a block from one node and verifies it. The caller must have fetched a proof recently, for its key list. */
  async blockFrom(node: string, height: number, signal: AbortSignal): Promise<Block> {
    const shown: Block = await this.#nodes.getJSON(`${node}/v1/blocks/${height}`, signal, maxBlockChars);
    // The key may have been rotated, so refresh the key list.
    if (height > 0 && shown?.signer !== this.#signers!.at(height)) await this.latestEvents(signal);
    await verifying(node, () => {
      check(shown.height === height, `the node returned block ${shown.height} instead of block ${height}`);
      return verifyBlock(shown, this.#signers!);
    });
    return shown;
  }

  /** Returns the events that the transaction at `index` of a verified block emitted. */
  async transactionEvents(block: Block, index: number, signal: AbortSignal): Promise<Receipt['events']> {
    if (!hasEvents(block)) return [];
    const send = (node: string, signal: AbortSignal) => this.eventsFrom(node, block, signal);
    const [{ events }] = await this.#nodes.agree({ single: true, history: true, send }, signal);
    return events.filter((e) => e.index === index).map(({ type, fields }) => ({ type, fields: { ...fields } }));
  }

  /**
   * Fetches the events of a verified block from one node, and checks them against the block's header. The block must
   * have events. `time` and `tx` in the result are not verified. The caller must abort `signal` to close the request.
   */
  async eventsFrom(node: string, block: Block, signal: AbortSignal): Promise<BlockEvents> {
    // No timeout, because agree() hedges.
    const frames = this.#nodes.frames(`${node}/v1/events?app=1&from=${block.height}`, signal, () => Infinity);
    for (;;) {
      const { id, event, data } = (await frames.next()).value;
      // Skip heartbeats, unless their position shows that the node has passed the block.
      if (event !== 'app' && !(isPosition(id) && heightOf(id) >= block.height)) continue;
      return verifying(node, () => {
        check(event === 'app', `the node omitted the events of block ${block.height}`);
        const shown: BlockEvents = parseKeepingSource(data!);
        check(eventsHash(shown) === block.events_hash, `the events do not match block ${block.height}`);
        return shown;
      });
    }
  }
}
