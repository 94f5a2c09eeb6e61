// Checks and encodes the arguments of a sender's calls.
import { ApiError, RejectedError, check, messageOf } from './errors.js';
import type { Content } from './flight.js';
import { RawJSON, checkFields, stringify } from './json.js';
import { checkMaxHeight } from './transaction.js';
import type { CallOptions, Int } from './types.js';

export interface SendOptions extends CallOptions {
  /** The last height at which the transaction may be executed. */
  maxHeight?: Int;
}

/** Rejects a call before it is sent. No node would read its nonce, so its transaction could never be proven dead. */
export class UnsendableError extends RejectedError {
  constructor(reason: string) {
    super(new ApiError(400, 'malformed', reason));
  }
}

/** Throws a TypeError if the arguments have the wrong shape, which is a bug in the calling program. */
export function checkArguments(messages: object[], options: SendOptions): void {
  if (!Array.isArray(messages) || messages.length === 0)
    throw new TypeError('a transaction needs a message, in an array');
  for (const [i, m] of messages.entries())
    if (typeof m !== 'object' || m === null || Array.isArray(m)) throw new TypeError(`message ${i} is not an object`);
  checkFields(options, ['maxHeight', 'signal']);
  checkMaxHeight(options.maxHeight);
}

/**
 * Encodes a call's arguments, so that the caller may change the objects while the call waits. Any failure is a
 * rejection, because a retry would fail in the same way.
 */
export function contentOf(messages: object[], options: SendOptions): Content {
  try {
    checkArguments(messages, options);
    const encoded = Array.from(messages, (m) => new RawJSON(stringify(m)));
    for (const [i, { text }] of encoded.entries()) check(text.startsWith('{'), `message ${i} is not an object`);
    return { messages: encoded, max_height: options.maxHeight };
  } catch (e) {
    throw Object.assign(new UnsendableError(messageOf(e)), { cause: e });
  }
}
