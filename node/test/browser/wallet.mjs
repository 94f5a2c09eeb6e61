// A stand-in for an Ethereum wallet such as MetaMask. It approves every request, and signs with a single key.
import { createRequire } from 'node:module';
import path from 'node:path';
import { clientDir } from './tools.mjs';

const resolve = createRequire(path.join(clientDir, 'package.json')).resolve;
const { secp256k1 } = await import(resolve('@noble/curves/secp256k1.js'));
const { keccak_256 } = await import(resolve('@noble/hashes/sha3.js'));

const bytes = (text) => Buffer.from(text.replace(/^0x/, ''), 'hex');
const text = (data) => `0x${Buffer.from(data).toString('hex')}`;

function number(n) {
  const digits = BigInt(n) === 0n ? '' : BigInt(n).toString(16);
  return bytes(digits.length % 2 ? `0${digits}` : digits);
}

function rlp(item) {
  const list = Array.isArray(item);
  const body = list ? Buffer.concat(item.map(rlp)) : item;
  if (!list && body.length === 1 && body[0] < 0x80) return body;
  const base = list ? 0xc0 : 0x80;
  const size = number(body.length);
  const head = body.length < 56 ? [base + body.length] : [base + 55 + size.length, ...size];
  return Buffer.concat([Buffer.from(head), body]);
}

// newWallet returns an EIP-1193 provider. It is initially connected to a different chain than rpc.
export function newWallet(rpc, secret) {
  const key = bytes(secret);
  const address = text(keccak_256(secp256k1.getPublicKey(key, false).subarray(1)).subarray(12));
  let chainId = '0x1';

  async function ask(method, ...params) {
    const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params });
    const { result, error } = await (await fetch(rpc, { method: 'POST', body })).json();
    if (error) throw new Error(error.message);
    return result;
  }

  function sign(...parts) {
    const signed = secp256k1.sign(keccak_256(Buffer.concat(parts)), key, { prehash: false, format: 'recovered' });
    return { parity: signed[0], r: signed.subarray(1, 33), s: signed.subarray(33) };
  }

  const own = {
    eth_requestAccounts: () => [address],
    eth_chainId: () => chainId,
    wallet_switchEthereumChain: (to) => void (chainId = to.chainId),
    personal_sign(message) {
      const prefix = Buffer.from(`\x19Ethereum Signed Message:\n${bytes(message).length}`);
      const { parity, r, s } = sign(prefix, bytes(message));
      return text([...r, ...s, 27 + parity]);
    },
    async eth_sendTransaction(tx) {
      const nonce = await ask('eth_getTransactionCount', address, 'pending');
      const numbers = [chainId, nonce, 1e9, 1e10, await ask('eth_estimateGas', tx)].map(number);
      const fields = [...numbers, bytes(tx.to), number(tx.value), bytes(tx.data), []];
      const { parity, r, s } = sign(bytes('02'), rlp(fields));
      return ask('eth_sendRawTransaction', text([2, ...rlp([...fields, ...[parity, text(r), text(s)].map(number)])]));
    },
  };
  return {
    address,
    request: async ({ method, params = [] }) => (own[method] ? own[method](...params) : ask(method, ...params)),
  };
}
