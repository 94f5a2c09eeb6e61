import type { Transaction } from './types.js';

/** A refusal by the nodes. Decide by `code`, such as "rejected": the message may change. */
export class ApiError extends Error {
  override name = 'ApiError';
  /**
   * A node that did not answer may still have the transaction. That copy can be executed until its nonce is used or
   * its max_height has passed.
   */
  earlierAttempt = false;
  /**
   * The account's next nonce, with the code bad_nonce. If it is higher than the transaction's nonce, a different
   * transaction has used that nonce. If it is lower, the nonces in between are missing.
   */
  expectedNonce: number | undefined;

  /**
   * `code` is empty if the answer did not come from a node. `retryAfterMs` is 0 without that header. `appCode` is the
   * application's own code of a rejection, or empty. `retryable` marks a rejection that is worth repeating later.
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
 * A sender's final rejection: the transaction was not executed, and no node will execute it. It is the only error that
 * lets a service close an order as failed.
 */
export class RejectedError extends ApiError {
  override name = 'RejectedError';

  constructor(reason: ApiError) {
    super(reason.status, reason.code, reason.message, reason.retryAfterMs, reason.appCode, reason.retryable);
  }
}

/** Time ran out before enough nodes gave the same valid answer. A transaction was not sent. */
export class UnavailableError extends Error {
  override name = 'UnavailableError';
}

/**
 * The transaction may have been executed, or may still be. Pass it to `Sender.resume` or `Client.submit`. Do not send
 * its messages again, because both transactions could be executed. `cause` says why the call stopped.
 */
export class UnknownOutcomeError extends Error {
  override name = 'UnknownOutcomeError';

  constructor(
    readonly transaction: Transaction,
    cause: unknown,
  ) {
    super(`the outcome of the transaction is unknown: ${messageOf(cause)}`, { cause });
  }
}

/** The witnesses agree on a receipt, but the signed block does not confirm it. */
export class UnconfirmedReceiptError extends UnknownOutcomeError {}

/** An answer of `node` is false or old. The client reports it to `onLie`, and asks another node. */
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

/** Runs the checks of a node's answer. Any failure counts against the node, also one by an answer of another shape. */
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
 * Reports whether a node has refused the request without a look at the transaction, for example for the token or the
 * host name. That says nothing about an earlier attempt.
 */
export const refusesRequest = (e: unknown): boolean =>
  e instanceof ApiError && !rejectsCopy(e) && !hasCode(e, 'receipt_gone');

/** Returns what the failure of one attempt means. "final" is an answer about the request itself. */
export function outcomeOf(e: unknown): 'final' | 'no_effect' | 'unknown' {
  if (!(e instanceof ApiError)) return 'unknown'; // fetch does not show whether the request has left
  if (['no_leader', 'overloaded', 'no_space'].includes(e.code)) return 'no_effect';
  return e.code === '' || e.status >= 500 || e.status === 408 ? 'unknown' : 'final';
}
