// Package ethwire has the parts of Ethereum's encodings that bridges use: RLP, transactions of EIP-1559, and hex values
// in JSON.
//
// All decoders refuse trailing bytes and second encodings of one value. They check lengths before they allocate.
package ethwire
