package recovery

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/core"
)

// startCase changes a recovery that would otherwise succeed.
type startCase struct {
	change func(f *fixture, o *Options)
	want   string // part of the error or of the report
}

const invitesPeer, removesPeer = "Invited: b", "Removed: b"

func runStartCases(t *testing.T, cases map[string]startCase) {
	t.Helper()
	for name, tt := range cases {
		runFixture(t, name, func(f *fixture) {
			var o Options
			tt.change(f, &o)
			f.start()
			formation, err := Start(f.t.Context(), f.a, o)
			got := fmt.Sprint(err)
			if err == nil {
				got = formation.String()
			}
			if !strings.Contains(got, tt.want) {
				f.t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestStartChecksNodeKeys(t *testing.T) {
	listed := func(id string, key ed25519.PrivateKey, removed bool) func(*fixture, *Options) {
		return func(f *fixture, _ *Options) {
			f.peerStatus.Members.Version.Ver = 1
			f.peerStatus.Members.Peers = []membership.StoredPeer{{ID: id, Key: block.KeyOf(key), Removed: removed}}
		}
	}
	runStartCases(t, map[string]startCase{
		"current key":       {listed("a", nodeKey("a"), false), invitesPeer},
		"removed":           {listed("a", nodeKey("a"), true), "has removed a or replaced"},
		"replaced key":      {listed("a", nodeKey("c"), false), "has removed a or replaced"},
		"replaced peer key": {listed("b", nodeKey("c"), false), removesPeer},
	})
}

func TestStartChecksForks(t *testing.T) {
	recoveredAt := func(h block.Height) *Formation { return &Formation{Tip: Ref{Height: h}, Term: 5} }
	runStartCases(t, map[string]startCase{
		"peer is ahead": {func(f *fixture, _ *Options) { f.peerChain = f.chain.withBlocks("b") }, "better chain"},
		"peer is ahead of the archive": {func(f *fixture, o *Options) {
			f.chain, o.Sources = f.genesis, []Source{f.genesis.withBlocks("a").export("file")}
		}, "better chain"},
		"local chain is abandoned": {func(f *fixture, _ *Options) {
			f.peerStatus.Formation = recoveredAt(1)
		}, "this node is on a fork"},
		"peer chain is abandoned": {func(f *fixture, _ *Options) {
			f.extra.Recovery = (&State{Formation: recoveredAt(2)}).encode()
			f.peerChain = f.chain.withBlocks("b")
		}, "the final blocks up to 2"},
		"archive is ahead": {func(f *fixture, o *Options) {
			o.Sources = []Source{f.chain.withBlocks("b").export("file")}
		}, "the final blocks up to 3"},
		"archive is abandoned": {func(f *fixture, o *Options) {
			f.extra.Recovery = (&State{Formation: recoveredAt(2)}).encode()
			o.Sources = []Source{f.chain.withBlocks("b").export("file")}
		}, "block 3 is on a fork"},
		"directory conflicts": {func(f *fixture, o *Options) {
			o.Sources = []Source{{Directory: f.genesis.withBlocks("a", "b").directory()}}
		}, "the source's block 2 differs"},
	})
}

func TestStartKeepsBlocksUndone(t *testing.T) {
	rollback := func(from block.Height, sources ...string) func(*fixture, *Options) {
		return func(f *fixture, o *Options) {
			o.Origin = &Origin{Lineage: adminapi.Lineage{Kept: from - 1, Rollback: true}, LostFrom: from}
			for _, name := range sources {
				o.Sources = append(o.Sources, f.chain.export(name))
			}
		}
	}
	forced := func(atRestore, atStart bool) func(*fixture, *Options) {
		return func(f *fixture, o *Options) {
			rollback(3, "restored")(f, o)
			o.Sources = append(o.Sources, f.chain.withBlocks("b").export("replica"))
			o.Origin.UndoneMayReturn, o.Force.Undone = atRestore, atStart
		}
	}
	runStartCases(t, map[string]startCase{
		"forced twice":    {forced(true, true), "the final blocks up to 3"},
		"forced restore":  {forced(true, false), "replica could bring them back"},
		"forced start":    {forced(false, true), "replica could bring them back"},
		"no undone block": {rollback(3, "restored"), invitesPeer},
		"undone block":    {rollback(2, "restored"), "undoes the blocks from height 2"},
		"second source":   {rollback(3, "restored", "other"), "undoes the blocks from height 3"},
	})
}

// Using restored files a second time must not drop the blocks of the cluster that they formed the first time.
func TestStartRefusesOutdatedRestore(t *testing.T) {
	const seen, unseen = 6, 7
	restore := func(saved SavedState) func(*fixture, *Options) {
		return func(f *fixture, o *Options) {
			o.Origin = &Origin{Lineage: adminapi.Lineage{Kept: 2}, LostFrom: 3, LatestTerm: seen}
			o.Sources = []Source{f.chain.export("restored"), f.chain.withBlocks("b").export("replica")}
			o.Backups.States, o.Force.Undone = []SavedState{saved}, true
		}
	}
	runStartCases(t, map[string]startCase{
		"seen":                     {restore(SavedState{Formed: seen}), invitesPeer},
		"unseen":                   {restore(SavedState{Formed: unseen}), "a cluster that `restore` did not see"},
		"unseen without a backup":  {restore(SavedState{Formed: unseen, OnlyKept: true}), invitesPeer},
		"restored block replaced":  {restore(SavedState{ReplacedFrom: 2}), "a cluster that `restore` did not see"},
		"replica's block replaced": {restore(SavedState{ReplacedFrom: 3}), "Possibly lost: blocks from height 3 on"},
	})
}

// The store contains a cluster that was formed while the clocks were a year ahead.
func TestStartOutranksTheStore(t *testing.T) {
	for _, name := range []string{"recovery", "restore", "reused files"} {
		runFixture(t, name, func(f *fixture) {
			latest := core.Term(time.Now().AddDate(1, 0, 0).Unix())
			o := Options{Backups: Backups{LatestTerm: latest}}
			switch name {
			case "restore":
				o = Options{Origin: &Origin{LatestTerm: latest}, Sources: []Source{f.chain.export("restored")}}
			case "reused files":
				o.Origin, o.Sources = &Origin{LatestTerm: latest - 1}, []Source{f.chain.export("restored")}
			}
			f.start()
			formation, err := Start(f.t.Context(), f.a, o)
			must(f.t, err)
			if term := FoundedTerm(formation.Cluster); term <= latest {
				f.t.Errorf("the cluster is formed in term %d, want a term above %d", term, latest)
			}
		})
	}
}

func TestLineage(t *testing.T) {
	const served, final, tip = 100, 10, 15
	disk := diskOf("a", final, tip, served)
	disk.Served = served
	recovery := func(term core.Term, parent uint64, kept block.Height) []*Formation {
		return []*Formation{{Term: term, Lineage: adminapi.Lineage{Parent: parent, Kept: kept}}}
	}
	for name, tt := range map[string]struct {
		earlier []*Formation
		kept    block.Height
	}{
		"uncommitted blocks":  {nil, final},
		"finished recovery":   {recovery(served, 0, 4), final},
		"unfinished recovery": {recovery(served+1, served, 7), 7},
		"blocks not fetched":  {recovery(served+1, served, 12), final},
	} {
		if got := lineageOf(disk, tt.earlier); got != (adminapi.Lineage{Parent: served, Kept: tt.kept}) {
			t.Errorf("%s: got %+v, want the blocks up to %d", name, got, tt.kept)
		}
	}
}

func TestStartChecksUnsignedBlocks(t *testing.T) {
	runStartCases(t, map[string]startCase{
		"valid": {func(f *fixture, _ *Options) {
			f.extra.Append = []*block.Block{f.chain.withBlocks("a").blocks[3].Block}
		}, "Kept: blocks 3 to 3"},
		"unknown key": {func(f *fixture, _ *Options) {
			f.extra.Append = []*block.Block{f.chain.withRootGrant(1, secondKey).blocks[3].Block}
		}, "are not signed, and this node lacks"},
		"wrong state root": {func(f *fixture, _ *Options) {
			b := f.chain.withBlocks("a").blocks[3].Block
			header := b.Header
			header.StateRoot[0]++
			f.extra.Append = []*block.Block{block.New(header, b.Txs)}
		}, "cannot reproduce"},
	})
}

// Without the processor key, a node needs a newer root-key grant to block a recovery for good.
func TestStartDistrustsUnauthenticatedNodes(t *testing.T) {
	leader := func(granted bool, lost ...string) func(*fixture, *Options) {
		return func(f *fixture, o *Options) {
			f.b.Keys, f.peerStatus.Leader, o.Lost = keyring.FromKey(secondKey), "b", lost
			if granted {
				f.peerStatus.Root = f.chain.withRootGrant(1, secondKey).rotations()
			}
		}
	}
	caller := func(key ed25519.PrivateKey, granted bool) func(*fixture, *Options) {
		return func(f *fixture, _ *Options) {
			cfg, status := f.b, &NodeStatus{Node: testNode("c")}
			cfg.Keys = keyring.FromKey(key)
			if granted {
				status.Root = f.chain.withRootGrant(1, key).rotations()
			}
			time.AfterFunc(watchInterval, func() {
				newClient(&cfg).exchangeStatus(f.t.Context(), testNode("a").PeerAddr, status)
			})
		}
	}
	runStartCases(t, map[string]startCase{
		"leader":              {leader(false), "cannot inspect the chain"},
		"leader with the key": {func(f *fixture, _ *Options) { f.peerStatus.Leader = "b" }, "has a leader"},
		"lost leader":         {leader(false, "b"), removesPeer},
		"leader with a grant": {leader(true, "b"), "has a leader"},
		"caller":              {caller(attackerKey, false), invitesPeer},
		"caller with the key": {caller(firstKey, false), "no response from c"},
		"caller with a grant": {caller(secondKey, true), "no response from c"},
	})
}

func TestReplacedDirectory(t *testing.T) {
	for name, replaced := range map[string]bool{"current": false, "replaced": true} {
		runFixture(t, name, func(f *fixture) {
			hs := f.joinCluster().hardState()
			mark := core.HighWaterMark{ID: hs.ID, Inc: hs.Inc, Boot: hs.Boot, Term: hs.Term, Cfg: hs.Cfg.Version}
			if replaced {
				mark.Inc[0]++
				mark.Term++
			}
			must(f.t, consensus.NewMarker(f.a.Disk, f.a.MetaDir, f.a.ID, f.a.ChainID).Write(mark))
			f.start()
			overview, err := Show(f.t.Context(), f.a)
			must(f.t, err)
			if overview.Trusted == replaced {
				f.t.Errorf("Show reports the problems %q", overview.Problems)
			}
			for _, sources := range [][]Source{nil, {f.chain.export("file")}} {
				if _, err := Start(f.t.Context(), f.a, Options{Sources: sources}); errors.Is(err, ErrRefused) != replaced {
					f.t.Errorf("Start with %d sources returns %v", len(sources), err)
				}
			}
		})
	}
}

// A later term does not make up for a conflict with a final block.
func TestBestChainContainsTheFinalBlock(t *testing.T) {
	signed := disk{chain: "12", final: 2, synced: 2}.status()
	for other, wins := range map[disk]bool{
		{chain: "12", final: 1, synced: 3}: true,
		{chain: "13", final: 1, synced: 3}: false,
		{chain: "13", final: 2, synced: 3}: false,
	} {
		if got := bestChain([]*NodeStatus{signed, other.status()}) != signed; got != wins {
			t.Errorf("%+v wins: %t", other, got)
		}
	}
}
