package protocol

import (
	"cmp"
	"testing"

	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
	"github.com/baton-ha/baton/raftify/raftifytest/schedule"
)

// TestSchedules plays the schedules of PROTOCOL.md that need a chain. Package schedule has the language. The nodes are
// a, b, c and so on, and only candidates campaign. "elect b" makes b the only candidate. The chain adds these commands:
//
//	candidates a,b            only these nodes may send pre-vote requests
//	submit a 3 [from 0]       gives a node three new transactions, or those from a nonce on; each becomes a block
//	demand TIME               requires the commit of a new block within that time (I14)
//	stream TIME lag TIME      commits blocks for a time; each node must have each block soon after its commit (R11)
//	read c                    starts a linearizable read at c
//	starve d,e                loses replication messages and blocks to these nodes, until "feed"
//	executor a wrong | right  lets a compute wrong state roots, or ends that
//	executor a TIME           makes each execution that much slower
//	unable a                  leaves a without disk space, so that it campaigns last
//	failsync b                lets the next fsync fail
//	rot b [all]               damages the first block above the commit on the disk of a stopped node, or all of them
//	prune a                   removes the blocks below the commit from the disk of a stopped node
//	forget c                  lets the checkers forget the history of c, so that only the damage to the chain shows
//	batch 1                   sets the number of blocks in the answer to a fetch
//	snapshots TIME            sets how long a snapshot takes
//	offer a c                 c installs the snapshot that a offers, if there is one
//	install b from a          b installs a snapshot of the block of a that follows its own commit
//	pausefetch b              b fetches no blocks, as while it waits for a snapshot
//
// It adds these facts:
//
//	decided                        the highest committed height
//	tail-cuts, nack-cuts           how often a follower has cut its tail, and a leader a refused block
//	reads, alarms, installs        the number of served reads, alarms and installed snapshots
//	a.leading, a.executing         whether a may propose blocks; whether its executor is busy
//	a.appended, a.commit           heights in its memory
//	a.tip, a.durable-commit        heights on its disk
//	a.base, a.synced               the oldest height and the synced term on its disk
//	a.damaged                      whether it lacks blocks that it has acknowledged
//	a.acked                        whether its present process has sent an Ack
func TestSchedules(t *testing.T) {
	schedule.Test(t, func(t *testing.T) schedule.Simulator {
		t.Helper()
		return &chains{options: traced(t, Options{})}
	})
}

// chains plays schedules on nodes with a chain. It implements schedule.Simulator.
type chains struct {
	script
	options Options
	feeds   []func()      // each ends one "starve"
	ackedIn map[*node]int // node.gen at the newest Ack of a node
}

func (c *chains) Boot(cfg raftifytest.Config) *raftifytest.Cluster {
	c.sim = newSim(cmp.Or(cfg.Seed, defaultSeed), c.options)
	c.begin(cfg.Nodes, cmp.Or(cfg.Voters, cfg.Nodes), cfg.Membership)
	c.ackedIn = map[*node]int{}
	c.drop(func(p message) bool {
		if p.ch != nil && p.ch.Type == replication.MsgAck {
			c.ackedIn[p.from] = p.from.gen
		}
		return false
	})
	return c.Cluster
}

func (c *chains) Elect(id core.NodeID) {
	c.candidates = string(id)
	c.leads(rune(id[0]))
}

func (c *chains) HealLink(from, to core.NodeID) { c.setCut(c.byID[from], c.byID[to], false) }

func (*chains) Payloads() []string { return []string{"Prop", "Ack", "Committed", "Blocks", "Offer"} }

func (c *chains) Command(w *schedule.World, args []string) bool {
	switch args[0] {
	case "candidates":
		c.candidates = args[1]
	case "demand":
		c.demand(w.Time(args[1]))
		c.nonce += 2
	case "stream":
		c.demandFollowers(w.Time(args[1]), w.Time(args[3]))
	case "starve":
		c.feeds = append(c.feeds, c.starve(args[1]))
	case "feed":
		for _, feed := range c.feeds {
			feed()
		}
	case "batch":
		c.set.batch = w.Number(args[1])
	case "snapshots":
		c.set.snapshotTime = w.Time(args[1])
	default:
		return len(args) > 1 && c.nodeCommand(w, c.byID[core.NodeID(args[1])], args)
	}
	return true
}

func (c *chains) nodeCommand(w *schedule.World, n *node, args []string) bool {
	last := args[len(args)-1]
	switch args[0] {
	case "submit":
		if len(args) > 3 {
			c.giveFrom(n, uint64(w.Number(last)), w.Number(args[2]))
		} else {
			c.give(n, w.Number(last))
		}
	case "read":
		n.read()
	case "executor":
		if last == "wrong" || last == "right" {
			n.exec.damaged = last == "wrong"
		} else {
			n.exec.slow = w.Time(last)
		}
	case "unable":
		n.setFitness(core.Unable)
	case "failsync":
		n.failFsync()
	case "rot":
		n.disk.rot(n.disk.commit.Ref.Height+1, !c.opt.ruleOff(driverCutRot))
		if last == "all" {
			n.disk.aboveGap = nil
		}
	case "prune":
		n.disk.prune(n.disk.commit.Ref.Height)
	case "forget":
		c.chk.Forget(n.Inc())
	case "offer":
		to := c.byID[core.NodeID(last)]
		if b, cterm := n.offer(); b != nil {
			to.Input(func(now core.Instant) { to.installSnapshot(now, b, cterm) })
		}
	case "install":
		from := c.byID[core.NodeID(last)]
		b := from.disk.blocks[n.ch.Commit().Height+1].blk
		n.Input(func(now core.Instant) { n.installSnapshot(now, b, from.Status.Term) })
	case "pausefetch":
		n.Input(func(now core.Instant) { n.ch.PauseFetch(now, true) })
	default:
		return false
	}
	return true
}

func (c *chains) Fact(id core.NodeID, name string) any {
	if id != "" {
		return c.nodeFact(c.byID[id], name)
	}
	switch name {
	case "decided":
		return c.decided()
	case "tail-cuts":
		return c.Count["follower cut its own tail"]
	case "nack-cuts":
		return c.Count["nack cut"]
	case "reads":
		return c.Count["read served"]
	case "alarms":
		return c.Count["alarm"]
	case "installs":
		return c.Count["snapshot installed"]
	}
	return nil
}

func (c *chains) nodeFact(n *node, name string) any {
	switch name {
	case "leading":
		return n.ch.Leading()
	case "executing":
		return n.exec.busy
	case "appended":
		return n.ch.Tip().Height
	case "commit":
		return n.ch.Commit().Height
	case "tip":
		return n.disk.tip().Height
	case "durable-commit":
		return n.disk.commit.Ref.Height
	case "base":
		return n.disk.base()
	case "synced":
		return n.disk.synced
	case "damaged":
		return n.ch.PromisedPosition() != nil || n.disk.promised != nil
	case "acked":
		return c.ackedIn[n] == n.gen
	}
	return nil
}
