package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/localnet/load"
)

// run holds the state of one demo run. Only the goroutine that calls [run.execute] uses it.
type run struct {
	opts   Options
	screen *Screen
	dir    string
	report *Report

	*cluster
	load *load.Load
	// known maps each expected term to its leader. The first term is expected, and so is one new term after each kill.
	known map[uint64]string
}

// execute performs the whole run. All of its processes and goroutines have stopped by the time it returns.
func (r *run) execute(ctx context.Context) error {
	faults := fmt.Sprintf("leader killed with SIGKILL %d times", r.opts.Kills)
	if r.opts.Kills == 1 {
		faults = "leader killed with SIGKILL once"
	}
	if r.opts.Upgrades > 0 {
		faults = "application upgraded under load"
	}
	r.screen.printLine(r.screen.colorize(bold, fmt.Sprintf("%s demo: %d nodes, %v of payments, %s", r.opts.Program,
		r.opts.Nodes, r.opts.Duration, faults)))
	if err := r.startCluster(ctx); err != nil {
		return err
	}
	defer r.close()
	if err := r.Guard(ctx, r.runFailoversUnderLoad); err != nil {
		return err
	}
	return r.Guard(ctx, r.verify)
}

// startCluster creates the cluster's files, starts all nodes and waits for a leader. If another program takes one of
// the chosen ports, it tries other ports.
func (r *run) startCluster(ctx context.Context) (err error) {
	r.load = load.New(load.Config{Groups: 1, Members: r.opts.Clients, Seed: rand.Uint64(), Balance: startBalance})
	files := provision.InitOptions{Out: r.dir, Nodes: r.opts.Nodes, Fund: map[string]map[string]string{}}
	for key, amount := range r.load.Fund() {
		files.Fund[key] = map[string]string{chain.NativeAsset: fmt.Sprint(amount)}
	}
	for try := 1; ; try++ {
		if r.cluster, err = newCluster(ctx, r.opts, files); err != nil {
			return err
		}
		if err = r.Guard(ctx, r.startNodes); err == nil {
			return nil
		}
		r.close()
		if r.opts.BasePort != 0 || try == 3 || !strings.Contains(err.Error(), "address already in use") {
			return err
		}
		r.screen.recordEvent(yellow, "a port is already in use: retrying with other ports")
		if err := clearDir(r.dir); err != nil {
			return err
		}
	}
}

// startNodes starts all nodes and waits until they are ready.
func (r *run) startNodes(ctx context.Context) error {
	r.report.ChainID = r.Genesis.ChainID
	r.report.BasePort = r.basePort
	r.screen.recordEvent(plain, "created chain %s in %s", r.Genesis.ChainID, r.dir)
	for _, n := range r.Nodes {
		n.Command = append(n.Command, "--trace", traceFile(n))
		n.Env = append(n.Env, fmt.Sprintf("%s=%d", config.EnvName("state.checkpoint_blocks"), checkpointBlocks))
		if err := r.startNode(n, "started"); err != nil {
			return err
		}
	}
	started := time.Now()
	leader, term, err := r.awaitLeader(ctx, 0)
	if err != nil {
		return err
	}
	r.screen.recordEvent(green, "%s elected leader in term %d, %.0f ms after startup", leader.ID, term,
		toMillis(time.Since(started)))
	return r.awaitReady(ctx, r.Nodes...)
}

func (r *run) startNode(n *localnet.Node, verb string) error {
	err := n.Start()
	if err == nil {
		r.screen.recordEvent(plain, "%s %s: pid %d, %s", n.ID, verb, n.Process().PID(), n.URL)
	}
	return err
}

// expectTerms marks all terms so far as expected.
func (r *run) expectTerms() { r.known, _ = r.watcher.Terms() }

// awaitAck waits until a payment that was sent after the given time is acknowledged, and returns the time of the first
// such acknowledgement.
func (r *run) awaitAck(ctx context.Context, after time.Time) (first time.Time, err error) {
	err = r.await(ctx, "the acknowledgement of a new payment", func() bool {
		first = r.load.FirstAck(after)
		return !first.IsZero()
	})
	return first, err
}

