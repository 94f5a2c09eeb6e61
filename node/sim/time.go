package sim

import (
	"context"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/sim/judge"
)

const (
	year = 365 * 24 * time.Hour
	// clockMemory is longer than nodes count the reading of another clock.
	clockMemory = 15 * time.Second
)

// setClockAhead sets the clock of a machine years ahead for a while. In half of the cases an operator also tries to
// make it the leader. Only one clock of at least two is so wrong at a time: otherwise PROTOCOL.md T5 promises nothing.
func (c *cluster) setClockAhead(f *Fault, m, _ *machine) {
	m = c.processor(m)
	if m.node() == nil || m.fewVoters() || c.now() < c.clocksRightAt {
		c.logf("%s keeps its clock", m.id)
		return
	}
	c.clocksRightAt = c.now() + f.For + clockMemory
	by := year + f.of(70*year)
	m.moveClock(by)
	c.after(0, func() {
		c.until(f.For, m.fewVoters)
		m.moveClock(-by)
	})
	if f.Force >= 0.5 {
		c.after(0, func() { c.insistOnLeader(m, f.For) })
	}
}

// insistOnLeader repeats the transfer of the leadership to m for some time.
func (c *cluster) insistOnLeader(m *machine, d time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	for ; ctx.Err() == nil; <-time.After(300 * time.Millisecond) {
		if n := m.node(); n != nil && !n.Leading() {
			c.logf("%s asks for the leadership: %v", m.id, n.LeaderTransfer(ctx, m.id))
		}
	}
}

func (m *machine) moveClock(by time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clock.Jump(by)
}

// fewVoters reports whether one more change of the members could leave the running node as the only voter.
func (m *machine) fewVoters() bool {
	n := m.node()
	return n != nil && len(slices.DeleteFunc(n.Status().Members, func(x api.Member) bool { return !x.Voter })) < 3
}

// checkTime checks the newest blocks, since the time of a chain never decreases. Other faults move the clocks of a
// majority by hours.
func (c *cluster) checkTime() *judge.Verdict {
	v := judge.NewVerdict("one wrong clock does not move the chain's time", "T5")
	for _, m := range c.all() {
		if s := m.server(); s != nil {
			if ahead := time.Until(time.UnixMilli(s.State().TimeMs())); ahead > year/2 {
				v.Fail("T5: the newest block of %s is %v ahead", m.id, ahead.Round(time.Hour))
			}
		}
	}
	return v
}

// payLate has a client miss the answer to a payment, and repeat it when the running nodes have lost all receipts up to
// that one. One such client is offline at a time.
func (c *cluster) payLate(f *Fault, _, _ *machine) {
	if !c.lateClient.CompareAndSwap(false, true) {
		return
	}
	clients := c.load
	c.after(0, func() {
		defer c.lateClient.Store(false)
		ctx, cancel := context.WithTimeout(context.Background(), 10*recoveryLimit+2*c.plan.For)
		defer cancel()
		clients.PayLate(ctx, func(lost client.Receipt) {
			<-time.After(f.For)
			for _, m := range c.machines {
				if n := m.node(); n != nil {
					n.HideReceipts(lost.Height + 1)
				}
			}
		})
	})
}
