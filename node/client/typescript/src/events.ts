// The stream of events. The hash of each block's events covers the hash of the events before, and the state has the
// newest hash. So one proof of the state verifies all events that came since the last one, and that none is missing.
import { accountOf } from './accounts.js';
import { zeroHash } from './bytes.js';
import { check, hasCode, outcomeOf, UnavailableError, verifying } from './errors.js';
import { type Frame, child, pause, within } from './http.js';
import { parseKeepingSource, sourceOf } from './json.js';
import { type Nodes, backoffMs } from './nodes.js';
import { type BlockEvents, eventsHash } from './proofs.js';
import type { EventPlace } from './types.js';
import type { Verifier } from './verifier.js';

export interface EventOptions<T = string> {
  /** The first height. The default is the block after the newest one when the loop begins. */
  from?: number;
  /** Only events of these types. */
  types?: T[];
  /** Only events that have this account in their fields. */
  account?: string;
  /**
   * To verify, the client receives all events of the chain. With false it receives only the selected ones, and believes
   * the node.
   */
  verify?: boolean;
  /** How long a stream may be silent before a proof has to show that nothing has happened. The default is 10000. */
  silenceMs?: number;
  /** Ends the loop without an error. */
  signal?: AbortSignal;
}

type Event = EventPlace & { type: string; fields: object };

/** A height, and the hash of the newest events up to it. */
type Position = { height: number; hash: string };
/** The events of one block that the reader wants. */
type Selection = { position: Position; events: BlockEvents['events'] };

/** A browser has six connections to a node, and the stream takes one. */
const blocksAtOnce = 4;
/** Three heartbeats of a node. */
const deadStreamMs = 1200;
/** How long a node may take to send events that a proof has shown. */
const catchUpMs = 1000;
/**
 * How long a stream waits for the nodes that are down or busy, while others refuse it. The only node that has not
 * pruned the blocks may be restarting.
 */
const refusalPatienceMs = (refusal: unknown) => (hasCode(refusal, 'not_found') ? 30_000 : 3000);
/** A connection that has lasted this long was of use, also if the chain had no events. */
const usefulMs = 3000;
/** Bounds the requests for one proof or one block. The stream tries again after it. */
const stepMs = 60_000;

/** Yields the events of each block that has any. */
async function* blocksOf(node: string, frames: AsyncGenerator<Frame, never>): AsyncGenerator<BlockEvents, void> {
  for await (const { event, data } of frames) {
    if (event === 'app') yield await verifying(node, () => parseKeepingSource(data!));
  }
}

const allEvents = (node: string, from: number) => `${node}/v1/events?app=1&from=${from}`;

/** One sequence of events, over many connections. */
export class EventStream {
  #account: string | undefined; // of the options, as events have it
  /** The events up to here were yielded. */
  #position: Position | undefined;
  /** Connections that have failed since the last progress. */
  #failures = 0;
  /** How often a node has been too slow since then. Each time the next one gets more time. */
  #timeouts = 0;
  /** Connections in a row on which no stream has begun. */
  #silent = 0;

  constructor(
    readonly nodes: Nodes,
    readonly verifier: Verifier,
    readonly options: EventOptions,
  ) {}

