package main

import "testing"

// A run fails if a transaction is rejected, or if the replay or the follower does not reproduce the state.
func TestRun(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for _, rowBytes := range []int{0, 100} {
		o := options{dir: t.TempDir(), accounts: 1000, rowBytes: rowBytes, transfers: 2500, perTx: 2, blockTxs: 1, prune: true}
		if err := run(o); err != nil {
			t.Errorf("rows of %d bytes: %v", rowBytes, err)
		}
	}
	o := options{dir: t.TempDir(), accounts: 1000, transfers: 1, perTx: 1, blockTxs: 1, blocks: 2}
	if err := run(o); err != nil {
		t.Errorf("timing blocks: %v", err)
	}
}
