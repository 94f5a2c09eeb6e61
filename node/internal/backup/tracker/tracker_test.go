package tracker

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// peerWithBase is a fake cluster whose only member stores the blocks from this height on.
type peerWithBase block.Height

func (b peerWithBase) Cluster() api.Cluster {
	report := api.NodeReport{Height: 100, StoredHistory: api.StoredHistory{Base: block.Height(b), RetainsFrom: 1}}
	return api.Cluster{Members: []api.ClusterMember{{Alive: true, ID: "node1", NodeReport: report}}}
}

// A backup of the blocks above a snapshot does not release the unsaved blocks from before the install, unless
// no member can fill the gap above them.
func TestBackupsAwaitDetachedBlocks(t *testing.T) {
	blocks, store := storetest.Chain(30), storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, store, blocks[:21])
	storetest.Install(t, store, blocks[30])
	monitor := health.NewMonitor(zerolog.Nop(), prometheus.NewRegistry())
	b := New(Config{Disk: vfs.NewMem(), Store: store, Monitor: monitor})
	b.SetExpected(true)
	if err := b.SetRecord(adminapi.BackupRecord{Saved: []block.HeightRange{{From: 1, To: 10}, {From: 30, To: 40}}}); err != nil {
		t.Fatal(err)
	}
	for peerBase, want := range map[block.Height]block.Height{15: 11, 30: 41} {
		b.cfg.Reports = peerWithBase(peerBase)
		if unsaved, found := b.RetentionHeight(); !found || unsaved != want {
			t.Errorf("with a peer that starts at block %d: RetentionHeight() = %d, %t; want %d",
				peerBase, unsaved, found, want)
		}
	}
}

// A node whose exports keep failing must not stop the other members from saving a state.
func TestRetriedExportIsNotReported(t *testing.T) {
	b := New(Config{Disk: vfs.NewMem(), Monitor: health.NewMonitor(zerolog.Nop(), prometheus.NewRegistry())})
	defer b.TrackExport(7)()
	for failure, want := range map[string]block.Height{"": 7, "no space": 0} {
		if err := b.SetRecord(adminapi.BackupRecord{Error: failure}); err != nil {
			t.Fatal(err)
		}
		if got := b.Exporting(); got != want {
			t.Errorf("after the failure %q: Exporting() = %d, want %d", failure, got, want)
		}
	}
}
