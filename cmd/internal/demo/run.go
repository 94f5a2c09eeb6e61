package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// run is one run of the demo. Only the goroutine of do uses it.
type run struct {
	opts   Options
	screen *Screen
	dir    string
	report *Report

	c *cluster
	w *watcher
	t *traffic
	// known has the expected terms: the first one, and one after each kill.
	known map[uint64]bool
}

// do is the whole run. No process and no goroutine is left when it returns.
func (r *run) do(parent context.Context) error {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	faults := fmt.Sprintf("the leader killed with SIGKILL %d times", r.opts.Kills)
	if r.opts.Upgrades > 0 {
		faults = "a new version of the application"
	}
	r.screen.line(r.screen.paint(bold, fmt.Sprintf("%s demo: %d nodes, %v of payments, %s", r.opts.Program,
		r.opts.Nodes, r.opts.Duration, faults)))
	if err := r.startCluster(ctx); err != nil {
		return err
	}
	defer r.c.close()

	var background sync.WaitGroup
	defer background.Wait()
	defer cancel(nil)
	background.Go(func() {
		select {
		case err := <-r.c.died:
			cancel(err)
		case <-ctx.Done():
		}
	})
	if err := r.payAndKill(ctx, &background); err != nil {
		return cause(ctx, err)
	}
	return cause(ctx, r.verify(ctx))
}

// cause returns the unexpected exit of a node instead of an error that it has caused.
func cause(ctx context.Context, err error) error {
	if died := context.Cause(ctx); err != nil && errors.Is(died, errDied) {
		return died
	}
	return err
}

// startCluster creates the cluster's files, starts all nodes and waits for a leader. If another program takes one of
// the chosen ports, it tries other ports.
func (r *run) startCluster(ctx context.Context) error {
	for try := 1; ; try++ {
		err := r.tryStartCluster(ctx)
		if err == nil {
			return nil
		}
		if r.c != nil {
			r.c.close()
		}
		if r.opts.BasePort != 0 || try == 3 || !strings.Contains(err.Error(), "address already in use") {
			return err
		}
		r.screen.event(yellow, "another program uses a port: trying other ports")
		if err := empty(r.dir); err != nil {
			return err
		}
	}
}

func (r *run) tryStartCluster(ctx context.Context) error {
	base := r.opts.BasePort
	var err error
	if base == 0 {
		base, err = findPorts(ctx, r.opts.Nodes)
	} else if err = portsFree(ctx, base, r.opts.Nodes); err != nil {
		err = fmt.Errorf("--base-port %d: %w; use another port, or omit --base-port to select free ports", base, err)
	}
	if err != nil {
		return err
	}
	if r.c, err = layOut(r.opts, r.dir, base); err != nil {
		return err
	}
	r.report.ChainID, r.report.BasePort = r.c.genesis.ChainID, base
	r.screen.event(plain, "files of chain %s written to %s", r.c.genesis.ChainID, r.dir)
	for _, n := range r.c.nodes {
		if err := r.start(n, "started"); err != nil {
			return err
		}
	}
	return r.firstLeader(ctx)
}

func (r *run) start(n *node, verb string) error {
	p, err := r.c.start(n)
	if err == nil {
		r.screen.event(plain, "%s %s: pid %d, %s", n.id, verb, p.PID(), n.url)
	}
	return err
}

// firstLeader waits until all nodes are ready. It returns an error if one of them dies.
func (r *run) firstLeader(parent context.Context) error {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	w, join, err := r.c.watch(ctx)
	if err != nil {
		return err
	}
	defer join()
	defer cancel(nil)
	started := time.Now()
	go func() {
		select {
		case err := <-r.c.died:
			cancel(err)
		case <-ctx.Done():
		}
	}()
	id, term, err := w.awaitLeader(ctx, 0)
	if err != nil {
		return cause(ctx, err)
	}
	r.screen.event(green, "%s leads, term %d, %.0f ms after the start", id, term, ms(time.Since(started)))
	for _, n := range r.c.nodes {
		if err := w.awaitReady(ctx, n); err != nil {
			return cause(ctx, err)
		}
	}
	return nil
}

