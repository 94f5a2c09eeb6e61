package signstate

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

var key = Key{1, 2, 3}

func entry(h int64, round int32, step Step, what byte) Entry {
	return Entry{HRS: HRS{h, round, step}, Hash: [32]byte{what}, Time: int64(what)}
}

func TestChange(t *testing.T) {
	fixed := func(request []byte) func([]byte) []byte { return func([]byte) []byte { return request } }
	sign := func(h int64, round int32, step Step, what byte) func([]byte) []byte {
		return fixed(SignRequest("hub", key, 1, entry(h, round, step, what), 0))
	}
	imports := func(chain string, key Key, last HRS) func([]byte) []byte {
		return func(state []byte) []byte { return ImportRequest(state, chain, key, last, 0) }
	}
	exports := func(chain string) func([]byte) []byte {
		return func(state []byte) []byte { return ExportRequest(state, chain) }
	}
	steps := []struct {
		name    string
		request func(state []byte) []byte
		want    error
		latest  string
	}{
		{"empty register", sign(8, 0, Prevote, 'a'), ErrNotImported, ""},
		{"export of nothing", exports("hub"), nil, ""},
		{"import", imports("hub", key, HRS{7, 0, Precommit}), nil, "7/0/3"},
		{"the imported HRS", sign(7, 0, Precommit, 'a'), ErrConflict, "7/0/3"},
		{"below it", sign(7, 0, Prevote, 'a'), ErrRegression, "7/0/3"},
		{"prevote", sign(8, 0, Prevote, 'a'), nil, "8/0/2"},
		{"again", sign(8, 0, Prevote, 'a'), nil, "8/0/2"},
		{"another block", sign(8, 0, Prevote, 'b'), ErrConflict, "8/0/2"},
		{"precommit", sign(8, 0, Precommit, 'a'), nil, "8/0/3"},
		{"the prevote of a late signer", sign(8, 0, Prevote, 'a'), nil, "8/0/3"},
		{"another prevote of a late signer", sign(8, 0, Prevote, 'b'), ErrConflict, "8/0/3"},
		{"a proposal that is too late", sign(8, 0, Propose, 'a'), ErrRegression, "8/0/3"},
		{"later round", sign(8, 1, Prevote, 'b'), nil, "8/1/2"},
		{"later height", sign(9, 0, Propose, 'c'), nil, "9/0/1"},
		{"no longer kept", sign(8, 0, Prevote, 'a'), ErrRegression, "9/0/1"},
		{"another key", fixed(SignRequest("hub", Key{9}, 1, entry(10, 0, Propose, 'c'), 0)), ErrKeyMismatch, "9/0/1"},
		{"import with another key", imports("hub", Key{9}, HRS{20, 0, 3}), ErrKeyMismatch, "9/0/1"},
		{"repeated import", imports("hub", key, HRS{7, 0, Precommit}), nil, "9/0/1"},
		{"export", exports("hub"), nil, "9/0/1"},
		{"repeated export", exports("hub"), nil, "9/0/1"},
		{"after the export", sign(10, 0, Prevote, 'a'), ErrNotImported, "9/0/1"},
		{"the last entry after the export", sign(9, 0, Propose, 'c'), ErrNotImported, "9/0/1"},
		{"import of an old file", imports("hub", key, HRS{8, 5, Precommit}), errStaleImport, "9/0/1"},
		{"import without a signature in between", imports("hub", key, HRS{9, 0, Propose}), nil, "9/0/1"},
		{"next", sign(9, 0, Prevote, 'c'), nil, "9/0/2"},
		{"another chain", fixed(SignRequest("zone", key, 1, entry(1, 0, Prevote, 'a'), 0)), ErrNotImported, "9/0/2"},
		{"import of a new validator", imports("alpha", Key{4}, HRS{}), nil, "9/0/2"},
		{"its first vote", fixed(SignRequest("alpha", Key{4}, 1, entry(1, 0, Prevote, 'a'), 0)), nil, "9/0/2"},
		{"malformed", fixed([]byte{1, 2}), errMalformed, "9/0/2"},
	}
	var state []byte
	for _, s := range steps {
		next, err := Change(state, s.request(state))
		if !errors.Is(err, s.want) || err == nil && s.want != nil {
			t.Fatalf("%s: %v, want %v", s.name, err, s.want)
		}
		if err == nil {
			if state = next; len(state) == 0 {
				t.Fatalf("%s: the state is empty", s.name)
			}
		}
		if c, ok := Find(state, "hub"); ok != (s.latest != "") || ok && c.Entries[0].String() != s.latest {
			t.Fatalf("%s: %+v, want %s", s.name, c, s.latest)
		}
	}
}

// TestLateImport checks that an import request that was delayed by the network or by a paused machine cannot undo a
// later export, after which another signer may have taken over. Likewise, a delayed export cannot undo a later import.
func TestLateImport(t *testing.T) {
	var state []byte
	do := func(request []byte, want error) {
		t.Helper()
		next, err := Change(state, request)
		if !errors.Is(err, want) || err == nil && want != nil {
			t.Fatalf("%v, want %v", err, want)
		}
		if err == nil {
			state = next
		}
	}
	first := ImportRequest(state, "hub", key, HRS{7, 0, Precommit}, 0)
	do(first, nil)
	export := ExportRequest(state, "hub")
	do(export, nil)
	do(first, errStaleRequest)
	do(SignRequest("hub", key, 1, entry(8, 0, Prevote, 'a'), 0), ErrNotImported)
	do(ImportRequest(state, "hub", key, HRS{9, 0, Precommit}, 0), nil)
	do(export, errStaleRequest)
	do(SignRequest("hub", key, 1, entry(10, 0, Prevote, 'a'), 0), nil)
}

