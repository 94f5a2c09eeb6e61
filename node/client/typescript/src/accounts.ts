import { keccak_256 } from '@noble/hashes/sha3.js';
import { hex, utf8 } from './bytes.js';
import { check } from './errors.js';

/** Returns an address in lower case. If it has letters of both cases, they must be its checksum (EIP-55). */
export function addressOf(text: string): string {
  check(/^0x[0-9a-f]{40}$/i.test(text), 'an address has 0x and 40 hex digits');
  const digits = text.slice(2);
  const lower = digits.toLowerCase();
  if (digits !== lower && digits !== digits.toUpperCase()) {
    const sum = hex(keccak_256(utf8(lower)));
    const right = [...lower].map((digit, i) => (sum[i] >= '8' ? digit.toUpperCase() : digit)).join('');
    check(digits === right, 'the address has a typing error: its checksum is wrong');
  }
  return `0x${lower}`;
}

/** Returns the id of an account as messages have it, from 64 hex digits or from the 0x address of a wallet. */
export function accountOf(text: string): string {
  if (text.startsWith('0x')) return addressOf(text).slice(2).padStart(64, '0');
  check(/^[0-9a-f]{64}$/i.test(text), 'an account has 64 hex digits, or is a 0x address');
  return text.toLowerCase();
}
