package raftifytest

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/raftify/driver"
)

// FakeLeadership is a leadership that a test takes away and gives back. It is safe for concurrent use.
type FakeLeadership struct {
	mu    sync.Mutex
	lease *fakeLease
	lead  *driver.Leadership
}

// Leadership returns a valid leadership with the token 1, for unit tests of a job. It needs no directory, network or
// goroutine.
//
//	lead := raftifytest.Leadership()
//	go job(lead.Context())
//	lead.Lose()           // the job should return
//	go job(lead.Regain()) // token 2
//
// It has no node. A job that uses the register is tested with raftify.Run and Config{ID: "a", MaxNodes: 1}.
func Leadership() *FakeLeadership {
	f := &FakeLeadership{}
	f.begin(1)
	return f
}

func (f *FakeLeadership) begin(token uint64) {
	f.lease = &fakeLease{}
	f.lead = driver.NewLeadership(context.Background(), f.lease, token)
}

func (f *FakeLeadership) end() {
	f.lease.ended.Store(true)
	<-f.lead.Done()
}

// Context returns the context of the newest leadership, as raftify.Run passes it to the job.
func (f *FakeLeadership) Context() context.Context {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.lead
}

// Lose ends the leadership. Its context, and those that are derived from it, are cancelled when Lose returns.
func (f *FakeLeadership) Lose() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.end()
}

// Regain begins a leadership with the next token, and returns its context. It ends the previous leadership first.
func (f *FakeLeadership) Regain() context.Context {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.end()
	f.begin(f.lead.Token() + 1)
	return f.lead
}

type fakeLease struct{ ended atomic.Bool }

func (f *fakeLease) Left() time.Duration {
	if f.ended.Load() {
		return 0
	}
	return time.Second
}
