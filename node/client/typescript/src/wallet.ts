import { hex, unhex } from './bytes.js';
import { check } from './errors.js';
import type { Signer } from './keys.js';

/** A wallet by EIP-1193, such as `window.ethereum`. */
export interface EthereumProvider {
  request(call: { method: string; params?: unknown[] }): Promise<unknown>;
}

export interface WalletSigner extends Signer {
  readonly provider: EthereumProvider;
  /** 0x and 40 hex digits. The id of the account is 24 zeros and these digits. */
  readonly address: string;
}

/**
 * Returns the key of an address in an Ethereum wallet, by default of the one that the user selects. The wallet shows
 * each payload as text. Only chains with a bridge accept such keys.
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
      const answer = await provider.request({ method: 'personal_sign', params: [`0x${hex(message)}`, own] });
      const signature = unhex(String(answer).slice(2).toLowerCase(), 65);
      if (signature[64] % 27 === 1) signature[32] |= 0x80; // EIP-2098 has the parity in the top bit of s
      return hex(signature.subarray(0, 64));
    },
  };
}
