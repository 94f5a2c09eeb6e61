package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/chain"
)

// start times node.New with a store that contains many blocks.
func start(ctx context.Context, o options) (err error) {
	w, err := newTestChain(o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(w.dir)) }()
	t := time.Now()
	executed := w.sections.State.CheckpointBlocks / 2
	if err := w.chain(ctx, o.blocks-executed); err != nil {
		return err
	}
	for range executed {
		txs, err := w.transfers(1, func() chain.PublicKey { return account(1) })
		if err != nil {
			return err
		}
		done := make(chan error, 1)
		if _, err := w.build(txs, func(err error) { done <- err }); err != nil {
			return err
		}
		if err := <-done; err != nil {
			return err
		}
	}
	root := w.st.Root()
	u, err := w.store.DiskUsage()
	if err != nil {
		return err
	}
	if err := w.store.Close(); err != nil {
		return err
	}
	fmt.Printf("%d blocks, %d of them after the checkpoint, created in %.0f s; %d bytes per block\n",
		o.blocks, executed, secondsSince(t), u.StoreBytes/uint64(o.blocks))
	for range 3 {
		t := time.Now()
		n, err := node.New(w.nodeConfig())
		if err != nil {
			return err
		}
		fmt.Printf("ready after %.0f ms at height %d\n", 1000*secondsSince(t), n.Latest(ctx))
		if n.State().Root() != root || int(n.Latest(ctx)) != o.blocks {
			return errors.New("the node started with a different state")
		}
		if err := n.Close(); err != nil {
			return err
		}
	}
	return nil
}

// chain stores blocks without executing them, and writes a checkpoint at the last block. The checkpoint contains the
// genesis state.
func (t *testChain) chain(ctx context.Context, blocks int) error {
	tip, st, err := t.genesis()
	if err != nil {
		return err
	}
	const group = 500
	for h := 0; h < blocks; {
		var b blockstore.Batch
		for range min(group, blocks-h) {
			h++
			header := tip.Header
			header.Height = block.Height(h)
			header.Parent = tip.Hash()
			header.Proposer = "node1"
			header.Term = 1
			payload := fmt.Appendf(nil, `{"chain_id":"bench","number":%d,"padding":"%0160d"}`, h, h)
			tip = block.New(header, []*block.Tx{{Payload: payload, Signature: block.Signature{1}}})
			b.Append = append(b.Append, tip)
			b.Signed = append(b.Signed, blockstore.Signed{
				Height: block.Height(h), Hash: tip.Hash(),
				Signature: block.Signature{1},
			})
		}
		b.Commit = &blockstore.Commit{
			Height: block.Height(h), Hash: tip.Hash(), CTerm: 1,
			From: b.Append[0].Header.Height,
		}
		if err := t.enqueue(b); err != nil {
			return err
		}
	}
	if _, err := t.store.SaveState(ctx, st.Map().Freeze(), block.Height(blocks), tip.Hash()); err != nil {
		return err
	}
	return t.load()
}

// nodeConfig returns the config of a single node that uses the store.
func (t *testChain) nodeConfig() node.Config {
	cfg := node.DefaultConfig()
	cfg.ID = "node1"
	cfg.DataDir = filepath.Join(t.dir, "data")
	cfg.Genesis = t.gen
	cfg.ProcessorKey = t.proc
	cfg.Sections = t.sections
	cfg.Logger = zerolog.Nop()
	cfg.NodeKey = seeded(3, 0)
	cfg.Listen = "127.0.0.1:0"
	cfg.Election.MaxVoters = 1
	cfg.API.Listen = "127.0.0.1:0"
	return cfg
}
