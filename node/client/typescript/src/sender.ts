import type { Client } from './client.js';
import type { Signer } from './keys.js';
import type { SendQueue } from './sendqueue.js';
import { payloadOf } from './transaction.js';
import type { Application, CallOptions, DryRun, Hook, Int, MessageOf, Receipt, Transaction } from './types.js';

export interface SenderOptions {
  /** The id of the account. The default is the public key of the first key. */
  account?: string;
  /** Further keys that sign each transaction. */
  cosigners?: Signer[];
}

export interface ResumeOptions extends CallOptions {
  /** Stores each transaction that this call signs, before it is sent. */
  hook?: Hook;
}

export interface SendOptions extends ResumeOptions {
  /** No higher block may contain the transaction. */
  maxHeight?: Int;
}

/** The parameters of a function whose fields may be left out if all of them are optional. */
export type Arguments<Fields, Options> = {} extends Fields
  ? [fields?: Fields, options?: Options]
  : [fields: Fields, options?: Options];

type MessageMethods<A extends Application, Result> = {
  [T in keyof A['messages']]: (...args: Arguments<A['messages'][T], SendOptions>) => Promise<Result>;
};

/** Returns an object with a method of every name. It lacks the two that `await` and JSON.stringify would call. */
export function methods<T>(call: (name: string, fields?: object, options?: object) => unknown): T {
  return new Proxy(
    {},
    {
      get: (_, name) =>
        typeof name === 'string' && name !== 'then' && name !== 'toJSON' ? call.bind(undefined, name) : undefined,
    },
  ) as T;
}

/**
 * Sends the transactions of one account and assigns their nonces. Create it with `Client.sender`, and share it:
 * concurrent calls go out as one batch, and a rejection does not affect the other calls.
 *
 * Each call signs its own transaction, with a random salt. Several processes can share an account. If another
 * transaction takes a call's nonce, the call signs its messages again, but only once the witnesses agree that its own
 * transaction can never be executed.
 *
 * That proof needs the receipts. If the nodes prune receipts, a call that loses its nonce ends with an unknown outcome
 * for good. On such a chain, put an order ID into your messages and have the application reject duplicates.
 */
export class Sender<A extends Application> {
  /** The id of the account. */
  readonly account: string;
  /** Has `send` for one message of each type, as in `tx.buy({ item, price })`. */
  readonly tx = methods<MessageMethods<A, Receipt<A>>>((type, fields, options) =>
    this.send([message(type, fields)], options),
  );
  /** Has `dryRunAll` for one message of each type. */
  readonly dryRun = methods<MessageMethods<A, DryRun<A>>>((type, fields, options) =>
    this.dryRunAll([message(type, fields)], options),
  );

  readonly #client: Client<A>;
  readonly #queue: SendQueue;

  constructor(client: Client<A>, queue: SendQueue) {
    this.#client = client;
    this.#queue = queue;
    this.account = queue.account;
  }

  /**
   * Sends messages as one transaction, and returns its receipt when it is final. It throws:
   *
   * - a RejectedError: the rejection is final.
   * - an UnknownOutcomeError: the transaction may have been executed, or may still be. Pass it to `resume`.
   * - the error of the hook, or a plain Error if the call ends while its hook runs: read the order again.
   * - any other error, such as an UnavailableError or a wallet's refusal: nothing was executed, and nothing will be.
   *
   * If an attempt went unanswered, or a hook has stored the transaction, a copy of it may still reach the cluster. The
   * sender then consumes the nonce with a no-op, which pays the application's fee, before it reports a rejection. If
   * the chain or the wallet refuses the no-op, the outcome is unknown. In all other cases it reports the rejection at
   * once. Whoever has recorded that transaction's bytes could submit them again until the account uses the nonce. If
   * other calls wait behind a rejection, its nonce is filled with a no-op too, which costs them one more block.
   */
  send(messages: MessageOf<A>[], options: SendOptions = {}): Promise<Receipt<A>> {
    return this.#queue.send(messages, options);
  }

  /**
   * Settles a transaction from an UnknownOutcomeError or a hook, in this process or a later one. It sends the same
   * bytes, fills any missing lower nonces with no-ops, and continues like `send`. Resume all open transactions of an
   * account concurrently or in nonce order, so that the no-ops do not cancel each other's orders.
   *
   * If a different transaction has used the nonce, it signs the messages again only if there is a hook, which records
   * the replacement. Otherwise it throws a RejectedError with the code bad_nonce, and you can send the messages again
   * yourself. So resuming a transaction twice never pays twice.
   *
   * If the sender's keys have not signed the transaction, for example after a key rotation, it still finds out the
   * outcome, but it neither signs the messages again nor fills lower nonces. For a transaction of another account it
   * throws a plain Error, which says nothing about the outcome.
   *
   * New calls wait while a resumed transaction is unsettled.
   */
  resume(transaction: Transaction, options: ResumeOptions = {}): Promise<Receipt<A>> {
    return this.#queue.resume(transaction, options);
  }

  /** Returns what the messages would do, see `Client.dryRun`. Nothing is signed. */
  async dryRunAll(messages: MessageOf<A>[], options: SendOptions = {}): Promise<DryRun<A>> {
    const { chain_id, genesis } = await this.#client.trust(options);
    const { nonce } = await this.#client.account(this.account, options);
    const draft = { chain_id, genesis, account: this.account, nonce, messages, max_height: options.maxHeight };
    return this.#client.dryRun({ payload: payloadOf(draft, this.#queue.keys[0].publicKey) }, options);
  }
}

const message = (type: string, fields: object | undefined): any => Object.assign({ type }, fields, { type });
