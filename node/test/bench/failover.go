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

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/baseline"
)

// The kinds of faults. All except freezeFollower affect the leader.
const (
	freezeLeader   = "freeze"    // SIGSTOP: the node falls silent, as after a power failure
	cutLeader      = "partition" // the leader keeps running, but all its packets are dropped
	killAll        = "all"       // SIGKILL to worker and supervisor; nothing notifies the other nodes
	killWorker     = "worker"    // SIGKILL to the worker; the supervisor notifies the other nodes
	stopLeader     = "stop"      // SIGTERM to the supervisor; the node transfers leadership first
	freezeFollower = "follower"
)

var allFaults = []string{freezeLeader, cutLeader, killAll, killWorker, stopLeader, freezeFollower}

const (
	// failoverClients is divisible by both three and five, so that every node gets the same number of clients.
	failoverClients = 60
	// steadyTime is how long the cluster runs under load before each fault. If faults were more frequent, baton's
	// client would mistake their delays for the cluster's normal latency.
	steadyTime = 4 * time.Second
	// etcdSteadyTime can be shorter, because etcd's client does not learn from latencies.
	etcdSteadyTime = time.Second
	// connectTime is how long new etcd clients write at full speed, in order to open their connections to all nodes.
	connectTime = 200 * time.Millisecond
	// stallElections is the number of election timeouts after which etcd's clients give up. With a very short deadline,
	// their retries can overload the cluster so that no attempt ever succeeds in time.
	stallElections = 10
	// faultTime is how long clients keep starting new writes during a fault. The fault lasts until all of those writes
	// have been acknowledged.
	faultTime = time.Second
	peakTime  = 2 * time.Second
)

// runFailover injects faults into clusters under load, and reports the longest time that any client waited for a write.
func runFailover(ctx context.Context, bed *testbed, args []string) error {
	fs := bed.comparisonFlags("bench failover", 17600)
	how := fs.String("how", strings.Join(allFaults, ","), "comma-separated kinds of faults")
	sizes := fs.String("nodes", "3,5", "comma-separated cluster sizes")
	count := fs.Int("faults", 7, "number of faults of each kind in each cluster")
	fs.DurationVar(&bed.electionTimeout, "election-timeout", 0, "election timeout of both systems (default: baton's)")
	deadlines := durations{25 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond}
	fs.Var(&deadlines, "etcd-deadlines", "comma-separated deadlines after which etcd's clients repeat a write")
	if err := fs.Parse(args); err != nil {
		return err
	}
	kinds := strings.Split(*how, ",")
	for _, kind := range kinds {
		if !slices.Contains(allFaults, kind) {
			return fmt.Errorf("--how contains %q; the valid kinds are %s", kind, strings.Join(allFaults, ", "))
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
	election := settings.DefaultElection()
	if bed.electionTimeout > 0 {
		election.Timeout = settings.Duration(bed.electionTimeout)
	}
	timing := election.Timing()
	bed.etcdTiming = baseline.Timing{Heartbeat: timing.Heartbeat, Election: timing.MinElection}
	fmt.Printf("heartbeat/election timeout: %v/%v\n", timing.Heartbeat, timing.MinElection)
	for size := range strings.SplitSeq(*sizes, ",") {
		if size != "3" && size != "5" {
			return fmt.Errorf("--nodes contains %q; want 3 or 5", size)
		}
		bed.size, _ = strconv.Atoi(size)
		if err := compareFailovers(ctx, bed, kinds, *count, deadlines); err != nil {
			return err
		}
		bed.stopSystems()
	}
	return nil
}

// durations is a [flag.Value] for a list of positive durations.
type durations []time.Duration

// Set parses a string such as "50ms,1s".
func (d *durations) Set(list string) error {
	*d = nil
	for field := range strings.SplitSeq(list, ",") {
		value, err := time.ParseDuration(field)
		if err != nil || value <= 0 {
			return fmt.Errorf("%q is not a positive duration", field)
		}
		*d = append(*d, value)
	}
	return nil
}

// String returns the string that Set parses.
func (d *durations) String() string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(*d), "[]"), " ", ",")
}

