// Asks one node after the other until enough of them give the same answer.
import {
  ApiError,
  UnavailableError,
  UnknownOutcomeError,
  VerificationError,
  check,
  hasCode,
  outcomeOf,
  refusesRequest,
  refusesToken,
  rejectsCopy,
} from './errors.js';
import { Estimator, longestMs } from './hedge.js';
import { type Frame, child, frames, pause, request, textOf, within } from './http.js';
import { parse } from './json.js';
import type { Transaction } from './types.js';

export interface NodeOptions {
  /** The addresses of the nodes, such as "https://node1.example.com". They should be different machines. */
  nodes: string[];
  /**
   * How many nodes must give the same answer where a proof is not enough. The client is safe while fewer nodes lie
   * together. The default is 2, or 1 if there is only one node.
   */
  witnesses?: number;
  /** The bearer token for nodes with api.auth. All nodes receive it, and the visitors of a page can read it. */
  token?: string;
  /** Receives each false or old answer that the client has refused. The default is console.warn. */
  onLie?(lie: VerificationError): void;
  /**
   * The time without an answer after which the next node is asked too. It doubles with each silent node. The default
   * follows the latency that the client has seen, between 40 and 3000. Before the first answer it is 250.
   */
  hedgeMs?: number;
}

export interface Question<T> {
  /** Asks one node. It must be safe to repeat, and to run for several nodes at once. */
  ask(node: string, signal: AbortSignal): Promise<T>;
  /** Answers agree if they have the same key. Without this function all agree, except for refusals. */
  key?(value: T): string;
  /** One answer is enough, unless it is a refusal. */
  single?: boolean;
  /** Give up when all nodes were asked and disagree. Otherwise they are asked again. */
  once?: boolean;
  /**
   * How often the caller has given up already. Each time doubles the wait for a node. Otherwise a fast liar could keep
   * a slow honest node from ever being heard.
   */
  round?: number;
  /** Reports whether an answer cannot be honest, given the agreeing ones. */
  refuted?(value: T, agreed: T[]): boolean;
  /** It asks for blocks, receipts or the index, which some nodes lack. */
  history?: boolean;
  /** The transaction that `ask` sends. */
  transaction?: Transaction;
}

/** The state of one node during a question. */
interface Target<T> {
  node: string;
  tries: number;
  /** When the newest attempt began, and how long it took until its answer. */
  sentAt: number;
  tookMs: number;
  /** When the running attempt counts as slow. Undefined while none runs. */
  slowAt?: number;
  readyAt: number;
  answer?: { key: string; value?: T; refusal?: ApiError };
  mayHaveTransaction?: boolean;
}

/** It exceeds the 30 s after which a node answers unknown_outcome. */
const attemptMs = 40_000;

/** Returns the wait before a node is used again. It doubles from 100 ms to 3 s, and half of it is random. */
export function backoffMs(tries: number, failure?: unknown): number {
  const wait = Math.min(100 * 2 ** (tries - 1), 3000) * (0.5 + Math.random() / 2);
  return wait + (failure instanceof ApiError ? failure.retryAfterMs : 0);
}

export class Nodes {
  /** The nodes that have agreed last come first. */
  order: string[];
  readonly witnesses: number;
  readonly #hedgeMs: number | undefined;
  /** Each kind has its own latency: a slow disk delays only writes, and a search takes longer than a balance. */
  readonly #reads = new Estimator();
  readonly #historyReads = new Estimator();
  readonly #writes = new Estimator();
  readonly #token: string | undefined;
  readonly #onLie: (lie: VerificationError) => void;

