package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
	"github.com/baton-ha/baton/node/test/bench/internal/proc"
)

const (
	// restartWindow is how long the load runs at a time, and therefore the longest that it continues after the kill.
	restartWindow = 2 * time.Second
	// restartPoll is the pause between two comparisons of the nodes' checkpoints.
	restartPoll = 100 * time.Millisecond
)

// runRestart measures how long a killed node takes to be ready when it has the most blocks to replay.
func runRestart(ctx context.Context, bed *testbed, args []string) error {
	fs := bed.flags("bench restart", 17400)
	fs.StringVar(&bed.baton, "baton", "bin/baton", "baton binary to measure")
	fs.StringVar(&bed.before, "before", "", "second baton binary, measured with the same loads")
	fs.IntVar(&bed.recipients, "accounts", 1_000_000, "create this many accounts, and pay them at random")
	fs.DurationVar(&bed.delays.Fsync, "slow-fsync", 0, "delay every fsync by this long, to simulate a slower disk")
	fs.DurationVar(&bed.delays.RoundTrip, "rtt", 0, "add this much to every round trip between two nodes")
	clients := fs.String("clients", "48x1x64,64", "comma-separated loads, as in the throughput benchmark")
	rounds := fs.Int("rounds", 2, "number of consecutive checkpoints at which to kill a node, for each load")
	if err := fs.Parse(args); err != nil {
		return err
	}
	var shapes []load.Shape
	for text := range strings.SplitSeq(*clients, ",") {
		shape, err := load.ParseShape(text)
		if err != nil {
			return fmt.Errorf("--clients %q: %w", *clients, err)
		}
		shapes = append(shapes, slices.Repeat([]load.Shape{shape}, max(*rounds, 1))...)
	}
	if err := bed.startDelays(ctx); err != nil {
		return err
	}
	if err := bed.open(fs, args); err != nil {
		return err
	}
	if err := bed.startAll(ctx); err != nil {
		return err
	}
	gen, err := startLoad(bed.launcher)
	if err != nil {
		return err
	}
	defer gen.close()
	for _, shape := range shapes {
		for _, s := range bed.systems {
			if err := measureWorstRestart(ctx, s, shape, gen); err != nil {
				return fmt.Errorf("%s, %v clients: %w", s.name, shape, err)
			}
		}
	}
	for _, s := range bed.systems {
		if err := errors.Join(s.check(ctx, s.nonces), s.checkBalances(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// killedNode describes a follower and its cluster at the moment of the kill.
type killedNode struct {
	node       *localnet.Node
	checkpoint int   // the height of its latest checkpoint
	height     int   // the height of its latest final block
	peakBytes  int64 // the highest peak memory of all nodes
}

// measureWorstRestart loads the leader until a follower has been killed, restarts the follower, and prints the result.
func measureWorstRestart(ctx context.Context, s *system, shape load.Shape, gen *generator) error {
	st, err := s.await(ctx, true)
	if err != nil {
		return err
	}
	loading, stop := context.WithCancel(ctx)
	defer stop()
	var killed killedNode
	failed := make(chan error, 1)
	go func() {
		defer stop()
		var err error
		killed, err = killDuringCheckpoint(loading, s, st)
		failed <- err
	}()
	w := load.Window{Shape: shape, Measure: restartWindow, Addrs: s.addrs()[st.leader.Index:][:1]}
	for loading.Err() == nil {
		r, err := gen.run(s, w)
		if err != nil {
			return err
		}
		if len(r.Errors) > 0 {
			return errors.New(r.Errors[0])
		}
	}
	if err := <-failed; err != nil {
		return err
	}
	i := killed.node.Index
	others := &system{Cluster: &localnet.Cluster{Nodes: slices.Delete(slices.Clone(s.Nodes), i, i+1)}, name: s.name}
	rest, err := others.state(ctx)
	if err != nil {
		return err
	}
	// On a real cluster, the other nodes' compactions would not compete with the restart.
	if err := others.awaitIdle(rest.pids); err != nil {
		return err
	}
	c := &catchUp{node: killed.node, others: others}
	ready, err := c.start(ctx)
	if err != nil {
		return err
	}
	restartBytes, err := proc.PeakMemory(c.pid)
	if err != nil {
		return err
	}
	fmt.Printf("%s, %v clients: killed %d blocks after checkpoint %d; ready after %.1f s (%.1f CPU s); "+
		"peak memory %d MiB under load, %d MiB in the restart\n", s.name, shape, killed.height-killed.checkpoint,
		killed.checkpoint, ready.took.Seconds(), ready.receiver, killed.peakBytes>>20, restartBytes>>20)
	return nil
}

// killDuringCheckpoint waits until a node has written a new checkpoint, and kills a follower that has not finished it
// yet. If both followers were faster than the poll, it waits for the next checkpoint.
func killDuringCheckpoint(ctx context.Context, s *system, st state) (killedNode, error) {
	heights := make([]int, len(s.Nodes))
	for latest := -1; ; latest = slices.Max(heights) {
		if err := localnet.Sleep(ctx, restartPoll); err != nil {
			return killedNode{}, err
		}
		for i, n := range s.Nodes {
			var err error
			if heights[i], err = n.Metric(ctx, load.CheckpointMetric); err != nil {
				return killedNode{}, err
			}
		}
		if latest < 0 || slices.Max(heights) == latest {
			continue
		}
		for i, n := range s.Nodes {
			if n != st.leader && heights[i] <= latest {
				return killNode(ctx, n, heights[i], st.pids)
			}
		}
	}
}

// killNode kills n, whose latest checkpoint is at the given height. pids are the processes of all nodes.
func killNode(ctx context.Context, n *localnet.Node, checkpoint int, pids []int) (killedNode, error) {
	own, err := status(ctx, n)
	if err != nil {
		return killedNode{}, err
	}
	killed := killedNode{node: n, checkpoint: checkpoint, height: int(own.Height)}
	for _, pid := range pids {
		peak, err := proc.PeakMemory(pid)
		if err != nil {
			return killedNode{}, err
		}
		killed.peakBytes = max(killed.peakBytes, peak)
	}
	n.Kill()
	return killed, nil
}
