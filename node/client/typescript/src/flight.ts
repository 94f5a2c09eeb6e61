// Decides what the responses to a transaction and to its no-op mean for the call that owns them. These are the rules
// of flight.go in the Go client (T7 in internals/transactions.md).
import type { Outcome } from './batch.js';
import {
  ApiError,
  RejectedError,
  UnconfirmedOutcomeError,
  UnknownOutcomeError,
  hasCode,
  messageOf,
  rejectsCopy,
} from './errors.js';
import type { Draft } from './transaction.js';
import type { Transaction } from './types.js';

/** The part of a draft that the caller determines. */
export type Content = Pick<Draft, 'messages' | 'max_height' | 'idempotency_key'>;

export const noopMessages = [{ type: 'noop' }];

/** One call of `send`, `sendOnce` or `cancel`. Only its first result counts. */
export class Call<Result = unknown> {
  readonly result: Promise<Result>;
  ended = false;
  /** The call's latest transaction. */
  tx: Transaction | undefined;
  /** Called once, as soon as the call has ended. `error` is undefined if it has succeeded. */
  onEnd: ((error?: unknown) => void) | undefined;

  #resolve!: (result: any) => void;
  #reject!: (error: unknown) => void;

  /** `deadline` is when the call times out, by the queue's clock. */
  constructor(
    readonly content: Content,
    readonly deadline: number,
  ) {
    this.result = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
  }

  succeed(result: Result): void {
    this.#resolve(result);
    this.#end();
  }

  /** Ends the call with an error, without reporting an unknown outcome. */
  fail(error: unknown): void {
    this.#reject(error);
    this.#end(error);
  }

  /** Ends the call without settling its transaction, if it has signed one. */
  giveUp(reason: unknown): void {
    this.fail(this.tx ? new UnknownOutcomeError(this.tx, reason) : reason);
  }

  #end(error?: unknown): void {
    if (this.ended) return;
    this.ended = true;
    this.onEnd?.(error);
  }
}

/** What the outcome of a submission proves about a transaction. */
type Verdict =
  | 'undecided' // there was no final response
  | 'executed' // it has a receipt
  | 'nonceTaken' // a different transaction has used its nonce, so it is dead
  | 'nonceTooHigh' // a lower nonce is missing
  | 'receiptGone' // its nonce is used, but the nodes no longer know by which transaction
  | 'keyUsed' // a different transaction has used its idempotency key
  | 'rejected' // this copy was refused; another copy may still be executed
  | 'requestRefused'; // the nodes did not examine it, for example because of a bad token

export function verdictOf(outcome: Outcome | undefined, nonce: number): Verdict {
  if (outcome?.status === 'fulfilled') return 'executed';
  const e = outcome?.reason;
  if (!(e instanceof ApiError)) return 'undecided';
  if (e.code === 'bad_nonce' && e.expectedNonce !== undefined && e.expectedNonce !== nonce)
    return e.expectedNonce > nonce ? 'nonceTaken' : 'nonceTooHigh';
  if (hasCode(e, 'receipt_gone')) return 'receiptGone';
  if (hasCode(e, 'key_used')) return 'keyUsed';
  return rejectsCopy(e) ? 'rejected' : 'requestRefused';
}

export const errorIn = (outcome: Outcome | undefined) => (outcome?.status === 'rejected' ? outcome.reason : undefined);

/** An open flight must be submitted again, and the call of a dead flight must sign again. */
export type FlightState = 'open' | 'dead' | 'ended';

/** What a round has shown about the nonces below a flight. */
export interface LowerNonces {
  /** Why a no-op with a lower nonce was refused. */
  blocked: Error | undefined;
  /** The lower nonces will be used, for example because the flight with the preceding nonce is still open. */
  pending: boolean;
}

/**
 * Tracks one nonce of the current batch. It holds either a call's transaction, possibly with a no-op that cancels it,
 * or only a no-op that fills a nonce gap.
 */
export class Flight {
  readonly nonce: number;
  readonly tx: Transaction | undefined;
  noop: Transaction | undefined;
  /** Why the no-op could not be signed. */
  signingError: Error | undefined;
  /** The outcomes of the latest round. */
  outcome: Outcome | undefined;
  noopOutcome: Outcome | undefined;

  /** The first rejection of the transaction. The call reports it once a different transaction has used the nonce. */
  protected rejection: ApiError | undefined;
  /** A copy of the transaction may exist elsewhere, because an attempt got no response. */
  #exposed = false;
  /** A transaction other than the no-op has used the nonce. */
  #noopLost = false;

