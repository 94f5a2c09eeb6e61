package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/consensus"
	"github.com/baton-ha/baton/node/sim/simulated"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

func (m *machine) marker() *consensus.Marker {
	return consensus.NewMarker(m.disk, metaDir, m.id, chainID)
}

// join starts a machine with an empty data directory, and waits until its marker has the term of the cluster.
func (p *payer) join(m *machine) {
	p.t.Helper()
	m.start()
	p.add(m)
	p.await(m.id+" has joined", func() bool {
		mark, err := m.marker().Recorded()
		return err == nil && allReady([]*machine{m}) && m.node().Status().Term == uint64(mark.Term)
	})
}

// The volumes of a and b seem lost, and the operator recovers. After a power cut they are mounted again, over the new
// data directories, and c is slower to start.
func volumesReturn(p *payer, a, b, c *machine) {
	volumes := map[*machine]*simulated.Backup{}
	for _, m := range []*machine{a, b} {
		p.shutDown(m)
		volumes[m] = m.disk.Backup(dataDir)
		m.empty()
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
	p.problem("I10: the old volumes have signed a second block %d: %v", a.height(), refusals)
}

// tryOpen returns the error with which the node of a stopped machine would refuse to start.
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

// markLaterDirectory writes the marker that a stopped machine would have after a recovery with a clock that was a year
// ahead.
func (p *payer) markLaterDirectory(m *machine) {
	p.t.Helper()
	term := core.Term(time.Now().AddDate(1, 0, 0).Unix())
	if err := m.marker().Write(core.HighWaterMark{
		ID: core.NodeID(m.id), Inc: core.Inc{1}, Boot: 1, Term: term, Cfg: core.ConfigVersion{CTerm: term, Ver: 1},
	}); err != nil {
		p.t.Fatal(err)
	}
}

// A directory that the marker refuses may still be the best one that is left.
func TestRecoveryBeginsAboveTheMarker(t *testing.T) {
	mustHaveNoProblems(t, func(p *payer, a, b, c *machine) {
		lose(a, b)
		p.shutDown(c)
		p.markLaterDirectory(c)
		if err := c.tryOpen(); !errors.Is(err, driver.ErrStaleDir) {
			p.problem("the start with the old directory: %v", err)
		}
		o := options([]*machine{a, b})
		o.Force.Stale = true
		p.form(c, o)
	})
}

// The operator has kept the old cluster, and a machine of the recovered one goes back to it.
func TestRejoinInALowerTerm(t *testing.T) {
	mustHaveNoProblems(t, func(p *payer, _, _, c *machine) {
		lose(c)
		p.markLaterDirectory(c)
		for range 2 { // the first run stores an incarnation, and ends before it has joined
			if err := c.tryOpen(); err != nil {
				p.problem("the start with a new directory: %v", err)
			}
		}
		p.join(c)
		p.restart(c)
		p.await("the node runs again", p.settled())
	})
}
