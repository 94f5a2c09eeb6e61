// Package testnet tests baton-validator on a real CometBFT testnet with four validators. Three are ordinary
// validators. The fourth consists of three machines that share one key, each running an unmodified CometBFT node and a
// signer.
//
//	the other validators ── network ── node a ── witness ── signer a ── network ── signers b and c
//
// The network is a proxy for all traffic that leaves a machine, and can partition a machine from the rest. The witness
// is a proxy between each node and its signer, which records every signature. At the end of a test, checkSignatures
// looks for double signs by comparing the recorded signatures with each other and with all blocks.
//
// The tests require Linux, where each machine can have its own loopback address, but do not need root. They build
// CometBFT in the version given by COMETBFT_VERSION. To use prebuilt binaries, set COMETBFT, GAIAD, HORCRUX or ETCD to
// their paths.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package testnet
