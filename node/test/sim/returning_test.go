package sim

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/node/internal/catchup/pace/pacetest"
)

// The chain grows by more during a download than the download gains, whereas a replay catches up within seconds.
func TestReturningNodeReplaysUnderLoad(t *testing.T) {
	mustHaveNoProblemsWith(t, &Plan{Nodes: 3, Diverges: true}, func(p *testCluster, _, _, c *machine) {
		p.catchUpUnderLoad(c, minAbsence, sustainedGrowth/4)
		if installs := p.installs(c); installs > 0 {
			t.Errorf("the node installed %v snapshots, want a replay", installs)
		}
	})
}

// A node is downloading a snapshot when another follower fails. The leader needs the node, which therefore replays the
// blocks and overtakes its download.
func TestOvertakenDownloadIsDropped(t *testing.T) {
	mustHaveNoProblemsWith(t, &Plan{Nodes: 3, Diverges: true}, func(p *testCluster, a, b, c *machine) {
		interval := c.config.State.CheckpointBlocks
		p.missBlocks(c, 3*interval)
		p.limitSyncRate([]*machine{a, b}, 1<<10) // the download would take minutes
		c.slowExecution.Store(true)
		c.start()
		p.await("the node downloads", func() bool { return c.node() != nil && c.node().Status().Sync != nil })
		c.slowExecution.Store(false)
		b.kill(false)
		overtaken := a.height()
		p.pay(a, 1) // requires c to have all blocks
		time.Sleep(time.Second / 2)
		p.pay(a, interval)
		time.Sleep(time.Second / 2) // checkpoints are written in the background
		checkpoint, _ := c.node().FinalChain().Store().Checkpoint()
		if download := c.node().Status().Sync; download != nil || checkpoint.Height <= overtaken {
			t.Errorf("download %+v, checkpoint at %d; want no download, and a checkpoint above %d", download,
				checkpoint.Height, overtaken)
		}
	})
}

// All machines are so busy that their timers fire late, so fast sync and the backfill keep to their share of the CPU.
// That share must be enough for an emptied node to become a voter again under load (R17).
func TestStarvedClusterPromotesLearner(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		cpus := map[*machine]*pacetest.CPU{}
		for _, m := range p.machines {
			cpus[m] = &pacetest.CPU{SliceTime: 20 * time.Millisecond}
			cpus[m].SetDelay(250 * time.Millisecond)
			m.kill(false)
			m.config.Machine.CPU = cpus[m]
			m.start()
		}
		p.await("all are ready", p.settled())
		defer p.sustainLoad(a)()
		time.Sleep(15 * time.Second)               // the backfill will need more than one batch
		p.limitSyncRate([]*machine{a, b}, 256<<10) // without a limit, the sync would end before any timer is due
		c.kill(false)
		c.removeDataDir()
		c.start()
		p.await("the node installs a snapshot", func() bool { return c.node() != nil && p.installs(c) > 0 })
		p.await("the node votes again, and has all blocks", p.allHealthyVoters)
		if served, backfilled := cpus[a].Used()+cpus[b].Used(), cpus[c].Used(); served == 0 || backfilled == 0 {
			t.Errorf("paced %v of serving and %v of backfilling, want some of each", served, backfilled)
		}
	})
}
