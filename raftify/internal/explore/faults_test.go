//go:build faults

package explore_test

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/internal/explore"
)

// mutant is an exploration with some rules disabled. It must violate one of the invariants in want.
type mutant struct {
	config string
	off    []core.Fault
	want   []string
}

var mutants = []mutant{
	{"two terms", []core.Fault{core.FaultTwoVotes}, []string{"I1", "I2", "I4"}},
	{"one term, one crash", []core.Fault{core.FaultNoPersist}, []string{"I2", "I4"}},
	{"one term, one crash", []core.Fault{core.FaultNoVotePersist}, []string{"I2", "I4"}},
	{"one term, one crash", []core.Fault{core.FaultEarlyReport}, []string{"I4", "I5"}},
	{"second term, a disk replaced", []core.Fault{core.FaultOldRights}, []string{"I1", "I2"}},
	{"one term, a voter removed", []core.Fault{core.FaultNoConfigQuorum}, []string{"R14"}},
	{"leases", []core.Fault{core.FaultNoSticky}, []string{"I15"}},
	{"leases", []core.Fault{core.FaultLeaseCached}, []string{"I15"}},
	{"leases, connections refused", []core.Fault{core.FaultSuspectLifts}, []string{"I15"}},
	{"leases, a crash of a follower", []core.Fault{core.FaultForgetContact}, []string{"I15"}},
	{"leases, a transfer", []core.Fault{core.FaultResumeLease}, []string{"I15"}},
}

// With a rule disabled, the exploration finds a violation and the trace that leads to it.
func TestExplore_Mutation(t *testing.T) {
	for _, w := range mutants {
		t.Run(string(w.off[0]), func(t *testing.T) {
			t.Parallel()
			for _, cfg := range append(explore.Configs(), explore.Deep()...) {
				if cfg.Name != w.config {
					continue
				}
				cfg.OnCore = func(c *core.Core) { c.Break(w.off...) }
				r, err := explore.Run(cfg, nil)
				if err != nil {
					t.Fatal(err)
				}
				broken, _, _ := strings.Cut(r.Violation, ":")
				for _, x := range w.want {
					if broken == x && len(r.Trace) > 0 {
						t.Logf("%v\n%s", r, strings.Join(r.Trace, "\n"))
						return
					}
				}
				t.Fatalf("with %v off: %v, want one of %v broken", w.off, r, w.want)
			}
			t.Fatalf("no configuration %q", w.config)
		})
	}
}
