package statesync

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// TestLocalReadsPauseStallTimer verifies that a slow disk does not fail a transfer, and that the lookups before each
// retry do not keep a stalled transfer alive.
func TestLocalReadsPauseStallTimer(t *testing.T) {
	cfg := newChainFixture(t, 1).config()
	cfg.StallTimeout = 30 * time.Second
	synctest.Test(t, func(t *testing.T) {
		s := newScheduler(NewClient(cfg), nil, block.Hash{})
		for range 3 {
			time.Sleep(9 * time.Second)
			s.countLocalReads(1)
			time.Sleep(time.Minute)
			s.countLocalReads(-1)
			if over, err := s.result(time.Now()); over {
				t.Fatalf("a slow local read ended the transfer: %v", err)
			}
		}
		time.Sleep(4 * time.Second)
		if _, err := s.result(time.Now()); !errors.Is(err, errNoPeer) {
			t.Fatalf("after waiting 31 s for peers: got %v, want %v", err, errNoPeer)
		}
	})
}