// naiveModel is a reference implementation for one chain that remembers every entry ever decided.
type naiveModel struct {
	hashes map[HRS][32]byte
	order  []HRS
	open   bool
}

func (n *naiveModel) sign(e Entry) bool {
	if !n.open {
		return false
	}
	if hash, ok := n.hashes[e.HRS]; ok {
		return slices.Contains(n.order[max(0, len(n.order)-maxEntries):], e.HRS) && hash == e.Hash
	}
	for p := range n.hashes {
		if p.Compare(e.HRS) > 0 {
			return false
		}
	}
	n.hashes[e.HRS], n.order = e.Hash, append(n.order, e.HRS)
	return true
}

// TestAgainstNaiveModel checks on random requests that Change permits exactly what a naive signer permits that keeps
// every signature in a map. In particular, no HRS ever gets two different hashes.
func TestAgainstNaiveModel(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		chains := []string{"a", "b", "c"}
		models := map[string]*naiveModel{}
		for _, c := range chains {
			models[c] = &naiveModel{hashes: map[HRS][32]byte{}}
		}
		var state []byte
		for range 400 {
			id := chains[r.IntN(len(chains))]
			m := models[id]
			at := HRS{Height: 1}
			if len(m.order) > 0 {
				at = m.order[len(m.order)-1]
			}
			at = HRS{max(0, at.Height+r.Int64N(3)-1), r.Int32N(2), Step(1 + r.IntN(3))}
			var request []byte
			var allowed bool
			switch n := r.IntN(40); {
			case n == 0 && (len(m.order) == 0 || !m.open && at.Compare(m.order[len(m.order)-1]) > 0):
				request, allowed = ImportRequest(state, id, key, at, 0), true
				m.open, m.hashes[at], m.order = true, [32]byte{}, []HRS{at}
			case n == 1 && m.open:
				request, allowed = ExportRequest(state, id), true
				m.open, m.order = false, m.order[len(m.order)-1:]
			default:
				e := Entry{HRS: at, Hash: [32]byte{byte(1 + r.IntN(2))}}
				request, allowed = SignRequest(id, key, 1, e, 0), m.sign(e)
			}
			next, err := Change(state, request)
			if allowed != (err == nil) {
				t.Fatalf("seed %d: %s %x: %v, the model allows it: %v", seed, id, request, err, allowed)
			}
			if err != nil {
				continue
			}
			state = next
			if again, err := Change(state, request); err != nil || !bytes.Equal(again, state) {
				t.Fatalf("seed %d: the repeated request %x changes the state: %v", seed, request, err)
			}
		}
	}
}

// TestStateFitsInRegister checks that 14 chains with the longest IDs and the largest HRS values fit into the
// register's limit of 4 KiB.
func TestStateFitsInRegister(t *testing.T) {
	var state []byte
	change := func(request []byte) error {
		next, err := Change(state, request)
		if err == nil {
			state = next
		}
		return err
	}
	for i := range MaxChains {
		id := strings.Repeat("x", MaxChainID-2) + fmt.Sprintf("%02d", i)
		err := change(ImportRequest(state, id, key, HRS{math.MaxInt64 - 200, math.MaxInt32, 0}, 0))
		for step := Propose; step <= Precommit; step++ {
			e := entry(math.MaxInt64-200, math.MaxInt32, step, 'a')
			err = errors.Join(err, change(SignRequest(id, key, 1, e, 0)))
		}
		claim := SignRequest(id, key, math.MaxUint32, entry(math.MaxInt64, math.MaxInt32, Propose, 'a'), 0)
		if err := errors.Join(err, change(claim)); err != nil {
			t.Fatal(err)
		}
	}
	if err := change(ImportRequest(state, "y", key, HRS{}, 0)); !errors.Is(err, errTooManyChains) {
		t.Errorf("one more chain: %v", err)
	}
	if len(state) > 4<<10 {
		t.Errorf("the state has %d bytes", len(state))
	}
	state = nil
	err := change(ImportRequest(state, "cosmoshub-4", key, HRS{25_000_000, 0, 3}, 0))
	for step := Propose; step <= Precommit; step++ {
		err = errors.Join(err, change(SignRequest("cosmoshub-4", key, 1, entry(25_000_001, 0, step, 'a'), 0)))
	}
	if err != nil || len(state) > 198 {
		t.Errorf("an ordinary chain takes %d bytes: %v", len(state), err)
	}
}

func FuzzParse(f *testing.F) {
	state, err := Change(nil, ImportRequest(nil, "hub", key, HRS{7, 0, Precommit}, 0))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(state)
	f.Add(append(bytes.Clone(state), 0))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := Parse(b)
		if err != nil || len(b) == 0 {
			return
		}
		if again := s.encode(); !bytes.Equal(again, b) {
			t.Fatalf("%x is %x when it is written again", b, again)
		}
	})
}