  async *run(): AsyncGenerator<Event, void> {
    const { signal: parent, from = 0, verify = true, account } = this.options;
    check(Number.isSafeInteger(from) && from >= 0, 'from is no height');
    this.#account = account === undefined ? undefined : accountOf(account);
    const urls = this.nodes.order;
    const refusedAt = new Map<string, number>(); // by node, since when it has refused each attempt
    for (let i = 0; !parent?.aborted; i++) {
      const node = urls[i % urls.length];
      const { signal, end } = child(parent);
      const triedAt = performance.now();
      let failure: unknown;
      try {
        this.#position ??= await within(signal, stepMs, (signal) => this.#start(signal));
        for await (const event of verify ? this.#verified(node, signal) : this.#believed(node, signal)) {
          if (parent?.aborted) return;
          yield event;
        }
      } catch (e) {
        failure = e;
        this.nodes.report(e);
      } finally {
        end();
      }
      const now = performance.now();
      const isRefusal = outcomeOf(failure) === 'final';
      // #silent is 0 if this connection has begun a stream. The earlier refusals then no longer count.
      const streamHasBroken = this.#silent === 0 && !isRefusal;
      if (streamHasBroken && now - triedAt > usefulMs) this.#failures = 0;
      if (streamHasBroken || this.#failures === 0) refusedAt.clear();
      if (isRefusal) {
        if (!refusedAt.has(node)) refusedAt.set(node, now);
        // At first all nodes must refuse. Later as many as must agree on any answer, so one liar cannot end the stream.
        const needed = now - refusedAt.get(node)! > refusalPatienceMs(failure) ? this.nodes.witnesses : urls.length;
        if (refusedAt.size >= needed) throw failure;
      } else {
        refusedAt.delete(node);
      }
      if (++this.#failures % urls.length === 0) await pause(parent, backoffMs(this.#failures / urls.length, failure));
    }
  }

  /** Returns the position before the first event. Without its hash a node could omit the first events. */
  async #start(signal: AbortSignal): Promise<Position> {
    const { from, verify = true } = this.options;
    if (from !== undefined && (from <= 1 || !verify)) return { height: Math.max(from - 1, 0), hash: zeroHash };
    const newest = await this.verifier.newestEvents(signal);
    if (from === undefined || from > newest.height)
      return { height: Math.min(newest.at, (from ?? Infinity) - 1), hash: newest.hash };
    const [hash] = await this.nodes.agree<string>(
      {
        ask: async (node, signal) => {
          const frames = this.nodes.frames(allEvents(node, from), signal, () => Infinity); // agree asks other nodes
          return (await blocksOf(node, frames).next()).value!.previous_hash;
        },
        history: true,
        key: JSON.stringify,
        refuted: () => true,
      },
      signal,
    );
    return { height: from - 1, hash };
  }

  /**
   * Yields the entries of a stream, and throws when its heartbeats stop. While no node answers at all, the time to
   * connect doubles with each round over the nodes, for slow networks and name servers.
   */
  async *#frames(url: string, signal: AbortSignal): AsyncGenerator<Frame, never> {
    const rounds = Math.floor(this.#silent++ / this.nodes.order.length);
    let silenceMs = deadStreamMs * 2 ** Math.min(rounds, 5);
    const frames = this.nodes.frames(url, signal, () => silenceMs);
    for (;;) {
      const { value } = await frames.next();
      this.#silent = 0;
      silenceMs = deadStreamMs;
      yield value;
    }
  }

  #select(block: BlockEvents): BlockEvents['events'] {
    const { from = 0, types } = this.options;
    return block.events.filter(
      (e) =>
        block.height >= from &&
        (!types || types.includes(e.type)) &&
        (!this.#account || sourceOf(e.fields)!.includes(`"${this.#account}"`)),
    );
  }

  async *#verified(node: string, signal: AbortSignal): AsyncGenerator<Event> {
    const blocks = blocksOf(node, this.#frames(allEvents(node, this.#position!.height + 1), signal));
    const readAhead = () => {
      const read = blocks.next();
      read.catch(() => {}); // it is awaited later, or never
      return read;
    };
    for (let next = readAhead(); !signal.aborted;) {
      const announced = await pause(signal, this.options.silenceMs ?? 10_000, next);
      if (announced) await next;
      const newest = await within(signal, stepMs, (signal) => this.verifier.newestEvents(signal));
      let last = this.#position!;
      const selected: Selection[] = [];
      await verifying(node, () =>
        check(!announced || newest.height > last.height, 'it sends events that the chain does not have'),
      );
      while (last.height < newest.height) {
        if (!(await pause(signal, catchUpMs * 2 ** this.#timeouts, next))) {
          this.#timeouts++;
          throw new UnavailableError(`${node} does not send the newest events`);
        }
        const block = (await next).value!;
        next = readAhead();
        await verifying(node, () => {
          check(
            block.height > last.height && block.previous_hash === last.hash,
            'its events do not continue the earlier ones',
          );
          last = { height: block.height, hash: eventsHash(block) };
          check(last.height < newest.height || last.hash === newest.hash, 'its events are not those of the chain');
          const events = this.#select(block);
          if (events.length > 0) selected.push({ position: last, events });
        });
      }
      yield* this.#withPlaces(selected, signal);
      this.#advance(last);
    }
  }

  /** Yields proven events. Their hash covers neither the time nor the hashes of the transactions, but blocks do. */
  async *#withPlaces(selected: Selection[], signal: AbortSignal): AsyncGenerator<Event> {
    const read = ({ position }: Selection) =>
      within(signal, stepMs, (signal) => this.verifier.block(position.height, signal));
    for (let first = 0; first < selected.length; first += blocksAtOnce) {
      const some = selected.slice(first, first + blocksAtOnce);
      for (const [i, { height, time, transactions }] of (await Promise.all(some.map(read))).entries()) {
        for (const { index, type, fields } of some[i].events)
          yield { type, fields, height, time, index, tx: transactions[index].hash };
        this.#advance(some[i].position);
      }
    }
  }

  async *#believed(node: string, signal: AbortSignal): AsyncGenerator<Event> {
    const { types = [], account } = this.options;
    const query = new URLSearchParams([
      ['app', '1'],
      ['from', `${this.#position!.height + 1}`],
      ...types.map((t) => ['type', t]),
    ]);
    if (account) query.set('account', account);
    for await (const { id, event, data } of this.#frames(`${node}/v1/events?${query}`, signal)) {
      const height = Number(id);
      if (!(height > this.#position!.height)) continue;
      const block: BlockEvents | undefined = event === 'app' ? parseKeepingSource(data!) : undefined;
      for (const e of block ? this.#select(block) : []) yield { ...e, height, time: block!.time };
      this.#advance({ height, hash: zeroHash });
    }
  }

  #advance(position: Position): void {
    this.#position = position;
    this.#failures = 0;
    this.#timeouts = 0;
  }
}
