// Tests the requests that a Bridge sends to a wallet. node/test/browser has end-to-end tests with real nodes.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { keccak_256 } from '@noble/hashes/sha3.js';
import { Bridge } from '../dist/index.js';

const [address, contract, token] = ['11', '22', '33'].map((byte) => `0x${byte.repeat(20)}`);
const word = (n) => BigInt(n).toString(16).padStart(64, '0');
const config = { name: 'eth', chain_id: 7, contract, assets: [{ asset: 'TOK', token }] };

// setUp returns a bridge and the transactions that its wallet has sent. The arguments override the default responses.
function setUp(ofWallet = {}, ofNode = {}) {
  const sent = [];
  const answers = {
    eth_chainId: '0x7',
    eth_call: '0x5',
    eth_getTransactionReceipt: null,
    eth_getBlockByNumber: { number: '0x20' },
    ...ofWallet,
  };
  async function request({ method, params: [first] }) {
    if (method !== 'eth_sendTransaction') return answers[method];
    if (first.to === token) answers.eth_call = `0x${first.data.slice(-64)}`;
    return `0x${sent.push([first.to, first.data, first.value])}`;
  }
  const bridges = [{ ...config, events: 1, at: 1, history: word(9), ...ofNode }];
  const client = { sender() {}, unverified: async () => ({ bridges, ...ofNode }) };
  return { sent, bridge: new Bridge(client, { address, provider: { request } }, config, { finality: 12, pollMs: 1 }) };
}

test('a deposit of a token allows exactly its amount, from zero', async () => {
  const { bridge, sent } = setUp();
  await bridge.deposit({ asset: 'TOK', amount: 100n });
  assert.deepEqual(sent, [
    [token, `0x095ea7b3${word(contract)}${word(0)}`, '0x0'],
    [token, `0x095ea7b3${word(contract)}${word(100)}`, '0x0'],
    [contract, sent[2][1].slice(0, 10) + word(address) + word(token) + word(100), '0x0'],
  ]);
});

test('the wallet sends nothing that would be lost', async () => {
  for (const [problem, what, ofWallet, ofNode] of [
    [/not on chain 7/, {}, { eth_chainId: '0x1' }],
    [/no bridge eth with the contract/, {}, {}, { contract: token }],
    [/stopped/, {}, {}, { stopped: true }],
    [/closed to deposits/, {}, {}, { closed: true }],
    [/no such asset/, { asset: 'ETH' }],
    [/positive 256-bit integer/, { amount: '1.5' }],
    ...[contract, word(0), 'ab'.repeat(32), address.slice(2).padEnd(64, '0')].map((to) => [/nobody can own/, { to }]),
  ]) {
    const { bridge, sent } = setUp(ofWallet, ofNode);
    await assert.rejects(bridge.deposit({ asset: 'TOK', amount: '100', ...what }), problem);
    assert.deepEqual(sent, []);
  }
});

test('a deposit is credited only if the chain has the history of the contract', async () => {
  const event = Buffer.from('Deposit(uint64,bytes32,address,uint256,bytes32)');
  const topic = `0x${Buffer.from(keccak_256(event)).toString('hex')}`;
  const log = { address: contract, topics: [topic, `0x${word(2)}`], data: `0x${word(100)}${word(9)}` };
  for (const [want, block, from, ofNode] of [
    [{ state: 'mined', blocks_left: 12 }, '0x20', contract],
    [{ state: 'final' }, '0x14', contract],
    [{ state: 'failed' }, '0x14', token],
    [{ state: 'credited' }, '0x14', contract, { events: 2 }],
    [{ state: 'disputed' }, '0x14', contract, { events: 2, history: word(8) }],
  ]) {
    const receipt = { blockNumber: block, logs: [{ ...log, address: from }] };
    const history = `0x${word(0)}${word(2)}${word(9)}`;
    const { bridge } = setUp({ eth_getTransactionReceipt: receipt, eth_call: history }, ofNode);
    assert.deepEqual(await bridge.depositState('0x1'), want);
  }
});

const payout = 'ab'.repeat(32);

test('a withdrawal that the contract has paid is not returned because a node says so', async () => {
  const logs = { eth_getLogs: [{ data: `0x${'1'.padStart(64, '0')}`, transactionHash: '0x5' }] };
  const stateOf = (state) => setUp(logs, { state, external_block: 3 }).bridge.withdrawalState(payout);
  await assert.rejects(stateOf('returned'), /does not confirm that the withdrawal is returned/);
  assert.deepEqual(await stateOf('paid'), { payout, state: 'paid', external_block: 3, external_tx: '0x5' });
});

test('a withdrawal is not paid because a node says so', async () => {
  const { bridge } = setUp({ eth_getLogs: [] }, { state: 'paid', external_block: 3 });
  await assert.rejects(bridge.withdrawalState(payout), /does not confirm that the withdrawal is paid/);
});

test('a rounded amount or a misspelled field is refused before the wallet is asked', async () => {
  const { bridge, sent } = setUp();
  await assert.rejects(bridge.deposit({ asset: 'TOK', amount: 1e18 + 1 }), /may be rounded/);
  await assert.rejects(bridge.withdraw({ asset: 'TOK', amount: 1e18 + 1 }), /may be rounded/);
  await assert.rejects(bridge.deposit({ asset: 'TOK', amount: 1n, receiver: token }), /unknown field receiver/);
  await assert.rejects(bridge.withdraw({ asset: 'TOK', amount: 2n, min_received: 1n }), /unknown field min_received/);
  assert.deepEqual(sent, []);
});

test('a wallet on another chain confirms nothing', async () => {
  const { bridge } = setUp({ eth_chainId: '0x1' }, { state: 'paid', external_block: 3 });
  await assert.rejects(bridge.depositState('0x1'), /not on chain 7/);
  await assert.rejects(bridge.withdrawalState(payout), /not on chain 7/);
});

test('a wallet that changes its chain during a deposit sends nothing more', async () => {
  const { bridge, sent } = setUp({ eth_chainId: { valueOf: () => (sent.length === 0 ? 7 : 1) } });
  await assert.rejects(bridge.deposit({ asset: 'TOK', amount: 100n }), /not on chain 7/);
  assert.equal(sent.length, 1);
});

test('the log of another event confirms nothing', async () => {
  const log = { address: contract, topics: [`0x${word(0)}`, `0x${word(2)}`], data: `0x${word(0)}` };
  const ofWallet = { eth_getLogs: [log], eth_getTransactionReceipt: { blockNumber: '0x14', logs: [log] } };
  const { bridge } = setUp(ofWallet, { state: 'paid', external_block: 3 });
  assert.deepEqual(await bridge.depositState('0x1'), { state: 'failed' });
  await assert.rejects(bridge.withdrawalState(payout), /does not confirm/);
});

test('an address with a wrong checksum is refused', async () => {
  const deposit = (to) => setUp().bridge.deposit({ asset: 'TOK', amount: 1n, to });
  await deposit('0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed');
  await assert.rejects(deposit('0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee'), /invalid checksum/);
});
