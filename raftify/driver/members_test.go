package driver

import (
	"context"
	"errors"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// TestChangeWithoutLeaderIsUncertain: a leader that is cut off right after a change cannot know whether the
// change survives, and its error says so. ErrNotLeader alone would mean that nothing was changed.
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
		err := c.node(leader).InviteMember(bounded(t), "x", "")
		switch got := c.node(leader).Status().Cfg.Version.Ver; {
		case errors.Is(err, core.ErrReconfiguring) && errors.Is(err, core.ErrNotLeader):
			return true
		case errors.Is(err, core.ErrNotLeader) && got == old:
			return false // it lost its leadership before that, as on a busy machine
		default:
			t.Fatalf("version %d after %d: the change comes back with %v", got, old, err)
			return false
		}
	})
}

// The sender of a request may be removed while the request waits for the owner loop. That ends its context.
func TestCancelledChangeIsNotMade(t *testing.T) {
	c := newCluster(t, "a")
	n := c.node(c.leader())
	if err := n.InviteMember(bounded(t), "x", ""); err != nil { // the configuration is settled afterwards
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := n.InviteMember(ctx, "y", ""); !errors.Is(err, context.Canceled) {
		t.Errorf("error %v", err)
	}
	if err := n.AwaitLoop(bounded(t)); err != nil {
		t.Fatal(err)
	}
	if _, invited := n.Status().Cfg.Admission("y"); invited {
		t.Error("the change was made")
	}
}
