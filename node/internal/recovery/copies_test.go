package recovery

import (
	"errors"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// diskOf returns the status of a disk from the original cluster. Its blocks are final up to height final, followed by a
// tail up to height tip that was written in term synced.
func diskOf(id string, final, tip block.Height, synced core.Term) *NodeStatus {
	s := &NodeStatus{Node: Node{ID: id}, Final: Ref{final, block.Hash{byte(final)}}}
	s.Position = Position{Synced: synced, Tip: s.Final}
	for h := final + 1; h <= tip; h++ {
		s.Position.Tip = Ref{h, block.Hash{byte(h)}}
		s.Tail = append(s.Tail, s.Position.Tip.Hash)
	}
	return s
}

func TestBestCopy(t *testing.T) {
	const recovery, nextRecovery core.Term = 1000, 2000
	recovered := func(served core.Term) *NodeStatus {
		s := diskOf("a", 10, 10, recovery)
		s.Position.Formed, s.Served = recovery, served
		return s
	}
	type disks = []*NodeStatus
	for name, tt := range map[string]struct {
		disks           disks // the first one is the local disk
		formed          core.Term
		saved, undone   block.Height
		node            string
		backup, addDisk bool
	}{
		"same height":   {disks: disks{diskOf("a", 10, 10, 1)}, saved: 10, node: "a"},
		"higher backup": {disks: disks{diskOf("a", 10, 10, 1)}, saved: 11, node: "a", backup: true},
		"empty disk":    {disks: disks{diskOf("a", 0, 0, 0)}, saved: 1, backup: true},
		"higher peer":   {disks: disks{diskOf("a", 10, 10, 1), diskOf("b", 12, 12, 1)}, saved: 11, node: "b"},
		"the term counts before the height": {
			disks: disks{diskOf("a", 10, 15, 1), diskOf("b", 10, 11, 2)}, saved: 10, node: "b",
		},
		"a tail may differ from the backup": {
			disks: disks{diskOf("a", 10, 15, 1)}, saved: 12, node: "a", backup: true, addDisk: true,
		},
		"a peer knows that the tail is final": {
			disks: disks{diskOf("a", 10, 15, 1), diskOf("b", 12, 12, 1)}, saved: 12, node: "a",
		},
		"lower state of a later cluster": {
			disks: disks{recovered(recovery)}, formed: nextRecovery, saved: 5, node: "a", backup: true,
		},
		"higher state of an earlier cluster": {disks: disks{recovered(recovery)}, saved: 50, node: "a"},
		"the recovery has served no client":  {disks: disks{recovered(0)}, saved: 50, node: "a", backup: true},
		"state of the unfinished recovery":   {disks: disks{recovered(0)}, formed: recovery, saved: 10, node: "a"},
		"the disk holds undone blocks": {
			disks: disks{diskOf("a", 10, 15, 1)}, saved: 10, undone: 6, node: "a", backup: true,
		},
		"only the backup holds undone blocks": {disks: disks{recovered(0)}, saved: 50, undone: 11, node: "a"},
		"new blocks at undone heights":        {disks: disks{recovered(recovery)}, saved: 50, undone: 6, node: "a"},
	} {
		t.Run(name, func(t *testing.T) {
			backups := Backups{States: []SavedState{{Formed: tt.formed, Height: 1, LastBlock: tt.saved, UndoneFrom: tt.undone}}}
			o := NewOverview(tt.disks[0], false)
			for _, s := range tt.disks[1:] {
				o.Others = append(o.Others, Reply{Status: s})
			}
			o.SelectBestCopy(backups)
			if b := o.Best; b == nil || b.Node != tt.node || (b.State != nil) != tt.backup || b.AddDisk != tt.addDisk {
				t.Errorf("the best copy is %+v", b)
			}
			err := checkNotBehindBackup(bestChain(tt.disks), tt.disks, &Options{Backups: backups})
			if errors.Is(err, ErrRefused) != tt.backup {
				t.Errorf("`recover start` on the best disk: %v", err)
			}
		})
	}
}
