package replication

import (
	"flag"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/raftifytest/golden"
)

// The encoding of the chain protocol's messages must match the previous release (internals/execution.md U11).
func TestGoldenMessages(t *testing.T) {
	var all []golden.Entry
	types := map[MessageType]bool{}
	for _, m := range sampleMessages() {
		b, err := EncodeMessage(&m)
		if err != nil {
			t.Fatal(err)
		}
		types[m.Type] = true
		all = append(all, golden.Entry{Name: m.Type.String(), Bytes: b})
	}
	for typ := MsgProp; typ < msgEnd; typ++ {
		if !types[typ] {
			t.Errorf("sampleMessages has no %v", typ)
		}
	}
	one := sampleBlock(1, block.Hash{9})
	certified, err := EncodeFetchResponse([]CertifiedBlock{{one, 4, block.Signature{1}}, {Block: sampleBlock(2, one.Hash())}})
	if err != nil {
		t.Fatal(err)
	}
	pruned, err := EncodePrunedResponse(&PrunedError{Base: 70000})
	if err != nil {
		t.Fatal(err)
	}
	all = append(all, golden.Entry{Name: "answer-blocks", Bytes: certified},
		golden.Entry{Name: "answer-pruned", Bytes: pruned})
	golden.Check(t, "testdata/messages.golden", flag.Lookup("update").Value.String() == "true", all)
}
