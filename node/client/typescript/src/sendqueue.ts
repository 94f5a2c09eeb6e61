// Processes the calls of a sender, one batch at a time. It assigns consecutive nonces to the waiting calls, and then
// submits the batch in rounds until every transaction is settled.
//
// Without an idempotency key, its safety rests on one rule (T7 in internals/transactions.md). A transaction is
// dead once a different transaction has used its nonce. Messages are signed again only if their transaction is dead.
// Likewise, if a copy of a transaction may exist elsewhere, it is reported as rejected only once it is dead. With a
// key, the chain itself prevents a second execution.
import { encode, maxBatchBytes, maxBatchLength } from './batch.js';
import { type SendOptions, UnsendableError, checkArguments, contentOf } from './content.js';
import {
  KeyConflictError,
  MalformedError,
  TLSSetupError,
  UnavailableError,
  UnknownOutcomeError,
  hasCode,
  messageOf,
} from './errors.js';
import { Call, type Content, Flight, errorIn, noopMessages, verdictOf, wrapError } from './flight.js';
import { childSignal, pause, withTimeout } from './http.js';
import { checkKey, messagesDigest } from './idempotency.js';
import { KeyedFlight, type Settlement } from './keyedflight.js';
import type { Signer } from './keys.js';
import { attemptMs, backoffMs } from './nodes.js';
import type { Submitter } from './submitter.js';
import { type Draft, salted, signTransaction } from './transaction.js';
import type { CallOptions, Receipt, Transaction } from './types.js';

/** Limits the calls in a batch, so that their transactions and a no-op for each fit into one request. */
const maxCalls = maxBatchLength / 2;
/** The number of submissions that a sender allows itself per call. */
const txsPerCall = 4;
/**
 * How far a sender may run ahead of `txsPerCall`. It exceeds `maxCalls`, so that an occasional rejection does not slow
 * down the calls behind it, but adds less than one submission per call to a backlog of 500.
 */
const maxExcess = 480;
/**
 * Calls with less than this much time left go to the back of the queue. Under overload, the oldest calls would
 * otherwise take every turn and then time out, and no call would succeed.
 */
const minTimeLeftMs = 300;
/** Settling a rejection takes two rounds in which no call ends, so backoff starts only after that many idle rounds. */
const roundsWithoutBackoff = 2;
/** The shortest interval at which a call checks its deadline while the clock is stopped. */
const deadlinePollMs = 20;
/**
 * How long a sender derives the next nonce from its own receipt, instead of reading it. It is much shorter than a
 * recovery or a restore, which can lower the nonce.
 */
const nonceLifetimeMs = 2000;
/** How long a sender reads the nonce for every batch after another sender has taken one. */
const sharedLifetimeMs = 60_000;

/** A clock that is paused during signing, because a wallet may wait a long time for its user. */
class Clock {
  #stoppedAt: number | undefined;
  #stoppedMs = 0;

  now(): number {
    return (this.#stoppedAt ?? performance.now()) - this.#stoppedMs;
  }

  async stopDuring<T>(run: () => Promise<T>): Promise<T> {
    this.#stoppedAt = performance.now();
    try {
      return await run();
    } finally {
      this.#stoppedMs += performance.now() - this.#stoppedAt;
      this.#stoppedAt = undefined;
    }
  }
}

export class SendQueue {
  readonly #clock = new Clock();

  #running = false;
  /** The submissions beyond `txsPerCall` for each call that has ended. */
  #excess = 0;
  /** The calls that need a nonce. */
  protected unsigned: Call[] = [];

  /** The unsettled flights of the current batch. */
  protected batch: Flight[] = [];
  /** The account's next nonce, if the latest round has shown that nonces are missing below the batch. */
  protected gap: number | undefined;
  /**
   * The no-ops for the missing nonces. They are kept between rounds, so that a wallet is prompted only once for each.
   */
  protected readonly fillers = new Map<number, Flight>();
  /** The reason for the latest timeout or cancellation. */
  #abortReason: unknown;
  /** The last flight of the latest round if it was executed, and when its nonce stops being a guide to the next. */
  #executed: { flight: Flight; until: number } | undefined;
  /** See `sharedLifetimeMs`. */
  #sharedUntil = 0;
  /** Whether a call with a key keeps its nonce while it waits for a lower nonce, instead of signing again. */
  protected readonly keysKeepNonces: boolean = false;

