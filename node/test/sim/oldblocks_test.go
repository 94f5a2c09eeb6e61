package sim

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// restoreWithoutHistory loses all disks, and restores the cluster on a from a saved state. It returns the old blocks.
func (p *testCluster) restoreWithoutHistory(a, b, c *machine) []byte {
	p.pay(a, 45)
	file := p.export(a, true)
	var history bytes.Buffer
	all := block.HeightRange{From: 1, To: a.node().Status().Height}
	if err := a.node().ExportHistory(p.t.Context(), &history, all); err != nil {
		p.t.Fatal(err)
	}
	lose(p.machines...)
	p.recoverAlone(a, file)
	p.join(b)
	p.join(c)
	p.pay(a, 1)
	return history.Bytes()
}

// TestBackfillIsVisible uses low disk space to hold up the backfill of a member and of a replica.
func TestBackfillIsVisible(t *testing.T) {
	problems := problemsWith(t, &Plan{Nodes: 3, Replicas: 1}, func(p *testCluster, a, _, c *machine) {
		const remaining = "baton_backfill_remaining_blocks"
		lagging := []*machine{c, p.replicas[0]}
		lose(lagging...)
		p.pay(a, 100)
		for _, m := range lagging {
			noted := func() bool {
				return slices.ContainsFunc(p.verdicts(), func(v api.Verdict) bool {
					return slices.ContainsFunc(v.Notes, func(note string) bool {
						return strings.HasPrefix(note, m.id) && strings.Contains(note, "is backfilling")
					})
				})
			}
			m.disk.SetFault(simulated.DiskFault{Low: true})
			m.start()
			p.await("the backfill is visible", func() bool { return noted() && m.gauge(remaining) > 0 })
			m.disk.SetFault(simulated.DiskFault{})
			p.await("the backfill has finished", func() bool { return !noted() && m.gauge(remaining) == 0 })
		}
	})
	if problems != "" {
		t.Error(problems)
	}
}

// gauge returns the value of a metric without labels, or -1 if the metric is unavailable.
func (m *machine) gauge(name string) float64 {
	families, _ := m.server().(interface{ Gatherer() prometheus.Gatherer }).Gatherer().Gather()
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	return -1
}

// TestMembersLeaveWithoutOldBlocks restores a cluster from a saved state, so that no machine has the earlier blocks.
// The nodes keep trying to fetch those blocks, but that must not prevent the operator from replacing a machine.
func TestMembersLeaveWithoutOldBlocks(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		p.restoreWithoutHistory(a, b, c)
		// `member replace` and `reinit` perform this same check.
		needed := func(m *machine) bool { return health.CheckHistoryRedundant(new(a.node().Cluster()), m.id) != nil }
		p.await("all vote, and no member is needed for its blocks", func() bool {
			members := a.node().Cluster().Members
			return !slices.ContainsFunc(members, func(m api.ClusterMember) bool { return !m.Voter || m.Base <= 1 }) &&
				!slices.ContainsFunc(p.machines, needed)
		})
		p.shutDown(c)
		remove := adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: c.id}
		if !p.waitUntil(10*time.Second, func() bool { return p.changeMember(remove) == nil }) {
			p.reportProblem("the dead machine stays: %v", p.changeMember(remove))
		}
	})
}
