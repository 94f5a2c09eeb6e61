package node

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/raftify/core"
)

// engineConfig connects the engine to the other parts.
func (n *Node) engineConfig() execution.Config {
	return execution.Config{
		ID: n.cfg.ID, ProcessorKey: n.cfg.ProcessorKey, Store: n.store, Executor: n.ex, Limits: n.cfg.Limits,
		Logger:     n.log,
		MayObserve: !hasVote(n.store), Genesis: n.askGenesis,
		Executing: n.cfg.Executing, Trying: n.cfg.Trying, Culprits: n.cfg.Culprits, Retention: n.cfg.Retention,
		Backpressure: n.cfg.backpressure, Growth: &n.growth, Trace: n.cfg.Trace,
		Uptime: n.uptime, Leadership: n.loop.view.Load, CheckFinal: n.cfg.Sync.Pin.Check, Stopping: n.tasks.ctx.Done(),
		Fail:     n.fail,
		Observer: (*engineObserver)(n), Repairer: n.repairer, Loop: n.loop, Clock: (*nodeClock)(n),
	}
}

// engineObserver is the Node as the engine sees it: it passes decisions of the engine to the parts that need them.
type engineObserver Node

var _ execution.Observer = (*engineObserver)(nil)

// Finalized implements execution.Observer.
func (n *engineObserver) Finalized(b *block.Block) {
	n.metrics.finalized(b)
	n.checkCode()
	n.submit.Finalized(b)
	n.events.Publish(api.Event{Block: wire.NewBlockEvent(b)})
	(*Node)(n).watchUpgrade()
}

// checkCode has the election learn at once whether this node can build the first block of another version: the chain
// stands still meanwhile.
func (n *engineObserver) checkCode() {
	if st := n.finals.State(); st.LastSwitch() == st.Height() && st.Height() > 0 {
		n.health.CheckNow()
	}
}

// Installed implements execution.Observer.
func (n *engineObserver) Installed(b *block.Block, st *chain.State) {
	n.checkCode()
	n.submit.Finalized(b)
	n.submit.SnapshotInstalled(st)
	n.events.Publish(api.Event{Block: wire.NewBlockEvent(b)})
	(*Node)(n).watchUpgrade()
}

// Rejected implements execution.Observer.
func (n *engineObserver) Rejected(term core.Term, rejections []execution.Rejection) {
	n.submit.Rejected(term, rejections)
}
