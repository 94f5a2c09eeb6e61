package processor

import (
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/raftify/core"
)

// TestLapsedLeaseIsRenewed lets a leader's lease expire by stalling its owner loop. HoldsLease must try to renew the
// lease instead of immediately reporting that the node is not the leader.
func TestLapsedLeaseIsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, nil)
		n := c.nodes[lead]
		late, lapsed := make(chan struct{}), make(chan struct{})
		n.raft.Post(func(core.Instant, *core.Core) {
			close(late)
			<-lapsed
		})
		<-late
		c.until("its lease lapses", func() bool { return !n.Leading() })
		held := make(chan bool, 1)
		go func() { held <- n.status.HoldsLease(t.Context()) }()
		close(lapsed)
		if !<-held {
			t.Error("the lease is not renewed")
		}
	})
}
