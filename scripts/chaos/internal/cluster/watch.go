package cluster

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/client"
)

// Sample is the status of a node at one moment.
type Sample struct {
	At     time.Time
	Up     bool // the node answered
	State  wire.State
	Term   uint64
	Leader string
	Lease  bool
	Height uint64
}

// Watcher polls the status of all nodes. Create it with [Watch].
type Watcher struct {
	c  *Cluster
	cl *client.Client

	mu            sync.Mutex
	last          []Sample
	status        []client.Status
	history       [][]Sample        // by node; only samples that differ from the one before
	terms         map[uint64]string // leader of each term
	doubleLeaders []string          // terms in which two nodes reported to lead
	wg            sync.WaitGroup
}

const (
	pollInterval = 100 * time.Millisecond
	pollTimeout  = 500 * time.Millisecond
)

// Watch starts to poll all nodes. It stops when ctx ends.
func Watch(ctx context.Context, c *Cluster) (*Watcher, error) {
	cl, err := client.New(c.URLs(), client.Options{HTTP: &http.Client{
		Transport: &http.Transport{MaxIdleConnsPerHost: 4, IdleConnTimeout: time.Minute}, Timeout: pollTimeout,
	}})
	if err != nil {
		return nil, err
	}
	w := &Watcher{
		c: c, cl: cl, last: make([]Sample, len(c.Nodes)), status: make([]client.Status, len(c.Nodes)),
		history: make([][]Sample, len(c.Nodes)), terms: map[uint64]string{},
	}
	for _, n := range c.Nodes {
		w.wg.Go(func() { w.poll(ctx, n) })
	}
	return w, nil
}

// Wait returns after all polling has stopped.
func (w *Watcher) Wait() { w.wg.Wait() }

func (w *Watcher) poll(ctx context.Context, n *Node) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		s := Sample{At: time.Now()}
		st, err := w.cl.StatusOf(ctx, n.API)
		if err == nil {
			s.Up, s.State, s.Term, s.Leader = true, st.State, st.Term, st.Leader
			s.Lease, s.Height = st.LeaseMs > 0, uint64(st.Height)
		}
		if ctx.Err() != nil {
			return
		}
		w.record(n, s, st)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (w *Watcher) record(n *Node, s Sample, st client.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	last := w.last[n.Index]
	w.last[n.Index] = s
	if s.Up {
		w.status[n.Index] = st
	}
	if s.Up && s.State == wire.StateLeader {
		if old, ok := w.terms[s.Term]; ok && old != n.ID {
			w.doubleLeaders = append(w.doubleLeaders,
				fmt.Sprintf("%s and %s both reported to lead term %d", old, n.ID, s.Term))
		}
		w.terms[s.Term] = n.ID
	}
	h := last
	h.At, h.Height = s.At, s.Height
	if h != s || len(w.history[n.Index]) == 0 {
		w.history[n.Index] = append(w.history[n.Index], s)
	}
}

// Last returns the newest sample of each node.
func (w *Watcher) Last() []Sample {
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]Sample(nil), w.last...)
}

// Status returns the last status that node i returned.
func (w *Watcher) Status(i int) client.Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.status[i]
}

// History returns the samples of each node. A sample that differs from the previous sample only in its height is left
// out.
func (w *Watcher) History() [][]Sample {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := make([][]Sample, len(w.history))
	for i := range out {
		out[i] = append([]Sample(nil), w.history[i]...)
	}
	return out
}

// Terms returns the leader of each term, and a text for each term in which two nodes reported to lead.
func (w *Watcher) Terms() (map[uint64]string, []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := map[uint64]string{}
	maps.Copy(out, w.terms)
	return out, append([]string(nil), w.doubleLeaders...)
}

// Leader returns the node that reported a lease in the last second. Of several nodes it returns the one with the
// greatest term, and nil if there is none.
func (w *Watcher) Leader() *Node {
	w.mu.Lock()
	defer w.mu.Unlock()
	best := -1
	for i, s := range w.last {
		if s.Up && s.Lease && time.Since(s.At) < time.Second && (best < 0 || s.Term > w.last[best].Term) {
			best = i
		}
	}
	if best < 0 {
		return nil
	}
	return w.c.Nodes[best]
}
