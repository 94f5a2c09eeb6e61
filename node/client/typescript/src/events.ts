// The event stream. Events form a hash chain: the hash of each block's events covers the hash of the preceding events,
// and both the state and the block header contain the latest hash. A single state proof therefore verifies all events
// since the previous proof, and shows that none is missing.
import { accountOf } from './accounts.js';
import { zeroHash } from './bytes.js';
import { ApiError, check, hasCode, outcomeOf, UnavailableError, VerificationError, verifying } from './errors.js';
import { type Frame, childSignal, pause, tlsProblem, withTimeout } from './http.js';
import { parseKeepingSource, sourceOf } from './json.js';
import { type Nodes, backoffMs } from './nodes.js';
import { ChainReplacedError, PositionHistory, heightOf, isPosition } from './position.js';
import { type BlockEvents, eventsHash, hasEvents } from './proofs.js';
import { Turns } from './turns.js';
import type { EventLocation } from './types.js';
import type { LatestEvents, Verifier } from './verifier.js';

export interface EventOptions<T = string> {
  /** The height to start at. By default, the stream starts after the latest block at the time that iteration begins. */
  from?: number;
  /**
   * Resumes after the `position` of an event, instead of `from`. Unlike a height, a position reveals whether the chain
   * was replaced while the subscriber was not running.
   */
  after?: string;
  /** Selects only events of these types. */
  types?: T[];
  /**
   * Selects only events whose fields mention this account, or whose transaction it signed. To find the signers, a
   * verifying stream downloads every block with events of the selected types.
   */
  account?: string;
  /**
   * Whether to verify the events, which requires downloading all of the chain's events. The default is true. If false,
   * the client downloads only the selected events and trusts the node.
   */
  verify?: boolean;
  /**
   * How long the stream may deliver no events before the client fetches a proof to confirm that there were none, in
   * milliseconds. The default is 10000.
   */
  silenceMs?: number;
  /** Called whenever a connection has started to deliver. */
  onConnected?(): void;
  /** Called with the cause whenever a connection has broken or could not be opened, before the stream tries again. */
  onReconnecting?(cause: unknown): void;
  /** Aborting this signal ends the iteration without an error. */
  signal?: AbortSignal;
}

type Event = EventLocation & { type: string; fields: object };

/**
 * A point in the stream: a height, the hash of the latest events up to that height, and the stream position of its
 * block. `id` is missing at the start of a stream that was opened with `from`.
 */
type Cursor = { height: number; hash: string; id?: string };
/** The events of one block that have the subscriber's types. */
type Selection = { cursor: Cursor; events: BlockEvents['events'] };
/**
 * The events received from one node so far, while catching up to the proof in `goal`. `last` and `selected` are not
 * verified yet.
 */
type Download = { goal: LatestEvents; last: Cursor; selected: Selection[] };

/** Browsers allow six connections per host, and the stream uses one of them. */
const concurrentBlockReads = 4;
/** Three heartbeat intervals. */
const deadStreamMs = 1200;
/** How long a node may take to send events that a proof has shown to exist. */
const catchUpMs = 1000;
/**
 * How long a stream waits for nodes that are down or busy while the other nodes refuse it. The wait is longer for
 * pruned blocks and bad certificates, because the only node that can serve the stream may be restarting.
 */
const refusalGraceMs = (refusal: unknown) =>
  hasCode(refusal, 'not_found') || tlsProblem(refusal) ? 30_000 : 3000;
/** A connection that lasts this long counts as a success, even if the chain had no events. */
const stableStreamMs = 3000;
/** The timeout for fetching one proof or one block. The stream retries after a timeout. */
const stepMs = 60_000;

/** Yields the events of each block that has any, with the position that the node claims for the block. */
async function* blocksOf(
  node: string,
  frames: AsyncGenerator<Frame, never>,
): AsyncGenerator<BlockEvents & { id: string }, void> {
  for await (const { id, event, data } of frames) {
    if (event !== 'app') continue;
    yield await verifying(node, () => {
      check(isPosition(id), 'the events have no position');
      return Object.assign(parseKeepingSource(data!), { id });
    });
  }
}

const eventsAfter = (node: string, { height, id }: Omit<Cursor, 'hash'>) =>
  `${node}/v1/events?app=1&${id ? `after=${id}` : `from=${height + 1}`}`;

const cursorAt = ({ at, atHash, hash }: LatestEvents): Cursor => ({ height: at, hash, id: `${at}-${atHash}` });

/** Adds the resume position to the last event of a block. */
const withPosition = (events: Event[], position: string): Event[] =>
  events.map((event, i) => (i === events.length - 1 ? { ...event, position } : event));

