package sim

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/localnet/checker"
)

// This file supports plans in which the processors prune blocks within moments (Plan.Retention). The final checks need
// the whole chain, so the simulator copies each block before it is pruned.

// shortenRetention sets a retention period, and keeps checkpoints from holding many older blocks.
func shortenRetention(s *settings.Sections, period time.Duration) {
	s.Retention = settings.UnsafeRetention(period)
	s.State.Keep = 1
	s.State.CheckpointBlocks = 5
}

// pruned reports whether all running processors have pruned block h.
func (c *cluster) pruned(h block.Height) bool {
	return !slices.ContainsFunc(c.machines, func(m *machine) bool {
		n := m.node()
		return n != nil && n.Status().Base <= h
	})
}

// blockArchive maps the height of every final block to its *api.Block.
type blockArchive struct{ sync.Map }

// archiver is a service that copies a processor's final blocks to the archive. Like an indexer, it holds the blocks
// that it has not read yet.
type archiver struct {
	c     *cluster
	chain *execution.FinalChain
}

func (c *cluster) attachArchiver(n *processor.Node) error {
	n.FinalChain().KeepBlocksAbove(0)
	return n.AddService(archiver{c, n.FinalChain()})
}

func (a archiver) Run(ctx context.Context) {
	for h := block.Height(0); ; h++ {
		st, err := a.chain.Wait(ctx, h)
		if err != nil {
			return
		}
		// If this node has skipped the block with a snapshot, another node has copied it.
		if f, err := a.chain.Final(h); err == nil {
			first, _ := a.c.archive.LoadOrStore(h, api.NewBlock(f, st.Signers()))
			if hash := first.(*api.Block).Hash; hash != f.Block.Hash() {
				a.c.reportProblem("I8: block %d is %s on one node and %s on another", h, hash, f.Block.Hash())
			}
		}
		a.chain.KeepBlocksAbove(h)
	}
}

func (archiver) Close() error                     { return nil }
func (archiver) Describe(chan<- *prometheus.Desc) {}
func (archiver) Collect(chan<- prometheus.Metric) {}

// archiveReader reads a node's latest block from the node, and the older blocks from the archive if they are there.
type archiveReader struct {
	checker.Reader
	m *machine
}

func (r archiveReader) Blocks(ctx context.Context, from block.Height, limit int) ([]*api.Block, error) {
	//nolint:contextcheck // height does not block
	if b, ok := r.m.c.archive.Load(from); ok && from < r.m.height() {
		return []*api.Block{b.(*api.Block)}, nil
	}
	return r.Reader.Blocks(ctx, from, limit)
}

// source returns the machine as the final checks see it. cl must be a client of only this machine.
func (m *machine) source(cl checker.Reader) checker.Source {
	return checker.Source{ID: m.id, Client: archiveReader{cl, m}}
}
