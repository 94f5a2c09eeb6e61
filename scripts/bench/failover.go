package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/node/bench/internal/baseline"
)

// Kinds of faults. All but the last one hit the leader.
const (
	freezeLeader   = "freeze"    // SIGSTOP; as after a power loss, the node neither answers nor rejects anything
	cutLeader      = "partition" // the leader runs on, but all of its packets are lost
	killAll        = "all"       // SIGKILL to worker and supervisor, so nothing informs the other nodes
	killWorker     = "worker"    // SIGKILL to the worker; the supervisor informs the other nodes
	stopLeader     = "stop"      // SIGTERM to the supervisor; the node transfers the leadership
	freezeFollower = "follower"
)

var allFaults = []string{freezeLeader, cutLeader, killAll, killWorker, stopLeader, freezeFollower}

const (
	// failoverClients can be spread evenly over three and over five nodes.
	failoverClients = 60
	// calmTime is the time under load before each fault. With more frequent faults, baton's client would take their
	// delays for the usual speed of the cluster.
	calmTime = 4 * time.Second
	// faultTime is how long clients begin new writes during a fault. The fault lasts until these are acknowledged.
	faultTime = time.Second
	peakTime  = 2 * time.Second
)

// runFailover causes faults in clusters under load. It reports how long the unluckiest client waited for a write.
func runFailover(ctx context.Context, bed *testbed, args []string) error {
	fs := bed.comparisonFlags("bench failover", 17600)
	how := fs.String("how", strings.Join(allFaults, ","), "kinds of faults, separated by commas")
	sizes := fs.String("nodes", "3,5", "sizes of the clusters, separated by commas")
	count := fs.Int("faults", 7, "number of faults of each kind in each cluster")
	fs.Var(&bed.timing, "timing", "heartbeat and election timeout of both systems, such as 10ms/100ms")
	etcdDeadline := fs.Duration("etcd-deadline", 0, "when etcd's clients repeat a write (default: the election timeout)")
	if err := fs.Parse(args); err != nil {
		return err
	}
	kinds := strings.Split(*how, ",")
	for _, kind := range kinds {
		if !slices.Contains(allFaults, kind) {
			return fmt.Errorf("--how has %q; want some of %s", kind, strings.Join(allFaults, ", "))
		}
	}
	if *count < 1 {
		return fmt.Errorf("--faults is %d; want at least 1", *count)
	}
	if slices.Contains(kinds, cutLeader) {
		var err error
		if bed.network, err = newNetwork(ctx); err != nil {
			return err
		}
	}
	if err := bed.open(fs, args); err != nil {
		return err
	}
	bed.etcdTiming = bed.timing
	if bed.timing == (baseline.Timing{}) { // baton's defaults
		bed.etcdTiming = baseline.Timing{Heartbeat: 50 * time.Millisecond, Election: 300 * time.Millisecond}
	}
	deadline := cmp.Or(*etcdDeadline, bed.etcdTiming.Election)
	fmt.Printf("heartbeat/election timeout: %v; etcd's clients repeat a write after %v\n", &bed.etcdTiming, deadline)
	for size := range strings.SplitSeq(*sizes, ",") {
		if size != "3" && size != "5" {
			return fmt.Errorf("--nodes has %q; want 3 or 5", size)
		}
		bed.size, _ = strconv.Atoi(size)
		if err := compareFailovers(ctx, bed, kinds, *count, deadline); err != nil {
			return err
		}
		bed.stopSystems()
	}
	return nil
}

// compareFailovers starts a cluster of each system, and causes the same faults in them under the same load.
func compareFailovers(ctx context.Context, bed *testbed, kinds []string, count int, etcdDeadline time.Duration) error {
	if err := bed.startAll(ctx, peerEtcd); err != nil {
		return err
	}
	var all []*failover
	lowestPeak := math.Inf(1)
	fmt.Printf("\n%d nodes, %d clients\n", bed.size, failoverClients)
	for _, s := range bed.systems {
		s.nonces = make([]uint64, failoverClients)
		peak, err := measurePeak(ctx, s, etcdDeadline)
		if err != nil {
			return fmt.Errorf("%s, the peak: %w", s.name, err)
		}
		fmt.Printf("  without pauses, %s takes %.0f writes a second\n", s.name, peak)
		lowestPeak = min(lowestPeak, peak)
		c, err := newClients(s, etcdDeadline)
		if err != nil {
			return err
		}
		defer c.close()
		all = append(all, &failover{s: s, network: bed.network, clients: c})
	}
	rate := lowestPeak / 2
	fmt.Printf("  the load is %.0f writes a second; the longest wait of any client, in %d faults:\n", rate, count)
	for _, kind := range kinds {
		if err := compareKind(ctx, all, kind, count, rate); err != nil {
			return err
		}
	}
	for _, f := range all {
		fmt.Printf("  without a fault, %s: %d changes of leader, %d errors\n", f.s.name, f.calmChanges, f.calmErrors)
		// etcd cannot be checked like this: an attempt that has timed out may overwrite a later write.
		if f.s.name != peerEtcd {
			if err := f.s.check(ctx, f.s.nonces); err != nil {
				return err
			}
		}
	}
	return nil
}

