package protocol

import (
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// executor simulates a node's block executor, which executes blocks sequentially outside the owner loop.
type executor struct {
	queue     []*block.Block
	busy      bool
	slow      time.Duration // extra time added to each execution
	corrupted bool          // computes wrong state roots
	sticky    bool          // the damage persists across restarts
	epoch     int           // incremented by each installed snapshot
	known     map[block.Hash]bool
}

func (e *executor) request(n *node, b *block.Block) {
	e.queue = append(e.queue, b)
	if !e.busy {
		e.next(n)
	}
}

func (e *executor) next(n *node) {
	if len(e.queue) == 0 {
		e.busy = false
		return
	}
	e.busy = true
	b := e.queue[0]
	e.queue = slices.Clone(e.queue[1:])
	gen := n.gen
	epoch := e.epoch
	n.s.After(n.s.jitter(n.s.set.exec)+e.slow, func() {
		if gen != n.gen {
			return
		}
		if epoch != e.epoch { // a snapshot install has made the result obsolete
			n.s.reached("executed before a snapshot was installed")
			e.next(n)
			return
		}
		parent := b.Header.Parent
		if stored, ok := n.disk.HashAt(b.Header.Height - 1); !e.known[parent] && (!ok || stored != parent) {
			n.s.violate("R8: %s is to execute %d/%x before its parent", n.ID, b.Header.Height, hash4(b))
			return
		}
		// Mark the block as known even if the node lacks the code to execute it, because the core may request its
		// child before it learns that result.
		e.known[b.Hash()] = true
		if st := n.s.led.after[parent]; !n.program.has(st.version) {
			n.s.reached("no code for a block")
			n.Input(func(now core.Instant) {
				if gen == n.gen && epoch == e.epoch {
					n.ch.NotExecuted(now, b.Hash())
					n.Core().Process(now)
				}
			})
			e.next(n)
			return
		}
		ok := n.s.led.execute(b) && !e.corrupted || n.s.opt.ruleOff(driverAnyRoot)
		n.Input(func(now core.Instant) {
			if gen == n.gen && epoch == e.epoch {
				n.ch.Executed(now, b.Hash(), ok)
				n.Core().Process(now)
			}
		})
		e.next(n)
	})
}