  constructor(options: NodeOptions) {
    this.order = [
      ...new Set(
        options.nodes.map((text) => {
          const url = new URL(text);
          check(/^https?:$/.test(url.protocol) && !url.search && !url.hash, `${text} must look like http://host:port`);
          return url.href.replace(/\/+$/, '');
        }),
      ),
    ];
    this.witnesses = options.witnesses ?? Math.min(2, this.order.length);
    check(this.witnesses >= 1 && this.witnesses <= this.order.length, 'there must be a node, and one for each witness');
    this.#hedgeMs = options.hedgeMs;
    this.#onLie = options.onLie ?? console.warn;
    this.#token = options.token;
    check(!this.#token || /^[!-~]+$/.test(this.#token), 'a token is one word of ASCII characters');
  }

  /** Sends one request with the token: a GET, or a POST with a body. */
  request(url: string, signal: AbortSignal, body?: string): Promise<Response> {
    return request(url, signal, this.#token, body);
  }

  async getJSON(url: string, signal: AbortSignal, maxChars?: number): Promise<any> {
    return parse(await textOf(await this.request(url, signal), maxChars));
  }

  frames(url: string, signal: AbortSignal, silenceMs: () => number): AsyncGenerator<Frame, never> {
    return frames(url, signal, silenceMs, this.#token);
  }

  /** Passes a failure to onLie if it is a lie. An exception there does not end the call. */
  report(failure: unknown): void {
    if (failure instanceof VerificationError) queueMicrotask(() => this.#onLie(failure));
  }

  /**
   * Returns the answers that agree, or none if the question has `once` and the nodes disagree. It throws the ApiError
   * on which the nodes agree. When the signal is aborted, it throws an UnavailableError or an UnknownOutcomeError.
   */
  async agree<T>(q: Question<T>, parent: AbortSignal): Promise<T[]> {
    const { signal, end } = child(parent);
    const targets: Target<T>[] = this.order.map((node) => ({ node, tries: 0, sentAt: 0, tookMs: 0, readyAt: 0 }));
    const running = new Set<Promise<unknown>>();
    const hedgeMs = (this.#hedgeMs ?? this.#latenciesOf(q).delayMs()) * 2 ** (q.round ?? 0);
    let lastFailure: unknown;
    try {
      while (!signal.aborted) {
        const answered = targets.filter((t) => t.answer);
        const groups = answered.map((t) => answered.filter((other) => other.answer!.key === t.answer!.key));
        const lacks = (group: Target<T>[]) =>
          (q.single && !group[0]?.answer!.refusal ? 1 : this.witnesses) - group.length;
        const enough = groups.filter((group) => lacks(group) <= 0);
        const agreed = enough.find((group) => !group[0].answer!.refusal) ?? enough[0];
        const now = performance.now();
        if (agreed) {
          const patienceMs = agreed[0].answer!.refusal ? refusalWaitsUntil(q, agreed, targets, hedgeMs) - now : 0;
          if (patienceMs <= 0) return this.#conclude(q, agreed, targets);
          await pause(signal, patienceMs, Promise.race(running));
          continue;
        }

        const disagree = groups.some((group) => group.length < answered.length);
        const awaited = targets.map((t) => t.slowAt ?? 0).filter((slowAt) => slowAt > now);
        if (disagree && q.once && awaited.length === 0 && targets.every((t) => t.tries > 0)) return [];
        if (disagree) lastFailure = new Error('the nodes give different answers');
        const wanted = awaited.length < Math.min(lacks([]), ...groups.map(lacks));
        const idle = targets.filter((t) => t.slowAt === undefined && (!t.answer || disagree));
        const next = wanted ? idle.sort((a, b) => a.readyAt - b.readyAt)[0] : undefined;
        if (next && next.readyAt <= now) {
          // The more nodes are silent, the likelier it is that the whole cluster is slow. So each one doubles the wait.
          next.slowAt = now + hedgeMs * 2 ** (running.size - awaited.length);
          const attempt = this.#attempt(q, next, signal).then((failure) => {
            lastFailure = failure ?? lastFailure;
            running.delete(attempt);
          });
          running.add(attempt);
        } else {
          await pause(signal, Math.min(next?.readyAt ?? Infinity, ...awaited) - now, Promise.race(running));
        }
      }
    } finally {
      end();
    }
    // Otherwise a caller whose timeouts are shorter than the hedge would only ever ask the same silent node. A call
    // that was cancelled says nothing about the nodes.
    if (parent.reason?.name === 'TimeoutError') this.#preferAnswering(targets);
    const cause = lastFailure ?? parent.reason;
    // A node that has the bytes can submit them, whatever it has answered.
    if (q.transaction && targets.some((t) => t.tries > 0)) throw new UnknownOutcomeError(q.transaction, cause);
    throw new UnavailableError(`too few nodes gave a valid answer: ${(cause as Error)?.message}`, { cause });
  }

  /** Asks one node and records its answer. Returns the failure, if there is no answer. */
  async #attempt<T>(q: Question<T>, t: Target<T>, parent: AbortSignal): Promise<unknown> {
    t.tries++;
    t.sentAt = performance.now();
    let failure: unknown;
    try {
      const value = await within(parent, attemptMs, (signal) => q.ask(t.node, signal));
      t.answer = { key: `value ${q.key?.(value)}`, value };
    } catch (e) {
      const outcome = outcomeOf(e);
      if (outcome === 'final') t.answer = { key: `refusal ${(e as ApiError).code}`, refusal: e as ApiError };
      else failure = e;
      t.mayHaveTransaction ||= outcome === 'unknown';
      this.report(e);
    }
    t.slowAt = undefined;
    t.tookMs = performance.now() - t.sentAt;
    t.readyAt = performance.now() + backoffMs(t.tries, failure);
    return failure;
  }

  #latenciesOf<T>(q: Question<T>): Estimator {
    if (q.transaction) return this.#writes;
    return q.history ? this.#historyReads : this.#reads;
  }

  /** Makes this the order of the next questions, except that the nodes which were asked in vain come last. */
  #preferAnswering<T>(targets: Target<T>[]): void {
    const failed = targets.filter((t) => t.tries > 0 && !t.answer);
    this.order = [...targets.filter((t) => !failed.includes(t)), ...failed].map((t) => t.node);
  }