  constructor(
    readonly submitter: Submitter,
    readonly account: string,
    readonly keys: [Signer, ...Signer[]],
    readonly timeoutMs: number,
    /**
     * Shared by a sender and its queues, and names whichever signed the latest batch. The others must not reuse their
     * nonces, because a taken nonce would stop a `Queue`.
     */
    readonly lastSigner: { queue?: SendQueue } = {},
  ) {}

  async send(messages: object[], options: SendOptions): Promise<Receipt<any>> {
    return this.#enqueue(contentOf(messages, options), options.signal, this.#deadline());
  }

  async sendOnce(key: string, messages: object[], options: SendOptions): Promise<Settlement> {
    checkKey(key);
    checkArguments(messages, options);
    let digest: string | undefined;
    const settlement = await this.#settleKey(key, options.signal, () => {
      const content = contentOf(messages, options);
      digest = messagesDigest(content.messages);
      return content;
    });
    if (!settlement.canceled && settlement.digest !== digest) throw new KeyConflictError(settlement);
    return settlement;
  }

  async cancel(key: string, { signal }: CallOptions): Promise<Settlement> {
    checkKey(key);
    return this.#settleKey(key, signal, () => ({ messages: noopMessages }));
  }

  /** Returns the outcome of a key. Throws an UnknownOutcomeError, or a TypeError for a bug in the caller. */
  async #settleKey(key: string, signal: AbortSignal | undefined, content: () => Content): Promise<Settlement> {
    const deadline = this.#deadline();
    try {
      return await this.#enqueue({ ...content(), idempotency_key: key }, signal, deadline);
    } catch (e) {
      if (e instanceof UnsendableError && e.cause instanceof TypeError) throw e.cause;
      const cause = e instanceof UnknownOutcomeError ? e.cause : e;
      const malformed = hasCode(cause, 'malformed') && !cause.retryable;
      // The payload's format and its signers are checked before the key, so these errors can hide the key's record.
      if (malformed || hasCode(cause, 'bad_signature')) {
        const record = await withTimeout(signal, Math.max(deadline - this.#clock.now(), 0), (signal) =>
          this.submitter.keyRecord(this.account, key, signal),
        ).catch(() => undefined); // the refusal is the more useful cause
        if (record) return { ...record };
      }
      // Even if this call has sent nothing, an earlier call may have used the key.
      throw malformed ? new MalformedError(cause) : new UnknownOutcomeError(undefined, cause);
    }
  }

  #deadline(): number {
    return this.#clock.now() + this.timeoutMs;
  }

  /** Queues a call and waits for its result. Ends the call if its signal is aborted or it times out. */
  async #enqueue<Result>(content: Content, signal: AbortSignal | undefined, deadline: number): Promise<Result> {
    const call = new Call<Result>(content, deadline);
    this.add(call);
    if (!this.#running) void this.#run();
    while (!signal?.aborted && this.#clock.now() < deadline) {
      if (await pause(signal, Math.max(deadline - this.#clock.now(), deadlinePollMs), call.result)) return call.result;
    }
    this.#abortReason = signal?.reason ?? new DOMException(`no result within ${this.timeoutMs} ms`, 'TimeoutError');
    const cause = this.submitter.lastFailure ?? this.#abortReason;
    call.giveUp(call.tx ? cause : new UnavailableError(`nothing was sent: ${messageOf(cause)}`, { cause }));
    return call.result;
  }

  protected add(call: Call): void {
    this.unsigned.push(call);
  }

  /** Processes batches until no call is left. */
  async #run(): Promise<void> {
    this.#running = true;
    for (let idleRounds = 0; ; ) {
      await Promise.resolve(); // calls that start together share a batch
      this.batch = this.batch.filter((flight) => !flight.call!.ended);
      // Unsigned calls wait for an empty batch, because only then is the account's next nonce free.
      if (this.batch.length === 0) {
        this.gap = undefined;
        this.fillers.clear();
        idleRounds = 0;
        const unsigned = this.takeUnsigned();
        if (unsigned.length === 0) break;
        await this.#signBatch(unsigned);
        continue;
      }
      const calls = this.batch.map((flight) => flight.call!);
      await this.#onBehalfOf(calls, async (signal) => {
        if (idleRounds > roundsWithoutBackoff) await pause(signal, backoffMs(idleRounds - roundsWithoutBackoff));
        await this.#round(signal);
      });
      this.#excess = Math.max(this.#excess - txsPerCall * calls.filter((call) => call.ended).length, 0);
      idleRounds = this.batch.length < calls.length ? 0 : idleRounds + 1;
    }
    this.#running = false;
  }

  /**
   * How many calls the next round may submit. A rejection leaves its nonce unused, which wastes the submissions behind
   * it, so full batches would make a backlog of rejections take quadratic work. The window shrinks with each submission
   * and grows with each call that ends, like a token bucket.
   */
  protected get window(): number {
    return Math.min(Math.max(maxExcess - this.#excess, 1), maxCalls);
  }

  /**
   * Removes the calls for the next batch from the queue. Either all of them have an idempotency key, or none does. A
   * key that is already settled leaves its nonce unused, and a call without a key would have to pay to fill that gap.
   */
  protected takeUnsigned(): Call[] {
    const waiting = this.unsigned.filter((call) => !call.ended);
    const limit = this.#clock.now() + minTimeLeftMs;
    const late = (call: Call) => call.deadline < limit;
    const calls = [...waiting.filter((call) => !late(call)), ...waiting.filter(late)];
    const keyed = (call: Call) => call.content.idempotency_key !== undefined;
    const batch = new Set(calls.filter((call) => keyed(call) === keyed(calls[0])).slice(0, this.window));
    this.unsigned = calls.filter((call) => !batch.has(call));
    // Calls that repeat an earlier call's key go last, where their unused nonces block nothing.
    const seen = new Set<string | undefined>();
    const originals = [...batch].filter(({ content: { idempotency_key: key } }) => !seen.has(key) && seen.add(key));
    return [...new Set([...originals, ...batch])];
  }

  /** Runs `work` with a signal that is aborted once all `calls` have ended. If the work throws, the calls give up. */
  async #onBehalfOf(calls: Call[], work: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const { signal, end } = childSignal(undefined);
    // Pass on the abort reason, so that after a timeout the next request starts with another node.
    void Promise.allSettled(calls.map((call) => call.result)).then(() => end(this.#abortReason));
    try {
      await work(signal);
    } catch (e) {
      for (const call of calls) call.giveUp(e);
    }
  }

  /** Signs calls with consecutive nonces and adds them to the batch. A call that fails or has ended uses no nonce. */
  #signBatch(calls: Call[]): Promise<void> {
    return this.#onBehalfOf(calls, async (signal) => {
      const next = await this.#next(signal);
      for (const call of calls) {
        if (call.ended) continue;
        const draft = { ...next, ...call.content };
        const tx = await this.#sign(draft, call.result).catch((e) => call.fail(e));
        if (!tx || call.ended) continue;
        if (encode(tx).bytes > maxBatchBytes) {
          call.fail(new UnsendableError(`the transaction exceeds ${maxBatchBytes} bytes`));
          continue;
        }
        call.tx = tx;
        this.batch.push(draft.idempotency_key ? new KeyedFlight(draft, call) : new Flight(draft, call));
        next.nonce++;
      }
    });
  }

  /**
   * Returns the chain and the first nonce for a batch. If another sender has used a remembered nonce in the meantime,
   * that costs a round, just like losing the race after a read.
   */
  async #next(signal: AbortSignal): Promise<Pick<Draft, 'chain_id' | 'genesis'> & { nonce: number }> {
    const [executed, now] = [this.lastSigner.queue === this && this.#executed, performance.now()];
    this.lastSigner.queue = this;
    this.#executed = undefined;
    if (!executed || now >= executed.until || now < this.#sharedUntil) return this.submitter.next(this.account, signal);
    const { draft, nonce } = executed.flight;
    return { chain_id: draft.chain_id, genesis: draft.genesis, nonce: nonce + 1 };
  }

  /** Signs a draft with a new salt. Returns undefined if `abandoned` settles first, as a wallet may never respond. */
  #sign(draft: Draft, abandoned: Promise<unknown>): Promise<Transaction | undefined> {
    return this.#clock.stopDuring(() =>
      Promise.race([
        signTransaction(salted({ ...draft, account: this.account }), ...this.keys),
        Promise.allSettled([abandoned]).then(() => undefined),
      ]),
    );
  }

  /** Submits the batch once, and keeps the flights that are still unsettled. */
  async #round(signal: AbortSignal): Promise<void> {
    // Defer the flights beyond the window that are only waiting for a lower nonce.
    let count = this.batch.length;
    while (count > this.window && this.batch[count - 1].missingNonce !== undefined) count--;
    const deferred = this.batch.slice(count);
    const flights = this.#withFillers(this.batch.slice(0, count));
    await this.#signNoops(flights);

    // Each no-op goes ahead of the transaction that it cancels.
    const transactions = flights.flatMap(({ noop, tx }) => [noop ?? [], tx ?? []].flat());
    const outcomes = await this.submitter.submitAll(transactions, signal, attemptMs);

    const keepsNonce = (flight: Flight) => this.keysKeepNonces || !(flight instanceof KeyedFlight);
    const dead: Call[] = [];
    let blocked: Error | undefined; // why a lower nonce cannot be filled
    this.batch = [];
    this.gap = undefined;
    for (const flight of flights) {
      flight.noopOutcome = flight.noop && outcomes.shift();
      flight.outcome = flight.tx && outcomes.shift();
      // Submissions that an outage or another sender has wasted do not count against the window.
      const verdicts = [flight.outcome, flight.noopOutcome].filter(Boolean).map((got) => verdictOf(got, flight.nonce));
      if (verdicts.some((v) => v !== 'undecided' && v !== 'nonceTaken')) this.#excess += verdicts.length;
      if (!flight.noop && verdicts[0] === 'nonceTaken') this.#sharedUntil = performance.now() + sharedLifetimeMs;
      const pending = this.keysKeepNonces || this.batch.at(-1)?.nonce === flight.nonce - 1;
      const state = flight.call && flight.settle({ blocked, pending });
      const cause = errorIn(flight.outcome)?.cause;
      if (cause instanceof TLSSetupError) flight.call!.giveUp(cause);
      if (state === 'dead') dead.push(flight.call!);
      if (state === 'open') {
        this.batch.push(flight);
        // A call with a key does not pay for fillers, because it can sign again instead.
        if (keepsNonce(flight)) this.gap ??= flight.missingNonce;
      }
      blocked ??= flight.noopRefusal;
    }
    const last = flights.at(-1)!;
    for (const flight of deferred) {
      // With a key, signing again is always safe.
      const state = !keepsNonce(flight) ? 'dead' : blocked ? flight.settle({ blocked, pending: false }) : 'open';
      if (state === 'dead') dead.push(flight.call!);
      if (state === 'open') {
        this.batch.push(flight);
        // No response reveals a gap at the end of the round, and a node would wait 2 s for the missing nonce.
        this.gap ??= flights.find(({ leftNonceUnused }) => leftNonceUnused)?.nonce ?? last.nonce + 1;
      }
    }
    const executed = [last.outcome, last.noopOutcome].some((got) => got?.status === 'fulfilled');
    this.#executed = executed ? { flight: last, until: performance.now() + nonceLifetimeMs } : undefined;
    this.afterRound(flights, dead);
  }

  /** Ends a round in which `flights` were submitted. The transactions of the `dead` calls have lost their nonces. */
  protected afterRound(_flights: Flight[], dead: Call[]): void {
    this.unsigned.unshift(...dead);
  }

  /** Returns the batch, which is in nonce order, with a no-op flight for each missing nonce. */
  #withFillers(batch: Flight[]): Flight[] {
    const flights: Flight[] = [];
    let next = this.gap ?? Infinity;
    let room = maxCalls;
    for (const flight of batch) {
      for (; next < flight.nonce && room > 0; next++, room--) {
        if (!this.fillers.has(next)) this.fillers.set(next, new Flight({ ...flight.draft, nonce: next }));
        flights.push(this.fillers.get(next)!);
      }
      flights.push(flight);
      next = Math.max(next, flight.nonce + 1);
    }
    return flights;
  }

  /** Signs the missing no-ops. Once a wallet has refused one, it is not asked for the later ones. */
  async #signNoops(flights: Flight[]): Promise<void> {
    const abandoned = Promise.allSettled(this.batch.map((flight) => flight.call!.result));
    let refusal: Error | undefined;
    for (const flight of flights) {
      if (flight.needsNoop && !refusal) {
        try {
          flight.noop = await this.#sign(flight.noopDraft, abandoned);
          if (!flight.noop) return; // all calls have ended
        } catch (e) {
          flight.signingError = wrapError('the no-op was not signed', e);
        }
      }
      refusal ??= flight.signingError;
      if (flight.needsNoop) flight.signingError = refusal;
    }
  }
}
