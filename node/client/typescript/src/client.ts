import { accountOf } from './accounts.js';
import { getReceipt } from './batch.js';
import { digest, utf8 } from './bytes.js';
import { UnavailableError, check, hasCode, verifying } from './errors.js';
import { type EventOptions, EventStream } from './events.js';
import { pause, readText, withTimeout } from './http.js';
import { parse } from './json.js';
import type { Signer } from './keys.js';
import { type NodeOptions, Nodes, type NodeRequest, backoffMs, unwrap } from './nodes.js';
import { SendQueue } from './sendqueue.js';
import { Sender, type SenderOptions, methods } from './sender.js';
import {
  type Page,
  type QueryMethods,
  type QueryMethodsWithHeight,
  Snapshot,
  holdHeight,
  pagePath,
  searchParams,
} from './snapshot.js';
import { Submitter, checkInBlock, receiptKey } from './submitter.js';
import type {
  Account,
  Application,
  Block,
  CallOptions,
  DryRun,
  EventOf,
  EventLocation,
  KeyRecord,
  MapEntry,
  MapItem,
  MapKey,
  Receipt,
  Selection,
  StateEntry,
  Transaction,
  Trust,
  Untyped,
} from './types.js';
import { Verifier } from './verifier.js';

export interface Options extends NodeOptions {
  /**
   * The chain's identity, from a source that you trust. By default, the client uses what the witnesses agree on during
   * the first call.
   */
  trust?: Trust;
  /**
   * The timeout for each call, in milliseconds. The default is 60000. For a sender, time spent signing does not count.
   */
  timeoutMs?: number;
}

/** One node's response to a query. */
interface QueryReply {
  text: string;
  height: string | null;
}

/**
 * A client for the nodes of one chain. It fails over to other nodes if a node is down, slow or dishonest. Every read
 * reflects everything that was final before the call.
 *
 * A call throws an ApiError if the witnesses (see the `witnesses` option) agree on a refusal, and an UnavailableError
 * if it times out.
 */
