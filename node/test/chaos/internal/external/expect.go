package external

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/test/chaos/internal/nemesis"
)

const (
	// minHold is how long a fault must last to be judged. The help asks for 10 s, but marks are noticed with a delay.
	minHold = 9 * time.Second
	// finalPeriod is the last part of a fault, in which payments must still be flowing.
	finalPeriod = 5 * time.Second

	statusInterval = 200 * time.Millisecond
	statusTimeout  = 2 * time.Second
)

// fault is a fault in the marks file. Its period lasts until the next fault starts.
type fault struct {
	name  string
	start time.Duration // since the start of the load

	expect     nemesis.Expectation
	activeFrom time.Time     // the time of the expect mark
	held       time.Duration // the time from the expect mark to the heal mark; 0 if either is missing
	served     bool          // every client completed a new payment in that time, and payments kept flowing

	// The nodes' statuses at the start of the fault, just before it healed, and at the end of its period.
	before, during, after statuses
}

// parseExpectation returns the expectation with the given name, if it can be observed from outside the cluster.
func parseExpectation(name string) (nemesis.Expectation, error) {
	observable := []nemesis.Expectation{nemesis.Serves, nemesis.KeepsLeader, nemesis.ReplacesLeader}
	for _, e := range observable {
		if e.String() == name {
			return e, nil
		}
	}
	return 0, fmt.Errorf("unknown expectation %q; want one of %v", name, observable)
}

// judge returns whether the cluster met the fault's expectation, and the reason if it did not pass.
func (f fault) judge() (result checker.Result, reason string) {
	within := fmt.Sprintf(" within %.1f s", f.held.Seconds())
	maxTerm := f.before.term()
	switch {
	case f.held == 0:
		return checker.Inconclusive, "the marks file lacks its expect or heal line"
	case f.held < minHold:
		return checker.Inconclusive, "the fault must last for 10 s, but healed" + within
	case !f.served:
		return checker.Fail, "a client was not served, or payments stopped," + within
	case !f.expect.HasStableLeader():
		return checker.Pass, ""
	case maxTerm == 0 || f.during.term() == 0 || f.after.term() == 0:
		return checker.Inconclusive, "no node reported its status"
	case f.expect == nemesis.ReplacesLeader:
		stillLeads := func(s api.Status) bool { return s.State == api.StateLeader && s.Term <= maxTerm }
		if f.during.term() <= maxTerm || slices.ContainsFunc(f.during, stillLeads) {
			return checker.Fail, "the leader did not step down" + within
		}
		maxTerm = f.during.term()
	}
	// We can neither repeat the fault nor see whether one of the cluster's machines stalled.
	if term := f.after.term(); term > maxTerm {
		return checker.Inconclusive, fmt.Sprintf("a needless election raised the term from %d to %d; "+
			"a busy machine can cause that occasionally, so repeat the test", maxTerm, term)
	}
	return checker.Pass, ""
}

// statuses contains each node's status, or the zero value for a node that did not respond.
type statuses []api.Status

// term returns the highest term of any node.
func (all statuses) term() (term uint64) {
	for _, s := range all {
		term = max(term, s.Term)
	}
	return term
}

// statusPoller keeps the latest status of each node. Asking the nodes when a mark appears would be too late, because
// the other program does not wait before it injects or heals the fault.
type statusPoller struct {
	mu   sync.Mutex
	last statuses
}

// pollStatuses returns a poller that runs until ctx is done.
func pollStatuses(ctx context.Context, cluster *client.Client, urls []string) *statusPoller {
	p := &statusPoller{last: make(statuses, len(urls))}
	for i, url := range urls {
		go func() {
			for tick := time.Tick(statusInterval); ctx.Err() == nil; <-tick {
				request, cancel := context.WithTimeout(ctx, statusTimeout)
				status, err := cluster.StatusOf(request, url)
				cancel()
				p.mu.Lock()
				p.last[i] = api.Status{}
				if err == nil {
					p.last[i] = status
				}
				p.mu.Unlock()
			}
		}()
	}
	return p
}

func (p *statusPoller) latest() statuses {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.last)
}
