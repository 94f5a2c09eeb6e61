// Package ethwire implements the Ethereum encodings that the bridge needs: RLP, EIP-1559 transactions, and the hex
// values of JSON-RPC.
//
// The binary decoders reject trailing bytes and non-canonical encodings, and check lengths before they allocate.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package ethwire
