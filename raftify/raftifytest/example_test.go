package raftifytest_test

import (
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// register is an external resource that two concurrent leaders would corrupt. It rejects writes from a deposed leader.
type register struct {
	term   core.Term
	writes int
}

func (r *register) write(t core.Term) error {
	if t < r.term {
		return fmt.Errorf("term %d writes after term %d", t, r.term)
	}
	r.term = t
	r.writes++
	return nil
}

// writer is an application that embeds raftify. It writes to the register when it becomes the leader.
type writer struct {
	core.BasicHook
	reg *register
	bad *error
}

func (w *writer) TakeoverDurable(now core.Instant, term core.Term) {
	if err := w.reg.write(term); err != nil {
		*w.bad = err
	}
	w.BasicHook.TakeoverDurable(now, term)
}

// This example tests a Hook under faults: leader crashes, a network that loses and duplicates messages, and process
// pauses. One minute of simulated time takes a few milliseconds, and the seed makes any failure reproducible.
func Example() {
	var reg register
	var bad error
	c := raftifytest.NewCluster(raftifytest.Config{
		Seed: 7, Nodes: 3,
		Net:  raftifytest.NetRates{Loss: 0.05, Dup: 0.05, MinDelay: time.Millisecond, MaxDelay: 10 * time.Millisecond},
		Hook: func(core.NodeID) core.Hook { return &writer{reg: &reg, bad: &bad} },
	})
	c.Inject(raftifytest.Faults{Crash: 0.3, Pause: 0.3}, time.Minute)
	if err := c.Run(time.Minute); err != nil { // checks the invariants of the election after each step
		fmt.Println(err)
	}
	if err := c.Settle(); err != nil { // checks that the cluster recovers after the faults
		fmt.Println(err)
	}
	fmt.Println(bad, reg.writes > 5, c.LeaseHolder() != "")
	// Output: <nil> true true
}
