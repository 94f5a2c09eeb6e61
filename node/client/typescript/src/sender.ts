import { accountOf } from './accounts.js';
import type { Client } from './client.js';
import { ApiError, UnavailableError, UnknownOutcomeError, hasCode, refusesRequest } from './errors.js';
import { pause } from './http.js';
import { parse } from './json.js';
import type { Signer } from './keys.js';
import { type Draft, payloadOf, signTransaction } from './transaction.js';
import type { Application, CallOptions, DryRun, Int, MessageOf, Receipt, Transaction } from './types.js';

export interface SenderOptions {
  /** The id of the account. The default is the public key of the first key. */
  account?: string;
  /** Further keys that sign each transaction. */
  cosigners?: Signer[];
}

export interface SendOptions extends CallOptions {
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

/** Sends the transactions of one account, one after the other. Make one with `Client.sender`. */
export class Sender<A extends Application> {
  /** The id of the account. */
  readonly account: string;
  /** The transaction whose outcome is unknown. A program that may end meanwhile stores it, and sets it again. */
  pending: Transaction | undefined;
  /** Has `send` for one message of each type, as in `tx.buy({ item, price })`. */
  readonly tx = methods<MessageMethods<A, Receipt<A>>>((type, fields, options) =>
    this.send([message(type, fields)], options),
  );
  /** Has `dryRunAll` for one message of each type. */
  readonly dryRun = methods<MessageMethods<A, DryRun<A>>>((type, fields, options) =>
    this.dryRunAll([message(type, fields)], options),
  );

  readonly #client: Client<A>;
  readonly #keys: [Signer, ...Signer[]];
  #queue: Promise<unknown> = Promise.resolve();
  /** The nonce of the last transaction, if it was refused. A node may have kept it, and can submit it later. */
  #refusedNonce: Int | undefined;
  /** The payloads since the last receipt of which an attempt was never answered. */
  readonly #unanswered = new Set<string>();

  constructor(client: Client<A>, key: Signer, options: SenderOptions) {
    this.#client = client;
    this.#keys = [key, ...(options.cosigners ?? [])];
    this.account = options.account ? accountOf(options.account) : key.publicKey;
  }

  /**
   * Sends messages as one transaction, and returns when it is final. The errors are those of `Client.submit`.
   *
   * After an UnknownOutcomeError the transaction stays in `pending`. The next call, or `resolve`, first determines its
   * outcome. After the code receipt_gone it may have been executed: look at the state before you send the messages
   * again. After another refusal the next call begins with the same nonce, so the same messages are executed once.
   */
  send(messages: MessageOf<A>[], options: SendOptions = {}): Promise<Receipt<A>> {
    return this.#inTurn(options, async () => {
      await this.#resolve(options).catch((cause) => {
        if (this.pending || hasCode(cause, 'receipt_gone')) {
          throw new UnavailableError('the outcome of an earlier transaction is unknown, so this one was not sent', {
            cause,
          });
        }
      });
      let draft = await this.#draft(messages, options);
      draft.nonce = this.#refusedNonce ?? draft.nonce;
      for (;;) {
        try {
          return await this.#submit(await signTransaction(draft, ...this.#keys), options);
        } catch (e) {
          // Only if another transaction has used the nonce is it certain that this one will never be executed.
          if (!hasCode(e, 'bad_nonce')) throw e;
          const { nonce } = draft;
          draft = await this.#draft(messages, options);
          if (draft.nonce <= nonce) throw e;
        }
      }
    });
  }

  /**
   * Submits `pending` again and returns its receipt, or undefined if there is no such transaction. A refusal has
   * `earlierAttempt`, because the first attempt was never answered.
   */
  resolve(options: CallOptions = {}): Promise<Receipt<A> | undefined> {
    return this.#inTurn(options, () => this.#resolve(options));
  }

  /** Returns a transaction with the account's next nonce without sending it, so that it can be stored first. */
  async sign(messages: MessageOf<A>[], options: SendOptions = {}): Promise<Transaction> {
    return signTransaction(await this.#draft(messages, options), ...this.#keys);
  }

  /** Returns what the messages would do, see `Client.dryRun`. Nothing is signed. */
  async dryRunAll(messages: MessageOf<A>[], options: SendOptions = {}): Promise<DryRun<A>> {
    return this.#client.dryRun(
      { payload: payloadOf(await this.#draft(messages, options), this.#keys[0].publicKey) },
      options,
    );
  }

  async #draft(messages: MessageOf<A>[], options: SendOptions): Promise<Draft> {
    const { chain_id, genesis } = await this.#client.trust(options);
    const { nonce } = await this.#client.account(this.account, options);
    return { chain_id, genesis, account: this.account, nonce, messages, max_height: options.maxHeight };
  }

  async #resolve(options: CallOptions): Promise<Receipt<A> | undefined> {
    try {
      return this.pending && (await this.#submit(this.pending, options));
    } catch (e) {
      // A node that cannot read the transaction does not know whether an earlier version has executed it.
      throw hasCode(e, 'malformed', 'wrong_chain') ? new ApiError(410, 'receipt_gone', e.message) : e;
    }
  }

  async #submit(tx: Transaction, options: CallOptions): Promise<Receipt<A>> {
    const repeated = tx === this.pending || this.#unanswered.has(tx.payload);
    try {
      const receipt = await this.#client.submit(tx, options);
      this.pending = undefined;
      this.#refusedNonce = undefined;
      this.#unanswered.clear();
      return receipt;
    } catch (cause) {
      const undecided = cause instanceof UnavailableError || refusesRequest(cause);
      const e = repeated && undecided ? new UnknownOutcomeError(tx, cause) : cause;
      if (e instanceof UnknownOutcomeError) this.pending = tx;
      if (e instanceof ApiError) {
        e.earlierAttempt ||= repeated;
        if (e.earlierAttempt) this.#unanswered.add(tx.payload);
        this.pending = undefined;
        this.#refusedNonce = ['bad_nonce', 'receipt_gone'].includes(e.code) ? undefined : parse(tx.payload).nonce;
      }
      throw e;
    }
  }

  #inTurn<T>({ signal }: CallOptions, run: () => Promise<T>): Promise<T> {
    const earlier = this.#queue;
    const own = pause(signal, Infinity, earlier).then((turn) => {
      if (!turn)
        throw new UnavailableError('the call ended while it waited for another one', { cause: signal?.reason });
      return run();
    });
    this.#queue = Promise.allSettled([earlier, own]).then(() => {});
    return own;
  }
}

const message = (type: string, fields: object | undefined): any => Object.assign({ type }, fields, { type });
