// Processes the calls of a sender, one batch at a time. It assigns consecutive nonces to the waiting calls, and then
// submits the batch in rounds until every transaction is settled.
//
// Its safety rests on one rule (T7 in raftify/PROTOCOL.md). A transaction is dead once a different transaction has used
// its nonce. Messages are signed again only if their transaction is dead. Likewise, if a copy of a transaction may
// exist elsewhere, it is reported as rejected only once it is dead.
import { encode, maxBatchBytes, maxBatchLength } from './batch.js';
import { ApiError, RejectedError, UnavailableError, check, messageOf } from './errors.js';
import { Call, Flight, wrapError } from './flight.js';
import { childSignal, pause } from './http.js';
import { RawJSON, stringify } from './json.js';
import type { Signer } from './keys.js';
import { attemptMs, backoffMs } from './nodes.js';
import type { Submitter } from './submitter.js';
import { type Draft, draftOf, salted, signTransaction } from './transaction.js';
import type { CallOptions, Hook, Int, Receipt, Transaction } from './types.js';

export interface ResumeOptions extends CallOptions {
  /** Stores each transaction that this call signs, before it is sent. It must commit before it returns. */
  hook?: Hook;
}

export interface SendOptions extends ResumeOptions {
  /** The last height at which the transaction may be executed. */
  maxHeight?: Int;
}

/** Limits the calls in a batch, so that their transactions and a no-op for each fit into one request. */
const maxCalls = maxBatchLength / 2;
/**
 * Limits the time spent in hooks for one batch. Without it, the first calls of a large batch could time out before
 * anything is sent.
 */
const maxHookMs = 100;
/**
 * Calls with less than this much time left go to the back of the queue. Under overload, the oldest calls would
 * otherwise take every turn and then time out, and no call would succeed.
 */
const minTimeLeftMs = 3 * maxHookMs;
/** Settling a rejection takes two rounds in which no call ends, so backoff starts only after that many idle rounds. */
const roundsWithoutBackoff = 2;
/** The shortest interval at which a call checks its deadline while the clock is stopped. */
const deadlinePollMs = 20;

/** Rejects a call before it is stored. No node would read its nonce, so its transaction could never be proven dead. */
const unsendable = (reason: string) => new RejectedError(new ApiError(400, 'malformed', reason));

