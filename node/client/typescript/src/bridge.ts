// Deposits and withdrawals with an Ethereum wallet. The protocol is specified in
// node/modules/bridge/PROTOCOL.md.
import { keccak_256 } from '@noble/hashes/sha3.js';
import { accountOf, addressOf } from './accounts.js';
import { hex, utf8 } from './bytes.js';
import type { Client } from './client.js';
import { check } from './errors.js';
import { checkFields } from './json.js';
import { pause } from './http.js';
import { isSafeKey } from './keys.js';
import type { Sender } from './sender.js';
import type { SendOptions } from './content.js';
import type { Application, CallOptions, Int, Untyped } from './types.js';
import type { WalletSigner } from './wallet.js';

/**
 * An entry of "bridges" in genesis.json. Take it from a source that you trust, because deposits are sent to the
 * contract that it names.
 */
export interface BridgeConfig {
  name: string;
  chain_id: number;
  contract: string;
  assets: { asset: string; token: string }[];
}

export interface BridgeOptions {
  /**
   * The finality setting of the bridge's listeners: a block tag, or a number of confirmations. The default is
   * "finalized".
   */
  finality?: 'finalized' | 'safe' | 'latest' | number;
  /** The interval at which states are polled, in milliseconds. The default is 2000. */
  pollMs?: number;
}

export interface DepositState {
  /** "disputed" means that the events that the chain has executed differ from the contract's event history. */
  state: 'pending' | 'mined' | 'final' | 'credited' | 'failed' | 'disputed';
  /** In the state "mined", how many more external blocks must become final. */
  blocks_left?: number;
}

export interface WithdrawalState {
  /** The payout ID, as 64 hex digits. */
  payout: string;
  /**
   * "conflict" means that the contract made a different payment under the payout ID, and that the account has been
   * refunded. "unmatched" means that the contract has paid, but that a rollback has undone the withdrawal.
   */
  state: 'open' | 'approved' | 'paid' | 'returned' | 'conflict' | 'unmatched';
  /** The block and the transaction on the external chain that completed the withdrawal. */
  external_block?: number;
  external_tx?: string;
}

/** A bridge as reported by a node. */
interface BridgeStatus extends BridgeConfig {
  events: Int;
  history: string;
  at: number;
  stopped?: boolean;
  closed?: boolean;
}

interface Log {
  address: string;
  topics: string[];
  data: string;
  transactionHash: string;
}

// ABI encoding for the calls and events of Bridge.sol and ERC-20.
const hashOf = (signature: string) => `0x${hex(keccak_256(utf8(signature)))}`;
const call = (signature: string, ...args: (Int | string)[]) => hashOf(signature).slice(0, 10) + args.map(word).join('');
const depositEvent = 'Deposit(uint64,bytes32,address,uint256,bytes32)';
const doneEvent = 'Done(uint64,bytes32,address,bool,address,address,uint256,uint256,bytes32)';

const quantity = (n: Int) => `0x${n.toString(16)}`;
const word = (n: Int | string) => BigInt(n).toString(16).padStart(64, '0');

/**
 * Moves assets between a wallet and the chain. Amounts are in the asset's smallest unit, such as wei. Deposit and
 * withdrawal states come from a single node and the wallet's provider, without a proof; use `client.account` to prove a
 * balance. Errors from the wallet, such as the user declining a request, are thrown unchanged.
 */
export class Bridge<A extends Application = Untyped> {
  /** Sends transactions on the baton chain from the wallet's account. */
  readonly sender: Sender<A>;

  readonly #client: Client<A>;
  readonly #wallet: WalletSigner;
  readonly #config: BridgeConfig;
  readonly #options: BridgeOptions;

  constructor(client: Client<A>, wallet: WalletSigner, config: BridgeConfig, options: BridgeOptions = {}) {
    this.sender = client.sender(wallet);
    this.#client = client;
    this.#wallet = wallet;
    this.#config = { ...config, contract: addressOf(config.contract) };
    this.#options = options;
  }