export class Client<A extends Application = Untyped> {
  /**
   * Provides a method for each application query, as in `query.offers({ asset })`. Query results have no proof, so the
   * witnesses must all return the same result.
   */
  readonly query = methods<QueryMethods<A>>((path, args, options) =>
    this.#call(options, async (signal) => parse((await this.#query(path, args, false, signal)).text)),
  );
  /**
   * Like `query`, but each method returns the `result` together with the `height` of the state that it has read. To
   * follow the changes without a gap, pass `height + 1` to `events` as `from`. The witnesses must also agree on the
   * height, which can take a second request.
   */
  readonly queryWithHeight = methods<QueryMethodsWithHeight<A>>((path, args, options) =>
    this.#call(options, async (signal) => {
      const { text, height } = await this.#query(path, args, true, signal);
      check(/^\d+$/.test(height ?? ''), 'the response lacks the Baton-Height header: a proxy may have removed it');
      return { result: parse(text), height: Number(height) };
    }),
  );

  readonly #options: NodeOptions;
  readonly #nodes: Nodes;
  readonly #verifier: Verifier;
  readonly #submitter: Submitter;
  readonly #timeoutMs: number;

  /** Creates a client. It does not connect until the first call. */
  constructor(options: Options) {
    this.#options = { ...options };
    this.#nodes = new Nodes(options);
    this.#verifier = new Verifier(this.#nodes, options.trust);
    this.#submitter = new Submitter(this.#nodes, this.#verifier);
    this.#timeoutMs = options.timeoutMs ?? 60_000;
  }

  /** Returns a sender that signs transactions with `key`. */
  sender(key: Signer, options: SenderOptions = {}): Sender<A> {
    const account = options.account ? accountOf(options.account) : key.publicKey;
    const keys: [Signer, ...Signer[]] = [key, ...(options.cosigners ?? [])];
    return new Sender(this, new SendQueue(this.#submitter, account, keys, this.#timeoutMs));
  }

  /** Returns the identity of the chain. */
  trust(options?: CallOptions): Promise<Trust> {
    return this.#call(options, (signal) => this.#verifier.trust(signal));
  }

  /** Returns an account after verifying its proof. `id` may be a 0x address. */
  account(id: string, options?: CallOptions): Promise<Account> {
    return this.#call(options, async (signal) => this.#verifier.account(accountOf(id), signal));
  }

  /**
   * Returns the record of an account's idempotency key after verifying its proof. `undefined` means that the key is
   * unused so far, but a transaction that was already signed can still use it. To rule that out, call `Sender.cancel`.
   */
  keyRecord(account: string, key: string, options?: CallOptions): Promise<KeyRecord | undefined> {
    return this.#call(options, async (signal) => this.#verifier.keyRecord(accountOf(account), key, signal));
  }

  /**
   * Returns an entry of one of the application's maps, or its absence, after verifying its proof. While the map is
   * being migrated, a key that is absent or has not moved yet causes an ApiError with `retryable` set. A proof
   * requires the map's current name, whereas `entries` and a snapshot's `mapEntry` also accept its aliases.
   */
  mapEntry<V = unknown>(map: string, key: MapKey, options?: CallOptions): Promise<MapEntry<V>> {
    return this.#call(options, (signal) => this.#verifier.mapEntry<V>(map, key, signal));
  }

  /**
   * Yields the selected entries of a map, all at one height. They come from a single node and are not verified. If they
   * exceed one page (1,000 entries or about 1 MiB), it takes a snapshot first, so set `limit` if you need only a few.
   * If no node has disk space for a snapshot, it continues without one while the height is unchanged, and otherwise
   * throws an ApiError with the code gone.
   */
  async *entries<V = unknown, K = MapKey>(
    map: string,
    options: Selection & CallOptions = {},
  ): AsyncGenerator<MapItem<V, K>, void> {
    const { entries, next, height } = await this.unverified<Page<V, K>>(pagePath(map, options), options);
    if (!next || entries.length === options.limit) return yield* entries;
    const snapshot = await this.snapshot(options).catch((e) => {
      if (!hasCode(e, 'no_space')) throw e;
      // Full disks also stop the chain, and every node serves its latest height without a hold.
      const nodes = new Nodes({ ...this.#options, witnesses: 1, nodes: this.#nodes.order });
      return new Snapshot<A>(nodes, height, this.#timeoutMs);
    });
    yield* snapshot.entries<V, K>(map, options);
  }

  /**
   * Makes a node hold a state that includes everything that was final before the call, which can take a few seconds. If
   * the client's nodes are load balancers, each must keep a client on the same node. If no node has disk space for the
   * checkpoint that a hold may need, it throws an ApiError with the code no_space.
   */
  snapshot(options?: CallOptions): Promise<Snapshot<A>> {
    return this.#call(options, async (signal) => {
      // The request for a hold is not hedged, so first move a responsive node to the front with a request that is.
      await this.unverified('/v1/height', { signal });
      const { node, height } = await holdHeight({ ...this.#options, nodes: this.#nodes.order }, signal);
      return new Snapshot<A>(node, height, this.#timeoutMs);
    });
  }

  /**
   * Returns a state entry after verifying its proof. An application's keys start with "x/", its name and a zero byte.
   */
  state(key: Uint8Array | string, options?: CallOptions): Promise<StateEntry> {
    return this.#call(options, (signal) => this.#verifier.state(typeof key === 'string' ? utf8(key) : key, signal));
  }

  /**
   * Returns a final block after verifying its hash and its signature. The error code not_found means that the block
   * does not exist yet or has been pruned.
   */
  block(height: number, options?: CallOptions): Promise<Block> {
    return this.#call(options, (signal) => this.#verifier.block(height, signal));
  }

  /**
   * Yields events in order, exactly once and without gaps, even when nodes fail or lie. It throws:
   *
   * - a ChainReplacedError if a recovery has discarded blocks that the stream has already passed.
   * - an ApiError if the nodes refuse the request, for example because the blocks are pruned.
   * - the error from `fetch` if the nodes' certificates are invalid.
   *
   * Events are buffered in memory until a proof covers them, so use a narrow filter if you start far in the past.
   */
  events<T extends keyof A['events'] & string>(
    options: EventOptions<T> = {},
  ): AsyncGenerator<EventOf<A, T> & EventLocation, void> {
    return new EventStream(this.#nodes, this.#verifier, options).run() as AsyncGenerator<any, void>;
  }

  /**
   * Sends a signed transaction to the nodes until the witnesses agree on a receipt or a refusal, and verifies that the
   * signed block contains the transaction. It is safe to call again at any time, because the chain executes a
   * transaction at most once. Concurrent calls share requests, but each has its own outcome, signal and timeout. The
   * receipt's events rely on the witnesses; use `receipt` to verify them against the block. If another transaction has
   * used the idempotency key, it throws an ApiError with the code key_used and the key's verified `record`.
   *
   * On timeout it throws an UnknownOutcomeError, or an UnavailableError if the transaction was not sent to any node.
   */
  async submit(tx: Transaction, options?: CallOptions): Promise<Receipt<A>> {
    return unwrap((await this.submitAll([tx], options))[0]);
  }

  /**
   * Sends any number of transactions in order, as batches. Like `Promise.allSettled`, it returns a result for each
   * transaction: what `submit` would return or throw. The transactions succeed or fail independently, except that an
   * account's nonces must be consecutive.
   */
  submitAll(transactions: Transaction[], options?: CallOptions): Promise<PromiseSettledResult<Receipt<A>>[]> {
    return this.#call(options, (signal) => this.#submitter.submitAll<A>(transactions, signal));
  }

  /**
   * Returns a receipt after verifying that the signed block contains the transaction, and that the transaction emitted
   * exactly the receipt's events. The error code not_found does not prove that the transaction has failed: its block
   * may have been pruned.
   */
  receipt(hash: string, options?: CallOptions): Promise<Receipt<A>> {
    return this.#call(options, async (signal) => {
      check(/^[0-9a-f]{64}$/i.test(hash), 'a hash must be 64 hex digits');
      const receipt = await this.#agreeOnReceipt(hash.toLowerCase(), signal);
      const [witness] = this.#nodes.order;
      const block = await this.#verifier.block(receipt.height, signal);
      await checkInBlock(receipt, block, this.#nodes);
      const events = await this.#verifier.transactionEvents(block, receipt.index, signal);
      await verifying(witness, () => {
        const shown = receipt.events.map(({ type, fields }) => ({ type, fields }));
        check(receiptKey(shown) === receiptKey(events), "the receipt's events differ from the block's events");
      });
      return { ...receipt, events: events as EventOf<A>[] };
    });
  }

  /**
   * Returns what a transaction would do if it were executed now, or throws the error with which it would be refused.
   * The result comes from a single node and is not verified. Only the payload is sent, because a node could submit a
   * signed transaction for real.
   */
  dryRun({ payload }: { payload: string }, options?: CallOptions): Promise<DryRun<A>> {
    const body = JSON.stringify({ payload });
    const url = (node: string) => `${node}/v1/transactions?dry_run=1`;
    return this.#callUnverified(options, {
      send: async (node, signal) => parse(await readText(await this.#nodes.request(url(node), signal, body))),
    });
  }

  /** Fetches JSON from any API path, such as "/v1/status". The result comes from a single node and is not verified. */
  unverified<T = unknown>(path: string, options?: CallOptions): Promise<T> {
    return this.#callUnverified(options, {
      history: true,
      send: (node, signal) => this.#nodes.getJSON(node + path, signal),
    });
  }

  #call<T>(options: CallOptions | undefined, run: (signal: AbortSignal) => Promise<T>): Promise<T> {
    return withTimeout(options?.signal, this.#timeoutMs, run);
  }

  #callUnverified<T>(options: CallOptions | undefined, request: NodeRequest<T>): Promise<T> {
    return this.#call(options, async (signal) => (await this.#nodes.agree({ ...request, single: true }, signal))[0]);
  }

  async #agreeOnReceipt(hash: string, signal: AbortSignal): Promise<Receipt<A>> {
    const [receipt] = await this.#nodes.agree<Receipt<A>>(
      {
        history: true,
        send: (node, signal) => getReceipt(this.#nodes, node, hash, signal),
        key: receiptKey,
        refuted: () => true,
      },
      signal,
    );
    return receipt;
  }

  async #query(path: string, args: object | undefined, sameHeight: boolean, signal: AbortSignal): Promise<QueryReply> {
    const query = searchParams(args);
    const compare = (round: number) =>
      this.#nodes.agree<QueryReply>(
        {
          once: true,
          round,
          send: async (node, signal) => {
            const response = await this.#nodes.request(`${node}/v1/app/${path}?${query}`, signal);
            return { text: await readText(response), height: response.headers.get('Baton-Height') };
          },
          key: ({ text, height }) => `${digest([text])} ${sameHeight && height}`,
          refuted: ({ height }, agreed) => agreed.every((a) => a.height === height),
        },
        signal,
      );
    // Honest nodes can disagree if a block became final between their responses. In that case, query all of them again
    // at the same recent height. A node only starts to retain recent states after the first such query, so that query
    // may fail.
    for (let round = 0; !signal.aborted; round++) {
      const [reply] = await compare(round).catch((e) => (round > 0 && hasCode(e, 'gone') ? [] : Promise.reject(e)));
      if (reply) return reply;
      if (round > 1) await pause(signal, backoffMs(round - 1));
      query.set('at_height', `${(await this.#verifier.latestEvents(signal)).at}`);
    }
    throw new UnavailableError('the nodes returned different responses', { cause: signal.reason });
  }
}
