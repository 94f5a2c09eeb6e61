package localnet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// Sleep waits for d. It returns an error if ctx is canceled first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Await calls ready every 10 ms until it returns true and a nil error. If limit elapses first, Await returns an error
// that includes the last error from ready.
func Await(ctx context.Context, limit time.Duration, what string, ready func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		ok, err := ready()
		if ok && err == nil {
			return nil
		}
		if ended := Sleep(ctx, 10*time.Millisecond); ended != nil {
			return fmt.Errorf("wait for %s: %w", what, errors.Join(ended, err))
		}
	}
}

// Sample is the result of one poll of a node.
type Sample struct {
	api.Status           // from the node's last successful response
	At         time.Time // when the request was sent
	Up         bool      // whether the node responded to this request
}

// Leads reports whether the node responded that it is the leader and holds a valid lease.
func (s *Sample) Leads() bool { return s.Up && s.State == api.StateLeader && s.LeaseMs > 0 }

// Watcher polls the status of all processors. It is safe for concurrent use.
type Watcher struct {
	nodes   []*Node
	timeout time.Duration
	stop    chan struct{}
	polling sync.WaitGroup

	mu            sync.Mutex
	last          []Sample
	samples       [][]Sample
	terms         map[uint64]string
	doubleLeaders []string
}

// Watch starts polling every processor at the given interval, until Close is called. timeout applies to each request.
func (c *Cluster) Watch(interval, timeout time.Duration) *Watcher {
	w := &Watcher{
		nodes: c.Nodes, timeout: timeout, stop: make(chan struct{}),
		last: make([]Sample, len(c.Nodes)), samples: make([][]Sample, len(c.Nodes)), terms: map[uint64]string{},
	}
	for _, n := range c.Nodes {
		w.polling.Go(func() { w.poll(n, time.Tick(interval)) })
	}
	return w
}

// Close stops polling.
func (w *Watcher) Close() {
	close(w.stop)
	w.polling.Wait()
}

func (w *Watcher) poll(n *Node, tick <-chan time.Time) {
	for {
		s := Sample{At: time.Now()}
		s.Up = n.GetJSON(context.Background(), w.timeout, "/v1/status", &s.Status) == nil
		w.record(n, s)
		select {
		case <-tick:
		case <-w.stop:
			return
		}
	}
}

func (w *Watcher) record(n *Node, s Sample) {
	w.mu.Lock()
	defer w.mu.Unlock()
	last := w.last[n.Index]
	if !s.Up {
		s.Status = last.Status
	} else if s.State == api.StateLeader {
		if old, ok := w.terms[s.Term]; ok && old != n.ID {
			w.doubleLeaders = append(w.doubleLeaders, fmt.Sprintf("both %s and %s led term %d", old, n.ID, s.Term))
		}
		w.terms[s.Term] = n.ID
	}
	if last.At.IsZero() || s.Up != last.Up || s.State != last.State || s.Term != last.Term ||
		s.Leads() != last.Leads() {
		w.samples[n.Index] = append(w.samples[n.Index], s)
	}
	w.last[n.Index] = s
}

// Last returns the latest sample from each node.
func (w *Watcher) Last() []Sample {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.last)
}

// Status returns the latest sample from node i.
func (w *Watcher) Status(i int) Sample { return w.Last()[i] }

// Samples returns, for each node, the samples in which its reachability, state, term or possession of the lease
// changed.
func (w *Watcher) Samples() [][]Sample {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.samples)
}

// Terms returns the leader observed in each term, and a description of every term in which two leaders were observed.
func (w *Watcher) Terms() (map[uint64]string, []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.terms), slices.Clone(w.doubleLeaders)
}

// Height returns the highest final height that any node has reported.
func (w *Watcher) Height() (h client.Height) {
	for _, s := range w.Last() {
		h = max(h, s.Height)
	}
	return h
}

// Leader returns the node that holds a lease in the highest term, or nil if no node holds a lease.
func (w *Watcher) Leader() *Node {
	n, _ := w.LeaderAfter(0)
	return n
}

// LeaderAfter is like Leader, but considers only terms greater than term. It also returns the leader's term.
func (w *Watcher) LeaderAfter(term uint64) (*Node, uint64) {
	var leader *Node
	for i, s := range w.Last() {
		if s.Leads() && s.Term > term && time.Since(s.At) < 2*w.timeout {
			leader = w.nodes[i]
			term = s.Term
		}
	}
	return leader, term
}

// Await waits until ready returns true. On timeout, the error includes the last status of each node.
func (w *Watcher) Await(ctx context.Context, limit time.Duration, what string, ready func() bool) error {
	err := Await(ctx, limit, what, func() (bool, error) { return ready(), nil })
	if err == nil {
		return nil
	}
	for i, s := range w.Last() {
		if s.Up {
			err = fmt.Errorf("%w; %s is %s in term %d at height %d", err, s.ID, s.State, s.Term, s.Height)
		} else {
			err = fmt.Errorf("%w; %s is not responding", err, w.nodes[i].ID)
		}
	}
	return err
}

// AwaitSameHeight waits until every node has responded to a new poll and all of them report the same height.
func (w *Watcher) AwaitSameHeight(ctx context.Context, limit time.Duration) error {
	since := time.Now()
	return w.Await(ctx, limit, "all nodes at the same height", func() bool {
		last := w.Last()
		return !slices.ContainsFunc(last, func(s Sample) bool {
			return !s.Up || s.At.Before(since) || s.Height != last[0].Height
		})
	})
}