/** One event subscription, which spans any number of connections. */
export class EventStream {
  #account: string | undefined; // options.account, in the form that events use
  /**
   * All events up to this point have been yielded. In a verifying stream its `id` is verified, so that a dishonest node
   * cannot inject a false position.
   */
  #cursor: Cursor | undefined;
  readonly #turns = new Turns();
  readonly #trail = new PositionHistory();
  /**
   * Downloads survive reconnections. They are kept per node, so that a dishonest node cannot spoil the progress made
   * with another node.
   */
  readonly #downloads = new Map<string, Download>();
  /** The nodes that have reported that the cursor is not on their chain. */
  readonly #replacedOn = new Set<string>();
  /** Connections that have failed since the last progress. */
  #failures = 0;
  /**
   * How many times a node has been too slow since the last progress. Each timeout doubles the time that the next node
   * gets.
   */
  #timeouts = 0;
  /** The number of consecutive connections that failed to open a stream. */
  #silent = 0;

  constructor(
    readonly nodes: Nodes,
    readonly verifier: Verifier,
    readonly options: EventOptions,
  ) {}

  async *run(): AsyncGenerator<Event, void> {
    const { signal: parent, from = 0, after, verify = true, account } = this.options;
    check(Number.isSafeInteger(from) && from >= 0, 'from must be a block height');
    check(
      after === undefined || (isPosition(after) && !from),
      'after must be an event position, and cannot be combined with from',
    );
    this.#account = account === undefined ? undefined : accountOf(account);
    const urls = this.nodes.order;
    const refusedAt = new Map<string, number>(); // when each node started to refuse every attempt
    for (let i = 0; !parent?.aborted; i++) {
      const node = urls[i % urls.length];
      const { signal, end } = childSignal(parent);
      const triedAt = performance.now();
      let failure: unknown;
      try {
        this.#cursor ??= await withTimeout(signal, stepMs, (signal) => this.#start(node, signal));
        if (this.#cursor.id) this.#trail.add(this.#cursor.id);
        for await (const event of verify ? this.#verifiedEvents(node, signal) : this.#unverifiedEvents(node, signal)) {
          if (parent?.aborted) return;
          yield event;
        }
      } catch (e) {
        failure = e;
        this.nodes.report(e);
      } finally {
        end();
      }
      const replaced = hasCode(failure, 'chain_replaced');
      if (replaced) {
        // Keep counting these reports even if other nodes accept the position, as a node stuck on the old chain does.
        if (this.#replacedOn.add(node).size >= (verify ? this.nodes.witnesses : 1)) {
          const lostFrom = await this.#trail.lostFrom(this.nodes, [...this.#replacedOn], parent);
          if (parent?.aborted) return;
          throw new ChainReplacedError(this.#cursor?.id ?? after!, lostFrom, failure);
        }
      }
      const now = performance.now();
      const isRefusal = (outcomeOf(failure) === 'final' && !replaced) || tlsProblem(failure);
      // #silent is 0 if this connection opened a stream, in which case the earlier refusals no longer count.
      const streamHasBroken = this.#silent === 0 && !isRefusal;
      if (streamHasBroken && now - triedAt > stableStreamMs) this.#failures = 0;
      if (streamHasBroken || this.#failures === 0) refusedAt.clear();
      if (isRefusal) {
        if (!refusedAt.has(node)) refusedAt.set(node, now);
        // At first, give up only if all nodes refuse. After a grace period the usual number of witnesses is enough, so
        // one dishonest node cannot end the stream. Bad certificates require a majority, so that one expired
        // certificate does not turn an outage of the other nodes into an error.
        const enough = tlsProblem(failure) ? Math.floor(urls.length / 2) + 1 : this.nodes.witnesses;
        const needed = now - refusedAt.get(node)! > refusalGraceMs(failure) ? enough : urls.length;
        if (refusedAt.size >= needed) {
          if (!(failure instanceof TypeError) || !tlsProblem(failure)) throw failure;
          // The error's own message is only "fetch failed".
          throw new TypeError(`${node}: ${tlsProblem(failure)}`, { cause: failure.cause });
        }
      } else {
        refusedAt.delete(node);
      }
      if (!parent?.aborted) queueMicrotask(() => this.options.onReconnecting?.(failure));
      if (++this.#failures % urls.length === 0) await pause(parent, backoffMs(this.#failures / urls.length, failure));
    }
  }

  /** Returns the cursor before the first event. */
  async #start(node: string, signal: AbortSignal): Promise<Cursor> {
    const { from, after, verify = true } = this.options;
    const height = after ? heightOf(after) : from === undefined ? undefined : Math.max(from - 1, 0);
    if (height !== undefined && (!verify || (height === 0 && !after))) return { height, hash: zeroHash, id: after };
    // The verifier retries for a long time and hides which node failed, so test this node's certificate separately.
    const certificateFailure = new Promise<never>((_, reject) => {
      this.nodes.request(`${node}/healthz`, signal).catch((e) => tlsProblem(e) && reject(e));
    });
    return Promise.race([this.#provenStart(node, height, after, signal), certificateFailure]);
  }

  /**
   * Returns the starting cursor with the hash of the events up to `height`, or up to the latest block if `height` is
   * undefined. Without that hash, a node could omit the first events unnoticed.
   */
  async #provenStart(
    first: string,
    height: number | undefined,
    id: string | undefined,
    signal: AbortSignal,
  ): Promise<Cursor> {
    const latest = await this.verifier.latestEvents(signal);
    if (height === undefined || (!id && height >= latest.height)) return cursorAt(latest);
    if (height >= latest.height) {
      // The proof supplies the hash, so the witnesses only need to accept the position. No timeout: agree() hedges.
      const send = (node: string, signal: AbortSignal) =>
        this.nodes.frames(eventsAfter(node, { height, id }), signal, () => Infinity).next();
      await this.nodes.agree({ history: true, send }, signal);
      return { height, hash: latest.hash, id };
    }
    // A block that a recovery has discarded is still validly signed. The stream then fails to reach the proof and
    // starts again, so each attempt must ask a different node first.
    const send = (node: string, signal: AbortSignal) => this.#provenHashAt(node, height, id, signal);
    const [hash] = await this.nodes.agree({ single: true, history: true, first, send }, signal);
    return { height, hash, id };
  }

  /**
   * Returns the hash of the events up to `height`, according to a signed header from one node. It uses the header of
   * the next block, because a stream can start at the oldest block that has not been pruned.
   */
  async #provenHashAt(node: string, height: number, id: string | undefined, signal: AbortSignal): Promise<string> {
    const next = await this.verifier.blockFrom(node, height + 1, signal);
    if (id && id !== `${height}-${next.parent_hash}`)
      throw new ApiError(410, 'chain_replaced', `block ${id} is not on the chain`);
    return hasEvents(next) ? (await this.verifier.eventsFrom(node, next, signal)).previous_hash : next.events_hash;
  }

  /**
   * Yields the frames of a stream, and throws when its heartbeats stop. To allow for slow networks and name servers,
   * the connect timeout doubles each time that every node has been tried without success.
   */
  async *#frames(url: string, signal: AbortSignal): AsyncGenerator<Frame, never> {
    const rounds = Math.floor(this.#silent++ / this.nodes.order.length);
    let silenceMs = deadStreamMs * 2 ** Math.min(rounds, 5);
    const frames = this.#turns.frames(url, signal, (url, signal) => this.nodes.frames(url, signal, () => silenceMs));
    for (let first = true; ; first = false) {
      const { value } = await frames.next();
      if (first) queueMicrotask(() => this.options.onConnected?.()); // an exception must not count as the node's failure
      this.#silent = 0;
      silenceMs = deadStreamMs;
      yield value;
    }
  }

  /** Returns the events of a block that have the subscriber's types. */
  #select(block: BlockEvents): BlockEvents['events'] {
    const { from = 0, types } = this.options;
    return block.events.filter((e) => block.height >= from && (!types?.length || types.includes(e.type)));
  }

  /** Reports whether an event concerns the subscriber's account, by the same rule as the nodes. */
  #concernsAccount(fields: object, { payload }: { payload: string }): boolean {
    if (!this.#account || sourceOf(fields)!.includes(`"${this.#account}"`)) return true;
    const { account, public_key } = JSON.parse(payload);
    return (account || public_key).toLowerCase() === this.#account;
  }

  async *#verifiedEvents(node: string, signal: AbortSignal): AsyncGenerator<Event> {
    const resumed = this.#downloads.get(node);
    try {
      yield* this.#download(node, resumed?.last ?? this.#cursor!, signal);
    } catch (e) {
      const refused = outcomeOf(e) === 'final';
      if (refused || e instanceof VerificationError) this.#downloads.delete(node);
      if (resumed && hasCode(e, 'chain_replaced')) {
        // The rejected position was unverified. The next connection to this node checks the verified cursor instead.
        throw new UnavailableError(`${node} has lost the events that it sent earlier`, { cause: e });
      }
      // Without a position, no node can check the starting point, and a recovery may have replaced the events before
      // it. So determine the starting point again.
      if (e instanceof VerificationError && !this.#cursor!.id) this.#cursor = undefined;
      throw e;
    }
  }

  /** Repeatedly reads events from one connection up to the latest proof, and then yields them. */
  async *#download(node: string, start: Cursor, signal: AbortSignal): AsyncGenerator<Event> {
    const blocks = blocksOf(node, this.#frames(eventsAfter(node, start), signal));
    const readAhead = () => {
      const read = blocks.next();
      read.catch(() => {}); // it is awaited later, or never
      return read;
    };
    for (let next = readAhead(); !signal.aborted;) {
      let download = this.#downloads.get(node);
      if (!download) {
        const announced = await pause(signal, this.options.silenceMs ?? 10_000, next);
        if (announced) await next;
        const goal = await withTimeout(signal, stepMs, (signal) => this.verifier.latestEvents(signal));
        const last = this.#cursor!;
        if (goal.height <= last.height) {
          // Usually the next connection ends with chain_replaced.
          if (goal.hash !== last.hash) throw new UnavailableError('the proof contradicts the earlier events');
          await verifying(node, () => check(!announced, 'the node sent events that are not on the chain'));
        }
        download = { goal, last, selected: [] };
        if (goal.height > last.height) this.#downloads.set(node, download);
      }
      const { goal, selected } = download;
      while (download.last.height < goal.height) {
        const patienceMs = catchUpMs * 2 ** this.#timeouts;
        for (const since = this.#turns.now(); !(await pause(signal, patienceMs, next)); ) {
          // The time that the stream spends waiting for its turn is not the node's fault.
          if (!signal.aborted && this.#turns.now() - since < patienceMs / 2) continue;
          this.#timeouts++;
          throw new UnavailableError(`${node} did not send the latest events in time`);
        }
        const block = (await next).value!;
        next = readAhead();
        const { last } = download;
        download.last = await verifying(node, () => {
          check(
            block.height > last.height && block.previous_hash === last.hash,
            'the events do not link to the preceding events',
          );
          const cursor = { height: block.height, hash: eventsHash(block), id: block.id };
          check(cursor.height < goal.height || cursor.hash === goal.hash, 'the events do not match the chain');
          const events = this.#select(block);
          if (events.length > 0) selected.push({ cursor, events });
          return cursor;
        });
        this.#failures = 0;
      }
      this.#downloads.clear();
      yield* this.#withLocations(selected, signal);
      if (goal.at >= this.#cursor!.height) this.#advance(cursorAt(goal));
    }
  }

  /**
   * Yields the proven events that concern the account, with their time and transaction hash. The events hash covers
   * neither these nor the signer, so they are taken from the verified blocks.
   */
  async *#withLocations(selected: Selection[], signal: AbortSignal): AsyncGenerator<Event> {
    const read = ({ cursor }: Selection) =>
      withTimeout(signal, stepMs, (signal) => this.verifier.block(cursor.height, signal));
    for (let first = 0; first < selected.length; first += concurrentBlockReads) {
      const some = selected.slice(first, first + concurrentBlockReads);
      for (const [i, { height, hash, time, transactions }] of (await Promise.all(some.map(read))).entries()) {
        const id = `${height}-${hash}`;
        const { cursor, events } = some[i];
        if (id !== cursor.id) throw new UnavailableError(`the events of block ${height} came from a different block`);
        const place = (index: number) => ({ height, time, index, tx: transactions[index].hash });
        const placed = events
          .filter(({ index, fields }) => this.#concernsAccount(fields, transactions[index]))
          .map(({ index, type, fields }) => ({ type, fields, ...place(index) }));
        yield* withPosition(placed, id);
        this.#advance(cursor);
      }
    }
  }

  async *#unverifiedEvents(node: string, signal: AbortSignal): AsyncGenerator<Event> {
    const { types = [], account } = this.options;
    const filter = new URLSearchParams(types.map((t) => ['type', t]));
    if (account) filter.set('account', account);
    for await (const { id, event, data } of this.#frames(`${eventsAfter(node, this.#cursor!)}&${filter}`, signal)) {
      if (!isPosition(id)) continue;
      const height = heightOf(id);
      if (height < this.#cursor!.height || (height === this.#cursor!.height && this.#cursor!.id)) continue;
      const block: BlockEvents | undefined = event === 'app' ? parseKeepingSource(data!) : undefined;
      const events = block ? this.#select(block).map((e) => ({ ...e, height, time: block.time })) : [];
      yield* withPosition(events, id);
      this.#advance({ height, hash: zeroHash, id });
    }
  }

  #advance(cursor: Cursor): void {
    if (cursor.id !== this.#cursor?.id) this.#replacedOn.clear();
    if (cursor.id) this.#trail.add(cursor.id);
    this.#cursor = cursor;
    this.#failures = 0;
    this.#timeouts = 0;
  }
}
