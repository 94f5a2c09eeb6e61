import { keccak_256 } from '@noble/hashes/sha3.js';
import { hex, utf8 } from './bytes.js';
import { check } from './errors.js';

/**
 * Validates an Ethereum address and returns it in lower case. A mixed-case address must have a valid EIP-55 checksum.
 */
export function addressOf(text: string): string {
  check(/^0x[0-9a-f]{40}$/i.test(text), 'an address must be 0x followed by 40 hex digits');
  const digits = text.slice(2);
  const lower = digits.toLowerCase();
  if (digits !== lower && digits !== digits.toUpperCase()) {
    const sum = hex(keccak_256(utf8(lower)));
    const checksummed = [...lower].map((digit, i) => (sum[i] >= '8' ? digit.toUpperCase() : digit)).join('');
    check(digits === checksummed, 'the address has an invalid checksum: check it for typos');
  }
  return `0x${lower}`;
}

/** Returns an account ID in the form that messages use, given 64 hex digits or a wallet's 0x address. */
export function accountOf(text: string): string {
  if (text.startsWith('0x')) return addressOf(text).slice(2).padStart(64, '0');
  check(/^[0-9a-f]{64}$/i.test(text), 'an account must be 64 hex digits or a 0x address');
  return text.toLowerCase();
}
