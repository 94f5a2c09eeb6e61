package fastsync

import (
	"errors"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
)

// TestReplacedKeyOfAPeer covers a peer that keeps signing with a key that was rotated out at block 3. The other peer
// has no blocks, but knows about the rotation. That must be enough for the client to reject anything that the old key
// signed from block 3 on.
func TestReplacedKeyOfAPeer(t *testing.T) {
	w := newChainFixture(t, 1)
	genesis := w.blocks[0].Hash()
	r := block.Rotation{Grant: block.Grant{PublicKey: block.KeyOf(otherKey)}, From: 3}
	r.Sign(genesis, processor)
	rotated, err := signers.Append(genesis, signers.Accept(genesis, r, otherKey))
	if err != nil {
		t.Fatal(err)
	}
	honest := newChainFixture(t, 1).server(0)
	honest.cfg.Signers = fixedSigners(rotated)
	peers := []Peer{w.peer("thief", w.server(0)), w.peer("honest", honest)}

	w.add(accounts(1, 1, 0))
	w.add(accounts(1, 2, 0), 0)
	if o, err := NewClient(w.config(peers...)).LatestOffer(t.Context()); !errors.Is(err, errNoPeer) {
		t.Errorf("the newest state is %+v: %v", o, err)
	}
	if o, err := NewClient(w.config(peers...)).OfferAt(t.Context(), 2); err != nil || o.Final.Block.Header.Height != 2 {
		t.Errorf("the state of an old height: %v", err)
	}
	w.add(accounts(1, 3, 0), 0)
	if _, err := NewClient(w.config(peers...)).OfferAt(t.Context(), 3); !errors.Is(err, errNoPeer) {
		t.Errorf("the state above the rotation: %v", err)
	}
	for asked, want := range map[int]block.Height{1: 3, 2: 2} {
		last := block.Height(0)
		for f, err := range NewClient(w.config(peers[:asked]...)).Blocks(t.Context(), 1, 3) {
			if err == nil {
				last = f.Block.Header.Height
			}
		}
		if last != want {
			t.Errorf("%d peers: blocks up to %d, want %d", asked, last, want)
		}
	}
}
