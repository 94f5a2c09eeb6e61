package processor

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/upgrade"
	"github.com/baton-ha/baton/raftify/core"
)

// engineObserver tells the components of final blocks, installed snapshots and rejected transactions. It implements
// [execution.Observer].
type engineObserver struct {
	node     *Node
	upgrades *upgrade.Watcher
}

// Finalized implements execution.Observer.
func (e engineObserver) Finalized(b *block.Block) {
	e.node.metrics.observeFinalBlock(b)
	e.checkCode()
	e.node.submit.Finalized(b)
	e.node.fullNode.Events.Publish(api.Event{Block: api.NewBlockEvent(b)})
	e.publishUpgradeEvents()
	e.node.recorder.RecordKeyRotation(b, e.node.finals.State().Signers())
}

// checkCode triggers an immediate health check when the chain has just switched to another code version. The check
// tells the election whether this node can build the first block of that version, and the chain stalls until a node
// that can is the leader.
func (e engineObserver) checkCode() {
	if st := e.node.finals.State(); st.LastSwitch() == st.Height() && st.Height() > 0 {
		e.node.fitness.CheckNow()
	}
}

// Installed implements execution.Observer.
func (e engineObserver) Installed(b *block.Block, st *statemachine.State) {
	e.checkCode()
	e.node.submit.Finalized(b)
	e.node.submit.SnapshotInstalled(st)
	e.node.fullNode.Events.Publish(api.Event{Block: api.NewBlockEvent(b)})
	e.publishUpgradeEvents()
}

// Rejected implements execution.Observer.
func (e engineObserver) Rejected(term core.Term, rejections []execution.Rejection) {
	e.node.submit.Rejected(term, rejections)
}

// publishUpgradeEvents publishes the upgrade events, if any, that the latest final block caused.
func (e engineObserver) publishUpgradeEvents() {
	events, pause := e.upgrades.Advance(e.node.finals.State())
	for i := range events {
		e.node.fullNode.Events.Publish(api.Event{Upgrade: &events[i]})
		if events[i].Change == "activated" {
			e.node.recorder.RecordUpgrade(&events[i], e.node.finals.State().TimeMs())
		}
	}
	if pause > 0 {
		e.node.metrics.upgradePause.Set(pause.Seconds())
	}
}