// finishPayments waits for the in-flight payments. It returns an error if any payment got no response or an incorrect
// one.
func (r *run) finishPayments(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if r.load.Finish(ctx); ctx.Err() != nil {
		err = fmt.Errorf("wait for the last payments: %w", ctx.Err())
	}
	for _, text := range r.load.Violations() {
		err = errors.Join(err, errors.New(text))
	}
	return err
}

// runFailoversUnderLoad sends payments through all nodes and kills the leader r.opts.Kills times. All payments have
// finished by the time it returns.
func (r *run) runFailoversUnderLoad(ctx context.Context) (err error) {
	leader, _, err := r.awaitLeader(ctx, 0)
	if err != nil {
		return err
	}
	r.expectTerms()
	paying, stop := context.WithCancel(ctx)
	defer stop()
	r.load.UseHTTP(r.HTTP)
	if err := r.load.Start(paying, r.Genesis.ChainID, r.URLs()); err != nil {
		return err
	}
	begin := r.load.StartedAt
	r.screen.recordEvent(plain, "%d accounts are sending payments through all %d nodes; %s is the leader",
		r.opts.Clients, len(r.Nodes), leader.ID)
	var showing sync.WaitGroup
	showing.Go(func() { r.showProgress(paying, begin) })

	defer func() {
		if err != nil {
			stop()
		}
		err = errors.Join(err, r.finishPayments(context.WithoutCancel(ctx)))
		stop()
		showing.Wait()
		r.report.measure(r.load, begin, time.Now())
		if err == nil {
			r.screen.recordEvent(plain, "stopped sending: all %s payments have receipts",
				formatCount(r.report.Transactions.Acknowledged))
		}
	}()
	// Wait for the first acknowledgement. On a busy machine, the first leader might otherwise be killed before it has
	// signed anything.
	if _, err := r.awaitAck(ctx, begin); err != nil {
		return err
	}
	for k := range r.opts.Kills {
		killAt := begin.Add(r.opts.Duration * time.Duration(k+1) / time.Duration(r.opts.Kills+1))
		if err := sleepUntil(ctx, killAt); err != nil {
			return err
		}
		if err := r.failover(ctx, k%2 == 1); err != nil {
			return err
		}
	}
	if r.opts.Upgrades > 0 {
		if err := r.upgrade(ctx); err != nil {
			return err
		}
	}
	return sleepUntil(ctx, begin.Add(r.opts.Duration))
}

// sleepUntil sleeps until the given time, or until ctx is done.
func sleepUntil(ctx context.Context, at time.Time) error { return localnet.Sleep(ctx, time.Until(at)) }

// showProgress periodically updates the status line until ctx is done.
func (r *run) showProgress(ctx context.Context, begin time.Time) {
	tick := time.NewTicker(r.screen.statusInterval())
	defer tick.Stop()
	last := int64(0)
	lastAt := begin
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			n := r.load.Acks()
			rate := float64(n-last) / now.Sub(lastAt).Seconds()
			leads := "no leader"
			if leader := r.watcher.Leader(); leader != nil {
				leads = "leader " + leader.ID
			}
			r.screen.printStatus(fmt.Sprintf("%s acknowledged, %s per second, height %s, %s",
				formatCount(int(n)), formatCount(int(rate)), formatCount(int(r.watcher.Height())), leads))
			if now.Sub(lastAt) >= time.Second {
				last = n
				lastAt = now
			}
		}
	}
}