/** Encodes the arguments of `send`. Any failure is a rejection, because a retry would fail in the same way. */
function contentOf(messages: object[], maxHeight: Draft['max_height']): Call['content'] {
  try {
    check(messages.length > 0, 'a transaction needs a message');
    if (maxHeight && !(/^\d+$/.test(stringify(maxHeight)) && maxHeight < 2 ** 64))
      throw new Error(`maxHeight ${stringify(maxHeight)} is not an unsigned 64-bit integer`);
    const encoded = Array.from(messages, (m) => new RawJSON(stringify(m)));
    for (const [i, { text }] of encoded.entries()) check(text.startsWith('{'), `message ${i} is not an object`);
    return { messages: encoded, max_height: maxHeight };
  } catch (e) {
    throw unsendable(messageOf(e));
  }
}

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
  readonly #submitter: Submitter;
  readonly #timeoutMs: number;
  readonly #clock = new Clock();

  #running = false;
  /** The calls that need a nonce. */
  #unsigned: Call[] = [];
  #resumed: Call[] = [];
  /** Settles once the signatures of all transactions resumed so far have been checked. */
  #verified: Promise<unknown> | undefined;

  /** The unsettled flights of the current batch. */
  #batch: Flight[] = [];
  /** The account's next nonce, if the latest round has shown that nonces are missing below the batch. */
  #gap: number | undefined;
  /**
   * The no-ops for the missing nonces. They are kept between rounds, so that a wallet is prompted only once for each.
   */
  readonly #fillers = new Map<number, Flight>();
  /** The reason for the latest timeout or cancellation. */
  #abortReason: unknown;

  constructor(
    submitter: Submitter,
    readonly account: string,
    readonly keys: [Signer, ...Signer[]],
    timeoutMs: number,
  ) {
    this.#submitter = submitter;
    this.#timeoutMs = timeoutMs;
  }

  async send(messages: object[], { maxHeight, hook, signal }: SendOptions): Promise<Receipt<any>> {
    // Encode them now, because the caller may change the objects while the call waits.
    const call = new Call(contentOf(messages, maxHeight), hook);
    this.#unsigned.push(call);
    return this.#wait(call, signal);
  }

  async resume(tx: Transaction, { hook, signal }: ResumeOptions): Promise<Receipt<any>> {
    const verifying = draftOf(tx, this.account, this.keys);
    this.#verified = Promise.allSettled([this.#verified, verifying]).then(() => {});
    const { draft, genuine } = await verifying;
    const call = new Call({ messages: draft.messages, max_height: draft.max_height }, hook);
    call.signed = { tx, draft };
    call.stored = true;
    call.genuine = genuine;
    call.replaceable = genuine && !!hook; // without a hook, nothing would record the replacement
    this.#resumed.push(call);
    return this.#wait(call, signal);
  }

  /** Waits for the result of a queued call. Ends the call if its signal is aborted or it times out. */
  async #wait(call: Call, signal: AbortSignal | undefined): Promise<Receipt<any>> {
    const deadline = (call.deadline = this.#clock.now() + this.#timeoutMs);
    if (!this.#running) void this.#run();
    while (!signal?.aborted && this.#clock.now() < deadline) {
      if (await pause(signal, Math.max(deadline - this.#clock.now(), deadlinePollMs), call.result)) return call.result;
    }
    this.#abortReason = signal?.reason ?? new DOMException(`no result within ${this.#timeoutMs} ms`, 'TimeoutError');
    if (call.storing) {
      // The write may still be committed, or another instance of the service may own the order. Only the database knows
      // which transaction may be resumed, so the error does not include a transaction.
      call.fail(wrapError('the hook did not finish, so read the order again', this.#abortReason));
      call.storing.abort(this.#abortReason);
    } else {
      const cause = this.#submitter.lastFailure ?? this.#abortReason;
      call.giveUp(call.signed ? cause : new UnavailableError(`nothing was sent: ${messageOf(cause)}`, { cause }));
    }
    return call.result;
  }

  /** Processes batches until no call is left. */
  async #run(): Promise<void> {
    this.#running = true;
    for (let idleRounds = 0; ; ) {
      await this.#verified; // calls that start together share a batch
      this.#batch = this.#batch.filter((flight) => !flight.call!.ended);
      if (this.#batch.length === 0) {
        this.#gap = undefined;
        this.#fillers.clear();
        idleRounds = 0;
      }
      // Resumed calls join at any time, since they may hold the nonces that the batch is waiting for. Unsigned calls
      // wait for an empty batch, because only then is the account's next nonce free.
      for (const call of this.#resumed.splice(0)) {
        if (!call.ended) this.#batch.push(new Flight(call.signed!.draft, call));
      }
      if (this.#batch.length === 0) {
        const unsigned = this.#takeUnsigned();
        if (unsigned.length === 0) break;
        await this.#signBatch(unsigned);
        continue;
      }
      const calls = this.#batch.map((flight) => flight.call!);
      await this.#onBehalfOf(calls, async (signal) => {
        if (idleRounds > roundsWithoutBackoff) await pause(signal, backoffMs(idleRounds - roundsWithoutBackoff));
        await this.#round(signal);
      });
      idleRounds = this.#batch.length < calls.length ? 0 : idleRounds + 1;
    }
    this.#running = false;
  }

  /** Removes the calls for the next batch from the queue. */
  #takeUnsigned(): Call[] {
    const waiting = this.#unsigned.filter((call) => !call.ended);
    const limit = this.#clock.now() + minTimeLeftMs;
    const late = (call: Call) => call.deadline < limit;
    this.#unsigned = [...waiting.filter((call) => !late(call)), ...waiting.filter(late)];
    return this.#unsigned.splice(0, maxCalls);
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
      // The nonce is not cached, because other processes may share the account.
      const next = await this.#submitter.next(this.account, signal);
      let hookMs = 0;
      for (const [i, call] of calls.entries()) {
        if (hookMs >= maxHookMs) {
          this.#unsigned.unshift(...calls.slice(i));
          break;
        }
        if (call.ended) continue;
        const draft = { ...next, ...call.content };
        const tx = await this.#sign(draft, call.result).catch((e) => call.fail(e));
        if (!tx || call.ended) continue;
        const start = this.#clock.now();
        await Promise.race([this.#store(call, tx, draft), call.result.catch(() => {})]); // a hook may never settle
        if (call.hook) hookMs += this.#clock.now() - start;
        if (call.ended) continue;
        this.#batch.push(new Flight(draft, call));
        next.nonce++;
      }
    });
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

  /** Makes `tx` the call's transaction if the hook accepts it, and ends the call otherwise. */
  async #store(call: Call, tx: Transaction, draft: Draft): Promise<void> {
    const { hook } = call;
    try {
      if (encode(tx).bytes > maxBatchBytes) throw unsendable(`the transaction exceeds ${maxBatchBytes} bytes`);
      if (hook) {
        call.storing = new AbortController();
        await hook(call.signed?.tx, tx, call.storing.signal);
      }
      call.signed = { tx, draft };
      call.stored = !!hook;
    } catch (e) {
      call.fail(e);
    } finally {
      call.storing = undefined;
    }
  }

  /** Submits the batch once, and keeps the flights that are still unsettled. */
  async #round(signal: AbortSignal): Promise<void> {
    const flights = this.#withFillers(this.#batch.sort((a, b) => a.nonce - b.nonce));
    await this.#signNoops(flights);

    // Each no-op goes ahead of the transaction that it cancels.
    const transactions = flights.flatMap(({ noop, tx }) => [noop ?? [], tx ?? []].flat());
    const outcomes = await this.#submitter.submitAll(transactions, signal, attemptMs);

    const dead: Call[] = [];
    let blocked: Error | undefined; // why a lower nonce cannot be filled
    this.#batch = [];
    this.#gap = undefined;
    for (const flight of flights) {
      flight.noopOutcome = flight.noop && outcomes.shift();
      flight.outcome = flight.tx && outcomes.shift();
      const state = flight.call && flight.settle(blocked);
      if (state === 'dead') dead.push(flight.call!);
      if (state === 'open') {
        this.#batch.push(flight);
        this.#gap ??= flight.missingNonce;
      }
      blocked ??= flight.noopRefusal;
    }
    this.#unsigned.unshift(...dead);
  }

  /** Returns the sorted batch, with a no-op flight for each missing nonce below a genuine transaction. */
  #withFillers(batch: Flight[]): Flight[] {
    const flights: Flight[] = [];
    let next = this.#gap ?? Infinity;
    let room = maxCalls;
    for (const flight of batch) {
      const { genuine } = flight.call!;
      for (; genuine && next < flight.nonce && room > 0; next++, room--) {
        if (!this.#fillers.has(next)) this.#fillers.set(next, new Flight({ ...flight.draft, nonce: next }));
        flights.push(this.#fillers.get(next)!);
      }
      flights.push(flight);
      if (genuine || flight.nonce === next) next = Math.max(next, flight.nonce + 1);
    }
    return flights;
  }

  /** Signs the missing no-ops. Once a wallet has refused one, it is not asked for the later ones. */
  async #signNoops(flights: Flight[]): Promise<void> {
    const abandoned = Promise.allSettled(this.#batch.map((flight) => flight.call!.result));
    let refusal: Error | undefined;
    for (const flight of flights) {
      if (flight.needsNoop && !refusal) {
        const { chain_id, genesis, nonce } = flight.draft;
        try {
          flight.noop = await this.#sign({ chain_id, genesis, nonce, messages: [{ type: 'noop' }] }, abandoned);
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
