package processor

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

const tenYears = 10 * 365 * 24 * time.Hour

func (c *testCluster) moveClock(i int, by time.Duration) {
	c.cfgs[i].Machine.Clock.(*simulated.Clock).Jump(by)
}

// nextBlockAhead commits a block through node i, and returns how far the block's timestamp is ahead of the true time.
func (c *testCluster) nextBlockAhead(i int) time.Duration {
	c.t.Helper()
	c.pay(i, 1)
	return time.Until(time.UnixMilli(c.nodes[i].State().TimeMs()))
}

// clockMetrics returns the clock offset that node i reports, and the number of alarms that it has raised.
func (c *testCluster) clockMetrics(i int) (offset time.Duration, alarms float64) {
	c.t.Helper()
	all, err := c.nodes[i].fullNode.Metrics.Gather()
	if err != nil {
		c.t.Fatal(err)
	}
	for _, m := range all {
		if m.GetName() == "baton_clock_offset_seconds" {
			offset = time.Duration(m.GetMetric()[0].GetGauge().GetValue()) * time.Second
		}
	}
	return offset, c.nodes[i].alarms(c.t)
}

// leadWithWrongClock elects a leader whose clock is off by the given duration. The other nodes refuse to lead, so
// they cannot replace it. It returns the result of nextBlockAhead.
func leadWithWrongClock(t *testing.T, by time.Duration, tune func(*Config)) time.Duration {
	t.Helper()
	c := newCluster(t, 3, tune)
	c.moveClock(0, by)
	c.startAll()
	for _, i := range []int{1, 2} {
		c.nodes[i].fitness.RefuseLeadership(t.Context())
	}
	c.until("it leads and has all clocks", func() bool {
		n := c.nodes[0]
		return n.Leading() && n.poller.Report("node2").ClockMs > 0 && n.poller.Report("node3").ClockMs > 0
	})
	return c.nextBlockAhead(0)
}

func TestLeaderWithWrongClock(t *testing.T) {
	for _, by := range []time.Duration{tenYears, -tenYears} {
		synctest.Test(t, func(t *testing.T) {
			if ahead := leadWithWrongClock(t, by, nil); ahead.Abs() > time.Second {
				t.Errorf("with a clock that is %v ahead, the block is %v ahead", by, ahead)
			}
		})
	}
}

// TestClockAheadIsUnfit makes the leader's clock jump forward. The very next block must still have the correct
// timestamp, and the leader must report the problem and hand over leadership.
func TestClockAheadIsUnfit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, wrong := running(t, 3, nil)
		c.pay(wrong, 1)
		c.moveClock(wrong, tenYears)
		if ahead := c.nextBlockAhead(wrong); ahead > time.Second {
			t.Errorf("the block is %v ahead", ahead)
		}
		c.until("it is unfit, and another node leads", func() bool {
			return strings.Contains(c.nodes[wrong].Status().Health, "87600h0m0s ahead") && c.leader() != wrong
		})
		if offset, alarms := c.clockMetrics(wrong); offset.Round(time.Minute) != tenYears || alarms != 1 {
			t.Errorf("offset %v, %v alarms", offset, alarms)
		}
		c.moveClock(wrong, -tenYears)
		c.until("it is healthy", func() bool { return c.nodes[wrong].Status().Health == "ok" })
	})
}

// payBeforeGenesis submits a payment to a chain whose genesis time is ten years in the future.
func payBeforeGenesis(t *testing.T, tune func(*Config)) (*testCluster, error) {
	t.Helper()
	c := newCluster(t, 1, tune)
	c.genesis.Created = time.Now().Add(tenYears)
	c.startAll()
	_, err := c.nodes[c.leader()].Submit(within(t), c.transfer(1, 0, pub(c.users[2]), "1"))
	return c, err
}

func TestGenesisInTheFuture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := payBeforeGenesis(t, nil)
		if s := c.nodes[0].Status(); err == nil || s.Height > 0 || !strings.Contains(s.Health, `"created"`) {
			t.Errorf("height %d, health %q: %v", s.Height, s.Health, err)
		}
		c.moveClock(0, tenYears)
		c.pay(0, 1)
	})
}

// A majority shows which clock is wrong. With one of three nodes down, the other two can only say that they disagree.
func TestClockIsBlamedOnlyByAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.startAll()
		c.lead(0)
		disputedBy := func(i int) string { return c.nodes[i].inspector.diagnostics(t.Context()).DisputedBy }
		c.moveClock(1, -40*time.Second)
		c.problem(1, api.ReasonClock, "40s behind the cluster's time")
		if by := disputedBy(0); by != "" {
			t.Errorf("%s disputes the clock of node1, although node3 confirms it", by)
		}

		c.stop(2)
		c.problem(0, api.ReasonClock, "this machine and node2 differ by 40s")
		c.until("each node names the other", func() bool { return disputedBy(0) == "node2" && disputedBy(1) == "node1" })
	})
}
