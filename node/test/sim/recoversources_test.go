package sim

import (
	"testing"
)

// sourcesWithinReach are scenarios like [recoveries], for a cluster with a replica. Only c survives, and it lacks the
// latest payments.
var sourcesWithinReach = []struct {
	name, rule, broken string
	play               func(p *testCluster, a, b, c *machine)
}{
	{"a running replica is ahead", "F15-no-replicas", "F15:", func(p *testCluster, a, b, c *machine) {
		d := p.loseLatestPayments(a, b, c)
		if f, err := d.startInterrupted(c, []*machine{c}); err != nil || f.Final.Height != 5 {
			p.reportProblem("the recovery keeps %v, want 5 blocks: %v", f, err)
		}
	}},
	{"the backup store is unmounted", "F9-unread", "F9:", func(p *testCluster, a, b, c *machine) {
		d := p.loseLatestPayments(a, b, c)
		p.replicas[0].wipe()
		d.unmounted = true
		if _, err := d.startInterrupted(c, []*machine{c}); err != nil || d.unmounted {
			p.reportProblem("the operator was not asked to mount the store: %v", err)
		}
	}},
}

// loseLatestPayments makes two payments and a backup while c is stopped, and then stops all machines.
func (p *testCluster) loseLatestPayments(a, b, c *machine) *disaster {
	d := p.newDisaster(&Fault{})
	d.fates[a], d.fates[b] = joinsLater, joinsLater
	p.shutDown(c)
	p.pay(a, 2)
	d.saveState()
	p.isolate(c, false)
	p.await("the replica has the payments", func() bool { return p.replicas[0].height() == a.height() })
	for _, m := range []*machine{a, b, p.replicas[0]} {
		p.shutDown(m)
	}
	return d
}

func TestRecoveryKeepsSourcesWithinReach(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for _, s := range sourcesWithinReach {
		if problems := problemsWith(t, &Plan{Nodes: 3, Replicas: 1}, s.play); problems != "" {
			t.Errorf("%s: %s", s.name, problems)
		}
	}
}
