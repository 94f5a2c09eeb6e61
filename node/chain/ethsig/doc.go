// Package ethsig implements Ethereum keys, addresses and signatures. It is the only package that imports secp256k1 or
// legacy Keccak.
//
// # Signatures
//
// Signatures use the compact 64-byte form of EIP-2098: r || s, with the y parity stored in the top bit of s. As in
// Ethereum transactions, a signature whose s exceeds half the group order is rejected. This prevents malleability:
// nobody can derive a second valid signature without the key.
//
// The set of signatures that [Recover] accepts is consensus-critical. Changing it requires a new chain version.
package ethsig