  #conclude<T>(q: Question<T>, agreed: Target<T>[], targets: Target<T>[]): T[] {
    const others = targets.filter((t) => !agreed.includes(t));
    // After a refusal the order stays: a node that lacks the data must not displace one that was slow once.
    this.#preferAnswering(agreed[0].answer!.refusal ? targets : [...agreed, ...others]);
    const { refusal } = agreed[0].answer!;
    // A nonce that is too high is refused only after 2 s. That is no measure of the cluster's speed.
    if (!hasCode(refusal, 'bad_nonce')) this.#latenciesOf(q).observe(Math.max(...agreed.map((t) => t.tookMs)));
    if (refusal) {
      // Only another node can tell the outcome.
      if (q.transaction && refusesRequest(refusal)) this.#preferAnswering([...others, ...agreed]);
      const elsewhere = !!q.transaction && targets.some((t) => mayHaveTransaction(t) || t.answer?.value);
      if (elsewhere && refusesRequest(refusal)) throw new UnknownOutcomeError(q.transaction!, refusal);
      refusal.earlierAttempt = elsewhere && rejectsCopy(refusal);
      throw refusal;
    }
    const values = agreed.map((t) => t.answer!.value!);
    for (const { node, answer } of others) {
      if (answer?.value && q.refuted?.(answer.value, values)) {
        this.report(new VerificationError(node, 'its answer differs from that of the other nodes'));
      }
    }
    return values;
  }
}

const mayHaveTransaction = (t: Target<unknown>) => t.mayHaveTransaction || t.slowAt !== undefined;

/**
 * Returns until when a refusal waits for the running attempts, or -Infinity if there are none. Each node judges its own
 * copy of a transaction, so the refusal is certain only when they have refused it too. An attempt gets as much time as
 * the refusing nodes have needed, and the hedge on top.
 */
function refusalWaitsUntil<T>(q: Question<T>, refusing: Target<T>[], targets: Target<T>[], hedgeMs: number): number {
  const running = targets.filter((t) => t.slowAt !== undefined);
  if (running.length === 0) return -Infinity;
  const sentAt = Math.max(...[...running, ...refusing].map((t) => t.sentAt));
  // Such a refusal may be peculiar to its node, and is quick. The node that has the answer may need much longer.
  const { refusal } = refusing[0].answer!;
  if (q.history || refusesToken(refusal) || (q.transaction && refusesRequest(refusal))) return sentAt + longestMs;
  return sentAt + Math.max(...refusing.map((t) => t.tookMs)) + hedgeMs;
}
