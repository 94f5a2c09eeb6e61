package processor

import (
	"math"
	"testing"
)

// TestFDBudget verifies that the file descriptors allotted to the node's components add up to less than the
// limit, and that each component gets at least its minimum.
func TestFDBudget(t *testing.T) {
	for _, nodes := range []int{1, 3, 5, 9, 64} {
		for _, limit := range []int{256, 512, 1000, 1024, 4096, 20_000, 65_536, 1 << 20, math.MaxInt32} {
			cfg := DefaultConfig()
			cfg.Election.MaxVoters = nodes
			f, err := budgetFDs(limit, &cfg)
			if err != nil {
				if limit >= 4096 || limit >= 1024 && nodes <= 9 || nodes == 3 {
					t.Errorf("%d nodes, limit %d: %v", nodes, limit, err)
				}
				continue
			}
			if sum := f.Store + f.peers + f.election + f.Readers + f.clients; sum > limit-limit/8 && limit < 1<<20 {
				t.Errorf("%d nodes, limit %d: %+v leaves %d", nodes, limit, f, limit-sum)
			}
			if f.Store < 64 || f.peers < f.unauthenticated+2*nodes || f.unauthenticated < max(8*(nodes-1), 1) ||
				f.election < 8*(nodes-1) ||
				f.Readers < 16 || f.clients < 16 {
				t.Errorf("%d nodes, limit %d: %+v", nodes, limit, f)
			}
			if limit >= 65_536 && (f.clients != cfg.Limits.Connections || f.peers < cfg.PeerLink().MaxConns ||
				f.unauthenticated < cfg.PeerLink().MaxHandshakes) {
				t.Errorf("limit %d: %+v is less than configured", limit, f)
			}
		}
	}
	cfg := DefaultConfig()
	if _, err := budgetFDs(40, &cfg); err == nil {
		t.Error("40 files are enough")
	}
}
