package client_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// Key 1 is the first processor key, and key 9 the root key.
var (
	keysChain    = client.Chain{ID: "test", Genesis: block.Hash{7}}
	firstSigners = block.Signers{
		First: block.KeyOf(key(1)), Root: block.Root{Quorum: 1, PublicKeys: []block.Key{block.KeyOf(key(9))}},
	}
)

// rotatedBy returns the list in which key by has granted key to from block 10 on.
func rotatedBy(t *testing.T, by, to byte) block.Signers {
	t.Helper()
	r := block.Rotation{Grant: block.Grant{PublicKey: block.KeyOf(key(to))}, From: 10}
	if by == 9 {
		r.Serial = 1
	}
	r.Sign(keysChain.Genesis, key(by))
	s, err := firstSigners.Append(keysChain.Genesis, firstSigners.Accept(keysChain.Genesis, r, key(to)))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// proving is a node with a list of keys, whose state of a height is signed by key by.
func proving(t *testing.T, signers block.Signers, h block.Height, by byte) http.HandlerFunc {
	t.Helper()
	state, err := merkle.Empty(nil).Update([]merkle.Change{{Key: []byte("k"), Value: []byte("v")}})
	if err != nil {
		t.Fatal(err)
	}
	nodes, err := state.Prove([]byte("k"))
	if err != nil {
		t.Fatal(err)
	}
	b := block.New(block.Header{
		ChainID: "test", Genesis: keysChain.Genesis, Height: h, StateRoot: block.Hash(state.Root()),
	}, nil)
	p := api.NewStateProof(block.Final{Block: b, Signature: block.Sign(key(by), b.Hash())}, signers, []byte("k"),
		[]byte("v"), true, nodes)
	return func(w http.ResponseWriter, r *http.Request) {
		var answer any = api.StateEntry{Key: p.Key, Present: true, Value: p.Value, Height: h, Proof: p}
		if r.URL.Path == "/v1/keys" {
			answer = api.NewKeys(keysChain.Genesis, signers)
		}
		_ = json.NewEncoder(w).Encode(answer)
	}
}

func verifying(t *testing.T, nodes ...http.HandlerFunc) *client.Client {
	t.Helper()
	var urls []string
	for _, h := range nodes {
		urls = append(urls, newNode(t, h).url)
	}
	c, err := client.New(urls, client.Options{Chain: keysChain, Signers: firstSigners})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// The first node answers the read. The second one only shows its keys.
func TestOneHonestNodeIsEnough(t *testing.T) {
	honest := proving(t, rotatedBy(t, 9, 2), 12, 2)
	thief := proving(t, rotatedBy(t, 1, 6), 12, 6)
	for _, c := range []struct {
		name          string
		first, second http.HandlerFunc
		want          error
	}{
		{"honest", honest, proving(t, firstSigners, 5, 1), nil},
		{"honest beside a thief", honest, thief, nil},
		{"the old key goes on", proving(t, firstSigners, 12, 1), honest, api.ErrBlockSignature},
		{"a key of the thief", thief, honest, api.ErrBlockSignature},
		{"an old height", proving(t, firstSigners, 9, 1), honest, client.ErrReplacedKey},
		{"two heirs", thief, proving(t, rotatedBy(t, 1, 2), 12, 2), block.ErrKeyConflict},
	} {
		if _, err := verifying(t, c.first, c.second).State(t.Context(), []byte("k")); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
}

func TestClientNeverGoesBackToAnOldKey(t *testing.T) {
	n := newNode(t, proving(t, firstSigners, 5, 1))
	c, err := client.New([]string{n.url}, client.Options{Chain: keysChain, Signers: firstSigners})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i, step := range []struct {
		node http.HandlerFunc
		want error
	}{
		{proving(t, firstSigners, 5, 1), nil},
		{proving(t, rotatedBy(t, 1, 2), 12, 2), nil},
		{proving(t, firstSigners, 13, 1), api.ErrBlockSignature},
	} {
		n.become(step.node)
		if _, err := c.State(t.Context(), []byte("k")); !errors.Is(err, step.want) {
			t.Errorf("step %d: %v, want %v", i, err, step.want)
		}
	}
}

// The client has no hash of block 0, and the first node invents one.
func TestInventedGenesis(t *testing.T) {
	zero := block.New(block.Header{ChainID: "test"}, nil)
	thief := newNode(t, func(w http.ResponseWriter, r *http.Request) {
		var answer any = api.NewBlock(block.Final{Block: zero}, firstSigners)
		if r.URL.Path == "/v1/keys" {
			answer = api.NewKeys(zero.Hash(), firstSigners)
		}
		_ = json.NewEncoder(w).Encode(answer)
	})
	honest := newNode(t, proving(t, rotatedBy(t, 9, 2), 12, 2))
	c, err := client.New([]string{thief.url, honest.url}, client.Options{Signers: firstSigners})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Signers(t.Context()); !errors.Is(err, client.ErrOtherChain) {
		t.Error(err)
	}
}
