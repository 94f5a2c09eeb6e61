package main

import (
	"testing"

	"github.com/cometbft/cometbft/crypto/ed25519"

	"github.com/baton-ha/baton/raftify/raftifytest/fsynctest"
)

// The tool that copied the config and the key may not have synced them, so the signer syncs them before it votes.
func TestRunSyncsFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	fsynctest.Run(t, func(trace *fsynctest.Trace) {
		h := newHost(t, ed25519.GenPrivKey(),
			chainConfig{ID: chain, Node: "tcp://" + freeAddress(t), RPC: []string{"http://" + freeAddress(t)}})
		trace.Expect(h.dir, h.start, "fsync *.json", "fsync key.json", "fsync data/vote.tmp", "rename data/vote", "fsync data")
	})
}
