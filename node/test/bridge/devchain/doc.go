// Package devchain simulates a small Ethereum chain for demos and tests. It serves the subset of Ethereum's JSON-RPC
// API that package evm uses. There is no virtual machine: the bridge contract and one ERC-20 token are reimplemented
// in Go. A differential test in node/test/bridge/evmtest checks them against the compiled contract.
//
//	c, err := devchain.New(devchain.Config{})
//	go c.Serve(ctx, listener)                   // or http.Serve(listener, c), and c.Mine() for each block
//	client, err := evm.New(evm.Config{URLs: …, ChainID: devchain.ChainID, Key: devchain.Key(0), …})
//
// A [Provider] adds the limits and errors of a hosted provider.
//
// Gas is free. The private keys are publicly known, so a devchain must never hold anything of value.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package devchain
