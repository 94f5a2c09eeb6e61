package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
	"github.com/baton-ha/baton/node/test/bench/internal/proc"
)

const (
	// syncTimeout limits how long we wait for a node to catch up.
	syncTimeout = 10 * time.Minute
	// syncPollPause is an extra pause between status requests, because they count towards the node's CPU time.
	syncPollPause = 40 * time.Millisecond
	// awayCheckpointBlocks is a short checkpoint interval, so that a stopped node soon falls several checkpoints
	// behind.
	awayCheckpointBlocks = 100
)

func (b *syncBench) fill(ctx context.Context, s *system) error {
	s.nonces = make([]uint64, load.FillSenders)
	return load.Fill(ctx, chainID, s.addrs(), s.nonces, 0, b.accounts)
}

// addOldBlocks appends blocks that contain one payment each. It stops shortly after a checkpoint, so that an empty node
// has only a few blocks to execute after its state transfer.
func (b *syncBench) addOldBlocks(ctx context.Context, s *system) error {
	st, err := s.await(ctx, true)
	if err != nil {
		return err
	}
	for {
		checkpoint, err := s.Nodes[0].Metric(ctx, "baton_checkpoint_height")
		if err != nil || checkpoint >= int(st.height)+b.blocks {
			return err
		}
		if err := s.grow(ctx, s.Nodes[0], 20); err != nil {
			return err
		}
	}
}

// restart kills a follower and restarts it. It runs while the latest blocks are the large ones that created the
// accounts.
func (b *syncBench) restart(ctx context.Context, s *system) error {
	c, err := newCatchUp(ctx, s)
	if err != nil {
		return err
	}
	c.node.Kill()
	ready, err := c.start(ctx)
	b.record(s, "restart: ready after, s", ready.took.Seconds())
	b.record(s, "restart: CPU of the node, s", ready.receiver)
	return err
}

// measureEmptyFollower starts a follower with an empty data directory.
func (b *syncBench) measureEmptyFollower(ctx context.Context, s *system) error {
	c, err := b.emptyFollower(ctx, s)
	if err != nil {
		return err
	}
	ready, err := c.start(ctx)
	if err != nil {
		return err
	}
	history, err := c.awaitHistory(ctx, b.blocks)
	if err != nil {
		return err
	}
	plain, err := plainCopy(ctx, b.bed.path("copy"), c.stateBytes)
	b.recordCost(s, "empty", ready)
	b.record(s, "empty: state, MB", float64(c.stateBytes)/1e6)
	b.record(s, "empty: a plain copy of the state, s", plain.Seconds())
	b.record(s, "old blocks: blocks per second", float64(b.blocks)/history.took.Seconds())
	b.record(s, "old blocks: CPU of the receiver, s", history.receiver)
	b.record(s, "old blocks: CPU of the senders, s", history.senders)
	return err
}

// measureLaggingFollower stops a follower once five sixths of the accounts exist, and restarts it after the other nodes
// have created the rest.
func (b *syncBench) measureLaggingFollower(ctx context.Context, s *system) error {
	s.nonces = make([]uint64, load.FillSenders)
	most := b.accounts / 6 * 5
	if err := load.Fill(ctx, chainID, s.addrs(), s.nonces, 0, most); err != nil {
		return err
	}
	if err := s.grow(ctx, s.Nodes[0], 5*awayCheckpointBlocks); err != nil {
		return err
	}
	c, err := newCatchUp(ctx, s)
	if err != nil {
		return err
	}
	stopProcess(c.node.Process())
	if err := load.Fill(ctx, chainID, c.others.addrs(), s.nonces, most, b.accounts); err != nil {
		return err
	}
	if err := s.grow(ctx, c.others.Nodes[0], 5*awayCheckpointBlocks); err != nil {
		return err
	}
	ready, err := c.start(ctx)
	b.recordCost(s, "away", ready)
	return err
}

func (b *syncBench) recordCost(s *system, name string, ready cost) {
	b.record(s, name+": ready after, s", ready.took.Seconds())
	b.record(s, name+": CPU of the receiver, s", ready.receiver)
	b.record(s, name+": CPU of the senders, s", ready.senders)
}

// clientsDuringSync measures the latency of payments at the other nodes while an empty node catches up. A single state
// transfer is too short for a meaningful percentile, so the samples of all rounds are pooled. Only the first system is
// measured.
func (b *syncBench) clientsDuringSync(ctx context.Context, s *system) error {
	if s != b.bed.systems[0] {
		return nil
	}
	phases := []string{"before the node starts", "while it fetches the state", "while it fetches old blocks", "after"}
	took := make([][]time.Duration, len(phases))
	for range b.rounds {
		calls, periods, err := b.payDuringSync(ctx, s)
		if err != nil {
			return err
		}
		for i, p := range periods {
			for _, c := range calls {
				if c.ended.After(p.from) && c.startedAt.Before(p.to) {
					took[i] = append(took[i], c.ended.Sub(c.startedAt))
				}
			}
		}
	}
	for i, phase := range phases {
		b.record(s, "clients: p99 "+phase+", ms", percentile(took[i], 99))
	}
	return nil
}

type period struct{ from, to time.Time }

// payDuringSync runs one round of clientsDuringSync. It returns the payments, and the time span of each phase.
func (b *syncBench) payDuringSync(ctx context.Context, s *system) (calls []call, periods []period, err error) {
	const users, rate, connected, quiet = 16, 200, time.Second, 4 * time.Second
	c, err := b.emptyFollower(ctx, s)
	if err != nil {
		return nil, nil, err
	}
	c.others.nonces = s.nonces[:users]
	payers, err := newClients(c.others)
	if err != nil {
		return nil, nil, err
	}
	defer payers.close()
	calls, err = payers.run(ctx, rate, func() error {
		_ = localnet.Sleep(ctx, connected+quiet) // the next step checks the context
		started := time.Now()
		if _, err := c.start(ctx); err != nil {
			return err
		}
		ready := time.Now()
		if _, err := c.awaitHistory(ctx, b.blocks); err != nil {
			return err
		}
		done := time.Now()
		periods = []period{{started.Add(-quiet), started}, c.transfer, {ready, done}, {done, done.Add(quiet)}}
		return localnet.Sleep(ctx, quiet)
	})
	return calls, periods, err
}

