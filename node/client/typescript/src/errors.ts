import type { KeyRecord, Transaction } from './types.js';

/** An error response from the nodes. Branch on `code`, such as "rejected", because the message may change. */
export class ApiError extends Error {
  override name = 'ApiError';
  /**
   * True if the transaction was also sent to a node that did not respond. That node's copy can still be executed until
   * the nonce is used or max_height has passed.
   */
  earlierAttempt = false;
  /**
   * For the code bad_nonce, the account's next nonce. If it is higher than the transaction's nonce, a different
   * transaction has used that nonce. If it is lower, the nonces in between are missing.
   */
  expectedNonce: number | undefined;
  /** For the code key_used, the record of the idempotency key. The client has verified it with a state proof. */
  record: KeyRecord | undefined;

  /**
   * `code` is empty if the response came from something other than a node, such as a proxy. `retryAfterMs` is 0 if
   * there was no Retry-After header. `appCode` is the application's own error code for a rejection, or empty.
   * `retryable` marks a rejection that is worth retrying later.
   */
  constructor(
    readonly status: number,
    readonly code: string,
    message: string,
    readonly retryAfterMs = 0,
    readonly appCode = '',
    readonly retryable = false,
  ) {
    super(message);
  }
}

/**
 * The final rejection of `Sender.send`: the transaction was not executed, and no node will execute it. A recovery or a
 * restore that loses blocks can make the transaction valid again.
 */
export class RejectedError extends ApiError {
  override name = 'RejectedError';

  constructor(reason: ApiError) {
    super(reason.status, reason.code, reason.message, reason.retryAfterMs, reason.appCode, reason.retryable);
  }
}

/** Different messages have been executed under the idempotency key. `record` identifies their transaction. */
export class KeyConflictError extends Error {
  override name = 'KeyConflictError';

  constructor(readonly record: KeyRecord) {
    super(`the idempotency key was used for different messages, by transaction ${record.hash}`);
  }
}

/** A `Queue` already contains its maximum number of calls. Wait for the oldest call, and then try again. */
export class QueueFullError extends Error {
  override name = 'QueueFullError';
}

/** A `Queue` has stopped, because it could no longer keep its calls in order. This call has executed nothing. */
export class QueueStoppedError extends Error {
  override name = 'QueueStoppedError';

  constructor(reason: string) {
    super(`the queue has stopped: ${reason}`);
  }
}

/** The call timed out or was aborted before enough nodes returned the same valid response. No transaction was sent. */
export class UnavailableError extends Error {
  override name = 'UnavailableError';
}

/**
 * The transaction may have been executed, or may still be. `cause` says why the call stopped.
 *
 * After `Sender.sendOnce` or `Sender.cancel`, `transaction` is undefined: repeat the call with the same key. Otherwise
 * pass `transaction` to `Client.submit`. Do not send its messages again, because both transactions could be executed.
 */
export class UnknownOutcomeError extends Error {
  override name = 'UnknownOutcomeError';

  constructor(
    readonly transaction: Transaction | undefined,
    cause: unknown,
  ) {
    super(`the outcome of the transaction is unknown: ${messageOf(cause)}`, { cause });
  }
}

/**
 * The messages of `Sender.sendOnce` are malformed. This never means that the order has failed, because the same bytes
 * may execute after an upgrade of the chain. Repeat the call with the same key, or call `Sender.cancel`.
 */
export class MalformedError extends UnknownOutcomeError {
  override name = 'MalformedError';

  constructor(cause: unknown) {
    super(undefined, cause);
    this.message = `${messageOf(cause)}; the order is still open: repeat it with the same key, or cancel the key`;
  }
}

/** The witnesses agree on a receipt or on key_used, but the signed block or the state proof does not confirm it. */
export class UnconfirmedOutcomeError extends UnknownOutcomeError {}

/** The cause of a call that has ended early, because every node has a wrong URL scheme or an untrusted certificate. */
export class TLSSetupError extends Error {}

/** A response from `node` is false or stale. The client reports it to `onInvalidResponse` and tries another node. */
export class VerificationError extends Error {
  override name = 'VerificationError';

  constructor(
    readonly node: string,
    cause: unknown,
  ) {
    super(`${node}: ${messageOf(cause)}`, { cause });
  }
}

/** Returns the message of anything that was thrown. Wallets throw plain objects. */
export const messageOf = (e: unknown): string => String((e as Error | undefined)?.message ?? e);

export function check(ok: unknown, problem: string): asserts ok {
  if (!ok) throw new Error(problem);
}

/**
 * Runs checks on a node's response. Any exception is blamed on the node, including one caused by a response with an
 * unexpected shape.
 */
export async function verifying<T>(node: string, checks: () => T | Promise<T>): Promise<T> {
  try {
    return await checks();
  } catch (e) {
    throw new VerificationError(node, e);
  }
}

export const hasCode = (e: unknown, ...codes: string[]): e is ApiError =>
  e instanceof ApiError && codes.includes(e.code);

export const refusesToken = (e: unknown): boolean => hasCode(e, 'bad_token', 'missing_scope');

/** These refusals depend on the state or on the node, so another copy of the transaction may succeed. */
export const rejectsCopy = (e: unknown): boolean =>
  hasCode(e, 'rejected', 'bad_nonce', 'malformed', 'too_large', 'bad_signature', 'wrong_chain');

/**
 * Reports whether a node refused the request without examining the transaction, for example because of the token or the
 * host name. Such a refusal says nothing about the outcome of an earlier attempt.
 */
export const refusesRequest = (e: unknown): boolean =>
  e instanceof ApiError && !rejectsCopy(e) && !hasCode(e, 'receipt_gone', 'key_used');

/** Classifies the failure of one attempt. "final" means a definitive response about the request itself. */
export function outcomeOf(e: unknown): 'final' | 'no_effect' | 'unknown' {
  if (!(e instanceof ApiError)) return 'unknown'; // fetch does not reveal whether the request was sent
  if (['no_leader', 'overloaded', 'no_space'].includes(e.code)) return 'no_effect';
  return e.code === '' || e.status >= 500 || e.status === 408 ? 'unknown' : 'final';
}
