package client_test

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// treeProofVector is a list of tree nodes that is offered as the proof for Key. If the proof is valid, Present, Value
// and Shared are its result.
type treeProofVector struct {
	Name    string     `json:"name"`
	Root    block.Hash `json:"root"`
	Key     api.Hex    `json:"key"`
	Nodes   []api.Hex  `json:"nodes"`
	Valid   bool       `json:"valid"`
	Present bool       `json:"present"`
	Value   api.Hex    `json:"value"`
	Shared  int        `json:"shared"` // see [merkle.SharedPrefix]
}

func (v *treeProofVector) check(t *testing.T) {
	t.Helper()
	var nodes [][]byte
	for _, n := range v.Nodes {
		nodes = append(nodes, n)
	}
	value, present, err := merkle.VerifyProof(v.Root, v.Key, nodes)
	if errors.Is(err, merkle.ErrBadProof) == v.Valid || present != v.Present || !bytes.Equal(value, v.Value) {
		t.Errorf("tree proof, %s: %q, %t, %v", v.Name, value, present, err)
	}
	if err == nil && merkle.SharedPrefix(v.Key, nodes) != v.Shared {
		t.Errorf("tree proof, %s: %d shared bytes", v.Name, merkle.SharedPrefix(v.Key, nodes))
	}
}

// inlineValueBytes is the size of the largest value that fits into an inline leaf with a path of one nibble.
const inlineValueBytes = 121

// treeEntries form three levels of hashed nodes: the root, "a" and "aa". The node "aa" has one hashed child, and all
// its other descendants are inline.
var treeEntries = map[string]string{
	"z":        "top",
	"a":        "grandparent",
	"aa":       "parent",
	"aa!":      strings.Repeat("i", inlineValueBytes),
	"aa0":      strings.Repeat("h", inlineValueBytes+1),
	"aaA":      "mine",
	"aaP":      "next",
	"aabox1":   "nested",
	"aabox1/x": "deepest",
	"aabox2":   "",
}

// treeOf returns the tree of treeEntries, after applying changes to it.
func treeOf(changes ...merkle.Change) *merkle.Map {
	var entries []merkle.Change
	for key, value := range treeEntries {
		entries = append(entries, merkle.Change{Key: []byte(key), Value: []byte(value)})
	}
	return must(must(merkle.Empty(nil).Update(entries)).Update(changes))
}

func newTreeProofVector(name, key string, nodes [][]byte) treeProofVector {
	v := treeProofVector{Name: name, Root: treeOf().Root(), Key: []byte(key)}
	for _, n := range nodes {
		v.Nodes = append(v.Nodes, n)
	}
	return v
}

func (v *vectors) addTreeProofs(t *testing.T) {
	t.Helper()
	for _, c := range []struct {
		name, key     string
		nodes, shared int
	}{
		{"an inline child of the root", "z", 1, 1},
		{"a parent of inline children", "aa", 3, 2},
		{"the largest inline entry", "aa!", 3, 3},
		{"the smallest hashed entry", "aa0", 4, 3},
		// The next two proofs are identical. Only the key selects the value, whatever the response claims.
		{"an inline entry", "aaA", 3, 3},
		{"its inline neighbour", "aaP", 3, 3},
		{"a nested inline entry", "aabox1", 3, 6},
		{"an inline entry that is nested twice", "aabox1/x", 3, 8},
		{"an empty inline value", "aabox2", 3, 6},
		{"absence next to inline children", "aaz", 3, 2},
		{"absence that ends in the path of an inline child", "aabo", 3, 4},
		{"absence that leaves the path of an inline child", "aaB", 3, 2},
		{"absence among nested inline children", "aabox3", 3, 5},
		{"absence below an inline entry", "aabox1/xy", 3, 8},
	} {
		proof := newTreeProofVector(c.name, c.key, must(treeOf().Prove([]byte(c.key))))
		if len(proof.Nodes) != c.nodes {
			t.Fatalf("%s: the proof has %d nodes, want %d", c.name, len(proof.Nodes), c.nodes)
		}
		value, present := treeEntries[c.key]
		proof.Valid, proof.Present, proof.Value, proof.Shared = true, present, []byte(value), c.shared
		v.TreeProofs = append(v.TreeProofs, proof)
	}
	v.addForgedTreeProofs(t)
}