// catchUp tracks a follower that is stopped and restarted.
type catchUp struct {
	node   *localnet.Node
	others *system

	// The remaining fields are set by start.
	last       cost // cumulative cost at the end of the previous measurement
	startedAt  time.Time
	pid        int
	pids       []int // of the other nodes
	transfer   period
	stateBytes int64 // from the last status seen during the state transfer
}

// cost is the elapsed time and the CPU time of one phase of catching up. The CPU times are in seconds.
type cost struct {
	took              time.Duration
	receiver, senders float64
}

// newCatchUp waits until all nodes have the same height, and chooses a follower.
func newCatchUp(ctx context.Context, s *system) (*catchUp, error) {
	st, err := s.await(ctx, true)
	if err != nil {
		return nil, err
	}
	i := (st.leader.Index + 1) % nodes
	others := &localnet.Cluster{Nodes: slices.Delete(slices.Clone(s.Nodes), i, i+1)}
	return &catchUp{node: s.Nodes[i], others: &system{Cluster: others, name: s.name}}, nil
}

// emptyFollower stops a follower and deletes its data directory. It also limits the follower's retention, so that it
// will fetch only the small old blocks, and not the large blocks that created the accounts.
func (b *syncBench) emptyFollower(ctx context.Context, s *system) (*catchUp, error) {
	c, err := newCatchUp(ctx, s)
	if err != nil {
		return nil, err
	}
	var oldest, latest api.Block
	if err := c.others.Nodes[0].GetJSON(ctx, requestTimeout, "/v1/blocks/latest", &latest); err != nil {
		return nil, err
	}
	path := fmt.Sprint("/v1/blocks/", int(latest.Height)+1-b.blocks)
	if err := c.others.Nodes[0].GetJSON(ctx, requestTimeout, path, &oldest); err != nil {
		return nil, err
	}
	stopProcess(c.node.Process())
	c.node.Env = []string{fmt.Sprintf("BATON_UNSAFE_RETENTION_PERIOD=%dms", max(latest.Time-oldest.Time, 1))}
	return c, os.RemoveAll(c.node.Data)
}

// start starts the node, and waits until it is ready and has reached the other nodes' current height.
func (c *catchUp) start(ctx context.Context) (cost, error) {
	others, err := c.others.state(ctx)
	if err != nil {
		return cost{}, err
	}
	c.pids = others.pids
	c.startedAt = time.Now()
	if _, err := c.lap(); err != nil {
		return cost{}, err
	}
	if err := c.node.Start(); err != nil {
		return cost{}, err
	}
	return c.await(ctx, "be ready", func(own api.Status) (bool, error) {
		if own.Sync != nil {
			if c.transfer.from.IsZero() {
				c.transfer.from = time.Now()
			}
			c.transfer.to = time.Now()
			c.stateBytes = int64(own.Sync.Bytes)
		}
		if uint64(own.Height) < others.height {
			return false, nil
		}
		_, err := c.node.Get(ctx, "/readyz")
		return true, err
	})
}

// awaitHistory waits until the node can vote again and has fetched the given number of blocks.
// It waits for fewer blocks if new blocks have moved the oldest of them out of the retention period.
func (c *catchUp) awaitHistory(ctx context.Context, blocks int) (cost, error) {
	if c.stateBytes == 0 {
		return cost{}, errors.New("the node never reported a state transfer; increase --accounts")
	}
	return c.await(ctx, "have the old blocks", func(own api.Status) (bool, error) {
		if own.State != api.StateFollower {
			return false, nil
		}
		var cluster struct {
			Members []struct {
				ID          string
				Base        uint64
				RetainsFrom uint64 `json:"retains_from"`
			}
		}
		err := c.node.GetJSON(ctx, requestTimeout, "/v1/cluster", &cluster)
		for _, n := range cluster.Members {
			if n.ID == c.node.ID {
				lowest := max(uint64(own.Height)+1-uint64(blocks), n.RetainsFrom)
				return max(n.Base, uint64(own.Base)) <= lowest, err
			}
		}
		return false, err
	})
}

// await polls the node's status until done returns true. It returns the cost since the previous measurement.
func (c *catchUp) await(ctx context.Context, what string, done func(api.Status) (bool, error)) (cost, error) {
	err := localnet.Await(ctx, syncTimeout, c.node.ID+" to "+what, func() (bool, error) {
		_ = localnet.Sleep(ctx, syncPollPause) // Await checks the context
		own, err := status(ctx, c.node)
		if err != nil {
			return false, err
		}
		c.pid = own.PID
		return done(own)
	})
	if err != nil {
		return cost{}, err
	}
	return c.lap()
}

// lap returns the cost since the previous call to lap.
func (c *catchUp) lap() (_ cost, err error) {
	now := cost{took: time.Since(c.startedAt)}
	if c.pid != 0 {
		if now.receiver, err = proc.ProcessTime(c.pid); err != nil {
			return cost{}, err
		}
	}
	for _, pid := range c.pids {
		used, err := proc.ProcessTime(pid)
		if err != nil {
			return cost{}, err
		}
		now.senders += used
	}
	last := c.last
	c.last = now
	return cost{now.took - last.took, now.receiver - last.receiver, now.senders - last.senders}, nil
}