// failover kills the leader, and then waits for a new leader, for every account to complete a new payment, and for the
// killed node to catch up. If all is true, it also kills the node's supervisor and restarts the node with an empty
// data directory. Otherwise the supervisor notifies the other nodes and restarts the worker.
func (r *run) failover(ctx context.Context, all bool) error {
	n, term, err := r.awaitLeader(ctx, 0)
	if err != nil {
		return err
	}
	id := n.ID
	pid := r.watcher.Status(n.Index).PID
	before := r.load.Acks()
	f := Failover{Killed: id, Supervisor: all}
	what := fmt.Sprintf("kill -9 %s, pid %d", id, pid)
	if all {
		what = fmt.Sprintf("kill -9 %s and its supervisor", id)
	}
	killed := time.Now()
	if all {
		n.Kill()
	} else if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill %s, pid %d: %w", id, pid, err)
	}
	f.AtMs = toMillis(killed.Sub(r.screen.start))
	r.screen.recordEventAt(killed, red, "%s: the leader of term %d, with %s payments acknowledged", what, term,
		formatCount(int(before)))

	next, term, err := r.awaitLeader(ctx, term)
	if err != nil {
		return err
	}
	f.Leader = next.ID
	f.Term = term
	r.known[term] = next.ID
	seen := time.Now()
	first, err := r.awaitAck(ctx, killed)
	if err != nil {
		return err
	}
	if seen.After(first) {
		seen = first // an acknowledgement proves that there was a leader before our poll saw it
	}
	f.LeaderMs = toMillis(seen.Sub(killed))
	r.screen.recordEventAt(seen, green, "%s elected leader in term %d, %.0f ms after the kill", f.Leader, f.Term,
		f.LeaderMs)
	if err := r.await(ctx, "a new payment of each account", func() bool {
		longest, complete := r.load.LongestWait(killed)
		f.LongestWaitMs = toMillis(longest)
		return complete
	}); err != nil {
		return err
	}
	r.screen.recordEvent(green, "payments resumed for all accounts: the longest wait was %.0f ms", f.LongestWaitMs)

	target := r.watcher.Height()
	started, installed := killed, countSnapshotInstalls(n)
	if all {
		if err := removeData(ctx, n); err != nil {
			return err
		}
		started = time.Now()
		if err := r.startNode(n, "restarted with an empty data directory"); err != nil {
			return err
		}
	} else {
		var again int
		if err := r.await(ctx, id+" to restart", func() bool {
			again = r.watcher.Status(n.Index).PID
			return again != pid
		}); err != nil {
			return err
		}
		r.screen.recordEvent(plain, "%s restarted by its supervisor: pid %d", id, again)
	}
	if err := r.awaitHeight(ctx, n, target, started); err != nil {
		return err
	}
	if err := r.awaitReady(ctx, n); err != nil {
		return err
	}
	f.CaughtUpMs = toMillis(time.Since(started))
	since := "its restart"
	if !all {
		since = "the kill"
	}
	how := ""
	if f.FastSync = countSnapshotInstalls(n) > installed; f.FastSync {
		how = " by fast sync"
	}
	r.screen.recordEvent(plain, "%s caught up to height %s%s, %.0f ms after %s", id, formatCount(int(target)), how,
		f.CaughtUpMs, since)
	r.report.Failovers = append(r.report.Failovers, f)
	return r.await(ctx, id+" to vote again", func() bool { // the next failover needs its vote
		state := r.watcher.Status(n.Index).State
		return state == api.StateFollower || state == api.StateLeader
	})
}

// verify audits the cluster after the payments, stops it and verifies the data directories.
func (r *run) verify(ctx context.Context) error {
	r.screen.printHint("waiting until all nodes have the same tip")
	if err := r.watcher.AwaitSameHeight(ctx, waitTimeout); err != nil {
		return err
	}
	r.screen.recordEvent(plain, "all nodes have the same tip: fetching and verifying all blocks of all nodes")
	r.screen.printHint("fetching")
	nodes, err := r.Sources()
	if err != nil {
		return err
	}
	if err := r.audit(ctx, r.report, nodes, r.load.Ops()); err != nil {
		return err
	}
	r.screen.recordEvent(plain, "verified: hashes, parents, signatures, receipts, balances, nonces")
	led, both := r.watcher.Terms()
	r.report.Problems = append(r.report.Problems, both...)
	for term := range led {
		if r.known[term] == "" {
			r.report.LeaderChangesWithoutFault++
		}
	}
	if err := r.stopAll(ctx); err != nil {
		return err
	}
	r.screen.recordEvent(plain, "all nodes exited with status 0 after SIGTERM")
	if err := r.verifyDirs(r.opts.App); err != nil {
		return err
	}
	r.report.DataVerified = true
	r.screen.recordEvent(plain, "all data directories verified")
	if r.report.Signers, err = r.signers(); err != nil {
		return err
	}
	for _, s := range r.report.Signers {
		if !s.Elected {
			r.report.Problems = append(r.report.Problems, fmt.Sprintf("%s signed in term %d without being elected",
				s.Node, s.Term))
		}
	}
	r.report.LogErrors = append(r.report.LogErrors, r.logErrors()...)
	return nil
}

// clearDir removes everything inside dir.
func clearDir(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	return err
}
