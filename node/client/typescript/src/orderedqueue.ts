// Processes the calls of a `Queue`. It differs from a sender's queue in that no call ever gets a higher nonce than a
// later call. These are the rules of queue.go in the Go client (T9 in internals/transactions.md).
import { type SendOptions, UnsendableError, contentOf } from './content.js';
import { QueueFullError, QueueStoppedError, UnknownOutcomeError, messageOf } from './errors.js';
import type { Call, Flight } from './flight.js';
import { checkKey } from './idempotency.js';
import { KeyedFlight, type Settlement } from './keyedflight.js';
import { SendQueue } from './sendqueue.js';
import type { Receipt } from './types.js';

export class OrderedQueue extends SendQueue {
  protected override readonly keysKeepNonces = true;

  readonly #size: number;
  /** The calls that have not ended, oldest first. */
  readonly #calls = new Set<Call>();
  #stopped: QueueStoppedError | undefined;

  constructor({ submitter, account, keys, timeoutMs, lastSigner }: SendQueue, size: number) {
    super(submitter, account, keys, timeoutMs, lastSigner);
    if (!Number.isSafeInteger(size) || size < 1) throw new RangeError('the size of a queue must be a positive integer');
    this.#size = size;
  }

  override send(messages: object[], options: SendOptions): Promise<Receipt<any>> {
    return super.send(this.#admit(messages, options), options);
  }

  override sendOnce(key: string, messages: object[], options: SendOptions): Promise<Settlement> {
    checkKey(key);
    return super.sendOnce(key, this.#admit(messages, options), options);
  }

  /** Returns the encoded messages of a new call. It throws synchronously, before the caller makes its next call. */
  #admit(messages: object[], options: SendOptions): object[] {
    if (this.#stopped) throw this.#stopped;
    if (this.#calls.size >= this.#size) throw new QueueFullError(`the queue already contains ${this.#size} calls`);
    try {
      return contentOf(messages, options).messages;
    } catch (e) {
      throw e instanceof UnsendableError ? e.cause : e;
    }
  }

  protected override add(call: Call): void {
    super.add(call);
    this.#calls.add(call);
    call.onEnd = (error) => {
      this.#calls.delete(call);
      // After any error, a call with a key is still open.
      if (error instanceof UnknownOutcomeError || (error !== undefined && call.content.idempotency_key !== undefined))
        this.#stop(`an earlier call failed: ${messageOf(error)}`);
    };
  }

  protected override takeUnsigned(): Call[] {
    this.unsigned = this.unsigned.filter((call) => !call.ended);
    return this.unsigned.splice(0, this.window);
  }

  protected override afterRound(flights: Flight[], dead: Call[]): void {
    if (dead.length > 0) this.#stop('another transaction has taken a nonce, or a nonce could not be filled');
    if (this.#stopped) {
      for (const call of dead) call.fail(this.#stopped);
      this.gap = undefined;
      for (const flight of this.batch) if (flight.missingNonce !== undefined) flight.abandon(this.#stopped);
    } else if (this.fillers.size === 0 && flights.some((f) => f.leftNonceUnused) && this.batch.every(canMoveDown)) {
      // A no-op that has been sent for a gap may still execute, so this works only until the first filler.
      const moved = this.batch.splice(0).map((flight) => flight.call!);
      for (const call of moved) call.tx = undefined;
      this.unsigned.unshift(...moved);
    }
  }

  /** Fails the calls that are waiting for a nonce. */
  #stop(reason: string): void {
    if (this.#stopped) return;
    this.#stopped = new QueueStoppedError(reason);
    this.gap = undefined; // filling it could execute a call although an earlier call remains open
    for (const call of this.#calls) if (!call.tx) call.fail(this.#stopped);
  }
}

/**
 * Reports whether a flight may be signed again with a lower nonce, which closes the gap below it without paying for a
 * no-op. That requires an idempotency key. It keeps the order: an earlier copy of a call has a higher nonce than its
 * replacement, so the key is used before the copy can execute.
 */
function canMoveDown(flight: Flight): boolean {
  return flight instanceof KeyedFlight && !flight.noop && flight.missingNonce !== undefined;
}
