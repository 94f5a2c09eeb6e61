package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/test/sim/simulated"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

func (m *machine) marker() *consensus.Marker {
	return consensus.NewMarker(m.disk, metaDir, m.id, chainID)
}

// join starts a machine with an empty data directory, adds it to the cluster, and waits until its marker has recorded
// the cluster's term.
func (p *testCluster) join(m *machine) {
	p.t.Helper()
	m.start()
	p.add(m)
	p.await(m.id+" has joined", func() bool {
		mark, err := m.marker().HighWaterMark()
		return err == nil && allReady([]*machine{m}) && m.node().Status().Term == uint64(mark.Term)
	})
}

// In volumesReturn, the data volumes of a and b appear to be lost, and the operator recovers the cluster. After a
// power cut, the old volumes are mounted again over the new data directories, and a and b start before c. They must
// refuse to start, or they would sign a fork.
func volumesReturn(p *testCluster, a, b, c *machine) {
	volumes := map[*machine]*simulated.Backup{}
	for _, m := range []*machine{a, b} {
		p.shutDown(m)
		volumes[m] = m.disk.Backup(dataDir)
		m.removeDataDir()
	}
	p.recoverAlone(c)
	p.join(a)
	p.join(b)
	p.pay(c, 1)
	for _, m := range p.machines {
		m.kill(true)
	}
	for m, volume := range volumes {
		m.disk.Restore(volume)
	}
	var refusals []error
	for _, m := range []*machine{a, b} {
		refusals = append(refusals, m.tryOpen())
	}
	if errors.Is(refusals[0], driver.ErrStaleDir) && errors.Is(refusals[1], driver.ErrStaleDir) {
		return
	}
	a.start()
	b.start()
	p.await("the old cluster has a leader", func() bool { return allReady([]*machine{a, b}) })
	p.nonce--
	p.pay(a, 1)
	p.reportProblem("I10: the old volumes have signed a second block %d: %v", a.height(), refusals)
}

// tryOpen opens and closes the node on a stopped machine, and returns the error that would prevent it from starting,
// if any.
func (m *machine) tryOpen() error {
	p := m.newProcess()
	defer p.host.Kill(false)
	n, err := m.open(p)
	if err != nil {
		return err
	}
	return n.Close()
}

func TestVolumesReturnAfterRecovery(t *testing.T) { mustHaveNoProblems(t, volumesReturn) }

// markLaterDirectory writes the marker that a stopped machine would have if it had taken part in a recovery with its
// clock a year ahead. Such a marker has a very high term.
func (p *testCluster) markLaterDirectory(m *machine) {
	p.t.Helper()
	term := core.Term(time.Now().AddDate(1, 0, 0).Unix())
	if err := m.marker().Write(core.HighWaterMark{
		ID: core.NodeID(m.id), Inc: core.Inc{1}, Boot: 1, Term: term, Cfg: core.ConfigVersion{CTerm: term, Ver: 1},
	}); err != nil {
		p.t.Fatal(err)
	}
}

// TestRecoveryBeginsAboveTheMarker checks that a forced recovery can use a data directory that the marker rejects as
// stale, because it may still be the best copy left.
func TestRecoveryBeginsAboveTheMarker(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		lose(a, b)
		p.shutDown(c)
		p.markLaterDirectory(c)
		if err := c.tryOpen(); !errors.Is(err, driver.ErrStaleDir) {
			p.reportProblem("the start with the old directory: %v", err)
		}
		o := options([]*machine{a, b})
		o.Force.Stale = true
		p.form(c, o)
	})
}

// In TestRejoinInALowerTerm, the operator has kept the old cluster, and a machine from the recovered cluster rejoins
// it, although its marker has a higher term.
func TestRejoinInALowerTerm(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, _, _, c *machine) {
		lose(c)
		p.markLaterDirectory(c)
		for range 2 { // Open twice: the first process stores an incarnation, but exits before it has joined.
			if err := c.tryOpen(); err != nil {
				p.reportProblem("the start with a new directory: %v", err)
			}
		}
		p.join(c)
		p.restart(c)
		p.await("the node runs again", p.settled())
	})
}
