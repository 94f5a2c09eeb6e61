package client

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// directRequests is how many requests to a node may be unanswered before transactions are gathered into lists.
	directRequests = 8
	// gatherFor is the longest time that a transaction waits for others. It must not wait until a request is answered:
	// the transactions in those requests may wait for its nonce.
	gatherFor = time.Millisecond
)

// gatherer joins concurrent attempts to submit a transaction to one URL into lists. It is safe for concurrent use.
type gatherer struct {
	client *Client
	url    string

	mu      sync.Mutex
	running int       // unanswered requests
	next    *gathered // the list that is not sent yet, or nil
}

// gathered is a list of attempts. The lock of the gatherer guards it until done is closed.
type gathered struct {
	members []*member
	size    int // of their bodies
	timer   *time.Timer
	waiting int                // members that have not given up
	cancel  context.CancelFunc // ends the request; nil until the list is sent
	done    chan struct{}      // closed when the members have their outcomes
}

// member is one attempt in a list.
type member struct {
	request txRequest
	outcome Outcome
}

// send submits one transaction, alone or in a list.
func (g *gatherer) send(ctx context.Context, req txRequest) Outcome {
	list, m := g.join(req) //nolint:contextcheck // a list belongs to no single call, and ends with the last one
	if list == nil {
		defer g.answered() //nolint:contextcheck // the same
		return g.client.post(ctx, g.url, []txRequest{req})[0]
	}
	select {
	case <-list.done:
		return m.outcome
	case <-ctx.Done():
		return Outcome{Err: g.leave(list, m, ctx.Err())}
	}
}

// join adds a transaction to the next list. It returns nil if the caller has to send the transaction by itself.
func (g *gatherer) join(req txRequest) (*gathered, *member) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running < directRequests {
		g.running++
		return nil, nil
	}
	if g.next != nil && !fitsList(len(g.next.members), g.next.size, req) {
		g.flush()
	}
	if g.next == nil {
		list := &gathered{done: make(chan struct{})}
		list.timer = time.AfterFunc(gatherFor, func() {
			g.mu.Lock()
			defer g.mu.Unlock()
			if g.next == list {
				g.flush()
			}
		})
		g.next = list
	}
	m := &member{request: req}
	g.next.members = append(g.next.members, m)
	g.next.size += len(req.body)
	g.next.waiting++
	return g.next, m
}

// leave gives up an attempt and returns its error. The request ends with its last member.
func (g *gatherer) leave(list *gathered, m *member, cause error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	list.waiting--
	if list.cancel == nil {
		list.members = slices.DeleteFunc(list.members, func(other *member) bool { return other == m })
		list.size -= len(m.request.body)
		return fmt.Errorf("%w: %w", errNotSent, cause)
	}
	if list.waiting == 0 {
		list.cancel()
	}
	return cause
}

// answered counts the end of a request.
func (g *gatherer) answered() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running--
	if g.next != nil && g.running < directRequests {
		g.flush()
	}
}

// flush sends the next list. The caller holds the lock.
func (g *gatherer) flush() {
	list := g.next
	g.next = nil
	list.timer.Stop()
	if len(list.members) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	list.cancel = cancel
	g.running++
	go func() {
		defer cancel()
		requests := make([]txRequest, len(list.members))
		for i, m := range list.members {
			requests[i] = m.request
		}
		for i, outcome := range g.client.post(ctx, g.url, requests) {
			list.members[i].outcome = outcome
		}
		g.answered() //nolint:contextcheck // the next list has a context of its own
		close(list.done)
	}()
}
