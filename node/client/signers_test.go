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

// Key 1 is the initial processor key, and key 9 is the root key.
var (
	keysChain    = client.Chain{ID: "test", Genesis: block.Hash{7}}
	firstSigners = block.Signers{
		First: block.KeyOf(key(1)), Root: block.Root{Quorum: 1, PublicKeys: []block.Key{block.KeyOf(key(9))}},
	}
)

// rotatedBy returns a key list with one rotation, in which key(by) authorizes key(to) starting at block 10.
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

// proving returns a fake node that serves the key list signers, and a state proof at height h signed by key(by).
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
		var response any = api.StateEntry{Key: p.Key, Present: true, Value: p.Value, Height: h, Proof: p}
		if r.URL.Path == "/v1/keys" {
			response = api.NewKeys(keysChain.Genesis, signers)
		}
		_ = json.NewEncoder(w).Encode(response)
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

// The first node serves the read, and the second only serves its key list. One honest node must be enough for the
// client to learn of a key rotation.
func TestOneHonestNodeIsEnough(t *testing.T) {
	honest := proving(t, rotatedBy(t, 9, 2), 12, 2)
	attacker := proving(t, rotatedBy(t, 1, 6), 12, 6)
	for _, c := range []struct {
		name          string
		first, second http.HandlerFunc
		want          error
	}{
		{"honest", honest, proving(t, firstSigners, 5, 1), nil},
		{"honest beside an attacker", honest, attacker, nil},
		{"the old key goes on", proving(t, firstSigners, 12, 1), honest, api.ErrBlockSignature},
		{"a key of the attacker", attacker, honest, api.ErrBlockSignature},
		{"an old height", proving(t, firstSigners, 9, 1), honest, client.ErrReplacedKey},
		{"two successor keys", attacker, proving(t, rotatedBy(t, 1, 2), 12, 2), block.ErrKeyConflict},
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
		n.setBehavior(step.node)
		if _, err := c.State(t.Context(), []byte("k")); !errors.Is(err, step.want) {
			t.Errorf("step %d: %v, want %v", i, err, step.want)
		}
	}
}

// The client is not configured with the genesis hash, and the first node makes one up. The client must notice that the
// nodes disagree.
func TestForgedGenesis(t *testing.T) {
	zero := block.New(block.Header{ChainID: "test"}, nil)
	attacker := newNode(t, func(w http.ResponseWriter, r *http.Request) {
		var response any = api.NewBlock(block.Final{Block: zero}, firstSigners)
		if r.URL.Path == "/v1/keys" {
			response = api.NewKeys(zero.Hash(), firstSigners)
		}
		_ = json.NewEncoder(w).Encode(response)
	})
	honest := newNode(t, proving(t, rotatedBy(t, 9, 2), 12, 2))
	c, err := client.New([]string{attacker.url, honest.url}, client.Options{Signers: firstSigners})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Signers(t.Context()); !errors.Is(err, client.ErrChainMismatch) {
		t.Error(err)
	}
}
