package bridge

import (
	"context"
	"errors"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// witness is a node that has executed a chain up to a height. Its blocks depend on fork.
type witness struct {
	key     *ethsig.PrivateKey
	chainID string
	height  block.Height
	fork    byte
}

func (w witness) ExecutedBlock(h block.Height) (block.Height, block.Hash, error) {
	if h > w.height {
		return 0, block.Hash{}, errors.New("not executed")
	}
	if h == 0 {
		h = w.height
	}
	return h, block.Hash{w.fork, byte(h)}, nil
}

func (w witness) Statement(_ context.Context, h block.Height) (api.Statement, error) {
	return NewLookup(LookupConfig{ChainID: w.chainID, Chain: w, Approver: w.key}).Statement(h)
}

func pinOf(t *testing.T, needed int, witnesses ...Witness) (*Pin, error) {
	t.Helper()
	set := chain.SignerSet{Quorum: needed}
	for n := range byte(approvers) {
		set.PublicKeys = append(set.PublicKeys, chain.EVMAccount(testKey(t, 40+n).Address()))
	}
	return AgreeOnPin(t.Context(), testChain, set, witnesses)
}

func TestPinNeedsAQuorum(t *testing.T) {
	first := witness{testKey(t, 40), testChain, 9, 0}
	second := witness{testKey(t, 41), testChain, 7, 0}
	liar := witness{testKey(t, 42), testChain, 20, 1}
	pin, err := pinOf(t, quorum, liar, first, second)
	if err != nil || pin.Height != 7 || pin.Hash != (block.Hash{0, 7}) {
		t.Errorf("two honest approvers and a liar: %+v, %v", pin, err)
	}
	for name, other := range map[string]witness{
		"an honest approver": first,
		"itself":             liar,
		"a processor":        {testKey(t, 1), testChain, 20, 1},
		"another chain":      {first.key, "other", 20, 1},
		"no approver":        {nil, testChain, 20, 1},
	} {
		if pin, err := pinOf(t, quorum, liar, other); !errors.Is(err, ErrNoPin) {
			t.Errorf("a liar and %s: %+v, %v", name, pin, err)
		}
	}
}

// If one statement is enough, one stolen key chooses the state of a restored approver.
func TestPinOfOneApprover(t *testing.T) {
	pin, err := pinOf(t, 1, witness{testKey(t, 40), testChain, 9, 0}, witness{testKey(t, 42), testChain, 20, 1})
	if err != nil || pin.Hash != (block.Hash{1, 20}) {
		t.Errorf("%+v, %v", pin, err)
	}
}
