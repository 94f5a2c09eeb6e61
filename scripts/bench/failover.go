package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/node/bench/internal/load"
)

// failoverOptions are the flags of `bench failover`.
type failoverOptions struct {
	how   string
	kills int
}

// Ways to kill a leader.
const (
	killWorker    = "worker"    // only the worker process; the supervisor informs the other nodes
	killAll       = "all"       // worker and supervisor at the same time, so nothing informs the other nodes
	killFreeze    = "freeze"    // SIGSTOP to both; as after a power loss, the node neither answers nor rejects anything
	killPartition = "partition" // the leader runs on, but all of its packets are lost
	killStop      = "stop"      // SIGTERM to the supervisor; the node transfers the leadership
)

// runFailover kills the leader of each cluster repeatedly. It reports the time until another node acknowledges a
// transaction that was sent after the kill.
func runFailover(ctx context.Context, bed *testbed, args []string) error {
	var o failoverOptions
	fs := bed.comparisonFlags("bench failover", 17600)
	fs.StringVar(&o.how, "how", killAll, "kind of kill: worker, all, freeze, partition or stop")
	fs.IntVar(&o.kills, "kills", 20, "number of kills for each cluster")
	fs.Var(&bed.timing, "timing", "baton's heartbeat and election timeout, such as 10ms/100ms")
	fs.Var(&bed.etcdTiming, "etcd-timing", "etcd's heartbeat and election timeout; etcd's own default is 100ms/1s")
	err := fs.Parse(args)
	if err == nil && o.how == killPartition {
		bed.network, err = newNetwork(ctx)
	}
	if err != nil {
		return err
	}
	if err := bed.open(fs, args); err != nil {
		return err
	}
	if !slices.Contains([]string{killWorker, killAll, killFreeze, killPartition, killStop}, o.how) {
		return fmt.Errorf("--how is %q; want worker, all, freeze, partition or stop", o.how)
	}
	if err := bed.startAll(ctx, peerEtcd); err != nil {
		return err
	}
	var all []*failover
	for _, s := range bed.systems {
		all = append(all, &failover{how: o.how, s: s, network: bed.network, nonces: make([]uint64, nodes)})
	}
	for kill := range o.kills {
		for i := range all { // the order is reversed after each round
			f := all[i]
			if kill%2 == 1 {
				f = all[len(all)-1-i]
			}
			d, err := f.measure(ctx)
			if err != nil {
				return fmt.Errorf("%s, kill %d: %w", f.s.name, kill+1, err)
			}
			f.took = append(f.took, d)
			fmt.Fprintf(os.Stderr, "%d, %s: %.1f ms\n", kill+1, f.s.name, ms(d))
		}
	}
	for _, f := range all {
		if err := f.s.check(ctx, f.nonces); err != nil {
			return err
		}
	}
	fmt.Printf("heartbeat/election timeout: baton %v, etcd %v\n", &bed.timing, &bed.etcdTiming)
	fmt.Printf(
		"leader killed (%s) %d times; time until another node acknowledged a transaction that was sent after the "+
			"kill:\n", o.how, o.kills)
	for i, f := range all {
		fmt.Printf("  %s: median %.1f ms, p90 %.1f, max %.1f", f.s.name, percentile(f.took, 50), percentile(f.took, 90),
			percentile(f.took, 100))
		if i > 0 {
			fmt.Printf("; baton's median is x%.2f", percentile(all[0].took, 50)/percentile(f.took, 50))
		}
		fmt.Println()
	}
	return nil
}

type failover struct {
	how     string
	s       *system
	network *network
	nonces  []uint64 // next nonce of each node's probe
	took    []time.Duration
}

// measure waits until all nodes have caught up, kills the leader and starts it again. It returns the time until the
// first acknowledgement.
func (f *failover) measure(ctx context.Context) (time.Duration, error) {
	st, err := f.s.await(ctx, true)
	if err != nil {
		return 0, err
	}
	leader := st.leader
	var probes []*load.Probe
	for i, addr := range f.s.addrs() {
		if i == leader.Index {
			continue
		}
		p, err := load.NewProbe(chainID, i, addr, f.nonces[i])
		if err != nil {
			return 0, err
		}
		defer p.Close()
		if _, err := p.Send(ctx); err != nil {
			return 0, fmt.Errorf("before the kill: %w", err)
		}
		probes = append(probes, p)
		f.nonces[i] += 2 // one transaction before the kill, and one after it
	}
	// The kill comes at a random moment between two heartbeats.
	if err := launch.Sleep(ctx, 200*time.Millisecond+rand.N(100*time.Millisecond)); err != nil {
		return 0, err
	}
	type ack struct {
		at  time.Time
		err error
	}
	acks := make(chan ack, len(probes))
	worker := st.pids[leader.Index]
	how := f.how
	if how == killWorker && worker == leader.Process().PID() {
		how = killAll // etcd has no supervisor that restarts it
	}
	begin := time.Now()
	switch how {
	case killWorker:
		err = syscall.Kill(worker, syscall.SIGKILL)
	case killAll:
		leader.SignalKill()
	case killFreeze:
		err = leader.Signal(syscall.SIGSTOP)
	case killPartition:
		err = f.network.cut(ctx, f.s.hosts[leader.Index])
	case killStop:
		leader.Process().Expect()
		err = syscall.Kill(leader.Process().PID(), syscall.SIGTERM)
	}
	if err != nil {
		return 0, fmt.Errorf("kill the leader: %w", err)
	}
	for _, p := range probes {
		go func() {
			at, err := p.Send(ctx)
			acks <- ack{at, err}
		}()
	}
	var first time.Time
	for range probes {
		a := <-acks
		if a.err != nil {
			return 0, a.err
		}
		if first.IsZero() || a.at.Before(first) {
			first = a.at
		}
	}
	switch how {
	case killFreeze:
		err = leader.Signal(syscall.SIGCONT)
	case killPartition:
		err = f.network.heal(ctx, f.s.hosts[leader.Index])
	case killAll, killStop:
		<-leader.Process().Ended()
		err = leader.Start()
	}
	return first.Sub(begin), err
}