// measurePeak returns how many writes a second the clients make without pauses. It has clients of its own, because
// baton's would remember the latencies of the full load.
func measurePeak(ctx context.Context, s *system, etcdDeadline time.Duration) (perSecond float64, _ error) {
	c, err := newClients(s, etcdDeadline)
	if err != nil {
		return 0, err
	}
	defer c.close()
	c.spread()
	for range 2 { // the first round opens the connections
		calls, err := c.run(ctx, 0, func() error { return launch.Sleep(ctx, peakTime) })
		if err != nil {
			return 0, err
		}
		perSecond = float64(len(calls)) / peakTime.Seconds()
	}
	return perSecond, nil
}

// compareKind causes one kind of fault in each cluster in turn, and prints a line for each cluster.
func compareKind(ctx context.Context, all []*failover, kind string, count int, rate float64) error {
	waits := map[*failover][]time.Duration{}
	failed := map[*failover]int{}
	order := slices.Clone(all)
	for round := range count {
		for _, f := range order {
			longest, errs, err := f.measure(ctx, kind, rate)
			if err != nil {
				return fmt.Errorf("%s, %s, fault %d: %w", f.s.name, kind, round+1, err)
			}
			waits[f] = append(waits[f], longest)
			failed[f] += errs
			fmt.Fprintf(os.Stderr, "%s %d, %s: %.0f ms\n", kind, round+1, f.s.name, ms(longest))
		}
		slices.Reverse(order)
	}
	for _, f := range all {
		fmt.Printf("  %-9s  %-6s  median %4.0f ms, worst %4.0f ms, %d errors\n", kind, f.s.name,
			percentile(waits[f], 50), percentile(waits[f], 100), failed[f])
	}
	return nil
}

// failover is a cluster with its clients.
type failover struct {
	s       *system
	network *network
	clients *clients
	// calmChanges and calmErrors count the new terms and the clients' errors in the times before the faults.
	calmChanges uint64
	calmErrors  int
}

// measure causes one fault under load, and ends it. It returns the longest wait of any client, and their errors.
func (f *failover) measure(ctx context.Context, kind string, rate float64) (longest time.Duration, errs int, _ error) {
	first, err := f.s.await(ctx, true)
	if err != nil {
		return 0, 0, err
	}
	var began time.Time
	end := func() error { return nil }
	f.clients.spread()
	calls, err := f.clients.run(ctx, rate, func() error {
		if err := launch.Sleep(ctx, calmTime); err != nil {
			return err
		}
		st, err := f.s.await(ctx, false)
		if err != nil {
			return err
		}
		f.calmChanges += st.term - first.term
		f.clients.spread()
		// The fault comes at a random moment between two heartbeats.
		if err := launch.Sleep(ctx, rand.N(100*time.Millisecond)); err != nil {
			return err
		}
		began = time.Now()
		if end, err = f.begin(ctx, kind, st); err != nil {
			return err
		}
		return launch.Sleep(ctx, faultTime)
	})
	if err := errors.Join(err, end()); err != nil {
		return 0, 0, err
	}
	for _, c := range calls {
		if c.ended.Before(began) {
			f.calmErrors += c.errors
			continue
		}
		longest = max(longest, c.ended.Sub(c.began))
		errs += c.errors
	}
	return longest, errs, nil
}

// begin causes a fault. It returns the function that ends it, also with an error.
func (f *failover) begin(ctx context.Context, kind string, st state) (end func() error, _ error) {
	victim := st.leader
	if kind == freezeFollower {
		victim = f.s.Nodes[(victim.Index+1+rand.N(len(f.s.Nodes)-1))%len(f.s.Nodes)]
	}
	worker := st.pids[victim.Index]
	if kind == killWorker && worker == victim.Process().PID() {
		kind = killAll // etcd has no supervisor
	}
	startAgain := func() error {
		<-victim.Process().Ended()
		return victim.Start()
	}
	switch kind {
	case cutLeader:
		host := f.s.hosts[victim.Index]
		return func() error { return f.network.heal(ctx, host) }, f.network.cut(ctx, host)
	case killAll:
		victim.SignalKill()
		return startAgain, nil
	case killWorker:
		return func() error { return nil }, syscall.Kill(worker, syscall.SIGKILL) // the supervisor starts it again
	case stopLeader:
		victim.Process().Expect()
		return startAgain, syscall.Kill(victim.Process().PID(), syscall.SIGTERM)
	default:
		return func() error { return victim.Signal(syscall.SIGCONT) }, victim.Signal(syscall.SIGSTOP)
	}
}
