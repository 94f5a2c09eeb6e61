// Decides what the responses mean for a call with an idempotency key. The chain executes at most one transaction for
// each key, so the call can always sign again, and needs no proof that its earlier transaction is dead.
import { type ApiError, UnconfirmedOutcomeError, hasCode } from './errors.js';
import { Flight, type FlightState, type LowerNonces, errorIn, noopMessages, verdictOf, wrapError } from './flight.js';
import { messagesDigest } from './idempotency.js';
import type { KeyRecord, Receipt } from './types.js';

/**
 * The final outcome of an idempotency key. It is not a receipt: for the events and the block hash, pass `hash` to
 * `Client.receipt` while the nodes keep the block.
 */
export interface Settlement extends KeyRecord {
  /** The rejection that made this call cancel the key. The chain does not store it, so a repeated call may lack it. */
  reason?: ApiError;
}

const noopDigest = messagesDigest(noopMessages);

/** Returns the record that the chain has written for a transaction with a verified receipt. */
function recordOf({ hash, height, index }: Receipt<any>, messages: object[]): KeyRecord {
  const digest = messagesDigest(messages);
  return { hash, height, index, digest, canceled: digest === noopDigest };
}

/** Reports whether `e` is a verdict on the order itself. A wrong version or setting must not cancel every order. */
const refusesMessages = (e: unknown): boolean => hasCode(e, 'rejected') && !e.retryable;

/** A flight whose no-op has the call's key, so that one fee both cancels the key and fills the nonce. */
export class KeyedFlight extends Flight {
  override settle({ blocked, pending }: LowerNonces): FlightState {
    const call = this.call!;
    const [error, noopError] = [errorIn(this.outcome), errorIn(this.noopOutcome)];
    const [tx, noop] = [verdictOf(this.outcome, this.nonce), verdictOf(this.noopOutcome, this.nonce)];
    const record: KeyRecord | undefined = error?.record ?? noopError?.record;
    const unconfirmed = [error, noopError].find((e) => e instanceof UnconfirmedOutcomeError);

    if (this.outcome?.status === 'fulfilled') {
      call.succeed(recordOf(this.outcome.value, call.content.messages));
    } else if (this.noopOutcome?.status === 'fulfilled') {
      call.succeed({ ...recordOf(this.noopOutcome.value, noopMessages), reason: this.rejection });
    } else if (record) {
      call.succeed({ ...record });
    } else if (unconfirmed) {
      call.giveUp(unconfirmed.cause); // the same witnesses would give the same response again
    } else if (this.noop && noop === 'undecided') {
      return 'open'; // the no-op may have a receipt
    } else if ([tx, noop].some((verdict) => verdict === 'nonceTaken' || verdict === 'receiptGone')) {
      return 'dead';
    } else if (this.noopRefusal) {
      const context = `${this.rejection!.message}; the no-op that would cancel the key was refused`;
      call.giveUp(wrapError(context, this.noopRefusal));
    } else if (tx === 'nonceTooHigh' || noop === 'nonceTooHigh') {
      return pending && !blocked ? 'open' : 'dead';
    } else if (tx === 'undecided') {
      return 'open';
    } else if (refusesMessages(error) && messagesDigest(call.content.messages) !== noopDigest) {
      this.rejection ??= error;
      return 'open';
    } else {
      call.giveUp(error); // for example a retryable rejection, a bad token, or the refusal of a `cancel` call
    }
    return 'ended';
  }
}