// compareFailovers starts a cluster of each system, and injects the same faults into each, under the same load.
func compareFailovers(ctx context.Context, bed *testbed, kinds []string, count int, etcdDeadlines durations) error {
	if err := bed.startAll(ctx, peerEtcd); err != nil {
		return err
	}
	var all []*failover
	lowestPeak := math.Inf(1)
	fmt.Printf("\n%d nodes, %d clients\n", bed.size, failoverClients)
	for _, s := range bed.systems {
		s.nonces = make([]uint64, failoverClients)
		peak, err := measurePeak(ctx, s)
		if err != nil {
			return fmt.Errorf("%s: measure peak throughput: %w", s.name, err)
		}
		fmt.Printf("  peak throughput of %s: %.0f writes per second\n", s.name, peak)
		lowestPeak = min(lowestPeak, peak)
		if s.name == peerEtcd {
			for _, deadline := range etcdDeadlines {
				all = append(all, &failover{s: s, bed: bed, deadline: deadline})
			}
			continue
		}
		c, err := newClients(s)
		if err != nil {
			return err
		}
		defer c.close()
		all = append(all, &failover{s: s, bed: bed, clients: c})
	}
	rate := lowestPeak / 2
	fmt.Printf("  longest wait of any client at %.0f writes per second, over %d faults:\n", rate, count)
	for _, kind := range kinds {
		if err := compareKind(ctx, all, kind, count, rate); err != nil {
			return err
		}
	}
	for _, f := range all {
		fmt.Printf("  between faults, %s: %d leader changes, %d repeats in %d writes\n",
			f, f.steadyChanges, f.steadyErrors, f.steadyWrites)
		// This check does not work for etcd, where an attempt that timed out may still overwrite a later write.
		if f.s.name != peerEtcd {
			if err := f.s.check(ctx, f.s.nonces); err != nil {
				return err
			}
		}
	}
	return nil
}

// measurePeak returns the writes per second that s handles when its clients never pause. It creates separate clients,
// because baton's client would remember the high latencies of the peak load.
func measurePeak(ctx context.Context, s *system) (perSecond float64, _ error) {
	c, err := newClients(s)
	if err != nil {
		return 0, err
	}
	defer c.close()
	c.spread()
	for range 2 { // the first round opens the connections
		calls, err := c.run(ctx, 0, func() error { return localnet.Sleep(ctx, peakTime) })
		if err != nil {
			return 0, err
		}
		perSecond = float64(len(calls)) / peakTime.Seconds()
	}
	return perSecond, nil
}

// series contains the results of one kind of fault, for one cluster and client configuration.
type series struct {
	*failover
	waits   []time.Duration // the longest wait in each fault
	repeats int             // failed attempts, summed over all faults
	stalled bool            // etcd's clients gave up, so this deadline is unusable
}

// compareKind injects one kind of fault count times into each element of all, taking turns, and prints a line of
// results for each.
func compareKind(ctx context.Context, all []*failover, kind string, count int, rate float64) error {
	var results []*series
	for _, f := range all {
		results = append(results, &series{failover: f})
	}
	order := slices.Clone(results)
	for round := range count {
		for _, r := range order {
			if r.stalled {
				continue
			}
			longest, errs, err := r.measure(ctx, kind, rate)
			if r.deadline > 0 && errors.Is(err, errStalled) {
				r.stalled = true
				continue
			}
			if err != nil {
				return fmt.Errorf("%s, %s, fault %d: %w", r.failover, kind, round+1, err)
			}
			r.waits = append(r.waits, longest)
			r.repeats += errs
			fmt.Fprintf(os.Stderr, "%s %d, %s: %.0f ms\n", kind, round+1, r.failover, ms(longest))
		}
		slices.Reverse(order)
	}
	best := bestDeadline(results)
	for _, r := range results {
		fmt.Printf("  %-9s  %-11s  ", kind, r.failover)
		if r.stalled {
			fmt.Printf("the writes stalled in fault %d\n", len(r.waits)+1)
			continue
		}
		fmt.Printf("median %4.0f ms, worst %4.0f ms, %4.0f repeated writes per fault",
			percentile(r.waits, 50), percentile(r.waits, 100), float64(r.repeats)/float64(count))
		if r == best {
			fmt.Print(" (etcd's best deadline)")
		}
		fmt.Println()
	}
	return nil
}

