package storetest

import (
	"bytes"
	"testing"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// LargestNode returns state entries that form a single tree node: a value of the maximum size, with 16 inline children
// of the maximum size. All values consist of the byte fill. The key is long, but leaves room for an application's
// prefix.
func LargestNode(tb testing.TB, fill byte) []merkle.Change {
	tb.Helper()
	const (
		prefixRoom      = 32
		childValueBytes = 121 // plus 7 bytes of framing
	)
	key := bytes.Repeat([]byte{'k'}, merkle.MaxKeyBytes-prefixRoom)
	entries := []merkle.Change{{Key: key, Value: bytes.Repeat([]byte{fill}, merkle.MaxValueBytes)}}
	for nibble := range byte(16) {
		entries = append(entries, merkle.Change{
			Key: append(bytes.Clone(key), nibble<<4), Value: bytes.Repeat([]byte{fill}, childValueBytes),
		})
	}
	m, err := merkle.Empty(nil).Update(entries)
	if err != nil {
		tb.Fatal(err)
	}
	if root, err := m.NodeAt(nil); err != nil || len(root) != merkle.MaxNodeBytes-prefixRoom {
		tb.Fatalf("the node has %d bytes, want %d: %v", len(root), merkle.MaxNodeBytes-prefixRoom, err)
	}
	return entries
}
