// Package devchain is a small external chain for demonstrations and tests. It serves the part of Ethereum's JSON-RPC
// that package evm uses. There is no virtual machine: the bridge's contract and one ERC-20 token are written in Go. A
// test in node/modules/bridge/evmtest compares them with the compiled contract.
//
//	c, err := devchain.New(devchain.Config{})
//	go c.Serve(ctx, listener)                   // or http.Serve(listener, c), and c.Mine() for each block
//	client, err := evm.New(evm.Config{URLs: …, ChainID: devchain.ChainID, Key: devchain.Key(0), …})
//
// Gas is free. The private keys are public, so a devchain must never hold anything of value.
package devchain