// payAndKill sends payments through all nodes and kills the leader r.opts.Kills times. The payments have ended when it
// returns.
func (r *run) payAndKill(ctx context.Context, background *sync.WaitGroup) (err error) {
	w, join, err := r.c.watch(ctx)
	if err != nil {
		return err
	}
	r.w = w
	background.Go(join)
	id, term, err := w.awaitLeader(ctx, 0)
	if err != nil {
		return err
	}
	r.known = map[uint64]bool{term: true}
	if r.t, err = r.c.newTraffic(); err != nil {
		return err
	}
	paying, stop := context.WithCancel(ctx)
	begin := time.Now()
	r.t.start(paying)
	r.screen.event(plain, "%d accounts pay each other through all %d nodes at once, %s leads", len(r.t.accounts),
		len(r.c.nodes), id)
	showing, hide := context.WithCancel(ctx)
	background.Go(func() { r.show(showing, begin) })

	defer func() {
		// The running payments may end, unless that takes too long.
		late := time.AfterFunc(waitTimeout, stop)
		if err != nil {
			stop()
		}
		r.t.finish()
		late.Stop()
		stop()
		hide()
		r.report.measure(r.t, begin, time.Now())
		err = errors.Join(err, r.t.errs())
		if err == nil {
			r.screen.event(plain, "end of the payments: all %s have receipts",
				group(r.report.Transactions.Acknowledged))
		}
	}()
	for k := range r.opts.Kills {
		if err := until(ctx, begin.Add(r.opts.Duration*time.Duration(k+1)/time.Duration(r.opts.Kills+1))); err != nil {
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
	return until(ctx, begin.Add(r.opts.Duration))
}

// until waits until the given time or the end of ctx.
func until(ctx context.Context, at time.Time) error {
	select {
	case <-time.After(time.Until(at)):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// show updates the status line.
func (r *run) show(ctx context.Context, begin time.Time) {
	tick := time.NewTicker(r.screen.statusEvery())
	defer tick.Stop()
	last, lastAt := int64(0), begin
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			n := r.t.count.Load()
			rate := float64(n-last) / now.Sub(lastAt).Seconds()
			leads := "no leader"
			if id := r.w.leaderNow(); id != "" {
				leads = id + " leads"
			}
			r.screen.status(fmt.Sprintf("%s acknowledged, %s a second, height %s, %s",
				group(int(n)), group(int(rate)), group(int(r.w.height())), leads))
			if now.Sub(lastAt) >= time.Second {
				last, lastAt = n, now
			}
		}
	}
}

// failover kills the leader and waits for a new leader, for the first payment that was sent after the kill, and for the
// killed node to catch up. If all is true, it also kills the node's supervisor and then starts the node again.
// Otherwise the supervisor notifies the other nodes and restarts the worker.
func (r *run) failover(ctx context.Context, all bool) error {
	id, term, err := r.w.awaitLeader(ctx, 0)
	if err != nil {
		return err
	}
	n, pid := r.c.byID(id), r.w.pid(id)
	before := r.t.count.Load()
	f := Failover{Killed: id, Supervisor: all}
	what := fmt.Sprintf("kill -9 %s, pid %d", id, pid)
	if all {
		what = fmt.Sprintf("kill -9 %s and its supervisor", id)
	}
	killed := time.Now()
	acked := r.t.firstAfter(killed)
	if all {
		n.process().Kill()
	} else if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill %s, pid %d: %w", id, pid, err)
	}
	f.AtMs = ms(killed.Sub(r.screen.start))
	r.screen.eventAt(killed, red, "%s: the leader of term %d, with %s payments acknowledged", what, term,
		group(int(before)))

	if f.Leader, f.Term, err = r.w.awaitLeader(ctx, term); err != nil {
		return err
	}
	r.known[f.Term] = true
	seen := time.Now()
	var first time.Time
	select {
	case first = <-acked:
	case <-time.After(waitTimeout):
		return fmt.Errorf("no payment sent after the kill of %s was acknowledged within %v (%s)", id, waitTimeout, r.w)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if seen.After(first) {
		seen = first // the node that acknowledges is the leader; the poll was later
	}
	f.LeaderMs, f.GapMs = ms(seen.Sub(killed)), ms(first.Sub(killed))
	r.screen.eventAt(seen, green, "%s leads, term %d, %.0f ms after the kill", f.Leader, f.Term, f.LeaderMs)
	f.PauseMs = ms(r.t.longestPause(killed, first))
	r.screen.eventAt(first, green,
		"first payment sent after the kill acknowledged after %.0f ms; longest pause %.0f ms", f.GapMs, f.PauseMs)

	target, started := r.w.height(), killed
	if all {
		started = time.Now()
		if err := r.start(n, "started again"); err != nil {
			return err
		}
	} else {
		again, err := r.w.awaitOtherPID(ctx, n, pid)
		if err != nil {
			return err
		}
		r.screen.event(plain, "%s started again by its supervisor: pid %d", id, again)
	}
	if err := r.w.awaitHeight(ctx, n, target, started); err != nil {
		return err
	}
	if err := r.w.awaitReady(ctx, n); err != nil {
		return err
	}
	f.CaughtUpMs = ms(time.Since(started))
	since := "its start"
	if !all {
		since = "the kill"
	}
	r.screen.event(plain, "%s has caught up with height %s, %.0f ms after %s", id, group(int(target)), f.CaughtUpMs,
		since)
	r.report.Failovers = append(r.report.Failovers, f)
	return nil
}

// verify audits the cluster after the payments, stops it and verifies the data folders.
func (r *run) verify(ctx context.Context) error {
	r.screen.hint("waiting until all nodes have the same tip")
	if err := r.w.awaitSameTip(ctx, time.Now()); err != nil {
		return err
	}
	r.screen.event(plain, "all nodes have the same tip: fetching and verifying all blocks of all nodes")
	r.screen.hint("fetching")
	v, err := r.c.audit(ctx, r.t)
	if err != nil {
		return err
	}
	r.report.judge(v)
	r.screen.event(plain, "verified: hashes, parents, signatures, receipts, balances, nonces")
	led, both := r.w.led()
	r.report.Problems = append(r.report.Problems, both...)
	for _, term := range led {
		if !r.known[term] {
			r.report.LeaderChangesWithoutFault++
		}
	}
	if err := r.c.stopAll(ctx, r.w.leaderNow); err != nil {
		return err
	}
	r.screen.event(plain, "all nodes exited with status 0 after SIGTERM")
	if err := r.c.verifyFolders(); err != nil {
		return err
	}
	r.report.FoldersGood = true
	r.screen.event(plain, "all data folders verified")
	r.report.LogErrors = append(r.report.LogErrors, r.c.logErrors(maxProblems)...)
	return nil
}

// empty removes the content of dir.
func empty(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	return err
}
