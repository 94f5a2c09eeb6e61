// Reads that span several requests at one height. Only one node holds that height, so no witness can confirm them.
import { type ApiError, check, hasCode } from './errors.js';
import { childSignal, withTimeout } from './http.js';
import { stringify } from './json.js';
import { type NodeOptions, Nodes, attemptMs } from './nodes.js';
import { type Arguments, methods } from './sender.js';
import type { Application, CallOptions, MapItem, MapKey, Selection, Untyped } from './types.js';

const maxPage = 1000;
/** How often an iterator renews its hold, which expires after 2 minutes without a read. */
const renewalMs = 30_000;

export type QueryMethods<A extends Application> = {
  [P in keyof A['queries']]: A['queries'][P] extends { args: infer Args; result: infer Result }
    ? (...args: Arguments<Args, CallOptions>) => Promise<Result>
    : never;
};

export type QueryMethodsWithHeight<A extends Application> = {
  [P in keyof A['queries']]: A['queries'][P] extends { args: infer Args; result: infer Result }
    ? (...args: Arguments<Args, CallOptions>) => Promise<{ result: Result; height: number }>
    : never;
};

/** Encodes the arguments of a query. An array repeats the parameter, and undefined omits it. */
export function searchParams(args: object | undefined): URLSearchParams {
  const query = new URLSearchParams();
  for (const [name, values] of Object.entries(args ?? {})) {
    for (const value of [values ?? []].flat()) query.append(name, typeof value === 'string' ? value : stringify(value));
  }
  return query;
}

const mapPath = (map: string) => `/v1/maps/${encodeURIComponent(map)}`;
const formatKey = (key: MapKey | undefined) => (key === undefined ? undefined : stringify([key].flat()));

/** Returns the path of the page that follows `cursor`, when `count` entries have been read. */
export function pagePath(map: string, selection: Selection, count = 0, cursor?: string): string {
  const { index, reverse } = selection;
  const [prefix, from, to] = [selection.prefix, selection.from, selection.to].map(formatKey);
  const limit = Math.min((selection.limit ?? Infinity) - count, maxPage);
  return `${mapPath(map)}?${searchParams({ index, prefix, from, to, reverse, limit, cursor })}`;
}

export interface Page<V, K> {
  entries: MapItem<V, K>[];
  next?: string;
  height: number;
}

interface Hold {
  node: Nodes;
  height: number;
}

/** Makes one of the nodes hold a height. That may require a checkpoint, so the next is tried only after a failure. */
export async function holdHeight(options: NodeOptions, signal: AbortSignal): Promise<Hold> {
  const nodes = new Nodes({ ...options, witnesses: 1, hedgeMs: attemptMs });
  const untried = new Set(nodes.order);
  const send = async (url: string, signal: AbortSignal): Promise<Hold | { refusal: ApiError }> => {
    untried.delete(url);
    try {
      const { height } = await nodes.getJSON(`${url}/v1/height?hold=1`, signal);
      return { node: new Nodes({ ...options, witnesses: 1, nodes: [url] }), height };
    } catch (e) {
      // A full disk stays full for long, so give up once every node has been asked.
      if (hasCode(e, 'no_space') && untried.size === 0) return { refusal: e };
      throw e;
    }
  };
  const [result] = await nodes.agree({ send }, signal);
  if ('refusal' in result) throw result.refusal;
  return result;
}

/**
 * Reads the application's state at one height while the chain continues, like a read-only SQL transaction. Create it
 * with `Client.snapshot`. All results come from the node that holds the height, and are not verified.
 *
 * Each request is retried until the client's timeout, and then throws an UnavailableError. The node releases the height
 * after 2 minutes without a read, after 15 minutes in total, or when it restarts. Reads then throw an ApiError with the
 * code gone. After either error, discard what you have read, and start over with a new snapshot.
 */
export class Snapshot<A extends Application = Untyped> {
  /** Provides a method for each application query, like `Client.query`. */
  readonly query = methods<QueryMethods<A>>((path, args, options) =>
    this.#get(`/v1/app/${path}?${searchParams(args)}`, options),
  );

  readonly #node: Nodes;
  readonly #timeoutMs: number;

  constructor(
    node: Nodes,
    readonly height: number,
    timeoutMs: number,
  ) {
    this.#node = node;
    this.#timeoutMs = timeoutMs;
  }

  /** Returns an entry of a map. `value` is undefined if the key is absent. */
  async mapEntry<V = unknown>(map: string, key: MapKey, options?: CallOptions): Promise<{ value: V | undefined }> {
    const { value } = await this.#get(`${mapPath(map)}?${searchParams({ key: formatKey(key) })}`, options);
    return { value };
  }

  /**
   * Yields the selected entries of a map, and keeps the snapshot alive until the loop ends. For a job of more than 15
   * minutes, collect the entries first and process them afterwards, so that starting over repeats no side effects.
   */
  async *entries<V = unknown, K = MapKey>(
    map: string,
    options: Selection & CallOptions = {},
  ): AsyncGenerator<MapItem<V, K>, void> {
    const { signal, end } = childSignal(options.signal);
    let renewedAt = performance.now();
    // Any read at the held height renews the hold. If the hold is lost, the next page reports the error.
    const renew = async () => {
      renewedAt = performance.now();
      await this.#get('/v1/maps', { signal }).catch((e) => hasCode(e, 'gone') && end());
    };
    const timer: any = setInterval(renew, renewalMs);
    timer.unref?.(); // an abandoned iterator must not keep Node.js running
    signal.addEventListener('abort', () => clearInterval(timer));
    try {
      let count = 0;
      let cursor: string | undefined;
      do {
        const { height, entries, next }: Page<V, K> = await this.#get(pagePath(map, options, count, cursor), options);
        check(height === this.height, `the node returned a page at height ${height} instead of ${this.height}`);
        for (const entry of entries) {
          yield entry;
          if (performance.now() - renewedAt > renewalMs) await renew(); // a synchronous loop body starves the timer
        }
        count += entries.length;
        cursor = next;
      } while (cursor && count !== options.limit);
    } finally {
      clearInterval(timer);
      end();
    }
  }

  async #get(path: string, options: CallOptions | undefined): Promise<any> {
    const send = (node: string, signal: AbortSignal) => {
      const url = new URL(node + path);
      url.searchParams.set('at_height', `${this.height}`);
      return this.#node.getJSON(url.href, signal);
    };
    return (await withTimeout(options?.signal, this.#timeoutMs, (signal) => this.#node.agree({ send }, signal)))[0];
  }
}
