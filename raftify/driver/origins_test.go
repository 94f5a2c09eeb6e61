package driver

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// An alarm about a cloned machine includes the address of the machine whose run was refused. It also includes the
// address of the other machine with the same id, as long as that machine is running.
func TestAlarmNamesTheMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var o originTracker
		original, clone := core.Header{From: "b", Boot: 3, Session: 1}, core.Header{From: "b", Boot: 4, Session: 2}
		o.record(clone, netip.MustParseAddrPort("10.0.0.9:7000"))
		o.record(clone, netip.MustParseAddrPort("10.0.0.9:0"))
		o.record(original, netip.MustParseAddrPort("10.0.0.2:7000"))
		const machine = ". The process is running on the machine at 10.0.0.9:7000"
		got := o.describe("b", 4)
		if got != machine+". The machine at 10.0.0.2:7000 is also running as b, so one of the machines is a clone" {
			t.Error(got)
		}
		<-time.After(originTTL)
		if got := o.describe("b", 4) + o.describe("b", 5); got != machine {
			t.Error(got)
		}
	})
}