func (v *vectors) addForgedTreeProofs(t *testing.T) {
	t.Helper()
	const inlineChild = "\x02\x01\x10\x01\x04mine\x00\x00" // the encoding of "aaA"
	honest := must(treeOf().Prove([]byte("aaA")))
	ancestors, parent := honest[:2], honest[2]
	if !bytes.Contains(parent, []byte(inlineChild)) {
		t.Fatalf("the parent %x does not contain the inline child", parent)
	}
	add := func(name, key string, last ...[]byte) {
		v.TreeProofs = append(v.TreeProofs, newTreeProofVector(name, key, slices.Concat(ancestors, last)))
	}
	addChanged := func(name string, c merkle.Change) {
		add(name, string(c.Key), must(treeOf(c).Prove(c.Key))[len(ancestors):]...)
	}
	add("absence by stopping above the parent", "aaA")
	add("absence by stopping at the parent of a hashed entry", "aa0", parent)
	add("the inline child as an extra node", "aaA", parent, []byte(inlineChild))
	add("the inline child as an extra node for an absent key", "aaq", parent, []byte(inlineChild))
	add("the inline child instead of its parent", "aaA", []byte(inlineChild))
	add("the proof for a hashed neighbour", "aaA", must(treeOf().Prove([]byte("aa0")))[len(ancestors):]...)
	addChanged("a neighbour's inline value", merkle.Change{Key: []byte("aaA"), Value: []byte(treeEntries["aaP"])})
	addChanged("an altered nested value", merkle.Change{Key: []byte("aabox1/x"), Value: []byte("altered")})
	addChanged("a removed inline entry", merkle.Change{Key: []byte("aaA"), Delete: true})
	addChanged("an invented inline entry", merkle.Change{Key: []byte("aabox3"), Value: []byte("invented")})
}

// The response limit must allow for the largest value under the longest key, with 15 inline siblings on every level.
func TestLongestProof(t *testing.T) {
	key := make([]byte, merkle.MaxKeyBytes)
	value := make([]byte, merkle.MaxValueBytes)
	entries := []merkle.Change{{Key: key, Value: value}}
	for length := range key {
		for nibble := byte(1); nibble < 16; nibble++ {
			for _, last := range []byte{nibble << 4, nibble} {
				sibling := append(bytes.Clone(key[:length]), last)
				entries = append(entries, merkle.Change{Key: sibling, Value: value[:inlineValueBytes]})
			}
		}
	}
	state := must(merkle.Empty(nil).Update(entries))
	genesis, signers := block.Hash{1}, block.Signers{First: block.KeyOf(vectorKey("processor"))}
	b := block.New(block.Header{ChainID: "test", Genesis: genesis, Height: 1, StateRoot: state.Root()}, nil)
	proof := api.NewStateProof(signedBy("processor", b), signers, key, value, true, must(state.Prove(key)))
	node := newNode(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/keys" {
			respond(w, http.StatusOK, api.NewKeys(genesis, signers))
		} else {
			respond(w, http.StatusOK, api.StateEntry{Key: key, Present: true, Value: value, Height: 1, Proof: proof})
		}
	})
	c := must(client.New([]string{node.url},
		client.Options{Chain: client.Chain{ID: "test", Genesis: genesis}, Signers: signers}))
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second) // the client retries an oversized response
	defer cancel()
	if got, err := c.State(ctx, key); err != nil || !bytes.Equal(got.Value, value) {
		t.Errorf("got %d bytes, %v", len(got.Value), err)
	}
}
