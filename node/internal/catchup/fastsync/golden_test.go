package fastsync

import (
	"flag"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/raftify/raftifytest/golden"
)

var update = flag.Bool("update", false, "rewrite the recorded messages in testdata")

// TestGoldenMessages verifies that the fast sync responses and their URL paths are unchanged from the previous release
// (internals/execution.md U11).
func TestGoldenMessages(t *testing.T) {
	tip := someHeader(9)
	header := tip.Header
	state, err := merkle.Empty(nil).Update([]merkle.Change{
		{Key: []byte("a/1"), Value: []byte("one")},
		{Key: []byte("a/2"), Value: []byte(strings.Repeat("two", 50))}, // too large to be inline
		{Key: []byte("b"), Value: []byte{}},
	})
	var nodes []byte
	if err == nil {
		err = state.Walk(nil, nil, func(_, enc []byte) bool {
			nodes = appendFrame(nodes, enc)
			return true
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	root := state.Root()
	golden.Check(t, "testdata/messages.golden", *update, []golden.Entry{
		{Name: "paths", Bytes: []byte(strings.Join([]string{
			ALPN, pathStates, pathState, pathNodes, pathBlocks, pathHeaders, pathRepair, headerNext,
			headerCluster,
		}, " "))},
		{Name: "states", Bytes: (&stateList{
			chainID: "test", genesis: block.Hash{1}, tip: &tip,
			list: []signedHeader{someHeader(8), someHeader(7)},
		}).encode()},
		{Name: "no-states", Bytes: (&stateList{chainID: "test", genesis: block.Hash{1}}).encode()},
		{Name: "block", Bytes: appendFinalBlock(nil, someFinal())},
		{Name: "header", Bytes: appendFrame(nil, header.Encode())},
		{Name: "state-nodes", Bytes: nodes},
		{Name: "state-root", Bytes: root[:]},
		{Name: "position", Bytes: []byte(position{0, 9, 15}.String())},
	})
}
