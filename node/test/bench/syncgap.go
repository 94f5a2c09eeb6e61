package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
	"github.com/baton-ha/baton/node/test/internal/aged"
	"github.com/baton-ha/baton/node/test/internal/aged/agedcluster"
)

const (
	// gapBlocks is how many blocks the follower misses.
	gapBlocks = 2000
	// gapAccounts is the size of the state, which is the same for every chain length.
	gapAccounts = 10_000
)

// measureGap measures the cost of a short outage, which should not depend on the chain's length.
func (b *syncBench) measureGap(ctx context.Context) error {
	// With the default interval, the follower may replay so many blocks that it no longer needs a snapshot.
	env := []string{fmt.Sprint("BATON_STATE_CHECKPOINT_BLOCKS=", awayCheckpointBlocks)}
	return b.withClusters(ctx, env, func() error {
		return b.runSteps(ctx, syncStep{1, b.age}, syncStep{b.rounds, b.gap})
	})
}

// age gives a new cluster a long chain.
func (b *syncBench) age(ctx context.Context, s *system) error {
	s.nonces = make([]uint64, 1) // account 0 sends the payments that the follower misses
	if err := agedcluster.Age(ctx, s.Cluster, config.Program{Name: "baton"}, []chain.App{chain.Ledger()}, aged.Options{
		Blocks: b.blocks, Messages: aged.Transfers(b.blocks, b.accounts), Sender: load.Key(1), Until: time.Now(),
	}); err != nil {
		return err
	}
	return s.start(ctx)
}

// gap stops a follower for gapBlocks blocks, and waits until it has the whole chain again.
func (b *syncBench) gap(ctx context.Context, s *system) error {
	c, err := newCatchUp(ctx, s)
	if err != nil {
		return err
	}
	stopProcess(c.node.Process())
	if err := s.grow(ctx, c.others.Nodes[0], gapBlocks); err != nil {
		return err
	}
	sentBefore, err := c.others.syncBytesSent(ctx)
	if err != nil {
		return err
	}
	ready, err := c.start(ctx)
	if err != nil {
		return err
	}
	_ = localnet.Sleep(ctx, 2*time.Second) // until then, the node may still report its history from before the snapshot
	if _, err := c.await(ctx, "have all blocks", func(api.Status) (bool, error) {
		type member struct {
			ID   string
			Base uint64
		}
		var cluster struct{ Members []member }
		err := c.node.GetJSON(ctx, requestTimeout, "/v1/cluster", &cluster)
		return slices.ContainsFunc(cluster.Members, func(m member) bool {
			return m.ID == c.node.ID && m.Base <= 1
		}), err
	}); err != nil {
		return err
	}
	sent, sentErr := c.others.syncBytesSent(ctx)
	replicated, err := c.node.Metric(ctx, "baton_peer_received_bytes_total")
	snapshot, snapshotErr := c.node.Metric(ctx, "baton_sync_received_bytes_total")
	b.recordCost(s, "gap", ready)
	b.record(s, "gap: downloaded, MB", float64(replicated+sent-sentBefore)/1e6)
	b.record(s, "gap: size of the snapshot, kB", float64(snapshot)/1e3)
	return errors.Join(err, sentErr, snapshotErr)
}

// syncBytesSent returns how many bytes the nodes have sent for snapshots and backfills. The receiver's peer metrics
// do not include these bytes.
func (s *system) syncBytesSent(ctx context.Context) (total int, err error) {
	for _, n := range s.Nodes {
		sent, err := n.Metric(ctx, "baton_sync_sent_bytes_total")
		if err != nil {
			return 0, err
		}
		total += sent
	}
	return total, nil
}