  /**
   * Asks the wallet to send a deposit, and returns the hash of the external transaction. `to` is the account to credit,
   * and defaults to the wallet's own account. For a token, the wallet is first asked to approve an allowance for this
   * amount.
   */
  async deposit(what: { asset: string; amount: string | bigint; to?: string }, options?: CallOptions): Promise<string> {
    checkFields(what, ['asset', 'amount', 'to']);
    const { name, contract, chain_id, assets } = this.#config;
    const token = assets.find((a) => a.asset === what.asset)?.token;
    check(token !== undefined, `bridge ${name} has no such asset`);
    const amount = amountOf(what.amount);
    const to = accountOf(what.to ?? this.#wallet.address);
    const ownable = to.startsWith('0'.repeat(24)) ? BigInt(`0x${to}`) > 0n : isOwnable(to);
    check(ownable && to !== accountOf(contract), 'nobody can own this account');
    const { stopped, closed } = await this.#fetchStatus(options);
    check(!closed, `bridge ${name} is closed to deposits`);
    check(!stopped, `bridge ${name} is stopped`);
    if (!(await this.#onChain())) await this.#rpc('wallet_switchEthereumChain', { chainId: quantity(chain_id) });
    await this.#checkChain();
    const ether = BigInt(token) === 0n;
    if (!ether) await this.#allow(token, amount, options);
    const data = call('deposit(bytes32,address,uint256)', `0x${to}`, token, amount);
    return this.#send(contract, data, ether ? amount : 0n);
  }

  /**
   * Opens a withdrawal and returns its payout ID. `to` is the external address to pay, and defaults to the wallet's
   * address. The chain rejects the withdrawal if the amount after the fee is less than `minReceived`.
   */
  async withdraw(
    what: { asset: string; amount: string | bigint; to?: string; minReceived?: string | bigint },
    options?: SendOptions,
  ): Promise<string> {
    checkFields(what, ['asset', 'amount', 'to', 'minReceived']);
    const message = {
      type: 'withdraw',
      bridge: this.#config.name,
      to: addressOf(what.to ?? this.#wallet.address),
      asset: what.asset,
      amount: `${amountOf(what.amount)}`,
      ...(what.minReceived === undefined ? {} : { min_received: `${amountOf(what.minReceived)}` }),
    };
    const { events } = await this.sender.send([message as any], options);
    const all = events as { type: string; fields: any }[];
    return all.findLast((e) => e.type === 'bridge.withdrawal')!.fields.payout;
  }

  /** Returns the state of a deposit, given the hash of its transaction on the external chain. */
  async depositState(tx: string, options?: CallOptions): Promise<DepositState> {
    await this.#checkChain();
    const receipt = await this.#receipt(tx);
    if (!receipt) return { state: 'pending' };
    const { events, history, at } = await this.#fetchStatus(options);
    const { contract } = this.#config;
    const log = receipt.logs.findLast(
      (l) => l.address.toLowerCase() === contract && l.topics[0] === hashOf(depositEvent),
    );
    if (!log) return { state: 'failed' };
    const head = await this.#number('latest');
    if (BigInt(log.topics[1]) <= events && at <= head) {
      const request = { to: contract, data: call('historyUpTo(uint64)', events) };
      const reply = await this.#rpc<string>('eth_call', request, quantity(head));
      check(reply.length === 2 + 3 * 64, 'the provider did not return the contract history');
      return { state: reply.endsWith(history) ? 'credited' : 'disputed' };
    }
    const { finality = 'finalized' } = this.#options;
    const final = typeof finality === 'number' ? head - finality : await this.#number(finality);
    const left = Number(receipt.blockNumber) - final;
    return left > 0 ? { state: 'mined', blocks_left: left } : { state: 'final' };
  }

  /**
   * Returns the state of a withdrawal, given its payout ID. Throws if the node reports it as completed but the
   * contract's events do not confirm that.
   */
  async withdrawalState(payout: string, options?: CallOptions): Promise<WithdrawalState> {
    check(/^[0-9a-f]{64}$/.test(payout), 'a payout ID must be 64 hex digits');
    const path = `/v1/bridges/${this.#config.name}/payouts/${payout}`;
    const { state, external_block } = await this.#client.unverified<WithdrawalState>(path, options);
    if (state === 'open' || state === 'approved') return { payout, state };
    await this.#checkChain();
    const at = quantity(external_block!);
    const topics = [[hashOf(doneEvent)], null, [`0x${payout}`]];
    const filter = { address: this.#config.contract, fromBlock: at, toBlock: at, topics };
    const [done] = await this.#rpc<Log[]>('eth_getLogs', filter);
    const shown = done?.data.startsWith(`0x${word(state === 'returned' ? 0 : 1)}`) ?? false;
    check(shown, `the contract does not confirm that the withdrawal is ${state}`);
    return { payout, state, external_block, external_tx: done.transactionHash };
  }

  /** Yields each new state of a deposit, until it is credited, failed or disputed. */
  followDeposit(tx: string, options?: CallOptions): AsyncGenerator<DepositState, void> {
    return this.#follow(() => this.depositState(tx, options), ['credited', 'failed', 'disputed'], options);
  }

  /** Yields each new state of a withdrawal, until the contract has completed it. */
  followWithdrawal(payout: string, options?: CallOptions): AsyncGenerator<WithdrawalState, void> {
    const ends = ['paid', 'returned', 'conflict', 'unmatched'];
    return this.#follow(() => this.withdrawalState(payout, options), ends, options);
  }

  /**
   * Polls `read` and yields each new state. Providers fail occasionally, so it throws only after ten consecutive
   * errors.
   */
  async *#follow<S extends { state: string; blocks_left?: number }>(
    read: () => Promise<S>,
    ends: string[],
    options?: CallOptions,
  ): AsyncGenerator<S, void> {
    for (let last: S | undefined, failures = 0; ; await this.#wait(options)) {
      const now = await read().catch((e) => (++failures < 10 ? undefined : Promise.reject(e)));
      if (!now) continue;
      failures = 0;
      if (now.state !== last?.state || now.blocks_left !== last.blocks_left) yield now;
      if (ends.includes(now.state)) return;
      last = now;
    }
  }

  async #wait({ signal }: CallOptions = {}) {
    await pause(signal, this.#options.pollMs ?? 2000);
    signal?.throwIfAborted();
  }

  async #fetchStatus(options?: CallOptions): Promise<BridgeStatus> {
    const { name, contract } = this.#config;
    const { bridges } = await this.#client.unverified<{ bridges: BridgeStatus[] }>('/v1/bridges', options);
    const bridge = bridges.find((b) => b.name === name);
    check(bridge?.contract.toLowerCase() === contract, `the chain has no bridge ${name} with the contract ${contract}`);
    return bridge!;
  }

  async #allow(token: string, amount: bigint, options?: CallOptions) {
    const spender = this.#config.contract;
    const request = { to: token, data: call('allowance(address,address)', this.#wallet.address, spender) };
    const allowed = async () => BigInt(await this.#rpc<string>('eth_call', request, 'latest'));
    const before = await allowed();
    if (before >= amount) return;
    // Some tokens require an allowance to be reset to zero before it is changed.
    for (const next of before > 0n ? [0n, amount] : [amount]) {
      const tx = await this.#send(token, call('approve(address,uint256)', spender, next), 0n);
      // Poll the allowance rather than the receipt, because the hash changes if the user speeds up the transaction.
      while ((await allowed()) !== next) {
        check((await this.#receipt(tx))?.status !== '0x0', 'the token contract rejected the allowance');
        await this.#wait(options);
      }
    }
  }

  /**
   * Sends a transaction from the wallet, after checking that the wallet is on the right chain. On another chain the
   * same address may have no contract, and the funds would be lost.
   */
  async #send(to: string, data: string, value: bigint): Promise<string> {
    await this.#checkChain();
    const chainId = quantity(this.#config.chain_id);
    return this.#rpc('eth_sendTransaction', { from: this.#wallet.address, to, data, value: quantity(value), chainId });
  }

  async #onChain(): Promise<boolean> {
    return Number(await this.#rpc('eth_chainId')) === this.#config.chain_id;
  }

  async #checkChain() {
    check(await this.#onChain(), `the wallet is not on chain ${this.#config.chain_id}`);
  }

  #receipt(tx: string) {
    return this.#rpc<{ status: string; blockNumber: string; logs: Log[] } | null>('eth_getTransactionReceipt', tx);
  }

  async #number(tag: string): Promise<number> {
    return Number((await this.#rpc<{ number: string }>('eth_getBlockByNumber', tag, false)).number);
  }

  #rpc<T>(method: string, ...params: unknown[]): Promise<T> {
    return this.#wallet.provider.request({ method, params }) as Promise<T>;
  }
}

function amountOf(value: string | bigint): bigint {
  check(typeof value !== 'number' || Number.isSafeInteger(value), `amount ${value} may be rounded: use a bigint`);
  check(/^[1-9]\d*$/.test(`${value}`) && BigInt(value) < 2n ** 256n, 'an amount must be a positive 256-bit integer');
  return BigInt(value);
}

/** Reports whether 64 hex digits are a usable public key, and not an address that was padded on the wrong side. */
const isOwnable = (key: string) => isSafeKey(key) && !key.endsWith('0'.repeat(24));
