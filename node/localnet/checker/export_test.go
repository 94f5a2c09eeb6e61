package checker

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/client"
)

// NewChain returns a chain that has only block 0.
func NewChain() *Chain { return &Chain{txs: map[block.Hash]position{}, hashes: []block.Hash{{}}} }

// Pay adds a block with a payment of 1.
func (c *Chain) Pay(from, to string) client.Receipt {
	c.Height++
	r := client.Receipt{Hash: block.Hash{byte(c.Height)}, Height: c.Height, BlockHash: block.Hash{0xff, byte(c.Height)}}
	c.hashes = append(c.hashes, r.BlockHash)
	c.txs[r.Hash] = position{c.Height, 0}
	c.order = append(c.order, entry{c.txs[r.Hash], r.Hash, from, uint64(len(c.order)), []transfer{{to, 1}}})
	return r
}

func TestOverspendingAndNoncesAreFound(t *testing.T) {
	v := NewVerdict("", "")
	l := newLedger(map[string]uint64{"a": 5})
	l.apply(v, entry{from: "a", transfers: []transfer{{"b", 2}, {"c", 4}}})
	l.apply(v, entry{from: "a", nonce: 7})
	if len(v.Violations) != 3 { // the second payment leaves the balance negative too
		t.Errorf("violations are %q", v.Violations)
	}
}
