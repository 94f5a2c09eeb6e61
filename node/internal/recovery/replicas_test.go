package recovery

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/core"
)

// replicaAt returns the report of a replica with the same blocks as [diskOf].
func replicaAt(base, height block.Height, served core.Term) cluster.ReplicaReport {
	return cluster.ReplicaReport{
		ID: fmt.Sprint("r", height), Addr: "10.0.0.7",
		Chain: &cluster.ReplicaChain{Base: base, Height: height, Hash: block.Hash{byte(height)}, Served: served},
	}
}

func TestReplicaAhead(t *testing.T) {
	const recovery core.Term = 1000
	recovered, unfinished, otherTail := diskOf("a", 10, 10, recovery), diskOf("a", 10, 10, recovery), diskOf("a", 10, 15, 1)
	recovered.Served = recovery
	unfinished.Formation = &Formation{Term: recovery, Tip: unfinished.Final}
	otherTail.Tail[1] = block.Hash{0xff}
	rollback := &Origin{Lineage: adminapi.Lineage{Rollback: true, Kept: 10}, UndoneMayReturn: true}
	type reports = []cluster.ReplicaReport
	ahead := reports{replicaAt(1, 12, 0)}
	for name, tt := range map[string]struct {
		disk     *NodeStatus // nil means blocks 1 to 10
		replicas reports
		options  Options
		advice   string // "" if the recovery may proceed
	}{
		"level":                               {replicas: reports{replicaAt(1, 10, 0)}},
		"ahead":                               {replicas: ahead, advice: "`block export --from 11 --out blocks` there, copy"},
		"forced":                              {replicas: ahead, options: Options{Force: Force{Replica: true}}},
		"other reasons":                       {replicas: ahead, options: Options{Force: Force{Stale: true, Unread: true}}, advice: "r12"},
		"the highest":                         {replicas: reports{replicaAt(1, 12, 0), replicaAt(1, 14, 0), replicaAt(1, 9, 0)}, advice: "r14"},
		"within the tail":                     {disk: diskOf("a", 10, 15, 1), replicas: ahead},
		"a different tail":                    {disk: otherTail, replicas: ahead, advice: "--from 11"},
		"pruned":                              {replicas: reports{replicaAt(12, 20, 0)}, advice: "--state --out blocks` there, move"},
		"pruned, restored":                    {replicas: reports{replicaAt(12, 20, 0)}, options: Options{Origin: &Origin{}}, advice: "--state --out blocks` there, copy"},
		"a later cluster":                     {replicas: reports{replicaAt(1, 8, recovery)}, advice: "--state --out blocks` there, move"},
		"an earlier cluster":                  {disk: recovered, replicas: ahead},
		"already given up":                    {disk: unfinished, replicas: ahead},
		"an earlier release":                  {replicas: reports{{ID: "old"}}, advice: "stop the replica"},
		"an earlier release that was stopped": {replicas: reports{{ID: "old", AgeMs: 10_000}}},
		"a rollback":                          {replicas: ahead, options: Options{Origin: rollback}},
		"a rollback that wants the blocks back": {
			replicas: ahead, options: Options{Origin: rollback, Force: Force{Undone: true}}, advice: "--from 11",
		},
		"undone by an earlier rollback": {
			replicas: ahead, options: Options{Backups: Backups{States: []SavedState{{UndoneFrom: 11}}}},
		},
	} {
		if tt.disk == nil {
			tt.disk = diskOf("a", 10, 10, 1)
		}
		err := checkNotBehindReplica(tt.disk, tt.replicas, &tt.options)
		if errors.Is(err, ErrRefused) != (tt.advice != "") || !strings.Contains(fmt.Sprint(err), tt.advice) {
			t.Errorf("%s: got %v, want the advice %q", name, err, tt.advice)
		}
	}
}

// `recover show` recommends whichever of a replica and the backup has more blocks.
func TestBestCopyWeighsReplicaAgainstBackup(t *testing.T) {
	for saved, wantReplica := range map[block.Height]bool{10: true, 12: true, 13: false} {
		o := NewOverview(diskOf("a", 10, 10, 1), true)
		o.Replicas = []cluster.ReplicaReport{replicaAt(1, 12, 0)}
		o.SelectBestCopy(Backups{States: []SavedState{{Height: 1, LastBlock: saved}}})
		if (o.Best.Replica != nil) != wantReplica || (o.Best.State != nil) == wantReplica {
			t.Errorf("with a backup of block %d, the best copy is %+v; want the replica: %t", saved, o.Best, wantReplica)
		}
	}
}
