package driver

import (
	"context"
	"errors"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// A leader that is partitioned right after making a membership change cannot know whether the change will survive, and
// its error must say so. ErrNotLeader alone would mean that nothing was changed.
func TestChangeWithoutLeaderIsUncertain(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	c.checkI1()
	eventually(t, "a change that is made by a leader who is then cut off", func() bool {
		leader := c.leader()
		old := c.node(leader).Status().Cfg.Version.Ver
		c.net.mu.Lock()
		c.net.watch = func(from core.NodeID, m core.Message) {
			if from == leader && m.Cfg != nil && m.Cfg.Version.Ver > old {
				c.net.isolate(leader, true)
			}
		}
		c.net.mu.Unlock()
		err := c.node(leader).InviteMember(testContext(t), "x", "")
		switch got := c.node(leader).Status().Cfg.Version.Ver; {
		case errors.Is(err, core.ErrReconfiguring) && errors.Is(err, core.ErrNotLeader):
			return true
		case errors.Is(err, core.ErrNotLeader) && got == old:
			return false // it lost leadership before the change, as can happen on a busy machine
		default:
			t.Fatalf("version %d after %d: the change comes back with %v", got, old, err)
			return false
		}
	})
}

// A change is not applied if its context is cancelled while it waits for the owner loop. That happens, for example,
// when the member that requested the change is removed.
func TestCancelledChangeIsNotMade(t *testing.T) {
	c := newCluster(t, "a")
	n := c.node(c.leader())
	if err := n.InviteMember(testContext(t), "x", ""); err != nil { // the configuration is settled afterwards
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := n.InviteMember(ctx, "y", ""); !errors.Is(err, context.Canceled) {
		t.Errorf("error %v", err)
	}
	if err := n.AwaitLoop(testContext(t)); err != nil {
		t.Fatal(err)
	}
	if _, invited := n.Status().Cfg.Admission("y"); invited {
		t.Error("the change was made")
	}
}