  /** A flight without a call fills a gap. */
  constructor(
    readonly draft: Pick<Draft, 'chain_id' | 'genesis' | 'nonce'>,
    readonly call?: Call,
  ) {
    this.nonce = Number(draft.nonce);
    this.tx = call?.tx;
  }

  /** The draft of the no-op. It has the call's idempotency key, if there is one, but never the call's max_height. */
  get noopDraft(): Draft {
    const { chain_id, genesis, nonce } = this.draft;
    return { chain_id, genesis, nonce, messages: noopMessages, idempotency_key: this.call?.content.idempotency_key };
  }

  get needsNoop(): boolean {
    return (!this.call || !!this.rejection) && !this.noop && !this.signingError;
  }

  /** Why the no-op cannot consume the nonce, for example an unpaid fee. */
  get noopRefusal(): Error | undefined {
    const verdict = verdictOf(this.noopOutcome, this.nonce);
    return verdict === 'rejected' || verdict === 'requestRefused' ? errorIn(this.noopOutcome) : this.signingError;
  }

  /** The account's next nonce, if the latest round has shown that it is below the flight's nonce. */
  get missingNonce(): number | undefined {
    const tooHigh = [this.outcome, this.noopOutcome].find((got) => verdictOf(got, this.nonce) === 'nonceTooHigh');
    return errorIn(tooHigh)?.expectedNonce;
  }

  /** Whether the latest round has refused the transaction on its own merits. */
  get leftNonceUnused(): boolean {
    const verdict = verdictOf(this.outcome, this.nonce);
    return (verdict === 'rejected' || verdict === 'keyUsed') && this.noopOutcome?.status !== 'fulfilled';
  }

  /**
   * Ends the call of a flight that waits for a lower nonce. Unless a copy of its transaction may exist elsewhere, no
   * node holds the transaction.
   */
  abandon(reason: Error): void {
    if (this.#exposed) this.call!.giveUp(reason);
    else this.call!.fail(reason);
  }

  /** Applies the outcomes of a round to the flight's call. */
  settle({ blocked }: LowerNonces): FlightState {
    const call = this.call!;
    const error = errorIn(this.outcome);
    const tx = verdictOf(this.outcome, this.nonce);
    const noop = verdictOf(this.noopOutcome, this.nonce);
    this.#exposed ||= error instanceof UnknownOutcomeError || !!error?.earlierAttempt;

    if (this.outcome?.status === 'fulfilled') {
      call.succeed(this.outcome.value); // even after a rejection: the account may have been funded before the no-op
    } else if (error instanceof UnconfirmedOutcomeError) {
      call.giveUp(error.cause); // the same witnesses would give the same receipt again
    } else if (tx === 'nonceTaken' || noop === 'executed') {
      if (!this.rejection) return 'dead';
      call.fail(new RejectedError(this.rejection));
    } else if (tx === 'receiptGone' && this.noop && noop === 'undecided') {
      return 'open'; // the no-op may have a receipt
    } else if (tx === 'receiptGone' || (tx === 'requestRefused' && this.#exposed)) {
      call.giveUp(error);
    } else if (tx === 'requestRefused') {
      call.fail(error);
    } else if (tx === 'rejected' && !this.#exposed) {
      call.fail(new RejectedError(error));
    } else if (tx === 'rejected' && !this.rejection) {
      this.rejection = error;
      return 'open';
    } else if (this.noopRefusal) {
      const context = `${this.rejection!.message}; the no-op that would cancel the transaction was refused`;
      call.giveUp(wrapError(context, this.noopRefusal));
    } else if (tx === 'rejected' && (noop === 'nonceTaken' || noop === 'receiptGone')) {
      // The nonce has been used, perhaps by this very transaction. If that happened just after the rejection, one more
      // round reveals it. Otherwise the nodes refuse the transaction before they check its nonce, for example because
      // of its size, and we will never find out.
      if (!this.#noopLost) {
        this.#noopLost = true;
        return 'open';
      }
      call.giveUp(error);
    } else if (tx !== 'nonceTooHigh' && noop !== 'nonceTooHigh') {
      return 'open';
    } else if (blocked && this.#exposed) {
      call.giveUp(wrapError('the no-op that would fill a lower nonce was refused', blocked));
    } else if (blocked) {
      const rejection = new RejectedError(error);
      rejection.message += `; the no-op that would fill the lower nonce was refused: ${blocked.message}`;
      rejection.cause = blocked;
      call.fail(rejection);
    } else {
      return 'open';
    }
    return 'ended';
  }
}

/** Returns an error that adds context to its cause. */
export const wrapError = (context: string, cause: unknown): Error =>
  new Error(`${context}: ${messageOf(cause)}`, { cause });