// bestDeadline returns etcd's series with the shortest median wait, or nil if none was completed.
func bestDeadline(results []*series) *series {
	usable := slices.DeleteFunc(slices.Clone(results), func(r *series) bool { return r.deadline == 0 || r.stalled })
	if len(usable) == 0 {
		return nil
	}
	return slices.MinFunc(usable, func(a, b *series) int {
		return cmp.Compare(percentile(a.waits, 50), percentile(b.waits, 50))
	})
}

// failover is a cluster together with one configuration of its clients.
type failover struct {
	s        *system
	bed      *testbed
	clients  *clients      // baton only; reused, so that they keep their latency estimates
	deadline time.Duration // for each attempt by etcd's clients; 0 for baton
	// These count the new terms, acknowledged writes and failed attempts during the calm periods between faults.
	steadyChanges              uint64
	steadyWrites, steadyErrors int
}

// String returns the name of the system, with the deadline if there is one.
func (f *failover) String() string {
	if f.deadline > 0 {
		return fmt.Sprint(f.s.name, ", ", f.deadline)
	}
	return f.s.name
}

// connectEtcd returns new etcd clients whose connections are already open. We cannot reuse the clients from the
// previous fault: they might still be waiting to reconnect to its victim, and their timeouts would count against the
// wrong deadline.
func (f *failover) connectEtcd(ctx context.Context) (*clients, error) {
	c, err := newClients(f.s)
	if err != nil {
		return nil, err
	}
	if _, err := c.run(ctx, 0, func() error { return localnet.Sleep(ctx, connectTime) }); err != nil {
		c.close()
		return nil, err
	}
	c.deadline = f.deadline
	c.timeout = f.deadline + stallElections*f.bed.etcdTiming.Election
	return c, nil
}

// measure injects one fault under load, and then repairs it. It returns the longest wait of any client, and the number
// of failed attempts.
func (f *failover) measure(ctx context.Context, kind string, rate float64) (longest time.Duration, errs int, _ error) {
	first, err := f.s.await(ctx, true)
	if err != nil {
		return 0, 0, err
	}
	writers, calm := f.clients, steadyTime
	if f.s.name == peerEtcd {
		if writers, err = f.connectEtcd(ctx); err != nil {
			return 0, 0, err
		}
		defer writers.close()
		calm = etcdSteadyTime
	}
	var startedAt time.Time
	end := func() error { return nil }
	writers.spread()
	calls, err := writers.run(ctx, rate, func() error {
		if err := localnet.Sleep(ctx, calm); err != nil {
			return err
		}
		st, err := f.s.await(ctx, false)
		if err != nil {
			return err
		}
		f.steadyChanges += st.term - first.term
		writers.spread()
		// Inject the fault at a random point between two heartbeats.
		if err := localnet.Sleep(ctx, rand.N(100*time.Millisecond)); err != nil {
			return err
		}
		startedAt = time.Now()
		if end, err = f.begin(ctx, kind, st); err != nil {
			return err
		}
		return localnet.Sleep(ctx, faultTime)
	})
	if err := errors.Join(err, end()); err != nil {
		return 0, 0, err
	}
	for _, c := range calls {
		if c.ended.Before(startedAt) {
			f.steadyWrites++
			f.steadyErrors += c.errors
			continue
		}
		longest = max(longest, c.ended.Sub(c.startedAt))
		errs += c.errors
	}
	return longest, errs, nil
}

// begin injects a fault, and returns a function that repairs it. The function is valid even if begin returns an error.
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
		<-victim.Process().Exited()
		return victim.Start()
	}
	switch kind {
	case cutLeader:
		host := f.s.hosts[victim.Index]
		return func() error { return f.bed.network.heal(ctx, host) }, f.bed.network.cut(ctx, host)
	case killAll:
		victim.SignalKill()
		return startAgain, nil
	case killWorker:
		return func() error { return nil }, syscall.Kill(worker, syscall.SIGKILL) // the supervisor starts it again
	case stopLeader:
		victim.Process().ExpectExit()
		return startAgain, syscall.Kill(victim.Process().PID(), syscall.SIGTERM)
	default:
		return func() error { return victim.Signal(syscall.SIGCONT) }, victim.Signal(syscall.SIGSTOP)
	}
}
