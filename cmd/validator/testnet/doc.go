// Package testnet tests baton-validator in a real CometBFT testnet of four validators. Three of them are ordinary ones.
// The fourth is three machines with one key, each with an unmodified CometBFT node and a signer.
//
//	the other validators ── network ── node a ── witness ── signer a ── network ── signers b and c
//
// The network carries everything that leaves a machine, and can cut one off. The witness forwards the requests of a
// node and the answers of its signer, and records every signature. At the end the judge compares these signatures with
// each other and with all blocks.
//
// The tests need Linux, where each machine has its own loopback address, but no root. They build CometBFT;
// COMETBFT_VERSION selects the version. COMETBFT, GAIAD, HORCRUX and ETCD are the paths of programs that were built
// before.
package testnet
