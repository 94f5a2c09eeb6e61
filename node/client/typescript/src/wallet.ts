import { hex, unhex } from './bytes.js';
import { check } from './errors.js';
import type { Signer } from './keys.js';

/** An EIP-1193 wallet provider, such as `window.ethereum`. */
export interface EthereumProvider {
  request(call: { method: string; params?: unknown[] }): Promise<unknown>;
}

export interface WalletSigner extends Signer {
  readonly provider: EthereumProvider;
  /** The address, as 0x followed by 40 hex digits. The account ID is 24 zeros followed by the same digits. */
  readonly address: string;
}

/**
 * Returns a signer for an address in an Ethereum wallet. If `address` is omitted, the user selects one. The wallet
 * displays each payload as text for the user to approve. Only chains with a bridge accept such signatures.
 */
export async function walletSigner(provider: EthereumProvider, address?: string): Promise<WalletSigner> {
  const own = (
    address ??
    ((await provider.request({ method: 'eth_requestAccounts' })) as string[])[0] ??
    ''
  ).toLowerCase();
  check(/^0x[0-9a-f]{40}$/.test(own), 'the wallet has no address');
  return {
    provider,
    address: own,
    publicKey: own.slice(2).padStart(64, '0'),
    async sign(message) {
      const reply = await provider.request({ method: 'personal_sign', params: [`0x${hex(message)}`, own] });
      const signature = unhex(String(reply).slice(2).toLowerCase(), 65);
      if (signature[64] % 27 === 1) signature[32] |= 0x80; // EIP-2098 stores the parity in the top bit of s
      return hex(signature.subarray(0, 64));
    },
  };
}
