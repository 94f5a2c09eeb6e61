package catchup

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// signedChain is a fake Chain whose state names the processor key.
type signedChain struct {
	fakeChain
	state *statemachine.State
}

func (c signedChain) State() *statemachine.State { return c.state }

// TestImportStopsAtRetentionPeriod verifies that a node that has pruned blocks can import them again, as far back as
// its retention period reaches.
func TestImportStopsAtRetentionPeriod(t *testing.T) {
	const base, retainFrom = 90, 60
	blocks := storetest.Chain(100)
	s := storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, blocks)
	storetest.Prune(t, s, base)

	got, err := importBlocks(t, s, blocks[1:], retainFrom)
	want := adminapi.ImportedHistory{Blocks: base - retainFrom, From: retainFrom, RetainsFrom: retainFrom}
	if got != want || err != nil {
		t.Errorf("Import = %+v, %v; want %+v", got, err, want)
	}
}

func TestImportCountsOnlyMissingBlocks(t *testing.T) {
	const kept, snapshot = 50, 60
	blocks, s := storetest.Chain(snapshot), storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, blocks[:kept+1])
	storetest.Install(t, s, blocks[snapshot])
	got, err := importBlocks(t, s, blocks[1:], 1)
	if want := uint64(snapshot - kept - 1); got.Blocks != want || err != nil {
		t.Errorf("Import = %+v, %v; want %d blocks", got, err, want)
	}
}

func importBlocks(t *testing.T, s *blockstore.Store, blocks []*block.Block, retainFrom block.Height) (adminapi.ImportedHistory, error) {
	t.Helper()
	ex, err := statemachine.New(&chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: time.Unix(1_700_000_000, 0).UTC(),
		Processor: chain.Processor{PublicKey: chain.PublicKey(storetest.Processor.Public().(ed25519.PublicKey))},
	}, chain.Ledger())
	if err != nil {
		t.Fatal(err)
	}
	_, st, err := ex.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	return Import(t.Context(), Deps{
		Store: s, Chain: signedChain{fakeChain{retainFrom: retainFrom}, st},
		Monitor: health.NewMonitor(zerolog.Nop(), prometheus.NewRegistry()),
	}, encodeHistory(t, blocks))
}

func encodeHistory(t *testing.T, blocks []*block.Block) *bytes.Buffer {
	t.Helper()
	var history bytes.Buffer
	w, err := archive.NewHistoryWriter(&history)
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range slices.Backward(blocks) {
		err = errors.Join(err, w.Write(storetest.Final(b)))
	}
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return &history
}

func TestImportSkipsBlocksOfAFork(t *testing.T) {
	const base, forked = 80, 75
	blocks := storetest.Chain(100)
	s := installedStore(t, blocks, base)
	blocks[forked] = block.New(blocks[forked].Header, nil)
	if got, err := importBlocks(t, s, blocks[1:base], 1); got.From != forked+1 || err != nil {
		t.Errorf("Import = %+v, %v; want the blocks above %d", got, err, forked)
	}
}
