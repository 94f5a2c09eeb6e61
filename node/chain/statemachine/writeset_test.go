package statemachine

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
)

// oneBlockStore stores a block that is not signed yet, and its result.
type oneBlockStore struct {
	block  *block.Block
	result block.Result
}

func (s oneBlockStore) Block(block.Height) (*block.Block, error)  { return s.block, nil }
func (s oneBlockStore) Result(block.Height) (block.Result, error) { return s.result, nil }
func (oneBlockStore) SignerRecord() (block.Height, block.Hash)    { return 0, block.Hash{} }

func TestRestoreChecksStoredData(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws))
	good, next, _ := mustBuild(t, e, s, mustParse(t, e, ws[0].transfer(0, ws[1].pub, "1"))...)
	changed := func(change func(*block.Header)) oneBlockStore {
		h := good.Header
		change(&h)
		return oneBlockStore{block.New(h, good.Txs), next.Result()}
	}
	intact := oneBlockStore{good, next.Result()}
	if _, executed, err := e.Restore(s, good, intact); err != nil || executed || e.RestoreMerged(s, 1, intact) == s {
		t.Fatalf("the intact result was not used: %v", err)
	}
	root := changed(func(h *block.Header) { h.StateRoot[0]++ })
	events := changed(func(h *block.Header) { h.EventsHash[0]++ })
	miscounted := *good
	miscounted.Header.TxCount++
	for name, store := range map[string]oneBlockStore{
		"state root":  root,
		"events hash": events,
		"parent":      changed(func(h *block.Header) { h.Parent[0]++ }),
		// Without a result, the block is executed.
		"genesis":           {block: changed(func(h *block.Header) { h.Genesis[0]++ }).block},
		"transaction count": {block: &miscounted},
		"signature":         {block: block.New(good.Header, []*block.Tx{unsigned(good.Txs[0])})},
	} {
		if _, _, err := e.Restore(s, store.block, store); err == nil {
			t.Errorf("Restore accepted a wrong %s", name)
		}
	}
	unlinked := intact
	unlinked.result.Events = new(*next.Events())
	unlinked.result.Events.Previous[0]++
	unlinked.block = changed(func(h *block.Header) { h.EventsHash = unlinked.result.Events.Hash() }).block
	for name, store := range map[string]oneBlockStore{
		"state root":           root,
		"events hash":          events,
		"previous events hash": unlinked,
		"version":              changed(func(h *block.Header) { h.ChainVersion = "other" }),
	} {
		if e.RestoreMerged(s, 1, store) != s {
			t.Errorf("RestoreMerged accepted a wrong %s", name)
		}
	}
}
