package client_test

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/server/schema"
)

// mapVectorsFile contains responses of honest and lying nodes. The TypeScript client and `proof verify` share it, and
// the flag -vectors rewrites it.
const mapVectorsFile = "testdata/mapproofs.json"

type mapVectors struct {
	Trust   schema.Trust `json:"trust"`
	Entries []mapVector  `json:"entries"`
}

type mapVector struct {
	Name     string          `json:"name"`
	Map      string          `json:"map"`
	Key      json.RawMessage `json:"key"`
	Valid    bool            `json:"valid"`
	Response api.MapEntry    `json:"response"`
}

func TestMapVectors(t *testing.T) {
	text := append(must(json.MarshalIndent(makeMapVectors(t), "", " ")), '\n')
	if *writeVectors {
		if err := os.WriteFile(mapVectorsFile, text, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	// The recorded proofs must stay valid, and so must those for the current state layout.
	for _, text := range [][]byte{must(os.ReadFile(mapVectorsFile)), text} {
		var all mapVectors
		if err := json.Unmarshal(text, &all); err != nil {
			t.Fatal(err)
		}
		for _, v := range all.Entries {
			e, err := v.request(t, all.Trust)
			caught := errors.Is(err, api.ErrBadProof) || errors.Is(err, api.ErrBlockSignature)
			if v.Valid && (err != nil || e.Present != v.Response.Present) || !v.Valid && (!caught || e.Value != nil) {
				t.Errorf("%s: got %s, %v", v.Name, e.Value, err)
			}
		}
	}
}

// request asks a node that responds with v.Response.
func (v *mapVector) request(t *testing.T, trust schema.Trust) (client.MapEntry, error) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var response any = v.Response
		if r.URL.Path == "/v1/keys" {
			response = api.Keys{Genesis: trust.Genesis}
		}
		_ = json.NewEncoder(w).Encode(response)
	}))
	defer server.Close()
	c := must(client.New([]string{server.URL}, client.Options{
		Chain: client.Chain{ID: trust.ChainID, Genesis: trust.Genesis}, Signers: block.Signers{First: trust.Processor},
	}))
	defer c.Close()
	return c.ProvenMapEntry(t.Context(), v.Map, v.Key)
}

type seat struct {
	Row    string
	Number uint64
}

type ticket struct {
	Owner string `json:"owner"`
	Price uint64 `json:"price"`
}

// lastSeat is the only seat that the first migration step does not move.
const lastSeat = 250

var (
	seats = chain.NewMap[seat, ticket]("seats")
	moved = chain.MovedMap("seats-2", seats, func(s seat, t ticket) (seat, ticket) { return s, t }, nil)
)

// theater returns an application that starts with one row of sold seats.
func theater(version string, h chain.Handlers) chain.App {
	return chain.App{Name: "theater", Version: version, Handlers: h, Genesis: sellSeats}
}

func sellSeats(ctx *chain.Context, _ *chain.Genesis) (err error) {
	for n := uint64(0); n <= lastSeat && err == nil; n++ {
		err = seats.Set(ctx, seat{"A", n}, ticket{"<ann>", math.MaxUint64 - n})
	}
	return err
}

// rawProof returns what the state contains under a seat's raw key, even where an honest node would refuse.
func rawProof(zero *block.Block, st *statemachine.State, app, name string, number uint64) api.MapEntry {
	header := zero.Header
	header.Height, header.Genesis, header.StateRoot = 1, zero.Hash(), st.Root()
	prove := func(key string) *api.StateProof {
		value, present, _ := st.Map().Get([]byte(key))
		return api.NewStateProof(signedBy("processor", block.New(header, nil)), st.Signers(), []byte(key), value, present,
			must(st.Map().Prove([]byte(key))))
	}
	prefix := "x/" + app + "\x00"
	entry := prove(prefix + name + "\x00vA\x00\x01" + string(binary.BigEndian.AppendUint64(nil, number)))
	return api.MapEntry{
		Map: name, Key: must(chain.FormatMapKey(seat{"A", number})), Present: entry.Present,
		Value: json.RawMessage(entry.Value), Height: 1,
		Proof: &api.MapProof{
			App: app, Schema: *prove(prefix + "\x00map\x00" + name), Entry: entry.Nodes,
			Migration: prove("c/migration").Nodes, Replacement: prove("c/replaced/" + name).Nodes,
		},
	}
}

func makeMapVectors(t *testing.T) *mapVectors {
	t.Helper()
	g := &chain.Genesis{
		ChainID: "vectors", ChainVersion: chain.LedgerVersion, Created: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		Processor: chain.Processor{PublicKey: vectorAccount("processor")},
	}
	e := must(statemachine.New(g, theater(g.ChainVersion, chain.Handlers{chain.Transfers(), chain.Uses(seats)}),
		theater("next", chain.Handlers{chain.Transfers(), chain.Uses(moved)})))
	zero, before, err := e.Genesis(nil)
	_, empty, emptyErr := must(statemachine.New(g, chain.Ledger())).Genesis(nil)
	if err := errors.Join(err, emptyErr); err != nil {
		t.Fatal(err)
	}
	trial := must(e.TryMigrations(t.Context(), before, "next"))
	afterSteps := func(n int) *statemachine.State {
		if err := trial.Run(t.Context(), n); err != nil {
			t.Fatal(err)
		}
		return trial.State
	}
	started, moving, done := afterSteps(0), afterSteps(1), afterSteps(2)

	v := &mapVectors{Trust: *schema.NewTrust(g, zero.Hash())}
	prove := func(st *statemachine.State, name string, n uint64) api.MapEntry {
		return rawProof(zero, st, "theater", name, n)
	}
	add := func(name string, valid bool, response api.MapEntry, changes ...func(*api.MapEntry)) {
		one := mapVector{name, response.Map, response.Key, valid, cloned(response)}
		for _, change := range changes {
			change(&one.Response)
		}
		v.Entries = append(v.Entries, one)
	}
	sold, free, unmoved := prove(before, "seats", 1), prove(before, "seats", 999), prove(moving, "seats-2", lastSeat)
	add("an entry", true, sold)
	add("an absent entry", true, free)
	add("a map that was never written", true, prove(before, "refunds", 1))
	add("an application without any state", true, prove(empty, "seats", 1))
	add("an entry that has moved", true, prove(moving, "seats-2", 1))
	add("an absent entry while another map moves", true, prove(moving, "refunds", 1))
	add("an absent entry after the migration", true, prove(done, "seats-2", 999))

	hide := func(e *api.MapEntry) { e.Present, e.Value = false, nil }
	add("no proof", false, sold, func(e *api.MapEntry) { e.Proof = nil })
	add("a changed value", false, sold, func(e *api.MapEntry) { e.Value = prove(before, "seats", 2).Value })
	add("a changed height", false, sold, func(e *api.MapEntry) { e.Height++ })
	add("a denied entry", false, sold, hide)
	add("a denied entry with its value", false, sold, func(e *api.MapEntry) { e.Present = false })
	add("a valid proof of another key instead of the schema", false, sold, hide, func(e *api.MapEntry) {
		schema := &e.Proof.Schema
		schema.Key, schema.Nodes = []byte("0"), schema.Nodes[:1] // the root has no child for this key
		schema.Present, schema.Value = false, nil
	})
	add("an omitted replacement", false, prove(done, "seats", 1),
		func(e *api.MapEntry) { e.Proof.Replacement = []api.Hex{} })
	add("a zero byte in the map name", false, prove(before, "seats\x00v", 1))
	add("an invented entry", false, free, func(e *api.MapEntry) { e.Present, e.Value = true, sold.Value })
	add("the response for another key", false, sold, func(e *api.MapEntry) { *e = free })
	add("the response for another map", false, sold, func(e *api.MapEntry) { *e = prove(before, "refunds", 1) })
	add("a false key type", false, sold, hide, func(e *api.MapEntry) {
		e.Proof.Schema.Value = []byte("key (string, uint desc)")
		e.Proof.Entry = prove(before, "seats", ^uint64(1)).Proof.Entry
	})
	add("a false application name", false, rawProof(zero, before, "cinema", "seats", 1))
	add("a shortened application name", false, rawProof(zero, before, "theate", "seats", 1))
	add("a zero byte in the application name", false, rawProof(zero, before, "theater\x00seats", "seats", 1))
	add("a false signature", false, sold, func(e *api.MapEntry) { e.Proof.Schema.Signature = unmoved.Proof.Schema.Signature })
	add("absence before the first migration step", false, prove(started, "seats-2", 1))
	add("absence of an entry that has not moved", false, unmoved)
	add("an omitted migration", false, unmoved, func(e *api.MapEntry) { e.Proof.Migration = []api.Hex{} })
	add("the migration of another state", false, unmoved, func(e *api.MapEntry) { e.Proof.Migration = sold.Proof.Migration })
	add("absence from the old map during the migration", false, prove(moving, "seats", 1))
	add("absence from the old map after the migration", false, prove(done, "seats", 1))
	return v
}
